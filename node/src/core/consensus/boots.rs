//! Rollback detection: the highest boot and position seen from each peer.
//!
//! A boot counter that decreases, or repeats with other random bytes, means a restored store or a second process with
//! the same identity. A later boot with fewer entries than the peer signed for means a store that was copied while
//! running. Such a peer is quarantined durably, so restarting it until the counter is high enough does not help.
//!
//! The quarantine ends only when the peer returns with the store that this node last accepted, which its lineage shows,
//! and this node has caught up without it.

use std::collections::BTreeMap;
use std::sync::Mutex;

use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::fresh::Position;
use symbolon_protocol::id::{BootId, NodeId};
use symbolon_protocol::schema::{private as schema, replicated};
use symbolon_protocol::table::StoreFault;
use symbolon_protocol::wire::encode;

pub use super::lineage::Lineage;
use crate::core::lock;
use crate::store::{Batch, Column, Store};

/// The minimum interval between stored positions of a peer, unless a barrier needs one stored at once.
const RECORD_INTERVAL_MS: u64 = 1_000;

/// What a node presents when a stream opens.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Arrival {
    /// The node's current boot.
    pub boot: BootId,
    /// The number of entries that the node had applied when that boot began.
    pub entries: u64,
    /// The earlier boots of the node's store.
    pub lineage: Lineage,
}

impl Arrival {
    /// Reads the arrival of a starting node, before it applies anything.
    pub fn new<S: Store>(store: &S, boot: BootId) -> Result<Self, StoreFault> {
        let last = store.last(Column::State, replicated::ROOTS)?;
        let index = last.and_then(|(key, _)| key.get(1..)?.try_into().ok()).map(u64::from_be_bytes);
        let lineage = store.read(Column::Private, &schema::lineage())?.unwrap_or_default();
        Ok(Self { boot, entries: index.map_or(0, |index| index.saturating_add(1)), lineage })
    }
}

/// A peer's signed position. Peers sign only durable positions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct PeerPosition {
    /// The counter of the boot in which the position was signed.
    counter: u64,
    entries: u64,
}
symbolon_protocol::wire_struct!(PeerPosition { counter, entries });

/// How soon a peer's newer position must be stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Urgency {
    /// At once, because a barrier relies on the position.
    Immediate,
    /// At most once per [`RECORD_INTERVAL_MS`].
    Throttled,
}

/// Whether `boot` is older than `seen`, or reuses its counter with other random bytes.
fn is_rollback(boot: BootId, seen: BootId) -> bool {
    boot.counter <= seen.counter && boot != seen
}

/// The last stored position of each peer, and when it was stored.
#[derive(Debug, Default)]
pub(super) struct PositionThrottle(Mutex<BTreeMap<NodeId, (u64, u64)>>);

impl PositionThrottle {
    fn is_due(&self, node: NodeId, entries: u64, now: u64, urgency: Urgency) -> bool {
        let mut last = lock(&self.0);
        let due = last.get(&node).is_none_or(|(noted, at)| {
            entries > *noted && (urgency == Urgency::Immediate || now.saturating_sub(*at) >= RECORD_INTERVAL_MS)
        });
        if due {
            last.insert(node, (entries, now));
        }
        due
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct PeerBoot {
    highest: BootId,
    quarantined: bool,
}
symbolon_protocol::wire_struct!(PeerBoot { highest, quarantined });

/// The stored boots and positions of peers.
#[derive(Clone)]
pub struct PeerBoots<S> {
    store: S,
}

/// Why a peer's boot was not accepted.
#[derive(Debug)]
pub enum BootRefused {
    /// The peer is quarantined.
    Refused(Refusal),
    /// The store failed, and the node must stop.
    Fault(StoreFault),
}

impl std::fmt::Display for BootRefused {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Refused(refusal) => refusal.fmt(f),
            Self::Fault(fault) => fault.fmt(f),
        }
    }
}

impl From<StoreFault> for BootRefused {
    fn from(fault: StoreFault) -> Self {
        Self::Fault(fault)
    }
}

impl<S: Store> PeerBoots<S> {
    /// Uses the records in a node's store.
    pub fn new(store: S) -> Self {
        Self { store }
    }

    /// Returns the nodes among `peers` that this node has quarantined.
    pub fn quarantined(&self, peers: &[NodeId]) -> Result<Vec<NodeId>, StoreFault> {
        let mut list = Vec::new();
        for peer in peers {
            if self.known(*peer)?.is_some_and(|known| known.quarantined) {
                list.push(*peer);
            }
        }
        Ok(list)
    }

    /// The highest known boot of a peer. Read it before dialling.
    pub fn highest(&self, peer: NodeId) -> Result<Option<BootId>, StoreFault> {
        Ok(self.known(peer)?.map(|known| known.highest))
    }

    /// Stores a peer's position if it is newer and the throttle allows it. Returns whether a sync is needed.
    pub(super) fn note(
        &self,
        position: &Position,
        throttle: &PositionThrottle,
        now: u64,
        urgency: Urgency,
    ) -> Result<bool, StoreFault> {
        let peer = position.node;
        let entries = position.applied.saturating_add(1);
        if !throttle.is_due(peer, entries, now, urgency)
            || self.position(peer)?.is_some_and(|stored| stored.entries >= entries)
        {
            return Ok(false);
        }
        let position = PeerPosition { counter: position.boot.counter, entries };
        self.store.put(Column::Private, &schema::peer_position(peer), &position)?;
        Ok(true)
    }

    /// Checks and durably records the boot of a peer that dialled this node. An older boot is refused but not
    /// quarantined: it may be a delayed packet from an earlier run.
    pub async fn dialled_us(&self, peer: NodeId, arrival: Arrival) -> Result<(), BootRefused> {
        self.check_boot(peer, arrival, None).await
    }

    /// Checks the boot of a dialled peer, which cannot be a delayed packet. One older than `before`, the highest boot
    /// known when dialling began, is a rollback.
    pub async fn was_dialled(&self, peer: NodeId, arrival: Arrival, before: Option<BootId>) -> Result<(), BootRefused> {
        self.check_boot(peer, arrival, before).await
    }

    /// Quarantines a peer that lacks entries which it had acknowledged. This is permanent: its accepted store is at
    /// fault.
    pub(super) async fn quarantine(&self, peer: NodeId) -> Result<(), StoreFault> {
        let Some(known) = self.known(peer)? else { return Ok(()) };
        if !known.quarantined {
            tracing::error!(%peer, "peer quarantined: it lacks entries that it had acknowledged");
        }
        self.save(peer, PeerBoot { quarantined: true, ..known }, None).await
    }

    fn known(&self, peer: NodeId) -> Result<Option<PeerBoot>, StoreFault> {
        self.store.read(Column::Private, &schema::peer_boot(peer))
    }

    fn position(&self, peer: NodeId) -> Result<Option<PeerPosition>, StoreFault> {
        self.store.read(Column::Private, &schema::peer_position(peer))
    }

    /// The boot for which a peer was quarantined, unless the quarantine is permanent.
    fn refused_boot(&self, peer: NodeId) -> Result<Option<BootId>, StoreFault> {
        self.store.read(Column::Private, &schema::refused_boot(peer))
    }

    /// Durably stores a peer's record. `refused` is the boot that caused a quarantine which need not be permanent.
    async fn save(&self, peer: NodeId, boot: PeerBoot, refused: Option<BootId>) -> Result<(), StoreFault> {
        let mut batch = Batch::default();
        batch.put(Column::Private, schema::peer_boot(peer), encode(&boot));
        match refused {
            Some(refused) => batch.put(Column::Private, schema::refused_boot(peer), encode(&refused)),
            None => batch.remove(Column::Private, schema::refused_boot(peer)),
        }
        self.store.write(batch)?;
        self.store.sync().await
    }

    /// Whether a peer shows that it lost state since the boots and positions that this node has recorded.
    fn is_rolled_back(&self, peer: NodeId, arrival: &Arrival, highest: BootId) -> Result<bool, StoreFault> {
        let lost = |signed: PeerPosition| signed.counter < arrival.boot.counter && arrival.entries < signed.entries;
        Ok(self.position(peer)?.is_some_and(lost) || arrival.lineage.contradicts(highest))
    }

    /// Ends the quarantine of a peer that has restarted with the store of its last accepted boot, and with every entry
    /// that it signed a position for. An older copy lacks that boot, and a disk image taken during that boot has too
    /// few entries.
    ///
    /// Other voters may have committed entries with the copy. `catch_up` must fetch those first, or this node and the
    /// peer could form a majority without them.
    pub(crate) async fn readmit(
        &self,
        peer: NodeId,
        arrival: Arrival,
        catch_up: impl Future<Output = bool>,
    ) -> Result<(), StoreFault> {
        let (Some(refused), Some(known)) = (self.refused_boot(peer)?, self.known(peer)?) else { return Ok(()) };
        let Arrival { boot, lineage, .. } = arrival;
        let accepted_entries = lineage.entries_after(known.highest);
        if lineage.entries_after(refused).is_some() {
            // The accepted store was copied from a node that went on running. Make the quarantine permanent now, since
            // the lineage keeps only the latest boots and will lose the evidence.
            if refused.counter < known.highest.counter && (boot == known.highest || accepted_entries.is_some()) {
                self.save(peer, known, None).await?;
            }
            return Ok(());
        }
        let signed = self.position(peer)?.map_or(0, |position| position.entries);
        let is_intact = boot.counter > known.highest.counter
            && accepted_entries.is_some_and(|entries| entries >= signed)
            && !self.is_rolled_back(peer, &arrival, known.highest)?;
        if is_intact && catch_up.await && self.refused_boot(peer)? == Some(refused) {
            self.save(peer, PeerBoot { highest: boot, quarantined: false }, None).await?;
            tracing::info!(%peer, counter = boot.counter, "peer readmitted: it restarted with its intact store");
        }
        Ok(())
    }

    async fn check_boot(&self, peer: NodeId, arrival: Arrival, before: Option<BootId>) -> Result<(), BootRefused> {
        let known = self.known(peer)?;
        let Arrival { boot, entries, .. } = arrival;
        let highest = known.map_or(boot, |known| known.highest);
        let is_rolled_back =
            before.is_some_and(|before| is_rollback(boot, before)) || self.is_rolled_back(peer, &arrival, highest)?;
        let was_quarantined = known.is_some_and(|known| known.quarantined);

        if is_rolled_back && !was_quarantined {
            // A refused boot never becomes the highest: the genuine store is recognised by the last accepted one.
            self.save(peer, PeerBoot { highest, quarantined: true }, Some(boot)).await?;
            tracing::error!(
                peer = %peer, counter = boot.counter, highest = highest.counter,
                "peer quarantined: it restarted with an older or empty store, or is running twice"
            );
        }
        if is_rolled_back || is_rollback(boot, highest) || was_quarantined {
            let message = format!(
                "the store of node {peer} is older than one that it showed before (boot {} with {entries} entries after \
                 boot {}), or it runs twice",
                boot.counter, highest.counter
            );
            return Err(BootRefused::Refused(Refusal::new(ErrorCode::Quarantined, message)));
        }
        let accepted = PeerBoot { highest: boot, quarantined: false };
        if known != Some(accepted) {
            self.save(peer, accepted, None).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use symbolon_protocol::id::Digest;

    use super::*;
    use crate::core::testing::{MemoryStore, node};

    fn arrival(counter: u64, entries: u64) -> Arrival {
        Arrival { boot: BootId { counter, random: [1; 16] }, entries, lineage: Lineage::default() }
    }

    fn position(counter: u64, applied: u64) -> Position {
        let boot = arrival(counter, 0).boot;
        let head = Digest::from_bytes([2; 32]);
        Position { node: node(2), boot, nonce: [3; 16], applied, head, membership: 0 }
    }

    #[tokio::test]
    async fn a_later_boot_must_keep_every_signed_entry() {
        let boots = PeerBoots::new(MemoryStore::default());
        let throttle = PositionThrottle::default();
        let greet = async |counter, entries| boots.dialled_us(node(2), arrival(counter, entries)).await.is_ok();
        assert!(greet(3, 10).await);
        assert!(boots.note(&position(3, 99), &throttle, 0, Urgency::Throttled).unwrap());
        assert!(greet(3, 10).await, "the same boot began before it signed that");
        assert!(greet(4, 100).await, "nothing is lost");
        assert!(!greet(5, 99).await, "an image from before");
        assert!(!greet(6, 200).await, "for good");
        assert_eq!(boots.quarantined(&[node(2), node(3)]).unwrap(), [node(2)]);
    }

    /// The next boot of a store that its last boot left with so many entries.
    fn restart(last: Arrival, entries: u64, random: u8) -> Arrival {
        let boot = BootId { counter: last.boot.counter + 1, random: [random; 16] };
        Arrival { boot, entries, lineage: last.lineage.after(last.boot, entries) }
    }

    async fn dial(boots: &PeerBoots<MemoryStore>, arrival: Arrival) -> bool {
        boots.readmit(node(2), arrival, async { true }).await.unwrap();
        boots.was_dialled(node(2), arrival, boots.highest(node(2)).unwrap()).await.is_ok()
    }

    /// A node that has accepted two boots of a peer, which signed for 100 entries in the second.
    async fn after_two_boots() -> (PeerBoots<MemoryStore>, Arrival, Arrival) {
        let boots = PeerBoots::new(MemoryStore::default());
        let first = arrival(1, 0);
        let second = restart(first, 10, 1);
        assert!(dial(&boots, first).await && dial(&boots, second).await);
        boots.note(&position(2, 99), &PositionThrottle::default(), 0, Urgency::Immediate).unwrap();
        (boots, first, second)
    }

    #[tokio::test]
    async fn only_the_intact_store_ends_a_quarantine() {
        for copy in ["empty", "older", "image"] {
            let (boots, first, second) = after_two_boots().await;
            let mut bad = match copy {
                "empty" => Arrival { boot: BootId { counter: 1, random: [7; 16] }, ..arrival(1, 0) },
                "older" => restart(first, 10, 7),
                _ => restart(second, 99, 7),
            };
            for _ in 0..20 {
                assert!(!dial(&boots, bad).await, "{copy}: {bad:?}");
                bad = restart(bad, 500, 7);
            }
            assert_eq!(boots.quarantined(&[node(2)]).unwrap(), [node(2)], "{copy}");
            let intact = restart(restart(second, 100, 1), 100, 1);
            boots.readmit(node(2), intact, async { false }).await.unwrap();
            assert!(boots.dialled_us(node(2), intact).await.is_err(), "{copy}: this node has not caught up");
            assert!(dial(&boots, intact).await, "{copy}");
            assert_eq!(boots.quarantined(&[node(2)]).unwrap(), [], "{copy}");
        }
    }

    #[tokio::test]
    async fn a_quarantine_is_permanent_once_a_copy_was_accepted() {
        let (boots, _, original) = after_two_boots().await;
        let clone = restart(original, 100, 7);
        assert!(dial(&boots, clone).await && !dial(&boots, original).await);
        let crash_loop = std::iter::successors(Some(clone), |last| Some(restart(*last, 200, 7))).take(20);
        for next in crash_loop.chain([restart(restart(original, 200, 1), 200, 1)]) {
            assert!(!dial(&boots, next).await, "{next:?}");
        }

        let (boots, _, second) = after_two_boots().await;
        boots.quarantine(node(2)).await.unwrap();
        assert!(!dial(&boots, restart(second, 100, 1)).await, "it lost acknowledged entries");
    }

    #[tokio::test]
    async fn restarts_in_isolation_do_not_hide_a_rollback() {
        let (boots, first, _) = after_two_boots().await;
        assert!(!dial(&boots, restart(restart(first, 100, 7), 100, 7)).await);
    }

    #[test]
    fn recording_positions_is_throttled() {
        let boots = PeerBoots::new(MemoryStore::default());
        let throttle = PositionThrottle::default();
        let note = |applied, now, urgency| boots.note(&position(3, applied), &throttle, now, urgency).unwrap();
        assert!(note(5, 0, Urgency::Throttled));
        assert!(!note(6, RECORD_INTERVAL_MS - 1, Urgency::Throttled));
        assert!(note(7, RECORD_INTERVAL_MS - 1, Urgency::Immediate), "unless something depends on it");
        let later = 5 * RECORD_INTERVAL_MS;
        assert!(!note(7, later, Urgency::Immediate) && !note(6, later, Urgency::Immediate), "nothing new");
        assert!(note(8, later, Urgency::Throttled));
        let restarted = PositionThrottle::default();
        assert!(
            !boots.note(&position(3, 8), &restarted, 0, Urgency::Immediate).unwrap(),
            "it is known from an earlier start"
        );
    }
}

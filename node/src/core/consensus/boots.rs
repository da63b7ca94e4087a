//! What this node remembers of the starts of its peers: the highest boot that was seen, how far the peer was, and who went back
//! in time.
//!
//! A boot counter that falls, or one that comes twice with other random bytes, is a store that was restored or a second process
//! with one identity. So is a later boot that begins with less than the peer signed for in an earlier one: its store was copied
//! while it ran. Such a peer is quarantined, durably: restarting until the counter is high enough does not help it.

use std::collections::BTreeMap;
use std::sync::Mutex;

use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::fresh::Position;
use symbolon_protocol::id::{BootId, NodeId};
use symbolon_protocol::schema::{private as schema, replicated};
use symbolon_protocol::table::StoreFault;
use symbolon_protocol::wire::{decode, encode};

use crate::core::lock;
use crate::store::{Batch, Column, Store};

/// Between two notes how far a peer is, milliseconds, unless something depends on one.
const NOTE_MS: u64 = 1_000;

/// What a node says of its start when a stream opens.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Arrival {
    /// The start.
    pub boot: BootId,
    /// Entries that its store had applied then.
    pub entries: u64,
}

impl Arrival {
    /// Of a node that starts on a store, before it applies anything.
    ///
    /// # Errors
    /// [`StoreFault`].
    pub fn new<S: Store>(store: &S, boot: BootId) -> Result<Self, StoreFault> {
        let last = store.last(Column::State, replicated::ROOTS)?;
        let index = last.and_then(|(key, _)| key.get(1..)?.try_into().ok()).map(u64::from_be_bytes);
        Ok(Self { boot, entries: index.map_or(0, |index| index.saturating_add(1)) })
    }
}

/// How far a peer was, by its own signature, which it gives only for what it has durably.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct PeerPosition {
    /// Counter of the boot in which it said so.
    counter: u64,
    entries: u64,
}
symbolon_protocol::wire_struct!(PeerPosition { counter, entries });

/// When which positions of peers were noted: not every one is.
#[derive(Debug, Default)]
pub(crate) struct Notes(Mutex<BTreeMap<NodeId, (u64, u64)>>);

impl Notes {
    /// Whether a position is to be noted now.
    fn is_due(&self, node: NodeId, entries: u64, now: u64, at_once: bool) -> bool {
        let mut last = lock(&self.0);
        let known = last.get(&node);
        let due = known.is_none_or(|(noted, at)| entries > *noted && (at_once || now.saturating_sub(*at) >= NOTE_MS));
        if due {
            last.insert(node, (entries, now));
        }
        due
    }
}

/// What is remembered of a peer's boots.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct PeerBoot {
    highest: BootId,
    quarantined: bool,
}
symbolon_protocol::wire_struct!(PeerBoot { highest, quarantined });

/// The memory of peers' boots.
#[derive(Clone)]
pub struct PeerBoots<S> {
    store: S,
}

/// Refused, or the store failed and the node must stop.
#[derive(Debug)]
pub enum BootRefused {
    /// The peer is quarantined.
    Refused(Refusal),
    /// The store failed.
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
    /// In a node's store.
    pub fn new(store: S) -> Self {
        Self { store }
    }

    fn known(&self, peer: NodeId) -> Result<Option<PeerBoot>, StoreFault> {
        let bytes = self.store.get(Column::Private, &schema::peer_boot(peer))?;
        Ok(bytes.map(|bytes| decode(&bytes)).transpose()?)
    }

    /// Peers that are quarantined here.
    ///
    /// # Errors
    /// [`StoreFault`].
    pub fn quarantined(&self, peers: &[NodeId]) -> Result<Vec<NodeId>, StoreFault> {
        let mut list = Vec::new();
        for peer in peers {
            if self.known(*peer)?.is_some_and(|known| known.quarantined) {
                list.push(*peer);
            }
        }
        Ok(list)
    }

    /// The highest boot of a peer so far; asked before it is dialled.
    ///
    /// # Errors
    /// [`StoreFault`].
    pub fn highest(&self, peer: NodeId) -> Result<Option<BootId>, StoreFault> {
        Ok(self.known(peer)?.map(|known| known.highest))
    }

    /// Notes how far a peer says it is, if it is further than is known. True when something is to be synced.
    ///
    /// # Errors
    /// [`StoreFault`].
    pub(crate) fn note(
        &self,
        position: &Position,
        notes: &Notes,
        (now, at_once): (u64, bool),
    ) -> Result<bool, StoreFault> {
        let (peer, entries) = (position.node, position.applied.saturating_add(1));
        if !notes.is_due(peer, entries, now, at_once) || self.position(peer)?.is_some_and(|of| of.entries >= entries) {
            return Ok(false);
        }
        let mut batch = Batch::default();
        let position = PeerPosition { counter: position.boot.counter, entries };
        batch.put(Column::Private, schema::peer_position(peer), encode(&position));
        self.store.write(batch)?;
        Ok(true)
    }

    fn position(&self, peer: NodeId) -> Result<Option<PeerPosition>, StoreFault> {
        let bytes = self.store.get(Column::Private, &schema::peer_position(peer))?;
        Ok(bytes.map(|bytes| decode(&bytes)).transpose()?)
    }

    /// A peer that dialled shows its boot. A lower one than was seen is refused and no more: packets of an earlier start may
    /// simply have been on their way for long. What is learnt is durable before this returns.
    ///
    /// # Errors
    /// [`BootRefused`].
    pub async fn dialled_us(&self, peer: NodeId, arrival: Arrival) -> Result<(), BootRefused> {
        self.meet(peer, arrival, None).await
    }

    /// A peer that was dialled shows its boot, in answer to this node and therefore now. `before` is the highest boot that was
    /// known when the dialling began: a lower one is a store that went back in time.
    ///
    /// # Errors
    /// [`BootRefused`].
    pub async fn was_dialled(&self, peer: NodeId, arrival: Arrival, before: Option<BootId>) -> Result<(), BootRefused> {
        self.meet(peer, arrival, before).await
    }

    /// A peer lacks entries that it had acknowledged.
    pub(crate) async fn quarantine(&self, peer: NodeId) -> Result<(), StoreFault> {
        let Some(known) = self.known(peer)?.filter(|known| !known.quarantined) else { return Ok(()) };
        tracing::error!(%peer, "peer quarantined: it lacks entries that it had acknowledged");
        self.keep(peer, PeerBoot { quarantined: true, ..known }).await
    }

    async fn keep(&self, peer: NodeId, boot: PeerBoot) -> Result<(), StoreFault> {
        let mut batch = Batch::default();
        batch.put(Column::Private, schema::peer_boot(peer), encode(&boot));
        self.store.write(batch)?;
        self.store.sync().await
    }

    async fn meet(&self, peer: NodeId, arrival: Arrival, before: Option<BootId>) -> Result<(), BootRefused> {
        let (known, Arrival { boot, entries }) = (self.known(peer)?, arrival);
        let has_forgotten =
            self.position(peer)?.is_some_and(|said| said.counter < boot.counter && entries < said.entries);
        let is_back = |than: BootId| boot.counter <= than.counter && boot != than;
        let next = PeerBoot {
            // One that is refused is not remembered: with an equal counter it would take the place of the true one.
            highest: known.map(|known| known.highest).filter(|highest| is_back(*highest)).unwrap_or(boot),
            quarantined: known.is_some_and(|known| known.quarantined) || before.is_some_and(is_back) || has_forgotten,
        };
        if known != Some(next) {
            self.keep(peer, next).await?;
        }
        if !next.quarantined && !known.is_some_and(|known| is_back(known.highest)) {
            return Ok(());
        }
        if next.quarantined && !known.is_some_and(|known| known.quarantined) {
            tracing::error!(
                peer = %peer, counter = boot.counter, highest = next.highest.counter,
                "peer quarantined: it restarted with an older or empty store, or is running twice"
            );
        }
        let message = format!(
            "the store of node {peer} is older than one that it showed before (boot {} with {entries} entries after boot {}), \
             or it runs twice",
            boot.counter, next.highest.counter
        );
        Err(BootRefused::Refused(Refusal::new(ErrorCode::Quarantined, message)))
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use symbolon_protocol::id::Digest;

    use super::*;
    use crate::core::testing::{MemoryStore, node};

    fn arrival(counter: u64, entries: u64) -> Arrival {
        Arrival { boot: BootId { counter, random: [1; 16] }, entries }
    }

    fn position(counter: u64, applied: u64) -> Position {
        let (boot, head) = (arrival(counter, 0).boot, Digest::from_bytes([2; 32]));
        Position { node: node(2), boot, nonce: [3; 16], applied, head, membership: 0 }
    }

    #[tokio::test]
    async fn a_later_boot_begins_with_all_that_was_signed_for() {
        let (boots, notes) = (PeerBoots::new(MemoryStore::default()), Notes::default());
        let greet = async |counter, entries| boots.dialled_us(node(2), arrival(counter, entries)).await.is_ok();
        assert!(greet(3, 10).await);
        assert!(boots.note(&position(3, 99), &notes, (0, false)).unwrap());
        assert!(greet(3, 10).await, "the same boot began before it signed that");
        assert!(greet(4, 100).await, "nothing is lost");
        assert!(!greet(5, 99).await, "an image from before");
        assert!(!greet(6, 200).await, "for good");
        assert_eq!(boots.quarantined(&[node(2), node(3)]).unwrap(), [node(2)]);
    }

    #[test]
    fn not_every_position_is_noted() {
        let (boots, notes) = (PeerBoots::new(MemoryStore::default()), Notes::default());
        let note = |applied, now, at_once| boots.note(&position(3, applied), &notes, (now, at_once)).unwrap();
        assert!(note(5, 0, false));
        assert!(!note(6, NOTE_MS - 1, false) && note(7, NOTE_MS - 1, true), "unless something depends on it");
        assert!(!note(7, 5 * NOTE_MS, true) && !note(6, 5 * NOTE_MS, true), "nothing new");
        assert!(note(8, 5 * NOTE_MS, false));
        assert!(
            !boots.note(&position(3, 8), &Notes::default(), (0, true)).unwrap(),
            "it is known from an earlier start"
        );
    }
}

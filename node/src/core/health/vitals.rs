//! The health of this node at one moment, as measurements. [`super::assess`] judges them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use symbolon_protocol::error::Refusal;
use symbolon_protocol::fresh::LeaseView;
use symbolon_protocol::id::{Name, NodeId};
use symbolon_protocol::internal::CollectMap as _;
use symbolon_protocol::internal::backup::is_restore_incomplete;
use symbolon_protocol::limits;
use symbolon_protocol::peer::{Capacity, PeerStatus};
use symbolon_protocol::state::clock::ClockRecord;
use symbolon_protocol::state::view::BlamedView;
use symbolon_protocol::state::{members, running_operations, secrets};
use symbolon_protocol::table::StoreFault;

use super::access::AccessCache;
use super::backup::BackupHealth;
use super::capacity::{Capacities, Stopped};
use super::inventory::{KeyInventory, Ranked};
use super::keys::KeyHealth;
use super::readiness::Readiness;
use crate::core::conditions::Problem;
use crate::core::consensus::boots::PeerBoots;
use crate::core::consensus::{Consensus, LeaseKeeper, Members, Peers, Replica};
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::disk::DiskHealth;
use crate::core::holder::Holder;
use crate::core::holder::blames::Blames;
use crate::core::holder::multiparty::{EcdsaHealth, MultipartyCoordinator, MultipartySigner};
use crate::core::holder::shares::ShareStore;
use crate::core::lock;
use crate::core::types::{Environment as _, Platform};

const MAX_OPERATIONS: usize = 1_000;
/// How long a node counts as overloaded after it has rejected a request.
const OVERLOAD_MS: u64 = 60_000;

/// Another member as this node sees it.
#[derive(Debug)]
pub(super) struct Peer {
    pub(super) id: NodeId,
    pub(super) name: String,
    pub(super) reachable: bool,
    pub(super) quarantined: bool,
    /// How often it has started recently, if that looks like a crash loop.
    pub(super) crash_loop: Option<u64>,
    /// Whether a second process with its identity has called recently.
    pub(super) is_duplicated: bool,
    pub(super) status: Option<PeerStatus>,
    /// How far its clock was ahead at its last status report.
    pub(super) ahead_ms: Option<i64>,
    pub(super) round_trip_ms: Option<u64>,
    pub(super) is_voter: bool,
    pub(super) blamed: Option<BlamedView>,
    /// The index for which it signed two histories.
    pub(super) equivocated_at: Option<u64>,
    /// The index at which it is a voter with another history than this node.
    pub(super) diverged_at: Option<u64>,
}

/// A former member whose shares still count.
#[derive(Debug)]
pub(super) struct Departed {
    pub(super) id: NodeId,
    pub(super) name: String,
    /// The key versions of which it had shares when it left, and those of them that have not been reshared since.
    pub(super) leaked: u64,
    pub(super) open: u64,
    /// The keys of the first of these.
    pub(super) keys: BTreeSet<Name>,
}

#[derive(Debug)]
pub(crate) struct Vitals {
    pub(super) me: NodeId,
    pub(super) name: String,
    /// What [`Readiness::problems`] found.
    pub(super) readiness: Vec<Problem>,
    pub(super) now_ms: u64,
    pub(super) max_round_trip_ms: u64,
    /// Whether the store has a start certificate.
    pub(super) admitted: bool,
    pub(super) started: bool,
    pub(super) role: String,
    pub(super) term: u64,
    /// The leader's name, if it and a majority of the voters are reachable.
    pub(super) leader: Option<String>,
    pub(super) applied: u64,
    /// How many entries this node lags behind the leader, if one is known.
    pub(super) behind: Option<u64>,
    pub(super) state_version: u32,
    pub(super) state_ms: u64,
    /// The length of the gaps in state time that no administrator has confirmed.
    pub(super) unconfirmed_ms: u64,
    pub(super) membership: u64,
    pub(super) voters: usize,
    /// Includes this node if it is a voter.
    pub(super) voters_reachable: usize,
    pub(super) are_voters_settled: bool,
    pub(super) is_voter: bool,
    pub(super) peers: Vec<Peer>,
    pub(super) departed: Vec<Departed>,
    pub(super) capacity: Capacity,
    /// Open files, and their limit.
    pub(super) open_files: Option<(u64, u64)>,
    pub(super) is_overloaded: bool,
    pub(super) operations: usize,
    pub(super) secrets_bytes: u64,
    pub(super) roles_without_broker: usize,
    pub(super) missing_mount_keys: usize,
    pub(super) is_restore_incomplete: bool,
    pub(super) disk: DiskHealth,
    pub(super) lease: Freshness,
    /// The keys whose shares this node cannot unseal.
    pub(super) unreadable: BTreeSet<Name>,
    pub(super) ecdsa: EcdsaHealth,
    /// The holders whose RSA partial signatures have recently contradicted a valid signature.
    pub(super) rsa_suspects: BTreeSet<NodeId>,
    pub(super) keys: KeyHealth,
}

impl Vitals {
    /// How far the clock of each reachable peer is ahead, in milliseconds.
    pub(super) fn clock_offsets(&self) -> impl Iterator<Item = (&str, i64)> {
        self.peers.iter().filter(|peer| peer.reachable).filter_map(|peer| Some((peer.name.as_str(), peer.ahead_ms?)))
    }

    pub(super) const fn secrets_percent(&self) -> u64 {
        self.secrets_bytes.saturating_mul(100) / limits::SECRETS_BYTES
    }

    pub(super) fn stopped(&self) -> Stopped {
        Stopped::of(&self.readiness)
    }
}

#[derive(Debug)]
pub(super) struct Freshness {
    /// Time since a majority confirmed this node's state, if one has.
    pub(super) age_ms: Option<u64>,
    /// The strictest staleness bound among the keys that this node holds shares of, if any.
    pub(super) staleness_ms: Option<u64>,
    /// Why the lease does not meet that bound, if it does not.
    pub(super) not_fresh: Option<String>,
}

/// The count of rejected requests, and the boot time at which it was last seen to rise.
#[derive(Default)]
struct Rejections {
    count: u64,
    rose_ms: Option<u64>,
}

pub(crate) struct VitalsReader<P: Platform> {
    cx: Arc<NodeContext<P>>,
    members: Arc<Members<P>>,
    peers: Arc<Peers<P>>,
    replica: Arc<Replica<P>>,
    lease: Arc<LeaseKeeper<P>>,
    blames: Arc<Blames<P::Store>>,
    shares: Arc<ShareStore<P>>,
    multiparty: Arc<MultipartySigner<P>>,
    coordinator: Arc<MultipartyCoordinator<P>>,
    inventory: Arc<KeyInventory<P>>,
    capacities: Arc<Capacities<P>>,
    readiness: Arc<Readiness<P>>,
    rejections: Mutex<Rejections>,
    access: AccessCache,
}

impl<P: Platform> VitalsReader<P> {
    pub(super) fn new(
        consensus: &Consensus<P>,
        holder: &Holder<P>,
        inventory: Arc<KeyInventory<P>>,
        capacities: Arc<Capacities<P>>,
        readiness: Arc<Readiness<P>>,
    ) -> Arc<Self> {
        let Consensus { cx, members, peers, replica, lease, .. } = consensus.clone();
        let blames = Arc::clone(&holder.blames);
        let shares = Arc::clone(&holder.shares);
        let rejections = Mutex::default();
        Arc::new(Self {
            cx,
            members,
            peers,
            replica,
            lease,
            blames,
            shares,
            multiparty: Arc::clone(&holder.multiparty),
            coordinator: Arc::clone(&holder.multiparty_coordinator),
            inventory,
            capacities,
            readiness,
            rejections,
            access: AccessCache::default(),
        })
    }

    /// With all keys.
    pub(crate) async fn read(&self) -> Result<Vitals, Refusal> {
        let mut vitals = self.without_keys().await?;
        let summaries = self.inventory.keys().await?;
        let keys = self.inventory.by_margin(&summaries, &vitals.stopped()).await;
        self.add_keys(&mut vitals, &keys).await?;
        Ok(vitals)
    }

    /// Adds what concerns these keys. No other key is named.
    pub(super) async fn add_keys(&self, vitals: &mut Vitals, keys: &[Ranked<'_>]) -> Result<(), Refusal> {
        let among_them = |names: BTreeSet<Name>| -> BTreeSet<Name> {
            let known = keys.iter().map(|ranked| &ranked.key.name);
            if names.is_empty() { names } else { known.filter(|name| names.contains(name)).cloned().collect() }
        };
        let access = self.access.get(&self.cx).or_stop(&self.cx)?;
        let summaries = keys.iter().map(|ranked| ranked.key);
        let backup = BackupHealth::of(&self.cx.tables(), summaries, &access.authorities, vitals.now_ms);
        vitals.keys = KeyHealth::of(keys, backup.or_stop(&self.cx)?, vitals.now_ms).await;
        vitals.unreadable = among_them(self.shares.unreadable()?);
        vitals.ecdsa.worn = among_them(self.multiparty.health().worn);
        for departed in &mut vitals.departed {
            let versions = members::needed_versions(&self.cx.tables(), departed.id, limits::EVENT_KEYS);
            departed.keys = among_them(versions.or_stop(&self.cx)?.into_iter().map(|(key, _)| key).collect());
        }
        Ok(())
    }

    pub(super) async fn without_keys(&self) -> Result<Vitals, Refusal> {
        let readiness = self.readiness.problems().await?;
        let tables = self.cx.tables();
        let cluster = self.cx.cluster_record()?;
        let voters = self.members.voters();
        let lease @ LeaseView { age_ms, fresh, staleness_ms, .. } = self.lease.view();
        let not_fresh = staleness_ms.filter(|_| !fresh).map(|staleness_ms| self.lease.not_fresh(staleness_ms).message);
        let read = || -> Result<Vitals, StoreFault> {
            let access = self.access.get(&self.cx)?;
            Ok(Vitals {
                me: self.cx.me,
                name: self.members.name_of(self.cx.me),
                readiness,
                now_ms: self.cx.now_ms(),
                max_round_trip_ms: millis(self.cx.timing.max_round_trip()),
                admitted: self.members.is_admitted(),
                started: cluster.started,
                role: self.replica.role(),
                term: self.replica.metrics(|m| m.current_term),
                leader: self.replica.live_leader().map(|leader| self.members.name_of(leader)),
                applied: self.replica.applied_index().unwrap_or(0),
                behind: self.behind_leader(),
                state_version: cluster.state_version,
                state_ms: cluster.time_ms,
                unconfirmed_ms: ClockRecord::read(&tables)?.unconfirmed_ms,
                membership: cluster.membership,
                voters: voters.len(),
                voters_reachable: voters.iter().filter(|node| self.peers.is_reachable(**node)).count(),
                are_voters_settled: members::voter_sets(&tables)?.is_settled(),
                is_voter: self.members.is_voter(self.cx.me),
                peers: self.other_members(&lease)?,
                departed: self.departed()?,
                capacity: self.capacities.own(),
                open_files: self.cx.env.open_files(),
                is_overloaded: self.is_overloaded(),
                operations: running_operations(&tables, MAX_OPERATIONS)?.len(),
                secrets_bytes: secrets::store::size(&tables)?,
                roles_without_broker: access.roles_without_broker,
                missing_mount_keys: access.missing_authorities(&tables)?,
                is_restore_incomplete: is_restore_incomplete(&tables)?,
                disk: self.cx.env.disk_health(),
                lease: Freshness { age_ms, staleness_ms, not_fresh },
                unreadable: BTreeSet::new(),
                ecdsa: EcdsaHealth { worn: BTreeSet::new(), ..self.multiparty.health() },
                rsa_suspects: self.coordinator.rsa_suspects(),
                keys: KeyHealth::default(),
            })
        };
        read().or_stop(&self.cx)
    }

    fn is_overloaded(&self) -> bool {
        let count = self.cx.counters.turned_away.load(Ordering::Relaxed);
        let now_ms = self.cx.boot_ms();
        let mut seen = lock(&self.rejections);
        if count > seen.count {
            *seen = Rejections { count, rose_ms: Some(now_ms) };
        }
        seen.rose_ms.is_some_and(|at_ms| now_ms.saturating_sub(at_ms) < OVERLOAD_MS)
    }

    fn behind_leader(&self) -> Option<u64> {
        let leader = self.replica.live_leader()?;
        if leader == self.cx.me {
            return Some(0);
        }
        let applied = self.peers.last_report(leader)?.status.applied_index;
        Some(applied.saturating_sub(self.replica.applied_index().unwrap_or(0)))
    }

    fn other_members(&self, lease: &LeaseView) -> Result<Vec<Peer>, StoreFault> {
        let others = self.members.others();
        let quarantined = PeerBoots::new(self.cx.store.clone()).quarantined(&others)?;
        let diverged: BTreeMap<NodeId, u64> = self.lease.diverged().into_iter().collect_map();
        let peer = |id: NodeId| {
            let (status, ahead_ms) = self.peers.last_report(id).map(|report| (report.status, report.ahead_ms)).unzip();
            let is_voter = self.members.is_voter(id);
            Ok(Peer {
                id,
                name: self.members.name_of(id),
                reachable: self.peers.is_reachable(id),
                quarantined: quarantined.contains(&id),
                crash_loop: self.peers.sightings.crash_loop(id, self.cx.boot_ms()),
                is_duplicated: !quarantined.contains(&id) && self.peers.sightings.is_duplicated(id, self.cx.boot_ms()),
                status,
                ahead_ms,
                round_trip_ms: self.cx.round_trips.of(id).map(millis),
                is_voter,
                blamed: self.blames.of(id)?,
                equivocated_at: lease.equivocations.iter().find(|proof| proof.node() == id).map(|proof| proof.index()),
                diverged_at: diverged.get(&id).copied().filter(|_| is_voter),
            })
        };
        others.into_iter().map(peer).collect()
    }

    fn departed(&self) -> Result<Vec<Departed>, StoreFault> {
        let tables = self.cx.tables();
        let mut all = Vec::new();
        for (id, gone) in members::departed(&tables)?.into_iter().filter(|(_, gone)| gone.leaked > 0) {
            let name = gone.name.to_string();
            let open = members::needed_shares(&tables, id)?;
            all.extend((open > 0).then(|| Departed { id, name, leaked: gone.leaked, open, keys: BTreeSet::new() }));
        }
        Ok(all)
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
pub(crate) mod tests {
    use symbolon_protocol::id::{BootId, KeyVersion};
    use symbolon_protocol::state::records::STATE_VERSION;

    use super::*;
    use crate::core::health::inventory::Margin;

    /// A healthy follower in a cluster of three.
    pub(crate) fn healthy() -> Vitals {
        let peer = |number: u16, role: &str| Peer {
            id: NodeId::new(number).unwrap(),
            name: format!("node{number}"),
            reachable: true,
            quarantined: false,
            crash_loop: None,
            is_duplicated: false,
            status: Some(PeerStatus {
                role: role.to_owned(),
                applied_index: 40,
                release: env!("CARGO_PKG_VERSION").to_owned(),
                boot: BootId { counter: 1, random: [0; 16] },
                state_version: STATE_VERSION,
                time_ms: 1_000_000,
            }),
            ahead_ms: Some(0),
            round_trip_ms: Some(1),
            is_voter: true,
            blamed: None,
            equivocated_at: None,
            diverged_at: None,
        };
        let mut capacity = Capacity::default();
        capacity.disk_free_bytes = 1 << 40;
        capacity.usage_log_bytes = 1 << 20;
        capacity.usage_log_max_bytes = 1 << 30;
        Vitals {
            me: NodeId::new(1).unwrap(),
            name: "node1".to_owned(),
            readiness: Vec::new(),
            now_ms: 1_000_000,
            max_round_trip_ms: 400,
            admitted: true,
            started: true,
            role: "follower".to_owned(),
            term: 3,
            leader: Some("node2".to_owned()),
            applied: 40,
            behind: Some(0),
            state_version: STATE_VERSION,
            state_ms: 990_000,
            unconfirmed_ms: 0,
            membership: 0,
            voters: 3,
            voters_reachable: 3,
            are_voters_settled: true,
            is_voter: true,
            peers: vec![peer(2, "leader"), peer(3, "follower")],
            departed: Vec::new(),
            capacity,
            open_files: Some((100, 65_536)),
            is_overloaded: false,
            operations: 0,
            secrets_bytes: 0,
            roles_without_broker: 0,
            missing_mount_keys: 0,
            is_restore_incomplete: false,
            disk: DiskHealth::default(),
            lease: Freshness { age_ms: Some(250), staleness_ms: Some(1_000), not_fresh: None },
            unreadable: BTreeSet::new(),
            ecdsa: EcdsaHealth::default(),
            rsa_suspects: BTreeSet::new(),
            keys: KeyHealth { margins: vec![margin("release", 1)], ..KeyHealth::default() },
        }
    }

    pub(crate) fn margin(key: &str, margin: i64) -> Margin {
        Margin { margin, key: Name::new(key).unwrap(), version: KeyVersion::FIRST }
    }

    #[test]
    fn margins_sort_smallest_first() {
        let mut margins = vec![margin("a", 2), margin("z", -1), margin("b", 0), margin("c", 0)];
        margins.sort_unstable();
        assert_eq!(margins, [margin("z", -1), margin("b", 0), margin("c", 0), margin("a", 2)]);
    }
}

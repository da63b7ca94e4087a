//! The health of this node at one moment. [`super::doctor`] judges it, and [`super::series`] exports it.

use std::sync::Arc;
use std::time::Duration;

use symbolon_protocol::error::Refusal;
use symbolon_protocol::fresh::LeaseView;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::peer::PeerStatus;
use symbolon_protocol::readiness::Cause;
use symbolon_protocol::state::clock::ClockRecord;
use symbolon_protocol::state::running_operations;

use super::backup::BackupHealth;
use super::inventory::{KeyInventory, Margin};
use super::readiness::Readiness;
use crate::core::consensus::boots::PeerBoots;
use crate::core::consensus::{Consensus, LeaseKeeper, Members, Peers, Replica};
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::holder::Holder;
use crate::core::holder::recorder::UsageRecorder;
use crate::core::types::Platform;

const MAX_OPERATIONS: usize = 1_000;

/// Another member as this node sees it.
#[derive(Debug)]
pub(crate) struct Peer {
    pub(crate) id: NodeId,
    pub(crate) name: String,
    pub(crate) reachable: bool,
    pub(crate) quarantined: bool,
    pub(crate) status: Option<PeerStatus>,
    /// How far its clock was ahead at its last status report.
    pub(crate) ahead_ms: Option<i64>,
    pub(crate) round_trip_ms: Option<u64>,
    pub(crate) is_voter: bool,
}

#[derive(Debug)]
pub(crate) struct Vitals {
    /// Why the node is not ready.
    pub(crate) causes: Vec<Cause>,
    pub(crate) now_ms: u64,
    pub(crate) max_round_trip_ms: u64,
    /// Whether the store has a start certificate.
    pub(crate) admitted: bool,
    pub(crate) started: bool,
    pub(crate) role: String,
    pub(crate) term: u64,
    /// The leader's name, if it and a majority of the voters are reachable.
    pub(crate) leader: Option<String>,
    pub(crate) applied: u64,
    /// How many entries this node lags behind the leader, if one is known.
    pub(crate) behind: Option<u64>,
    pub(crate) state_version: u32,
    pub(crate) state_ms: u64,
    /// The length of the gaps in state time that no administrator has confirmed.
    pub(crate) unconfirmed_ms: u64,
    pub(crate) membership: u64,
    pub(crate) voters: usize,
    /// Includes this node if it is a voter.
    pub(crate) voters_reachable: usize,
    pub(crate) is_voter: bool,
    pub(crate) peers: Vec<Peer>,
    /// The margins of the keys in use, smallest first.
    pub(crate) margins: Vec<Margin>,
    /// How many keys expire within their warning period.
    pub(crate) expiring: usize,
    pub(crate) backup: BackupHealth,
    pub(crate) usage_bytes: u64,
    pub(crate) usage_max_bytes: u64,
    pub(crate) operations: usize,
    pub(crate) lease: Freshness,
}

#[derive(Debug)]
pub(crate) struct Freshness {
    /// Time since a majority confirmed this node's state, if one has.
    pub(crate) age_ms: Option<u64>,
    /// The strictest staleness bound among the keys that this node holds shares of, if any.
    pub(crate) staleness_ms: Option<u64>,
    pub(crate) fresh: bool,
    pub(crate) equivocators: Vec<String>,
}

pub(crate) struct VitalsReader<P: Platform> {
    cx: Arc<NodeContext<P>>,
    members: Arc<Members<P>>,
    peers: Arc<Peers<P>>,
    replica: Arc<Replica<P>>,
    lease: Arc<LeaseKeeper<P>>,
    usage: Arc<UsageRecorder<P>>,
    inventory: Arc<KeyInventory<P>>,
    readiness: Arc<Readiness<P>>,
}

impl<P: Platform> VitalsReader<P> {
    pub(super) fn new(
        consensus: &Consensus<P>,
        holder: &Holder<P>,
        inventory: Arc<KeyInventory<P>>,
        readiness: Arc<Readiness<P>>,
    ) -> Arc<Self> {
        let Consensus { cx, members, peers, replica, lease, .. } = consensus.clone();
        Arc::new(Self { cx, members, peers, replica, lease, usage: Arc::clone(&holder.usage), inventory, readiness })
    }

    pub(crate) async fn read(&self) -> Result<Vitals, Refusal> {
        let causes = self.readiness.causes().await?;
        let summaries = self.inventory.keys().await?;
        let cluster = self.cx.cluster_record()?;
        let operations = running_operations(&self.cx.tables(), MAX_OPERATIONS).or_stop(&self.cx)?;
        let voters = self.members.voters();
        let (usage_bytes, usage_max_bytes) = self.usage.log().fill();
        Ok(Vitals {
            causes,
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
            unconfirmed_ms: ClockRecord::read(&self.cx.tables()).or_stop(&self.cx)?.unconfirmed_ms,
            membership: cluster.membership,
            voters: voters.len(),
            voters_reachable: voters.iter().filter(|node| self.peers.is_reachable(**node)).count(),
            is_voter: self.members.is_voter(self.cx.me),
            peers: self.other_members()?,
            margins: self.inventory.margins(summaries.in_use(self.cx.now_ms())),
            expiring: summaries.keys.iter().filter(|key| key.is_expiring(self.cx.now_ms())).count(),
            backup: BackupHealth::of(&self.cx.tables(), summaries.all(), self.cx.now_ms()).or_stop(&self.cx)?,
            usage_bytes,
            usage_max_bytes,
            operations: operations.len(),
            lease: self.freshness(),
        })
    }

    fn freshness(&self) -> Freshness {
        let LeaseView { age_ms, fresh, staleness_ms, equivocations, .. } = self.lease.view();
        let equivocators = equivocations.iter().map(|proof| self.members.name_of(proof.node())).collect();
        Freshness { age_ms, staleness_ms, fresh, equivocators }
    }

    fn behind_leader(&self) -> Option<u64> {
        let leader = self.replica.live_leader()?;
        if leader == self.cx.me {
            return Some(0);
        }
        let applied = self.peers.last_report(leader)?.status.applied_index;
        Some(applied.saturating_sub(self.replica.applied_index().unwrap_or(0)))
    }

    fn other_members(&self) -> Result<Vec<Peer>, Refusal> {
        let others = self.members.others();
        let quarantined = PeerBoots::new(self.cx.store.clone()).quarantined(&others).or_stop(&self.cx)?;
        let peer = |id: NodeId| {
            let (status, ahead_ms) = self.peers.last_report(id).map(|report| (report.status, report.ahead_ms)).unzip();
            let (name, reachable) = (self.members.name_of(id), self.peers.is_reachable(id));
            let (round_trip_ms, is_voter) = (self.cx.round_trips.of(id).map(millis), self.members.is_voter(id));
            Peer {
                id,
                name,
                reachable,
                quarantined: quarantined.contains(&id),
                status,
                ahead_ms,
                round_trip_ms,
                is_voter,
            }
        };
        Ok(others.into_iter().map(peer).collect())
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
pub(crate) mod tests {
    use super::*;
    use symbolon_protocol::id::{BootId, KeyVersion, Name};
    use symbolon_protocol::state::records::STATE_VERSION;

    /// A healthy follower in a cluster of three.
    pub(crate) fn healthy() -> Vitals {
        let peer = |number: u16, role: &str| Peer {
            id: NodeId::new(number).unwrap(),
            name: format!("node{number}"),
            reachable: true,
            quarantined: false,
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
        };
        Vitals {
            causes: Vec::new(),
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
            is_voter: true,
            peers: vec![peer(2, "leader"), peer(3, "follower")],
            margins: vec![margin("release", 1)],
            expiring: 0,
            backup: BackupHealth::default(),
            usage_bytes: 1 << 20,
            usage_max_bytes: 1 << 30,
            operations: 0,
            lease: Freshness { age_ms: Some(250), staleness_ms: Some(1_000), fresh: true, equivocators: Vec::new() },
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

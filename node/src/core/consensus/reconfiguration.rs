//! Membership changes: endorsing them as a voter, learning them from peers, and reconfiguring Raft as the leader.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use openraft::{ChangeMembers, EmptyNode};
use symbolon_protocol::entry::Payload;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::fresh::Enforced;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::identity::Domain;
use symbolon_protocol::internal::strict::{switch_record, take_links};
use symbolon_protocol::limits;
use symbolon_protocol::membership::{Endorsement, Followed};
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::peer::{WorkAnswer, WorkCall};
use symbolon_protocol::state::links;
use symbolon_protocol::table::StoreFault;
use symbolon_protocol::wire::encode;

use super::election::Elections;
use super::members::{Members, Membership};
use super::monitor::PeerMonitor;
use super::peers::Peers;
use super::replica::Replica;
use super::{misbehaved, raft_id};
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::lock;
use crate::core::types::{Environment as _, Platform};
use crate::store::Store;

/// How long one reconfiguration step may take before it is reconsidered.
const STEP_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a request waits for the proof of its membership change.
const PROOF_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a leaderless node polls for membership changes.
const POLL_INTERVAL_MS: u64 = 5_000;

/// Brings the transport and Raft in line with the signed membership.
pub(crate) struct Reconfiguration<P: Platform> {
    cx: Arc<NodeContext<P>>,
    members: Arc<Members<P>>,
    peers: Arc<Peers<P>>,
    replica: Arc<Replica<P>>,
    monitor: Arc<PeerMonitor<P>>,
    elections: Arc<Elections>,
    /// The membership version that this leader is changing to, and since when, boot time in milliseconds.
    pending: Mutex<(u64, u64)>,
    /// When peers were last polled for a newer membership, Unix milliseconds.
    last_poll_ms: AtomicU64,
}

impl<P: Platform> Reconfiguration<P> {
    pub(super) fn new(
        replica: &Arc<Replica<P>>,
        monitor: &Arc<PeerMonitor<P>>,
        elections: &Arc<Elections>,
    ) -> Arc<Self> {
        Arc::new(Self {
            cx: Arc::clone(&replica.cx),
            members: Arc::clone(&replica.members),
            peers: Arc::clone(&replica.peers),
            replica: Arc::clone(replica),
            monitor: Arc::clone(monitor),
            elections: Arc::clone(elections),
            pending: Mutex::default(),
            last_poll_ms: AtomicU64::default(),
        })
    }

    /// Signs membership changes as a previous voter or a member. The store is synced first, so that this node cannot
    /// lose a change that it has signed.
    pub(crate) async fn endorse_changes(&self) -> Result<(), Refusal> {
        let owed = links::owed_endorsements(&self.cx.tables(), self.cx.me).or_stop(&self.cx)?;
        if owed.is_empty() {
            return Ok(());
        }
        self.cx.store.sync().await.or_stop(&self.cx)?;
        for (version, head) in owed {
            let signature = self.cx.identity.sign(Domain::Head, &self.cx.cluster, &encode(&head));
            let endorsement = Endorsement { version, node: self.cx.me, signature };
            // A failed proposal is retried in a later round.
            let _ = self.replica.propose(&Payload::Endorse(endorsement), STEP_TIMEOUT).await;
        }
        Ok(())
    }

    /// As the leader, moves Raft towards the signed membership. Validation on every node allows exactly these steps.
    pub(crate) async fn reconfigure_raft(&self) -> Result<(), Refusal> {
        let tables = self.cx.tables();
        let wanted = Membership::read(&tables).or_stop(&self.cx)?;
        let known: BTreeSet<u64> = self.replica.metrics(|m| m.membership_config.nodes().map(|(id, _)| *id).collect());
        let members: BTreeSet<u64> = wanted.members.keys().copied().map(raft_id).collect();
        // A release that lacks the cluster's state version gets no entries. It would reject a start certificate of that
        // version and go on to compute another history, instead of stopping.
        let cluster = self.cx.cluster_record()?;
        let is_supported = |node: &NodeId| {
            let report = self.peers.last_report(*node);
            cluster.started && report.is_some_and(|report| report.status.state_version >= cluster.state_version)
        };
        for id in wanted.members.keys().copied().filter(is_supported).map(raft_id).filter(|id| !known.contains(id)) {
            let added = P::timeout(STEP_TIMEOUT, self.replica.raft().add_learner(id, EmptyNode {}, false)).await;
            tracing::info!(node = id, done = matches!(added, Ok(Ok(_))), "adding member as a Raft learner");
        }
        if !self.is_barrier_passed(wanted.version).or_stop(&self.cx)? {
            return Ok(());
        }
        if !wanted.sets.is_settled() {
            return self.change_voters(&wanted).await;
        }
        let gone = &known - &members;
        if !gone.is_empty() {
            let removed = self.replica.raft().change_membership(ChangeMembers::RemoveNodes(gone.clone()), false);
            let removed = P::timeout(STEP_TIMEOUT, removed).await;
            tracing::info!(nodes = ?gone, done = matches!(removed, Ok(Ok(_))), "removing former members from Raft");
        }
        Ok(())
    }

    /// Fetches and verifies a peer's membership links up to a version.
    pub(super) async fn learn(&self, from: NodeId, version: u64) -> Result<(), Refusal> {
        while self.members.current().version < version {
            let mut followed = self.members.verified_chain().or_stop(&self.cx)?;
            let call = WorkCall::Chain { after: followed.version() };
            let answer = self.peers.call_vouched(from, &call, self.cx.timing.call).await;
            let Ok((WorkAnswer::Chain(links), vouchers)) = answer else { break };
            let taken = take_links(&mut followed, links, &vouchers).map_err(|error| {
                tracing::error!(peer = %from, %error, "peer sent an invalid membership change");
                misbehaved(format!("node {from} sent invalid membership links: {error}"))
            })?;
            if taken == 0 {
                break;
            }
            tracing::info!(peer = %from, version = followed.version(), "learned a newer membership from peer");
            self.join(followed).or_stop(&self.cx)?;
        }
        Ok(())
    }

    /// Asks known peers for a newer membership while there is no leader: after a long absence, the voters may have
    /// changed. It also asks if peers send vouchers, since the cluster may have become strict.
    pub(crate) async fn poll_members(&self) -> Result<(), Refusal> {
        let now = self.cx.now_ms();
        let last = self.last_poll_ms.load(Ordering::Relaxed);
        if now.abs_diff(last) < POLL_INTERVAL_MS
            || (!self.cx.vouchers.take_sign_of_switch() && self.replica.leader().is_some())
        {
            return Ok(());
        }
        self.last_poll_ms.store(now, Ordering::Relaxed);
        for node in self.members.others().into_iter().filter(|node| self.peers.is_connected(*node)) {
            // One peer's invalid reply must not keep the others from being asked.
            if let Err(refusal) = self.learn(node, u64::MAX).await {
                tracing::warn!(peer = %node, %refusal, "rejected membership information from peer");
            }
        }
        Ok(())
    }

    /// Waits until a membership change is proved, which the next change requires.
    pub(crate) async fn await_proof(&self, outcome: &Outcome) -> Result<(), Refusal> {
        let Outcome::MembershipChanged { version, .. } = outcome else { return Ok(()) };
        let wait = async {
            let mut applied = self.replica.watch_applied();
            while !links::is_proved(&self.cx.tables(), *version).or_stop(&self.cx)? {
                applied.changed().await.map_err(|_| Refusal::new(ErrorCode::Unreachable, "the node is stopping"))?;
            }
            Ok(())
        };
        P::timeout(PROOF_TIMEOUT, wait).await.unwrap_or_else(|_| {
            let message = "the membership is changed, but a majority of the voters has not signed that yet";
            Err(Refusal::new(ErrorCode::DeadlineExceeded, message))
        })
    }

    /// Adopts a verified chain, such as that of a join ticket, if it leads further than the known membership.
    pub(crate) fn join(&self, followed: Followed) -> Result<(), StoreFault> {
        self.members.extend_chain(followed);
        self.follow_membership()
    }

    /// Follows a switch to strictness that an entry has just completed.
    pub(crate) fn follow_switch(&self) -> Result<(), StoreFault> {
        if self.cx.vouchers.awaits_switch() && switch_record(&self.cx.tables())?.is_some() {
            self.follow_membership()?;
        }
        Ok(())
    }

    /// Reloads the membership, at start-up and after each change.
    pub(crate) fn follow_membership(&self) -> Result<(), StoreFault> {
        self.cx.vouchers.follow_switch(self.members.chained_switch(), switch_record(&self.cx.tables())?);
        let next = self.members.reload()?;
        self.elections.set_electorates(next.electorates.clone());
        self.members.check_admission()?;
        let mut peers = next.peers();
        peers.remove(&self.cx.me);
        self.cx.env.override_addresses(&mut peers);
        self.peers.restrict_to(&peers);
        self.monitor.watch_only(peers.into_keys().collect());
        self.cx.wake.notify_one();
        Ok(())
    }

    /// Whether Raft may be reconfigured for a membership version, after which departing voters cannot be asked any
    /// more. A majority of the previous voters must have signed the change and, if they can in time, enough to end
    /// every lease that rests on them.
    fn is_barrier_passed(&self, version: u64) -> Result<bool, StoreFault> {
        let tables = self.cx.tables();
        if !links::is_proved(&tables, version)? {
            return Ok(false);
        }
        let now = self.cx.boot_ms();
        let since = {
            let mut pending = lock(&self.pending);
            if pending.0 != version {
                *pending = (version, now);
            }
            pending.1
        };
        let is_reachable = |node| node == self.cx.me || self.peers.is_reachable(node);
        let all = links::electorates(&tables, u64::MAX)?;
        let former = all.split_last().map_or(&[][..], |(_, former)| former);
        let waits = former.iter().any(|electorate| electorate.level(is_reachable) == Enforced::Byzantine);
        Ok(!waits || now.saturating_sub(since) >= limits::BARRIER_MS)
    }

    /// Changes Raft's voters through a joint configuration, once the new ones have nearly caught up. Resumes an
    /// interrupted change, and runs even if the set is unchanged, because all nodes wait for the resulting entry.
    async fn change_voters(&self, wanted: &Membership) -> Result<(), Refusal> {
        let Some(target) = wanted.sets.sets.last() else { return Ok(()) };
        let target: BTreeSet<u64> = target.keys().copied().map(raft_id).collect();
        let votes: BTreeSet<u64> = self.replica.metrics(|m| m.membership_config.membership().voter_ids().collect());
        let behind: Vec<u64> = target.difference(&votes).copied().filter(|id| !self.has_caught_up(*id)).collect();
        if !behind.is_empty() {
            tracing::debug!(nodes = ?behind, "waiting for new voters to catch up");
            return Ok(());
        }
        let changed = P::timeout(STEP_TIMEOUT, self.replica.raft().change_membership(target.clone(), false)).await;
        tracing::info!(voters = ?target, done = matches!(changed, Ok(Ok(_))), "changing Raft voters");
        Ok(())
    }

    fn has_caught_up(&self, id: u64) -> bool {
        self.replica.metrics(|m| {
            let matched = m.replication.as_ref().and_then(|all| all.get(&id)).and_then(|id| id.as_ref());
            let last = m.last_log_index.unwrap_or(0);
            matched.is_some_and(|id| id.index.saturating_add(limits::VOTER_LAG_ENTRIES) >= last)
        })
    }
}

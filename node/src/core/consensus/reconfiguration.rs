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
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::lock;
use crate::core::types::Platform;
use crate::store::Store;

/// How long one step of Raft towards another membership may take before it is looked at again.
const STEP: Duration = Duration::from_secs(3);
/// How long a request waits for the proof of the change that it made.
const PROOF: Duration = Duration::from_secs(10);
/// Between two questions of a node without a leader whether the members changed, milliseconds.
const ASK_MS: u64 = 5_000;

/// Brings the transport and Raft in line with the signed membership.
pub(crate) struct Reconfiguration<P: Platform> {
    cx: Arc<NodeContext<P>>,
    members: Arc<Members<P>>,
    peers: Arc<Peers<P>>,
    replica: Arc<Replica<P>>,
    monitor: Arc<PeerMonitor<P>>,
    elections: Arc<Elections>,
    /// The membership version that this leader is changing to, and since when, boot time in milliseconds.
    moving: Mutex<(u64, u64)>,
    /// When peers were last polled for a newer membership, milliseconds since 1970.
    asked_for_members: AtomicU64,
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
            moving: Mutex::default(),
            asked_for_members: AtomicU64::default(),
        })
    }

    /// Signs changes of the membership, as a voter from before them or as a member. From then on it must know of them: they are
    /// durable first.
    pub(crate) async fn endorse_changes(&self) -> Result<(), Refusal> {
        let owed = links::owed_endorsements(&self.cx.tables(), self.cx.me).or_stop(&self.cx)?;
        if owed.is_empty() {
            return Ok(());
        }
        self.cx.store.sync().await.or_stop(&self.cx)?;
        for (version, head) in owed {
            let signature = self.cx.identity.sign(Domain::Head, &self.cx.cluster, &encode(&head));
            let endorsement = Endorsement { version, node: self.cx.me, signature };
            // Not ordered now means ordered in a later round.
            let _ = self.replica.propose(&Payload::Endorse(endorsement), STEP).await;
        }
        Ok(())
    }

    /// Brings Raft, as the leader, to the members that administrators want. The door of every node allows exactly these steps.
    pub(crate) async fn reconfigure_raft(&self) -> Result<(), Refusal> {
        let tables = self.cx.tables();
        let wanted = Membership::read(&tables).or_stop(&self.cx)?;
        let known: BTreeSet<u64> = self.replica.metrics(|m| m.membership_config.nodes().map(|(id, _)| *id).collect());
        for id in wanted.members.keys().map(|id| u64::from(id.get())).filter(|id| !known.contains(id)) {
            let added = P::timeout(STEP, self.replica.raft().add_learner(id, EmptyNode {}, false)).await;
            tracing::info!(node = id, done = matches!(added, Ok(Ok(_))), "adding member as a Raft learner");
        }
        if !self.is_barrier_passed(wanted.version).or_stop(&self.cx)? {
            return Ok(());
        }
        if !wanted.sets.is_settled() {
            return self.change_voters(&wanted).await;
        }
        let gone: BTreeSet<u64> = known
            .into_iter()
            .filter(|id| !wanted.members.keys().any(|member| u64::from(member.get()) == *id))
            .collect();
        if !gone.is_empty() {
            let removed = self.replica.raft().change_membership(ChangeMembers::RemoveNodes(gone.clone()), false);
            let removed = P::timeout(STEP, removed).await;
            tracing::info!(nodes = ?gone, done = matches!(removed, Ok(Ok(_))), "removing former members from Raft");
        }
        Ok(())
    }

    /// The barrier before Raft moves: a majority of the voters from before has signed the change, and as many as end every lease
    /// that rests on them, if these can be had in time. Who leaves cannot be asked any more once Raft has moved.
    fn is_barrier_passed(&self, version: u64) -> Result<bool, StoreFault> {
        let tables = self.cx.tables();
        if !links::is_proved(&tables, version)? {
            return Ok(false);
        }
        let now = self.cx.boot_ms();
        let begun = {
            let mut moving = lock(&self.moving);
            match *moving {
                (of, at) if of == version => at,
                _ => {
                    *moving = (version, now);
                    now
                }
            }
        };
        let may_come = |node| node == self.cx.me || self.peers.is_reachable(node);
        let all = links::electorates(&tables, u64::MAX)?;
        let former = all.split_last().map_or(&[][..], |(_, former)| former);
        let waits = former.iter().any(|electorate| electorate.level(may_come) == Enforced::Byzantine);
        Ok(!waits || now.saturating_sub(begun) >= limits::BARRIER_MS)
    }

    /// Changes the voters of Raft through a joint configuration, once the new ones are close to the end of the log. Goes on where an
    /// earlier step ended; also when nothing is left to change, since the entry that says so is what everybody waits for.
    async fn change_voters(&self, wanted: &Membership) -> Result<(), Refusal> {
        let Some(target) = wanted.sets.sets.last() else { return Ok(()) };
        let target: BTreeSet<u64> = target.keys().map(|id| u64::from(id.get())).collect();
        let votes: BTreeSet<u64> = self.replica.metrics(|m| m.membership_config.membership().voter_ids().collect());
        let behind: Vec<u64> = target.difference(&votes).copied().filter(|id| !self.has_caught_up(*id)).collect();
        if !behind.is_empty() {
            tracing::debug!(nodes = ?behind, "waiting for new voters to catch up");
            return Ok(());
        }
        let changed = P::timeout(STEP, self.replica.raft().change_membership(target.clone(), false)).await;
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

    /// Learns from a peer how the membership came to a version. Nothing that it says counts but links that hold.
    pub(super) async fn learn(&self, from: NodeId, version: u64) -> Result<(), Refusal> {
        while self.members.current().version < version {
            let mut followed = self.members.verified_chain().or_stop(&self.cx)?;
            let call = WorkCall::Chain { after: followed.version() };
            let answer = self.peers.call(from, &call, self.cx.timing.call).await;
            let Ok(WorkAnswer::Chain(links)) = answer else { break };
            let taken = followed.take_all(links).map_err(|error| {
                tracing::error!(peer = %from, %error, "peer sent an invalid membership change");
                Refusal::new(ErrorCode::PeerMisbehaved, format!("the links of node {from} do not hold: {error}"))
            })?;
            if taken == 0 {
                break;
            }
            tracing::info!(peer = %from, version = followed.version(), "learned a newer membership from peer");
            self.join(followed).or_stop(&self.cx)?;
        }
        Ok(())
    }

    /// A node that nobody leads may have been away for so long that it does not know who is left: it asks those whom it knows.
    pub(crate) async fn poll_members(&self) -> Result<(), Refusal> {
        let now = self.cx.now_ms();
        let last = self.asked_for_members.load(Ordering::Relaxed);
        if self.replica.leader().is_some() || now.abs_diff(last) < ASK_MS {
            return Ok(());
        }
        self.asked_for_members.store(now, Ordering::Relaxed);
        for node in self.members.others().into_iter().filter(|node| self.peers.is_connected(*node)) {
            // What one peer says wrong does not keep the others from being asked.
            if let Err(refusal) = self.learn(node, u64::MAX).await {
                tracing::warn!(peer = %node, %refusal, "rejected membership information from peer");
            }
        }
        Ok(())
    }

    /// Waits until a change of the membership is proved to everybody: only then may the next one come.
    pub(crate) async fn await_proof(&self, outcome: &Outcome) -> Result<(), Refusal> {
        let Outcome::MembershipChanged { version, .. } = outcome else { return Ok(()) };
        let wait = async {
            let mut applied = self.replica.watch_applied();
            while !links::is_proved(&self.cx.tables(), *version).or_stop(&self.cx)? {
                if applied.changed().await.is_err() {
                    return Err(Refusal::new(ErrorCode::Unreachable, "the node stops"));
                }
            }
            Ok(())
        };
        P::timeout(PROOF, wait).await.unwrap_or_else(|_| {
            let message = "the membership is changed, but a majority of the voters has not signed that yet";
            Err(Refusal::new(ErrorCode::DeadlineExceeded, message))
        })
    }

    /// Adopts a verified chain, such as that of a join ticket, if it leads further than the known membership.
    pub(crate) fn join(&self, followed: Followed) -> Result<(), StoreFault> {
        self.members.extend_chain(followed);
        self.follow_membership()
    }

    /// Reloads the membership, at start-up and after each change.
    pub(crate) fn follow_membership(&self) -> Result<(), StoreFault> {
        let next = self.members.reload()?;
        self.elections.set_electorates(next.electorates.clone());
        self.members.check_admission()?;
        let mut peers = next.peers();
        peers.remove(&self.cx.me);
        self.peers.restrict_to(&peers);
        self.monitor.watch_only(peers.into_keys().collect());
        self.cx.wake.notify_one();
        Ok(())
    }
}

//! This node's replica of the log: proposing entries, and waiting for current state.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::{Raft, RaftMetrics, ReadPolicy, ServerState};
use symbolon_protocol::contribute::Clocks;
use symbolon_protocol::entry::{Entry, Payload};
use symbolon_protocol::error::{Detail, ErrorCode, Refusal};
use symbolon_protocol::id::NodeId;
use symbolon_protocol::internal::strict::{VouchedEntry, Vouchers, check_entry_vouchers, signatures_of_payload, wrap};
use symbolon_protocol::membership::majority;
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::peer::{PeerStatus, WorkAnswer, WorkCall};
use symbolon_protocol::state;
use symbolon_protocol::state::members::VoterSets;
use symbolon_protocol::state::records;
use symbolon_protocol::wire::{decode, encode};
use tokio::sync::{Semaphore, watch};

use super::members::Members;
use super::peers::Peers;
use super::raft_state::StateMachine;
use super::rounds::Rounds;
use super::validation::entry_bytes;
use super::{OrRefuse as _, node_id, raft_id};
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::lock;
use crate::core::types::{EntryBytes, Platform};

const COMMIT_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// The lowest state version that a node must support to be asked to take over as leader.
const TRANSFER_SINCE: u32 = 4;
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);
const TRANSFER_POLL: Duration = Duration::from_millis(5);
/// Round trips of a commit or a read through the leader: forwarding, the append or heartbeat that is in flight, the
/// next one, and the commit index.
const LEADER_ROUND_TRIPS: u32 = 4;
/// The minimum interval between catch-ups triggered by unknown clients.
const UNKNOWN_CLIENT_INTERVAL_MS: u64 = 20;
/// The most requests of unknown clients that may wait for a catch-up. Each holds a slot that registered clients need.
const UNKNOWN_CLIENTS_WAITING: usize = 64;
/// A node that lacks more entries than this does not catch up while a request waits.
const FAR_BEHIND: u64 = 1_024;

/// Whether this node may lead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Eligibility {
    Eligible,
    /// Too few voters are reachable, accept this node or agree with its clock.
    Ineligible,
    /// Ineligible, while a majority answers and may be able to elect another leader.
    Replaceable,
}

impl Eligibility {
    /// Whether a leader refuses proposals so that it can be replaced. It does not while the voters change, since the
    /// only eligible node may be one that Raft cannot elect yet.
    fn refuses_proposals(self, voters: &VoterSets) -> bool {
        self == Self::Replaceable && voters.is_settled()
    }
}

/// The Raft instance and the progress of its state machine.
pub(crate) struct Replica<P: Platform> {
    pub(super) cx: Arc<NodeContext<P>>,
    pub(super) members: Arc<Members<P>>,
    pub(super) peers: Arc<Peers<P>>,
    raft: Raft<P::Raft, StateMachine<P::Store>>,
    applied: watch::Sender<Option<u64>>,
    /// The cached state time, with the applied index at which it was read.
    state_time: Mutex<(Option<u64>, u64)>,
    eligibility: Mutex<Eligibility>,
    /// The boot time at which a majority last confirmed the leader for this node.
    leader_confirmed_ms: Mutex<Option<u64>>,
    /// The node that this one has asked to take over, before it stops.
    successor: OnceLock<NodeId>,
    read_rounds: Rounds,
    unknown_client_rounds: Rounds,
    unknown_client_permits: Semaphore,
    /// When the last catch-up for unknown clients began, in Unix milliseconds.
    unknown_client_round_ms: AtomicU64,
}

impl<P: Platform> Replica<P> {
    pub(super) fn new(
        cx: &Arc<NodeContext<P>>,
        members: &Arc<Members<P>>,
        peers: &Arc<Peers<P>>,
        raft: Raft<P::Raft, StateMachine<P::Store>>,
        applied: Option<u64>,
    ) -> Arc<Self> {
        Arc::new(Self {
            cx: Arc::clone(cx),
            members: Arc::clone(members),
            peers: Arc::clone(peers),
            raft,
            applied: watch::Sender::new(applied),
            state_time: Mutex::default(),
            eligibility: Mutex::new(Eligibility::Eligible),
            leader_confirmed_ms: Mutex::default(),
            successor: OnceLock::new(),
            read_rounds: Rounds::default(),
            unknown_client_rounds: Rounds::default(),
            unknown_client_permits: Semaphore::new(UNKNOWN_CLIENTS_WAITING),
            unknown_client_round_ms: AtomicU64::default(),
        })
    }

    pub(crate) fn applied_index(&self) -> Option<u64> {
        *self.applied.borrow()
    }

    pub(crate) fn watch_applied(&self) -> watch::Receiver<Option<u64>> {
        self.applied.subscribe()
    }

    pub(crate) fn set_applied(&self, index: u64) {
        self.applied.send_replace(Some(index));
    }

    pub(crate) fn history_size(&self) -> u64 {
        self.applied_index().map_or(0, |index| index.saturating_add(1))
    }

    /// The wall clock and the state time, which is read once per applied entry.
    pub(crate) fn clocks(&self) -> Result<Clocks, Refusal> {
        let applied = self.applied_index();
        let (cached_index, cached_ms) = *lock(&self.state_time);
        let state_ms = if cached_index == applied && cached_ms > 0 {
            cached_ms
        } else {
            let time_ms = records::cluster(&self.cx.tables()).or_stop(&self.cx)?.time_ms;
            *lock(&self.state_time) = (applied, time_ms);
            time_ms
        };
        Ok(Clocks { now_ms: self.cx.now_ms(), state_ms })
    }

    pub(crate) fn status(&self) -> PeerStatus {
        PeerStatus {
            role: self.role(),
            applied_index: self.applied_index().unwrap_or(0),
            release: env!("CARGO_PKG_VERSION").to_owned(),
            boot: self.cx.boot,
            state_version: self.cx.state_version,
            time_ms: self.cx.now_ms(),
        }
    }

    pub(crate) fn role(&self) -> String {
        match self.metrics(|m| m.state) {
            ServerState::Leader => "leader",
            ServerState::Follower => "follower",
            ServerState::Candidate => "candidate",
            ServerState::Learner if self.members.is_voter(self.cx.me) => "waiting",
            ServerState::Learner => "learner",
            ServerState::Shutdown => "stopped",
        }
        .to_owned()
    }

    /// Reads Raft's metrics. Taking a closure keeps their lock from being held across an await.
    pub(crate) fn metrics<R>(&self, read: impl FnOnce(&RaftMetrics<P::Raft>) -> R) -> R {
        read(&self.raft.metrics().borrow_watched())
    }

    pub(crate) fn leader(&self) -> Option<NodeId> {
        self.metrics(|m| m.current_leader).and_then(node_id)
    }

    /// The leader, if it and a majority of the voters are reachable.
    pub(crate) fn live_leader(&self) -> Option<NodeId> {
        self.leader().filter(|leader| self.peers.reaches_majority() && self.peers.is_reachable(*leader))
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.leader() == Some(self.cx.me)
    }

    pub(super) fn is_eligible(&self) -> bool {
        *lock(&self.eligibility) == Eligibility::Eligible
    }

    /// Commits a payload through the current leader and waits until this node has applied it; `no_quorum` on timeout.
    ///
    /// A leader change may commit the payload twice: requests and votes are idempotent. A refusal by the state machine
    /// is an outcome, not an error.
    pub(crate) async fn propose(&self, payload: &Payload, timeout: Duration) -> Result<(u64, Outcome), Refusal> {
        let proposed = P::timeout(self.via_leader(timeout), self.propose_until_done(payload)).await;
        let (index, outcome) = proposed.map_err(|_| self.no_quorum())??;
        // The outcome is final, so a lagging node replies even if this times out.
        let _ = self.wait_applied(index, Duration::from_secs(2)).await;
        Ok((index, outcome))
    }

    /// Commits a payload; `no_quorum` unless this node leads a reachable majority.
    pub(crate) async fn propose_as_leader(&self, payload: &Payload) -> Result<(u64, Outcome), Refusal> {
        let entry = Entry { time_ms: self.cx.now_ms(), payload: payload.clone() };
        let entry = encode(&VouchedEntry { entry, vouchers: self.vouchers_for(payload)? });
        let most_bytes = entry_bytes(self.cx.vouchers.strictness());
        if entry.len() > most_bytes {
            return Err(Refusal::new(ErrorCode::TooLarge, format!("an entry has at most {most_bytes} bytes")));
        }
        let membership = self.members.current();
        // Replication resets the followers' election timers, so writes would keep this leader from being replaced.
        if lock(&self.eligibility).refuses_proposals(&membership.sets) {
            return Err(self.no_quorum());
        }
        let written = P::timeout(COMMIT_TIMEOUT, self.raft.client_write(EntryBytes(entry))).await;
        match written.map_err(|_| self.no_quorum())? {
            Ok(response) => Ok((response.log_id.index, decode(&response.data.0).or_refuse(ErrorCode::Internal)?)),
            Err(RaftError::Fatal(fatal)) => {
                let message = format!("{} stopped: {fatal}", self.members.name_of(self.cx.me));
                Err(Refusal::new(ErrorCode::StorageFailed, message))
            }
            // Not committed, or unknown. The caller retries, which is safe.
            Err(RaftError::APIError(
                ClientWriteError::ForwardToLeader(_)
                | ClientWriteError::LogEntryDiscarded(_)
                | ClientWriteError::ChangeMembershipError(_)
                | ClientWriteError::PreconditionFailed(_),
            )) => Err(self.no_quorum()),
        }
    }

    /// In a strict cluster, the vouchers with which `apply` accepts a payload.
    fn vouchers_for(&self, payload: &Payload) -> Result<Vouchers, Refusal> {
        let Some(scope) = self.cx.vouchers.scope() else { return Ok(Vouchers::default()) };
        let signatures = signatures_of_payload(&self.cx.tables, payload).or_stop(&self.cx)??;
        let vouchers = self.cx.vouchers.gather(&signatures)?;
        check_entry_vouchers(scope, &signatures, &vouchers).map(|()| vouchers)
    }

    /// The `no_quorum` refusal, naming the unreachable voters.
    pub(crate) fn no_quorum(&self) -> Refusal {
        let voters = self.members.voters();
        let down: Vec<String> =
            voters.iter().filter(|id| !self.peers.is_reachable(**id)).map(|id| self.members.name_of(*id)).collect();
        let needed = majority(voters.len());
        let reachable = voters.len() - down.len();
        let message = match self.live_leader() {
            Some(_) => self.cannot_commit().to_cause().to_string(),
            None => format!("no majority of the voters answers: {reachable} reachable of {needed} needed"),
        };
        Refusal::new(ErrorCode::NoQuorum, message)
            .with("reachable", Detail::Number(reachable as u64))
            .with("needed", Detail::Number(needed as u64))
            .with("unreachable", Detail::List(down))
    }

    /// Waits until an index is applied locally; false on timeout.
    pub(super) async fn wait_applied(&self, index: u64, timeout: Duration) -> bool {
        let mut applied = self.watch_applied();
        let wait = async move { applied.wait_for(|at| at.is_some_and(|at| at >= index)).await.is_ok() };
        P::timeout(timeout, wait).await.unwrap_or(false)
    }

    /// Raft's read index; `no_quorum` unless a majority confirms that this node leads.
    pub(crate) async fn read_index(&self) -> Result<u64, Refusal> {
        // Confirming leadership sends heartbeats, so reads would keep an ineligible leader from being replaced.
        if !self.is_eligible() {
            return Err(self.no_quorum());
        }
        let read = self.raft.ensure_linearizable(ReadPolicy::ReadIndex).await.map_err(|_| self.no_quorum())?;
        Ok(read.log_id().index)
    }

    /// The leader's read index; `None` on failure or timeout.
    pub(crate) async fn leader_index(&self, timeout: Duration) -> Option<u64> {
        let timeout = self.via_leader(timeout);
        let index = match self.leader()? {
            leader if leader == self.cx.me => P::timeout(timeout, self.read_index()).await.ok()?.ok()?,
            leader => match self.peers.call(leader, &WorkCall::ReadIndex, timeout).await {
                Ok(WorkAnswer::ReadIndex(index)) => index,
                _ => return None,
            },
        };
        *lock(&self.leader_confirmed_ms) = Some(self.cx.boot_ms());
        Some(index)
    }

    /// The boot time at which [`Self::leader_index`] last succeeded.
    pub(crate) fn leader_confirmed_ms(&self) -> Option<u64> {
        *lock(&self.leader_confirmed_ms)
    }

    /// Waits until everything committed before the call is applied locally; false on failure or timeout.
    pub(crate) async fn catch_up(&self, timeout: Duration) -> bool {
        let limit = self.via_leader(timeout);
        let reached = async { Some(self.wait_applied(self.leader_index(timeout).await?, limit).await) };
        // Boxed, because every use of a key may wait for it, and hardly any does.
        matches!(Box::pin(P::timeout(limit, reached)).await, Ok(Some(true)))
    }

    /// Keeps heartbeats frequent on a fast network, although Raft's own interval must allow for a slow one. A read
    /// sends one round of them; Raft's explicit trigger would log a line each time.
    pub(crate) async fn send_heartbeats(self: Arc<Self>) {
        loop {
            P::sleep(self.cx.timing.heartbeat).await;
            if self.is_leader() {
                self.leader_index(self.cx.timing.heartbeat).await;
            }
        }
    }

    fn via_leader(&self, timeout: Duration) -> Duration {
        self.cx.round_trips.extend(timeout, LEADER_ROUND_TRIPS)
    }

    /// Whether a node that has applied the log up to `applied` is too far behind to be waited for.
    pub(crate) fn is_far_behind(&self, applied: u64) -> bool {
        self.peers.applied_by_majority().is_some_and(|majority| majority.saturating_sub(applied) > FAR_BEHIND)
    }

    /// Refuses at once to use shares while this node is far behind, so that the request goes to another. It reads no
    /// table, because a snapshot may be replacing them.
    pub(crate) fn check_not_far_behind(&self) -> Result<(), Refusal> {
        if !self.is_far_behind(self.applied_index().unwrap_or(0)) {
            return Ok(());
        }
        let message = format!("{} is catching up with the log", self.members.name_of(self.cx.me));
        Err(Refusal::new(ErrorCode::NotFresh, message))
    }

    /// Downgrades a refusal to `not_fresh`, because the state that it was based on may be stale.
    pub(crate) fn stale_refusal(&self, refusal: &Refusal) -> Refusal {
        let me = self.members.name_of(self.cx.me);
        let message = format!("{me} is catching up; by what it knows so far: {}", refusal.message);
        Refusal::new(ErrorCode::NotFresh, message)
    }

    /// Applies a payload without writing, to keep refused and redundant entries out of the permanent log.
    pub(crate) fn dry_run(&self, payload: &Payload) -> Result<(), Refusal> {
        let entry = Entry { time_ms: self.cx.now_ms(), payload: payload.clone() };
        let rehearse = || state::rehearse(&self.cx.tables(), &self.cx.genesis, self.history_size(), entry);
        match self.cx.revisions.read(rehearse) {
            Ok(Err(refusal)) => Err(refusal),
            Ok(Ok(false)) => Err(Refusal::new(ErrorCode::WrongState, "the entry would change nothing")),
            // The tables may be ahead of the applied index, so a fault is inconclusive: let the log decide.
            Ok(Ok(true)) | Err(_) => Ok(()),
        }
    }

    /// Catches up with the leader before a client's read. Concurrent reads share the round of heartbeats that it takes.
    pub(crate) async fn catch_up_for_read(&self, timeout: Duration) -> bool {
        self.read_rounds.join(std::future::ready(()), self.catch_up(timeout)).await
    }

    /// Catches up for a client that may just have been registered, or have logged in. Anybody can ask for that, so
    /// those who wait share one catch-up, which begins after they have arrived and after a pause.
    pub(crate) async fn catch_up_for_unknown_client(&self, timeout: Duration) -> bool {
        let Ok(_permit) = self.unknown_client_permits.try_acquire() else { return false };
        let pause = async {
            let since_ms = self.cx.now_ms().abs_diff(self.unknown_client_round_ms.load(Ordering::Relaxed));
            if since_ms < UNKNOWN_CLIENT_INTERVAL_MS {
                P::sleep(Duration::from_millis(UNKNOWN_CLIENT_INTERVAL_MS - since_ms)).await;
            }
            self.unknown_client_round_ms.store(self.cx.now_ms(), Ordering::Relaxed);
        };
        self.unknown_client_rounds.join(pause, self.catch_up(timeout)).await
    }

    /// Enables or disables heartbeats and candidacy. Returns whether the setting changed.
    pub(super) fn set_eligibility(&self, eligibility: Eligibility) -> bool {
        let before = std::mem::replace(&mut *lock(&self.eligibility), eligibility);
        let eligible = eligibility == Eligibility::Eligible;
        let changed = eligible != (before == Eligibility::Eligible);
        if changed {
            self.raft.runtime_config().heartbeat(eligible);
            self.raft.runtime_config().elect(eligible);
        }
        changed
    }

    /// The Raft handle, private to `consensus`.
    pub(super) fn raft(&self) -> &Raft<P::Raft, StateMachine<P::Store>> {
        &self.raft
    }

    /// Completes when Raft has stopped, with the reason.
    pub(crate) async fn stopped(&self) -> String {
        let mut metrics = self.raft.metrics();
        loop {
            if let Err(error) = self.metrics(|m| m.running_state.clone()) {
                return format!("Raft stopped: {error}");
            }
            if metrics.changed().await.is_err() && self.metrics(|m| m.running_state.is_ok()) {
                return "Raft stopped".to_owned();
            }
        }
    }

    /// If this node leads, asks the reachable voter with the longest log to take over, and waits briefly until one has.
    pub(crate) async fn transfer_leadership(&self) {
        let understands =
            |node| self.peers.last_report(node).is_some_and(|it| it.status.state_version >= TRANSFER_SINCE);
        let is_candidate = |node: &NodeId| {
            *node != self.cx.me && self.members.is_voter(*node) && self.peers.is_reachable(*node) && understands(*node)
        };
        let matched = self.metrics(|m| m.replication.clone()).into_iter().flatten();
        let candidates = matched.filter_map(|(id, matched)| Some((matched?.index, node_id(id).filter(is_candidate)?)));
        let Some((_, successor)) = candidates.max() else { return };
        let successor = *self.successor.get_or_init(|| successor);
        if self.raft.trigger().transfer_leader(raft_id(successor)).await.is_err() {
            return;
        }
        let taken_over = async {
            while self.leader().is_none_or(|leader| leader == self.cx.me) {
                P::sleep(TRANSFER_POLL).await;
            }
        };
        match P::timeout(self.via_leader(TRANSFER_TIMEOUT), taken_over).await {
            Ok(()) => tracing::info!(leader = self.leader().map(NodeId::get), "handed leadership over"),
            Err(_) => tracing::info!(%successor, "no node took over in time; the others will elect a leader"),
        }
    }

    pub(super) fn is_successor(&self, node: NodeId) -> bool {
        self.successor.get() == Some(&node)
    }

    pub(crate) async fn shutdown(&self) {
        let _ = self.raft.shutdown().await;
    }

    async fn propose_until_done(&self, payload: &Payload) -> Result<(u64, Outcome), Refusal> {
        let vouchers = self.vouchers_for(payload)?;
        let call = wrap(encode(&WorkCall::Propose(payload.clone())), &vouchers);
        loop {
            let result = match self.leader() {
                Some(leader) if leader == self.cx.me => self.propose_as_leader(payload).await,
                Some(leader) => self.forward(leader, &call).await,
                None => Err(self.no_quorum()),
            };
            match result {
                Err(refusal) if refusal.code == ErrorCode::NoQuorum => P::sleep(RETRY_DELAY).await,
                done => return done,
            }
        }
    }

    async fn forward(&self, leader: NodeId, call: &[u8]) -> Result<(u64, Outcome), Refusal> {
        match self.peers.call_encoded(leader, call.to_vec(), COMMIT_TIMEOUT).await {
            Ok(WorkAnswer::Proposed { index, outcome }) => Ok((index, outcome)),
            Ok(WorkAnswer::Refused(refusal)) => Err(refusal),
            Ok(_) | Err(_) => Err(self.no_quorum()),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;
    use crate::core::testing::{genesis, voter};

    #[test]
    fn a_replaceable_leader_refuses_proposals_except_during_a_change_of_voters() {
        let [settled, changing] = [1, 2].map(|count| VoterSets { sets: vec![genesis().members; count] });
        assert!(Eligibility::Replaceable.refuses_proposals(&settled));
        assert!(!Eligibility::Replaceable.refuses_proposals(&changing));
        assert!(!Eligibility::Ineligible.refuses_proposals(&settled));
        assert!(!Eligibility::Eligible.refuses_proposals(&settled));
    }

    #[tokio::test]
    async fn only_so_many_unknown_clients_wait_for_a_catch_up() {
        let voter = voter(1).await;
        let replica = &voter.0.consensus.replica;
        let mut running = Box::pin(replica.unknown_client_rounds.join(std::future::pending(), std::future::pending()));
        assert_eq!((&mut running).now_or_never(), None);
        let arrive = || Box::pin(replica.catch_up_for_unknown_client(Duration::from_secs(60)));
        let mut waiting: Vec<_> = (0..UNKNOWN_CLIENTS_WAITING).map(|_| tokio::task::unconstrained(arrive())).collect();
        assert!(waiting.iter_mut().all(|client| client.now_or_never().is_none()));
        assert_eq!(arrive().now_or_never(), Some(false));
        waiting.pop();
        assert_eq!(arrive().now_or_never(), None);
    }
}

//! This node's replica of the log: proposing entries, and waiting for current state.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::{ClientWriteError, LinearizableReadError, RaftError};
use openraft::{Raft, RaftMetrics, ReadPolicy};
use symbolon_protocol::contribute::Clocks;
use symbolon_protocol::entry::{Entry, Payload};
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::NodeId;
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::peer::{PeerStatus, WorkAnswer, WorkCall};
use symbolon_protocol::state::records;
use symbolon_protocol::wire::{decode, encode};
use symbolon_protocol::{limits, state};
use tokio::sync::watch;

use super::members::Members;
use super::peers::Peers;
use super::raft_state::StateMachine;
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::lock;
use crate::core::types::{EntryBytes, Platform};

/// How long a leader may take to order one entry.
const ORDER: Duration = Duration::from_secs(3);
/// Between two tries to find a leader.
const AGAIN: Duration = Duration::from_millis(50);
/// Between two questions to the leader on behalf of clients that this node does not know, milliseconds.
const STRANGER_MS: u64 = 100;

/// The Raft instance, and how far its state machine has got.
pub(crate) struct Replica<P: Platform> {
    pub(super) cx: Arc<NodeContext<P>>,
    pub(super) members: Arc<Members<P>>,
    pub(super) peers: Arc<Peers<P>>,
    raft: Raft<P::Raft, StateMachine<P::Store>>,
    /// The last applied index.
    applied: watch::Sender<Option<u64>>,
    /// An applied index, and the state time at it.
    state_time: Mutex<(Option<u64>, u64)>,
    /// Set while too few voters are reachable or agree with this clock for this node to lead.
    ineligible: AtomicBool,
    /// When an unknown client last made this node ask the leader, milliseconds since 1970.
    asked_for_stranger: AtomicU64,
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
            ineligible: AtomicBool::default(),
            asked_for_stranger: AtomicU64::default(),
        })
    }

    /// What was applied so far.
    pub(crate) fn applied_index(&self) -> Option<u64> {
        *self.applied.borrow()
    }

    pub(crate) fn history_size(&self) -> u64 {
        self.applied_index().map_or(0, |index| index.saturating_add(1))
    }

    /// State time is read once for each applied entry.
    pub(crate) fn clocks(&self) -> Result<Clocks, Refusal> {
        let applied = self.applied_index();
        let (of, known_ms) = *lock(&self.state_time);
        let state_ms = if of == applied && known_ms > 0 {
            known_ms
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
        use openraft::ServerState;
        let state = self.metrics(|m| m.state);
        match state {
            ServerState::Leader => "leader",
            ServerState::Follower => "follower",
            ServerState::Candidate => "candidate",
            ServerState::Learner if self.members.is_voter(self.cx.me) => "waiting",
            ServerState::Learner => "learner",
            ServerState::Shutdown => "stopped",
        }
        .to_owned()
    }

    /// Something of Raft's metrics; never held across an await.
    pub(crate) fn metrics<R>(&self, read: impl FnOnce(&RaftMetrics<P::Raft>) -> R) -> R {
        read(&self.raft.metrics().borrow_watched())
    }

    /// The leader, where one is known.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        let leader = self.metrics(|m| m.current_leader);
        leader.and_then(|id| u16::try_from(id).ok()).and_then(NodeId::new)
    }

    /// The leader, as long as it can be one: it is reachable, and so is a majority of the voters.
    pub(crate) fn live_leader(&self) -> Option<NodeId> {
        let voters = self.members.voters();
        let reachable = voters.iter().filter(|node| self.peers.is_reachable(**node)).count();
        self.leader().filter(|leader| reachable > voters.len() / 2 && self.peers.is_reachable(*leader))
    }

    /// Whether this node leads.
    pub(crate) fn is_leader(&self) -> bool {
        self.leader() == Some(self.cx.me)
    }

    /// Has a payload ordered, by whoever leads, and waits until this node has applied it too.
    ///
    /// A payload may be ordered more than once when a leader is lost: requests and votes are idempotent.
    ///
    /// # Errors
    /// `no_quorum` when no leader orders it in time; a refusal in the outcome is not an error here.
    pub(crate) async fn propose(&self, payload: &Payload, timeout: Duration) -> Result<(u64, Outcome), Refusal> {
        let proposed = P::timeout(timeout, self.propose_until_done(payload)).await;
        let (index, outcome) = proposed.map_err(|_| self.no_quorum())??;
        // A node that lags answers all the same; the outcome is certain.
        let _ = self.wait_applied(index, Duration::from_secs(2)).await;
        Ok((index, outcome))
    }

    async fn propose_until_done(&self, payload: &Payload) -> Result<(u64, Outcome), Refusal> {
        let call = encode(&WorkCall::Propose(payload.clone()));
        loop {
            let result = match self.leader() {
                Some(leader) if leader == self.cx.me => self.propose_as_leader(payload).await,
                Some(leader) => self.forward(leader, &call).await,
                None => Err(self.no_quorum()),
            };
            match result {
                Err(refusal) if refusal.code == ErrorCode::NoQuorum => P::sleep(AGAIN).await,
                Err(refusal) => return Err(refusal),
                Ok(done) => return Ok(done),
            }
        }
    }

    async fn forward(&self, leader: NodeId, call: &[u8]) -> Result<(u64, Outcome), Refusal> {
        match self.peers.call_encoded(leader, call.to_vec(), ORDER).await {
            Ok(WorkAnswer::Proposed { index, outcome }) => Ok((index, outcome)),
            Ok(WorkAnswer::Refused(refusal)) => Err(refusal),
            Ok(_) | Err(_) => Err(self.no_quorum()),
        }
    }

    /// Orders a payload as the leader.
    ///
    /// # Errors
    /// `no_quorum` when this node does not lead or no majority answers; `too_large`.
    pub(crate) async fn propose_as_leader(&self, payload: &Payload) -> Result<(u64, Outcome), Refusal> {
        let entry = encode(&Entry { time_ms: self.cx.now_ms(), payload: payload.clone() });
        if entry.len() > limits::ENTRY_BYTES {
            return Err(Refusal::new(
                ErrorCode::TooLarge,
                format!("an entry has at most {} bytes", limits::ENTRY_BYTES),
            ));
        }
        let written = P::timeout(ORDER, self.raft.client_write(EntryBytes(entry))).await;
        let written = written.map_err(|_| self.no_quorum())?;
        match written {
            Ok(response) => {
                let outcome = decode(&response.data.0).map_err(|e| Refusal::new(ErrorCode::Internal, e.to_string()))?;
                Ok((response.log_id.index, outcome))
            }
            Err(RaftError::Fatal(fatal)) => Err(Refusal::new(
                ErrorCode::StorageFailed,
                format!("{} stopped: {fatal}", self.members.name_of(self.cx.me)),
            )),
            // Not ordered, or not known whether: whoever asked tries again, which is safe.
            Err(RaftError::APIError(
                ClientWriteError::ForwardToLeader(_)
                | ClientWriteError::LogEntryDiscarded(_)
                | ClientWriteError::ChangeMembershipError(_)
                | ClientWriteError::PreconditionFailed(_),
            )) => Err(self.no_quorum()),
        }
    }

    /// Why nothing can be ordered, with who is missing.
    pub(crate) fn no_quorum(&self) -> Refusal {
        let voters = self.members.voters();
        let down: Vec<String> =
            voters.iter().filter(|id| !self.peers.is_reachable(**id)).map(|id| self.members.name_of(*id)).collect();
        let needed = voters.len() / 2 + 1;
        let reachable = voters.len() - down.len();
        let message = format!("no majority of the voters answers: {reachable} reachable of {needed} needed");
        use symbolon_protocol::error::Detail;
        Refusal::new(ErrorCode::NoQuorum, message)
            .with("reachable", Detail::Number(reachable as u64))
            .with("needed", Detail::Number(needed as u64))
            .with("unreachable", Detail::List(down))
    }

    /// Waits until an index is applied here. False when it takes too long.
    pub(super) async fn wait_applied(&self, index: u64, timeout: Duration) -> bool {
        let mut applied = self.watch_applied();
        let wait = async move { applied.wait_for(|at| at.is_some_and(|at| at >= index)).await.is_ok() };
        P::timeout(timeout, wait).await.unwrap_or(false)
    }

    /// An index that was certainly committed when this was called, as the leader.
    ///
    /// # Errors
    /// `no_quorum` when this node does not lead or no majority confirms it.
    pub(crate) async fn read_index(&self) -> Result<u64, Refusal> {
        // To ask the others is a sign of life: clients that read would keep a leader in office that fell silent to be replaced.
        if self.ineligible.load(Ordering::Relaxed) {
            return Err(self.no_quorum());
        }
        match self.raft.ensure_linearizable(ReadPolicy::ReadIndex).await {
            Ok(read) => Ok(read.log_id().index),
            Err(RaftError::APIError(
                LinearizableReadError::ForwardToLeader(_) | LinearizableReadError::QuorumNotEnough(_),
            ))
            | Err(RaftError::Fatal(_)) => Err(self.no_quorum()),
        }
    }

    /// Brings this node's state to what was committed when this was called. False when that cannot be told in time.
    pub(crate) async fn catch_up(&self, timeout: Duration) -> bool {
        let reached = async {
            let index = match self.leader() {
                Some(leader) if leader == self.cx.me => self.read_index().await.ok(),
                Some(leader) => match self.peers.call(leader, &WorkCall::ReadIndex, timeout).await {
                    Ok(WorkAnswer::ReadIndex(index)) => Some(index),
                    _ => None,
                },
                None => None,
            };
            match index {
                Some(index) => self.wait_applied(index, timeout).await,
                None => false,
            }
        };
        P::timeout(timeout, reached).await.unwrap_or(false)
    }

    /// A refusal by a state that may be behind is no refusal by the cluster's.
    pub(crate) fn stale_refusal(&self, refusal: &Refusal) -> Refusal {
        let message = format!(
            "{} is catching up; by what it knows so far: {}",
            self.members.name_of(self.cx.me),
            refusal.message
        );
        Refusal::new(ErrorCode::NotFresh, message)
    }

    /// Applies a payload to nothing: what would be refused, or change nothing, gets no place in the log, where it would stay for ever.
    pub(crate) fn dry_run(&self, payload: &Payload) -> Result<(), Refusal> {
        let entry = Entry { time_ms: self.cx.now_ms(), payload: payload.clone() };
        let index = self.applied_index().map_or(0, |index| index.saturating_add(1));
        match state::rehearse(&self.cx.tables(), &self.cx.genesis, index, entry) {
            Ok(Err(refusal)) => Err(refusal),
            Ok(Ok(false)) => Err(Refusal::new(ErrorCode::WrongState, "this says nothing that the log does not have")),
            // While this node applies an entry, a rehearsal may see half of it: the log decides.
            Ok(Ok(true)) | Err(_) => Ok(()),
        }
    }

    /// Whether a stranger may make this node ask the leader: seldom.
    pub(crate) fn may_catch_up_for_unknown_client(&self) -> bool {
        let now = self.cx.now_ms();
        let last = self.asked_for_stranger.load(Ordering::Relaxed);
        if now.abs_diff(last) < STRANGER_MS {
            return false;
        }
        self.asked_for_stranger.store(now, Ordering::Relaxed);
        true
    }

    /// Follows the applied index.
    pub(crate) fn watch_applied(&self) -> watch::Receiver<Option<u64>> {
        self.applied.subscribe()
    }

    /// Publishes the applied index to everything that waits for it.
    pub(crate) fn set_applied(&self, index: u64) {
        self.applied.send_replace(Some(index));
    }

    /// Allows or stops heartbeats and candidacies. Returns whether that is a change.
    pub(super) fn set_eligible(&self, eligible: bool) -> bool {
        let changed = self.ineligible.swap(!eligible, Ordering::Relaxed) == eligible;
        if changed {
            self.raft.runtime_config().heartbeat(eligible);
            self.raft.runtime_config().elect(eligible);
        }
        changed
    }

    /// Raft itself, which nothing outside `consensus` may use.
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

    pub(crate) async fn shutdown(&self) {
        let _ = self.raft.shutdown().await;
    }
}

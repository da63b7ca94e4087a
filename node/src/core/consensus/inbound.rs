//! Incoming Raft messages. Each is validated, and its sender must prove its election, before Raft sees it.

use std::sync::{Arc, Mutex};

use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest, VoteRequest,
};
use symbolon_protocol::ballot::{Ballot, Grants};
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::NodeId;
use symbolon_protocol::internal::strict::Vouchers;
use symbolon_protocol::peer::{RaftAnswer, RaftCall};
use symbolon_protocol::state::records;
use symbolon_protocol::wire::{Bytes, decode};

use super::election::Elections;
use super::lease::LeaseKeeper;
use super::members::Members;
use super::raft_log::{RaftLog, pack, unpack};
use super::reconfiguration::Reconfiguration;
use super::replica::Replica;
use super::snapshot::Snapshot;
use super::snapshot::transfer::SnapshotTransfer;
use super::stall::StallDetector;
use super::validation::{Rejection, Validator, voter_ids};
use super::{OrRefuse as _, misbehaved, raft_id};
use crate::core::context::NodeContext;
use crate::core::lock;
use crate::core::types::{Platform, RaftVote};

/// Handles the Raft lane.
pub(crate) struct RaftInbound<P: Platform> {
    cx: Arc<NodeContext<P>>,
    members: Arc<Members<P>>,
    replica: Arc<Replica<P>>,
    reconfiguration: Arc<Reconfiguration<P>>,
    lease: Arc<LeaseKeeper<P>>,
    snapshots: Arc<SnapshotTransfer<P>>,
    elections: Arc<Elections>,
    log: RaftLog<P::Store>,
    stalls: Mutex<StallDetector>,
}

impl<P: Platform> RaftInbound<P> {
    pub(super) fn new(
        replica: &Arc<Replica<P>>,
        reconfiguration: &Arc<Reconfiguration<P>>,
        lease: &Arc<LeaseKeeper<P>>,
        snapshots: &Arc<SnapshotTransfer<P>>,
        elections: &Arc<Elections>,
    ) -> Arc<Self> {
        Arc::new(Self {
            cx: Arc::clone(&replica.cx),
            members: Arc::clone(&replica.members),
            replica: Arc::clone(replica),
            reconfiguration: Arc::clone(reconfiguration),
            lease: Arc::clone(lease),
            snapshots: Arc::clone(snapshots),
            elections: Arc::clone(elections),
            log: RaftLog::new(replica.cx.store.clone()),
            stalls: Mutex::default(),
        })
    }

    pub(crate) async fn handle(&self, from: NodeId, call: &[u8]) -> Result<RaftAnswer, Refusal> {
        let (call, vouchers) = self.cx.vouchers.unwrap(call)?;
        match decode::<RaftCall>(call)? {
            RaftCall::Append(Bytes(bytes), grants) => {
                self.append(from, unpack(&bytes).map_err(malformed)?, &grants, &vouchers).await
            }
            RaftCall::Vote(Bytes(bytes)) => self.vote(from, unpack(&bytes).map_err(malformed)?).await,
            RaftCall::PreVote(Bytes(bytes)) => self.pre_vote(from, unpack(&bytes).map_err(malformed)?).await,
            RaftCall::SnapshotBegin { meta, head, signatures, grants } => {
                let (vote, snapshot): (RaftVote, Snapshot) = unpack(&meta.0).map_err(malformed)?;
                // The membership decides whose signatures count, and this node may have missed its last change.
                self.reconfiguration.learn(from, head.membership).await?;
                if self.snapshots.has_applied(&head)? {
                    return self.skip_snapshot(from, &vote);
                }
                self.check_snapshot_offer(from, &vote, &snapshot, &grants, &vouchers).await?;
                self.snapshots.begin((from, vote, snapshot), head, &signatures, &vouchers)
            }
            RaftCall::SnapshotChunk { index, number, pairs } => self.snapshots.chunk(from, index, number, &pairs),
            RaftCall::SnapshotEnd { index, chunks } => self.snapshots.end(from, index, chunks).await,
        }
    }

    /// Lets an election begin before the leader's lease has run out. Only that leader can ask for this: Raft ignores
    /// the request unless it has the vote that this node follows.
    pub(crate) async fn transfer_leadership(&self, from: NodeId, request: &[u8]) -> Result<(), Refusal> {
        let request: TransferLeaderRequest<P::Raft> = unpack(request).or_refuse(ErrorCode::InvalidArgument)?;
        self.validate(from, |validator| validator.check_sender(from, request.from_leader()))?;
        let leader = request.from_leader();
        let is_accepted = leader.committed
            && *request.to_node_id() != leader.leader_id.voted_for
            && self.elections.accepts_transfer(from)
            && lock(&self.stalls).accepts_transfer(leader, self.cx.boot_ms());
        if !is_accepted {
            return Err(Refusal::new(ErrorCode::WrongState, format!("node {from} may not transfer leadership now")));
        }
        self.replica.raft().handle_transfer_leader(request).await.map_err(stopped)?.or_refuse(ErrorCode::WrongState)
    }

    /// Passes a validated vote request to Raft, and signs the vote if it is granted.
    async fn vote(&self, from: NodeId, mut rpc: VoteRequest<P::Raft>) -> Result<RaftAnswer, Refusal> {
        self.validate(from, |validator| validator.check_vote(from, &rpc))?;
        self.check_progress(from, &rpc.vote)?;
        rpc.leadership_transfer = self.replica.is_successor(from);
        let vote = rpc.vote;
        let answer = self.replica.raft().vote(rpc).await.map_err(stopped)?;
        let bytes = pack(&answer).map_err(malformed)?;
        if !answer.vote_granted {
            return Ok(RaftAnswer::Raft(Bytes(bytes)));
        }
        lock(&self.stalls).voted(vote.leader_id.voted_for, self.cx.boot_ms());
        // Raft has synced the vote by now.
        Ok(self.with_grant(bytes, &vote, from))
    }

    async fn pre_vote(&self, from: NodeId, rpc: VoteRequest<P::Raft>) -> Result<RaftAnswer, Refusal> {
        self.validate(from, |validator| validator.check_vote(from, &rpc))?;
        self.check_progress(from, &rpc.vote)?;
        let answer = self.replica.raft().pre_vote(rpc).await.map_err(stopped)?;
        Ok(RaftAnswer::Raft(Bytes(pack(&answer).map_err(malformed)?)))
    }

    /// Tells the leader to continue after a snapshot whose state this node already has: either an earlier reply was
    /// lost, or the log got there first.
    fn skip_snapshot(&self, from: NodeId, vote: &RaftVote) -> Result<RaftAnswer, Refusal> {
        self.validate(from, |validator| validator.check_sender(from, vote))?;
        let answer: SnapshotResponse<P::Raft> = SnapshotResponse::new(self.replica.metrics(|m| m.vote));
        Ok(RaftAnswer::Raft(Bytes(pack(&answer).map_err(malformed)?)))
    }

    /// Checks that an offered snapshot fits the local log, and comes from an elected leader that is not deposed.
    async fn check_snapshot_offer(
        &self,
        from: NodeId,
        vote: &RaftVote,
        snapshot: &Snapshot,
        grants: &Grants,
        vouchers: &Vouchers,
    ) -> Result<(), Refusal> {
        self.validate(from, |validator| validator.check_snapshot(from, vote, snapshot))?;
        self.check_elected(from, vote, grants, vouchers).await?;
        if self.replica.metrics(|m| *vote < m.vote) {
            // A deposed leader would only occupy the one incoming slot. Raft informs it when it appends.
            return Err(Refusal::new(ErrorCode::WrongState, "the snapshot comes from a deposed leader"));
        }
        Ok(())
    }

    async fn append(
        &self,
        from: NodeId,
        mut rpc: AppendEntriesRequest<P::Raft>,
        grants: &Grants,
        vouchers: &Vouchers,
    ) -> Result<RaftAnswer, Refusal> {
        let truncated_at =
            self.validate(from, |validator| validator.check_append(from, &mut rpc, |index| self.log.log_id_at(index)))?;
        self.check_elected(from, &rpc.vote, grants, vouchers).await?;
        self.check_progress(from, &rpc.vote)?;
        let vote = rpc.vote;
        let mut answer = self.replica.raft().append_entries(rpc).await.map_err(stopped)?;
        let follows = matches!(answer, AppendEntriesResponse::Success);
        if let (Some(last), true) = (truncated_at, follows) {
            // Otherwise the leader would count everything it sent as replicated.
            answer = AppendEntriesResponse::PartialSuccess(Some(last));
        }
        let bytes = pack(&answer).or_refuse(ErrorCode::Internal)?;
        // A leader may outlast the voters that elected it, so current voters add their grants.
        let owes_grant = follows && !grants.contains_key(&self.cx.me);
        Ok(if owes_grant { self.with_grant(bytes, &vote, from) } else { RaftAnswer::Raft(Bytes(bytes)) })
    }

    /// Runs a check against the current state, and reports a rejection.
    fn validate<T>(&self, from: NodeId, check: impl FnOnce(&Validator) -> Result<T, Rejection>) -> Result<T, Refusal> {
        let membership = self.members.current();
        // Raft's own values: the published applied index may lag behind.
        let (current_term, applied) = self.replica.metrics(|m| (m.current_term, m.last_applied));
        let validator = Validator {
            voters: membership.candidates().into_iter().map(raft_id).collect(),
            // Includes former members: Raft may list them for a while, and a learner can do no harm.
            members: membership.peers().keys().chain(&membership.ever).copied().map(raft_id).collect(),
            sets: voter_ids(&membership.sets),
            term: self.elections.term_floor(current_term),
            current_term,
            now_ms: self.cx.now_ms(),
            applied_by_majority: self.replica.peers.applied_by_majority(),
            applied,
            strictness: self.cx.vouchers.strictness(),
        };
        check(&validator).map_err(|rejection| rejection.report(from, &self.cx.counters))
    }

    /// Requires proof of election, except from the leader that Raft already follows and from a deposed one, which Raft
    /// rejects itself.
    async fn check_elected(
        &self,
        from: NodeId,
        vote: &RaftVote,
        grants: &Grants,
        vouchers: &Vouchers,
    ) -> Result<(), Refusal> {
        if self.replica.metrics(|m| *vote <= m.vote) {
            return Ok(());
        }
        let term = vote.leader_id.term;
        let elections = &self.elections;
        let ballot = Ballot { term, leader: from };
        if elections.elects(ballot, grants, vouchers) {
            return Ok(());
        }
        // It may have been elected by voters that this node does not know yet.
        let has_unknown_voters = grants.keys().any(|voter| elections.key_of(*voter).is_none());
        if has_unknown_voters && elections.accepts_new_voters(from) {
            self.reconfiguration.learn(from, u64::MAX).await?;
            if elections.elects(ballot, grants, vouchers) {
                return Ok(());
            }
        }
        tracing::warn!(peer = %from, term, "peer claims leadership without proof of election");
        Err(misbehaved(format!("node {from} does not show that a majority elected it in term {term}")))
    }

    /// Adds this node's grant, if it is a voter, to a reply to the leader that it now durably follows.
    fn with_grant(&self, answer: Vec<u8>, vote: &RaftVote, leader: NodeId) -> RaftAnswer {
        if self.elections.key_of(self.cx.me).is_none() {
            return RaftAnswer::Raft(Bytes(answer));
        }
        let ballot = Ballot { term: vote.leader_id.term, leader };
        RaftAnswer::Granted(Bytes(answer), ballot.sign(&self.cx.identity, &self.cx.cluster))
    }

    /// Refuses a leader or candidate that has equivocated or stalled.
    fn check_progress(&self, from: NodeId, vote: &RaftVote) -> Result<(), Refusal> {
        if self.lease.equivocators().contains(&from) {
            let message =
                format!("node {from} equivocated (it signed two histories that conflict), so it may not lead");
            return Err(misbehaved(message));
        }
        let now = self.cx.boot_ms();
        let mut stalls = lock(&self.stalls);
        stalls.observe(now, self.replica.clocks()?);
        let has_started = || records::cluster(&self.cx.tables()).is_ok_and(|cluster| cluster.started);
        let node = vote.leader_id.voted_for;
        // A deposed leader's message says nothing about the current one.
        let leads = vote.committed && self.replica.metrics(|m| *vote >= m.vote);
        if stalls.is_excluded(node, now) || (leads && !stalls.follows(vote, now, has_started)) {
            let message = format!("node {node} made no progress as leader, and is temporarily excluded from leading");
            return Err(Refusal::new(ErrorCode::WrongState, message));
        }
        if !vote.committed && stalls.is_throttled(node, now) {
            let message = format!("node {node} made no progress with its last votes, so it gets none for a while");
            return Err(Refusal::new(ErrorCode::WrongState, message));
        }
        Ok(())
    }
}

fn malformed(error: std::io::Error) -> Refusal {
    Refusal::new(ErrorCode::InvalidArgument, format!("malformed: {error}"))
}

fn stopped(error: impl std::fmt::Display) -> Refusal {
    Refusal::new(ErrorCode::StorageFailed, format!("Raft stopped on this node: {error}"))
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;

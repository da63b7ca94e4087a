//! Incoming Raft messages. Each is validated, and its sender must prove its election, before Raft sees it.

use std::sync::{Arc, Mutex};

use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest};
use symbolon_protocol::ballot::{Ballot, Grants};
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::NodeId;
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
use super::validation::{Validator, numbers};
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
        let internal = |error: std::io::Error| Refusal::new(ErrorCode::InvalidArgument, format!("malformed: {error}"));
        match decode::<RaftCall>(call)? {
            RaftCall::Append(Bytes(bytes), grants) => {
                let rpc: AppendEntriesRequest<P::Raft> = unpack(&bytes).map_err(internal)?;
                self.append(from, rpc, &grants).await
            }
            RaftCall::Vote(Bytes(bytes)) => {
                let rpc: VoteRequest<P::Raft> = unpack(&bytes).map_err(internal)?;
                self.validator()
                    .check_vote(from, &rpc)
                    .map_err(|rejection| rejection.report(from, &self.cx.counters))?;
                self.check_progress(from, &rpc.vote)?;
                let vote = rpc.vote;
                let answer = self.replica.raft().vote(rpc).await.map_err(|e| stopped(&e))?;
                let bytes = pack(&answer).map_err(internal)?;
                if !answer.vote_granted {
                    return Ok(RaftAnswer::Raft(Bytes(bytes)));
                }
                lock(&self.stalls).voted(vote.leader_id.voted_for, self.cx.boot_ms());
                // By now Raft has stored the vote, synced.
                Ok(self.granted(bytes, &vote, from))
            }
            RaftCall::PreVote(Bytes(bytes)) => {
                let rpc: VoteRequest<P::Raft> = unpack(&bytes).map_err(internal)?;
                self.validator()
                    .check_vote(from, &rpc)
                    .map_err(|rejection| rejection.report(from, &self.cx.counters))?;
                self.check_progress(from, &rpc.vote)?;
                let answer = self.replica.raft().pre_vote(rpc).await.map_err(|e| stopped(&e))?;
                Ok(RaftAnswer::Raft(Bytes(pack(&answer).map_err(internal)?)))
            }
            RaftCall::SnapshotBegin { meta, head, signatures, grants } => {
                let (vote, checkpoint): (RaftVote, Snapshot) = unpack(&meta.0).map_err(internal)?;
                // Whose signatures count is the membership's word, and this node may be further behind than its last change.
                self.reconfiguration.learn(from, head.membership).await?;
                if self.snapshots.has_applied(&head)? {
                    // The answer to it was lost, or it came by the log: the leader is to go on from there.
                    self.validator()
                        .check_sender(from, &vote)
                        .map_err(|rejection| rejection.report(from, &self.cx.counters))?;
                    let answer: SnapshotResponse<P::Raft> = SnapshotResponse::new(self.replica.metrics(|m| m.vote));
                    return Ok(RaftAnswer::Raft(Bytes(pack(&answer).map_err(internal)?)));
                }
                self.validator()
                    .check_checkpoint(from, &vote, &checkpoint)
                    .map_err(|rejection| rejection.report(from, &self.cx.counters))?;
                self.check_elected(from, &vote, &grants).await?;
                if self.replica.metrics(|m| vote < m.vote) {
                    // With appends Raft tells it that. There is one place for a checkpoint, and it would only hold that.
                    return Err(Refusal::new(ErrorCode::WrongState, "a checkpoint of a leader whose time is over"));
                }
                self.snapshots.begin((from, vote, checkpoint), head, &signatures)
            }
            RaftCall::SnapshotChunk { index, number, pairs } => self.snapshots.chunk(from, index, number, &pairs),
            RaftCall::SnapshotEnd { index, chunks } => self.snapshots.end(from, index, chunks).await,
        }
    }

    async fn append(
        &self,
        from: NodeId,
        mut rpc: AppendEntriesRequest<P::Raft>,
        grants: &Grants,
    ) -> Result<RaftAnswer, Refusal> {
        let local = |index| self.log.log_id_at(index);
        let cut = self
            .validator()
            .check_append(from, &mut rpc, local)
            .map_err(|rejection| rejection.report(from, &self.cx.counters))?;
        self.check_elected(from, &rpc.vote, grants).await?;
        self.check_progress(from, &rpc.vote)?;
        let vote = rpc.vote;
        let mut answer = self.replica.raft().append_entries(rpc).await.map_err(|e| stopped(&e))?;
        let follows = matches!(answer, AppendEntriesResponse::Success);
        if let (Some(last), true) = (cut, follows) {
            // The leader counts what it sent unless it is told what was taken.
            answer = AppendEntriesResponse::PartialSuccess(Some(last));
        }
        let bytes = pack(&answer).map_err(|e| Refusal::new(ErrorCode::Internal, e.to_string()))?;
        // A leader may outlast the voters who elected it: those of today say that they follow it.
        let owes = follows && !grants.contains_key(&self.cx.me);
        Ok(if owes { self.granted(bytes, &vote, from) } else { RaftAnswer::Raft(Bytes(bytes)) })
    }

    fn validator(&self) -> Validator {
        let id = |node: &NodeId| u64::from(node.get());
        let membership = self.members.current();
        Validator {
            voters: membership.candidates().iter().map(id).collect(),
            // Also those who left: whoever follows the log without a vote changes nothing, and Raft may list them for a while.
            members: membership.peers().keys().chain(&membership.ever).map(id).collect(),
            sets: numbers(&membership.sets),
            term: self.replica.metrics(|m| m.current_term),
            now_ms: self.cx.now_ms(),
            // Raft's own word, not the core's, which may lag behind it.
            applied: self.replica.metrics(|m| m.last_applied),
        }
    }

    /// Lets a message of a leader through: of one that Raft follows here, which it remembers, of one that shows that it was elected,
    /// and of one whose time is over, which Raft tells it.
    ///
    /// # Errors
    /// `peer_misbehaved`.
    async fn check_elected(&self, from: NodeId, vote: &RaftVote, grants: &Grants) -> Result<(), Refusal> {
        if self.replica.metrics(|m| *vote <= m.vote) {
            return Ok(());
        }
        let (term, elections) = (vote.leader_id.term, &self.elections);
        let ballot = Ballot { term, leader: from };
        if elections.elects(ballot, grants) {
            return Ok(());
        }
        // Voters of whom this node has not heard may have elected it.
        let strangers = grants.keys().any(|voter| elections.key_of(*voter).is_none());
        if strangers && elections.believes_new_voters(from) {
            self.reconfiguration.learn(from, u64::MAX).await?;
            if elections.elects(ballot, grants) {
                return Ok(());
            }
        }
        let message = format!("node {from} does not show that a majority elected it in term {term}");
        tracing::warn!(peer = %from, term, "peer claims leadership without proof of election");
        Err(Refusal::new(ErrorCode::PeerMisbehaved, message))
    }

    /// An answer of Raft to the node that this one follows from now on, durably: with this node's grant, if it votes.
    fn granted(&self, answer: Vec<u8>, vote: &RaftVote, leader: NodeId) -> RaftAnswer {
        if self.elections.key_of(self.cx.me).is_none() {
            return RaftAnswer::Raft(Bytes(answer));
        }
        let ballot = Ballot { term: vote.leader_id.term, leader };
        RaftAnswer::Granted(Bytes(answer), ballot.sign(&self.cx.identity, &self.cx.cluster))
    }

    /// Whether this node follows a leader, or elects a candidate, that calls.
    ///
    /// # Errors
    /// `wrong_state`, and `peer_misbehaved` of one that signed two histories.
    fn check_progress(&self, from: NodeId, vote: &RaftVote) -> Result<(), Refusal> {
        if self.lease.equivocators().contains(&from) {
            let message = format!("node {from} signed two histories: it makes none any more");
            return Err(Refusal::new(ErrorCode::PeerMisbehaved, message));
        }
        let (now, mut stalls) = (self.cx.boot_ms(), lock(&self.stalls));
        stalls.look(now, self.replica.clocks()?);
        let has_begun = || records::cluster(&self.cx.tables()).is_ok_and(|cluster| cluster.started);
        let node = vote.leader_id.voted_for;
        // One whose time is over says nothing of who leads.
        let leads = vote.committed && self.replica.metrics(|m| *vote >= m.vote);
        if stalls.has_left(node, now) || (leads && !stalls.follows(vote, now, has_begun)) {
            let message = format!("node {node} led for long and nothing came of it: it is not followed for a while");
            return Err(Refusal::new(ErrorCode::WrongState, message));
        }
        if !vote.committed && stalls.is_in_vain(node, now) {
            let message = format!("node {node} was voted for often and nothing came of it: others have their turn");
            return Err(Refusal::new(ErrorCode::WrongState, message));
        }
        Ok(())
    }
}

fn stopped(error: &impl std::fmt::Display) -> Refusal {
    Refusal::new(ErrorCode::StorageFailed, format!("Raft stopped on this node: {error}"))
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;

//! What this node answers its peers.

mod checkpoints;

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest};
use symbolon_protocol::ballot::Grants;
use symbolon_protocol::entry::{Entry, Erasure, Need, Payload, Support, Witness};
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::generate::{Vote, message};
use symbolon_protocol::id::NodeId;
use symbolon_protocol::limits;
use symbolon_protocol::peer::{PeerStatus, RaftAnswer, RaftCall, WorkAnswer, WorkCall};
use symbolon_protocol::redistribute::vote;
use symbolon_protocol::schema::replicated;
use symbolon_protocol::state::members::VoterSets;
use symbolon_protocol::state::records::OperationRecord;
use symbolon_protocol::state::{self, SupportRecord, operation_id};
use symbolon_protocol::table::read;
use symbolon_protocol::wire::{Bytes, decode, encode};

use super::boots::{Arrival, BootRefused, PeerBoots};
use super::checkpoint::Checkpoint;
use super::door::{Barred, DoorState};
use super::raft_log::{pack, unpack};
use super::types::{Lane, NodeTypes, RaftVote, Surroundings, Transport};
use super::{Core, lock};
use crate::store::Store;

/// The largest call that carries a message of a generation, bytes.
const GENERATE_BYTES: usize = message::MESSAGE_BYTES + 8;

/// The largest call that carries a subshare of a redistribution, bytes.
const SUBSHARE_BYTES: usize = vote::MESSAGE_BYTES + 8;

fn refusal(code: ErrorCode, message: impl Into<String>) -> Refusal {
    Refusal::new(code, message)
}

impl<C: NodeTypes, T: Transport, S: Store, E: Surroundings> Core<C, T, S, E> {
    /// A peer opened a stream and says which boot it is, and with what that began.
    ///
    /// # Errors
    /// `quarantined` when its store went back in time.
    pub async fn greeted(&self, from: NodeId, arrival: Arrival) -> Result<(), Refusal> {
        match PeerBoots::new(self.0.store.clone()).dialled_us(from, arrival).await {
            Ok(()) => Ok(()),
            Err(BootRefused::Refused(refusal)) => Err(refusal),
            Err(BootRefused::Fault(fault)) => Err(self.fail(&fault)),
        }
    }

    /// Answers a call of a peer; `from` is who the channel says.
    pub async fn answer_peer(&self, from: NodeId, lane: Lane, call: Vec<u8>) -> Vec<u8> {
        // Whoever passes on what a client did not sign has not looked at it, and no honest leader goes without votes. Checking that costs
        // more than sending it. Other work is refused also to honest coordinators, whom anybody can send a request again.
        let proves_fault = if lane == Lane::Raft { ErrorCode::PeerMisbehaved } else { ErrorCode::BadSignature };
        let fault = |refusal: &Refusal| {
            if refusal.code == proves_fault {
                let _ = lock(&self.0.allowances).charge((from, lane), self.boot_ms(), limits::PEER_FAULTS);
            }
        };
        match lane {
            Lane::Raft => {
                let answer = self.answer_raft(from, &call).await;
                encode(&answer.inspect_err(fault).unwrap_or_else(RaftAnswer::Refused))
            }
            Lane::Work => {
                let answer = self.answer_work(from, &call).await;
                let answer = encode(&answer.inspect_err(fault).unwrap_or_else(WorkAnswer::Refused));
                lock(&self.0.allowances).spend_answer(from, self.boot_ms(), answer.len());
                answer
            }
        }
    }

    async fn answer_work(&self, from: NodeId, call: &[u8]) -> Result<WorkAnswer, Refusal> {
        let _open = self.0.counters.answers_open.enter();
        self.0.elections.check_admitted(from)?;
        let size = call.len();
        let call = decode::<WorkCall>(call)?;
        lock(&self.0.allowances).spend(from, self.boot_ms(), &call)?;
        match call {
            WorkCall::Status => Ok(WorkAnswer::Status(self.own_status())),
            WorkCall::NewStore => Ok(WorkAnswer::NewStore(self.new_store()?)),
            WorkCall::Start(certificate) => {
                self.take_certificate(&certificate).await?;
                Ok(WorkAnswer::Taken)
            }
            WorkCall::StartCertificate => match self.start_certificate().map_err(|e| self.fail(&e))? {
                Some(certificate) => Ok(WorkAnswer::Start(certificate)),
                None => Err(refusal(ErrorCode::NotFound, "no certificate is known here")),
            },
            WorkCall::Propose(payload) => {
                self.may_propose(from, &payload).await?;
                let (index, outcome) = self.order(&payload).await?;
                Ok(WorkAnswer::Proposed { index, outcome })
            }
            WorkCall::ReadIndex => Ok(WorkAnswer::ReadIndex(self.read_index_here().await?)),
            WorkCall::Generate(_) if size > GENERATE_BYTES => {
                Err(refusal(ErrorCode::TooLarge, "a message of a generation is larger than any can be"))
            }
            WorkCall::Generate(message) => {
                self.hear_ceremony(from, message).await;
                Ok(WorkAnswer::Taken)
            }
            WorkCall::Subshare(_) if size > SUBSHARE_BYTES => {
                Err(refusal(ErrorCode::TooLarge, "a subshare is larger than any can be"))
            }
            WorkCall::Subshare(message) => {
                self.hear_subshare(from, message);
                Ok(WorkAnswer::Taken)
            }
            WorkCall::SignRound1(round1) => Ok(WorkAnswer::Commitments(self.sign_round1(from, round1).await?)),
            WorkCall::SignRound2(round2) => Ok(WorkAnswer::Shares(self.sign_round2(from, round2).await?)),
            WorkCall::SignOneRound(one) => Ok(WorkAnswer::Shares(self.sign_one_round(from, one).await?)),
            WorkCall::Lot { key, version, epoch, pairs } => {
                Ok(WorkAnswer::Lot(self.give_lot(from, (key, version, epoch), pairs).await?))
            }
            WorkCall::Checkpoint { head, signature } => {
                Ok(WorkAnswer::Checkpoint(self.take_checkpoint_signature(from, &head, signature)?))
            }
            WorkCall::Chain { after } => Ok(WorkAnswer::Chain(self.links_after(after)?)),
            // Whoever left, or lost its store, counts for nobody's lease.
            WorkCall::Position(_) if !self.admitted() => {
                Err(refusal(ErrorCode::Quarantined, "this node takes no part in the cluster"))
            }
            WorkCall::Position(question) => Ok(WorkAnswer::Position(self.answer_position(from, question).await?)),
            WorkCall::Withdrawn(request) => {
                self.withhold(&request)?;
                Ok(WorkAnswer::Taken)
            }
            WorkCall::Cosign(note) => Ok(WorkAnswer::Cosigned(self.take_checkpoint(&note).await?.to_string())),
            WorkCall::Records(begin, end) => Ok(WorkAnswer::Records(self.records_for(begin, end)?)),
        }
    }

    /// What a peer may have ordered through this leader: nothing that `apply` would refuse at first sight, so that nobody fills the log.
    async fn may_propose(&self, from: NodeId, payload: &Payload) -> Result<(), Refusal> {
        match payload {
            Payload::Request(request) => {
                let verified = request.verify(&self.0.cluster)?;
                verified.check_time(self.now_ms())?;
                // Every one gets a place in the log. A barrier needs another entry now and then, and nobody needs many.
                if self.recorded(&verified)?.is_some() {
                    lock(&self.0.allowances).charge((from, Lane::Work), self.boot_ms(), limits::PEER_REPEATS)?;
                }
                self.check_place(from, request, &verified).await
            }
            Payload::Start(certificate) => Ok(certificate.check(&self.0.genesis)?),
            Payload::Tick => Err(refusal(ErrorCode::PermissionDenied, "only a leader orders a tick")),
            Payload::Generate(vote) => self.check_vote(vote),
            Payload::Endorse(endorsement) => self.check_endorsement(endorsement),
            // Old words of others must not come again as if they were new.
            Payload::Witness(Witness { node, .. })
            | Payload::Erased(Erasure { node, .. })
            | Payload::Need(Need { node, .. })
                if *node != from =>
            {
                Err(refusal(ErrorCode::PermissionDenied, "a node says for itself what it activated, erased and lacks"))
            }
            Payload::Deal(_)
            | Payload::Refresh { .. }
            | Payload::Rotate { .. }
            | Payload::Scheduled { .. }
            | Payload::Serials(_)
            | Payload::Witness(_)
            | Payload::Expire { .. }
            | Payload::Erased(_)
            | Payload::Need(_)
            | Payload::Anchor(_) => self.rehearse(payload),
            Payload::Supports(support) => {
                self.check_support(support)?;
                self.rehearse(payload)
            }
        }
    }

    /// A member says once in each of its boots which rules it knows. This node has met that boot: else a liar could have any number.
    fn check_support(&self, support: &Support) -> Result<(), Refusal> {
        let said = state::support_of(&self.tables(), support.node).map_err(|e| self.fail(&e))?;
        let met = PeerBoots::new(self.0.store.clone()).highest(support.node).map_err(|e| self.fail(&e))?;
        let is_new = said != Some(SupportRecord { boot: support.boot, highest: support.highest });
        if is_new && met == Some(support.boot) {
            return Ok(());
        }
        Err(refusal(ErrorCode::WrongState, "a word on known rules that was said before, or of a boot that nobody met"))
    }

    /// Applies a payload to nothing: what would be refused, or change nothing, gets no place in the log, where it would stay for ever.
    pub(crate) fn rehearse(&self, payload: &Payload) -> Result<(), Refusal> {
        let entry = Entry { time_ms: self.now_ms(), payload: payload.clone() };
        let index = self.applied_index().map_or(0, |index| index.saturating_add(1));
        match state::rehearse(&self.tables(), &self.0.genesis, index, entry) {
            Ok(Err(refusal)) => Err(refusal),
            Ok(Ok(false)) => Err(refusal(ErrorCode::WrongState, "this says nothing that the log does not have")),
            // While this node applies an entry, a rehearsal may see half of it: the log decides.
            Ok(Ok(true)) | Err(_) => Ok(()),
        }
    }

    fn check_vote(&self, vote: &Vote) -> Result<(), Refusal> {
        let operation = match vote {
            Vote::Ready { core, .. } => operation_id(&core.key, core.version),
            Vote::Fault { operation, .. } => *operation,
        };
        let running: Option<OperationRecord> =
            read(&self.tables(), &replicated::operation(&operation)).map_err(|e| self.fail(&e))?;
        match running {
            Some(running) if running.ready.get(&vote.node()).is_some_and(|said| said.is_of(vote)) => {
                Err(refusal(ErrorCode::WrongState, "a vote that the log has"))
            }
            Some(running) => vote.verify(&running.ceremony, |node| self.member_key(node)),
            None => Err(refusal(ErrorCode::WrongState, "a vote for an attempt that does not run")),
        }
    }

    pub(crate) fn own_status(&self) -> PeerStatus {
        PeerStatus {
            role: self.own_role(),
            applied_index: self.applied_index().unwrap_or(0),
            release: env!("CARGO_PKG_VERSION").to_owned(),
            boot: self.0.boot,
            state_version: self.0.state_version,
            time_ms: self.now_ms(),
        }
    }

    pub(crate) fn own_role(&self) -> String {
        use openraft::ServerState;
        let state = self.metrics(|m| m.state);
        match state {
            ServerState::Leader => "leader",
            ServerState::Follower => "follower",
            ServerState::Candidate => "candidate",
            ServerState::Learner if self.is_voter(self.0.me) => "waiting",
            ServerState::Learner => "learner",
            ServerState::Shutdown => "stopped",
        }
        .to_owned()
    }

    fn door(&self) -> DoorState {
        let id = |node: &NodeId| u64::from(node.get());
        let membership = self.membership();
        DoorState {
            voters: membership.candidates().iter().map(id).collect(),
            // Also those who left: whoever follows the log without a vote changes nothing, and Raft may list them for a while.
            members: membership.peers().keys().chain(&membership.ever).map(id).collect(),
            sets: numbers(&membership.sets),
            term: self.metrics(|m| m.current_term),
            now_ms: self.now_ms(),
            // Raft's own word, not the core's, which may lag behind it.
            applied: self.metrics(|m| m.last_applied),
        }
    }

    async fn answer_raft(&self, from: NodeId, call: &[u8]) -> Result<RaftAnswer, Refusal> {
        if !self.0.admitted.load(Ordering::Relaxed) {
            return Err(refusal(ErrorCode::Quarantined, "this store has no start certificate: it takes no part"));
        }
        self.0.elections.check_admitted(from)?;
        lock(&self.0.allowances).charge((from, Lane::Raft), self.boot_ms(), limits::PEER_CALLS)?;
        let internal = |error: std::io::Error| refusal(ErrorCode::InvalidArgument, format!("malformed: {error}"));
        match decode::<RaftCall>(call)? {
            RaftCall::Append(Bytes(bytes), grants) => {
                let rpc: AppendEntriesRequest<C> = unpack(&bytes).map_err(internal)?;
                self.answer_append(from, rpc, &grants).await
            }
            RaftCall::Vote(Bytes(bytes)) => {
                let rpc: VoteRequest<C> = unpack(&bytes).map_err(internal)?;
                self.pass(from, self.door().check_vote(from, &rpc))?;
                self.check_patience(from, &rpc.vote)?;
                let vote = rpc.vote;
                let answer = self.0.raft.vote(rpc).await.map_err(|e| stopped(&e))?;
                let bytes = pack(&answer).map_err(internal)?;
                if !answer.vote_granted {
                    return Ok(RaftAnswer::Raft(Bytes(bytes)));
                }
                lock(&self.0.patience).voted(vote.leader_id.voted_for, self.boot_ms());
                // By now Raft has stored the vote, synced.
                Ok(self.granted(bytes, &vote, from))
            }
            RaftCall::PreVote(Bytes(bytes)) => {
                let rpc: VoteRequest<C> = unpack(&bytes).map_err(internal)?;
                self.pass(from, self.door().check_vote(from, &rpc))?;
                self.check_patience(from, &rpc.vote)?;
                let answer = self.0.raft.pre_vote(rpc).await.map_err(|e| stopped(&e))?;
                Ok(RaftAnswer::Raft(Bytes(pack(&answer).map_err(internal)?)))
            }
            RaftCall::SnapshotBegin { meta, head, signatures, grants } => {
                let (vote, checkpoint): (RaftVote, Checkpoint) = unpack(&meta.0).map_err(internal)?;
                // Whose signatures count is the membership's word, and this node may be further behind than its last change.
                self.learn_membership(from, head.membership).await?;
                if self.has_applied(&head)? {
                    // The answer to it was lost, or it came by the log: the leader is to go on from there.
                    self.pass(from, self.door().check_sender(from, &vote))?;
                    let answer: SnapshotResponse<C> = SnapshotResponse::new(self.metrics(|m| m.vote));
                    return Ok(RaftAnswer::Raft(Bytes(pack(&answer).map_err(internal)?)));
                }
                self.pass(from, self.door().check_checkpoint(from, &vote, &checkpoint))?;
                self.check_elected(from, &vote, &grants).await?;
                if self.metrics(|m| vote < m.vote) {
                    // With appends Raft tells it that. There is one place for a checkpoint, and it would only hold that.
                    return Err(refusal(ErrorCode::WrongState, "a checkpoint of a leader whose time is over"));
                }
                self.snapshot_begin((from, vote, checkpoint), head, &signatures)
            }
            RaftCall::SnapshotChunk { index, number, pairs } => self.snapshot_chunk(from, index, number, &pairs),
            RaftCall::SnapshotEnd { index, chunks } => self.snapshot_end(from, index, chunks).await,
        }
    }

    async fn answer_append(
        &self,
        from: NodeId,
        mut rpc: AppendEntriesRequest<C>,
        grants: &Grants,
    ) -> Result<RaftAnswer, Refusal> {
        let local = |index| self.0.log.log_id_at(index);
        let cut = self.pass(from, self.door().check_append(from, &mut rpc, local))?;
        self.check_elected(from, &rpc.vote, grants).await?;
        self.check_patience(from, &rpc.vote)?;
        let vote = rpc.vote;
        let mut answer = self.0.raft.append_entries(rpc).await.map_err(|e| stopped(&e))?;
        let follows = matches!(answer, AppendEntriesResponse::Success);
        if let (Some(last), true) = (cut, follows) {
            // The leader counts what it sent unless it is told what was taken.
            answer = AppendEntriesResponse::PartialSuccess(Some(last));
        }
        let bytes = pack(&answer).map_err(|e| refusal(ErrorCode::Internal, e.to_string()))?;
        // A leader may outlast the voters who elected it: those of today say that they follow it.
        let owes = follows && !grants.contains_key(&self.0.me);
        Ok(if owes { self.granted(bytes, &vote, from) } else { RaftAnswer::Raft(Bytes(bytes)) })
    }

    fn pass<R>(&self, from: NodeId, checked: Result<R, Barred>) -> Result<R, Refusal> {
        match checked {
            Ok(passed) => Ok(passed),
            Err(Barred::Refused(refusal)) => {
                tracing::warn!(peer = %from, %refusal, "Raft message failed validation");
                Err(refusal)
            }
            Err(Barred::Rewrites { index }) => {
                // Nothing of it reaches Raft. Stopping would let any one member stop every node.
                self.0.counters.blame.count(from);
                tracing::error!(peer = %from, index, "peer sent a conflicting entry for an applied index");
                Err(refusal(ErrorCode::PeerMisbehaved, "what was applied is not rewritten"))
            }
        }
    }
}

/// Sets of voters as Raft numbers nodes.
fn numbers(sets: &VoterSets) -> Vec<BTreeSet<u64>> {
    sets.numbers().iter().map(|set| set.iter().map(|id| u64::from(id.get())).collect()).collect()
}

fn stopped(error: &impl std::fmt::Display) -> Refusal {
    refusal(ErrorCode::StorageFailed, format!("Raft stopped on this node: {error}"))
}

//! Raft's calls to peers, over the Raft stream.

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use openraft::alias::{SnapshotOf, VoteOf};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse};
use openraft::type_config::TypeConfigExt as _;
use openraft::{OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use serde::Serialize;
use serde::de::DeserializeOwned;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::peer::{RaftAnswer, RaftCall};
use symbolon_protocol::wire::{Bytes, decode, encode};

use super::boots::PeerBoots;
use super::election::Elections;
use super::raft_log::{pack, unpack};
use super::raft_state::SnapshotHandle;
use super::snapshot::SnapshotStore;
use crate::core::lock;
use crate::core::types::{Lane, NodeTypes, RaftLogId, RaftVote, Transport};
use crate::store::Store;

/// Makes the way to each peer.
#[derive(Clone)]
pub struct RaftNetwork<T, S> {
    transport: T,
    me: u64,
    checkpoints: SnapshotStore<S>,
    /// Voters of genesis.
    voters: usize,
    /// Deadline of an append: Raft's own is one heartbeat, too short for a batch on a busy machine.
    append: Duration,
    elections: Arc<Elections>,
    /// The last term in which each peer took entries of this node, and up to which index it has them on its disk.
    taken: Arc<Mutex<BTreeMap<NodeId, (u64, u64)>>>,
    boots: PeerBoots<S>,
}

impl<T: Transport, S: Store> RaftNetwork<T, S> {
    /// Over a transport; checkpoints are read from the store.
    pub(crate) fn new(
        me: NodeId,
        transport: T,
        store: S,
        voters: usize,
        append: Duration,
        elections: Arc<Elections>,
    ) -> Self {
        let (checkpoints, boots) = (SnapshotStore::new(store.clone()), PeerBoots::new(store));
        Self {
            me: u64::from(me.get()),
            transport,
            checkpoints,
            voters,
            append,
            elections,
            taken: Arc::default(),
            boots,
        }
    }
}

impl<T, S> RaftNetwork<T, S> {
    /// Whether a vote in an answer of a peer can be one: of a term that there can be, and none of this node's own that is newer than the one that
    /// it asks with, whether said to be won or only given. Older ones do come: whoever followed this node last holds such a vote.
    /// A newer one ends what this node began, so it is not believed at any time.
    fn believes(&self, peer: Option<NodeId>, vote: &RaftVote, asked: &RaftVote) -> bool {
        let mine = vote.leader_id.voted_for == self.me;
        let can_be = self.elections.can_be(vote.leader_id.term, asked.leader_id.term) && (!mine || vote <= asked);
        can_be && (!is_newer(vote, asked) || peer.is_some_and(|peer| self.elections.believes_newer_vote(peer)))
    }
}

fn is_newer(vote: &RaftVote, asked: &RaftVote) -> bool {
    vote > asked
}

/// What a peer says of a newer vote, as Raft may have it: that it was won, whoever won it shows.
fn hearsay(vote: RaftVote, asked: &RaftVote) -> RaftVote {
    if is_newer(&vote, asked) { RaftVote { committed: false, ..vote } } else { vote }
}

/// Whether a good grant came with an answer.
struct Granted(bool);

/// The way to one peer.
#[derive(Clone)]
pub struct RaftPeer<T, S> {
    network: RaftNetwork<T, S>,
    target: Option<NodeId>,
}

impl<C: NodeTypes, T: Transport, S: Store> RaftNetworkFactory<C> for RaftNetwork<T, S> {
    type Network = RaftPeer<T, S>;

    async fn new_client(&mut self, target: u64, _node: &C::Node) -> RaftPeer<T, S> {
        let target = u16::try_from(target).ok().and_then(NodeId::new);
        RaftPeer { network: self.clone(), target }
    }
}

impl<T: Transport, S: Store> RaftPeer<T, S> {
    /// Any failure is "unreachable": Raft waits a little before the next try.
    async fn exchange<C: NodeTypes>(&self, call: RaftCall, deadline: Duration) -> Result<RaftAnswer, Unreachable<C>> {
        let unreachable = |what: String| Unreachable::<C>::from_string(what);
        let target = self.target.ok_or_else(|| unreachable("no such node".to_owned()))?;
        self.network.elections.check_admitted(target).map_err(|refusal| unreachable(refusal.to_string()))?;
        let called = self.network.transport.call(target, Lane::Raft, encode(&call));
        let bytes = match C::timeout(deadline, called).await {
            Ok(Ok(bytes)) => bytes,
            Ok(Err(error)) => return Err(unreachable(error.to_string())),
            Err(_) => return Err(unreachable(format!("node {target} did not answer within {deadline:?}"))),
        };
        match decode::<RaftAnswer>(&bytes) {
            Ok(RaftAnswer::Refused(refusal)) => Err(unreachable(refusal.to_string())),
            Ok(answer) => Ok(answer),
            Err(error) => Err(unreachable(error.to_string())),
        }
    }

    /// Asks a question in a term of this node. Whoever answers that it follows this node in it has signed that.
    async fn ask<C: NodeTypes, Q: Serialize, A: DeserializeOwned>(
        &self,
        wrap: impl FnOnce(Bytes) -> RaftCall,
        question: &Q,
        term: u64,
        deadline: Duration,
    ) -> Result<(A, Granted), RPCError<C>> {
        let unreachable = |what: String| RPCError::Unreachable(Unreachable::<C>::from_string(what));
        let bytes = pack(question).map_err(|e| unreachable(e.to_string()))?;
        let (bytes, granted) = match self.exchange::<C>(wrap(Bytes(bytes)), deadline).await {
            Ok(RaftAnswer::Raft(bytes)) => (bytes, false),
            Ok(RaftAnswer::Granted(bytes, grant)) => {
                (bytes, self.target.is_some_and(|target| self.network.elections.take(target, term, grant)))
            }
            Ok(_) => return Err(unreachable("an answer to another question".to_owned())),
            Err(error) => return Err(RPCError::Unreachable(error)),
        };
        Ok((unpack(&bytes.0).map_err(|e| unreachable(e.to_string()))?, Granted(granted)))
    }

    /// Whether the peer said in a term that it has an entry.
    fn has_taken(&self, term: u64, id: RaftLogId) -> bool {
        let taken = self.target.and_then(|peer| lock(&self.network.taken).get(&peer).copied());
        taken.is_some_and(|(of, index)| of == term && id.index <= index)
    }

    fn note_taken(&self, term: u64, last: Option<RaftLogId>) {
        if let (Some(peer), Some(last)) = (self.target, last) {
            let mut taken = lock(&self.network.taken);
            let taken = taken.entry(peer).or_default();
            *taken = (term, last.index).max(*taken);
        }
    }

    /// The peer lacks what it said it has: its store was put back, or it lies. Raft has no rule for that, and does not hear of it.
    async fn went_back<C: NodeTypes>(&self) -> Unreachable<C> {
        let Some(peer) = self.target else { return absurd::<C>() };
        self.network.elections.shut_out(peer);
        match self.network.boots.quarantine(peer).await {
            Ok(()) => absurd::<C>(),
            Err(fault) => Unreachable::<C>::from_string(fault.to_string()),
        }
    }

    async fn send_snapshot<C: NodeTypes>(
        &self,
        vote: VoteOf<C>,
        snapshot: SnapshotOf<C, SnapshotHandle>,
    ) -> Result<SnapshotResponse<C>, Unreachable<C>> {
        let failed = |what: String| Unreachable::<C>::from_string(what);
        let deadline = Duration::from_secs(10);
        let SnapshotHandle { shelf, checkpoint } = snapshot.snapshot;
        let index = checkpoint.last_log_id.index;
        let head = checkpoint.head().map_err(|e| failed(e.to_string()))?;
        let signatures = self.network.checkpoints.signatures(index).map_err(|e| failed(e.to_string()))?;
        let voters = self.network.checkpoints.voters_at(head.membership).map_err(|e| failed(e.to_string()))?;
        if signatures.len() <= voters.unwrap_or(self.network.voters) / 2 {
            return Err(failed(format!("checkpoint {index} is not signed by a majority yet")));
        }
        let asked = vote;
        let meta = Bytes(pack(&(vote, checkpoint.clone())).map_err(|e| failed(e.to_string()))?);
        let grants = self.network.elections.given(vote.leader_id.term);
        let begin = RaftCall::SnapshotBegin { meta, head, signatures: signatures.into_iter().collect(), grants };
        if let RaftAnswer::Raft(bytes) = self.exchange::<C>(begin, deadline).await? {
            return self.installed::<C>(&bytes, &asked);
        }
        for number in 0..checkpoint.chunks {
            let chunk = self.network.checkpoints.chunk(shelf, index, number).map_err(|e| failed(e.to_string()))?;
            self.exchange::<C>(RaftCall::SnapshotChunk { index, number, pairs: chunk }, deadline).await?;
        }
        // Installing may take longer. Then it is offered again, and answered at once when it is there.
        match self.exchange::<C>(RaftCall::SnapshotEnd { index, chunks: checkpoint.chunks }, deadline).await? {
            RaftAnswer::Raft(bytes) => self.installed::<C>(&bytes, &asked),
            _ => Err(failed("an answer to another question".to_owned())),
        }
    }

    /// The answer of a node that has a checkpoint.
    fn installed<C: NodeTypes>(&self, bytes: &Bytes, asked: &VoteOf<C>) -> Result<SnapshotResponse<C>, Unreachable<C>> {
        let answer: SnapshotResponse<C> = unpack(&bytes.0).map_err(|e| Unreachable::<C>::from_string(e.to_string()))?;
        if !self.network.believes(self.target, &answer.vote, asked) {
            return Err(absurd::<C>());
        }
        Ok(SnapshotResponse::new(hearsay(answer.vote, asked)))
    }
}

/// Raft adopts and stores what an answer claims, and computes with it: what no honest node can say is no answer.
fn absurd<C: NodeTypes>() -> Unreachable<C> {
    Unreachable::<C>::from_string("the answer claims what cannot be")
}

impl<C: NodeTypes, T: Transport, S: Store> RaftNetworkV2<C> for RaftPeer<T, S> {
    type SnapshotData = SnapshotHandle;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<C>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<C>, RPCError<C>> {
        let term = rpc.vote.leader_id.term;
        let grants = self.network.elections.given(term);
        let (call, deadline) = (|bytes| RaftCall::Append(bytes, grants), self.network.append.max(option.hard_ttl()));
        // Before the call: what it acknowledges to another one meanwhile may have come later.
        let had_beginning = rpc.prev_log_id.is_some_and(|id| self.has_taken(term, id));
        let (answer, _) = self.ask(call, &rpc, term, deadline).await?;
        let sent = |id: &RaftLogId| rpc.prev_log_id == Some(*id) || rpc.entries.iter().any(|entry| entry.log_id == *id);
        let sane = match &answer {
            AppendEntriesResponse::Success => true,
            AppendEntriesResponse::PartialSuccess(matched) => matched.as_ref().is_some_and(sent),
            AppendEntriesResponse::Conflict => rpc.prev_log_id.is_some(),
            AppendEntriesResponse::HigherVote(vote) => self.network.believes(self.target, vote, &rpc.vote),
        };
        match answer {
            _ if !sane => Err(RPCError::Unreachable(absurd::<C>())),
            AppendEntriesResponse::HigherVote(vote) => Ok(AppendEntriesResponse::HigherVote(hearsay(vote, &rpc.vote))),
            AppendEntriesResponse::Conflict if had_beginning => Err(RPCError::Unreachable(self.went_back::<C>().await)),
            AppendEntriesResponse::Conflict => Ok(answer),
            AppendEntriesResponse::Success => {
                self.note_taken(term, rpc.entries.last().map(|entry| entry.log_id).or(rpc.prev_log_id));
                Ok(answer)
            }
            AppendEntriesResponse::PartialSuccess(last) => {
                self.note_taken(term, last);
                Ok(answer)
            }
        }
    }

    async fn vote(&mut self, rpc: VoteRequest<C>, option: RPCOption) -> Result<VoteResponse<C>, RPCError<C>> {
        let term = rpc.vote.leader_id.term;
        let (answer, granted): (VoteResponse<C>, _) = self.ask(RaftCall::Vote, &rpc, term, option.hard_ttl()).await?;
        // A vote that this node could not show to the others is none.
        let sane = self.network.believes(self.target, &answer.vote, &rpc.vote) && (granted.0 || !answer.vote_granted);
        if sane { Ok(answer) } else { Err(RPCError::Unreachable(absurd::<C>())) }
    }

    async fn pre_vote(&mut self, rpc: VoteRequest<C>, option: RPCOption) -> Result<VoteResponse<C>, RPCError<C>> {
        let term = rpc.vote.leader_id.term;
        let (answer, _): (VoteResponse<C>, _) = self.ask(RaftCall::PreVote, &rpc, term, option.hard_ttl()).await?;
        let sane = self.network.believes(self.target, &answer.vote, &rpc.vote);
        if sane { Ok(answer) } else { Err(RPCError::Unreachable(absurd::<C>())) }
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<C>,
        snapshot: SnapshotOf<C, SnapshotHandle>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<C>, StreamingError<C>> {
        let send = std::pin::pin!(self.send_snapshot::<C>(vote, snapshot));
        let cancel = std::pin::pin!(cancel);
        match futures::future::select(send, cancel).await {
            futures::future::Either::Left((result, _)) => result.map_err(StreamingError::Unreachable),
            futures::future::Either::Right((closed, _)) => Err(StreamingError::Closed(closed)),
        }
    }
}

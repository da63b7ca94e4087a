//! Raft's calls to peers. Replies are validated before Raft sees them.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::future::Future;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::{Either, select};
use openraft::alias::{SnapshotOf, VoteOf};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use openraft::type_config::TypeConfigExt as _;
use openraft::{OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use serde::Serialize;
use serde::de::DeserializeOwned;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::internal::strict::{Vouchers, unwrap, wrap};
use symbolon_protocol::membership::is_majority;
use symbolon_protocol::peer::{PeerCall, RaftAnswer, RaftCall};
use symbolon_protocol::wire::{Bytes, decode, encode};

use super::boots::PeerBoots;
use super::election::Elections;
use super::raft_log::{pack, unpack};
use super::raft_state::SnapshotHandle;
use super::snapshot::{CHUNK_PAUSE, SnapshotStore};
use super::{node_id, raft_id};
use crate::core::lock;
use crate::core::timing::RoundTrips;
use crate::core::types::{Lane, NodeTypes, RaftLogId, RaftVote, Transport};
use crate::store::Store;

/// How much earlier the other voters hear of a transfer of leadership than the successor, which then asks for their
/// votes.
const TRANSFER_LEAD: Duration = Duration::from_millis(20);

/// Creates the Raft client for each peer.
#[derive(Clone)]
pub struct RaftNetwork<T, S> {
    transport: T,
    me: u64,
    snapshots: SnapshotStore<S>,
    /// The number of genesis voters.
    voters: usize,
    /// The timeout of an append, and the round trips that extend it. Raft's own timeout is too short for a batch on a
    /// busy machine.
    append: (Duration, Arc<RoundTrips>),
    elections: Arc<Elections>,
    /// For each peer, the latest term in which it acknowledged entries, and the highest index among them.
    acknowledged: Arc<Mutex<BTreeMap<NodeId, (u64, u64)>>>,
    boots: PeerBoots<S>,
}

impl<T: Transport, S: Store> RaftNetwork<T, S> {
    pub(super) fn new(
        me: NodeId,
        transport: T,
        store: S,
        voters: usize,
        append: (Duration, Arc<RoundTrips>),
        elections: Arc<Elections>,
    ) -> Self {
        let snapshots = SnapshotStore::new(store.clone());
        let boots = PeerBoots::new(store);
        Self { me: raft_id(me), transport, snapshots, voters, append, elections, acknowledged: Arc::default(), boots }
    }

    /// The vote in a peer's reply as Raft is to see it, if it is plausible. A newer vote ends this node's leadership or
    /// candidacy, so it is rate-limited.
    fn accepted_vote(&self, peer: Option<NodeId>, vote: RaftVote, asked: &RaftVote) -> Option<RaftVote> {
        let peer = peer?;
        let term = vote.leader_id.term;
        let is_newer = vote > *asked;
        let is_for_me = vote.leader_id.voted_for == self.me;
        let is_plausible = self.elections.is_plausible_term(term, asked.leader_id.term)
            && !(is_for_me && is_newer && term == asked.leader_id.term);
        // This node never stood in that term, but an honest peer can have the vote from a Byzantine node's reply. It
        // then rejects every earlier leader, so ignoring it would cut it off for good. Raft gets the term without the
        // false candidacy.
        let vote = if is_for_me && is_newer { RaftVote::new(term, raft_id(peer)) } else { vote };
        (is_plausible && (!is_newer || self.elections.accepts_newer_vote(peer))).then_some(vote)
    }
}

/// Strips the claim that a newer vote won its election: only the winner can prove that.
fn uncommitted_if_newer(vote: RaftVote, asked: &RaftVote) -> RaftVote {
    if vote > *asked { RaftVote { committed: false, ..vote } } else { vote }
}

/// Whether an honest follower could give this reply to an append.
fn is_plausible_reply<C: NodeTypes>(rpc: &AppendEntriesRequest<C>, answer: &AppendEntriesResponse<C>) -> bool {
    match answer {
        AppendEntriesResponse::Success | AppendEntriesResponse::HigherVote(_) => true,
        AppendEntriesResponse::PartialSuccess(matched) => {
            matched.is_some_and(|id| rpc.prev_log_id == Some(id) || rpc.entries.iter().any(|entry| entry.log_id == id))
        }
        AppendEntriesResponse::Conflict => rpc.prev_log_id.is_some(),
    }
}

/// Whether a peer's reply carried its valid signature on this node's ballot.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Grant {
    Verified,
    Absent,
}

/// The Raft client for one peer.
#[derive(Clone)]
pub struct RaftPeer<T, S> {
    network: RaftNetwork<T, S>,
    target: Option<NodeId>,
}

impl<C: NodeTypes, T: Transport, S: Store> RaftNetworkFactory<C> for RaftNetwork<T, S> {
    type Network = RaftPeer<T, S>;

    async fn new_client(&mut self, target: u64, _node: &C::Node) -> RaftPeer<T, S> {
        RaftPeer { network: self.clone(), target: node_id(target) }
    }
}

impl<T: Transport, S: Store> RaftPeer<T, S> {
    /// Sends one call on the Raft lane. Every failure is reported as unreachable, so that Raft backs off before it
    /// retries.
    async fn exchange<C: NodeTypes>(
        &self,
        call: RaftCall,
        vouchers: &Vouchers,
        timeout: Duration,
    ) -> Result<(RaftAnswer, Vouchers), Unreachable<C>> {
        let target = self.target.ok_or_else(|| failed("no such node"))?;
        self.network.elections.check_not_rolled_back(target).map_err(failed)?;
        let called = self.network.transport.call(target, Lane::Raft, wrap(encode(&call), vouchers));
        let timed_out = |_| failed(format!("node {target} did not answer within {timeout:?}"));
        let bytes = C::timeout(timeout, called).await.map_err(timed_out)?.map_err(failed)?;
        let (answer, offered) = unwrap(&bytes).map_err(failed)?;
        match decode(answer).map_err(failed)? {
            RaftAnswer::Refused(refusal) => Err(failed(refusal)),
            answer => Ok((answer, offered)),
        }
    }

    /// Sends a request in one of this node's terms, and returns the reply and whether it carried a valid grant.
    async fn request<C: NodeTypes, Q: Serialize, A: DeserializeOwned>(
        &self,
        to_call: impl FnOnce(Bytes) -> RaftCall,
        (request, vouchers): (&Q, &Vouchers),
        term: u64,
        timeout: Duration,
    ) -> Result<(A, Grant), Unreachable<C>> {
        let call = to_call(Bytes(pack(request).map_err(failed)?));
        let (answer, offered) = self.exchange::<C>(call, vouchers, timeout).await?;
        let (bytes, grant) = match answer {
            RaftAnswer::Raft(bytes) => (bytes, Grant::Absent),
            RaftAnswer::Granted(bytes, grant) => {
                let verifies =
                    self.target.is_some_and(|target| self.network.elections.add_grant(target, term, grant, &offered));
                (bytes, if verifies { Grant::Verified } else { Grant::Absent })
            }
            _ => return Err(failed("the reply does not match the call")),
        };
        Ok((unpack(&bytes.0).map_err(failed)?, grant))
    }

    /// Whether the peer acknowledged an entry in this term.
    fn has_acknowledged(&self, term: u64, id: RaftLogId) -> bool {
        let acknowledged = self.target.and_then(|peer| lock(&self.network.acknowledged).get(&peer).copied());
        acknowledged.is_some_and(|(acked_term, index)| acked_term == term && id.index <= index)
    }

    fn record_acknowledged(&self, term: u64, last: Option<RaftLogId>) {
        if let (Some(peer), Some(last)) = (self.target, last) {
            let mut acknowledged = lock(&self.network.acknowledged);
            let acknowledged = acknowledged.entry(peer).or_default();
            *acknowledged = (term, last.index).max(*acknowledged);
        }
    }

    /// Quarantines a peer that lacks acknowledged entries, through rollback or malice. Raft cannot handle that, and is
    /// not told.
    async fn on_rollback<C: NodeTypes>(&self) -> Unreachable<C> {
        let Some(peer) = self.target else { return implausible::<C>() };
        self.network.elections.mark_rolled_back(peer);
        self.network.boots.quarantine(peer).await.map_or_else(failed, |()| implausible())
    }

    async fn send_snapshot<C: NodeTypes>(
        &self,
        vote: VoteOf<C>,
        SnapshotHandle { slot, snapshot }: SnapshotHandle,
    ) -> Result<SnapshotResponse<C>, Unreachable<C>> {
        let timeout = Duration::from_secs(10);
        let index = snapshot.last_log_id.index;
        let head = snapshot.head().map_err(failed)?;
        let signatures = self.network.snapshots.signatures(index).map_err(failed)?;
        let voters = self.network.snapshots.voters_at(head.membership).map_err(failed)?;
        if !is_majority(signatures.len(), voters.unwrap_or(self.network.voters)) {
            return Err(failed(format!("snapshot {index} is not signed by a majority yet")));
        }
        let meta = Bytes(pack(&(vote, snapshot.clone())).map_err(failed)?);
        let (grants, mut vouchers) = self.network.elections.grants(vote.leader_id.term);
        vouchers.merge(&self.network.snapshots.vouchers(signatures.keys().copied()).map_err(failed)?);
        let none = Vouchers::default();
        let begin = RaftCall::SnapshotBegin { meta, head, signatures: signatures.into_iter().collect(), grants };
        if let (RaftAnswer::Raft(bytes), _) = self.exchange::<C>(begin, &vouchers, timeout).await? {
            return self.installed::<C>(&bytes, &vote);
        }
        for number in 0..snapshot.chunks {
            if number > 0 {
                C::sleep(CHUNK_PAUSE).await;
            }
            let chunk = self.network.snapshots.chunk(slot, index, number).map_err(failed)?;
            self.exchange::<C>(RaftCall::SnapshotChunk { index, number, pairs: chunk }, &none, timeout).await?;
        }
        // Installation may outlast the timeout. The snapshot is then offered again, and acknowledged at once if it is
        // installed.
        match self.exchange::<C>(RaftCall::SnapshotEnd { index, chunks: snapshot.chunks }, &none, timeout).await?.0 {
            RaftAnswer::Raft(bytes) => self.installed::<C>(&bytes, &vote),
            _ => Err(failed("the reply does not match the call")),
        }
    }

    /// Validates the reply of a peer that has the snapshot.
    fn installed<C: NodeTypes>(&self, bytes: &Bytes, asked: &VoteOf<C>) -> Result<SnapshotResponse<C>, Unreachable<C>> {
        let answer: SnapshotResponse<C> = unpack(&bytes.0).map_err(failed)?;
        let vote = self.network.accepted_vote(self.target, answer.vote, asked).ok_or_else(implausible::<C>)?;
        Ok(SnapshotResponse::new(uncommitted_if_newer(vote, asked)))
    }
}

fn failed<C: NodeTypes>(error: impl Display) -> Unreachable<C> {
    Unreachable::from_string(error.to_string())
}

/// The error for a reply that no honest node can give. It counts as no reply, because Raft would store its claims and
/// compute with them.
fn implausible<C: NodeTypes>() -> Unreachable<C> {
    failed("no honest node could have sent this reply")
}

impl<C: NodeTypes, T: Transport, S: Store> RaftNetworkV2<C> for RaftPeer<T, S> {
    type SnapshotData = SnapshotHandle;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<C>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<C>, RPCError<C>> {
        let term = rpc.vote.leader_id.term;
        let target = self.target.ok_or_else(|| failed("no such node"))?;
        let (grants, vouchers) = self.network.elections.grants(term);
        let vouchers = if self.network.elections.is_follower(target, term) { Vouchers::default() } else { vouchers };
        let (base, round_trips) = &self.network.append;
        // A large batch takes several round trips while TCP's window grows.
        let timeout = round_trips.extend(*base, 4).max(option.hard_ttl());
        let call = |bytes| RaftCall::Append(bytes, grants);
        // Read before the call: an acknowledgement of a concurrent append may be later than this reply.
        let prev_acknowledged = rpc.prev_log_id.is_some_and(|id| self.has_acknowledged(term, id));
        let answered = self.request::<C, _, _>(call, (&rpc, &vouchers), term, timeout).await;
        self.network.elections.set_follower(target, answered.is_ok().then_some(term));
        let (mut answer, _) = answered?;
        if !is_plausible_reply(&rpc, &answer) {
            return Err(implausible::<C>().into());
        }
        match answer {
            AppendEntriesResponse::HigherVote(ref mut vote) => {
                let accepted =
                    self.network.accepted_vote(self.target, *vote, &rpc.vote).ok_or_else(implausible::<C>)?;
                *vote = uncommitted_if_newer(accepted, &rpc.vote);
            }
            AppendEntriesResponse::Conflict if prev_acknowledged => return Err(self.on_rollback::<C>().await.into()),
            AppendEntriesResponse::Conflict => {}
            AppendEntriesResponse::Success => {
                self.record_acknowledged(term, rpc.entries.last().map(|entry| entry.log_id).or(rpc.prev_log_id));
            }
            AppendEntriesResponse::PartialSuccess(last) => self.record_acknowledged(term, last),
        }
        Ok(answer)
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<C>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<C>, RPCError<C>> {
        let target = self.target.ok_or_else(|| failed("no such node"))?;
        if *request.to_node_id() == raft_id(target) {
            C::sleep(TRANSFER_LEAD).await;
        }
        let call = encode(&PeerCall::TransferLeadership(Bytes(pack(&request).map_err(failed)?)));
        let called = self.network.transport.call(target, Lane::Work, call);
        // The leader stops whatever the answer is.
        C::timeout(option.hard_ttl(), called).await.map_err(failed)?.map_err(failed)?;
        Ok(Ok(()))
    }

    async fn vote(&mut self, mut rpc: VoteRequest<C>, option: RPCOption) -> Result<VoteResponse<C>, RPCError<C>> {
        // Voters do not trust a candidate's claim of a transfer. Each ends the leader's lease when the leader tells it
        // to.
        rpc.leadership_transfer = false;
        let term = rpc.vote.leader_id.term;
        let (answer, grant): (VoteResponse<C>, _) =
            self.request::<C, _, _>(RaftCall::Vote, (&rpc, &Vouchers::default()), term, option.hard_ttl()).await?;
        // A vote without a grant is useless as proof of election.
        let is_usable = grant == Grant::Verified || !answer.vote_granted;
        let vote = self.network.accepted_vote(self.target, answer.vote, &rpc.vote).filter(|_| is_usable);
        Ok(VoteResponse { vote: vote.ok_or_else(implausible::<C>)?, ..answer })
    }

    async fn pre_vote(&mut self, rpc: VoteRequest<C>, option: RPCOption) -> Result<VoteResponse<C>, RPCError<C>> {
        let term = rpc.vote.leader_id.term;
        let (answer, _): (VoteResponse<C>, _) =
            self.request::<C, _, _>(RaftCall::PreVote, (&rpc, &Vouchers::default()), term, option.hard_ttl()).await?;
        let vote = self.network.accepted_vote(self.target, answer.vote, &rpc.vote).ok_or_else(implausible::<C>)?;
        Ok(VoteResponse { vote, ..answer })
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<C>,
        snapshot: SnapshotOf<C, SnapshotHandle>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<C>, StreamingError<C>> {
        match select(pin!(self.send_snapshot::<C>(vote, snapshot.snapshot)), pin!(cancel)).await {
            Either::Left((result, _)) => result.map_err(StreamingError::Unreachable),
            Either::Right((closed, _)) => Err(StreamingError::Closed(closed)),
        }
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;

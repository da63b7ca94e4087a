//! Replies that no honest peer gives, each beside the nearest honest one.

use std::ops::RangeInclusive;

use openraft::{EntryPayload, StoredMembership};
use symbolon_protocol::ballot::Ballot;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::history::Head;
use symbolon_protocol::id::{BootId, ClusterId, Digest};
use symbolon_protocol::identity::Signature;

use super::*;
use crate::core::clock::Clock;
use crate::core::consensus::boots::Arrival;
use crate::core::consensus::snapshot::{Snapshot, SnapshotSlot};
use crate::core::consensus::testing::id;
use crate::core::testing::{MemoryStore, NOW_MS, Still, Types, identity, node};
use crate::core::timing::Timing;
use crate::core::types::LinkError;

type Answer = AppendEntriesResponse<Types>;
type Client = RaftPeer<FixedReply, MemoryStore>;

/// A peer that gives the same reply to every call.
#[derive(Clone)]
struct FixedReply(Vec<u8>);

impl Transport for FixedReply {
    fn call(
        &self,
        _: NodeId,
        _: Lane,
        _: Vec<u8>,
    ) -> impl Future<Output = Result<Vec<u8>, LinkError>> + Send + 'static {
        std::future::ready(Ok(self.0.clone()))
    }

    fn reachable(&self, _node: NodeId) -> bool {
        true
    }
}

const CLUSTER: ClusterId = ClusterId::from_bytes([7; 32]);

/// The client of node 1, one of three voters, for node 2. The clock stands still.
fn client(reply: FixedReply) -> Client {
    let voters = (1..=3).map(|number| (node(number), identity(number).public())).collect();
    let elections =
        Arc::new(Elections::new(node(1), (CLUSTER, Arc::default()), vec![voters], &Arc::new(Clock::new(Still))));
    let append = (Duration::from_secs(5), Arc::new(RoundTrips::new(&Timing::default())));
    let network = RaftNetwork::new(node(1), reply, MemoryStore::default(), 3, append, elections);
    RaftPeer { network, target: Some(node(2)) }
}

/// The client for a peer that gives this Raft reply.
fn peer(answer: &impl Serialize) -> Client {
    client(FixedReply(encode(&RaftAnswer::Raft(Bytes(pack(answer).unwrap())))))
}

/// Like [`peer`], with a grant for a leader and term.
fn granting(answer: &impl Serialize, term: u64, leader: u16) -> Client {
    let grant = Ballot { term, leader: node(leader) }.sign(&identity(2), &CLUSTER);
    client(FixedReply(encode(&RaftAnswer::Granted(Bytes(pack(answer).unwrap()), grant))))
}

fn option() -> RPCOption {
    RPCOption::new(Duration::from_secs(5))
}

/// An append from node 1, the leader of term 6.
fn append(prev: Option<RaftLogId>, indices: RangeInclusive<u64>) -> AppendEntriesRequest<Types> {
    let entries = indices.map(|at| openraft::Entry { log_id: id(5, at), payload: EntryPayload::Blank });
    let vote = RaftVote::new_committed(6, 1);
    AppendEntriesRequest { vote, prev_log_id: prev, entries: entries.collect(), leader_commit: None }
}

async fn send(peer: &mut Client, rpc: AppendEntriesRequest<Types>) -> Result<Answer, RPCError<Types>> {
    peer.append_entries(rpc, option()).await
}

/// Whether a reply was accepted. Asserts that a rejection is for implausibility.
fn passed<A>(result: Result<A, impl Display>) -> bool {
    match result {
        Ok(_) => true,
        Err(error) => {
            assert!(error.to_string().contains("no honest node could have sent"), "{error}");
            false
        }
    }
}

async fn append_passes(rpc: &AppendEntriesRequest<Types>, answer: Answer) -> bool {
    let result = send(&mut peer(&answer), rpc.clone()).await;
    if let Ok(heard) = &result {
        let expected = match answer {
            // Only the winner can prove an election.
            Answer::HigherVote(vote) if vote > rpc.vote => Answer::HigherVote(RaftVote { committed: false, ..vote }),
            answer => answer,
        };
        assert_eq!(*heard, expected, "no other answer that passes is changed");
    }
    passed(result)
}

async fn vote_passes(asked: RaftVote, answer: &VoteResponse<Types>) -> bool {
    let rpc = VoteRequest::<Types>::new(asked, Some(id(5, 9)));
    let mut peer = granting(answer, asked.leader_id.term, 1);
    passed(RaftNetworkV2::<Types>::vote(&mut peer, rpc, option()).await)
}

async fn pre_vote_passes(asked: RaftVote, answer: &VoteResponse<Types>) -> bool {
    let rpc = VoteRequest::<Types>::new(asked, Some(id(5, 9)));
    passed(RaftNetworkV2::<Types>::pre_vote(&mut peer(answer), rpc, option()).await)
}

/// Sends an empty snapshot that two of three voters signed.
async fn snapshot_passes(asked: RaftVote, vote: RaftVote) -> bool {
    let mut peer = peer(&SnapshotResponse::<Types>::new(vote));
    let digest = Digest::from_bytes([1; 32]);
    let head = Head { index: 16, root: digest, membership: 0, state: Some(digest) };
    let snapshot = Snapshot::new(id(5, 16), StoredMembership::default(), &head, 0);
    for signer in [1, 2] {
        peer.network.snapshots.add_signature(16, node(signer), Signature::from_bytes([1; 64])).unwrap();
    }
    let snapshot = SnapshotHandle { slot: SnapshotSlot::Current, snapshot }.into_raft::<Types>();
    let never = std::future::pending::<ReplicationClosed>();
    passed(RaftNetworkV2::<Types>::full_snapshot(&mut peer, asked, snapshot, never, option()).await)
}

/// Votes in a reply to node 1, and whether an honest peer can hold them.
fn votes(asked: RaftVote) -> Vec<(RaftVote, bool)> {
    let term = asked.leader_id.term;
    let far = NOW_MS;
    let kinds: [fn(u64, u64) -> RaftVote; 2] = [RaftVote::new, RaftVote::new_committed];
    let mut votes = vec![(asked, true), (RaftVote::new_committed(term, 1), asked.committed)];
    for vote in kinds {
        votes.extend([(vote(term, 2), true), (vote(far, 2), true), (vote(far + 1, 2), false)]);
        // A former follower holds an old vote for node 1.
        votes.extend([(vote(term - 1, 1), true), (vote(far + 1, 1), false)]);
    }
    votes
}

/// Raft would adopt an implausible term, or an election of this node that never happened.
#[tokio::test]
async fn a_candidate_accepts_only_plausible_votes() {
    let asked = RaftVote::new(6, 1);
    for (vote, honest) in votes(asked) {
        for granted in [true, false] {
            let answer = VoteResponse::<Types>::new(vote, Some(id(5, 9)), granted);
            assert_eq!(vote_passes(asked, &answer).await, honest, "{vote:?} granted: {granted}");
            assert_eq!(pre_vote_passes(asked, &answer).await, honest, "{vote:?} granted before: {granted}");
        }
    }
}

/// Raft would count it, but no node would follow the resulting leader.
#[tokio::test]
async fn a_vote_without_a_grant_is_rejected() {
    let asked = RaftVote::new(6, 1);
    let rpc = VoteRequest::<Types>::new(asked, Some(id(5, 9)));
    let grants = VoteResponse::<Types>::new(asked, Some(id(5, 9)), true);
    let good = granting(&grants, 6, 1);
    assert!(passed(RaftNetworkV2::<Types>::vote(&mut good.clone(), rpc.clone(), option()).await));
    assert!(good.network.elections.grants(6).0.contains_key(&node(2)));
    assert!(good.network.elections.grants(5).0.is_empty() && good.network.elections.grants(7).0.is_empty());
    for mut bad in [peer(&grants), granting(&grants, 5, 1), granting(&grants, 6, 3)] {
        assert!(!passed(RaftNetworkV2::<Types>::vote(&mut bad, rpc.clone(), option()).await));
        assert!(bad.network.elections.grants(6).0.is_empty());
    }
}

/// Otherwise one peer could keep the cluster leaderless.
#[tokio::test]
async fn claims_of_newer_votes_are_rate_limited() {
    let rpc = append(Some(id(5, 3)), 4..=6);
    let newer = |term| Answer::HigherVote(RaftVote::new(term, 2));
    let mut peer_2 = peer(&newer(7));
    assert!(passed(send(&mut peer_2, rpc.clone()).await));
    assert!(!passed(send(&mut peer_2, rpc.clone()).await));
    peer_2.target = Some(node(3));
    assert!(passed(send(&mut peer_2, rpc).await), "another peer");
}

/// A Byzantine node can plant such a vote in an honest peer, which then follows no leader of an earlier term.
#[tokio::test]
async fn a_later_vote_for_this_node_gives_its_term_but_no_candidacy() {
    let expected = RaftVote::new(9, 2);
    for planted in [RaftVote::new(9, 1), RaftVote::new_committed(9, 1)] {
        let heard = send(&mut peer(&Answer::HigherVote(planted)), append(Some(id(5, 3)), 4..=6)).await;
        assert_eq!(heard.unwrap(), Answer::HigherVote(expected));
        let refusal = VoteResponse::<Types>::new(planted, None, false);
        let rpc = VoteRequest::<Types>::new(RaftVote::new(6, 1), Some(id(5, 9)));
        assert_eq!(
            RaftNetworkV2::<Types>::vote(&mut peer(&refusal), rpc.clone(), option()).await.unwrap().vote,
            expected
        );
        assert_eq!(RaftNetworkV2::<Types>::pre_vote(&mut peer(&refusal), rpc, option()).await.unwrap().vote, expected);
    }
}

#[tokio::test]
async fn a_leader_accepts_only_plausible_votes() {
    let rpc = append(Some(id(5, 3)), 4..=6);
    for (vote, honest) in votes(rpc.vote) {
        assert_eq!(append_passes(&rpc, Answer::HigherVote(vote)).await, honest, "{vote:?}");
        assert_eq!(snapshot_passes(rpc.vote, vote).await, honest, "{vote:?} to a snapshot");
    }
}

#[tokio::test]
async fn an_append_is_acknowledged_only_up_to_what_was_sent() {
    let after_three = append(Some(id(5, 3)), 4..=6);
    for (matched, honest) in [
        (Some(id(5, 3)), true),
        (Some(id(5, 4)), true),
        (Some(id(5, 6)), true),
        (Some(id(5, 7)), false),
        (Some(id(5, 2)), false),
        (Some(id(6, 5)), false),
        (Some(id(4, 3)), false),
        (None, false),
    ] {
        assert_eq!(append_passes(&after_three, Answer::PartialSuccess(matched)).await, honest, "{matched:?}");
    }
    let from_the_first = append(None, 0..=1);
    for (matched, honest) in [(Some(id(5, 0)), true), (Some(id(5, 1)), true), (Some(id(5, 2)), false), (None, false)] {
        assert_eq!(append_passes(&from_the_first, Answer::PartialSuccess(matched)).await, honest, "{matched:?}");
    }
    for rpc in [after_three, from_the_first] {
        assert!(append_passes(&rpc, Answer::Success).await);
    }
}

/// Raft unwraps the log id that a conflict refers to.
#[tokio::test]
async fn nothing_conflicts_with_the_beginning_of_a_log() {
    assert!(append_passes(&append(Some(id(5, 3)), 4..=6), Answer::Conflict).await);
    assert!(!append_passes(&append(None, 0..=1), Answer::Conflict).await);
}

#[tokio::test]
async fn a_malformed_reply_counts_as_unreachable() {
    let refused = encode(&RaftAnswer::Refused(Refusal::new(ErrorCode::PeerMisbehaved, "no")));
    let garbage = encode(&RaftAnswer::Raft(Bytes(vec![0xff; 3])));
    for bytes in [encode(&RaftAnswer::Taken), refused, garbage, vec![0xff; 3]] {
        let mut peer = client(FixedReply(bytes.clone()));
        let result = send(&mut peer, append(None, 0..=1)).await;
        assert!(matches!(result, Err(RPCError::Unreachable(_))), "{bytes:?}: {result:?}");
    }
    let mut nobody = RaftPeer { target: None, ..peer(&Answer::Success) };
    let result = send(&mut nobody, append(None, 0..=1)).await;
    assert!(matches!(result, Err(RPCError::Unreachable(_))), "{result:?}");
}

/// A store image that lacks only the latest entries passes the boot check.
#[tokio::test]
async fn a_peer_that_lost_acknowledged_entries_is_quarantined() {
    let mut peer_2 = peer(&Answer::Success);
    let boots = peer_2.network.boots.clone();
    let arrival = Arrival { boot: BootId { counter: 1, random: [1; 16] }, entries: 0, lineage: Default::default() };
    boots.dialled_us(node(2), arrival).await.unwrap();
    send(&mut peer_2, append(Some(id(5, 3)), 4..=6)).await.unwrap();
    peer_2.network.transport = peer(&Answer::Conflict).network.transport;
    for (term, prev, is_honest) in [(6, 7, true), (7, 6, true), (6, 6, false)] {
        let rpc = append(Some(id(5, prev)), prev + 1..=8);
        let rpc = AppendEntriesRequest { vote: RaftVote::new_committed(term, 1), ..rpc };
        assert_eq!(passed(send(&mut peer_2, rpc).await), is_honest);
        assert_eq!(boots.quarantined(&[node(2)]).unwrap().is_empty(), is_honest);
        assert_eq!(peer_2.network.elections.check_not_rolled_back(node(2)).is_ok(), is_honest);
    }
}

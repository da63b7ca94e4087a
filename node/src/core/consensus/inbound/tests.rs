//! What a whole node answers to an append that its door shortened: the leader must not count what was not taken.

use std::collections::BTreeMap;

use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, VoteRequest};
use openraft::{EmptyNode, EntryPayload, LogId, Membership, Vote};
use symbolon_protocol::ballot::{Ballot, Grants};
use symbolon_protocol::entry::{Entry, Payload};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::peer::{RaftAnswer, RaftCall};
use symbolon_protocol::wire::{Bytes, decode, encode};

use crate::core::consensus::raft_log::{pack, unpack};
use crate::core::testing::{NOW_MS, Types, Voter, genesis, identity, node, voter};
use crate::core::types::{Committed, EntryBytes, Lane, RaftLogId, RaftPayload};

type Answer = AppendEntriesResponse<Types>;

fn id(term: u64, index: u64) -> RaftLogId {
    LogId::new(Committed { term }, index)
}

fn tick() -> RaftPayload {
    EntryPayload::Normal(EntryBytes(encode(&Entry { time_ms: NOW_MS, payload: Payload::Tick })))
}

fn membership(voters: &[u64]) -> RaftPayload {
    let nodes: BTreeMap<u64, EmptyNode> = voters.iter().map(|id| (*id, EmptyNode {})).collect();
    EntryPayload::Membership(Membership::new(vec![voters.iter().copied().collect()], nodes).unwrap())
}

/// A membership that no administrator signed.
fn forged() -> RaftPayload {
    membership(&[1, 2])
}

/// Of these voters, for a leader.
fn grants((term, leader): (u64, u16), voters: &[u16]) -> Grants {
    let ballot = Ballot { term, leader: node(leader) };
    let sign = |voter: &u16| (node(*voter), ballot.sign(&identity(*voter), &genesis().cluster_id()));
    voters.iter().map(sign).collect()
}

/// Hands an append to a node, through the codec and the door, as the stream of its leader would, whom everybody elected.
async fn append(
    to: &Voter,
    leader: (u64, u16),
    prev: Option<RaftLogId>,
    payloads: Vec<RaftPayload>,
) -> Result<Answer, ErrorCode> {
    match append_with(to, leader, grants(leader, &[1, 2, 3]), prev, payloads).await {
        RaftAnswer::Raft(Bytes(bytes)) => Ok(unpack(&bytes).unwrap()),
        RaftAnswer::Refused(refusal) => Err(refusal.code),
        other => unreachable!("an append is answered by Raft, and no grant is missing: {other:?}"),
    }
}

async fn append_with(
    to: &Voter,
    (term, leader): (u64, u16),
    grants: Grants,
    prev: Option<RaftLogId>,
    payloads: Vec<RaftPayload>,
) -> RaftAnswer {
    let first = prev.map_or(0, |id| id.index + 1);
    let entries = (first..).zip(payloads).map(|(at, payload)| openraft::Entry { log_id: id(term, at), payload });
    let rpc = AppendEntriesRequest::<Types> {
        vote: Vote::new_committed(term, u64::from(leader)),
        prev_log_id: prev,
        entries: entries.collect(),
        leader_commit: None,
    };
    let call = encode(&RaftCall::Append(Bytes(pack(&rpc).unwrap()), grants));
    decode(&to.answer_peer(node(leader), Lane::Raft, call).await).unwrap()
}

#[tokio::test]
async fn a_shortened_append_is_acknowledged_up_to_what_was_taken() {
    let voter = voter(2).await;
    let leader = (1, 1);
    let whole = append(&voter, leader, None, vec![membership(&[1, 2, 3]), tick()]).await;
    assert_eq!(whole, Ok(Answer::Success), "nothing was cut off");
    let shortened = append(&voter, leader, Some(id(1, 1)), vec![tick(), tick(), forged(), tick()]).await;
    assert_eq!(shortened, Ok(Answer::PartialSuccess(Some(id(1, 3)))));
    let at = |index| voter.0.consensus.inbound.log.log_id_at(index).unwrap();
    assert_eq!([at(3), at(4), at(5)], [Some(id(1, 3)), None, None]);
    // The leader goes on after what was acknowledged, and does not get further with the same entry.
    let again = append(&voter, leader, Some(id(1, 3)), vec![forged(), tick()]).await;
    assert_eq!((again, at(4)), (Err(ErrorCode::PeerMisbehaved), None));
    let better = append(&voter, leader, Some(id(1, 3)), vec![tick()]).await;
    assert_eq!((better, at(4)), (Ok(Answer::Success), Some(id(1, 4))));
}

/// That something was cut off does not turn Raft's refusal into an acknowledgement.
#[tokio::test]
async fn a_shortened_append_that_raft_rejects_is_not_acknowledged() {
    let voter = voter(2).await;
    let leader = (2, 3);
    let whole = append(&voter, leader, None, vec![membership(&[1, 2, 3]), tick()]).await;
    assert_eq!(whole, Ok(Answer::Success));
    let elsewhere = append(&voter, leader, Some(id(2, 50)), vec![tick(), forged()]).await;
    assert_eq!(elsewhere, Ok(Answer::Conflict));
    let deposed = append(&voter, (1, 1), None, vec![tick(), forged()]).await;
    assert_eq!(deposed, Ok(Answer::HigherVote(Vote::new_committed(2, 3))));
    let at = |index| voter.0.consensus.inbound.log.log_id_at(index).unwrap();
    assert_eq!([at(0), at(1), at(51)], [Some(id(2, 0)), Some(id(2, 1)), None]);
}

/// Raft would follow it, and apply what it calls committed.
#[tokio::test]
async fn nobody_leads_who_was_not_elected() {
    let voter = voter(2).await;
    let first = || vec![membership(&[1, 2, 3]), tick()];
    let (leader, later) = ((1, 1), (2, 3));
    for too_few in [vec![], vec![1]] {
        let answer = append_with(&voter, leader, grants(leader, &too_few), None, first()).await;
        assert!(matches!(answer, RaftAnswer::Refused(_)), "{answer:?}");
    }
    let answer = append_with(&voter, leader, grants((1, 3), &[2, 3]), None, first()).await;
    assert!(matches!(answer, RaftAnswer::Refused(_)), "grants for another: {answer:?}");
    assert_eq!(voter.0.consensus.inbound.log.log_id_at(0).unwrap(), None);
    // With the vote of a third one it is followed, and told so, durably: from then on it need not show anything.
    let answer = append_with(&voter, leader, grants(leader, &[3]), None, first()).await;
    let RaftAnswer::Granted(_, grant) = answer else { unreachable!("the voter's own grant: {answer:?}") };
    assert!(Ballot { term: 1, leader: node(1) }.verifies(&identity(2).public(), &genesis().cluster_id(), &grant));
    let answer = append_with(&voter, leader, Grants::new(), Some(id(1, 1)), vec![tick()]).await;
    assert!(matches!(answer, RaftAnswer::Granted(..)), "{answer:?}");
    // Another one of a later term, and one of the same, must show it again.
    for other in [later, (1, 3)] {
        let answer = append_with(&voter, other, Grants::new(), Some(id(1, 2)), vec![tick()]).await;
        assert!(matches!(answer, RaftAnswer::Refused(_)), "{answer:?}");
    }
    assert_eq!(append(&voter, later, Some(id(1, 2)), vec![tick()]).await, Ok(Answer::Success));
    // Whose time is over learns that, whatever it shows.
    let answer = append_with(&voter, leader, Grants::new(), Some(id(1, 2)), vec![tick()]).await;
    let RaftAnswer::Raft(Bytes(bytes)) = answer else { unreachable!("an answer of Raft: {answer:?}") };
    assert_eq!(unpack::<Answer>(&bytes).unwrap(), Answer::HigherVote(Vote::new_committed(2, 3)));
}

/// A vote is signed once Raft has given it, and for nobody else in the same term.
#[tokio::test]
async fn a_vote_that_is_given_is_signed() {
    let voter = voter(2).await;
    let ask = async |candidate: u16| {
        let rpc = VoteRequest::<Types>::new(Vote::new(1, u64::from(candidate)), Some(id(0, 0)));
        let call = encode(&RaftCall::Vote(Bytes(pack(&rpc).unwrap())));
        decode::<RaftAnswer>(&voter.answer_peer(node(candidate), Lane::Raft, call).await).unwrap()
    };
    let answer = ask(1).await;
    let RaftAnswer::Granted(_, grant) = answer else { unreachable!("a grant: {answer:?}") };
    assert!(Ballot { term: 1, leader: node(1) }.verifies(&identity(2).public(), &genesis().cluster_id(), &grant));
    let refused = ask(3).await;
    assert!(matches!(refused, RaftAnswer::Raft(_)), "{refused:?}");
}

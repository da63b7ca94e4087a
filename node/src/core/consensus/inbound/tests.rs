//! A whole node's replies to Raft messages. A leader must not count entries that validation removed.

use openraft::Vote;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, VoteRequest};
use symbolon_protocol::ballot::{Ballot, Grants};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::peer::{RaftAnswer, RaftCall};
use symbolon_protocol::wire::{Bytes, decode, encode};

use crate::core::consensus::raft_log::{pack, unpack};
use crate::core::consensus::testing::{id, membership, tick};
use crate::core::testing::{NOW_MS, Types, Voter, genesis, identity, node, voter};
use crate::core::types::{Lane, RaftLogId, RaftPayload};

type Answer = AppendEntriesResponse<Types>;

/// A membership that no administrator signed.
fn forged() -> RaftPayload {
    membership(&[1, 2])
}

/// The grants of these voters for a term and leader.
fn grants((term, leader): (u64, u16), voters: &[u16]) -> Grants {
    let ballot = Ballot { term, leader: node(leader) };
    let sign = |voter: &u16| (node(*voter), ballot.sign(&identity(*voter), &genesis().cluster_id()));
    voters.iter().map(sign).collect()
}

/// Delivers an append from a unanimously elected leader, through the codec and validation.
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
async fn a_truncated_append_is_acknowledged_up_to_what_was_accepted() {
    let voter = voter(2).await;
    let leader = (1, 1);
    let whole = append(&voter, leader, None, vec![membership(&[1, 2, 3]), tick(NOW_MS)]).await;
    assert_eq!(whole, Ok(Answer::Success), "nothing was cut off");
    let shortened =
        append(&voter, leader, Some(id(1, 1)), vec![tick(NOW_MS), tick(NOW_MS), forged(), tick(NOW_MS)]).await;
    assert_eq!(shortened, Ok(Answer::PartialSuccess(Some(id(1, 3)))));
    let at = |index| voter.0.consensus.inbound.log.log_id_at(index).unwrap();
    assert_eq!([at(3), at(4), at(5)], [Some(id(1, 3)), None, None]);
    // The leader resumes after the acknowledged entry, and the same entry is refused again.
    let again = append(&voter, leader, Some(id(1, 3)), vec![forged(), tick(NOW_MS)]).await;
    assert_eq!((again, at(4)), (Err(ErrorCode::PeerMisbehaved), None));
    let better = append(&voter, leader, Some(id(1, 3)), vec![tick(NOW_MS)]).await;
    assert_eq!((better, at(4)), (Ok(Answer::Success), Some(id(1, 4))));
}

/// Truncation must not turn Raft's rejection into an acknowledgement.
#[tokio::test]
async fn a_truncated_append_that_raft_rejects_is_not_acknowledged() {
    let voter = voter(2).await;
    let leader = (2, 3);
    let whole = append(&voter, leader, None, vec![membership(&[1, 2, 3]), tick(NOW_MS)]).await;
    assert_eq!(whole, Ok(Answer::Success));
    let elsewhere = append(&voter, leader, Some(id(2, 50)), vec![tick(NOW_MS), forged()]).await;
    assert_eq!(elsewhere, Ok(Answer::Conflict));
    let deposed = append(&voter, (1, 1), None, vec![tick(NOW_MS), forged()]).await;
    assert_eq!(deposed, Ok(Answer::HigherVote(Vote::new_committed(2, 3))));
    let at = |index| voter.0.consensus.inbound.log.log_id_at(index).unwrap();
    assert_eq!([at(0), at(1), at(51)], [Some(id(2, 0)), Some(id(2, 1)), None]);
}

/// Raft alone would follow it, and apply whatever it calls committed.
#[tokio::test]
async fn a_leader_must_prove_its_election() {
    let voter = voter(2).await;
    let first = || vec![membership(&[1, 2, 3]), tick(NOW_MS)];
    let leader = (1, 1);
    let later = (2, 3);
    for too_few in [vec![], vec![1]] {
        let answer = append_with(&voter, leader, grants(leader, &too_few), None, first()).await;
        assert!(matches!(answer, RaftAnswer::Refused(_)), "{answer:?}");
    }
    let answer = append_with(&voter, leader, grants((1, 3), &[2, 3]), None, first()).await;
    assert!(matches!(answer, RaftAnswer::Refused(_)), "grants for another: {answer:?}");
    assert_eq!(voter.0.consensus.inbound.log.log_id_at(0).unwrap(), None);
    // With a third node's grant it is followed, durably, and needs no proof afterwards.
    let answer = append_with(&voter, leader, grants(leader, &[3]), None, first()).await;
    let RaftAnswer::Granted(_, grant) = answer else { unreachable!("the voter's own grant: {answer:?}") };
    assert!(Ballot { term: 1, leader: node(1) }.verifies(&identity(2).public(), &genesis().cluster_id(), &grant));
    let answer = append_with(&voter, leader, Grants::new(), Some(id(1, 1)), vec![tick(NOW_MS)]).await;
    assert!(matches!(answer, RaftAnswer::Granted(..)), "{answer:?}");
    // Another leader, of a later term or the same one, needs its own proof.
    for other in [later, (1, 3)] {
        let answer = append_with(&voter, other, Grants::new(), Some(id(1, 2)), vec![tick(NOW_MS)]).await;
        assert!(matches!(answer, RaftAnswer::Refused(_)), "{answer:?}");
    }
    assert_eq!(append(&voter, later, Some(id(1, 2)), vec![tick(NOW_MS)]).await, Ok(Answer::Success));
    // A deposed leader is told so, whatever proof it shows.
    let answer = append_with(&voter, leader, Grants::new(), Some(id(1, 2)), vec![tick(NOW_MS)]).await;
    let RaftAnswer::Raft(Bytes(bytes)) = answer else { unreachable!("an answer of Raft: {answer:?}") };
    assert_eq!(unpack::<Answer>(&bytes).unwrap(), Answer::HigherVote(Vote::new_committed(2, 3)));
}

/// A vote is signed once Raft has granted it, and for only one candidate per term.
#[tokio::test]
async fn a_granted_vote_is_signed() {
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

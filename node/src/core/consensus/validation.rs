//! Validation of a peer's message before Raft sees it.
//!
//! Raft trusts its peers. So the sender must be the authenticated peer, a voter of the signed membership, and in a
//! plausible term; membership entries must match a signed change; and applied entries must never be replaced.

use std::collections::BTreeSet;

use openraft::raft::{AppendEntriesRequest, VoteRequest};
use openraft::{EmptyNode, EntryPayload, Membership};
use symbolon_protocol::entry::Entry;
use symbolon_protocol::error::Refusal;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::internal::strict::{Strictness, VOUCHED_ENTRY_BYTES, VouchedEntry};
use symbolon_protocol::limits;
use symbolon_protocol::state::members::VoterSets;
use symbolon_protocol::wire::decode;

use super::snapshot::Snapshot;
use super::{misbehaved, raft_id};
use crate::core::types::{NodeTypes, RaftEntry, RaftLogId, RaftVote};
use crate::metrics::Counters;

/// The local state that messages are validated against.
pub(super) struct Validator {
    /// The nodes that may lead or request votes under the signed membership and its last change.
    pub(super) voters: BTreeSet<u64>,
    /// All members, including departing voters.
    pub(super) members: BTreeSet<u64>,
    /// The voter sets that Raft may use: those before and after the applied changes.
    pub(super) sets: Vec<BTreeSet<u64>>,
    /// The highest term that is plausible whatever the time.
    pub(super) term: u64,
    /// The term that Raft had when it had applied `applied`.
    pub(super) current_term: u64,
    pub(super) now_ms: u64,
    /// The highest index that a majority has applied. Entries up to it may be dated ahead: they were committed under
    /// clocks that have since been corrected.
    pub(super) applied_by_majority: Option<u64>,
    pub(super) applied: Option<RaftLogId>,
    pub(super) strictness: Strictness,
}

/// The size limit of an entry, in bytes.
pub(super) const fn entry_bytes(strictness: Strictness) -> usize {
    match strictness {
        Strictness::Off => limits::ENTRY_BYTES,
        Strictness::Strict => VOUCHED_ENTRY_BYTES,
    }
}

/// How far the log may extend beyond the last applied entry.
const MAX_UNAPPLIED: u64 = 100_000;

/// The highest term accepted from a peer: one per millisecond since 1970. A bound relative to the node's own term would
/// let a faulty peer raise some nodes, step by step, out of the others' reach (ADR 13).
pub(super) fn max_term(own: u64, now_ms: u64) -> u64 {
    own.max(now_ms)
}

/// Whether two log ids can belong to one log, in which terms never decrease.
fn is_consistent(a: RaftLogId, b: RaftLogId) -> bool {
    let one = a.leader_id.term;
    let other = b.leader_id.term;
    (one <= other && a.index <= b.index) || (one >= other && a.index >= b.index)
}

/// Why a message failed validation.
#[derive(Debug)]
pub(super) enum Rejection {
    Refused(Refusal),
    Rewrites { index: u64 },
}

impl Rejection {
    /// Logs the rejection and returns the refusal for the peer. Even a rewrite does not stop this node, or any member
    /// could stop all others (ADR 7).
    pub(super) fn report(self, from: NodeId, counters: &Counters) -> Refusal {
        match self {
            Self::Refused(refusal) => {
                tracing::warn!(peer = %from, %refusal, "Raft message failed validation");
                refusal
            }
            Self::Rewrites { index } => {
                counters.blame.count(from);
                tracing::error!(peer = %from, index, "peer sent a conflicting entry for an applied index");
                misbehaved("the append conflicts with an entry that is already applied")
            }
        }
    }
}

/// Voter sets in Raft's node ids.
pub(super) fn voter_ids(sets: &VoterSets) -> Vec<BTreeSet<u64>> {
    sets.numbers().iter().map(|set| set.iter().copied().map(raft_id).collect()).collect()
}

fn refused(what: impl Into<String>) -> Rejection {
    Rejection::Refused(misbehaved(what))
}

impl Validator {
    /// Checks the identity, role and term of a leader or candidate.
    pub(super) fn check_sender(&self, from: NodeId, vote: &RaftVote) -> Result<(), Rejection> {
        let from = raft_id(from);
        if vote.leader_id.voted_for != from {
            return Err(refused(format!("node {from} sent a Raft message in another node's name")));
        }
        if !self.voters.contains(&from) {
            return Err(refused(format!("node {from} is not a voter")));
        }
        if vote.leader_id.term > max_term(self.term, self.now_ms) {
            return Err(refused(format!("term {} of node {from} is too far ahead", vote.leader_id.term)));
        }
        Ok(())
    }

    pub(super) fn check_vote<C: NodeTypes>(&self, from: NodeId, rpc: &VoteRequest<C>) -> Result<(), Rejection> {
        self.check_sender(from, &rpc.vote)?;
        // That flag would bypass the leader's lease, which only the leader may end.
        if rpc.vote.committed || rpc.leadership_transfer {
            return Err(refused("the vote request claims a won election or a transfer of leadership"));
        }
        if rpc.last_log_id.is_some_and(|id| !self.is_plausible(id, &rpc.vote)) {
            return Err(refused("the candidate's last log id is impossible"));
        }
        Ok(())
    }

    /// Checks a snapshot's Raft metadata, which the signatures over its content do not cover.
    pub(super) fn check_snapshot(&self, from: NodeId, vote: &RaftVote, snapshot: &Snapshot) -> Result<(), Rejection> {
        self.check_sender(from, vote)?;
        let last = snapshot.last_log_id;
        let membership = snapshot.membership.log_id();
        // A leader sends a snapshot only if it is ahead of the state applied here.
        let newer = self.applied.is_none_or(|own| last.index > own.index && last.leader_id.term >= own.leader_id.term);
        let fits = vote.committed
            && self.is_plausible(last, vote)
            && newer
            && membership.is_none_or(|at| at.index <= last.index && is_consistent(at, last));
        if fits { Ok(()) } else { Err(refused("the snapshot does not fit this node's log")) }
    }

    /// Validates an append and truncates it before the first unacceptable entry. If it was truncated, returns the last
    /// log id that the reply may acknowledge.
    pub(super) fn check_append<C: NodeTypes>(
        &self,
        from: NodeId,
        rpc: &mut AppendEntriesRequest<C>,
        log_id_at: impl Fn(u64) -> std::io::Result<Option<RaftLogId>>,
    ) -> Result<Option<RaftLogId>, Rejection> {
        self.check_sender(from, &rpc.vote)?;
        if rpc.vote.committed && rpc.vote.leader_id.term < self.current_term {
            // A deposed leader's delayed entries may well conflict. Raft gets none of them, and tells it the current
            // term.
            *rpc = AppendEntriesRequest { vote: rpc.vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
            return Ok(None);
        }
        self.check_positions(rpc)?;
        if self.lacks_prev_entry(rpc, &log_id_at)? {
            // Entries after a gap are useless, however far ahead they are.
            rpc.entries.clear();
            // The previous entry may arrive before Raft looks; even then, nothing after it is acknowledged.
            return Ok(rpc.prev_log_id);
        }
        self.check_tail(rpc)?;
        let first = rpc.prev_log_id.map_or(0, |id| id.index.saturating_add(1));
        for (next, entry) in (first..).zip(&rpc.entries) {
            if entry.log_id.index != next {
                return Err(refused("entries are not consecutive"));
            }
            self.check_applied(entry.log_id, &log_id_at)?;
        }
        self.truncate_unacceptable(rpc)
    }

    /// Truncates an append before its first unacceptable entry, and then returns the last log id that remains. An
    /// append that begins with such an entry is rejected.
    fn truncate_unacceptable<C: NodeTypes>(
        &self,
        rpc: &mut AppendEntriesRequest<C>,
    ) -> Result<Option<RaftLogId>, Rejection> {
        // An applied entry was acceptable when it arrived, even if a later membership change has made it invalid.
        let good = rpc.entries.iter().take_while(|entry| self.was_applied(entry) || self.is_acceptable(entry)).count();
        if let (0, Some(next)) = (good, rpc.entries.first()) {
            let what = format!("entry {} is invalid or unauthorised, or its time is too far ahead", next.log_id.index);
            return Err(refused(match &next.payload {
                EntryPayload::Membership(membership) => format!("{what}: the members {membership}"),
                EntryPayload::Blank | EntryPayload::Normal(_) => what,
            }));
        }
        let cut = good < rpc.entries.len();
        rpc.entries.truncate(good);
        Ok(rpc.entries.last().filter(|_| cut).map(|entry| entry.log_id))
    }

    /// Rejects a different entry at an applied index.
    fn check_applied(
        &self,
        id: RaftLogId,
        log_id_at: &impl Fn(u64) -> std::io::Result<Option<RaftLogId>>,
    ) -> Result<(), Rejection> {
        if self.applied.is_none_or(|applied| id.index > applied.index) {
            return Ok(());
        }
        match log_id_at(id.index) {
            Ok(Some(own)) if own != id => Err(Rejection::Rewrites { index: id.index }),
            Ok(_) => Ok(()),
            Err(error) => Err(refused(format!("the log cannot be read: {error}"))),
        }
    }

    fn was_applied(&self, entry: &RaftEntry) -> bool {
        self.applied.is_some_and(|applied| entry.log_id.index <= applied.index)
    }

    /// Whether a new entry may enter the log: a payload must decode, fit the size limit and not be dated too far
    /// ahead, and a membership must be authorised.
    fn is_acceptable(&self, entry: &RaftEntry) -> bool {
        match &entry.payload {
            EntryPayload::Blank => true,
            EntryPayload::Normal(bytes) => {
                let decoded = match self.strictness {
                    Strictness::Off => decode::<Entry>(&bytes.0),
                    Strictness::Strict => decode::<VouchedEntry>(&bytes.0).map(|vouched| vouched.entry),
                };
                let ahead = decoded.map(|entry| entry.time_ms.saturating_sub(self.now_ms));
                let is_history = Some(entry.log_id.index) <= self.applied_by_majority;
                bytes.0.len() <= entry_bytes(self.strictness)
                    && ahead.is_ok_and(|ms| is_history || ms <= limits::ENTRY_AHEAD_MS)
            }
            EntryPayload::Membership(membership) => is_authorised(membership, &self.sets, &self.members),
        }
    }

    /// Whether a log id can exist under a vote. Raft does arithmetic on it and would fail on extreme values.
    fn is_plausible(&self, id: RaftLogId, vote: &RaftVote) -> bool {
        id.leader_id.term <= vote.leader_id.term && id.index < u64::MAX / 2
    }

    /// Checks that an append's log ids are consistent with each other and with the last applied entry.
    fn check_positions<C: NodeTypes>(&self, rpc: &AppendEntriesRequest<C>) -> Result<(), Rejection> {
        let ids: Vec<RaftLogId> = rpc.prev_log_id.into_iter().chain(rpc.entries.iter().map(|e| e.log_id)).collect();
        let commit = rpc.leader_commit;
        let last = ids.last().copied().or(self.applied);
        let good = rpc.vote.committed
            && ids.iter().chain(&commit).all(|id| self.is_plausible(*id, &rpc.vote))
            && ids.iter().zip(ids.iter().skip(1)).all(|(a, b)| a.leader_id.term <= b.leader_id.term)
            && self.applied.is_none_or(|own| ids.iter().chain(&commit).all(|id| is_consistent(*id, own)))
            && commit.is_none_or(|commit| last.is_none_or(|last| is_consistent(commit, last)));
        if !good {
            return Err(refused("the log ids in the append cannot belong to one log"));
        }
        Ok(())
    }

    /// Whether the entry before an append is missing locally. Raft then reports the conflict, and may get a snapshot.
    fn lacks_prev_entry<C: NodeTypes>(
        &self,
        rpc: &AppendEntriesRequest<C>,
        log_id_at: &impl Fn(u64) -> std::io::Result<Option<RaftLogId>>,
    ) -> Result<bool, Rejection> {
        let behind = |prev: &RaftLogId| self.applied.is_none_or(|own| prev.index > own.index);
        let Some(prev) = rpc.prev_log_id.filter(behind) else { return Ok(false) };
        let own = log_id_at(prev.index).map_err(|error| refused(format!("the log cannot be read: {error}")))?;
        Ok(own != Some(prev))
    }

    /// Bounds the number of unapplied entries.
    fn check_tail<C: NodeTypes>(&self, rpc: &AppendEntriesRequest<C>) -> Result<(), Rejection> {
        let end = self.applied.map_or(0, |id| id.index).saturating_add(MAX_UNAPPLIED);
        if rpc.entries.last().is_some_and(|entry| entry.log_id.index > end) {
            return Err(refused("too many entries are unapplied: send these again once the earlier ones are applied"));
        }
        Ok(())
    }
}

/// Whether administrators authorised a Raft membership: one allowed voter set, or two as a joint configuration. Its
/// nodes must all be members, and include every voter, since Raft looks each one up.
pub(super) fn is_authorised(
    membership: &Membership<u64, EmptyNode>,
    sets: &[BTreeSet<u64>],
    members: &BTreeSet<u64>,
) -> bool {
    let nodes: BTreeSet<u64> = membership.nodes().map(|(id, _)| *id).collect();
    let signed = match membership.get_joint_config().as_slice() {
        [one] => sets.contains(one),
        [one, other] => one != other && sets.contains(one) && sets.contains(other),
        _ => false,
    };
    signed && membership.voter_ids().all(|id| nodes.contains(&id)) && nodes.is_subset(members)
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::collections::BTreeMap;

    use openraft::Vote;

    use super::*;
    use crate::core::consensus::raft_log::{pack, unpack};
    use crate::core::consensus::testing::{id, joint, membership, tick};
    use crate::core::testing::{Types, node};
    use crate::core::types::RaftPayload;

    fn validator() -> Validator {
        Validator {
            voters: BTreeSet::from([1, 2, 3]),
            members: BTreeSet::from([1, 2, 3, 4]),
            sets: vec![BTreeSet::from([1, 2, 3])],
            term: 5,
            current_term: 5,
            now_ms: 1_000_000,
            applied_by_majority: None,
            applied: Some(id(5, 3)),
            strictness: Strictness::Off,
        }
    }

    fn entry(index: u64, payload: RaftPayload) -> RaftEntry {
        openraft::Entry { log_id: id(5, index), payload }
    }

    impl Validator {
        /// Whether an append from the leader of term 5 passes.
        fn accepts(&self, leader: u16, entries: Vec<RaftEntry>) -> bool {
            self.check_append(node(leader), &mut append(leader.into(), 5, entries), |_| Ok(None)).is_ok()
        }
    }

    fn append(leader: u64, term: u64, entries: Vec<RaftEntry>) -> AppendEntriesRequest<Types> {
        let first = entries.first().map_or(4, |e| e.log_id.index);
        let vote = Vote::new_committed(term, leader);
        let prev_log_id = Some(id(5, first - 1));
        AppendEntriesRequest { vote, prev_log_id, entries, leader_commit: None }
    }

    #[test]
    fn the_sender_must_be_the_voter_it_names() {
        assert!(validator().accepts(2, vec![]));
        assert!(validator().check_append(node(2), &mut append(1, 5, vec![]), |_| Ok(None)).is_err());
        assert!(!validator().accepts(4, vec![]));
        let passes = |term| validator().check_append(node(2), &mut append(2, term, vec![]), |_| Ok(None)).is_ok();
        assert!(passes(validator().now_ms) && !passes(validator().now_ms + 1));
        let vote = VoteRequest::<Types>::new(Vote::new(6, 1), None);
        assert!(validator().check_vote(node(1), &vote).is_ok());
        assert!(validator().check_vote(node(2), &vote).is_err());
    }

    #[test]
    fn a_deposed_leader_is_not_blamed_for_its_entries() {
        let conflicting = |term| {
            let entries = vec![openraft::Entry { log_id: id(4, 3), payload: tick(1) }];
            AppendEntriesRequest { prev_log_id: Some(id(4, 2)), ..append(1, term, entries) }
        };
        let own = |index| Ok(Some(id(5, index)));
        let mut delayed = conflicting(4);
        assert!(matches!(validator().check_append(node(1), &mut delayed, own), Ok(None)));
        assert_eq!((delayed.entries.len(), delayed.prev_log_id), (0, None));
        assert!(matches!(validator().check_append(node(1), &mut conflicting(5), own), Err(Rejection::Rewrites { .. })));
    }

    #[test]
    fn an_unsigned_membership_is_rejected() {
        assert!(validator().accepts(1, vec![entry(4, membership(&[1, 2, 3]))]));
        for voters in [&[1u64, 2][..], &[1, 2, 3, 4], &[1, 2, 9]] {
            let mut bad = append(1, 5, vec![entry(4, tick(1)), entry(5, membership(voters))]);
            assert!(validator().check_append(node(1), &mut bad, |_| Ok(None)).is_ok());
            assert_eq!(bad.entries.len(), 1, "the entries before it are taken");
            assert!(!validator().accepts(1, vec![entry(4, membership(voters))]));
        }
    }

    #[test]
    fn only_the_steps_of_a_signed_change_pass() {
        // Applied: node 4 replaces node 1. Raft still has the previous voters.
        let before = BTreeSet::from([1u64, 2, 3]);
        let after = BTreeSet::from([2u64, 3, 4]);
        let changing = || Validator { sets: vec![before.clone(), after.clone()], ..validator() };
        let passes = |payload| changing().accepts(2, vec![entry(4, payload)]);
        assert!(passes(joint(&[&[1, 2, 3]], &[1, 2, 3, 4])), "with the new one as a learner");
        assert!(passes(joint(&[&[1, 2, 3], &[2, 3, 4]], &[1, 2, 3, 4])));
        assert!(passes(joint(&[&[2, 3, 4]], &[2, 3, 4])));
        assert!(passes(joint(&[&[2, 3, 4], &[1, 2, 3]], &[1, 2, 3, 4])), "the way back");
        assert!(!passes(joint(&[&[1, 2, 3, 4]], &[1, 2, 3, 4])));
        assert!(!passes(joint(&[&[1, 2, 3], &[1, 2, 3, 4]], &[1, 2, 3, 4])));
        assert!(!passes(joint(&[&[1, 2, 3]], &[1, 2, 3, 9])), "a stranger as a learner");
        // Until the change is applied here, only the current set passes; the entries before the change are accepted.
        let mut early =
            append(2, 5, vec![entry(4, tick(1)), entry(5, joint(&[&[1, 2, 3], &[2, 3, 4]], &[1, 2, 3, 4]))]);
        assert_eq!(validator().check_append(node(2), &mut early, |_| Ok(None)).unwrap(), Some(id(5, 4)));
        // Once Raft is reconfigured, it cannot go back.
        let moved = Validator { sets: vec![after.clone()], ..validator() };
        assert!(!moved.accepts(2, vec![entry(4, joint(&[&[1, 2, 3]], &[1, 2, 3, 4]))]));
    }

    #[test]
    fn a_former_voter_cannot_lead() {
        let left = Validator { voters: BTreeSet::from([2, 3, 4]), ..validator() };
        assert!(!left.accepts(1, vec![]));
        assert!(left.check_vote(node(1), &VoteRequest::<Types>::new(Vote::new(6, 1), None)).is_err());
        assert!(left.check_vote(node(4), &VoteRequest::<Types>::new(Vote::new(6, 4), None)).is_ok());
    }

    #[test]
    fn an_entry_from_the_future_is_rejected() {
        let ahead = 1_000_000 + limits::ENTRY_AHEAD_MS;
        assert!(validator().accepts(1, vec![entry(4, tick(ahead))]));
        assert!(!validator().accepts(1, vec![entry(4, tick(ahead + 1))]));
        let vouched = |index| Validator { applied_by_majority: Some(index), ..validator() };
        assert!(vouched(4).accepts(1, vec![entry(4, tick(u64::MAX))]), "unless a majority has applied it");
        assert!(!vouched(3).accepts(1, vec![entry(4, tick(ahead + 1))]));
    }

    #[test]
    fn applied_entries_are_not_rewritten() {
        let mut same = append(1, 5, vec![entry(3, tick(1))]);
        assert!(validator().check_append(node(1), &mut same, |i| Ok(Some(id(5, i)))).is_ok());
        let result = validator().check_append(node(1), &mut same, |i| Ok(Some(id(4, i))));
        assert!(matches!(result, Err(Rejection::Rewrites { index: 3 })), "{result:?}");
    }

    /// For a new or long-absent node, the leader's log begins far beyond the limit on unapplied entries.
    #[test]
    fn a_missing_previous_entry_is_left_to_raft() {
        let far = MAX_UNAPPLIED + 50;
        for applied in [None, validator().applied] {
            let validator = Validator { applied, ..validator() };
            let mut probe = append(1, 5, vec![entry(far, tick(1))]);
            probe.leader_commit = Some(id(5, far));
            let before = Some(id(5, far - 1));
            let acknowledged = validator.check_append(node(1), &mut probe, |_| Ok(None)).unwrap();
            assert_eq!(acknowledged, before, "no more is acknowledged");
            assert!(probe.entries.is_empty() && probe.prev_log_id == before, "Raft says that it lacks that");
            let mut next = append(1, 5, vec![entry(far, tick(1))]);
            assert!(validator.check_append(node(1), &mut next, |i| Ok(Some(id(5, i)))).is_err(), "too many wait");
        }
    }

    #[test]
    fn truncated_entries_are_not_acknowledged() {
        let ahead = 1_000_000 + limits::ENTRY_AHEAD_MS + 1;
        let mut both = append(1, 5, vec![entry(4, tick(1)), entry(5, tick(ahead))]);
        assert_eq!(validator().check_append(node(1), &mut both, |_| Ok(None)).unwrap(), Some(id(5, 4)));
        let mut whole = append(1, 5, vec![entry(4, tick(1))]);
        assert_eq!(validator().check_append(node(1), &mut whole, |_| Ok(None)).unwrap(), None);
    }

    #[test]
    fn a_membership_without_its_nodes_is_rejected() {
        // Only decoding can produce this. Raft would fail to look up the nodes, at every start.
        let bytes = pack(&(vec![BTreeSet::from([1u64, 2, 3])], BTreeMap::<u64, EmptyNode>::new())).unwrap();
        let bare: Membership<u64, EmptyNode> = unpack(&bytes).unwrap();
        assert!(!is_authorised(&bare, &validator().sets, &validator().members));
        assert!(!validator().accepts(1, vec![entry(4, EntryPayload::Membership(bare))]));
    }

    #[test]
    fn impossible_log_ids_are_rejected() {
        let refused = |change: &dyn Fn(&mut AppendEntriesRequest<Types>)| {
            let mut rpc = append(1, 5, vec![]);
            change(&mut rpc);
            validator().check_append(node(1), &mut rpc, |_| Ok(None)).is_err()
        };
        assert!(!refused(&|rpc| rpc.leader_commit = Some(id(5, 9))));
        assert!(refused(&|rpc| rpc.vote.committed = false));
        assert!(refused(&|rpc| rpc.leader_commit = Some(id(5, u64::MAX))));
        assert!(refused(&|rpc| rpc.leader_commit = Some(id(6, 9))), "a later term than the leader's");
        assert!(refused(&|rpc| rpc.prev_log_id = Some(id(5, u64::MAX))));
        assert!(refused(&|rpc| rpc.prev_log_id = Some(id(4, 9))), "after what is applied, of an earlier term");
        assert!(refused(&|rpc| rpc.leader_commit = Some(id(4, 9))), "a higher index with an earlier term");
        // A heartbeat to an empty node.
        let mut beat = append(1, 5, vec![]);
        beat.prev_log_id = None;
        beat.leader_commit = Some(id(5, 9));
        let new = Validator { applied: None, ..validator() };
        assert!(new.check_append(node(1), &mut beat, |_| Ok(None)).is_ok());
        let granted = VoteRequest::<Types>::new(Vote::new_committed(6, 1), None);
        assert!(validator().check_vote(node(1), &granted).is_err());
        let far = VoteRequest::<Types>::new(Vote::new(6, 1), Some(id(5, u64::MAX)));
        assert!(validator().check_vote(node(1), &far).is_err());
    }
}

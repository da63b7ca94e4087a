//! Counts the nodes' answers, by the identities that they proved in TLS.

use symbolon_protocol::certainty::OUTCOME;
use symbolon_protocol::error::{ALSO_APPROVALS, Detail, ErrorCode, NEEDS_APPROVALS, Refusal};
use symbolon_protocol::evaluate::VERSION;
use symbolon_protocol::genesis::MemberRole;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::membership::{Membership, majority};
use symbolon_protocol::state::ACTIVATED;
use symbolon_protocol::state::secrets::{CONFLICT, MISSING_KEY};

use crate::base::error::PROPOSAL;

/// The details of a refusal on which a caller acts. The others explain, and honest nodes may differ in them.
const DECISIVE: [&str; 8] =
    [ACTIVATED, ALSO_APPROVALS, CONFLICT, MISSING_KEY, NEEDS_APPROVALS, OUTCOME, PROPOSAL, VERSION];

/// The part of a refusal in which two nodes must agree.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Verdict(ErrorCode, [Option<Detail>; DECISIVE.len()]);

impl Verdict {
    pub(super) fn of(refusal: &Refusal) -> Self {
        Self(refusal.code, DECISIVE.map(|name| refusal.details.get(name).cloned()))
    }

    pub(super) const fn code(&self) -> ErrorCode {
        self.0
    }
}

/// The number of voters that form a majority.
pub(super) fn needed(membership: &Membership) -> usize {
    majority(membership.members.values().filter(|member| member.role == MemberRole::Voter).count())
}

fn is_voter(node: NodeId, membership: &Membership) -> bool {
    membership.members.get(&node).is_some_and(|member| member.role == MemberRole::Voter)
}

/// One vote for each node, with the answer that it stands for.
#[derive(Debug)]
pub(super) struct Tally<V, A>(Vec<(NodeId, V, A)>);

impl<V, A> Default for Tally<V, A> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<V: PartialEq, A> Tally<V, A> {
    /// Adds a vote, in place of that node's earlier one: a node may be behind several endpoints.
    pub(super) fn add(&mut self, node: NodeId, vote: V, answer: A) {
        self.0.retain(|(known, ..)| *known != node);
        self.0.push((node, vote, answer));
    }

    /// The vote that the most voters cast, and their number. Learners do not count.
    fn leading(&self, membership: &Membership) -> Option<(&V, usize)> {
        self.0.iter().map(|(_, vote, _)| (vote, self.support(vote, membership))).max_by_key(|(_, support)| *support)
    }

    /// How many voters cast this vote.
    fn support(&self, vote: &V, membership: &Membership) -> usize {
        self.0.iter().filter(|(node, other, _)| other == vote && is_voter(*node, membership)).count()
    }

    /// How many more voters must join the leading vote for a majority.
    pub(super) fn lacking(&self, membership: &Membership) -> usize {
        needed(membership).saturating_sub(self.leading(membership).map_or(0, |(_, support)| support))
    }

    /// The vote of a majority of the voters.
    pub(super) fn majority(&self, membership: &Membership) -> Option<&V> {
        self.leading(membership).filter(|(_, support)| *support >= needed(membership)).map(|(vote, _)| vote)
    }

    /// The vote of every node that voted.
    pub(super) fn unanimous(&self) -> Option<&V> {
        let (_, first, _) = self.0.first()?;
        self.0.iter().all(|(_, vote, _)| vote == first).then_some(first)
    }

    /// The votes with their answers, oldest first.
    pub(super) fn votes(&self) -> impl Iterator<Item = (&V, &A)> {
        self.0.iter().map(|(_, vote, answer)| (vote, answer))
    }

    pub(super) fn answers(&self) -> impl Iterator<Item = &A> {
        self.0.iter().map(|(_, _, answer)| answer)
    }

    /// Removes and returns the answers that match.
    pub(super) fn remove_if(&mut self, matches: impl Fn(&A) -> bool) -> Vec<A> {
        self.0.extract_if(.., |(_, _, answer)| matches(answer)).map(|(_, _, answer)| answer).collect()
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use crate::trust::Trust;
    use crate::trust::tests::genesis;

    #[test]
    fn a_majority_takes_distinct_voters() {
        let mut membership = Membership::clone(&Trust::new(genesis(), None).membership());
        let [one, two, three, learner] = [1, 2, 3, 4].map(|number| NodeId::new(number).unwrap());
        let mut member = membership.members.get(&one).unwrap().clone();
        member.role = MemberRole::Learner;
        membership.members.insert(learner, member);
        let mut tally = Tally::default();
        for node in [one, one, learner, NodeId::new(9).unwrap()] {
            tally.add(node, "lie", ());
        }
        assert_eq!((tally.majority(&membership), tally.unanimous()), (None, Some(&"lie")));
        tally.add(two, "truth", ());
        assert_eq!((tally.majority(&membership), tally.unanimous(), tally.lacking(&membership)), (None, None, 1));
        tally.add(three, "truth", ());
        assert_eq!(tally.majority(&membership), Some(&"truth"));
    }

    #[test]
    fn refusals_agree_in_what_callers_act_on() {
        let plain = Refusal::new(ErrorCode::WrongState, "these words");
        let explained = Refusal::new(ErrorCode::WrongState, "other words").with("holders", Detail::Number(2));
        assert_eq!(Verdict::of(&plain), Verdict::of(&explained));
        assert_ne!(Verdict::of(&plain), Verdict::of(&plain.clone().with(CONFLICT, Detail::Number(1))));
        assert_ne!(Verdict::of(&plain), Verdict::of(&Refusal::new(ErrorCode::NotFound, "these words")));
    }
}

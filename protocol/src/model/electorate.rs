//! The voter sets that can back a lease: the current one, and earlier ones whose replacement too few nodes are known to
//! have seen.
//!
//! A holder that missed a membership change still asks the old voters for its lease. A link needs the signatures of
//! only a majority of them, so the rest plus one Byzantine voter can form a majority too. No lease can be held under
//! the old set once a barrier quorum of it has signed something after the change: the link's head, or a later position.
//! The same is true once every node whose lease could matter has done so.

use std::collections::BTreeSet;

use crate::base::id::NodeId;

/// A set of voters that can back a lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Electorate {
    /// The voters.
    pub voters: BTreeSet<NodeId>,
    /// The nodes whose leases these voters could back: the members at that time, except those that have left since. The
    /// share of a node that left is either not needed or counted as leaked.
    pub lessees: BTreeSet<NodeId>,
    /// The nodes that signed the head of the change that replaced this voter set.
    pub passed: BTreeSet<NodeId>,
}

impl Electorate {
    /// An electorate whose voters are the only members, and that has not been replaced.
    #[must_use]
    pub fn of(voters: BTreeSet<NodeId>) -> Self {
        Self { lessees: voters.clone(), voters, passed: BTreeSet::new() }
    }

    /// The voters that have neither signed the change nor confirmed.
    pub fn missing(&self, confirmed: impl Fn(NodeId) -> bool) -> impl Iterator<Item = NodeId> {
        self.voters.iter().copied().filter(move |node| !self.has_seen_change(*node, &confirmed))
    }

    /// The lessees that have neither signed the change nor confirmed.
    pub fn lessees_missing(&self, confirmed: impl Fn(NodeId) -> bool) -> impl Iterator<Item = NodeId> {
        self.lessees.iter().copied().filter(move |node| !self.has_seen_change(*node, &confirmed))
    }

    fn has_seen_change(&self, node: NodeId, confirmed: impl Fn(NodeId) -> bool) -> bool {
        self.passed.contains(&node) || confirmed(node)
    }

    /// How strongly it is guaranteed that these voters back no stale lease, given the nodes that have confirmed.
    #[must_use]
    pub fn level(&self, confirmed: impl Fn(NodeId) -> bool) -> Enforced {
        let quorums = Quorums::of(self.voters.len());
        if self.lessees_missing(&confirmed).next().is_none() {
            return Enforced::Byzantine;
        }
        match self.voters.len() - self.missing(confirmed).count() {
            count if count >= quorums.barrier => Enforced::Byzantine,
            count if count >= quorums.lease => Enforced::Crash,
            _ => Enforced::No,
        }
    }
}

/// The weakest level among the electorates, since any of them may back a lease.
#[must_use]
pub(crate) fn level(electorates: &[Electorate], confirmed: impl Fn(NodeId) -> bool) -> Enforced {
    electorates.iter().map(|electorate| electorate.level(&confirmed)).min().unwrap_or(Enforced::No)
}

/// The voters of any electorate that have neither signed its change nor confirmed.
#[must_use]
pub(crate) fn missing(electorates: &[Electorate], confirmed: impl Fn(NodeId) -> bool) -> BTreeSet<NodeId> {
    electorates.iter().flat_map(|electorate| electorate.missing(&confirmed)).collect()
}

/// The fault model under which the withdrawal of a permission is guaranteed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Enforced {
    /// The withdrawal is committed, but holds only on nodes that have applied it.
    No,
    /// The withdrawal holds everywhere, provided that no voter is Byzantine.
    Crash,
    /// The withdrawal holds everywhere, even if one voter is Byzantine.
    Byzantine,
}
crate::wire_enum!(Enforced { 1 => No, 2 => Crash, 3 => Byzantine });

impl_name!(Enforced { No => "no", Crash => "crash", Byzantine => "byzantine" });

/// The quorum sizes of a voter set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Quorums {
    /// The voters whose positions form a lease: a majority.
    pub lease: usize,
    /// The voters whose positions form a barrier: enough to have an honest voter in common with every lease quorum.
    pub barrier: usize,
}

impl Quorums {
    /// The quorums for this many voters. They tolerate one Byzantine voter, unless it is the only voter.
    #[must_use]
    pub const fn of(voters: usize) -> Self {
        let lease = voters / 2 + 1;
        let byzantine = if voters > 1 { 1 } else { 0 };
        Self { lease, barrier: voters.saturating_sub(lease) + byzantine + 1 }
    }
}

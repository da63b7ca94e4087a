//! The barrier: the wait before a request that withdraws a permission is answered.
//!
//! Times are milliseconds on a monotonic clock that keeps running while the machine is suspended.

use std::collections::{BTreeMap, BTreeSet};

use super::position::SignedPosition;
use crate::base::id::NodeId;
use crate::base::limits;
use crate::model::electorate::{self, Electorate, Enforced};

/// The progress of a barrier.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    /// Until this time nothing changes, unless another position arrives.
    Until(u64),
    /// The wait is over, with this level of enforcement.
    Done(Enforced),
}

/// Collects signed positions which show that nodes have applied an entry. It is kept across retries of a request.
#[derive(Debug)]
pub struct Barrier {
    index: u64,
    /// The voter sets that could have granted a lease.
    electorates: Vec<Electorate>,
    /// The affected holders, each with its staleness bound in milliseconds.
    holders: BTreeMap<NodeId, u64>,
    positions: BTreeMap<NodeId, SignedPosition>,
    /// When the confirmations reached [`Enforced::Crash`].
    majority_ms: Option<u64>,
    /// When the confirmations reached [`Enforced::Byzantine`].
    quorum_ms: Option<u64>,
}

impl Barrier {
    /// Creates the barrier for the entry at `index`.
    #[must_use]
    pub fn new(index: u64, electorates: Vec<Electorate>, holders: BTreeMap<NodeId, u64>) -> Self {
        Self { index, electorates, holders, positions: BTreeMap::new(), majority_ms: None, quorum_ms: None }
    }

    /// Replaces the voter sets that could have granted a lease, after this node has applied more entries.
    pub fn set_electorates(&mut self, now_ms: u64, electorates: Vec<Electorate>) {
        self.electorates = electorates;
        self.update_quorum_times(now_ms);
    }

    /// The voters and holders that have not confirmed.
    #[must_use]
    pub fn missing(&self) -> BTreeSet<NodeId> {
        let confirmed = |node| self.positions.contains_key(&node);
        let holders = self.holders.keys().copied().filter(|node| !confirmed(*node));
        electorate::missing(&self.electorates, confirmed).into_iter().chain(holders).collect()
    }

    /// Adds a position. The caller must have verified its signature, and that its head matches this node's history.
    pub fn take(&mut self, now_ms: u64, signed: SignedPosition) {
        if signed.position.applied < self.index {
            return;
        }
        self.positions.insert(signed.position.node, signed);
        self.update_quorum_times(now_ms);
    }

    /// Discards the positions of nodes that equivocated.
    pub fn leave_out(&mut self, now_ms: u64, equivocators: &BTreeSet<NodeId>) {
        let before = self.positions.len();
        self.positions.retain(|node, _| !equivocators.contains(node));
        if self.positions.len() < before {
            self.update_quorum_times(now_ms);
        }
    }

    fn update_quorum_times(&mut self, now_ms: u64) {
        let level = electorate::level(&self.electorates, |node| self.positions.contains_key(&node));
        let since = |mark: Option<u64>, wanted| (level >= wanted).then_some(mark.unwrap_or(now_ms));
        self.majority_ms = since(self.majority_ms, Enforced::Crash);
        self.quorum_ms = since(self.quorum_ms, Enforced::Byzantine);
    }

    /// The largest staleness bound among the holders that have not confirmed, in milliseconds; 0 if all have.
    #[must_use]
    pub fn staleness_ms(&self) -> u64 {
        let missing = self.holders.iter().filter(|(node, _)| !self.positions.contains_key(node));
        missing.map(|(_, staleness_ms)| *staleness_ms).max().unwrap_or(0)
    }

    /// The progress for a client that has waited since `begun_ms`. `reachable` says whether a node may still answer.
    #[must_use]
    pub fn progress(&self, begun_ms: u64, now_ms: u64, reachable: impl Fn(NodeId) -> bool) -> Progress {
        if let Some(at) = self.quorum_ms {
            return self.after_wait(begun_ms, now_ms, at, Enforced::Byzantine);
        }
        let may_confirm = |node| self.positions.contains_key(&node) || reachable(node);
        let is_quorum_unreachable = electorate::level(&self.electorates, may_confirm) < Enforced::Byzantine;
        let timeout_ms = if is_quorum_unreachable { limits::BARRIER_HOPELESS_MS } else { limits::BARRIER_MS };
        let deadline_ms = begun_ms.saturating_add(timeout_ms);
        if now_ms < deadline_ms {
            return Progress::Until(deadline_ms);
        }
        match self.majority_ms {
            Some(at) => self.after_wait(begun_ms, now_ms, at, Enforced::Crash),
            None => Progress::Done(Enforced::No),
        }
    }

    fn after_wait(&self, begun_ms: u64, now_ms: u64, confirmed_ms: u64, enforced: Enforced) -> Progress {
        let staleness = self.staleness_ms();
        // Wait 1.05 times the staleness bound: clock rates are assumed to differ by less than 5%.
        let leases_end_ms = confirmed_ms.saturating_add(staleness).saturating_add(staleness.div_ceil(20));
        if now_ms >= leases_end_ms {
            return Progress::Done(enforced);
        }
        if leases_end_ms > begun_ms.saturating_add(limits::BARRIER_LONGEST_MS) {
            return Progress::Done(Enforced::No);
        }
        Progress::Until(leases_end_ms)
    }

    /// The index of the entry.
    #[must_use]
    pub fn index(&self) -> u64 {
        self.index
    }
    /// The affected holders.
    #[must_use]
    pub fn holders(&self) -> BTreeSet<NodeId> {
        self.holders.keys().copied().collect()
    }
    /// The positions so far, ascending by node.
    #[must_use]
    pub fn positions(&self) -> Vec<SignedPosition> {
        self.positions.values().copied().collect()
    }
}

//! Records of share operations: the running attempt, the results of earlier ones, and the shares not yet erased.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::id::{Epoch, NodeId, Threshold};
use crate::format::v1::certificate::{CertificateCore, Ready};
use crate::sharing::generate::{Ceremony, FaultKind, Vote};
use crate::sharing::redistribute::Dealings;

/// Why a share operation runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Trigger {
    /// A new version is generated.
    Generate,
    /// A client asked for new shares.
    Refresh,
    /// A client asked for another roster or threshold.
    Reshare,
    /// An automatic refresh is due.
    Schedule,
    /// The given node reported that it has no usable share.
    Need(NodeId),
}
crate::wire_enum!(Trigger { 1 => Generate, 2 => Refresh, 3 => Reshare, 4 => Schedule, 5 => Need(node) });

impl Trigger {
    /// Whether the cluster started the operation automatically.
    #[must_use]
    pub const fn is_own(self) -> bool {
        matches!(self, Self::Schedule | Self::Need(_))
    }
}

/// How an attempt ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AttemptRecord {
    /// Why the attempt's operation ran.
    pub trigger: Trigger,
    /// The epoch that the attempt was to create.
    pub epoch: Epoch,
    /// The roster of the attempt.
    pub roster: Vec<NodeId>,
    /// The threshold of the attempt.
    pub threshold: Threshold,
    /// The state time at which the attempt ended.
    pub ended_ms: u64,
    /// Why the attempt failed; `None` if it committed.
    pub fault: Option<FaultKind>,
    /// The node that reported the fault; `None` if the attempt committed or was ended without a report, as by its
    /// deadline.
    pub reporter: Option<NodeId>,
    /// The nodes that the reporter blames, or that delayed the attempt or voted for a wrong result.
    pub culprits: Vec<NodeId>,
}
crate::wire_struct!(AttemptRecord { trigger, epoch, roster, threshold, ended_ms, fault, reporter, culprits });

impl AttemptRecord {
    /// Whether this record equals `earlier` apart from its epoch and end time.
    #[must_use]
    pub fn repeats(&self, earlier: &Self) -> bool {
        *self == Self { epoch: self.epoch, ended_ms: self.ended_ms, ..earlier.clone() }
    }
}

/// The number of nodes that are assumed to keep a share despite their proof of erasure.
const FALSE_PROOFS: usize = 1;

/// The distributed shares of one epoch. They are tracked until their holders prove erasure, even if the attempt failed,
/// because they are shares of the same key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareSet {
    /// The epoch of the shares.
    pub epoch: Epoch,
    /// The nodes that have, or may have, a share.
    pub holders: Vec<NodeId>,
    /// The number of shares needed to recover the key.
    pub threshold: Threshold,
    /// Holders that proved erasure.
    pub erased: BTreeSet<NodeId>,
}
crate::wire_struct!(ShareSet { epoch, holders, threshold, erased });

impl ShareSet {
    /// Holders that have not proved erasure.
    #[must_use]
    pub fn owing(&self) -> Vec<NodeId> {
        self.holders.iter().copied().filter(|node| !self.erased.contains(node)).collect()
    }
    /// Whether too few shares of this epoch can remain to recover the key, even if one proof of erasure is false.
    ///
    /// `left` tells whether a node has left the cluster. Shares of nodes that left without a proof count as leaked.
    /// Once all other holders have proved erasure, the margin for a false proof is waived, as no more proofs can come.
    /// With a threshold of leaked shares the epoch never closes.
    #[must_use]
    pub fn is_closed(&self, left: impl Fn(NodeId) -> bool) -> bool {
        let owing = self.owing();
        let threshold = self.threshold.get();
        owing.len() < threshold && (owing.len().saturating_add(FALSE_PROOFS) < threshold || owing.into_iter().all(left))
    }
}

/// The nodes that have `left` the cluster without proving the erasure of a share in `sets`.
pub(crate) fn leaked_holders(sets: &[ShareSet], left: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
    sets.iter().flat_map(ShareSet::owing).filter(|node| left.contains(node)).collect()
}

/// A share operation that is not finished.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OperationRecord {
    /// Why the operation runs.
    pub trigger: Trigger,
    /// The current attempt.
    pub ceremony: Ceremony,
    /// For a generation, the spares that are left, in order. For a redistribution, the absent nodes that get their
    /// shares later.
    pub spares: Vec<NodeId>,
    /// Number of the attempt, from 1.
    pub attempt: u32,
    /// The state time at which the attempt began, or was queued.
    pub begun_ms: u64,
    /// The state time from which any node may end the attempt; [`OperationRecord::NEVER`] while the operation is
    /// queued.
    pub deadline_ms: u64,
    /// READY votes so far.
    pub ready: BTreeMap<NodeId, ReadyRecord>,
    /// The state of a redistribution; `None` for a generation.
    pub moved: Option<Moved>,
}
crate::wire_struct!(OperationRecord { trigger, ceremony, spares, attempt, begun_ms, deadline_ms, ready, moved });

impl OperationRecord {
    /// The deadline of a queued operation.
    pub const NEVER: u64 = u64::MAX;

    /// Whether the operation is queued, so that no node takes part in it yet.
    #[must_use]
    pub const fn waits(&self) -> bool {
        self.deadline_ms == Self::NEVER
    }
}

/// The state of a redistribution (refresh, resharing or healing) attempt: its source epoch and its progress.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Moved {
    /// The epoch whose shares are redistributed.
    pub base: CertificateCore,
    /// The dealings and acknowledgements so far.
    pub dealings: Dealings,
}
crate::wire_struct!(Moved { base, dealings });

/// A READY vote in the current attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadyRecord {
    /// The result that the holder voted for.
    pub core: CertificateCore,
    /// The vote.
    pub ready: Ready,
}
crate::wire_struct!(ReadyRecord { core, ready });

impl ReadyRecord {
    /// Whether `vote` is a READY vote for the same result.
    #[must_use]
    pub fn is_of(&self, vote: &Vote) -> bool {
        matches!(vote, Vote::Ready { core, .. } if *core == self.core)
    }
}

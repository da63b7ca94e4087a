//! Shares and share operations as clients see them.

use std::collections::BTreeSet;

use crate::base::id::{Epoch, KeyVersion, Name, NodeId, OperationId};
use crate::base::table::{StoreFault, Tables};
use crate::format::schema::replicated as schema;
use crate::state::Viewer;
use crate::state::access::policy::KeyFacts;
use crate::state::records::{self, OperationRecord, ShareSet, Trigger, VersionRecord};
use crate::state::shares::share_records::leaked_holders;

/// The shares of a version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SharesView {
    /// The epoch of the current shares.
    pub epoch: Epoch,
    /// The state time at which the epoch was committed.
    pub committed_ms: u64,
    /// The nodes that received a share.
    pub holders: Vec<NodeId>,
    /// The nodes that should have a share but do not: roster nodes that were absent or lost theirs, then the awaited
    /// nodes.
    pub stale: Vec<NodeId>,
    /// The holders that have activated their share of this epoch.
    pub activated: Vec<NodeId>,
    /// When the next automatic refresh is due.
    pub refresh_ms: Option<u64>,
    /// Every epoch of which a share may remain, with the holders that proved erasure.
    pub out: Vec<ShareSet>,
    /// The holders of the epochs in `out` that are no longer members, and so will never prove erasure.
    pub left: BTreeSet<NodeId>,
}
crate::wire_struct!(SharesView { epoch, committed_ms, holders, stale, activated, refresh_ms, out, left });

impl SharesView {
    pub(super) fn of(tables: &impl Tables, version: &VersionRecord) -> Result<Option<Self>, StoreFault> {
        let Some(certificate) = &version.certificate else { return Ok(None) };
        let core = &certificate.core;
        let stale = |node: &NodeId| !core.holders.contains(node) || version.stale.contains(node);
        Ok(Some(Self {
            epoch: core.epoch,
            committed_ms: version.committed_ms,
            holders: core.holders.clone(),
            stale: core.roster.iter().copied().filter(stale).chain(version.awaited()).collect(),
            activated: certificate.activated.keys().copied().collect(),
            refresh_ms: version.refresh_ms,
            out: version.shares.clone(),
            left: records::left(tables, version)?,
        }))
    }
    /// The epochs, other than the current one, of which enough shares may remain to recover the key.
    #[must_use]
    pub fn open(&self) -> Vec<&ShareSet> {
        self.out.iter().filter(|set| set.epoch != self.epoch && !self.is_closed(set)).collect()
    }
    /// The nodes that left the cluster without proving the erasure of a share.
    #[must_use]
    pub fn leaked_holders(&self) -> BTreeSet<NodeId> {
        leaked_holders(&self.out, &self.left)
    }
    /// Whether too few shares of a set can remain to recover the key. See [`ShareSet::is_closed`].
    #[must_use]
    pub fn is_closed(&self, set: &ShareSet) -> bool {
        set.is_closed(|node| self.left.contains(&node))
    }
}

/// The phase of a share operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum OperationPhase {
    /// A generation: nodes commit to their polynomials.
    Committing,
    /// A generation: nodes compare the commitments that they received.
    Echoing,
    /// A generation: subshares are exchanged.
    Sharing,
    /// A redistribution: holders of the old shares commit to new polynomials.
    Dealing,
    /// A redistribution: subshares are exchanged and acknowledged.
    Acknowledging,
    /// Holders store their shares and vote READY.
    Staging,
    /// A redistribution or an RSA generation: it is queued behind others, and its timeout has not started.
    Waiting,
}
crate::wire_enum!(OperationPhase {
    1 => Committing, 2 => Echoing, 3 => Sharing, 4 => Dealing, 5 => Acknowledging, 6 => Staging, 7 => Waiting,
});

impl_name!(OperationPhase {
    Committing => "committing",
    Echoing => "echoing",
    Sharing => "sharing",
    Dealing => "dealing",
    Acknowledging => "acknowledging",
    Staging => "staging",
    Waiting => "waiting",
});

/// A running or queued share operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OperationView {
    /// The operation's id.
    pub id: OperationId,
    /// Name of the key.
    pub key: Name,
    /// The version.
    pub version: KeyVersion,
    /// Why the operation runs.
    pub trigger: Trigger,
    /// Epoch of the attempt.
    pub epoch: Epoch,
    /// Number of the attempt, from 1.
    pub attempt: u32,
    /// When the attempt began, state time.
    pub begun_ms: u64,
    /// When the attempt times out, state time; `u64::MAX` while it is queued.
    pub deadline_ms: u64,
    /// The phase that the attempt has reached.
    pub phase: OperationPhase,
    /// The nodes that the attempt is waiting for.
    pub waiting: Vec<NodeId>,
}
crate::wire_struct!(OperationView { id, key, version, trigger, epoch, attempt, begun_ms, deadline_ms, phase, waiting });

impl OperationView {
    /// The operation as the log shows it. The rounds of a generation are not logged, so only a participant can report a
    /// more exact phase.
    #[must_use]
    pub fn of(record: &OperationRecord) -> Self {
        let ceremony = &record.ceremony;
        let without = |done: &dyn Fn(&NodeId) -> bool| -> Vec<NodeId> {
            ceremony.holders.iter().copied().filter(|node| !done(node)).collect()
        };
        let unready = || without(&|node| record.ready.contains_key(node));
        let (phase, waiting) = match &record.moved {
            _ if record.waits() => (OperationPhase::Waiting, Vec::new()),
            None if record.ready.is_empty() => (OperationPhase::Committing, ceremony.holders.clone()),
            None => (OperationPhase::Staging, unready()),
            Some(moved) if moved.dealings.result.is_some() => (OperationPhase::Staging, unready()),
            Some(moved) => {
                let dealt = |node: &NodeId| moved.dealings.dealt.iter().any(|(dealer, _)| dealer == node);
                let dealers = ceremony.base.as_ref().map(|base| base.dealers.as_slice()).unwrap_or_default();
                if moved.dealings.dealt.len() < moved.base.threshold.get() {
                    (OperationPhase::Dealing, dealers.iter().copied().filter(|node| !dealt(node)).collect())
                } else {
                    let acknowledged = |node: &NodeId| moved.dealings.acknowledged.contains_key(node);
                    (OperationPhase::Acknowledging, without(&acknowledged))
                }
            }
        };
        Self {
            id: ceremony.operation,
            key: ceremony.name.clone(),
            version: ceremony.version,
            trigger: record.trigger,
            epoch: ceremony.epoch,
            attempt: record.attempt,
            begun_ms: record.begun_ms,
            deadline_ms: record.deadline_ms,
            phase,
            waiting,
        }
    }
}

/// A page of the share operations of the keys that a client may see, ordered by id, and the cursor for the next page.
///
/// # Errors
/// [`StoreFault`] when the store cannot be read.
pub fn operation_page(
    tables: &impl Tables,
    viewer: &Viewer<'_>,
    after: &[u8],
    limit: usize,
) -> Result<(Vec<OperationView>, Vec<u8>), StoreFault> {
    let from = if after.is_empty() { Vec::new() } else { [schema::OPERATIONS, after].concat() };
    let page = tables.scan(schema::OPERATIONS, &from, limit)?;
    let next =
        page.last().filter(|_| page.len() >= limit).and_then(|(key, _)| key.get(1..)).unwrap_or_default().to_vec();
    let mut list = Vec::new();
    for (_, value) in &page {
        let record: OperationRecord = crate::base::wire::decode(value)?;
        if viewer.sees(KeyFacts::named(tables, &record.ceremony.name)?)? {
            list.push(OperationView::of(&record));
        }
    }
    Ok((list, next))
}

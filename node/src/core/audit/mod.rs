//! The audit log: signed checkpoints of the history, its maintenance, and auditors' queries (`docs/spec/audit.md`).
//!
//! `examine`, `rows` and `replay` check the integrity of a store; they also run on the store of a stopped node.

pub(crate) mod examine;
pub(crate) mod history;
mod maintenance;
mod notary;
mod queries;
mod replay;
mod rows;
mod search;
mod trimmer;

use std::sync::Arc;
use std::time::Duration;

pub(crate) use self::history::History;
pub(crate) use self::maintenance::AuditMaintenance;
pub(crate) use self::notary::Notary;
pub(crate) use self::queries::AuditQueries;
pub(crate) use self::search::UsageSearch;
pub(crate) use self::trimmer::UsageTrimmer;
use super::consensus::Consensus;
use super::holder::Holder;
use super::types::Platform;

/// Audit log settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Auditing {
    /// Interval at which the history is signed and the usage log anchored.
    pub every: Duration,
    /// How long records are kept; `None` keeps them forever.
    pub retention: Option<Duration>,
    /// The size to which the usage log is trimmed, in bytes; `None` does not trim by size.
    pub usage_keep_bytes: Option<u64>,
}

impl Default for Auditing {
    fn default() -> Self {
        Self { every: Duration::from_secs(60), retention: None, usage_keep_bytes: None }
    }
}

impl Auditing {
    /// The time, in milliseconds since the Unix epoch, before which records may be pruned.
    pub(crate) fn removable_ms(&self, now_ms: u64) -> Option<u64> {
        let retention_ms = |retention: Duration| u64::try_from(retention.as_millis()).unwrap_or(u64::MAX);
        self.retention.map(|retention| now_ms.saturating_sub(retention_ms(retention)))
    }
}

/// The audit components. Each uses only those above it in this list.
pub(crate) struct Audit<P: Platform> {
    pub(crate) history: Arc<History<P>>,
    pub(crate) notary: Arc<Notary<P>>,
    pub(crate) trimmer: Arc<UsageTrimmer<P>>,
    pub(crate) maintenance: Arc<AuditMaintenance<P>>,
    pub(crate) queries: Arc<AuditQueries<P>>,
    pub(crate) search: Arc<UsageSearch<P>>,
}

impl<P: Platform> Audit<P> {
    pub(super) fn new(
        consensus: &Consensus<P>,
        holder: &Holder<P>,
        history: Arc<History<P>>,
        auditing: Auditing,
    ) -> Self {
        let notary = Notary::new(consensus, holder, &history);
        let trimmer = UsageTrimmer::new(consensus, holder, auditing);
        let maintenance = AuditMaintenance::new(consensus, trimmer.clone(), history.clone(), notary.clone(), auditing);
        let queries = AuditQueries::new(consensus, holder, &history, &notary, auditing);
        Self { history, notary, trimmer, maintenance, queries, search: UsageSearch::new(consensus, holder) }
    }
}

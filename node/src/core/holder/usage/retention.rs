//! Which usage records may be removed. Pruning follows this rule, and store verification checks it.

use symbolon_protocol::id::NodeId;
use symbolon_protocol::state::anchors::{anchor_of, archived_of};
use symbolon_protocol::table::{StoreFault, Tables};
use symbolon_protocol::usage::UsageRecord;

/// The grounds for removing records. The default has none.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Retention {
    /// The last record that the history shows as archived.
    pub(crate) archived: u64,
    /// The last anchored record. Unless they are archived, it and all later ones stay.
    pub(crate) anchored: u64,
    /// Records from before this time have expired, in milliseconds since the Unix epoch.
    pub(crate) oldest_ms: Option<u64>,
    /// The size to which the log is trimmed.
    pub(crate) keep_bytes: Option<u64>,
}

impl Retention {
    /// Combines a node's settings with what the history says of its log.
    pub(crate) fn read(
        tables: &impl Tables,
        node: NodeId,
        oldest_ms: Option<u64>,
        keep_bytes: Option<u64>,
    ) -> Result<Self, StoreFault> {
        let archived = archived_of(tables, node)?.map_or(0, |end| end.sequence);
        let anchored = anchor_of(tables, node)?.map_or(0, |end| end.sequence);
        Ok(Self { archived, anchored, oldest_ms, keep_bytes })
    }

    /// Whether the oldest record may go, if that leaves so many bytes.
    pub(crate) fn allows(&self, record: &UsageRecord, remaining: u64) -> bool {
        let expired = self.oldest_ms.is_some_and(|oldest_ms| record.time_ms < oldest_ms);
        let surplus = self.keep_bytes.is_some_and(|keep| remaining >= keep);
        record.sequence <= self.archived || (record.sequence < self.anchored && (expired || surplus))
    }
}

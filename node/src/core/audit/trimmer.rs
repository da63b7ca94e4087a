//! Keeps the usage log within its limit: anchors it, hands out records for archives, and removes those that may go.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::Instant as _;
use symbolon_protocol::audit::Anchor;
use symbolon_protocol::entry::Payload;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::limits;
use symbolon_protocol::request::UsageRecords;
use symbolon_protocol::state::anchors::{anchor_of, archived_of};
use symbolon_protocol::table::StoreFault;
use symbolon_protocol::wire::encode;

use super::Auditing;
use crate::core::consensus::{Consensus, Replica};
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::holder::Holder;
use crate::core::holder::recorder::UsageRecorder;
use crate::core::holder::usage::Retention;
use crate::core::types::{Platform, REST};
use crate::store::Store;

const COMMIT_TIMEOUT: Duration = Duration::from_secs(3);
/// How often the node checks whether a trim is due.
const INTERVAL: Duration = Duration::from_millis(500);
/// How long it then removes records before it reads the grounds again.
const BURST: Duration = Duration::from_secs(10);
/// Trimming by size begins this fraction above the size to keep, so that records go in batches.
const SLACK_DIVISOR: u64 = 16;
const PAGE_BYTES: usize = 1 << 20;

pub(crate) struct UsageTrimmer<P: Platform> {
    cx: Arc<NodeContext<P>>,
    replica: Arc<Replica<P>>,
    usage: Arc<UsageRecorder<P>>,
    auditing: Auditing,
}

impl<P: Platform> UsageTrimmer<P> {
    pub(super) fn new(consensus: &Consensus<P>, holder: &Holder<P>, auditing: Auditing) -> Arc<Self> {
        let Consensus { cx, replica, .. } = consensus.clone();
        Arc::new(Self { cx, replica, usage: Arc::clone(&holder.usage), auditing })
    }

    /// Trims archived and surplus records without waiting for the periodic maintenance.
    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            P::sleep(INTERVAL).await;
            if let Err(refusal) = self.trim_if_due().await {
                tracing::debug!(%refusal, "the usage log is not trimmed yet");
            }
        }
    }

    async fn trim_if_due(&self) -> Result<(), Refusal> {
        let (removed, archived) = self.removed_and_archived().or_stop(&self.cx)?;
        if archived > removed || self.has_surplus() {
            self.prune(BURST).await?;
        }
        // What is left of a surplus lies after the last anchor.
        if self.has_surplus() { self.anchor().await } else { Ok(()) }
    }

    fn has_surplus(&self) -> bool {
        let (bytes, _) = self.usage.log().fill();
        self.auditing.usage_keep_bytes.is_some_and(|keep| bytes > keep.saturating_add(keep / SLACK_DIVISOR))
    }

    /// The numbers of the last removed record, and of the last that is removed or archived.
    fn removed_and_archived(&self) -> Result<(u64, u64), StoreFault> {
        let log = self.usage.log();
        let end = archived_of(&self.cx.tables(), self.cx.me)?;
        let Some(end) = end else { return log.removed().map(|removed| (removed.end().0, removed.end().0)) };
        // After a rollback, these numbers would be those of other records than the archive has.
        let matches = log.record(end.sequence)?.is_some_and(|record| record.digest() == end.digest);
        let (removed, _) = log.removed()?.end();
        Ok((removed, if matches { end.sequence.max(removed) } else { removed }))
    }

    /// Removes the records that may go, in small steps and for at most `budget`.
    pub(super) async fn prune(&self, budget: Duration) -> Result<(), Refusal> {
        // A clock that is ahead must not drop what the replay window still needs.
        let log = self.usage.log();
        let now_ms = self.cx.now_ms().min(self.replica.clocks()?.state_ms);
        let oldest_ms = self.auditing.removable_ms(self.cx.settled_ms()?);
        let keep_bytes = self.auditing.usage_keep_bytes;
        let mut retention = Retention::read(&self.cx.tables(), self.cx.me, oldest_ms, keep_bytes).or_stop(&self.cx)?;
        (_, retention.archived) = self.removed_and_archived().or_stop(&self.cx)?;
        let started = P::now();
        let mut removed = 0;
        while started.elapsed() < budget {
            let count = log.prune(&retention, now_ms).or_stop(&self.cx)?;
            if count + log.forget_recent(now_ms).or_stop(&self.cx)? == 0 {
                break;
            }
            removed += count;
            P::sleep(REST).await;
        }
        if removed > 0 {
            tracing::info!(removed, "removed archived, expired or surplus usage log records");
        }
        Ok(())
    }

    /// Commits an anchor of the usage log's last record, if the log has grown.
    pub(super) async fn anchor(&self) -> Result<(), Refusal> {
        let cluster = self.cx.cluster_record()?;
        let last = anchor_of(&self.cx.tables(), self.cx.me).or_stop(&self.cx)?;
        let end = self.usage.log().end();
        let early = last.is_some_and(|last| self.cx.now_ms() < last.time_ms.saturating_add(limits::ANCHOR_MS));
        if !cluster.started || early || end.0 <= last.map_or(0, |last| last.sequence) {
            return Ok(());
        }
        // Only durable records may be anchored.
        self.cx.store.sync().await.or_stop(&self.cx)?;
        let anchor = Anchor::sign(&self.cx.identity, &self.cx.cluster, self.cx.me, end);
        self.replica.propose(&Payload::Anchor(anchor), COMMIT_TIMEOUT).await.map(drop)
    }

    /// A page of records for an archive, from number `from` or, with 0, from the oldest that is not archived.
    pub(crate) async fn records(&self, from: u64, limit: u32) -> Result<UsageRecords, Refusal> {
        let log = self.usage.log();
        let (removed, archived) = self.removed_and_archived().or_stop(&self.cx)?;
        let first = if from == 0 { archived.saturating_add(1) } else { from };
        let (newest, _) = log.end();
        let mut records = Vec::new();
        let mut bytes = 0;
        for sequence in first..=newest {
            if records.len() as u64 >= u64::from(limit) || bytes > PAGE_BYTES {
                break;
            }
            let gone = || Refusal::new(ErrorCode::NotFound, format!("usage record {sequence} has been removed"));
            let record = log.record(sequence).or_stop(&self.cx)?.ok_or_else(gone)?;
            bytes += encode(&record).len();
            records.push(record);
        }
        // Only durable records may be signed for.
        self.cx.store.sync().await.or_stop(&self.cx)?;
        let sign = |end| Anchor::sign(&self.cx.identity, &self.cx.cluster, self.cx.me, end);
        let end = records.last().map(|last| sign((last.sequence, last.digest())));
        Ok(UsageRecords::new(removed.saturating_add(1), newest, records, end))
    }
}

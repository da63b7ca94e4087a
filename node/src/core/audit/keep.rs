//! What keeps the audit log whole: anchors of the usage log, records that are missing, those that are too old, and checkpoints.

use std::time::Duration;

use openraft::async_runtime::Instant as _;
use openraft::type_config::TypeConfigExt as _;
use symbolon_protocol::audit::{Anchor, Record};
use symbolon_protocol::entry::Payload;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::Digest;
use symbolon_protocol::limits;
use symbolon_protocol::peer::{WorkAnswer, WorkCall};
use symbolon_protocol::schema::replicated as schema;
use symbolon_protocol::state::anchors::anchor_of;
use symbolon_protocol::state::records;
use symbolon_protocol::table::read;
use symbolon_protocol::wire::decode;

use crate::core::Core;
use crate::core::checkpoint::Checkpoints;
use crate::core::types::{NodeTypes, REST, Surroundings, Transport};
use crate::store::Store;

/// Records in one answer to a peer.
const RECORDS: usize = 512;
/// How long an anchor may take to be ordered.
const ORDER: Duration = Duration::from_secs(3);

impl<C: NodeTypes, T: Transport, S: Store, E: Surroundings> Core<C, T, S, E> {
    pub(crate) async fn keep_audit_log(self) {
        loop {
            C::sleep(self.0.audit.auditing.every).await;
            if !self.admitted() {
                continue;
            }
            for result in
                [self.anchor_usage().await, self.fill_gaps().await, self.prune().await, self.sign_history().await]
            {
                // What could not be done now is done in a later round.
                if let Err(refusal) = result {
                    tracing::warn!(%refusal, "audit log maintenance failed");
                }
            }
        }
    }

    /// Has the end of this node's usage log ordered, if the log has grown.
    async fn anchor_usage(&self) -> Result<(), Refusal> {
        let tables = self.tables();
        let cluster = records::cluster(&tables).map_err(|e| self.fail(&e))?;
        let last = anchor_of(&tables, self.0.me).map_err(|e| self.fail(&e))?;
        let end = self.0.usage.end();
        let early = last.is_some_and(|last| self.now_ms() < last.time_ms.saturating_add(limits::ANCHOR_MS));
        if !cluster.started || early || end.0 <= last.map_or(0, |last| last.sequence) {
            return Ok(());
        }
        // What is vouched for is on the disk.
        self.0.store.sync().await.map_err(|e| self.fail(&e))?;
        let anchor = Anchor::sign(&self.0.identity, &self.0.cluster, self.0.me, end);
        self.propose(&Payload::Anchor(anchor), ORDER).await.map(drop)
    }

    /// Signs the history as the leader, if it has grown.
    async fn sign_history(&self) -> Result<(), Refusal> {
        let size = self.applied_index().map_or(0, |index| index.saturating_add(1));
        if !self.leads() || !self.has_log_key() {
            return Ok(());
        }
        self.checkpoint_of(size).await.map(drop)
    }

    /// Removes what is older than it is to be kept, a little at a time.
    async fn prune(&self) -> Result<(), Refusal> {
        let Some(oldest_ms) = self.0.audit.auditing.removable_ms(self.now_ms()) else { return Ok(()) };
        self.prune_records(oldest_ms).await?;
        let anchor = anchor_of(&self.tables(), self.0.me).map_err(|e| self.fail(&e))?;
        let Some(anchor) = anchor else { return Ok(()) };
        let mut removed = 0;
        // No longer in one round: anchors and checkpoints have their time too.
        let begun = C::now();
        while begun.elapsed() < self.0.audit.auditing.every / 2 {
            match self.0.usage.prune(anchor.sequence, oldest_ms).map_err(|e| self.fail(&e))? {
                0 => break,
                some => removed += some,
            }
            C::sleep(REST).await;
        }
        if removed > 0 {
            tracing::info!(removed, "removed expired usage log records");
        }
        Ok(())
    }

    /// Of the history, all but those since the last checkpoint of the tables.
    async fn prune_records(&self, oldest_ms: u64) -> Result<(), Refusal> {
        let checkpoint = Checkpoints::new(self.0.store.clone()).current();
        let checkpoint = checkpoint.map_err(|e| Refusal::new(ErrorCode::StorageFailed, e.to_string()))?;
        let Some(checkpoint) = checkpoint else { return Ok(()) };
        let prune = || self.0.audit.records.prune(checkpoint.last_log_id.index, |time_ms| time_ms < oldest_ms);
        let mut removed = 0;
        loop {
            match prune().map_err(|e| self.fail(&e))? {
                0 => break,
                some => removed += some,
            }
            C::sleep(REST).await;
        }
        if removed > 0 {
            tracing::info!(removed, "removed expired history records; their hashes are kept");
        }
        Ok(())
    }

    /// Asks peers for records that this node lacks.
    async fn fill_gaps(&self) -> Result<(), Refusal> {
        let records = &self.0.audit.records;
        for gap in records.gaps().map_err(|e| self.fail(&e))? {
            for node in self.others() {
                let mut gap = gap;
                while gap.0 < gap.1 && self.is_reachable(node) {
                    let call = WorkCall::Records(gap.0, gap.1);
                    let answer = self.call_work(node, &call, self.0.timing.call).await;
                    let Ok(WorkAnswer::Records(found)) = answer else { break };
                    let good = self.true_records(gap, found)?;
                    let Some(last) = good.last().map(|record| record.index) else { break };
                    records.fill(gap, &good).map_err(|e| self.fail(&e))?;
                    tracing::info!(peer = %node, from = gap.0, records = good.len(), "fetched missing history records");
                    gap.0 = last.saturating_add(1);
                }
                if records.gaps().map_err(|e| self.fail(&e))?.is_empty() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// The records of an answer, up to the first that is not what stands in this node's own tree or does not lie in the gap.
    fn true_records(&self, (from, to): (u64, u64), found: Vec<Record>) -> Result<Vec<Record>, Refusal> {
        let (mut good, mut next, tables) = (Vec::new(), from, self.tables());
        for record in found {
            let leaf: Option<Digest> = read(&tables, &schema::tree(0, record.index)).map_err(|e| self.fail(&e))?;
            if !(next..to).contains(&record.index) || leaf != Some(record.leaf().hash()) {
                break;
            }
            next = record.index.saturating_add(1);
            good.push(record);
        }
        Ok(good)
    }

    /// Records for a peer that lacks them.
    pub(crate) fn records_for(&self, from: u64, to: u64) -> Result<Vec<Record>, Refusal> {
        let (mut found, mut bytes) = (Vec::new(), 0);
        let limit = usize::try_from(to.saturating_sub(from)).map_or(RECORDS, |wanted| wanted.min(RECORDS));
        for (index, record) in self.0.audit.records.page(from, limit).map_err(|e| self.fail(&e))? {
            bytes += record.len();
            if index >= to || bytes > limits::SNAPSHOT_CHUNK_BYTES {
                break;
            }
            found.push(decode(&record)?);
        }
        Ok(found)
    }
}

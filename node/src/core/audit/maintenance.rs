//! Periodic audit work: anchoring the usage log, fetching missing records, pruning old ones, and signing checkpoints.

use std::sync::Arc;

use symbolon_protocol::audit::Record;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::Digest;
use symbolon_protocol::limits;
use symbolon_protocol::peer::{WorkAnswer, WorkCall};
use symbolon_protocol::schema::replicated as schema;
use symbolon_protocol::table::read;
use symbolon_protocol::wire::decode;

use super::{Auditing, History, Notary, UsageTrimmer};
use crate::core::consensus::snapshot::SnapshotStore;
use crate::core::consensus::{Consensus, Members, Peers, Replica};
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::types::{Platform, REST};

const RECORDS_PER_ANSWER: usize = 512;

pub(crate) struct AuditMaintenance<P: Platform> {
    cx: Arc<NodeContext<P>>,
    members: Arc<Members<P>>,
    peers: Arc<Peers<P>>,
    replica: Arc<Replica<P>>,
    trimmer: Arc<UsageTrimmer<P>>,
    history: Arc<History<P>>,
    notary: Arc<Notary<P>>,
    auditing: Auditing,
}

impl<P: Platform> AuditMaintenance<P> {
    pub(super) fn new(
        consensus: &Consensus<P>,
        trimmer: Arc<UsageTrimmer<P>>,
        history: Arc<History<P>>,
        notary: Arc<Notary<P>>,
        auditing: Auditing,
    ) -> Arc<Self> {
        let Consensus { cx, members, peers, replica, .. } = consensus.clone();
        Arc::new(Self { cx, members, peers, replica, trimmer, history, notary, auditing })
    }

    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            P::sleep(self.auditing.every).await;
            if !self.members.is_admitted() {
                continue;
            }
            let round = [self.trimmer.anchor().await, self.fill_gaps().await, self.prune().await, self.sign().await];
            // The next round retries whatever failed.
            for refusal in round.into_iter().filter_map(Result::err) {
                tracing::warn!(%refusal, "audit log maintenance failed");
            }
        }
    }

    /// Records for a peer that lacks them.
    pub(crate) fn records_for(&self, from: u64, to: u64) -> Result<Vec<Record>, Refusal> {
        let mut records = Vec::new();
        let mut bytes = 0;
        let limit = usize::try_from(to.saturating_sub(from)).unwrap_or(usize::MAX).min(RECORDS_PER_ANSWER);
        for (index, record) in self.history.records().page(from, limit).or_stop(&self.cx)? {
            bytes += record.len();
            if index >= to || bytes > limits::SNAPSHOT_CHUNK_BYTES {
                break;
            }
            records.push(decode(&record)?);
        }
        Ok(records)
    }

    /// On the leader, signs a checkpoint if the history has grown.
    async fn sign(&self) -> Result<(), Refusal> {
        if !self.replica.is_leader() || !self.history.has_log_key() {
            return Ok(());
        }
        self.notary.checkpoint_of(self.replica.history_size()).await.map(drop)
    }

    /// Removes expired records in small steps.
    async fn prune(&self) -> Result<(), Refusal> {
        if let Some(cutoff_ms) = self.auditing.removable_ms(self.cx.settled_ms()?) {
            self.prune_history(cutoff_ms).await?;
        }
        // Leave half of the interval for anchors and checkpoints.
        self.trimmer.prune(self.auditing.every / 2).await
    }

    /// Prunes the history, but not beyond the last snapshot.
    async fn prune_history(&self, cutoff_ms: u64) -> Result<(), Refusal> {
        let snapshot = SnapshotStore::new(self.cx.store.clone()).current();
        let snapshot = snapshot.map_err(|e| Refusal::new(ErrorCode::StorageFailed, e.to_string()))?;
        let Some(before) = snapshot.map(|snapshot| snapshot.last_log_id.index) else { return Ok(()) };
        let prune = || self.history.records().prune(before, |time_ms| time_ms < cutoff_ms).or_stop(&self.cx);
        let mut removed = 0;
        while let count @ 1.. = prune()? {
            removed += count;
            P::sleep(REST).await;
        }
        if removed > 0 {
            tracing::info!(removed, "removed expired history records; their hashes are kept");
        }
        Ok(())
    }

    /// Asks peers for records that this node lacks.
    async fn fill_gaps(&self) -> Result<(), Refusal> {
        let records = self.history.records();
        for gap in records.gaps().or_stop(&self.cx)? {
            for node in self.members.others() {
                let mut gap = gap;
                while gap.0 < gap.1 && self.peers.is_reachable(node) {
                    let call = WorkCall::Records(gap.0, gap.1);
                    let answer = self.peers.call(node, &call, self.cx.timing.call).await;
                    let Ok(WorkAnswer::Records(fetched)) = answer else { break };
                    let verified = self.verified_records(gap, fetched)?;
                    let Some(last) = verified.last().map(|record| record.index) else { break };
                    records.fill(gap, &verified).or_stop(&self.cx)?;
                    tracing::info!(peer = %node, from = gap.0, records = verified.len(), "fetched missing history records");
                    gap.0 = last.saturating_add(1);
                }
                if records.gaps().or_stop(&self.cx)?.is_empty() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// The longest prefix of `records` that ascends within the gap and matches the local tree.
    fn verified_records(&self, (from, to): (u64, u64), records: Vec<Record>) -> Result<Vec<Record>, Refusal> {
        let mut verified = Vec::new();
        let mut next = from;
        let tables = self.cx.tables();
        for record in records {
            let leaf: Option<Digest> = read(&tables, &schema::tree(0, record.index)).or_stop(&self.cx)?;
            if !(next..to).contains(&record.index) || leaf != Some(record.leaf().hash()) {
                break;
            }
            next = record.index.saturating_add(1);
            verified.push(record);
        }
        Ok(verified)
    }
}

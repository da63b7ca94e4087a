//! Periodic audit work: anchoring the usage log, fetching missing records, pruning old ones, and signing checkpoints.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::Instant as _;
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

use super::Auditing;
use super::history::History;
use super::notary::Notary;
use crate::core::consensus::Consensus;
use crate::core::consensus::members::Members;
use crate::core::consensus::peers::Peers;
use crate::core::consensus::replica::Replica;
use crate::core::consensus::snapshot::SnapshotStore;
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::holder::Holder;
use crate::core::holder::recorder::UsageRecorder;
use crate::core::types::{Platform, REST};
use crate::store::Store;

/// Records in one answer to a peer.
const RECORDS: usize = 512;
/// How long an anchor may take to be ordered.
const ORDER: Duration = Duration::from_secs(3);

/// Keeps the audit log complete and within its retention period.
pub(crate) struct AuditMaintenance<P: Platform> {
    cx: Arc<NodeContext<P>>,
    members: Arc<Members<P>>,
    peers: Arc<Peers<P>>,
    replica: Arc<Replica<P>>,
    usage: Arc<UsageRecorder<P>>,
    history: Arc<History<P>>,
    notary: Arc<Notary<P>>,
    auditing: Auditing,
}

impl<P: Platform> AuditMaintenance<P> {
    pub(super) fn new(
        consensus: &Consensus<P>,
        holder: &Holder<P>,
        history: &Arc<History<P>>,
        notary: &Arc<Notary<P>>,
        auditing: Auditing,
    ) -> Arc<Self> {
        Arc::new(Self {
            cx: Arc::clone(&consensus.cx),
            members: Arc::clone(&consensus.members),
            peers: Arc::clone(&consensus.peers),
            replica: Arc::clone(&consensus.replica),
            usage: Arc::clone(&holder.usage),
            history: Arc::clone(history),
            notary: Arc::clone(notary),
            auditing,
        })
    }

    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            P::sleep(self.auditing.every).await;
            if !self.members.is_admitted() {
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
        let tables = self.cx.tables();
        let cluster = records::cluster(&tables).or_stop(&self.cx)?;
        let last = anchor_of(&tables, self.cx.me).or_stop(&self.cx)?;
        let end = self.usage.log().end();
        let early = last.is_some_and(|last| self.cx.now_ms() < last.time_ms.saturating_add(limits::ANCHOR_MS));
        if !cluster.started || early || end.0 <= last.map_or(0, |last| last.sequence) {
            return Ok(());
        }
        // What is vouched for is on the disk.
        self.cx.store.sync().await.or_stop(&self.cx)?;
        let anchor = Anchor::sign(&self.cx.identity, &self.cx.cluster, self.cx.me, end);
        self.replica.propose(&Payload::Anchor(anchor), ORDER).await.map(drop)
    }

    /// Signs the history as the leader, if it has grown.
    async fn sign_history(&self) -> Result<(), Refusal> {
        let size = self.replica.applied_index().map_or(0, |index| index.saturating_add(1));
        if !self.replica.is_leader() || !self.history.has_log_key() {
            return Ok(());
        }
        self.notary.checkpoint_of(size).await.map(drop)
    }

    /// Removes what is older than it is to be kept, a little at a time.
    async fn prune(&self) -> Result<(), Refusal> {
        let Some(oldest_ms) = self.auditing.removable_ms(self.cx.now_ms()) else { return Ok(()) };
        self.prune_records(oldest_ms).await?;
        let anchor = anchor_of(&self.cx.tables(), self.cx.me).or_stop(&self.cx)?;
        let Some(anchor) = anchor else { return Ok(()) };
        let mut removed = 0;
        // No longer in one round: anchors and checkpoints have their time too.
        let begun = P::now();
        while begun.elapsed() < self.auditing.every / 2 {
            match self.usage.log().prune(anchor.sequence, oldest_ms).or_stop(&self.cx)? {
                0 => break,
                some => removed += some,
            }
            P::sleep(REST).await;
        }
        if removed > 0 {
            tracing::info!(removed, "removed expired usage log records");
        }
        Ok(())
    }

    /// Of the history, all but those since the last checkpoint of the tables.
    async fn prune_records(&self, oldest_ms: u64) -> Result<(), Refusal> {
        let checkpoint = SnapshotStore::new(self.cx.store.clone()).current();
        let checkpoint = checkpoint.map_err(|e| Refusal::new(ErrorCode::StorageFailed, e.to_string()))?;
        let Some(checkpoint) = checkpoint else { return Ok(()) };
        let prune = || self.history.records().prune(checkpoint.last_log_id.index, |time_ms| time_ms < oldest_ms);
        let mut removed = 0;
        loop {
            match prune().or_stop(&self.cx)? {
                0 => break,
                some => removed += some,
            }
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
                    let Ok(WorkAnswer::Records(found)) = answer else { break };
                    let good = self.verified_records(gap, found)?;
                    let Some(last) = good.last().map(|record| record.index) else { break };
                    records.fill(gap, &good).or_stop(&self.cx)?;
                    tracing::info!(peer = %node, from = gap.0, records = good.len(), "fetched missing history records");
                    gap.0 = last.saturating_add(1);
                }
                if records.gaps().or_stop(&self.cx)?.is_empty() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// The records of an answer, up to the first that is not what stands in this node's own tree or does not lie in the gap.
    fn verified_records(&self, (from, to): (u64, u64), found: Vec<Record>) -> Result<Vec<Record>, Refusal> {
        let (mut good, mut next, tables) = (Vec::new(), from, self.cx.tables());
        for record in found {
            let leaf: Option<Digest> = read(&tables, &schema::tree(0, record.index)).or_stop(&self.cx)?;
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
        for (index, record) in self.history.records().page(from, limit).or_stop(&self.cx)? {
            bytes += record.len();
            if index >= to || bytes > limits::SNAPSHOT_CHUNK_BYTES {
                break;
            }
            found.push(decode(&record)?);
        }
        Ok(found)
    }
}

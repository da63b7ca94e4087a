//! Every share record that ever lay on a disk, as backups and snapshots of it keep them for ever.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use symbolon_node::store::{Batch, Change, Column};
use symbolon_protocol::id::{Epoch, KeyId, KeyVersion, NodeId};
use symbolon_protocol::schema::private;
use symbolon_protocol::wire::{Reader, Wire as _};

use super::types::lock;

/// Of which share a record is.
pub(crate) type Share = (KeyId, (KeyVersion, Epoch));

/// Records by their keys; several of one key where it was written again.
type Records = BTreeMap<Vec<u8>, BTreeSet<Vec<u8>>>;

/// What was kept of the disks of all nodes; clones are handles to the same.
#[derive(Clone, Default)]
pub(crate) struct Attic(Arc<Mutex<BTreeMap<NodeId, Records>>>);

impl Attic {
    /// Keeps what a node writes.
    pub(crate) fn keep(&self, node: NodeId, batch: &Batch) {
        for change in &batch.0 {
            if let Change::Put(Column::Private, key, record) = change
                && key.starts_with(private::SHARES)
            {
                lock(&self.0).entry(node).or_default().entry(key.clone()).or_default().insert(record.clone());
            }
        }
    }

    /// Tries the records of shares that a node says it erased, each once. Gives how many there were.
    pub(crate) fn try_erased(
        &self,
        node: NodeId,
        is_erased: impl Fn(&Share) -> Result<bool, String>,
        opens: impl Fn(&[u8], &[u8]) -> bool,
    ) -> Result<u64, String> {
        let mut kept = lock(&self.0);
        let Some(records) = kept.get_mut(&node) else { return Ok(0) };
        let mut tried = 0;
        for (key, values) in std::mem::take(records) {
            let mut rest = Reader::new(key.get(private::SHARES.len()..).unwrap_or_default());
            let share = Share::take(&mut rest).map_err(|e| e.to_string())?;
            if !is_erased(&share)? {
                records.insert(key, values);
                continue;
            }
            tried += 1;
            if values.iter().any(|record| opens(&key, record)) {
                let (key, (version, epoch)) = share;
                return Err(format!(
                    "node {node} said that it erased its share of epoch {epoch} of version {version} of key {key}, and an earlier \
                     copy of its disk gives it with the key slots of today"
                ));
            }
        }
        Ok(tried)
    }
}

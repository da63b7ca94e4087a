//! The identity of a store: its format, owner and boot counter.

use symbolon_protocol::id::{BootId, ClusterId, NodeId, StoreId};
use symbolon_protocol::schema::private as schema;
use symbolon_protocol::wire::{decode, encode};

use super::adopt::{Adoption, read_adoption, text};
use super::boots::Arrival;
use super::snapshot::SnapshotStore;
use crate::store::{Batch, Column, Store};

/// The store format that this release writes.
pub const STORE_FORMAT: u32 = 3;

/// A store's first record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FormatRecord {
    /// The store's format version. A later release migrates older formats and refuses newer ones.
    pub format: u32,
    /// The cluster that the store belongs to.
    pub cluster: ClusterId,
    /// The node that the store belongs to.
    pub node: NodeId,
    /// The store's random id, which distinguishes it from a later store of the same node.
    pub store: StoreId,
}
symbolon_protocol::wire_struct!(FormatRecord { format, cluster, node, store });

/// Opens a node's store: creates or checks its identity, and durably increments the boot counter.
///
/// # Errors
/// A message for the operator: the store belongs to another node or cluster, or has another format.
pub async fn open_store<S: Store>(
    store: &S,
    cluster: ClusterId,
    node: NodeId,
    random: [u8; 16],
) -> Result<BootId, String> {
    let mut batch = Batch::default();
    match store.get(Column::Private, &schema::format()).map_err(text)? {
        Some(bytes) => check_format(&bytes, cluster, node)?,
        None => {
            let record = FormatRecord { format: STORE_FORMAT, cluster, node, store: StoreId::from_bytes(random) };
            batch.put(Column::Private, schema::format(), encode(&record));
        }
    }
    let cannot_start = |why: &str| Err(format!("this node {why} with `symbolond history adopt`"));
    match read_adoption(store).map_err(text)? {
        Some(Adoption { unfinished: Some(_), .. }) => {
            return cannot_start("was interrupted while adopting a history: supply the same file");
        }
        Some(Adoption { forged: true, .. }) => {
            return cannot_start("adopted a forged history: supply another node's history");
        }
        _ => {}
    }
    SnapshotStore::new(store.clone()).finish_install().map_err(text)?;
    if let Some(previous) = store.read(Column::Private, &schema::boot()).map_err(text)? {
        let Arrival { entries, lineage, .. } = Arrival::new(store, previous).map_err(text)?;
        batch.put(Column::Private, schema::lineage(), encode(&lineage.after(previous, entries)));
    }
    let boot = BootId { counter: last_boot(store)?.saturating_add(1), random };
    batch.put(Column::Private, schema::boot(), encode(&boot));
    store.write(batch).map_err(text)?;
    store.sync().await.map_err(text)?;
    Ok(boot)
}

/// Durably gives a new store the id that was enrolled for it. An existing store keeps its id.
pub async fn name_store<S: Store>(store: &S, cluster: ClusterId, node: NodeId, id: StoreId) -> Result<(), String> {
    if store.get(Column::Private, &schema::format()).map_err(text)?.is_some() {
        return Ok(());
    }
    let record = FormatRecord { format: STORE_FORMAT, cluster, node, store: id };
    store.put(Column::Private, &schema::format(), &record).map_err(text)?;
    store.sync().await.map_err(text)
}

/// The counter of a store's last boot; 0 for a new store.
pub fn last_boot<S: Store>(store: &S) -> Result<u64, String> {
    match store.get(Column::Private, &schema::boot()).map_err(text)? {
        Some(bytes) => Ok(decode::<BootId>(&bytes).map_err(text)?.counter),
        None => Ok(0),
    }
}

/// Checks that a store belongs to this node and cluster.
pub(super) fn check_owner<S: Store>(store: &S, cluster: ClusterId, node: NodeId) -> Result<(), String> {
    let record = store.get(Column::Private, &schema::format()).map_err(text)?;
    check_format(&record.ok_or("the store is new and has no history")?, cluster, node)
}

fn check_format(bytes: &[u8], cluster: ClusterId, node: NodeId) -> Result<(), String> {
    let record: FormatRecord = decode(bytes).map_err(|e| format!("the store's first record is damaged: {e}"))?;
    let FormatRecord { format, cluster: owner, .. } = record;
    if format < STORE_FORMAT {
        return Err(format!(
            "the store has format {format}, written before the first release; this release reads format {STORE_FORMAT} \
             only. The store is left untouched; set up the node again"
        ));
    }
    if format > STORE_FORMAT {
        return Err(format!(
            "the store has format {format}, this release knows {STORE_FORMAT}: install the release that wrote it"
        ));
    }
    if owner != cluster {
        return Err(format!("the store belongs to cluster {owner}, this is {cluster}: check the genesis file"));
    }
    if record.node != node {
        return Err(format!("the store belongs to node {}, this is node {node}: check the identity file", record.node));
    }
    Ok(())
}

#[cfg(test)]
#[expect(clippy::expect_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn another_format_is_refused() {
        let (cluster, Some(node)) = (ClusterId::from_bytes([1; 32]), NodeId::new(1)) else { return };
        let record = |format| encode(&FormatRecord { format, cluster, node, store: StoreId::from_bytes([2; 16]) });
        assert_eq!(check_format(&record(STORE_FORMAT), cluster, node), Ok(()));
        for other in [STORE_FORMAT - 1, STORE_FORMAT + 1] {
            let refused = check_format(&record(other), cluster, node).expect_err("another format");
            assert!(refused.contains(&format!("format {other}")), "{refused}");
        }
    }
}

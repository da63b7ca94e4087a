//! The identity of a store: its format, owner and boot counter.

use symbolon_protocol::id::{BootId, NodeId, StoreId};
use symbolon_protocol::schema::private as schema;
use symbolon_protocol::wire::{decode, encode};

use super::adopt::{Adoption, adoption_in};
use super::snapshot::SnapshotStore;
use crate::store::{Batch, Column, Store};

/// Layout of stores that this release writes.
pub const STORE_FORMAT: u32 = 3;

/// Identity of a store, its first record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FormatRecord {
    /// Layout of the store; a later release migrates older ones and refuses newer ones.
    pub format: u32,
    /// The cluster.
    pub cluster: symbolon_protocol::id::ClusterId,
    /// The node.
    pub node: NodeId,
    /// The store.
    pub store: StoreId,
}

symbolon_protocol::wire_struct!(FormatRecord { format, cluster, node, store });

/// Opens a store for a node: makes its identity when it is new, else checks it, and counts the boot, durable before it returns.
///
/// # Errors
/// What the operator should know: another node's or cluster's store, or a layout that is too new.
pub async fn open_store<S: Store>(
    store: &S,
    cluster: symbolon_protocol::id::ClusterId,
    node: NodeId,
    random: [u8; 16],
) -> Result<BootId, String> {
    let read = |key: Vec<u8>| store.get(Column::Private, &key).map_err(|e| e.to_string());
    let mut batch = Batch::default();
    match read(schema::format())? {
        Some(bytes) => check_format(&bytes, cluster, node)?,
        None => {
            let record = FormatRecord { format: STORE_FORMAT, cluster, node, store: StoreId::from_bytes(random) };
            batch.put(Column::Private, schema::format(), encode(&record));
        }
    }
    let lacks = match adoption_in(store).map_err(|e| e.to_string())? {
        Some(Adoption { unfinished: Some(_), .. }) => {
            Some("was interrupted while adopting a history: supply the same file")
        }
        Some(Adoption { lies: true, .. }) => Some("adopted a forged history: supply another node's history"),
        _ => None,
    };
    if let Some(why) = lacks {
        return Err(format!("this node {why} with `symbolond history adopt`"));
    }
    SnapshotStore::new(store.clone()).finish_install().map_err(|e| e.to_string())?;
    let before: Option<BootId> =
        read(schema::boot())?.map(|bytes| decode(&bytes)).transpose().map_err(|e| e.to_string())?;
    let boot = BootId { counter: before.map_or(1, |b| b.counter.saturating_add(1)), random };
    batch.put(Column::Private, schema::boot(), encode(&boot));
    store.write(batch).map_err(|e| e.to_string())?;
    store.sync().await.map_err(|e| e.to_string())?;
    Ok(boot)
}

/// Gives a new store the id that was enrolled for it, durable before it returns. A store that has one keeps it.
///
/// # Errors
/// What the operator should know: the store fails.
pub async fn name_store<S: Store>(
    store: &S,
    cluster: symbolon_protocol::id::ClusterId,
    node: NodeId,
    id: StoreId,
) -> Result<(), String> {
    if store.get(Column::Private, &schema::format()).map_err(|e| e.to_string())?.is_some() {
        return Ok(());
    }
    let mut batch = Batch::default();
    let record = FormatRecord { format: STORE_FORMAT, cluster, node, store: id };
    batch.put(Column::Private, schema::format(), encode(&record));
    store.write(batch).map_err(|e| e.to_string())?;
    store.sync().await.map_err(|e| e.to_string())
}

/// Counter of the last boot of a store; 0 for a new one.
///
/// # Errors
/// What the operator should know: the store cannot be read, or its boot record is damaged.
pub fn last_boot<S: Store>(store: &S) -> Result<u64, String> {
    match store.get(Column::Private, &schema::boot()).map_err(|e| e.to_string())? {
        Some(bytes) => Ok(decode::<BootId>(&bytes).map_err(|e| e.to_string())?.counter),
        None => Ok(0),
    }
}

/// Whether a store is that of a node of a cluster.
///
/// # Errors
/// What the operator should know.
pub(crate) fn check_owner<S: Store>(
    store: &S,
    cluster: symbolon_protocol::id::ClusterId,
    node: NodeId,
) -> Result<(), String> {
    let record = store.get(Column::Private, &schema::format()).map_err(|e| e.to_string())?;
    check_format(&record.ok_or("the store is new and has no history")?, cluster, node)
}

fn check_format(bytes: &[u8], cluster: symbolon_protocol::id::ClusterId, node: NodeId) -> Result<(), String> {
    let record: FormatRecord = decode(bytes).map_err(|e| format!("the store's first record is damaged: {e}"))?;
    if record.format < STORE_FORMAT {
        return Err(format!(
            "the store has format {}, written before the first release; this release reads format {STORE_FORMAT} \
             only. The store is left untouched; set up the node again",
            record.format
        ));
    }
    if record.format > STORE_FORMAT {
        return Err(format!(
            "the store has format {}, this release knows {STORE_FORMAT}: install the release that wrote it",
            record.format
        ));
    }
    if record.cluster != cluster {
        return Err(format!(
            "the store belongs to cluster {}, this is {cluster}: check the genesis file",
            record.cluster
        ));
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
    use symbolon_protocol::id::ClusterId;

    #[test]
    fn a_store_of_another_format_is_not_read() {
        let (cluster, Some(node)) = (ClusterId::from_bytes([1; 32]), NodeId::new(1)) else { return };
        let record = |format| encode(&FormatRecord { format, cluster, node, store: StoreId::from_bytes([2; 16]) });
        assert_eq!(check_format(&record(STORE_FORMAT), cluster, node), Ok(()));
        for other in [STORE_FORMAT - 1, STORE_FORMAT + 1] {
            let refused = check_format(&record(other), cluster, node).expect_err("another format");
            assert!(refused.contains(&format!("format {other}")), "{refused}");
        }
    }
}

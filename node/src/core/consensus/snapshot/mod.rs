//! Snapshots: the replicated tables at a fixed index, in chunks, under a head signed by a majority of the voters.
//!
//! Every node builds the snapshot of an index itself and signs its head. A lagging node installs one only with these
//! signatures, so not even the leader can give it a state that the cluster does not have.

mod incoming;
pub(crate) mod transfer;

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use openraft::alias::SnapshotMetaOf;
use serde::{Deserialize, Serialize};
use symbolon_protocol::history::Head;
use symbolon_protocol::id::{Digest, NodeId};
use symbolon_protocol::identity::Signature;
use symbolon_protocol::internal::strict::Vouchers;
use symbolon_protocol::limits;
use symbolon_protocol::schema::private;
use symbolon_protocol::schema::replicated as schema;
use symbolon_protocol::state::{StreamDigest, members, records};
use symbolon_protocol::table::{StoreFault, Tables};
use symbolon_protocol::wire::{Bytes, decode, encode};

use super::raft_log::{io_fault, pack, unpack};
use crate::core::types::{NodeTypes, RaftLogId, RaftMembership};
use crate::store::{AnyTables, Batch, Change, Column, Store, paged};

const CURRENT: &[u8] = b"m";
const INCOMING: &[u8] = b"i";
const INSTALLING: &[u8] = b"t";
const CHUNK: &[u8] = b"c";
const SIGNATURES: &[u8] = b"h";

/// The number of rows that are read at a time.
const ROWS: usize = 128;
/// The pause between two chunks that are written or sent. It leaves the disk and the cores to signing most of the time.
pub(super) const CHUNK_PAUSE: Duration = Duration::from_millis(10);

/// The largest snapshot interval that the history alone causes, as a multiple of the genesis interval.
const MAX_SPACING: u64 = 4;
/// The first state version at which the interval also grows with the state. All nodes must sign at the same indices.
const SPACES_BY_SIZE: u32 = 5;
/// When the size of the state is estimated, this many bytes of secrets and labels count as one share of a key.
const BYTES_PER_SHARE: u64 = 1024;

/// Whether every node takes a snapshot after an entry; `distance` is the genesis interval.
pub(super) fn is_due(tables: &impl Tables, index: u64, distance: u64) -> Result<bool, StoreFault> {
    let Some(number) = index.checked_div(distance).filter(|number| *number > 0 && index.is_multiple_of(distance))
    else {
        return Ok(false);
    };
    Ok(number.is_multiple_of(spacing(number, weight(tables)? / distance)))
}

/// The number of genesis intervals between two snapshots: a power of two.
///
/// A snapshot copies the whole state, so its cost for each entry stays flat only if the interval grows with the state.
/// It grows no faster, because a node that installs a snapshot must apply all later entries. Both arguments count
/// intervals.
fn spacing(history: u64, weight: u64) -> u64 {
    (history / 16).min(MAX_SPACING).max(weight).checked_ilog2().map_or(1, |doubled| 1 << doubled)
}

/// Estimates the size of the state, as the number of log entries that cost as much to write as one snapshot.
fn weight(tables: &impl Tables) -> Result<u64, StoreFault> {
    if records::cluster(tables)?.state_version < SPACES_BY_SIZE {
        return Ok(0);
    }
    let mut weight: u64 = 0;
    for (counters, unit) in
        [(schema::HOLDING_COUNTS, 1), (schema::SECRETS_SIZE, BYTES_PER_SHARE), (schema::CATALOG_SIZE, BYTES_PER_SHARE)]
    {
        for (_, count) in tables.scan(counters, b"", limits::MEMBERS)? {
            weight = weight.saturating_add(decode::<u64>(&count)? / unit);
        }
    }
    Ok(weight)
}

/// A snapshot's stored metadata. Its chunks are separate rows.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Snapshot {
    pub(crate) last_log_id: RaftLogId,
    pub(crate) membership: RaftMembership,
    /// The canonically encoded head.
    head: Vec<u8>,
    pub(crate) chunks: u64,
}

impl Snapshot {
    pub(crate) fn new(last_log_id: RaftLogId, membership: RaftMembership, head: &Head, chunks: u64) -> Self {
        Self { last_log_id, membership, head: encode(head), chunks }
    }
    pub(crate) fn head(&self) -> Result<Head, StoreFault> {
        Ok(decode(&self.head)?)
    }
    pub(super) fn meta<C: NodeTypes>(&self) -> SnapshotMetaOf<C> {
        SnapshotMetaOf::<C> { last_log_id: Some(self.last_log_id), last_membership: self.membership.clone() }
    }
}

/// Where chunks are stored: with the node's own snapshots, or with the one being received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SnapshotSlot {
    Current,
    Incoming,
}

fn chunk_key(slot: SnapshotSlot, index: u64, number: u64) -> Vec<u8> {
    let slot: &[u8] = match slot {
        SnapshotSlot::Current => b"a",
        SnapshotSlot::Incoming => b"b",
    };
    [CHUNK, slot, &index.to_be_bytes(), &number.to_be_bytes()].concat()
}

fn signatures_key(index: u64) -> Vec<u8> {
    [SIGNATURES, &index.to_be_bytes()].concat()
}

/// The progress of writing a snapshot.
#[derive(Default)]
pub(super) struct Written {
    digest: StreamDigest,
    /// The key of the last row.
    last: Vec<u8>,
    chunks: u64,
}

impl Written {
    /// The state digest and the number of chunks.
    pub(super) fn finish(self) -> (Digest, u64) {
        (self.digest.finish(), self.chunks)
    }
}

#[derive(Clone)]
pub(crate) struct SnapshotStore<S> {
    store: S,
}

type Chunk = Vec<(Bytes, Bytes)>;

pub(crate) type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

impl<S: Store> SnapshotStore<S> {
    pub(crate) fn new(store: S) -> Self {
        Self { store }
    }

    pub(crate) fn current(&self) -> io::Result<Option<Snapshot>> {
        self.store.get(Column::Snapshot, CURRENT).map_err(io_fault)?.map(|bytes| unpack(&bytes)).transpose()
    }

    /// Writes the next chunk of a view into the current slot. Returns whether there may be more.
    pub(super) fn write_chunk(
        &self,
        view: &impl Tables,
        index: u64,
        written: &mut Written,
    ) -> Result<bool, StoreFault> {
        let mut chunk: Chunk = Vec::new();
        let mut bytes = 0;
        let mut rows = paged(|after| view.scan(b"", after.max(&written.last), ROWS));
        while bytes < limits::SNAPSHOT_CHUNK_BYTES / 2
            && let Some((key, value)) = rows.next().transpose()?
        {
            written.digest.add(&key, &value);
            bytes += key.len() + value.len() + 8;
            chunk.push((Bytes(key), Bytes(value)));
        }
        drop(rows);
        let Some((last, _)) = chunk.last() else { return Ok(false) };
        written.last.clone_from(&last.0);
        self.put_chunk(SnapshotSlot::Current, index, written.chunks, &chunk)?;
        written.chunks += 1;
        Ok(bytes >= limits::SNAPSHOT_CHUNK_BYTES / 2)
    }

    /// Writes all chunks of a view without a pause. Returns the state digest and the number of chunks.
    pub(crate) fn write(&self, view: &impl Tables, index: u64) -> Result<(Digest, u64), StoreFault> {
        let mut written = Written::default();
        while self.write_chunk(view, index, &mut written)? {}
        Ok(written.finish())
    }

    /// Makes a snapshot current. The previous one is kept, since a peer may be receiving it; older ones are removed.
    pub(super) fn set_current(&self, snapshot: &Snapshot) -> io::Result<()> {
        let mut batch = Batch::default();
        self.make_current(snapshot, &mut batch)?;
        self.store.write(batch).map_err(io_fault)
    }

    pub(super) fn put_chunk(
        &self,
        slot: SnapshotSlot,
        index: u64,
        number: u64,
        chunk: &Chunk,
    ) -> Result<(), StoreFault> {
        self.store.put(Column::Snapshot, &chunk_key(slot, index, number), chunk)
    }

    pub(crate) fn chunk(&self, slot: SnapshotSlot, index: u64, number: u64) -> Result<Chunk, StoreFault> {
        let chunk = self.store.read(Column::Snapshot, &chunk_key(slot, index, number))?;
        chunk.ok_or_else(|| StoreFault(format!("chunk {number} of snapshot {index} is missing")))
    }

    /// A table that holds only the snapshot's cluster record.
    pub(super) fn cluster_row(&self, slot: SnapshotSlot, index: u64, chunks: u64) -> Result<Rows, StoreFault> {
        for number in 0..chunks {
            let found = self.chunk(slot, index, number)?.into_iter().find(|(key, _)| key.0 == schema::cluster());
            if let Some((key, value)) = found {
                return Ok(Rows::from([(key.0, value.0)]));
            }
        }
        Ok(Rows::new())
    }

    pub(super) fn clear_incoming(&self) -> Result<(), StoreFault> {
        self.store.write(Batch(vec![
            Change::RemoveRange(Column::Snapshot, [CHUNK, b"b"].concat(), [CHUNK, b"c"].concat()),
            Change::Remove(Column::Snapshot, INCOMING.to_vec()),
        ]))
    }

    /// Returns the membership rows of the incoming snapshot, or `None` unless its keys ascend and its digest matches
    /// the head.
    fn check_incoming(&self, head: &Head, chunks: u64) -> Result<Option<Rows>, StoreFault> {
        let mut digest = StreamDigest::default();
        let mut rows = Rows::new();
        let mut last: Option<Vec<u8>> = None;
        for number in 0..chunks {
            for (key, value) in self.chunk(SnapshotSlot::Incoming, head.index, number)? {
                if last.as_ref().is_some_and(|last| *last >= key.0) {
                    return Ok(None);
                }
                digest.add(&key.0, &value.0);
                if [schema::CLUSTER, schema::MEMBERS, schema::VOTER_SETS].iter().any(|prefix| key.0.starts_with(prefix))
                {
                    rows.insert(key.0.clone(), value.0);
                }
                last = Some(key.0);
            }
        }
        Ok((head.state == Some(digest.finish())).then_some(rows))
    }

    /// The verified signatures over a snapshot's head.
    pub(crate) fn signatures(&self, index: u64) -> Result<BTreeMap<NodeId, Signature>, StoreFault> {
        Ok(self.store.read(Column::Snapshot, &signatures_key(index))?.unwrap_or_default())
    }

    /// In a strict cluster, the vouchers for the last signatures that these voters have added.
    pub(crate) fn vouchers(&self, voters: impl Iterator<Item = NodeId>) -> Result<Vouchers, StoreFault> {
        let mut all = Vouchers::default();
        for voter in voters {
            all.merge(&self.store.read(Column::Private, &private::head_vouchers(voter))?.unwrap_or_default());
        }
        Ok(all)
    }

    /// Stores the voucher for a signature, before that is added.
    pub(crate) fn set_vouchers(&self, voter: NodeId, vouchers: &Vouchers) -> Result<(), StoreFault> {
        if vouchers.is_empty() {
            Ok(())
        } else {
            self.store.put(Column::Private, &private::head_vouchers(voter), vouchers)
        }
    }

    pub(crate) fn has_signatures(&self) -> Result<bool, StoreFault> {
        Ok(!self.store.scan(Column::Snapshot, SIGNATURES, b"", 1)?.is_empty())
    }

    pub(crate) fn voters_at(&self, version: u64) -> Result<Option<usize>, StoreFault> {
        let voters = members::voters_at(&AnyTables::of(&self.store), version)?;
        Ok(voters.map(|voters| voters.len()))
    }

    pub(crate) fn add_signature(&self, index: u64, node: NodeId, signature: Signature) -> Result<(), StoreFault> {
        let mut all = self.signatures(index)?;
        all.insert(node, signature);
        self.store.put(Column::Snapshot, &signatures_key(index), &all)
    }

    /// Makes a snapshot in the current slot current, and replaces the tables with it. Writing `batch` is the commit
    /// point; the rows follow chunk by chunk, since they may not fit in memory.
    pub(super) fn install(&self, snapshot: &Snapshot, mut batch: Batch) -> io::Result<()> {
        self.make_current(snapshot, &mut batch)?;
        batch.remove_range(Column::State, Vec::new(), vec![0xff; 80]);
        batch.put(Column::Snapshot, INSTALLING.to_vec(), Vec::new());
        self.store.write(batch).map_err(io_fault)?;
        self.finish_install()
    }

    /// Whether the tables hold only part of the current snapshot.
    pub(crate) fn is_installing(&self) -> Result<bool, StoreFault> {
        Ok(self.store.get(Column::Snapshot, INSTALLING)?.is_some())
    }

    /// Copies the rows of an unfinished installation. After a crash, this must run before anything reads the tables.
    pub(super) fn finish_install(&self) -> io::Result<()> {
        if !self.is_installing().map_err(io_fault)? {
            return Ok(());
        }
        let snapshot = self.current()?.ok_or_else(|| io::Error::other("the snapshot being installed is missing"))?;
        for number in 0..snapshot.chunks {
            let rows = self.chunk(SnapshotSlot::Current, snapshot.last_log_id.index, number).map_err(io_fault)?;
            let rows = rows.into_iter().map(|(key, value)| Change::Put(Column::State, key.0, value.0));
            self.store.write(Batch(rows.collect())).map_err(io_fault)?;
        }
        self.store.write(Batch(vec![Change::Remove(Column::Snapshot, INSTALLING.to_vec())])).map_err(io_fault)
    }

    fn make_current(&self, snapshot: &Snapshot, batch: &mut Batch) -> io::Result<()> {
        let before = self.current()?;
        batch.put(Column::Snapshot, CURRENT.to_vec(), pack(snapshot)?);
        if let Some(before) = before {
            let oldest = before.last_log_id.index.min(snapshot.last_log_id.index);
            let first_chunk = |index| chunk_key(SnapshotSlot::Current, index, 0);
            batch.remove_range(Column::Snapshot, first_chunk(0), first_chunk(oldest));
            batch.remove_range(Column::Snapshot, signatures_key(0), signatures_key(oldest));
        }
        Ok(())
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use crate::core::consensus::store_identity::open_store;
    use crate::core::consensus::testing::id;
    use crate::core::testing::{MemoryStore, genesis, node};

    #[tokio::test]
    async fn a_restart_finishes_an_interrupted_installation() {
        let store = MemoryStore::default();
        let start = || open_store(&store, genesis().cluster_id(), node(1), [9; 16]);
        start().await.unwrap();
        store.write(Batch(vec![Change::Put(Column::State, vec![9], b"from before".to_vec())])).unwrap();
        let rows: Rows = (0..3).map(|key| (vec![key], vec![key; limits::SNAPSHOT_CHUNK_BYTES / 2])).collect();
        let snapshots = SnapshotStore::new(store.clone());
        let (root, chunks) = snapshots.write(&rows, 16).unwrap();
        let head = Head { index: 16, root, membership: 0, state: Some(root) };
        let snapshot = Snapshot::new(id(1, 16), RaftMembership::default(), &head, chunks);

        let state = || std::collections::BTreeMap::from_iter(store.view().scan(&[], &[], usize::MAX).unwrap());
        // Installation stops at the second chunk, as if the node had crashed.
        let second = Change::Remove(Column::Snapshot, chunk_key(SnapshotSlot::Current, 16, 1));
        assert!(snapshots.install(&snapshot, Batch(vec![second])).is_err() && state().len() == 1);
        snapshots.write(&rows, 16).unwrap();
        start().await.unwrap();
        assert!(state() == rows && !snapshots.is_installing().unwrap());
    }

    #[test]
    fn snapshots_become_rarer_as_the_history_and_the_state_grow() {
        let mut tables = Rows::new();
        let cluster = |state_version| records::ClusterRecord {
            cluster: symbolon_protocol::id::ClusterId::from_bytes([1; 32]),
            name: symbolon_protocol::id::Name::new("test").unwrap(),
            state_version,
            membership: 0,
            time_ms: 0,
            started: true,
            checkpoint_entries: 100,
        };
        let due = |tables: &Rows, from: u64, to: u64| {
            Vec::from_iter((from..to).filter(|index| is_due(tables, *index, 100).unwrap()))
        };
        tables.insert(schema::cluster(), encode(&cluster(5)));
        assert_eq!(due(&tables, 0, 401), [100, 200, 300, 400]);
        assert_eq!(due(&tables, 3_000, 3_601), [3_000, 3_100, 3_200, 3_400, 3_600]);
        assert_eq!(due(&tables, 100_000, 101_000), [100_000, 100_400, 100_800]);
        assert!(!is_due(&tables, 0, 0).unwrap(), "genesis does not allow it, and nothing here divides by it");

        tables.insert(schema::holding_count(NodeId::new(1).unwrap()), encode(&1_000_u64));
        tables.insert(schema::secrets_size(), encode(&(700 * BYTES_PER_SHARE)));
        assert_eq!(due(&tables, 100_000, 103_000), [100_800, 102_400]);
        tables.insert(schema::cluster(), encode(&cluster(4)));
        assert_eq!(due(&tables, 100_000, 101_000), [100_000, 100_400, 100_800], "where nodes of 0.4.0 sign");
    }
}

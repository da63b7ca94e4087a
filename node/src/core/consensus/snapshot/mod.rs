//! Checkpoints: the replicated tables at a fixed index, cut into chunks, under a head that a majority of the voters signed.
//!
//! Every node makes the checkpoint of an index by itself and signs its head. A node that fell behind takes one from the leader
//! only under such signatures, so that nobody, the leader included, can hand it a state that the cluster does not have.

mod incoming;
pub(crate) mod transfer;

use std::collections::BTreeMap;
use std::io;

use openraft::alias::SnapshotMetaOf;
use serde::{Deserialize, Serialize};
use symbolon_protocol::history::Head;
use symbolon_protocol::id::{Digest, NodeId};
use symbolon_protocol::identity::Signature;
use symbolon_protocol::limits;
use symbolon_protocol::schema::replicated as schema;
use symbolon_protocol::state::{StreamDigest, members};
use symbolon_protocol::table::{StoreFault, Tables};
use symbolon_protocol::wire::{Bytes, decode, encode};

use super::raft_log::{io_fault, pack, unpack};
use crate::core::types::{NodeTypes, RaftLogId, RaftMembership};
use crate::store::{Batch, Change, Column, StateTables, Store};

const CURRENT: &[u8] = b"m";
const INCOMING: &[u8] = b"i";
const INSTALLING: &[u8] = b"t";
const CHUNK: &[u8] = b"c";
const SIGNATURES: &[u8] = b"h";

/// At most so many times the distance of genesis lies between two checkpoints.
const WIDEST: u64 = 4;

/// Whether every node makes a checkpoint after an entry; `distance` is that of genesis. Each copies the whole state, and that grows with the
/// history: so the distance doubles whenever the history has doubled, up to [`WIDEST`]: a node that takes one applies what came since.
pub(crate) fn is_due(index: u64, distance: u64) -> bool {
    let number = index / distance.max(1);
    let wide = (number / 16).checked_ilog2().map_or(1, |doubled| 1 << doubled);
    number > 0 && index.is_multiple_of(distance) && number.is_multiple_of(wide.min(WIDEST))
}

/// A checkpoint as it is stored: chunks lie beside it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Snapshot {
    pub(crate) last_log_id: RaftLogId,
    pub(crate) membership: RaftMembership,
    /// Canonical head.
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
    pub(crate) fn meta<C: NodeTypes>(&self) -> SnapshotMetaOf<C> {
        SnapshotMetaOf::<C> { last_log_id: Some(self.last_log_id), last_membership: self.membership.clone() }
    }
}

/// Which of two checkpoints a chunk belongs to: the node's own last one, or one that is coming in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SnapshotSlot {
    Current,
    Incoming,
}

fn chunk_key(shelf: SnapshotSlot, index: u64, number: u64) -> Vec<u8> {
    let shelf: &[u8] = match shelf {
        SnapshotSlot::Current => b"a",
        SnapshotSlot::Incoming => b"b",
    };
    [CHUNK, shelf, &index.to_be_bytes(), &number.to_be_bytes()].concat()
}

/// The checkpoints of a store.
#[derive(Clone)]
pub(crate) struct SnapshotStore<S> {
    store: S,
}

type Chunk = Vec<(Bytes, Bytes)>;

/// Rows of the tables.
pub(crate) type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

impl<S: Store> SnapshotStore<S> {
    pub(crate) fn new(store: S) -> Self {
        Self { store }
    }

    /// The node's last checkpoint.
    pub(crate) fn current(&self) -> io::Result<Option<Snapshot>> {
        self.store.get(Column::Snapshot, CURRENT).map_err(io_fault)?.map(|bytes| unpack(&bytes)).transpose()
    }

    /// Cuts a view into chunks and makes it the current checkpoint. Gives the digest of the stream.
    pub(crate) fn write(&self, view: &impl Tables, index: u64) -> Result<(Digest, u64), StoreFault> {
        let mut digest = StreamDigest::default();
        let mut chunk: Chunk = Vec::new();
        let (mut bytes, mut number, mut after) = (0, 0, Vec::new());
        loop {
            let page = view.scan(b"", &after, 512)?;
            let Some((last, _)) = page.last() else { break };
            after.clone_from(last);
            for (key, value) in page {
                digest.add(&key, &value);
                bytes += key.len() + value.len() + 8;
                chunk.push((Bytes(key), Bytes(value)));
                if bytes >= limits::SNAPSHOT_CHUNK_BYTES / 2 {
                    self.put_chunk(SnapshotSlot::Current, index, number, &std::mem::take(&mut chunk))?;
                    (bytes, number) = (0, number + 1);
                }
            }
        }
        if !chunk.is_empty() {
            self.put_chunk(SnapshotSlot::Current, index, number, &chunk)?;
            number += 1;
        }
        Ok((digest.finish(), number))
    }

    /// Makes a checkpoint the current one. The one before stays, as a peer may be in the middle of taking it; what is older is removed.
    pub(crate) fn set_current(&self, checkpoint: &Snapshot) -> io::Result<()> {
        let mut batch = Batch::default();
        self.make_current(checkpoint, &mut batch)?;
        self.store.write(batch).map_err(io_fault)
    }

    fn make_current(&self, checkpoint: &Snapshot, batch: &mut Batch) -> io::Result<()> {
        let before = self.current()?;
        batch.put(Column::Snapshot, CURRENT.to_vec(), pack(checkpoint)?);
        if let Some(before) = before {
            let oldest = before.last_log_id.index.min(checkpoint.last_log_id.index);
            let chunks = (chunk_key(SnapshotSlot::Current, 0, 0), chunk_key(SnapshotSlot::Current, oldest, 0));
            batch.0.push(Change::RemoveRange(Column::Snapshot, chunks.0, chunks.1));
            batch.0.push(Change::RemoveRange(Column::Snapshot, signatures_key(0), signatures_key(oldest)));
        }
        Ok(())
    }

    pub(crate) fn put_chunk(
        &self,
        shelf: SnapshotSlot,
        index: u64,
        number: u64,
        chunk: &Chunk,
    ) -> Result<(), StoreFault> {
        let mut batch = Batch::default();
        batch.put(Column::Snapshot, chunk_key(shelf, index, number), encode(chunk));
        self.store.write(batch)
    }

    pub(crate) fn chunk(&self, shelf: SnapshotSlot, index: u64, number: u64) -> Result<Chunk, StoreFault> {
        let bytes = self.store.get(Column::Snapshot, &chunk_key(shelf, index, number))?;
        let bytes = bytes.ok_or_else(|| StoreFault(format!("chunk {number} of checkpoint {index} is missing")))?;
        Ok(decode(&bytes)?)
    }

    /// The cluster's record in a checkpoint, as a table of its own.
    pub(crate) fn cluster_row(&self, shelf: SnapshotSlot, index: u64, chunks: u64) -> Result<Rows, StoreFault> {
        let mut rows = Rows::new();
        for number in 0..chunks {
            let found = self.chunk(shelf, index, number)?.into_iter().find(|(key, _)| key.0 == schema::cluster());
            if let Some((key, value)) = found {
                rows.insert(key.0, value.0);
                break;
            }
        }
        Ok(rows)
    }

    /// Forgets everything that was coming in.
    pub(crate) fn clear_incoming(&self) -> Result<(), StoreFault> {
        let from = [CHUNK, b"b"].concat();
        let to = [CHUNK, b"c"].concat();
        self.store.write(Batch(vec![
            Change::RemoveRange(Column::Snapshot, from, to),
            Change::Remove(Column::Snapshot, INCOMING.to_vec()),
        ]))
    }

    /// Reads an incoming checkpoint whole and checks that it is what the head says: ascending keys, the right digest. Gives the
    /// rows of the membership in it; none when it is something else.
    pub(crate) fn check_incoming(&self, head: &Head, chunks: u64) -> Result<Option<Rows>, StoreFault> {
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

    /// Signatures over the head of a checkpoint.
    pub(crate) fn signatures(&self, index: u64) -> Result<BTreeMap<NodeId, Signature>, StoreFault> {
        match self.store.get(Column::Snapshot, &signatures_key(index))? {
            Some(bytes) => Ok(decode(&bytes)?),
            None => Ok(BTreeMap::new()),
        }
    }

    /// Whether there are signatures over the head of any checkpoint.
    pub(crate) fn has_signatures(&self) -> Result<bool, StoreFault> {
        Ok(!self.store.scan(Column::Snapshot, SIGNATURES, b"", 1)?.is_empty())
    }

    /// How many voters there were at a version of the membership.
    pub(crate) fn voters_at(&self, version: u64) -> Result<Option<usize>, StoreFault> {
        let voters = members::voters_at(&StateTables(self.store.clone()), version)?;
        Ok(voters.map(|voters| voters.len()))
    }

    /// Adds a signature that was checked.
    pub(crate) fn add_signature(&self, index: u64, node: NodeId, signature: Signature) -> Result<(), StoreFault> {
        let mut all = self.signatures(index)?;
        all.insert(node, signature);
        let mut batch = Batch::default();
        batch.put(Column::Snapshot, signatures_key(index), encode(&all));
        self.store.write(batch)
    }

    /// Makes a checkpoint on the current shelf the current one and replaces the replicated tables by it. With `batch` that is decided; the
    /// rows follow chunk by chunk, since all of them may not fit into memory.
    pub(crate) fn install(&self, checkpoint: &Snapshot, mut batch: Batch) -> io::Result<()> {
        self.make_current(checkpoint, &mut batch)?;
        batch.0.push(Change::RemoveRange(Column::State, Vec::new(), vec![0xff; 80]));
        batch.put(Column::Snapshot, INSTALLING.to_vec(), Vec::new());
        self.store.write(batch).map_err(io_fault)?;
        self.finish_install()
    }

    /// Whether the tables are only a part of the current checkpoint.
    pub(crate) fn is_installing(&self) -> Result<bool, StoreFault> {
        Ok(self.store.get(Column::Snapshot, INSTALLING)?.is_some())
    }

    /// Copies the rows where that is so. After a crash this comes before anything reads the tables.
    pub(crate) fn finish_install(&self) -> io::Result<()> {
        if !self.is_installing().map_err(io_fault)? {
            return Ok(());
        }
        let checkpoint =
            self.current()?.ok_or_else(|| io::Error::other("the checkpoint that was being taken is gone"))?;
        for number in 0..checkpoint.chunks {
            let rows = self.chunk(SnapshotSlot::Current, checkpoint.last_log_id.index, number).map_err(io_fault)?;
            let rows = rows.into_iter().map(|(key, value)| Change::Put(Column::State, key.0, value.0));
            self.store.write(Batch(rows.collect())).map_err(io_fault)?;
        }
        self.store.write(Batch(vec![Change::Remove(Column::Snapshot, INSTALLING.to_vec())])).map_err(io_fault)
    }
}

fn signatures_key(index: u64) -> Vec<u8> {
    [SIGNATURES, &index.to_be_bytes()].concat()
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use crate::core::consensus::store_identity::open_store;
    use crate::core::testing::{MemoryStore, genesis, node};
    use crate::core::types::Committed;

    #[tokio::test]
    async fn a_start_finishes_taking_a_checkpoint() {
        let store = MemoryStore::default();
        let start = || open_store(&store, genesis().cluster_id(), node(1), [9; 16]);
        start().await.unwrap();
        store.write(Batch(vec![Change::Put(Column::State, vec![9], b"from before".to_vec())])).unwrap();
        let rows: Rows = (0..3).map(|key| (vec![key], vec![key; limits::SNAPSHOT_CHUNK_BYTES / 2])).collect();
        let checkpoints = SnapshotStore::new(store.clone());
        let (root, chunks) = checkpoints.write(&rows, 16).unwrap();
        let head = Head { index: 16, root, membership: 0, state: Some(root) };
        let checkpoint =
            Snapshot::new(RaftLogId::new(Committed { term: 1 }, 16), RaftMembership::default(), &head, chunks);

        // It ends at the second chunk, as a crash would end it.
        let second = Change::Remove(Column::Snapshot, chunk_key(SnapshotSlot::Current, 16, 1));
        assert!(checkpoints.install(&checkpoint, Batch(vec![second])).is_err() && store.view().len() == 1);
        checkpoints.write(&rows, 16).unwrap();
        start().await.unwrap();
        assert!(store.view() == rows && !checkpoints.is_installing().unwrap());
    }

    #[test]
    fn checkpoints_come_more_seldom_in_a_long_history() {
        let due = |from: u64, to: u64| (from..to).filter(|index| is_due(*index, 100)).collect::<Vec<_>>();
        assert_eq!(due(0, 401), [100, 200, 300, 400]);
        assert_eq!(due(3_000, 3_601), [3_000, 3_100, 3_200, 3_400, 3_600]);
        assert_eq!(due(100_000, 101_000), [100_000, 100_400, 100_800], "and never further apart than that");
        assert!(!is_due(0, 0), "genesis does not allow it, and nothing here divides by it");
    }
}

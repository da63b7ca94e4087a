//! Raft's log and vote in the store.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};

use openraft::storage::{IOFlushed, RaftLogReader, RaftLogStorage};
use openraft::type_config::TypeConfigExt as _;
use openraft::{LogState, OptionalSend};
use serde::Serialize;
use serde::de::DeserializeOwned;
use symbolon_protocol::table::StoreFault;

use crate::core::types::{NodeTypes, RaftEntry, RaftLogId, RaftVote};
use crate::store::{Batch, Change, Column, Store};

const VOTE: &[u8] = b"v";
const PURGED: &[u8] = b"p";
const ENTRY: &[u8] = b"l";

/// Raft's log in a store.
#[derive(Clone)]
pub struct RaftLog<S> {
    store: S,
}

fn entry_key(index: u64) -> Vec<u8> {
    [ENTRY, &index.to_be_bytes()].concat()
}

/// Wraps a store fault, which stops Raft.
pub(crate) fn io_fault(fault: StoreFault) -> io::Error {
    io::Error::other(fault)
}

/// Encodes one of Raft's own structures for storage or the wire. These bytes are never signed.
pub fn pack(value: &impl Serialize) -> io::Result<Vec<u8>> {
    postcard::to_stdvec(value).map_err(io::Error::other)
}

/// Decodes the output of [`pack`].
pub fn unpack<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    postcard::from_bytes(bytes).map_err(io::Error::other)
}

impl<S: Store> RaftLog<S> {
    /// Uses the log in a store.
    pub fn new(store: S) -> Self {
        Self { store }
    }

    /// The log id at an index, unless the entry is absent or purged.
    pub(super) fn log_id_at(&self, index: u64) -> io::Result<Option<RaftLogId>> {
        Ok(self.read::<RaftEntry>(&entry_key(index))?.map(|entry| entry.log_id))
    }

    /// The last entry that was purged after a snapshot.
    pub(crate) fn purged(&self) -> io::Result<Option<RaftLogId>> {
        self.read(PURGED)
    }

    /// The last entry, even if it was purged.
    pub(crate) fn last(&self) -> io::Result<Option<RaftLogId>> {
        match self.store.last(Column::Raft, ENTRY).map_err(io_fault)? {
            Some((_, value)) => Ok(Some(unpack::<RaftEntry>(&value)?.log_id)),
            None => self.purged(),
        }
    }

    /// Removes all entries and the purge marker.
    pub(super) fn clear(batch: &mut Batch) {
        batch.remove_range(Column::Raft, entry_key(0), entry_key(u64::MAX));
        batch.remove(Column::Raft, PURGED.to_vec());
    }

    /// Adds an entry to a cleared log. Of a purged entry, only the log id is kept.
    pub(super) fn restore(&self, entry: &RaftEntry, is_purged: bool) -> io::Result<()> {
        if is_purged { self.put(PURGED, &entry.log_id) } else { self.put(&entry_key(entry.log_id.index), entry) }
    }

    /// The term of the stored vote.
    pub(crate) fn term(&self) -> io::Result<u64> {
        Ok(self.read::<RaftVote>(VOTE)?.map_or(0, |vote| vote.leader_id.term))
    }

    /// Raises the vote to an entry's term, so that this node cannot vote for another in that term or an earlier one.
    pub(super) fn raise_term(&self, last: RaftLogId, me: u64) -> io::Result<()> {
        let vote: Option<RaftVote> = self.read(VOTE)?;
        let term: u64 = last.committed_leader_id().term;
        if vote.is_some_and(|vote| vote.leader_id.term >= term) {
            return Ok(());
        }
        self.put(VOTE, &RaftVote::new(term, me))
    }

    /// At most `limit` entries of `from..to`, with their indices; `None` for one that cannot be decoded.
    pub(crate) fn page(&self, from: u64, to: u64, limit: usize) -> io::Result<Vec<(u64, Option<RaftEntry>)>> {
        let after = from.checked_sub(1).map_or_else(Vec::new, entry_key);
        let page = self.store.scan(Column::Raft, ENTRY, &after, limit).map_err(io_fault)?;
        let numbered = page.into_iter().filter_map(|(key, value)| {
            let index = u64::from_be_bytes(*key.last_chunk()?);
            (index < to).then(|| (index, unpack(&value).ok()))
        });
        Ok(numbered.collect())
    }

    fn read<T: DeserializeOwned>(&self, key: &[u8]) -> io::Result<Option<T>> {
        self.store.get(Column::Raft, key).map_err(io_fault)?.map(|bytes| unpack(&bytes)).transpose()
    }

    fn put(&self, key: &[u8], value: &impl Serialize) -> io::Result<()> {
        self.store.write(Batch(vec![Change::Put(Column::Raft, key.to_vec(), pack(value)?)])).map_err(io_fault)
    }

    fn entries(&self, from: u64, to: u64, bytes_max: usize) -> io::Result<Vec<RaftEntry>> {
        let mut list = Vec::new();
        let mut bytes = 0;
        let mut next = from;
        while next < to {
            let limit = usize::try_from((to - next).min(256)).unwrap_or(256);
            // Indices have no gaps, so scan from the preceding key.
            let after = next.checked_sub(1).map_or_else(Vec::new, entry_key);
            let page = self.store.scan(Column::Raft, ENTRY, &after, limit).map_err(io_fault)?;
            if page.is_empty() {
                break;
            }
            for (_, value) in page {
                let entry: RaftEntry = unpack(&value)?;
                bytes += value.len();
                if entry.log_id.index >= to || (bytes > bytes_max && !list.is_empty()) {
                    return Ok(list);
                }
                next = entry.log_id.index + 1;
                list.push(entry);
            }
        }
        Ok(list)
    }
}

impl<C: NodeTypes, S: Store> RaftLogReader<C> for RaftLog<S> {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<RaftEntry>> {
        let from = match range.start_bound() {
            Bound::Included(n) => *n,
            Bound::Excluded(n) => n + 1,
            Bound::Unbounded => 0,
        };
        let to = match range.end_bound() {
            Bound::Included(n) => n + 1,
            Bound::Excluded(n) => *n,
            Bound::Unbounded => u64::MAX,
        };
        self.entries(from, to, usize::MAX)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<RaftEntry>> {
        self.entries(start, end, symbolon_protocol::limits::APPEND_BYTES)
    }

    async fn read_vote(&mut self) -> io::Result<Option<RaftVote>> {
        self.read(VOTE)
    }
}

impl<C: NodeTypes, S: Store> RaftLogStorage<C> for RaftLog<S> {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<C>> {
        Ok(LogState { last_purged_log_id: self.purged()?, last_log_id: self.last()? })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &RaftVote) -> io::Result<()> {
        self.put(VOTE, vote)?;
        self.store.sync().await.map_err(io_fault)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<C>) -> io::Result<()>
    where
        I: IntoIterator<Item = RaftEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut batch = Batch::default();
        for entry in entries {
            batch.put(Column::Raft, entry_key(entry.log_id.index), pack(&entry)?);
        }
        self.store.write(batch).map_err(io_fault)?;
        // Raft needs the callbacks in order, which holds because syncs complete in the order of their requests.
        let synced = self.store.sync();
        let _task = C::spawn(async move { callback.io_completed(synced.await.map_err(io_fault)) });
        Ok(())
    }

    async fn truncate_after(&mut self, last_log_id: Option<RaftLogId>) -> io::Result<()> {
        let from = last_log_id.map_or(0, |id| id.index + 1);
        let change = Change::RemoveRange(Column::Raft, entry_key(from), entry_key(u64::MAX));
        self.store.write(Batch(vec![change])).map_err(io_fault)
    }

    async fn purge(&mut self, log_id: RaftLogId) -> io::Result<()> {
        let mut batch = Batch::default();
        batch.put(Column::Raft, PURGED.to_vec(), pack(&log_id)?);
        batch.remove_range(Column::Raft, entry_key(0), entry_key(log_id.index + 1));
        self.store.write(batch).map_err(io_fault)
    }
}

//! Records of the history in the store: what each leaf is the hash of.

use symbolon_protocol::audit::Record;
use symbolon_protocol::audit::note::Note;
use symbolon_protocol::id::{Digest, RequestId};
use symbolon_protocol::table::StoreFault;
use symbolon_protocol::wire::{decode, encode};

use crate::store::{Batch, Column, Store};

/// By index.
pub(crate) const RECORD: u8 = b'r';
/// From the id of a request to the indices of its entries.
pub(crate) const BY_REQUEST: u8 = b'q';
/// Records that are missing: from the index in the key up to before the one in the value.
const GAP: u8 = b'g';
/// The last record that was removed, whole: its leaf proves how old it was.
const REMOVED: &[u8] = b"k";
/// The newest checkpoint that this node took, as a note.
const CHECKPOINT: &[u8] = b"c";
/// Size and root of the largest checkpoint that this node signed as a holder.
const SIGNED: &[u8] = b"s";

fn numbered(prefix: u8, index: u64) -> Vec<u8> {
    [&[prefix][..], &index.to_be_bytes()].concat()
}

pub(crate) fn request_row(request: &RequestId, index: u64) -> Vec<u8> {
    [&[BY_REQUEST][..], request.as_bytes(), &index.to_be_bytes()].concat()
}

/// The number at the end of a key.
pub(crate) fn number_of(key: &[u8]) -> Result<u64, StoreFault> {
    let number = key.split_last_chunk().map(|(_, number)| u64::from_be_bytes(*number));
    number.ok_or_else(|| StoreFault("the key of a record is damaged".to_owned()))
}

/// The records of a store.
#[derive(Clone)]
pub(crate) struct Records<S>(S);

impl<S: Store> Records<S> {
    /// Those of a store that was opened before.
    pub(crate) fn of(store: S) -> Self {
        Self(store)
    }

    /// Opens them. Whoever applied something without keeping records lacks those.
    pub(crate) fn open(store: S, applied: Option<u64>) -> Result<Self, StoreFault> {
        let records = Self(store);
        if let Some(applied) = applied
            && records.0.last(Column::Audit, &[RECORD])?.is_none()
            && records.gaps()?.is_empty()
        {
            let mut batch = Batch::default();
            Self::lack(&mut batch, 0, applied.saturating_add(1));
            records.0.write(batch)?;
        }
        Ok(records)
    }

    /// Adds a record.
    pub(crate) fn add(batch: &mut Batch, record: &Record) {
        if let Some(request) = record.request_id() {
            batch.put(Column::Audit, request_row(&request, record.index), Vec::new());
        }
        batch.put(Column::Audit, numbered(RECORD, record.index), encode(record));
    }

    /// Says that records are missing, from an index up to before another.
    pub(crate) fn lack(batch: &mut Batch, from: u64, to: u64) {
        if from < to {
            batch.put(Column::Audit, numbered(GAP, from), encode(&to));
        }
    }

    pub(crate) fn get(&self, index: u64) -> Result<Option<Record>, StoreFault> {
        Ok(self.0.get(Column::Audit, &numbered(RECORD, index))?.map(|bytes| decode(&bytes)).transpose()?)
    }

    /// Records from an index on, as they are stored.
    pub(crate) fn page(&self, from: u64, limit: usize) -> Result<Vec<(u64, Vec<u8>)>, StoreFault> {
        let after = from.checked_sub(1).map(|before| numbered(RECORD, before)).unwrap_or_default();
        let page = self.0.scan(Column::Audit, &[RECORD], &after, limit)?;
        page.into_iter().map(|(key, value)| Ok((number_of(&key)?, value))).collect()
    }

    /// Where the first entries with a request stand.
    pub(crate) fn indices_of(&self, request: &RequestId) -> Result<Vec<u64>, StoreFault> {
        let prefix = [&[BY_REQUEST][..], request.as_bytes()].concat();
        let rows = self.0.scan(Column::Audit, &prefix, b"", REPEATS)?;
        rows.into_iter().map(|(key, _)| number_of(&key)).collect()
    }

    /// Where the last entry with a request stands.
    pub(crate) fn index_of(&self, request: &RequestId) -> Result<Option<u64>, StoreFault> {
        let prefix = [&[BY_REQUEST][..], request.as_bytes()].concat();
        let last = self.0.last(Column::Audit, &prefix)?;
        last.map(|(key, _)| number_of(&key)).transpose()
    }

    pub(crate) fn gaps(&self) -> Result<Vec<(u64, u64)>, StoreFault> {
        let rows = self.0.scan(Column::Audit, &[GAP], b"", GAPS)?;
        rows.into_iter().map(|(key, value)| Ok((number_of(&key)?, decode(&value)?))).collect()
    }

    /// Puts records that came later into a gap; what is between them, and behind the last one, goes on missing.
    pub(crate) fn fill(&self, (from, to): (u64, u64), records: &[Record]) -> Result<(), StoreFault> {
        let (mut batch, mut next) = (Batch::default(), from);
        batch.remove(Column::Audit, numbered(GAP, from));
        for record in records {
            Self::lack(&mut batch, next, record.index);
            Self::add(&mut batch, record);
            next = record.index.saturating_add(1);
        }
        Self::lack(&mut batch, next, to);
        self.0.write(batch)
    }

    pub(crate) fn last_removed(&self) -> Result<Option<Record>, StoreFault> {
        Ok(self.0.get(Column::Audit, REMOVED)?.map(|bytes| decode(&bytes)).transpose()?)
    }

    /// Where the records begin that are kept.
    pub(crate) fn kept_from(&self) -> Result<u64, StoreFault> {
        Ok(self.last_removed()?.map_or(0, |last| last.index.saturating_add(1)))
    }

    /// Removes records from the front, as long as `is_old` says so of their time; those before an index at most. Entries of Raft have no
    /// time, and go with the next one that has.
    pub(crate) fn prune(&self, before: u64, is_old: impl Fn(u64) -> bool) -> Result<u64, StoreFault> {
        let begin = self.kept_from()?;
        let (mut old, mut dated) = (Vec::new(), 0);
        'pages: while dated == 0 {
            let page = self.page(old.last().map_or(begin, |last: &Record| last.index.saturating_add(1)), PAGE)?;
            if page.is_empty() {
                break;
            }
            for (index, bytes) in page {
                let record = Record { index, ..decode(&bytes)? };
                match record.entry() {
                    _ if index >= before => break 'pages,
                    Some(entry) if !is_old(entry.time_ms) => break 'pages,
                    Some(_) => dated = old.len() + 1,
                    None => {}
                }
                old.push(record);
            }
        }
        old.truncate(dated);
        let Some(last) = old.last() else { return Ok(0) };
        let (mut batch, kept) = (Batch::default(), last.index.saturating_add(1));
        for record in &old {
            if let Some(request) = record.request_id() {
                batch.remove(Column::Audit, request_row(&request, record.index));
            }
            batch.remove(Column::Audit, numbered(RECORD, record.index));
        }
        for (from, to) in self.gaps()?.into_iter().filter(|(from, _)| *from < kept) {
            batch.remove(Column::Audit, numbered(GAP, from));
            Self::lack(&mut batch, kept, to);
        }
        batch.put(Column::Audit, REMOVED.to_vec(), encode(last));
        self.0.write(batch)?;
        Ok(kept.saturating_sub(begin))
    }

    pub(crate) fn checkpoint(&self) -> Result<Option<Note>, StoreFault> {
        let Some(bytes) = self.0.get(Column::Audit, CHECKPOINT)? else { return Ok(None) };
        Ok(Some(decode::<String>(&bytes)?.parse()?))
    }

    pub(crate) fn set_checkpoint(&self, note: &Note) -> Result<(), StoreFault> {
        let mut batch = Batch::default();
        batch.put(Column::Audit, CHECKPOINT.to_vec(), encode(&note.to_string()));
        self.0.write(batch)
    }

    pub(crate) fn signed(&self) -> Result<Option<(u64, Digest)>, StoreFault> {
        Ok(self.0.get(Column::Audit, SIGNED)?.map(|bytes| decode(&bytes)).transpose()?)
    }

    /// Whether a history with these roots continues the largest checkpoint that this node signed. Then the new one, by size and root, is
    /// remembered in its place, if it is larger.
    pub(crate) fn continue_signed(
        &self,
        new: (u64, Digest),
        root_of: impl Fn(u64) -> Result<Option<Digest>, StoreFault>,
    ) -> Result<bool, StoreFault> {
        if let Some((size, root)) = self.signed()? {
            if root_of(size)? != Some(root) {
                return Ok(false);
            }
            if size >= new.0 {
                return Ok(true);
            }
        }
        let mut batch = Batch::default();
        batch.put(Column::Audit, SIGNED.to_vec(), encode(&new));
        self.0.write(batch)?;
        Ok(true)
    }
}

/// Gaps that are looked at.
const GAPS: usize = 1_024;
/// Entries with one request that are looked at.
const REPEATS: usize = 64;
/// Records that are removed at once.
const PAGE: usize = 1_024;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;

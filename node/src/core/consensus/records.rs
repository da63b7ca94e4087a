//! Audit records in the store: the preimage of each leaf of the history.

use symbolon_protocol::audit::Record;
use symbolon_protocol::audit::note::Note;
use symbolon_protocol::entry::{Entry, Payload};
use symbolon_protocol::fresh::Placed;
use symbolon_protocol::id::{Digest, RequestId};
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::request::SignedRequest;
use symbolon_protocol::table::StoreFault;
use symbolon_protocol::wire::{decode, encode};

use crate::store::{Batch, Column, Store};

/// The key prefix of records, by log index.
pub(crate) const RECORD: u8 = b'r';
/// The key prefix of the index from a request id to the log indices of its entries.
pub(crate) const BY_REQUEST: u8 = b'q';
/// The key prefix of ranges of missing records: from the index in the key up to, but excluding, the one in the value.
const GAP: u8 = b'g';
/// The key of the last pruned record, whose leaf proves its age.
const REMOVED: &[u8] = b"k";
/// The key of the newest accepted checkpoint, as a signed note.
const CHECKPOINT: &[u8] = b"c";
/// The key of the size and root of the largest checkpoint that this node signed as a holder.
const SIGNED: &[u8] = b"s";

const MAX_GAPS: usize = 1_024;
const MAX_REPEATS: usize = 64;
const PRUNE_PAGE: usize = 1_024;

fn indexed_key(prefix: u8, index: u64) -> Vec<u8> {
    [&[prefix][..], &index.to_be_bytes()].concat()
}

pub(crate) fn request_row(request: &RequestId, index: u64) -> Vec<u8> {
    [&[BY_REQUEST][..], request.as_bytes(), &index.to_be_bytes()].concat()
}

/// The index at the end of a key.
pub(crate) fn number_of(key: &[u8]) -> Result<u64, StoreFault> {
    let number = key.split_last_chunk().map(|(_, number)| u64::from_be_bytes(*number));
    number.ok_or_else(|| StoreFault("the key of a record is damaged".to_owned()))
}

#[derive(Clone)]
pub(crate) struct Records<S>(S);

impl<S: Store> Records<S> {
    /// The records of a store that has been opened before.
    pub(crate) fn of(store: S) -> Self {
        Self(store)
    }

    /// Opens the records. Entries that were applied without keeping records become a gap.
    pub(crate) fn open(store: S, applied: Option<u64>) -> Result<Self, StoreFault> {
        let records = Self(store);
        if let Some(applied) = applied
            && records.0.last(Column::Audit, &[RECORD])?.is_none()
            && records.gaps()?.is_empty()
        {
            let mut batch = Batch::default();
            Self::add_gap(&mut batch, 0, applied.saturating_add(1));
            records.0.write(batch)?;
        }
        Ok(records)
    }

    pub(crate) fn add(batch: &mut Batch, record: &Record) {
        if let Some(request) = record.request_id() {
            batch.put(Column::Audit, request_row(&request, record.index), Vec::new());
        }
        batch.put(Column::Audit, indexed_key(RECORD, record.index), encode(record));
    }

    /// Marks the records in `from..to` as missing.
    pub(crate) fn add_gap(batch: &mut Batch, from: u64, to: u64) {
        if from < to {
            batch.put(Column::Audit, indexed_key(GAP, from), encode(&to));
        }
    }

    pub(crate) fn get(&self, index: u64) -> Result<Option<Record>, StoreFault> {
        self.0.read(Column::Audit, &indexed_key(RECORD, index))
    }

    /// Encoded records from an index on.
    pub(crate) fn page(&self, from: u64, limit: usize) -> Result<Vec<(u64, Vec<u8>)>, StoreFault> {
        let after = from.checked_sub(1).map(|before| indexed_key(RECORD, before)).unwrap_or_default();
        let page = self.0.scan(Column::Audit, &[RECORD], &after, limit)?;
        page.into_iter().map(|(key, value)| Ok((number_of(&key)?, value))).collect()
    }

    /// The indices of a request's first entries.
    pub(crate) fn indices_of(&self, request: &RequestId) -> Result<Vec<u64>, StoreFault> {
        let prefix = [&[BY_REQUEST][..], request.as_bytes()].concat();
        let rows = self.0.scan(Column::Audit, &prefix, b"", MAX_REPEATS)?;
        rows.into_iter().map(|(key, _)| number_of(&key)).collect()
    }

    /// The first entry that holds exactly this request, signatures included, and had this outcome.
    pub(crate) fn placed(&self, request: &SignedRequest, outcome: &Outcome) -> Result<Option<Placed>, StoreFault> {
        let outcome = outcome.without_words();
        for index in self.indices_of(&request.unverified_body()?.request_id)? {
            if let Some(record) = self.get(index)?.filter(|record| record.outcome == outcome)
                && let Some(Entry { time_ms, payload: Payload::Request(logged) }) = record.entry()
                && logged == *request
            {
                return Ok(Some(Placed { request: request.digest(), index, time_ms, writes: record.writes }));
            }
        }
        Ok(None)
    }

    /// The index of a request's last entry.
    pub(crate) fn index_of(&self, request: &RequestId) -> Result<Option<u64>, StoreFault> {
        let prefix = [&[BY_REQUEST][..], request.as_bytes()].concat();
        let last = self.0.last(Column::Audit, &prefix)?;
        last.map(|(key, _)| number_of(&key)).transpose()
    }

    pub(crate) fn gaps(&self) -> Result<Vec<(u64, u64)>, StoreFault> {
        let rows = self.0.scan(Column::Audit, &[GAP], b"", MAX_GAPS)?;
        rows.into_iter().map(|(key, value)| Ok((number_of(&key)?, decode(&value)?))).collect()
    }

    /// Stores fetched records in a gap. Whatever is still missing remains a gap.
    pub(crate) fn fill(&self, (from, to): (u64, u64), records: &[Record]) -> Result<(), StoreFault> {
        let mut batch = Batch::default();
        let mut next = from;
        batch.remove(Column::Audit, indexed_key(GAP, from));
        for record in records {
            Self::add_gap(&mut batch, next, record.index);
            Self::add(&mut batch, record);
            next = record.index.saturating_add(1);
        }
        Self::add_gap(&mut batch, next, to);
        self.0.write(batch)
    }

    pub(crate) fn last_removed(&self) -> Result<Option<Record>, StoreFault> {
        self.0.read(Column::Audit, REMOVED)
    }

    /// The first index that has not been pruned.
    pub(crate) fn kept_from(&self) -> Result<u64, StoreFault> {
        Ok(self.last_removed()?.map_or(0, |last| last.index.saturating_add(1)))
    }

    /// Prunes the oldest records below `before` while `is_old` holds for their time. Raft's own entries have no time,
    /// and are pruned with the next entry that has one.
    pub(crate) fn prune(&self, before: u64, is_old: impl Fn(u64) -> bool) -> Result<u64, StoreFault> {
        let begin = self.kept_from()?;
        let mut old = Vec::new();
        let mut dated = 0;
        'pages: while dated == 0 {
            let page = self.page(old.last().map_or(begin, |last: &Record| last.index.saturating_add(1)), PRUNE_PAGE)?;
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
        let mut batch = Batch::default();
        let kept = last.index.saturating_add(1);
        for record in &old {
            if let Some(request) = record.request_id() {
                batch.remove(Column::Audit, request_row(&request, record.index));
            }
            batch.remove(Column::Audit, indexed_key(RECORD, record.index));
        }
        for (from, to) in self.gaps()?.into_iter().filter(|(from, _)| *from < kept) {
            batch.remove(Column::Audit, indexed_key(GAP, from));
            Self::add_gap(&mut batch, kept, to);
        }
        batch.put(Column::Audit, REMOVED.to_vec(), encode(last));
        self.0.write(batch)?;
        Ok(kept.saturating_sub(begin))
    }

    pub(crate) fn checkpoint(&self) -> Result<Option<Note>, StoreFault> {
        Ok(self.0.read::<String>(Column::Audit, CHECKPOINT)?.map(|note| note.parse()).transpose()?)
    }

    pub(crate) fn set_checkpoint(&self, note: &Note) -> Result<(), StoreFault> {
        self.0.put(Column::Audit, CHECKPOINT, &note.to_string())
    }

    pub(crate) fn signed(&self) -> Result<Option<(u64, Digest)>, StoreFault> {
        self.0.read(Column::Audit, SIGNED)
    }

    /// Whether the history with these roots extends the largest checkpoint that this node signed. If so, `new` (size
    /// and root) replaces that checkpoint if it is larger.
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
        self.0.put(Column::Audit, SIGNED, &new)?;
        Ok(true)
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;

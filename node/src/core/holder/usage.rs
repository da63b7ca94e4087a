//! The usage log: a hash chain of this holder's decisions.

mod retention;

use std::collections::BTreeSet;
use std::sync::Mutex;

use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::{Digest, RequestId};
use symbolon_protocol::identity::tagged_hash;
use symbolon_protocol::limits::REQUEST_LIFETIME_MS;
use symbolon_protocol::release::ReplayWindow;
use symbolon_protocol::request::{AsCommand, Purpose, RequestBody};
use symbolon_protocol::table::StoreFault;
use symbolon_protocol::usage::{Decision, NO_RECORD, UsageRecord};
use symbolon_protocol::wire::{decode, encode};

pub(crate) use self::retention::Retention;
use crate::core::conditions::TRIM_ADVICE;
use crate::core::lock;
use crate::store::{Batch, Column, Store, paged};

pub(crate) const RECORD: u8 = b'u';
const BY_REQUEST: u8 = b'q';
/// The key prefix of records that were removed while their requests could still be replayed. They keep their index
/// rows, and only serve the replay check.
const RECENT: u8 = b'r';
/// Key of the size of all records, bytes (u64, big-endian).
pub(crate) const SIZE: &[u8] = b"t";
/// The key of the [`Removed`] summary of pruned records.
const REMOVED: &[u8] = b"k";
/// The number of records that are read at once.
const PAGE: usize = 256;
/// The number of granted requests that are read into the replay window at start-up.
const RESTORED_GRANTS: usize = 2_048;

/// How far the log key may fill the log beyond its limit, so that revocation lists and checkpoints can still be signed.
const LOG_KEY_RESERVE_BYTES: u64 = 64 << 20;

/// Number and hash of a record.
pub(crate) type End = (u64, Digest);

/// Number and encoding of a record.
pub(crate) type Row = (u64, Vec<u8>);

pub(crate) fn record_key(sequence: u64) -> Vec<u8> {
    numbered_key(RECORD, sequence)
}

fn numbered_key(prefix: u8, sequence: u64) -> Vec<u8> {
    [&[prefix][..], &sequence.to_be_bytes()].concat()
}

pub(crate) fn request_key(request: &RequestId, sequence: u64) -> Vec<u8> {
    [&[BY_REQUEST][..], request.as_bytes(), &sequence.to_be_bytes()].concat()
}

/// What remains of pruned records.
#[derive(Debug, Default)]
pub(crate) struct Removed {
    /// The last pruned record. The next record's hash link authenticates it, and with it its age.
    pub(crate) last: Option<UsageRecord>,
    /// The total size of the pruned records.
    pub(crate) bytes: u64,
}
symbolon_protocol::wire_struct!(Removed { last, bytes });

impl Removed {
    pub(crate) fn end(&self) -> End {
        self.last.as_ref().map_or((0, NO_RECORD), |last| (last.sequence, last.digest()))
    }
}

struct Tail {
    /// The last record, including those not yet written.
    added: End,
    bytes: u64,
    bytes_max: u64,
    /// Records and index rows not yet written.
    unwritten: [Batch; 2],
    /// Recorded refusals by expiry. Until then anyone who saw the request can repeat it.
    refused: BTreeSet<(u64, Digest)>,
}

/// The end and size of the part of the log that has been written to the store.
struct Stored {
    end: End,
    bytes: u64,
}

/// The usage log in a store.
pub struct UsageLog<S> {
    store: S,
    /// Held while the store is written, and taken before `tail`. Other threads go on adding records meanwhile.
    stored: Mutex<Stored>,
    tail: Mutex<Tail>,
}

impl<S: Store> UsageLog<S> {
    /// Opens the log, which may grow to `bytes_max`.
    pub fn open(store: S, bytes_max: u64) -> Result<Self, StoreFault> {
        let mut end = removed_in(&store)?.end();
        let mut bytes = 0;
        if let Some((_, value)) = store.last(Column::Usage, &[RECORD])? {
            let last: UsageRecord = decode(&value)?;
            end = (last.sequence, last.digest());
            let size = store.get(Column::Usage, SIZE)?.and_then(|bytes| bytes.try_into().ok()).map(u64::from_be_bytes);
            bytes = match size {
                Some(size) => size,
                // The row is missing; the next record restores it.
                None => size_of(&store)?,
            };
        }
        if bytes >= bytes_max {
            log_full(bytes_max);
        }
        let tail = Tail { added: end, bytes, bytes_max, unwritten: Default::default(), refused: BTreeSet::new() };
        index_recent(&store)?;
        Ok(Self { store, stored: Mutex::new(Stored { end, bytes }), tail: Mutex::new(tail) })
    }

    /// The size of the log and its limit, in bytes.
    pub(crate) fn fill(&self) -> (u64, u64) {
        let tail = lock(&self.tail);
        (tail.bytes, tail.bytes_max)
    }

    pub(crate) fn set_limit(&self, bytes_max: u64) {
        lock(&self.tail).bytes_max = bytes_max;
    }

    /// Number and hash of the last record in the store; zeros for an empty log.
    pub(crate) fn end(&self) -> End {
        lock(&self.stored).end
    }

    pub(crate) fn record(&self, sequence: u64) -> Result<Option<UsageRecord>, StoreFault> {
        Ok(self.store.get(Column::Usage, &record_key(sequence))?.map(|bytes| decode(&bytes)).transpose()?)
    }

    /// Returns the stored records with the numbers `first` to `last`, inclusive, without decoding them.
    pub(crate) fn encoded_records(&self, first: u64, last: u64) -> Result<Vec<Row>, StoreFault> {
        let limit = usize::try_from(last.saturating_sub(first)).unwrap_or(0).saturating_add(1);
        let rows = self.store.scan(Column::Usage, &[RECORD], &record_key(first.saturating_sub(1)), limit)?;
        let numbered =
            rows.into_iter().filter_map(|(key, bytes)| Some((u64::from_be_bytes(*key.last_chunk()?), bytes)));
        Ok(numbered.take_while(|(sequence, _)| *sequence <= last).collect())
    }

    /// Rebuilds the replay window from the newest records.
    pub(crate) fn replay_window(&self) -> Result<ReplayWindow, StoreFault> {
        let removed = self.removed()?.end().0;
        let last = self.end().0;
        let recent = self.store.scan(Column::Usage, &[RECENT], b"", 1)?;
        let oldest_recent = recent.first().and_then(|(key, _)| key.last_chunk().copied()).map(u64::from_be_bytes);
        let before_recent = oldest_recent.map_or(removed, |oldest| oldest.saturating_sub(1));
        let records = self.newest_first(RECORD, removed, last);
        ReplayWindow::restore(records.chain(self.newest_first(RECENT, before_recent, removed)), RESTORED_GRANTS)
    }

    /// The records under a prefix, from number `last` down to the one after `after`.
    fn newest_first(&self, prefix: u8, after: u64, last: u64) -> impl Iterator<Item = Result<UsageRecord, StoreFault>> {
        let pages = (0..last.saturating_sub(after).div_ceil(PAGE as u64)).rev();
        pages.flat_map(move |page| {
            match self.store.scan(Column::Usage, &[prefix], &numbered_key(prefix, after + page * PAGE as u64), PAGE) {
                Ok(rows) => rows.iter().rev().map(|(_, bytes)| Ok(decode(bytes)?)).collect(),
                Err(fault) => vec![Err(fault)],
            }
        })
    }

    /// Adds and writes a record. It is durable after the next sync.
    pub(crate) fn append(
        &self,
        body: &RequestBody<impl AsCommand>,
        decision: &Decision<'_>,
    ) -> Result<Result<(), Refusal>, StoreFault> {
        let added = self.add(body, decision);
        self.write().map(|()| added)
    }

    /// Writes the added records in one batch.
    pub(crate) fn write(&self) -> Result<(), StoreFault> {
        self.write_locked(&mut lock(&self.stored))
    }

    fn write_locked(&self, stored: &mut Stored) -> Result<(), StoreFault> {
        let (end, bytes, [mut batch, index]) = {
            let mut tail = lock(&self.tail);
            (tail.added, tail.bytes, std::mem::take(&mut tail.unwritten))
        };
        if stored.end == end {
            return Ok(());
        }
        if batch.0.len() as u64 != end.0 - stored.end.0 {
            return Err(StoreFault("records of the usage log were lost in a write that failed".to_owned()));
        }
        // Adjacent keys are the fastest to insert.
        batch.0.extend(index.0);
        batch.put(Column::Usage, SIZE.to_vec(), bytes.to_be_bytes().to_vec());
        self.store.write(batch)?;
        *stored = Stored { end, bytes };
        Ok(())
    }

    /// Adds a record in memory, or refuses if the log is full.
    pub(crate) fn add(&self, body: &RequestBody<impl AsCommand>, decision: &Decision<'_>) -> Result<(), Refusal> {
        let mut tail = lock(&self.tail);
        // Anyone can provoke refusals. They may fill only half of the log, so that they cannot stop signing.
        if let Some(refusal) = decision.refused
            && (tail.bytes >= tail.bytes_max / 2 || !tail.is_new(body, decision, refusal.code))
        {
            return Ok(());
        }
        let reserve = if body.purpose == Purpose::Checkpoint { LOG_KEY_RESERVE_BYTES } else { 0 };
        if tail.bytes >= tail.bytes_max.saturating_add(reserve) {
            let message = format!("the usage log of a holder is full: {TRIM_ADVICE}");
            return Err(Refusal::new(ErrorCode::StorageFailed, message));
        }
        let record = decision.record(tail.added);
        let bytes = encode(&record);
        tail.bytes += bytes.len() as u64;
        if (tail.bytes - bytes.len() as u64..tail.bytes).contains(&tail.bytes_max.saturating_sub(1)) {
            log_full(tail.bytes_max);
        }
        tail.added = (record.sequence, UsageRecord::digest_of(&bytes));
        let [records, index] = &mut tail.unwritten;
        records.put(Column::Usage, record_key(record.sequence), bytes);
        index.put(Column::Usage, request_key(&body.request_id, record.sequence), Vec::new());
        Ok(())
    }

    /// Removes a page of the oldest records, as far as `retention` allows, and returns their number.
    pub(crate) fn prune(&self, retention: &Retention, now_ms: u64) -> Result<usize, StoreFault> {
        let mut stored = lock(&self.stored);
        self.write_locked(&mut stored)?;
        let mut removed = removed_in(&self.store)?;
        let mut left = stored.bytes;
        let mut batch = Batch::default();
        let mut count = 0;
        for (key, bytes) in self.store.scan(Column::Usage, &[RECORD], &record_key(removed.end().0), PAGE)? {
            let record: UsageRecord = decode(&bytes)?;
            if !retention.allows(&record, left.saturating_sub(bytes.len() as u64)) {
                break;
            }
            if is_recent(&record, now_ms) {
                batch.put(Column::Usage, numbered_key(RECENT, record.sequence), bytes.clone());
            } else if let Some(row) = index_row(&record) {
                batch.remove(Column::Usage, row);
            }
            batch.remove(Column::Usage, key);
            left = left.saturating_sub(bytes.len() as u64);
            removed = Removed { bytes: removed.bytes + bytes.len() as u64, last: Some(record) };
            count += 1;
        }
        if count > 0 {
            batch.put(Column::Usage, SIZE.to_vec(), left.to_be_bytes().to_vec());
            batch.put(Column::Usage, REMOVED.to_vec(), encode(&removed));
            self.store.write(batch)?;
            lock(&self.tail).bytes -= stored.bytes - left;
            stored.bytes = left;
        }
        Ok(count)
    }

    /// Drops a page of the removed records that the replay window no longer needs, and returns their number.
    pub(crate) fn forget_recent(&self, now_ms: u64) -> Result<usize, StoreFault> {
        let mut batch = Batch::default();
        let mut count = 0;
        for (key, bytes) in self.store.scan(Column::Usage, &[RECENT], b"", PAGE)? {
            let record = decode(&bytes)?;
            if is_recent(&record, now_ms) {
                break;
            }
            [key].into_iter().chain(index_row(&record)).for_each(|key| batch.remove(Column::Usage, key));
            count += 1;
        }
        if count > 0 {
            self.store.write(batch)?;
        }
        Ok(count)
    }

    pub(crate) fn removed(&self) -> Result<Removed, StoreFault> {
        removed_in(&self.store)
    }

    /// The first records of a request that are still in the log, in order.
    pub(crate) fn explain(&self, request: &RequestId) -> Result<Vec<UsageRecord>, StoreFault> {
        self.find(request, 64, &[RECORD])
    }

    /// The first `limit` records with a request id, including those that were removed while their requests were valid.
    pub(crate) fn records_of(&self, request: &RequestId, limit: usize) -> Result<Vec<UsageRecord>, StoreFault> {
        // In the order in which pruning moves a record.
        self.find(request, limit, &[RECORD, RECENT])
    }

    fn find(&self, request: &RequestId, limit: usize, prefixes: &[u8]) -> Result<Vec<UsageRecord>, StoreFault> {
        let mut records = Vec::new();
        for (key, _) in self.store.scan(Column::Usage, &[&[BY_REQUEST][..], request.as_bytes()].concat(), b"", limit)? {
            let Some(sequence) = key.last_chunk().copied().map(u64::from_be_bytes) else { continue };
            let read = |prefix: &u8| self.store.read(Column::Usage, &numbered_key(*prefix, sequence)).transpose();
            records.extend(prefixes.iter().find_map(read).transpose()?);
        }
        Ok(records)
    }
}

fn index_row(record: &UsageRecord) -> Option<Vec<u8>> {
    record.command().map(|body| request_key(&body.request_id, record.sequence))
}

/// Adds the index rows of recently removed records, which earlier releases did not keep.
fn index_recent<S: Store>(store: &S) -> Result<(), StoreFault> {
    let mut batch = Batch::default();
    for row in paged(|after| store.scan(Column::Usage, &[RECENT], after, PAGE)) {
        let Some(index) = index_row(&decode(&row?.1)?) else { continue };
        if store.get(Column::Usage, &index)?.is_some() {
            break;
        }
        batch.put(Column::Usage, index, Vec::new());
    }
    if batch.0.is_empty() { Ok(()) } else { store.write(batch) }
}

/// Whether the request of a record may still be valid.
fn is_recent(record: &UsageRecord, now_ms: u64) -> bool {
    record.time_ms.saturating_add(REQUEST_LIFETIME_MS) > now_ms
}

fn log_full(bytes_max: u64) {
    tracing::error!(
        limit_mib = bytes_max >> 20,
        "the usage log is full, so this node has stopped signing: {TRIM_ADVICE}"
    );
}

pub(crate) fn removed_in<S: Store>(store: &S) -> Result<Removed, StoreFault> {
    Ok(store.get(Column::Usage, REMOVED)?.map(|bytes| decode(&bytes)).transpose()?.unwrap_or_default())
}

/// Verifies the hash chain of a stopped node's log, and returns the number of records.
pub fn check_chain<S: Store>(store: &S) -> Result<u64, StoreFault> {
    let (first, mut digest) = removed_in(store)?.end();
    let mut last = first;
    for row in paged(|after| store.scan(Column::Usage, &[RECORD], after, PAGE)) {
        let record: UsageRecord = decode(&row?.1)?;
        last = last.saturating_add(1);
        if record.sequence != last || record.previous != digest {
            return Err(StoreFault(format!("the usage log is broken at record {last}")));
        }
        digest = record.digest();
    }
    Ok(last - first)
}

impl Tail {
    /// Whether this is the first refusal of a request with this code.
    fn is_new(&mut self, body: &RequestBody<impl AsCommand>, decision: &Decision<'_>, code: ErrorCode) -> bool {
        while self.refused.first().is_some_and(|(expires_ms, _)| *expires_ms <= decision.now_ms) {
            self.refused.pop_first();
        }
        let refusal = encode(&(decision.request.body.clone(), code));
        self.refused.insert((body.expires_ms, tagged_hash("symbolon/refused/v1", &refusal)))
    }
}

fn size_of<S: Store>(store: &S) -> Result<u64, StoreFault> {
    paged(|after| store.scan(Column::Usage, &[RECORD], after, PAGE)).map(|row| Ok(row?.1.len() as u64)).sum()
}

#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
pub(in crate::core) mod tests;

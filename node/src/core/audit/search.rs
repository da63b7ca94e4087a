//! Searches this node's usage log, and checks its hash chain on the way.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::internal::search::{RecordPosition, Tenure, UsageFilter, UsageMatches, actor_at, tenures};
use symbolon_protocol::state::anchors::{AnchorRecord, anchor_of};
use symbolon_protocol::table::{StoreFault, Tables};
use symbolon_protocol::usage::UsageRecord;
use symbolon_protocol::wire::decode;

use crate::core::consensus::Consensus;
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::holder::Holder;
use crate::core::holder::recorder::UsageRecorder;
use crate::core::holder::usage::{End, Row, UsageLog};
use crate::core::types::Platform;
use crate::store::Store;

/// The log is read and indexed in blocks of this many records.
const BLOCK_RECORDS: u64 = 512;
/// The most blocks that are read for one answer.
const PAGE_BLOCKS: usize = 64;
const PAGE_BYTES: usize = 1 << 20;

/// The earliest and the latest time in each block that a search has read whole and found intact, by the number of the block.
///
/// A clock can be set back, so a binary search of the log could miss records. This index cannot, and it needs no storage.
type TimeIndex = BTreeMap<u64, (u64, u64)>;

pub(crate) struct UsageSearch<P: Platform> {
    cx: Arc<NodeContext<P>>,
    usage: Arc<UsageRecorder<P>>,
    /// Its lock also keeps searches to one thread.
    index: Arc<tokio::sync::Mutex<TimeIndex>>,
}

impl<P: Platform> UsageSearch<P> {
    pub(super) fn new(consensus: &Consensus<P>, holder: &Holder<P>) -> Arc<Self> {
        Arc::new(Self { cx: Arc::clone(&consensus.cx), usage: Arc::clone(&holder.usage), index: Arc::default() })
    }

    /// The matches in a stretch of the log that begins with record `from`, or with the oldest.
    pub(crate) async fn page(self: &Arc<Self>, from: u64, filter: UsageFilter) -> Result<UsageMatches, Refusal> {
        let mut index = Arc::clone(&self.index).lock_owned().await;
        let this = Arc::clone(self);
        let page = P::spawn_blocking(move || {
            let tables = this.cx.tables();
            let anchor = anchor_of(&tables, this.cx.me)?;
            Scan::new(this.usage.log(), &tables, &filter, &mut index).page(from, anchor)
        });
        page.await.map_err(|_| Refusal::new(ErrorCode::Unreachable, "the node is stopping"))?.or_stop(&self.cx)
    }
}

/// The work for one answer.
struct Scan<'a, S, T> {
    log: &'a UsageLog<S>,
    tables: &'a T,
    filter: &'a UsageFilter,
    index: &'a mut TimeIndex,
    tenures: BTreeMap<PublicKey, Vec<Tenure>>,
    found: UsageMatches,
    found_bytes: usize,
}

impl<'a, S: Store, T: Tables> Scan<'a, S, T> {
    fn new(log: &'a UsageLog<S>, tables: &'a T, filter: &'a UsageFilter, index: &'a mut TimeIndex) -> Self {
        Self { log, tables, filter, index, tenures: BTreeMap::new(), found: UsageMatches::default(), found_bytes: 0 }
    }

    fn page(mut self, from: u64, anchor: Option<AnchorRecord>) -> Result<UsageMatches, StoreFault> {
        self.found.next = from.max(1);
        self.skip_removed()?;
        *self.index = self.index.split_off(&(self.found.removed / BLOCK_RECORDS));
        self.found.newest = self.log.end().0;
        anchor.map_or(Ok(()), |anchor| self.check_anchor(&anchor))?;
        let mut blocks_read = 0;
        while self.found.next <= self.found.newest && blocks_read < PAGE_BLOCKS && self.found_bytes <= PAGE_BYTES {
            let block = (self.found.next - 1) / BLOCK_RECORDS;
            let last = (block + 1).saturating_mul(BLOCK_RECORDS).min(self.found.newest);
            if self.index.get(&block).is_some_and(|(earliest, latest)| !self.filter.overlaps(*earliest, *latest)) {
                self.found.next = last.saturating_add(1);
                continue;
            }
            let after = (block * BLOCK_RECORDS).max(self.found.removed);
            let rows = self.log.encoded_records(after, last)?;
            // Read after the rows, so that a trim in between is not taken for damage.
            let removed = self.skip_removed()?;
            if self.found.next > last {
                continue;
            }
            match check_chain(&rows, after, last, removed) {
                Ok(times) => self.index.extend(last.is_multiple_of(BLOCK_RECORDS).then_some((block, times))),
                Err(sequence) => self.found.broken_at = Some(sequence),
            }
            self.collect(&rows, last)?;
            blocks_read += 1;
        }
        Ok(self.found)
    }

    /// Moves past the records that are trimmed by now, and returns the last of them.
    fn skip_removed(&mut self) -> Result<End, StoreFault> {
        let removed = self.log.removed()?;
        if let Some(last) = &removed.last {
            self.found.removed = last.sequence;
            self.found.removed_ms = last.time_ms;
            self.found.next = self.found.next.max(last.sequence.saturating_add(1));
        }
        Ok(removed.end())
    }

    /// A chain that was cut short, or rewritten to its end, is intact in itself.
    fn check_anchor(&mut self, anchor: &AnchorRecord) -> Result<(), StoreFault> {
        let rows = self.log.encoded_records(anchor.sequence, anchor.sequence)?;
        let is_there = rows.iter().any(|(_, encoded)| UsageRecord::digest_of(encoded) == anchor.digest);
        if !is_there && anchor.sequence > self.log.removed()?.end().0 {
            self.found.broken_at = Some(anchor.sequence);
        }
        Ok(())
    }

    /// Takes the matches among the rows of a block that ends with record `last`, until the answer is full.
    fn collect(&mut self, rows: &[Row], last: u64) -> Result<(), StoreFault> {
        let from = self.found.next;
        for (sequence, encoded) in rows.iter().filter(|(sequence, _)| *sequence >= from) {
            if self.found_bytes > PAGE_BYTES {
                self.found.next = *sequence;
                return Ok(());
            }
            if !RecordPosition::of(encoded).is_some_and(|at| self.filter.overlaps(at.time_ms, at.time_ms)) {
                continue;
            }
            match decode(encoded) {
                Ok(record) if self.takes(&record)? => {
                    self.found.records.push(record);
                    self.found_bytes += encoded.len();
                }
                Ok(_) => {}
                Err(_) => self.found.broken_at = Some(*sequence),
            }
        }
        self.found.next = last.saturating_add(1);
        Ok(())
    }

    /// Leaves out only what surely does not match: the client can name actors that the tables have forgotten.
    fn takes(&mut self, record: &UsageRecord) -> Result<bool, StoreFault> {
        let Some(body) = record.command().filter(|body| self.filter.takes_request(body)) else { return Ok(false) };
        if !self.filter.names_actor() {
            return Ok(true);
        }
        let known = match self.tenures.entry(body.client) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(unknown) => unknown.insert(tenures(self.tables, &body.client)?),
        };
        Ok(actor_at(known, record.time_ms).is_none_or(|actor| self.filter.takes_actor(actor)))
    }
}

/// Checks that `rows` continue each other from record `after` to record `last`. `removed` stands in for the records that are
/// gone. Returns the earliest and the latest time after `after`, or else the number of the first record that does not fit.
fn check_chain(rows: &[Row], after: u64, last: u64, removed: End) -> Result<(u64, u64), u64> {
    let first = rows.first().filter(|(sequence, _)| *sequence == after && after > removed.0);
    let (mut sequence, mut digest) = first.map_or(removed, |(_, encoded)| (after, UsageRecord::digest_of(encoded)));
    let mut times = (u64::MAX, 0);
    for (number, encoded) in rows.iter().filter(|(number, _)| *number > after.max(removed.0)) {
        sequence += 1;
        let position = RecordPosition::of(encoded).filter(|at| at.sequence == *number);
        let at = position.filter(|at| (at.sequence, at.previous) == (sequence, digest)).ok_or(*number)?;
        digest = UsageRecord::digest_of(encoded);
        times = (times.0.min(at.time_ms), times.1.max(at.time_ms));
    }
    if sequence == last { Ok(times) } else { Err(last) }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use symbolon_protocol::usage::Decision;
    use symbolon_protocol::wire::encode;

    use super::*;
    use crate::core::holder::usage::tests::request;
    use crate::core::holder::usage::{Retention, record_key};
    use crate::core::testing::{MemoryStore, node};
    use crate::store::{Batch, Column};

    const RECORDS: u64 = 4 * BLOCK_RECORDS + 10;
    /// The record that was written while the clock was set back to 5.
    const SET_BACK: u64 = 3 * BLOCK_RECORDS + 7;

    /// A log in which the time of a record is its number.
    fn log(store: &MemoryStore) -> UsageLog<MemoryStore> {
        let log = UsageLog::open(store.clone(), u64::MAX).unwrap();
        let (body, signed) = request(1);
        for number in 1..=RECORDS {
            let now_ms = if number == SET_BACK { 5 } else { number };
            let decision = Decision { now_ms, request: &signed, coordinator: node(1), refused: None, used: None };
            log.add(&body, &decision).unwrap();
        }
        log.write().unwrap();
        log
    }

    fn search(log: &UsageLog<MemoryStore>, index: &mut TimeIndex, anchor: Option<AnchorRecord>) -> UsageMatches {
        let filter = UsageFilter { since_ms: 4, until_ms: 7, ..UsageFilter::default() };
        Scan::new(log, &BTreeMap::new(), &filter, index).page(0, anchor).unwrap()
    }

    fn numbers(found: &UsageMatches) -> Vec<u64> {
        found.records.iter().map(|record| record.sequence).collect()
    }

    #[test]
    fn the_index_skips_blocks_but_not_a_record_from_a_clock_that_was_set_back() {
        let store = MemoryStore::default();
        let log = log(&store);
        let mut index = TimeIndex::new();
        let first = search(&log, &mut index, None);
        assert_eq!((numbers(&first), first.next, first.broken_at), (vec![4, 5, 6, SET_BACK], RECORDS + 1, None));
        let mut batch = Batch::default();
        batch.remove(Column::Usage, record_key(BLOCK_RECORDS + 100));
        store.write(batch).unwrap();
        assert_eq!(search(&log, &mut index, None), first, "the second block is not read again");
    }

    #[test]
    fn a_trimmed_log_is_searched_from_its_oldest_record() {
        for archived in [4, BLOCK_RECORDS - 1, BLOCK_RECORDS, BLOCK_RECORDS + 1, RECORDS] {
            let log = log(&MemoryStore::default());
            while log.prune(&Retention { archived, ..Retention::default() }, u64::MAX).unwrap() > 0 {}
            let found = search(&log, &mut TimeIndex::new(), None);
            let left = Vec::from_iter([5, 6, SET_BACK].into_iter().filter(|number| *number > archived));
            assert_eq!((numbers(&found), found.removed_ms, found.broken_at), (left, archived, None));
        }
    }

    #[test]
    fn a_record_that_was_changed_or_removed_is_reported_by_every_search() {
        for number in [1, 5, BLOCK_RECORDS, BLOCK_RECORDS + 1, RECORDS - 1] {
            for is_removed in [false, true] {
                let store = MemoryStore::default();
                let log = log(&store);
                let changed = UsageRecord { time_ms: 99, ..log.record(number).unwrap().unwrap() };
                let mut batch = Batch::default();
                match is_removed {
                    true => batch.remove(Column::Usage, record_key(number)),
                    false => batch.put(Column::Usage, record_key(number), encode(&changed)),
                }
                store.write(batch).unwrap();
                let mut index = TimeIndex::new();
                assert_eq!([(); 2].map(|()| search(&log, &mut index, None).broken_at), [Some(number + 1); 2]);
            }
        }
    }

    #[test]
    fn a_log_that_contradicts_its_anchor_is_broken() {
        let log = log(&MemoryStore::default());
        let (_, digest) = log.end();
        let broken_at = |sequence| {
            search(&log, &mut TimeIndex::new(), Some(AnchorRecord { sequence, digest, time_ms: 0 })).broken_at
        };
        assert_eq!([RECORDS, 9, RECORDS + 1].map(broken_at), [None, Some(9), Some(RECORDS + 1)]);
    }
}

use std::time::Instant;

use symbolon_protocol::entry::{Entry, LogEntry, Payload};
use symbolon_protocol::history::{Leaf, append, consistency, includes, path, root_of};
use symbolon_protocol::id::Digest;
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::table::Overlay;

use super::*;
use crate::core::testing::MemoryStore;
use crate::store::AnyTables;
use crate::store::rocks::RocksStore;

fn record(index: u64) -> Record {
    let tick = encode(&Entry { time_ms: index, payload: Payload::Tick });
    Record::new(index, LogEntry::Normal(&tick), &Outcome::Noted, Digest::from_bytes([1; 32]))
}

fn records(indices: impl IntoIterator<Item = u64>) -> Vec<Record> {
    indices.into_iter().map(record).collect()
}

#[test]
fn filling_shrinks_a_gap() {
    let kept = Records::open(MemoryStore::default(), Some(9)).unwrap();
    assert_eq!(kept.gaps().unwrap(), [(0, 10)], "entries applied without records form one gap");
    kept.fill((0, 10), &records([0, 1, 5])).unwrap();
    assert_eq!(kept.gaps().unwrap(), [(2, 5), (6, 10)]);
    kept.fill((2, 5), &records(2..5)).unwrap();
    kept.fill((6, 10), &records(6..10)).unwrap();
    assert_eq!(kept.gaps().unwrap(), []);
    assert_eq!(kept.get(7).unwrap(), Some(record(7)));
    assert_eq!(kept.page(8, 10).unwrap().iter().map(|(index, _)| *index).collect::<Vec<_>>(), [8, 9]);
}

#[test]
fn old_records_are_pruned_from_the_front() {
    let kept = Records::open(MemoryStore::default(), Some(9)).unwrap();
    kept.fill((0, 10), &records(3..10)).unwrap();
    assert_eq!(kept.prune(6, |_| true).unwrap(), 6);
    assert_eq!((kept.kept_from().unwrap(), kept.gaps().unwrap()), (6, vec![]));
    assert_eq!((kept.get(5).unwrap(), kept.get(6).unwrap()), (None, Some(record(6))));
    assert_eq!(kept.prune(6, |_| true).unwrap(), 0, "those since the last snapshot stay");
}

#[test]
fn a_holder_signs_only_extensions_of_what_it_signed() {
    let kept = Records::of(MemoryStore::default());
    let history = |first: u8| move |size: u64| Ok(Some(Digest::from_bytes([first + u8::try_from(size).unwrap(); 32])));
    let sign = |size: u64, first: u8| {
        let root = history(first)(size).unwrap().unwrap();
        kept.continue_signed((size, root), history(first)).unwrap()
    };
    assert!(sign(3, 0) && sign(8, 0));
    assert!(sign(5, 0), "a smaller one of the same history");
    assert_eq!(kept.signed().unwrap().map(|(size, _)| size), Some(8));
    assert!(!sign(9, 100) && !sign(2, 100), "the tables were exchanged");
    assert_eq!(kept.continue_signed((9, Digest::from_bytes([9; 32])), |_| Ok(None)), Ok(false), "they are too short");
    assert!(sign(9, 0));
}

/// `cargo test --release -p symbolon-node --lib a_proof_in_a_log_of_a_million -- --ignored --nocapture`
#[test]
#[ignore = "a measurement: it writes a log of a million records to the disk first"]
#[expect(clippy::print_stdout, reason = "what it is for")]
fn a_proof_in_a_log_of_a_million() {
    const SIZE: u64 = 1_000_000;
    const PROOFS: u32 = 1_000;
    let directory = tempfile::tempdir().unwrap();
    let store = RocksStore::open(directory.path()).unwrap();
    let tables = AnyTables::of(&store);
    let mut index = 0;
    while index < SIZE {
        let mut overlay = Overlay::new(&tables);
        let mut batch = Batch::default();
        for index in index..index + 10_000 {
            let record = record(index);
            append(&mut overlay, &record.leaf()).unwrap();
            overlay.seal_entry();
            Records::<RocksStore>::add(&mut batch, &record);
        }
        index += 10_000;
        batch.state(overlay.into_writes());
        store.write(batch).unwrap();
    }
    let kept = Records::of(store);
    let root = root_of(&tables, SIZE).unwrap().unwrap();
    let mut longest = std::time::Duration::ZERO;
    let begun = Instant::now();
    for number in 0..PROOFS {
        // Spread the queries over the log.
        let index = (u64::from(number) * 7_919_777) % SIZE;
        let one = Instant::now();
        let record = kept.get(index).unwrap().unwrap();
        let path = path(&tables, index, SIZE).unwrap().unwrap();
        longest = longest.max(one.elapsed());
        assert!(includes(&Leaf::hash(&record.leaf()), index, SIZE, &path, &root));
    }
    let mean = begun.elapsed().as_secs_f64() * 1e3 / f64::from(PROOFS);
    let one = Instant::now();
    let proof = consistency(&tables, SIZE / 3, SIZE).unwrap().unwrap();
    let consistent = one.elapsed().as_secs_f64() * 1e3;
    println!(
        "a log of {SIZE} records: a proof with its record takes {mean:.3} ms, {:.3} ms at most; a proof of consistency \
         ({} hashes) {consistent:.3} ms",
        longest.as_secs_f64() * 1e3,
        proof.len()
    );
}

#[test]
fn undated_entries_are_pruned_with_the_next_dated_one() {
    let kept = Records::of(MemoryStore::default());
    let dated = 2 * PRUNE_PAGE as u64;
    let blank = |index| Record::new(index, LogEntry::Blank, &Outcome::Noted, Digest::from_bytes([1; 32]));
    let all: Vec<_> = (0..dated).map(blank).chain([record(dated), blank(dated + 1)]).collect();
    kept.fill((0, dated + 2), &all).unwrap();
    assert_eq!([false, true, true].map(|is_old| kept.prune(u64::MAX, |_| is_old).unwrap()), [0, dated + 1, 0]);
}

//! What proofs from a history of a million entries cost: `cargo bench --workspace --bench history`. The tables are in memory.
#![expect(clippy::unwrap_used, reason = "a benchmark")]

use std::collections::BTreeMap;

use criterion::Criterion;
use symbolon_protocol::history::{self, Leaf};
use symbolon_protocol::id::Digest;
use symbolon_protocol::table::{Overlay, write_to};

const BATCHES: u64 = 100;
/// Entries whose writes go into the tables together.
const BATCH: u64 = 10_000;
const ENTRIES: u64 = BATCHES * BATCH;
/// The entry that is proved, and the size of the tree that is continued: odd, and so with long proofs.
const EARLIER: u64 = 333_333;

type Tables = BTreeMap<Vec<u8>, Vec<u8>>;

fn leaf(index: u64) -> Leaf {
    let digest = Digest::from_bytes([7; 32]);
    Leaf { index, entry: digest, outcome: digest, writes: digest }
}

fn grow() -> Tables {
    let mut tables = Tables::new();
    for batch in 0..BATCHES {
        let mut overlay = Overlay::new(&tables);
        for index in batch * BATCH..(batch + 1) * BATCH {
            history::append(&mut overlay, &leaf(index)).unwrap();
        }
        let writes = overlay.into_writes();
        write_to(&mut tables, writes);
    }
    tables
}

fn main() {
    let tables = grow();
    let root = |size| history::root_of(&tables, size).unwrap().unwrap();
    let old = root(EARLIER);
    let new = root(ENTRIES);
    let path = history::path(&tables, EARLIER, ENTRIES).unwrap().unwrap();
    let proof = history::consistency(&tables, EARLIER, ENTRIES).unwrap().unwrap();
    Criterion::default()
        .configure_from_args()
        .bench_function("append", |b| b.iter(|| history::append(&mut Overlay::new(&tables), &leaf(ENTRIES)).unwrap()))
        .bench_function("prove inclusion", |b| b.iter(|| history::path(&tables, EARLIER, ENTRIES).unwrap()))
        .bench_function("verify inclusion", |b| {
            b.iter(|| assert!(history::includes(&leaf(EARLIER).hash(), EARLIER, ENTRIES, &path, &new)));
        })
        .bench_function("prove consistency", |b| b.iter(|| history::consistency(&tables, EARLIER, ENTRIES).unwrap()))
        .bench_function("verify consistency", |b| {
            b.iter(|| assert!(history::is_continued((EARLIER, &old), (ENTRIES, &new), &proof)));
        })
        .final_summary();
}

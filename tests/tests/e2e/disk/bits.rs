//! Bits that a disk changed by itself.

use std::fs;
use std::path::{Path, PathBuf};

use symbolon_tests::hurt::{LogRecord, check_store, copy, files, flip_bit, log_records};
use symbolon_tests::{Random, assert_signs, say};

use super::cluster;
use super::file::{newest_log, synced};

/// Flipped bits in each kind of file.
const FLIPS: usize = 12;

/// Whatever is flipped: it is noticed, or what is read is the same as before.
#[test]
fn a_flipped_bit_is_noticed_or_changes_nothing() {
    let (mut cluster, _, three) = cluster();
    for _ in 0..2 {
        assert_signs(cluster.cli(), "three", &three, b"something for the usage log");
        cluster.restart(3);
    }
    assert_signs(cluster.cli(), "three", &three, b"something for the write-ahead log");
    cluster.kill(3);
    let hurt = cluster.scratch("hurt");
    copy(&cluster.node_directory(3), &hurt);
    let well = check_store(&hurt).exits(0).text();
    let mut random = Random::from_environment("flipped bits");

    // What stands behind the last write that is known to be durable was never acknowledged and may be lost without a word.
    let log = newest_log(&hurt);
    let durable = synced(&hurt);
    let records: Vec<LogRecord> =
        log_records(&log).into_iter().filter(|record| record.last_write() <= durable).collect();
    let end = records.last().unwrap().end;

    let store = hurt.join("store");
    let whole = |path: &PathBuf| (path.clone(), fs::metadata(path).unwrap().len());
    let of_store = |begin, end| files(&store, begin, end).iter().map(whole).collect::<Vec<_>>();
    let kinds = [
        ("table", of_store("", ".sst"), true),
        ("log", vec![(log.clone(), end)], true),
        ("manifest", of_store("MANIFEST-", ""), true),
        // The other copy of a slot repairs it; the mark is only a second opinion.
        ("slots", vec![whole(&hurt.join("slots"))], false),
        ("mark", vec![whole(&hurt.join("store.synced"))], false),
    ];
    for (kind, paths, is_noticed) in &kinds {
        assert!(!paths.is_empty(), "no {kind}");
        let mut noticed = 0;
        for _ in 0..FLIPS {
            let (path, length) = &paths[usize::try_from(random.below(paths.len() as u64)).unwrap()];
            noticed += usize::from(flipped(&hurt, &well, path, random.below(length * 8)));
        }
        say(&format!("flipped bits: {kind}: {noticed} of {FLIPS} noticed"));
        assert_eq!(noticed > 0, *is_noticed, "{kind}: {noticed} of {FLIPS} noticed");
    }

    // A length that reaches beyond the end looks like a record that was being written, after which nothing comes.
    for record in records.iter().rev().take(FLIPS) {
        let noticed = flipped(&hurt, &well, &log, (record.begin + 5) * 8 + 6);
        assert!(noticed, "the length of the record at {}: not noticed", record.begin);
    }
}

/// Flips a bit for a moment. Whether that is noticed; if not, the same must be read.
#[track_caller]
fn flipped(directory: &Path, well: &str, path: &Path, bit: u64) -> bool {
    let before = fs::read(path).unwrap();
    flip_bit(path, bit);
    let output = check_store(directory);
    let what = format!("bit {bit} of {}", path.display());
    match output.code {
        0 => assert_eq!(output.text(), well, "{what}: not noticed, and something else is read"),
        _ => assert!(output.stderr.len() > 40, "{what}: refused without a word\n{output}"),
    }
    fs::write(path, before).unwrap();
    output.code != 0
}

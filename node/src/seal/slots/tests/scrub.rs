//! Scrubbing writes again what memory has, and never what was erased.

use std::sync::Mutex;

use super::*;

/// As the slot writer does it. Returns the number of damaged copies.
fn scrub(slots: &Mutex<SlotFile>) -> Result<usize, SealError> {
    let mut damaged = 0;
    for part in 0.. {
        let Some(found) = SlotFile::scrub(slots, part)? else { break };
        slots.lock().unwrap().flush()?;
        damaged += found;
    }
    Ok(damaged)
}

#[test]
fn both_copies_of_everything_are_written_again_from_memory() {
    let harms: [fn(&Bench); 4] = [
        |bench| Side::BOTH.into_iter().for_each(|side| bench.damage(side, 1)),
        |bench| bench.put(0, &[0x5a; 4 * PAGE_LEN]),
        |bench| fs::write(&bench.path, b"").unwrap(),
        |bench| fs::remove_file(&bench.path).unwrap(),
    ];
    for harm in harms {
        let bench = Bench::with_records(3);
        let mut slots = bench.open().unwrap();
        slots.set_sequence(7).unwrap();
        let key = key_bytes(&slots, record(1));
        let slots = Mutex::new(slots);
        assert_eq!(scrub(&slots).unwrap(), 0);
        harm(&bench);
        assert!(scrub(&slots).unwrap() > 0);
        assert_eq!(scrub(&slots).unwrap(), 0);
        drop(slots);
        let opened = bench.open().unwrap();
        assert_eq!((opened.repaired_at_open(), opened.sequence(), key_bytes(&opened, record(1))), (0, 7, key));
    }
}

#[test]
fn an_erasure_wins_over_a_repair_and_over_an_older_file() {
    let bench = Bench::with_records(2);
    let before = bench.bytes();
    let slots = Mutex::new(bench.open().unwrap());
    bench.damage(Side::A, 0);
    assert_eq!(SlotFile::scrub(&slots, 1).unwrap(), Some(1));
    slots.lock().unwrap().erase(record(0)).unwrap();
    assert_eq!(scrub(&slots).unwrap(), 0);

    bench.put(0, &before);
    assert_eq!(scrub(&slots).unwrap(), 2);
    drop(slots);
    assert_eq!(Vec::from_iter(bench.open().unwrap().records()), [record(1)]);
}

#[test]
fn a_removed_file_is_overwritten_and_a_moved_one_is_not_copied() {
    let bench = Bench::with_records(1);
    let slots = Mutex::new(bench.open().unwrap());
    let elsewhere = bench.directory.path().join("moved");
    fs::rename(&bench.path, &elsewhere).unwrap();
    assert!(matches!(scrub(&slots), Err(SealError::SlotFileMoved { .. })) && !bench.path.exists());

    let removed = File::open(&elsewhere).unwrap();
    fs::remove_file(&elsewhere).unwrap();
    assert_eq!(scrub(&slots).unwrap(), 1);
    assert!(read_padded(&removed, 0, bench.bytes().len()).unwrap().iter().all(|byte| *byte == 0));
}

#[test]
fn inspecting_counts_damage_and_changes_nothing() {
    let bench = Bench::with_records(2);
    bench.damage(Side::B, 0);
    bench.put(0, &[0x5a; 2 * PAGE_LEN]);
    let before = bench.bytes();
    assert_eq!(SlotFile::inspect(&bench.path, &bench.seal, CLUSTER, NODE).unwrap().damaged_at_open(), 3);
    assert_eq!(bench.bytes(), before);
    assert_eq!([(); 2].map(|()| bench.open().unwrap().damaged_at_open()), [3, 0]);
}

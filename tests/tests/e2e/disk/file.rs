//! Files that are cut, changed, exchanged or gone.

use std::fs;
use std::path::{Path, PathBuf};

use symbolon_tests::hurt::{check_store, copy, cut, files, flip_bit, log_records};
use symbolon_tests::{Cluster, PATIENCE, Random, assert_signs, eventually, wait_until};

use super::{assert_others_sign, cluster, doctor};

/// Records that are cut off one after the other, from the end on: all of them in a log as short as here.
const RECORDS: usize = 250;

const LOST: &str = "lost its latest writes";

/// The newest write-ahead log of a node.
pub(super) fn newest_log(directory: &Path) -> PathBuf {
    files(&directory.join("store"), "", ".log").pop().unwrap()
}

/// The last write that the node knows to be durable.
pub(super) fn synced(directory: &Path) -> u64 {
    let mark = fs::read(directory.join("store.synced")).unwrap();
    u64::from_be_bytes(*mark.first_chunk().unwrap())
}

#[track_caller]
fn assert_refused(cluster: &mut Cluster, said: &str) {
    let before = cluster.log(3).matches(said).count();
    cluster.start_node(3);
    let ended = eventually("the node to refuse its store", PATIENCE, || cluster.ended(3));
    assert!(ended.code() == Some(1), "{ended}");
    assert!(cluster.log(3).matches(said).count() > before, "it does not say `{said}`");
}

#[test]
fn a_log_that_ends_too_early_is_noticed() {
    let (mut cluster, two, three) = cluster();
    // A second start: what was written before lies in tables, and the log is new.
    cluster.restart(3);
    let mut last = String::new();
    for _ in 0..8 {
        let answer = assert_signs(cluster.cli(), "three", &three, b"with a record on every holder");
        last = answer["request_id"].as_str().unwrap().to_owned();
    }
    cluster.kill(3);

    let directory = cluster.node_directory(3);
    let hurt = cluster.scratch("hurt");
    copy(&directory, &hurt);
    let log = newest_log(&hurt);
    let whole = fs::read(&log).unwrap();
    let records = log_records(&log);
    let synced = synced(&hurt);
    // The record of the share that left last is among what counts as synced, or the cuts below mean nothing.
    let id = hex::decode(&last).unwrap();
    let share = records.iter().rfind(|record| record.bytes.windows(id.len()).any(|part| part == id)).unwrap();
    assert!(share.last_write() <= synced, "a share left, and its record is not known to be durable");
    check_store(&hurt).exits(0);

    let mut random = Random::from_environment("cut logs");
    // In the middle of each, and where it begins.
    let last = records.iter().rev().take(RECORDS);
    let ends = last.flat_map(|record| [record.begin + 1 + random.below(record.end - record.begin - 1), record.begin]);
    let mut refused = 0;
    let mut opened = 0;
    for end in ends {
        cut(&log, end);
        let left = records.iter().rfind(|record| record.end <= end).map_or(0, |record| record.last_write());
        let output = check_store(&hurt);
        if left >= synced {
            assert_eq!(output.code, 0, "cut at {end}, which loses nothing that was synced: {output}");
            opened += 1;
        } else {
            assert_eq!(output.code, 1, "cut at {end}, write {left} of {synced} left, and nobody notices: {output}");
            assert!(output.stderr.contains(LOST) && output.stderr.contains("symbolon member replace"), "{output}");
            refused += 1;
        }
    }
    symbolon_tests::say(&format!("cut logs: {refused} refused, {opened} opened"));
    assert!(refused > 0, "{refused} refused, {opened} opened");

    // A record that was being written when the lights went out was never acknowledged.
    let mut torn = whole.clone();
    torn.extend_from_slice(&whole[..32.min(whole.len())]);
    fs::write(&log, &torn).unwrap();
    check_store(&hurt).exits(0);

    // The node itself, as often as it is tried, and the others without it.
    let log = newest_log(&directory);
    cut(&log, share.begin);
    for _ in 0..2 {
        assert_refused(&mut cluster, LOST);
    }
    assert_others_sign(&cluster, &two);
}

#[test]
fn a_log_that_ends_in_a_torn_record_opens() {
    let (mut cluster, _, three) = cluster();
    cluster.kill(3);
    let log = newest_log(&cluster.node_directory(3));
    let whole = fs::read(&log).unwrap();
    fs::write(&log, [whole.as_slice(), &whole[..40]].concat()).unwrap();
    cluster.rejoin(3);
    wait_until("all three to sign", PATIENCE, || cluster.cli().sign("three", b"x").code == 0);
    assert_signs(cluster.cli(), "three", &three, b"nothing was lost");
}

/// What a disk changed by itself is refused, with what to do about it.
#[test]
fn a_log_that_is_hurt_in_its_middle_is_refused() {
    let (mut cluster, two, _) = cluster();
    cluster.kill(3);
    let log = newest_log(&cluster.node_directory(3));
    let records = log_records(&log);
    flip_bit(&log, (records[records.len() / 2].begin + 20) * 8);
    assert_refused(&mut cluster, "Corruption");
    assert!(cluster.log(3).contains("symbolon member replace"), "it does not say what to do");
    assert_others_sign(&cluster, &two);
}

#[test]
fn a_slot_file_that_is_not_the_one_is_refused_or_healed() {
    let (mut cluster, two, three) = cluster();
    let directory = cluster.node_directory(3);
    let slots = directory.join("slots");
    let yesterday = cluster.scratch("yesterday");
    let today = cluster.scratch("today");
    cluster.stop(3);
    fs::copy(&slots, &yesterday).unwrap();
    cluster.rejoin(3);
    cluster.cli().ok(&["key", "create", "later", "--threshold", "3"]);
    let mended = cluster.cli().create_key("mended", &["--threshold", "2"]);
    cluster.stop(3);
    fs::copy(&slots, &today).unwrap();

    let length = fs::metadata(&slots).unwrap().len();
    for short in [0, 100, 4096, 8192, 12_288, 16_384, 16_384 + 1000, length / 2, length - 1] {
        fs::copy(&today, &slots).unwrap();
        cut(&slots, short);
        let output = check_store(&directory);
        // The last byte is of a free slot that the other copy repairs.
        assert_eq!(output.code, i32::from(short != length - 1), "cut to {short} of {length} bytes: {output}");
        assert!(output.code == 0 || output.stderr.contains("slots"), "{output}");
    }
    fs::copy(cluster.node_directory(2).join("slots"), &slots).unwrap();
    assert!(check_store(&directory).exits(1).stderr.contains("slots"), "a slot file of another node");
    fs::remove_file(&slots).unwrap();
    assert!(check_store(&directory).exits(1).stderr.contains("slots"), "no slot file");
    assert_refused(&mut cluster, "slots");
    assert_others_sign(&cluster, &two);

    // Yesterday's knows nothing of shares that came later: named before the start, and found by `doctor` after it.
    fs::copy(&yesterday, &slots).unwrap();
    let output = check_store(&directory).exits(1);
    assert!(output.stderr.contains("2 of 4 shares cannot be opened"), "{output}");
    cluster.rejoin(3);
    wait_until("the two old keys to sign", PATIENCE, || cluster.cli().sign("three", b"x").code == 0);
    assert_signs(cluster.cli(), "three", &three, b"with a slot that yesterday's file has");
    assert!(cluster.cli().sign("later", b"x").code == 4, "a share without its slot signed");
    let shares = doctor(&cluster, 3, "shares").unwrap();
    assert!(shares["level"] == "failure" && shares["detail"].as_str().unwrap().contains("later"), "{shares}");

    // Where the two others are enough, they give it a new share, and that one signs.
    wait_until("the lost share to be replaced", PATIENCE, || {
        let shares = cluster.cli().json(&["key", "show", "mended"])["versions"][0]["shares"].clone();
        shares["epoch"].as_u64() > Some(1) && shares["stale"].as_array().unwrap().is_empty()
    });
    cluster.kill(1);
    wait_until("the healed node to sign", PATIENCE, || cluster.cli_at(3).sign("mended", b"x").code == 0);
    let answer = assert_signs(&cluster.cli_at(3), "mended", &mended, b"with the new share");
    assert!(answer["holders"].to_string().contains("node3"), "{answer}");
}

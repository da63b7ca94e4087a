//! Writes that a power cut tore, and `symbolond repair`.

use std::fs;

use symbolon_tests::hurt::{check_store, files, log_records};
use symbolon_tests::{PATIENCE, assert_signs, wait_until};

use super::cluster;
use super::file::newest_log;
use crate::startup::symbolond;

#[test]
fn a_torn_write_is_repaired_and_damage_to_acknowledged_writes_is_not() {
    let (mut cluster, _, three) = cluster();
    cluster.stop(3);
    let directory = cluster.node_directory(3);
    let config = cluster.config(3);
    let log = newest_log(&directory);
    let whole = fs::read(&log).unwrap();
    let records = log_records(&log);
    let kept = || files(&directory, "store.torn-", "");

    let mut damaged = whole.clone();
    damaged[records[records.len() / 2].end as usize - 1] ^= 1;
    fs::write(&log, &damaged).unwrap();
    for name in ["run", "repair"] {
        let refused = symbolond(&config, name).exits(1).says("acknowledged writes would be lost");
        assert!(!refused.stderr.contains("symbolond repair"), "{refused}");
    }
    assert!(fs::read(&log).unwrap() == damaged && kept().is_empty());

    // A record of full length whose end did not reach the disk.
    let last = records.iter().rfind(|record| record.bytes.len() > 60).unwrap();
    let mut torn = whole[last.begin as usize..last.end as usize].to_vec();
    torn[40..].fill(0);
    fs::write(&log, [whole.as_slice(), &torn].concat()).unwrap();
    check_store(&directory).exits(1).says("symbolond repair --config");
    for _ in 0..4 {
        symbolond(&config, "run").exits(1).says("symbolond repair --config");
    }
    assert!(files(&directory.join("store"), "LOG", "").len() <= 3, "failed starts must not fill the disk");
    assert!(symbolond(&config, "repair").exits(0).text().contains("kept a copy in"));
    assert!(symbolond(&config, "repair").exits(0).text().starts_with("nothing to repair"));
    assert!(kept().iter().map(|path| fs::read(path).unwrap()).eq([torn]) && fs::read(&log).unwrap() == whole);

    cluster.rejoin(3);
    symbolond(&config, "repair").exits(1).says("slots");
    wait_until("all three to sign", PATIENCE, || cluster.cli().sign("three", b"x").code == 0);
    assert_signs(cluster.cli(), "three", &three, b"nothing was lost");
}

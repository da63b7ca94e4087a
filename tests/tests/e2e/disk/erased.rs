//! What is left of erased shares in copies of the disk.

use std::fs;

use nix::sys::signal::Signal;
use symbolon_tests::hurt::{check_store, copy};
use symbolon_tests::{PATIENCE, wait_until};

use super::cluster;

/// A backup or a snapshot of the disk keeps every record for ever; the key slots are changed in place.
#[test]
fn an_earlier_store_gives_no_erased_share_with_the_slots_of_today() {
    let (mut cluster, _, _) = cluster();
    let cli = cluster.cli().clone();
    let directory = cluster.node_directory(3);
    let earlier = cluster.scratch("earlier");
    // All at one moment, within one start of the node: an older store would be refused for that alone.
    cluster.signal(3, Signal::SIGSTOP);
    copy(&directory, &earlier);
    cluster.signal(3, Signal::SIGCONT);
    // The node goes on, and has its ports.
    let config = earlier.join("symbolond.toml");
    let elsewhere = fs::read_to_string(&config).unwrap().replace("_bind = \"127.0.0.1:", "_bind = \"127.0.0.2:");
    fs::write(&config, elsewhere).unwrap();
    let output = check_store(&earlier).exits(0);
    assert!(output.text().contains("2 shares open"), "with the slots of that day both are there: {output}");

    cli.ok(&["key", "refresh", "three"]);
    wait_until("the shares of the first epoch to be erased", PATIENCE, || {
        let shares = &cli.json(&["key", "show", "three"])["versions"][0]["shares"];
        shares["epochs"].as_array().is_some_and(|epochs| epochs.iter().all(|set| set["epoch"] != 1))
    });
    cluster.stop(3);
    check_store(&directory).exits(0);
    fs::copy(directory.join("slots"), earlier.join("slots")).unwrap();
    let output = check_store(&earlier).exits(1);
    let key = cli.json(&["key", "show", "three"])["id"].as_str().unwrap().to_owned();
    let gone = format!("key {key} version 1 epoch 1: its key slot is gone");
    assert!(output.stderr.contains("1 of 2 shares cannot be opened") && output.stderr.contains(&gone), "{output}");
}

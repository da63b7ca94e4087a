//! File systems that are full or fail, logs that are full.

use std::fs;

use symbolon_protocol::limits;
use symbolon_tests::hurt::{Disk, Memory};
use symbolon_tests::load::{Load, Traffic};
use symbolon_tests::{Cluster, PATIENCE, assert_signs, eventually, public_key, skip, wait_until};

use super::{assert_others_sign, doctor};
use crate::startup::symbolond;

/// Size of a disk, MiB.
const DISK: u64 = 1024;

#[test]
fn on_a_full_disk_nobody_signs_and_a_right_is_still_taken_away() {
    let mut cluster = Cluster::made(3);
    let disks: Option<Vec<Disk>> =
        (1..=3).map(|node| Disk::under(&cluster, node, DISK, &cluster.scratch("."))).collect();
    let Some(disks) = disks else { return skip("disk", "a full disk", "no file system can be mounted here") };
    cluster.start_all();
    let cli = cluster.cli().clone();
    for key in ["kept", "revoked"] {
        cli.ok(&["key", "create", key, "--threshold", "2"]);
    }
    let kept = public_key(&cli, "kept", None);
    assert_signs(&cli, "kept", &kept, b"while there is room");

    wait_until("a warning about every disk", PATIENCE, || {
        let status = cli.json(&["status"]);
        status["problems"].as_array().unwrap().iter().filter(|problem| problem["condition"] == "disk_low").count() == 3
    });

    // So much is left that the nodes run, and not enough for shares.
    disks.iter().for_each(|disk| disk.fill(64));
    let refused = cli.refused(4, "storage_failed", &["sign", "kept", cluster.config(1).to_str().unwrap()]);
    assert!(refused.error()["message"].as_str().unwrap().contains("nearly full"), "{refused}");
    let space = doctor(&cluster, 1, "disk_space").unwrap();
    assert!(space["level"] == "failure" && space["detail"].as_str().unwrap().contains("stopped signing"), "{space}");
    symbolond(&cluster.config(1), "ready").exits(1).says("disk_full");
    cli.call(&["status"]).exits(4).says("disk_full").says("free space in the data directory of node");
    wait_until("an event", PATIENCE, || cli.ok(&["events"]).text().contains("disk_full"));
    cli.ok(&["key", "revoke", "revoked", "--reason", "the disk is full"]);
    assert_eq!(cli.state("revoked", 1), "revoked");

    disks.iter().for_each(Disk::free);
    wait_until("signatures when there is room", PATIENCE, || cli.sign("kept", b"x").code == 0);

    // With no room at all a node does not start, says why, and has everything when there is room.
    cluster.stop(3);
    disks[2].fill(0);
    cluster.start_node(3);
    if let Some(ended) = eventually("a start without room", PATIENCE, || {
        let ended = cluster.ended(3);
        (ended.is_some() || cluster.is_healthy(3)).then_some(ended)
    }) {
        assert!(ended.code() == Some(1), "{ended}");
        assert!(cluster.log(3).contains("No space left on device"), "it does not say why");
    } else {
        cluster.stop(3);
    }
    assert_others_sign_kept(&cluster);
    disks[2].free();
    cluster.rejoin(3);
    cluster.kill(1);
    wait_until("the node whose disk was full to sign", PATIENCE, || cli.sign("kept", b"x").code == 0);
    assert_signs(&cluster.cli_at(3), "kept", &kept, b"nothing was lost");
    assert_eq!(cluster.cli_at(3).state("revoked", 1), "revoked");
    cluster.kill_all();
}

#[track_caller]
fn assert_others_sign_kept(cluster: &Cluster) {
    let kept = public_key(cluster.cli(), "kept", None);
    assert_signs(&cluster.cli_at(1), "kept", &kept, b"two of three");
}

#[test]
fn a_disk_that_fails_to_sync_stops_the_node() {
    let mut cluster = Cluster::made(3);
    let Some(memory) = Memory::at(&cluster.scratch("memory"), 48) else {
        return skip("disk", "a failing disk", "no file system can be mounted here");
    };
    let Some(disk) = Disk::under(&cluster, 3, DISK, &cluster.scratch("memory")) else {
        return skip("disk", "a failing disk", "no loop device can be had here");
    };
    cluster.start_all();
    let cli = cluster.cli().clone();
    cli.ok(&["key", "create", "two", "--threshold", "2"]);
    cli.ok(&["key", "create", "three", "--threshold", "3"]);
    let two = public_key(&cli, "two", None);
    let three = public_key(&cli, "three", None);
    assert_signs(&cli, "three", &three, b"while the disk is well");

    // Below the file system there is no room: it takes writes and cannot keep them.
    memory.fill();
    wait_until("the node to stop", PATIENCE, || {
        let _ = cli.sign("three", b"until the log needs another block");
        !cluster.runs(3)
    });
    assert!(cluster.log(3).contains("stopping after a fatal error"), "it does not say that it stops");
    assert!(cluster.log(3).contains("check the disk:"), "it does not say what to do");
    assert_others_sign(&cluster, &two);
    cli.ok(&["key", "suspend", "three"]);
    cli.ok(&["key", "resume", "three"]);

    memory.free();
    disk.remount();
    cluster.rejoin(3);
    wait_until("all three to sign", PATIENCE, || cli.sign("three", b"x").code == 0);
    assert_signs(&cli, "three", &three, b"nothing that was acknowledged is lost");
    cluster.kill_all();
}

/// What a client can do with the usage log.
#[test]
fn a_client_that_fills_the_usage_log_stops_signatures_and_nothing_else() {
    let mut cluster = Cluster::made(3);
    let set = |cluster: &Cluster, from: &str, to: &str| {
        for node in 1..=3 {
            let text = fs::read_to_string(cluster.config(node)).unwrap();
            assert!(text.contains(from), "{text}");
            fs::write(cluster.config(node), text.replace(from, to)).unwrap();
        }
    };
    set(&cluster, "usage_log_max_mib = 16384", "usage_log_max_mib = 1");
    cluster.start_all();
    let cli = cluster.cli().clone();
    let public = cli.create_key("three", &["--threshold", "3"]);
    let (greedy, _) = cluster.new_client("greedy", "signer", "*");

    let full = |message: &[u8]| {
        let output = greedy.sign("three", message);
        output.code == 4 && output.error_code() == "storage_failed" && output.stderr.contains("usage log")
    };
    // The log holds each request whole, so the largest attributes fill it with the fewest signatures.
    let attributes = (0..limits::CONTEXT).map(|number| (format!("{number:a>64}"), "b".repeat(limits::TAG_BYTES)));
    let traffic = Traffic { attributes: attributes.collect(), ..Traffic::default() };
    let load = Load::start(&greedy, "three", &public, 8, &traffic);
    wait_until("the usage log to be full", 3 * PATIENCE, || full(b"x"));
    drop(load);
    let log = doctor(&cluster, 2, "usage_log").unwrap();
    assert!(log["level"] == "failure", "{log}");

    // The size is remembered: a start does not make room, nor does it take any.
    cluster.stop(3);
    cluster.start_node(3);
    wait_until("the node to return", PATIENCE, || cluster.is_healthy(3) && cluster.reaches(3));
    let percent = |node| doctor(&cluster, node, "usage_log").unwrap()["detail"].as_str().unwrap().to_owned();
    assert_eq!(percent(3), percent(2).replace("node2", "node3"));
    assert!(full(b"y"), "a restart makes room in a full log");

    // Whoever may take rights away still can.
    cli.ok(&["client", "remove", "greedy"]);
    cli.ok(&["key", "suspend", "three"]);
    assert_eq!(cli.state("three", 1), "suspended");
    cli.ok(&["key", "resume", "three"]);

    set(&cluster, "usage_log_max_mib = 1\n", "usage_log_max_mib = 2\n");
    for node in 1..=3 {
        cluster.stop(node);
        cluster.start_node(node);
    }
    cluster.wait_ready();
    wait_until("signatures with a larger log", PATIENCE, || cli.sign("three", b"x").code == 0);
    assert_signs(&cli, "three", &public, b"with a larger log");
}

//! A usage log that fills up, and the ways to make room: archiving and trimming by size.

use std::fs;

use symbolon_client::{Client, Config, Error, Name};
use symbolon_tests::hurt::check_store;
use symbolon_tests::{Cluster, PATIENCE, assert_signs, wait_until, workspace};

use crate::startup::{edit_config, symbolond};

/// Signs with the key `release` until a request fails, or so many have succeeded. Each record takes about 1.5 KiB.
fn sign_many(cluster: &Cluster, count: usize) -> Option<Error> {
    let cli = cluster.cli();
    let mut config = Config::load(&cli.path("SYMBOLON_GENESIS"), &cli.path("SYMBOLON_IDENTITY")).unwrap();
    config.context = (0..8).map(|number| (format!("{}{number}", "k".repeat(63)), "v".repeat(64))).collect();
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let client = Client::connect(config).await.unwrap();
        let key = Name::new("release").unwrap();
        let sign = || client.sign(&key, b"x");
        for _ in 0..count / 4 {
            if let Err(error) = tokio::try_join!(sign(), sign(), sign(), sign()) {
                return Some(error);
            }
        }
        None
    })
}

fn set_limit(cluster: &Cluster, node: usize, mib: u64, more: &str) {
    edit_config(cluster, node, |text| text.replace("max_mib = 16384", &format!("max_mib = {mib}")) + more);
}

#[test]
fn a_full_log_is_reported_and_trimming_makes_room() {
    let mut cluster = Cluster::made(3);
    set_limit(&cluster, 1, 1, "");
    set_limit(&cluster, 2, 2, "[audit]\nusage_log_keep_mib = 2\n");
    symbolond(&cluster.config(2), "check").exits(1).says("three quarters");
    edit_config(&cluster, 2, |text| text.replace("keep_mib = 2", "keep_mib = 1"));
    cluster.start_all();
    let (cli, public) = cluster.release_key(3);
    cli.ok(&["audit", "init", "--threshold", "3"]);
    let auditor = cluster.new_client("auditor", "auditor", "*").0;
    let signer = cluster.new_client("ci", "signer", "*").0;

    let refused = sign_many(&cluster, 2_000).expect("a full log");
    assert!(format!("{refused:?}").contains("usage log"), "{refused:?}");
    assert!(cluster.log(1).lines().any(|line| line.contains("ERROR") && line.contains("the usage log is full")));
    symbolond(&cluster.config(1), "ready").exits(1).says("usage_log_full");
    assert!(cli.call(&["doctor"]).exits(4).text().contains("usage_log_full"));
    cluster.cli_at(1).call(&["status"]).exits(4).says("not ready (usage_log_full)").says("--node node1");
    // Also for a client that cannot ask that node.
    wait_until("another node to know", PATIENCE, || cluster.cli_at(3).call(&["status"]).code == 4);
    cluster.cli_at(3).call(&["status"]).says("node1 is not ready (usage_log_full)").says("not ready (no_usable_key)");
    // The log key needs this node too.
    cli.ok(&["revocations"]);
    cli.ok(&["audit", "checkpoint"]);

    let paths = ["first", "second", "third"].map(|name| cluster.scratch(name).to_str().unwrap().to_owned());
    let [first, second, third] = paths.each_ref().map(String::as_str);
    let create = ["audit", "archive", "create", "--node", "node1", "--out"];
    signer.refused(3, "permission_denied", &[&create[..], &[first]].concat());
    auditor.ok(&[&create[..], &[first, "--records", "100"]].concat());
    auditor.refused(3, "permission_denied", &["audit", "archive", "trim", first]);
    cli.refused(2, "invalid_argument", &[&create[..], &[first, "--trim"]].concat());

    let whole = fs::read_to_string(first).unwrap();
    let lines: Vec<&str> = whole.lines().collect();
    for damaged in [
        lines[..lines.len() - 1].join("\n"),
        [&lines[..50], &lines[51..]].concat().join("\n"),
        [&lines[..100], &lines[101..]].concat().join("\n"),
        whole.replacen("\"refused\":null", "\"refused\":\"permission_denied\"", 1),
    ] {
        cli.refused(6, "verification_failed", &["audit", "archive", "trim", &cluster.write("damaged", damaged)]);
    }
    let headless = [&[lines[0].replace("\"first\":1", "\"first\":2").as_str()], &lines[2..]].concat().join("\n");
    cli.refused(5, "wrong_state", &["audit", "archive", "trim", &cluster.write("headless", headless)]);
    assert_ne!(cli.sign("release", b"x").code, 0, "nothing was trimmed so far");

    for _ in 0..2 {
        cli.ok(&["audit", "archive", "trim", first]);
    }
    assert_signs(&cli, "release", &public, b"after the first trim");
    let trimmed = cli.json(&[&create[..], &[second, "--trim"]].concat());
    assert!(trimmed["archives"][0]["first"] == 101 && trimmed["trimmed"] == true, "{trimmed}");
    symbolond(&cluster.config(1), "ready").exits(0);

    // The second node trims by size.
    assert!(sign_many(&cluster, 100).is_none());
    wait_until("the oldest records to go", PATIENCE, || cluster.log(2).contains("usage log records"));
    cli.ok(&["audit", "verify", "--cluster"]);
    assert_eq!(cli.json(&["audit", "log", "--action", "trim-usage-log"])["entries"].as_array().unwrap().len(), 2);

    cluster.stop(1);
    check_store(&cluster.node_directory(1)).exits(0);
    cluster.rejoin(1);
    wait_until("all three to sign", PATIENCE, || cli.sign("release", b"x").code == 0);
    cli.ok(&[&create[..], &[third]].concat());
    cluster.kill_all();
    assert_eq!(signer.ok(&["audit", "archive", "verify", third, first, second]).stderr, "");
    signer.ok(&["audit", "archive", "verify", third, first]).says("records are missing");

    // Without the setting, nothing accounts for the missing records.
    edit_config(&cluster, 2, |text| text.replace("usage_log_keep_mib = 1", ""));
    check_store(&cluster.node_directory(2)).exits(1).says("are gone");
}

#[test]
fn a_frozen_archive_verifies() {
    let cluster = Cluster::made(1);
    let fixture = workspace().join("tests/fixtures/usage-archive-v1");
    let archive = fixture.with_extension("jsonl");
    let verify = ["audit", "archive", "verify", archive.to_str().unwrap()];
    cluster.cli().with("SYMBOLON_GENESIS", fixture.with_extension("genesis")).ok(&verify);
    assert!(cluster.cli().call(&verify).stderr.contains("another cluster"));
}

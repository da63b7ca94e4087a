//! States in which the cluster does not work: every check fails and names the cause.

use std::fs;
use std::process::Command;
use std::time::Duration;

use symbolon_tests::hurt::copy;
use symbolon_tests::metrics::{ask, serve_metrics};
use symbolon_tests::network::Network;
use symbolon_tests::proxy::Line;
use symbolon_tests::{Cluster, Output, PATIENCE, binary, run, wait_until};

pub(crate) fn ready(cluster: &Cluster, node: usize) -> Output {
    run(Command::new(binary("symbolond")).arg("ready").arg("--config").arg(cluster.config(node)), b"", PATIENCE)
}

pub(crate) fn wait_until_ready(cluster: &Cluster) {
    wait_until("every node to be ready", PATIENCE, || (1..=cluster.count()).all(|node| ready(cluster, node).code == 0));
}

/// `symbolond ready`, `status` and `doctor` all fail at a node, with this cause.
#[track_caller]
pub(crate) fn assert_not_ready(cluster: &Cluster, node: usize, cause: &str) {
    let cli = cluster.cli_at(node);
    let line = format!("not ready ({cause}): ");
    wait_until(&line, PATIENCE, || {
        let answer = ready(cluster, node);
        answer.code == 1 && answer.to_string().contains(&line)
    });
    // Over slow links a majority answers in time now and then, so a cause can lapse between two commands.
    wait_until("`status` to fail with that cause", PATIENCE, || {
        let status = cli.call(&["status", "-o", "json"]);
        status.code == 4 && status.json()["not_ready"].as_array().is_some_and(|causes| causes.contains(&cause.into()))
    });
    wait_until("`doctor` to fail with that cause", PATIENCE, || {
        let doctor = cli.call(&["doctor"]);
        doctor.code == 4 && doctor.text().contains(&format!("{cause}: "))
    });
}

#[test]
fn a_degraded_cluster_is_ready_and_one_without_a_majority_says_so() {
    let mut cluster = Cluster::made(5);
    let metrics = serve_metrics(&cluster, 1, 10);
    cluster.start_all();
    assert!(!cluster.log(1).contains("leadership disabled"), "a normal start warns");
    let (cli, _) = cluster.release_key(2);
    cluster.kill(4);
    cluster.kill(5);
    wait_until("three of five to be ready", PATIENCE, || ask(&metrics, "GET", "/readyz").0.contains("200"));
    cli.ok(&["status"]);

    cluster.kill(3);
    assert_not_ready(&cluster, 1, "no_majority");
    let (status, _, body) = ask(&metrics, "GET", "/readyz");
    assert!(status.contains("503") && body.contains("no majority of the voters"), "{status} {body}");
    assert!(ask(&metrics, "GET", "/metrics").2.contains("symbolon_not_ready{cause=\"no_majority\"} 1"));
    let refused = cli.sign("release", b"two holders are left").exits(4).says("no majority of the voters");
    assert!(!refused.to_string().contains("can be reached"), "{refused}");
}

#[test]
fn a_quarantine_is_named_on_both_sides() {
    let mut cluster = Cluster::start(3);
    let (cli, _) = cluster.release_key(2);
    let directory = cluster.node_directory(3);
    let old = cluster.scratch("old");
    cluster.stop(3);
    copy(&directory, &old);
    cluster.rejoin(3);
    cli.ok(&["key", "create", "later", "--threshold", "2"]);
    cluster.stop(3);
    fs::remove_dir_all(&directory).unwrap();
    copy(&old, &directory);
    cluster.start_node(3);

    assert_not_ready(&cluster, 3, "quarantined");
    cluster.cli_at(3).sign("release", b"x").exits(4).says("node3 is quarantined by");
    cli.endpoints(&[cluster.endpoint(3), cluster.endpoint(1)]).ok(&["status"]);
    cluster.kill(2);
    cluster.kill(3);
    wait_until("the last node to name the quarantine", PATIENCE, || {
        cluster.cli_at(1).sign("release", b"x").to_string().contains("node1 has quarantined node3")
    });
    ready(&cluster, 1).exits(1).says("not ready (peers_quarantined)");
}

#[test]
fn a_leader_that_cannot_commit_is_not_ready() {
    let mut cluster = Cluster::made(3);
    let network = Network::between(&cluster);
    cluster.start_all();
    // Heartbeats arrive, but their replies are late.
    network.everywhere(Line::late(Duration::from_millis(350), Duration::ZERO));
    let follower = cluster.leader() % 3 + 1;
    assert_not_ready(&cluster, follower, "cannot_commit");
    ready(&cluster, follower).exits(1).says("max_round_trip_ms");
    network.heal();
    wait_until_ready(&cluster);
}

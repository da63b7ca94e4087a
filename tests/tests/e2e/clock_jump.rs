//! The clocks of all nodes are wrong at once.

use std::fs;
use std::time::Duration;

use nix::sys::signal::Signal;
use serde_json::Value;
use symbolon_tests::{Cluster, PATIENCE, assert_signs, clock_in, date_in, eventually, skip, wait_until};

use crate::readiness::{assert_not_ready, ready, wait_until_ready};

/// Three nodes whose clocks follow one file.
struct Scene {
    cluster: Cluster,
    environment: Vec<(&'static str, String)>,
}

impl Scene {
    fn start() -> Option<Self> {
        let cluster = Cluster::made(3);
        let Some(environment) = clock_in(&cluster.scratch("clock")) else {
            skip("clock", "clock jumps", "libfaketime is not installed");
            return None;
        };
        let mut scene = Self { cluster, environment };
        scene.set_clocks("+0");
        (1..=3).for_each(|node| scene.cluster.start_node_with(node, &scene.environment));
        wait_until_ready(&scene.cluster);
        Some(scene)
    }

    fn set_clocks(&self, offset: &str) {
        let new = self.cluster.write("clock.new", offset);
        fs::rename(new, self.cluster.scratch("clock")).unwrap();
    }
}

#[test]
fn running_nodes_do_not_follow_a_jump() {
    let Some(scene) = Scene::start() else { return };
    let cluster = &scene.cluster;
    let cli = scene.cluster.cli();
    let public = cli.create_key("release", &["--threshold", "2"]);
    cli.create_key("leaked", &["--threshold", "2"]);

    scene.set_clocks("+1y");
    wait_until("every node to notice", PATIENCE, || (1..=3).all(|node| cluster.log(node).contains("clock jumped")));
    assert_not_ready(cluster, 1, "clock_jump");
    cli.feed(b"x", &["sign", "release", "-", "--timeout", "3"]).exits(4).says("clock jumped 365 days ahead");
    assert_eq!(cli.json(&["key", "revoke", "leaked", "--reason", "a test"])["enforced"], "byzantine");

    scene.set_clocks("+0");
    wait_until_ready(cluster);
    assert_signs(cli, "release", &public, b"after the correction");
    cli.create_key("later", &["--threshold", "2"]);
}

#[test]
fn an_administrator_confirms_a_real_jump() {
    let Some(scene) = Scene::start() else { return };
    let public = scene.cluster.cli().create_key("release", &["--threshold", "2"]);
    let cli = scene.environment.iter().fold(scene.cluster.cli().clone(), |cli, (name, value)| cli.with(name, value));
    scene.set_clocks("+30d");
    // A node is also not ready while only the others have noticed.
    let has_noticed = |node| scene.cluster.log(node).contains("clock jumped") && ready(&scene.cluster, node).code == 1;
    wait_until("every node to notice", PATIENCE, || (1..=3).all(has_noticed));
    cli.call(&["status"]).exits(3).says("clock jumped 30 days ahead");
    scene.cluster.cli().call(&["cluster", "set-time", "--confirm"]).exits(3).says("expired");

    cli.ok(&["cluster", "set-time", "--confirm"]);
    wait_until_ready(&scene.cluster);
    assert_signs(&cli, "release", &public, b"a month later");
    assert_eq!(cli.json(&["cluster", "set-time"])["unconfirmed_seconds"], 0);
}

#[test]
fn state_time_is_set_back_after_a_start_under_a_wrong_clock() {
    let Some(mut scene) = Scene::start() else { return };
    let cli = scene.cluster.cli().clone();
    // A refresh could have an entry in flight when the clocks are corrected.
    let tomorrow = date_in(Duration::from_secs(86_400));
    let dated = cli.create_key("dated", &["--threshold", "2", "--expires", &tomorrow, "--refresh-every", "never"]);
    cli.ok(&["key", "create", "doomed", "--threshold", "2", "--refresh-every", "never"]);
    cli.ok(&["key", "revoke", "doomed", "--reason", "a test"]);
    cli.ok(&["key", "destroy", "doomed", "--confirm", "doomed", "--in", "7d"]);

    // This is also a cluster that was off for a year: it starts by itself. One node misses that time.
    scene.cluster.kill_all();
    scene.set_clocks("+1y");
    (1..=2).for_each(|node| scene.cluster.start_node_with(node, &scene.environment));
    let future = scene.environment.iter().fold(cli.clone(), |cli, (name, value)| cli.with(name, value));
    wait_until("the cluster to start", PATIENCE, || future.call(&["status"]).code == 0);
    future.ok(&["status"]).says("state time skipped 365 days");
    assert_eq!(future.state("dated", 1), "expired");
    // Each node commits one entry after its start, which must not be in flight when the clocks are corrected.
    wait_until("both nodes to announce their state version", PATIENCE, || {
        let log = future.json(&["audit", "log", "--action", "support"]);
        let is_new = |entry: &&Value| entry["time"].as_str().unwrap() > tomorrow.as_str();
        let announced = Vec::from_iter(log["entries"].as_array().unwrap().iter().filter(is_new));
        ["node1", "node2"].iter().all(|node| announced.iter().any(|entry| entry["node"] == *node))
    });

    scene.set_clocks("+0");
    scene.cluster.start_node_with(3, &scene.environment);
    assert_not_ready(&scene.cluster, 3, "state_time_ahead");
    for command in [&["sign", "dated", "-"][..], &["key", "revoke", "dated", "--reason", "a test"]] {
        cli.feed(b"x", command).exits(3).says("state time is 365 days ahead").says("cluster set-time");
    }
    assert!(cli.ok(&["cluster", "set-time"]).text().contains("nothing was changed"));
    cli.ok(&["cluster", "set-time", "--confirm"]);

    wait_until_ready(&scene.cluster);
    assert_signs(&cli, "dated", &dated, b"before its date");
    cli.ok(&["key", "refresh", "dated"]);
    cli.ok(&["key", "destroy", "doomed", "--cancel"]);
    assert_eq!(cli.state("doomed", 1), "revoked");
    assert_eq!(cli.json(&["audit", "log", "--action", "set-time"])["entries"].as_array().unwrap().len(), 1);
}

#[test]
fn stopping_the_leader_discards_an_entry_that_is_dated_ahead() {
    let Some(mut scene) = Scene::start() else { return };
    let cli = scene.cluster.cli().clone();
    scene.cluster.kill_all();
    scene.set_clocks("+1y");
    (1..=3).for_each(|node| scene.cluster.start_node_with(node, &scene.environment));
    let future = scene.environment.iter().fold(cli.clone(), |cli, (name, value)| cli.with(name, value));
    let leader =
        eventually("a leader", PATIENCE, || future.status()?["leader"].as_str()?.strip_prefix("node")?.parse().ok());
    let followers = Vec::from_iter((1..=3).filter(|node| *node != leader));

    followers.iter().for_each(|node| scene.cluster.signal(*node, Signal::SIGSTOP));
    let alone = future.endpoints(&[scene.cluster.endpoint(leader)]);
    // This command writes without reading first. A read would fail for lack of a majority, and leave no entry.
    alone.call(&["tenant", "remove", "acme", "--timeout", "2s"]).exits(4);
    scene.set_clocks("+0");
    followers.iter().for_each(|node| scene.cluster.signal(*node, Signal::SIGCONT));
    wait_until("a follower to refuse the entry", PATIENCE, || {
        scene.cluster.log(followers[0]).contains("too far ahead")
    });

    scene.cluster.kill(leader);
    wait_until("the correction", PATIENCE, || cli.call(&["cluster", "set-time", "--confirm"]).code == 0);
    scene.cluster.start_node_with(leader, &scene.environment);
    wait_until_ready(&scene.cluster);
}

//! Nodes join, leave and are replaced, and nothing follows but what administrators and a majority of the voters signed.

mod discovery;
mod identity;
mod newcomer;
mod replacement;
mod search;

use std::fs;
use std::thread::scope;
use std::time::{Duration, Instant};

use serde_json::Value;
use symbolon_protocol::genesis::Enrolment;
use symbolon_tests::{Cli, Cluster, PATIENCE, assert_signs, eventually, wait_until};

pub(crate) use self::newcomer::Newcomer;

/// How long something is watched that must not happen.
const MOMENT: Duration = Duration::from_secs(5);

fn members(cli: &Cli) -> Value {
    cli.json(&["member", "list"])
}

/// A node in `member list`.
fn member(cli: &Cli, name: &str) -> Option<Value> {
    members(cli)["members"].as_array().unwrap().iter().find(|one| one["name"] == name).cloned()
}

/// Waits until a node is a member that answers, and Raft has the voters that it is to have.
#[track_caller]
pub(crate) fn wait_member(cli: &Cli, name: &str) {
    wait_until("the new node to be there and Raft to have moved", PATIENCE, || {
        let view = members(cli);
        let there =
            view["members"].as_array().unwrap().iter().any(|one| one["name"] == name && one["reachable"] == true);
        there && view["settled"] == true
    });
}

/// Adds a node as a voter and starts it.
pub(crate) fn join(cluster: &Cluster, node: &mut Newcomer, id: &str) {
    let ticket = node.ticket();
    cluster.cli().ok(&["member", "add", &node.line, "--id", id, "--ticket", ticket.to_str().unwrap()]);
    node.start(Some(&ticket));
    wait_member(cluster.cli(), &node.name);
}

/// Names of the holders of a key.
fn holders(cli: &Cli, key: &str) -> Vec<String> {
    let shown = cli.json(&["key", "show", key]);
    shown["versions"][0]["holders"].as_array().unwrap().iter().map(|one| one.as_str().unwrap().to_owned()).collect()
}

/// The nodes that a report covers.
fn nodes_in(report: &Value) -> Vec<&str> {
    report["nodes"].as_array().unwrap().iter().map(|one| one["node"].as_str().unwrap()).collect()
}

/// `symbolon` on a machine that knows genesis and nothing else.
fn stranger(cluster: &Cluster, home: &str) -> Cli {
    cluster.cli().with("XDG_STATE_HOME", cluster.scratch(home)).with("HOME", cluster.scratch(home))
}

#[test]
fn a_cluster_grows_loses_a_node_for_good_and_has_it_replaced() {
    let mut cluster = Cluster::start(3);
    let cli = cluster.cli().clone();
    let public = cli.create_key("release", &[]);

    let mut fourth = Newcomer::init(&cluster, "node4");
    join(&cluster, &mut fourth, "4");
    cli.ok(&["key", "reshare", "release", "--roster", "node1,node2,node3,node4", "--threshold", "2"]);
    assert!(holders(&cli, "release").contains(&"node4".to_owned()));
    let at_fourth = cli.endpoints(&[fourth.client_address.clone()]);
    assert_signs(&at_fourth, "release", &public, b"asked at the new node");
    // A wrong name costs nothing: what answers is not lost.
    let refused = cli.refused(5, "still_needed", &["member", "remove", "node3", "--lost"]).error();
    assert!(refused["message"].as_str().unwrap().contains("answers"), "{refused}");
    cli.ok(&["key", "create", "brittle", "--threshold", "4"]);
    // Two of the four that remain after this must sign, the new one among them.
    cluster.kill(2);
    cluster.kill(3);
    let idle = cluster.new_identity("idle").1.public().to_string();
    let adding = ["client", "add", "idle", "--public-key", &idle, "--role", "auditor", "--key", "*", "--timeout", "3"];
    let refused = cli.call(&adding);
    assert!(refused.code == 4, "two of four voters are no majority\n{refused}");
    cluster.start_node(2);
    wait_until("node1, node2 and node4 to sign", PATIENCE, || cli.sign("release", b"x").code == 0);
    assert_signs(&cli, "release", &public, b"with a share of the new node");

    // node3 does not come back. Its keys need it, so it does not just leave.
    cli.refused(5, "still_needed", &["member", "remove", "node3"]);
    let mut fifth = Newcomer::init(&cluster, "node5");
    let ticket = fifth.ticket();
    let line = fifth.line.clone();
    let path = ticket.to_str().unwrap();
    let replace = ["member", "replace", "node3", &line, "--id", "5", "--lost", "--ticket", path];
    let refused = cli.refused(5, "still_needed", &replace).error();
    assert_eq!(refused["details"]["keys"], serde_json::json!(["brittle"]), "{refused}");
    assert!(refused["hint"].as_str().unwrap().contains("--confirm node3"), "{refused}");
    assert!(member(&cli, "node3").is_some() && !ticket.exists(), "something was changed");
    // One key ends with it. The other one moves all the same.
    let confirmed = [&replace[..], &["--confirm", "node3"]].concat();
    scope(|scope| {
        let replacing = scope.spawn(|| cli.call(&confirmed).exits(4));
        wait_until("the ticket of the new node", PATIENCE, || ticket.exists() || replacing.is_finished());
        fifth.start(Some(&ticket));
        let replaced = replacing.join().unwrap();
        assert!(replaced.stderr.contains("key `brittle`"), "{replaced}");
    });
    assert_eq!(member(&cli, "node3"), None);
    let held = holders(&cli, "release");
    assert!(held.contains(&"node5".to_owned()) && !held.contains(&"node3".to_owned()), "{held:?}");
    let departed = members(&cli)["departed"].clone();
    assert_eq!((&departed[0]["name"], &departed[0]["leaked"]), (&Value::from("node3"), &Value::from(2)), "{departed}");
    assert_signs(
        &cli.endpoints(&[fifth.client_address.clone()]),
        "release",
        &public,
        b"asked at the node that replaced",
    );

    // What left is cut off: it has its store and its identity, and nobody speaks with it.
    cluster.start_node(3);
    let begin = Instant::now();
    while begin.elapsed() < MOMENT {
        assert!(!cluster.is_healthy(3), "a node that was removed takes part");
    }
    assert!(cli.sign("release", b"x").code == 0);

    // Whoever has genesis alone follows, and then finds nodes that genesis does not name.
    let fresh = stranger(&cluster, "fresh-home");
    assert_signs(&fresh, "release", &public, b"with genesis alone");
    assert_eq!(members(&fresh)["membership"], members(&fresh)["proved"]);
    // The node that left still answers, and would tell a new client that it has no leader.
    for round in 0..4 {
        let new = |command: &str| {
            stranger(&cluster, &format!("{command}{round}"))
                .with("SYMBOLON_ENDPOINTS", "")
                .call(&[command, "-o", "json"])
        };
        assert!(!new("status").json()["leader"].is_null());
        assert!(round > 0 || !nodes_in(&new("doctor").json()).contains(&"node3"));
    }
    let other = stranger(&cluster, "other-home");
    let newcomers = [fourth.client_address.clone(), fifth.client_address.clone()];
    assert_signs(&other.endpoints(&newcomers), "release", &public, b"of nodes that genesis does not name");
}

#[test]
fn a_member_that_lost_its_disk_takes_no_part() {
    let cluster = Cluster::start(3);
    let cli = cluster.cli().clone();
    let mut fourth = Newcomer::init(&cluster, "node4");

    // Without a ticket it is nobody.
    fourth.start(None);
    wait_until("the node to say that it is no member", PATIENCE, || fourth.log().contains("--ticket"));
    fourth.kill();
    join(&cluster, &mut fourth, "4");
    wait_until("the new node to be well", PATIENCE, || fourth.is_healthy());

    // It kept the ticket, and its store the id that was enrolled.
    fourth.kill();
    fourth.start(None);
    wait_until("the new node to come back", PATIENCE, || fourth.is_healthy());

    fourth.kill();
    fs::remove_dir_all(fourth.directory.join("store")).unwrap();
    fs::remove_file(fourth.directory.join("store.synced")).unwrap();
    fs::remove_file(fourth.directory.join("slots")).unwrap();
    fs::write(fourth.directory.join("store-id"), "07".repeat(16)).unwrap();
    fourth.start(None);
    wait_until("the node to say that its store is another", PATIENCE, || fourth.log().contains("another store"));
    let begin = Instant::now();
    while begin.elapsed() < MOMENT {
        assert!(!fourth.is_healthy(), "a node with an empty store takes part");
    }
    // The number is used up, whatever store it has.
    let again = Newcomer::init(&cluster, "node9");
    cli.refused(5, "already_exists", &["member", "add", &again.line, "--id", "4"]);
    cli.refused(5, "already_exists", &["member", "add", &again.line, "--id", "1"]);
    let forged = again.line.replace("symbolon-node:0", "symbolon-node:1");
    cli.refused(2, "invalid_argument", &["member", "add", &forged, "--id", "9"]);
    // Nobody joins whose ticket would be lost.
    let nowhere = cluster.scratch("missing/ticket");
    cli.refused(1, "local_file", &["member", "add", &again.line, "--id", "9", "--ticket", nowhere.to_str().unwrap()]);
    assert_eq!(member(&cli, "node9"), None);
    assert_ne!(Enrolment::parse(&again.line).unwrap().store, Enrolment::parse(&fourth.line).unwrap().store);
}

#[test]
fn a_node_that_moved_is_found_again() {
    let mut cluster = Cluster::start(3);
    let cli = cluster.cli().clone();
    // Every holder is needed, so that a signature shows that the peers reach it.
    let public = cli.create_key("release", &["--threshold", "3"]);
    cluster.stop(3);
    let config = cluster.config(3);
    let addresses = [cluster.free_address(), cluster.free_address()];
    let text = fs::read_to_string(&config).unwrap();
    let text = text.replace(&cluster.peer_address(3), &addresses[0]).replace(&cluster.endpoint(3), &addresses[1]);
    fs::write(&config, text).unwrap();
    cluster.start_node(3);
    // Asked there, it knows that others look for it elsewhere.
    let alone = cli.endpoints(&[addresses[1].clone()]);
    let checks = eventually("the node to examine itself", PATIENCE, || {
        let examined = alone.call(&["doctor", "-o", "json"]);
        let examined = (!examined.stdout.is_empty()).then(|| examined.json())?;
        examined["nodes"][0]["checks"].as_array().filter(|checks| !checks.is_empty()).cloned()
    });
    let ports = checks.iter().find(|check| check["name"] == "ports").unwrap();
    assert!(ports["level"] == "warning" && ports["advice"].as_str().unwrap().contains("member move"), "{ports}");
    assert!(!cluster.reaches(3));

    cli.refused(2, "invalid_argument", &["member", "move", "node9", "--peer", &addresses[0]]);
    let moved = cli.json(&["member", "move", "node3", "--peer", &addresses[0], "--client", &addresses[1]]);
    assert_eq!((&moved["node"], &moved["membership"]), (&"node3".into(), &1.into()), "{moved}");
    wait_until("the others to find it", PATIENCE, || cluster.reaches(3) && cli.sign("release", b"x").code == 0);
    assert_signs(&cli, "release", &public, b"with the node that moved");
    let shown = member(&cli, "node3").unwrap();
    assert_eq!(
        (&shown["peer_address"], &shown["client_address"]),
        (&addresses[0].as_str().into(), &addresses[1].as_str().into())
    );
    // Clients find it too, without being told.
    cluster.kill(1);
    cluster.kill(2);
    assert_eq!(cli.call(&["status", "-o", "json"]).json()["asked"], "node3");
}

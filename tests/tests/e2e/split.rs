//! Two histories, and one again. The node that leads is copied, and each copy leads two of the others on, who hear nothing of the rest:
//! what a member does that lies, or whose machine was cloned.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use symbolon_protocol::identity::Identity;
use symbolon_tests::hurt::copy;
use symbolon_tests::{Cluster, Output, PATIENCE, binary, run, wait_until};

const NODES: usize = 5;

/// Two nodes, and the client that is registered in their history alone.
type Half = ([usize; 2], &'static str);

/// A cluster whose leader runs twice.
struct Twins {
    cluster: Cluster,
    leader: usize,
    /// In which term its first copy led.
    term: Option<String>,
    /// The directories of all nodes as they were before.
    before: PathBuf,
}

/// Who leads by the word of a node, and in which term.
fn term(cluster: &Cluster, node: usize) -> String {
    let doctor = cluster.cli_at(node).call(&["doctor", "-o", "json"]).json();
    let mut checks = doctor["nodes"][0]["checks"].as_array().into_iter().flatten();
    checks.find(|check| check["name"] == "leader").map_or_else(String::new, |check| check["detail"].to_string())
}

/// `symbolond history` on a node that does not run.
fn history(cluster: &Cluster, node: usize, step: &str, arguments: &[&str]) -> Output {
    let mut command = Command::new(binary("symbolond"));
    command.args(["history", step, "--config"]).arg(cluster.config(node)).args(arguments);
    run(&mut command, b"", PATIENCE)
}

impl Twins {
    fn new() -> Self {
        let mut cluster = Cluster::start(NODES);
        // Two holders are in each half, and only all who are left are four.
        cluster.cli().ok(&["key", "create", "release", "--threshold", "2"]);
        cluster.cli().ok(&["key", "create", "root", "--threshold", "4"]);
        cluster.cli().ok(&["audit", "init"]);
        let leader = cluster.leader();
        let before = cluster.scratch("before");
        // The leader last, so that nobody is elected in its place.
        for node in (1..=NODES).filter(|node| *node != leader).chain([leader]) {
            cluster.stop(node);
        }
        copy(&cluster.root(), &before);
        Self { cluster, leader, term: None, before }
    }

    /// Has a copy of the leader be elected by two of the others, in the same term as the copy before: then both halves give their entries
    /// the same numbers. If one of the two was quicker to be elected, everything begins anew.
    fn go_on(&mut self, (others, client): Half) {
        let Self { cluster, leader, term: led, before } = self;
        let nodes = [*leader, others[0], others[1]];
        let key = Identity::from_seed(&[client.as_bytes()[0]; 32]).public().to_string();
        let add = ["client", "add", client, "--public-key", &key, "--role", "auditor", "--key", "*"];
        wait_until("a copy of the leader to lead on", 3 * PATIENCE, || {
            cluster.kill_all();
            for node in nodes {
                let directory = cluster.node_directory(node);
                fs::remove_dir_all(&directory).unwrap();
                copy(&before.join(directory.file_name().unwrap()), &directory);
                // The shortest election timeout for the leader, and the longest for the others.
                let config = cluster.config(node);
                let round_trip_ms = if node == *leader { 200 } else { 600 };
                let text = fs::read_to_string(&config).unwrap();
                fs::write(config, format!("max_round_trip_ms = {round_trip_ms}\n{text}")).unwrap();
            }
            nodes.iter().for_each(|node| cluster.start_node(*node));
            cluster.wait_ready();
            // Who leads is part of what is said of the term.
            let now = term(cluster, *leader);
            cluster.leader() == *leader
                && led.get_or_insert_with(|| now.clone()) == &now
                && cluster.cli_at(*leader).call(&add).code == 0
        });
        // Who hears of no other history is fresh.
        let cli = cluster.cli_at(others[0]);
        wait_until("three of five to sign", PATIENCE, || cli.sign("release", client.as_bytes()).code == 0);
        cluster.kill_all();
    }
}

/// Each of the nodes has heard of the other history, and no request for a signature is served.
fn nobody_signs(cluster: &Cluster, nodes: &[usize]) {
    for node in nodes {
        let cli = cluster.cli_at(*node);
        wait_until("a node to hear of another history", PATIENCE, || {
            cli.call(&["status", "-o", "json"]).json()["warnings"].to_string().contains("another history")
        });
        let refused = cli.feed(b"by nobody's leave", &["sign", "release", "-", "-o", "json", "--timeout", "4"]);
        assert!(refused.code == 4 && refused.stdout.is_empty(), "{refused}");
    }
}

#[test]
fn two_histories_stop_everybody_until_one_is_taken_over() {
    let mut twins = Twins::new();
    let others: Vec<usize> = (1..=NODES).filter(|node| *node != twins.leader).collect();
    let halves: [Half; 2] = [([others[0], others[1]], "amber"), ([others[2], others[3]], "birch")];
    halves.into_iter().for_each(|half| twins.go_on(half));

    // Neither copy of the leader runs again.
    let mut cluster = twins.cluster;
    others.iter().for_each(|node| cluster.start_node(*node));
    cluster.wait_ready();
    nobody_signs(&cluster, &others);

    let leader = cluster.leader();
    let [kept, given_up] = if halves[0].0.contains(&leader) { halves } else { [halves[1], halves[0]] };
    let mate = if kept.0[0] == leader { kept.0[1] } else { kept.0[0] };
    // The leader last: nobody has more entries than it.
    for node in [given_up.0[0], given_up.0[1], mate, leader] {
        cluster.stop(node);
    }
    let [file, damaged] = ["history", "damaged"].map(|name| cluster.scratch(name).to_str().unwrap().to_owned());
    history(&cluster, leader, "export", &["--out", &file]).exits(0);
    refusals(&cluster, (mate, given_up.0[0]), (&file, &damaged));
    for node in given_up.0 {
        let told = history(&cluster, node, "adopt", &[&file]).exits(0).text();
        let lost = format!("add client `{}`", given_up.1);
        assert!(told.contains(&lost) && told.contains("Nothing was changed"), "{told}");
        history(&cluster, node, "adopt", &[&file, "--confirm"]).exits(0);
    }

    others.iter().for_each(|node| cluster.start_node(*node));
    cluster.wait_ready();
    for node in &others {
        let cli = cluster.cli_at(*node);
        wait_until("all four to sign", PATIENCE, || cli.sign("root", b"with one history again").code == 0);
        let clients = cli.json(&["client", "list"]).to_string();
        assert!(clients.contains(kept.1) && !clients.contains(given_up.1), "node{node}: {clients}");
    }
    // The leader that ran twice is still a member, and does not answer.
    let examined = cluster.cli().call(&["audit", "verify", "--cluster"]).exits(4).text();
    assert_eq!(examined.matches("are as they were written").count(), others.len(), "{examined}");
}

/// A file that is damaged, and a node that has the same history, change nothing.
fn refusals(cluster: &Cluster, (same, other): (usize, usize), (file, damaged): (&str, &str)) {
    let mut bytes = fs::read(file).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(damaged, bytes).unwrap();
    for (node, file, why) in [(same, file, "the same history"), (other, damaged, "damaged")] {
        let refused = history(cluster, node, "adopt", &[file, "--confirm"]).exits(1);
        assert!(refused.stderr.contains(why), "{refused}");
    }
}

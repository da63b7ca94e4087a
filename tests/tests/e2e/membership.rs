//! Nodes join, leave and are replaced, and nothing follows but what administrators and a majority of the voters signed.

use std::cell::Cell;
use std::fs::{self, File};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread::scope;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use symbolon_client::{Name, keyfile};
use symbolon_protocol::audit::event::Filter;
use symbolon_protocol::audit::question::Page;
use symbolon_protocol::events::{Place, webhook};
use symbolon_protocol::genesis::Enrolment;
use symbolon_tests::{Cli, Cluster, PATIENCE, assert_signs, binary, eventually, public_key, run, say, wait_until};
use tokio::runtime::Builder;

/// How long something is watched that must not happen.
const MOMENT: Duration = Duration::from_secs(5);

/// A node that is no member in genesis. It ends when it is dropped.
struct Newcomer {
    name: String,
    directory: PathBuf,
    client_address: String,
    line: String,
    child: Option<Child>,
}

impl Newcomer {
    /// Sets the files of a node up; nothing runs.
    fn init(cluster: &Cluster, name: &str) -> Self {
        let directory = cluster.root().join(name);
        let addresses = [cluster.free_address(), cluster.free_address()];
        let mut command = Command::new(binary("symbolond"));
        command.args(["init", "--name", name, "--peer", &addresses[0], "--client", &addresses[1]]);
        command.args(["--peer-bind", &addresses[0], "--client-bind", &addresses[1], "--zone", name, "--dir"]);
        let output = run(command.arg(&directory), b"", PATIENCE).exits(0);
        fs::copy(cluster.cli().path("SYMBOLON_GENESIS"), directory.join("genesis")).unwrap();
        let line = output.text().trim().to_owned();
        let client_address = addresses[1].clone();
        Self { name: name.to_owned(), directory, client_address, line, child: None }
    }

    fn ticket(&self) -> PathBuf {
        self.directory.join("given-ticket")
    }

    fn config(&self) -> PathBuf {
        self.directory.join("symbolond.toml")
    }

    /// Starts it; with the ticket, or with what it kept.
    fn start(&mut self, ticket: Option<&Path>) {
        let log = File::options().create(true).append(true).open(self.directory.join("log")).unwrap();
        let mut command = Command::new(binary("symbolond"));
        command.arg("run").arg("--config").arg(self.config()).stdin(Stdio::null());
        if let Some(ticket) = ticket {
            command.arg("--ticket").arg(ticket);
        }
        command.stdout(log.try_clone().unwrap()).stderr(log);
        self.child = Some(command.spawn().unwrap());
    }

    fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    fn log(&self) -> String {
        fs::read_to_string(self.directory.join("log")).unwrap_or_default()
    }

    fn is_healthy(&self) -> bool {
        let mut command = Command::new(binary("symbolond"));
        command.arg("health").arg("--config").arg(self.config());
        run(&mut command, b"", PATIENCE).code == 0
    }
}

impl Drop for Newcomer {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            let log = self.log();
            let lines: Vec<&str> = log.lines().collect();
            let end = lines.iter().skip(lines.len().saturating_sub(40)).copied().collect::<Vec<_>>().join("\n");
            say(&format!("--- the end of the log of {}\n{end}", self.name));
        }
    }
}

fn members(cli: &Cli) -> Value {
    cli.json(&["member", "list"])
}

/// A node in `member list`.
fn member(cli: &Cli, name: &str) -> Option<Value> {
    members(cli)["members"].as_array().unwrap().iter().find(|one| one["name"] == name).cloned()
}

/// Waits until a node is a member that answers, and Raft has the voters that it is to have.
#[track_caller]
fn wait_member(cli: &Cli, name: &str) {
    wait_until("the new node to be there and Raft to have moved", PATIENCE, || {
        let view = members(cli);
        let there =
            view["members"].as_array().unwrap().iter().any(|one| one["name"] == name && one["reachable"] == true);
        there && view["settled"] == true
    });
}

/// Adds a node as a voter and starts it.
fn join(cluster: &Cluster, node: &mut Newcomer, id: &str) {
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
    let (ticket, line) = (fifth.ticket(), fifth.line.clone());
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
    let (config, addresses) = (cluster.config(3), [cluster.free_address(), cluster.free_address()]);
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

#[test]
fn a_node_is_drained_and_leaves_nothing_behind() {
    const KEYS: [&str; 5] = ["five", "four", "one", "three", "two"];
    let mut cluster = Cluster::start(3);
    let cli = cluster.cli().clone();
    for key in KEYS {
        cli.ok(&["key", "create", key]);
    }
    let public = public_key(&cli, "two", None);

    // Without another node each key would need all of its holders. That is said before anything is moved.
    let drain = ["member", "remove", "node1", "--drain"];
    let refused = cli.refused(5, "wrong_state", &drain).error();
    assert!(refused["message"].as_str().unwrap().contains("node1"), "{refused}");
    assert!(refused["hint"].as_str().unwrap().contains("member add"), "{refused}");
    let mut fourth = Newcomer::init(&cluster, "node4");
    join(&cluster, &mut fourth, "4");
    cli.refused(5, "still_needed", &["member", "remove", "node1"]);

    // Nor are shares of what was revoked moved: it is named, and destroyed.
    cli.ok(&["key", "create", "old", "--roster", "node1,node2,node3"]);
    cli.ok(&["key", "revoke", "old", "--reason", "its end"]);
    let refused = cli.refused(5, "still_needed", &drain).error();
    assert_eq!(refused["details"]["keys"], serde_json::json!(["old version 1 (revoked)"]), "{refused}");
    assert!(refused["hint"].as_str().unwrap().contains("key destroy"), "{refused}");
    assert!(KEYS.iter().all(|key| holders(&cli, key).contains(&"node1".to_owned())), "something was moved");
    cli.ok(&["key", "destroy", "old", "--confirm", "old"]);

    // A key that is made with the node while it is drained goes the way of the others.
    scope(|scope| {
        let draining = scope.spawn(|| cli.ok(&drain));
        wait_until("the first key to have moved", PATIENCE, || {
            draining.is_finished() || !holders(&cli, KEYS[0]).contains(&"node1".to_owned())
        });
        cli.ok(&["key", "create", "late", "--roster", "node1,node2,node3"]);
        draining.join().unwrap();
    });
    for key in KEYS.iter().chain(&["late"]) {
        let held = holders(&cli, key);
        assert!(held.contains(&"node4".to_owned()) && !held.contains(&"node1".to_owned()), "{key}: {held:?}");
    }
    let view = members(&cli);
    assert_eq!((&view["departed"][0]["name"], &view["departed"][0]["leaked"]), (&"node1".into(), &0.into()), "{view}");
    wait_until("Raft to have moved", PATIENCE, || members(&cli)["settled"] == true);
    cluster.kill(1);
    assert_signs(&cli, "two", &public, b"without the node that left");

    // The last administrator stays; a second one counts as soon as a majority of the voters signed that.
    let before = members(&cli)["membership"].as_u64().unwrap();
    let (second, _) = cluster.new_client("second", "admin", "*");
    assert_eq!(members(&second)["membership"].as_u64(), Some(before + 1));
    second.ok(&["client", "remove", "admin"]);
    cli.refused(3, "unknown_client", &["member", "list"]);
    second.refused(5, "last_administrator", &["client", "remove", "second"]);
}

#[test]
fn a_replacement_moves_the_other_keys_while_one_waits_for_approval() {
    let mut cluster = Cluster::start(3);
    let cli = cluster.cli().clone();
    let (approver, _) = cluster.new_client("approver", "auditor", "*");
    cli.ok(&["group", "add", "custodians", "approver"]);
    cli.ok(&["key", "create", "a-root", "--class", "master", "--threshold", "2"]);
    let public = cli.create_key("later", &[]);
    let cursor = cluster.scratch("cursor");
    let follow = ["audit", "follow", "--once", "--cursor", cursor.to_str().unwrap()];
    cli.ok(&follow);
    cluster.kill(3);
    wait_until("node3 to count as down", PATIENCE, || {
        cli.status().is_some() && member(&cli, "node3").unwrap()["reachable"] == false
    });

    let mut fourth = Newcomer::init(&cluster, "node4");
    let (ticket, line) = (fourth.ticket(), fourth.line.clone());
    let replace = ["member", "replace", "node3", &line, "--id", "4", "--lost", "--ticket", ticket.to_str().unwrap()];
    let waiting = scope(|scope| {
        let replacing = scope.spawn(|| cli.refused(5, "approval_needed", &replace).says("key `a-root`").error());
        wait_until("the ticket of the new node", PATIENCE, || ticket.exists() || replacing.is_finished());
        fourth.start(Some(&ticket));
        replacing.join().unwrap()
    });
    assert!(holders(&cli, "later").contains(&"node4".to_owned()));
    assert_signs(&cli, "later", &public, b"moved");
    assert_eq!(
        cli.refused(5, "approval_needed", &replace).error()["details"]["proposals"],
        waiting["details"]["proposals"],
        "proposed twice"
    );
    cli.ok(&follow).prints(r#""node":"node3""#).prints("node_left");
    assert!(!cli.ok(&follow).text().contains("node_left"));
    cli.ok(&follow[..3]).prints(r#""node":"node3","from":1,"to":null"#);

    approver.ok(&["approval", "approve", waiting["details"]["proposal"].as_str().unwrap()]);
    wait_until("the approved resharing", PATIENCE, || holders(&cli, "a-root").contains(&"node4".to_owned()));
    cli.ok(&replace);
}

#[test]
fn a_replacement_means_the_right_node_when_a_name_is_used_again() {
    let cluster = Cluster::start(3);
    let cli = cluster.cli().clone();
    let mut first = Newcomer::init(&cluster, "spare");
    join(&cluster, &mut first, "4");
    cli.ok(&["key", "create", "release", "--roster", "node1,node2,spare", "--threshold", "2"]);
    first.kill();
    fs::remove_dir_all(&first.directory).unwrap();

    let replace = |old: &str, successor: &mut Newcomer, id: &str| {
        let (ticket, line) = (successor.ticket(), successor.line.clone());
        let path = ticket.to_str().unwrap();
        let replace = ["member", "replace", old, &line, "--id", id, "--lost", "--confirm", "spare", "--ticket", path];
        scope(|scope| {
            let replacing = scope.spawn(|| cli.ok(&replace));
            wait_until("the ticket of the new node", PATIENCE, || ticket.exists() || replacing.is_finished());
            successor.start(Some(&ticket));
        });
        cli.ok(&replace);
        assert_eq!(member(&cli, &successor.name).unwrap()["id"].to_string(), id, "a repetition removed the successor");
        assert!(holders(&cli, "release").contains(&successor.name));
    };
    let mut namesake = Newcomer::init(&cluster, "spare");
    replace("spare", &mut namesake, "5");
    namesake.kill();
    cli.ok(&["member", "remove", "spare", "--lost", "--confirm", "spare"]);

    // The key still lists node 5 when the name passes to a node that never starts.
    let add = |id| {
        fs::remove_dir_all(&namesake.directory).unwrap();
        let node = Newcomer::init(&cluster, "spare");
        let ticket = node.ticket();
        wait_until("the last change", PATIENCE, || members(&cli)["settled"] == true);
        cli.ok(&["member", "add", &node.line, "--id", id, "--learner", "--ticket", ticket.to_str().unwrap()]);
    };
    add("6");
    let mut last = Newcomer::init(&cluster, "node7");
    let (line, ticket) = (last.line.clone(), last.ticket());
    let by_name =
        ["member", "replace", "spare", &line, "--id", "7", "--wait", "1s", "--ticket", ticket.to_str().unwrap()];
    wait_until("the last change", PATIENCE, || members(&cli)["settled"] == true);
    for _begun_and_resumed in 0..2 {
        cli.call(&by_name).says("has not come up");
    }
    replace("6", &mut last, "7");

    add("8");
    cli.call(&by_name).exits(2).says("member 8 and of the former member 6");
    cli.ok(&["member", "remove", "spare"]);

    // Clients that know only the genesis find the new node, and none of the former members.
    stranger(&cluster, "creator").ok(&["key", "create", "later", "--roster", "node1,node2,node7"]);
    let examined = stranger(&cluster, "doctor").call(&["doctor", "-o", "json"]).json();
    assert_eq!(nodes_in(&examined), ["node1", "node2", "node3", "node7"]);
}

#[test]
fn an_earlier_namesakes_keys_move_while_the_leaving_node_waits_for_approval() {
    let cluster = Cluster::start(3);
    let cli = cluster.cli();
    let _approver = cluster.new_client("approver", "auditor", "*");
    cli.ok(&["group", "add", "custodians", "approver"]);
    let (mut earlier, mut successor) = (Newcomer::init(&cluster, "spare"), Newcomer::init(&cluster, "node5"));
    join(&cluster, &mut earlier, "4");
    join(&cluster, &mut successor, "5");
    cli.ok(&["key", "create", "narrow", "--roster", "node1,node2,spare", "--threshold", "2"]);
    cli.ok(&["key", "create", "wide", "--roster", "node1,node2,node3,spare,node5", "--threshold", "2"]);
    earlier.kill();
    fs::remove_dir_all(&earlier.directory).unwrap();
    cli.ok(&["member", "remove", "spare", "--lost", "--confirm", "spare"]);
    wait_until("the removal", PATIENCE, || members(cli)["settled"] == true);

    let mut leaving = Newcomer::init(&cluster, "spare");
    join(&cluster, &mut leaving, "6");
    cli.ok(&["key", "create", "a-root", "--class", "master", "--roster", "node1,node2,spare", "--threshold", "2"]);
    let ticket = successor.ticket();
    let replace = ["member", "replace", "6", &successor.line, "--id", "5", "--ticket", ticket.to_str().unwrap()];
    cli.refused(5, "approval_needed", &replace).says("key `a-root`");

    assert_eq!(holders(cli, "narrow"), ["node1", "node2", "node5"]);
    // The only node without a share of this key is the one that is leaving.
    assert_eq!(holders(cli, "wide"), ["node1", "node2", "node3", "node5"]);
    assert_eq!(holders(cli, "a-root"), ["node1", "node2", "spare"]);
}

#[test]
fn a_client_that_missed_a_change_finds_the_new_node() {
    let cluster = Cluster::start(3);
    let cli = cluster.cli();
    cli.ok(&["audit", "init"]);
    let mut fourth = Newcomer::init(&cluster, "node4");
    join(&cluster, &mut fourth, "4");
    let homes = Cell::new(0);
    let unaware = || stranger(&cluster, &format!("home{}", homes.replace(homes.get() + 1)));

    unaware().ok(&["key", "create", "later", "--roster", "node1,node2,node4"]);
    unaware().refused(4, "roster_unreachable", &["key", "refresh", "later", "--absent", "node4"]);
    unaware().call(&["blame", "show", "node4"]).says("nothing of this kind against node4");
    unaware().ok(&["audit", "log", "--node", "node4"]);
    unaware().ok(&["audit", "key"]).prints("node4");
    let all = ["node1", "node2", "node3", "node4"];
    let examined = eventually("a healthy cluster", PATIENCE, || {
        Some(unaware().call(&["doctor", "-o", "json"])).filter(|doctor| doctor.code == 0)
    });
    assert_eq!(nodes_in(&examined.json()), all);

    // Gives node4 a usage record.
    unaware().ok(&["key", "create", "pair", "--roster", "node1,node4", "--threshold", "2"]);
    unaware().ok(&["sign", "pair", &cluster.write("message", "text")]);
    let archive = cluster.scratch("node4.archive");
    unaware().ok(&["audit", "archive", "create", "--node", "node4", "--out", archive.to_str().unwrap()]);
    assert!(archive.exists());
    Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let client = cli.library().await;
        let (node, page) = (Name::new("node4").unwrap(), Page { from: u64::MAX, down: true, limit: 1 });
        assert_eq!(client.usage_log(&node, page, &Filter::default()).await.unwrap().lines.len(), 1);
    });

    // These endpoints accept connections and never answer.
    let silent = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let addresses = silent.iter().map(|listener| listener.local_addr().unwrap().to_string());
    let endpoints = Vec::from_iter(addresses.chain([cluster.endpoint(1)]));
    wait_until("a refresh past the silent endpoint", PATIENCE, || {
        unaware().endpoints(&endpoints[2..]).call(&["audit", "log", "--node", "node4"]).code == 0
    });
    // Three silent endpoints outlast the refresh.
    assert_eq!(nodes_in(&unaware().endpoints(&endpoints).json(&["audit", "verify", "--cluster"])), all);

    let (id, place) = (cluster.genesis().cluster_id(), Place::of_entry(1));
    let event = json!({ "id": place.id(&id), "cluster_id": id.to_string(), "text": "news" }).to_string();
    let identity = keyfile::load(&fourth.directory.join("identity")).unwrap();
    let signature = webhook::sign((place, &id), (1, event.as_bytes()), &[], &identity);
    let verify = ["events", "verify", &cluster.write("event", event), "--timestamp", "1", "--signature", &signature];
    unaware().ok(&verify).prints("node4 sent this");

    fourth.kill();
    unaware().call(&["audit", "log", "--refused", "--timeout", "2s"]).says("cannot read refusals from node4");
}

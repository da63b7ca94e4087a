//! Draining and replacing a node move its shares.

use std::fs;
use std::thread::scope;

use symbolon_tests::{Cli, Cluster, PATIENCE, assert_signs, public_key, wait_until};

use super::{Newcomer, holders, join, member, members, nodes_in, stranger};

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
    cli.ok(&["client", "remove", "admin"]);
    cli.refused(3, "unknown_client", &["member", "list"]);
    second.refused(5, "last_administrator", &["client", "remove", "second"]);
}

#[test]
fn a_refused_removal_lists_five_keys() {
    let cluster = Cluster::start(3);
    let cli = cluster.cli();
    let listed = |option| {
        let refused = cli.refused(5, "still_needed", &["member", "remove", "node3", option]).error();
        refused["details"]["keys"].clone()
    };
    let keys = ["a", "b", "c", "d", "e", "f"];
    for key in keys {
        cli.ok(&["key", "create", key, "--threshold", "3"]);
    }
    assert_eq!(listed("--lost"), serde_json::json!(keys[..5]));

    for key in keys {
        cli.ok(&["key", "revoke", key, "--reason", "retired"]);
    }
    assert_eq!(listed("--drain"), serde_json::json!(keys.map(|key| format!("{key} version 1 (revoked)"))[..5]));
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
    let ticket = fourth.ticket();
    let line = fourth.line.clone();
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

/// Replaces `old` by a new node under dual control, with one approval.
fn replace_with_one_approval(cluster: &Cluster, approver: &Cli, old: &str, id: &str, options: &[&str]) -> Newcomer {
    let cli = cluster.cli();
    let name = format!("node{id}");
    let mut new = Newcomer::init(cluster, &name);
    let ticket = new.ticket();
    let line = new.line.clone();
    let replace =
        [&["member", "replace", old, &line, "--id", id, "--ticket", ticket.to_str().unwrap()], options].concat();
    let proposal = || cli.refused(5, "approval_needed", &replace).error()["details"]["proposal"].clone();
    let digest = proposal();
    assert_eq!(proposal(), digest, "proposed twice");
    approver.ok(&["approval", "approve", digest.as_str().unwrap()]).prints("its place in every key");
    scope(|scope| {
        let replacing = scope.spawn(|| cli.ok(&replace));
        wait_until("the ticket of the new node", PATIENCE, || ticket.exists() || replacing.is_finished());
        new.start(Some(&ticket));
    });
    cli.ok(&replace);
    for key in ["one", "two"] {
        let holders = holders(cli, key);
        assert!(holders.contains(&name) && !holders.contains(&old.to_owned()), "{holders:?}");
    }
    new
}

#[test]
fn under_dual_control_a_replacement_takes_one_approval() {
    let mut cluster = Cluster::start(3);
    let cli = cluster.cli().clone();
    let (approver, _) = cluster.new_client("approver", "auditor", "*");
    cli.ok(&["group", "add", "approvers", "approver"]);
    let public = cli.create_key("one", &[]);
    cli.ok(&["key", "create", "two", "--purpose", "encrypt"]);
    let policy = cli.ok(&["report", "compliance", "--print-policy"]).text();
    cli.ok(&["policy", "put", "dual-control", &cluster.write("dual-control.cedar", policy)]);

    cluster.kill(3);
    wait_until("node3 to count as down", PATIENCE, || {
        cli.status().is_some() && member(&cli, "node3").unwrap()["reachable"] == false
    });
    let _fourth = replace_with_one_approval(&cluster, &approver, "node3", "4", &["--lost"]);
    let _fifth = replace_with_one_approval(&cluster, &approver, "node2", "5", &[]);
    assert!(member(&cli, "node2").is_none());
    assert_eq!(cli.json(&["approval", "list", "--all"])["proposals"].as_array().unwrap().len(), 2);
    assert_signs(&cli, "one", &public, b"moved twice");
}

#[test]
fn an_operator_hears_before_the_approval_that_it_cannot_move_the_log_key() {
    let cluster = Cluster::start(3);
    let cli = cluster.cli();
    let (operator, _) = cluster.new_client("operator", "operator", "*");
    let _approver = cluster.new_client("approver", "auditor", "*");
    cli.ok(&["group", "add", "approvers", "approver"]);
    cli.ok(&["audit", "init"]);
    let policy = cli.ok(&["report", "compliance", "--print-policy"]).text();
    cli.ok(&["policy", "put", "dual-control", &cluster.write("dual-control.cedar", policy)]);

    let new = Newcomer::init(&cluster, "node4");
    let ticket = new.ticket();
    let replace = ["member", "replace", "node3", &new.line, "--id", "4", "--ticket", ticket.to_str().unwrap()];
    operator.call(&replace).exits(5).says("node3 holds the log key");
    assert!(!cli.call(&replace).exits(5).stderr.contains("log key"));

    operator.call(&[&replace[..], &["--justification", "old disk"]].concat()).exits(5);
    assert_eq!(operator.json(&["approval", "list"])["proposals"][0]["justification"], "old disk");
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
        let ticket = successor.ticket();
        let line = successor.line.clone();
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
    let line = last.line.clone();
    let ticket = last.ticket();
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
    let mut earlier = Newcomer::init(&cluster, "spare");
    let mut successor = Newcomer::init(&cluster, "node5");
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
fn a_voter_that_never_started_can_be_moved_although_no_majority_answers() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli().with("SYMBOLON_REQUIRE_MAJORITY", "1");
    let node = Newcomer::init(&cluster, "mistake");
    cli.ok(&["member", "add", &node.line, "--id", "2", "--ticket", node.ticket().to_str().unwrap()]);
    let address = cluster.free_address();
    // The command cannot finish before that voter has started, and signed the change.
    wait_until("the new address", PATIENCE, || {
        let _ = cli.call(&["member", "move", "mistake", "--peer", &address, "--timeout", "1s"]);
        members(&cli).to_string().contains(&address)
    });
}

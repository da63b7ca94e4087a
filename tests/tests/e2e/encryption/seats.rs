//! Versions with seats: their margins, their holders' changes, their restore, and what each node knows.

use std::collections::BTreeSet;
use std::fs;

use serde_json::{Value, json};
use symbolon_protocol::id::NodeId;
use symbolon_tests::{Cluster, PATIENCE, Shell, hurt, memory, stopped, wait_until, workspace};

use super::post_quantum::{READ, WRITE, current_core};
use crate::backup::{GOOD_BACKUP, deal, deal_directory, successor, with_custodians};
use crate::backup_service::{ONCE, restore};
use crate::membership::{Newcomer, join};

const DECRYPT: &str = "symbolon decrypt file --context tenant=a | cmp - plain; test $(symbolon secret get db) = value";

fn create(sh: &Shell, options: &str) {
    sh.ok(&format!(
        "symbolon key create data --purpose encrypt {options}; symbolon key create tokens --purpose derive {options}
         {WRITE}"
    ));
}

fn versions(sh: &Shell, key: &str) -> Value {
    sh.ok(&format!("symbolon key show {key} -o json")).json()["versions"].clone()
}

/// The quantum threshold of each version.
fn quantum_thresholds(sh: &Shell, key: &str) -> Value {
    versions(sh, key)
        .as_array()
        .unwrap()
        .iter()
        .map(|version| version["holders_needed"]["to_attack_without_curve"].clone())
        .collect()
}

/// Waits until `status` gives `data` these margins for reading and writing, and `tokens` the latter, and reports any
/// condition that is named.
fn await_margins(sh: &Shell, reading: i64, writing: i64, condition: Option<&str>) {
    wait_until("the margins", PATIENCE, || {
        let status = sh.run("symbolon status -o json || true").json();
        let is_reported =
            |code| status["problems"].as_array().is_some_and(|all| all.iter().any(|one| one["condition"] == code));
        let key = |name| {
            status["keys"]
                .as_array()
                .and_then(|keys| keys.iter().find(|key| key["name"] == name))
                .cloned()
                .unwrap_or_default()
        };
        [&key("data")["margin"], &key("data")["write_margin"], &key("tokens")["margin"]] == [reading, writing, writing]
            && condition.is_none_or(is_reported)
    });
}

#[tokio::test]
async fn a_strict_cluster_of_five_writes_with_four_reads_with_three_and_keeps_seats_apart() {
    let mut cluster = Cluster::start_with(5, &["--strict"]);
    let sh = Shell::new(cluster.cli());
    create(&sh, "");
    sh.ok("symbolon key show data")
        .prints("an attacker needs 3 holders; with a broken curve, 2\n")
        .prints("4 holders must be up to write, and 3 to read");
    sh.ok("symbolon key show tokens").prints("4 holders must be up to write, and 4 to read");
    sh.ok("symbolon config show --out cluster.toml; symbolon config plan cluster.toml; cat cluster.toml")
        .prints("# 4 holders must be up to write, and 3 to read\n[keys.data]")
        .prints("quantum_threshold = 2");
    sh.ok("symbolon key list").prints("3 of 5 (4 to write)").prints("4 of 5");
    sh.ok("symbolon key create tight --purpose encrypt --threshold 4").says("leaves its quantum threshold at 1");
    sh.ok("symbolon key create low --purpose encrypt --quantum-threshold 1");
    let automatic =
        r#"symbolon config show | sed '/^.keys.low.$/a quantum_threshold = "auto"' | symbolon config plan -"#;
    sh.fails(2, "key rotate low --quantum-threshold auto", automatic);
    sh.ok("symbolon report algorithms").prints("also needs several nodes");
    sh.run("symbolon decrypt file --context tenant=b").exits(6);
    await_margins(&sh, 2, 1, None);

    cluster.stop(5);
    cluster.wait_ready();
    await_margins(&sh, 1, 0, Some("keys_at_write_margin"));
    sh.ok(&format!("symbolon key refresh data; {READ}; symbolon encrypt data plain --out more"));
    for command in ["key rotate data", "key create late --purpose derive"] {
        let command = format!("symbolon {command} --roster node1,node2,node3,node4,node5");
        sh.fails(4, "node5", &command).says("or name another roster");
        sh.fails(4, "needs its whole roster, and lacks node5", &format!("{command} --allow-degraded"));
    }
    sh.fails(4, "--allow-degraded goes on", "symbolon key rotate low");

    cluster.stop(4);
    cluster.wait_ready();
    await_margins(&sh, 0, -1, Some("keys_cannot_write"));
    sh.ok(&format!("{DECRYPT}; symbolon status")).prints("3 (4 to write)");
    sh.run("symbolon decrypt file --context tenant=b").exits(6).says("context");
    for command in ["encrypt data plain --out none", "derive tokens disk"] {
        sh.fails(4, "4 holders are needed", &format!("symbolon {command}")).says("the key is not lost");
    }

    cluster.rejoin(4);
    cluster.rejoin(5);
    await_margins(&sh, 2, 1, None);
    cluster.stop(1);
    cluster.wait_ready();
    sh.ok(&format!("{READ}; symbolon encrypt data plain --out healed"));
    cluster.rejoin(1);
    sh.ok(&format!("symbolon key refresh data; {READ}"));

    let core = current_core(&cluster).await;
    let has_memory = memory::dump_all(&cluster, &sh.path(""));
    cluster.kill_all();
    let own = [1, 2, 3, 4, 5].map(|node| {
        let share = stopped::share(&cluster.config(node.into()), &core).unwrap();
        BTreeSet::from_iter(share.prf_keys(&core, NodeId::new(node).unwrap()).unwrap().iter().copied())
    });
    let all = BTreeSet::from_iter(own.iter().flatten().copied());
    let among = |bytes: Vec<u8>| {
        BTreeSet::from_iter(all.iter().copied().filter(|key| memchr::memmem::find(&bytes, key).is_some()))
    };
    let found_in = |file| among(fs::read(file).unwrap());
    for (node, own) in (1..).zip(own) {
        assert_eq!((own.len(), all.len()), (4, 5));
        let sealed =
            stopped::shares(&cluster.config(node)).iter().flat_map(|share| share.to_bytes().to_vec()).collect();
        assert_eq!(among(sealed), own, "the sealed records of node {node}");
        assert!(
            hurt::files(&cluster.node_directory(node).join("store"), "", "")
                .into_iter()
                .all(|file| found_in(file).is_empty())
        );
        assert!(!has_memory || found_in(sh.path(&node.to_string())).is_subset(&own), "the memory of node {node}");
    }
    assert!(
        !has_memory || (1..=5).any(|node| !found_in(sh.path(&node.to_string())).is_empty()),
        "the search finds keys"
    );
}

#[test]
fn no_node_gets_a_second_seat_and_one_command_follows_a_loss() {
    let cluster = Cluster::start(5);
    let sh = Shell::new(cluster.cli());
    create(&sh, "--quantum-threshold 2 --threshold 2 --roster node1,node2,node3 --rotate-every 90d");
    sh.ok("symbolon key create other --purpose encrypt --quantum-threshold 2 --threshold 2 --roster node1,node2,node3");
    sh.fails(2, "fix its threshold", "symbolon key reshare data --threshold 3");
    sh.fails(2, "at most 3 holders", "symbolon key reshare data --roster node1,node2,node3,node4");
    sh.fails(2, "at least 3 holders", "symbolon key reshare data --roster node1,node2");

    sh.ok("for key in data tokens; do symbolon key reshare $key --roster node4,node2,node3; done");
    sh.fails(2, "node1 and node4 have had the same one", "symbolon key reshare data --roster node4,node1,node3")
        .says("symbolon key rotate data");
    sh.ok(&format!("symbolon member remove node2 --drain; {READ}"));
    assert_eq!(versions(&sh, "data")[0]["holders"], json!(["node4", "node5", "node3"]));
    sh.fails(5, "none may ever have two", "symbolon member remove node5 --drain");

    sh.ok("symbolon key rotate other --roster node1,node3,node5; symbolon key revoke other --version 1 --reason moved
        symbolon key destroy other --version 1 --confirm other");
    sh.fails(5, "until the node is replaced: data, tokens", "symbolon member remove node4 --lost");
    sh.ok("symbolon member remove node4 --lost --confirm node4")
        .says("needs fewer holders, even after a resharing: data, tokens.");
    assert_eq!(versions(&sh, "data")[0]["seats"]["margin"], 1);
    sh.ok("symbolon key show data").prints("with the lost seats of node4 and a broken curve, it needs only 1 holder");
    let doctor = || sh.run("symbolon doctor 2>&1 || true").text();
    let told =
        ["keys `data`, `tokens`: a lost node had a seat", "needs 1 more holder", "automatic rotation has stopped"];
    wait_until("the margin that is left", PATIENCE, || {
        let report = doctor();
        told.iter().all(|text| report.contains(text))
    });
    sh.ok(DECRYPT);

    sh.ok("symbolon key rotate --all --exposed --dry-run").prints("2 pending");
    let done = sh.ok("symbolon key rotate --all --exposed -o json").json();
    assert_eq!([&done["done"], &done["secrets"]["done"]], [2, 1]);
    assert_eq!(sh.ok("symbolon key rotate --all --exposed -o json").json()["secrets"]["done"], 0);
    assert_eq!(["data", "tokens", "other"].map(|key| versions(&sh, key).as_array().unwrap().len()), [2; 3]);
    assert_eq!(versions(&sh, "data")[1]["seats"]["margin"], 2);
    sh.ok("symbolon rewrap file wrapped; for key in data tokens; do symbolon key delete $key --version 1 --confirm $key; done");
    sh.ok(DECRYPT);
    wait_until("the end of the problem", PATIENCE, || !doctor().contains("had a seat"));
}

#[test]
fn a_seat_is_lost_only_with_a_node_that_may_have_kept_its_keys() {
    let mut cluster = Cluster::start(5);
    let sh = Shell::new(cluster.cli());
    let options = "--quantum-threshold 2 --threshold 2 --roster node1,node2,node3,node4";
    create(&sh, options);
    sh.ok(&format!(
        "symbolon key create gone --purpose encrypt {options}
         symbolon key revoke gone --reason done; symbolon key destroy gone --confirm gone"
    ));
    wait_until("the destruction", PATIENCE, || versions(&sh, "gone")[0]["state"] == "destroyed");
    let margins = || ["data", "tokens", "gone"].map(|key| versions(&sh, key)[0]["seats"]["margin"].clone());

    // The dealers of `data` leave node5 out, and those of `tokens` try to reach it.
    cluster.stop(5);
    cluster.wait_ready();
    sh.ok("symbolon key reshare data --roster node1,node2,node3,node5 --absent node5
        symbolon key reshare tokens --roster node1,node2,node3,node5 --absent node4
        for key in data tokens; do symbolon key reshare $key --roster node1,node2,node3,node4; done
        symbolon member remove node5 --drain");
    assert_eq!(margins(), [2, 1, 2]);

    let mut successor = Newcomer::init(&cluster, "node6");
    join(&cluster, &mut successor, "6");
    sh.ok(&format!("symbolon member replace node1 '{}' --id 6 --ticket ticket", successor.line));
    wait_until("the old node's proof of erasure", PATIENCE, || margins() == [2, 1, 2]);
    let seats = versions(&sh, "data")[0]["seats"]["nodes"].clone();
    assert_eq!(seats[5], json!({ "node": "node6", "seat": 0, "lost": false }));
    // Every value now needs the new node.
    cluster.stop(2);
    wait_until("the data", PATIENCE, || sh.run(READ).code == 0);
}

#[test]
fn a_quantum_threshold_is_chosen_by_its_outcome_and_kept() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    let create = "symbolon key create data --purpose encrypt --quantum-threshold";
    sh.fails(2, "of at most 2", &format!("{create} 3"));
    sh.fails(2, "or `auto`", &format!("{create} 0"));
    sh.fails(2, "--purpose encrypt", "symbolon key create signing --quantum-threshold 2");
    sh.ok(&format!("{create} auto")).says("leaves its quantum threshold at 1").prints("2 holders must be up to write");
    sh.ok("symbolon key rotate --all --quantum-threshold 2")
        .says("all 3 holders of key `data` must be up")
        .says("preview");
    sh.ok("symbolon key rotate --all --quantum-threshold 2; symbolon key rotate data");
    sh.fails(2, "cannot have a quantum threshold of 2", "symbolon key rotate data --threshold 3");
    sh.ok("symbolon key rotate data --quantum-threshold 1; symbolon key rotate data");
    assert_eq!(quantum_thresholds(&sh, "data"), json!([1, 2, 2, 1, 1]));

    sh.ok("symbolon config show --out base.toml");
    let with = |value: &str| {
        format!(
            "{{ cat base.toml; printf '[keys.more]\npurpose = \"derive\"\nbackup = false\nquantum_threshold = {value}\n'; }} >cluster.toml"
        )
    };
    sh.fails(2, "of at most 2", &format!("{}; symbolon config plan cluster.toml", with("3")));
    sh.run(&format!("{}; symbolon config plan cluster.toml", with("2")))
        .exits(5)
        .prints("3 holders must be up to write, and 3 to read");
    sh.ok("symbolon config apply cluster.toml; symbolon config plan cluster.toml");
    assert_eq!(quantum_thresholds(&sh, "more"), json!([2]));
    sh.fails(2, "the key has 2", &format!("{}; symbolon config plan cluster.toml", with("1")));
}

#[test]
fn a_restore_keeps_the_seats_or_merges_them_on_request() {
    let old = Cluster::start(4);
    let sh = with_custodians(&old);
    create(&sh, "--backup --quantum-threshold 2");
    sh.fails(4, "too few holders dealt", "symbolon backup create --without node1 --out short.backup");
    sh.ok(GOOD_BACKUP);

    let (mut second, sh) = successor(old, &sh, 5);
    let from_custodians = |new: &Cluster, flag: &str| {
        format!("rm -f *.handover; {} {flag}; {} {flag}", deal(new, "alice"), deal(new, "carol"))
    };
    sh.ok("symbolon restore begin --from keys.backup --roster node1,node2 --out invitation");
    sh.fails(4, "needs 3 of its 4 seats filled", &from_custodians(&second, ""));
    sh.ok("rm invitation; symbolon restore begin --from keys.backup --out invitation");
    sh.ok(&format!(
        "{}; symbolon restore apply *.handover; symbolon restore confirm --all; {READ}",
        from_custodians(&second, "--merge-seats")
    ));
    let restored = &versions(&sh, "data")[0];
    assert_eq!((restored["holders"].as_array().unwrap().len(), &restored["seats"]["margin"]), (4, &json!(0)));
    sh.ok("symbolon key rotate data --roster node1,node2,node3,node4; cp $SYMBOLON_GENESIS second.genesis; rm invitation *.handover");
    assert_eq!(quantum_thresholds(&sh, "data"), json!([2, 2]));

    second.kill_all();
    (1..=3).for_each(|node| hurt::copy(&second.node_directory(node), &sh.path(&format!("node{node}"))));
    let (third, sh) = successor(second, &sh, 3);
    sh.ok("symbolon restore begin --from second.genesis --out invitation");
    sh.ok(&["node1", "node2", "node3"]
        .map(|directory| deal_directory(&third, directory) + " --merge-seats")
        .join("\n"));
    sh.ok("symbolon restore apply node?.handover").says("the seats of version 1 of key `data` are merged");
    sh.ok(&format!("symbolon restore confirm --all; {READ}; symbolon encrypt data plain --out more; symbolon key refresh data; {READ}"));
    assert_eq!(quantum_thresholds(&sh, "data"), json!([1, 1]));

    let (fourth, sh) = successor(third, &sh, 3);
    sh.ok(&format!(
        "rm invitation; symbolon restore begin --from keys.backup --out invitation; {}",
        from_custodians(&fourth, "")
    ));
    sh.ok("symbolon restore apply *.handover").says("has 3 holders, and needs 4 to encrypt or derive");
    sh.ok(&format!("symbolon restore confirm --all; {DECRYPT}"));
    for options in ["--dry-run", "--exposed --dry-run", "--exposed"] {
        sh.run(&format!("symbolon key rotate --all {options}")).exits(4).prints("a quantum threshold of at most 1");
    }
    sh.run("symbolon key rotate --all --exposed --quantum-threshold 2 --dry-run").exits(4).prints("2 failed");
    let moved = sh.ok("symbolon key rotate --all --exposed --quantum-threshold auto -o json").json();
    assert_eq!([&moved["done"], &moved["secrets"]["done"]], [2, 1]);
    sh.ok("symbolon encrypt data plain --out again; symbolon derive tokens disk");
    assert_eq!(quantum_thresholds(&sh, "data"), json!([2, 1]));
}

#[test]
fn frozen_seats_are_restored_from_a_file_from_disks_and_then_from_a_folder() {
    let finish = |sh: &Shell, apply: &str| {
        sh.ok(&format!("{apply}; symbolon restore confirm --all"));
        // Earlier releases would blame the dealers of a file that had their own format.
        assert_eq!(sh.ok("head -qn 1 *.handover | sort -u").text(), "symbolon restore handover v3");
        let read = "symbolon decrypt message.age | cmp - message; symbolon derive tokens disk | cmp - derived";
        wait_until("the frozen data", PATIENCE, || sh.run(read).code == 0);
        assert_eq!(quantum_thresholds(sh, "data"), json!([2]));
    };
    let first = Cluster::start(3);
    let sh = Shell::new(first.cli());
    let fixture = workspace().join("tests/fixtures/seats-v1.tar.gz");
    sh.ok(&format!("tar -xf {}; symbolon restore begin --from keys.backup --out invitation", fixture.display()));
    finish(&sh, &format!("{}; {}; symbolon restore apply *.handover", deal(&first, "alice"), deal(&first, "bob")));

    let (second, sh) = successor(first, &sh, 3);
    sh.ok("rm invitation *.handover; symbolon restore begin --from old.genesis --out invitation");
    sh.ok(&["node1", "node2"].map(|directory| deal_directory(&second, directory)).join("\n"));
    finish(&sh, "symbolon restore apply *.handover");
    sh.ok("rm invitation *.handover; symbolon identity new --file job
           symbolon client add job --public-key job.pub --role backup");
    wait_until("a complete folder", PATIENCE, || sh.run(ONCE).code == 0);

    let (third, sh) = successor(second, &sh, 3);
    finish(&sh, &restore(&third, "alice bob", ""));
}

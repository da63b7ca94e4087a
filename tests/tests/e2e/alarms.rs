//! Alarms that can be believed: crash loops and copies are reported, and an ordinary outage or stop raises no flood.

use std::fs;

use symbolon_tests::hurt::copy;
use symbolon_tests::{Cluster, PATIENCE, Shell, assert_signs, wait_until};

use crate::backup_service::{ONCE, prepared};

fn wait_for_condition(cluster: &Cluster, condition: &str) {
    wait_until(condition, PATIENCE, || cluster.cli_at(1).call(&["status", "-o", "json"]).text().contains(condition));
}

#[test]
fn a_crash_loop_is_reported_while_the_node_is_up() {
    let mut cluster = Cluster::start(3);
    for _ in 0..5 {
        assert!(!cluster.cli_at(1).call(&["status", "-o", "json"]).text().contains("member_restarting"));
        cluster.kill(3);
        cluster.rejoin(3);
    }
    wait_for_condition(&cluster, "member_restarting");
}

#[test]
fn the_peers_report_a_running_copy_of_a_node_and_keep_the_original() {
    let mut cluster = Cluster::start(3);
    let public = cluster.cli().create_key("all", &["--threshold", "3"]);
    let second = cluster.scratch("copy");
    cluster.stop(3);
    copy(&cluster.node_directory(3), &second);
    cluster.rejoin(3);
    let config = fs::read_to_string(second.join("symbolond.toml")).unwrap();
    let config = config.replace(&cluster.endpoint(3), &cluster.free_address());
    fs::write(second.join("symbolond.toml"), config.replace(&cluster.peer_address(3), &cluster.free_address()))
        .unwrap();
    let sh = Shell::new(&cluster.cli_at(1));
    let _copy = sh.spawn(&format!("exec symbolond run --config {}/symbolond.toml 2>copy.log", second.display()));

    wait_for_condition(&cluster, "member_duplicated");
    assert_signs(cluster.cli(), "all", &public, b"with the original");
    wait_until("the event", 2 * PATIENCE, || sh.ok("symbolon events --severity warning").text().contains("second"));
}

#[test]
fn a_leader_hands_over_before_it_stops_and_its_absence_floods_no_log() {
    let mut cluster = Cluster::start(3);
    let (cli, public) = cluster.release_key(2);
    let old = cluster.leader();
    cluster.stop(old);
    assert!(cluster.log(old).contains("handed leadership over"), "{}", cluster.log(old));

    let others = Vec::from_iter((1..=3).filter(|node| *node != old));
    let warnings = || others.iter().map(|node| cluster.log(*node).matches(" WARN ").count()).sum::<usize>();
    let before = warnings();
    let cli = cli.endpoints(&[cluster.endpoint(others[0])]);
    wait_until("the outage to be logged", 2 * PATIENCE, || {
        assert_signs(&cli, "release", &public, b"meanwhile");
        cluster.log(others[0]).contains("member.unreachable")
    });
    assert!(warnings() - before < 30, "{}", cluster.log(others[0]));
}

#[test]
fn the_backup_service_does_not_crowd_the_table_of_the_audit_log() {
    let cluster = Cluster::start(3);
    let sh = prepared(&cluster);
    sh.ok(ONCE);
    for (options, is_listed) in [("", false), ("--all", true), ("--client job", true), ("-o json", true)] {
        let listed = sh.ok(&format!("symbolon audit log {options}")).text();
        assert_eq!(listed.contains("record backup part"), is_listed, "{options}");
    }
    sh.ok("symbolon key revoke data --reason test; symbolon key create other; symbolon events -n 1")
        .says("key.revoked");
}

//! Creating, rotating and refreshing keys while one of three nodes is down, and healing them afterwards.

use serde_json::{Value, json};
use symbolon_tests::{Cli, Cluster, PATIENCE, Shell, eventually, public_key, wait_until};

pub(crate) fn take_down(cluster: &mut Cluster, node: usize) {
    cluster.kill(node);
    for other in (1..=cluster.count()).filter(|other| *other != node) {
        wait_until("the others to notice", PATIENCE, || {
            let status = cluster.cli_at(other).call(&["status", "-o", "json"]);
            status.code == 0
                && status.json()["nodes"][node - 1]["reachable"] == false
                && !status.json()["leader"].is_null()
        });
    }
}

fn in_status(cli: &Cli, key: &str) -> Value {
    cli.json(&["status"])["keys"].as_array().unwrap().iter().find(|one| one["name"] == key).unwrap().clone()
}

pub(crate) fn wait_healed(cli: &Cli, key: &str) {
    wait_until("the key to have three holders", PATIENCE, || {
        let status = in_status(cli, key);
        status["usable"] == 3 && status["open_epochs"] == json!([])
    });
    let status = in_status(cli, key);
    assert_eq!((&status["threshold"], &status["stale_names"]), (&json!(2), &json!([])), "{status}");
}

/// Signs, and has OpenSSL verify under the public key in `KEY.pem`.
fn assert_verifies(sh: &Shell, key: &str) {
    sh.ok(&format!(
        "echo message >message; symbolon sign {key} message --format raw --out - >signature
         openssl pkeyutl -verify -pubin -inkey {key}.pem -rawin -in message -sigfile signature"
    ));
}

#[test]
fn keys_made_without_a_node_heal_when_it_returns() {
    const KEYS: [&str; 3] = ["created", "rotated", "refreshed"];
    let mut cluster = Cluster::start(3);
    let cli = cluster.cli().clone();
    let sh = Shell::new(cluster.cli());
    let old = cli.create_key("rotated", &[]);
    let kept = cli.create_key("refreshed", &[]);
    take_down(&mut cluster, 3);

    for (command, key) in ["create", "rotate", "refresh"].into_iter().zip(KEYS) {
        cli.call(&["key", command, key]).exits(4).says("--allow-degraded");
        cli.ok(&["key", command, key, "--allow-degraded"]).says("no spare holder").says("node3");
        cli.ok(&["key", "show", key]).says("no spare holder");
    }
    assert!(public_key(&cli, "rotated", None) != old && public_key(&cli, "refreshed", None) == kept);
    cli.refused(4, "below_threshold", &["key", "create", "all", "--threshold", "3", "--allow-degraded"]);
    // Later operations need no flag, and keep waiting for the node.
    cli.ok(&["key", "rotate", "created"]).says("node3");
    cli.ok(&["key", "refresh", "created"]).says("node3");
    cli.ok(&["status"]).says("key `created` is degraded and has no spare holder");
    assert!(cli.call(&["doctor"]).text().contains("`: no holder to spare"));
    for key in KEYS {
        sh.ok(&format!("symbolon key export-public {key} --format pem --out {key}.pem"));
        assert_verifies(&sh, key);
    }

    cluster.rejoin(3);
    KEYS.iter().for_each(|key| wait_healed(&cli, key));
    wait_until("the version that was rotated out to heal too", PATIENCE, || {
        cli.json(&["key", "show", "created"])["versions"][0]["shares"]["stale"] == json!([])
    });
    assert!(!cli.ok(&["status"]).stderr.contains("degraded"));
    take_down(&mut cluster, 1);
    KEYS.iter().for_each(|key| assert_verifies(&sh, key));
}

#[test]
fn an_approved_degraded_rotation_heals_when_the_node_is_replaced() {
    let mut cluster = Cluster::start(3);
    let cli = cluster.cli().clone();
    let sh = Shell::new(cluster.cli());
    cli.create_key("release", &[]);
    let (alice, _) = cluster.new_client("alice", "auditor", "*");
    cli.ok(&["group", "add", "custodians", "alice"]);
    let policy = r#"@approval("1 of custodians") forbid (principal, action == Action::"rotate key", resource)
        when { context.request.hasTag("symbolon.absent") };"#;
    cli.ok(&["policy", "put", "degraded", &cluster.write("degraded.cedar", policy)]);
    take_down(&mut cluster, 3);

    let waiting = cli.refused(5, "approval_needed", &["key", "rotate", "release", "--allow-degraded"]).error();
    let digest = waiting["details"]["proposal"].as_str().unwrap();
    assert!(alice.ok(&["approval", "approve", digest]).text().contains("degraded: no share for node3"));
    wait_until("the new version", PATIENCE, || cli.state("release", 2) == "active");
    sh.ok("symbolon key export-public release --format pem --out release.pem");

    let peer = cluster.free_address();
    let client = cluster.free_address();
    sh.ok(&format!("symbolond init $STRICT --dir node4 --name node4 --peer {peer} --client {client} >enrolment"));
    let mut replacing = sh.spawn("symbolon member replace node3 enrolment --id 4 --lost --ticket ticket &>replace.log");
    wait_until("the ticket", PATIENCE, || sh.path("ticket").exists());
    sh.ok("echo y | symbolond join --dir node4 --ticket ticket $SYMBOLON_GENESIS");
    let _node = sh.spawn("symbolond run --config node4/symbolond.toml &>node4.log");
    assert!(eventually("the replacement", PATIENCE, || replacing.succeeded()), "{}", sh.read("replace.log"));
    wait_healed(&cli, "release");
    cluster.kill(1);
    wait_until("a signature", PATIENCE, || cli.sign("release", b"by nodes 2 and 4").code == 0);
    assert_verifies(&sh, "release");
}

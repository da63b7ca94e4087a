//! Rules of keys over the command line: classes, ages, schedules, and limits on use.

use std::time::Duration;

use serde_json::json;
use symbolon_tests::{Cluster, PATIENCE, assert_signs, date_in, wait_until};

#[test]
fn keys_keep_their_rules() {
    let mut cluster = Cluster::start(3);
    classes(&cluster);
    classes_of_the_cluster(&cluster);
    ages(&cluster);
    schedules(&cluster);
    rates(&cluster);
    uses(&mut cluster);
    some_rotate(&mut cluster);
}

/// Of many keys one cannot be rotated while a holder is away: the others are, and later that one too.
fn some_rotate(cluster: &mut Cluster) {
    let cli = cluster.cli().clone();
    for (key, roster) in [("lone", "node1,node2,node3"), ("pair-1", "node1,node2"), ("pair-2", "node1,node2")] {
        cli.ok(&["key", "create", key, "--roster", roster, "--threshold", "2", "--tag", "app=some"]);
    }
    cluster.kill(3);
    let all = ["key", "rotate", "--all", "--tag", "app=some", "--parallel", "1", "-o", "json"];
    let first = cli.call(&all).exits(4).json();
    assert_eq!((&first["done"], &first["failed"], &first["pending"]), (&json!(2), &json!(1), &json!(0)), "{first}");
    let failed = first["keys"].as_array().unwrap().iter().find(|key| key["state"] == "failed").unwrap();
    assert!(failed["key"] == "lone" && failed["reason"].as_str().is_some_and(|why| why.contains("node3")), "{first}");
    cluster.rejoin(3);
    let rest = cli.json(&[&all[..7], &["--before", first["before"].as_str().unwrap()]].concat());
    assert_eq!((&rest["done"], &rest["failed"]), (&json!(3), &json!(0)), "{rest}");
}

fn classes(cluster: &Cluster) {
    let cli = cluster.cli();
    cli.ok(&["key", "create", "login", "--class", "api", "--rate", "600", "--tag", "app=shop"]);
    let policy = &cli.json(&["key", "show", "login"])["policy"];
    let day = 24 * 3_600_000_u64;
    assert_eq!((&policy["class"], &policy["rate"]), (&json!("api"), &json!(600)), "{policy}");
    assert_eq!((&policy["max_age_ms"], &policy["rotate_every_ms"]), (&json!(120 * day), &json!(90 * day)));
    cli.ok(&["key", "create", "release", "--class", "signing", "--tag", "app=shop"]);

    let file = &cluster.write("artifact", "an artifact");
    assert_eq!(cli.json(&["sign", "--class", "signing", "--tag", "app=shop", file])["key"], "release");
    cli.ok(&["key", "create", "release-2", "--class", "signing"]);
    let many = cli.refused(2, "invalid_argument", &["sign", "--class", "signing", file]).error();
    assert_eq!(many["details"]["keys"], json!(["release (active)", "release-2 (active)"]), "{many}");
    assert_eq!(cli.json(&["key", "rotate", "--all", "--class", "signing", "--dry-run"])["pending"], 2);
    cli.refused(2, "invalid_argument", &["key", "create", "odd", "--max-age", "30d", "--rotate-every", "30d"]);
}

/// What an administrator says of a class binds whoever makes keys of it.
fn classes_of_the_cluster(cluster: &Cluster) {
    let cli = cluster.cli();
    let (keeper, _) = cluster.new_client("keeper", "key-admin", "wrap*");
    let set = cli.json(&["class", "set", "kek", "--max-age", "30d", "--rotate-every", "20d", "--quorum", "all"]);
    assert_eq!((&set["binding"], &set["quorum"]), (&json!(true), &json!("all")), "{set}");
    keeper.refused(3, "permission_denied", &["class", "reset", "kek"]);

    keeper.ok(&["key", "create", "wrapping", "--class", "kek"]);
    let key = keeper.json(&["key", "show", "wrapping"]);
    assert_eq!(key["policy"]["max_age_ms"], json!(30 * 24 * 3_600_000_u64), "{key}");
    assert_eq!(key["versions"][0]["threshold"], 3, "{key}");
    let older = ["key", "create", "wrapped", "--class", "kek", "--max-age", "never"];
    let details = &keeper.refused(2, "invalid_argument", &older).error()["details"];
    assert_eq!((&details["rule"], &details["allowed"]), (&json!("max-age"), &json!("at most 30d")), "{details}");
    let weaker = keeper.refused(2, "invalid_argument", &["key", "reshare", "wrapping", "--threshold", "2"]).error();
    assert_eq!(weaker["details"]["rule"], "threshold", "{weaker}");

    let reset = cli.json(&["class", "reset", "kek"]);
    assert_eq!((&reset["binding"], &reset["quorum"]), (&json!(false), &json!("majority")), "{reset}");
    keeper.ok(&older);
}

fn ages(cluster: &Cluster) {
    let cli = cluster.cli();
    cli.ok(&["key", "create", "old"]);
    cli.ok(&["key", "create", "aging", "--max-age", "12s"]);
    wait_until("a version to be too old", PATIENCE, || cli.state("aging", 1) == "expired");
    assert!(cli.sign("aging", b"x").code == 5);
    cli.ok(&["key", "rotate", "aging"]);
    assert!(cli.json(&["key", "show", "aging"])["versions"][1]["expires"].is_string(), "the next one ages too");
    grace(cluster);
    // Nothing stops signing because of a new rule, and a warning says what is to come.
    cli.refused(5, "wrong_state", &["key", "policy", "old", "--max-age", "10s"]);
    assert_eq!(cli.state("old", 1), "active");
    cli.ok(&["key", "policy", "old", "--max-age", "30d", "--warn", "60d"]);
    let warnings = cli.json(&["status"])["warnings"].to_string();
    assert!(warnings.contains("key `old` expires in 29 days"), "{warnings}");
}

/// What a version signed that was rotated out counts for a while.
fn grace(cluster: &Cluster) {
    let cli = cluster.cli();
    cli.ok(&["key", "create", "replaced", "--grace", "8s"]);
    let file = &cluster.write("signed before", "signed before");
    let signature = cli.ok(&["sign", "replaced", file]).text().trim().to_owned();
    cli.ok(&["key", "rotate", "replaced"]);
    cli.ok(&["verify", "replaced", file, &signature]);
    wait_until("the grace to be over", PATIENCE, || cli.state("replaced", 1) == "expired");
    let refused = cli.refused(5, "wrong_state", &["verify", "replaced", file, &signature]).error();
    assert!(refused["message"].as_str().unwrap().contains("grace is over"), "{refused}");
    cli.ok(&["verify", "replaced", file, &signature, "--allow-revoked"]);
}

fn schedules(cluster: &Cluster) {
    let cli = cluster.cli();
    cli.ok(&["key", "create", "planned"]);
    let soon = date_in(Duration::from_secs(5));
    assert_eq!(cli.json(&["key", "schedule", "planned", "suspend", "--at", &soon])["number"], 1);
    cli.ok(&["key", "schedule", "planned", "revoke", "--reason", "its time is over", "--at", "2d"]);
    let listed = cli.json(&["key", "schedule"]);
    assert_eq!(listed["actions"].as_array().unwrap().len(), 2, "{listed}");
    assert_eq!(listed["actions"][1]["reason"], "its time is over", "{listed}");
    wait_until("a suspension by schedule", PATIENCE, || cli.state("planned", 1) == "suspended");
    cli.ok(&["key", "schedule", "planned", "--cancel", "2"]);
    assert_eq!(cli.json(&["key", "schedule", "planned"])["actions"], json!([]));
    cli.refused(5, "not_found", &["key", "schedule", "planned", "--cancel", "2"]);
    cli.refused(2, "invalid_argument", &["key", "schedule", "planned", "rotate", "--at", "2020-01-01"]);

    // What a client left behind does not happen once it is gone.
    cli.ok(&["key", "resume", "planned"]);
    let (leaver, identity) = cluster.new_client("leaver", "key-admin", "planned");
    let soon = date_in(Duration::from_secs(5));
    leaver.ok(&["key", "schedule", "planned", "revoke", "--reason", "revenge", "--at", &soon]);
    cli.ok(&["client", "remove", "leaver"]);
    wait_until("the action to be over", PATIENCE, || cli.json(&["key", "schedule"])["actions"] == json!([]));
    assert_eq!(cli.state("planned", 1), "active");
    let by = |kind: &str| {
        let told = cli.json(&["events", "--after", "0", "--kind", kind, "--key", "planned"]);
        told["events"][0]["details"]["scheduled_by"].as_str().map(str::to_owned)
    };
    wait_until("the event of that", PATIENCE, || by("key.schedule-missed") == Some(identity.public().to_string()));
    assert!(by("key.suspended").is_some() && by("key.schedule-cancelled").is_some(), "who had scheduled it");
}

/// Two signatures a minute at each of three holders, of whom two sign: three at most.
fn rates(cluster: &Cluster) {
    let cli = cluster.cli();
    cli.ok(&["key", "create", "seldom", "--rate", "2"]);
    let codes = [1, 2, 3, 4].map(|number| cli.sign("seldom", &[number]).code);
    assert_eq!((codes[0], codes[1], codes[3]), (0, 0, 4), "{codes:?}");
    let file = cluster.write("one more", "one more");
    let refused = cli.refused(4, "rate_limited", &["sign", "seldom", &file]).error();
    assert!(refused["details"]["seconds"].as_u64().is_some_and(|seconds| (1..=60).contains(&seconds)), "{refused}");
    let (other, _) = cluster.new_client("other", "signer", "seldom");
    assert_eq!(other.sign("seldom", b"each client by itself").code, 0);
}

fn uses(cluster: &mut Cluster) {
    let cli = cluster.cli().clone();
    let public = cli.create_key("thrice", &["--uses", "3"]);
    for number in 1..=3 {
        assert_signs(&cli, "thrice", &public, &[number]);
    }
    let file = &cluster.write("the fourth", "the fourth");
    for node in 1..=3 {
        cli.endpoints(&[cluster.endpoint(node)]).refused(5, "uses_spent", &["sign", "thrice", file]);
    }
    cli.ok(&["key", "rotate", "thrice"]);
    cli.ok(&["sign", "thrice", file]);

    // A holder that starts again does not know what was used, and takes what is given from then on.
    let public = cli.create_key("counted", &["--uses", "1000", "--threshold", "3"]);
    assert_signs(&cli, "counted", &public, b"before");
    cluster.kill(3);
    cluster.rejoin(3);
    wait_until("the restarted node to sign", PATIENCE, || cli.sign("counted", b"x").code == 0);
    assert_signs(&cli, "counted", &public, b"after");
}

#[test]
fn a_limit_that_is_lowered_holds_for_serials_that_were_given_before() {
    let cluster = Cluster::start(3);
    let cli = cluster.cli_at(1);
    cli.ok(&["key", "create", "release", "--uses", "6400"]);
    cli.sign("release", b"the first of a block of a hundred").exits(0);
    assert_eq!(cli.json(&["key", "policy", "release", "--uses", "2"])["enforced"], "byzantine");
    cli.sign("release", b"the second").exits(0);
    assert_eq!(cli.sign("release", b"the third").error_code(), "uses_spent");
}

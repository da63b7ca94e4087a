//! Setting up nodes, and what new keys get by default.

use std::os::unix::fs::MetadataExt as _;

use serde_json::Value;
use symbolon_tests::{Cluster, PATIENCE, Shell, wait_until};

const BACK_UP: &str = "symbolon --identity backup backup run --dir folder --once";

#[test]
fn join_installs_only_a_confirmed_genesis_that_has_the_node() {
    let sh = Shell::offline();
    sh.ok("symbolon identity new --file admin
        for node in a b; do symbolond init --dir $node --name $node --peer 127.0.0.1:1 --client 127.0.0.1:2; done
        for out in one two; do symbolond genesis --name c --admin admin=admin.pub --enrolment a/enrolment --out $out; done");
    let id = |file: &str| sh.read(file).lines().nth(1).unwrap().rsplit(' ').next().unwrap().to_owned();
    let one = id("one");
    let two = id("two");
    sh.fails(1, "symbolond join", "symbolond check --config a/symbolond.toml");
    sh.fails(1, "not confirmed", "symbolond join --dir a one").says(&one);
    sh.fails(1, "not confirmed", "echo n | symbolond join --dir a one");
    sh.fails(1, &format!("not of {two}"), &format!("symbolond join --dir a one --cluster {two}"));
    sh.fails(1, "not a member", "echo y | symbolond join --dir b one");
    sh.fails(1, "symbolond init", "symbolond join --dir c one");
    let line = "symbolon-genesis-v1:$(grep -v '^[#s]' one | tr -d '\\n')";
    sh.fails(1, "copy all of it", &format!("line={line}; symbolond join --dir a ${{line%??}}"));
    assert!(!sh.path("a/genesis").exists() && !sh.path("b/genesis").exists());

    sh.ok(&format!("symbolond join --dir a {line} --cluster {one}; symbolond join --dir a - <one; cmp one a/genesis"));
    sh.fails(1, "belongs to cluster", &format!("symbolond join --dir a two --cluster {two}"));
    sh.fails(1, "did not start", "program=$(command -v symbolond); PATH=$PWD $program join --dir a one --start");
}

#[test]
fn init_turns_metrics_on_at_a_port_of_their_own() {
    let sh = Shell::offline();
    let init = "symbolond init --dir node --name a --peer 127.0.0.1:1 --client 127.0.0.1:2 --metrics";
    sh.fails(2, "--metrics", &format!("{init} localhost"));
    sh.fails(1, "port 2 is that of --client", &format!("{init} 0.0.0.0:2"));
    assert!(!sh.path("node").exists());
    sh.ok(&format!("{init} 127.0.0.1:3"));
    assert!(sh.read("node/symbolond.toml").contains("[metrics]\nlisten = \"127.0.0.1:3\"\n"));
}

#[test]
fn under_root_the_files_belong_to_the_service_user() {
    let sh = Shell::offline();
    let init = "symbolond init --dir node --name a --peer 127.0.0.1:1 --client 127.0.0.1:2 --owner";
    sh.fails(1, "no user", &format!("{init} no-such-user"));
    if sh.ok("id -u").text().trim() != "0" {
        return symbolon_tests::skip("disk", "init --owner", "it needs root");
    }
    sh.ok(&format!(
        "chmod 755 .; symbolon identity new --file admin; {init} nobody
        symbolond genesis --name c --admin admin=admin.pub --enrolment node/enrolment --out genesis
        chmod 600 genesis; echo y | symbolond join --dir node genesis"
    ));
    for file in ["", "identity", "seal.key", "symbolond.toml", "genesis"] {
        assert_ne!(sh.path("node").join(file).metadata().unwrap().uid(), 0, "{file}");
    }
}

#[test]
fn doctor_lists_keys_that_never_refresh_and_each_missing_production_step() {
    let cluster = Cluster::start(3);
    let cli = cluster.cli();
    let sh = Shell::new(cli);
    await_open_steps(&sh, "", "administrators operator log_key custodians backup_service recommended_settings");
    cli.ok(&["audit", "init"]);
    cli.ok(&["key", "create", "plain"]);
    cli.ok(&["key", "create", "fixed", "--refresh-every", "never"]);
    for key in ["audit-log", "plain"] {
        let shown = cli.json(&["key", "show", key]);
        assert_eq!(shown["policy"]["refresh_every_ms"], 30 * 86_400_000_u64, "{shown}");
        assert!(shown["versions"][0]["shares"]["refresh_due"].is_string(), "{shown}");
    }
    let doctor = || cli.call(&["doctor"]).text();
    wait_until("the warning", PATIENCE, || doctor().contains("1 never refreshed automatically: fixed"));
    cli.ok(&["key", "policy", "fixed", "--refresh-every", "30d"]);
    wait_until("the warning to end", PATIENCE, || !doctor().contains("never refreshed"));

    take_production_steps(&sh);
    give_every_key_a_waiting_time(&sh);
}

/// Waits until `doctor --production` with these options finds just these steps open, and exits accordingly.
#[track_caller]
fn await_open_steps(sh: &Shell, options: &str, steps: &str) {
    wait_until(&format!("the open steps to be: {steps}"), PATIENCE, || {
        let output = sh.run(&format!("symbolon doctor --production -o json {options}"));
        let answer: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let checks = answer["production"]["checks"].as_array().into_iter().flatten();
        let open = checks.filter(|check| check["level"] != "ok").map(|check| check["name"].as_str().unwrap());
        answer["healthy"] == true
            && Vec::from_iter(open).join(" ") == steps
            && output.code == if steps.is_empty() { 0 } else { 4 }
    });
}

/// Takes all but the waiting times, in a cluster with a log key and the signing keys `plain` and `fixed`.
fn take_production_steps(sh: &Shell) {
    sh.ok("symbolon key policy plain --min-deletion-wait 1h");
    wait_until("plain doctor to pass, and to name a step", PATIENCE, || {
        let output = sh.run("symbolon doctor");
        output.code == 0 && output.text().contains("can be erased in less than a day: fixed, plain")
    });
    sh.ok("symbolon cluster settings --recommended").says("the cluster has no custodians");
    sh.ok("for role in admin operator backup; do
             symbolon identity new --file $role; symbolon client add other-$role --public-key $role.pub --role $role
           done
           for name in alice bob; do symbolon custodian new $name; done; symbolon custodian set --threshold 2 *.custodian");
    sh.ok("symbolon cluster settings --recommended").says("not included in backups: fixed, plain.");
    sh.ok(&format!("symbolon backup include plain; symbolon backup include fixed; {BACK_UP}"));
    // Both wait out the delay of their inclusion.
    await_open_steps(sh, "", "key_backups deletion_wait");
    sh.ok("for key in plain fixed; do symbolon backup exclude $key; done");
}

fn give_every_key_a_waiting_time(sh: &Shell) {
    const ALL: &str = "symbolon key policy --all --min-deletion-wait";
    let states = |code: i32, arguments: &str| {
        let keys = sh.run(&format!("{ALL} {arguments} -o json")).exits(code).json()["keys"].clone();
        let state = |key: &Value| format!("{}={}", key["key"].as_str().unwrap(), key["state"].as_str().unwrap());
        Vec::from_iter(keys.as_array().unwrap().iter().map(state)).join(" ")
    };
    let days = |key: &str| {
        let shown = sh.ok(&format!("symbolon key show {key} -o json")).json();
        shown["deletion"]["min_wait_seconds"].as_u64().unwrap() / 86_400
    };
    sh.ok(r#"symbolon key create plain/hmac --purpose derive --no-backup --tag vault.companion=plain --min-deletion-wait 30d
             symbolon group add staff other-admin
             echo '@approval("1 of staff") forbid (principal, action == Action::"set key policy", resource == Key::"fixed");' |
               symbolon policy put careful -"#);
    sh.fails(2, "above 0s", &format!("{ALL} 0s"));
    assert_eq!(states(0, "7d --dry-run"), "audit-log=skipped fixed=pending plain=pending plain/hmac=skipped");
    assert_eq!(states(5, "7d"), "audit-log=skipped fixed=waiting plain=changed plain/hmac=skipped");
    assert_eq!(states(5, "7d"), "audit-log=skipped fixed=waiting plain=skipped plain/hmac=skipped");
    assert_eq!(states(5, "8d"), "audit-log=skipped fixed=failed plain=skipped plain/hmac=skipped");
    // Whichever of them is listed last, the shorter one counts.
    let longer =
        sh.run("symbolon key policy fixed --min-deletion-wait 9d -o json 2>&1 | grep -oEm1 '[0-9a-f]{64}'").text();
    assert_eq!(states(5, "8d"), "audit-log=skipped fixed=failed plain=skipped plain/hmac=skipped");
    sh.ok(&format!("symbolon approval withdraw {}", longer.lines().next().unwrap()));
    let proposals = sh.ok("symbolon approval list -o json").json()["proposals"].clone();
    let [proposal] = proposals.as_array().unwrap().as_slice() else { panic!("{proposals}") };
    sh.ok(&format!("symbolon --identity admin approval approve {}; {BACK_UP}", proposal["digest"].as_str().unwrap()));
    await_open_steps(sh, "", "");
    assert_eq!(["fixed", "plain", "plain/hmac"].map(days), [7, 30, 30]);

    // An operator cannot read the policies, one of which may hide a key.
    await_open_steps(sh, "--identity operator", "shutting_out visibility");
}

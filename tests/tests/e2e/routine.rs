//! Routine work without an outage: roles, identities, reloading, and shipping the uses of keys.

use std::collections::BTreeSet;

use nix::sys::signal::Signal;
use serde_json::Value;
use symbolon_tests::{Cluster, PATIENCE, Shell, wait_until};

use crate::startup::edit_config;
use crate::webhooks::Receiver;

fn prepare(cluster: &Cluster) -> Shell {
    let sh = Shell::new(cluster.cli());
    sh.ok("symbolon key create release --threshold 3; date >m; for name in app next; do symbolon identity new --file $name; done");
    sh
}

#[test]
fn roles_are_added_together_and_removed_one_by_one() {
    let cluster = Cluster::start(3);
    let sh = prepare(&cluster);
    let add = "symbolon client add app --public-key app.pub";
    sh.fails(2, "--secret applies to none", &format!("{add} --role signer --key release --secret 'a/*'"));
    sh.fails(2, "requires the secrets", &format!("{add} --role signer,secret-reader --key release"));
    sh.ok(&format!("{add} --role signer --key release"));
    let all = format!("{add} --role signer,decrypter,secret-reader --key release --key 'app-*' --secret 'app/*'");
    sh.ok(&all).prints("decrypter on app-*, secret-reader on app/*");
    sh.fails(5, "already", &all);
    sh.fails(5, "set-identity", "symbolon client add app --public-key next.pub --role auditor,encrypter --key '*'");

    sh.fails(5, "client list", "symbolon client remove-role app --role signer,auditor --key release");
    sh.ok("symbolon sign release m --identity app; symbolon client remove-role app --role signer --key release");
    sh.run("symbolon sign release m --identity app").exits(3);
    sh.ok("symbolon client list").prints("signer on app-*").prints("decrypter on release");

    sh.ok("symbolon group add custodians app");
    sh.ok(r#"echo '@approval("1 of custodians") forbid (principal, action == Action::"add client", resource);' | symbolon policy put two -"#);
    let proposals = || {
        sh.run(&format!("{add} --role auditor,encrypter --key x -o json")).exits(5).error()["details"]["proposals"]
            .clone()
    };
    let first = proposals();
    assert_eq!((first.as_array().unwrap().len(), &first), (2, &proposals()));
    sh.ok("symbolon client remove app").says("group `custodians` has 0 of the 1 clients");
}

#[test]
fn a_client_changes_its_identity_with_an_overlap() {
    let cluster = Cluster::start(3);
    let sh = prepare(&cluster);
    sh.ok("symbolon client add app --public-key app.pub --role signer --key release
           symbolon client set-identity app --public-key next.pub --overlap 1h
           for identity in app next; do symbolon sign release m --identity $identity; done
           symbolon client set-identity app --public-key next.pub
           symbolon sign release m --identity next");
    sh.run("symbolon sign release m --identity app").exits(3);
    let uses = sh.ok("symbolon audit log --node node1 --client app -o json").json();
    assert_eq!(
        uses["entries"].as_array().unwrap().iter().filter(|entry| entry["granted"] == true).count(),
        3,
        "{uses}"
    );
}

#[test]
fn a_change_of_identity_is_proposed_once_and_succeeds_when_it_is_approved() {
    let cluster = Cluster::start(3);
    let sh = prepare(&cluster);
    let (approver, _) = cluster.new_client("approver", "auditor", "*");
    sh.ok(r#"symbolon client add app --public-key app.pub --role signer --key release; symbolon group add leads approver
             echo '@approval("1 of leads") forbid (principal, action == Action::"add client", resource);' | symbolon policy put two -"#);
    let change = "symbolon client set-identity app --public-key next.pub -o json --overlap";
    let proposal = |overlap| sh.run(&format!("{change} {overlap}")).exits(5).error()["details"]["proposal"].clone();
    let first = proposal("1h");
    assert_eq!(first, proposal("1h"));
    approver.ok(&["approval", "approve", first.as_str().unwrap()]);
    sh.ok(&format!("{change} 1h; symbolon sign release m --identity app"));
    assert!(proposal("1m").is_string(), "a shorter overlap is another change");
}

#[test]
fn an_administrator_changes_its_identity_and_keeps_its_seats() {
    let cluster = Cluster::start(3);
    let sh = prepare(&cluster);
    sh.ok("symbolon client add bob --public-key app.pub --role admin; symbolon group add leads bob");
    wait_until("the second seat", PATIENCE, || {
        sh.run("symbolon client add bob --public-key app.pub --role operator").code == 0
    });
    sh.fails(3, "another administrator", "symbolon client set-identity bob --public-key next.pub --identity app");
    sh.ok("symbolon client set-identity bob --public-key next.pub --overlap 1h
           for identity in app next; do symbolon sign release m --identity $identity; done");
    sh.ok("symbolon group list").prints("bob");
    let relocate = "symbolon member move node3 --client 127.0.0.1:1 --identity";
    sh.fails(3, "use the client's new one", &format!("{relocate} app"));
    sh.ok("symbolon identity new --file third");
    sh.fails(
        3,
        "only your current identity",
        "symbolon client set-identity admin --public-key third.pub --identity app",
    );
    sh.run("symbolon sign release m --identity third").exits(3);
    sh.ok(&format!("{relocate} next; symbolon client set-identity bob --public-key next.pub"));
    sh.run("symbolon sign release m --identity app").exits(3);
    // A client that knows only the genesis file follows every link.
    assert!(!sh.ok("XDG_STATE_HOME=$PWD/fresh symbolon member list").stderr.contains("proved"));
}

#[test]
fn a_node_reloads_its_settings_and_keeps_them_if_the_file_is_wrong() {
    let mut cluster = Cluster::start(3);
    let sh = prepare(&cluster);
    let receiver = Receiver::start(None, &[]);
    let mut reload = |from: &str, to: &str, logged: &str| {
        edit_config(&cluster, 1, |text| text.replace(from, to));
        cluster.signal(1, Signal::SIGHUP);
        wait_until(logged, PATIENCE, || cluster.log(1).contains(logged));
    };
    let hook = format!(
        "\nlog_filter = \"info\"\n[[webhook]]\nname = \"hook\"\nurl = \"http://127.0.0.1:{}/\"\nonly_leader = false\n",
        receiver.port
    );
    reload("max_mib = 16384", "max_mib = 77", "reloaded the configuration");
    reload("log_filter = \"info", "log_filter = \"inof", "`inof` is not a level");
    reload("max_requests = 1024", "max_requests = 7", "need a restart settings=\"max_requests\"");
    reload("max_mib = 77", "max_mib = \"many\"", "the previous one stays in use");
    sh.run("symbolon doctor --all").prints("of 77 MiB");
    edit_config(&cluster, 1, |text| text.replace("\"many\"", "77").replace("log_filter", "# log_filter") + &hook);
    cluster.signal(1, Signal::SIGHUP);
    wait_until("the new webhook", PATIENCE, || {
        sh.ok("symbolon key suspend release; symbolon key resume release");
        !receiver.wait_for(0).is_empty()
    });
    assert_eq!(cluster.log(1).matches("symbolond starting").count(), 1);
}

fn lines(text: &str) -> Vec<Value> {
    text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
}

/// The node and number of each signature.
fn signatures(text: &str) -> Vec<(String, u64)> {
    let signed = lines(text).into_iter().filter(|line| line["type"] == "use" && line["key"] == "release");
    signed.map(|line| (line["node"].as_str().unwrap().to_owned(), line["number"].as_u64().unwrap())).collect()
}

#[test]
fn uses_are_shipped_once_across_restarts_and_every_gap_is_named() {
    let mut cluster = Cluster::start(3);
    let sh = prepare(&cluster);
    let once = "symbolon audit follow --cursor cursor --once";
    sh.ok("symbolon sign release m; touch out");
    assert_eq!(sh.ok("symbolon audit follow --from-now --once").text(), "");
    let follower = sh.spawn("exec symbolon audit follow --cursor cursor >out 2>err");
    wait_until("the first signature", PATIENCE, || signatures(&sh.read("out")).len() == 3);
    cluster.kill(2);
    wait_until("a warning", PATIENCE, || sh.read("err").contains("cannot read the usage log of node2"));
    let saved = sh.read("cursor");
    cluster.rejoin(2);
    sh.ok("symbolon sign release m");
    wait_until("the second", PATIENCE, || signatures(&sh.read("out")).len() >= 6 && sh.read("cursor") != saved);
    drop(follower);
    let shipped = signatures(&sh.read("out"));
    assert_eq!(BTreeSet::from_iter(&shipped).len(), shipped.len(), "{shipped:?}");
    sh.ok(once);

    sh.ok("symbolon sign release m; symbolon audit archive create --node node3 --out archive --trim");
    wait_until("the trim", PATIENCE, || !sh.ok("symbolon audit log --node node3").text().contains("release"));
    let resumed = sh.ok(once).says("of node3 were trimmed").text();
    assert_eq!(
        BTreeSet::from_iter(signatures(&resumed).into_iter().map(|(node, _)| node)),
        ["node1", "node2"].map(String::from).into()
    );
    let gap = lines(&resumed).into_iter().find(|line| line["type"] == "gap").unwrap();
    let last = shipped.iter().filter(|(node, _)| node == "node3").map(|(_, number)| number).max().unwrap();
    assert_eq!((&gap["node"], &gap["from"], &gap["cause"]), (&"node3".into(), &(last + 1).into(), &"trimmed".into()));
    assert_eq!(sh.ok(once).text(), "");

    sh.fails(1, "is not a cursor file", "symbolon audit follow --once --cursor m");
    sh.run("symbolon audit follow --once --identity app").exits(3);
    cluster.kill(3);
    sh.fails(4, "node3", once);
}

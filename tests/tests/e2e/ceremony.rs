//! A key that is made before witnesses, from the command line, and the record of it.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use symbolon_protocol::id::NodeId;
use symbolon_protocol::identity::PublicKey;
use symbolon_tests::liar::{Liar, Lies};
use symbolon_tests::{Cli, Cluster, binary, public_key, run, signature_of};

/// Nobody named a class, so it is a master key.
fn signs_with_a_custodian(cluster: &Cluster, alice: &Cli, public: &PublicKey) {
    let cli = cluster.cli();
    let file = cluster.scratch("certificate");
    assert_eq!(cli.json(&["key", "show", "root-ca"])["policy"]["class"], "master");
    cli.ok(&["group", "add", "custodians", "alice"]);
    fs::write(&file, "the first certificate").unwrap();
    let sign = ["sign", "root-ca", file.to_str().unwrap()];
    let waits = cli.refused(5, "approval_needed", &sign).error();
    alice.ok(&["approval", "approve", waits["details"]["proposal"].as_str().unwrap()]);
    assert!(public.verifies_raw(b"the first certificate", &signature_of(&cli.json(&sign))));
}

fn refuses_a_status_in_another_nodes_name(cluster: &Cluster, alice: &Cli, check: &str) {
    let address = cluster.free_address();
    let liar = Liar::start_at(&address, cluster.genesis(), &cluster.identity(3), &cluster.endpoint(3));
    liar.tell(Lies { status: Some(|status, _| status.asked = NodeId::new(2).unwrap()), ..Lies::default() });
    let attest = ["ceremony", "attest", "root-ca", "--node", "node3", "--check", check];
    alice.endpoints(&[address]).refused(6, "bad_certificate", &attest).says("answered in place of node3");
}

#[test]
fn a_root_key_is_made_before_witnesses_and_the_record_proves_it() {
    let cluster = Cluster::start(3);
    let cli = cluster.cli();
    let [alice, bob, carl] = ["alice", "bob", "carl"].map(|client| cluster.new_client(client, "auditor", "none").0);

    let plan = |participants: &[&'static str]| [&["ceremony", "plan", "root-ca"], participants].concat();
    cli.refused(2, "invalid_argument", &plan(&["--participant", "admin=node1", "--participant", "alice=node2"]));
    let people = ["--participant", "admin=node1", "--participant", "alice=node2,node3", "--participant", "bob"];
    let planned = cli.json(&plan(&people));
    let digest = planned["digest"].as_str().unwrap();
    let told = alice.json(&["approval", "show", digest])["what"].as_str().unwrap().to_owned();
    assert!(told.contains("make key `root-ca`") && told.contains("witnessed by `bob`"), "{told}");

    carl.refused(5, "not_found", &["ceremony", "confirm", digest]);
    alice.ok(&["ceremony", "confirm", digest]);
    let early = cli.refused(5, "approval_needed", &["ceremony", "run", digest]).error();
    assert_eq!(early["details"]["missing"], json!(["bob"]), "{early}");
    bob.ok(&["ceremony", "confirm", digest]);
    let made = cli.json(&["ceremony", "run", digest]);
    let check = made["check_value"].as_str().unwrap();
    assert_eq!(made["key_id"], digest);

    // Each reads the value from the nodes that it answers for.
    let attest = |who: &Cli, node: &str, check: &str| {
        who.call(&["ceremony", "attest", "root-ca", "--node", node, "--check", check, "-o", "json"])
    };
    let wrong = "0000 ".repeat(8);
    assert_eq!(attest(&alice, "node2", &wrong).exits(6).error_code(), "wrong_check_value");
    assert_eq!(attest(&alice, "node1", check).exits(3).error_code(), "permission_denied");
    refuses_a_status_in_another_nodes_name(&cluster, &alice, check);
    for (who, node) in [(cli, "node1"), (&alice, "node2"), (&alice, "node3")] {
        let record = cluster.scratch("early.json");
        cli.refused(5, "wrong_state", &["ceremony", "record", "root-ca", "--out", record.to_str().unwrap()]);
        assert_eq!(attest(who, node, check).exits(0).json()["node"], node);
    }

    let [record, page] = ["record.json", "record.html"].map(|file| cluster.scratch(file));
    let [to, html] = [&record, &page].map(|path| path.to_str().unwrap());
    let closed = cli.json(&["ceremony", "record", "root-ca", "--out", to, "--page", html]);
    assert!(closed["entry"].as_u64().is_some(), "{closed}");
    assert_eq!(attest(&alice, "node2", check).exits(5).error_code(), "wrong_state");
    let public = public_key(cli, "root-ca", None);
    assert_eq!(closed["public_key"], public.to_string());
    signs_with_a_custodian(&cluster, &alice, &public);
    let text = fs::read_to_string(&page).unwrap();
    assert!(text.contains(check) && text.contains("bob") && !text.contains("http") && !text.contains("<script"));

    // Whoever has genesis needs no cluster and no identity.
    let genesis = cli.path("SYMBOLON_GENESIS");
    let verify = |file: &Path| {
        let mut command = Command::new(binary("symbolon"));
        command
            .env_clear()
            .args(["ceremony", "verify", file.to_str().unwrap(), "-o", "json", "--genesis"])
            .arg(&genesis);
        run(&mut command, b"", Duration::from_secs(20))
    };
    assert_eq!(verify(&record).exits(0).json(), closed);
    let whole: Value = serde_json::from_str(&fs::read_to_string(&record).unwrap()).unwrap();
    let changed = |path: &str, value: Value| {
        let mut other = whole.clone();
        *other.pointer_mut(path).unwrap() = value;
        let file = cluster.scratch("changed.json");
        fs::write(&file, other.to_string()).unwrap();
        verify(&file).exits(6).error_code()
    };
    for (path, value) in [
        ("/ceremony/public_key", json!("00".repeat(32))),
        ("/ceremony/participants/0/name", json!("mallory")),
        ("/ceremony/release", json!("9.9.9")),
        ("/evidence/anchor", json!(null)),
        ("/evidence/record", json!("01")),
    ] {
        assert_eq!(changed(path, value), "verification_failed", "{path}");
    }
}

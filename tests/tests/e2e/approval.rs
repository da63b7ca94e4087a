//! Changes and signatures that wait for approvals, from the command line.

use std::fs;

use serde_json::json;
use symbolon_tests::{Cluster, PATIENCE, Shell, assert_signs, signature_of, wait_until};

const TWO: &str = r#"@approval("2 of custodians")
forbid (principal, action == Action::"revoke key", resource);
"#;

#[test]
fn a_key_is_revoked_when_two_custodians_agree() {
    let cluster = Cluster::start(3);
    let cli = cluster.cli();
    let public = cli.create_key("release", &[]);
    let [alice, bob, carl] = ["alice", "bob", "carl"].map(|client| cluster.new_client(client, "auditor", "*").0);
    cli.ok(&["group", "add", "custodians", "alice"]);
    let policy = cluster.scratch("approvals.cedar");
    let put = ["policy", "put", "approvals", policy.to_str().unwrap()];
    fs::write(&policy, TWO.replace("revoke key", "show key")).unwrap();
    let refused = cli.refused(2, "invalid_argument", &put).error();
    assert!(refused["message"].as_str().unwrap().contains("only uses of keys and changes"), "{refused}");
    fs::write(&policy, TWO).unwrap();
    let warned = cli.ok(&put);
    assert!(warned.stderr.contains("group `custodians` has 1 of the 2 clients"), "{warned}");
    cli.ok(&["group", "add", "custodians", "bob"]);
    let enough = cli.ok(&put).says("group `custodians` has no spare approver");
    assert!(!enough.stderr.contains("of the 2 clients"), "{enough}");

    let asked = cli.refused(5, "approval_needed", &["key", "revoke", "release", "--reason", "leaked"]).error();
    let digest = asked["details"]["proposal"].as_str().unwrap();
    assert_signs(cli, "release", &public, b"nothing is taken away yet");
    let log = cli.json(&["audit", "log", "--action", "revoke-key"]);
    assert_eq!(log["entries"][0]["outcome"], "waits for approval", "{log}");
    alice.refused(5, "not_found", &["approval", "show", "00000000"]);
    let shown = alice.json(&["approval", "show", &digest[..8]]);
    assert_eq!(shown["digest"], digest);
    let what = r#"revoke all versions of key `release` for good, because: "leaked""#;
    assert_eq!((&shown["what"], &shown["asked_by"]), (&json!(what), &json!("admin")), "{shown}");

    let first = alice.json(&["approval", "approve", digest]);
    assert_eq!((&first["state"], &first["enforced"]), (&json!("waiting"), &json!(null)), "{first}");
    assert_eq!(first["still_needs"], json!({ "custodians": 1 }), "{first}");
    let again = alice.refused(5, "already_exists", &["approval", "approve", digest]).error();
    assert!(again["hint"].as_str().unwrap().contains("nothing to do"), "{again}");
    carl.refused(3, "permission_denied", &["approval", "approve", digest]);
    cli.refused(3, "permission_denied", &["approval", "approve", digest]);
    assert_eq!(bob.json(&["approval", "list"])["proposals"][0]["approved"], json!(["alice"]));

    let last = bob.json(&["approval", "approve", digest]);
    assert_eq!((&last["state"], &last["enforced"]), (&json!("executed"), &json!("byzantine")), "{last}");
    assert_eq!(cli.state("release", 1), "revoked");
    alice.refused(5, "wrong_state", &["approval", "reject", digest]);
    assert_eq!(bob.json(&["approval", "list"]), json!({ "proposals": [] }));
    assert_eq!(bob.json(&["approval", "list", "--all"])["proposals"][0]["state"], "executed");
}

#[test]
fn a_change_is_called_off_by_who_approves_and_by_who_asked() {
    let cluster = Cluster::start(3);
    let cli = cluster.cli();
    cli.ok(&["key", "create", "release"]);
    let (alice, _) = cluster.new_client("alice", "auditor", "*");
    cli.ok(&["group", "add", "custodians", "alice"]);
    let policy = cluster.write("approvals.cedar", TWO.replace("2 of", "1 of"));
    cli.ok(&["policy", "put", "approvals", &policy]);
    for (who, word, state) in [(&alice, "reject", "rejected"), (cli, "withdraw", "withdrawn")] {
        let asked = cli.refused(5, "approval_needed", &["key", "revoke", "release", "--reason", word]).error();
        let digest = asked["details"]["proposal"].as_str().unwrap();
        assert_eq!(who.json(&["approval", word, digest])["state"], state);
        alice.refused(5, "wrong_state", &["approval", "approve", digest]);
        assert_eq!(cli.state("release", 1), "active");
    }
}

/// Mass rotation asks once for each key, however often it is gone on with.
#[test]
fn a_plan_of_rotations_waits_for_approvals() {
    let cluster = Cluster::start(3);
    let cli = cluster.cli();
    ["release", "nightly"].iter().for_each(|key| drop(cli.ok(&["key", "create", key])));
    let (alice, _) = cluster.new_client("alice", "auditor", "*");
    cli.ok(&["group", "add", "custodians", "alice"]);
    let policy = cluster.scratch("approvals.cedar");
    let rule = r#"@approval("1 of custodians") forbid (principal, action == Action::"rotate key", resource == Key::"release");"#;
    fs::write(&policy, rule).unwrap();
    cli.ok(&["policy", "put", "approvals", policy.to_str().unwrap()]);

    let plan = cli.json(&["key", "rotate", "--all"]);
    assert_eq!((&plan["done"], &plan["waiting"], &plan["failed"]), (&json!(1), &json!(1), &json!(0)), "{plan}");
    let again = cli.json(&["key", "rotate", "--all", "--before", plan["before"].as_str().unwrap()]);
    assert_eq!((&again["done"], &again["waiting"]), (&json!(1), &json!(1)), "{again}");
    let waiting = alice.json(&["approval", "list"])["proposals"].as_array().unwrap().clone();
    assert_eq!(waiting.len(), 1, "{waiting:?}");
    alice.ok(&["approval", "approve", waiting[0]["digest"].as_str().unwrap()]);
    wait_until("the approved rotation", PATIENCE, || cli.state("release", 1) == "rotated");
}

#[test]
fn nobody_weakens_or_destroys_a_master_key_alone() {
    let cluster = Cluster::start(3);
    let cli = cluster.cli();
    cli.ok(&["key", "create", "root-ca", "--class", "master", "--threshold", "3"]);
    let waits = |arguments: &[&str]| {
        assert_eq!(cli.call(&[arguments, &["-o", "json"]].concat()).error_code(), "approval_needed")
    };
    waits(&["key", "rotate", "root-ca", "--threshold", "2"]);
    waits(&["key", "reshare", "root-ca", "--threshold", "2"]);
    cli.ok(&["key", "revoke", "root-ca", "--reason", "this must not wait"]);
    waits(&["key", "destroy", "root-ca", "--confirm", "root-ca"]);
}

#[test]
fn a_master_key_signs_the_file_that_a_custodian_approved() {
    let cluster = Cluster::start(3);
    let cli = cluster.cli();
    let public = cli.create_key("root-ca", &["--class", "master"]);
    let (alice, _) = cluster.new_client("alice", "auditor", "none");
    let [file, other] = ["an intermediate", "something else"].map(|text| cluster.write(text, text));
    let sign = ["sign", "--class", "master", file.as_str()];

    let refused = cli.refused(3, "permission_denied", &sign).error();
    assert_eq!(refused["details"]["group"], "custodians", "nobody could approve it: {refused}");
    cli.ok(&["group", "add", "custodians", "alice"]);
    let proposal = |arguments: &[&str]| {
        let refused = cli.refused(5, "approval_needed", arguments).error();
        refused["details"]["proposal"].as_str().unwrap().to_owned()
    };
    let digest = proposal(&sign);
    let justified = |text| [&sign[..], &["--justification", text]].concat();
    assert_eq!(proposal(&justified("first")), digest, "asked once");
    let warns = |text| cli.call(&justified(text)).exits(5).stderr.contains("the first one stands");
    assert!(!warns("first") && warns("second"));
    assert_eq!(alice.json(&["approval", "list"])["proposals"].as_array().unwrap().len(), 1);

    let shown = alice.json(&["approval", "show", &digest, "--file", &file]);
    assert_eq!(shown["justification"], "first");
    let what = shown["what"].as_str().unwrap();
    assert!(what.contains("`root-ca`") && what.contains("raw, 15 bytes"), "{what}");
    alice.refused(6, "verification_failed", &["approval", "show", &digest, "--file", &other]);
    cli.refused(3, "permission_denied", &["approval", "approve", &digest]);
    alice.refused(2, "invalid_argument", &["approval", "approve", &digest[..31]]);
    let approved = alice.ok(&["approval", "approve", &digest[..32]]).text();
    assert!(approved.contains("raw, 15 bytes"), "{approved}");
    assert!(approved.contains("approved: `admin` can have it signed now, until "), "{approved}");

    let signed = cli.json(&sign);
    assert!(public.verifies_raw(b"an intermediate", &signature_of(&signed)), "{signed}");
    assert_ne!(proposal(&["sign", "root-ca", &other]), digest, "another file is another question");
    proposal(&["key", "policy", "root-ca", "--warn", "30d"]);
}

#[test]
fn an_approver_reviews_all_that_waits_with_its_reason_and_its_difference() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    sh.ok(r#"
        for name in alice eve app; do
          symbolon identity new --file $name
          symbolon client add $name --public-key $name.pub --role auditor --key '*'
        done
        symbolon group add custodians alice
        echo 'forbid (principal, action == Action::"sign", resource);' >old.cedar
        echo 'forbid (principal, action == Action::"encrypt", resource);' >new.cedar
        symbolon policy put limits old.cedar
        echo '@approval("1 of custodians")
          forbid (principal, action in [Action::"put policy", Action::"remove client"], resource);' >dual.cedar
        symbolon policy put dual dual.cedar"#);
    let review =
        |who: &str, answers: &str| sh.run(&format!("printf '{answers}' | symbolon --identity {who} approval review"));
    review("alice", "").prints("nothing waits for your vote");
    sh.fails(2, "not blank", "symbolon client remove app --justification ' '");
    let waits = "waits for approvals";
    sh.fails(5, waits, r"symbolon policy put limits new.cedar --justification $'ticket 7\ndigest 00\e[2J'");
    let removal = sh.fails(5, waits, "symbolon client remove app --justification retired");
    assert!(!removal.stderr.contains("commit"), "{removal}");
    sh.fails(5, waits, "symbolon client remove app");
    sh.fails(5, waits, "symbolon client remove eve");

    let listed = sh.ok("symbolon approval list -o json").json();
    let reasons =
        Vec::from_iter(listed["proposals"].as_array().unwrap().iter().map(|one| one["justification"].clone()));
    assert_eq!(reasons, [json!("ticket 7\ndigest 00\u{1b}[2J"), json!("retired"), json!(null), json!(null)]);
    let last = listed["proposals"][3]["digest"].as_str().unwrap();
    sh.fails(3, "did not ask for this", &format!("symbolon --identity alice approval justify {last} forged"));
    sh.ok(&format!("symbolon approval justify {last} 'has left'"));
    review("eve", "a\n").prints("nothing waits for your vote");

    // Neither an empty line, an unknown word nor the end of the input approves.
    let first = review("alice", r"\nyes\n");
    assert!(first.code == 0 && !first.text().contains('\u{1b}') && !first.text().contains("proposal 3"), "{first}");
    first.prints(r#"the requester says: "ticket 7\ndigest 00\u{1b}[2J""#).prints("proposal 2 of 4");
    let coloured = sh.ok("echo q | CLICOLOR_FORCE=1 NO_COLOR= symbolon --identity alice approval review");
    coloured.prints("\u{1b}[31m-     forbid (principal, action == Action::\"sign\"").prints("\u{1b}[32m+     forbid");

    // The third can no longer be executed, which does not hide the fourth.
    let decided = review("alice", r"s\na\na\nr\n");
    assert_eq!(decided.code, 5, "{decided}");
    decided.prints("approved: it is done").prints(r#""has left""#).prints("remove client is rejected");
    let clients = sh.ok("symbolon client list").text();
    assert!(clients.contains("eve") && !clients.contains("app"), "{clients}");
    sh.ok("symbolon audit log").prints("retired");
}

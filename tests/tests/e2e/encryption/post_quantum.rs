//! Post-quantum versions, from the migration to them until their destruction.

use std::fs;

use rand_core::OsRng;
use serde_json::{Value, json};
use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::generate::ShareSecret;
use symbolon_protocol::identity::Identity;
use symbolon_protocol::internal::backup::Dealt;
use symbolon_tests::{Cluster, PATIENCE, Shell, hurt, skip, stopped, wait_until};

use super::start;
use crate::backup::{GOOD_BACKUP, deal_directory, forge_handover, successor, with_custodians};

pub(super) const WRITE: &str = "echo text >plain; symbolon encrypt data plain --out file --context tenant=a
    symbolon datakey new data --out wrapped --key-out key; echo value | symbolon secret put db --key data
    symbolon derive tokens disk >derived; symbolon mac tokens plain >tag";
pub(super) const READ: &str =
    "symbolon decrypt file --context tenant=a | cmp - plain; symbolon datakey unwrap wrapped --out - | cmp - key
    test $(symbolon secret get db) = value
    symbolon derive tokens disk --version 1 | cmp - derived; symbolon mac tokens plain --verify $(cat tag)";

/// For each version, whether it is post-quantum.
fn protection(sh: &Shell, key: &str) -> Value {
    let shown = sh.ok(&format!("symbolon key show {key} -o json")).json();
    shown["versions"].as_array().unwrap().iter().map(|version| version["post_quantum"].clone()).collect()
}

fn steps(sh: &Shell) -> Value {
    let report = sh.ok("symbolon report algorithms -o json").json();
    report["plan"].as_array().unwrap().iter().map(|planned| json!([planned["step"], planned["keys"]])).collect()
}

fn create(sh: &Shell, options: &str) {
    sh.ok(&format!(
        "symbolon key create data --purpose encrypt --post-quantum {options}
         symbolon key create tokens --purpose derive --post-quantum {options}"
    ))
    .prints("post-quantum");
}

pub(super) async fn current_core(cluster: &Cluster) -> CertificateCore {
    let key = cluster.cli().library().await.show_key(&"data".parse().unwrap()).await.unwrap();
    key.any_current().unwrap().core.clone()
}

/// What the plugin sends to a version of age that knows labels, when it encrypts to these keys.
fn plugin_commands(sh: &Shell, keys: &str) -> String {
    let script = format!(
        r"{{ for key in {keys}; do printf -- '-> add-recipient %s\n\n' $(symbolon age recipient $key); done
            printf -- '-> wrap-file-key\n%021dA\n-> extension-labels\n\n-> done\n\n' 0; printf -- '-> ok\n\n%.0s' {{1..60}}; }} >commands
        age-plugin-symbolon --age-plugin recipient-v1 <commands | grep -E '^-> (labels|recipient-stanza|error) ' | cut -c4-"
    );
    sh.ok(&script).text()
}

#[test]
fn age_is_told_which_recipients_are_post_quantum() {
    let (_cluster, sh) = start();
    sh.ok("symbolon key create safe --purpose encrypt --post-quantum");
    assert_eq!(plugin_commands(&sh, "data"), "recipient-stanza 0 symbolon data");
    assert_eq!(plugin_commands(&sh, "safe"), "labels postquantum\nrecipient-stanza 0 symbolon safe");
    assert_eq!(plugin_commands(&sh, "safe data"), "error internal");
}

#[test]
fn a_version_that_a_lost_node_ever_held_is_flagged_until_it_is_deleted() {
    let cluster = Cluster::start(4);
    let sh = Shell::new(cluster.cli());
    let others = "--roster node1,node2,node3";
    sh.ok(&format!(
        "for key in held earlier; do symbolon key create $key --purpose encrypt --post-quantum --roster node1,node2,node4; done
         symbolon key create never --purpose encrypt --post-quantum {others}
         symbolon key reshare earlier {others}; symbolon report algorithms --check"
    ));
    // A node in the hands of a thief may well claim to have erased its share.
    let shares = || sh.ok("symbolon key show earlier").text();
    wait_until("the proof of erasure", PATIENCE, || !shares().contains("node4"));
    sh.ok("symbolon member remove node4 --lost --confirm node4").says("even after a resharing: earlier, held.");
    sh.ok(&format!("symbolon key reshare held {others}"));

    let exposed = |key: &str| {
        sh.ok(&format!("symbolon key show {key} -o json")).json()["versions"][0]["prf_key_exposed_to"].clone()
    };
    assert_eq!(["held", "earlier", "never"].map(exposed), [json!(["node4"]), json!(["node4"]), Value::Null]);
    sh.ok("symbolon key show held").prints("no longer post-quantum: node4");
    let doctor = || sh.run("symbolon doctor 2>&1 || true").text();
    assert!(doctor().contains("keys `earlier`, `held`: a lost node held a version"), "{}", doctor());
    assert_eq!(steps(&sh), json!([["rotate", ["earlier", "held"]]]));

    sh.ok("symbolon key rotate held; symbolon key rotate --all --post-quantum");
    assert_eq!(protection(&sh, "held"), json!([true, true]));
    assert_eq!((steps(&sh), protection(&sh, "never")), (json!([["reencrypt", ["earlier", "held"]]]), json!([true])));
    sh.run("symbolon report algorithms --check").exits(5).prints("No longer post-quantum");
    sh.ok("for key in earlier held; do symbolon key delete $key --version 1 --confirm $key; done
           symbolon report algorithms --check");
    wait_until("the end of the problem", PATIENCE, || !doctor().contains("a lost node held"));
}

#[test]
fn the_report_leads_through_the_migration() {
    let (_cluster, sh) = start();
    sh.ok(&format!("symbolon key create tokens --purpose derive; {WRITE}; cp file old"));
    sh.fails(2, "--purpose encrypt", "symbolon key create signing --post-quantum");
    sh.fails(2, "not `agree`", "symbolon key rotate inbox --post-quantum");
    assert_eq!(steps(&sh), json!([["rotate", ["data", "tokens"]], ["limit_exposure", ["inbox"]]]));
    sh.ok("symbolon report algorithms --check; symbolon cluster settings --enable post-quantum");
    sh.run("symbolon report algorithms --check").exits(5).prints("Still to be done: step 1.");
    sh.ok("symbolon cluster settings --disable post-quantum");

    sh.ok("symbolon key rotate --all --post-quantum")
        .says("rewrap --reencrypt")
        .says("`inbox` stays classical")
        .prints("2 done");
    sh.ok("symbolon key rotate --all --post-quantum; symbolon key rotate tokens");
    let found = ["data", "tokens", "inbox"].map(|key| protection(&sh, key));
    assert_eq!(found, [json!([false, true]), json!([false, true, true]), json!([false])]);
    assert_eq!(steps(&sh)[0], json!(["reencrypt", ["data", "tokens"]]));

    sh.ok(&format!("{READ}; symbolon rewrap --reencrypt file wrapped; symbolon secret rewrap --all"))
        .prints("keeps its value");
    sh.ok(&format!(
        "symbolon key revoke data --version 1 --reason migrated; symbolon key destroy data --version 1 --confirm data; {READ}"
    ));
    sh.run("symbolon decrypt old --context tenant=a").exits(5);
    assert_eq!(steps(&sh)[0], json!(["reencrypt", ["tokens"]]));
    sh.ok("symbolon report algorithms --cbom cbom.json").prints("Hybrid threshold PRF with AES-256-GCM");
    // Being asked for an envelope is no refusal.
    assert!(!sh.ok("symbolon audit log --refused").text().contains("unsupported"));
}

#[test]
fn reencrypting_replaces_the_file_key() {
    let (_cluster, sh) = start();
    sh.ok("symbolon encrypt data plain --out file --context tenant=a --not-before 2020-01-01; chmod 640 file; cp -p file old
        symbolon encrypt data plain --out armored --armor; symbolon encrypt inbox plain --out tip
        head -c -1 file >cut; cp cut cut.before
        symbolon key rotate data --post-quantum");
    sh.ok("symbolon rewrap file; cp file rewrapped").says("add --reencrypt");
    sh.ok("symbolon key create weak --purpose encrypt; symbolon rewrap --dry-run --to weak file")
        .says("loses that protection");
    sh.ok("echo value | symbolon secret put db --key data; symbolon secret rewrap db --to weak")
        .says("loses that protection");
    sh.ok("symbolon rewrap --reencrypt --dry-run file; cmp file rewrapped").prints("would rewrap");
    sh.ok("symbolon rewrap --reencrypt file armored").says("2 rewrapped");
    sh.ok("symbolon decrypt file --context tenant=a | cmp - plain; test $(stat -c %a file) = 640
        grep -q 'BEGIN AGE' armored; symbolon decrypt armored | cmp - plain
        for name in rewrapped file; do { head -c -140064 old; tail -c 140064 $name; } >$name.spliced; done
        symbolon decrypt rewrapped.spliced --context tenant=a | cmp - plain");
    sh.run("symbolon decrypt file.spliced --context tenant=a").exits(6);

    sh.run("symbolon rewrap --reencrypt cut").exits(6).prints("altered, truncated or extended");
    sh.ok("cmp cut cut.before; symbolon rewrap --reencrypt tip --key inbox --to data
        symbolon key suspend inbox; symbolon decrypt tip | cmp - plain");
}

#[test]
fn reencrypting_locks_nobody_out_and_revives_no_revoked_recipient() {
    let (_cluster, sh) = start();
    if sh.run("age --version").code != 0 {
        return skip("interop", "a file under two keys", "age is not installed");
    }
    sh.ok("symbolon key create other --purpose encrypt
        age -r $(symbolon age recipient data) -r $(symbolon age recipient other) -o both plain; symbolon key rotate other");
    sh.ok("cp both before; symbolon rewrap --reencrypt both").says("not post-quantum");
    sh.ok("for key in data other; do symbolon decrypt both --key $key | cmp - plain; done
        symbolon key revoke other --version 1 --reason left; cp before both");
    for options in ["--dry-run", ""] {
        sh.run(&format!("symbolon rewrap --reencrypt {options} both")).exits(5).prints("revoked");
    }
    sh.ok("cmp both before; age -r $(symbolon age recipient data) -r $(age-keygen | age-keygen -y) -o shared plain; cp shared before");
    sh.run("symbolon rewrap --reencrypt shared").exits(2).prints("other recipients");
    sh.ok("cmp shared before");
}

#[test]
fn a_waiting_classical_rotation_is_no_step_of_the_migration() {
    let (_cluster, sh) = start();
    sh.ok(r#"symbolon key create other --purpose encrypt; symbolon identity new --file erin
        symbolon client add erin --public-key erin.pub --role auditor --key '*'; symbolon group add custodians erin
        echo '@approval("1 of custodians") forbid (principal, action == Action::"rotate key", resource);' >rule
        symbolon policy put rule rule; symbolon key rotate data || true"#);
    for _ in 0..2 {
        let plan = sh.run("symbolon key rotate --all --post-quantum -o json").exits(4).json();
        assert_eq!([&plan["keys"][0]["state"], &plan["keys"][1]["state"]], ["failed", "waiting"]);
    }
    sh.ok("echo value | symbolon secret put db --key other; symbolon secret rewrap db").says("awaits approvals");
    sh.ok("symbolon cluster settings --enable post-quantum; symbolon key rotate --all --post-quantum
        symbolon cluster settings --disable post-quantum")
        .prints("2 waiting");
    let proposals = sh.ok("symbolon approval list -o json").json();
    assert_eq!(proposals["proposals"].as_array().unwrap().len(), 2);
    for proposal in proposals["proposals"].as_array().unwrap() {
        sh.ok(&format!("symbolon approval approve {} --identity erin", proposal["digest"]));
    }
    wait_until("the approved rotation", PATIENCE, || protection(&sh, "other") == json!([false, true]));
}

#[tokio::test]
async fn the_prf_key_moves_with_the_shares_and_is_erased_with_them() {
    let mut cluster = Cluster::start(4);
    let sh = Shell::new(cluster.cli());
    create(&sh, "--threshold 2 --roster node1,node2,node3");
    sh.ok(WRITE);
    cluster.stop(4);
    sh.ok("for key in data tokens; do symbolon key refresh $key; done");
    cluster.rejoin(4);
    cluster.stop(3);
    cluster.wait_ready();
    sh.ok("symbolon key create late --purpose encrypt --post-quantum --threshold 2 --roster node1,node2,node3 --allow-degraded
        symbolon encrypt late plain --out late");
    cluster.rejoin(3);
    sh.ok("for key in data tokens; do symbolon key reshare $key --threshold 2 --roster node2,node3,node4; done");
    wait_until("node3 to be healed", PATIENCE, || {
        let shown = sh.ok("symbolon key show late -o json").json();
        shown["versions"][0]["holders"].as_array().unwrap().len() == 3
    });
    // Only nodes that got their PRF keys by resharing or healing are left to make up the threshold.
    cluster.stop(2);
    cluster.wait_ready();
    sh.ok(&format!("{READ}; symbolon decrypt late | cmp - plain; symbolon secret delete db"));

    let core = current_core(&cluster).await;
    let prf_key = *stopped::share(&cluster.config(2), &core).unwrap().prf_key(&core).unwrap();
    cluster.rejoin(2);
    sh.ok("symbolon key revoke data --reason done; symbolon key destroy data --confirm data");
    wait_until("every holder to erase its share", PATIENCE, || {
        sh.ok("symbolon key show data -o json").json()["versions"][0]["erased"].as_array().unwrap().len() >= 3
    });
    cluster.kill_all();
    for node in 1..=4 {
        assert!(stopped::share(&cluster.config(node), &core).is_none());
        assert!(!cluster.log(node).contains(&hex::encode(prf_key)));
        for file in hurt::files(&cluster.node_directory(node).join("store"), "", "") {
            assert!(!fs::read(&file).unwrap().windows(32).any(|bytes| bytes == prf_key), "{}", file.display());
        }
    }
}

/// Writes the handover of an old node that deals its real shares with a false PRF key.
fn deal_false_prf_keys(sh: &Shell, node: usize, identity: &Identity) {
    let forged = forge_handover(sh, &format!("node{node}.handover"), identity, |accepted, dealt| {
        let Dealt { dealer, base, .. } = dealt;
        let share = stopped::share(&sh.path(&format!("node{node}/symbolond.toml")), &base).unwrap();
        let share = ShareSecret::from_bytes(&[*share.expose(), [9; 32]].concat()).unwrap();
        let (base, dealing) = accepted.deal(base.clone(), (dealer, &share), base.threshold, &mut OsRng).unwrap();
        Dealt { dealer, base, dealing }
    });
    fs::write(sh.path(&format!("false{node}.handover")), forged).unwrap();
}

#[test]
fn a_restore_brings_the_prf_key_back_from_custodians_and_from_disks() {
    let old = Cluster::start(3);
    let sh = with_custodians(&old);
    create(&sh, "--backup");
    sh.ok("symbolon identity new --file app; symbolon client add app --public-key app.pub --role decrypter --key '*'");
    sh.ok(&format!("{WRITE}; {GOOD_BACKUP}"));
    drop(old);

    let (mut second, sh) = crate::longevity::restore(&sh);
    sh.ok(&format!("symbolon restore confirm --all; {READ}; symbolon key rotate data"));
    assert_eq!(protection(&sh, "data"), json!([true, true]));
    sh.ok("cp $SYMBOLON_GENESIS second.genesis; rm invitation *.handover");
    let dealers = [1, 2].map(|node| second.identity(node));
    second.kill_all();
    for node in 1..=3 {
        hurt::copy(&second.node_directory(node), &sh.path(&format!("node{node}")));
    }

    let (third, sh) = successor(second, &sh, 3);
    sh.ok("symbolon restore begin --from second.genesis --out invitation");
    sh.ok(&["node1", "node2", "node3"].map(|directory| deal_directory(&third, directory)).join("\n"));
    (1..).zip(&dealers).for_each(|(node, identity)| deal_false_prf_keys(&sh, node, identity));
    sh.fails(6, "do not yield the PRF key", "symbolon restore apply false?.handover");
    sh.ok(&format!("symbolon restore apply node?.handover; symbolon restore confirm --all; {READ}"));
}

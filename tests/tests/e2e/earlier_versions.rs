//! Earlier versions that keep signing, together with suspension, revocation, deletion, approvals, refresh and restore.

use serde_json::Value;
use symbolon_tests::{Cluster, PATIENCE, Shell, wait_until};

use crate::backup::successor;
use crate::backup_service::{ONCE, prepared, restore};
use crate::degraded::{take_down, wait_healed};

/// Creates a key, and rotates it under a rule. `KEY.pem` is the public key of version 1.
fn rotated(sh: &Shell, key: &str, options: &str, rule: &str) {
    sh.ok(&format!(
        "echo text >message; symbolon key create {key} {options}; symbolon key export-public {key} --out {key}.pem
         symbolon key policy {key} --earlier-versions-sign {rule}; symbolon key rotate {key}"
    ));
}

fn first_signs(key: &str) -> String {
    format!(
        "symbolon sign {key} message --version 1 --format raw --out - >signature
         symbolon verify {key} message signature --public-key {key}.pem"
    )
}

fn first(sh: &Shell, key: &str) -> Value {
    sh.ok(&format!("symbolon key show {key} -o json")).json()["versions"][0].clone()
}

#[test]
fn a_rotated_ca_revokes_what_it_issued_and_issues_nothing() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    let rule = "--payload x509 --subject 'CN=*' --dns '*.example.org' --authority --allow-crl --max-validity 1y";
    sh.ok(&format!("symbolon key create ca {rule}; symbolon key create careless {rule}; symbolon key create leaf"));
    sh.ok("symbolon x509 root careless --subject CN=Careless --out careless.crt").says("--earlier-versions-sign");
    sh.ok("symbolon key policy careless --rotate-every 90d").says("an automatic rotation ends the CRLs");
    sh.ok("symbolon key rotate careless").says("can no longer sign CRLs");
    sh.ok("symbolon key policy careless --earlier-versions-sign 1y").says("version 1 has stopped signing");
    sh.fails(5, "does not sign", "symbolon x509 crl careless --issuer careless.crt --first");

    sh.ok(&format!("symbolon key create brief {rule} --expires 1d; symbolon x509 root brief --subject CN=Brief"))
        .says("outlasts its key");

    let issue = "symbolon x509 issue ca --issuer old.crt --subject-key leaf --subject CN=www --dns www.example.org";
    sh.ok(&format!(
        "symbolon x509 root ca --subject CN=Root --out old.crt; {issue} --out kept.crt
         {issue} --out stolen.crt --payload-out stolen.tbs
         symbolon key policy ca --earlier-versions-sign 1y --only-crls"
    ));
    assert!(!sh.ok("symbolon key rotate ca").stderr.contains("CRLs"));
    sh.ok("symbolon x509 crl ca --issuer old.crt --first --revoke stolen.crt --out old.crl");
    let verify = "openssl verify -crl_check -CRLfile old.crl -CAfile old.crt";
    sh.ok(&format!("{verify} kept.crt"));
    sh.fails(2, "certificate revoked", &format!("{verify} stolen.crt"));
    sh.ok("symbolon sign ca stolen.tbs");
    sh.fails(3, "signs only revocation lists", "symbolon sign ca stolen.tbs --version 1");
    sh.ok("symbolon key show ca").prints("earlier versions sign revocation lists");
    sh.ok("symbolon key policy ca --earlier-versions-sign 2y").prints("sign revocation lists");
    sh.ok(
        "symbolon key policy ca --earlier-versions-sign 1y --only-crls=false; symbolon sign ca stolen.tbs --version 1",
    );
}

#[test]
fn whatever_stops_the_key_or_the_version_stops_an_earlier_version() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    for (key, suite) in [("plain", "ed25519"), ("schnorr", "bip340")] {
        rotated(&sh, key, &format!("--suite {suite}"), "30d");
        let sign = first_signs(key);
        sh.ok(&sign);
        assert_eq!(sh.ok(&format!("symbolon sign {key} message -o json")).json()["version"], 2);
        sh.fails(5, "no version 3", &format!("symbolon sign {key} message --version 3"));
        sh.ok(&format!("symbolon key suspend {key}"));
        sh.fails(5, "suspended", &sign);
        assert!(!sh.ok(&format!("symbolon key show {key}")).text().contains("version 1 until"));
        sh.fails(5, "would sign again", &format!("symbolon key rotate {key}"));
        sh.ok(&format!("symbolon key resume {key}; {sign}; symbolon key delete {key} --confirm {key}"));
        sh.run(&sign).exits(5);
    }
    rotated(&sh, "stolen", "", "30d");
    sh.ok(&format!("{}; symbolon key revoke stolen --version 1 --reason test", first_signs("stolen")));
    sh.fails(5, "revoked", &first_signs("stolen"));
    sh.ok("symbolon sign stolen message");

    rotated(&sh, "ended", "", "30d");
    sh.ok(&format!("{}; symbolon key policy ended --earlier-versions-sign never", first_signs("ended")));
    sh.fails(5, "does not sign", &first_signs("ended"));
    sh.ok("symbolon key policy ended --earlier-versions-sign 30d");
    sh.fails(5, "does not sign", &first_signs("ended"));

    rotated(&sh, "brief", "", "1s");
    wait_until("the end of the time", PATIENCE, || sh.run(&first_signs("brief")).stderr.contains("is over"));
    sh.ok("symbolon key create dated --expires 1d");
    sh.ok("symbolon key policy dated --earlier-versions-sign 30d").says("expires first");
    let dated = sh.ok("symbolon key rotate dated >&2; symbolon key show dated -o json").json();
    assert_eq!(dated["earlier_signing"]["versions"][0]["until"], dated["versions"][0]["expires"]);
    rotated(&sh, "graced", "", "30d");
    sh.ok("symbolon key policy graced --grace 1d").says("expires first");

    // Alternating between versions wastes none of their uses.
    rotated(&sh, "shared", "--uses 640", "30d");
    sh.ok("for version in $(yes 1 2 | head -n 8); do symbolon sign shared message --version $version; done");
    let uses = first(&sh, "shared")["uses"].as_u64().unwrap();
    assert!(uses <= 3 * 10, "{uses} is more than one block for each node");
    rotated(&sh, "counted", "--uses 1", "30d");
    sh.ok(&first_signs("counted"));
    sh.fails(5, "limit of 1 use", &first_signs("counted"));

    let (signer, _) = cluster.new_client("app", "signer", "*");
    signer.refused(3, "permission_denied", &["key", "policy", "ended", "--earlier-versions-sign", "1d"]);
    sh.ok("symbolon key create data --purpose encrypt");
    sh.fails(5, "does not sign", "symbolon key policy data --earlier-versions-sign 1d");
    sh.fails(2, "50 years", "symbolon key policy ended --earlier-versions-sign 51y");
}

#[test]
fn an_approval_is_for_the_version_that_its_request_names() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    rotated(&sh, "root", "", "30d");
    let (approver, _) = cluster.new_client("approver", "auditor", "*");
    sh.ok(r#"symbolon group add officers approver
             echo '@approval("1 of officers") forbid (principal, action == Action::"sign", resource);' >signing.cedar
             symbolon policy put signing signing.cedar"#);
    let proposal = |options: &str| {
        let waiting = sh.run(&format!("symbolon sign root message {options} -o json")).exits(5).error();
        waiting["details"]["proposal"].as_str().unwrap().to_owned()
    };
    approver.ok(&["approval", "approve", &proposal("")]);
    let named = proposal("--version 1");
    approver.ok(&["approval", "show", &named]).prints("version 1");
    approver.ok(&["approval", "approve", &named]);
    sh.ok(&first_signs("root"));
}

#[test]
fn an_earlier_version_is_refreshed_and_healed() {
    let mut cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    rotated(&sh, "ca", "--refresh-every 10s", "30d");
    wait_until("a scheduled refresh", PATIENCE, || first(&sh, "ca")["epoch"].as_u64() > Some(1));
    sh.ok("symbolon key policy ca --refresh-every never");
    take_down(&mut cluster, 1);
    wait_until("a refresh without node1", PATIENCE, || {
        sh.run("symbolon key refresh ca --version 1 --allow-degraded").code == 0
    });
    cluster.rejoin(1);
    wait_healed(cluster.cli(), "ca");
    take_down(&mut cluster, 2);
    wait_until("a signature with the healed share", PATIENCE, || sh.run(&first_signs("ca")).code == 0);
}

#[test]
fn an_earlier_version_counts_for_health_while_it_signs() {
    let mut cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    sh.ok(
        "symbolon key create ca --roster node1,node2 --threshold 2; symbolon key policy ca --earlier-versions-sign 20s
           symbolon key rotate ca --roster node1,node3 --threshold 2",
    );
    take_down(&mut cluster, 2);
    let is_reported = || sh.run("symbolon status -o json").text().contains("keys_below_threshold");
    wait_until("the alarm", PATIENCE, is_reported);
    wait_until("its end", 2 * PATIENCE, || !is_reported());
}

#[test]
fn the_rule_comes_back_from_a_folder_once_the_restore_is_confirmed() {
    let old = Cluster::start(3);
    let sh = prepared(&old);
    rotated(&sh, "ca", "--backup", "30d");
    rotated(&sh, "ended", "--backup", "30d");
    sh.ok(&format!("{ONCE}; symbolon key policy ended --earlier-versions-sign never; {ONCE}"));
    let (new, sh) = successor(old, &sh, 3);
    sh.ok(&restore(&new, "alice bob", ""));
    sh.run(&first_signs("ca")).exits(5);
    sh.ok("symbolon restore confirm --all");
    wait_until("a signature", PATIENCE, || sh.run(&first_signs("ca")).code == 0);
    sh.fails(5, "does not sign", &first_signs("ended"));
}

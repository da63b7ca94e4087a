//! Retiring a key version that protects secrets.

use serde_json::{Value, json};
use symbolon_tests::{Cluster, Shell};

use super::{approve, assert_enforced, column, json, proposed, shell};

#[test]
fn rewrapping_secrets_lets_their_key_version_be_destroyed() {
    let cluster = Cluster::start(3);
    let grants = [("app", "secret-reader", "*"), ("app", "secret-writer", "*"), ("custodian", "auditor", "*")];
    let sh = shell(&cluster, &grants);
    sh.ok("printf old | symbolon secret put a/one; printf new | symbolon secret put a/one --grace 0s
           printf two | symbolon secret put a/two; printf far | symbolon secret put b");
    sh.ok("symbolon key rotate secrets").says("symbolon secret rewrap");
    assert_eq!(column(&json(&sh, "symbolon key refresh secrets")["versions"], "version"), json!([1, 2]));
    old_versions_can_be_shut(&sh);

    let counts = |all: &Value| ["done", "up_to_date", "pending", "failed"].map(|count| all[count].as_u64().unwrap());
    assert_eq!(counts(&json(&sh, "symbolon secret rewrap a/ a/one --dry-run")), [0, 0, 3, 0]);
    assert_eq!(of_versions(&sh, "secrets"), json!([4, 0]));
    // The version that is past its grace period is beyond this client.
    assert_eq!(counts(&sh.run("symbolon --identity app secret rewrap --all -o json").exits(3).json()), [3, 0, 0, 1]);
    assert_eq!(counts(&json(&sh, "symbolon secret rewrap --all")), [1, 3, 0, 0]);
    sh.ok("symbolon key create vault --purpose encrypt; symbolon secret rewrap b --to vault").prints("vault/1");
    sh.fails(5, "no secret that starts with", "symbolon secret rewrap c/");
    assert_eq!(of_versions(&sh, "secrets"), json!([0, 3]));

    sh.ok("symbolon key revoke secrets --version 1 --reason retired");
    let destroyed = sh.ok("symbolon key destroy secrets --version 1 --confirm secrets -o json");
    assert!(destroyed.says("unreadable; it last decrypted at").json()["versions"][0]["last_used"].is_string());
    let values = sh.ok("for secret in 'a/one --version 1' a/one a/two b; do symbolon secret get $secret; done");
    assert_eq!(values.text(), "oldnewtwofar");
    let reshared = json(&sh, "symbolon key reshare secrets --threshold 3");
    assert_eq!((column(&reshared["versions"], "version"), &reshared["shares"]["threshold"]), (json!([2]), &json!(3)));
}

fn of_versions(sh: &Shell, field: &str) -> Value {
    column(&json(sh, "symbolon key show secrets")["versions"], field)
}

fn old_versions_can_be_shut(sh: &Shell) {
    assert_eq!([of_versions(sh, "last_used"), of_versions(sh, "public_key")], [(); 2].map(|()| json!([null, null])));
    let raised = sh.ok("symbolon key policy secrets --min-version 2 -o json").says("4 versions of secrets");
    assert_enforced(&raised.json());
    sh.fails(5, "below its minimum version", "symbolon secret get b");
    let shown = sh.ok("symbolon key show secrets").prints("minimum version 2").prints("protects 4 versions").text();
    assert!(!shown.contains("public key") && !shown.contains("sign"), "{shown}");
    sh.fails(2, "two commands", "symbolon key policy secrets --min-version 1 --rate 5");
    sh.ok("symbolon key policy secrets --min-version 1; symbolon key suspend secrets");
    assert_eq!(json(sh, "symbolon key show secrets")["suspended"], true);

    sh.ok("symbolon key resume secrets; symbolon key revoke secrets --version 1 --reason test").says("key reopen");
    sh.fails(5, "symbolon secret rewrap", "symbolon key destroy secrets --version 1 --confirm secrets");
    let reopen = "symbolon key reopen secrets --version 1";
    sh.fails(3, "symbolon group add custodians", reopen);
    sh.ok("symbolon group add custodians custodian");
    approve(sh, &proposed(sh, reopen), "reopen the revoked version 1 of key `secrets`");
    assert_eq!(sh.ok("symbolon secret get b").text(), "far");
}

//! `derive` and `mac`, and that each command takes keys of its own purpose only.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use serde_json::json;
use symbolon_tests::{Cluster, Shell};

use super::{approve, column, json, proposed, shell};

#[test]
fn derived_keys_and_macs_follow_their_version() {
    let cluster = Cluster::start(3);
    let sh = shell(&cluster, &[("app", "deriver", "tokens"), ("custodian", "auditor", "*")]);
    sh.ok("symbolon key create tokens --purpose derive --class dek").says("rotates every 90d");
    let derive = |flags: &str| sh.ok(&format!("symbolon --identity app derive tokens {flags}"));
    let first = derive("tenant/1").says("--version 1").text();
    assert_eq!(first.len(), 64);
    assert_ne!(derive("tenant/2").text(), first);
    assert_eq!(derive("tenant/1 --length 48 --format base64").text().len(), 64);
    assert!(derive("tenant/1 --format raw --out key -o json").json()["derived_key"].is_null());
    assert_eq!(hex::encode(fs::read(sh.path("key")).unwrap()), first);
    assert_eq!(fs::metadata(sh.path("key")).unwrap().permissions().mode() & 0o777, 0o600);
    sh.fails(2, "16 to 1024", "symbolon derive tokens a --length 8");
    sh.fails(2, "1 to 255", "symbolon derive tokens ''");

    let mac = sh.ok("head -c 3000000 /dev/zero >large; symbolon --identity app mac tokens large").text();
    sh.ok("symbolon key create release --class dek").says("this key signs");
    let rotated = sh.ok("symbolon key rotate --all --purpose derive -o json").says("pass --version 1").json();
    assert_eq!(column(&rotated["keys"], "key"), json!(["tokens"]));
    assert_ne!(derive("tenant/1").text(), first);
    assert_eq!(derive("tenant/1 --version 1 -o json").json()["derived_key"], first.as_str());
    assert_eq!(json(&sh, &format!("symbolon mac tokens --verify {mac} <large"))["valid"], true);
    sh.fails(6, "not that of this message", &format!("echo other | symbolon mac tokens --verify {mac}"));
    sh.fails(6, "64 hexadecimal digits", "symbolon mac tokens large --verify v1:00");
    sh.ok("symbolon audit log --node node1 --action derive; symbolon audit log --node node2 --action derive")
        .prints(r#"path "tenant/2""#);

    purposes_are_kept_apart(&sh);
}

fn purposes_are_kept_apart(sh: &Shell) {
    assert_eq!(column(&json(sh, "symbolon key list")["keys"], "purpose"), json!(["sign", "derive"]));
    sh.ok("echo m >m; symbolon sign --class dek m --out m.sig; symbolon verify release m m.sig");
    sh.ok("symbolon key export-public release --format ssh --out user.pub");
    for command in [
        "sign tokens m",
        "verify tokens m m.sig",
        "jwt sign tokens",
        "attest tokens m --predicate-type https://example.org/p",
        "ssh-cert issue tokens user.pub --principal app",
        "x509 root tokens --subject CN=x",
    ] {
        sh.fails(5, "has purpose `derive`: it does not sign", &format!("symbolon {command}"));
    }
    sh.fails(5, "--purpose derive", "symbolon mac release m");
    sh.fails(5, "--purpose encrypt", "symbolon secret put a --key tokens --from m");
    sh.fails(2, "no minimum version", "symbolon key policy release --min-version 1");
    sh.fails(2, "for signing keys", "symbolon key policy tokens --grace 1d");

    let policy = r#"@approval("1 of custodians") forbid (principal, action in [Action::"create key", Action::"mac"], resource);"#;
    fs::write(sh.path("careful.cedar"), policy).unwrap();
    sh.ok("symbolon group add custodians custodian; symbolon policy put careful careful.cedar");
    approve(sh, &proposed(sh, "symbolon key create inbox --purpose agree"), "make key `inbox` (purpose agree)");
    approve(sh, &proposed(sh, "symbolon mac tokens m"), "MAC of any message with version 2 of key `tokens`");
    sh.ok("symbolon mac tokens m").prints("v2:");
}

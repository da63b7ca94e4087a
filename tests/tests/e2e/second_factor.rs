//! What takes a second credential, from the command line; also a security key, by way of `ssh-keygen`.

use std::fs;
use std::process::Command;
use std::time::Duration;

use serde_json::json;
use symbolon_tests::agent::SecurityKey;
use symbolon_tests::{Cluster, assert_signs, run};

const RULE: &str = r#"@second_factor("required")
forbid (principal, action in [Action::"sign", Action::"revoke key"], resource == Key::"root");
"#;

#[test]
fn a_key_signs_and_is_revoked_only_with_a_second_factor() {
    let cluster = Cluster::start(3);
    let cli = cluster.cli();
    let public = cli.create_key("root", &[]);
    let policy = cluster.write("factor.cedar", RULE);
    cli.ok(&["policy", "put", "factor", &policy]);
    let refused = cli.sign("root", b"x").exits(3);
    assert_eq!(
        (refused.error_code().as_str(), &refused.error()["details"]["policies"]),
        ("second_factor_needed", &json!(["factor"]))
    );

    // Another key file.
    let (file, identity) = cluster.new_identity("spare");
    let with_file = cli.with("SYMBOLON_SECOND_FACTOR", &file);
    assert_eq!(with_file.sign("root", b"x").exits(3).error_code(), "second_factor_needed");
    let key = identity.public().to_string();
    cli.ok(&["client", "credential", "add", "admin", "--public-key", &format!("{}.pub", file.display())]);
    assert_signs(&with_file, "root", &public, b"with a second key file");

    // A security key that an agent has.
    let agent = SecurityKey::new(1, true).start(&cluster.scratch("agent"));
    let line = cluster.scratch("id_ed25519_sk.pub");
    fs::write(&line, &agent.line).unwrap();
    cli.ok(&["client", "credential", "add", "admin", "--public-key", line.to_str().unwrap()]);
    let with_touch = cli.with("SYMBOLON_SECOND_FACTOR", &line).with("SSH_AUTH_SOCK", &agent.socket);
    assert_signs(&with_touch, "root", &public, b"touched");
    let untouched = SecurityKey::new(1, false).start(&cluster.scratch("untouched"));
    let without_touch = with_touch.with("SSH_AUTH_SOCK", &untouched.socket);
    assert_eq!(without_touch.sign("root", b"x").exits(3).error_code(), "bad_signature");

    let listed = cli.json(&["client", "credential", "list", "admin"]);
    let kinds = listed["credentials"].as_array().unwrap().iter().map(|one| one["kind"].as_str().unwrap());
    assert_eq!(kinds.collect::<std::collections::BTreeSet<_>>(), ["file", "security-key"].into());

    // Whoever loses one: it counts for nothing any more.
    cli.ok(&["client", "credential", "remove", "admin", "--public-key", &key]);
    assert_eq!(with_file.sign("root", b"x").exits(3).error_code(), "second_factor_needed");
    let revoke = ["key", "revoke", "root", "--reason", "the end"];
    cli.refused(3, "second_factor_needed", &revoke);
    with_touch.ok(&revoke);
    assert_eq!(cli.state("root", 1), "revoked");
}

/// The security key of these tests is one for OpenSSH: what it signs is verified there.
#[test]
fn openssh_verifies_what_the_software_key_signs() {
    let directory = tempfile::tempdir().unwrap();
    let agent = SecurityKey::new(1, true).start(&directory.path().join("agent"));
    fs::write(directory.path().join("key.pub"), &agent.line).unwrap();
    fs::write(directory.path().join("allowed"), format!("tester {}", agent.line)).unwrap();
    let keygen = |arguments: &[&str], stdin: &[u8]| {
        let mut command = Command::new("ssh-keygen");
        command.args(arguments).current_dir(directory.path()).env("SSH_AUTH_SOCK", &agent.socket);
        run(&mut command, stdin, Duration::from_secs(20))
    };
    let signature = keygen(&["-q", "-Y", "sign", "-f", "key.pub", "-n", "symbolon-request"], b"digest").exits(0).stdout;
    fs::write(directory.path().join("signature"), signature).unwrap();
    let verify = ["-Y", "verify", "-f", "allowed", "-I", "tester", "-n", "symbolon-request", "-s", "signature"];
    keygen(&verify, b"digest").exits(0);
    assert_ne!(keygen(&verify, b"another").code, 0);
}

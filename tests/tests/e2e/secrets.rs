//! Secrets, derivation and the controls of keys that protect data, through the command line.

mod access;
mod derivation;
mod environment;
mod rewrap;
mod versions;

use serde_json::Value;
use symbolon_tests::{Cluster, Shell};

/// A shell for the administrator, in which `--identity NAME` selects each of these clients. Each has a role and a pattern.
fn shell(cluster: &Cluster, grants: &[(&str, &str, &str)]) -> Shell {
    let sh = Shell::new(cluster.cli());
    for (client, role, pattern) in grants {
        let scope = if role.starts_with("secret-") { "--secret" } else { "--key" };
        sh.ok(&format!(
            "test -e {client} || symbolon identity new --file {client}
             symbolon client add {client} --public-key {client}.pub --role {role} {scope} '{pattern}'"
        ));
    }
    sh
}

/// The document of a script that ends in a command which succeeds.
#[track_caller]
fn json(sh: &Shell, script: &str) -> Value {
    sh.ok(&format!("{script} -o json")).json()
}

/// One field of each item of a list.
#[track_caller]
fn column(list: &Value, field: &str) -> Value {
    list.as_array().unwrap().iter().map(|item| item[field].clone()).collect()
}

/// Runs a command that must wait for approvals, and returns the proposal.
#[track_caller]
fn proposed(sh: &Shell, script: &str) -> String {
    sh.run(&format!("{script} -o json")).exits(5).error()["details"]["proposal"].as_str().unwrap().to_owned()
}

/// Has the client `custodian` approve a proposal, which must be described with these words.
#[track_caller]
fn approve(sh: &Shell, proposal: &str, words: &str) {
    sh.ok(&format!("symbolon --identity custodian approval approve {proposal}")).prints(words);
}

/// Asserts that a change waited for the barrier.
#[track_caller]
fn assert_enforced(changed: &Value) {
    assert!(matches!(changed["enforced"].as_str(), Some("byzantine" | "crash")), "{changed}");
}

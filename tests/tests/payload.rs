//! Keys for one purpose: `docs/payloads.md` as it stands, and what such keys refuse.
#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "tests")]

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use symbolon_tests::{Cli, Cluster, binary, run, workspace};

/// The blocks of a page that are to be run, as one script.
fn script(page: &str) -> String {
    let text = fs::read_to_string(workspace().join("docs").join(page)).unwrap();
    let blocks = text.split("```sh\n").skip(1).map(|rest| rest.split("```").next().unwrap());
    blocks.collect()
}

/// Runs a script of bash as somebody who has `symbolon` at hand.
fn bash(cli: &Cli, directory: &Path, script: &str) {
    let mut command = Command::new("bash");
    command.args(["-euo", "pipefail", "-c", script]).current_dir(directory);
    for (name, value) in cli.command(&[]).get_envs() {
        command.env(name, value.unwrap_or_default());
    }
    let programs = binary("symbolon").parent().unwrap().to_str().unwrap().to_owned();
    command.env("PATH", format!("{programs}:{}", std::env::var("PATH").unwrap()));
    run(&mut command, b"", Duration::from_secs(120)).exits(0);
}

#[test]
fn the_manual_makes_every_payload_and_its_keys_sign_nothing_else() {
    let cluster = Cluster::start(3);
    let cli = cluster.cli();
    let directory = cluster.scratch("payloads");
    fs::create_dir(&directory).unwrap();
    let script = script("payloads.md");
    assert!(script.matches("symbolon key create").count() == 7, "a type without a recipe:\n{script}");
    bash(cli, &directory, &script);

    let path = |file: &str| directory.join(file).to_str().unwrap().to_owned();
    // What each key signed, and the notes.
    let payloads = ["alice.tbs", "www.tbs", "token", "statement.pae", "checkpoint", "notes.txt"].map(path);
    let keys = ["ssh-ca", "tls-ca", "tokens", "builds", "log", "release", "deploy"];
    for (number, key) in keys.iter().enumerate() {
        for (of, payload) in payloads.iter().enumerate() {
            if of == number && *key != "release" {
                cli.ok(&["sign", key, payload]);
            } else {
                cli.refused(3, "payload_refused", &["sign", key, payload]);
            }
        }
    }

    // Files are signed for what the key is for, and the refusal says how.
    let refused = cli.refused(3, "payload_refused", &["sign", "release", &path("notes.txt")]);
    assert!(refused.error()["message"].as_str().unwrap().contains("--format sshsig"), "{refused}");
    let sshsig = |namespace: &str| {
        let file = path("notes.txt");
        cli.call(&["sign", "release", &file, "--format", "sshsig", "--namespace", namespace, "-o", "json"])
    };
    assert_eq!(sshsig("git").code, 0);
    assert_eq!(sshsig("email").exits(3).error_code(), "payload_refused");
    let shown = cli.json(&["key", "show", "release"]);
    assert_eq!(shown["policy"]["payload"]["type"], "sshsig", "{shown}");
    assert_eq!(shown["policy"]["payload"]["namespaces"], serde_json::json!(["file", "git"]), "{shown}");

    // The authority's own certificate was made before that right was taken away.
    cli.refused(3, "payload_refused", &["sign", "tls-ca", &path("root.tbs")]);
    // A tighter rule holds as soon as it was answered, and says so.
    let changed = cli.json(&["key", "policy", "release", "--payload", "sshsig", "--namespace", "file"]);
    assert_eq!(changed["enforced"], "byzantine", "{changed}");
    assert_eq!(sshsig("git").exits(3).error_code(), "payload_refused");
    let opened = cli.json(&["key", "policy", "release", "--payload", "raw"]);
    assert_eq!(opened["enforced"], "byzantine", "as every change of a policy: {opened}");
    cli.ok(&["sign", "release", &path("notes.txt")]);
}

//! Setting up a cluster by the deployment guide, and what new keys get by default.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;

use symbolon_tests::{Cluster, PATIENCE, Shell, Slot, wait_until, workspace};

use crate::guides::blocks;

/// Stands in for systemd: it notes the request, and the test then runs the unit's commands.
const SYSTEMCTL: &str = "#!/bin/sh\necho \"$*\" >\"$HOME/systemctl\"\n";

/// The commands of the guide, each with the machine that the comment above it names.
fn guide() -> Vec<(String, String)> {
    let mut commands = Vec::new();
    let mut machine = String::new();
    for line in blocks(Path::new("docs/operating/deploy.md"), "bash").replace("\\\n", " ").lines() {
        if let Some(name) = line.strip_prefix("# on ") {
            machine = name.split('\'').next().unwrap().to_lowercase();
        } else if !line.is_empty() {
            assert!(!line.contains([';', '&', '|', '`', '(']), "more than one command: {line}");
            commands.push((machine.clone(), line.to_owned()));
        }
    }
    commands
}

fn word(text: &str, prefix: &str) -> String {
    text.split_whitespace().find(|word| word.starts_with(prefix)).unwrap_or_else(|| panic!("{text}")).to_owned()
}

#[test]
fn three_hosts_take_ten_commands() {
    let commands = guide();
    assert!(commands.len() <= 10, "{commands:#?}");
    let sh = Shell::offline();
    let slot = Slot::take();
    fs::write(sh.path("systemctl"), SYSTEMCTL).unwrap();
    fs::set_permissions(sh.path("systemctl"), fs::Permissions::from_mode(0o755)).unwrap();
    let unit = fs::read_to_string(workspace().join("deploy/symbolond.service")).unwrap();
    let unit: Vec<&str> =
        unit.lines().filter_map(|line| line.split_once("=/usr/local/bin/")).map(|(_, run)| run).collect();

    // What differs on loopback, and later what people paste.
    let mut replaced = BTreeMap::from([("sudo ".to_owned(), String::new())]);
    replaced.insert("--owner symbolon".to_owned(), "--owner $(id -un)".to_owned());
    replaced.insert("/var/lib/symbolon".to_owned(), "$HOME/symbolon".to_owned());
    for address in (1..=3).flat_map(|node| [7400, 7401].map(|port| format!("node{node}.example.net:{port}"))) {
        replaced.insert(address, format!("127.0.0.1:{}", slot.ports(1)));
    }
    let mut nodes = Vec::new();
    for (machine, command) in commands {
        let script = |command: &str| {
            let command = replaced.iter().fold(command.to_owned(), |command, (from, to)| command.replace(from, to));
            format!("export PATH=$PWD:$PATH HOME=$PWD/{machine}; unset XDG_CONFIG_HOME; mkdir -p ~; cd; {command}")
        };
        if command.starts_with("symbolon doctor") {
            wait_until("doctor to pass", PATIENCE, || sh.run(&script(&command)).code == 0);
            sh.ok(&script("symbolon key create release"));
        } else if command.contains(" join ") {
            sh.ok(&script(&format!("{command} <<<y"))).says("administrator bob").says("(this node)");
            assert_eq!(sh.read(&format!("{machine}/systemctl")), "enable --now symbolond\n");
            nodes.push(sh.spawn(&script(&format!("exec &>log; {}", unit.join("; ")))));
        } else {
            let output = sh.ok(&script(&command));
            let (placeholder, text) =
                match command.split(' ').find(|word| ["identity", "init", "genesis"].contains(word)) {
                    Some("identity") => (format!("{machine}_KEY"), output.text().trim().to_owned()),
                    Some("init") => (format!("{machine}_LINE"), word(&output.text(), "symbolon-node:")),
                    _ => ("GENESIS_LINE".to_owned(), word(&output.stderr, "symbolon-genesis-v1:")),
                };
            replaced.insert(placeholder.to_uppercase(), text);
        }
    }
    assert_eq!(nodes.len(), 3);
    assert!(!sh.read("node1/symbolon/symbolond.toml").contains("0.0.0.0"), "it advertises loopback");
}

#[test]
fn join_installs_only_a_confirmed_genesis_that_has_the_node() {
    let sh = Shell::offline();
    sh.ok("symbolon identity new --file admin
        for node in a b; do symbolond init --dir $node --name $node --peer 127.0.0.1:1 --client 127.0.0.1:2; done
        for out in one two; do symbolond genesis --name c --admin admin=admin.pub --enrolment a/enrolment --out $out; done");
    let id = |file: &str| sh.read(file).lines().nth(1).unwrap().rsplit(' ').next().unwrap().to_owned();
    let one = id("one");
    let two = id("two");
    sh.fails(1, "symbolond join", "symbolond check --config a/symbolond.toml");
    sh.fails(1, "not confirmed", "symbolond join --dir a one").says(&one);
    sh.fails(1, "not confirmed", "echo n | symbolond join --dir a one");
    sh.fails(1, &format!("not of {two}"), &format!("symbolond join --dir a one --cluster {two}"));
    sh.fails(1, "not a member", "echo y | symbolond join --dir b one");
    sh.fails(1, "symbolond init", "symbolond join --dir c one");
    let line = "symbolon-genesis-v1:$(grep -v '^[#s]' one | tr -d '\\n')";
    sh.fails(1, "copy all of it", &format!("line={line}; symbolond join --dir a ${{line%??}}"));
    assert!(!sh.path("a/genesis").exists() && !sh.path("b/genesis").exists());

    sh.ok(&format!("symbolond join --dir a {line} --cluster {one}; symbolond join --dir a - <one; cmp one a/genesis"));
    sh.fails(1, "belongs to cluster", &format!("symbolond join --dir a two --cluster {two}"));
    sh.fails(1, "did not start", "program=$(command -v symbolond); PATH=$PWD $program join --dir a one --start");
}

#[test]
fn under_root_the_files_belong_to_the_service_user() {
    let sh = Shell::offline();
    let init = "symbolond init --dir node --name a --peer 127.0.0.1:1 --client 127.0.0.1:2 --owner";
    sh.fails(1, "no user", &format!("{init} no-such-user"));
    if sh.ok("id -u").text().trim() != "0" {
        return symbolon_tests::skip("disk", "init --owner", "it needs root");
    }
    sh.ok(&format!(
        "chmod 755 .; symbolon identity new --file admin; {init} nobody
        symbolond genesis --name c --admin admin=admin.pub --enrolment node/enrolment --out genesis
        chmod 600 genesis; echo y | symbolond join --dir node genesis"
    ));
    for file in ["", "identity", "seal.key", "symbolond.toml", "genesis"] {
        assert_ne!(sh.path("node").join(file).metadata().unwrap().uid(), 0, "{file}");
    }
}

#[test]
fn new_keys_refresh_and_doctor_lists_those_that_do_not() {
    let cluster = Cluster::start(3);
    let cli = cluster.cli();
    cli.ok(&["audit", "init"]);
    cli.ok(&["key", "create", "plain"]);
    cli.ok(&["key", "create", "fixed", "--refresh-every", "never"]);
    for key in ["audit-log", "plain"] {
        let shown = cli.json(&["key", "show", key]);
        assert_eq!(shown["policy"]["refresh_every_ms"], 30 * 86_400_000_u64, "{shown}");
        assert!(shown["versions"][0]["shares"]["refresh_due"].is_string(), "{shown}");
    }
    let doctor = || cli.call(&["doctor"]).text();
    wait_until("the warning", PATIENCE, || doctor().contains("1 never refreshed automatically: fixed"));
    cli.ok(&["key", "policy", "fixed", "--refresh-every", "30d"]);
    wait_until("the warning to end", PATIENCE, || !doctor().contains("never refreshed"));
}

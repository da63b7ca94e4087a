//! A secret that is given in place of its file's path is never shown.

use std::collections::BTreeSet;
use std::fs;

use symbolon_tests::{Cluster, Output, Shell};

const OPTIONS: &str = include_str!("path-options.txt");
const CANARY: &str = "c4n4ry";

/// Runs the age plugin as age does, and prints the error that it sends.
const PLUGIN: &str = r#"plugin() {
    { printf -- '-> add-recipient %s\n\n-> wrap-file-key\n%021dA\n-> done\n\n' "$(<recipient)" 0; printf -- '-> ok\n\n%.0s' {1..30}; } >commands
    age-plugin-symbolon --age-plugin recipient-v1 "$@" <commands | sed -n '/^-> error/,/^-> /{/^-> /!p}' | base64 -d >&2
    false
}"#;

/// Secrets of the usual shapes. A shell splits the last into several arguments.
fn canaries() -> [String; 5] {
    [
        CANARY.to_owned(),
        format!("hvs.CAES-{CANARY}_x"),
        format!("/{CANARY}/{CANARY}+x="),
        format!("eyJ{}.e30.c2ln", CANARY.repeat(200)),
        format!("correct {CANARY} {CANARY} {CANARY}"),
    ]
}

#[track_caller]
fn assert_hidden(output: &Output) {
    assert!(output.code != 0 && output.stderr.contains("value hidden"), "{output}");
    assert!(!output.stderr.contains(CANARY) && !output.text().contains(CANARY), "{output}");
}

/// The options and arguments of a command and its subcommands whose help names a path.
fn path_options(sh: &Shell, command: &str, found: &mut BTreeSet<String>) {
    for section in sh.ok(&format!("COLUMNS=1000 {command} -h")).text().split("\n\n") {
        let Some((heading, entries)) = section.split_once(":\n") else { continue };
        let entries = entries.lines().filter_map(|line| line.strip_prefix("  ")?.trim_start().split("  ").next());
        if heading.to_lowercase().ends_with("commands") {
            entries
                .filter(|name| *name != "help")
                .for_each(|name| path_options(sh, &format!("{command} {name}"), found));
        } else if heading != "Common options" || !command.contains(' ') {
            for entry in entries.filter(|entry| {
                ["FILE", "DIR", "SOCKET", "MODULE"].iter().any(|name| entry.replace("PROFILE", "").contains(name))
            }) {
                let long = entry.split(' ').find(|word| word.starts_with("--"));
                found.insert(format!(
                    "{command} {}",
                    long.unwrap_or_else(|| entry.trim_matches(['<', '>', '[', ']', '.']))
                ));
            }
        }
    }
}

#[test]
fn every_option_with_a_path_is_classified() {
    let sh = Shell::offline();
    let mut found = BTreeSet::new();
    for program in ["symbolon", "symbolond", "symbolon-agent", "age-plugin-symbolon"] {
        path_options(&sh, program, &mut found);
    }
    assert!(
        found.contains("symbolon key import FILE") && found.contains("symbolond seal migrate --pin-file"),
        "{found:#?}"
    );
    for line in OPTIONS.lines() {
        found.remove(line.split(": ").next().unwrap());
    }
    found.retain(|option| !option.ends_with(" --out"));
    assert!(found.is_empty(), "add these to path-options.txt: {found:#?}");
}

#[test]
fn no_option_variable_or_field_shows_a_secret() {
    let cluster = Cluster::start(3);
    let sh = Shell::new(cluster.cli());
    sh.ok("symbolon key create data --purpose encrypt; symbolon age recipient data >recipient; symbolon-agent --init .
           symbolon datakey new data --out wrapped; openssl genpkey -algorithm ed25519 -out key.pem
           echo '{\"id\": \"\", \"cluster_id\": \"\", \"text\": \"\"}' >event; echo http://127.0.0.1:1 >url");
    for (option, script) in
        OPTIONS.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once(": "))
    {
        // Only an option's value can be told from a misspelt option.
        let with_dashes = option.contains(" --").then(|| format!("--{CANARY}"));
        for canary in canaries().into_iter().chain(with_dashes) {
            assert_hidden(&sh.run(&format!("{PLUGIN}; V='{canary}'; {script}")));
        }
    }
    for canary in canaries() {
        for variable in ["SYMBOLON_IDENTITY", "SYMBOLON_SECOND_FACTOR"] {
            for program in ["symbolon status -o json", "symbolon-agent --ssh socket", "plugin"] {
                assert_hidden(&sh.run(&format!("{PLUGIN}; {variable}='{canary}' {program}")));
            }
        }
    }
    for slip in ["symbolon login --agent a --role r", "symbolond init --passphrase", "symbolon-agent --vault a"] {
        assert_hidden(&sh.run(&format!("{slip} {CANARY}")));
    }
    sh.fails(2, "'--typo'", "symbolon login --token-file token --typo");
    sh.fails(2, "'stray'", "symbolon status stray");

    agent_fields_are_hidden(&sh);
    profile_fields_are_hidden(&sh);
}

/// Values of a TOML field. The canary is a number where TOML would read it as one.
fn toml_values() -> impl Iterator<Item = String> {
    canaries().into_iter().map(|canary| format!("'{canary}'")).chain([format!("['{CANARY}']"), "987654321".to_owned()])
}

#[track_caller]
fn assert_field_is_hidden(sh: &Shell, file: &str, template: &str, command: &str) {
    for value in toml_values() {
        fs::write(sh.path(file), template.replace("VALUE", &value)).unwrap();
        let output = sh.run(command);
        assert_hidden(&output);
        assert!(!output.stderr.contains("987654321"), "{output}");
    }
    // These are no TOML at all.
    for value in [format!("hvs.{CANARY}"), format!("\"a\n{CANARY}==\""), format!("\n{CANARY}==")] {
        fs::write(sh.path(file), template.replace("VALUE", &value)).unwrap();
        let output = sh.run(command).says("line");
        assert!(!output.stderr.contains(CANARY), "{output}");
    }
}

fn agent_fields_are_hidden(sh: &Shell) {
    for template in [
        "[tls]\ncertificate = 'tls.crt'\nkey = VALUE",
        "[engines]\nidentity = VALUE",
        "[login]\nidentity = VALUE",
        "[login.console]\nrole = 'r'\nurl = 'http://localhost'\nclient_secret_file = VALUE",
        "[[login.issuer]]\nurl = 'http://127.0.0.1:1'\nclient_secret_file = VALUE",
        "[[login.issuer]]\nurl = 'http://127.0.0.1:1'\n[login.issuer.token_review]\nurl = 'http://127.0.0.1:1'\ntoken_file = VALUE",
        "[[login.issuer]]\nurl = 'http://127.0.0.1:1'\ntoken_file = [VALUE]",
        "[[client]]\ntoken_file = VALUE",
        "[[client]]\naws_credentials = VALUE",
        "[[client]]\ntoken_file = 'token'\nidentity = VALUE",
        "[[client]]\ntoken_file = 'token'\nidentity = 'key.pem'\nsecond_factor = VALUE",
    ] {
        let command = "symbolon-agent --vault 127.0.0.1:0 --token-file token --config agent.toml";
        assert_field_is_hidden(sh, "agent.toml", template, command);
    }
}

fn profile_fields_are_hidden(sh: &Shell) {
    sh.ok("mkdir -p config/symbolon; cp $SYMBOLON_GENESIS config/symbolon/genesis; cp $SYMBOLON_IDENTITY config/symbolon/identity");
    let symbolon = "XDG_CONFIG_HOME=$PWD/config symbolon";
    for field in ["identity", "second_factor"] {
        let template = format!("[profiles.p]\n{field} = VALUE");
        assert_field_is_hidden(
            sh,
            "config/symbolon/profiles.toml",
            &template,
            &format!("{symbolon} status --profile p"),
        );
        fs::write(sh.path("config/symbolon/profiles.toml"), template.replace("VALUE", &format!("'{CANARY}'"))).unwrap();
        let listed = sh.ok(&format!("{symbolon} profile list; {symbolon} profile list -o json")).prints("value hidden");
        assert!(!listed.text().contains(CANARY), "{listed}");
    }
}

#[test]
fn no_field_of_a_node_shows_a_secret() {
    let cluster = Cluster::made(1);
    let sh = Shell::new(cluster.cli());
    let path = cluster.config(1).display().to_string();
    let good = fs::read_to_string(&path).unwrap();
    let without_seal_key = good.replace("seal_key = \"seal.key\"", "");
    for template in [
        good.replace("\"identity\"", "VALUE"),
        good.replace("\"seal.key\"", "VALUE"),
        format!("passphrase_file = VALUE\n{}", without_seal_key.replace("key-file", "passphrase")),
        format!("{good}[[webhook]]\nname = 'w'\nurl_file = VALUE"),
        format!("{good}[[webhook]]\nname = 'w'\nurl = 'http://127.0.0.1'\nsecret_file = VALUE"),
        format!(
            "{}[pkcs11]\nmodule = 'm'\ntoken = 't'\npin_file = VALUE",
            without_seal_key.replace("key-file", "pkcs11")
        ),
    ] {
        assert_field_is_hidden(&sh, &path, &template, &format!("symbolond check --config '{path}'"));
    }
}

//! What a release offers keeps working: commands, flags, JSON fields, metrics, the library and the rules of the log.
//!
//! `tests/fixtures/README.md` describes the fixtures.

pub(crate) mod log;
#[path = "../../fixtures/released/program.rs"]
mod program;
#[path = "../../fixtures/released/program-0.2.0.rs"]
mod program_0_2_0;
#[path = "../../fixtures/released/program-0.3.0.rs"]
mod program_0_3_0;
#[path = "../../fixtures/released/program-0.4.0.rs"]
mod program_0_4_0;

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use serde_json::Value;
use symbolon_client::{CreateOptions, KeyPurpose, NewKey, PlanOptions, QuantumThreshold};
use symbolon_tests::metrics::{ask, serve_metrics};
use symbolon_tests::{Cluster, Shell, workspace};

type Lines = BTreeSet<String>;

fn fixture(name: &str) -> PathBuf {
    workspace().join("tests/fixtures/released").join(name)
}

/// Asserts that every line of a snapshot is still there, and returns the snapshot.
fn assert_kept(name: &str, current: &Lines) -> Lines {
    let released: Lines = fs::read_to_string(fixture(name)).unwrap().lines().map(str::to_owned).collect();
    let lost = &released - current;
    assert!(lost.is_empty(), "released in {name}, and gone now: {lost:#?}");
    released
}

/// Like [`assert_kept`], but returns the lines that are new. `SYMBOLON_RECORD=1` adds these.
fn assert_only_grew(name: &str, current: &Lines) -> Lines {
    let released = assert_kept(name, current);
    if std::env::var_os("SYMBOLON_RECORD").is_some() {
        fs::write(fixture(name), current.iter().map(|line| line.clone() + "\n").collect::<String>()).unwrap();
        return Lines::new();
    }
    current - &released
}

/// Like [`assert_only_grew`], and no line is new.
fn assert_recorded(name: &str, current: &Lines) {
    let new = assert_only_grew(name, current);
    assert!(new.is_empty(), "run this test with SYMBOLON_RECORD=1 to add to {name}: {new:#?}");
}

/// Collects a command's subcommands, flags, flag values and variables from its short help.
fn crawl(sh: &Shell, command: &str, found: &mut Lines) {
    found.insert(command.to_owned());
    for section in sh.ok(&format!("COLUMNS=1000 {command} -h")).text().split("\n\n") {
        if let Some(list) = section.strip_prefix("Commands:\n").or_else(|| Some(section.split_once(" commands:\n")?.1))
        {
            let names = list.lines().filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
            for name in names.filter(|name| !["", "help"].contains(name)) {
                crawl(sh, &format!("{command} {name}"), found);
            }
        } else if !section.starts_with("Common options") || !command.contains(' ') {
            found.extend(flags(section).into_iter().map(|flag| format!("{command} {flag}")));
        }
    }
}

fn flags(section: &str) -> Vec<String> {
    let mut found = Vec::new();
    for entry in section.replace("\n      --", "\n  --").split("\n  -").skip(1) {
        let entry = format!("-{}", entry.split_whitespace().collect::<Vec<_>>().join(" "));
        let names = entry.split(' ').take_while(|word| word.starts_with('-'));
        // A flag with an optional value is shown as `--flag[=<VALUE>]`.
        let names = names.filter_map(|name| name.split([',', '[']).next());
        for name in names.filter(|name| !["-h", "--help"].contains(name)) {
            found.push(name.to_owned());
            for (label, sigil) in [("[possible values: ", ""), ("[env: ", "$")] {
                let list = entry.split_once(label).and_then(|(_, rest)| rest.split([']', '=']).next());
                found.extend(list.iter().flat_map(|list| list.split(", ")).map(|one| format!("{name} {sigil}{one}")));
            }
        }
    }
    found
}

#[test]
fn commands_and_flags_only_grow() {
    let sh = Shell::offline();
    let mut found = Lines::new();
    for program in ["symbolon", "symbolond", "symbolon-agent", "age-plugin-symbolon"] {
        crawl(&sh, program, &mut found);
    }
    for row in sh.ok("symbolon help errors -o json").json().as_array().unwrap() {
        found.insert(format!("error {} exits {}", row["code"], row["exit"]));
    }
    assert_recorded("commands.txt", &found);
}

/// Each release, with the script that runs the commands that it added, and the JSON fields that it added.
const SESSIONS: [(&str, &str, &str); 5] = [
    ("0.1.0", "session.sh", "json.txt"),
    ("0.2.0", "session-0.2.0.sh", "json-0.2.0.txt"),
    ("0.3.0", "session-0.3.0.sh", "json-0.3.0.txt"),
    ("0.4.0", "session-0.4.0.sh", "json-0.4.0.txt"),
    ("next", "session-next.sh", "json-next.txt"),
];

/// The same for the commands that need a new cluster, to restore into.
const RESTORE_SESSIONS: [(&str, &str, &str); 3] = [
    ("0.2.0", "session-restore.sh", "json-0.2.0.txt"),
    ("0.4.0", "session-restore-0.4.0.sh", "json-0.4.0.txt"),
    ("next", "session-restore-next.sh", "json-next.txt"),
];

/// Fields that are always there, but whose content differs from run to run.
const TIMING_DEPENDENT: [&str; 3] = [".histogram", ".owing", ".activated"];

/// Collects the path of every field, and its type unless it is null.
fn fields(path: &str, value: &Value, found: &mut Lines) {
    let kind = match value {
        _ if TIMING_DEPENDENT.iter().any(|name| path.ends_with(name)) => return,
        Value::Object(members) => {
            for (name, value) in members {
                found.insert(format!("{path}.{name}"));
                fields(&format!("{path}.{name}"), value, found);
            }
            return;
        }
        Value::Array(items) => return items.iter().for_each(|item| fields(&format!("{path}[]"), item, found)),
        Value::Null => return,
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "string",
    };
    found.insert(format!("{path} {kind}"));
}

fn fields_of_session(output: &str) -> Lines {
    let mut found = Lines::new();
    for (command, document) in output.lines().map(|line| line.split_once('\t').unwrap()) {
        fields(&format!("{command}: "), &serde_json::from_str(document).unwrap(), &mut found);
    }
    found
}

/// Only such a key has a write margin, and no released client can create one.
async fn create_key_with_seats(cluster: &Cluster) {
    let client = cluster.cli().library().await;
    let name = "seated".parse().unwrap();
    let plan = client.plan(&name, &PlanOptions::default()).await.unwrap();
    let mut options = CreateOptions::default();
    options.quantum_threshold = Some(QuantumThreshold::Holders(2));
    client.create_key_with(&name, KeyPurpose::Encrypt, NewKey::new(plan), options).await.unwrap();
}

#[test]
fn json_fields_and_metrics_only_grow() {
    let mut cluster = Cluster::made(3);
    let addresses = [1, 2, 3].map(|node| serve_metrics(&cluster, node, 100));
    cluster.start_all();

    // `make compat` runs this with the client of each release, which lacks the later commands and fields.
    let client = std::env::var("SYMBOLON_RELEASED_CLIENT").unwrap_or_default();
    let sessions =
        &SESSIONS[..SESSIONS.iter().position(|(name, ..)| *name == client).map_or(SESSIONS.len(), |at| at + 1)];
    let source = |name: &str, snapshot: &str| format!(". '{}' >>{snapshot}\n", fixture(name).display());
    let mut script: String = sessions.iter().map(|(_, script, snapshot)| source(script, snapshot)).collect();
    let empty = (client != "0.1.0").then(|| Cluster::start(3));
    if let Some(empty) = &empty {
        let connect = ["SYMBOLON_GENESIS", "SYMBOLON_IDENTITY", "SYMBOLON_ENDPOINTS"]
            .map(|name| format!("{name}='{}'", empty.cli().path(name).display()))
            .join(" ");
        script += &format!("export {connect}\n");
        let known = RESTORE_SESSIONS.iter().filter(|(release, ..)| sessions.iter().any(|(known, ..)| known == release));
        script.extend(known.map(|(_, script, snapshot)| source(script, snapshot)));
    }
    let sh = Shell::new(cluster.cli());
    sh.ok(&script);
    // A snapshot also has what the commands of earlier sessions have gained.
    let mut gained = Lines::new();
    let mut released = Lines::new();
    for (release, _, snapshot) in sessions {
        let found = fields_of_session(&sh.read(snapshot));
        let offered = &found | &gained;
        if *release == "next" {
            assert_only_grew(snapshot, &(&offered - &released));
        } else {
            let kept = assert_kept(snapshot, &offered);
            gained.extend(&found - &kept);
            released.extend(kept);
        }
    }

    if !client.is_empty() {
        tokio::runtime::Runtime::new().unwrap().block_on(create_key_with_seats(&cluster));
    }
    let mut found = Lines::new();
    for line in addresses.map(|address| ask(&address, "GET", "/metrics").2).concat().lines() {
        if let Some(name_and_type) = line.strip_prefix("# TYPE ") {
            found.insert(name_and_type.to_owned());
        } else if let Some((name, labels)) = line.split_once('{').filter(|_| !line.starts_with('#')) {
            found.extend(labels.split(',').filter_map(|pair| Some(format!("{name}{{{}}}", pair.split_once('=')?.0))));
        }
    }
    assert_only_grew("metrics.txt", &found);
}

#[test]
fn programs_written_for_the_released_libraries_run() {
    let cluster = Cluster::start(3);
    let [genesis, identity] = ["SYMBOLON_GENESIS", "SYMBOLON_IDENTITY"].map(|name| cluster.cli().path(name));
    program::run(&genesis, &identity).unwrap();
    program_0_2_0::run(&genesis, &identity).unwrap();
    program_0_3_0::run(&genesis, &identity).unwrap();
    program_0_4_0::run(&genesis, &identity).unwrap();
}

#[test]
fn frozen_fixtures_are_unchanged() {
    Shell::offline().ok(&format!("cd '{}'; sha256sum --check --strict SHA256SUMS", fixture("..").display()));
}

//! The audit log: what was done is shown, proved and verified without the cluster; and what is done to a node's store is found.

use std::collections::BTreeSet;
use std::fs;
use std::io::Write as _;
use std::ops::Range;
use std::path::Path;

use serde_json::Value;
use symbolon_protocol::audit::event::Filter;
use symbolon_protocol::audit::question::{Page, Question};
use symbolon_protocol::request::{Action, SignedRequest};
use symbolon_protocol::state::records::ClientRecord;
use symbolon_protocol::wire::{Bytes, decode, encode};
use symbolon_tests::hurt::{check_store, copy};
use symbolon_tests::tamper::Tampered;
use symbolon_tests::{Cli, Cluster, PATIENCE, Raw, body, clock, skip, wait_until};

const DAY_MS: u64 = 86_400_000;

/// A cluster that signs and anchors its history every second, with a key for that.
fn cluster(arguments: &[&str]) -> (Cluster, Cli, String) {
    let mut cluster = Cluster::made_with(3, arguments);
    for node in 1..=3 {
        let mut config = fs::File::options().append(true).open(cluster.config(node)).unwrap();
        config.write_all(b"\n[audit]\nevery_seconds = 1\n").unwrap();
        cluster.start_node(node);
    }
    cluster.wait_ready();
    let cli = cluster.cli().clone();
    cli.refused(5, "not_found", &["audit", "key"]);
    let key = cli.json(&["audit", "init"])["log"].as_str().unwrap().to_owned();
    let again = cli.refused(5, "already_exists", &["audit", "init"]).error();
    assert!(again["hint"].as_str().unwrap().contains("symbolon audit key"), "{again}");
    (cluster, cli, key)
}

/// Size in the checkpoint at the end of a text.
fn size(text: &str) -> u64 {
    let mut lines = text.lines().skip_while(|line| !line.starts_with("symbolon/"));
    lines.nth(1).unwrap().parse().unwrap()
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

#[test]
fn what_was_done_is_proved_without_the_cluster() {
    let (mut cluster, cli, key) = cluster(&[]);
    cli.ok(&["key", "create", "release", "--threshold", "2"]);
    let (builder, _) = cluster.new_client("builder", "signer", "*");
    builder.refused(3, "permission_denied", &["key", "suspend", "release"]);
    let signed = builder.sign("release", b"message").exits(0).json();
    builder.sign("audit-log", b"message").exits(5);

    let entries = |arguments: &[&str]| {
        let log = cli.json(&[&["audit", "log"], arguments].concat());
        log["entries"].as_array().unwrap().clone()
    };
    let made = entries(&["--action", "create-key", "--key", "release"]);
    assert_eq!((made.len(), &made[0]["client"], &made[0]["outcome"]), (1, &"admin".into(), &"done".into()), "{made:?}");
    // What a client has no right to fills no log of all: it stands in the usage log of the node that refused.
    assert!(entries(&["--client", "builder"]).is_empty());
    let refused = ["node1", "node2", "node3"].iter().any(|node| {
        let log = cli.json(&["audit", "log", "--node", node, "--key", "release"]);
        log["entries"].as_array().unwrap().iter().any(|entry| entry["client"] == "builder" && entry["granted"] == false)
    });
    assert!(refused, "the refusal is nowhere");
    assert!(entries(&["--until", "2020-01-01"]).is_empty());
    assert!(entries(&["--all", "--limit", "0"]).len() > entries(&["--limit", "0"]).len());
    let holder = signed["holders"][0].as_str().unwrap();
    let used = cli.json(&["audit", "log", "--node", holder, "--key", "release"]);
    let used = used["entries"].as_array().unwrap();
    assert!(
        used.iter().any(|entry| entry["request_id"] == signed["request_id"] && entry["granted"] == true),
        "{used:?}"
    );
    builder.refused(3, "permission_denied", &["audit", "log"]);
    refusals(&cluster, &cli);

    // One by its index, one by its request.
    let index = made[0]["index"].to_string();
    let request = made[0]["request_id"].as_str().unwrap();
    let by_index = cluster.scratch("a.tlog-proof");
    let by_request = cluster.scratch("b.tlog-proof");
    cli.ok(&["audit", "prove", &index, "--out", text(&by_index)]);
    cli.ok(&["audit", "prove", request, "--out", text(&by_request)]);
    cli.refused(5, "not_found", &["audit", "prove", signed["request_id"].as_str().unwrap()]);
    cli.refused(5, "not_found", &["audit", "prove", "1000000"]);

    let first = cluster.scratch("first");
    let next = cluster.scratch("next");
    cli.ok(&["audit", "checkpoint", "--out", text(&first)]);
    cli.ok(&["key", "revoke", "release", "--reason", "ticket 17"]);
    wait_until("the history to be signed further on", PATIENCE, || {
        cli.ok(&["audit", "checkpoint", "--since", text(&first), "--out", text(&next)]);
        size(&fs::read_to_string(&next).unwrap()) > size(&fs::read_to_string(&first).unwrap())
    });
    let export = cluster.scratch("export");
    let list = cluster.scratch("revocations");
    cli.ok(&["audit", "export", "--out", text(&export)]);
    wait_until("the revocation to be in the list", PATIENCE, || {
        let listed = builder.json(&["revocations", "--out", text(&list)]);
        listed["revoked"].as_array().unwrap().iter().any(|one| one["reason"] == "ticket 17")
    });
    witness(&cluster, &cli);

    // Nobody is left to ask.
    cluster.kill_all();
    let files = [&by_index, &by_request, &first, &next, &export].map(|path| text(path));
    let verified = cli.json(&[&["audit", "verify", "--log-key", &key], &files[..]].concat());
    let proved = verified["entries"].as_array().unwrap();
    assert!(proved.len() as u64 > made[0]["index"].as_u64().unwrap(), "{verified}");
    assert!(proved.iter().all(|entry| entry["has_record"] == true), "{verified}");
    assert!(!verified["continued"].as_array().unwrap().is_empty(), "{verified}");
    let told = |arguments: &[&str]| cli.ok(&[&["audit", "verify", "--log-key", &key], arguments].concat()).text();
    let names_it = |arguments: &[&str]| told(arguments).contains("create key");
    assert!(names_it(&[text(&by_index)]), "what is proved");
    assert!(!names_it(&[text(&export)]) && names_it(&["--entries", text(&export)]), "all of a long list when asked");
    let listed = cli.json(&["revocations", "--verify", text(&list), "--log-key", &key]);
    assert_eq!((&listed["revoked"][0]["key"], &listed["revoked"][0]["version"]), (&"release".into(), &1.into()));

    for (path, from, to) in [(&by_index, "index ", "index 1"), (&list, "ticket 17", "ticket 18")] {
        let changed = fs::read_to_string(path).unwrap().replacen(from, to, 1);
        let changed = cluster.write("changed", changed);
        let command: &[&str] = if path == &list { &["revocations", "--verify"] } else { &["audit", "verify"] };
        cli.refused(6, "verification_failed", &[command, &[&changed, "--log-key", &key]].concat());
    }
    // An export that lacks an entry, or its end, or says something else than the records.
    let lines: Vec<String> = fs::read_to_string(&export).unwrap().lines().map(str::to_owned).collect();
    let without = |at: usize| [&lines[..at], &lines[at + 1..]].concat().join("\n");
    let retold = lines.join("\n").replacen("\"create key\"", "\"tick\"", 1);
    for changed in [without(3), without(lines.len() - 1), retold] {
        let changed = cluster.write("changed", changed);
        cli.refused(6, "verification_failed", &["audit", "verify", &changed, "--log-key", &key]);
    }
    let other = key.replace("symbolon/", "symbolon/x");
    cli.refused(2, "invalid_argument", &["audit", "verify", text(&first), "--log-key", &other]);
}

/// Whatever was refused is found in one list: changes, signatures that no holder was asked for, reads.
fn refusals(cluster: &Cluster, cli: &Cli) {
    let (reader, _) = cluster.new_client("reader", "auditor", "none");
    reader.sign("release", b"message").exits(3);
    let refused = || {
        let list = cli.json(&["audit", "log", "--refused"]);
        let entries = list["entries"].as_array().unwrap().clone();
        entries.into_iter().map(|one| (one["client"].clone(), one["action"].clone())).collect::<Vec<_>>()
    };
    let all = refused();
    for (client, action) in
        [("builder", "suspend key"), ("builder", "audit"), ("builder", "sign"), ("reader", "show key")]
    {
        assert!(all.contains(&(client.into(), action.into())), "{client} {action} is not in {all:?}");
    }
    let text = cli.ok(&["audit", "log", "--refused", "--client", "reader"]).text();
    assert!(text.contains("reader") && !text.contains("builder"), "{text}");
    let text = cli.ok(&["audit", "log", "--refused", "--action", "show-key"]).text();
    assert!(text.contains("show key") && !text.contains("suspend key") && !text.contains("  sign "), "{text}");

    let file = cluster.scratch("followed");
    let mut command = cli.command(&["audit", "log", "--follow", "-o", "json"]);
    let mut follows = command.stdout(fs::File::create(&file).unwrap()).spawn().unwrap();
    let shows = |what: &str| wait_until(what, PATIENCE, || fs::read_to_string(&file).unwrap().contains(what));
    shows("\"builder\"");
    let (_, _) = cluster.new_client("latecomer", "auditor", "none");
    shows("latecomer");
    follows.kill().and_then(|()| follows.wait()).unwrap();
}

/// A witness goes on with the history that it saw, and with no other.
fn witness(cluster: &Cluster, cli: &Cli) {
    let state = cluster.scratch("witness");
    let witness = ["audit", "witness", "--state", text(&state)];
    let seen = cli.json(&witness);
    assert!(seen["before"].is_null() && seen["cosignature"].as_str().unwrap().starts_with('\u{2014}'), "{seen}");
    let again = cli.json(&witness);
    assert_eq!(again["before"], seen["size"]);

    // As if it had seen another history of the same length.
    let note = fs::read_to_string(&state).unwrap();
    let root = note.lines().nth(2).unwrap();
    let other = format!("{}{}", if root.starts_with('A') { 'B' } else { 'A' }, &root[1..]);
    let forged = note.replace(root, &other);
    fs::write(&state, &forged).unwrap();
    cli.refused(6, "bad_certificate", &witness);
    assert_eq!(fs::read_to_string(&state).unwrap(), forged, "what was seen is not forgotten");
}

/// What `audit verify --cluster` finds, by node.
fn found(answer: &Value, node: &str) -> Vec<(String, String)> {
    let nodes = answer["nodes"].as_array().unwrap();
    let of = nodes.iter().find(|one| one["node"] == *node).unwrap_or_else(|| panic!("no {node} in {answer}"));
    assert!(of["error"].is_null(), "{of}");
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    of["findings"].as_array().unwrap().iter().map(|one| (text(&one["kind"]), text(&one["record"]))).collect()
}

fn verify(cli: &Cli, code: i32) -> Value {
    cli.call(&["audit", "verify", "--cluster", "-o", "json"]).exits(code).json()
}

fn numbered(prefix: &[u8], number: u64) -> Vec<u8> {
    [prefix, &number.to_be_bytes()].concat()
}

#[test]
fn what_is_done_to_a_store_is_found() {
    let (mut cluster, cli, _) = cluster(&["--checkpoint-entries", "64"]);
    cli.ok(&["key", "create", "release", "--threshold", "3"]);
    let (_, _) = cluster.new_client("builder", "signer", "release");
    for _ in 0..3 {
        cli.sign("release", b"message").exits(0);
    }
    // Ticks of a minute are too rare for a test.
    add_clients(&cluster, &cli, 0..40);
    let anchored = |node: usize| {
        let log = cli.json(&["audit", "log", "--action", "anchor-usage-log"]);
        log["entries"].as_array().unwrap().iter().any(|entry| entry["node"] == format!("node{node}"))
    };
    wait_until("the usage log of node3 to be anchored", PATIENCE, || anchored(3));
    verify(&cli, 0);

    cluster.stop(3);
    let live = cluster.node_directory(3);
    let names = tamper(&live);
    // The same is found by whoever has the store alone.
    let alone = check_store(&live).exits(1).stderr;
    assert!(alone.contains("state, client builder"), "{alone}");
    cluster.rejoin(3);
    let answer = verify(&cli, 6);
    let all = found(&answer, "node3");
    let kinds = BTreeSet::from(["record", "leaf", "state", "usage", "checkpoint", "log"]);
    assert_eq!(all.iter().map(|(kind, _)| kind.as_str()).collect::<BTreeSet<_>>(), kinds, "{answer}");
    for (kind, record) in names {
        assert!(all.contains(&(kind.to_owned(), record.clone())), "{kind} {record} is not named: {answer}");
    }
    for honest in ["node1", "node2"] {
        assert_eq!(found(&answer, honest), [], "{answer}");
    }

    // The newest records are cut off.
    cluster.stop(2);
    cut_records(&cluster.node_directory(2), 5);
    cluster.rejoin(2);
    let answer = verify(&cli, 6);
    let missing = found(&answer, "node2");
    assert!(missing.iter().any(|(kind, record)| kind == "record" && record.contains(" to ")), "{answer}");

    back_to_yesterday(cluster, &cli);
}

/// Adds clients until a checkpoint of the tables has what went before.
fn add_clients(cluster: &Cluster, cli: &Cli, numbers: Range<u32>) {
    for number in numbers {
        let name = format!("c{number}");
        let key = other_key(cluster, number);
        cli.ok(&["client", "add", &name, "--public-key", &key, "--role", "auditor", "--key", "none"]);
    }
}

#[test]
fn old_records_go_and_the_history_stays() {
    if clock("+0").is_none() {
        return skip("clock", "records that are too old", "libfaketime is not installed");
    }
    let (mut cluster, cli, key) = cluster(&["--checkpoint-entries", "16"]);
    cli.ok(&["key", "create", "release", "--threshold", "3"]);
    let signed = cli.sign("release", b"message").exits(0).json();
    let index = cli.json(&["audit", "log", "--action", "create-key"])["entries"][0]["index"].to_string();
    let first = cluster.scratch("first");
    let proof = cluster.scratch("proof");
    cli.ok(&["audit", "checkpoint", "--out", text(&first)]);
    add_clients(&cluster, &cli, 0..32);
    let anchors = |cli: &Cli| {
        let log = cli.json(&["audit", "log", "--action", "anchor-usage-log"]);
        log["entries"].as_array().unwrap().len()
    };
    wait_until("all usage logs to be anchored", PATIENCE, || anchors(&cli) >= 3);

    // Three days later, on machines that keep records for one.
    for node in 1..=3 {
        cluster.stop(node);
        let mut config = fs::File::options().append(true).open(cluster.config(node)).unwrap();
        config.write_all(b"retention_days = 1\n").unwrap();
    }
    let clock = clock("+3d").unwrap();
    let cli = clock.iter().fold(cli, |cli, (name, value)| cli.with(name, value));
    (1..=3).for_each(|node| cluster.start_node_with(node, &clock));
    wait_until("signatures after three days", PATIENCE, || cli.sign("release", b"later").code == 0);
    cli.ok(&["cluster", "set-time", "--confirm"]);
    // The last anchored record stays, so the next anchor lets the one before go.
    wait_until("records to be removed", PATIENCE, || {
        let listed = |arguments: &[&str]| {
            let log = cli.json(&[&["audit", "log"], arguments].concat());
            log["entries"].as_array().unwrap().clone()
        };
        let used = listed(&["--node", "node1", "--key", "release"]);
        listed(&["--action", "create-key"]).is_empty()
            && !used.iter().any(|entry| entry["request_id"] == signed["request_id"])
    });

    // Neither the changes of a client nor the uses of a token pass for complete.
    assert!(cli.json(&["client", "changes", "admin"])["missing_before"].is_string());
    let token = cluster.administrator().public().to_string();
    let found = cli.call(&["audit", "search", "--token", &token, "-o", "json"]).exits(4).json();
    assert_eq!(found["coverage"]["doubts"][0], "short_history", "{found}");

    // A page that skipped the removed entries would form a majority with a liar's copy of it.
    let admin = cluster.administrator();
    let page = Page { from: 0, down: false, limit: 1 };
    let mut question =
        body(cluster.genesis(), &admin, Action::Audit(Question::Log { page, filter: Filter::default() }));
    question.not_before_ms += 3 * DAY_MS;
    question.expires_ms += 3 * DAY_MS;
    let mut raw = Raw::connect(cluster.genesis(), &cluster.endpoint(1));
    let refusal = raw.audit_to_confirm(&SignedRequest::sign(&question, &admin)).unwrap_err();
    assert!(refusal.message.contains("the whole history only from entry"), "{refusal}");

    // What is left is whole, goes on from what was signed before, and proves also what nobody can read any more.
    verify(&cli, 0);
    let next = cluster.scratch("next");
    cli.ok(&["audit", "checkpoint", "--since", text(&first), "--out", text(&next)]);
    cli.ok(&["audit", "prove", &index, "--out", text(&proof)]);
    let verified = cli.json(&["audit", "verify", "--log-key", &key, text(&first), text(&next), text(&proof)]);
    assert_eq!(verified["entries"][0]["has_record"], false, "{verified}");
    assert!(!verified["continued"].as_array().unwrap().is_empty(), "{verified}");
}

fn other_key(cluster: &Cluster, number: u32) -> String {
    cluster.new_identity(&format!("c{number}")).1.public().to_string()
}

fn restore(from: &Path, to: &Path) {
    fs::remove_dir_all(to).unwrap();
    copy(from, to);
}

/// Changes one row of each kind that the node can still run with; what is to be found.
fn tamper(directory: &Path) -> Vec<(&'static str, String)> {
    let store = Tampered::open(directory);
    store.bend("audit", &numbered(b"r", 9));
    store.bend("state", &numbered(b"T\0", 12));
    // One that can still be read.
    store.put("state", b"Cbuilder", &added_later(&store.rows("state", b"Cbuilder")[0].1));
    let usage = store.rows("usage", b"u");
    store.remove("usage", &usage[1].0);
    let (chunk, pairs) = store.rows("snapshot", b"c").remove(0);
    let mut pairs: Vec<(Bytes, Bytes)> = decode(&pairs).unwrap();
    let (_, admin) = pairs.iter_mut().find(|(key, _)| key.0 == b"Cadmin").unwrap();
    admin.0 = added_later(&admin.0);
    store.put("snapshot", &chunk, &encode(&pairs));
    // The oldest with a request: Raft itself reads the newest, and who votes.
    let log = store.rows("raft", b"l").into_iter().find(|(_, entry)| entry.len() > 200).unwrap();
    store.bend("raft", &log.0);
    let at = |key: &[u8]| u64::from_be_bytes(*key.last_chunk().unwrap());
    vec![
        ("record", "entry 9".to_owned()),
        ("leaf", "entry 12".to_owned()),
        ("state", "client builder".to_owned()),
        ("usage", "record 2".to_owned()),
        ("log", format!("entry {}", at(&log.0))),
    ]
}

fn added_later(client: &[u8]) -> Vec<u8> {
    let client: ClientRecord = decode(client).unwrap();
    encode(&ClientRecord { added_ms: client.added_ms + 1, ..client })
}

fn cut_records(directory: &Path, count: usize) {
    let store = Tampered::open(directory);
    let records = store.rows("audit", b"r");
    for (key, _) in records.iter().rev().take(count) {
        store.remove("audit", key);
    }
}

/// The whole directory of a node is put back: its peers do not take it back, and what it signed since shows how old it is.
fn back_to_yesterday(mut cluster: Cluster, cli: &Cli) {
    cluster.stop(3);
    let live = cluster.node_directory(3);
    let yesterday = cluster.scratch("older");
    copy(&live, &yesterday);
    cluster.rejoin(3);
    cli.sign("release", b"since then").exits(0);
    // Checkpoints lag, so a merely newer one may still lie within the copy. This entry does not.
    let index = cli.json(&["key", "suspend", "release"])["index"].as_u64().unwrap();
    wait_until("a later checkpoint with a cosignature of node3", PATIENCE, || {
        let newest = cli.ok(&["audit", "checkpoint"]).text();
        size(&newest) > index && newest.contains("/node3 ")
    });
    cluster.stop(3);
    restore(&yesterday, &live);
    cluster.start_node(3);
    wait_until("node3 to answer", PATIENCE, || cluster.cli_at(3).call(&["member", "list"]).code == 0);
    let has_rollback = |answer: &Value, record: &str| {
        found(answer, "node3").iter().any(|(kind, found)| kind == "rollback" && found.starts_with(record))
    };
    wait_until("node3 to report its quarantine", PATIENCE, || has_rollback(&verify(cli, 6), "the store"));
    let answer = verify(cli, 6);
    assert!(!found(&answer, "node1").iter().any(|(kind, _)| kind == "rollback"), "{answer}");
    // Its cosignature is further evidence, until a checkpoint that was made without it replaces that one.
    if cluster.cli_at(1).ok(&["audit", "checkpoint"]).text().contains("/node3 ") {
        assert!(has_rollback(&answer, "entries from"), "{answer}");
    }
}

#[test]
fn the_log_key_is_not_for_key_administrators_and_their_names_go_with_them() {
    let cluster = Cluster::start(3);
    let cli = cluster.cli();
    cli.ok(&["audit", "init"]);
    let (erika, identity) = cluster.new_client("erika", "key-admin", "*");
    let code =
        |cli: &symbolon_tests::Cli, arguments: &[&str]| cli.call(&[arguments, &["-o", "json"]].concat()).error_code();
    assert_eq!(code(&erika, &["key", "policy", "audit-log", "--max-staleness", "5m"]), "permission_denied");
    assert_eq!(
        code(cli, &["key", "policy", "audit-log", "--payload", "sshsig", "--namespace", "git"]),
        "invalid_argument"
    );
    assert_eq!(code(cli, &["key", "rotate", "audit-log", "--expires", "1h"]), "invalid_argument");

    erika.ok(&["key", "create", "release"]);
    assert_eq!(cli.json(&["key", "show", "release"])["created_by"], "erika");
    cli.ok(&["client", "remove", "erika"]);
    assert_eq!(cli.json(&["key", "show", "release"])["created_by"], identity.public().to_string());
    let examined = cluster.cli_at(1).json(&["audit", "verify", "--cluster"]);
    assert_eq!(examined["nodes"].as_array().unwrap().len(), 3, "also those that are no endpoint: {examined}");
}

//! Files that are damaged under a running node. It repairs them or says so before any restart, and serves nothing wrong.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;
use symbolon_protocol::identity::PublicKey;
use symbolon_tests::hurt::{check_store, cut, files, flip_bit};
use symbolon_tests::{Cluster, PATIENCE, Random, Shell, assert_signs, eventually, say, signature_of, wait_until};

use super::file::newest_log;
use super::{assert_others_sign, cluster, doctor};

#[derive(Debug, Clone, Copy)]
enum Harm {
    Flip,
    Truncate,
    Remove,
}

impl Harm {
    const ALL: [Self; 3] = [Self::Flip, Self::Truncate, Self::Remove];

    fn apply(self, path: &Path, random: &mut Random) {
        let length = fs::metadata(path).unwrap().len();
        match self {
            Self::Flip if length > 0 => flip_bit(path, random.below(length * 8)),
            Self::Flip => {}
            Self::Truncate => cut(path, random.below(length.max(1))),
            Self::Remove => fs::remove_file(path).unwrap(),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Unnoticed,
    Repaired,
    /// A condition names it, or the node has stopped.
    Named,
}

fn conditions(cluster: &Cluster) -> String {
    cluster.cli_at(3).call(&["status", "-o", "json"]).text()
}

fn examine(cluster: &mut Cluster) -> Verdict {
    let output = cluster.cli().call(&["audit", "verify", "--cluster", "-o", "json"]);
    let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output}"));
    let third = &report["nodes"][2];
    assert_eq!([0, 1].map(|node| report["nodes"][node]["findings"].as_array().unwrap().len()), [0, 0], "{report}");
    if !third["error"].is_null() {
        eventually("a node that does not answer to stop", PATIENCE, || cluster.ended(3));
        return Verdict::Named;
    }
    let has = |kind: &str| third["findings"].as_array().unwrap().iter().any(|finding| finding["kind"] == kind);
    let shown = conditions(cluster);
    if has("disk") {
        assert!(shown.contains("store_damaged") || shown.contains("files_changed") || !cluster.runs(3), "{shown}");
        return Verdict::Named;
    }
    assert!(!has("repaired") || shown.contains("disk_repaired"), "{shown}");
    if has("repaired") { Verdict::Repaired } else { Verdict::Unnoticed }
}

/// A signature that needs the third node may fail, and is never wrong.
fn assert_nothing_wrong(cluster: &Cluster, three: &PublicKey) {
    let output = Shell::new(&cluster.cli_at(3)).run("echo text >text; symbolon sign three text --timeout 2 -o json");
    assert!(output.code == 4 || three.verifies_raw(b"text\n", &signature_of(&output.json())), "{output}");
}

/// With table files on the third node.
fn flushed() -> (Cluster, PublicKey, PublicKey) {
    let (mut cluster, two, three) = cluster();
    assert_signs(cluster.cli(), "three", &three, b"something for the usage log");
    cluster.restart(3);
    (cluster, two, three)
}

/// The first read of a whole view after a start makes RocksDB rewrite its tables.
fn settled_tables(cluster: &mut Cluster) -> Vec<PathBuf> {
    let store = cluster.node_directory(3).join("store");
    eventually("the compactions to end", PATIENCE, || {
        let before = files(&store, "", ".sst");
        (0..3).for_each(|_| assert_ne!(examine(cluster), Verdict::Named));
        (files(&store, "", ".sst") == before).then_some(before)
    })
}

#[test]
fn damage_to_any_file_is_repaired_or_named_before_a_restart() {
    damage_each_file(1);
}

#[test]
fn damage_to_any_file_is_repaired_or_named_at_full_size() {
    damage_each_file(Harm::ALL.len());
}

/// Does so many harms to each kind of file, taking the harms in turn. What goes unnoticed stays damaged, so the last restart shows
/// that it was harmless.
fn damage_each_file(harms_each: usize) {
    use Verdict::{Named, Repaired};
    let (mut cluster, _, three) = flushed();
    let mut random = Random::from_environment("damage under a running node");
    let directory = cluster.node_directory(3);
    let store = directory.join("store");
    assert_eq!(examine(&mut cluster), Verdict::Unnoticed);
    let kinds = [
        ("table", Some(Named)),
        ("store/CURRENT", Some(Named)),
        ("identity", Some(Named)),
        ("seal.key", Some(Named)),
        ("genesis", Some(Named)),
        ("log", Some(Repaired)),
        ("slots", Some(Repaired)),
        ("store.synced", Some(Repaired)),
        ("store.manifest", Some(Repaired)),
        ("options", None),
        ("store/IDENTITY", None),
        ("store/LOG", None),
    ];
    let mut harms = Harm::ALL.into_iter().cycle();
    for (kind, on_removal) in kinds {
        for harm in harms.by_ref().take(harms_each) {
            assert_signs(cluster.cli(), "three", &three, b"before the damage");
            let path = match kind {
                "table" => {
                    let mut tables = settled_tables(&mut cluster);
                    tables.swap_remove(usize::try_from(random.below(tables.len() as u64)).unwrap())
                }
                "log" => newest_log(&directory),
                "options" => files(&store, "OPTIONS-", "").pop().unwrap(),
                _ => directory.join(kind),
            };
            let before = fs::read(&path).unwrap();
            let permissions = fs::metadata(&path).unwrap().permissions();
            harm.apply(&path, &mut random);
            let verdict = examine(&mut cluster);
            say(&format!("{kind}: {harm:?}: {verdict:?}"));
            assert!(!matches!(harm, Harm::Remove) || on_removal.is_none_or(|it| it == verdict), "{kind}: {verdict:?}");
            assert_nothing_wrong(&cluster, &three);
            if verdict == Named {
                fs::write(&path, before).unwrap();
                fs::set_permissions(&path, permissions).unwrap();
                if !cluster.runs(3) {
                    cluster.rejoin(3);
                }
                assert_ne!(examine(&mut cluster), Named, "{kind}: it is put back");
            }
        }
    }
    cluster.kill(3);
    check_store(&directory).exits(0);
    cluster.rejoin(3);
    assert_signs(cluster.cli(), "three", &three, b"nothing was lost");
}

#[test]
fn damage_to_the_file_list_is_named() {
    let mut random = Random::from_environment("a damaged manifest");
    for harm in Harm::ALL {
        let (mut cluster, two, three) = cluster();
        harm.apply(&files(&cluster.node_directory(3).join("store"), "MANIFEST-", "").pop().unwrap(), &mut random);
        assert_eq!(examine(&mut cluster), Verdict::Named, "{harm:?}");
        assert_nothing_wrong(&cluster, &three);
        assert_signs(&cluster.cli_at(1), "two", &two, b"the others go on");
        assert!(cluster.log(3).contains("symbolon member replace"), "{harm:?}: no remedy is named");
    }
}

#[test]
fn an_examination_does_not_stop_a_node_whose_audit_table_is_damaged() {
    let (mut cluster, ..) = flushed();
    // A restart empties the caches. A table's properties name its column.
    settled_tables(&mut cluster);
    cluster.restart(3);
    let is_of_audit = |path: &PathBuf| memchr::memmem::find(&fs::read(path).unwrap(), b"nameaudit").is_some();
    let mut tables = files(&cluster.node_directory(3).join("store"), "", ".sst");
    tables.retain(is_of_audit);
    assert!(!tables.is_empty());
    for table in &tables {
        flip_bit(table, 400);
    }
    assert_eq!(examine(&mut cluster), Verdict::Named);
    assert!(conditions(&cluster).contains("store_damaged") && cluster.runs(3));
}

#[test]
fn a_damaged_table_fails_doctor_and_every_later_start() {
    let (mut cluster, two, _) = flushed();
    assert_eq!(doctor(&cluster, 3, "store").unwrap()["level"], "ok");
    flip_bit(&settled_tables(&mut cluster)[0], 400);
    assert_eq!(examine(&mut cluster), Verdict::Named);
    let check = doctor(&cluster, 3, "store").unwrap();
    assert_eq!(check["level"], "failure");
    assert!(check["advice"].as_str().unwrap().contains("symbolon member replace node3"), "{check}");
    cluster.stop(3);
    let directory = cluster.node_directory(3);
    for command in ["check", "repair"] {
        let command = format!("symbolond {command} --config {}", cluster.config(3).display());
        Shell::offline().fails(1, "symbolon member replace", &command);
    }
    for _ in 0..2 {
        cluster.start_node(3);
        assert_eq!(eventually("the node to refuse its store", PATIENCE, || cluster.ended(3)).code(), Some(1));
        assert!(directory.join("store.suspect").exists());
    }
    wait_until("the others to sign", PATIENCE, || cluster.cli_at(1).sign("two", b"x").code == 0);
    assert_others_sign(&cluster, &two);
}

#[test]
fn a_check_names_a_damaged_slot_and_leaves_its_repair_to_the_start() {
    let (mut cluster, ..) = cluster();
    cluster.stop(3);
    let slots = cluster.node_directory(3).join("slots");
    flip_bit(&slots, (16_384 + 40) * 8);
    let damaged = fs::read(&slots).unwrap();
    check_store(&cluster.node_directory(3)).exits(0).says("has damaged copies");
    assert_eq!(fs::read(&slots).unwrap(), damaged);
    cluster.rejoin(3);
    assert!(conditions(&cluster).contains("disk_repaired"));
}

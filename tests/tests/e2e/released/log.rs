//! Logs that a release ordered still give the same outcomes, history roots and tables.

use std::collections::BTreeSet;
use std::fs;
use std::ops::RangeInclusive;
use std::path::Path;

use symbolon_protocol::audit::Record;
use symbolon_protocol::entry::{LogEntry, Payload};
use symbolon_protocol::id::NodeId;
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::request::Command;
use symbolon_protocol::state::{StreamDigest, apply, records};
use symbolon_protocol::table::{Overlay, write_to};
use symbolon_protocol::wire::{Wire, decode, encode};
use symbolon_tests::Shell;

use super::{Lines, assert_recorded, fixture};

/// The tags of `Command` that select an area, with the type whose tag follows.
const AREAS: [(u8, &str); 23] = [
    (120, "BackupCommand"),
    (121, "TimeCommand"),
    (123, "UsageCommand"),
    (124, "RestoreCommand"),
    (125, "KeyCommand"),
    (126, "EvaluateCommand"),
    (127, "SecretCommand"),
    (128, "GrantCommand"),
    (129, "CatalogCommand"),
    (130, "DeletionCommand"),
    (131, "ServiceCommand"),
    (132, "SettingsCommand"),
    (133, "TenantCommand"),
    (134, "LoginCommand"),
    (135, "SessionCommand"),
    (136, "MountCommand"),
    (137, "ClientCommand"),
    (138, "SigningCommand"),
    (139, "ImportCommand"),
    (140, "LeaseCommand"),
    (141, "ConfigCommand"),
    (144, "ApprovalCommand"),
    (145, "StrictCommand"),
];

type Tags = &'static [(&'static str, &'static [RangeInclusive<u8>])];

/// Every entry, ordered command and outcome of state version 2. Its other commands are reads, or go straight to the holders.
const VERSION_2: Tags = &[
    ("Payload", &[1..=11, 20..=20, 40..=40, 45..=45, 50..=51]),
    ("Action", &[1..=7, 13..=14, 16..=19, 21..=24, 70..=73, 80..=82, 84..=84, 90..=92, 110..=113]),
    ("BackupCommand", &[1..=8]),
    ("TimeCommand", &[2..=2]),
    ("UsageCommand", &[2..=2]),
    ("RestoreCommand", &[1..=1, 4..=5, 7..=12]),
    ("KeyCommand", &[1..=3, 6..=6]),
    ("EvaluateCommand", &[2..=2]),
    ("SecretCommand", &[5..=11]),
    ("GrantCommand", &[1..=1]),
    ("CatalogCommand", &[3..=4]),
    ("Outcome", &[1..=12, 21..=22, 70..=70, 80..=82, 90..=92, 110..=111]),
];

/// The ordered commands that state version 3 adds.
const VERSION_3: Tags = &[
    ("BackupCommand", &[15..=15]),
    ("RestoreCommand", &[13..=14]),
    ("KeyCommand", &[7..=8]),
    ("DeletionCommand", &[1..=3]),
    ("ServiceCommand", &[1..=2, 7..=9]),
    ("SettingsCommand", &[1..=1]),
    ("SecretCommand", &[12..=12]),
    ("TenantCommand", &[1..=2, 4..=4]),
    ("LoginCommand", &[1..=3, 6..=7]),
    ("SessionCommand", &[1..=5]),
    ("MountCommand", &[1..=2]),
    ("ClientCommand", &[1..=2]),
    ("SigningCommand", &[1..=1, 3..=3]),
    ("ImportCommand", &[1..=1, 5..=6]),
    ("LeaseCommand", &[1..=5]),
];

/// The ordered commands that state version 4 adds.
const VERSION_4: Tags = &[
    ("SecretCommand", &[15..=15]),
    ("LoginCommand", &[9..=9]),
    ("ConfigCommand", &[1..=2]),
    ("Delegation", &[1..=6]),
    ("PkiOperation", &[1..=4]),
    ("RestoreCommand", &[15..=15, 17..=18]),
];

/// The ordered commands that state version 5 adds.
const VERSION_5: Tags = &[
    ("ClientCommand", &[5..=6]),
    ("ApprovalCommand", &[1..=1, 3..=3]),
    ("Delegation", &[12..=13]),
    ("KeyCommand", &[10..=12]),
];

fn each(tags: Tags) -> BTreeSet<(&'static str, u8)> {
    tags.iter().flat_map(|(name, ranges)| ranges.iter().cloned().flatten().map(|tag| (*name, tag))).collect()
}

/// Applies a log to the tables of its genesis. Returns its records and the digest of the tables after it.
fn replay(directory: &Path) -> (Vec<Record>, String) {
    let genesis = symbolon_client::load_genesis(&directory.join("genesis")).unwrap();
    let mut tables = records::initial(&genesis);
    let mut replayed = Vec::new();
    for line in fs::read_to_string(directory.join("log")).unwrap().lines() {
        let words: Vec<&str> = line.split(' ').collect();
        let record: Record = decode(&hex::decode(words[1]).unwrap()).unwrap();
        let voters: BTreeSet<NodeId> = words[2..].iter().filter_map(|id| NodeId::new(id.parse().unwrap())).collect();
        let mut entry = record.content.log_entry();
        if let LogEntry::Membership { voters: named, .. } = &mut entry {
            *named = (!voters.is_empty()).then_some(&voters);
        }
        let mut overlay = Overlay::new(&tables);
        let applied = apply(&mut overlay, &genesis, record.index, entry).unwrap();
        let place = format!("entry {} of {}", record.index, directory.display());
        assert_eq!(applied.outcome.without_words(), record.outcome, "{place}");
        assert_eq!(applied.writes, record.writes, "the writes of {place}");
        assert_eq!(applied.root.to_string(), words[0], "{place}");
        let writes = overlay.into_writes();
        write_to(&mut tables, writes);
        replayed.push(record);
    }
    let mut digest = StreamDigest::default();
    tables.iter().for_each(|(key, value)| digest.add(key, value));
    (replayed, digest.finish().to_string())
}

/// Replays every log of the fixture `NAME.tar.*`, and compares the tables with `NAME.txt`. Roots do not cover the initial rows, or where an
/// activation stands in the history.
pub(crate) fn replay_all(name: &str) -> Vec<Record> {
    let sh = Shell::offline();
    sh.ok(&format!("tar --extract --file '{}'.tar.*", fixture("..").join(name).display()));
    let mut all = Vec::new();
    let mut digests = Lines::new();
    for directory in fs::read_dir(sh.path(name)).unwrap().map(Result::unwrap) {
        let (records, digest) = replay(&directory.path());
        digests.insert(format!("{} {digest}", directory.file_name().display()));
        all.extend(records);
    }
    assert_recorded(&format!("../{name}.txt"), &digests);
    all
}

fn tag(value: &impl Wire, position: usize) -> u8 {
    encode(value)[1 + position]
}

/// The tag of an outcome, and unless it is a refusal those of its entry and command.
fn tags(record: &Record) -> Vec<(&'static str, u8)> {
    let mut tags = vec![("Outcome", tag(&record.outcome, 0))];
    let Some(entry) = record.entry().filter(|_| !matches!(record.outcome, Outcome::Refused(_))) else { return tags };
    tags.push(("Payload", tag(&entry.payload, 0)));
    if let Payload::Request(request) = entry.payload {
        let command = request.unverified_body().unwrap().action;
        let area = AREAS.iter().find(|(first, _)| *first == tag(&command, 0));
        tags.push(match (&command, area) {
            (Command::Delegation(command), _) => ("Delegation", tag(&command.operation, 0)),
            (Command::Pki(command), _) => ("PkiOperation", tag(&command.operation, 0)),
            (_, Some((_, name))) => (name, tag(&command, 1)),
            (_, None) => ("Action", tag(&command, 0)),
        });
    }
    tags
}

#[test]
fn version_1_logs_replay_to_their_frozen_roots() {
    assert_eq!(replay_all("log-v1").len(), 1565);
}

#[test]
fn version_2_logs_replay_to_their_frozen_roots_and_have_every_command() {
    let records = replay_all("log-v2");
    let found: BTreeSet<_> = records.iter().flat_map(tags).collect();
    assert_eq!(&found ^ &each(VERSION_2), BTreeSet::new(), "in the logs or in the table, but not in both");
    assert_eq!(records.len(), 1838);
}

#[test]
fn version_3_logs_replay_to_their_frozen_roots_and_have_every_new_command() {
    let found: BTreeSet<_> = replay_all("log-v3").iter().flat_map(tags).collect();
    assert_eq!(&found - &each(VERSION_2), each(VERSION_3));
}

/// Unlike `log-v3`, these also have the earlier commands under the rules of state version 3.
#[test]
fn the_logs_of_release_0_3_0_replay_to_their_frozen_roots_and_have_every_command() {
    let found: BTreeSet<_> = replay_all("log-0.3.0").iter().flat_map(tags).collect();
    let all = &each(VERSION_2) | &each(VERSION_3);
    assert_eq!(&found ^ &all, BTreeSet::new(), "in the logs or in the tables, but not in both");
}

#[test]
fn version_4_logs_replay_to_their_frozen_roots_and_have_every_new_command() {
    let found: BTreeSet<_> = replay_all("log-v4").iter().flat_map(tags).collect();
    assert_eq!(&(&found - &each(VERSION_2)) - &each(VERSION_3), each(VERSION_4));
}

/// Unlike `log-v4`, these also have the earlier commands under the rules of state version 4.
#[test]
fn the_logs_of_release_0_4_0_replay_to_their_frozen_roots_and_have_every_command() {
    let found: BTreeSet<_> = replay_all("log-0.4.0").iter().flat_map(tags).collect();
    let mut all = &(&each(VERSION_2) | &each(VERSION_3)) | &each(VERSION_4);
    // The client of 0.4.0 always loads a snapshot with a supplement, which has the steps of the restore.
    all.remove(&("RestoreCommand", 5));
    assert_eq!(&found ^ &all, BTreeSet::new(), "in the logs or in the tables, but not in both");
}

#[test]
fn version_5_logs_replay_to_their_frozen_roots_and_have_every_new_command() {
    let found: BTreeSet<_> = replay_all("log-v5").iter().flat_map(tags).collect();
    assert_eq!(&(&(&found - &each(VERSION_2)) - &each(VERSION_3)) - &each(VERSION_4), each(VERSION_5));
}

#[test]
fn the_logs_of_strict_clusters_replay_to_their_frozen_roots_and_have_every_strict_command() {
    let found = replay_all("strict-v1").iter().flat_map(tags).filter(|(name, _)| *name == "StrictCommand").collect();
    assert_eq!(each(&[("StrictCommand", &[1..=1, 3..=5])]), found);
}

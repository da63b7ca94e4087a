//! Records, notes and proofs; the verifiers of others read them in `interop.rs`, the rules of the log key are tried in `rules.rs`.

mod interop;
mod rules;

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ed25519_dalek::{Signer as _, SigningKey};

use super::event::Event;
use super::note::{Checkpoint, KeyKind, Note, VerifierKey, origin};
use super::proof::{ConsistencyFile, InclusionFile, Proven, Shown};
use crate::api::events::webhook::{by_cluster, is_said_by_cluster};
use crate::base::error::ErrorCode;
use crate::base::id::{Digest, KeyId};
use crate::base::identity::{Identity, PublicKey, Signature};
use crate::base::table::{Overlay, read, write_to};
use crate::base::wire::{decode, encode};
use crate::command::entry::{Entry, LogEntry, Payload};
use crate::command::query::{Filter, Page};
use crate::command::record::Record;
use crate::command::request::{Action, Grant, Role};
use crate::command::statement::Statement;
use crate::format::schema::replicated as schema;
use crate::format::v1::outcome::Outcome;
use crate::state::apply;
use crate::state::audit::history::{consistency, path, root_of};
use crate::state::cluster::members::tests::World;
use crate::testing::{identity, name};

/// A cluster with a history, and the records of it.
struct Logged {
    world: World,
    records: Vec<Record>,
}

impl Logged {
    fn new(entries: u64) -> Self {
        let mut logged = Self { world: World::new(3), records: Vec::new() };
        // What the world did before is not in the records, so these begin there.
        for number in 0..entries {
            let payload = match number % 3 {
                0 => Payload::Tick,
                1 => {
                    let grant = Grant { role: Role::Signer, keys: "release".to_owned() };
                    let key = identity(110).public();
                    let action = Action::AddClient { name: name("builder"), key, grant };
                    Payload::Request(logged.world.signed(100, action))
                }
                _ => Payload::Request(logged.world.signed(100, Action::RemoveClient { name: name("nobody") })),
            };
            logged.log(LogEntry::Normal(&encode(&Entry { time_ms: 2_000 + number, payload })));
        }
        logged
    }

    fn size(&self) -> u64 {
        (0..).find(|index| read::<Digest>(&self.world.tables, &schema::tree(0, *index)).unwrap().is_none()).unwrap()
    }

    fn log(&mut self, entry: LogEntry<'_>) {
        let index = self.size();
        let mut overlay = Overlay::new(&self.world.tables);
        let applied = apply(&mut overlay, &self.world.genesis, index, entry).unwrap();
        self.records.push(Record::new(index, entry, &applied.outcome, applied.writes));
        let writes = overlay.into_writes();
        write_to(&mut self.world.tables, writes);
    }

    fn signed(&self, size: u64) -> Note {
        let text = self.text(Statement::Checkpoint { size }).unwrap();
        let signature = Signature::from_bytes(log_secret().sign(text.as_bytes()).to_bytes());
        Note { signatures: vec![self.key().line(&signature)], text }
    }

    /// What a holder with this history signs.
    fn text(&self, statement: Statement) -> Option<String> {
        let record = |index: u64| Ok(self.records.iter().find(|record| record.index == index).cloned());
        statement.text(&self.world.genesis.cluster_id(), &self.world.tables, record).unwrap()
    }

    fn key(&self) -> VerifierKey {
        let public = PublicKey::from_bytes(log_secret().verifying_key().as_bytes()).unwrap();
        VerifierKey::of_log(&self.world.genesis.cluster_id(), public)
    }

    fn proof(&self, record: &Record, size: u64) -> InclusionFile {
        let path = path(&self.world.tables, record.index, size).unwrap().unwrap();
        let proven = Proven { index: record.index, shown: Shown::Record(record.clone()), path };
        InclusionFile { proven, checkpoint: self.signed(size) }
    }
}

/// In the place of the threshold key, whose signatures are of the same kind.
fn log_secret() -> SigningKey {
    SigningKey::from_bytes(&[77; 32])
}

#[test]
fn a_record_has_the_hash_that_stands_in_the_tree() {
    let mut logged = Logged::new(6);
    logged.log(LogEntry::Blank);
    logged.log(LogEntry::Membership { stored: b"stored", voters: None });
    for record in &logged.records {
        let leaf: Option<Digest> = read(&logged.world.tables, &schema::tree(0, record.index)).unwrap();
        assert_eq!(Some(record.leaf().hash()), leaf, "{record:?}");
        assert_eq!(decode::<Record>(&encode(record)).unwrap(), *record);
    }
    assert_eq!(logged.records.iter().filter(|record| record.request_id().is_some()).count(), 4);
}

#[test]
fn a_proof_holds_for_its_record_and_no_other() {
    let logged = Logged::new(9);
    let size = logged.size();
    for record in &logged.records {
        let file = logged.proof(record, size);
        let text = file.to_string();
        let again: InclusionFile = text.parse().unwrap();
        assert_eq!((again.to_string(), &again), (text, &file));
        let checkpoint: Checkpoint = again.checkpoint.text.parse().unwrap();
        assert!(again.proven.is_in(&checkpoint) && again.checkpoint.signed_by(&logged.key()).is_some());
        let mut other = record.clone();
        other.writes = Digest::from_bytes([1; 32]);
        assert!(!Proven { shown: Shown::Record(other), ..file.proven.clone() }.is_in(&checkpoint));
        assert!(!Proven { index: file.proven.index - 1, ..file.proven.clone() }.is_in(&checkpoint));
        let pruned = Proven { shown: Shown::Hash(record.leaf().hash()), ..file.proven };
        assert!(pruned.is_in(&checkpoint), "a hash stands for a record that was removed");
    }
}

#[test]
fn a_checkpoint_continues_an_older_one() {
    let logged = Logged::new(9);
    let old = 3;
    let new = logged.size();
    let path = consistency(&logged.world.tables, old, new).unwrap().unwrap();
    let file = ConsistencyFile { old, path, checkpoint: logged.signed(new) };
    let again: ConsistencyFile = file.to_string().parse().unwrap();
    assert_eq!(again, file);
    let checkpoint = |size| logged.signed(size).text.parse::<Checkpoint>().unwrap();
    assert!(file.continues(&checkpoint(old), &checkpoint(new)));
    assert!(!file.continues(&checkpoint(old + 1), &checkpoint(new)));
    let forged = Checkpoint { root: Digest::from_bytes([3; 32]), ..checkpoint(old) };
    assert!(!file.continues(&forged, &checkpoint(new)));
}

#[test]
fn every_changed_byte_of_a_note_is_noticed() {
    let logged = Logged::new(2);
    let note = logged.signed(2);
    let key = logged.key();
    let text = note.to_string();
    for at in 0..text.len() {
        let mut bytes = text.clone().into_bytes();
        bytes[at] ^= 1;
        let changed = String::from_utf8(bytes).ok().and_then(|text| text.parse::<Note>().ok());
        assert!(changed.is_none_or(|note| note.signed_by(&key).is_none()), "byte {at}");
    }
    for text in ["", "\n", "a\n\n", "a\n\nb\n", "a\n\n\u{2014} name AAAA\n", "a\u{7}\n\n"] {
        assert!(text.parse::<Note>().is_err(), "{text:?}");
    }
}

#[test]
fn a_checkpoint_has_one_form() {
    let root = Digest::from_bytes([9; 32]);
    let checkpoint = Checkpoint { origin: "log".to_owned(), size: 10, root };
    let text = checkpoint.to_string();
    assert_eq!(text.parse::<Checkpoint>().unwrap(), checkpoint);
    for wrong in [
        text.replace("10", "010"),
        text.replace("10", "+10"),
        text.replacen("log", "", 1),
        format!("{text}more\n"),
        text.trim_end().to_owned(),
    ] {
        assert!(wrong.parse::<Checkpoint>().is_err(), "{wrong:?}");
    }
}

#[test]
fn a_cosignature_is_of_its_time_text_and_signer() {
    let logged = Logged::new(2);
    let cluster = logged.world.genesis.cluster_id();
    let witness = Identity::from_seed(&[5; 32]);
    let key = VerifierKey::of_member(&cluster, "node1", witness.public());
    assert_eq!(key.to_string().parse::<VerifierKey>().unwrap(), key);
    let mut note = logged.signed(2);
    note.signatures.push(key.cosign(&witness, 1_700_000_000, &note.text));
    assert_eq!(note.to_string().parse::<Note>().unwrap().signed_by(&key), Some(1_700_000_000));
    assert_eq!(note.signed_by(&VerifierKey { key: identity(1).public(), ..key.clone() }), None);
    // The same key as that of a log: another kind of signature.
    assert_eq!(note.signed_by(&VerifierKey { kind: KeyKind::Signer, ..key.clone() }), None);
    let line = note.signatures.last_mut().unwrap();
    line.bytes[7] ^= 1;
    assert_eq!(note.signed_by(&key), None, "another time");
}

#[test]
fn a_statement_is_named_in_one_way() {
    for statement in [
        Statement::Checkpoint { size: 7 },
        Statement::Revocations { size: 7, time_s: 5 },
        Statement::Event { index: 0 },
        Statement::Event { index: u64::MAX },
    ] {
        assert_eq!(Statement::from_context(&statement.context()).unwrap(), statement);
    }
    let context = |pairs: &[(&str, &str)]| -> BTreeMap<String, String> {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    };
    for wrong in [
        &[][..],
        &[("checkpoint", "0")],
        &[("checkpoint", "07")],
        &[("checkpoint", "7"), ("more", "1")],
        &[("revocations", "7")],
        &[("checkpoint", "7"), ("time", "5")],
        &[("event", "07")],
        &[("event", "7"), ("time", "5")],
        &[("event", "7"), ("checkpoint", "7")],
    ] {
        assert!(Statement::from_context(&context(wrong)).is_err(), "{wrong:?}");
    }
}

/// Whoever asks names an entry, and nothing else.
#[test]
fn of_an_entry_the_cluster_signs_its_event_or_nothing() {
    let logged = Logged::new(3);
    let first = logged.records[0].index;
    let [tick, added, refused, to_come] =
        [0, 1, 2, 3].map(|number| logged.text(Statement::Event { index: first + number }));
    assert_eq!((tick, refused, to_come), (None, None, None));
    let added = added.unwrap();
    assert!(added.starts_with(r#"{"type":"client.changed""#) && added.contains(r#""node":null"#), "{added}");
    assert_eq!(logged.text(Statement::Event { index: first - 1 }), None, "its record is gone");
    let bent = |_| Ok(Some(Record { index: first, ..logged.records[1].clone() }));
    let text = Statement::Event { index: first }.text(&logged.world.genesis.cluster_id(), &logged.world.tables, bent);
    assert_eq!(text, Ok(None), "a record that the history does not have");
    for statement in [Statement::Checkpoint { size: first }, Statement::Revocations { size: first, time_s: 5 }] {
        assert!(logged.text(statement).unwrap().starts_with("symbolon/"));
    }

    let signature = Signature::from_bytes(log_secret().sign(added.as_bytes()).to_bytes());
    let said = |document: &str| is_said_by_cluster(&logged.key().key, document.as_bytes(), &by_cluster(&signature));
    assert!(said(&added) && !said(&added.replace("builder", "another")));
    let checkpoint = logged.signed(first);
    let header = STANDARD.encode(&checkpoint.signatures[0].bytes);
    assert!(!is_said_by_cluster(&logged.key().key, checkpoint.text.as_bytes(), &header), "no event");
}

#[test]
fn what_somebody_looks_for_is_found_and_nothing_else() {
    let logged = Logged::new(9);
    let events: Vec<Event> = logged.records.iter().map(Event::of).collect();
    let found = |filter: &Filter| {
        let wanted = filter.resolve(&logged.world.tables).unwrap().unwrap();
        events.iter().filter(|event| wanted.takes(event)).count()
    };
    let any = Filter::default();
    assert_eq!(found(&any), 6, "requests");
    assert_eq!(found(&Filter { nodes: true, ..any.clone() }), 9);
    assert_eq!(found(&Filter { action: Some("add-client".to_owned()), ..any.clone() }), 3);
    assert_eq!(found(&Filter { refused: true, ..any.clone() }), 5);
    assert_eq!(found(&Filter { action: Some("tick".to_owned()), ..any.clone() }), 3);
    assert_eq!(found(&Filter { client: Some("root".to_owned()), ..any.clone() }), 6);
    assert_eq!(found(&Filter { client: Some("second".to_owned()), ..any.clone() }), 0);
    assert_eq!(found(&Filter { client: Some(identity(100).public().to_string()), ..any.clone() }), 6);
    assert_eq!(found(&Filter { since_ms: 2_004, until_ms: 2_006, ..any.clone() }), 2);
    for unknown in
        [Filter { client: Some("nobody".to_owned()), ..any.clone() }, Filter { key: Some(name("none")), ..any }]
    {
        assert!(unknown.resolve(&logged.world.tables).unwrap().is_err());
    }
    let refused = events.iter().find(|event| event.action == "remove client").unwrap();
    assert_eq!(refused.refused, Some(crate::base::error::ErrorCode::NotFound));
    assert_eq!((&refused.named, refused.client), (&Some(name("nobody")), Some(identity(100).public())));
}

#[test]
fn a_request_that_waits_for_approvals_is_not_done() {
    let mut world = World::new(3);
    let proposal = Digest::from_bytes([1; 32]);
    let mut word = |action: Action| {
        let entry = encode(&Entry { time_ms: 2_000, payload: Payload::Request(world.signed(100, action)) });
        let outcome = Outcome::Waiting { proposal };
        Event::of(&Record::new(9, LogEntry::Normal(&entry), &outcome, proposal)).outcome()
    };
    assert_eq!(word(Action::RemoveClient { name: name("builder") }), "waits for approval");
    assert_eq!(word(Action::Approve { proposal }), "done", "more are needed, and this one is given");

    let key = KeyId::from_bytes([7; 32]);
    let due = encode(&Entry { time_ms: 2_000, payload: Payload::Scheduled { key, number: 1 } });
    let missed = Outcome::Missed { key, number: 1, why: ErrorCode::RosterUnreachable, again: true };
    let record = Record::new(9, LogEntry::Normal(&due), &missed, proposal);
    assert_eq!(Event::of(&record).outcome(), "roster_unreachable");
}

#[test]
fn a_page_goes_up_or_down_and_never_out() {
    let numbers = |from, down| Page { from, down, limit: 1 }.numbers(2, 5).collect::<Vec<_>>();
    assert_eq!(numbers(0, false), [2, 3, 4]);
    assert_eq!(numbers(4, false), [4]);
    assert_eq!((numbers(5, false), numbers(u64::MAX, false)), (vec![], vec![]));
    assert_eq!(numbers(u64::MAX, true), [4, 3, 2]);
    assert_eq!((numbers(3, true), numbers(1, true)), (vec![3, 2], vec![]));
    assert_eq!(Page { from: 0, down: true, limit: 1 }.numbers(0, 0).count(), 0);
    assert_eq!(Page { from: 0, down: true, limit: 1 }.numbers(0, 3).collect::<Vec<_>>(), [0]);
}

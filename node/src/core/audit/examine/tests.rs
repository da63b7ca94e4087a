//! Any change to a store with every kind of row is found and named.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use openraft::storage::{RaftSnapshotBuilder, RaftStateMachine};
use openraft::{EntryPayload, LogId, Membership};
use symbolon_protocol::audit::{Anchor, Record};
use symbolon_protocol::entry::{Entry, Payload};
use symbolon_protocol::genesis::{NewStore, StartCertificate};
use symbolon_protocol::id::{Digest, KeyId, Name, StoreId, Threshold};
use symbolon_protocol::identity::Domain;
use symbolon_protocol::request::{
    Action, ClassRules, CredentialKind, Grant, KeyClass, KeyPolicy, Planned, RequestBody, Role, RosterPlan,
    SignedRequest, Suite, VersionSelector,
};
use symbolon_protocol::schema::replicated as schema;
use symbolon_protocol::state::apply;
use symbolon_protocol::state::records::STATE_VERSION;
use symbolon_protocol::usage::Decision;
use tokio::sync::mpsc;

use super::*;
use crate::core::consensus::raft_log::pack;
use crate::core::consensus::raft_state::StateMachine;
use crate::core::consensus::snapshot::SnapshotStore;
use crate::core::holder::usage::UsageLog;
use crate::core::testing::{MemoryStore, NOW_MS, NoVault, Types, genesis, identity, node, request_body};
use crate::core::types::{Committed, EntryBytes, RaftEntry};
use crate::store::{Batch, Change};

/// Enough entries for one snapshot and some more.
const ENTRIES: u64 = 40;
const SNAPSHOT_AT: u64 = 16;

struct Fixture {
    store: MemoryStore,
    genesis: Genesis,
}

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

fn request(genesis: &Genesis, number: u64, action: Action, key: Option<KeyId>) -> SignedRequest {
    let body = request_body(genesis.cluster_id(), 100, u8::try_from(number).unwrap(), action);
    let body = RequestBody { key, version: VersionSelector::All, ..body };
    SignedRequest::sign(&body, &identity(100))
}

/// Requests that write the remaining kinds of row: group, policy, class, credential, pending key, schedule and
/// proposal.
fn other_request(genesis: &Genesis, index: u64) -> Option<SignedRequest> {
    let create = || {
        let roster = (1..=3).map(node).collect();
        let threshold = Threshold::new(2, 3).unwrap();
        let plan = RosterPlan { roster, spares: Vec::new(), threshold };
        let name = name("release");
        let suite = Suite::Ed25519;
        let policy = KeyPolicy::default();
        Action::CreateKey { name, suite, plan, tags: BTreeMap::new(), expires_ms: None, policy, ceremony: None }
    };
    let action = match index {
        18 => Action::AddToGroup { group: name("custodians"), clients: BTreeSet::from([name("c10")]) },
        19 => {
            let text =
                r#"@approval("1 of custodians") forbid (principal, action == Action::"remove client", resource);"#;
            Action::PutPolicy { name: name("careful"), text: text.to_owned() }
        }
        22 => Action::SetClass { class: KeyClass::Api, rules: Some(ClassRules::built_in(KeyClass::Api)) },
        23 => Action::AddCredential { client: name("c10"), key: identity(99).public(), kind: CredentialKind::File },
        26 => create(),
        27 => {
            let key = request(genesis, 26, create(), None).verify(&genesis.cluster_id()).unwrap().key_id();
            let action = Action::ScheduleKey { at_ms: NOW_MS + 90_000, planned: Planned::Rotate };
            return Some(request(genesis, index, action, Some(key)));
        }
        30 => Action::RemoveClient { name: name("c11") },
        _ => return None,
    };
    Some(request(genesis, index, action, None))
}

fn payload(genesis: &Genesis, index: u64, usage: (u64, Digest)) -> Payload {
    if let Some(request) = other_request(genesis, index) {
        return Payload::Request(request);
    }
    let cluster = genesis.cluster_id();
    let answer = |number: u16| {
        let node = node(number);
        let store = StoreId::from_bytes([u8::try_from(number).unwrap(); 16]);
        let signature = identity(number).sign(Domain::Start, &cluster, &NewStore::payload(node, store));
        NewStore { node, store, signature }
    };
    let action = match index {
        1 => return Payload::Start(StartCertificate { answers: (1..=3).map(answer).collect() }),
        5 => return Payload::Anchor(Anchor::sign(&identity(1), &cluster, node(1), usage)),
        index if index % 4 == 0 => return Payload::Tick,
        index if index % 4 == 1 => Action::RemoveClient { name: name("x") },
        _ => {
            let grant = Grant { role: Role::Signer, keys: "release".to_owned() };
            let key = identity(100 + u16::try_from(index).unwrap()).public();
            Action::AddClient { name: name(&format!("c{index}")), key, grant }
        }
    };
    Payload::Request(request(genesis, index, action, None))
}

impl Fixture {
    async fn new() -> Self {
        let store = MemoryStore::default();
        let mut genesis = genesis();
        genesis.checkpoint_entries = 16;
        let usage = UsageLog::open(store.clone(), 1 << 20).unwrap();
        for number in 1..=3 {
            let request = request(&genesis, number, Action::Status, None);
            let body = request.unverified_body().unwrap();
            let now_ms = NOW_MS + number;
            let decision = Decision { now_ms, request: &request, coordinator: node(2), refused: None, used: None };
            usage.append(&body, &decision).unwrap().unwrap();
        }
        let (events, _receiver) = mpsc::unbounded_channel();
        let shared = Arc::new(genesis.clone());
        let mut machine =
            StateMachine::open(store.clone(), shared, events, Arc::default(), (STATE_VERSION, apply)).unwrap();
        for index in 0..ENTRIES {
            let voters: BTreeSet<u64> = (1..=3).collect();
            let payload = match index {
                0 => EntryPayload::Membership(Membership::new_with_defaults(vec![voters.clone()], voters)),
                2 => EntryPayload::Blank,
                _ => {
                    let payload = payload(&genesis, index, usage.end());
                    EntryPayload::Normal(EntryBytes(encode(&Entry { time_ms: NOW_MS + index, payload })))
                }
            };
            let entry = RaftEntry { log_id: LogId::new(Committed { term: 1 }, index), payload };
            machine.apply_entry(&entry).unwrap();
            let mut batch = Batch::default();
            batch.put(Column::Raft, [b"l", &index.to_be_bytes()[..]].concat(), pack(&entry).unwrap());
            store.write(batch).unwrap();
            if index == SNAPSHOT_AT {
                let mut builder = RaftStateMachine::<Types>::get_snapshot_builder(&mut machine).await;
                RaftSnapshotBuilder::<Types>::build_snapshot(&mut builder).await.unwrap();
            }
        }
        let snapshots = SnapshotStore::new(store.clone());
        let head = snapshots.current().unwrap().unwrap().head().unwrap();
        for number in 1..=3 {
            let signature = identity(number).sign(Domain::Head, &genesis.cluster_id(), &encode(&head));
            snapshots.add_signature(head.index, node(number), signature).unwrap();
        }
        Self { store, genesis }
    }

    fn examine(&self, removable_ms: Option<u64>) -> Vec<Finding> {
        let Self { store, genesis } = self;
        examine_whole(&Examiner { store, genesis, vault: &NoVault, me: node(1), removable_ms, usage_keep_bytes: None })
            .unwrap()
            .0
    }

    /// The findings while one row is replaced or removed.
    fn examine_with(&self, column: Column, key: &[u8], value: Option<Vec<u8>>) -> Vec<Finding> {
        let write = |value: Option<Vec<u8>>| {
            let change = value.map_or(Change::Remove(column, key.to_vec()), |v| Change::Put(column, key.to_vec(), v));
            self.store.write(Batch(vec![change])).unwrap();
        };
        let before = self.store.get(column, key).unwrap();
        write(value);
        let found = self.examine(None);
        write(before);
        found
    }
}

/// The kinds of finding that damage to a row may cause; none for rows that nothing commits to.
fn kinds(column: Column, key: &[u8]) -> &'static [&'static str] {
    match (column, key[0]) {
        (Column::Audit, _) => &[RECORD, STATE],
        (Column::State, b'T' | b't') => &[LEAF],
        (Column::State, _) => &[STATE],
        (Column::Usage, _) => &[USAGE],
        (Column::Snapshot, _) => &[SNAPSHOT, STATE],
        (Column::Raft, b'l') => &[LOG],
        (Column::Raft | Column::Private, _) => &[],
    }
}

#[tokio::test]
async fn every_row_that_is_changed_or_removed_is_found() {
    let fixture = Fixture::new().await;
    assert_eq!(fixture.examine(None), []);
    let mut tried = BTreeMap::new();
    for column in [Column::Audit, Column::State, Column::Usage, Column::Snapshot, Column::Raft] {
        for (key, value) in fixture.store.scan(column, b"", b"", usize::MAX).unwrap() {
            let kinds = kinds(column, &key);
            if kinds.is_empty() {
                continue;
            }
            *tried.entry((column, key[0])).or_insert(0) += 1;
            let name = format!("{column:?} {}", String::from_utf8_lossy(&key));
            let is_named = |found: &[Finding]| found.iter().any(|finding| kinds.contains(&finding.kind.as_str()));
            if let Some(last) = value.len().checked_sub(1) {
                let mut changed = value;
                changed[last] ^= 1;
                let found = fixture.examine_with(column, &key, Some(changed));
                assert!(is_named(&found), "changed {name}: {found:?}");
            }
            // Raft may purge up to the snapshot, and missing signatures may still arrive.
            let purgeable = column == Column::Raft && key <= [b"l", &SNAPSHOT_AT.to_be_bytes()[..]].concat();
            let removable = purgeable || matches!((column, key[0]), (Column::Snapshot, b'h'));
            if !removable {
                let found = fixture.examine_with(column, &key, None);
                assert!(is_named(&found), "removed {name}: {found:?}");
            }
        }
    }
    let tables: BTreeSet<&str> = schema::TABLES
        .iter()
        .filter(|(prefix, _)| tried.contains_key(&(Column::State, prefix[0])))
        .map(|(_, name)| *name)
        .collect();
    for table in ["key_record", "key_name", "version", "operation", "policy", "groups", "class", "proposal", "schedule"]
    {
        assert!(tables.contains(table), "no row of `{table}` was tried: {tables:?}");
    }
    assert!(tried.len() > 25, "{tried:?}");
}

#[tokio::test]
async fn findings_name_what_was_changed() {
    let fixture = Fixture::new().await;
    let record = |found: Vec<Finding>, kind: &str| {
        let names: Vec<String> = found.into_iter().filter(|finding| finding.kind == kind).map(|f| f.record).collect();
        names.join(", ")
    };
    let client = schema::client(&name("c10"));
    assert_eq!(record(fixture.examine_with(Column::State, &client, None), STATE), "client c10");
    assert_eq!(record(fixture.examine_with(Column::State, &schema::tree(0, 7), None), LEAF), "entry 7");
    let row = [b"r", &20u64.to_be_bytes()[..]].concat();
    assert_eq!(record(fixture.examine_with(Column::Audit, &row, None), RECORD), "entry 20");
    assert_eq!(record(fixture.examine_with(Column::Usage, &record_key(2), None), USAGE), "record 2");
    assert_eq!(record(fixture.examine_with(Column::Usage, SIZE, None), USAGE), "size");
    assert_eq!(record(fixture.examine_with(Column::Snapshot, b"m", None), SNAPSHOT), "last checkpoint");

    // The end of the tree cut off, roots and all.
    let mut batch = Batch::default();
    for index in ENTRIES - 3..ENTRIES {
        batch.remove(Column::State, schema::tree(0, index));
        batch.remove(Column::State, schema::root(index));
    }
    fixture.store.write(batch).unwrap();
    let named = record(fixture.examine(None), LEAF);
    assert!(named.contains("entry 37 to 39"), "{named}");
}

/// Otherwise an intruder could delete the records of their actions and pass them off as expired.
#[tokio::test]
async fn usage_records_may_be_pruned_only_when_expired_and_anchored() {
    let fixture = Fixture::new().await;
    let log = UsageLog::open(fixture.store.clone(), 1 << 20).unwrap();
    let found = |removable_ms| -> Vec<(String, String)> {
        fixture.examine(removable_ms).into_iter().map(|finding| (finding.kind, finding.record)).collect()
    };
    let prune = |anchored| {
        log.prune(&Retention { anchored, oldest_ms: Some(u64::MAX), ..Retention::default() }, u64::MAX).unwrap()
    };
    assert_eq!(prune(3), 2, "the third is anchored");
    assert_eq!(found(Some(NOW_MS + 3)), []);
    let second = [(USAGE.to_owned(), "record 2".to_owned())];
    assert_eq!(found(None), second, "all are kept");
    assert_eq!(found(Some(NOW_MS + 2)), second, "it is too young");
    assert_eq!(prune(4), 1);
    assert_eq!(found(Some(u64::MAX)), [(USAGE.to_owned(), "record 3".to_owned())], "the anchored one stays");
    assert_eq!(UsageLog::open(fixture.store.clone(), 1 << 20).unwrap().end(), log.end(), "the numbers go on");
}

#[tokio::test]
async fn history_records_may_be_pruned_only_when_expired() {
    let fixture = Fixture::new().await;
    let records = Records::of(fixture.store.clone());
    assert_eq!(records.prune(8, |_| true).unwrap(), 8);
    let last = records.last_removed().unwrap().unwrap();
    let time_ms = last.entry().unwrap().time_ms;
    let too_early = |index: u64| [Finding::new(RECORD, format!("entry {index}"), TOO_EARLY)];
    assert_eq!(fixture.examine(Some(time_ms + 1)), []);
    assert_eq!(fixture.examine(Some(time_ms)), too_early(7));
    assert_eq!(fixture.examine(None), too_early(7));
    // An old record under a later number.
    fixture.store.put(Column::Audit, b"k", &Record { index: 9, ..last }).unwrap();
    assert_eq!(fixture.examine(Some(time_ms + 1)), too_early(9));
}

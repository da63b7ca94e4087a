//! Recovery of two nodes with forked histories.

use std::collections::BTreeMap;
use std::io::Cursor;

use openraft::storage::RaftLogStorage;
use symbolon_protocol::entry::{Entry, Payload};
use symbolon_protocol::genesis::{NewStore, StartCertificate};
use symbolon_protocol::id::{Name, StoreId};
use symbolon_protocol::identity::Domain;
use symbolon_protocol::request::{Action, Grant, RequestBody, Role, SignedRequest, VersionSelector};
use symbolon_protocol::state::apply;
use symbolon_protocol::state::records::STATE_VERSION;

use super::*;
use crate::core::consensus::store_identity::open_store;
use crate::core::testing::{MemoryStore, NOW_MS, Types, genesis, identity, node, request_body};

/// The length of each history: one snapshot and some more entries.
const ENTRIES: u64 = 30;
/// The index at which the histories fork.
const SPLIT: u64 = 20;

fn request(genesis: &Genesis, number: u64) -> Payload {
    let name = Name::new(&format!("c{number}")).unwrap();
    let key = identity(100 + u16::try_from(number).unwrap()).public();
    let action = Action::AddClient { name, key, grant: Grant { role: Role::Signer, keys: "release".to_owned() } };
    let body = request_body(genesis.cluster_id(), 100, u8::try_from(number).unwrap(), action);
    let body = RequestBody { version: VersionSelector::All, ..body };
    Payload::Request(SignedRequest::sign(&body, &identity(100)))
}

fn entry(genesis: &Genesis, index: u64, other: bool) -> RaftEntry {
    let start = |number: u16| {
        let node = node(number);
        let store = StoreId::from_bytes([u8::try_from(number).unwrap(); 16]);
        let signature = identity(number).sign(Domain::Start, &genesis.cluster_id(), &NewStore::payload(node, store));
        NewStore { node, store, signature }
    };
    let ours = |payload| EntryPayload::Normal(EntryBytes(encode(&Entry { time_ms: NOW_MS + index, payload })));
    let payload = match index {
        0 => {
            let voters: BTreeSet<u64> = (1..=3).collect();
            EntryPayload::Membership(Membership::new_with_defaults(vec![voters.clone()], voters))
        }
        1 => ours(Payload::Start(StartCertificate { answers: (1..=3).map(start).collect() })),
        2 => EntryPayload::Blank,
        SPLIT if other => ours(Payload::Tick),
        index => ours(request(genesis, index)),
    };
    RaftEntry { log_id: LogId::new(Committed { term: 1 + index / 10 }, index), payload }
}

fn founded() -> Arc<Genesis> {
    let mut genesis = genesis();
    genesis.checkpoint_entries = 16;
    Arc::new(genesis)
}

/// The store of a node that has applied `entries` entries, with one more in its log.
async fn store_after(genesis: &Arc<Genesis>, me: u16, entries: u64, other: bool) -> MemoryStore {
    store_with(genesis, me, entries, |index| entry(genesis, index, other)).await
}

async fn store_with(genesis: &Arc<Genesis>, me: u16, entries: u64, entry: impl Fn(u64) -> RaftEntry) -> MemoryStore {
    let store = MemoryStore::default();
    open_store(&store, genesis.cluster_id(), node(me), [1; 16]).await.unwrap();
    let (events, _) = mpsc::unbounded_channel();
    let rules = (STATE_VERSION, apply as _);
    let mut machine = StateMachine::open(store.clone(), Arc::clone(genesis), events, Arc::default(), rules).unwrap();
    for index in 0..=entries {
        let entry = entry(index);
        RaftLog::new(store.clone()).restore(&entry, false).unwrap();
        if index < entries {
            machine.apply_entry(&entry).unwrap();
        }
    }
    machine.build_due_snapshot().unwrap();
    store
}

async fn purge(store: &MemoryStore, index: u64) {
    let mut log = RaftLog::new(store.clone());
    let last = log.log_id_at(index).unwrap().unwrap();
    RaftLogStorage::<Types>::purge(&mut log, last).await.unwrap();
}

fn exported(store: &MemoryStore, genesis: &Genesis, me: u16) -> Vec<u8> {
    let mut file = Vec::new();
    assert_eq!(export(store, genesis, node(me), &mut file).unwrap(), ENTRIES + 1);
    file
}

async fn adopt_file(store: &MemoryStore, genesis: &Arc<Genesis>, file: &[u8]) -> Result<Option<Difference>, String> {
    adopt(store, genesis, (node(2), (STATE_VERSION, apply as _)), &mut Cursor::new(file)).await
}

fn rows_of(store: &MemoryStore, column: Column) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut rows = store.scan(column, b"", b"", usize::MAX).unwrap();
    // Each node has a vote of its own.
    rows.retain(|(key, _)| column != Column::Raft || key != b"v");
    rows
}

#[tokio::test]
async fn adoption_reproduces_the_other_state_and_reports_what_is_dropped() {
    let genesis = founded();
    for is_purged in [false, true] {
        let source = store_after(&genesis, 1, ENTRIES, true).await;
        let adopter = store_after(&genesis, 2, ENTRIES, false).await;
        if is_purged {
            purge(&source, 12).await;
        }
        let file = exported(&source, &genesis, 1);
        let difference = compare(&adopter, &genesis, node(2), &mut Cursor::new(&file)).unwrap();
        let dropped = vec![format!("entry {SPLIT}: add client `c{SPLIT}` (signer on release)")];
        assert_eq!(difference, Difference { node: node(1), index: SPLIT, dropped });
        assert!(rows_of(&adopter, Column::State) != rows_of(&source, Column::State), "nothing was done yet");

        assert_eq!(adopt_file(&adopter, &genesis, &file).await, Ok(Some(difference)));
        for column in [Column::State, Column::Audit, Column::Snapshot, Column::Raft] {
            assert!(rows_of(&adopter, column) == rows_of(&source, column), "{column:?}, {is_purged}");
        }
        let adoption = read_adoption(&adopter).unwrap().unwrap();
        assert_eq!((adoption.signed_entries, adoption.unfinished), (ENTRIES, None));
        open_store(&adopter, genesis.cluster_id(), node(2), [2; 16]).await.unwrap();
        let again = adopt_file(&adopter, &genesis, &file).await.unwrap_err();
        assert!(again.contains("nothing to adopt"), "{again}");
    }
}

#[tokio::test]
async fn adoption_is_refused_if_it_would_lose_acknowledged_entries() {
    let genesis = founded();
    let adopter = store_after(&genesis, 2, ENTRIES, false).await;
    let before = rows_of(&adopter, Column::State);
    for (entries, extra) in [(ENTRIES - 1, 0), (ENTRIES, 1)] {
        let source = store_after(&genesis, 1, entries, true).await;
        RaftLog::new(adopter.clone()).restore(&entry(&genesis, ENTRIES + extra, false), false).unwrap();
        let mut file = Vec::new();
        export(&source, &genesis, node(1), &mut file).unwrap();
        let refused = adopt_file(&adopter, &genesis, &file).await.unwrap_err();
        assert!(refused.contains("run together"), "{refused}");
    }
    assert!(rows_of(&adopter, Column::State) == before);
}

#[tokio::test]
async fn an_interrupted_adoption_resumes_only_with_the_same_file() {
    let genesis = founded();
    let source = store_after(&genesis, 1, ENTRIES, true).await;
    let adopter = store_after(&genesis, 2, ENTRIES, false).await;
    let file = exported(&source, &genesis, 1);
    let digest = Digest::from_bytes(*file.last_chunk().unwrap());
    let mut batch = Batch::default();
    let begun = Adoption { signed_entries: 7, unfinished: Some(digest), forged: false };
    batch.put(Column::Private, private::adoption(), encode(&begun));
    StateMachine::<MemoryStore>::clear(&mut batch);
    adopter.write(batch).unwrap();

    let refused = open_store(&adopter, genesis.cluster_id(), node(2), [2; 16]).await.unwrap_err();
    assert!(refused.contains("history adopt"), "{refused}");
    let other = exported(&store_after(&genesis, 3, ENTRIES, true).await, &genesis, 3);
    assert!(adopt_file(&adopter, &genesis, &other).await.unwrap_err().contains("the same file"));
    assert_eq!(adopt_file(&adopter, &genesis, &file).await, Ok(None));
    assert!(rows_of(&adopter, Column::State) == rows_of(&source, Column::State));
    assert_eq!(read_adoption(&adopter).unwrap().unwrap().signed_entries, 7);
    open_store(&adopter, genesis.cluster_id(), node(2), [2; 16]).await.unwrap();
}

#[tokio::test]
async fn a_file_that_is_damaged_or_of_another_cluster_is_refused() {
    let genesis = founded();
    let source = store_after(&genesis, 1, ENTRIES, true).await;
    let adopter = store_after(&genesis, 2, ENTRIES, false).await;
    let file = exported(&source, &genesis, 1);
    let compared = |file: &[u8]| compare(&adopter, &genesis, node(2), &mut Cursor::new(file));
    for byte in (0..file.len()).step_by(61).chain([file.len() - 1]) {
        let mut damaged = file.clone();
        damaged[byte] ^= 1 << (byte % 8);
        assert!(compared(&damaged).is_err(), "byte {byte}");
        assert!(compared(&file[..byte]).is_err(), "cut at {byte}");
    }
    let mut other = (*founded()).clone();
    let store = MemoryStore::default();
    other.salt[0] ^= 1;
    open_store(&store, other.cluster_id(), node(2), [1; 16]).await.unwrap();
    let refused = compare(&store, &other, node(2), &mut Cursor::new(&file)).unwrap_err();
    assert!(refused.contains("history of cluster"), "{refused}");
    let not_own = compare(&adopter, &genesis, node(3), &mut Cursor::new(&file)).unwrap_err();
    assert!(not_own.contains("belongs to node 2"), "{not_own}");
}

/// Raft memberships are unsigned. The forger has the longest history, and may have forged only its last entries.
#[tokio::test]
async fn unauthorised_voters_block_the_start_until_another_adoption() {
    let genesis = founded();
    let alone = Membership::new_with_defaults(vec![[1].into()], [1]);
    for (forged_at, differs) in [(SPLIT, SPLIT), (ENTRIES + 2, ENTRIES + 1)] {
        let forged = |index| {
            let genuine = entry(&genesis, index, true);
            let payload = match genuine.payload {
                _ if index == forged_at => EntryPayload::Membership(alone.clone()),
                _ if index > ENTRIES => EntryPayload::Blank,
                payload => payload,
            };
            RaftEntry { payload, ..genuine }
        };
        let forger = store_with(&genesis, 1, ENTRIES + 10, forged).await;
        let source = store_after(&genesis, 3, ENTRIES, true).await;
        let adopter = store_after(&genesis, 2, ENTRIES, false).await;
        let mut file = Vec::new();
        export(&forger, &genesis, node(1), &mut file).unwrap();
        let refused = adopt_file(&adopter, &genesis, &file).await.unwrap_err();
        assert!(
            refused.contains(&format!("entry {forged_at} ")) && refused.contains("no administrator authorised"),
            "{refused}"
        );
        let refused = open_store(&adopter, genesis.cluster_id(), node(2), [2; 16]).await.unwrap_err();
        assert!(refused.contains("forged history") && refused.contains("history adopt"), "{refused}");

        let difference = adopt_file(&adopter, &genesis, &exported(&source, &genesis, 3)).await.unwrap().unwrap();
        assert_eq!(difference.index, differs);
        assert!(rows_of(&adopter, Column::State) == rows_of(&source, Column::State));
        assert_eq!(
            read_adoption(&adopter).unwrap().unwrap().signed_entries,
            ENTRIES,
            "it signed nothing of the forgery"
        );
        open_store(&adopter, genesis.cluster_id(), node(2), [2; 16]).await.unwrap();
    }
}

#[test]
fn entries_that_would_crash_raft_are_refused() {
    let check_at = |applied, term, payload| {
        let entry = RaftEntry { log_id: LogId::new(Committed { term }, 7), payload };
        check_entry(&entry, applied, &mut 5, 10).is_ok()
    };
    let check = |term, payload| check_at(8, term, payload);
    let blank = || EntryPayload::Blank;
    assert!(check(5, blank()) && check(10, blank()) && check(0, blank()), "0 marks a purged entry");
    assert!(!check(4, blank()), "terms do not fall");
    assert!(!check(11, blank()), "an unreachable term");
    let nodes: BTreeMap<u64, EmptyNode> = [(1, EmptyNode::default())].into();
    let whole = Membership::new(vec![[1].into()], nodes).unwrap();
    assert!(check(5, EntryPayload::Membership(whole.clone())));
    assert!(!check_at(7, 5, EntryPayload::Membership(whole)) && check_at(7, 5, blank()), "it was not applied");
    assert!(!check(5, EntryPayload::Membership(Membership::default())), "without voters");
}

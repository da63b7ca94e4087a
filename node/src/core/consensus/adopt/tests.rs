//! Two nodes with two histories, and one again.

use std::collections::BTreeMap;
use std::io::Cursor;

use openraft::storage::RaftLogStorage;
use symbolon_protocol::entry::{Entry, Payload};
use symbolon_protocol::genesis::{NewStore, StartCertificate};
use symbolon_protocol::id::{Name, StoreId};
use symbolon_protocol::identity::Domain;
use symbolon_protocol::request::{Action, Grant, Purpose, RequestBody, Role, SignedRequest, VersionSelector};
use symbolon_protocol::state::apply;
use symbolon_protocol::state::records::STATE_VERSION;

use super::*;
use crate::core::consensus::store_identity::open_store;
use crate::core::testing::{MemoryStore, NOW_MS, Types, genesis, identity, node};

/// Entries of each history: one checkpoint, and some more.
const ENTRIES: u64 = 30;
/// The entry that is two.
const SPLIT: u64 = 20;

fn request(genesis: &Genesis, number: u64) -> Payload {
    let name = Name::new(&format!("c{number}")).unwrap();
    let key = identity(100 + u16::try_from(number).unwrap()).public();
    let body = RequestBody {
        cluster: genesis.cluster_id(),
        client: identity(100).public(),
        request_id: RequestId::from_bytes([u8::try_from(number).unwrap(); 16]),
        not_before_ms: NOW_MS,
        expires_ms: NOW_MS + 60_000,
        action: Action::AddClient { name, key, grant: Grant { role: Role::Signer, keys: "release".to_owned() } },
        key: None,
        version: VersionSelector::All,
        purpose: Purpose::Sign,
        payload_type: "raw".to_owned(),
        context: BTreeMap::new(),
        messages: Vec::new(),
    };
    Payload::Request(SignedRequest::sign(&body, &identity(100)))
}

fn entry(genesis: &Genesis, index: u64, other: bool) -> RaftEntry {
    let start = |number: u16| {
        let (node, store) = (node(number), StoreId::from_bytes([u8::try_from(number).unwrap(); 16]));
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

/// The store of a node that has applied so many entries, all but the last of which are in its log, with one more.
async fn ran(genesis: &Arc<Genesis>, me: u16, entries: u64, other: bool) -> MemoryStore {
    ran_with(genesis, me, entries, |index| entry(genesis, index, other)).await
}

async fn ran_with(genesis: &Arc<Genesis>, me: u16, entries: u64, entry: impl Fn(u64) -> RaftEntry) -> MemoryStore {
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
    machine.make_checkpoint().unwrap();
    store
}

async fn cut(store: &MemoryStore, index: u64) {
    let mut log = RaftLog::new(store.clone());
    let last = log.log_id_at(index).unwrap().unwrap();
    RaftLogStorage::<Types>::purge(&mut log, last).await.unwrap();
}

fn exported(store: &MemoryStore, genesis: &Genesis, me: u16) -> Vec<u8> {
    let mut file = Vec::new();
    assert_eq!(export(store, genesis, node(me), &mut file).unwrap(), ENTRIES + 1);
    file
}

async fn take(store: &MemoryStore, genesis: &Arc<Genesis>, file: &[u8]) -> Result<Option<Difference>, String> {
    adopt(store, genesis, (node(2), (STATE_VERSION, apply as _)), &mut Cursor::new(file)).await
}

fn everything(store: &MemoryStore, column: Column) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut rows = store.scan(column, b"", b"", usize::MAX).unwrap();
    // Each node has a vote of its own.
    rows.retain(|(key, _)| column != Column::Raft || key != b"v");
    rows
}

#[tokio::test]
async fn whoever_takes_over_a_history_has_what_the_other_has_and_is_told_what_goes() {
    let genesis = founded();
    for is_cut in [false, true] {
        let (kept, given_up) = (ran(&genesis, 1, ENTRIES, true).await, ran(&genesis, 2, ENTRIES, false).await);
        if is_cut {
            cut(&kept, 12).await;
        }
        let file = exported(&kept, &genesis, 1);
        let difference = compare(&given_up, &genesis, node(2), &mut Cursor::new(&file)).unwrap();
        let dropped = vec![format!("entry {SPLIT}: add client `c{SPLIT}` (signer on release)")];
        assert_eq!(difference, Difference { node: node(1), index: SPLIT, dropped });
        assert!(everything(&given_up, Column::State) != everything(&kept, Column::State), "nothing was done yet");

        assert_eq!(take(&given_up, &genesis, &file).await, Ok(Some(difference)));
        for column in [Column::State, Column::Audit, Column::Snapshot, Column::Raft] {
            assert!(everything(&given_up, column) == everything(&kept, column), "{column:?}, {is_cut}");
        }
        let adoption = adoption_in(&given_up).unwrap().unwrap();
        assert_eq!((adoption.said, adoption.unfinished), (ENTRIES, None));
        open_store(&given_up, genesis.cluster_id(), node(2), [2; 16]).await.unwrap();
        let again = take(&given_up, &genesis, &file).await.unwrap_err();
        assert!(again.contains("nothing to take over"), "{again}");
    }
}

#[tokio::test]
async fn who_would_forget_what_it_voted_for_takes_over_nothing() {
    let genesis = founded();
    let given_up = ran(&genesis, 2, ENTRIES, false).await;
    let before = everything(&given_up, Column::State);
    for (entries, extra) in [(ENTRIES - 1, 0), (ENTRIES, 1)] {
        let kept = ran(&genesis, 1, entries, true).await;
        RaftLog::new(given_up.clone()).restore(&entry(&genesis, ENTRIES + extra, false), false).unwrap();
        let mut file = Vec::new();
        export(&kept, &genesis, node(1), &mut file).unwrap();
        let refused = take(&given_up, &genesis, &file).await.unwrap_err();
        assert!(refused.contains("run together"), "{refused}");
    }
    assert!(everything(&given_up, Column::State) == before);
}

#[tokio::test]
async fn a_takeover_that_was_interrupted_ends_with_the_same_file_and_no_other() {
    let genesis = founded();
    let (kept, given_up) = (ran(&genesis, 1, ENTRIES, true).await, ran(&genesis, 2, ENTRIES, false).await);
    let file = exported(&kept, &genesis, 1);
    let digest = Digest::from_bytes(*file.last_chunk().unwrap());
    let mut batch = Batch::default();
    let begun = Adoption { said: 7, unfinished: Some(digest), lies: false };
    batch.put(Column::Private, private::adoption(), encode(&begun));
    StateMachine::<MemoryStore>::clear(&mut batch);
    given_up.write(batch).unwrap();

    let refused = open_store(&given_up, genesis.cluster_id(), node(2), [2; 16]).await.unwrap_err();
    assert!(refused.contains("history adopt"), "{refused}");
    let other = exported(&ran(&genesis, 3, ENTRIES, true).await, &genesis, 3);
    assert!(take(&given_up, &genesis, &other).await.unwrap_err().contains("the same file"));
    assert_eq!(take(&given_up, &genesis, &file).await, Ok(None));
    assert!(everything(&given_up, Column::State) == everything(&kept, Column::State));
    assert_eq!(adoption_in(&given_up).unwrap().unwrap().said, 7);
    open_store(&given_up, genesis.cluster_id(), node(2), [2; 16]).await.unwrap();
}

#[tokio::test]
async fn a_file_that_is_damaged_or_of_another_cluster_is_refused() {
    let genesis = founded();
    let (kept, given_up) = (ran(&genesis, 1, ENTRIES, true).await, ran(&genesis, 2, ENTRIES, false).await);
    let file = exported(&kept, &genesis, 1);
    let compared = |file: &[u8]| compare(&given_up, &genesis, node(2), &mut Cursor::new(file));
    for byte in (0..file.len()).step_by(61).chain([file.len() - 1]) {
        let mut hurt = file.clone();
        hurt[byte] ^= 1 << (byte % 8);
        assert!(compared(&hurt).is_err(), "byte {byte}");
        assert!(compared(&file[..byte]).is_err(), "cut at {byte}");
    }
    let (mut other, store) = ((*founded()).clone(), MemoryStore::default());
    other.salt[0] ^= 1;
    open_store(&store, other.cluster_id(), node(2), [1; 16]).await.unwrap();
    let refused = compare(&store, &other, node(2), &mut Cursor::new(&file)).unwrap_err();
    assert!(refused.contains("history of cluster"), "{refused}");
    let not_own = compare(&given_up, &genesis, node(3), &mut Cursor::new(&file)).unwrap_err();
    assert!(not_own.contains("belongs to node 2"), "{not_own}");
}

/// Raft needs no signature for them. The liar has more entries than anybody else, and may have forged none but its last ones.
#[tokio::test]
async fn with_voters_that_nobody_signed_for_a_node_does_not_start_before_it_has_another_history() {
    let genesis = founded();
    let alone = Membership::new_with_defaults(vec![[1].into()], [1]);
    for (lie, differs) in [(SPLIT, SPLIT), (ENTRIES + 2, ENTRIES + 1)] {
        let forged = |index| {
            let true_one = entry(&genesis, index, true);
            let payload = match true_one.payload {
                _ if index == lie => EntryPayload::Membership(alone.clone()),
                _ if index > ENTRIES => EntryPayload::Blank,
                payload => payload,
            };
            RaftEntry { payload, ..true_one }
        };
        let liar = ran_with(&genesis, 1, ENTRIES + 10, forged).await;
        let (kept, given_up) = (ran(&genesis, 3, ENTRIES, true).await, ran(&genesis, 2, ENTRIES, false).await);
        let mut file = Vec::new();
        export(&liar, &genesis, node(1), &mut file).unwrap();
        let refused = take(&given_up, &genesis, &file).await.unwrap_err();
        assert!(refused.contains(&format!("entry {lie} ")) && refused.contains("no administrator signed"), "{refused}");
        let refused = open_store(&given_up, genesis.cluster_id(), node(2), [2; 16]).await.unwrap_err();
        assert!(refused.contains("forged history") && refused.contains("history adopt"), "{refused}");

        let difference = take(&given_up, &genesis, &exported(&kept, &genesis, 3)).await.unwrap().unwrap();
        assert_eq!(difference.index, differs);
        assert!(everything(&given_up, Column::State) == everything(&kept, Column::State));
        assert_eq!(adoption_in(&given_up).unwrap().unwrap().said, ENTRIES, "it signed nothing of the lie");
        open_store(&given_up, genesis.cluster_id(), node(2), [2; 16]).await.unwrap();
    }
}

#[test]
fn what_raft_would_not_survive_is_not_taken() {
    let check_at = |applied, term, payload| {
        let entry = RaftEntry { log_id: LogId::new(Committed { term }, 7), payload };
        check_entry(&entry, applied, &mut 5, 10).is_ok()
    };
    let check = |term, payload| check_at(8, term, payload);
    let blank = || EntryPayload::Blank;
    assert!(check(5, blank()) && check(10, blank()) && check(0, blank()), "0 is one that was cut off");
    assert!(!check(4, blank()), "terms do not fall");
    assert!(!check(11, blank()), "nobody was elected so often");
    let nodes: BTreeMap<u64, EmptyNode> = [(1, EmptyNode::default())].into();
    let whole = Membership::new(vec![[1].into()], nodes).unwrap();
    assert!(check(5, EntryPayload::Membership(whole.clone())));
    assert!(!check_at(7, 5, EntryPayload::Membership(whole)) && check_at(7, 5, blank()), "it was not applied");
    assert!(!check(5, EntryPayload::Membership(Membership::default())), "without voters");
}

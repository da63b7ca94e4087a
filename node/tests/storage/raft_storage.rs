//! openraft's storage test suite, run on the Raft log and the state machine over RocksDB.
//!
//! The suite assumes two things that are false here by design:
//!
//! - That applied indexes may have gaps. The history is a Merkle tree with a leaf for every index, so [`apply_across_gaps`]
//!   inserts blank leaves.
//! - That a snapshot can be built at any index and carries its own data. Ours exist only at the indexes that genesis fixes,
//!   because a majority must sign the same one, and their chunks are transferred before Raft sees them. So the whole suite
//!   runs with [`EmptySnapshots`], and the cases that build a snapshot run again with the real ones.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use futures::Stream;
use openraft::alias::{SnapshotMetaOf, SnapshotOf};
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::{OptionalSend, StorageError};
use symbolon_node::core::raft_log::RaftLog;
use symbolon_node::core::raft_state::StateMachine;
use symbolon_node::core::types::{RaftLogId, RaftMembership};
use symbolon_node::daemon::TokioTypes as Types;
use symbolon_node::store::AnyTables;
use symbolon_node::store::rocks::RocksStore;
use symbolon_protocol::entry::LogEntry;
use symbolon_protocol::genesis::Genesis;
use symbolon_protocol::history;
use symbolon_protocol::id::Name;
use symbolon_protocol::state::{self, Applied, records};
use symbolon_protocol::table::{Overlay, StoreFault};
use tempfile::TempDir;

type Log = RaftLog<RocksStore>;
type Machine = StateMachine<RocksStore>;
type Snapshot = SnapshotOf<Types, ()>;

fn apply_across_gaps(
    tables: &mut Overlay<'_, AnyTables>,
    genesis: &Genesis,
    index: u64,
    entry: LogEntry<'_>,
) -> Result<Applied, StoreFault> {
    for earlier in 0..index {
        if history::root_at(tables, earlier)?.is_none() {
            state::apply(tables, genesis, earlier, LogEntry::Blank)?;
        }
    }
    state::apply(tables, genesis, index, entry)
}

/// Opens a new store, with a snapshot due after every entry but the first, and passes its state machine through a function.
struct Stores<M>(fn(Machine) -> M);

impl<M: RaftStateMachine<Types>> StoreBuilder<Types, Log, M, TempDir> for Stores<M> {
    async fn build(&self) -> Result<(TempDir, Log, M), StorageError<Types>> {
        let directory = tempfile::tempdir().unwrap();
        let store = RocksStore::open(directory.path()).unwrap();
        let genesis = Arc::new(Genesis {
            name: Name::new("suite").unwrap(),
            members: BTreeMap::new(),
            administrators: BTreeMap::new(),
            checkpoint_entries: 1,
            salt: Default::default(),
        });
        let (events, _) = tokio::sync::mpsc::unbounded_channel();
        let rules = (records::STATE_VERSION, apply_across_gaps as _);
        let machine = Machine::open(store.clone(), genesis, events, Arc::default(), rules).unwrap();
        Ok((directory, RaftLog::new(store), self.0(machine)))
    }
}

/// The real state machine, with snapshots that consist of their metadata only.
struct EmptySnapshots {
    machine: Machine,
    current: Option<SnapshotMetaOf<Types>>,
    installed: bool,
}

struct Prebuilt(SnapshotMetaOf<Types>);

impl RaftSnapshotBuilder<Types> for Prebuilt {
    type SnapshotData = ();

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        Ok(Snapshot { meta: self.0.clone(), snapshot: () })
    }
}

impl RaftStateMachine<Types> for EmptySnapshots {
    type SnapshotData = ();
    type SnapshotBuilder = Prebuilt;

    async fn applied_state(&mut self) -> io::Result<(Option<RaftLogId>, RaftMembership)> {
        match self.current.clone().filter(|_| self.installed) {
            Some(meta) => Ok((meta.last_log_id, meta.last_membership)),
            None => RaftStateMachine::<Types>::applied_state(&mut self.machine).await,
        }
    }

    async fn apply<Entries>(&mut self, entries: Entries) -> io::Result<()>
    where
        Entries: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        RaftStateMachine::<Types>::apply(&mut self.machine, entries).await
    }

    async fn get_snapshot_builder(&mut self) -> Prebuilt {
        let (last_log_id, last_membership) = self.applied_state().await.unwrap();
        Prebuilt(self.current.insert(SnapshotMetaOf::<Types> { last_log_id, last_membership }).clone())
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMetaOf<Types>, (): ()) -> io::Result<()> {
        self.current = Some(meta.clone());
        self.installed = true;
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(self.current.clone().map(|meta| Snapshot { meta, snapshot: () }))
    }
}

#[tokio::test]
async fn the_log_and_the_applied_state_pass_the_whole_suite() {
    Suite::test_all(Stores(|machine| EmptySnapshots { machine, current: None, installed: false })).await.unwrap();
}

type Cases = Suite<Types, Log, Machine, Stores<Machine>, TempDir>;
const REAL: Stores<Machine> = Stores(std::convert::identity);

async fn run(case: impl AsyncFnOnce(Log, Machine) -> io::Result<()>) -> Result<(), String> {
    let (_directory, log, machine) = REAL.build().await.unwrap();
    case(log, machine).await.map_err(|error| error.to_string())
}

#[tokio::test]
async fn a_start_with_the_log_behind_the_state_builds_a_real_snapshot() {
    run(Cases::get_initial_state_last_log_lt_sm).await.unwrap();
    run(Cases::get_initial_state_membership_from_empty_log_and_sm).await.unwrap();
    run(Cases::get_initial_state_membership_from_sm_inlog_is_smaller).await.unwrap();
    run(Cases::snapshot_meta_optional).await.unwrap();
}

#[tokio::test]
async fn three_cases_need_a_snapshot_that_cannot_exist() {
    // One wants a snapshot at index 0. The other purges entries that were never applied; Raft purges only behind a snapshot.
    for refused in [run(Cases::snapshot_meta).await, run(Cases::get_initial_state_log_ids).await] {
        assert!(refused.as_ref().is_err_and(|why| why.contains("has been built yet")), "{refused:?}");
    }
    // The leader's half passes. The follower is then handed the snapshot without its chunks.
    let why = Cases::transfer_snapshot(&REAL).await.unwrap_err().to_string();
    assert!(why.contains("chunk 0 of") && why.contains("is missing"), "{why}");
}

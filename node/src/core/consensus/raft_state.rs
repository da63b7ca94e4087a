//! Raft's state machine: the replicated tables in the store, changed only by `protocol::state::apply`.

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Mutex};

use futures::{Stream, TryStreamExt as _};
use openraft::alias::{SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::type_config::TypeConfigExt as _;
use openraft::{EmptyNode, EntryPayload, Membership, OptionalSend, StoredMembership};
use symbolon_protocol::audit::Record;
use symbolon_protocol::entry::LogEntry;
use symbolon_protocol::genesis::Genesis;
use symbolon_protocol::history::Head;
use symbolon_protocol::id::{Digest, NodeId, RequestId};
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::release::{Revisions, Touched};
use symbolon_protocol::schema::replicated as schema;
use symbolon_protocol::state::{self, records};
use symbolon_protocol::table::{OrderedWrites, Overlay, StoreFault, Tables};
use symbolon_protocol::wire::{Reader, Wire as _, encode};
use tokio::sync::mpsc::UnboundedSender;

use super::node_id;
use super::raft_log::{RaftLog, io_fault, pack, unpack};
use super::records::Records;
use super::snapshot::{self, Snapshot, SnapshotSlot, SnapshotStore, Written};
use crate::core::lock;
use crate::core::types::{NodeTypes, OutcomeBytes, RaftEntry, RaftLogId, RaftMembership};
use crate::store::{AnyTables, Batch, Change, Column, Store};

const APPLIED: &[u8] = b"a";

/// Identifies a request by its client's key and its request id.
pub type RequestName = (PublicKey, RequestId);

/// What the state machine reports to the core.
#[derive(Debug, Clone)]
pub enum Event {
    /// An entry was applied.
    Applied {
        /// The entry's log index.
        index: u64,
        /// The outcome of applying the entry.
        outcome: Outcome,
        /// The history root after the entry.
        root: Digest,
        /// The request whose outcome was recorded.
        recorded: Option<RequestName>,
    },
    /// A snapshot is due, and Raft should be asked to build it.
    SnapshotDue,
    /// A snapshot was built, and its head should be signed.
    SnapshotBuilt(Head),
    /// The tables were replaced by a snapshot.
    Installed {
        /// The index of the snapshot's last entry.
        index: u64,
    },
}

/// A reference to a stored snapshot, which Raft passes around in place of its data.
#[derive(Clone, Debug)]
pub struct SnapshotHandle {
    pub(super) slot: SnapshotSlot,
    pub(super) snapshot: Snapshot,
}

impl SnapshotHandle {
    pub(super) fn into_raft<C: NodeTypes>(self) -> SnapshotOf<C, Self> {
        SnapshotOf::<C, Self> { meta: self.snapshot.meta::<C>(), snapshot: self }
    }
}

/// The state at a snapshot index, waiting to be written.
struct DueSnapshot {
    view: AnyTables,
    last_log_id: RaftLogId,
    membership: RaftMembership,
    root: Digest,
}

/// The function that applies an entry.
pub type Apply = fn(&mut Overlay<'_, AnyTables>, &Genesis, u64, LogEntry<'_>) -> Result<state::Applied, StoreFault>;

/// Raft's state machine, which applies committed entries to the replicated tables in the store.
pub struct StateMachine<S: Store> {
    store: S,
    genesis: Arc<Genesis>,
    events: UnboundedSender<Event>,
    applied: Option<RaftLogId>,
    membership: RaftMembership,
    due: Arc<Mutex<Option<DueSnapshot>>>,
    revisions: Arc<Revisions>,
    /// The highest state version that this program supports.
    max_version: u32,
    apply: Apply,
}

impl<S: Store> StateMachine<S> {
    /// Opens the tables, and writes the genesis state into a new store.
    ///
    /// # Errors
    /// The store fails, is damaged, or has an unsupported state version.
    pub fn open(
        store: S,
        genesis: Arc<Genesis>,
        events: UnboundedSender<Event>,
        revisions: Arc<Revisions>,
        (max_version, apply): (u32, Apply),
    ) -> io::Result<Self> {
        let (applied, membership) = match store.get(Column::Raft, APPLIED).map_err(io_fault)? {
            Some(bytes) => unpack(&bytes)?,
            None => {
                let mut batch = Batch::default();
                for (key, value) in records::initial(&genesis) {
                    batch.put(Column::State, key, value);
                }
                let position: (Option<RaftLogId>, RaftMembership) = (None, StoredMembership::default());
                batch.put(Column::Raft, APPLIED.to_vec(), pack(&position)?);
                store.write(batch).map_err(io_fault)?;
                position
            }
        };
        let due = Arc::new(Mutex::new(None));
        check_version(&AnyTables::of(&store), max_version)?;
        Ok(Self { store, genesis, events, applied, membership, due, revisions, max_version, apply })
    }

    pub(crate) fn applied_index(&self) -> Option<u64> {
        self.applied.map(|id| id.index)
    }

    /// Applies one entry, writing the tables and the applied position atomically.
    pub(crate) fn apply_entry(&mut self, entry: &RaftEntry) -> io::Result<Outcome> {
        let index = entry.log_id.index;
        if let EntryPayload::Membership(membership) = &entry.payload {
            self.membership = StoredMembership::new(Some(entry.log_id), membership.clone());
        }
        let content = EntryContent::of(entry)?;
        let log_entry = content.log_entry();
        let tables = AnyTables::of(&self.store);
        check_version(&tables, self.max_version)?;
        let mut overlay = Overlay::new(&tables);
        let applied = (self.apply)(&mut overlay, &self.genesis, index, log_entry).map_err(io_fault)?;
        self.applied = Some(entry.log_id);
        let mut batch = Batch::default();
        let writes = overlay.into_writes();
        let recorded = recorded(&writes);
        let touched = Touched::by(&applied.outcome, &writes);
        Records::<S>::add(&mut batch, &Record::new(index, log_entry, &applied.outcome, applied.writes));
        batch.state(writes);
        batch.0.push(self.position()?);
        self.revisions.change(&touched, || self.store.write(batch)).map_err(io_fault)?;
        self.emit(Event::Applied { index, outcome: applied.outcome.clone(), root: applied.root, recorded });
        if snapshot::is_due(&AnyTables::of(&self.store), index, self.genesis.checkpoint_entries).map_err(io_fault)? {
            let view = self.store.view();
            let membership = self.membership.clone();
            *lock(&self.due) = Some(DueSnapshot { view, last_log_id: entry.log_id, membership, root: applied.root });
            self.emit(Event::SnapshotDue);
        }
        Ok(applied.outcome)
    }

    /// Removes the tables and the applied position, so that the next [`Self::open`] starts from genesis.
    pub(super) fn clear(batch: &mut Batch) {
        batch.remove_range(Column::State, Vec::new(), vec![0xff; 80]);
        batch.remove(Column::Raft, APPLIED.to_vec());
    }

    pub(super) fn build_due_snapshot(&self) -> io::Result<()> {
        let Some(due) = self.builder().take_due() else { return Ok(()) };
        let (snapshot, _) = due.write(self.store.clone()).map_err(io_fault)?;
        SnapshotStore::new(self.store.clone()).set_current(&snapshot)
    }

    fn position(&self) -> io::Result<Change> {
        Ok(Change::Put(Column::Raft, APPLIED.to_vec(), pack(&(self.applied, self.membership.clone()))?))
    }

    fn builder(&self) -> Builder<S> {
        Builder { store: self.store.clone(), due: Arc::clone(&self.due), events: self.events.clone() }
    }

    fn emit(&self, event: Event) {
        // The receiver is gone during shutdown.
        let _ = self.events.send(event);
    }
}

/// Refuses a state version that this program does not support: applying entries would diverge from the peers.
fn check_version(tables: &impl Tables, max_version: u32) -> io::Result<()> {
    let version = records::cluster(tables).map_err(io_fault)?.state_version;
    if version <= max_version {
        return Ok(());
    }
    let message = format!(
        "the cluster is at state version {version}, and this release knows {max_version} at most: install a newer release"
    );
    Err(io::Error::new(io::ErrorKind::Unsupported, message))
}

/// The request whose outcome an entry recorded; there is at most one.
fn recorded(writes: &OrderedWrites) -> Option<RequestName> {
    let (key, _) = writes.iter().find(|(key, value)| value.is_some() && key.starts_with(schema::REQUESTS))?;
    let mut fields = Reader::new(key.get(schema::REQUESTS.len()..)?);
    Some((PublicKey::take(&mut fields).ok()?, RequestId::take(&mut fields).ok()?))
}

/// The content of a Raft entry, in the form that `apply` takes.
enum EntryContent<'a> {
    Blank,
    Normal(&'a [u8]),
    Membership { stored: Vec<u8>, voters: Option<BTreeSet<NodeId>> },
}

impl<'a> EntryContent<'a> {
    fn of(entry: &'a RaftEntry) -> io::Result<Self> {
        Ok(match &entry.payload {
            EntryPayload::Blank => Self::Blank,
            EntryPayload::Normal(bytes) => Self::Normal(&bytes.0),
            EntryPayload::Membership(members) => Self::Membership { stored: pack(members)?, voters: uniform(members) },
        })
    }

    fn log_entry(&self) -> LogEntry<'_> {
        match self {
            Self::Blank => LogEntry::Blank,
            Self::Normal(bytes) => LogEntry::Normal(bytes),
            Self::Membership { stored, voters } => LogEntry::Membership { stored, voters: voters.as_ref() },
        }
    }
}

/// Applies the entries that a stopped node has logged but not applied, in memory. Returns the term of the last entry.
///
/// The store does not say which of them were committed. Those that were not are valid requests whose clients were told
/// that the outcome is unknown.
pub(crate) fn apply_log_tail<S: Store, T: Tables>(
    store: &S,
    genesis: &Genesis,
    tables: &mut Overlay<'_, T>,
) -> io::Result<u64> {
    const PAGE: usize = 256;
    let log = RaftLog::new(store.clone());
    let mut last = applied_state(store).map_err(io_fault)?.0;
    loop {
        let next = |last: Option<RaftLogId>| last.map_or(0, |id| id.index + 1);
        let page = log.page(next(last), u64::MAX, PAGE)?;
        let mut is_last_page = page.len() < PAGE;
        for (index, entry) in page {
            let Some(entry) = entry.filter(|_| index == next(last)) else {
                is_last_page = true;
                break;
            };
            state::apply(tables, genesis, index, EntryContent::of(&entry)?.log_entry()).map_err(io_fault)?;
            last = Some(entry.log_id);
        }
        if is_last_page {
            return Ok(last.map_or(0, |id| id.committed_leader_id().term));
        }
    }
}

pub(crate) fn applied_in<S: Store>(store: &S) -> Result<Option<u64>, StoreFault> {
    Ok(applied_state(store)?.0.map(|id| id.index))
}

/// The last applied entry of a store, and Raft's membership after it.
pub(super) fn applied_state<S: Store>(store: &S) -> Result<(Option<RaftLogId>, RaftMembership), StoreFault> {
    match store.get(Column::Raft, APPLIED)? {
        Some(bytes) => unpack(&bytes).map_err(|e| StoreFault(e.to_string())),
        None => Ok((None, StoredMembership::default())),
    }
}

/// The voter sets of a Raft membership, two if it is joint; `None` if an id is not a valid node id.
pub(super) fn configuration(membership: &Membership<u64, EmptyNode>) -> Option<Vec<BTreeSet<NodeId>>> {
    let ids = |set: &BTreeSet<u64>| set.iter().copied().map(node_id).collect();
    membership.get_joint_config().iter().map(ids).collect()
}

/// The voters of a Raft membership, unless it is joint.
pub(crate) fn uniform(membership: &Membership<u64, EmptyNode>) -> Option<BTreeSet<NodeId>> {
    let [voters]: [_; 1] = configuration(membership)?.try_into().ok()?;
    Some(voters)
}

impl<C: NodeTypes, S: Store> RaftStateMachine<C> for StateMachine<S> {
    type SnapshotData = SnapshotHandle;
    type SnapshotBuilder = Builder<S>;

    async fn applied_state(&mut self) -> io::Result<(Option<RaftLogId>, StoredMembershipOf<C>)> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<Entries>(&mut self, mut entries: Entries) -> io::Result<()>
    where
        Entries: Stream<Item = io::Result<EntryResponder<C>>> + Unpin + OptionalSend,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            let outcome = self.apply_entry(&entry)?;
            if let Some(responder) = responder {
                responder.send(OutcomeBytes(encode(&outcome)));
            }
            // Yield, so that a long batch does not delay signing.
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<Builder<S>> {
        (force || lock(&self.due).is_some()).then(|| self.builder())
    }

    async fn get_snapshot_builder(&mut self) -> Builder<S> {
        self.builder()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMetaOf<C>, snapshot: SnapshotHandle) -> io::Result<()> {
        let SnapshotHandle { slot, snapshot } = snapshot;
        let index = snapshot.last_log_id.index;
        let snapshots = SnapshotStore::new(self.store.clone());
        check_version(&snapshots.cluster_row(slot, index, snapshot.chunks).map_err(io_fault)?, self.max_version)?;
        let before = std::mem::replace(&mut self.applied, meta.last_log_id);
        self.membership = meta.last_membership.clone();
        if slot == SnapshotSlot::Incoming {
            for number in 0..snapshot.chunks {
                let chunk = snapshots.chunk(slot, index, number).map_err(io_fault)?;
                snapshots.put_chunk(SnapshotSlot::Current, index, number, &chunk).map_err(io_fault)?;
            }
        }
        // The skipped entries have no audit records yet; those are fetched later.
        let mut extra = Batch(vec![self.position()?]);
        Records::<S>::add_gap(&mut extra, before.map_or(0, |id| id.index.saturating_add(1)), index.saturating_add(1));
        self.revisions.replace(|| self.store.replace_state(|| snapshots.install(&snapshot, extra)))?;
        snapshots.clear_incoming().map_err(io_fault)?;
        self.store.sync().await.map_err(io_fault)?;
        self.emit(Event::Installed { index });
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<C, SnapshotHandle>>> {
        let current = SnapshotStore::new(self.store.clone()).current()?;
        Ok(current.map(|snapshot| SnapshotHandle { slot: SnapshotSlot::Current, snapshot }.into_raft::<C>()))
    }
}

/// Builds the snapshot that is due.
pub struct Builder<S: Store> {
    store: S,
    due: Arc<Mutex<Option<DueSnapshot>>>,
    events: UnboundedSender<Event>,
}

impl DueSnapshot {
    /// Writes the chunks, without making the snapshot current.
    fn write(&self, store: impl Store) -> Result<(Snapshot, Head), StoreFault> {
        self.describe(SnapshotStore::new(store).write(&self.view, self.last_log_id.index)?)
    }

    /// Writes the chunks without delaying a running node: on a blocking thread, and with a pause after each chunk.
    async fn write_paced<C: NodeTypes, S: Store>(mut self, store: &S) -> io::Result<(Snapshot, Head)> {
        let mut written = Written::default();
        loop {
            let snapshots = SnapshotStore::new(store.clone());
            let step = move || (snapshots.write_chunk(&self.view, self.last_log_id.index, &mut written), self, written);
            let has_more;
            (has_more, self, written) = C::spawn_blocking(step).await?;
            if !has_more.map_err(io_fault)? {
                return self.describe(written.finish()).map_err(io_fault);
            }
            // Otherwise the chunks would pile up for the next sync of a usage record.
            store.sync().await.map_err(io_fault)?;
            C::sleep(snapshot::CHUNK_PAUSE).await;
        }
    }

    fn describe(&self, (digest, chunks): (Digest, u64)) -> Result<(Snapshot, Head), StoreFault> {
        let index = self.last_log_id.index;
        let membership = records::cluster(&self.view)?.membership;
        let head = Head { index, root: self.root, membership, state: Some(digest) };
        Ok((Snapshot::new(self.last_log_id, self.membership.clone(), &head, chunks), head))
    }
}

impl<S: Store> Builder<S> {
    fn take_due(&self) -> Option<DueSnapshot> {
        lock(&self.due).take()
    }
}

impl<C: NodeTypes, S: Store> RaftSnapshotBuilder<C> for Builder<S> {
    type SnapshotData = SnapshotHandle;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<C, SnapshotHandle>> {
        let snapshots = SnapshotStore::new(self.store.clone());
        // Another snapshot may fall due while one is written.
        while let Some(due) = self.take_due() {
            let (snapshot, head) = due.write_paced::<C, S>(&self.store).await?;
            // A newer snapshot may have been installed meanwhile.
            if snapshots.current()?.is_none_or(|current| current.last_log_id.index < head.index) {
                snapshots.set_current(&snapshot)?;
                self.store.sync().await.map_err(io_fault)?;
                let _ = self.events.send(Event::SnapshotBuilt(head));
            }
        }
        // If none was due, the current snapshot is still the newest.
        let snapshot = snapshots.current()?.ok_or_else(|| io::Error::other("no snapshot has been built yet"))?;
        Ok(SnapshotHandle { slot: SnapshotSlot::Current, snapshot }.into_raft::<C>())
    }
}

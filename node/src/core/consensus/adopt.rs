//! Recovery from a forked log: a stopped node adopts the history of another node (`docs/spec/split.md`).
//!
//! The node takes only the entries, and applies them itself from genesis. Their supplier can therefore do no more than
//! a leader can: omit and reorder. Raft's voter sets, which are unsigned, are checked against the signed membership.

use std::collections::BTreeSet;
use std::io::{Read, Seek, SeekFrom, Write};
use std::sync::Arc;
use std::{fmt, io};

use openraft::{EmptyNode, EntryPayload, LogId, Membership};
use sha2::{Digest as _, Sha256};
use symbolon_protocol::audit::event::Event;
use symbolon_protocol::audit::{Content, Record};
use symbolon_protocol::entry::{LogEntry, Payload};
use symbolon_protocol::genesis::Genesis;
use symbolon_protocol::id::{ClusterId, Digest, NodeId, RequestId};
use symbolon_protocol::limits;
use symbolon_protocol::schema::{private, replicated};
use symbolon_protocol::state::members::voter_sets;
use symbolon_protocol::state::records::KeyRecord;
use symbolon_protocol::table::{StoreFault, read};
use symbolon_protocol::wire::{Bytes, decode, encode};
use tokio::sync::mpsc;

use super::raft_log::{RaftLog, io_fault, pack, unpack};
use super::raft_state::{Apply, StateMachine, applied_state, configuration};
use super::records::Records;
use super::snapshot::SnapshotStore;
use super::store_identity::check_owner;
use crate::core::types::{Committed, EntryBytes, RaftEntry, RaftLogId};
use crate::store::{AnyTables, Batch, Column, Store};

const PAGE: usize = 256;
const DAMAGED: &str = "this is not a node's history file, or it is damaged: export it again";

/// The first frame of a history file.
struct Preamble {
    cluster: ClusterId,
    node: NodeId,
    entries: u64,
    /// How many of the entries the node had applied.
    applied: u64,
    /// How many of the entries the node had purged from its Raft log.
    cut: u64,
}
symbolon_protocol::wire_struct!(Preamble { cluster, node, entries, applied, cut });

/// The record of a node's last adoption.
pub(super) struct Adoption {
    /// The number of entries for which the node may have signed another history. It signs no position until it has
    /// more.
    pub(super) signed_entries: u64,
    /// The digest of the file being adopted, until the adoption completes.
    pub(super) unfinished: Option<Digest>,
    /// Whether the adopted history gives Raft unauthorised voters. The node then cannot start, and accepts any other
    /// history.
    pub(super) forged: bool,
}
symbolon_protocol::wire_struct!(Adoption { signed_entries, unfinished, forged });

/// How a node's history differs from one that it could adopt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    /// The node that exported the other history.
    pub node: NodeId,
    /// The index of the first differing entry.
    pub index: u64,
    /// Descriptions of the requests and scheduled changes that the other history lacks. Adoption undoes them.
    pub dropped: Vec<String>,
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the history of this node and that of node {} differ from entry {} on", self.node, self.index)?;
        if self.dropped.is_empty() {
            return f.write_str("; adopting the other history would undo no request");
        }
        f.write_str(". Only this node's history has:")?;
        self.dropped.iter().try_for_each(|request| write!(f, "\n  {request}"))
    }
}

pub(super) fn read_adoption<S: Store>(store: &S) -> Result<Option<Adoption>, StoreFault> {
    store.read(Column::Private, &private::adoption())
}

pub(super) fn text(error: impl fmt::Display) -> String {
    error.to_string()
}

fn applied_entries<S: Store>(store: &S) -> Result<u64, String> {
    Ok(applied_state(store).map_err(text)?.0.map_or(0, |id| id.index.saturating_add(1)))
}

/// The number of entries that this node may have signed for. It signed nothing of an unfinished or forged adoption.
fn signed_entries<S: Store>(store: &S) -> Result<u64, String> {
    match read_adoption(store).map_err(text)? {
        Some(Adoption { signed_entries, unfinished: None, forged: false }) => {
            Ok(applied_entries(store)?.max(signed_entries))
        }
        Some(Adoption { signed_entries, .. }) => Ok(signed_entries),
        None => applied_entries(store),
    }
}

/// Writes length-prefixed frames, followed by the digest of all of them.
struct FrameWriter<W> {
    to: W,
    digest: Sha256,
}

impl<W: Write> FrameWriter<W> {
    fn put(&mut self, bytes: &[u8]) -> io::Result<()> {
        let length = u32::try_from(bytes.len()).map_err(io::Error::other)?.to_be_bytes();
        for part in [&length, bytes] {
            self.digest.update(part);
            self.to.write_all(part)?;
        }
        Ok(())
    }

    fn end(mut self) -> io::Result<()> {
        self.to.write_all(&self.digest.finalize())?;
        self.to.flush()
    }
}

/// Writes the whole history of a stopped node, and returns the number of entries.
///
/// # Errors
/// The store belongs to another node, cannot be read, or lacks records.
pub fn export<S: Store>(store: &S, genesis: &Genesis, me: NodeId, to: impl Write) -> Result<u64, String> {
    check_owner(store, genesis.cluster_id(), me)?;
    let log = RaftLog::new(store.clone());
    let records = Records::of(store.clone());
    let (applied, membership) = applied_state(store).map_err(text)?;
    let snapshot = SnapshotStore::new(store.clone()).current().map_err(text)?;
    let purged = log.purged().map_err(text)?;
    let last = log.last().map_err(text)?;
    let count = |id: Option<RaftLogId>| id.map_or(0, |id| id.index.saturating_add(1));
    let cut = count(purged);
    let entries = count(applied.max(last));
    // These are the only purged entries whose log ids are still known, or needed.
    let members = snapshot.as_ref().map(|snapshot| &snapshot.membership).into_iter().chain([&membership]);
    let known: Vec<RaftLogId> = members.filter_map(|members| *members.log_id()).chain(purged).collect();

    let mut frames = FrameWriter { to, digest: Sha256::new() };
    let preamble = Preamble { cluster: genesis.cluster_id(), node: me, entries, applied: count(applied), cut };
    frames.put(&encode(&preamble)).map_err(text)?;
    let mut next = 0;
    while next < entries {
        let page: Vec<RaftEntry> = if next < cut {
            let page = records.page(next, PAGE).map_err(text)?.into_iter().filter(|(index, _)| *index < cut);
            page.map(|(_, bytes)| entry_of(&decode(&bytes).map_err(text)?, &known)).collect::<Result<_, String>>()?
        } else {
            log.page(next, entries, PAGE).map_err(text)?.into_iter().filter_map(|(_, entry)| entry).collect()
        };
        let before = next;
        for (entry, _) in page.iter().zip(before..).take_while(|(entry, index)| entry.log_id.index == *index) {
            frames.put(&pack(entry).map_err(text)?).map_err(text)?;
            next += 1;
        }
        if next == before {
            return Err(format!(
                "the record of entry {next} is missing: it was removed (`audit.retention_days`), or this node has not asked for it \
                 yet. Take the history of another node"
            ));
        }
    }
    frames.end().map_err(text)?;
    Ok(entries)
}

/// Rebuilds the Raft entry of a record. Its term is 0 unless its log id is known.
fn entry_of(record: &Record, known: &[RaftLogId]) -> Result<RaftEntry, String> {
    let payload = match &record.content {
        Content::Blank => EntryPayload::Blank,
        Content::Membership(Bytes(stored)) => EntryPayload::Membership(unpack(stored).map_err(text)?),
        Content::Entry(Bytes(bytes)) => EntryPayload::Normal(EntryBytes(bytes.clone())),
    };
    let known = known.iter().find(|id| id.index == record.index).copied();
    Ok(RaftEntry { log_id: known.unwrap_or_else(|| LogId::new(Committed { term: 0 }, record.index)), payload })
}

fn content_of(entry: &RaftEntry) -> Result<Content, String> {
    Ok(match &entry.payload {
        EntryPayload::Blank => LogEntry::Blank.into(),
        EntryPayload::Normal(bytes) => LogEntry::Normal(&bytes.0).into(),
        EntryPayload::Membership(membership) => Content::Membership(Bytes(pack(membership).map_err(text)?)),
    })
}

/// Reads a history file from its beginning.
struct HistoryReader<R> {
    from: R,
    digest: Sha256,
    preamble: Preamble,
    next: u64,
}

impl<R: Read + Seek> HistoryReader<R> {
    fn open(mut from: R, genesis: &Genesis) -> Result<Self, String> {
        from.seek(SeekFrom::Start(0)).map_err(text)?;
        let mut digest = Sha256::new();
        let preamble = read_frame(&mut from, &mut digest)?;
        let preamble: Preamble =
            decode(&preamble).map_err(|error| format!("this is not a node's history file: {error}"))?;
        if preamble.cut > preamble.applied || preamble.applied > preamble.entries {
            return Err(format!("{DAMAGED}: it claims more applied or purged entries than it has"));
        }
        if preamble.cluster != genesis.cluster_id() {
            return Err(format!("it is a history of cluster {}, this is {}", preamble.cluster, genesis.cluster_id()));
        }
        Ok(Self { from, digest, preamble, next: 0 })
    }

    fn next(&mut self) -> Result<Option<RaftEntry>, String> {
        if self.next >= self.preamble.entries {
            return Ok(None);
        }
        let entry: RaftEntry = unpack(&read_frame(&mut self.from, &mut self.digest)?).map_err(text)?;
        if entry.log_id.index != self.next {
            return Err(format!("{DAMAGED}: found entry {} where {} was expected", entry.log_id.index, self.next));
        }
        self.next += 1;
        Ok(Some(entry))
    }

    /// Verifies and returns the digest that ends the file.
    fn end(mut self) -> Result<Digest, String> {
        let mut at_end = [0; 32];
        self.from.read_exact(&mut at_end).map_err(|_| DAMAGED.to_owned())?;
        if self.digest.finalize()[..] == at_end { Ok(Digest::from_bytes(at_end)) } else { Err(DAMAGED.to_owned()) }
    }
}

fn read_frame(from: &mut impl Read, digest: &mut Sha256) -> Result<Vec<u8>, String> {
    let mut length = [0; 4];
    from.read_exact(&mut length).map_err(|_| DAMAGED.to_owned())?;
    let size = usize::try_from(u32::from_be_bytes(length)).unwrap_or(usize::MAX);
    if size > limits::PEER_ITEM_BYTES {
        return Err(DAMAGED.to_owned());
    }
    let mut bytes = vec![0; size];
    from.read_exact(&mut bytes).map_err(|_| DAMAGED.to_owned())?;
    digest.update(length);
    digest.update(&bytes);
    Ok(bytes)
}

/// Reports what a stopped node would lose by adopting the history in a file. Changes nothing.
///
/// # Errors
/// Adoption is unsafe or unnecessary, or the file or the store cannot be read.
pub fn compare<S: Store>(
    store: &S,
    genesis: &Genesis,
    me: NodeId,
    file: &mut (impl Read + Seek),
) -> Result<Difference, String> {
    examine(store, genesis, me, file).map(|(difference, _)| difference)
}

fn examine<S: Store>(
    store: &S,
    genesis: &Genesis,
    me: NodeId,
    file: &mut (impl Read + Seek),
) -> Result<(Difference, Digest), String> {
    check_owner(store, genesis.cluster_id(), me)?;
    let mut history = HistoryReader::open(file, genesis)?;
    let records = Records::of(store.clone());
    let log = RaftLog::new(store.clone());
    let mut index = None;
    let mut theirs = BTreeSet::new();
    let mut last = None;
    let mut term = 0;
    let latest = log.term().map_err(text)?.saturating_add(limits::TERM_AHEAD);
    while let Some(entry) = history.next()? {
        check_entry(&entry, history.preamble.applied, &mut term, latest)?;
        let content = content_of(&entry)?;
        let own = records.get(entry.log_id.index).map_err(text)?;
        index = index.or_else(|| own.filter(|own| own.content != content).map(|own| own.index));
        theirs.extend(index.and_then(|_| Intent::of(&content)));
        last = Some(entry.log_id);
    }
    let Preamble { node, applied, entries, .. } = history.preamble;
    let digest = history.end()?;
    // A forged history may extend the true one, and this node voted for nothing in it.
    let forged = read_adoption(store).map_err(text)?.is_some_and(|adoption| adoption.forged);
    let Some(index) = index.or(forged.then_some(entries)) else {
        return Err(format!("node {node} has the same history as this one: there is nothing to adopt"));
    };
    let signed = signed_entries(store)?;
    if signed > applied || (!forged && continues(&log, last).map_err(text)?) {
        return Err(format!(
            "node {node} had applied {applied} entries and this one {signed}, and it would forget what it voted for. Let all nodes \
             of the cluster run together for two minutes, stop them, and make the file again"
        ));
    }
    let dropped = dropped(store, &records, (index, applied_entries(store)?), &theirs).map_err(text)?;
    Ok((Difference { node, index, dropped }, digest))
}

/// Checks an entry of a history file. Raft trusts its own log: an impossibly high term or a membership without its
/// nodes would crash it. An unapplied membership is refused too, because its authorisation cannot be checked.
fn check_entry(entry: &RaftEntry, applied: u64, term: &mut u64, latest: u64) -> Result<(), String> {
    let entry_term = entry.log_id.committed_leader_id().term;
    let fits = match &entry.payload {
        EntryPayload::Membership(membership) => is_complete(membership) && entry.log_id.index < applied,
        _ => true,
    };
    // Purged entries have term 0.
    if !fits || entry_term > latest || (entry_term > 0 && entry_term < *term) {
        return Err(format!("entry {} is invalid there: take the history of another node", entry.log_id.index));
    }
    *term = entry_term.max(*term);
    Ok(())
}

/// Whether a Raft membership has at least one voter, and lists every voter among its nodes.
fn is_complete(membership: &Membership<u64, EmptyNode>) -> bool {
    let nodes: BTreeSet<u64> = membership.nodes().map(|(id, _)| *id).collect();
    membership.voter_ids().all(|id| nodes.contains(&id)) && membership.voter_ids().next().is_some()
}

/// Whether the local log extends one that ends at `last`. Other nodes may rely on those entries.
fn continues<S: Store>(log: &RaftLog<S>, last: Option<RaftLogId>) -> io::Result<bool> {
    let Some(last) = last else { return Ok(true) };
    let is_purged = log.purged()?.is_some_and(|purged| purged.index > last.index);
    Ok(log.last()?.is_some_and(|own| own.index > last.index) && (is_purged || log.log_id_at(last.index)? == Some(last)))
}

/// The identity of a request or scheduled change, independent of its position in a history.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Intent {
    Request(RequestId),
    Scheduled(Digest),
}

impl Intent {
    fn of(content: &Content) -> Option<Self> {
        match content.entry()?.payload {
            Payload::Request(_) => content.request_id().map(Self::Request),
            Payload::Refresh { .. } | Payload::Rotate { .. } | Payload::Scheduled { .. } => {
                Some(Self::Scheduled(content.log_entry().digest()))
            }
            _ => None,
        }
    }
}

/// Describes the successful requests and scheduled changes in a range of the local history that `theirs` lacks.
fn dropped<S: Store>(
    store: &S,
    records: &Records<S>,
    (mut next, end): (u64, u64),
    theirs: &BTreeSet<Intent>,
) -> Result<Vec<String>, StoreFault> {
    let tables = AnyTables::of(store);
    let mut dropped = Vec::new();
    while next < end {
        let page = records.page(next, PAGE)?;
        let Some((last, _)) = page.last() else { break };
        next = last.saturating_add(1);
        for (index, bytes) in page {
            let record: Record = decode(&bytes)?;
            let event = Event::of(&record);
            if event.refused.is_some() || Intent::of(&record.content).is_none_or(|intent| theirs.contains(&intent)) {
                continue;
            }
            let key: Option<KeyRecord> = match event.key {
                Some(key) => read(&tables, &replicated::key_record(&key))?,
                None => None,
            };
            let about = event.named.or(key.map(|key| key.name)).map_or_else(String::new, |name| format!(" `{name}`"));
            let detail = if event.detail.is_empty() { String::new() } else { format!(" ({})", event.detail) };
            dropped.push(format!("entry {index}: {}{about}{detail}", event.action));
        }
    }
    Ok(dropped)
}

/// Adopts the history in a file: rebuilds all replicated state from its entries, and keeps the node's private state.
/// Returns `None` if it completed an interrupted adoption.
///
/// # Errors
/// Adoption is unsafe or unnecessary, or the file or the store cannot be read. After a store failure, the node cannot
/// start until this is repeated with the same file. If the history gives Raft unauthorised voters, it cannot start
/// until it has adopted another one.
pub async fn adopt<S: Store>(
    store: &S,
    genesis: &Arc<Genesis>,
    (me, rules): (NodeId, (u32, Apply)),
    file: &mut (impl Read + Seek),
) -> Result<Option<Difference>, String> {
    let begun = read_adoption(store).map_err(text)?.and_then(|before| before.unfinished);
    let (difference, digest) = match begun {
        None => examine(store, genesis, me, file).map(|(difference, digest)| (Some(difference), digest))?,
        Some(begun) => {
            let mut history = HistoryReader::open(&mut *file, genesis)?;
            while history.next()?.is_some() {}
            let digest = history.end()?;
            if digest != begun {
                return Err("this node has begun to adopt another history: give it the same file again".to_owned());
            }
            (None, digest)
        }
    };
    let mut adoption = Adoption { signed_entries: signed_entries(store)?, unfinished: Some(digest), forged: false };
    let mut batch = Batch::default();
    batch.put(Column::Private, private::adoption(), encode(&adoption));
    for column in [Column::Snapshot, Column::Audit] {
        batch.remove_range(column, Vec::new(), vec![0xff; 80]);
    }
    RaftLog::<S>::clear(&mut batch);
    StateMachine::<S>::clear(&mut batch);
    store.write(batch).map_err(text)?;
    store.sync().await.map_err(text)?;

    let unsigned = replay(store, genesis, (me, rules), HistoryReader::open(file, genesis)?).map_err(text)?;
    adoption.unfinished = None;
    adoption.forged = unsigned.is_some();
    store.put(Column::Private, &private::adoption(), &adoption).map_err(text)?;
    store.sync().await.map_err(text)?;
    unsigned.map_or(Ok(difference), |index| {
        Err(format!(
            "entry {index} of the adopted history names Raft voters that no administrator authorised: \
             the file is forged. This node will not start until it has adopted the history of another node"
        ))
    })
}

/// Applies a history to empty tables, and restores the log as the exporting node had it. Returns the index of the first
/// membership entry that the entries before it do not authorise.
fn replay<S: Store>(
    store: &S,
    genesis: &Arc<Genesis>,
    (me, rules): (NodeId, (u32, Apply)),
    mut history: HistoryReader<impl Read + Seek>,
) -> io::Result<Option<u64>> {
    let (events, _) = mpsc::unbounded_channel();
    let mut machine = StateMachine::open(store.clone(), Arc::clone(genesis), events, Arc::default(), rules)?;
    let log = RaftLog::new(store.clone());
    let applied = history.preamble.applied;
    let cut = history.preamble.cut;
    let mut unsigned = None;
    while let Some(entry) = history.next().map_err(io::Error::other)? {
        let number = entry.log_id.index.saturating_add(1);
        if let EntryPayload::Membership(membership) = &entry.payload {
            let sets = voter_sets(&AnyTables::of(store)).map_err(io_fault)?;
            if !configuration(membership).is_some_and(|configuration| sets.allows(&configuration)) {
                unsigned.get_or_insert(entry.log_id.index);
            }
        }
        if number <= applied {
            machine.apply_entry(&entry)?;
        }
        if number >= cut {
            log.restore(&entry, number == cut)?;
            log.raise_term(entry.log_id, super::raft_id(me))?;
        }
    }
    machine.build_due_snapshot()?;
    Ok(unsigned)
}

#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
mod tests;

//! One history again, after a lying leader gave out two: a node that does not run takes over that of another one
//! (`docs/spec/split.md`).
//!
//! It takes entries in their order and nothing else, and applies each of them itself, from genesis on. So whoever hands them out
//! can do no more than a leader can: leave out, and put in another order. What Raft believes without a signature, its voters, is
//! compared with those that administrators signed for.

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
use super::raft_state::{Apply, StateMachine, configuration, position_in};
use super::records::Records;
use super::snapshot::SnapshotStore;
use super::store_identity::check_owner;
use crate::core::types::{Committed, EntryBytes, RaftEntry, RaftLogId};
use crate::store::{Batch, Change, Column, StateTables, Store};

/// Entries that are read at once.
const PAGE: usize = 256;
/// Of a file that cannot be read.
const DAMAGED: &str = "this is no history of a node, or the file is damaged: make it again";

/// What a file with a history begins with.
struct Preamble {
    cluster: ClusterId,
    /// Whose it is.
    node: NodeId,
    /// Entries in it.
    entries: u64,
    /// How many of them the node had applied.
    applied: u64,
    /// How many of them its Raft does not have any more.
    cut: u64,
}
symbolon_protocol::wire_struct!(Preamble { cluster, node, entries, applied, cut });

/// What a node remembers of having taken over a history.
pub(crate) struct Adoption {
    /// Entries up to which it may have signed another history: it says nothing of where it is before it has more.
    pub(crate) said: u64,
    /// The file that it had begun to take over, by its digest; none once it was through.
    pub(crate) unfinished: Option<Digest>,
    /// Whether what it took over gives Raft voters for whom nobody signed: with that it does not start, and any other history is better.
    pub(crate) lies: bool,
}
symbolon_protocol::wire_struct!(Adoption { said, unfinished, lies });

/// How the history of a node differs from one that it could take over.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    /// Whose history the other one is.
    pub node: NodeId,
    /// The first entry that is another one.
    pub index: u64,
    /// Requests and scheduled changes that the other history lacks, in words: what they did is undone.
    pub dropped: Vec<String>,
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the history of this node and that of node {} differ from entry {} on", self.node, self.index)?;
        if self.dropped.is_empty() {
            return f.write_str("; nothing that was asked for is only in that of this node");
        }
        f.write_str(". Only in that of this node are:")?;
        self.dropped.iter().try_for_each(|request| write!(f, "\n  {request}"))
    }
}

/// What this node remembers of the last history that it took over.
pub(crate) fn adoption_in<S: Store>(store: &S) -> Result<Option<Adoption>, StoreFault> {
    Ok(store.get(Column::Private, &private::adoption())?.map(|bytes| decode(&bytes)).transpose()?)
}

fn text(error: impl fmt::Display) -> String {
    error.to_string()
}

/// Entries that this node has applied.
fn applied_in<S: Store>(store: &S) -> Result<u64, String> {
    Ok(position_in(store).map_err(text)?.0.map_or(0, |id| id.index.saturating_add(1)))
}

/// Entries up to which this node may have signed its history: none of one that it had begun to take over, or that lies.
fn signed_in<S: Store>(store: &S) -> Result<u64, String> {
    match adoption_in(store).map_err(text)? {
        Some(Adoption { said, unfinished: None, lies: false }) => Ok(applied_in(store)?.max(said)),
        Some(Adoption { said, .. }) => Ok(said),
        None => applied_in(store),
    }
}

/// Writes frames, and a digest of all of them at the end.
struct Frames<W> {
    to: W,
    digest: Sha256,
}

impl<W: Write> Frames<W> {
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

/// Writes the whole history of a node that does not run, and gives the number of its entries.
///
/// # Errors
/// That the store is another node's, that it cannot be read, or lacks records.
pub fn export<S: Store>(store: &S, genesis: &Genesis, me: NodeId, to: impl Write) -> Result<u64, String> {
    check_owner(store, genesis.cluster_id(), me)?;
    let (log, records) = (RaftLog::new(store.clone()), Records::of(store.clone()));
    let (applied, membership) = position_in(store).map_err(text)?;
    let checkpoint = SnapshotStore::new(store.clone()).current().map_err(text)?;
    let (purged, last) = (log.purged().map_err(text)?, log.last().map_err(text)?);
    let count = |id: Option<RaftLogId>| id.map_or(0, |id| id.index.saturating_add(1));
    let (cut, entries) = (count(purged), count(applied.max(last)));
    // Of entries that were cut off only these are still known by their ids, and no others are asked for.
    let members = checkpoint.as_ref().map(|checkpoint| &checkpoint.membership).into_iter().chain([&membership]);
    let known: Vec<RaftLogId> = members.filter_map(|members| *members.log_id()).chain(purged).collect();

    let mut frames = Frames { to, digest: Sha256::new() };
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
        for entry in page {
            if entry.log_id.index != next {
                break;
            }
            frames.put(&pack(&entry).map_err(text)?).map_err(text)?;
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

/// The entry of a record, with its id where that is known.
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

/// A file with a history, read from its beginning.
struct History<R> {
    from: R,
    digest: Sha256,
    preamble: Preamble,
    next: u64,
}

impl<R: Read + Seek> History<R> {
    fn open(mut from: R, genesis: &Genesis) -> Result<Self, String> {
        from.seek(SeekFrom::Start(0)).map_err(text)?;
        let mut digest = Sha256::new();
        let preamble = frame(&mut from, &mut digest)?;
        let preamble: Preamble = decode(&preamble).map_err(|error| format!("this is no history of a node: {error}"))?;
        if preamble.cut > preamble.applied || preamble.applied > preamble.entries {
            return Err(format!("{DAMAGED}: it says that more was applied, or cut off, than there is"));
        }
        if preamble.cluster != genesis.cluster_id() {
            return Err(format!("it is a history of cluster {}, this is {}", preamble.cluster, genesis.cluster_id()));
        }
        Ok(Self { from, digest, preamble, next: 0 })
    }

    /// The next entry; none after the last one.
    fn next(&mut self) -> Result<Option<RaftEntry>, String> {
        if self.next >= self.preamble.entries {
            return Ok(None);
        }
        let entry: RaftEntry = unpack(&frame(&mut self.from, &mut self.digest)?).map_err(text)?;
        if entry.log_id.index != self.next {
            return Err(format!("{DAMAGED}: entry {} stands in the place of {}", entry.log_id.index, self.next));
        }
        self.next += 1;
        Ok(Some(entry))
    }

    /// The digest of the whole file, which is the one at its end.
    fn end(mut self) -> Result<Digest, String> {
        let mut at_end = [0; 32];
        self.from.read_exact(&mut at_end).map_err(|_| DAMAGED.to_owned())?;
        if self.digest.finalize()[..] == at_end { Ok(Digest::from_bytes(at_end)) } else { Err(DAMAGED.to_owned()) }
    }
}

fn frame(from: &mut impl Read, digest: &mut Sha256) -> Result<Vec<u8>, String> {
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

/// What would become of a node that does not run if it took over the history in a file; changes nothing.
///
/// # Errors
/// That it cannot or need not, and why; that the file or the store cannot be read.
pub fn compare<S: Store>(
    store: &S,
    genesis: &Genesis,
    me: NodeId,
    file: &mut (impl Read + Seek),
) -> Result<Difference, String> {
    look(store, genesis, me, file).map(|(difference, _)| difference)
}

fn look<S: Store>(
    store: &S,
    genesis: &Genesis,
    me: NodeId,
    file: &mut (impl Read + Seek),
) -> Result<(Difference, Digest), String> {
    check_owner(store, genesis.cluster_id(), me)?;
    let mut history = History::open(file, genesis)?;
    let (records, log) = (Records::of(store.clone()), RaftLog::new(store.clone()));
    let (mut index, mut theirs, mut last) = (None, BTreeSet::new(), None);
    let (mut term, latest) = (0, log.term().map_err(text)?.saturating_add(limits::TERM_AHEAD));
    while let Some(entry) = history.next()? {
        check_entry(&entry, history.preamble.applied, &mut term, latest)?;
        let content = content_of(&entry)?;
        let own = records.get(entry.log_id.index).map_err(text)?;
        index = index.or_else(|| own.filter(|own| own.content != content).map(|own| own.index));
        theirs.extend(index.and_then(|_| Wish::of(&content)));
        last = Some(entry.log_id);
    }
    let Preamble { node, applied, entries, .. } = history.preamble;
    let digest = history.end()?;
    // What lies may be a true history that goes on, and this node voted for nothing in it.
    let lies = adoption_in(store).map_err(text)?.is_some_and(|adoption| adoption.lies);
    let Some(index) = index.or(lies.then_some(entries)) else {
        return Err(format!("node {node} has the same history as this one: there is nothing to take over"));
    };
    let signed = signed_in(store)?;
    if signed > applied || (!lies && continues(&log, last).map_err(text)?) {
        return Err(format!(
            "node {node} had applied {applied} entries and this one {signed}, and it would forget what it voted for. Let all nodes \
             of the cluster run together for two minutes, stop them, and make the file again"
        ));
    }
    let dropped = dropped(store, &records, (index, applied_in(store)?), &theirs).map_err(text)?;
    Ok((Difference { node, index, dropped }, digest))
}

/// Raft believes what is in its own log: an entry of a term that nobody reaches, or a membership without its nodes, would end it. Of a
/// membership that was not applied nobody can say whether administrators signed for it.
fn check_entry(entry: &RaftEntry, applied: u64, term: &mut u64, latest: u64) -> Result<(), String> {
    let of = entry.log_id.committed_leader_id().term;
    let is_whole = |membership: &Membership<u64, EmptyNode>| {
        let nodes: BTreeSet<u64> = membership.nodes().map(|(id, _)| *id).collect();
        membership.voter_ids().all(|id| nodes.contains(&id)) && membership.voter_ids().next().is_some()
    };
    let fits = match &entry.payload {
        EntryPayload::Membership(membership) => is_whole(membership) && entry.log_id.index < applied,
        _ => true,
    };
    // Of entries that were cut off the term is not known.
    if !fits || of > latest || (of > 0 && of < *term) {
        return Err(format!("entry {} cannot stand there: take the history of another node", entry.log_id.index));
    }
    *term = of.max(*term);
    Ok(())
}

/// Whether the log goes on where another one ends: others may count on that this node has it.
fn continues<S: Store>(log: &RaftLog<S>, last: Option<RaftLogId>) -> io::Result<bool> {
    let Some(last) = last else { return Ok(true) };
    let is_cut = log.purged()?.is_some_and(|purged| purged.index > last.index);
    Ok(log.last()?.is_some_and(|own| own.index > last.index) && (is_cut || log.log_id_at(last.index)? == Some(last)))
}

/// What somebody wanted, or a schedule: the same in two histories wherever it stands in them.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Wish {
    Request(RequestId),
    Due(Digest),
}

impl Wish {
    fn of(content: &Content) -> Option<Self> {
        match content.entry()?.payload {
            Payload::Request(_) => content.request_id().map(Self::Request),
            Payload::Refresh { .. } | Payload::Rotate { .. } | Payload::Scheduled { .. } => {
                Some(Self::Due(content.log_entry().digest()))
            }
            _ => None,
        }
    }
}

/// What was granted in a part of this node's history, and is not among other wishes.
fn dropped<S: Store>(
    store: &S,
    records: &Records<S>,
    (mut next, end): (u64, u64),
    theirs: &BTreeSet<Wish>,
) -> Result<Vec<String>, StoreFault> {
    let (tables, mut dropped) = (StateTables(store.clone()), Vec::new());
    while next < end {
        let page = records.page(next, PAGE)?;
        let Some((last, _)) = page.last() else { break };
        next = last.saturating_add(1);
        for (index, bytes) in page {
            let record: Record = decode(&bytes)?;
            let event = Event::of(&record);
            if event.refused.is_some() || Wish::of(&record.content).is_none_or(|wish| theirs.contains(&wish)) {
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

/// Takes over the history in a file: everything that is replicated is made anew from its entries. What is this node's own stays. Gives
/// none where an earlier call was interrupted and this one ended it.
///
/// # Errors
/// As [`compare`]. After a store that failed the node does not start before this was called again with the same file. And that the
/// history which was taken over gives Raft other voters than administrators signed for: then it does not start before it has taken over
/// another one.
pub async fn adopt<S: Store>(
    store: &S,
    genesis: &Arc<Genesis>,
    (me, rules): (NodeId, (u32, Apply<S>)),
    file: &mut (impl Read + Seek),
) -> Result<Option<Difference>, String> {
    let begun = adoption_in(store).map_err(text)?.and_then(|before| before.unfinished);
    let (difference, digest) = match begun {
        None => look(store, genesis, me, file).map(|(difference, digest)| (Some(difference), digest))?,
        Some(begun) => {
            let mut history = History::open(&mut *file, genesis)?;
            while history.next()?.is_some() {}
            let digest = history.end()?;
            if digest != begun {
                return Err("this node has begun to take over another history: give it the same file again".to_owned());
            }
            (None, digest)
        }
    };
    let mut adoption = Adoption { said: signed_in(store)?, unfinished: Some(digest), lies: false };
    let mut batch = Batch::default();
    batch.put(Column::Private, private::adoption(), encode(&adoption));
    for column in [Column::Snapshot, Column::Audit] {
        batch.0.push(Change::RemoveRange(column, Vec::new(), vec![0xff; 80]));
    }
    RaftLog::<S>::clear(&mut batch);
    StateMachine::<S>::clear(&mut batch);
    store.write(batch).map_err(text)?;
    store.sync().await.map_err(text)?;

    let unsigned = replay(store, genesis, (me, rules), History::open(file, genesis)?).map_err(text)?;
    (adoption.unfinished, adoption.lies) = (None, unsigned.is_some());
    let mut batch = Batch::default();
    batch.put(Column::Private, private::adoption(), encode(&adoption));
    store.write(batch).map_err(text)?;
    store.sync().await.map_err(text)?;
    unsigned.map_or(Ok(difference), |index| {
        Err(format!(
            "entry {index} of the history that was taken over gives Raft voters for whom no administrator signed: \
             whoever made the file lies. This node does not start before it has taken over the history of another one"
        ))
    })
}

/// Applies the entries of a history to tables that hold nothing, and puts them into the log as far as they were in that of the other
/// node. Gives the first one by which Raft has voters that it may not have, by the entries before it.
fn replay<S: Store>(
    store: &S,
    genesis: &Arc<Genesis>,
    (me, rules): (NodeId, (u32, Apply<S>)),
    mut history: History<impl Read + Seek>,
) -> io::Result<Option<u64>> {
    // Nobody listens.
    let (events, _) = mpsc::unbounded_channel();
    let mut machine = StateMachine::open(store.clone(), Arc::clone(genesis), events, Arc::default(), rules)?;
    let (log, applied, cut) = (RaftLog::new(store.clone()), history.preamble.applied, history.preamble.cut);
    let mut unsigned = None;
    while let Some(entry) = history.next().map_err(io::Error::other)? {
        let number = entry.log_id.index.saturating_add(1);
        if let EntryPayload::Membership(membership) = &entry.payload {
            let sets = voter_sets(&StateTables(store.clone())).map_err(io_fault)?;
            if !configuration(membership).is_some_and(|configuration| sets.allows(&configuration)) {
                unsigned.get_or_insert(entry.log_id.index);
            }
        }
        if number <= applied {
            machine.apply_entry(&entry)?;
        }
        if number >= cut {
            log.restore(&entry, number == cut)?;
            log.reach_term(entry.log_id, u64::from(me.get()))?;
        }
    }
    machine.make_checkpoint()?;
    Ok(unsigned)
}

#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
mod tests;

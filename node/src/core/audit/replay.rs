//! The replicated tables against the history: what the records make of the last checkpoint, by the same `apply`, must be what is there.

use symbolon_protocol::audit::question::Finding;
use symbolon_protocol::audit::{Content, Record};
use symbolon_protocol::entry::LogEntry;
use symbolon_protocol::genesis::Genesis;
use symbolon_protocol::history::Head;
use symbolon_protocol::identity::{Domain, PublicKey};
use symbolon_protocol::schema::replicated as schema;
use symbolon_protocol::state;
use symbolon_protocol::state::{StreamDigest, members, records};
use symbolon_protocol::table::{Overlay, Pair, StoreFault, Tables, write_to};
use symbolon_protocol::wire::encode;

use super::examine::{CHECKPOINT, Examiner, PART, Part, STATE};
use crate::core::consensus::raft_log::{RaftLog, unpack};
use crate::core::consensus::raft_state::uniform;
use crate::core::consensus::snapshot::{Rows, Snapshot, SnapshotSlot, SnapshotStore};
use crate::core::types::Vault;
use crate::store::Store;

/// How often a checkpoint may be replaced while it is read.
const TRIES: usize = 3;

/// Whether a row belongs to the history itself, which is examined apart and too large to be held in memory.
fn is_history(key: &[u8]) -> bool {
    [schema::TREE, schema::ROOTS].iter().any(|prefix| key.starts_with(prefix))
}

/// Tables as they were at an entry: the history from the store, up to that entry, and everything else from memory.
struct Replayed<'a, T> {
    rows: Rows,
    history: &'a T,
    /// The entry that is applied next.
    index: u64,
}

impl<T: Tables> Tables for Replayed<'_, T> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreFault> {
        match is_history(key) {
            true if key == schema::tree(0, self.index) => Ok(None),
            true => self.history.get(key),
            false => Tables::get(&self.rows, key),
        }
    }
    fn scan(&self, prefix: &[u8], after: &[u8], limit: usize) -> Result<Vec<Pair>, StoreFault> {
        self.rows.scan(prefix, after, limit)
    }
}

impl<S: Store, V: Vault + ?Sized> Examiner<'_, S, V> {
    /// The last checkpoint, unless another one takes its place while it is read.
    fn last_checkpoint<R>(
        &self,
        mut read: impl FnMut(&SnapshotStore<S>, &Snapshot) -> Result<R, StoreFault>,
    ) -> Result<Option<R>, StoreFault> {
        let checkpoints = SnapshotStore::new(self.store.clone());
        let current = || checkpoints.current().map_err(|e| StoreFault(e.to_string()));
        let mut result = None;
        for _ in 0..TRIES {
            let Some(checkpoint) = current()? else { return Ok(None) };
            result = Some(read(&checkpoints, &checkpoint));
            if current()?.is_some_and(|now| now.last_log_id == checkpoint.last_log_id) {
                break;
            }
        }
        result.transpose()
    }

    /// The last checkpoint against its digest, and that against the signatures of voters.
    pub(super) fn checkpoint(&self) -> Part {
        let found = self.last_checkpoint(|checkpoints, checkpoint| {
            let (head, index) = (checkpoint.head()?, checkpoint.last_log_id.index);
            let (mut digest, mut read) = (StreamDigest::default(), 0);
            for number in 0..checkpoint.chunks {
                let Ok(chunk) = checkpoints.chunk(SnapshotSlot::Current, index, number) else {
                    return Ok((wrong(index, "lacks a part, or one cannot be read"), read));
                };
                read += chunk.len() as u64;
                chunk.iter().for_each(|(key, value)| digest.add(&key.0, &value.0));
            }
            if head.state != Some(digest.finish()) {
                return Ok((wrong(index, "was changed: it does not have the digest that was signed"), read));
            }
            let signed = self.is_signed(checkpoints, &head)?;
            let findings = if signed { Vec::new() } else { wrong(index, "has a signature that does not verify") };
            Ok((findings, read))
        })?;
        let (findings, read) = match found {
            Some(found) => found,
            None if self.had_checkpoint()? => {
                let what = "is missing, though its head was signed, or Raft's log was cut up to it";
                (vec![Finding::new(CHECKPOINT, "last checkpoint", what)], 0)
            }
            None => Default::default(),
        };
        Ok((findings, read, None))
    }

    /// Whether something is there that comes only after a checkpoint.
    fn had_checkpoint(&self) -> Result<bool, StoreFault> {
        let purged = RaftLog::new(self.store.clone()).purged().map_err(|e| StoreFault(e.to_string()))?;
        Ok(purged.is_some() || SnapshotStore::new(self.store.clone()).has_signatures()?)
    }

    /// Whether every signature over a checkpoint is one of its voters. They come in one by one.
    fn is_signed(&self, checkpoints: &SnapshotStore<S>, head: &Head) -> Result<bool, StoreFault> {
        let voters = members::voters_at(&self.tables(), head.membership)?.unwrap_or_default();
        let payload = encode(head);
        Ok(checkpoints.signatures(head.index)?.iter().all(|(node, signature)| {
            let verifies =
                |key: &PublicKey| key.verifies(Domain::Head, &self.genesis.cluster_id(), &payload, signature);
            // Voters of later versions sign too.
            voters.get(node).is_none_or(verifies)
        }))
    }

    /// Every row of the tables but those of the history.
    pub(super) fn state(&self) -> Part {
        let live = self.store.view();
        let base = self.last_checkpoint(|checkpoints, checkpoint| {
            let (index, mut rows) = (checkpoint.last_log_id.index, Rows::new());
            for number in 0..checkpoint.chunks {
                let chunk = checkpoints.chunk(SnapshotSlot::Current, index, number)?;
                rows.extend(chunk.into_iter().map(|(key, value)| (key.0, value.0)).filter(|(key, _)| !is_history(key)));
            }
            Ok((index + 1, rows))
        });
        // Found by the part before.
        let Ok(base) = base else { return Ok((Vec::new(), 0, None)) };
        let (index, rows) = base.unwrap_or_else(|| (0, records::initial(self.genesis)));
        let mut replayed = Replayed { rows, history: &live, index };
        while live.get(&schema::tree(0, replayed.index))?.is_some() {
            let index = replayed.index;
            let record = self.kept().get(index).ok().flatten();
            let Some(record) = record else {
                // A missing record has been told of, but for what a gap hides.
                let what = format!("cannot be examined: the record of entry {index} is missing");
                return Ok((vec![Finding::new(STATE, "all rows", what)], 0, None));
            };
            if !replayed.apply(self.genesis, &record)? {
                let what = "applied anew it gives something else: the last checkpoint or a record was changed";
                return Ok((vec![Finding::new(STATE, format!("entry {index}"), what)], 0, None));
            }
        }
        compare(&replayed.rows, &live)
    }
}

impl<T: Tables> Replayed<'_, T> {
    /// Applies the next record; false when it does not give what it gave before.
    fn apply(&mut self, genesis: &Genesis, record: &Record) -> Result<bool, StoreFault> {
        let voters = match &record.content {
            Content::Membership(stored) => unpack(&stored.0).ok().as_ref().and_then(uniform),
            Content::Blank | Content::Entry(_) => None,
        };
        let entry = match record.content.log_entry() {
            LogEntry::Membership { stored, .. } => LogEntry::Membership { stored, voters: voters.as_ref() },
            other => other,
        };
        let mut overlay = Overlay::new(&*self);
        let applied = state::apply(&mut overlay, genesis, self.index, entry)?;
        let same = applied.writes == record.writes && applied.outcome.without_words() == record.outcome;
        let mut writes = overlay.into_writes();
        writes.retain(|key, _| !is_history(key));
        write_to(&mut self.rows, writes);
        self.index += 1;
        Ok(same)
    }
}

fn wrong(index: u64, what: &str) -> Vec<Finding> {
    vec![Finding::new(CHECKPOINT, format!("tables after entry {index}"), what)]
}

/// Both tables, row by row.
fn compare(expected: &Rows, live: &impl Tables) -> Part {
    let (mut findings, mut read, mut after) = (Vec::new(), 0, Vec::new());
    let mut expected = expected.iter().peekable();
    loop {
        let page = live.scan(b"", &after, PART)?;
        let Some((last, _)) = page.last() else { break };
        after.clone_from(last);
        for (key, value) in page.into_iter().filter(|(key, _)| !is_history(key)) {
            read += 1;
            while let Some((missing, _)) = expected.next_if(|(other, _)| **other < key) {
                findings.push(Finding::new(STATE, schema::row_name(missing), "is missing"));
            }
            match expected.next_if(|(other, _)| **other == key) {
                Some((_, other)) if *other == value => {}
                Some(_) => findings.push(Finding::new(STATE, schema::row_name(&key), "was changed")),
                None => findings.push(Finding::new(STATE, schema::row_name(&key), "was put in")),
            }
        }
    }
    findings.extend(expected.map(|(missing, _)| Finding::new(STATE, schema::row_name(missing), "is missing")));
    Ok((findings, read, None))
}

//! Integrity of the replicated tables: replaying the history on the last snapshot must reproduce them.

use symbolon_protocol::audit::question::Finding;
use symbolon_protocol::audit::{Content, Record};
use symbolon_protocol::entry::LogEntry;
use symbolon_protocol::genesis::Genesis;
use symbolon_protocol::history::Head;
use symbolon_protocol::identity::{Domain, PublicKey};
use symbolon_protocol::schema::replicated as schema;
use symbolon_protocol::state::{self, StreamDigest, members, records};
use symbolon_protocol::table::{Overlay, Pair, StoreFault, Tables, write_to};
use symbolon_protocol::wire::encode;

use super::examine::{Examiner, PART_RECORDS, Part, SNAPSHOT, STATE};
use crate::core::consensus::raft_log::{RaftLog, unpack};
use crate::core::consensus::raft_state::uniform;
use crate::core::consensus::snapshot::{Rows, Snapshot, SnapshotSlot, SnapshotStore};
use crate::core::types::Vault;
use crate::store::{Store, paged};

/// How often a read is tried when the snapshot keeps being replaced under it.
const ATTEMPTS: usize = 3;

/// Whether a row is part of the Merkle tree, which is checked separately and is too large to hold in memory.
fn is_history(key: &[u8]) -> bool {
    [schema::TREE, schema::ROOTS].iter().any(|prefix| key.starts_with(prefix))
}

/// The tables before an entry: the Merkle tree from the store, everything else from memory.
struct Replayed<'a, T> {
    rows: Rows,
    history: &'a T,
    /// The next entry to apply.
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
    /// Checks the last snapshot against its digest, and the digest against the voters' signatures.
    pub(super) fn snapshot(&self) -> Part {
        let found = self.read_snapshot(|snapshots, snapshot| {
            let head = snapshot.head()?;
            let index = snapshot.last_log_id.index;
            let mut digest = StreamDigest::default();
            let mut read = 0;
            for number in 0..snapshot.chunks {
                let Ok(chunk) = snapshots.chunk(SnapshotSlot::Current, index, number) else {
                    return Ok((damaged_snapshot(index, "lacks a part, or one cannot be read"), read));
                };
                read += chunk.len() as u64;
                chunk.iter().for_each(|(key, value)| digest.add(&key.0, &value.0));
            }
            if head.state != Some(digest.finish()) {
                return Ok((damaged_snapshot(index, "was changed: it does not have the digest that was signed"), read));
            }
            let signed = self.signatures_verify(snapshots, &head)?;
            let findings =
                if signed { Vec::new() } else { damaged_snapshot(index, "has a signature that does not verify") };
            Ok((findings, read))
        })?;
        let (findings, read) = match found {
            Some(found) => found,
            None if self.had_snapshot()? => {
                let what = "is missing, though its head was signed, or Raft's log was cut up to it";
                (vec![Finding::new(SNAPSHOT, "last checkpoint", what)], 0)
            }
            None => Default::default(),
        };
        Ok((findings, read, None))
    }

    /// Checks all rows outside the Merkle tree.
    pub(super) fn state(&self) -> Part {
        let live = self.store.view();
        let base = self.read_snapshot(|snapshots, snapshot| {
            let index = snapshot.last_log_id.index;
            let mut rows = Rows::new();
            for number in 0..snapshot.chunks {
                let chunk = snapshots.chunk(SnapshotSlot::Current, index, number)?;
                rows.extend(chunk.into_iter().map(|(key, value)| (key.0, value.0)).filter(|(key, _)| !is_history(key)));
            }
            Ok((index + 1, rows))
        });
        // The previous stage reported the damaged snapshot.
        let Ok(base) = base else { return Ok((Vec::new(), 0, None)) };
        let (index, rows) = base.unwrap_or_else(|| (0, records::initial(self.genesis)));
        let mut replayed = Replayed { rows, history: &live, index };
        while live.get(&schema::tree(0, replayed.index))?.is_some() {
            let index = replayed.index;
            let Ok(Some(record)) = self.records().get(index) else {
                // The first stage reported the missing record, unless it lies in a known gap.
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

    /// Reads the last snapshot, retrying if another replaces it meanwhile.
    fn read_snapshot<R>(
        &self,
        mut read: impl FnMut(&SnapshotStore<S>, &Snapshot) -> Result<R, StoreFault>,
    ) -> Result<Option<R>, StoreFault> {
        let snapshots = SnapshotStore::new(self.store.clone());
        let current = || snapshots.current().map_err(|e| StoreFault(e.to_string()));
        let mut result = None;
        for _ in 0..ATTEMPTS {
            let Some(snapshot) = current()? else { return Ok(None) };
            result = Some(read(&snapshots, &snapshot));
            if current()?.is_some_and(|now| now.last_log_id == snapshot.last_log_id) {
                break;
            }
        }
        result.transpose()
    }

    /// Whether the store has something that only follows a snapshot.
    fn had_snapshot(&self) -> Result<bool, StoreFault> {
        let purged = RaftLog::new(self.store.clone()).purged().map_err(|e| StoreFault(e.to_string()))?;
        Ok(purged.is_some() || SnapshotStore::new(self.store.clone()).has_signatures()?)
    }

    /// Whether all stored signatures of voters verify. They arrive one by one, so some may be missing.
    fn signatures_verify(&self, snapshots: &SnapshotStore<S>, head: &Head) -> Result<bool, StoreFault> {
        let voters = members::voters_at(&self.tables(), head.membership)?.unwrap_or_default();
        let payload = encode(head);
        Ok(snapshots.signatures(head.index)?.iter().all(|(node, signature)| {
            let verifies =
                |key: &PublicKey| key.verifies(Domain::Head, &self.genesis.cluster_id(), &payload, signature);
            // Voters of later versions sign too.
            voters.get(node).is_none_or(verifies)
        }))
    }
}

impl<T: Tables> Replayed<'_, T> {
    /// Applies the next record. Returns whether it reproduces the recorded writes and outcome.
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

fn damaged_snapshot(index: u64, what: &str) -> Vec<Finding> {
    vec![Finding::new(SNAPSHOT, format!("tables after entry {index}"), what)]
}

fn compare(expected: &Rows, live: &impl Tables) -> Part {
    let mut findings = Vec::new();
    let mut read = 0;
    let mut expected = expected.iter().peekable();
    for row in paged(|after| live.scan(b"", after, PART_RECORDS)) {
        let (key, value) = row?;
        if is_history(&key) {
            continue;
        }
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
    findings.extend(expected.map(|(missing, _)| Finding::new(STATE, schema::row_name(missing), "is missing")));
    Ok((findings, read, None))
}

//! Integrity of the history: records against leaves, leaves against the Merkle tree, and the Raft log against records.

use openraft::EntryPayload;
use symbolon_protocol::audit::Record;
use symbolon_protocol::audit::question::Finding;
use symbolon_protocol::entry::LogEntry;
use symbolon_protocol::history::{node_hash, root_of};
use symbolon_protocol::id::Digest;
use symbolon_protocol::limits::HEADS_KEPT;
use symbolon_protocol::schema::replicated as schema;
use symbolon_protocol::table::{StoreFault, Tables as _, read};
use symbolon_protocol::wire::decode;

use super::examine::{Examiner, LEAF, LOG, PART_RECORDS, Part, RECORD, TOO_EARLY};
use crate::core::consensus::raft_log::{RaftLog, pack};
use crate::core::consensus::records::request_row;
use crate::core::consensus::snapshot::SnapshotStore;
use crate::core::types::Vault;
use crate::store::{Column, Store};

/// The most roots checked in one part; each takes a whole path to compute.
const PART_ROOTS: u64 = 2_000;

/// Merges consecutive entries with the same defect into one finding.
struct Run<'a> {
    kind: &'a str,
    what: &'a str,
    open: Option<(u64, u64)>,
}

impl Run<'_> {
    fn add(&mut self, findings: &mut Vec<Finding>, number: u64) {
        match &mut self.open {
            Some((_, last)) if *last + 1 == number => *last = number,
            _ => {
                self.end(findings);
                self.open = Some((number, number));
            }
        }
    }

    fn end(&mut self, findings: &mut Vec<Finding>) {
        if let Some((first, last)) = self.open.take() {
            let which = if first == last { format!("{first}") } else { format!("{first} to {last}") };
            findings.push(Finding::new(self.kind, format!("entry {which}"), self.what));
        }
    }
}

impl<S: Store, V: Vault + ?Sized> Examiner<'_, S, V> {
    /// Checks every record against its leaf.
    pub(super) fn history(&self, size: u64, from: u64) -> Part {
        let tables = self.tables();
        let records = self.records();
        let gaps = records.gaps()?;
        let end = size.min(from.saturating_add(PART_RECORDS as u64));
        let mut findings = Vec::from_iter(self.check_pruned()?.filter(|_| from == 0));
        let mut no_leaf = Run { kind: LEAF, what: "the tree lacks the leaf: it was cut off or taken out", open: None };
        let mut no_record = Run { kind: RECORD, what: "the record is missing", open: None };
        let mut page = records.page(from, PART_RECORDS)?.into_iter().peekable();
        // Records may be pruned meanwhile, so whatever excuses a missing row is read after that row.
        let kept_from = records.kept_from()?;
        for index in from..end {
            let leaf: Option<Digest> = read(&tables, &schema::tree(0, index))?;
            let record = page.next_if(|(at, _)| *at == index);
            let Some(leaf) = leaf else {
                no_leaf.add(&mut findings, index);
                continue;
            };
            let Some((_, bytes)) = record else {
                if index >= kept_from && !gaps.iter().any(|(from, to)| (*from..*to).contains(&index)) {
                    no_record.add(&mut findings, index);
                }
                continue;
            };
            let name = format!("entry {index}");
            match decode::<Record>(&bytes) {
                Ok(record) if record.index == index && record.leaf().hash() == leaf => {
                    if let Some(request) = record.request_id()
                        && self.store.get(Column::Audit, &request_row(&request, index))?.is_none()
                        && index >= records.kept_from()?
                    {
                        findings.push(Finding::new(RECORD, name, "is not found by its request any more"));
                    }
                }
                // The parent node tells whether the record or the leaf was changed.
                _ if self.is_leaf_sound(index, &leaf)? => {
                    findings.push(Finding::new(RECORD, name, "was changed: it does not have the hash in the tree"));
                }
                _ => findings.push(Finding::new(LEAF, name, "was changed: the record has another hash")),
            }
        }
        no_leaf.end(&mut findings);
        no_record.end(&mut findings);
        Ok((findings, end.saturating_sub(from), (end < size).then_some((end, 0))))
    }

    /// Checks the inner nodes of one level against their children, from `position` on.
    pub(super) fn tree(&self, size: u64, position: u64, level: u64) -> Part {
        let tables = self.tables();
        let mut findings = Vec::new();
        let level = u8::try_from(level.max(1)).unwrap_or(u8::MAX);
        let count = size.checked_shr(u32::from(level)).unwrap_or(0);
        let end = count.min(position.saturating_add(PART_RECORDS as u64));
        let child = |position| read::<Digest>(&tables, &schema::tree(level - 1, position));
        for position in position..end {
            let node: Option<Digest> = read(&tables, &schema::tree(level, position))?;
            let left = child(2 * position)?;
            let right = child(2 * position + 1)?;
            let computed = left.zip(right).map(|(left, right)| node_hash(&left, &right));
            if node.is_none() || computed.is_some_and(|computed| Some(computed) != node) {
                let first = position << level;
                let span = 1u64 << level;
                let changed = |node: Digest| format!("{:.8} is not the hash of what is below", node.to_string());
                let what = node.map_or_else(|| "is missing".to_owned(), changed);
                findings.push(Finding::new(LEAF, format!("node over entries {first} to {}", first + span - 1), what));
            }
        }
        let level = u64::from(level);
        let next = if end < count { Some((end, level)) } else { (count > 1).then_some((0, level + 1)) };
        Ok((findings, end.saturating_sub(position), next))
    }

    /// Checks the stored roots against the tree.
    pub(super) fn roots(&self, size: u64, from: u64) -> Part {
        let tables = self.tables();
        let mut findings = Vec::new();
        let first = from.max(size.saturating_sub(HEADS_KEPT));
        let end = size.min(first.saturating_add(PART_ROOTS));
        for index in first..end {
            // An entry applied since may have pushed the root out.
            let Some(root) = read::<Digest>(&tables, &schema::root(index))? else {
                if tables.get(&schema::tree(0, index.saturating_add(HEADS_KEPT)))?.is_none() {
                    findings.push(Finding::new(LEAF, format!("root after entry {index}"), "is missing"));
                }
                continue;
            };
            if root_of(&tables, index + 1).ok().flatten().is_some_and(|computed| computed != root) {
                findings.push(Finding::new(LEAF, format!("root after entry {index}"), "is not that of the tree"));
            }
        }
        Ok((findings, end.saturating_sub(first), (end < size).then_some((end, 0))))
    }

    /// Checks the applied part of the Raft log against the records.
    pub(super) fn log(&self, size: u64, from: u64) -> Part {
        let mut findings = Vec::new();
        let mut at = from;
        let mut read = 0;
        let fault = |error: std::io::Error| StoreFault(error.to_string());
        let log = RaftLog::new(self.store.clone());
        let entries = log.page(from, size, PART_RECORDS).map_err(fault)?;
        // Read after the entries, because Raft may purge up to the snapshot at any time.
        let snapshot = SnapshotStore::new(self.store.clone()).current().map_err(fault)?.map(|last| last.last_log_id);
        let first = snapshot.max(log.purged().map_err(fault)?).map_or(0, |last| last.index + 1);
        let mut missing = Run { kind: LOG, what: "is missing", open: None };
        for (index, entry) in entries {
            (at.max(first)..index).for_each(|index| missing.add(&mut findings, index));
            at = index + 1;
            read += 1;
            let Some(record) = self.records().get(index).ok().flatten() else { continue };
            let digest = match entry.as_ref().map(|entry| &entry.payload) {
                Some(EntryPayload::Blank) => Some(LogEntry::Blank.digest()),
                Some(EntryPayload::Normal(bytes)) => Some(LogEntry::Normal(&bytes.0).digest()),
                Some(EntryPayload::Membership(membership)) => {
                    let stored = &pack(membership).map_err(fault)?;
                    Some(LogEntry::Membership { stored, voters: None }.digest())
                }
                None => None,
            };
            if digest != Some(record.content.log_entry().digest()) {
                findings.push(Finding::new(LOG, format!("entry {index}"), "is not the one that was applied"));
            }
        }
        let more = read >= PART_RECORDS as u64 && at < size;
        if !more {
            (at.max(first)..size).for_each(|index| missing.add(&mut findings, index));
        }
        missing.end(&mut findings);
        Ok((findings, read, more.then_some((at, 0))))
    }

    /// Checks that the last pruned record is genuine and had expired.
    fn check_pruned(&self) -> Result<Option<Finding>, StoreFault> {
        let Some(last) = self.records().last_removed()? else { return Ok(None) };
        let genuine = read(&self.tables(), &schema::tree(0, last.index))? == Some(last.leaf().hash());
        let expired = last.entry().zip(self.removable_ms).is_some_and(|(entry, ms)| entry.time_ms < ms);
        Ok((!genuine || !expired).then(|| Finding::new(RECORD, format!("entry {}", last.index), TOO_EARLY)))
    }

    /// Whether a leaf matches the tree above it.
    fn is_leaf_sound(&self, index: u64, leaf: &Digest) -> Result<bool, StoreFault> {
        let tables = self.tables();
        let sibling: Option<Digest> = read(&tables, &schema::tree(0, index ^ 1))?;
        let parent: Option<Digest> = read(&tables, &schema::tree(1, index >> 1))?;
        Ok(match (sibling, parent) {
            (Some(sibling), Some(parent)) if index & 1 == 0 => node_hash(leaf, &sibling) == parent,
            (Some(sibling), Some(parent)) => node_hash(&sibling, leaf) == parent,
            // The last leaf has no sibling, but the root stored after it depends on it.
            _ => read(&tables, &schema::root(index))? == root_of(&tables, index + 1)?,
        })
    }
}

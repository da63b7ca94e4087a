//! The history in a store: records against leaves, leaves against the tree above them, Raft's log against the records.

use openraft::EntryPayload;
use symbolon_protocol::audit::Record;
use symbolon_protocol::audit::question::Finding;
use symbolon_protocol::entry::LogEntry;
use symbolon_protocol::history::{node_hash, root_of};
use symbolon_protocol::id::Digest;
use symbolon_protocol::schema::replicated as schema;
use symbolon_protocol::table::{StoreFault, Tables as _, read};
use symbolon_protocol::wire::decode;

use super::examine::{Examiner, LEAF, LOG, PART, Part, RECORD, TOO_EARLY, short};
use crate::core::consensus::raft_log::{RaftLog, pack};
use crate::core::consensus::records::request_row;
use crate::core::consensus::snapshot::SnapshotStore;
use crate::core::types::Vault;
use crate::store::{Column, Store};

/// Roots of which each takes a whole path to calculate.
const ROOTS: u64 = 2_000;

/// Numbers in a row that lack the same.
struct Run<'a> {
    kind: &'a str,
    what: &'a str,
    open: Option<(u64, u64)>,
}

impl Run<'_> {
    fn note(&mut self, findings: &mut Vec<Finding>, number: u64) {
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
    /// Every record against its leaf.
    pub(super) fn records(&self, size: u64, from: u64) -> Part {
        let (tables, kept) = (self.tables(), self.kept());
        let (kept_from, gaps) = (kept.kept_from()?, kept.gaps()?);
        let end = size.min(from.saturating_add(PART as u64));
        let mut findings = Vec::from_iter(self.removed()?.filter(|_| from == 0));
        let mut no_leaf = Run { kind: LEAF, what: "the tree lacks the leaf: it was cut off or taken out", open: None };
        let mut no_record = Run { kind: RECORD, what: "the record is missing", open: None };
        let mut records = kept.page(from, PART)?.into_iter().peekable();
        for index in from..end {
            let leaf: Option<Digest> = read(&tables, &schema::tree(0, index))?;
            let record = records.next_if(|(at, _)| *at == index);
            let Some(leaf) = leaf else {
                no_leaf.note(&mut findings, index);
                continue;
            };
            let Some((_, bytes)) = record else {
                if index >= kept_from && !gaps.iter().any(|(from, to)| (*from..*to).contains(&index)) {
                    no_record.note(&mut findings, index);
                }
                continue;
            };
            let name = format!("entry {index}");
            match decode::<Record>(&bytes) {
                Ok(record) if record.index == index && record.leaf().hash() == leaf => {
                    if let Some(request) = record.request_id()
                        && self.store.get(Column::Audit, &request_row(&request, index))?.is_none()
                    {
                        findings.push(Finding::new(RECORD, name, "is not found by its request any more"));
                    }
                }
                // The tree above says which of the two it was.
                Ok(_) | Err(_) if self.is_leaf_sound(index, &leaf)? => {
                    findings.push(Finding::new(RECORD, name, "was changed: it does not have the hash in the tree"));
                }
                Ok(_) | Err(_) => findings.push(Finding::new(LEAF, name, "was changed: the record has another hash")),
            }
        }
        no_leaf.end(&mut findings);
        no_record.end(&mut findings);
        Ok((findings, end.saturating_sub(from), (end < size).then_some((end, 0))))
    }

    /// Whether what is said to be gone because of its age was that old.
    fn removed(&self) -> Result<Option<Finding>, StoreFault> {
        let Some(last) = self.kept().last_removed()? else { return Ok(None) };
        let is_true = read(&self.tables(), &schema::tree(0, last.index))? == Some(last.leaf().hash());
        let is_old = last.entry().zip(self.removable_ms).is_some_and(|(entry, ms)| entry.time_ms < ms);
        Ok((!is_true || !is_old).then(|| Finding::new(RECORD, format!("entry {}", last.index), TOO_EARLY)))
    }

    /// Whether a leaf is the one that the tree above it was made of.
    fn is_leaf_sound(&self, index: u64, leaf: &Digest) -> Result<bool, StoreFault> {
        let tables = self.tables();
        let sibling: Option<Digest> = read(&tables, &schema::tree(0, index ^ 1))?;
        let parent: Option<Digest> = read(&tables, &schema::tree(1, index >> 1))?;
        Ok(match (sibling, parent) {
            (Some(sibling), Some(parent)) if index & 1 == 0 => node_hash(leaf, &sibling) == parent,
            (Some(sibling), Some(parent)) => node_hash(&sibling, leaf) == parent,
            // The last one, without a partner: the root right after it is made of it.
            _ => read(&tables, &schema::root(index))? == root_of(&tables, index + 1)?,
        })
    }

    /// Every node of the tree against the two below it; `level` is the one that is looked at, from `position` on.
    pub(super) fn tree(&self, size: u64, position: u64, level: u64) -> Part {
        let (tables, mut findings) = (self.tables(), Vec::new());
        let level = u8::try_from(level.max(1)).unwrap_or(u8::MAX);
        let count = size.checked_shr(u32::from(level)).unwrap_or(0);
        let end = count.min(position.saturating_add(PART as u64));
        let below = |position| read::<Digest>(&tables, &schema::tree(level - 1, position));
        for position in position..end {
            let node: Option<Digest> = read(&tables, &schema::tree(level, position))?;
            let (left, right) = (below(2 * position)?, below(2 * position + 1)?);
            let made = left.zip(right).map(|(left, right)| node_hash(&left, &right));
            if node.is_none() || made.is_some_and(|made| Some(made) != node) {
                let (first, span) = (position << level, 1u64 << level);
                let what = match node {
                    Some(node) => format!("{} is not the hash of what is below", short(&node)),
                    None => "is missing".to_owned(),
                };
                findings.push(Finding::new(LEAF, format!("node over entries {first} to {}", first + span - 1), what));
            }
        }
        let next = match (end < count, count > 1) {
            (true, _) => Some((end, u64::from(level))),
            (false, true) => Some((0, u64::from(level) + 1)),
            (false, false) => None,
        };
        Ok((findings, end.saturating_sub(position), next))
    }

    /// The roots that are kept, against the tree.
    pub(super) fn roots(&self, size: u64, from: u64) -> Part {
        let (tables, mut findings) = (self.tables(), Vec::new());
        let first = from.max(size.saturating_sub(symbolon_protocol::limits::HEADS_KEPT));
        let end = size.min(first.saturating_add(ROOTS));
        for index in first..end {
            // Removed meanwhile by an entry that was applied.
            let Some(root) = read::<Digest>(&tables, &schema::root(index))? else {
                if tables.get(&schema::tree(0, index.saturating_add(symbolon_protocol::limits::HEADS_KEPT)))?.is_none()
                {
                    findings.push(Finding::new(LEAF, format!("root after entry {index}"), "is missing"));
                }
                continue;
            };
            if root_of(&tables, index + 1).ok().flatten().is_some_and(|made| made != root) {
                findings.push(Finding::new(LEAF, format!("root after entry {index}"), "is not that of the tree"));
            }
        }
        Ok((findings, end.saturating_sub(first), (end < size).then_some((end, 0))))
    }

    /// Raft's log, as far as it was applied, against the records.
    pub(super) fn log(&self, size: u64, from: u64) -> Part {
        let (mut findings, mut at, mut read) = (Vec::new(), from, 0);
        let fault = |error: std::io::Error| StoreFault(error.to_string());
        let log = RaftLog::new(self.store.clone());
        let entries = log.page(from, size, PART).map_err(fault)?;
        // Read after them: Raft removes what a checkpoint has.
        let checkpoint = SnapshotStore::new(self.store.clone()).current().map_err(fault)?.map(|last| last.last_log_id);
        let first = checkpoint.max(log.purged().map_err(fault)?).map_or(0, |last| last.index + 1);
        let mut gone = Run { kind: LOG, what: "is missing", open: None };
        for (index, entry) in entries {
            (at.max(first)..index).for_each(|index| gone.note(&mut findings, index));
            (at, read) = (index + 1, read + 1);
            let Some(record) = self.kept().get(index).ok().flatten() else { continue };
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
        if read >= PART as u64 && at < size {
            gone.end(&mut findings);
            return Ok((findings, read, Some((at, 0))));
        }
        (at.max(first)..size).for_each(|index| gone.note(&mut findings, index));
        gone.end(&mut findings);
        Ok((findings, read, None))
    }
}

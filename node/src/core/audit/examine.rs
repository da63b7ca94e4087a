//! Read-only integrity check of a store: every record is compared with whatever commits to it.
//!
//! The check runs in bounded parts, so that it never stalls a running node. A cursor is the only state between them.

use symbolon_protocol::audit::note::Checkpoint;
use symbolon_protocol::audit::question::{Examined, Finding};
use symbolon_protocol::genesis::Genesis;
use symbolon_protocol::history::root_of;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::state::anchors::anchor_of;
use symbolon_protocol::table::StoreFault;
use symbolon_protocol::usage::{NO_RECORD, UsageRecord};
use symbolon_protocol::wire::{Bytes, decode, encode};
use symbolon_rpc::scrub::store_damage;

use crate::core::consensus::raft_state::applied_in;
use crate::core::consensus::records::Records;
use crate::core::disk::DiskHealth;
use crate::core::holder::shares::check_shares;
use crate::core::holder::usage::{self, Retention, SIZE, record_key, request_key};
use crate::core::types::Vault;
use crate::store::{AnyTables, Column, Store};

/// The most records read in one part.
pub(super) const PART_RECORDS: usize = 10_000;

// The kinds of finding. `RECORD` includes the indices of records, and `LEAF` the whole Merkle tree.
pub(super) const RECORD: &str = "record";
pub(super) const LEAF: &str = "leaf";
pub(super) const STATE: &str = "state";
pub(super) const SNAPSHOT: &str = "checkpoint";
pub(super) const LOG: &str = "log";
const USAGE: &str = "usage";
const SHARE: &str = "share";

/// The finding for the last pruned record, if it had not expired.
pub(super) const TOO_EARLY: &str = "and those before it are gone, which the retention settings do not allow";
/// The most findings listed for one part; the rest are only counted.
const MAX_FINDINGS: usize = 64;
const LAST_STAGE: u8 = 8;
/// The stage in which a running node waits for a scrub of its disk.
const SCRUB_STAGE: u8 = 9;

/// Where an examination resumes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct Cursor {
    stage: u8,
    /// The next record within the stage.
    at: u64,
    /// State that the stage carries over: a tree level, or a byte count.
    carry: u64,
}

symbolon_protocol::wire_struct!(Cursor { stage, at, carry });

/// The cursor that waits for the scrub with this number.
pub(super) fn scrub_cursor(number: u64) -> Bytes {
    Bytes(encode(&Cursor { stage: SCRUB_STAGE, at: number, carry: 0 }))
}

/// The scrub that a cursor waits for, if it does.
pub(super) fn awaited_scrub(after: &Bytes) -> Option<u64> {
    decode::<Cursor>(&after.0).ok().filter(|cursor| cursor.stage == SCRUB_STAGE).map(|cursor| cursor.at)
}

/// What the scrubs from the one with this number on have found.
pub(super) fn disk_findings(health: DiskHealth, number: u64) -> Vec<Finding> {
    let DiskHealth { damage, unfinished, changed_files, last_repair, .. } = health;
    let repaired = "was damaged, and is written again from memory: check the disk";
    let changed = "is changed or gone, and the next start needs it: put it back";
    (damage.into_iter().map(store_damage))
        .chain(unfinished.map(|cause| store_damage(format!("could not be read whole: {cause}"))))
        .chain(changed_files.into_iter().map(|file| Finding::new("disk", file, changed)))
        .chain(last_repair.filter(|it| it.scrub >= number).map(|it| Finding::new("repaired", it.what, repaired)))
        .collect()
}

/// The findings, the number of records read, and the `at` and `carry` to resume with if the stage is unfinished.
pub(super) type Part = Result<(Vec<Finding>, u64, Option<(u64, u64)>), StoreFault>;

/// A node's store, and what is needed to check it.
pub(crate) struct Examiner<'a, S, V: ?Sized> {
    pub(crate) store: &'a S,
    pub(crate) genesis: &'a Genesis,
    pub(crate) vault: &'a V,
    pub(crate) me: NodeId,
    /// Records older than this, in milliseconds since the Unix epoch, may have been pruned.
    pub(crate) removable_ms: Option<u64>,
    /// The usage log may have been trimmed to this size.
    pub(crate) usage_keep_bytes: Option<u64>,
}

impl<S: Store, V: Vault + ?Sized> Examiner<'_, S, V> {
    /// Examines the part after a cursor, which is empty for the first.
    pub(crate) fn part(&self, after: &Bytes) -> Result<Examined, StoreFault> {
        let Cursor { stage, at, carry } = if after.0.is_empty() { Cursor::default() } else { decode(&after.0)? };
        // Read first: entries applied from now on are left for the next examination.
        let size = applied_in(self.store)?.map_or(0, |index| index.saturating_add(1));
        let (kind, found) = match stage {
            0 => (RECORD, self.history(size, at)),
            1 => (LEAF, self.tree(size, at, carry)),
            2 => (LEAF, self.roots(size, at)),
            3 => (LOG, self.log(size, at)),
            4 => (USAGE, self.usage(at, carry)),
            5 => (SNAPSHOT, self.snapshot()),
            6 => (STATE, self.state()),
            7 => (RECORD, self.checkpoints()),
            8 => (SHARE, self.shares()),
            _ => return Ok(Examined::default()),
        };
        // A read error ends its stage, but not the examination.
        let (mut findings, read, next) =
            found.unwrap_or_else(|fault| (vec![Finding::new(kind, "one of them", fault.to_string())], 0, None));
        if findings.len() > MAX_FINDINGS {
            let more = findings.split_off(MAX_FINDINGS);
            let kind = more.first().map(|finding| finding.kind.clone()).unwrap_or_default();
            findings.push(Finding::new(&kind, "others", format!("{} more like these", more.len())));
        }
        let next = match next {
            Some((at, carry)) => Some(Cursor { stage, at, carry }),
            None => (stage < LAST_STAGE).then_some(Cursor { stage: stage + 1, at: 0, carry: 0 }),
        };
        Ok(Examined { findings, read, next: next.map(|next| Bytes(encode(&next))) })
    }

    pub(super) fn tables(&self) -> AnyTables {
        AnyTables::of(self.store)
    }

    pub(super) fn records(&self) -> Records<S> {
        Records::of(self.store.clone())
    }

    /// Checks the usage log's hash chain, request index, size and anchor.
    fn usage(&self, before: u64, mut bytes: u64) -> Part {
        let mut findings = Vec::new();
        let total = self.usage_bytes()?;
        let anchor = anchor_of(&self.tables(), self.me)?;
        let mut digest = match before {
            0 => Some(NO_RECORD),
            _ => self.usage_record(before)?.flatten().map(|record| record.digest()),
        };
        let mut sequence = before;
        let mut read = 0;
        while read < PART_RECORDS as u64 {
            let Some(record) = self.usage_record(sequence + 1)? else {
                // The record may have been pruned, even since the previous part.
                let removed = usage::removed_in(self.store)?;
                let Some(last) = removed.last.as_ref().filter(|last| last.sequence > sequence) else { break };
                // In this order: whatever allowed a concurrent removal is read after its effect.
                let remaining = self.usage_size()?.unwrap_or(0);
                let retention = Retention::read(&self.tables(), self.me, self.removable_ms, self.usage_keep_bytes)?;
                if !retention.allows(last, remaining) {
                    findings.push(Finding::new(USAGE, format!("record {}", last.sequence), TOO_EARLY));
                }
                sequence = last.sequence;
                digest = Some(last.digest());
                bytes = removed.bytes;
                continue;
            };
            sequence += 1;
            read += 1;
            let mut report = |what: &str| findings.push(Finding::new(USAGE, format!("record {sequence}"), what));
            let Some(record) = record else {
                report("cannot be read");
                digest = None;
                continue;
            };
            if digest.is_some_and(|digest| record.previous != digest) || record.sequence != sequence {
                report("does not continue the record before: one of the two was changed");
            }
            if let Some(body) = record.command()
                && self.store.get(Column::Usage, &request_key(&body.request_id, sequence))?.is_none()
                && self.usage_record(sequence)?.is_some()
            {
                report("is not found by its request any more");
            }
            bytes += encode(&record).len() as u64;
            let own = record.digest();
            if anchor.is_some_and(|anchor| anchor.sequence == sequence && anchor.digest != own) {
                report("is not the one that was anchored in the history");
            }
            digest = Some(own);
        }
        if read == PART_RECORDS as u64 {
            return Ok((findings, read, Some((sequence, bytes))));
        }
        if let Some(anchor) = anchor.filter(|anchor| anchor.sequence > sequence) {
            let what = format!("is missing: the log ends with record {sequence}, and {} was anchored", anchor.sequence);
            findings.push(Finding::new(USAGE, format!("record {}", sequence + 1), what));
        } else if let Some((key, _)) = self.store.last(Column::Usage, &[usage::RECORD])?
            && key > record_key(sequence + 1)
        {
            findings.push(Finding::new(USAGE, format!("record {}", sequence + 1), "is missing"));
        } else if total != Some(bytes) && sequence > 0 && self.usage_bytes()? == total {
            let what = if total.is_some() { "is not that of all records" } else { "is missing" };
            findings.push(Finding::new(USAGE, "size", what));
        }
        Ok((findings, read, None))
    }

    /// The recorded size of all records ever written, including pruned ones.
    fn usage_bytes(&self) -> Result<Option<u64>, StoreFault> {
        let size = self.usage_size()?;
        let removed = usage::removed_in(self.store)?.bytes;
        Ok(size.map(|size| size.saturating_add(removed)))
    }

    /// The recorded size of the records that remain.
    fn usage_size(&self) -> Result<Option<u64>, StoreFault> {
        Ok(self.store.get(Column::Usage, SIZE)?.and_then(|bytes| bytes.try_into().ok()).map(u64::from_be_bytes))
    }

    /// `Some(None)` if the record exists but cannot be decoded.
    fn usage_record(&self, sequence: u64) -> Result<Option<Option<UsageRecord>>, StoreFault> {
        let bytes = self.store.get(Column::Usage, &record_key(sequence))?;
        Ok(bytes.map(|bytes| decode(&bytes).ok()))
    }

    /// Checks the stored audit checkpoints against the tree.
    fn checkpoints(&self) -> Part {
        let tables = self.tables();
        let records = self.records();
        let mut findings = Vec::new();
        let mut check = |name: &str, size, root| -> Result<(), StoreFault> {
            if root_of(&tables, size)? != Some(root) {
                findings.push(Finding::new(RECORD, name, "is not of this history"));
            }
            Ok(())
        };
        if let Some((size, root)) = records.signed()? {
            check("largest checkpoint that was signed", size, root)?;
        }
        if let Some(note) = records.checkpoint()? {
            let newest: Checkpoint = note.text.parse()?;
            check("newest checkpoint", newest.size, newest.root)?;
        }
        Ok((findings, 2, None))
    }

    fn shares(&self) -> Part {
        let (opened, failures) = check_shares(self.store, self.vault)?;
        let findings = failures.into_iter().map(|failure| Finding::new(SHARE, failure.share, failure.why));
        Ok((findings.collect(), opened as u64, None))
    }
}

/// Examines the whole store. Returns all findings and the number of records read.
pub(crate) fn examine_whole<S: Store, V: Vault + ?Sized>(
    examiner: &Examiner<'_, S, V>,
) -> Result<(Vec<Finding>, u64), StoreFault> {
    let mut findings = Vec::new();
    let mut read = 0;
    let mut after = Bytes::default();
    loop {
        let part = examiner.part(&after)?;
        findings.extend(part.findings);
        read += part.read;
        let Some(next) = part.next else { return Ok((findings, read)) };
        after = next;
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
mod tests;

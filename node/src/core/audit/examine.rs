//! Whether a store is still as the node wrote it: each record against what fixes it. It reads and changes nothing.
//!
//! It goes part by part, so that a running node never stands still for it, and a place between two parts is all that has to be
//! remembered.

use symbolon_protocol::audit::note::Checkpoint;
use symbolon_protocol::audit::question::{Examined, Finding};
use symbolon_protocol::genesis::Genesis;
use symbolon_protocol::history::root_of;
use symbolon_protocol::id::{Digest, NodeId};
use symbolon_protocol::state::anchors::anchor_of;
use symbolon_protocol::table::StoreFault;
use symbolon_protocol::usage::{NO_RECORD, UsageRecord};
use symbolon_protocol::wire::{Bytes, decode, encode};

use crate::core::consensus::raft_state::applied_in;
use crate::core::consensus::records::Records;
use crate::core::holder::shares::check_shares;
use crate::core::holder::usage;
use crate::core::holder::usage::{SIZE, record_key, request_key};
use crate::core::types::Vault;
use crate::store::{Column, StateTables, Store};

/// Records in one part.
pub(super) const PART: usize = 10_000;
/// Records, and the rows that lead to them.
pub(super) const RECORD: &str = "record";
/// The tree.
pub(super) const LEAF: &str = "leaf";
/// Every other row of the replicated tables.
pub(super) const STATE: &str = "state";
/// The last checkpoint of the tables.
pub(super) const CHECKPOINT: &str = "checkpoint";
/// Raft's log.
pub(super) const LOG: &str = "log";
/// What is said of the last record that was removed.
pub(super) const TOO_EARLY: &str = "and those before it are gone, and by `audit.retention_days` they are to be there";
/// Findings of one part: where there are more, one tells as much as all.
const FINDINGS: usize = 64;
/// Number of the last part.
const LAST_PART: u8 = 8;
const USAGE: &str = "usage";
const SHARE: &str = "share";

/// Where an examination goes on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct Place {
    /// Number of the part.
    part: u8,
    /// The next record of the part.
    at: u64,
    /// What the part has to remember.
    sum: u64,
}

symbolon_protocol::wire_struct!(Place { part, at, sum });

/// What a part found, and where it goes on; none when it is over.
pub(super) type Part = Result<(Vec<Finding>, u64, Option<(u64, u64)>), StoreFault>;

/// The store of a node, and what else it takes to judge it.
pub(crate) struct Examiner<'a, S, V: ?Sized> {
    pub(crate) store: &'a S,
    pub(crate) genesis: &'a Genesis,
    pub(crate) vault: &'a V,
    pub(crate) me: NodeId,
    /// Records from before this time may be gone, milliseconds since 1970; none may where it is none.
    pub(crate) removable_ms: Option<u64>,
}

impl<S: Store, V: Vault + ?Sized> Examiner<'_, S, V> {
    /// The next part; `after` is what the part before ended with, nothing for the first.
    pub(crate) fn part(&self, after: &Bytes) -> Result<Examined, StoreFault> {
        let Place { part, at, sum } = if after.0.is_empty() { Place::default() } else { decode(&after.0)? };
        // Read first: what is applied meanwhile is looked at the next time.
        let size = applied_in(self.store)?.map_or(0, |index| index.saturating_add(1));
        let (kind, found) = match part {
            0 => (RECORD, self.records(size, at)),
            1 => (LEAF, self.tree(size, at, sum)),
            2 => (LEAF, self.roots(size, at)),
            3 => (LOG, self.log(size, at)),
            4 => (USAGE, self.usage(at, sum)),
            5 => (CHECKPOINT, self.checkpoint()),
            6 => (STATE, self.state()),
            7 => (RECORD, self.signed()),
            8 => (SHARE, self.shares()),
            _ => return Ok(Examined::default()),
        };
        // What cannot even be read ends its part, and not the examination.
        let (mut findings, read, next) =
            found.unwrap_or_else(|fault| (vec![Finding::new(kind, "one of them", fault.to_string())], 0, None));
        if findings.len() > FINDINGS {
            let more = findings.split_off(FINDINGS);
            let kinds = more.first().map(|finding| finding.kind.clone()).unwrap_or_default();
            findings.push(Finding::new(&kinds, "others", format!("{} more like these", more.len())));
        }
        let next = match next {
            Some((at, sum)) => Some(Place { part, at, sum }),
            None => (part < LAST_PART).then_some(Place { part: part + 1, at: 0, sum: 0 }),
        };
        Ok(Examined { findings, read, next: next.map(|next| Bytes(encode(&next))) })
    }

    pub(super) fn tables(&self) -> StateTables<S> {
        StateTables(self.store.clone())
    }

    pub(super) fn kept(&self) -> Records<S> {
        Records::of(self.store.clone())
    }

    /// The usage log: its chain, the rows that lead to its records, and the anchor that others have of it.
    fn usage(&self, before: u64, mut bytes: u64) -> Part {
        let mut findings = Vec::new();
        let total = self.usage_bytes()?;
        let anchor = anchor_of(&self.tables(), self.me)?;
        let mut digest = match before {
            0 => Some(NO_RECORD),
            _ => self.usage_record(before)?.and_then(Result::ok).map(|record| record.digest()),
        };
        let (mut sequence, mut read) = (before, 0);
        while read < PART as u64 {
            let Some(record) = self.usage_record(sequence + 1)? else {
                // Removed because of its age, perhaps since the last question.
                let removed = usage::removed_in(self.store)?;
                let Some(last) = removed.last.as_ref().filter(|last| last.sequence > sequence) else { break };
                let may_go = self.removable_ms.is_some_and(|ms| last.time_ms < ms);
                if !may_go || anchor.is_none_or(|anchor| anchor.sequence <= last.sequence) {
                    findings.push(Finding::new(USAGE, format!("record {}", last.sequence), TOO_EARLY));
                }
                (sequence, digest, bytes) = (last.sequence, Some(last.digest()), removed.bytes);
                continue;
            };
            (sequence, read) = (sequence + 1, read + 1);
            let mut wrong = |what: &str| findings.push(Finding::new(USAGE, format!("record {sequence}"), what));
            let Ok(record) = record else {
                wrong("cannot be read");
                digest = None;
                continue;
            };
            if digest.is_some_and(|digest| record.previous != digest) || record.sequence != sequence {
                wrong("does not continue the record before: one of the two was changed");
            }
            if let Some(body) = record.body()
                && self.store.get(Column::Usage, &request_key(&body.request_id, sequence))?.is_none()
            {
                wrong("is not found by its request any more");
            }
            bytes += encode(&record).len() as u64;
            let own = record.digest();
            if anchor.is_some_and(|anchor| anchor.sequence == sequence && anchor.digest != own) {
                wrong("is not the one that was anchored in the history");
            }
            digest = Some(own);
        }
        if read == PART as u64 {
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

    /// Size of all records that there ever were, by what the log says; none where that is missing.
    fn usage_bytes(&self) -> Result<Option<u64>, StoreFault> {
        let size = self.store.get(Column::Usage, SIZE)?.and_then(|bytes| bytes.try_into().ok()).map(u64::from_be_bytes);
        let removed = usage::removed_in(self.store)?.bytes;
        Ok(size.map(|size| size.saturating_add(removed)))
    }

    fn usage_record(&self, sequence: u64) -> Result<Option<Result<UsageRecord, ()>>, StoreFault> {
        let bytes = self.store.get(Column::Usage, &record_key(sequence))?;
        Ok(bytes.map(|bytes| decode(&bytes).map_err(|_| ())))
    }

    /// The checkpoints of the audit log that this node signed and took, against the tree.
    fn signed(&self) -> Part {
        let (tables, kept, mut findings) = (self.tables(), self.kept(), Vec::new());
        let mut check = |name: &str, size, root| -> Result<(), StoreFault> {
            if root_of(&tables, size)? != Some(root) {
                findings.push(Finding::new(RECORD, name, "is not of this history"));
            }
            Ok(())
        };
        if let Some((size, root)) = kept.signed()? {
            check("largest checkpoint that was signed", size, root)?;
        }
        if let Some(note) = kept.checkpoint()? {
            let newest: Checkpoint = note.text.parse()?;
            check("newest checkpoint", newest.size, newest.root)?;
        }
        Ok((findings, 2, None))
    }

    fn shares(&self) -> Part {
        let (opened, shut) = check_shares(self.store, self.vault)?;
        let findings = shut.into_iter().map(|what| match what.split_once(": ") {
            Some((share, why)) => Finding::new(SHARE, share, why),
            None => Finding::new(SHARE, "", what),
        });
        Ok((findings.collect(), opened as u64, None))
    }
}

/// Everything that is wrong with a store, and how many records were read.
///
/// # Errors
/// [`StoreFault`] when it cannot be read.
pub(crate) fn examine_whole<S: Store, V: Vault + ?Sized>(
    examiner: &Examiner<'_, S, V>,
) -> Result<(Vec<Finding>, u64), StoreFault> {
    let (mut findings, mut read, mut after) = (Vec::new(), 0, Bytes::default());
    loop {
        let part = examiner.part(&after)?;
        findings.extend(part.findings);
        read += part.read;
        match part.next {
            Some(next) => after = next,
            None => return Ok((findings, read)),
        }
    }
}

/// The hash that a row should have, in few digits.
pub(super) fn short(digest: &Digest) -> String {
    digest.to_string().chars().take(8).collect()
}

#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
mod tests;

//! Compares the slot file on disk with memory, and writes what differs again.
//!
//! Only the thread that writes the slots may call this, between two batches. An erasure thus always wins: it is either
//! in memory already, or written afterwards.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::sync::{Arc, Mutex};

use rand_core::OsRng;

use super::changes::Change;
use super::layout::{Content, HeaderSide, PAGE_LEN, REGION_LEN, SLOT_LEN, SLOTS_PER_SEGMENT, Sequence, Side, Slot};
use super::{SlotFile, read_padded};
use crate::core::lock;
use crate::host::evict;
use crate::seal::error::SealError;
use crate::seal::files::{PRIVATE_MODE, io_error, sync_parent};

/// Reads part of the file, or returns zeros after an I/O error, so that an unreadable part counts as damaged.
fn read_or_zeros(file: &File, offset: u64, length: usize) -> Vec<u8> {
    read_padded(file, offset, length).unwrap_or_else(|_| vec![0; length])
}

impl SlotFile {
    /// Checks one part of the file: first its headers and sequence records, then each segment, and last its name.
    /// Returns how many copies were damaged, or `None` after the last part. Damaged slots are rewritten with the next
    /// [`super::Changes`].
    pub(in crate::seal) fn scrub(slots: &Mutex<Self>, part: u32) -> Result<Option<usize>, SealError> {
        let Some(segment) = part.checked_sub(1) else { return lock(slots).scrub_head().map(Some) };
        let file = {
            let mut slots = lock(slots);
            match segment.cmp(&(slots.header.capacity / SLOTS_PER_SEGMENT)) {
                Ordering::Less => Arc::clone(&slots.file),
                Ordering::Equal => return slots.restore_name().map(|was_lost| Some(was_lost.into())),
                Ordering::Greater => return Ok(None),
            }
        };
        let mut damaged = 0;
        for side in Side::BOTH {
            let region = read_or_zeros(&file, side.region_offset(segment), REGION_LEN);
            damaged += lock(slots).scrub_region(side, segment, &region)?;
        }
        Ok(Some(damaged))
    }

    fn scrub_head(&mut self) -> Result<usize, SealError> {
        self.check_running()?;
        let mut damaged = 0;
        evict(&self.file);
        for side in Side::BOTH {
            let header = self.keys.decode_header(side, &read_or_zeros(&self.file, side.header_offset(), PAGE_LEN))?;
            if !matches!(header, HeaderSide::Good(header) if header == self.header) {
                self.put(side.header_offset(), &self.keys.encode_header(side, self.header)?)?;
                damaged += 1;
            }
            let found =
                self.keys.decode_sequence(side, &read_or_zeros(&self.file, side.sequence_offset(), PAGE_LEN))?;
            let is_newest = side == Side::of_sequence(self.sequence.generation);
            if found.is_none_or(|found| is_newest && found != self.sequence) {
                let generation = self.sequence.generation.saturating_sub(u64::from(!is_newest));
                self.put(
                    side.sequence_offset(),
                    &self.keys.encode_sequence(side, Sequence { generation, ..self.sequence })?,
                )?;
                damaged += 1;
            }
        }
        Ok(damaged)
    }

    fn scrub_region(&mut self, side: Side, segment: u32, region: &[u8]) -> Result<usize, SealError> {
        self.check_running()?;
        let pending = self.changed.iter().filter(|change| change.side == side).map(|change| change.position);
        let pending = BTreeSet::from_iter(pending);
        let before = self.changed.len();
        for (position, sealed) in (segment * SLOTS_PER_SEGMENT..).zip(region.chunks_exact(SLOT_LEN)) {
            let slot = self.slot_at(position).ok_or(SealError::Bug { what: "a slot is neither used nor free" })?;
            let is_same = |found: Slot| found.generation == slot.generation && found.content.same(&slot.content);
            if !pending.contains(&position) && !self.keys.open_slot(side, position, sealed).is_some_and(is_same) {
                let sealed = self.keys.seal_slot(side, position, &slot, &mut OsRng)?;
                self.changed.push(Change { position, side, sealed });
            }
        }
        Ok(self.changed.len() - before)
    }

    fn slot_at(&self, position: u32) -> Option<Slot> {
        if let Some(&generation) = self.free.get(&position) {
            return Some(Slot { generation, content: Content::Free });
        }
        let record = *self.placed.get(&position)?;
        let used = self.used.get(&record)?;
        Some(Slot { generation: used.generation, content: Content::Used { record, key: used.key.duplicate() } })
    }

    /// If the open file was removed or replaced, continues in a copy of it under its name. Returns whether it did.
    fn restore_name(&mut self) -> Result<bool, SealError> {
        self.check_running()?;
        let own = self.file.metadata().map_err(io_error("examine", &self.path))?;
        match fs::metadata(&self.path) {
            Ok(named) if (named.dev(), named.ino()) == (own.dev(), own.ino()) => return Ok(false),
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(io_error("examine", &self.path)(error));
            }
            // Somebody has moved it or its directory, and a second file would keep keys that are erased in the first.
            _ if own.nlink() > 0 => return Err(SealError::SlotFileMoved { path: self.path.clone() }),
            _ => {}
        }
        let bytes = self.read(0, usize::try_from(own.len()).unwrap_or(0))?;
        let unfinished = self.path.with_extension("new");
        let copy = || {
            let mut options = OpenOptions::new();
            let copy =
                options.read(true).write(true).create(true).truncate(true).mode(PRIVATE_MODE).open(&unfinished)?;
            copy.try_lock()?;
            copy.write_all_at(&bytes, 0)?;
            copy.sync_all()?;
            fs::rename(&unfinished, &self.path).map(|()| copy)
        };
        let copy =
            copy().map_err(io_error("write again", &self.path)).inspect_err(|_| drop(fs::remove_file(&unfinished)))?;
        let removed = std::mem::replace(&mut self.file, Arc::new(copy));
        sync_parent(&self.path)?;
        // No later erasure would reach its blocks.
        let wiped = removed.write_all_at(&vec![0; bytes.len()], 0).and_then(|()| removed.sync_data());
        wiped.map(|()| true).map_err(io_error("overwrite the removed file of", &self.path))
    }
}

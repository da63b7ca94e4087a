//! The key-slot file: one wrapping key for each record, overwritten in place when the record is erased.
//!
//! See `layout` for the bytes. Every change is written and synced on side A, then on side B; so at any
//! moment at least one side of every slot is intact, and the newer of two intact sides counts. Changes
//! that wait at the same time share the two syncs.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rand_core::{CryptoRng, OsRng, RngCore};
use tracing::warn;

use self::changes::Change;
pub use self::changes::{Changes, Written};
use self::layout::{
    Content, FileKeys, Header, HeaderSide, MAX_SLOTS, PAGE_LEN, REGION_LEN, SLOT_LEN, SLOTS_PER_SEGMENT, Sequence,
    Side, Slot,
};
use super::error::SealError;
use super::files::{PRIVATE_MODE, io_error, open_error, sync_parent};
use super::record::WrappingKey;
use super::root::SealKey;

mod changes;
mod layout;
mod scrub;
#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
mod tests;

/// The identifier of a record: 32 bytes, unique within the node, chosen by the caller.
pub type RecordId = [u8; 32];

/// Generation of a slot that was never used.
const FIRST_GENERATION: u64 = 1;

/// The open slot file of a node. It holds an exclusive lock on the file while it lives.
///
/// After a write or sync has failed, nobody knows what the disk holds: every later change is refused with
/// [`SealError::SlotFileStopped`], and the node must stop. The next open reads what is really there.
pub struct SlotFile {
    path: PathBuf,
    file: Arc<File>,
    keys: FileKeys,
    header: Header,
    sequence: Sequence,
    used: BTreeMap<RecordId, UsedSlot>,
    /// Generation of each free slot, by position.
    free: BTreeMap<u32, u64>,
    /// The record in each used slot, by position.
    placed: BTreeMap<u32, RecordId>,
    /// The changes that were made in memory and are not yet on disk, oldest first.
    changed: Vec<Change>,
    stopped: bool,
    /// The copies of headers, sequence records and slots that opening has repaired.
    repaired_at_open: usize,
    /// The number of copies that were unreadable when the file was opened. A crash leaves a copy outdated, but
    /// readable.
    damaged_at_open: usize,
}

/// Whether opening the file rewrites damaged and outdated copies, or only counts the damaged ones.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Repairs {
    Written,
    Counted,
}

struct UsedSlot {
    position: u32,
    generation: u64,
    key: WrappingKey,
}

impl SlotFile {
    /// Makes a new slot file with 256 free slots and sequence number 0. It gets its name only when it is
    /// whole: a crash on the way leaves at most `PATH.new`, which the next attempt removes.
    ///
    /// # Errors
    /// [`SealError::AlreadyExists`] when `path` is there; [`SealError::Io`]; [`SealError::RandomUnavailable`].
    pub fn create(path: &Path, seal: &SealKey, cluster: [u8; 32], node: u16) -> Result<Self, SealError> {
        if path.try_exists().map_err(io_error("examine", path))? {
            return Err(SealError::AlreadyExists { path: path.to_owned() });
        }
        let mut name = path.as_os_str().to_owned();
        name.push(".new");
        let unfinished = PathBuf::from(name);
        match fs::remove_file(&unfinished) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(io_error("remove the unfinished file", &unfinished)(error));
            }
            _ => {}
        }
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create_new(true)
            .mode(PRIVATE_MODE)
            .open(&unfinished)
            .map_err(io_error("create", &unfinished))?;
        let mut slots = Self::locked(path, file, FileKeys::new(seal, cluster, node)?)?;
        slots.grow(&mut OsRng)?;
        slots.write_sequence(Sequence { value: 0, generation: 0 })?;
        slots.write_sequence(Sequence { value: 0, generation: 1 })?;
        fs::rename(&unfinished, path).map_err(io_error("rename the finished file to", path))?;
        sync_parent(path)?;
        Ok(slots)
    }

    /// Opens the slot file, checks every slot, and repairs sides that a torn write has left bad or old.
    ///
    /// # Errors
    /// [`SealError::Missing`]; [`SealError::FileInUse`]; [`SealError::WrongSealKey`];
    /// [`SealError::SlotFileForeign`]; [`SealError::UnsupportedFormat`]; when both sides of something are
    /// bad, [`SealError::SlotFileDamaged`], [`SealError::SequenceUnreadable`] or
    /// [`SealError::SlotUnreadable`]; [`SealError::SlotContradiction`]; [`SealError::Io`].
    pub fn open(path: &Path, seal: &SealKey, cluster: [u8; 32], node: u16) -> Result<Self, SealError> {
        Self::load(path, FileKeys::new(seal, cluster, node)?, Repairs::Written)
    }

    /// Opens the slot file and checks every slot without repairing anything, for a caller that only reads.
    ///
    /// # Errors
    /// As [`SlotFile::open`].
    pub fn inspect(path: &Path, seal: &SealKey, cluster: [u8; 32], node: u16) -> Result<Self, SealError> {
        Self::load(path, FileKeys::new(seal, cluster, node)?, Repairs::Counted)
    }

    fn load(path: &Path, keys: FileKeys, repairs: Repairs) -> Result<Self, SealError> {
        let file = OpenOptions::new().read(true).write(true).open(path).map_err(open_error(path, "key-slot file"))?;
        let mut slots = Self::locked(path, file, keys)?;
        slots.load_header(repairs)?;
        slots.load_sequence(repairs)?;
        slots.load_slots(repairs)?;
        Ok(slots)
    }

    /// How many copies were unreadable when the file was opened.
    #[must_use]
    pub const fn damaged_at_open(&self) -> usize {
        self.damaged_at_open
    }

    /// Writes a copy under another seal key to the new file `path`, and reads it back.
    ///
    /// # Errors
    /// As [`SlotFile::create`] and [`SlotFile::open`].
    pub(super) fn resealed(&self, path: &Path, seal: &SealKey) -> Result<Self, SealError> {
        let (cluster, node) = self.keys.owner();
        let mut copy = Self::create(path, seal, cluster, node)?;
        for (record, used) in &self.used {
            copy.insert(*record, used.key.duplicate(), &mut OsRng)?;
        }
        let written = copy.changes()?.write();
        copy.settle(written)?;
        copy.set_sequence(self.sequence())?;
        drop(copy);
        let copy = Self::open(path, seal, cluster, node)?;
        let is_kept = |(record, used): (&RecordId, &UsedSlot)| {
            copy.used.get(record).is_some_and(|kept| kept.key.secret().ct_eq(used.key.secret()).into())
        };
        if self.used.iter().all(is_kept) { Ok(copy) } else { Err(SealError::Bug { what: "a key slot was not copied" }) }
    }

    /// Gives `record` a slot with a fresh random wrapping key, which is on disk once the next [`Changes`] are written.
    /// The file grows when it is full.
    ///
    /// # Errors
    /// [`SealError::RecordPresent`]; [`SealError::SlotFileFull`]; [`SealError::SlotFileStopped`];
    /// [`SealError::RandomUnavailable`]; [`SealError::Io`].
    pub fn add(&mut self, record: RecordId, rng: &mut (impl RngCore + CryptoRng)) -> Result<WrappingKey, SealError> {
        let key = WrappingKey::generate(rng)?;
        self.insert(record, key.duplicate(), rng).map(|()| key)
    }

    fn insert(
        &mut self,
        record: RecordId,
        key: WrappingKey,
        rng: &mut (impl RngCore + CryptoRng),
    ) -> Result<(), SealError> {
        self.check_running()?;
        if self.used.contains_key(&record) {
            // A new key in its place would make the sealed record undecryptable.
            return Err(SealError::RecordPresent { path: self.path.clone(), record: hex::encode(record) });
        }
        if self.free.is_empty() {
            self.grow(rng)?;
        }
        let Some((&position, &old)) = self.free.first_key_value() else {
            return Err(SealError::Bug { what: "no free slot after the slot file has grown" });
        };
        let generation = next(old)?;
        let slot = Slot { generation, content: Content::Used { record, key } };
        self.change(position, &slot, rng)?;
        self.free.remove(&position);
        self.adopt(position, slot)
    }

    /// Erases the wrapping key of `record`: in memory at once, and on disk when the next [`Changes`] are written. It
    /// does nothing for a record without a slot.
    ///
    /// # Errors
    /// [`SealError::SlotFileStopped`]; [`SealError::RandomUnavailable`].
    pub fn remove(&mut self, record: RecordId) -> Result<(), SealError> {
        self.check_running()?;
        let Some(used) = self.used.get(&record) else { return Ok(()) };
        let position = used.position;
        let generation = next(used.generation)?;
        self.change(position, &Slot { generation, content: Content::Free }, &mut OsRng)?;
        self.used.remove(&record);
        self.placed.remove(&position);
        self.free.insert(position, generation);
        Ok(())
    }

    /// Takes the changes that are not yet on disk. The caller writes them, and passes the result to
    /// [`SlotFile::settle`].
    ///
    /// # Errors
    /// [`SealError::SlotFileStopped`].
    pub fn changes(&mut self) -> Result<Changes, SealError> {
        self.check_running()?;
        Ok(Changes { file: Arc::clone(&self.file), changes: std::mem::take(&mut self.changed) })
    }

    /// Records the result of [`Changes::write`]. A failure stops all later changes.
    ///
    /// # Errors
    /// [`SealError::Io`] when the write failed. Changes made since then are never written.
    pub fn settle(&mut self, written: Written) -> Result<(), SealError> {
        // A second try after a failed one may succeed without the data being there: never try again.
        self.stopped |= written.is_err();
        written.map_err(|(action, error)| io_error(action, &self.path)(error))
    }

    /// Stores the sequence number of the last critical synced write of the store; one sync. A number equal
    /// to the stored one costs nothing.
    ///
    /// # Errors
    /// [`SealError::SequenceBackwards`] for a lower number; [`SealError::SlotFileStopped`]; [`SealError::Io`].
    pub fn set_sequence(&mut self, value: u64) -> Result<(), SealError> {
        self.check_running()?;
        let stored = self.sequence.value;
        if value < stored {
            return Err(SealError::SequenceBackwards { path: self.path.clone(), stored, asked: value });
        }
        if value == stored {
            return Ok(());
        }
        self.write_sequence(Sequence { value, generation: next(self.sequence.generation)? })
    }

    /// The stored sequence number. A store that opens with a lower one has lost its tail.
    #[must_use]
    pub const fn sequence(&self) -> u64 {
        self.sequence.value
    }

    /// How many damaged copies were repaired from their other copy when the file was opened.
    #[must_use]
    pub const fn repaired_at_open(&self) -> usize {
        self.repaired_at_open
    }

    /// The wrapping key of `record`, if it has a slot.
    #[must_use]
    pub fn get(&self, record: RecordId) -> Option<WrappingKey> {
        self.used.get(&record).map(|used| used.key.duplicate())
    }

    /// The records that have a slot, in ascending order.
    pub fn records(&self) -> impl Iterator<Item = RecordId> {
        self.used.keys().copied()
    }

    /// Locks `file` and wraps it, with nothing loaded.
    fn locked(path: &Path, file: File, keys: FileKeys) -> Result<Self, SealError> {
        match file.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(SealError::FileInUse { path: path.to_owned() }),
            Err(TryLockError::Error(error)) => return Err(io_error("lock", path)(error)),
        }
        Ok(Self {
            path: path.to_owned(),
            file: Arc::new(file),
            keys,
            header: Header { capacity: 0, generation: 0 },
            sequence: Sequence { value: 0, generation: 0 },
            used: BTreeMap::new(),
            free: BTreeMap::new(),
            placed: BTreeMap::new(),
            changed: Vec::new(),
            stopped: false,
            repaired_at_open: 0,
            damaged_at_open: 0,
        })
    }

    fn load_header(&mut self, repairs: Repairs) -> Result<(), SealError> {
        let mut sides = Vec::with_capacity(Side::BOTH.len());
        for side in Side::BOTH {
            sides.push(self.keys.decode_header(side, &self.read(side.header_offset(), PAGE_LEN)?)?);
        }
        let good = sides.iter().filter_map(|side| match side {
            HeaderSide::Good(header) => Some(*header),
            _ => None,
        });
        let Some(best) = good.max_by_key(|header| header.generation) else {
            return Err(self.header_error(&sides));
        };
        self.header = best;
        for (side, found) in Side::BOTH.into_iter().zip(&sides) {
            self.damaged_at_open += usize::from(!matches!(found, HeaderSide::Good(_)));
            if repairs == Repairs::Written && !matches!(found, HeaderSide::Good(header) if *header == best) {
                warn!(path = %self.path.display(), ?side, "header of the slot file repaired from its other copy");
                self.repaired_at_open += 1;
                let page = self.keys.encode_header(side, best)?;
                self.put(side.header_offset(), &page)?;
            }
        }
        Ok(())
    }

    /// The most telling reason why no side of the header is good.
    fn header_error(&self, sides: &[HeaderSide]) -> SealError {
        let path = || self.path.clone();
        let mut error = SealError::SlotFileDamaged { path: path() };
        for side in sides {
            match side {
                HeaderSide::OtherFormat(found) => {
                    return SealError::UnsupportedFormat { path: path(), found: *found };
                }
                HeaderSide::Foreign { node, cluster } => {
                    return SealError::SlotFileForeign { path: path(), node: *node, cluster: hex::encode(cluster) };
                }
                HeaderSide::OtherKey => error = SealError::WrongSealKey { path: path() },
                HeaderSide::Good(_) | HeaderSide::Damaged => {}
            }
        }
        error
    }

    fn load_sequence(&mut self, repairs: Repairs) -> Result<(), SealError> {
        let mut good = Vec::with_capacity(Side::BOTH.len());
        for side in Side::BOTH {
            good.extend(self.keys.decode_sequence(side, &self.read(side.sequence_offset(), PAGE_LEN)?)?);
        }
        let Some(best) = good.iter().max_by_key(|sequence| sequence.generation) else {
            return Err(SealError::SequenceUnreadable { path: self.path.clone() });
        };
        self.sequence = *best;
        self.damaged_at_open += Side::BOTH.len() - good.len();
        if repairs == Repairs::Written && good.len() < Side::BOTH.len() {
            // The next generation goes to the other side, which is the bad one.
            warn!(path = %self.path.display(), "sequence record of the slot file repaired from its other copy");
            self.repaired_at_open += 1;
            self.write_sequence(Sequence { value: best.value, generation: next(best.generation)? })?;
        }
        Ok(())
    }

    fn load_slots(&mut self, mode: Repairs) -> Result<(), SealError> {
        let mut repairs = Vec::new();
        for segment in 0..self.header.capacity / SLOTS_PER_SEGMENT {
            let region_a = self.read(Side::A.region_offset(segment), REGION_LEN)?;
            let region_b = self.read(Side::B.region_offset(segment), REGION_LEN)?;
            let pairs = region_a.chunks_exact(SLOT_LEN).zip(region_b.chunks_exact(SLOT_LEN));
            for (position, (a, b)) in (segment * SLOTS_PER_SEGMENT..).zip(pairs) {
                let (slot, repair) = self.resolve(position, a, b)?;
                repairs.extend(repair);
                self.adopt(position, slot)?;
            }
        }
        if mode == Repairs::Counted {
            return Ok(());
        }
        for Change { position, side, .. } in &repairs {
            warn!(path = %self.path.display(), slot = position, ?side, "key slot repaired from its other copy");
        }
        self.repaired_at_open += repairs.len();
        let written = Changes { file: Arc::clone(&self.file), changes: repairs }.write();
        self.settle(written)
    }

    /// Chooses between the two sides of a slot, and reseals the damaged or outdated side from the other.
    fn resolve(&mut self, position: u32, a: &[u8], b: &[u8]) -> Result<(Slot, Option<Change>), SealError> {
        let a = self.keys.open_slot(Side::A, position, a);
        let b = self.keys.open_slot(Side::B, position, b);
        self.damaged_at_open += usize::from(a.is_none() || b.is_none());
        let (slot, lost) = match (a, b) {
            (None, None) => return Err(SealError::SlotUnreadable { path: self.path.clone(), slot: position }),
            (Some(a), None) => (a, Side::B),
            (None, Some(b)) => (b, Side::A),
            (Some(a), Some(b)) if a.generation > b.generation => (a, Side::B),
            (Some(a), Some(b)) if a.generation < b.generation => (b, Side::A),
            (Some(a), Some(b)) if a.content.same(&b.content) => return Ok((a, None)),
            (Some(_), Some(_)) => {
                return Err(SealError::SlotContradiction { path: self.path.clone(), slot: position });
            }
        };
        let sealed = self.keys.seal_slot(lost, position, &slot, &mut OsRng)?;
        Ok((slot, Some(Change { side: lost, position, sealed })))
    }

    /// Takes a slot that is on disk into memory.
    fn adopt(&mut self, position: u32, slot: Slot) -> Result<(), SealError> {
        match slot.content {
            Content::Free => {
                self.free.insert(position, slot.generation);
            }
            Content::Used { record, key } => {
                let used = UsedSlot { position, generation: slot.generation, key };
                self.placed.insert(position, record);
                if self.used.insert(record, used).is_some() {
                    // `insert` refuses a second slot for a record, so this file was pieced together.
                    return Err(SealError::SlotContradiction { path: self.path.clone(), slot: position });
                }
            }
        }
        Ok(())
    }

    /// Adds a segment of free slots at the end. It counts only from the moment the header says so.
    fn grow(&mut self, rng: &mut (impl RngCore + CryptoRng)) -> Result<(), SealError> {
        self.check_running()?;
        let first = self.header.capacity;
        let capacity = first.saturating_add(SLOTS_PER_SEGMENT);
        if capacity > MAX_SLOTS {
            return Err(SealError::SlotFileFull { path: self.path.clone() });
        }
        let free = Slot { generation: FIRST_GENERATION, content: Content::Free };
        for side in Side::BOTH {
            let mut region = Vec::with_capacity(REGION_LEN);
            for position in first..capacity {
                region.extend_from_slice(&self.keys.seal_slot(side, position, &free, rng)?);
            }
            // A failed write here (a full disk) stops nothing: no slot lies there yet.
            let offset = side.region_offset(first / SLOTS_PER_SEGMENT);
            self.file.write_all_at(&region, offset).map_err(io_error("enlarge", &self.path))?;
        }
        self.sync()?;
        let header = Header { capacity, generation: next(self.header.generation)? };
        for side in Side::BOTH {
            let page = self.keys.encode_header(side, header)?;
            self.put(side.header_offset(), &page)?;
        }
        self.header = header;
        self.free.extend((first..capacity).map(|position| (position, FIRST_GENERATION)));
        Ok(())
    }

    /// Seals a slot for the next [`Changes`]. The caller updates the in-memory maps afterwards.
    fn change(&mut self, position: u32, slot: &Slot, rng: &mut (impl RngCore + CryptoRng)) -> Result<(), SealError> {
        let a = self.keys.seal_slot(Side::A, position, slot, rng)?;
        let b = self.keys.seal_slot(Side::B, position, slot, rng)?;
        self.changed
            .extend([Change { position, side: Side::A, sealed: a }, Change { position, side: Side::B, sealed: b }]);
        Ok(())
    }

    fn write_sequence(&mut self, sequence: Sequence) -> Result<(), SealError> {
        let side = Side::of_sequence(sequence.generation);
        let page = self.keys.encode_sequence(side, sequence)?;
        self.put(side.sequence_offset(), &page)?;
        self.sequence = sequence;
        Ok(())
    }

    fn put(&mut self, offset: u64, bytes: &[u8]) -> Result<(), SealError> {
        self.write_at(offset, bytes)?;
        self.sync()
    }

    fn write_at(&mut self, offset: u64, bytes: &[u8]) -> Result<(), SealError> {
        let written = self.file.write_all_at(bytes, offset);
        self.stop_on_error("write", written)
    }

    fn sync(&mut self) -> Result<(), SealError> {
        // A second sync after a failed one may succeed without the data being there: never try again.
        let synced = self.file.sync_data();
        self.stop_on_error("sync", synced)
    }

    fn stop_on_error(&mut self, action: &'static str, result: io::Result<()>) -> Result<(), SealError> {
        self.stopped |= result.is_err();
        result.map_err(io_error(action, &self.path))
    }

    fn check_running(&self) -> Result<(), SealError> {
        if self.stopped { Err(SealError::SlotFileStopped { path: self.path.clone() }) } else { Ok(()) }
    }

    fn read(&self, offset: u64, length: usize) -> Result<Vec<u8>, SealError> {
        read_padded(&self.file, offset, length).map_err(io_error("read", &self.path))
    }
}

/// Reads `length` bytes; past the end of the file they are zero, which no check accepts.
fn read_padded(file: &File, mut offset: u64, length: usize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; length];
    let mut rest = bytes.as_mut_slice();
    while !rest.is_empty() {
        match file.read_at(rest, offset) {
            Ok(0) => break,
            Ok(count) => {
                rest = rest.get_mut(count..).unwrap_or_default();
                offset = offset.saturating_add(count as u64);
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(bytes)
}

impl fmt::Debug for SlotFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SlotFile")
            .field("path", &self.path)
            .field("capacity", &self.header.capacity)
            .field("used", &self.used.len())
            .field("sequence", &self.sequence.value)
            .field("stopped", &self.stopped)
            .finish_non_exhaustive()
    }
}

/// The generation after `generation`.
fn next(generation: u64) -> Result<u64, SealError> {
    generation.checked_add(1).ok_or(SealError::Bug { what: "a generation counter has overflowed" })
}

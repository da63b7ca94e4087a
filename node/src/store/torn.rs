//! Repair of a write that a power cut tore at the end of the write-ahead log.
//!
//! Such a write was never synced, so nothing that depends on it has left the node. Damage counts as a torn write only
//! if it lies after the last write in `store.synced` and no later write follows it. That mark may lag after a power cut,
//! and the last synced write may have been damaged in another way, so the repair is never automatic.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::{fmt, io};

use sha2::{Digest as _, Sha256};
use symbolon_files::{input, output};

use super::{mark, rocks, wal};

/// The longest log that is examined. The store starts a new one long before.
const LOG_BYTES: usize = 1 << 30;

/// The damaged end of one log file.
struct Tail {
    log: PathBuf,
    offset: u64,
    bytes: Vec<u8>,
}

/// Damage at the end of a store's write-ahead log, with no sign that it was ever acknowledged.
pub struct TornTail {
    store: PathBuf,
    /// Several if the store had just switched to a new log file.
    tails: Vec<Tail>,
}

impl fmt::Display for TornTail {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bytes: usize = self.tails.iter().map(|tail| tail.bytes.len()).sum();
        write!(f, "a torn write of {bytes} bytes at the end of the write-ahead log")
    }
}

impl TornTail {
    /// Examines the store of a stopped node, and changes nothing. None if its log is intact.
    ///
    /// # Errors
    /// Why the damage cannot be cut off.
    pub fn find(store: &Path) -> Result<Option<Self>, String> {
        // What follows the first damage: the rest of that file, and all later ones.
        let mut tails = Vec::new();
        let mut newest_batch = 0;
        for log in logs(store).map_err(|e| e.to_string())? {
            let bytes = input::read(&log, LOG_BYTES).map_err(|e| format!("{}: {e}", log.display()))?;
            let offset = if tails.is_empty() { wal::intact_length(&bytes) } else { 0 };
            let Some(rest) = bytes.get(offset..).filter(|rest| !rest.is_empty()) else { continue };
            newest_batch = wal::batches_from(&bytes, offset).fold(newest_batch, u64::max);
            tails.push(Tail { log, offset: offset as u64, bytes: rest.to_vec() });
        }
        if tails.is_empty() {
            return Ok(None);
        }
        let end = rocks::last_intact_write(store).map_err(|e| format!("more than the log is damaged ({e})"))?;
        match mark::synced(store).map_err(|e| e.to_string())? {
            0 => Err("store.synced is missing or damaged, so it is unknown which writes were acknowledged".to_owned()),
            synced if synced > end => Err(format!(
                "acknowledged writes would be lost: the log is intact up to write {end}, but write {synced} was synced"
            )),
            // The damaged batch, which has the next number, may itself begin with an intact fragment.
            _ if newest_batch > end.saturating_add(1) => Err(format!(
                "acknowledged writes may be lost: the damage after write {end} is followed by the intact write \
                 {newest_batch}"
            )),
            _ => Ok(Some(Self { store: store.to_owned(), tails })),
        }
    }

    /// Durably copies the damaged bytes to files beside the store, which it returns, and then truncates the log. If
    /// `verify` fails after that, the bytes are put back.
    ///
    /// # Errors
    /// If `verify` or the file system fails.
    pub fn cut(&self, verify: impl FnOnce() -> Result<(), String>) -> Result<Vec<PathBuf>, String> {
        let kept = self.tails.iter().map(|tail| tail.keep(&self.store)).collect::<Result<_, _>>()?;
        let cut = self.tails.iter().try_for_each(|tail| tail.edit(|file| file.set_len(tail.offset)));
        let Err(why) = cut.and_then(|()| verify()) else { return Ok(kept) };
        self.tails.iter().try_for_each(|tail| tail.edit(|file| file.write_all_at(&tail.bytes, tail.offset)))?;
        Err(format!("the repair was undone: {why}"))
    }
}

impl Tail {
    /// The name depends on the content, so an interrupted repair finds its own copy and overwrites no other.
    fn keep(&self, store: &Path) -> Result<PathBuf, String> {
        let number = self.log.file_stem().unwrap_or_default().to_string_lossy();
        let digest = hex::encode(Sha256::digest(&self.bytes).iter().take(8).copied().collect::<Vec<u8>>());
        let path = store.with_extension(format!("torn-{number}-{}-{digest}", self.offset));
        match output::create_new(&path, output::PRIVATE, &self.bytes) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(format!("{}: {error}", path.display())),
            _ => Ok(path),
        }
    }

    fn edit(&self, change: impl FnOnce(&File) -> io::Result<()>) -> Result<(), String> {
        let edited = File::options().write(true).open(&self.log).and_then(|file| change(&file).and(file.sync_all()));
        edited.map_err(|e| format!("{}: {e}", self.log.display()))
    }
}

/// The write-ahead log files, oldest first.
fn logs(store: &Path) -> io::Result<Vec<PathBuf>> {
    let number = |path: &Path| path.file_name()?.to_str()?.strip_suffix(".log")?.parse::<u64>().ok();
    let mut logs = fs::read_dir(store)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    logs.retain(|path| number(path).is_some());
    logs.sort_by_key(|path| number(path));
    Ok(logs)
}

#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
mod tests;

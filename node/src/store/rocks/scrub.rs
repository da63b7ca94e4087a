//! Reads an open store back from the disk, past every cache.

use std::collections::BTreeSet;
use std::ffi::{CStr, c_char};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::executor::block_on;
use rocksdb::AsRawPtr as _;
use symbolon_protocol::table::StoreFault;

use super::{RocksStore, check_manifest, check_tail, fault, note_fault, open_read_only, options};
use crate::host::{evict, is_shortage};
use crate::store::{COLUMNS, Store as _, manifest, mark, wal};

/// A check can see a file in the middle of a write. Damage fails every try.
const TRIES: u32 = 3;
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Keeps the second view of the store from loading the index of every table.
const OPEN_TABLES: i32 = 20;

/// The files beside the store, each with a check that it is intact.
type Note = (&'static str, fn(&Path) -> bool);
const NOTES: [Note; 2] = [
    ("store.manifest", manifest::is_noted),
    ("store.synced", |store| mark::synced(store).is_ok_and(|synced| synced > 0)),
];

impl RocksStore {
    /// Verifies the checksum of every block of every table file.
    ///
    /// # Errors
    /// [`StoreFault`] for the first file that is damaged or missing.
    #[expect(unsafe_code, reason = "the rocksdb crate does not wrap this call")]
    pub(crate) fn verify_tables(&self) -> Result<(), StoreFault> {
        let mut error: *mut c_char = std::ptr::null_mut();
        // SAFETY: the database stays open for the call, which may run beside any other. On failure it stores a C string from
        // `malloc` in `error`, which is copied and then freed once.
        let message = unsafe {
            librocksdb_sys::rocksdb_verify_checksum(self.db.as_raw_ptr(), &raw mut error);
            if error.is_null() {
                return Ok(());
            }
            let message = CStr::from_ptr(error).to_string_lossy().into_owned();
            librocksdb_sys::rocksdb_free(error.cast());
            message
        };
        Err(StoreFault(format!(
            "a table file is damaged or lost ({message}). Replace this node (`symbolon member replace`)"
        )))
    }

    /// Checks that the disk holds all that a restart needs. What memory still has is written again, and added to `repaired`.
    ///
    /// # Errors
    /// [`StoreFault`] for damage that cannot be repaired.
    pub(crate) fn scrub(&self, repaired: &mut Vec<String>) -> Result<(), StoreFault> {
        let directory = self.db.path();
        let is_missing =
            |is_there: fn(&Path) -> bool| persistently(|| is_there(directory).then_some(()).ok_or(())).is_err();
        let missing_notes = || NOTES.iter().filter(|(_, is_there)| is_missing(*is_there)).map(|(name, _)| *name);
        let lost_notes = BTreeSet::from_iter(missing_notes());
        block_on(self.sync())?;
        for path in self.files() {
            File::open(path).iter().for_each(evict);
        }
        // First, because a flush can start a compaction, which stops the node if it reads damage.
        self.verify_tables()?;
        persistently(|| check_manifest(directory))?;
        if let Err(damage) = persistently(|| self.check_restart()) {
            if is_shortage(&damage.0) {
                return Err(damage);
            }
            // The write-ahead log holds only what the memtables do. Once those are flushed, it is not needed.
            for (column, _) in COLUMNS {
                self.db.flush_cf(self.column(column)?).map_err(|e| fault(&e))?;
            }
            persistently(|| self.check_restart())?;
            repaired.push("the write-ahead log".to_owned());
        }
        if !lost_notes.is_empty() {
            self.renew_notes.store(true, Ordering::Relaxed);
            block_on(self.sync())?;
            repaired.extend(lost_notes.difference(&missing_notes().collect()).map(|name| (*name).to_owned()));
        }
        Ok(())
    }

    fn files(&self) -> impl Iterator<Item = PathBuf> {
        fs::read_dir(self.db.path()).into_iter().flatten().flatten().map(|entry| entry.path())
    }

    /// Opens the store a second time, as a start would, while none of its files is deleted.
    fn check_restart(&self) -> Result<(), StoreFault> {
        let mut options = options(false);
        options.create_if_missing(false);
        options.set_max_open_files(OPEN_TABLES);
        self.db.disable_file_deletions().map_err(|e| fault(&e))?;
        let check = || {
            let written = self.db.latest_sequence_number();
            self.check_logs()?;
            check_tail(&open_read_only(self.db.path(), &options, fault)?, written)
        };
        check().and(self.db.enable_file_deletions().map_err(|e| fault(&e)))
    }

    /// Syncs, and checks every record of the write-ahead logs. RocksDB silently skips zeros, and a damaged length near an end.
    fn check_logs(&self) -> Result<(), StoreFault> {
        let logs = self.files().filter(|path| path.extension().is_some_and(|extension| extension == "log"));
        let lengths = Vec::from_iter(logs.filter_map(|path| Some((path.metadata().ok()?.len(), path))));
        // This completes a record that was being written.
        block_on(self.sync())?;
        for (length, path) in lengths {
            let log = fs::read(&path).map_err(|error| note_fault(&error))?;
            if (wal::intact_length(&log) as u64) < length {
                return Err(StoreFault(format!(
                    "the write-ahead log {} is damaged. Replace this node (`symbolon member replace`)",
                    path.display()
                )));
            }
        }
        Ok(())
    }
}

fn persistently<E>(check: impl Fn() -> Result<(), E>) -> Result<(), E> {
    (1..TRIES).fold(check(), |result, _| {
        result.or_else(|_| {
            std::thread::sleep(RETRY_DELAY);
            check()
        })
    })
}

#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
mod tests {
    use super::*;
    use crate::store::Column;

    /// RocksDB takes that record for a torn one, and finds the last write in the newer log.
    #[test]
    fn a_damaged_length_at_the_end_of_an_older_log_is_repaired() {
        let parent = tempfile::tempdir().unwrap();
        let directory = parent.path().join("store");
        let store = RocksStore::open(&directory).unwrap();
        let write = |column, key: &[u8]| {
            store.put(column, key, &true).unwrap();
            block_on(store.sync()).unwrap();
        };
        let log = store.files().find(|path| path.extension().is_some_and(|it| it == "log")).unwrap();
        write(Column::Usage, b"flushed");
        let last_record = usize::try_from(log.metadata().unwrap().len()).unwrap();
        write(Column::Private, b"only in the older log");
        store.db.flush_cf(store.column(Column::Usage).unwrap()).unwrap();
        write(Column::Usage, b"in the newer log");
        let mut bytes = fs::read(&log).unwrap();
        bytes[last_record + 5] ^= 0x10;
        fs::write(&log, bytes).unwrap();

        let mut repaired = Vec::new();
        store.scrub(&mut repaired).unwrap();
        assert_eq!(repaired, ["the write-ahead log"]);
        drop(store);
        let store = RocksStore::open(&directory).unwrap();
        assert!(store.get(Column::Private, b"only in the older log").unwrap().is_some());
    }
}

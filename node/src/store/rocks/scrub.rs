//! Reads an open store back from the disk, past every cache.

use std::ffi::{CStr, c_char};
use std::fs::{self, File};
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::executor::block_on;
use rocksdb::AsRawPtr as _;
use symbolon_protocol::table::StoreFault;

use super::{RocksStore, fault, open_read_only, options};
use crate::host::evict;
use crate::store::{COLUMNS, Store as _, manifest, mark};

/// A check can see a file in the middle of a write. Damage fails every try.
const TRIES: u32 = 3;
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Keeps the second view of the store from loading the index of every table.
const OPEN_TABLES: i32 = 20;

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
        let has_notes = || manifest::is_noted(directory) && mark::synced(directory).is_ok_and(|synced| synced > 0);
        let had_notes = persistently(|| if has_notes() { Ok(()) } else { Err(()) }).is_ok();
        block_on(self.sync())?;
        for file in fs::read_dir(directory).into_iter().flatten().flatten().flat_map(|entry| File::open(entry.path())) {
            evict(&file);
        }
        if self.check_restart().is_err() {
            // The write-ahead log holds only what the memtables do. Once those are flushed, it is not needed.
            for (column, _) in COLUMNS {
                self.db.flush_cf(self.column(column)?).map_err(|e| fault(&e))?;
            }
            self.check_restart()?;
            repaired.push("the write-ahead log".to_owned());
        }
        self.verify_tables()?;
        if !had_notes {
            self.renew_notes.store(true, Ordering::Relaxed);
            block_on(self.sync())?;
            repaired.push("store.synced or store.manifest".to_owned());
        }
        Ok(())
    }

    /// Opens the store a second time, as a start would, while none of its files is deleted.
    fn check_restart(&self) -> Result<(), StoreFault> {
        let mut options = options(false);
        options.set_max_open_files(OPEN_TABLES);
        self.db.disable_file_deletions().map_err(|e| fault(&e))?;
        let checked = persistently(|| {
            let written = self.db.latest_sequence_number();
            block_on(self.sync())?;
            super::check_tail(&open_read_only(self.db.path(), &options, fault)?, written)
        });
        checked.and(self.db.enable_file_deletions().map_err(|e| fault(&e)))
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

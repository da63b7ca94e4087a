//! The store on RocksDB.
//!
//! All columns share one write-ahead log. It is flushed and synced by one thread, so that concurrent callers
//! share one flush. A damaged log is refused: by default RocksDB would silently drop everything after the damage. A truncated log
//! or manifest looks intact to RocksDB, so files beside the store record how far each
//! reached (`mark.rs`, `manifest.rs`). A log whose last write is torn can be repaired (`torn.rs`).

mod scrub;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::sync::{Arc, Mutex, PoisonError, RwLock, RwLockReadGuard};
use std::thread::JoinHandle;

use rocksdb::{
    BlockBasedOptions, Cache, ColumnFamily, ColumnFamilyDescriptor, DB, DBCompressionType, DBRecoveryMode, Direction,
    ErrorKind, IteratorMode, Options, ReadOptions, WriteBatch,
};
use symbolon_protocol::table::{Pair, StoreFault, Tables};
use tokio::sync::oneshot;

use super::manifest::{self, Watch};
use super::mark::{self, Mark};
use super::queues::Queues;
use super::recent::Recent;
use super::torn::TornTail;
use super::{AnyTables, Batch, COLUMNS, Change, Column, Store};
use crate::sched::{DISK_SLICE, request_time_slice};

type Waiter = oneshot::Sender<Result<(), StoreFault>>;

/// A RocksDB store.
#[derive(Clone)]
pub struct RocksStore {
    db: Arc<DB>,
    queues: Arc<Queues>,
    recent: Arc<Recent>,
    /// Held exclusively while the replicated tables are replaced.
    replacing: Arc<RwLock<()>>,
    /// Asks the next flush to write the files beside the store anew.
    renew_notes: Arc<AtomicBool>,
    flusher: mpsc::Sender<Waiter>,
    // Dropped after `flusher`, whose last clone ends the thread.
    thread: Arc<FlushThread>,
}

/// The thread that also closes the database. The last handle joins it: a process that exits while RocksDB is closing aborts.
#[derive(Default)]
struct FlushThread(Mutex<Option<JoinHandle<()>>>);

impl FlushThread {
    fn join(&self) {
        let thread = self.0.lock().ok().and_then(|mut thread| thread.take());
        if let Some(thread) = thread {
            // A thread that panicked has ended too.
            let _ = thread.join();
        }
    }
}

impl Drop for FlushThread {
    fn drop(&mut self) {
        self.join();
    }
}

/// Waits for a store whose handles other threads may still hold.
pub struct Closing(Arc<FlushThread>);

impl Closing {
    /// Blocks until every handle is dropped and the store is closed.
    pub fn wait(self) {
        self.0.join();
    }
}

/// A RocksDB error, with advice.
fn fault(error: &rocksdb::Error) -> StoreFault {
    let advice = match error.kind() {
        ErrorKind::Corruption => {
            "; stored data is corrupt: the disk is failing, or its files were changed. Replace this node (`symbolon member replace`)"
        }
        ErrorKind::InvalidArgument => {
            "; the store may be damaged, or belong to another program or a later release: check `data` and the installed release"
        }
        ErrorKind::IOError => {
            "; check the disk: it may be full, mounted read-only or failing. If a file of the store is lost, replace this node \
             (`symbolon member replace`)"
        }
        _ => "",
    };
    StoreFault(format!("{error}{advice}"))
}

/// Why a store does not open, and whether it can be repaired.
fn open_fault(directory: &Path, error: &rocksdb::Error) -> StoreFault {
    if error.kind() != ErrorKind::Corruption {
        return fault(error);
    }
    match TornTail::find(directory) {
        Ok(None) => fault(error),
        Ok(Some(tail)) => StoreFault(format!(
            "{error}; there is {tail}, as a power cut leaves it, after the last write that is known to be synced. Remove \
             it with `symbolond repair --config FILE`"
        )),
        Err(why) => StoreFault(format!("{}. It cannot be repaired: {why}", fault(error))),
    }
}

/// The last write before any damage to the write-ahead log. Nothing on the disk changes.
pub(super) fn last_intact_write(directory: &Path) -> Result<u64, rocksdb::Error> {
    let mut options = options(false);
    options.set_wal_recovery_mode(DBRecoveryMode::PointInTime);
    Ok(DB::open_cf_descriptors_read_only(&options, directory, columns(), false)?.latest_sequence_number())
}

/// RocksDB's own diagnostic log, `LOG`, is rotated at this size.
const INFO_LOG_BYTES: usize = 4 << 20;

/// Size of the block cache, which all columns share.
const BLOCK_CACHE_BYTES: usize = 32 << 20;
/// Total size of the memtables.
const WRITE_BUFFER_BYTES: usize = 32 << 20;

/// The write-ahead log, all of which a start reads.
const WAL_BYTES: u64 = 12 << 20;
/// The usage log's memtable, which a start after a crash rebuilds.
const USAGE_MEMTABLE_BYTES: usize = 3 << 20;
/// Table files are written back in steps of this size. A whole one at once would hold up the sync of usage records.
const WRITEBACK_BYTES: u64 = 1 << 20;

/// Size of the Bloom filters of table files, for 1% false positives.
const BITS_PER_KEY: f64 = 10.0;

/// Size of a memtable's Bloom filter, as a fraction of RocksDB's default memtable of 64 MiB.
const MEMTABLE_FILTER_RATIO: f64 = 0.002;

/// Part of the store format. A prebuilt RocksDB defaults to LZ4, which the bundled build cannot read.
const COMPRESSION: DBCompressionType = DBCompressionType::None;

fn columns() -> impl Iterator<Item = ColumnFamilyDescriptor> {
    let cache = Cache::new_lru_cache(BLOCK_CACHE_BYTES);
    COLUMNS.iter().map(move |(column, name)| {
        let mut options = Options::default();
        let mut tables = BlockBasedOptions::default();
        options.set_compression_type(COMPRESSION);
        tables.set_block_cache(&cache);
        // These columns serve random point lookups.
        if matches!(column, Column::State | Column::Private) {
            tables.set_bloom_filter(BITS_PER_KEY, false);
            options.set_memtable_whole_key_filtering(true);
            options.set_memtable_prefix_bloom_ratio(MEMTABLE_FILTER_RATIO);
        }
        if *column == Column::Usage {
            options.set_write_buffer_size(USAGE_MEMTABLE_BYTES);
            options.set_max_write_buffer_number(4);
            // Each flushed file spans the whole key range, so the level that they are merged into must be small too.
            options.set_max_bytes_for_level_base(8 * USAGE_MEMTABLE_BYTES as u64);
            // The index of every file stays in memory.
            tables.set_block_size(16 << 10);
        }
        options.set_block_based_table_factory(&tables);
        ColumnFamilyDescriptor::new(*name, options)
    })
}

/// Whether only the column of audit records is missing. Older stores lack it, and fetch the records from peers.
fn lacks_only_records(directory: &Path) -> bool {
    let there = DB::list_cf(&Options::default(), directory).unwrap_or_default();
    COLUMNS.iter().all(|(column, name)| there.iter().any(|other| other == name) != (*column == Column::Audit))
}

/// A failure to read or write the manifest, or a file beside the store.
fn note_fault(error: &io::Error) -> StoreFault {
    StoreFault(format!(
        "the file list of the store, or what was synced of it, cannot be checked: {error}. Check the disk; if a file of the \
         store is lost, replace this node (`symbolon member replace`)"
    ))
}

/// Checks that the store's manifest has not been truncated.
fn check_manifest(directory: &Path) -> Result<(), StoreFault> {
    // No CURRENT file means no store. If there was one, RocksDB or the mark reports that.
    if !directory.join("CURRENT").exists() || manifest::is_whole(directory).map_err(|e| note_fault(&e))? {
        return Ok(());
    }
    Err(StoreFault(
        "its file list (MANIFEST or CURRENT) differs from what was written: the disk is failing, or files \
         were changed or restored. This node is quarantined: it must not sign or vote again with this \
         identity. Replace it (`symbolon member replace`)"
            .to_owned(),
    ))
}

/// Checks that no synced write is missing.
fn check_tail(db: &DB, synced: u64) -> Result<(), StoreFault> {
    let end = db.latest_sequence_number();
    if end >= synced {
        return Ok(());
    }
    Err(StoreFault(format!(
        "it ends with write {end}, but write {synced} was synced: it was restored or lost its latest writes. \
         This node is quarantined: it must not sign or vote again with this identity. Replace it (`symbolon \
         member replace`)"
    )))
}

fn options(is_new: bool) -> Options {
    let mut options = Options::default();
    options.set_compression_type(COMPRESSION);
    options.create_if_missing(true);
    // A lost column must not be recreated empty.
    options.create_missing_column_families(is_new);
    options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
    options.set_track_and_verify_wals_in_manifest(true);
    options.set_paranoid_checks(true);
    // The flusher decides when the log reaches the disk; nothing is acknowledged before.
    options.set_manual_wal_flush(true);
    options.set_max_background_jobs(2);
    options.set_max_log_file_size(INFO_LOG_BYTES);
    options.set_keep_log_file_num(2);
    options.set_db_write_buffer_size(WRITE_BUFFER_BYTES);
    options.set_max_total_wal_size(WAL_BYTES);
    options.set_bytes_per_sync(WRITEBACK_BYTES);
    options
}

/// Opens a store with the checks of a start, and changes nothing.
fn open_read_only(
    directory: &Path,
    options: &Options,
    explain: impl Fn(&rocksdb::Error) -> StoreFault,
) -> Result<DB, StoreFault> {
    check_manifest(directory)?;
    let synced = mark::synced(directory).map_err(|e| note_fault(&e))?;
    let db = DB::open_cf_descriptors_read_only(options, directory, columns(), false).map_err(|e| explain(&e))?;
    check_tail(&db, synced).map(|()| db)
}

impl RocksStore {
    /// Opens or creates the store in a directory.
    ///
    /// # Errors
    /// [`StoreFault`] when it is damaged, lost its tail, is locked by another process or cannot be created.
    pub fn open(directory: &Path) -> Result<Self, StoreFault> {
        check_manifest(directory)?;
        let synced = mark::synced(directory).map_err(|e| note_fault(&e))?;
        let is_new = synced == 0 || !directory.join("CURRENT").exists() || lacks_only_records(directory);
        let db = DB::open_cf_descriptors(&options(is_new), directory, columns());
        let db = db.map_err(|e| open_fault(directory, &e))?;
        check_tail(&db, synced)?;
        let notes = Notes::open(directory).map_err(|e| note_fault(&e))?;
        let queues = queues_of(&db)?;
        let db = Arc::new(db);
        let (flusher, waiters) = mpsc::channel();
        let flushed = Arc::clone(&db);
        let renew_notes = Arc::<AtomicBool>::default();
        let renew = Arc::clone(&renew_notes);
        let thread = std::thread::Builder::new()
            .name("wal-flush".to_owned())
            .spawn(move || flush_loop(flushed, notes, &renew, &waiters))
            .map_err(|e| StoreFault(e.to_string()))?;
        Ok(Self {
            db,
            queues,
            recent: Arc::default(),
            replacing: Arc::default(),
            renew_notes,
            flusher,
            thread: Arc::new(FlushThread(Mutex::new(Some(thread)))),
        })
    }

    /// Opens the store of a stopped node read-only; nothing on the disk changes.
    ///
    /// # Errors
    /// [`StoreFault`] when it is damaged or lost its tail.
    pub fn open_read_only(directory: &Path) -> Result<Self, StoreFault> {
        let db = open_read_only(directory, &options(false), |error| open_fault(directory, error))?;
        // There is no flusher, so every sync fails.
        let (flusher, _) = mpsc::channel();
        Ok(Self {
            queues: queues_of(&db)?,
            recent: Arc::default(),
            replacing: Arc::default(),
            db: Arc::new(db),
            renew_notes: Arc::default(),
            flusher,
            thread: Arc::default(),
        })
    }

    /// A handle with which to wait for the store to close before the process exits.
    #[must_use]
    pub fn closing(&self) -> Closing {
        Closing(Arc::clone(&self.thread))
    }

    /// Keeps the replicated tables from being replaced during a read of them.
    fn reading(&self, column: Column) -> Option<RwLockReadGuard<'_, ()>> {
        (column == Column::State).then(|| self.replacing.read().unwrap_or_else(PoisonError::into_inner))
    }

    fn column(&self, column: Column) -> Result<&ColumnFamily, StoreFault> {
        column_of(&self.db, column)
    }
}

fn column_of(db: &DB, column: Column) -> Result<&ColumnFamily, StoreFault> {
    let name = COLUMNS.iter().find(|(c, _)| *c == column).map_or("", |(_, name)| name);
    db.cf_handle(name).ok_or_else(|| StoreFault(format!("column {name} is missing")))
}

fn queues_of(db: &DB) -> Result<Arc<Queues>, StoreFault> {
    let scan = |queue: &[u8]| scan_with(db, Column::State, ReadOptions::default(), queue, b"", usize::MAX);
    Queues::read(scan).map(Arc::new)
}

/// The files beside the store by which truncation is detected.
struct Notes {
    mark: Mark,
    manifest: Watch,
}

impl Notes {
    fn open(directory: &Path) -> io::Result<Self> {
        Ok(Self { mark: Mark::open(directory)?, manifest: Watch::begin(directory)? })
    }
}

/// Group commit: one flush answers all waiting callers. After a failed flush, every later sync fails too.
fn flush_loop(db: Arc<DB>, mut notes: Notes, renew: &AtomicBool, waiters: &mpsc::Receiver<Waiter>) {
    request_time_slice(DISK_SLICE);
    let mut failed: Option<StoreFault> = None;
    while let Ok(first) = waiters.recv() {
        let mut group = vec![first];
        group.extend(waiters.try_iter());
        let result = match &failed {
            Some(fault) => Err(fault.clone()),
            None => flush(&db, &mut notes, renew.swap(false, Ordering::Relaxed)),
        };
        if let Err(fault) = &result {
            failed = Some(fault.clone());
        }
        for waiter in group {
            // The caller may have given up.
            let _ = waiter.send(result.clone());
        }
    }
    drop(db);
    // Files may have come and gone since the last flush.
    if let Err(error) = notes.manifest.look() {
        tracing::warn!(%error, "failed to record the manifest state at shutdown");
    }
}

fn flush(db: &DB, notes: &mut Notes, renew: bool) -> Result<(), StoreFault> {
    // After a failure, the next scrub tries again.
    if renew && let Ok(renewed) = Notes::open(db.path()) {
        *notes = renewed;
    }
    // Read first: a write during the flush may not be covered by it.
    let end = db.latest_sequence_number();
    db.flush_wal(true).map_err(|e| fault(&e))?;
    notes.mark.set(end).and_then(|()| notes.manifest.look()).map_err(|e| note_fault(&e))
}

/// The exclusive upper bound of the keys with a prefix; none if they are unbounded.
fn prefix_upper_bound(prefix: &[u8]) -> Option<Vec<u8>> {
    let (last, before) = prefix.split_last()?;
    match last.checked_add(1) {
        Some(next) => Some([before, &[next]].concat()),
        None => prefix_upper_bound(before),
    }
}

fn scan_with(
    db: &DB,
    column: Column,
    mut read: ReadOptions,
    prefix: &[u8],
    after: &[u8],
    limit: usize,
) -> Result<Vec<Pair>, StoreFault> {
    let start = if after < prefix { prefix } else { after };
    // Without the bound, a scan would go on through all tombstones after the prefix.
    if let Some(end) = prefix_upper_bound(prefix) {
        read.set_iterate_upper_bound(end);
    }
    let mut pairs = Vec::new();
    for item in db.iterator_cf_opt(column_of(db, column)?, read, IteratorMode::From(start, Direction::Forward)) {
        if pairs.len() >= limit {
            break;
        }
        let (key, value) = item.map_err(|e| fault(&e))?;
        if !key.starts_with(prefix) {
            break;
        }
        if *key > *after || after < prefix {
            pairs.push((key.into_vec(), value.into_vec()));
        }
    }
    Ok(pairs)
}

impl Store for RocksStore {
    fn get(&self, column: Column, key: &[u8]) -> Result<Option<Vec<u8>>, StoreFault> {
        let _reading = self.reading(column);
        self.recent.get(column, key, || self.db.get_cf(self.column(column)?, key).map_err(|e| fault(&e)))
    }

    fn scan(&self, column: Column, prefix: &[u8], after: &[u8], limit: usize) -> Result<Vec<Pair>, StoreFault> {
        let _reading = self.reading(column);
        let scan = || scan_with(&self.db, column, ReadOptions::default(), prefix, after, limit);
        self.queues.scan(column, prefix, after, limit).unwrap_or_else(scan)
    }

    fn last(&self, column: Column, prefix: &[u8]) -> Result<Option<Pair>, StoreFault> {
        let _reading = self.reading(column);
        // Keys are shorter than this run of 0xff, so that the last key with the prefix lies just below.
        let mut end = prefix.to_vec();
        end.extend_from_slice(&[0xff; 80]);
        let mode = IteratorMode::From(&end, Direction::Reverse);
        match self.db.iterator_cf(self.column(column)?, mode).next() {
            Some(item) => {
                let (key, value) = item.map_err(|e| fault(&e))?;
                Ok(key.starts_with(prefix).then(|| (key.into_vec(), value.into_vec())))
            }
            None => Ok(None),
        }
    }

    fn write(&self, batch: Batch) -> Result<(), StoreFault> {
        let mut write = WriteBatch::default();
        for change in &batch.0 {
            match change {
                Change::Put(column, key, value) => write.put_cf(self.column(*column)?, key, value),
                Change::Remove(column, key) => write.delete_cf(self.column(*column)?, key),
                Change::RemoveRange(column, from, to) => write.delete_range_cf(self.column(*column)?, from, to),
            }
        }
        self.queues.change(&batch.0, || self.recent.change(&batch.0, || self.db.write(write))).map_err(|e| fault(&e))
    }

    fn sync(&self) -> impl Future<Output = Result<(), StoreFault>> + Send + 'static {
        let (waiter, done) = oneshot::channel();
        let sent = self.flusher.send(waiter);
        async move {
            let gone = || StoreFault("the thread that flushes the write-ahead log has ended".to_owned());
            sent.map_err(|_| gone())?;
            done.await.map_err(|_| gone())?
        }
    }

    fn replace_state<R>(&self, replace: impl FnOnce() -> R) -> R {
        let _exclusive = self.replacing.write().unwrap_or_else(PoisonError::into_inner);
        replace()
    }

    fn view(&self) -> AnyTables {
        let _reading = self.reading(Column::State);
        AnyTables::new(RocksView::new(Arc::clone(&self.db)))
    }
}

/// Scans the state column on disk, bypassing the in-memory queues.
#[cfg(test)]
pub(super) fn scan_of(store: &RocksStore, prefix: &[u8], after: &[u8], limit: usize) -> Result<Vec<Pair>, StoreFault> {
    scan_with(&store.db, Column::State, ReadOptions::default(), prefix, after, limit)
}

/// A consistent view: the database held together with a snapshot of it.
struct RocksView {
    // Declared before the database: the snapshot must be released first.
    snapshot: rocksdb::SnapshotWithThreadMode<'static, DB>,
    _db: Arc<DB>,
}

impl RocksView {
    #[expect(unsafe_code, reason = "ties a snapshot to the reference-counted database that it borrows")]
    fn new(db: Arc<DB>) -> Self {
        // SAFETY: the snapshot borrows the database behind the Arc, which does not move and lives at least as long as
        // `_db`; fields drop in the order of declaration, so the snapshot goes before the last reference can.
        let borrowed: &'static DB = unsafe { &*Arc::as_ptr(&db) };
        Self { snapshot: borrowed.snapshot(), _db: db }
    }
}

impl Tables for RocksView {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreFault> {
        self.snapshot.get_cf(column_of(&self._db, Column::State)?, key).map_err(|e| fault(&e))
    }
    fn scan(&self, prefix: &[u8], after: &[u8], limit: usize) -> Result<Vec<Pair>, StoreFault> {
        let mut read = ReadOptions::default();
        read.set_snapshot(&self.snapshot);
        // A full scan would evict the hot blocks from the cache.
        read.fill_cache(false);
        scan_with(&self._db, Column::State, read, prefix, after, limit)
    }
}

/// The store's path under a node's directory.
#[must_use]
pub fn directory(data: &Path) -> PathBuf {
    data.join("store")
}

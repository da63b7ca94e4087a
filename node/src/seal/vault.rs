//! The vault of a node: shares sealed under key slots in a file.
//!
//! Slots are changed in memory at once; one thread brings the changes to the disk, so that those who wait at the same
//! time share its syncs, and nobody else waits for them.

use std::io;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};

use futures::future::BoxFuture;
use rand_core::OsRng;
use tokio::sync::oneshot;
use zeroize::Zeroizing;

use super::{SealError, SlotFile, open_record, seal_record};
use crate::core::lock;
use crate::core::types::Vault;
use crate::sched::{DISK_SLICE, request_time_slice};

/// A request to the thread that writes the slots. Each is answered after a flush.
enum Job {
    Sync(oneshot::Sender<Result<(), String>>),
    /// Scrubs one part of the file with [`SlotFile::scrub`].
    Scrub(u32, Sender<Result<Option<usize>, String>>),
}

const WRITER_GONE: &str = "the thread that writes the key slots has ended";

/// Scrubs the slots of a [`FileVault`].
pub(crate) struct SlotScrubber(Sender<Job>);

impl SlotScrubber {
    /// Reads every slot from the disk, a segment at a time. Returns how many damaged copies it has written again.
    pub(crate) fn scrub(&self) -> Result<usize, String> {
        let mut repaired = 0;
        for part in 0.. {
            let (reply, done) = channel();
            self.0.send(Job::Scrub(part, reply)).map_err(|_| WRITER_GONE)?;
            let Some(damaged) = done.recv().map_err(|_| WRITER_GONE)?? else { break };
            repaired += damaged;
        }
        Ok(repaired)
    }
}

/// Shares sealed under the slots of a file.
pub struct FileVault {
    slots: Arc<Mutex<SlotFile>>,
    flusher: Sender<Job>,
}

impl FileVault {
    /// Creates a vault on an open slot file, and starts the thread that writes it.
    ///
    /// # Errors
    /// When no thread can be started.
    pub fn new(slots: SlotFile) -> io::Result<Self> {
        let slots = Arc::new(Mutex::new(slots));
        let (flusher, waiters) = channel();
        let flushed = Arc::clone(&slots);
        std::thread::Builder::new().name("slot-flush".to_owned()).spawn(move || flush_loop(&flushed, &waiters))?;
        Ok(Self { slots, flusher })
    }

    pub(crate) fn damaged_at_open(&self) -> usize {
        lock(&self.slots).damaged_at_open()
    }

    pub(crate) fn scrubber(&self) -> SlotScrubber {
        SlotScrubber(self.flusher.clone())
    }
}

/// Answers all waiting jobs after one shared flush, and repeats until the vault is dropped.
fn flush_loop(slots: &Mutex<SlotFile>, jobs: &Receiver<Job>) {
    request_time_slice(DISK_SLICE);
    let flush = || flush(slots).map_err(|error| error.to_string());
    while let Ok(first) = jobs.recv() {
        let group = Vec::from_iter(std::iter::once(first).chain(jobs.try_iter()));
        let result = flush();
        // A failed send means that the caller has gone.
        for job in group {
            match job {
                Job::Sync(waiter) => drop(waiter.send(result.clone())),
                Job::Scrub(part, reply) => {
                    let damaged = SlotFile::scrub(slots, part).map_err(|error| error.to_string());
                    drop(reply.send(flush().and(damaged)));
                }
            }
        }
    }
}

/// Writes the pending slot changes, without holding the lock during the I/O.
fn flush(slots: &Mutex<SlotFile>) -> Result<(), SealError> {
    let changes = lock(slots).changes()?;
    let written = changes.write();
    lock(slots).settle(written)
}

impl Vault for FileVault {
    fn seal(&self, record: [u8; 32], secret: &[u8]) -> Result<Vec<u8>, String> {
        let key = lock(&self.slots).add(record, &mut OsRng).map_err(|e| e.to_string())?;
        seal_record(&key, &record, secret, &mut OsRng).map_err(|e| e.to_string())
    }

    fn open(&self, record: [u8; 32], sealed: &[u8]) -> Result<Zeroizing<Vec<u8>>, String> {
        let key = lock(&self.slots).get(record).ok_or("its key slot is gone")?;
        open_record(&key, &record, sealed).map_err(|e| e.to_string())
    }

    fn erase(&self, record: [u8; 32]) -> Result<(), String> {
        lock(&self.slots).remove(record).map_err(|e| e.to_string())
    }

    fn synced(&self) -> BoxFuture<'static, Result<(), String>> {
        let (waiter, done) = oneshot::channel();
        let sent = self.flusher.send(Job::Sync(waiter));
        Box::pin(async move {
            let gone = || WRITER_GONE.to_owned();
            sent.map_err(|_| gone())?;
            done.await.map_err(|_| gone())?
        })
    }

    fn records(&self) -> Vec<[u8; 32]> {
        lock(&self.slots).records().collect()
    }
}

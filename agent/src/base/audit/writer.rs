//! The thread that appends to the audit log, so that a slow disk or pipe holds up no worker.

use std::collections::VecDeque;
use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use symbolon_files::is_stdio;
use symbolon_files::output::PRIVATE;
use symbolon_files::secret::show_path;
use tokio::sync::oneshot;

use super::Unwritable;
use super::entry::{Entry, LINE_START};

/// A write or a reopening that blocks for so long counts as failed. Otherwise callers who hang up could go on making changes without a line.
const STALL: Duration = Duration::from_secs(2);

/// How far the thread is with its lines.
#[derive(Default)]
struct Progress {
    is_behind: AtomicBool,
    writing_since: Mutex<Option<Instant>>,
}

impl Progress {
    fn writing_since(&self) -> MutexGuard<'_, Option<Instant>> {
        self.writing_since.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_stalled(&self) -> bool {
        self.writing_since().is_some_and(|since| since.elapsed() >= STALL)
    }
}

enum Job {
    /// Writes what is outstanding, then the entry if there is one, and reports whether all is written.
    Write(Option<Entry>, oneshot::Sender<bool>),
    Reopen,
}

pub(super) struct Writer {
    jobs: mpsc::Sender<Job>,
    progress: Arc<Progress>,
}

impl Writer {
    pub(super) fn start(path: &Path) -> io::Result<Self> {
        let progress = Arc::default();
        let log = LogFile {
            path: path.to_owned(),
            file: open(path)?,
            outstanding: VecDeque::new(),
            progress: Arc::clone(&progress),
        };
        let (jobs, received) = mpsc::channel();
        thread::Builder::new().name("audit-log".to_owned()).spawn(move || log.work(&received))?;
        Ok(Self { jobs, progress })
    }

    /// Tries the outstanding lines again, and returns whether none is left.
    pub(super) async fn catch_up(&self) -> bool {
        !self.progress.is_stalled()
            && (!self.progress.is_behind.load(Ordering::SeqCst) || self.write(None).await == Ok(true))
    }

    pub(super) async fn append(&self, entry: Entry) -> Result<(), Unwritable> {
        if self.write(Some(entry)).await == Ok(true) { Ok(()) } else { Err(Unwritable::AfterCall) }
    }

    pub(super) fn append_later(&self, entry: Entry) {
        drop(self.write(Some(entry)));
    }

    pub(super) fn reopen(&self) {
        let _ = self.jobs.send(Job::Reopen);
    }

    fn write(&self, entry: Option<Entry>) -> oneshot::Receiver<bool> {
        let (report, is_written) = oneshot::channel();
        let _ = self.jobs.send(Job::Write(entry, report));
        is_written
    }
}

struct LogFile {
    path: PathBuf,
    file: File,
    /// The calls that were under way when writing failed. No other begins until their lines are written.
    outstanding: VecDeque<Entry>,
    progress: Arc<Progress>,
}

impl LogFile {
    fn work(mut self, jobs: &mpsc::Receiver<Job>) {
        for job in jobs {
            *self.progress.writing_since() = Some(Instant::now());
            match job {
                Job::Write(entry, report) => _ = report.send(self.write(entry)),
                Job::Reopen => self.reopen(),
            }
            *self.progress.writing_since() = None;
        }
    }

    fn reopen(&mut self) {
        match open(&self.path) {
            Ok(file) => self.file = file,
            Err(error) => {
                tracing::error!("the audit log stays in its old file: cannot open {}: {error}", show_path(&self.path));
            }
        }
        self.write(None);
    }

    fn write(&mut self, entry: Option<Entry>) -> bool {
        let has_new_entry = entry.is_some();
        self.outstanding.extend(entry);
        let written = self.write_outstanding();
        let was_behind = self.progress.is_behind.swap(written.is_err(), Ordering::SeqCst);
        match (&written, self.outstanding.back_mut().filter(|_| has_new_entry)) {
            (Err(error), Some(entry)) => {
                entry.withheld = true;
                // The agent may end before it can write again.
                tracing::error!("cannot write the audit log, so calls are refused: {error}: {}", entry.to_json());
            }
            (Ok(()), _) if was_behind => tracing::info!("the audit log is complete again, and calls are served"),
            _ => {}
        }
        written.is_ok()
    }

    fn write_outstanding(&mut self) -> io::Result<()> {
        while let Some(entry) = self.outstanding.front() {
            append_whole(&self.file, (entry.to_json() + "\n").as_bytes())?;
            self.outstanding.pop_front();
        }
        Ok(())
    }
}

/// Appends all of a line or, as far as the file allows, none of it: a full disk may take only a part.
fn append_whole(mut file: &File, line: &[u8]) -> io::Result<()> {
    let written = file.write(line)?;
    file.write_all(line.get(written..).unwrap_or_default()).inspect_err(|_| {
        let _ = file.metadata().and_then(|now| file.set_len(now.len().saturating_sub(written as u64)));
    })
}

fn open(path: &Path) -> io::Result<File> {
    if is_stdio(path) {
        return Ok(io::stdout().as_fd().try_clone_to_owned()?.into());
    }
    let mut file = OpenOptions::new().append(true).create(true).mode(PRIVATE).open(path)?;
    let found = file.metadata()?;
    if !found.is_file() || found.len() == 0 {
        return Ok(file);
    }
    let existing = File::open(path)?;
    let mut start = [0; LINE_START.len()];
    let length = existing.read_at(&mut start, 0)?;
    // A slip of the operator must not ruin an identity or a token file.
    if start.get(..length) != LINE_START.get(..length) {
        return Err(io::Error::other("the file is not an audit log"));
    }
    let mut last = [0];
    existing.read_exact_at(&mut last, found.len() - 1)?;
    // A crash may have cut the last line short.
    if last != *b"\n" {
        file.write_all(b"\n")?;
    }
    Ok(file)
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::os::fd::AsRawFd as _;

    use super::super::Peer;
    use super::*;
    use crate::base::metrics::Service;

    async fn wait_until_writable(writer: &Writer, is_writable: bool) {
        let polling = async {
            while writer.catch_up().await != is_writable {
                tokio::time::sleep(STALL / 20).await;
            }
        };
        tokio::time::timeout(10 * STALL, polling).await.unwrap();
    }

    #[tokio::test]
    async fn no_call_begins_while_a_write_blocks() {
        let (mut reader, pipe) = io::pipe().unwrap();
        let writer = Writer::start(Path::new(&format!("/proc/self/fd/{}", pipe.as_raw_fd()))).unwrap();
        let mut entry = Entry::new(Service::Vault, Peer::Unknown {});
        // More than a pipe holds.
        entry.path = Some("p".repeat(1 << 20));
        writer.append_later(entry);
        wait_until_writable(&writer, false).await;
        thread::spawn(move || io::copy(&mut reader, &mut io::sink()));
        wait_until_writable(&writer, true).await;
    }

    #[tokio::test]
    async fn no_call_begins_while_reopening_blocks() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("audit");
        let writer = Writer::start(&path).unwrap();
        std::fs::remove_file(&path).unwrap();
        // Opening a named pipe waits for a reader.
        assert!(std::process::Command::new("mkfifo").arg(&path).status().unwrap().success());
        writer.reopen();
        wait_until_writable(&writer, false).await;
        let _reader = File::open(&path).unwrap();
        wait_until_writable(&writer, true).await;
    }
}

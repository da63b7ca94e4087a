//! The thread that appends to the audit log, so that a slow disk or pipe holds up no worker.

use std::collections::VecDeque;
use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;

use symbolon_files::is_stdio;
use symbolon_files::output::PRIVATE;
use symbolon_files::secret::show_path;
use tokio::sync::oneshot;

use super::Unwritable;
use super::entry::{Entry, LINE_START};

enum Job {
    /// Writes what is outstanding, then the entry if there is one, and reports whether all is written.
    Write(Option<Entry>, oneshot::Sender<bool>),
    Reopen,
}

pub(super) struct Writer {
    jobs: mpsc::Sender<Job>,
    is_behind: Arc<AtomicBool>,
}

impl Writer {
    pub(super) fn start(path: &Path) -> io::Result<Self> {
        let is_behind = Arc::new(AtomicBool::new(false));
        let log = LogFile {
            path: path.to_owned(),
            file: open(path)?,
            outstanding: VecDeque::new(),
            is_behind: Arc::clone(&is_behind),
        };
        let (jobs, received) = mpsc::channel();
        thread::Builder::new().name("audit-log".to_owned()).spawn(move || log.work(&received))?;
        Ok(Self { jobs, is_behind })
    }

    /// Tries the outstanding lines again, and returns whether none is left.
    pub(super) async fn catch_up(&self) -> bool {
        !self.is_behind.load(Ordering::SeqCst) || self.write(None).await == Ok(true)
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
    is_behind: Arc<AtomicBool>,
}

impl LogFile {
    fn work(mut self, jobs: &mpsc::Receiver<Job>) {
        for job in jobs {
            match job {
                Job::Write(entry, report) => _ = report.send(self.write(entry)),
                Job::Reopen => self.reopen(),
            }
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
        let was_behind = self.is_behind.swap(written.is_err(), Ordering::SeqCst);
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
        return Err(io::Error::other("it holds something else"));
    }
    let mut last = [0];
    existing.read_exact_at(&mut last, found.len() - 1)?;
    // A crash may have cut the last line short.
    if last != *b"\n" {
        file.write_all(b"\n")?;
    }
    Ok(file)
}

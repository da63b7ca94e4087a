//! Moving a large stream into an output: ciphers, writing and syncing overlap, and a signal leaves no partial file.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, SyncSender, channel, sync_channel};
use std::thread;

use symbolon_client::Error;
use symbolon_files::output::Writer;
use symbolon_protocol::error::ErrorCode;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;
use zeroize::Zeroizing;

use super::out::{Done, Stop};

const BUFFER_BYTES: usize = 256 << 10;
/// Buffers that may wait to be written.
const QUEUED: usize = 16;
/// The disk starts on each such part while the next is made, so that the final sync is short.
const SYNC_BYTES: usize = 32 << 20;

/// Aligned like the kernel's pages. Some CPUs copy four times slower at the offset that the allocator would choose.
#[repr(C, align(4096))]
struct Buffer {
    bytes: Zeroizing<[u8; BUFFER_BYTES]>,
    length: usize,
}

impl Buffer {
    fn new() -> Box<Self> {
        Box::new(Self { bytes: Zeroizing::new([0; BUFFER_BYTES]), length: 0 })
    }

    fn filled(&self) -> &[u8] {
        self.bytes.get(..self.length).unwrap_or_default()
    }
}

/// Which side of a transfer failed.
pub(crate) enum Failed {
    Input(io::Error),
    Output(io::Error),
}

/// Runs blocking work on a thread that nothing waits for at exit: it may be stuck reading a pipe.
pub(crate) async fn on_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Error> {
    let (done, result) = oneshot::channel();
    let started = thread::Builder::new().spawn(move || drop(done.send(work())));
    started.map_err(|error| Error::new(ErrorCode::Internal, format!("cannot start a thread: {error}")))?;
    result.await.map_err(|_| Error::new(ErrorCode::Internal, "a thread stopped"))
}

/// Drops the work at SIGINT, SIGQUIT, SIGTERM or SIGHUP, which removes its temporary files, and ends with the shell's code for that signal.
pub(crate) async fn interruptible<T>(work: impl Future<Output = Done<T>>) -> Done<T> {
    // Whoever ignores a signal, as `nohup` and a shell's background jobs do, wants the work to go on.
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    let wait = async |number: u8| {
        let is_wanted = ignored.is_none_or(|mask| mask >> (number - 1) & 1 == 0);
        match is_wanted.then(|| signal(SignalKind::from_raw(number.into()))) {
            Some(Ok(mut signals)) => drop(signals.recv().await),
            _ => std::future::pending().await,
        }
        Err(Stop::Told(128 + number))
    };
    tokio::select! {
        biased;
        hangup = wait(1) => hangup,
        interrupt = wait(2) => interrupt,
        quit = wait(3) => quit,
        terminate = wait(15) => terminate,
        done = work => done,
    }
}

/// Removes an output's temporary file when its task is dropped while a thread still has the writer.
pub(crate) struct Cleanup(Option<PathBuf>);

impl Cleanup {
    pub(crate) fn of(writer: &Writer) -> Self {
        Self(writer.temporary_path().map(Path::to_owned))
    }
}

impl Drop for Cleanup {
    fn drop(&mut self) {
        // It is gone already if it was committed or dropped.
        let _ = self.0.as_ref().map(fs::remove_file);
    }
}

/// Has `produce` fill an output, and commits that if both sides succeed and no signal comes first.
pub(crate) async fn fill<T: Send + 'static>(
    writer: Writer,
    produce: impl FnOnce(&mut Spool) -> io::Result<T> + Send + 'static,
) -> Done<Result<T, Failed>> {
    let _cleanup = Cleanup::of(&writer);
    let work = move || {
        let produced = spool(&writer, produce)?;
        writer.commit().map(|()| produced).map_err(Failed::Output)
    };
    interruptible(async { Ok(on_thread(work).await?) }).await
}

/// Runs `produce` here, and the writing on another thread.
pub(crate) fn spool<T>(writer: &Writer, produce: impl FnOnce(&mut Spool) -> io::Result<T>) -> Result<T, Failed> {
    let (full, queue) = sync_channel::<Box<Buffer>>(QUEUED);
    let (written, empty) = channel();
    let file = writer.file();
    let is_durable = writer.temporary_path().is_some();
    thread::scope(|scope| {
        let writing = scope.spawn(move || drain(file, is_durable, queue, |buffer| drop(written.send(buffer))));
        let mut spool = Spool { buffer: Buffer::new(), full, empty };
        let produced = produce(&mut spool).and_then(|produced| spool.flush().map(|()| produced));
        drop(spool);
        // A failed write also fails the producer, so it comes first.
        join(writing).map_err(Failed::Output)?;
        produced.map_err(Failed::Input)
    })
}

fn drain(
    mut file: &File,
    is_durable: bool,
    queue: Receiver<Box<Buffer>>,
    recycle: impl Fn(Box<Buffer>),
) -> io::Result<()> {
    let (due, syncs) = sync_channel(1);
    thread::scope(|scope| {
        let syncing = scope.spawn(move || syncs.iter().try_for_each(|()| file.sync_data()));
        let due = due;
        let mut unsynced = 0;
        for mut buffer in queue {
            file.write_all(buffer.filled())?;
            unsynced += if is_durable { buffer.length } else { 0 };
            if unsynced >= SYNC_BYTES && due.try_send(()).is_ok() {
                unsynced = 0;
            }
            buffer.length = 0;
            recycle(buffer);
        }
        drop(due);
        // Linux reports a failed write-back once, so the final sync would not.
        join(syncing)
    })
}

fn join(thread: thread::ScopedJoinHandle<'_, io::Result<()>>) -> io::Result<()> {
    thread.join().unwrap_or_else(|_| Err(io::Error::other("a thread stopped")))
}

/// Collects bytes for the writing thread.
pub(crate) struct Spool {
    buffer: Box<Buffer>,
    full: SyncSender<Box<Buffer>>,
    empty: Receiver<Box<Buffer>>,
}

impl Write for Spool {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.buffer.length == BUFFER_BYTES {
            self.flush()?;
        }
        let Buffer { bytes: all, length } = &mut *self.buffer;
        let written = all.get_mut(*length..).unwrap_or_default().write(bytes)?;
        *length += written;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        let next = self.empty.try_recv().unwrap_or_else(|_| Buffer::new());
        self.full.send(std::mem::replace(&mut self.buffer, next)).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

/// As `io::copy`, through a large buffer that is wiped.
pub(crate) fn copy(mut input: impl Read, output: &mut impl Write) -> io::Result<u64> {
    let mut buffer = Buffer::new();
    let mut copied = 0;
    loop {
        match input.read(buffer.bytes.as_mut_slice()) {
            Ok(0) => return Ok(copied),
            Ok(read) => {
                output.write_all(buffer.bytes.get(..read).unwrap_or_default())?;
                copied += read as u64;
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

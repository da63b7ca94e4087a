//! What the machine gives this process, for `doctor`: disk space, open files, the slot file, and what [`crate::harden`] got.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use nix::sys::resource::{Resource, getrlimit};
use nix::sys::statvfs::statvfs;
use symbolon_protocol::state::view::{Check, Level, Safeguards};

use crate::core::lock;
use crate::harden::{Protection, Warning};

/// Files that a node has open besides its connections: the store's tables and logs, the slot file, listeners.
const OWN_FILES: u64 = 512;

/// The machine as a node sees it.
#[derive(Debug)]
pub struct Host {
    /// The node's directory.
    pub data: PathBuf,
    /// The slot file.
    pub slots: PathBuf,
    /// Connections that its listeners may take together.
    pub connections: u64,
    /// What the process gave up at its start.
    pub protections: Vec<Protection>,
    /// Its settings for sealing and audit retention.
    pub safeguards: Safeguards,
    /// Whether it serves metrics.
    pub has_metrics: bool,
    /// When the disk was last asked what is free, and its answer.
    pub free: Mutex<Option<(Instant, u64)>>,
}

/// Every usage record asks what is free, and a node writes next to nothing of its reserve in this time.
const FREE_KNOWN: Duration = Duration::from_millis(10);

impl Host {
    /// Looks at everything.
    #[must_use]
    pub fn examine(&self) -> Vec<Check> {
        let mut checks =
            vec![slot_file(&self.slots), judge_files(open_files(), self.connections.saturating_add(OWN_FILES))];
        checks.extend(self.protections.iter().map(protection).chain(self.safeguards.to_checks()));
        checks.push(Check::ok("metrics", if self.has_metrics { "on" } else { "off" }));
        checks
    }

    /// Free space in the data directory, bytes; none where it cannot be looked at.
    #[must_use]
    pub fn disk_free(&self) -> u64 {
        let mut free = lock(&self.free);
        free.take_if(|(at, _)| at.elapsed() >= FREE_KNOWN);
        free.get_or_insert_with(|| (Instant::now(), free_bytes(&self.data).unwrap_or(0))).1
    }
}

fn free_bytes(data: &Path) -> nix::Result<u64> {
    let disk = statvfs(data)?;
    Ok(disk.blocks_available().saturating_mul(disk.fragment_size()))
}

/// Whether an error's text names a lack of descriptors or memory, which says nothing about the disk. RocksDB gives only text.
pub(crate) fn is_shortage(message: &str) -> bool {
    ["Too many open files", "Cannot allocate memory"].iter().any(|cause| message.contains(cause))
}

/// Drops a file's clean pages from the kernel's cache, so that the next read comes from the disk.
#[cfg(target_os = "linux")]
pub(crate) fn evict(file: &File) {
    use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
    // A file system without a cache refuses it.
    let _ = posix_fadvise(file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED);
}

#[cfg(not(target_os = "linux"))]
pub(crate) const fn evict(_: &File) {}

/// Its content is checked by each scrub.
fn slot_file(path: &Path) -> Check {
    match File::open(path).and_then(|file| file.metadata()) {
        Ok(file) if file.is_file() => Check::ok("slot_file", format!("readable, {} KiB", file.len() >> 10)),
        found => {
            let error = found.map_or_else(|error| error.to_string(), |_| "it is no regular file".to_owned());
            let advice = "check the disk, and do not restart the node; `symbolon audit verify --cluster` writes a removed file again";
            Check::new("slot_file", Level::Failure, format!("the slot file cannot be read: {error}"), advice)
        }
    }
}

/// How many files this process has open, and its limit.
pub(crate) fn open_files() -> Option<(u64, u64)> {
    let (allowed, _) = getrlimit(Resource::RLIMIT_NOFILE).ok()?;
    // Not everywhere can a process count its own.
    Some((fs::read_dir("/proc/self/fd").map_or(0, |files| files.count() as u64), allowed))
}

fn judge_files(files: Option<(u64, u64)>, wanted: u64) -> Check {
    let Some((used, allowed)) = files else {
        return Check::new("open_files", Level::Warning, "the limit of open files is not known", "");
    };
    let detail = format!("{used} in use of {allowed}");
    if allowed >= wanted {
        return Check::ok("open_files", detail);
    }
    let detail = format!("{detail}; {wanted} may be needed when all connections are taken");
    let advice = format!(
        "set LimitNOFILE={wanted} (systemd), `ulimits: nofile` (compose) or `ulimit -n {wanted}`, or lower max_connections"
    );
    Check::new("open_files", Level::Warning, detail, advice)
}

fn protection(protection: &Protection) -> Check {
    match &protection.warning {
        None => Check::ok(protection.name, protection.held),
        Some(_) if protection.is_needless() => Check::ok(protection.name, "memory is not locked, and there is no swap"),
        Some(Warning { problem, advice }) => Check::new(protection.name, Level::Warning, problem.as_str(), *advice),
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn a_slot_file_must_be_there_and_readable() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("slots");
        assert_eq!(slot_file(&path).level, Level::Failure);
        fs::write(&path, vec![7; 10_000]).unwrap();
        assert_eq!(slot_file(&path), Check::ok("slot_file", "readable, 9 KiB"));
        // A directory opens and does not read.
        assert_eq!(slot_file(directory.path()).level, Level::Failure);
    }

    #[test]
    fn the_limit_of_open_files_must_cover_all_connections() {
        assert_eq!(judge_files(Some((100, 65_536)), 6_000).level, Level::Ok);
        assert_eq!(judge_files(Some((100, 1_024)), 6_000).level, Level::Warning);
    }

    #[test]
    fn a_warning_is_told_with_its_cure() {
        let told = |warning| protection(&Protection { name: "locking", held: "memory is locked", warning });
        assert_eq!(told(None), Check::ok("locking", "memory is locked"));
        let check = told(Some(Warning {
            problem: "memory is not locked (why): secrets may be swapped".to_owned(),
            advice: "set this; or that",
        }));
        assert_eq!((check.level, check.advice.as_str()), (Level::Warning, "set this; or that"));
        assert_eq!(check.detail, "memory is not locked (why): secrets may be swapped");
    }
}

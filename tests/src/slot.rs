//! Limits how many clusters run on a machine at once, across test processes and checkouts, and gives each its own ports.

use std::fs::File;
use std::net::TcpListener;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use crate::eventually;

/// Clusters at once. Most of a test is waiting, so this exceeds the number of cores.
const SLOTS: u16 = 4;
/// All slots lie below the ports of the scripts, the fixtures and the kernel's ephemeral range.
const FIRST_PORT: u16 = 12_000;
const PORTS_PER_SLOT: u16 = 2_000;
const QUEUE_TIMEOUT: Duration = Duration::from_secs(3600);

/// The right to run one cluster, released on drop.
#[derive(Debug)]
pub struct Slot {
    next_port: AtomicU16,
    end_port: u16,
    _lock: File,
}

impl Slot {
    /// Waits for a free slot.
    #[must_use]
    pub fn take() -> Self {
        let _queue = lock("queue");
        eventually("a free cluster slot", QUEUE_TIMEOUT, || {
            (0..SLOTS).find_map(|number| {
                let file = lock_file(&format!("slot{number}"));
                let first = FIRST_PORT + number * PORTS_PER_SLOT;
                file.try_lock().ok()?;
                Some(Self { next_port: first.into(), end_port: first + PORTS_PER_SLOT, _lock: file })
            })
        })
    }

    /// Reserves consecutive unused ports and returns the first.
    ///
    /// # Panics
    /// When the slot has none left.
    pub fn ports(&self, count: u16) -> u16 {
        loop {
            let first = self.next_port.fetch_add(count, Ordering::Relaxed);
            assert!(first + count <= self.end_port, "no {count} free ports below {}", self.end_port);
            if (first..first + count).all(|port| TcpListener::bind(("127.0.0.1", port)).is_ok()) {
                return first;
            }
        }
    }
}

/// Waits for a machine-wide lock, such as one for a test with fixed ports.
///
/// # Panics
/// When the temporary directory cannot be used.
#[must_use]
pub fn lock(name: &str) -> File {
    let file = lock_file(name);
    file.lock().expect("a lock on a local file");
    file
}

fn lock_file(name: &str) -> File {
    let path = std::env::temp_dir().join(format!("symbolon-tests-{name}.lock"));
    // Opened for reading first: it may belong to another user.
    File::open(&path).or_else(|_| File::create(&path)).expect("a lock file in the temporary directory")
}

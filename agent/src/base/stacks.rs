//! Wipes what calls have left on the threads' stacks, while the agent is idle. The allocator wipes the heap.

use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;
use std::{io, thread};

use tokio::runtime::Handle;

use super::metrics::METRICS;

/// More than the deepest call uses. It stays resident for each worker.
const WIPED_BYTES: usize = if matches!(env!("OPT_LEVEL").as_bytes(), b"0") { 4 << 20 } else { 512 << 10 };
/// The agent is idle when no call has ended for this long.
const IDLE: Duration = Duration::from_secs(5);
/// The longest that a worker waits for the others.
const TIMEOUT: Duration = Duration::from_millis(20);

/// Wipes this thread's stack below the caller.
pub(crate) fn wipe() {
    zeroize::zeroize_stack::<WIPED_BYTES>();
}

/// Starts a thread that has every worker wipe its stack. It repeats that, because cancelled calls and background tasks also
/// handle secrets, and a worker may miss a round.
pub(crate) fn wipe_while_idle(runtime: Handle) -> io::Result<()> {
    let watch = move || {
        loop {
            let calls = METRICS.finished_calls();
            thread::sleep(IDLE);
            if calls == METRICS.finished_calls() {
                wipe_workers(&runtime);
            }
        }
    };
    thread::Builder::new().name("stack-wiper".to_owned()).spawn(watch).map(drop)
}

/// A task cannot choose its thread, so each blocks its own until all have one.
fn wipe_workers(runtime: &Handle) {
    let workers = runtime.metrics().num_workers();
    let rendezvous = Arc::new(Rendezvous { missing: Mutex::new(workers), complete: Condvar::new() });
    for rendezvous in std::iter::repeat_n(rendezvous, workers) {
        runtime.spawn(async move {
            rendezvous.arrive();
            wipe();
        });
    }
}

/// A barrier with a timeout.
struct Rendezvous {
    missing: Mutex<usize>,
    complete: Condvar,
}

impl Rendezvous {
    fn arrive(&self) {
        let mut missing = self.missing.lock().unwrap_or_else(PoisonError::into_inner);
        *missing = missing.saturating_sub(1);
        if *missing == 0 {
            self.complete.notify_all();
        }
        drop(self.complete.wait_timeout_while(missing, TIMEOUT, |missing| *missing > 0));
    }
}

//! The threads on which multiparty sessions and RSA compute.

use std::sync::LazyLock;

use tokio::runtime::{Builder, Runtime};

use crate::core::types::Priority;

const NAME: &str = "signing-session";
/// The stack holds expanded ML-DSA keys.
const STACK_BYTES: usize = 8 << 20;

type Work = Box<dyn FnOnce() + Send>;
type Pool = LazyLock<std::io::Result<Runtime>>;

static FOREGROUND: Pool = LazyLock::new(|| pool(Priority::Normal, cores()));
/// For the set-ups of ECDSA, whose steps take a second each.
static SET_UPS: Pool = LazyLock::new(|| pool(Priority::Low, cores()));
/// For the search for an RSA key, of which a cluster runs one at a time.
static BACKGROUND: Pool = LazyLock::new(|| pool(Priority::Background, 1));
static RSA: Pool = LazyLock::new(|| pool(Priority::Low, cores()));

pub(super) fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// A runtime of which only the blocking pool is used. It starts threads on demand, and ends idle ones.
fn pool(priority: Priority, threads: usize) -> std::io::Result<Runtime> {
    Builder::new_current_thread()
        .max_blocking_threads(threads)
        .thread_name(NAME)
        .thread_stack_size(STACK_BYTES)
        .on_thread_start(move || lower(priority))
        .build()
}

/// On Linux this affects the calling thread only.
fn lower(priority: Priority) {
    let _ = rustix::process::nice(match priority {
        Priority::Normal => 0,
        Priority::Low => 3,
        Priority::Background => 10,
        Priority::Idle => 19,
    });
}

pub(super) fn queue(priority: Priority, work: Work) {
    let pool = match priority {
        Priority::Normal => &FOREGROUND,
        Priority::Low => &SET_UPS,
        Priority::Background | Priority::Idle => &BACKGROUND,
    };
    queue_for(pool, work);
}

pub(super) fn queue_rsa(work: Work) {
    queue_for(&RSA, work);
}

fn queue_for(pool: &Pool, work: Work) {
    match &**pool {
        Ok(pool) => drop(pool.spawn_blocking(work)),
        Err(error) => tracing::error!(%error, "failed to start a pool of worker threads"),
    }
}

/// For work that blocks while it waits.
pub(super) fn spawn(priority: Priority, work: Work) {
    spawn_named(NAME, priority, work);
}

pub(super) fn spawn_named(name: &str, priority: Priority, work: Work) {
    let spawned = std::thread::Builder::new().name(name.to_owned()).stack_size(STACK_BYTES).spawn(move || {
        lower(priority);
        work();
    });
    if let Err(error) = spawned {
        tracing::error!(%error, "failed to start a worker thread");
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;

    /// Linux gives a thread 1.25 times less for each step of niceness.
    #[test]
    fn what_a_caller_waits_for_gets_half_the_share_of_a_normal_thread() {
        fn report(to: mpsc::Sender<i32>) -> Work {
            Box::new(move || to.send(rustix::process::nice(0).unwrap()).unwrap())
        }
        let normal = rustix::process::nice(0).unwrap();
        let (sender, niceness) = mpsc::channel();
        queue(Priority::Low, report(sender.clone()));
        queue_rsa(report(sender));
        let shares = Vec::from_iter(niceness.iter().map(|niceness| 1.25_f64.powi(normal - niceness)));
        assert!(shares.len() == 2 && shares.iter().all(|share| *share >= 0.5), "{shares:?}");
    }

    #[test]
    fn rsa_does_not_wait_while_set_ups_hold_every_background_thread() {
        let set_up = |_| {
            let (end, ended) = mpsc::channel::<()>();
            queue(Priority::Low, Box::new(move || ended.recv().unwrap_or_default()));
            end
        };
        let _under_way = Vec::from_iter((0..2 * cores()).map(set_up));
        let (done, result) = mpsc::channel();
        queue_rsa(Box::new(move || done.send(()).unwrap()));
        assert_eq!(result.recv_timeout(Duration::from_mins(2)), Ok(()));
    }
}

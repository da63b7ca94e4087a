//! What scrubbing has found on a node's disk, and waiting for a scrub.

use std::time::Duration;

use super::context::NodeContext;
use super::types::{Environment as _, Platform};

/// The longest that a request waits for a scrub.
const WAIT_MS: u64 = 2_000;
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A finished scrub.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Scrub {
    /// Scrubs are numbered from 1 after each start.
    pub number: u64,
    /// When it finished, in milliseconds since 1970.
    pub finished_ms: u64,
    /// How long it took.
    pub took: Duration,
}

impl Scrub {
    /// The pause after it that keeps routine scrubs below 1% of the time.
    #[must_use]
    pub const fn rest(&self) -> Duration {
        self.took.saturating_mul(100)
    }
}

/// Damage that has been repaired.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Repair {
    /// The number of that scrub, or 0 for the start of the node.
    pub scrub: u64,
    /// When, in milliseconds since 1970.
    pub time_ms: u64,
    /// What was damaged.
    pub what: String,
}

/// The results of scrubbing since the node started.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DiskHealth {
    /// The last scrub, if one has finished.
    pub last: Option<Scrub>,
    /// The number of the latest scrub that a caller has asked for.
    pub requested: u64,
    /// What the last scrub found and could not repair.
    pub damage: Option<String>,
    /// Why the last scrub could not finish. The other results are then those of the one before.
    pub unfinished: Option<String>,
    /// The files beside the store that a start needs, and that it found changed or missing.
    pub changed_files: Vec<String>,
    /// How many scrubs have repaired something.
    pub repairs: u64,
    /// The last of those.
    pub last_repair: Option<Repair>,
}

impl<P: Platform> NodeContext<P> {
    /// The results of the scrub with this number or of a later one, if it finishes soon.
    pub(crate) async fn await_scrub(&self, number: u64) -> Option<DiskHealth> {
        let until_ms = self.boot_ms().saturating_add(WAIT_MS);
        while self.boot_ms() < until_ms {
            let health = self.env.disk_health();
            if health.last.map_or(0, |last| last.number) >= number {
                return Some(health);
            }
            P::sleep(POLL_INTERVAL).await;
        }
        None
    }
}

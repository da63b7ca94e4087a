//! The node's time of day: the wall clock, except that it does not follow a large forward jump (`docs/operating/timing.md`).
//!
//! A jump shows as a change in the difference between the wall clock and the boot clock. Until the wall clock returns or
//! the jump is accepted, time continues by the boot clock. Backward steps are followed: they cannot move state time.

use std::sync::Mutex;

use symbolon_protocol::limits::CLOCK_STEP_MS;

use super::lock;
use super::types::Environment;

/// A forward jump of the wall clock that the node has not followed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Jump {
    /// What the wall clock shows.
    pub(crate) wall_ms: u64,
    /// The time that the node uses instead.
    pub(crate) now_ms: u64,
    /// For how long the wall clock has been ahead.
    pub(crate) lasted_ms: u64,
}

impl Jump {
    pub(crate) fn ahead_ms(&self) -> u64 {
        self.wall_ms.saturating_sub(self.now_ms)
    }
}

#[derive(Debug)]
struct Tracker {
    /// The last wall clock reading that was followed, and the boot time of that reading.
    followed: (u64, u64),
    /// The boot time at which the current jump was first seen.
    jumped_at: Option<u64>,
    /// State time. A time far behind it is known to be wrong, so any jump from there is followed.
    state_ms: u64,
}

impl Tracker {
    fn follow(&mut self, wall_ms: u64, boot_ms: u64) {
        self.followed = (wall_ms, boot_ms);
        self.jumped_at = None;
    }

    fn read(&mut self, boot_ms: u64, wall_ms: u64) -> Option<Jump> {
        let now_ms = self.followed.0.saturating_add(boot_ms.saturating_sub(self.followed.1));
        let limit_ms = now_ms.saturating_add(CLOCK_STEP_MS);
        if wall_ms <= limit_ms || self.state_ms > limit_ms {
            self.follow(wall_ms, boot_ms);
            return None;
        }
        Some(Jump { wall_ms, now_ms, lasted_ms: boot_ms.saturating_sub(*self.jumped_at.get_or_insert(boot_ms)) })
    }
}

pub(crate) struct Clock<E> {
    env: E,
    tracker: Mutex<Tracker>,
}

impl<E: Environment> Clock<E> {
    /// Trusts the wall clock at start-up: a wrong clock then looks like any downtime.
    pub(crate) fn new(env: E) -> Self {
        let followed = (env.now_ms(), env.boot_ms());
        Self { env, tracker: Mutex::new(Tracker { followed, jumped_at: None, state_ms: 0 }) }
    }

    /// Milliseconds since the Unix epoch.
    pub(crate) fn now_ms(&self) -> u64 {
        self.read().unwrap_or_else(|jump| jump.now_ms)
    }

    pub(crate) fn boot_ms(&self) -> u64 {
        self.env.boot_ms()
    }

    pub(crate) fn jump(&self) -> Option<Jump> {
        self.read().err()
    }

    /// Follows a jump to the time that it showed when it was read.
    pub(crate) fn accept(&self, jump: Jump) {
        lock(&self.tracker).follow(jump.wall_ms, self.boot_ms());
    }

    pub(crate) fn note_state_time(&self, state_ms: u64) {
        lock(&self.tracker).state_ms = state_ms;
    }

    fn read(&self) -> Result<u64, Jump> {
        let mut tracker = lock(&self.tracker);
        // In this order, a suspend between the two readings looks like a jump only until the next call.
        let boot_ms = self.env.boot_ms();
        let wall_ms = self.env.now_ms();
        tracker.read(boot_ms, wall_ms).map_or(Ok(wall_ms), Err)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: u64 = 1_800_000_000_000;
    const YEAR: u64 = 365 * 86_400_000;

    fn tracker() -> Tracker {
        Tracker { followed: (START, 0), jumped_at: None, state_ms: START }
    }

    #[test]
    fn steps_and_suspends_are_followed() {
        assert_eq!(tracker().read(5, START + 5 + CLOCK_STEP_MS), None);
        let mut corrected = tracker();
        assert_eq!([corrected.read(5, START - YEAR), corrected.read(6, START + 6)], [None; 2]);
        assert_eq!(tracker().read(YEAR, START + YEAR), None, "the boot clock runs during a suspend");
    }

    #[test]
    fn time_continues_by_the_boot_clock_until_the_wall_clock_returns() {
        let mut tracker = tracker();
        assert!(tracker.read(1_000, START + 1_001 + CLOCK_STEP_MS).is_some());
        let jump = Jump { wall_ms: START + YEAR, now_ms: START + 26_000, lasted_ms: 25_000 };
        assert_eq!(tracker.read(26_000, START + YEAR), Some(jump));
        assert_eq!(tracker.read(27_000, START + 27_000), None);
        assert_eq!(tracker.read(28_000, START + YEAR).map(|jump| jump.lasted_ms), Some(0));
    }
}

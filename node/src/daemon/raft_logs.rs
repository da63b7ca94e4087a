//! Thins out the lines that Raft repeats many times a second: a warning at every failed call while a peer is down, and a notice at
//! every tick without a leader. The node's alarms log the start and the end of an outage.

use std::collections::HashMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use tracing::callsite::Identifier;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

use crate::core::lock;

/// A line is logged again after this long. The pause doubles for as long as the line keeps coming.
const FIRST_PAUSE: Duration = Duration::from_secs(60);
const LONGEST_PAUSE: Duration = Duration::from_secs(3_600);
/// How often a notice is repeated before the pauses begin, so that a few elections in a row are logged in full.
const NOTICE_BURST: u32 = 20;

struct Repeats {
    logged: Instant,
    seen: Instant,
    pause: Duration,
    /// How many repeats have come since the last quiet minute.
    count: u32,
}

impl Repeats {
    const fn first(now: Instant) -> Self {
        Self { logged: now, seen: now, pause: FIRST_PAUSE, count: 0 }
    }

    /// Whether a repeat is logged. The first `burst` of them all are.
    fn admits(&mut self, now: Instant, burst: u32) -> bool {
        self.count = self.count.saturating_add(1);
        if now.duration_since(std::mem::replace(&mut self.seen, now)) >= FIRST_PAUSE {
            *self = Self::first(now);
        } else if now.duration_since(self.logged) >= self.pause {
            self.pause = (self.pause * 2).min(LONGEST_PAUSE);
            self.logged = now;
        } else {
            return self.count <= burst;
        }
        true
    }
}

/// Counts the repeats of each line of Raft's code apart.
#[derive(Default)]
pub(super) struct RepeatedLines(Mutex<HashMap<Identifier, Repeats>>);

impl<S: Subscriber> Layer<S> for RepeatedLines {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let metadata = event.metadata();
        if *metadata.level() > Level::INFO || !metadata.target().starts_with("openraft") {
            return true;
        }
        let burst = if *metadata.level() == Level::INFO { NOTICE_BURST } else { 0 };
        let now = Instant::now();
        let mut all = lock(&self.0);
        match all.get_mut(&metadata.callsite()) {
            Some(repeats) => repeats.admits(now, burst),
            None => all.insert(metadata.callsite(), Repeats::first(now)).is_none(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_of_a_day_logs_a_few_lines_and_the_next_one_logs_at_once() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut repeats = Repeats::first(start);
        let logged = Vec::from_iter((1..86_400).filter(|second| repeats.admits(at(*second), 0)));
        assert_eq!((logged.get(..3), logged.len()), (Some(&[60, 180, 420][..]), 28));
        assert!(repeats.admits(at(86_460), 0) && !repeats.admits(at(86_461), 0));
    }

    #[test]
    fn each_run_of_a_notice_begins_with_a_burst() {
        let start = Instant::now();
        let mut repeats = Repeats::first(start);
        let seconds = (1..100).chain(200..250);
        let logged = seconds.filter(|second| repeats.admits(start + Duration::from_secs(*second), 2));
        assert_eq!(Vec::from_iter(logged), [1, 2, 60, 200, 201, 202]);
    }
}

//! Thins out the warnings that Raft repeats at every failed call, many times a second for as long as a peer is down. The node's
//! alarms log the start and the end of an outage.

use std::collections::HashMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use tracing::callsite::Identifier;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

use crate::core::lock;

/// A warning is logged again after this long. The pause doubles for as long as the warning keeps coming.
const FIRST_PAUSE: Duration = Duration::from_secs(60);
const LONGEST_PAUSE: Duration = Duration::from_secs(3_600);

struct Repeats {
    logged: Instant,
    seen: Instant,
    pause: Duration,
}

impl Repeats {
    const fn first(now: Instant) -> Self {
        Self { logged: now, seen: now, pause: FIRST_PAUSE }
    }

    fn admits(&mut self, now: Instant) -> bool {
        if now.duration_since(std::mem::replace(&mut self.seen, now)) >= FIRST_PAUSE {
            *self = Self::first(now);
        } else if now.duration_since(self.logged) >= self.pause {
            *self = Self { pause: (self.pause * 2).min(LONGEST_PAUSE), ..Self::first(now) };
        } else {
            return false;
        }
        true
    }
}

/// Counts the repeats of each line of Raft's code apart.
#[derive(Default)]
pub(super) struct RepeatedWarnings(Mutex<HashMap<Identifier, Repeats>>);

impl<S: Subscriber> Layer<S> for RepeatedWarnings {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let metadata = event.metadata();
        if *metadata.level() > Level::WARN || !metadata.target().starts_with("openraft") {
            return true;
        }
        let now = Instant::now();
        let mut all = lock(&self.0);
        match all.get_mut(&metadata.callsite()) {
            Some(repeats) => repeats.admits(now),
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
        let logged = Vec::from_iter((1..86_400).filter(|second| repeats.admits(at(*second))));
        assert_eq!((logged.get(..3), logged.len()), (Some(&[60, 180, 420][..]), 28));
        assert!(repeats.admits(at(86_460)) && !repeats.admits(at(86_461)));
    }
}

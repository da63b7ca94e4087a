//! When to repeat a delivery, and when to give up.

use std::time::{Duration, SystemTime};

const FIRST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(300);
/// The longest `Retry-After` that is honoured: a mistaken value must not silence alarms for days.
const LONGEST_RETRY_AFTER: Duration = Duration::from_secs(3_600);
/// Attempts for an event that the receiver rejects. It must not block the events behind it for days.
const REJECTIONS: u32 = 10;
/// How long an event is tried, milliseconds. Counted from the first attempt, since the leader chose the event's time.
const RETRY_MS: u64 = 3 * 24 * 3_600_000;

/// How an attempt ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Answer {
    Delivered,
    /// The receiver objects to this event.
    Rejected,
    /// The receiver is down or misconfigured, so the next event would fail too.
    Unavailable,
    /// The receiver wants no more requests.
    Gone,
}

impl Answer {
    pub(super) const fn of(status: u16) -> Self {
        match status {
            200..=299 => Self::Delivered,
            400 | 409 | 413 | 422 => Self::Rejected,
            410 => Self::Gone,
            _ => Self::Unavailable,
        }
    }
}

/// Parses a `Retry-After` header: seconds, or an HTTP date.
pub(super) fn retry_after(header: &str, now: SystemTime) -> Option<Duration> {
    let seconds = header.parse().ok().map(Duration::from_secs);
    seconds.or_else(|| httpdate::parse_http_date(header).ok()?.duration_since(now).ok())
}

/// The attempts for one event.
pub(super) struct Attempts {
    started_ms: u64,
    rejections: u32,
    pause: Duration,
}

impl Attempts {
    pub(super) const fn new(now_ms: u64) -> Self {
        Self { started_ms: now_ms, rejections: 0, pause: FIRST_PAUSE }
    }

    pub(super) const fn are_exhausted(&self, now_ms: u64) -> bool {
        self.rejections >= REJECTIONS || now_ms.saturating_sub(self.started_ms) >= RETRY_MS
    }

    /// Counts a failure, and returns the pause before the next attempt.
    pub(super) fn failed(&mut self, answer: Answer, retry_after: Option<Duration>) -> Duration {
        self.rejections += u32::from(answer == Answer::Rejected);
        let pause = self.pause;
        self.pause = (pause * 2).min(LONGEST_PAUSE);
        pause.max(retry_after.unwrap_or_default().min(LONGEST_RETRY_AFTER))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How long an event is tried if every attempt gets this status.
    fn tried_for(status: u16) -> Duration {
        let mut attempts = Attempts::new(0);
        let mut elapsed = Duration::ZERO;
        while !attempts.are_exhausted(elapsed.as_secs() * 1000) {
            elapsed += attempts.failed(Answer::of(status), None);
        }
        elapsed
    }

    #[test]
    fn only_a_rejected_event_is_dropped_within_days() {
        for status in [301, 401, 403, 404, 405, 408, 429, 500, 503] {
            assert!(tried_for(status) >= Duration::from_millis(RETRY_MS), "{status}");
        }
        for status in [400, 409, 413, 422] {
            assert_eq!(tried_for(status).as_secs(), 811, "{status}");
        }
    }

    #[test]
    fn retry_after_lengthens_the_pause_up_to_an_hour() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(60);
        for (header, seconds) in [
            ("120", 120),
            ("0", 1),
            ("999999", 3_600),
            ("Thu, 01 Jan 1970 00:01:30 GMT", 30),
            ("Thu, 01 Jan 1970 00:00:30 GMT", 1),
            ("-5", 1),
            ("soon", 1),
        ] {
            let pause = Attempts::new(0).failed(Answer::Unavailable, retry_after(header, now));
            assert_eq!(pause.as_secs(), seconds, "{header}");
        }
    }
}

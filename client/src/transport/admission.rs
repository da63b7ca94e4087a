//! Load shedding for calls that use shares.
//!
//! A burst waits in a queue, as do callers that start together and each wait for their answer. Calls that keep arriving
//! faster than they finish would only make that queue longer for everyone, so then the excess is refused at once.
//! Retries count as arrivals.

use std::sync::Mutex;
use std::time::Duration;

use symbolon_protocol::error::ErrorCode;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep, timeout};

use crate::base::error::Error;
use crate::base::lock;

/// A call waits for at most its deadline divided by this.
const WAIT_DIVISOR: u32 = 10;
/// A call is shed without waiting once the backlog has been growing for the call's deadline divided by this.
const GROWTH_DIVISOR: u32 = 64;
/// The backlog is sampled at this interval.
const WINDOW: Duration = Duration::from_millis(52);
/// Delay before a shed call returns, so that a caller that retries in a loop cannot starve the calls in flight.
const REFUSAL_PAUSE: Duration = Duration::from_millis(1);
/// A backlog that grows by at most this many calls in a window does not count as growing.
const NOISE: usize = 16;

/// Limits the calls in flight.
pub(crate) struct Admission {
    permits: Semaphore,
    backlog: Mutex<Backlog>,
}

/// The calls that found no free permit.
struct Backlog {
    waiting: usize,
    window_start: Instant,
    waiting_at_start: usize,
    shed_in_window: usize,
    /// How long the backlog has been growing in every consecutive window.
    growing: Duration,
}

impl Backlog {
    /// Whether new calls are shed, because the backlog has been growing for at least `growth_limit`.
    fn sheds(&mut self, now: Instant, growth_limit: Duration) -> bool {
        let elapsed = now.saturating_duration_since(self.window_start);
        if elapsed >= WINDOW {
            let has_grown = self.waiting + self.shed_in_window > self.waiting_at_start + NOISE;
            // A window that lasted much longer than usual included idle time, so the growth was not continuous.
            self.growing = if has_grown && elapsed < 2 * WINDOW { self.growing + elapsed } else { Duration::ZERO };
            self.window_start = now;
            self.waiting_at_start = self.waiting;
            self.shed_in_window = 0;
        }
        self.growing >= growth_limit.max(3 * WINDOW)
    }

    /// Queues a call and returns `true`, or counts it as shed and returns `false`.
    fn join(&mut self, now: Instant, growth_limit: Duration) -> bool {
        let joins = !self.sheds(now, growth_limit);
        *if joins { &mut self.waiting } else { &mut self.shed_in_window } += 1;
        joins
    }
}

/// A call's place in the backlog, which is given up on drop.
struct Waiting<'a>(&'a Mutex<Backlog>);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        lock(self.0).waiting -= 1;
    }
}

impl Admission {
    pub(crate) fn new(permits: usize) -> Self {
        let window_start = Instant::now();
        let growing = Duration::ZERO;
        let backlog = Backlog { waiting: 0, window_start, waiting_at_start: 0, shed_in_window: 0, growing };
        Self { permits: Semaphore::new(permits), backlog: Mutex::new(backlog) }
    }

    /// Admits a call with this deadline, or sheds it before any work is done.
    pub(crate) async fn admit(&self, deadline: Duration) -> Result<SemaphorePermit<'_>, Error> {
        if let Ok(permit) = self.permits.try_acquire() {
            return Ok(permit);
        }
        if lock(&self.backlog).join(Instant::now(), deadline / GROWTH_DIVISOR) {
            let _waiting = Waiting(&self.backlog);
            if let Ok(Ok(permit)) = timeout(deadline / WAIT_DIVISOR, self.permits.acquire()).await {
                return Ok(permit);
            }
        }
        sleep(REFUSAL_PAUSE).await;
        Err(Error::new(ErrorCode::Overloaded, "this client sends requests faster than the cluster can serve them"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENCE: Duration = Duration::from_millis(156);

    /// Runs a queue that serves three calls a millisecond, and returns the milliseconds in which calls were shed.
    fn shed_at(growth_limit: Duration, arrivals: impl Fn(u32) -> usize) -> Vec<u32> {
        let admission = Admission::new(0);
        let mut backlog = lock(&admission.backlog);
        let start = backlog.window_start;
        let sheds = |ms: &u32| {
            let mut free = 3_usize.saturating_sub(backlog.waiting);
            backlog.waiting = backlog.waiting.saturating_sub(3);
            let now = start + Duration::from_millis((*ms).into());
            let mut is_admitted =
                || free.checked_sub(1).map(|left| free = left).is_some() || backlog.join(now, growth_limit);
            (0..arrivals(*ms)).filter(|_| !is_admitted()).count() > 0
        };
        (0..2_000).filter(sheds).collect()
    }

    #[test]
    fn bursts_and_a_fixed_number_of_callers_only_wait() {
        assert_eq!(shed_at(PATIENCE, |ms| if ms % 500 == 50 { 1_200 } else { 0 }), [0; 0]);
        assert_eq!(shed_at(PATIENCE, |ms| if ms < 60 { 40 } else { 3 }), [0; 0]);
    }

    #[test]
    fn sustained_excess_is_shed_for_as_long_as_it_lasts() {
        let load = |ms| match ms {
            0..1_000 => 6,
            1_500 => 500,
            _ => 2,
        };
        assert_eq!(shed_at(PATIENCE, load), Vec::from_iter(156..1_000));
        assert_eq!(shed_at(Duration::from_secs(2), load), [0; 0], "a long deadline is more patient");
    }
}

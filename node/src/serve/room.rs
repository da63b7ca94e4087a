//! Limits the requests that a node handles at once, in total and for each client.

use std::collections::BTreeMap;
use std::sync::Mutex;

use tokio::sync::{Semaphore, SemaphorePermit};

use crate::core::lock;

/// A client by its public key.
type ClientKey = [u8; 32];
/// A request of a client, by its id.
type RequestKey = (ClientKey, [u8; 16]);

/// The most copies of one request that a node handles at once. A client retries when an answer is late, but anyone who
/// saw the request can replay it too, and would otherwise use up the client's permits.
const SAME_AT_ONCE: usize = 2;

/// The permits for requests in flight.
pub(super) struct RequestLimiter {
    free: Semaphore,
    /// The total number of permits.
    permits: usize,
    held: Mutex<Held>,
}

/// The permits that each client holds, and the requests that they are held for.
#[derive(Default)]
struct Held {
    permits: BTreeMap<ClientKey, usize>,
    /// The number of copies of each request that are in flight.
    requests: BTreeMap<RequestKey, usize>,
}

/// The permits charged to a client for one request. Dropping this returns them.
pub(super) struct ClientPermits<'a> {
    limiter: &'a RequestLimiter,
    request: RequestKey,
    permits: usize,
    _more: Option<SemaphorePermit<'a>>,
}

impl RequestLimiter {
    pub(super) fn new(permits: usize) -> Self {
        Self { free: Semaphore::new(permits), permits, held: Mutex::default() }
    }

    /// The number of free permits.
    pub(super) fn free(&self) -> usize {
        self.free.available_permits()
    }

    /// Takes a permit for a request that is not verified yet; `None` when all are taken.
    pub(super) fn enter(&self) -> Option<SemaphorePermit<'_>> {
        self.free.try_acquire().ok()
    }

    /// Charges a request's permit, and `more` further ones, to its client. A client that already holds some may not
    /// hold more than remain free: half of all permits when it is alone, and about a third beside one other client.
    pub(super) fn share(&self, request: RequestKey, more: usize) -> Option<ClientPermits<'_>> {
        let more = more.min(self.permits.saturating_sub(1));
        let taken = (more > 0).then(|| self.free.try_acquire_many(u32::try_from(more).unwrap_or(u32::MAX)));
        let taken = taken.transpose().ok()?;
        let mut held = lock(&self.held);
        let permits = 1 + more;
        let has = held.permits.get(&request.0).copied().unwrap_or(0);
        let times = held.requests.get(&request).copied().unwrap_or(0);
        if times >= SAME_AT_ONCE || (has > 0 && has + permits > self.free()) {
            return None;
        }
        held.permits.insert(request.0, has + permits);
        held.requests.insert(request, times + 1);
        Some(ClientPermits { limiter: self, request, permits, _more: taken })
    }
}

impl Drop for ClientPermits<'_> {
    fn drop(&mut self) {
        let Held { permits, requests } = &mut *lock(&self.limiter.held);
        give_back(permits, &self.request.0, self.permits);
        give_back(requests, &self.request, 1);
    }
}

/// Subtracts from a count, and removes it when it reaches zero.
fn give_back<K: Ord>(counts: &mut BTreeMap<K, usize>, of: &K, count: usize) {
    let left = counts.get_mut(of).map_or(0, |has| {
        *has = has.saturating_sub(count);
        *has
    });
    if left == 0 {
        counts.remove(of);
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    const ONE: ClientKey = [1; 32];
    const OTHER: ClientKey = [2; 32];

    /// Requests of a client until it is turned away.
    fn fill(limiter: &RequestLimiter, client: ClientKey, more: usize) -> Vec<(SemaphorePermit<'_>, ClientPermits<'_>)> {
        (0..=u8::MAX).map_while(|id| Some((limiter.enter()?, limiter.share((client, [id; 16]), more)?))).collect()
    }

    #[test]
    fn whoever_repeats_a_request_takes_little_by_it() {
        let limiter = RequestLimiter::new(12);
        let again = || limiter.share((ONE, [1; 16]), 0);
        let both = [again().unwrap(), again().unwrap()];
        assert!(again().is_none());
        assert!(limiter.share((ONE, [2; 16]), 0).is_some() && limiter.share((OTHER, [1; 16]), 0).is_some());
        drop(both);
        assert!(again().is_some());
    }

    #[test]
    fn a_client_leaves_as_much_as_it_has() {
        let limiter = RequestLimiter::new(12);
        let all = fill(&limiter, ONE, 0);
        assert_eq!(all.len(), 6);
        let beside = fill(&limiter, OTHER, 0);
        assert_eq!(beside.len(), 3);
        drop(all);
        assert_eq!(fill(&limiter, OTHER, 0).len(), 3, "six of twelve with those that it has");
        drop(beside);
        assert_eq!((limiter.free(), lock(&limiter.held).permits.len()), (12, 0), "everything was given back");
    }

    #[test]
    fn large_requests_count_for_more_and_one_always_passes() {
        let limiter = RequestLimiter::new(12);
        assert_eq!(fill(&limiter, ONE, 2).len(), 2);
        assert_eq!(fill(&limiter, ONE, 100).len(), 1);
        let small = RequestLimiter::new(1);
        assert_eq!(fill(&small, ONE, 8).len(), 1);
        let held = small.enter().unwrap();
        assert!(small.enter().is_none());
        drop(held);
        assert_eq!(small.free(), 1);
    }
}

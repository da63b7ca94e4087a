//! How many requests a node works on at once, and how many of them are one client's: what is free is left to others.

use std::collections::BTreeMap;
use std::sync::Mutex;

use tokio::sync::{Semaphore, SemaphorePermit};

use crate::core::lock;

/// A client by its public key.
type ClientKey = [u8; 32];
/// A request of a client, by its id.
type RequestKey = (ClientKey, [u8; 16]);

/// So often at once a node works on one request. A client tries again when an answer is late; but whoever saw the request can send it
/// too, as often as it likes, and takes places from the client by it.
const SAME_AT_ONCE: usize = 2;

/// Places for requests.
pub(super) struct Room {
    free: Semaphore,
    /// When nothing is worked on.
    places: usize,
    held: Mutex<Held>,
}

/// What clients have.
#[derive(Default)]
struct Held {
    places: BTreeMap<ClientKey, usize>,
    /// How often each request is worked on.
    requests: BTreeMap<RequestKey, usize>,
}

/// The places of a client's request, given back when it is dropped.
pub(super) struct Share<'a> {
    room: &'a Room,
    request: RequestKey,
    places: usize,
    _more: Option<SemaphorePermit<'a>>,
}

impl Room {
    pub(super) fn new(places: usize) -> Self {
        Self { free: Semaphore::new(places), places, held: Mutex::default() }
    }

    /// Places that are free.
    pub(super) fn free(&self) -> usize {
        self.free.available_permits()
    }

    /// A place for a request of which nothing is known yet; none when all are taken.
    pub(super) fn enter(&self) -> Option<SemaphorePermit<'_>> {
        self.free.try_acquire().ok()
    }

    /// Counts the place of a request as a client's, with so many more. A client that has some gets no more than what is left free then:
    /// alone half of all, beside another one a third.
    pub(super) fn share(&self, request: RequestKey, more: usize) -> Option<Share<'_>> {
        let more = more.min(self.places.saturating_sub(1));
        let taken = (more > 0).then(|| self.free.try_acquire_many(u32::try_from(more).unwrap_or(u32::MAX)));
        let taken = taken.transpose().ok()?;
        let mut held = lock(&self.held);
        let places = 1 + more;
        let has = held.places.get(&request.0).copied().unwrap_or(0);
        let times = held.requests.get(&request).copied().unwrap_or(0);
        if times >= SAME_AT_ONCE || (has > 0 && has + places > self.free()) {
            return None;
        }
        held.places.insert(request.0, has + places);
        held.requests.insert(request, times + 1);
        Some(Share { room: self, request, places, _more: taken })
    }
}

impl Drop for Share<'_> {
    fn drop(&mut self) {
        let Held { places, requests } = &mut *lock(&self.room.held);
        give_back(places, &self.request.0, self.places);
        give_back(requests, &self.request, 1);
    }
}

/// Takes so many off a count, and the count away when nothing is left.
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
    fn fill(room: &Room, client: ClientKey, more: usize) -> Vec<(SemaphorePermit<'_>, Share<'_>)> {
        (0..=u8::MAX).map_while(|id| Some((room.enter()?, room.share((client, [id; 16]), more)?))).collect()
    }

    #[test]
    fn whoever_repeats_a_request_takes_little_by_it() {
        let room = Room::new(12);
        let again = || room.share((ONE, [1; 16]), 0);
        let both = [again().unwrap(), again().unwrap()];
        assert!(again().is_none());
        assert!(room.share((ONE, [2; 16]), 0).is_some() && room.share((OTHER, [1; 16]), 0).is_some());
        drop(both);
        assert!(again().is_some());
    }

    #[test]
    fn a_client_leaves_as_much_as_it_has() {
        let room = Room::new(12);
        let all = fill(&room, ONE, 0);
        assert_eq!(all.len(), 6);
        let beside = fill(&room, OTHER, 0);
        assert_eq!(beside.len(), 3);
        drop(all);
        assert_eq!(fill(&room, OTHER, 0).len(), 3, "six of twelve with those that it has");
        drop(beside);
        assert_eq!((room.free(), lock(&room.held).places.len()), (12, 0), "everything was given back");
    }

    #[test]
    fn large_requests_count_for_more_and_one_always_passes() {
        let room = Room::new(12);
        assert_eq!(fill(&room, ONE, 2).len(), 2);
        assert_eq!(fill(&room, ONE, 100).len(), 1);
        let small = Room::new(1);
        assert_eq!(fill(&small, ONE, 8).len(), 1);
        let held = small.enter().unwrap();
        assert!(small.enter().is_none());
        drop(held);
        assert_eq!(small.free(), 1);
    }
}

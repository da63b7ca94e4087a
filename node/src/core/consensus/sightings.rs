//! Tracks the boots that peers present, to detect a crash loop or a second process with a peer's identity.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Mutex;

use symbolon_protocol::id::NodeId;

use crate::core::lock;

/// A peer is in a crash loop if it has started [`STARTS`] times within this long.
pub(crate) const RESTART_WINDOW_MS: u64 = 15 * 60_000;
const STARTS: u64 = 5;
/// Refused greetings that go on for this long come from a running copy. A delayed one from an earlier run comes once.
const COPY_AFTER_MS: u64 = 3_000;
/// How long a copy is reported after its last greeting.
const COPY_FOR_MS: u64 = 60_000;
/// The number of boots that are remembered for each peer.
const KEPT: usize = 64;

struct Boot {
    counter: u64,
    first_seen_ms: u64,
}

struct Refusals {
    first_ms: u64,
    last_ms: u64,
}

#[derive(Default)]
struct Seen {
    /// The peer's accepted boots, oldest first.
    boots: VecDeque<Boot>,
    refusals: Option<Refusals>,
}

/// The accepted and refused boots of each peer. Times are boot time in milliseconds.
#[derive(Default)]
pub(crate) struct Sightings(Mutex<BTreeMap<NodeId, Seen>>);

impl Sightings {
    pub(crate) fn accepted(&self, peer: NodeId, counter: u64, now_ms: u64) {
        let mut all = lock(&self.0);
        let boots = &mut all.entry(peer).or_default().boots;
        if boots.back().is_none_or(|last| last.counter < counter) {
            boots.push_back(Boot { counter, first_seen_ms: now_ms });
            boots.drain(..boots.len().saturating_sub(KEPT));
        }
    }

    /// Notes that a peer presented a boot other than the accepted one.
    pub(crate) fn refused(&self, peer: NodeId, now_ms: u64) {
        let mut all = lock(&self.0);
        let refusals = &mut all.entry(peer).or_default().refusals;
        let ongoing = refusals.take().filter(|seen| now_ms.saturating_sub(seen.last_ms) < COPY_FOR_MS);
        *refusals = Some(Refusals { first_ms: ongoing.map_or(now_ms, |seen| seen.first_ms), last_ms: now_ms });
    }

    /// How often a peer has started recently, if that is a crash loop. The first boot that this node saw is not
    /// counted, since its start time is unknown.
    pub(crate) fn crash_loop(&self, peer: NodeId, now_ms: u64) -> Option<u64> {
        let all = lock(&self.0);
        let later = all.get(&peer)?.boots.iter().skip(1);
        let starts = later.filter(|boot| now_ms.saturating_sub(boot.first_seen_ms) < RESTART_WINDOW_MS).count() as u64;
        (starts >= STARTS).then_some(starts)
    }

    pub(crate) fn is_duplicated(&self, peer: NodeId, now_ms: u64) -> bool {
        lock(&self.0).get(&peer).and_then(|seen| seen.refusals.as_ref()).is_some_and(
            |Refusals { first_ms, last_ms }| {
                last_ms.saturating_sub(*first_ms) >= COPY_AFTER_MS && now_ms.saturating_sub(*last_ms) < COPY_FOR_MS
            },
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::testing::node;

    #[test]
    fn five_starts_are_a_crash_loop_until_they_age() {
        let seen = Sightings::default();
        for counter in 10..15 {
            (0..2).for_each(|_| seen.accepted(node(2), counter, counter));
        }
        assert_eq!(seen.crash_loop(node(2), 20), None, "the first boot may be old");
        seen.accepted(node(2), 15, 15);
        assert_eq!([20, RESTART_WINDOW_MS + 11].map(|now_ms| seen.crash_loop(node(2), now_ms)), [Some(5), None]);
    }

    #[test]
    fn only_refusals_that_go_on_are_a_copy() {
        let seen = Sightings::default();
        [0, 10, COPY_FOR_MS + 10].into_iter().for_each(|now_ms| seen.refused(node(2), now_ms));
        assert!(!seen.is_duplicated(node(2), COPY_FOR_MS + 10));
        let last_ms = COPY_FOR_MS + 10 + COPY_AFTER_MS;
        seen.refused(node(2), last_ms);
        assert_eq!([last_ms, last_ms + COPY_FOR_MS].map(|now_ms| seen.is_duplicated(node(2), now_ms)), [true, false]);
    }
}

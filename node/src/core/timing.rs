//! Timeouts that depend on the network's round-trip time (`docs/operating/timing.md`).

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Mutex;
use std::time::Duration;

use symbolon_protocol::id::NodeId;

use super::lock;

/// Round-trip samples kept for each peer.
const SAMPLES: usize = 5;

/// Timeouts and intervals of the core.
#[derive(Debug, Clone, Copy)]
pub struct Timing {
    /// Interval of Raft's heartbeats.
    pub heartbeat: Duration,
    /// Shortest election timeout; the longest is twice as long.
    pub election: Duration,
    /// Timeout of a call on the work lane.
    pub call: Duration,
    /// Interval of the maintenance loop when nothing wakes it.
    pub reconcile: Duration,
}

impl Timing {
    /// The default of `max_round_trip_ms`.
    pub const DEFAULT_ROUND_TRIP_MS: u64 = 400;
    /// Its valid values. Beyond them, a resharing would not fit the deadline that the state machine sets.
    pub const ROUND_TRIP_MS: RangeInclusive<u64> = 200..=600;

    /// The timing for a network whose round trips take at most this long.
    #[must_use]
    pub fn for_round_trip(max: Duration) -> Self {
        Self {
            heartbeat: max * 3 / 8,
            election: max * 3 / 2,
            call: Duration::from_secs(2),
            reconcile: Duration::from_millis(500),
        }
    }

    /// The longest round trip that this timing is meant for.
    pub(crate) fn max_round_trip(&self) -> Duration {
        self.election * 2 / 3
    }

    /// How long the leader waits for the reply to a heartbeat. Raft requires less than an election timeout.
    pub(crate) fn heartbeat_timeout(&self) -> Duration {
        self.election * 11 / 12
    }
}

impl Default for Timing {
    fn default() -> Self {
        Self::for_round_trip(Duration::from_millis(Self::DEFAULT_ROUND_TRIP_MS))
    }
}

/// Measured round-trip times to the peers.
///
/// Timeouts in the core are sized for a LAN and extended by a few of these, so failures are still detected quickly
/// where the network is fast.
#[derive(Debug)]
pub(crate) struct RoundTrips {
    /// The most that a slow or malicious peer can add to a timeout, per round trip.
    limit: Duration,
    samples: Mutex<BTreeMap<NodeId, VecDeque<Duration>>>,
    /// The result of [`Self::longest`], which every call to a peer needs.
    longest: Mutex<Duration>,
}

impl RoundTrips {
    pub(crate) fn new(timing: &Timing) -> Self {
        Self { limit: timing.heartbeat_timeout(), samples: Mutex::default(), longest: Mutex::default() }
    }

    pub(crate) fn record(&self, peer: NodeId, took: Duration) {
        self.update(|samples| {
            let recent = samples.entry(peer).or_default();
            recent.push_front(took);
            recent.truncate(SAMPLES);
        });
    }

    /// Forgets the nodes that are no longer peers.
    pub(crate) fn retain(&self, is_peer: impl Fn(&NodeId) -> bool) {
        self.update(|samples| samples.retain(|node, _| is_peer(node)));
    }

    /// The median of the recent round trips to a peer.
    pub(crate) fn of(&self, peer: NodeId) -> Option<Duration> {
        lock(&self.samples).get(&peer).and_then(median)
    }

    /// The round trip to the farthest peer, up to the limit.
    pub(crate) fn longest(&self) -> Duration {
        *lock(&self.longest)
    }

    /// Extends a timeout by the time of `trips` round trips.
    pub(crate) fn extend(&self, timeout: Duration, trips: u32) -> Duration {
        timeout.saturating_add(self.longest() * trips)
    }

    fn update(&self, change: impl FnOnce(&mut BTreeMap<NodeId, VecDeque<Duration>>)) {
        let mut samples = lock(&self.samples);
        change(&mut samples);
        *lock(&self.longest) = samples.values().filter_map(median).max().unwrap_or_default().min(self.limit);
    }
}

fn median(samples: &VecDeque<Duration>) -> Option<Duration> {
    let mut sorted: Vec<Duration> = samples.iter().copied().collect();
    sorted.sort_unstable();
    sorted.get(sorted.len().saturating_sub(1) / 2).copied()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::testing::node;

    #[test]
    fn an_outlier_is_ignored_and_a_slow_peer_adds_a_bounded_time() {
        let timing = Timing::default();
        let ms = Duration::from_millis;
        let trips = RoundTrips::new(&timing);
        assert_eq!(trips.extend(ms(500), 4), ms(500));
        [10, 1_400, 12].into_iter().for_each(|took| trips.record(node(2), ms(took)));
        assert_eq!(trips.extend(ms(500), 4), ms(548));
        trips.record(node(3), ms(60_000));
        assert_eq!((trips.of(node(3)), trips.longest()), (Some(ms(60_000)), timing.heartbeat_timeout()));
        trips.retain(|peer| *peer == node(2));
        assert_eq!(trips.longest(), ms(12));
    }
}

//! Replacing stalled leaders and disruptive candidates.
//!
//! A leader commits a tick every minute. One that commits nothing, or backdates its entries, holds back state time
//! until no node releases shares. A node that sees state time lag for too long therefore neither follows nor elects
//! that leader until another has had a chance. Votes for one candidate are throttled too, or it could block all others.

use std::collections::BTreeMap;

use symbolon_protocol::contribute::Clocks;
use symbolon_protocol::limits::{HEARSAY_MS, IDLE_LEADER_MS, LEFT_LEADER_MS, TICK_MS, VOTES_IN_VAIN};

use crate::core::types::RaftVote;

/// Silence for this long restarts a leader's timeout: another node led meanwhile, or this machine was suspended.
const SILENCE_MS: u64 = 5_000;

/// Tracks the progress of leaders and candidates. Times are boot time in milliseconds.
#[derive(Debug, Default)]
pub(super) struct StallDetector {
    following: Option<Following>,
    /// The stalled leader, and until when it is excluded from leading.
    excluded: Option<(u64, u64)>,
    /// The last observed state time, Unix milliseconds.
    state_ms: u64,
    /// For each candidate, the votes granted since state time last advanced, and the time of the last one.
    votes: BTreeMap<u64, (u32, u64)>,
}

#[derive(Debug)]
struct Following {
    leader: RaftVote,
    /// The start of the timeout, which moves forward with state time.
    since: u64,
    last_call: u64,
    /// Whether the leader has named a successor, which then inherits its timeout.
    is_leaving: bool,
}

impl StallDetector {
    /// Credits the leader with the advance of state time. It is never charged more than state time lags.
    pub(super) fn observe(&mut self, now: u64, Clocks { now_ms, state_ms }: Clocks) {
        let advance = state_ms.saturating_sub(std::mem::replace(&mut self.state_ms, state_ms));
        if advance > 0 {
            self.votes.clear();
        }
        if let Some(following) = &mut self.following {
            let current = now.saturating_sub(now_ms.saturating_sub(state_ms));
            following.since = following.since.saturating_add(advance).clamp(current, now);
        }
    }

    /// Whether to keep following a leader that just called. No ticks are due before the cluster has started.
    pub(super) fn follows(&mut self, leader: &RaftVote, now: u64, has_started: impl FnOnce() -> bool) -> bool {
        let same = |last: &Following| {
            (last.leader == *leader || last.is_leaving) && now.saturating_sub(last.last_call) < SILENCE_MS
        };
        let last = self.following.take().filter(same);
        let is_leaving = last.as_ref().is_some_and(|last| last.is_leaving && last.leader == *leader);
        let since = last.map_or(now, |last| last.since);
        let stalled = now.saturating_sub(since) >= IDLE_LEADER_MS;
        if stalled && has_started() {
            let node = leader.leader_id.voted_for;
            tracing::warn!(node, "no longer following stalled leader");
            self.excluded = Some((node, now.saturating_add(LEFT_LEADER_MS)));
            return false;
        }
        self.following =
            Some(Following { leader: *leader, since: if stalled { now } else { since }, last_call: now, is_leaving });
        true
    }

    /// Whether a leader may name a successor. Otherwise two peers could keep leadership between them, and never be seen
    /// to stall. An honest successor must have time for the tick that is due.
    pub(super) fn accepts_transfer(&mut self, leader: &RaftVote, now: u64) -> bool {
        let is_in_time = |following: &&mut Following| {
            following.leader == *leader && now.saturating_sub(following.since) < TICK_MS + SILENCE_MS
        };
        self.following.as_mut().filter(is_in_time).map(|following| following.is_leaving = true).is_some()
    }

    pub(super) fn is_excluded(&self, node: u64, now: u64) -> bool {
        self.excluded.is_some_and(|(excluded, until)| excluded == node && now < until)
    }

    pub(super) fn voted(&mut self, node: u64, now: u64) {
        let (count, at) = self.votes.entry(node).or_default();
        *count = count.saturating_add(1);
        *at = now;
    }

    /// Whether a candidate has used up its votes for now.
    pub(super) fn is_throttled(&self, node: u64, now: u64) -> bool {
        self.votes.get(&node).is_some_and(|(count, at)| *count >= VOTES_IN_VAIN && now.saturating_sub(*at) < HEARSAY_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leader(term: u64, node: u64) -> RaftVote {
        RaftVote::new_committed(term, node)
    }

    /// When a leader that calls every second is excluded, if entries are applied at the given times.
    fn excluded_at(detector: &mut StallDetector, leader: RaftVote, from: u64, applied: &[u64]) -> u64 {
        let mut now = from;
        while detector.follows(&leader, now, || true) {
            now += 1_000;
            if applied.contains(&now) {
                detector.observe(now, Clocks { now_ms: now, state_ms: now });
            }
        }
        now
    }

    #[test]
    fn a_stalled_leader_is_excluded_temporarily() {
        let mut detector = StallDetector::default();
        let excluded = excluded_at(&mut detector, leader(1, 2), 500, &[]);
        assert_eq!(excluded, 500 + IDLE_LEADER_MS);
        let until = excluded + LEFT_LEADER_MS;
        assert!(
            detector.is_excluded(2, until - 1) && !detector.is_excluded(2, until) && !detector.is_excluded(3, excluded)
        );
        let again = excluded_at(&mut detector, leader(1, 2), until, &[]);
        assert_eq!(again, until + IDLE_LEADER_MS, "it gets the full timeout again");
    }

    #[test]
    fn a_successor_inherits_the_timeout_and_a_late_transfer_is_refused() {
        let mut detector = StallDetector::default();
        (0..=TICK_MS).step_by(1_000).for_each(|now| assert!(detector.follows(&leader(1, 2), now, || true)));
        assert!(!detector.accepts_transfer(&leader(1, 3), TICK_MS), "it does not lead");
        assert!(!detector.accepts_transfer(&leader(1, 2), TICK_MS + SILENCE_MS));
        assert!(detector.accepts_transfer(&leader(1, 2), TICK_MS));
        assert!(detector.follows(&leader(1, 2), TICK_MS, || true));
        assert_eq!(excluded_at(&mut detector, leader(2, 3), TICK_MS, &[]), IDLE_LEADER_MS);
    }

    #[test]
    fn applied_entries_restart_the_timeout() {
        let mut detector = StallDetector::default();
        assert_eq!(excluded_at(&mut detector, leader(1, 2), 0, &[60_000, 120_000]), 120_000 + IDLE_LEADER_MS);
    }

    /// State time also lags on a node that is catching up or has a wrong clock, but there it advances at least in real
    /// time.
    #[test]
    fn backdated_entries_count_only_as_far_as_they_advance_state_time() {
        let excluded_after = |step_ms: u64, behind_ms: u64| {
            let mut detector = StallDetector::default();
            (0..1_000).find(|second| {
                let now = second * 1_000;
                detector.observe(now, Clocks { now_ms: now + behind_ms, state_ms: second * step_ms });
                !detector.follows(&leader(1, 2), now, || true)
            })
        };
        assert_eq!([0, 1, 500].map(|step_ms| excluded_after(step_ms, 0)), [Some(75), Some(76), Some(150)]);
        assert_eq!([1_000, 60_000].map(|step_ms| excluded_after(step_ms, 86_400_000)), [None, None]);
    }

    #[test]
    fn a_candidate_without_progress_is_throttled() {
        let mut detector = StallDetector::default();
        for _ in 0..VOTES_IN_VAIN {
            assert!(!detector.is_throttled(2, 0));
            detector.voted(2, 0);
        }
        assert!(detector.is_throttled(2, HEARSAY_MS - 1));
        assert!(!detector.is_throttled(2, HEARSAY_MS) && !detector.is_throttled(3, 0));
        detector.observe(0, Clocks { now_ms: 1, state_ms: 1 });
        assert!(!detector.is_throttled(2, 0), "an entry was committed");
    }

    #[test]
    fn silence_or_a_new_term_restarts_the_timeout() {
        let mut detector = StallDetector::default();
        let long = IDLE_LEADER_MS;
        assert!(detector.follows(&leader(1, 2), 0, || true));
        assert!(detector.follows(&leader(1, 2), long, || true), "this machine slept");
        assert!(detector.follows(&leader(1, 2), long + SILENCE_MS - 1, || true));
        assert!(detector.follows(&leader(2, 2), long + SILENCE_MS, || true), "another term");
        assert_eq!(excluded_at(&mut detector, leader(2, 2), long + SILENCE_MS, &[]), 2 * long + SILENCE_MS);
    }

    #[test]
    fn no_leader_stalls_before_the_cluster_starts() {
        let mut detector = StallDetector::default();
        for second in 0..200 {
            assert!(detector.follows(&leader(1, 2), second * 1_000, || false));
        }
    }
}

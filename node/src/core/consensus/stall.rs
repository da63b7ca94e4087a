//! Leaving a leader, or a candidate, of which nothing comes.
//!
//! A leader orders a tick every minute. One that orders nothing, or dates back what it orders, holds state time back until nobody gives
//! shares any more. So who sees state time fall behind for too long follows it no longer, and does not elect it either, until another had
//! the chance. A candidate that asks for votes again and again would keep all others from being elected: it gets few.

use std::collections::BTreeMap;

use symbolon_protocol::contribute::Clocks;
use symbolon_protocol::limits::{HEARSAY_MS, IDLE_LEADER_MS, LEFT_LEADER_MS, VOTES_IN_VAIN};

use crate::core::types::RaftVote;

/// A leader that was silent for so long is waited for anew, milliseconds: another was elected meanwhile, or this machine slept.
const SILENCE_MS: u64 = 5_000;

/// How long this node waits for its leader. Times are boot time, milliseconds.
#[derive(Debug, Default)]
pub(crate) struct StallDetector {
    waits: Option<Wait>,
    /// Who was left, and until when.
    left: Option<(u64, u64)>,
    /// State time at the last look, milliseconds since 1970.
    state_ms: u64,
    /// How many votes each candidate got since state time went on, and when the last one.
    votes: BTreeMap<u64, (u32, u64)>,
}

#[derive(Debug)]
struct Wait {
    leader: RaftVote,
    /// When it began, and later by as much as state time went on since.
    since: u64,
    /// When the leader called last.
    called: u64,
}

impl StallDetector {
    /// Gives the leader as much more time as state time went on. It is never blamed for more than state time is behind.
    pub(super) fn look(&mut self, now: u64, Clocks { now_ms, state_ms }: Clocks) {
        let went_on = state_ms.saturating_sub(std::mem::replace(&mut self.state_ms, state_ms));
        if went_on > 0 {
            self.votes.clear();
        }
        if let Some(wait) = &mut self.waits {
            let current = now.saturating_sub(now_ms.saturating_sub(state_ms));
            wait.since = wait.since.saturating_add(went_on).clamp(current, now);
        }
    }

    /// Whether this node, which a leader just called, goes on to follow it. `has_begun`: whether ticks are ordered at all.
    pub(super) fn follows(&mut self, leader: &RaftVote, now: u64, has_begun: impl FnOnce() -> bool) -> bool {
        let same = |wait: &Wait| wait.leader == *leader && now.saturating_sub(wait.called) < SILENCE_MS;
        let since = self.waits.take().filter(same).map_or(now, |wait| wait.since);
        let too_long = now.saturating_sub(since) >= IDLE_LEADER_MS;
        if too_long && has_begun() {
            let node = leader.leader_id.voted_for;
            tracing::warn!(node, "no longer following stalled leader");
            self.left = Some((node, now.saturating_add(LEFT_LEADER_MS)));
            return false;
        }
        self.waits = Some(Wait { leader: *leader, since: if too_long { now } else { since }, called: now });
        true
    }

    /// Whether a node was left lately.
    pub(super) fn has_left(&self, node: u64, now: u64) -> bool {
        self.left.is_some_and(|(left, until)| left == node && now < until)
    }

    /// This node voted for a candidate.
    pub(crate) fn voted(&mut self, node: u64, now: u64) {
        let (count, at) = self.votes.entry(node).or_default();
        (*count, *at) = (count.saturating_add(1), now);
    }

    /// Whether a candidate has had enough votes for now.
    pub(super) fn is_in_vain(&self, node: u64, now: u64) -> bool {
        self.votes.get(&node).is_some_and(|(count, at)| *count >= VOTES_IN_VAIN && now.saturating_sub(*at) < HEARSAY_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn leader(term: u64, node: u64) -> RaftVote {
        RaftVote::new_committed(term, node)
    }

    /// When a leader that calls every second is left, by whoever applies something at these times.
    pub(super) fn left_at(patience: &mut StallDetector, leader: RaftVote, from: u64, applied: &[u64]) -> u64 {
        let mut now = from;
        while patience.follows(&leader, now, || true) {
            now += 1_000;
            if applied.contains(&now) {
                patience.look(now, Clocks { now_ms: now, state_ms: now });
            }
        }
        now
    }

    #[test]
    pub(super) fn a_leader_of_which_nothing_comes_is_left_for_a_while() {
        let mut patience = StallDetector::default();
        let left = left_at(&mut patience, leader(1, 2), 500, &[]);
        assert_eq!(left, 500 + IDLE_LEADER_MS);
        let until = left + LEFT_LEADER_MS;
        assert!(patience.has_left(2, until - 1) && !patience.has_left(2, until) && !patience.has_left(3, left));
        assert_eq!(
            left_at(&mut patience, leader(1, 2), until, &[]),
            until + IDLE_LEADER_MS,
            "it has all its time again"
        );
    }

    #[test]
    pub(super) fn whatever_is_applied_counts() {
        let mut patience = StallDetector::default();
        assert_eq!(left_at(&mut patience, leader(1, 2), 0, &[60_000, 120_000]), 120_000 + IDLE_LEADER_MS);
    }

    /// Far behind the clock is also who catches up, and who has a wrong clock: there state time goes on at least as fast.
    #[test]
    pub(super) fn what_is_dated_back_counts_for_as_much_as_it_moves_time() {
        let left_after = |step_ms: u64, behind_ms: u64| {
            let mut patience = StallDetector::default();
            (0..1_000).find(|second| {
                let now = second * 1_000;
                patience.look(now, Clocks { now_ms: now + behind_ms, state_ms: second * step_ms });
                !patience.follows(&leader(1, 2), now, || true)
            })
        };
        assert_eq!([0, 1, 500].map(|step_ms| left_after(step_ms, 0)), [Some(75), Some(76), Some(150)]);
        assert_eq!([1_000, 60_000].map(|step_ms| left_after(step_ms, 86_400_000)), [None, None]);
    }

    #[test]
    pub(super) fn a_candidate_of_which_nothing_comes_gets_few_votes() {
        let mut patience = StallDetector::default();
        for _ in 0..VOTES_IN_VAIN {
            assert!(!patience.is_in_vain(2, 0));
            patience.voted(2, 0);
        }
        assert!(
            patience.is_in_vain(2, HEARSAY_MS - 1) && !patience.is_in_vain(2, HEARSAY_MS) && !patience.is_in_vain(3, 0)
        );
        patience.look(0, Clocks { now_ms: 1, state_ms: 1 });
        assert!(!patience.is_in_vain(2, 0), "something was ordered");
    }

    #[test]
    pub(super) fn who_was_silent_or_is_new_is_waited_for_anew() {
        let mut patience = StallDetector::default();
        let long = IDLE_LEADER_MS;
        assert!(patience.follows(&leader(1, 2), 0, || true));
        assert!(patience.follows(&leader(1, 2), long, || true), "this machine slept");
        assert!(patience.follows(&leader(1, 2), long + SILENCE_MS - 1, || true));
        assert!(patience.follows(&leader(2, 2), long + SILENCE_MS, || true), "another term");
        assert_eq!(left_at(&mut patience, leader(2, 2), long + SILENCE_MS, &[]), 2 * long + SILENCE_MS);
    }

    #[test]
    pub(super) fn before_the_start_nothing_is_due() {
        let mut patience = StallDetector::default();
        for second in 0..200 {
            assert!(patience.follows(&leader(1, 2), second * 1_000, || false));
        }
    }
}

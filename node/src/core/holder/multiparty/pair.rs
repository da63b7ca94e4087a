//! When the set-up between this node and one peer is built, renewed and given up. It does no I/O; times are boot times.
//!
//! Whoever stole a node's set-up and later compromises the peer learns the node's current shares from their sessions.
//! So a set-up is *stale* once a new share is activated, and a peer cannot keep it alive by declining to renew it.

/// A stale set-up is renewed at this age, which bounds the work when many keys are refreshed.
const MIN_AGE_MS: u64 = 5 * 60_000;
/// How long a stale set-up serves at most.
const STALE_MS: u64 = 10 * 60_000;
/// How long a replaced set-up serves the sessions that were planned with it.
const OVERLAP_MS: u64 = 10_000;
const RETRY_MS: u64 = 500;
const RETRY_MAX_MS: u64 = 30_000;
/// The number of a peer's invitations that are accepted in a burst; after that, one per `RETRY_MAX_MS`. Each costs a
/// second of computing.
const INVITATIONS: u64 = 8;

struct Held<S> {
    setup: S,
    made_ms: u64,
    stale_ms: Option<u64>,
}

struct Attempt {
    /// When the attempt's result became stale, if a share was activated while it ran.
    stale_ms: Option<u64>,
}

pub(super) struct Pair<S> {
    current: Option<Held<S>>,
    /// The replaced set-up, with the time at which it stops serving.
    previous: Option<(S, u64)>,
    attempt: Option<Attempt>,
    /// Attempts that have failed in a row. The peer may hold the result of one, so they go on until one succeeds.
    pub(super) failures: u32,
    retry_ms: u64,
    /// When the peer's budget of invitations will be full again.
    invited_ms: u64,
}

impl<S> Default for Pair<S> {
    fn default() -> Self {
        Self { current: None, previous: None, attempt: None, failures: 0, retry_ms: 0, invited_ms: 0 }
    }
}

impl<S> Pair<S> {
    pub(super) fn current(&self) -> Option<&S> {
        self.current.as_ref().map(|held| &held.setup)
    }

    /// The set-ups that a session may use.
    pub(super) fn setups(&self) -> impl Iterator<Item = &S> {
        self.current().into_iter().chain(self.previous.as_ref().map(|(setup, _)| setup))
    }

    /// Marks the current set-up and any running attempt as stale, because a share was activated.
    pub(super) fn outdate(&mut self, now_ms: u64) {
        let of_current = self.current.as_mut().map(|held| &mut held.stale_ms);
        for stale_ms in of_current.into_iter().chain(self.attempt.as_mut().map(|attempt| &mut attempt.stale_ms)) {
            stale_ms.get_or_insert(now_ms);
        }
    }

    /// Drops the set-ups that have expired.
    pub(super) fn expire(&mut self, now_ms: u64) {
        self.previous.take_if(|(_, until_ms)| *until_ms <= now_ms);
        self.current.take_if(|held| held.stale_ms.is_some_and(|stale_ms| stale_ms + STALE_MS <= now_ms));
    }

    /// Drops all set-ups.
    pub(super) fn clear(&mut self) {
        self.current = None;
        self.previous = None;
    }

    /// Whether this node should begin an attempt.
    pub(super) fn is_due(&self, now_ms: u64) -> bool {
        let is_outdated = |held: &Held<S>| held.stale_ms.is_some() && held.made_ms + MIN_AGE_MS <= now_ms;
        self.attempt.is_none()
            && self.retry_ms <= now_ms
            && (self.failures > 0 || self.current.as_ref().is_none_or(is_outdated))
    }

    /// Counts an invitation that would begin an attempt, unless it is one too many.
    pub(super) fn may_accept(&mut self, now_ms: u64) -> bool {
        let invited_ms = self.invited_ms.max(now_ms) + if self.attempt.is_none() { RETRY_MAX_MS } else { 0 };
        let is_allowed = invited_ms <= now_ms + INVITATIONS * RETRY_MAX_MS;
        if is_allowed {
            self.invited_ms = invited_ms;
        }
        is_allowed
    }

    /// Begins an attempt, unless one is running.
    pub(super) fn begin(&mut self) -> bool {
        let is_idle = self.attempt.is_none();
        self.attempt.get_or_insert(Attempt { stale_ms: None });
        is_idle
    }

    /// Ends the attempt, with its result if it succeeded.
    pub(super) fn end(&mut self, setup: Option<S>, now_ms: u64) {
        let stale_ms = self.attempt.take().and_then(|attempt| attempt.stale_ms);
        let Some(setup) = setup else {
            self.retry_ms = now_ms + (RETRY_MS << self.failures.min(8)).min(RETRY_MAX_MS);
            self.failures = self.failures.saturating_add(1);
            return;
        };
        let replaced = self.current.replace(Held { setup, made_ms: now_ms, stale_ms });
        self.previous = replaced.map(|held| (held.setup, now_ms + OVERLAP_MS));
        self.failures = 0;
        self.retry_ms = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn made(at_ms: u64) -> Pair<&'static str> {
        let mut pair = Pair::default();
        assert!(pair.is_due(0) && pair.begin() && !pair.begin() && !pair.is_due(0));
        pair.end(Some("first"), at_ms);
        pair
    }

    fn setups(pair: &mut Pair<&'static str>, now_ms: u64) -> Vec<&'static str> {
        pair.expire(now_ms);
        pair.setups().copied().collect()
    }

    #[test]
    fn a_new_share_renews_a_set_up_without_a_gap() {
        let mut pair = made(0);
        assert!(!pair.is_due(u64::MAX));
        pair.outdate(1);
        assert!(!pair.is_due(MIN_AGE_MS - 1) && pair.is_due(MIN_AGE_MS) && pair.begin());
        assert_eq!(setups(&mut pair, MIN_AGE_MS), ["first"]);
        pair.end(Some("second"), MIN_AGE_MS);
        assert_eq!(setups(&mut pair, MIN_AGE_MS + OVERLAP_MS - 1), ["second", "first"]);
        assert_eq!(setups(&mut pair, 10 * STALE_MS), ["second"]);
        assert!(!pair.is_due(u64::MAX));
    }

    #[test]
    fn a_peer_cannot_keep_a_stale_set_up_alive() {
        let mut pair = made(0);
        for now_ms in [1, STALE_MS] {
            pair.outdate(now_ms);
            pair.begin();
            pair.end(None, now_ms);
        }
        assert_eq!(setups(&mut pair, STALE_MS), ["first"]);
        assert!(setups(&mut pair, STALE_MS + 1).is_empty());

        // Nor by stalling an attempt that began before the share was activated.
        pair.begin();
        pair.outdate(2 * STALE_MS);
        pair.end(Some("late"), 3 * STALE_MS);
        assert!(setups(&mut pair, 3 * STALE_MS).is_empty());
    }

    #[test]
    fn a_peer_cannot_invite_without_end() {
        let mut pair = made(0);
        let accepted = [0, RETRY_MAX_MS].map(|now_ms| (0..100).filter(|_| pair.may_accept(now_ms)).count());
        assert_eq!(accepted, [8, 1]);
    }

    #[test]
    fn a_failed_attempt_is_repeated_even_beside_a_good_set_up() {
        let mut pair = made(0);
        for pause_ms in [500, 1_000, 2_000, 4_000, 8_000, 16_000, 30_000, 30_000, 30_000, 30_000] {
            pair.begin();
            pair.end(None, 0);
            assert!(!pair.is_due(pause_ms - 1) && pair.is_due(pause_ms));
        }
    }
}

//! How much work one peer, or one client, may make in a second. Who keeps to the protocol never meets the limit; who does not slows
//! nobody down. A peer has an allowance on each lane, so that its work takes nothing from Raft.

use std::collections::BTreeMap;

use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::NodeId;
use symbolon_protocol::limits::{PEER_CALLS, PEER_COSIGNATURES, PEER_QUESTIONS};
use symbolon_protocol::peer::WorkCall;

use crate::core::types::Lane;

/// So many bytes of an answer count as another call.
const ANSWER_BYTES: usize = 1024;

/// What each of them asked for in this second of the boot clock.
#[derive(Debug)]
pub(crate) struct RateLimiter<K = (NodeId, Lane)> {
    second: u64,
    spent: BTreeMap<K, u32>,
}

impl<K> Default for RateLimiter<K> {
    fn default() -> Self {
        Self { second: 0, spent: BTreeMap::new() }
    }
}

impl RateLimiter {
    /// Counts a call, by what it costs to answer it.
    ///
    /// # Errors
    /// `overloaded` when the second's calls are used up.
    pub(crate) fn spend(&mut self, from: NodeId, now_ms: u64, call: &WorkCall) -> Result<(), Refusal> {
        let in_a_second = match call {
            // Where a node is costs it a signature, and asking costs nothing.
            WorkCall::Position(_) => PEER_QUESTIONS,
            // Every signature beside a checkpoint is looked at.
            WorkCall::Cosign(_) => PEER_COSIGNATURES,
            _ => PEER_CALLS,
        };
        self.charge((from, Lane::Work), now_ms, in_a_second)
    }

    /// Counts the bytes of an answer, which was worth its price: the next calls pay for it.
    pub(crate) fn spend_answer(&mut self, from: NodeId, now_ms: u64, bytes: usize) {
        let calls = u32::try_from(bytes / ANSWER_BYTES).unwrap_or(u32::MAX);
        if let Some(in_a_second) = PEER_CALLS.checked_div(calls) {
            let _ = self.charge((from, Lane::Work), now_ms, in_a_second);
        }
    }
}

impl<K: Ord> RateLimiter<K> {
    /// Counts something of which so many in a second are all that one may ask for.
    ///
    /// # Errors
    /// `overloaded` when the second's calls are used up.
    pub(crate) fn charge(&mut self, from: K, now_ms: u64, in_a_second: u32) -> Result<(), Refusal> {
        let second = now_ms / 1_000;
        if self.second != second {
            (self.second, self.spent) = (second, BTreeMap::new());
        }
        let spent = self.spent.entry(from).or_default();
        *spent = spent.saturating_add(PEER_CALLS / in_a_second.max(1));
        if *spent <= PEER_CALLS {
            return Ok(());
        }
        Err(Refusal::new(ErrorCode::Overloaded, "this is more than one node or client may ask for in a second"))
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use symbolon_protocol::fresh::Question;
    use symbolon_protocol::limits::PEER_FAULTS;

    #[test]
    fn each_peer_has_its_own_second() {
        let (one, other) = (NodeId::new(1).unwrap(), NodeId::new(2).unwrap());
        let question = WorkCall::Position(Question { nonce: [1; 16], at_least: 0, seen: Vec::new() });
        let mut limiter = RateLimiter::default();
        let asked = (0..).take_while(|_| limiter.spend(one, 5_999, &question).is_ok()).count();
        assert_eq!(asked, usize::try_from(PEER_QUESTIONS).unwrap());
        assert!(limiter.spend(one, 5_999, &WorkCall::Status).is_err(), "nothing is left");
        assert!(limiter.spend(other, 5_999, &WorkCall::Status).is_ok(), "to another one it is");
        let asked = (0..).take_while(|_| limiter.spend(one, 6_000, &WorkCall::Status).is_ok()).count();
        assert_eq!(asked, usize::try_from(PEER_CALLS).unwrap());
    }
    #[test]
    fn who_asks_for_nonsense_is_soon_not_answered() {
        let (one, note) = (NodeId::new(1).unwrap(), WorkCall::Cosign(String::new()));
        let mut limiter = RateLimiter::default();
        let asked = (0..).take_while(|_| limiter.spend(one, 0, &note).is_ok()).count();
        assert_eq!(asked, usize::try_from(PEER_COSIGNATURES).unwrap());
        let wrong = (0..).take_while(|_| limiter.charge((one, Lane::Work), 1_000, PEER_FAULTS).is_ok()).count();
        assert_eq!(wrong, usize::try_from(PEER_FAULTS).unwrap());
        assert!(limiter.spend(one, 1_999, &WorkCall::Status).is_err());
        assert!(limiter.spend(one, 2_000, &WorkCall::Status).is_ok());
        assert!(limiter.charge((one, Lane::Raft), 1_999, PEER_FAULTS).is_ok(), "another lane");
    }

    #[test]
    fn large_answers_cost_more() {
        let (one, mut limiter) = (NodeId::new(1).unwrap(), RateLimiter::default());
        let pages = (0..).take_while(|_| {
            let asked = limiter.spend(one, 0, &WorkCall::Status).is_ok();
            limiter.spend_answer(one, 0, 1 << 20);
            asked
        });
        assert_eq!(pages.count(), 48);
        limiter.spend_answer(one, 1_000, usize::MAX);
        assert!(limiter.spend(one, 1_000, &WorkCall::Status).is_err());
    }
}

//! Per-second rate limits for peers and clients.
//!
//! An honest peer never reaches its limit, and a faulty one slows nobody else down. Each lane has its own budget, so
//! that work calls take nothing from Raft.

use std::collections::BTreeMap;

use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::NodeId;
use symbolon_protocol::limits::{PEER_CALLS, PEER_COSIGNATURES, PEER_QUESTIONS};
use symbolon_protocol::peer::WorkCall;

use crate::core::types::Lane;

/// The number of bytes of an answer that are charged as one call.
const BYTES_PER_CALL: usize = 1024;
/// How many calls the check of a voucher is charged as.
const CALLS_PER_VOUCHER: u32 = 20;
/// One each for an offer, for its requests, and for their second factor.
const FREE_VOUCHERS: usize = 3;

/// The budget that each key has spent in the current second of the boot clock.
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
    /// Charges a call according to the cost of answering it.
    pub(crate) fn charge_call(&mut self, from: NodeId, now_ms: u64, call: &WorkCall) -> Result<(), Refusal> {
        let per_second = match call {
            // A position is free to ask for, but costs a signature to answer.
            WorkCall::Position(_) => PEER_QUESTIONS,
            // Each signature on the checkpoint is verified.
            WorkCall::Cosign(_) => PEER_COSIGNATURES,
            _ => PEER_CALLS,
        };
        self.charge((from, Lane::Work), now_ms, per_second)
    }

    /// Charges for the vouchers of a call, before any is checked. Those of an honest request or envelope are part
    /// of the call's own price.
    pub(crate) fn charge_vouchers(&mut self, from: NodeId, now_ms: u64, vouchers: usize) -> Result<(), Refusal> {
        let calls =
            u32::try_from(vouchers.saturating_sub(FREE_VOUCHERS)).unwrap_or(u32::MAX).saturating_mul(CALLS_PER_VOUCHER);
        self.charge((from, Lane::Work), now_ms, PEER_CALLS.checked_div(calls).unwrap_or(u32::MAX))
    }

    /// Charges for the size of an answer. It is sent regardless; later calls pay for it.
    pub(crate) fn charge_answer(&mut self, from: NodeId, now_ms: u64, bytes: usize) {
        let calls = u32::try_from(bytes / BYTES_PER_CALL).unwrap_or(u32::MAX);
        if let Some(per_second) = PEER_CALLS.checked_div(calls) {
            let _ = self.charge((from, Lane::Work), now_ms, per_second);
        }
    }
}

impl<K: Ord> RateLimiter<K> {
    /// Charges an operation that is allowed `per_second` times. Returns `overloaded` once the budget is spent.
    pub(crate) fn charge(&mut self, from: K, now_ms: u64, per_second: u32) -> Result<(), Refusal> {
        let second = now_ms / 1_000;
        if self.second != second {
            self.second = second;
            self.spent = BTreeMap::new();
        }
        let spent = self.spent.entry(from).or_default();
        *spent = spent.saturating_add(PEER_CALLS / per_second.max(1));
        if *spent <= PEER_CALLS {
            return Ok(());
        }
        Err(Refusal::new(ErrorCode::Overloaded, "this node or client has exceeded its limit of requests per second"))
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use crate::core::testing::node;
    use symbolon_protocol::fresh::Question;
    use symbolon_protocol::limits::PEER_FAULTS;

    #[test]
    fn vouchers_beyond_those_of_a_request_are_charged_before_they_are_checked() {
        let mut limiter = RateLimiter::default();
        let mut admitted = |peer, vouchers| {
            (0..PEER_CALLS).take_while(|_| limiter.charge_vouchers(node(peer), 0, vouchers).is_ok()).count()
        };
        assert_eq!(admitted(1, FREE_VOUCHERS), PEER_CALLS as usize);
        assert_eq!(admitted(2, FREE_VOUCHERS + 250), 10);
    }

    #[test]
    fn each_peer_has_its_own_budget() {
        let one = node(1);
        let other = node(2);
        let question = WorkCall::Position(Question { nonce: [1; 16], at_least: 0, seen: Vec::new() });
        let mut limiter = RateLimiter::default();
        let allowed = (0..).take_while(|_| limiter.charge_call(one, 5_999, &question).is_ok()).count();
        assert_eq!(allowed, usize::try_from(PEER_QUESTIONS).unwrap());
        assert!(limiter.charge_call(one, 5_999, &WorkCall::Status).is_err(), "nothing is left");
        assert!(limiter.charge_call(other, 5_999, &WorkCall::Status).is_ok(), "to another one it is");
        let allowed = (0..).take_while(|_| limiter.charge_call(one, 6_000, &WorkCall::Status).is_ok()).count();
        assert_eq!(allowed, usize::try_from(PEER_CALLS).unwrap());
    }

    #[test]
    fn faulty_calls_use_up_the_budget_of_their_lane() {
        let one = node(1);
        let note = WorkCall::Cosign(String::new());
        let mut limiter = RateLimiter::default();
        let allowed = (0..).take_while(|_| limiter.charge_call(one, 0, &note).is_ok()).count();
        assert_eq!(allowed, usize::try_from(PEER_COSIGNATURES).unwrap());
        let faults = (0..).take_while(|_| limiter.charge((one, Lane::Work), 1_000, PEER_FAULTS).is_ok()).count();
        assert_eq!(faults, usize::try_from(PEER_FAULTS).unwrap());
        assert!(limiter.charge_call(one, 1_999, &WorkCall::Status).is_err());
        assert!(limiter.charge_call(one, 2_000, &WorkCall::Status).is_ok());
        assert!(limiter.charge((one, Lane::Raft), 1_999, PEER_FAULTS).is_ok(), "another lane");
    }

    #[test]
    fn large_answers_cost_more() {
        let one = node(1);
        let mut limiter = RateLimiter::default();
        let pages = (0..).take_while(|_| {
            let allowed = limiter.charge_call(one, 0, &WorkCall::Status).is_ok();
            limiter.charge_answer(one, 0, 1 << 20);
            allowed
        });
        assert_eq!(pages.count(), 48);
        limiter.charge_answer(one, 1_000, usize::MAX);
        assert!(limiter.charge_call(one, 1_000, &WorkCall::Status).is_err());
    }
}

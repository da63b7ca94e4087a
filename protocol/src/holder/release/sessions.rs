//! Bounds the work that one request can cause. Repeats of a request do not count against its client's rate, so without
//! this bound a coordinator could repeat one until it expires.

use std::collections::btree_map::{BTreeMap, Entry};

use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{Digest, NodeId};
use crate::base::limits::{SEEN_REQUESTS, SESSIONS_PER_REQUEST};

/// How many sessions each coordinator has had for each request, by the request's expiry. Coordinators are counted
/// apart, so that a faulty one cannot use up what the client needs at another.
#[derive(Default)]
pub(super) struct SessionCounts(BTreeMap<NodeId, BTreeMap<(u64, Digest), u8>>);

impl SessionCounts {
    /// Counts a session, or refuses it if the limit is reached. Requests that expire by `past_ms` are forgotten.
    pub(super) fn count(
        &mut self,
        request: Digest,
        expires_ms: u64,
        coordinator: NodeId,
        past_ms: u64,
    ) -> Result<(), Refusal> {
        for counts in self.0.values_mut() {
            while let Some(oldest) = counts.first_entry().filter(|oldest| oldest.key().0 <= past_ms) {
                oldest.remove();
            }
        }
        let room = SEEN_REQUESTS.saturating_sub(self.0.values().map(BTreeMap::len).sum());
        let counts = self.0.entry(coordinator).or_default();
        // A coordinator may hold no more entries than remain free, so that it cannot fill the table alone.
        let is_full = counts.len() >= room;
        let count = match counts.entry((expires_ms, request)) {
            Entry::Vacant(_) if is_full => {
                return Err(Refusal::new(
                    ErrorCode::Overloaded,
                    "this node cannot track the sessions of any more requests",
                ));
            }
            entry => entry.or_default(),
        };
        if *count >= SESSIONS_PER_REQUEST {
            let message = format!("node {coordinator} has had all the sessions that one request allows");
            return Err(Refusal::new(ErrorCode::RequestReplayed, message));
        }
        *count += 1;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::node;

    #[test]
    fn each_coordinator_has_its_own_allowance_until_the_request_expires() {
        let mut counts = SessionCounts::default();
        let request = Digest::from_bytes([1; 32]);
        let mut granted =
            |coordinator| (0..200).filter(|_| counts.count(request, 100, node(coordinator), 99).is_ok()).count();
        assert_eq!([1, 2, 1].map(&mut granted), [32, 32, 0]);
        assert!(counts.count(Digest::from_bytes([2; 32]), 200, node(1), 100).is_ok());
        assert_eq!(counts.0.values().map(BTreeMap::len).sum::<usize>(), 1);
    }

    #[test]
    fn one_coordinator_fills_at_most_half_of_the_table() {
        let mut counts = SessionCounts::default();
        let mut is_counted = |expires_ms, coordinator| {
            counts.count(Digest::from_bytes([1; 32]), expires_ms, node(coordinator), 0).is_ok()
        };
        let half = SEEN_REQUESTS as u64 / 2;
        assert!((1..=half).all(|expires_ms| is_counted(expires_ms, 1)));
        assert_eq!([is_counted(half + 1, 1), is_counted(half, 1), is_counted(half + 1, 2)], [false, true, true]);
    }
}

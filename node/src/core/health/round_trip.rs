//! The `round_trip` check of `doctor`: measured round trips against the configured limit and the keys' staleness.

use symbolon_protocol::state::view::{Check, Level};

use super::vitals::Vitals;

const NAME: &str = "round_trip";

pub(super) fn check(vitals: &Vitals) -> Check {
    let reachable = || vitals.peers.iter().filter(|peer| peer.reachable);
    let Some((longest, peer)) = reachable().filter_map(|peer| Some((peer.round_trip_ms?, &peer.name))).max() else {
        return Check::ok(NAME, "no peer to measure");
    };
    let limit = vitals.max_round_trip_ms;
    let detail = format!("up to {longest} ms, to {peer}; max_round_trip_ms is {limit}");
    // Commits and leases wait for the nearest majority, in which a voter counts itself.
    let mut voters: Vec<u64> = reachable().filter(|peer| peer.is_voter).filter_map(|peer| peer.round_trip_ms).collect();
    voters.extend(vitals.is_voter.then_some(0));
    voters.sort_unstable();
    let majority = voters.get(vitals.voters / 2).copied().unwrap_or(0);

    // A lease is renewed every third of its length, so the reply has the other two thirds to arrive.
    let short = vitals.lease.staleness_ms.filter(|staleness| majority > staleness / 3 * 2);
    if let Some(staleness) = short.filter(|_| majority <= limit) {
        let detail =
            format!("{detail}; a majority answers in {majority} ms, too late for a key's staleness of {staleness} ms");
        let advice = format!("set --max-staleness of this node's keys to {} ms or more", majority.saturating_mul(2));
        return Check::new(NAME, if majority >= staleness { Level::Failure } else { Level::Warning }, detail, advice);
    }
    if longest <= limit {
        return Check::ok(NAME, detail);
    }
    let level = if majority > limit { Level::Failure } else { Level::Warning };
    Check::new(NAME, level, detail, "raise max_round_trip_ms on every node, or place the nodes closer together")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::health::vitals::tests::healthy;

    #[test]
    fn the_nearest_majority_decides_between_warning_and_failure() {
        let level = |round_trips: [u64; 2], staleness_ms| {
            let mut vitals = healthy();
            vitals.peers.iter_mut().zip(round_trips).for_each(|(peer, ms)| peer.round_trip_ms = Some(ms));
            vitals.lease.staleness_ms = Some(staleness_ms);
            check(&vitals).level
        };
        assert_eq!(level([350, 400], 1_000), Level::Ok);
        assert_eq!(level([350, 401], 1_000), Level::Warning);
        assert_eq!(level([401, 401], 1_000), Level::Failure);
        assert_eq!([level([1, 350], 300), level([250, 350], 300)], [Level::Ok, Level::Warning]);
        assert_eq!(level([300, 350], 300), Level::Failure);
    }
}

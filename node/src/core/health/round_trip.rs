//! Measured round trips, against the configured limit and the keys' staleness.

use symbolon_protocol::membership::majority;

use super::vitals::Vitals;
use crate::core::conditions::{Condition, Problem};

/// The longest round trip in milliseconds, and a description of it.
pub(super) fn longest(vitals: &Vitals) -> Option<(u64, String)> {
    let reachable = vitals.peers.iter().filter(|peer| peer.reachable);
    let (longest, peer) = reachable.filter_map(|peer| Some((peer.round_trip_ms?, &peer.name))).max()?;
    Some((longest, format!("up to {longest} ms, to {peer}; max_round_trip_ms is {}", vitals.max_round_trip_ms)))
}

pub(super) fn problem(vitals: &Vitals) -> Option<Problem> {
    let (longest, measured) = longest(vitals)?;
    let limit = vitals.max_round_trip_ms;
    // Commits and leases wait for the nearest majority, in which a voter counts itself.
    let voters = vitals.peers.iter().filter(|peer| peer.reachable && peer.is_voter);
    let mut voters: Vec<u64> =
        voters.filter_map(|peer| peer.round_trip_ms).chain(vitals.is_voter.then_some(0)).collect();
    voters.sort_unstable();
    let majority = voters.get(majority(vitals.voters) - 1).copied().unwrap_or(0);

    // A lease is renewed every third of its length, so the reply has the other two thirds to arrive.
    let short = vitals.lease.staleness_ms.filter(|staleness| majority > staleness / 3 * 2);
    if let Some(staleness) = short.filter(|_| majority <= limit) {
        let detail = format!("a majority answers in {majority} ms, too late for a key's staleness of {staleness} ms");
        let advice = format!(
            "run `symbolon key policy KEY --max-staleness {}ms` for this node's keys",
            majority.saturating_mul(2)
        );
        return Some(
            Problem { advice, ..Problem::new(Condition::SlowNetwork, detail) }.failing_if(majority >= staleness),
        );
    }
    (longest > limit).then(|| {
        Problem::new(Condition::SlowNetwork, format!("round trips take {measured}")).failing_if(majority > limit)
    })
}

#[cfg(test)]
mod tests {
    use symbolon_protocol::state::view::Level;

    use super::*;
    use crate::core::health::vitals::tests::healthy;

    #[test]
    fn the_nearest_majority_decides_between_warning_and_failure() {
        let level = |round_trips: [u64; 2], staleness_ms| {
            let mut vitals = healthy();
            vitals.peers.iter_mut().zip(round_trips).for_each(|(peer, ms)| peer.round_trip_ms = Some(ms));
            vitals.lease.staleness_ms = Some(staleness_ms);
            problem(&vitals).map_or(Level::Ok, |problem| problem.level)
        };
        assert_eq!(level([350, 400], 1_000), Level::Ok);
        assert_eq!(level([350, 401], 1_000), Level::Warning);
        assert_eq!(level([401, 401], 1_000), Level::Failure);
        assert_eq!([level([1, 350], 300), level([250, 350], 300)], [Level::Ok, Level::Warning]);
        assert_eq!(level([300, 350], 300), Level::Failure);
    }
}

//! One node that does not do its part, whatever it does instead.

use super::*;

#[test]
fn one_evil_node_stops_nothing_for_long_and_pushes_nobody_out() {
    refresh_with_an_evil_node(15);
}

#[test]
fn one_evil_node_stops_nothing_at_full_size() {
    refresh_with_an_evil_node(60);
}

/// An evil node of a 3-of-5 key does something else in each attempt. Attempts may fail; no wrong share ever comes of it, and after
/// four attempts at most all honest nodes have new shares.
fn refresh_with_an_evil_node(seeds: u64) {
    let tricks = [
        Evil::NoDealing,
        Evil::Withholds(1),
        Evil::Withholds(4),
        Evil::Wrong(1),
        Evil::Other(4),
        Evil::NoWord,
        Evil::Accuses(2),
        Evil::AccusesTwo(1, 2),
        Evil::AccusesTwo(2, 5),
        Evil::NoReady,
    ];
    let mut failed = BTreeMap::new();
    for seed in 0..seeds {
        let mut rng = ChaCha20Rng::seed_from_u64(seed);
        let mut key = Key::new(&[1, 2, 3, 4, 5], 3, seed);
        let mut ceremony = key.refresh();
        let mut log = Dealings::default();
        for attempt in 1.. {
            let trick = tricks[rng.next_u32() as usize % tricks.len()];
            let mut net = Net::new(key, ceremony, log, &[(3, trick)], seed);
            if net.run(0) {
                let honest = nodes(&[1, 2, 4, 5]);
                let held: Vec<NodeId> = net.ceremony.holders.iter().copied().filter(|i| honest.contains(i)).collect();
                assert_eq!(held, honest, "seed {seed}");
                net.check(seed);
                *failed.entry(attempt).or_insert(0) += 1;
                break;
            }
            for vote in net.votes.values() {
                let Vote::Ready { core, .. } = vote else { unreachable!() };
                assert_eq!(*core, net.log.result.as_ref().unwrap().core);
            }
            assert!(attempt < 4, "seed {seed}: {trick:?}, {:?}", net.log);
            (key, ceremony, log) = next_attempt(net);
        }
    }
    assert!(failed.len() > 1, "{failed:?}");
}

/// With 2 of 3 every holder is needed, so an evil holder can always stop an attempt. An evil dealer cannot.
#[test]
fn an_evil_dealer_alone_stops_nothing() {
    for (seed, trick) in
        [Evil::NoDealing, Evil::Withholds(1), Evil::Wrong(2), Evil::Other(1)].into_iter().cycle().take(12).enumerate()
    {
        let key = Key::new(&[1, 2, 3], 2, seed as u64);
        let ceremony = key.refresh();
        let mut net = Net::new(key, ceremony, Dealings::default(), &[(3, trick)], seed as u64);
        assert!(net.run(0), "{trick:?}");
        if !matches!(trick, Evil::NoDealing) {
            assert_eq!(net.log.result.as_ref().unwrap().dealers, nodes(&[1, 2]));
        }
        net.check(seed as u64);
    }
}

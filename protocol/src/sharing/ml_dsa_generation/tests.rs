//! Whole generations, with a party that changes what it sends.

use std::collections::{BTreeMap, BTreeSet};

use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng as _;

use super::*;
use crate::crypto::group::polynomial::is_sharing;
use crate::crypto::group::testing::{generation, nodes};
use crate::model::suite::KeySuite;

pub(crate) type Shares = BTreeMap<NodeId, ShareSecret>;

/// The roster is not ascending, since seats go by its order.
fn ceremony(suite: KeySuite, threshold: usize) -> Ceremony {
    let ceremony = generation::<Ed25519>(nodes(&[7, 2, 9, 4, 5][..2 * threshold - 1]), threshold);
    Ceremony { key: suite.mark(ceremony.key), ..ceremony }
}

/// Runs an attempt until it ends, or a party aborts. `relay` sees the round, the sender's seat and the receiver's.
fn run(
    ceremony: &Ceremony,
    seeds: &[u64],
    mut relay: impl FnMut(usize, usize, usize, &mut Vec<u8>),
) -> Result<Vec<(CertificateCore, ShareSecret)>, Mismatch> {
    let start = |(me, seed): (&NodeId, &u64)| Party::start(ceremony, *me, &mut ChaCha20Rng::seed_from_u64(*seed));
    let (mut parties, mut sent): (Vec<_>, Vec<_>) = ceremony.roster.iter().zip(seeds).filter_map(start).unzip();
    let mut results = Vec::new();
    for round in 0..4 {
        let messages = std::mem::take(&mut sent);
        for (to, party) in std::mem::take(&mut parties).into_iter().enumerate() {
            let mut received = Vec::from_iter(messages.iter().map(|outgoing| outgoing.to(to).to_vec()));
            received.iter_mut().enumerate().for_each(|(from, message)| relay(round, from, to, message));
            match party.advance(&Vec::from_iter(received.iter().map(Vec::as_slice)))? {
                Next::Round(party, outgoing) => {
                    parties.push(party);
                    sent.push(outgoing);
                }
                Next::Done(core, share) => results.push((core, share)),
            }
        }
    }
    Ok(results)
}

const SEEDS: [u64; 5] = [1, 2, 3, 4, 5];

pub(crate) fn generate(suite: KeySuite, threshold: usize) -> (CertificateCore, Shares) {
    let ceremony = ceremony(suite, threshold);
    let (cores, shares): (Vec<_>, Vec<_>) = run(&ceremony, &SEEDS, |_, _, _, _| ()).unwrap().into_iter().unzip();
    assert!(cores.len() == ceremony.roster.len() && cores.iter().all(|core| *core == cores[0] && ceremony.fits(core)));
    (cores[0].clone(), ceremony.roster.into_iter().zip(shares).collect())
}

#[test]
fn a_threshold_of_seats_has_every_piece_and_fewer_do_not() {
    for suite in [KeySuite::MlDsa44, KeySuite::MlDsa65, KeySuite::MlDsa87] {
        for (threshold, pieces) in [(2, 3), (3, 10)] {
            let (core, shares) = generate(suite, threshold.into());
            assert!(shares.iter().all(|(node, share)| share.is_complete_for(&core, *node)));
            assert_eq!(core.verifying_key().unwrap().suite(), suite);
            let public = core.public_shares::<Ed25519>().unwrap();
            assert!(is_sharing::<Ed25519>(&public.shares.into_iter().collect(), core.threshold, &public.public_key));
            for (size, known) in [(threshold - 1, pieces - 1), (threshold, pieces)] {
                for seats in PartySet::all(2 * threshold - 1, size) {
                    let pooled = seats.iter().flat_map(|seat| shares[&core.roster[usize::from(seat)]].pieces());
                    assert_eq!(BTreeSet::from_iter(pooled).len(), known);
                }
            }
        }
    }
}

#[test]
fn every_piece_and_the_matrix_depend_on_each_holder() {
    let ceremony = ceremony(KeySuite::MlDsa44, 2);
    let first = |seeds: [u64; 3]| run(&ceremony, &seeds, |_, _, _, _| ()).unwrap().remove(0);
    let (core, share) = first([1, 2, 3]);
    for seeds in [[9, 2, 3], [1, 9, 3], [1, 2, 9]] {
        let (other_core, other) = first(seeds);
        assert!(other.pieces().iter().all(|piece| !share.pieces().contains(piece)));
        assert_ne!(
            other_core.verifying_key().unwrap().as_bytes()[..32],
            core.verifying_key().unwrap().as_bytes()[..32]
        );
    }
}

#[test]
fn any_changed_message_aborts_the_attempt() {
    let ceremony = ceremony(KeySuite::MlDsa44, 2);
    // In the last round, the offsets are those of a hash, a point and a public side.
    for (round, offset, expected) in [
        (0, 0, Mismatch::Reveal(1)),
        (1, 0, Mismatch::Reveal(1)),
        (2, 0, Mismatch::Copies),
        (3, 0, Mismatch::Copies),
        (3, 32, Mismatch::Copies),
        (3, 64, Mismatch::Copies),
    ] {
        let changed = |change: &dyn Fn(&mut Vec<u8>)| {
            let relay = |now, from, _, message: &mut Vec<u8>| {
                if (now, from) == (round, 1) {
                    change(message);
                }
            };
            run(&ceremony, &SEEDS, relay).err()
        };
        assert_eq!(
            changed(&|message| message.iter_mut().skip(offset).step_by(32).take(2).for_each(|byte| *byte ^= 1)),
            Some(expected)
        );
        assert_eq!(changed(&|message| message.push(0)), Some(Mismatch::Length(1)));
    }
}

#[test]
fn no_message_but_the_sealed_one_has_a_secret() {
    let ceremony = ceremony(KeySuite::MlDsa44, 2);
    let mut public = Vec::new();
    let results = run(&ceremony, &SEEDS, |round, _, _, message| public.extend(message.iter().filter(|_| round != 1)));
    for (_, share) in results.unwrap() {
        let mut secrets = share.pieces().iter().chain([share.expose()]);
        assert!(secrets.all(|secret| !public.windows(32).any(|window: &[u8]| window == secret)));
    }
}

#[test]
fn a_core_with_merged_seats_or_another_key_is_malformed() {
    let (core, _) = generate(KeySuite::MlDsa44, 2);
    let merged = core.clone().with_pieces(core.pieces().placed(|_| Placement::Merged));
    let mut other_key = core.clone();
    other_key.verifying_shares[10][0] ^= 1;
    let without_pieces = CertificateCore { verifying_shares: core.split_words().0.to_vec(), ..core.clone() };
    assert_eq!(
        [&core, &merged, &other_key, &without_pieces].map(CertificateCore::has_all_words),
        [true, false, false, false]
    );
}

#[test]
fn other_shapes_do_not_start() {
    for (roster, threshold) in [(&[1, 2][..], 2), (&[1, 2, 3], 3), (&[1, 2, 3, 4], 2), (&[1, 2, 3, 4, 5, 6, 7], 4)] {
        let plain = generation::<Ed25519>(nodes(roster), threshold);
        let ceremony = Ceremony { key: KeySuite::MlDsa44.mark(plain.key), ..plain };
        assert!(Party::start(&ceremony, ceremony.roster[0], &mut ChaCha20Rng::seed_from_u64(1)).is_none());
    }
}

//! Dealing and combining, and each pitfall of vsss-rs that the bridge guards against.

use vsss_rs::{
    Feldman as _, FeldmanVerifierSet, IdentifierPrimeField, Polynomial, PrimeFieldShare, ReadableShareSet as _,
    Share as _, ShareElement as _, ShareVerifierGroup, StdVsss, ValueGroup, feldman,
};

use super::*;
use crate::crypto::rng::Rng;
use crate::sharing::redistribute::arithmetic::fits;
use crate::sharing::redistribute::bridge::{Wiped, combine, deal};

type Share = PrimeFieldShare<Scalar>;
type Commitment = ShareVerifierGroup<<G as Group>::Point>;

fn share(node: NodeId, value: Scalar) -> Share {
    Share::with_identifier_and_value(IdentifierPrimeField(abscissa(node)), IdentifierPrimeField(value))
}

/// Whether vsss-rs accepts a subshare, given a generator.
fn fits_theirs(generator: Commitment, commitments: &[Encoding], node: NodeId, subshare: Scalar) -> bool {
    let points: Vec<Commitment> =
        words::unpack::<G>(commitments).unwrap().iter().map(|point| ValueGroup(G::decode(point).unwrap())).collect();
    let set = <Vec<_> as FeldmanVerifierSet<Share, Commitment>>::with_generator_and_verifiers(generator, &points);
    assert_eq!(set.len(), points.len() + 1);
    set.verify_share(&share(node, subshare)).is_ok()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(G::CASES))]
    #[test]
    fn what_is_dealt_fits_and_adds_up(seed: u64, t in 2usize..6, more in 0u16..4) {
        let mut rng = ChaCha20Rng::seed_from_u64(seed);
        let share = random::<G>(&mut rng);
        let receivers: Vec<NodeId> = (0..u16::try_from(t).unwrap() + more).map(|i| node(40_000 + 7 * i)).collect();
        let threshold = Threshold::new(t, receivers.len()).unwrap();
        let dealing = deal::<G>(&secret(share), threshold, &receivers, &mut rng).unwrap();
        prop_assert_eq!(dealing.commitments.len(), t + words::extra::<G>());
        prop_assert_eq!(dealing.commitments[0], commitments::<G>(&[share])[0]);
        prop_assert!(dealing.subshares.keys().eq(receivers.iter()));
        for (receiver, subshare) in &dealing.subshares {
            prop_assert!(fits::<G>(&dealing.commitments, threshold, *receiver, subshare));
            prop_assert!(!fits::<G>(&dealing.commitments, threshold, node(1), subshare));
        }
        for ((receiver, subshare), wrong) in dealing.subshares.iter().zip([0u64, 1].iter().cycle()) {
            let said = scalar::<G>(subshare.expose()).unwrap() + Scalar::from(*wrong);
            let theirs = fits_theirs(Commitment::one(), &dealing.commitments, *receiver, said);
            prop_assert_eq!(theirs, *wrong == 0);
            prop_assert_eq!(fits::<G>(&dealing.commitments, threshold, *receiver, &secret(said)), theirs);
        }
        // Any t of them are the share, which is how a polynomial of degree t-1 shows itself.
        for first in 0..receivers.len() {
            let some: Vec<_> = dealing.subshares.iter().cycle().skip(first).take(t).map(|(i, s)| (*i, s)).collect();
            let sum = combine::<G>(&some, threshold).unwrap();
            prop_assert_eq!(scalar::<G>(sum.expose()), Some(share));
        }
    }
}

#[test]
fn only_canonical_shares_are_dealt_and_only_to_enough_receivers() {
    let mut rng = ChaCha20Rng::seed_from_u64(1);
    let threshold = Threshold::new(3, 3).unwrap();
    for bytes in vectors::<G, _>("not-a-scalar") {
        assert!(deal::<G>(&ShareSecret::new(&bytes), threshold, &nodes(&[1, 2, 3]), &mut rng).is_none());
    }
    assert!(deal::<G>(&secret(Scalar::ONE), threshold, &nodes(&[1, 2]), &mut rng).is_none());
    assert!(deal::<G>(&secret(Scalar::ONE), threshold, &nodes(&[1, 2, 3]), &mut rng).is_some());
}

#[test]
fn every_dealing_draws_a_new_polynomial() {
    let mut rng = ChaCha20Rng::seed_from_u64(1);
    let threshold = Threshold::new(3, 3).unwrap();
    let mut deal = || deal::<G>(&secret(Scalar::ONE), threshold, &nodes(&[1, 2, 3]), &mut rng).unwrap().commitments;
    let first = deal();
    let second = deal();
    assert_eq!(first[0], second[0]);
    assert!(first[1] != second[1] && first[2] != second[2] && first[1] != first[2]);
}

/// Trap: the verifier set begins with a generator, and a share is checked against whatever stands there.
#[test]
fn the_generator_is_ours_and_does_not_travel() {
    let mut rng = ChaCha20Rng::seed_from_u64(1);
    let threshold = Threshold::new(2, 3).unwrap();
    let poly = Poly::random(None, 2, &mut rng);
    let subshare = poly.at(node(1));
    // Their verifier set has t + 1 elements, and with a generator of a liar's choice it takes a subshare that is not ours.
    let wrong = subshare + Scalar::ONE;
    let generator = G::mul_base(&(subshare * invert(wrong)));
    assert!(fits_theirs(ValueGroup(generator), &poly.commitments(), node(1), wrong));
    // Ours is made of the t coefficients and the base point.
    assert!(fits::<G>(&poly.commitments(), threshold, node(1), &secret(subshare)));
    assert!(!fits::<G>(&poly.commitments(), threshold, node(1), &secret(wrong)));
    let with_generator = words::pack::<G>(&[G::encode(&generator), commit::<G>(&poly.0[0]), commit::<G>(&poly.0[1])]);
    assert!(!fits::<G>(&with_generator, threshold, node(1), &secret(wrong)));
}

/// Trap: a share is checked against commitments of any degree.
#[test]
fn the_degree_is_part_of_the_check() {
    let mut rng = ChaCha20Rng::seed_from_u64(2);
    for t in [1, 2, 4] {
        let poly = Poly::random(None, t, &mut rng);
        let subshare = secret(poly.at(node(5)));
        assert!(!fits::<G>(&poly.commitments(), Threshold::new(3, 5).unwrap(), node(5), &subshare), "{t} coefficients");
    }
    let poly = Poly::random(None, 3, &mut rng);
    assert!(fits::<G>(&poly.commitments(), Threshold::new(3, 5).unwrap(), node(5), &secret(poly.at(node(5)))));
}

/// Trap: shares below the threshold combine to something, and all seems well.
#[test]
fn fewer_subshares_than_the_threshold_are_not_combined() {
    let mut rng = ChaCha20Rng::seed_from_u64(3);
    let poly = Poly::random(None, 3, &mut rng);
    let theirs = [1, 2].map(|i| share(node(i), poly.at(node(i))));
    let wrong = theirs.as_slice().combine().unwrap();
    assert_ne!(wrong.0, poly.0[0]);
    let shares: Vec<(NodeId, ShareSecret)> = (1..=4).map(|i| (node(i), secret(poly.at(node(i))))).collect();
    let some = |count: usize| {
        let list: Vec<_> = shares.iter().take(count).map(|(i, share)| (*i, share)).collect();
        combine::<G>(&list, Threshold::new(3, 4).unwrap()).map(|share| scalar::<G>(share.expose()).unwrap())
    };
    assert_eq!([some(2), some(3), some(4)], [None, Some(poly.0[0]), None]);
    // The same dealer twice has no Lagrange weight.
    let twice = [(node(1), &shares[0].1), (node(1), &shares[0].1), (node(2), &shares[1].1)];
    assert!(combine::<G>(&twice, Threshold::new(3, 4).unwrap()).is_none());
}

/// Trap: receivers are numbered from 1 when nobody says otherwise, whatever their names are.
#[test]
fn receivers_are_numbered_by_their_nodes() {
    let mut rng = ChaCha20Rng::seed_from_u64(4);
    let default =
        feldman::split_secret::<Share, Commitment>(2, 3, &IdentifierPrimeField(Scalar::ONE), None, Rng(&mut rng))
            .unwrap()
            .0;
    assert_eq!(*default[2].identifier(), IdentifierPrimeField(3u64.into()));
    let receivers = nodes(&[9, 4, 30_000]);
    let threshold = Threshold::new(2, 3).unwrap();
    let dealing = deal::<G>(&secret(Scalar::ONE), threshold, &receivers, &mut rng).unwrap();
    for (i, subshare) in &dealing.subshares {
        assert!(receivers.contains(i) && fits::<G>(&dealing.commitments, threshold, *i, subshare));
    }
    assert_eq!(dealing.subshares.len(), 3);
}

/// Trap: under number 0 it hands out the secret itself. No node has that number.
#[test]
fn number_zero_would_be_the_secret() {
    let mut rng = ChaCha20Rng::seed_from_u64(5);
    let zero = [0u64, 1].map(|i| IdentifierPrimeField(i.into()));
    let split = StdVsss::<Share, Commitment>::split_secret_with_participant_ids_iter_and_verifiers(
        2,
        2,
        &IdentifierPrimeField(Scalar::from(77u64)),
        None,
        Rng(&mut rng),
        zero,
    );
    assert_eq!(*split.unwrap().0[0].value(), IdentifierPrimeField(Scalar::from(77u64)));
    assert_eq!(NodeId::new(0), None);
}

/// Trap: their types print what they hold. None of them leaves the bridge, and ours do not.
#[test]
fn nothing_that_leaves_the_bridge_prints_a_secret() {
    let scalar = scalar::<G>(&[0x0b; 32]).unwrap();
    assert!(format!("{:?}", IdentifierPrimeField(scalar)).contains(&format!("{scalar:?}")));
    assert_eq!(format!("{:?}", secret(scalar)), "ShareSecret(not shown)");
}

/// Trap: their polynomials and shares are not wiped. What they are stored in here is, coefficients too.
#[test]
fn their_storage_is_wiped() {
    let mut rng = ChaCha20Rng::seed_from_u64(6);
    let mut stored = <Wiped<G> as Polynomial<Share>>::create(3);
    stored.fill(&IdentifierPrimeField(Scalar::from(77u64)), Rng(&mut rng), 3).unwrap();
    let secrets = |stored: &Wiped<G>| stored.0.iter().flat_map(|s| [s.identifier.0, s.value.0]).collect::<Vec<_>>();
    let zero = Scalar::ZERO;
    assert_eq!(secrets(&stored).iter().filter(|scalar| **scalar != zero).count(), 3);
    zeroize::Zeroize::zeroize(&mut stored);
    assert_eq!(secrets(&stored), [zero; 6]);
}

//! Encodings, polynomials and proofs of possession.

use std::collections::BTreeMap;

use frost_core::keys::{SigningShare, VerifyingShare};
use proptest::prelude::*;
use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng as _;

use vsss_rs::elliptic_curve::ff::Field;

use super::{G, Other};
use crate::base::id::Threshold;
use crate::base::wire::encode;
use crate::crypto::group::polynomial::is_sharing;
use crate::crypto::group::testing::{Tested, assert_vector, random, secret, vectors};
use crate::crypto::group::{DkgGroup, Group, commit};
use crate::crypto::pop::Pop;
use crate::format::words;
use crate::testing::node;

type Scalar = <G as Group>::Scalar;

#[test]
fn known_encodings() {
    for (i, bytes) in (1u64..).zip(vectors::<G, _>("multiple")) {
        assert_eq!((commit::<G>(&i.into()), G::decode(&bytes)), (bytes, Some(G::mul_base(&i.into()))), "{i}·B");
    }
    for bytes in vectors::<G, _>("invalid") {
        assert_eq!(G::decode(&bytes), None, "{}", hex::encode(bytes));
        assert!(VerifyingShare::<<G as DkgGroup>::Frost>::deserialize(&bytes).is_err());
    }
}

#[test]
fn only_the_holder_of_the_share_proves_it() {
    let share = secret(Scalar::from(77u64));
    let rng = &mut ChaCha20Rng::from_seed([0; 32]);
    let verifying = commit::<G>(&77u64.into());
    let pop = Pop::prove_in::<G>(share.expose(), b"transcript", rng).unwrap();
    assert_vector::<G>("possession", &encode(&pop)[1..]);
    assert!(pop.verifies_in::<G>(&verifying, b"transcript"));
    assert!(!pop.verifies_in::<G>(&verifying, b"another"));
    assert!(!pop.verifies_in::<G>(&commit::<G>(&78u64.into()), b"transcript"));
    let mut bent = pop;
    bent.response[0] ^= 1;
    assert!(!bent.verifies_in::<G>(&verifying, b"transcript"));
    assert!(Pop::prove_in::<G>(&[0xff; 32], b"", rng).is_none());
    // The proof is cached as valid by now, but only for its own group.
    assert!(!pop.verifies_in::<Other>(&commit::<Other>(&77u64.into()), b"transcript"));
    // On a Weierstrass curve the negated share has the same x coordinate.
    assert!(!pop.verifies_in::<G>(&commit::<G>(&-Scalar::from(77u64)), b"transcript"));
}

#[test]
fn a_list_of_points_has_one_form_in_words() {
    let points: Vec<_> = (1..=16u64).map(|i| commit::<G>(&i.into())).collect();
    let packed = words::pack::<G>(&points);
    assert_eq!((packed.len(), words::unpack::<G>(&packed)), (16 + words::extra::<G>(), Some(points.clone())));
    let mut padded = packed;
    padded.last_mut().unwrap()[31] ^= 1;
    assert_ne!(words::unpack::<G>(&padded), Some(points));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(G::CASES))]
    #[test]
    fn scalars_and_points_mean_the_same_to_frost(any: [u8; 32], prefix in 2u8..4, seed: u64) {
        type Reference = <G as Tested>::Reference;
        let point = <G as Group>::Encoding::try_from([&[prefix][..words::extra::<G>()], &any].concat().as_slice()).unwrap();
        let theirs = VerifyingShare::<Reference>::deserialize(&point).ok().map(|point| point.serialize().unwrap());
        prop_assert_eq!(G::decode(&point).map(|point| G::encode(&point).to_vec()), theirs);
        for bytes in [any, *secret(random::<G>(&mut ChaCha20Rng::seed_from_u64(seed))).expose()] {
            let theirs = SigningShare::<Reference>::deserialize(&bytes).ok().map(|s| VerifyingShare::from(s).serialize().unwrap());
            prop_assert_eq!(crate::crypto::group::scalar::<G>(&bytes).map(|s| commit::<G>(&s).to_vec()), theirs);
        }
    }

    #[test]
    fn only_points_of_one_polynomial_pass(seed: u64, n in 2u16..8, t in 2usize..8, bent in 0usize..9) {
        let t = t.min(usize::from(n));
        let mut rng = ChaCha20Rng::seed_from_u64(seed);
        let coefficients: Vec<Scalar> = (0..t).map(|_| random::<G>(&mut rng)).collect();
        let at = |x: u16| commit::<G>(&coefficients.iter().rev().fold(<Scalar as Field>::ZERO, |sum, c| sum * Scalar::from(u64::from(x)) + c));
        let mut shares: BTreeMap<_, _> = (1..=n).map(|i| (node(i * 3), at(i * 3))).collect();
        let threshold = Threshold::new(t, usize::from(n)).unwrap();
        prop_assert!(is_sharing::<G>(&shares, threshold, &at(0)));
        // t+1 points of a polynomial of degree t-1 do not lie on one of degree t-2.
        if let Some(lower) = Threshold::new(t - 1, usize::from(n)) {
            prop_assert!(!is_sharing::<G>(&shares, lower, &at(0)));
        }
        let other = commit::<G>(&random::<G>(&mut rng));
        prop_assert!(!is_sharing::<G>(&shares, threshold, &other));
        *shares.values_mut().nth(bent % usize::from(n)).unwrap() = other;
        prop_assert!(!is_sharing::<G>(&shares, threshold, &at(0)));
    }
}

//! One proof for all of a holder's partials in an envelope, under any number of keys.
//!
//! With shares `s_j`, `Y_j = s_j·B`, and points `P_i` that each belong to one share `j(i)`, the partials are
//! `Z_i = s_j(i)·P_i`. The holder proves that it knows every `s_j`, and that the same values satisfy
//! `Σ w_i·Z_i = Σ s_j(i)·w_i·P_i`. The weights `w_i` depend on all partials, so errors cannot be made to cancel.

use std::collections::BTreeMap;

use curve25519_dalek_5::traits::MultiscalarMul as _;
use curve25519_dalek_5::{EdwardsPoint, RistrettoPoint, Scalar};
use zeroize::Zeroizing;

use crate::base::collect::CollectMap as _;
use crate::base::key_tables;
use crate::crypto::group::{Ed25519, Group as _, Ristretto255, scalar};
use crate::crypto::hash::hash64;
use crate::schemes::evaluate::proof::weight;

/// From this many points on, it is faster to sum them with their short weights first.
const COMBINE_FROM: usize = 6;

type Term = (Scalar, RistrettoPoint);

/// The statement that a batch proof proves.
pub(super) struct Statement<'a> {
    /// Binds the holder and, for each request, its verifying share and everything that determines its points.
    pub(super) context: &'a [u8],
    /// Each request's verifying share and points.
    pub(super) requests: Vec<(&'a [u8; 32], &'a [RistrettoPoint])>,
}

impl Statement<'_> {
    fn seed(&self, partials: &[[u8; 32]]) -> Zeroizing<[u8; 64]> {
        hash64("symbolon/evaluate/batch/v1", &[self.context, partials.as_flattened()])
    }

    /// The weighted points of each verifying share, in ascending order of the share's encoding.
    fn by_share(&self, weights: &[Scalar]) -> BTreeMap<&[u8; 32], Vec<Term>> {
        let points = self.requests.iter().flat_map(|(share, points)| points.iter().map(move |point| (*share, point)));
        let mut terms = BTreeMap::<_, Vec<Term>>::new();
        for ((share, point), weight) in points.zip(weights) {
            terms.entry(share).or_default().push((*weight, *point));
        }
        terms
    }

    /// Encodes the proof: `c`, the response for each verifying share, then each partial. `shares` has one share for
    /// each request. The nonces also depend on the shares and the whole statement, so a repeated `random` is harmless.
    pub(super) fn prove(&self, shares: &[&Scalar], partials: &[[u8; 32]], random: &[u8; 32]) -> Zeroizing<Vec<u8>> {
        let seed = self.seed(partials);
        let shares = self.requests.iter().map(|(verifying, _)| *verifying).zip(shares).collect_map();
        let nonce = |share: &Scalar| {
            Ed25519::reduce(&hash64("symbolon/evaluate/batch-nonce/v1", &[share.as_bytes(), seed.as_slice(), random]))
        };
        let nonces = Zeroizing::new(Vec::from_iter(shares.values().map(|share| nonce(share))));
        // Preallocated, so that no reallocation leaves a copy of a secret behind.
        let mut factors = Zeroizing::new(Vec::with_capacity(partials.len()));
        let mut points = Vec::new();
        for (terms, nonce) in self.by_share(&weights(&seed, partials.len())).into_values().zip(nonces.iter()) {
            for (weight, point) in combined(terms) {
                factors.push(weight * nonce);
                points.push(point);
            }
        }
        let bases = Vec::from_iter(nonces.iter().map(EdwardsPoint::mul_base));
        let c = challenge(&seed, &bases, &RistrettoPoint::multiscalar_mul(factors.iter(), points));
        let responses = shares.values().zip(nonces.iter()).map(|(share, nonce)| (nonce + c * **share).to_bytes());
        Zeroizing::new([c.as_bytes(), Vec::from_iter(responses).as_flattened(), partials.as_flattened()].concat())
    }

    /// Verifies a proof and returns its partials; `None` if it is invalid.
    pub(super) fn verify(&self, proof: &[u8]) -> Option<Zeroizing<Vec<RistrettoPoint>>> {
        let ([c, rest @ ..], []) = proof.as_chunks() else { return None };
        let count: usize = self.requests.iter().map(|(_, points)| points.len()).sum();
        let (responses, encoded) = rest.split_at_checked(rest.len().checked_sub(count)?)?;
        let c = scalar::<Ed25519>(c)?;
        let seed = self.seed(encoded);
        let weights = weights(&seed, count);
        let by_share = self.by_share(&weights);
        if responses.len() != by_share.len() {
            return None;
        }
        let partials = Zeroizing::new(encoded.iter().map(Ristretto255::decompress).collect::<Option<Vec<_>>>()?);
        let scaled = |factor: Scalar, terms| combined(terms).into_iter().map(move |(w, point)| (w * factor, point));
        let mut bases = Vec::new();
        let mut sum = Vec::new();
        for ((verifying_share, terms), response) in by_share.into_iter().zip(responses) {
            let response = scalar::<Ed25519>(response)?;
            bases.push(key_tables::commitment(verifying_share, &Ed25519::decode(verifying_share)?, &response, &c));
            sum.extend(scaled(response, terms));
        }
        sum.extend(scaled(-c, weights.into_iter().zip(partials.iter().copied()).collect()));
        (challenge(&seed, &bases, &Ristretto255::vartime_sum(&sum)) == c).then_some(partials)
    }
}

fn weights(seed: &[u8; 64], count: usize) -> Vec<Scalar> {
    (0..).take(count).map(|index| weight(seed, index)).collect()
}

/// Collapses `terms` into one term with the same sum, if there are enough for that to be faster.
fn combined(terms: Vec<Term>) -> Vec<Term> {
    if terms.len() < COMBINE_FROM { terms } else { vec![(Scalar::ONE, Ristretto255::vartime_sum(&terms))] }
}

fn challenge(seed: &[u8; 64], bases: &[EdwardsPoint], sum: &RistrettoPoint) -> Scalar {
    let bases = Vec::from_iter(EdwardsPoint::compress_batch_alloc(bases).into_iter().map(|base| base.0));
    let sum = Zeroizing::new(Ristretto255::encode(sum));
    Ed25519::reduce(&hash64("symbolon/evaluate/batch-challenge/v1", &[seed, bases.as_flattened(), sum.as_slice()]))
}

#[cfg(test)]
#[expect(clippy::indexing_slicing, reason = "tests")]
mod tests {
    use super::*;
    use crate::crypto::group::commit;

    fn point(number: u64) -> RistrettoPoint {
        RistrettoPoint::mul_base(&Scalar::from(number))
    }

    /// One request for each of `keys`, proved by a holder that knows its shares and changes the partials first.
    fn is_accepted(keys: &[u64], change: impl Fn(&mut [RistrettoPoint])) -> bool {
        let shares = Vec::from_iter(keys.iter().map(|key| Scalar::from(*key)));
        let verifying = Vec::from_iter(shares.iter().map(commit::<Ed25519>));
        let points = Vec::from_iter((100..).take(keys.len()).map(point));
        let mut partials = Vec::from_iter(points.iter().zip(&shares).map(|(point, share)| point * share));
        change(&mut partials);
        let statement = Statement { context: b"test", requests: verifying.iter().zip(points.chunks(1)).collect() };
        let encoded = Vec::from_iter(partials.iter().map(Ristretto255::encode));
        let proof = statement.prove(&Vec::from_iter(&shares), &encoded, &[0; 32]);
        statement.verify(&proof).is_some_and(|proved| *proved == partials)
    }

    #[test]
    fn no_false_partial_hides_among_those_of_one_key_or_of_several() {
        let mixed = [9, 7, 7, 7, 8, 7, 7, 7, 9];
        for keys in [&[7, 7][..], &[7, 8], &[7; 2 * COMBINE_FROM], &mixed] {
            assert!(is_accepted(keys, |_| ()));
            for at in 1..keys.len() {
                assert!(!is_accepted(keys, |partials| partials[at] += point(1)));
                assert!(!is_accepted(keys, |partials| partials.swap(0, at)));
                assert!(!is_accepted(keys, |partials| {
                    partials[0] += point(1);
                    partials[at] -= point(1);
                }));
            }
        }
    }

    /// With one nonce for two challenges, the responses would give the share away.
    #[test]
    fn a_nonce_never_repeats_even_if_the_randomness_does() {
        let share = Scalar::from(7_u64);
        let other = Scalar::from(8_u64);
        let verifying = [share, other].map(|share| commit::<Ed25519>(&share));
        let points = [point(1), point(2)];
        let nonces = |context, second: u64| {
            let statement = Statement { context, requests: verifying.iter().zip(points.chunks(1)).collect() };
            let partials = [point(7), point(second)].map(|partial| Ristretto255::encode(&partial));
            let proof = statement.prove(&[&share, &other], &partials, &[0; 32]);
            let [c, z1, z2] = [0, 1, 2].map(|at| Scalar::from_bytes_mod_order(proof.as_chunks().0[at]));
            let (first, second) = if verifying[0] < verifying[1] { (share, other) } else { (other, share) };
            [z1 - c * first, z2 - c * second].map(|nonce| nonce.to_bytes())
        };
        let all = [nonces(b"one", 16), nonces(b"two", 16), nonces(b"one", 17)];
        assert_eq!(std::collections::BTreeSet::from_iter(all.as_flattened()).len(), 6);
    }
}

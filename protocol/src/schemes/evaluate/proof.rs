//! A share's multiples of some points, with one Chaum-Pedersen proof that they match its verifying share.
//!
//! With share `s`, `Y = s·B` and points `P_i`: `Z_i = s·P_i`, `c = H(context, P_i, Z_i, k·B, k·M)`, `z = k + c·s`. As
//! in RFC 9497, `M` is a random linear combination of the points, so that a further point costs one multiplication and
//! not two. `Y` is in edwards25519 and the points may be in ristretto255: both groups have the same prime order.

use curve25519_dalek_5::{EdwardsPoint, RistrettoPoint, Scalar};
use zeroize::Zeroizing;

use crate::crypto::group::polynomial::weighted_sum;
use crate::crypto::group::{Ed25519, Group, Ristretto255, scalar};
use crate::crypto::hash::hash64;
use crate::crypto::secrecy::declassify;

/// A group whose points are multiplied by shares of an Ed25519 sharing.
pub(super) trait Target: Group<Scalar = Scalar, Encoding = [u8; 32]> {
    /// Decodes a point of the prime-order group. Partials are secret, so unlike [`Group::decode`] this caches nothing.
    fn decode_partial(bytes: &[u8; 32]) -> Option<Self::Point>;
}

impl Target for Ristretto255 {
    fn decode_partial(bytes: &[u8; 32]) -> Option<RistrettoPoint> {
        Self::decompress(bytes)
    }
}

impl Target for Ed25519 {
    fn decode_partial(bytes: &[u8; 32]) -> Option<EdwardsPoint> {
        Self::decompress(bytes).filter(EdwardsPoint::is_torsion_free)
    }
}

/// The 128-bit weight of a point in a random linear combination.
pub(super) fn weight(seed: &[u8; 64], index: u32) -> Scalar {
    let hash = hash64("symbolon/evaluate/weight/v1", &[seed, &index.to_be_bytes()]);
    // The running time of a sum depends on its weights. They can be public: a hash of unguessable partials reveals
    // nothing about them.
    Scalar::from(declassify(hash.iter().take(16).fold(0_u128, |sum, byte| sum << 8 | u128::from(*byte))))
}

/// The statement that a Chaum-Pedersen proof proves.
pub(super) struct Statement<'a, G: Target> {
    /// Binds the request, the holder, and its verifying share.
    pub(super) context: &'a [u8],
    pub(super) points: &'a [G::Point],
    /// The encodings of `points`.
    pub(super) encoded: &'a [[u8; 32]],
}

impl<G: Target> Statement<'_, G> {
    fn challenge(&self, partials: &[[u8; 32]], base: &EdwardsPoint, combined: &G::Point) -> Scalar {
        let base = Ed25519::encode(base);
        let combined = Zeroizing::new(G::encode(combined));
        let parts = [self.context, self.encoded.as_flattened(), partials.as_flattened(), &base, combined.as_slice()];
        G::reduce(&hash64("symbolon/evaluate/challenge/v1", &parts))
    }

    /// 128-bit weights for all points but the first, whose weight is 1. They depend on the partials, so errors cannot
    /// be made to cancel.
    fn weights(&self, partials: &[[u8; 32]]) -> Vec<Scalar> {
        let seed = hash64(
            "symbolon/evaluate/weights/v1",
            &[self.context, self.encoded.as_flattened(), partials.as_flattened()],
        );
        (1..).take(self.points.len().saturating_sub(1)).map(|index| weight(&seed, index)).collect()
    }

    fn combine(weights: &[Scalar], points: &[G::Point]) -> G::Point {
        match points {
            [] => G::vartime_sum(&[]),
            [only] => *only,
            [first, rest @ ..] => *first + weighted_sum::<G>(weights, rest.iter().copied()),
        }
    }

    /// Encodes the proof: `c`, `z`, then each partial. The nonce is derived from the share and everything that the
    /// challenge covers.
    pub(super) fn prove(&self, share: &Scalar) -> Zeroizing<Vec<u8>> {
        let seed =
            hash64("symbolon/evaluate/proof-nonce/v1", &[share.as_bytes(), self.context, self.encoded.as_flattened()]);
        let k = Zeroizing::new(G::reduce(&seed));
        let partials: Zeroizing<Vec<[u8; 32]>> =
            Zeroizing::new(self.points.iter().map(|point| G::encode(&(*point * share))).collect());
        let combined = Self::combine(&self.weights(&partials), self.points);
        let c = self.challenge(&partials, &EdwardsPoint::mul_base(&k), &(combined * *k));
        let z = *k + c * share;
        Zeroizing::new([c.as_bytes(), z.as_bytes(), partials.as_flattened()].concat())
    }

    /// Verifies a proof and returns its partials; `None` if it is invalid.
    pub(super) fn verify(&self, verifying_share: &EdwardsPoint, proof: &[u8]) -> Option<Vec<G::Point>> {
        let ([c, z, encoded @ ..], []) = proof.as_chunks() else { return None };
        let c = scalar::<G>(c)?;
        let z = scalar::<G>(z)?;
        if encoded.len() != self.points.len() {
            return None;
        }
        let partials: Vec<G::Point> = encoded.iter().map(G::decode_partial).collect::<Option<_>>()?;
        let base = Ed25519::vartime_double_mul(&-c, verifying_share, &z);
        let weights = self.weights(encoded);
        let combined =
            G::vartime_sum(&[(z, Self::combine(&weights, self.points)), (-c, Self::combine(&weights, &partials))]);
        (self.challenge(encoded, &base, &combined) == c).then_some(partials)
    }
}

#[cfg(test)]
#[expect(clippy::indexing_slicing, reason = "tests")]
mod tests {
    use super::*;

    /// The holder knows its share, and proves false partials as it would true ones.
    #[test]
    fn no_false_partial_hides_in_the_combination() {
        let point = |number: u64| RistrettoPoint::mul_base(&Scalar::from(number));
        let share = Scalar::from(77_u64);
        let k = Scalar::from(5_u64);
        let points = [2, 3, 4].map(point);
        let encoded = points.map(|point| Ristretto255::encode(&point));
        let statement = Statement::<Ristretto255> { context: b"test", points: &points, encoded: &encoded };
        let partials = |errors: [Scalar; 3]| {
            [0, 1, 2].map(|at| Ristretto255::encode(&(points[at] * share + point(9) * errors[at])))
        };
        let is_accepted = |errors| {
            let partials = partials(errors);
            let combined = Statement::<Ristretto255>::combine(&statement.weights(&partials), &points);
            let c = statement.challenge(&partials, &EdwardsPoint::mul_base(&k), &(combined * k));
            let proof = [c.as_bytes(), (k + c * share).as_bytes(), partials.as_flattened()].concat();
            statement.verify(&EdwardsPoint::mul_base(&share), &proof).is_some()
        };
        let zero = Scalar::ZERO;
        let one = Scalar::ONE;
        assert!(is_accepted([zero; 3]));
        let honest = statement.weights(&partials([zero; 3]));
        for errors in
            [[one, zero, zero], [zero, zero, one], [one, -one, zero], [zero, one, -one], [-honest[0], one, zero]]
        {
            assert!(!is_accepted(errors), "{errors:?}");
        }
    }

    /// Prover and verifier would agree on any other combination too, but not with another release.
    #[test]
    fn the_combination_is_the_weighted_sum() {
        let point = |number: u64| RistrettoPoint::mul_base(&Scalar::from(number));
        let combined = Statement::<Ristretto255>::combine(&[5_u64, 7].map(Scalar::from), &[2, 3, 4].map(point));
        assert_eq!(combined, point(2 + 5 * 3 + 7 * 4));
    }
}

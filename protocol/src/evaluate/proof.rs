//! A share's multiples of some points, with one Chaum-Pedersen proof that they match its verifying share.
//!
//! With share `s`, `Y = s·B` and points `P_i`: `Z_i = s·P_i`, `c = H(context, Y, k·B, P_i, Z_i, k·P_i, ...)`, `z = k + c·s`.
//! `Y` is in edwards25519 and the points may be in ristretto255: both groups have the same prime order.

use curve25519_dalek_5::{EdwardsPoint, RistrettoPoint, Scalar};
use zeroize::Zeroizing;

use super::hash::hash64;
use crate::group::{Ed25519, Group, Ristretto255, scalar};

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

/// What a proof is about.
pub(super) struct Statement<'a, G: Target> {
    /// Binds the request, the holder, and its verifying share.
    pub(super) context: &'a [u8],
    pub(super) points: &'a [G::Point],
    /// Their encodings.
    pub(super) encoded: &'a [[u8; 32]],
}

impl<G: Target> Statement<'_, G> {
    fn challenge(&self, partials: &[[u8; 32]], base: &EdwardsPoint, others: impl Iterator<Item = G::Point>) -> Scalar {
        let others: Zeroizing<Vec<[u8; 32]>> = Zeroizing::new(others.map(|point| G::encode(&point)).collect());
        let base = Ed25519::encode(base);
        let parts = [self.context, self.encoded.as_flattened(), partials.as_flattened(), &base, others.as_flattened()];
        G::reduce(&hash64("symbolon/evaluate/challenge/v1", &parts))
    }

    /// `c`, `z`, then each partial. The nonce is derived from the share and everything that the challenge covers.
    pub(super) fn prove(&self, share: &Scalar) -> Zeroizing<Vec<u8>> {
        let seed =
            hash64("symbolon/evaluate/proof-nonce/v1", &[share.as_bytes(), self.context, self.encoded.as_flattened()]);
        let k = Zeroizing::new(G::reduce(&seed));
        let partials: Zeroizing<Vec<[u8; 32]>> =
            Zeroizing::new(self.points.iter().map(|point| G::encode(&(*point * share))).collect());
        let c = self.challenge(&partials, &EdwardsPoint::mul_base(&k), self.points.iter().map(|point| *point * *k));
        let z = *k + c * share;
        Zeroizing::new([c.as_bytes(), z.as_bytes(), partials.as_flattened()].concat())
    }

    /// The partials in a proof, if it holds.
    pub(super) fn verify(&self, verifying_share: &EdwardsPoint, proof: &[u8]) -> Option<Vec<G::Point>> {
        let ([c, z, encoded @ ..], []) = proof.as_chunks() else { return None };
        let (c, z) = (scalar::<G>(c)?, scalar::<G>(z)?);
        if encoded.len() != self.points.len() {
            return None;
        }
        let partials: Vec<G::Point> = encoded.iter().map(G::decode_partial).collect::<Option<_>>()?;
        let base = Ed25519::vartime_double_mul(&-c, verifying_share, &z);
        let others =
            self.points.iter().zip(&partials).map(|(point, partial)| G::vartime_sum(&[(z, *point), (-c, *partial)]));
        (self.challenge(encoded, &base, others) == c).then_some(partials)
    }
}

//! Batch verification of signatures under one key.
//!
//! A signature is valid if s B = R + c A. The key A was decoded as a point of prime order, R is a sum of such points,
//! and s is reduced, so this equation is all of strict RFC 8032 verification. A linear combination of the equations
//! with hash-derived factors holds only if each one does, except with probability 2^-128.

use curve25519_dalek_5::constants::ED25519_BASEPOINT_POINT;
use curve25519_dalek_5::traits::{IsIdentity as _, VartimeMultiscalarMul as _};
use curve25519_dalek_5::{EdwardsPoint, Scalar};
use sha2::{Digest as _, Sha512};

/// An aggregated signature that has not been verified yet.
pub struct Candidate {
    pub(super) signature: [u8; 64],
    /// The group commitment R, of prime order and not the identity.
    pub(super) commitment: EdwardsPoint,
    /// The challenge c.
    pub(super) challenge: Scalar,
    /// The response s, which is the sum of the signature shares.
    pub(super) sum: Scalar,
}

/// Returns the signatures if all are valid under `key`, which must have prime order.
pub(in crate::schemes::sign) fn verify_batch(key: &EdwardsPoint, candidates: &[Candidate]) -> Option<Vec<[u8; 64]>> {
    let mut all = Sha512::new().chain_update(b"symbolon/together/v1").chain_update(key.compress().as_bytes());
    for candidate in candidates {
        all.update(candidate.signature);
        all.update(candidate.challenge.as_bytes());
    }
    let mut of_base = Scalar::ZERO;
    let mut of_key = Scalar::ZERO;
    let mut factors = Vec::with_capacity(candidates.len().saturating_add(2));
    for (number, candidate) in (0_u64..).zip(candidates) {
        let hash = all.clone().chain_update(number.to_be_bytes()).finalize();
        let factor = hash.first_chunk().map_or(Scalar::ONE, |half: &[u8; 16]| Scalar::from(u128::from_le_bytes(*half)));
        of_base -= factor * candidate.sum;
        of_key += factor * candidate.challenge;
        // Left positive, so that it stays half as long as a scalar and costs half as much.
        factors.push(factor);
    }
    factors.extend([of_base, of_key]);
    let points = candidates.iter().map(|candidate| candidate.commitment).chain([ED25519_BASEPOINT_POINT, *key]);
    let rest = EdwardsPoint::vartime_multiscalar_mul(factors, points);
    rest.is_identity().then(|| candidates.iter().map(|candidate| candidate.signature).collect())
}

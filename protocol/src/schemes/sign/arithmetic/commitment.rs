//! Nonces and validated nonce commitments.

use std::sync::Arc;

use curve25519_dalek_5::edwards::CompressedEdwardsY;
use curve25519_dalek_5::traits::{Identity as _, IsIdentity as _};
use curve25519_dalek_5::{EdwardsPoint, Scalar};
use rand_core::{CryptoRng, RngCore};
use sha2::{Digest as _, Sha512};
use zeroize::Zeroizing;

use super::fast::CONTEXT;
use crate::base::identity::is_reduced;
use crate::crypto::secrecy::declassify;
use crate::format::v1::signing::{CommitmentPair, SentPair};

/// 1/8 modulo the order of the group, little-endian.
const ONE_EIGHTH: [u8; 32] = [
    0x79, 0x2f, 0xdc, 0xe2, 0x29, 0xe5, 0x06, 0x61, 0xd0, 0xda, 0x1c, 0x7d, 0xb3, 0x9d, 0xd3, 0x07, 0, 0, 0, 0, 0, 0,
    0, 0, 0, 0, 0, 0, 0, 0, 0, 0x06,
];

/// Decodes a point that is canonical, of prime order and not the identity.
pub(in crate::schemes::sign) fn decode_point(bytes: &[u8; 32]) -> Option<EdwardsPoint> {
    decompress(bytes).filter(|point| !point.is_identity() && has_prime_order(point))
}

/// Decompresses a point with y < p. This also accepts a set sign bit for x = 0, but both such points have small order,
/// and every caller rejects them.
fn decompress(bytes: &[u8; 32]) -> Option<EdwardsPoint> {
    CompressedEdwardsY(*bytes).decompress().filter(|_| is_reduced(bytes))
}

/// Tests L P = 0 as (L-1) P = -P, because the scalar L would reduce to zero and hide a torsion component. It runs in
/// variable time, which is a fifth faster and safe for public points.
fn has_prime_order(point: &EdwardsPoint) -> bool {
    EdwardsPoint::vartime_double_scalar_mul_basepoint(&-Scalar::ONE, point, &Scalar::ZERO) == -point
}

/// Commitments to a hiding and a binding nonce, validated or generated locally: points of prime order, not the
/// identity.
#[derive(Clone)]
pub struct Commitment(Arc<Points>);

/// The points of a [`Commitment`]. They are kept behind an `Arc`, because they take 384 bytes and are cloned often.
struct Points {
    encoded: CommitmentPair,
    hiding: EdwardsPoint,
    binding: EdwardsPoint,
}

impl Commitment {
    /// Decodes and checks a pair: each point must be canonical, of prime order and not the identity.
    #[must_use]
    pub fn decode(pair: &CommitmentPair) -> Option<Self> {
        let hiding = decode_point(&pair.hiding)?;
        let binding = decode_point(&pair.binding)?;
        Some(Self(Arc::new(Points { encoded: *pair, hiding, binding })))
    }

    /// Decodes pairs that were sent divided by eight. Multiplying by the cofactor yields a point of prime order or the
    /// identity, so no subgroup check is needed. `None` if any pair is invalid.
    pub fn decode_sent(sent: impl IntoIterator<Item = SentPair>) -> Option<Vec<Self>> {
        let decode = |SentPair(pair)| {
            let eighths = [decompress(&pair.hiding)?, decompress(&pair.binding)?];
            Some(eighths.each_ref().map(EdwardsPoint::mul_by_cofactor))
        };
        let points = sent.into_iter().map(decode).collect::<Option<Vec<_>>>()?;
        // Compress in one batch, which shares the field inversion that dominates the cost.
        let encoded = EdwardsPoint::compress_batch_alloc(points.as_flattened());
        let (encoded, _) = encoded.as_chunks();
        points.iter().zip(encoded).map(|(points, encoded)| Self::of(*points, *encoded)).collect()
    }

    /// Builds a commitment from points in the prime-order subgroup and their encodings. `None` if either is the
    /// identity.
    fn of([hiding, binding]: [EdwardsPoint; 2], encoded: [CompressedEdwardsY; 2]) -> Option<Self> {
        let is_good = !encoded.contains(&CompressedEdwardsY::identity());
        is_good.then(|| Self(Arc::new(Points { encoded: pair_of(encoded), hiding, binding })))
    }

    /// The canonical encodings, which are what is hashed (RFC 9591 section 4.3).
    #[must_use]
    pub fn encoded(&self) -> &CommitmentPair {
        &self.0.encoded
    }

    pub(super) fn hiding(&self) -> &EdwardsPoint {
        &self.0.hiding
    }

    pub(super) fn binding(&self) -> &EdwardsPoint {
        &self.0.binding
    }
}

fn pair_of([hiding, binding]: [CompressedEdwardsY; 2]) -> CommitmentPair {
    CommitmentPair { hiding: hiding.to_bytes(), binding: binding.to_bytes() }
}

impl_fmt!(Debug for Commitment, |this| "Commitment({:?})", this.encoded());

/// A hiding and a binding nonce; boxed, so that a move leaves no copy.
pub(super) type SecretPair = Box<Zeroizing<[Scalar; 2]>>;

/// A hiding and a binding nonce and the commitments to them. For one use: no `Clone`, no encoding, wiped when dropped.
pub struct Nonces {
    secret: SecretPair,
    commitment: Commitment,
    sent: SentPair,
}

impl Nonces {
    /// Generates `count` pairs as in RFC 9591, sections 4.1 and 5.1. They are hedged with the share, so a weak
    /// generator alone does not reveal them.
    pub(super) fn generate(share: &Scalar, count: usize, rng: &mut (impl RngCore + CryptoRng)) -> Option<Vec<Self>> {
        let mut randomness = Zeroizing::new(vec![[[0; 32]; 2]; count]);
        rng.fill_bytes(randomness.as_flattened_mut().as_flattened_mut());
        let pair = |randomness: &[[u8; 32]; 2]| {
            let mut secret = Box::new(Zeroizing::new([Scalar::ZERO; 2]));
            for (nonce, randomness) in secret.iter_mut().zip(randomness.iter()) {
                nonce_generate(share, randomness, nonce);
            }
            secret
        };
        Self::of(randomness.iter().map(pair).collect())
    }

    /// Computes the commitments in constant time, with the base point table. `None` if a nonce is zero.
    pub(super) fn of(secrets: Vec<SecretPair>) -> Option<Vec<Self>> {
        let eighth = Scalar::from_bytes_mod_order(ONE_EIGHTH);
        let points = |secret: &SecretPair| {
            let [hiding, binding] =
                secret.each_ref().map(|nonce| EdwardsPoint::mul_base(&Zeroizing::new(nonce * eighth)));
            [hiding, binding, hiding.mul_by_cofactor(), binding.mul_by_cofactor()]
        };
        let points: Vec<_> = secrets.iter().map(points).collect();
        let encoded = EdwardsPoint::compress_batch_alloc(points.as_flattened());
        let (encoded, _) = encoded.as_chunks();
        let pair = |((secret, points), encoded): ((_, [_; 4]), &[_; 4])| {
            let [_, _, hiding, binding] = points;
            // The commitments are public: they are sent to the coordinator.
            let [h, b, h8, b8] = declassify(*encoded);
            let commitment = Commitment::of([hiding, binding], [h8, b8])?;
            Some(Self { secret, commitment, sent: SentPair(pair_of([h, b])) })
        };
        secrets.into_iter().zip(points).zip(encoded).map(pair).collect()
    }

    /// The hiding and the binding nonce.
    pub(super) fn secret(&self) -> &[Scalar; 2] {
        &self.secret
    }

    /// The commitments, which need no validation.
    #[must_use]
    pub fn commitment(&self) -> &Commitment {
        &self.commitment
    }

    /// The commitments divided by eight.
    #[must_use]
    pub fn sent(&self) -> SentPair {
        self.sent
    }
}

impl_fmt!(Debug for Nonces, |this| "Nonces({:?}, not shown)", this.commitment);

/// H3 over the randomness and the encoded share (RFC 9591 section 4.1).
fn nonce_generate(share: &Scalar, randomness: &[u8; 32], nonce: &mut Scalar) {
    let hash = Sha512::new().chain_update(CONTEXT).chain_update(b"nonce");
    let mut wide = Zeroizing::new([0; 64]);
    hash.chain_update(randomness).chain_update(share.as_bytes()).finalize_into((&mut *wide).into());
    *nonce = Scalar::from_bytes_mod_order_wide(&wide);
}

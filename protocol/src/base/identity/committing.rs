//! Identities whose Ed25519 public key commits to an ML-DSA key (`docs/spec/strict.md`).

use curve25519_dalek::edwards::CompressedEdwardsY;
use curve25519_dalek::{EdwardsPoint, Scalar};
use ed25519_dalek::VerifyingKey;
use ed25519_dalek::hazmat::{ExpandedSecretKey, raw_sign};
use ml_dsa::{ExpandedSigningKey, MlDsa44};
use rand_core::{CryptoRng, RngCore};
use sha2::{Digest as _, Sha512};
use zeroize::Zeroizing;

use super::{PublicKey, Signature};
use crate::base::wire::Writer;

pub(super) const ML_DSA_KEY_BYTES: usize = 1_312;
pub(super) const ML_DSA_SIGNATURE_BYTES: usize = 2_420;

/// `SHA-512(bytes(tag) || parts)`. All parts have fixed lengths.
fn wide_hash(tag: &str, parts: &[&[u8]]) -> Zeroizing<[u8; 64]> {
    let mut prefix = Writer::default();
    prefix.bytes(tag.as_bytes());
    let hash = parts.iter().fold(Sha512::new_with_prefix(prefix.finish()), Sha512::chain_update);
    Zeroizing::new(hash.finalize().into())
}

/// A secret of 32 bytes that is derived from the seed.
fn derive(tag: &str, seed: &[u8; 32]) -> Zeroizing<[u8; 32]> {
    Zeroizing::new(wide_hash(tag, &[seed]).first_chunk().copied().unwrap_or_default())
}

/// The two keys that a public key commits to.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Opening {
    /// A0, an encoded point.
    inner: [u8; 32],
    pub(super) ml_dsa: [u8; ML_DSA_KEY_BYTES],
}
crate::wire_struct!(Opening { inner, ml_dsa });

impl Opening {
    pub(super) fn tweak(&self) -> Scalar {
        Scalar::from_bytes_mod_order_wide(&wide_hash("symbolon/identity/tweak/v1", &[&self.inner, &self.ml_dsa]))
    }

    /// Whether `identity` is the commitment to these keys.
    pub(super) fn opens(&self, identity: &PublicKey) -> bool {
        let commitment = |inner| inner + EdwardsPoint::mul_base(&self.tweak());
        CompressedEdwardsY(self.inner).decompress().is_some_and(|inner| commitment(inner).compress().0 == identity.0)
    }
}

/// The secrets of a committing identity. Whoever breaks the curve learns the scalar, and nothing else.
pub(super) struct CommittingKey {
    seed: Zeroizing<[u8; 32]>,
    curve: ExpandedSecretKey,
    public: VerifyingKey,
    ml_dsa: ExpandedSigningKey<MlDsa44>,
    pub(super) opening: Opening,
}

impl CommittingKey {
    pub(super) fn from_seed(seed: &[u8; 32]) -> Box<Self> {
        let ml_dsa = ExpandedSigningKey::<MlDsa44>::from_seed((&*derive("symbolon/identity/ml-dsa/v1", seed)).into());
        let inner =
            Zeroizing::new(Scalar::from_bytes_mod_order_wide(&wide_hash("symbolon/identity/scalar/v1", &[seed])));
        let opening = Opening {
            inner: EdwardsPoint::mul_base(&inner).compress().0,
            ml_dsa: ml_dsa.verifying_key().encode().into(),
        };
        let prefix = derive("symbolon/identity/nonce/v1", seed);
        let curve = ExpandedSecretKey { scalar: *inner + opening.tweak(), hash_prefix: *prefix };
        Box::new(Self { seed: Zeroizing::new(*seed), public: VerifyingKey::from(&curve), curve, ml_dsa, opening })
    }

    pub(super) fn seed(&self) -> &[u8; 32] {
        &self.seed
    }

    pub(super) fn public(&self) -> PublicKey {
        PublicKey(self.public.to_bytes())
    }

    /// Signs as RFC 8032 does after its first step.
    pub(super) fn sign(&self, message: &[u8]) -> Signature {
        Signature(raw_sign::<Sha512>(&self.curve, message, &self.public).to_bytes())
    }

    /// Signs with ML-DSA and an empty context, hedged as FIPS 204 recommends.
    pub(super) fn sign_ml_dsa(
        &self,
        message: &[u8],
        rng: &mut (impl RngCore + CryptoRng),
    ) -> [u8; ML_DSA_SIGNATURE_BYTES] {
        let mut random = Zeroizing::new([0; 32]);
        rng.fill_bytes(&mut *random);
        // FIPS 204, algorithm 2: a zero byte and the length of the context precede the message.
        self.ml_dsa.sign_internal(&[&[0, 0], message], (&*random).into()).encode().into()
    }
}

//! Identities whose Ed25519 public key commits to an ML-DSA key (`docs/spec/strict.md`).

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use curve25519_dalek::edwards::CompressedEdwardsY;
use curve25519_dalek::{EdwardsPoint, Scalar};
use ed25519_dalek::VerifyingKey;
use ed25519_dalek::hazmat::{ExpandedSecretKey, raw_sign};
use sha2::{Digest as _, Sha512};
use zeroize::Zeroizing;

use super::kinds::{Protection, protection_of};
use super::ml_dsa::{KEY_BYTES, MlDsaKey};
use super::{Identity, PublicKey, Secret, Signature, tagged_hash, tagged_preimage};
use crate::base::id::ClusterId;
use crate::base::memo::{Memo, lock};
use crate::base::wire::{Writer, encode};

/// How many of its latest signatures an identity can still vouch for.
const REMEMBERED: usize = 4_096;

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
pub struct Opening {
    /// A0, an encoded point.
    inner: [u8; 32],
    pub(super) ml_dsa: [u8; KEY_BYTES],
}
crate::wire_struct!(Opening { inner, ml_dsa });
impl_fmt!(Debug for Opening, |_| "Opening");

impl Opening {
    pub(super) fn tweak(&self) -> Scalar {
        Scalar::from_bytes_mod_order_wide(&wide_hash("symbolon/identity/tweak/v1", &[&self.inner, &self.ml_dsa]))
    }

    /// The public key that commits to these keys. `None` if A0 is no point.
    #[must_use]
    pub fn commitment(&self) -> Option<PublicKey> {
        let inner = CompressedEdwardsY(self.inner).decompress()?;
        Some(PublicKey((inner + EdwardsPoint::mul_base(&self.tweak())).compress().0))
    }

    /// Whether `identity` is the commitment to these keys.
    #[must_use]
    pub fn opens(&self, identity: &PublicKey) -> bool {
        /// Openings that were checked lately. Every voucher of an identity has the same.
        static CHECKED: Memo<PublicKey, 1_024> = Memo::new();
        let id = tagged_hash("symbolon/identity/opening/v1", &encode(self));
        CHECKED.get_or_compute(id.as_bytes(), || self.commitment()) == Some(*identity)
    }
}

/// Creates the committing identity of a seed. It shares no secret with [`Identity::from_seed`] of the same seed.
#[must_use]
pub fn committing_identity(seed: &[u8; 32]) -> Identity {
    CommittingKey::expand(seed, MlDsaKey::hedged).into_identity()
}

/// A node's identity, able to vouch. A plain one keeps its public key and its signatures, and vouches with the ML-DSA
/// key of its seed's committing identity, which counts once a switch has bound it. Never store the result: its file
/// would name the wrong kind.
#[must_use]
pub fn vouching_identity(node: &Identity) -> Identity {
    CommittingKey::bind(node, MlDsaKey::hedged)
}

/// Like [`vouching_identity`], but its vouchers draw no randomness. For the simulator.
#[must_use]
pub fn reproducible_vouching_identity(node: &Identity) -> Identity {
    CommittingKey::bind(node, MlDsaKey::deterministic)
}

/// Like [`committing_identity`], but its vouchers draw no randomness. For the simulator and for test vectors.
#[must_use]
pub fn reproducible_identity(seed: &[u8; 32]) -> Identity {
    CommittingKey::expand(seed, MlDsaKey::deterministic).into_identity()
}

/// What an attacker who breaks the curve has of an identity: its scalar, and nothing else of its seed. The signatures
/// of the result verify under the victim's public key. Its vouchers are made with another ML-DSA key, and do not.
/// For tests and the simulator.
#[must_use]
pub fn forging_identity(victim: &Identity) -> Identity {
    let scalar = match &victim.0 {
        Secret::Plain(key) => key.to_scalar(),
        Secret::Committing(key) => key.scalar(),
    };
    let seed = Zeroizing::new(*victim.public().as_bytes());
    let ml_dsa = MlDsaKey::deterministic(&seed);
    let opening = Opening { inner: *seed, ml_dsa: ml_dsa.public() };
    CommittingKey::assemble(seed, ExpandedSecretKey { scalar, hash_prefix: [0; 32] }, ml_dsa, opening).into_identity()
}

/// A signature that its identity is known to have made, which is more than that it verifies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OwnSignature {
    pub(super) signer: PublicKey,
    pub(super) signature: Signature,
}

impl OwnSignature {
    /// The identity that made it.
    #[must_use]
    pub const fn signer(&self) -> PublicKey {
        self.signer
    }
}

/// The secrets of a committing identity. Whoever breaks the curve learns the scalar, and nothing else.
pub struct CommittingKey {
    seed: Zeroizing<[u8; 32]>,
    curve: ExpandedSecretKey,
    public: VerifyingKey,
    /// The key that commits to `opening`. It differs from `public` only for a node that a switch has bound.
    commitment: PublicKey,
    pub(super) ml_dsa: MlDsaKey,
    opening: Opening,
    /// The latest signatures that need a voucher, oldest first.
    made: Mutex<VecDeque<Signature>>,
}
impl_fmt!(Debug for CommittingKey, |this| "CommittingKey({}, secret not shown)", this.public());

impl CommittingKey {
    fn expand(seed: &[u8; 32], expand_ml_dsa: fn(&[u8; 32]) -> MlDsaKey) -> Self {
        let ml_dsa = expand_ml_dsa(&derive("symbolon/identity/ml-dsa/v1", seed));
        let inner =
            Zeroizing::new(Scalar::from_bytes_mod_order_wide(&wide_hash("symbolon/identity/scalar/v1", &[seed])));
        let opening = Opening { inner: EdwardsPoint::mul_base(&inner).compress().0, ml_dsa: ml_dsa.public() };
        let prefix = derive("symbolon/identity/nonce/v1", seed);
        let curve = ExpandedSecretKey { scalar: *inner + opening.tweak(), hash_prefix: *prefix };
        Self::assemble(Zeroizing::new(*seed), curve, ml_dsa, opening)
    }

    fn assemble(seed: Zeroizing<[u8; 32]>, curve: ExpandedSecretKey, ml_dsa: MlDsaKey, opening: Opening) -> Self {
        let public = VerifyingKey::from(&curve);
        Self { seed, public, commitment: PublicKey(public.to_bytes()), curve, ml_dsa, opening, made: Mutex::default() }
    }

    fn bind(node: &Identity, expand_ml_dsa: fn(&[u8; 32]) -> MlDsaKey) -> Identity {
        match &node.0 {
            Secret::Committing(key) => Identity(Secret::Committing(Arc::clone(key))),
            Secret::Plain(key) => {
                let curve = ExpandedSecretKey::from(key.as_bytes());
                Self { curve, public: key.verifying_key(), ..Self::expand(key.as_bytes(), expand_ml_dsa) }
                    .into_identity()
            }
        }
    }

    fn into_identity(self) -> Identity {
        Identity(Secret::Committing(Arc::new(self)))
    }

    /// The secrets of an identity, if it is committing.
    #[must_use]
    pub const fn of(identity: &Identity) -> Option<&Arc<Self>> {
        match &identity.0 {
            Secret::Plain(_) => None,
            Secret::Committing(key) => Some(key),
        }
    }

    pub(super) fn seed(&self) -> &[u8; 32] {
        &self.seed
    }

    /// The Ed25519 public key.
    #[must_use]
    pub fn public(&self) -> PublicKey {
        PublicKey(self.public.to_bytes())
    }

    /// The key that commits to the ML-DSA key.
    #[must_use]
    pub const fn commitment(&self) -> PublicKey {
        self.commitment
    }

    /// The keys that [`Self::commitment`] commits to.
    #[must_use]
    pub const fn opening(&self) -> &Opening {
        &self.opening
    }

    /// The discrete logarithm of the public key.
    pub(super) const fn scalar(&self) -> Scalar {
        self.curve.scalar
    }

    /// Signs as RFC 8032 does after its first step.
    pub(super) fn sign_raw(&self, message: &[u8]) -> Signature {
        Signature(raw_sign::<Sha512>(&self.curve, message, &self.public).to_bytes())
    }

    /// Signs for a domain, and remembers the signature if it will need a voucher.
    pub(super) fn sign_tagged(&self, tag: &str, cluster: &ClusterId, payload: &[u8]) -> Signature {
        let signature = self.sign_raw(&tagged_preimage(tag, cluster, payload));
        if protection_of(tag) == Some(Protection::Vouched) {
            let mut made = lock(&self.made);
            if made.len() == REMEMBERED {
                made.pop_front();
            }
            made.push_back(signature);
        }
        signature
    }

    /// Signs the content of a TLS 1.3 `CertificateVerify` or of an X.509 certificate. `None` for anything else, which
    /// could be the preimage of a statement.
    #[must_use]
    pub fn sign_for_tls(&self, message: &[u8]) -> Option<Signature> {
        const DER_SEQUENCE: u8 = 0x30;
        matches!(message.first(), Some(&(b' ' | DER_SEQUENCE))).then(|| self.sign_raw(message))
    }

    /// Finds a signature among those that this identity has made lately. A forgery is never among them.
    #[must_use]
    pub fn recall(&self, signature: &Signature) -> Option<OwnSignature> {
        lock(&self.made).iter().rev().any(|made| made == signature).then(|| self.own(*signature))
    }

    /// Like [`Self::recall`], and forgets the signature, so that a busy signer does not crowd out its others.
    #[must_use]
    pub fn claim(&self, signature: &Signature) -> Option<OwnSignature> {
        let mut made = lock(&self.made);
        let index = made.iter().rposition(|made| made == signature)?;
        made.remove(index).map(|signature| self.own(signature))
    }

    /// Signs for a domain, for a caller that vouches for the signature itself.
    pub(crate) fn sign_own(&self, tag: &str, cluster: &ClusterId, payload: &[u8]) -> (Signature, OwnSignature) {
        let signature = self.sign_raw(&tagged_preimage(tag, cluster, payload));
        (signature, self.own(signature))
    }

    fn own(&self, signature: Signature) -> OwnSignature {
        OwnSignature { signer: self.public(), signature }
    }
}

#[cfg(test)]
#[expect(clippy::indexing_slicing, reason = "tests")]
mod tests {
    mod constant_time {
        use super::super::*;
        use crate::crypto::secrecy::testing::{secret, sent, without_leaks};

        #[test]
        fn a_committing_identity_is_derived_and_signs() {
            without_leaks(|| {
                // ML-DSA samples by rejection, and is left out.
                let key = CommittingKey::expand(&secret([1; 32]), |_| MlDsaKey::deterministic(&[2; 32]));
                let signature = sent(key.sign_raw(b"message").as_bytes());
                let public = sent(key.public().as_bytes());
                assert!(
                    PublicKey(public.as_chunks().0[0]).verifies_raw(b"message", &Signature(signature.as_chunks().0[0]))
                );
            });
        }
    }
}

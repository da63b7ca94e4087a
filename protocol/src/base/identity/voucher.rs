//! Vouchers, by which a committing identity confirms its Ed25519 signatures with ML-DSA (`docs/spec/strict.md`).

#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
mod tests;

use std::collections::BTreeSet;
use std::fmt;

use ml_dsa::MlDsa44;
use rand_core::{CryptoRng, RngCore};
use subtle::ConstantTimeEq as _;
use zeroize::Zeroizing;

use super::committing::{CommittingKey, ML_DSA_SIGNATURE_BYTES, Opening};
use super::{Identity, PublicKey, Secret, Signature, tagged_preimage};
use crate::base::id::ClusterId;
use crate::base::wire::{Wire as _, joined};

const TAG: &str = "symbolon/voucher/v1";
/// The most signatures in one voucher.
const SIGNATURES: usize = 128;

/// Creates the committing identity of a seed. It shares no secret with [`Identity::from_seed`] of the same seed.
#[must_use]
pub fn committing_identity(seed: &[u8; 32]) -> Identity {
    Identity(Secret::Committing(CommittingKey::from_seed(seed)))
}

/// A signature, with what it signs.
#[derive(Debug, Clone, Copy)]
pub struct Statement<'a> {
    /// The tag of the signature's domain.
    pub tag: &'static str,
    /// The signed payload.
    pub payload: &'a [u8],
    /// The signature.
    pub signature: Signature,
}

impl Statement<'_> {
    /// Whether `key` has made the signature, which is more than that it verifies: a forger who has the scalar cannot
    /// compute the nonce. The comparison takes constant time, because it would otherwise reveal the right signature.
    fn was_signed_by(&self, key: &CommittingKey, cluster: &ClusterId) -> bool {
        let own = Zeroizing::new(key.sign(&tagged_preimage(self.tag, cluster, self.payload)).0);
        own.ct_eq(&self.signature.0).into()
    }
}

/// Why a voucher cannot be made, or does not count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VoucherError {
    /// The identity commits to no ML-DSA key.
    NotCommitting,
    /// The identity has not made one of the signatures.
    ForeignSignature,
    /// There is no signature, or there are too many.
    SignatureCount,
    /// The voucher's keys are not those that the identity commits to.
    OtherIdentity,
    /// The ML-DSA signature is not valid for this cluster and these signatures.
    Invalid,
}

impl fmt::Display for VoucherError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotCommitting => f.write_str("the identity has no ML-DSA key"),
            Self::ForeignSignature => f.write_str("an identity vouches only for signatures that it has made"),
            Self::SignatureCount => write!(f, "a voucher covers 1 to {SIGNATURES} signatures"),
            Self::OtherIdentity => f.write_str("the voucher belongs to another identity"),
            Self::Invalid => f.write_str("the voucher's ML-DSA signature is not valid"),
        }
    }
}

impl std::error::Error for VoucherError {}

/// Some of an identity's Ed25519 signatures, signed with the ML-DSA key that its public key commits to.
#[derive(Clone, PartialEq, Eq)]
pub struct Voucher {
    opening: Opening,
    signatures: BTreeSet<Signature>,
    ml_dsa_signature: [u8; ML_DSA_SIGNATURE_BYTES],
}
crate::wire_struct!(Voucher { opening, signatures, ml_dsa_signature });
impl_fmt!(Debug for Voucher, |this| "Voucher({} signatures)", this.signatures.len());

impl Voucher {
    /// Vouches for statements that `identity` has signed, now or earlier.
    ///
    /// # Errors
    /// [`VoucherError::ForeignSignature`] if it has not made one of the signatures, even if that verifies;
    /// [`VoucherError::NotCommitting`] and [`VoucherError::SignatureCount`].
    pub fn new(
        identity: &Identity,
        cluster: &ClusterId,
        statements: &[Statement<'_>],
        rng: &mut (impl RngCore + CryptoRng),
    ) -> Result<Self, VoucherError> {
        let Secret::Committing(key) = &identity.0 else { return Err(VoucherError::NotCommitting) };
        let signatures = statements.iter().map(|statement| statement.signature).collect();
        let message = message(&key.public(), cluster, &signatures)?;
        if !statements.iter().all(|statement| statement.was_signed_by(key, cluster)) {
            return Err(VoucherError::ForeignSignature);
        }
        Ok(Self { opening: key.opening.clone(), ml_dsa_signature: key.sign_ml_dsa(&message, rng), signatures })
    }

    /// Checks the voucher, and returns the signatures that `identity` vouches for. Each must still be verified against
    /// its statement.
    ///
    /// # Errors
    /// [`VoucherError::OtherIdentity`], [`VoucherError::SignatureCount`] and [`VoucherError::Invalid`].
    pub fn verify(&self, identity: &PublicKey, cluster: &ClusterId) -> Result<&BTreeSet<Signature>, VoucherError> {
        let message = message(identity, cluster, &self.signatures)?;
        if !self.opening.opens(identity) {
            return Err(VoucherError::OtherIdentity);
        }
        let key = ml_dsa::VerifyingKey::<MlDsa44>::decode((&self.opening.ml_dsa).into());
        let signature = ml_dsa::Signature::try_from(self.ml_dsa_signature.as_slice());
        match signature {
            Ok(signature) if key.verify_with_context(&message, &[], &signature) => Ok(&self.signatures),
            Ok(_) | Err(_) => Err(VoucherError::Invalid),
        }
    }
}

/// What ML-DSA signs.
fn message(
    identity: &PublicKey,
    cluster: &ClusterId,
    signatures: &BTreeSet<Signature>,
) -> Result<Vec<u8>, VoucherError> {
    if !(1..=SIGNATURES).contains(&signatures.len()) {
        return Err(VoucherError::SignatureCount);
    }
    Ok(tagged_preimage(TAG, cluster, &joined!(identity, signatures)))
}

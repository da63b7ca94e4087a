//! ML-DSA-44 with an empty context, as vouchers use it.

use aws_lc_rs::signature::{KeyPair as _, ML_DSA_44, ML_DSA_44_SIGNING, PqdsaKeyPair, UnparsedPublicKey};
use ml_dsa::{ExpandedSigningKey, MlDsa44};

pub(super) const KEY_BYTES: usize = 1_312;
pub(super) const SIGNATURE_BYTES: usize = 2_420;

/// A signing key. Both kinds expand a seed to the same key.
pub(super) enum MlDsaKey {
    /// In aws-lc, which is several times faster, and draws the randomness of each signature from the system.
    Hedged { pair: PqdsaKeyPair, public: Box<[u8; KEY_BYTES]> },
    /// Signs with the deterministic variant of FIPS 204.
    Deterministic(Box<ExpandedSigningKey<MlDsa44>>),
}

impl MlDsaKey {
    pub(super) fn hedged(seed: &[u8; 32]) -> Self {
        let pair = PqdsaKeyPair::from_seed(&ML_DSA_44_SIGNING, seed).ok();
        let hedged = pair.and_then(|pair| {
            let public = Box::new(pair.public_key().as_ref().try_into().ok()?);
            Some(Self::Hedged { pair, public })
        });
        // aws-lc fails only if it cannot allocate.
        hedged.unwrap_or_else(|| Self::deterministic(seed))
    }

    pub(super) fn deterministic(seed: &[u8; 32]) -> Self {
        Self::Deterministic(Box::new(ExpandedSigningKey::from_seed(seed.into())))
    }

    pub(super) fn public(&self) -> [u8; KEY_BYTES] {
        match self {
            Self::Hedged { public, .. } => **public,
            Self::Deterministic(key) => key.verifying_key().encode().into(),
        }
    }

    /// `None` if the library fails.
    pub(super) fn sign(&self, message: &[u8]) -> Option<[u8; SIGNATURE_BYTES]> {
        match self {
            Self::Hedged { pair, .. } => {
                let mut signature = [0; SIGNATURE_BYTES];
                (pair.sign(message, &mut signature) == Ok(SIGNATURE_BYTES)).then_some(signature)
            }
            Self::Deterministic(key) => Some(key.sign_deterministic(message, &[]).ok()?.encode().into()),
        }
    }
}

pub(super) fn verifies(key: &[u8; KEY_BYTES], message: &[u8], signature: &[u8; SIGNATURE_BYTES]) -> bool {
    UnparsedPublicKey::new(&ML_DSA_44, key).verify(message, signature).is_ok()
}

//! What the signatures for a request must satisfy, given its attributes.

use std::collections::BTreeMap;

use crate::base::error::Refusal;
use crate::model::payload;
use crate::model::suite::{KeySuite, MlDsaContext, RsaScheme, TaprootTweak, VerifyingKey};

/// The key under which a request's signatures verify, and the variant of its algorithm that the request names.
#[derive(Debug, Clone)]
pub struct Verification {
    /// The version's key, or its Taproot output key.
    pub key: VerifyingKey,
    variant: Variant,
}

#[derive(Debug, Clone)]
enum Variant {
    Only,
    Rsa(RsaScheme),
    MlDsa(MlDsaContext),
}

impl Verification {
    /// The check for a request with these attributes to a version with this key.
    ///
    /// # Errors
    /// `invalid_argument` if an attribute is malformed, or does not suit the key.
    pub fn of_request(attributes: &BTreeMap<String, String>, key: VerifyingKey) -> Result<Self, Refusal> {
        let variant = match key.suite() {
            KeySuite::Rsa => Variant::Rsa(RsaScheme::of_request(attributes)?),
            suite if suite.is_ml_dsa() => Variant::MlDsa(MlDsaContext::of_request(attributes)?),
            _ => Variant::Only,
        };
        Ok(Self { key: TaprootTweak::apply(attributes, key)?, variant })
    }

    /// Whether a signature is valid for a message of this payload type.
    #[must_use]
    pub fn accepts(&self, payload_type: &str, message: &[u8], signature: &[u8]) -> bool {
        let Self { key, variant } = self;
        match (variant, payload_type) {
            (Variant::Rsa(scheme), payload::DIGEST) => scheme.verifies_digest(key, message, signature),
            (Variant::Rsa(scheme), _) => scheme.verifies(key, message, signature),
            (Variant::MlDsa(_), payload::DIGEST) | (Variant::Only, _) => {
                super::verifies(key, payload_type, message, signature)
            }
            (Variant::MlDsa(context), _) => context.verifies(key, message, signature),
        }
    }
}

//! ML-DSA (FIPS 204), at each of its three levels. Keys and signatures have the standard's encodings.

use std::collections::BTreeMap;

use sha2::{Digest as _, Sha256};
use symbolon_mithril::{Level, Mu, MuHasher, Shape};
use x509_cert::spki::ObjectIdentifier as Oid;

use super::spec::{Algorithm, GroupId, Multiparty, Protocol, SuiteSpec, Verifier, X509Names};
use super::{KeySuite, VerifyingKey};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::Threshold;
use crate::model::seats::Seats;

/// The length of μ, the digest that ML-DSA signs.
pub const MU_BYTES: usize = size_of::<Mu>();

pub(super) static LEVEL_44: SuiteSpec =
    spec("ml-dsa-44", &["ML-DSA-44"], "2.16.840.1.101.3.4.3.17", 0x0904, &MlDsa(Level::MlDsa44));
pub(super) static LEVEL_65: SuiteSpec =
    spec("ml-dsa-65", &["ML-DSA-65"], "2.16.840.1.101.3.4.3.18", 0x0905, &MlDsa(Level::MlDsa65));
pub(super) static LEVEL_87: SuiteSpec =
    spec("ml-dsa-87", &["ML-DSA-87"], "2.16.840.1.101.3.4.3.19", 0x0906, &MlDsa(Level::MlDsa87));

const fn spec(
    name: &'static str,
    jws: &'static [&'static str; 1],
    oid: &str,
    tls13: u16,
    verifier: &'static MlDsa,
) -> SuiteSpec {
    let oid = Oid::new_unwrap(oid);
    let [label] = *jws;
    SuiteSpec {
        name,
        algorithm: Algorithm::MlDsa(verifier.0),
        group: GroupId::Ed25519,
        protocol: Protocol::Multiparty(Multiparty::Mithril(verifier.0)),
        messages_per_request: 4,
        signs_digests: true,
        has_holder_keys: false,
        is_refreshable: false,
        preview: Some("threshold ML-DSA is a preview: it has had no outside review"),
        jws,
        jwk_curve: None,
        ssh: None,
        x509: Some(X509Names { label, signature: oid, key: oid, curve: None }),
        tls13: Some(tls13),
        verifier,
    }
}

struct MlDsa(Level);

impl Verifier for MlDsa {
    fn parse(&self, bytes: &[u8]) -> Option<Vec<u8>> {
        (bytes.len() == self.0.public_key_bytes()).then(|| bytes.to_vec())
    }

    fn verifies(&self, key: &VerifyingKey, message: &[u8], signature: &[u8]) -> bool {
        MlDsaContext::default().verifies(key, message, signature)
    }

    fn verifies_digest(&self, key: &VerifyingKey, digest: &[u8], signature: &[u8]) -> bool {
        digest.try_into().is_ok_and(|mu| symbolon_mithril::verifies(self.0, key.as_bytes(), mu, signature))
    }

    /// The shared point is no part of the key.
    fn key_of_point<'a>(&self, _point: &'a [u8]) -> Option<&'a [u8]> {
        Some(&[])
    }

    fn short(&self, key: &[u8]) -> Option<[u8; 32]> {
        Some(Sha256::digest(key).into())
    }
}

impl KeySuite {
    /// Whether the suite is plain ML-DSA, at any level. The shares of such a key are never refreshed.
    #[must_use]
    pub const fn is_ml_dsa(self) -> bool {
        self.ml_dsa_level().is_some()
    }

    /// The ML-DSA suite with the number in its name: 44, 65 or 87.
    #[must_use]
    pub fn ml_dsa(level: u32) -> Option<Self> {
        Self::KNOWN.iter().copied().find(|suite| suite.ml_dsa_number() == Some(level))
    }

    /// The inverse of [`KeySuite::ml_dsa`].
    #[must_use]
    pub const fn ml_dsa_number(self) -> Option<u32> {
        match self.ml_dsa_level() {
            Some(Level::MlDsa44) => Some(44),
            Some(Level::MlDsa65) => Some(65),
            Some(Level::MlDsa87) => Some(87),
            None => None,
        }
    }

    pub(crate) const fn ml_dsa_level(self) -> Option<Level> {
        if let Algorithm::MlDsa(level) = self.spec().algorithm { Some(level) } else { None }
    }
}

/// The seats of an ML-DSA version with a threshold, of which t-1 lack each piece.
pub(crate) fn seats_at(threshold: Threshold) -> Option<Seats> {
    let shape = Shape::with_threshold(threshold.get())?;
    Seats::new(shape.seats().into(), shape.threshold() - 1)
}

/// Checks that an ML-DSA version can be generated with a threshold on a number of nodes.
///
/// # Errors
/// `invalid_argument` naming the shapes that can.
pub fn check_shape(threshold: Threshold, nodes: usize) -> Result<(), Refusal> {
    if seats_at(threshold).is_some_and(|seats| seats.count() == nodes) {
        return Ok(());
    }
    let message = format!("an ML-DSA key is shared 2 of 3 or 3 of 5, and not {threshold} of {nodes}");
    Err(Refusal::new(ErrorCode::InvalidArgument, message))
}

/// The context of an ML-DSA signature: up to 255 bytes, which a verifier must give too. By default it is empty, as
/// X.509, TLS and JOSE require.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MlDsaContext(Vec<u8>);

impl MlDsaContext {
    /// The attribute by which a signing request gives a context, in hexadecimal. Policies, approvers and usage records
    /// see it.
    pub const ATTRIBUTE: &str = "symbolon.ml-dsa-context";
    /// The most bytes of a context.
    pub const MAX_BYTES: usize = 255;

    /// A context with these bytes.
    ///
    /// # Errors
    /// `invalid_argument` if they are too many.
    pub fn new(bytes: &[u8]) -> Result<Self, Refusal> {
        if bytes.len() > Self::MAX_BYTES {
            let message = format!("an ML-DSA context has at most {} bytes, and not {}", Self::MAX_BYTES, bytes.len());
            return Err(Refusal::new(ErrorCode::InvalidArgument, message));
        }
        Ok(Self(bytes.to_vec()))
    }

    /// The context among a request's attributes.
    ///
    /// # Errors
    /// `invalid_argument` if its value is not one of [`MlDsaContext::attribute_value`].
    pub fn of_request(attributes: &BTreeMap<String, String>) -> Result<Self, Refusal> {
        let Some(value) = attributes.get(Self::ATTRIBUTE) else { return Ok(Self::default()) };
        // Accept only one spelling, or a policy that forbids a context could be evaded.
        let context = hex::decode(value).ok().and_then(|bytes| Self::new(&bytes).ok());
        context.filter(|context| context.attribute_value().as_ref() == Some(value)).ok_or_else(|| {
            let message = format!("attribute `{}` is 1 to 255 bytes, in lower-case hexadecimal", Self::ATTRIBUTE);
            Refusal::new(ErrorCode::InvalidArgument, message)
        })
    }

    /// The value of the attribute. An empty context has none.
    #[must_use]
    pub fn attribute_value(&self) -> Option<String> {
        (!self.0.is_empty()).then(|| hex::encode(&self.0))
    }

    /// Refuses a context that a signature with this suite and payload type cannot have.
    ///
    /// # Errors
    /// `invalid_argument`.
    pub fn check_for(&self, suite: KeySuite, payload_type: &str) -> Result<(), Refusal> {
        let message = match payload_type {
            _ if self.0.is_empty() => return Ok(()),
            _ if !suite.is_ml_dsa() => format!("only an ML-DSA signature has a context, and the key has suite {suite}"),
            crate::model::payload::RAW => return Ok(()),
            crate::model::payload::DIGEST => "the context of a signature over μ is already part of μ".to_owned(),
            _ => format!("a signature over a payload of type `{payload_type}` has no context"),
        };
        Err(Refusal::new(ErrorCode::InvalidArgument, message))
    }

    /// μ, the 64 bytes that an ML-DSA key signs for a message with this context. `None` for a key of another suite.
    #[must_use]
    pub fn digest(&self, key: &VerifyingKey, message: &[u8]) -> Option<Mu> {
        key.suite().ml_dsa_level()?;
        symbolon_mithril::message_representative(key.as_bytes(), &self.0, message)
    }

    /// Like [`MlDsaContext::digest`], for a message that comes in parts.
    #[doc(hidden)]
    #[must_use]
    pub fn hasher(&self, key: &VerifyingKey) -> Option<MuHasher> {
        key.suite().ml_dsa_level()?;
        MuHasher::new(key.as_bytes(), &self.0)
    }

    /// Whether an ML-DSA signature of a message with this context is valid.
    #[must_use]
    pub fn verifies(&self, key: &VerifyingKey, message: &[u8], signature: &[u8]) -> bool {
        self.digest(key, message).is_some_and(|mu| key.verifies_digest(&mu, signature))
    }
}

//! Public keys of every suite, and the verification of their signatures.

use super::KeySuite;
use crate::base::identity::PublicKey;
use crate::base::wire::{Bytes, Reader, Wire, WireError, Writer};

/// A valid public key of any suite.
///
/// | suite | key | signature |
/// |---|---|---|
/// | `ed25519` | 32 bytes | 64 bytes |
/// | ECDSA | a compressed point, 33 bytes | r and s, 32 bytes each |
/// | `bip340` | an x coordinate, 32 bytes | 64 bytes |
/// | `ed25519-mldsa65` | see [`quorum`](super::quorum) | see [`quorum`](super::quorum) |
/// | `rsa` | the modulus, big-endian | as long as the modulus |
/// | ML-DSA | 1,312, 1,952 or 2,592 bytes | 2,420, 3,309 or 4,627 bytes |
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct VerifyingKey {
    suite: KeySuite,
    bytes: Vec<u8>,
}

impl VerifyingKey {
    /// Validates a key. An ECDSA key may also be an uncompressed point, and an RSA key an `RSAPublicKey` in DER.
    ///
    /// # Errors
    /// The bytes are not a key of the suite.
    pub fn from_bytes(suite: KeySuite, bytes: &[u8]) -> Result<Self, WireError> {
        let bytes = suite.spec().verifier.parse(bytes).ok_or(WireError::Invalid("the public key"))?;
        Ok(Self { suite, bytes })
    }

    /// Assembles a public key from the shared point and, for a hybrid or ML-DSA key, the words after the verifying shares.
    pub(crate) fn from_parts(suite: KeySuite, point: &[u8], holder_keys: &[[u8; 32]]) -> Option<Self> {
        let point = suite.spec().verifier.key_of_point(point)?;
        Self::from_bytes(suite, &[point, holder_keys.as_flattened()].concat()).ok()
    }

    /// The key's suite.
    #[must_use]
    pub const fn suite(&self) -> KeySuite {
        self.suite
    }

    /// The key's canonical encoding.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The 32 bytes by which certificates, revocation lists and backups identify the key.
    #[must_use]
    pub fn short(&self) -> [u8; 32] {
        self.suite.spec().verifier.short(&self.bytes).unwrap_or_default()
    }

    /// The key as X.509 holds it: an ECDSA key as an uncompressed point, an RSA key as an `RSAPublicKey`, any other as
    /// it is.
    #[must_use]
    pub fn uncompressed(&self) -> Vec<u8> {
        self.suite.spec().verifier.uncompressed(&self.bytes).unwrap_or_else(|| self.bytes.clone())
    }

    /// The key, if it is a plain Ed25519 key.
    #[must_use]
    pub fn ed25519(&self) -> Option<PublicKey> {
        (self.suite == KeySuite::Ed25519).then(|| PublicKey::from_bytes(&self.short()).ok())?
    }

    /// Whether a signature of a message is valid. For RSA, any [scheme](super::RsaScheme) counts. For ML-DSA, the
    /// [context](super::MlDsaContext) is empty.
    #[must_use]
    pub fn verifies(&self, message: &[u8], signature: &[u8]) -> bool {
        self.suite.spec().verifier.verifies(self, message, signature)
    }

    /// Whether an ECDSA, RSA or ML-DSA signature of a digest is valid. In ECDSA the digest has 32 bytes, and s may be
    /// high or low. In ML-DSA it is [μ](super::MlDsaContext::digest).
    #[must_use]
    pub fn verifies_digest(&self, digest: &[u8], signature: &[u8]) -> bool {
        self.suite.spec().verifier.verifies_digest(self, digest, signature)
    }
}

impl From<PublicKey> for VerifyingKey {
    fn from(key: PublicKey) -> Self {
        Self { suite: KeySuite::Ed25519, bytes: key.as_bytes().to_vec() }
    }
}

impl_fmt!(Display for VerifyingKey, |this| "{}", hex::encode(&this.bytes));

impl Wire for VerifyingKey {
    fn put(&self, w: &mut Writer) {
        self.suite.put(w);
        w.bytes(&self.bytes);
    }
    fn take(r: &mut Reader<'_>) -> Result<Self, WireError> {
        let (suite, Bytes(bytes)) = Wire::take(r)?;
        Self::from_bytes(suite, &bytes)
            .ok()
            .filter(|key| key.bytes == bytes)
            .ok_or(WireError::Invalid("the public key"))
    }
}

//! The stored form of ciphertexts (`docs/spec/encryption.md`).

use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{KeyId, KeyVersion};
use crate::base::wire::{Bytes, Reader, Wire, joined};
use crate::model::purpose::KeyPurpose;

/// The first byte of every ciphertext.
const FORMAT: u8 = 1;

const TAG_BYTES: usize = 16;

/// Everything in a ciphertext but its body. It holds no secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header {
    /// The key.
    pub key: KeyId,
    /// The key version that the data is encrypted under.
    pub version: KeyVersion,
    /// The time lock, milliseconds since 1970; 0 for none.
    pub not_before_ms: u64,
    /// Derived from the request that created the ciphertext.
    pub nonce: [u8; 32],
    /// Commits to the seed and the body.
    pub commitment: [u8; 32],
    /// The masked seed.
    pub wrapped: [u8; 32],
}
crate::wire_struct!(Header { key, version, not_before_ms, nonce, commitment, wrapped });

/// Data that is encrypted under a key of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ciphertext {
    /// The header.
    pub header: Header,
    /// The encrypted data and its tag.
    pub body: Bytes,
}
crate::wire_struct!(Ciphertext { header, body });

impl Ciphertext {
    /// How many bytes longer a ciphertext is than its plaintext.
    pub const OVERHEAD: usize = 1 + 32 + 4 + 8 + 3 * 32 + TAG_BYTES;

    /// The stored form: format, header, body.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        [joined!(FORMAT, self.header).as_slice(), &self.body.0].concat()
    }

    /// Reads the stored form. Nothing in it is authenticated yet.
    ///
    /// # Errors
    /// `verification_failed`.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, Refusal> {
        let malformed = |why: &str| {
            Refusal::new(ErrorCode::VerificationFailed, format!("this is not a Symbolon ciphertext: {why}"))
        };
        let (head, body) = match bytes.split_at_checked(Self::OVERHEAD - TAG_BYTES) {
            Some(([FORMAT, head @ ..], body)) if body.len() >= TAG_BYTES => (head, body),
            _ if bytes.len() < Self::OVERHEAD => return Err(malformed("it is too short")),
            _ => return Err(malformed("its format is unknown")),
        };
        let header =
            Header::take(&mut Reader::new(head)).ok().filter(|header| header.key.purpose() == KeyPurpose::Encrypt);
        Ok(Self { header: header.ok_or_else(|| malformed("it names no encryption key"))?, body: Bytes(body.to_vec()) })
    }

    /// The length of the plaintext, in bytes.
    #[must_use]
    pub const fn plaintext_len(&self) -> usize {
        self.body.0.len().saturating_sub(TAG_BYTES)
    }
}

//! A statement, signed by both keys, that one key succeeds another. It lets a verifier who trusts the old key adopt the
//! new one.

use super::VerifyingKey;
use crate::base::id::{ClusterId, KeyId, KeyVersion, Name};
use crate::base::wire::{WireError, decode, encode};

/// The request attribute that asks for a statement to be signed. It requires permission to rotate the key.
pub const ATTRIBUTE: &str = "symbolon.migration";
/// The prefix of every migration statement. No payload of any type starts with it, and raw keys refuse messages that
/// do.
pub(crate) const PREFIX: &[u8] = b"symbolon key migration v1\0";

/// One version of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Party {
    /// The key's name.
    pub name: Name,
    /// The key's id.
    pub key: KeyId,
    /// The version.
    pub version: KeyVersion,
    /// The version's public key.
    pub public_key: VerifyingKey,
}
crate::wire_struct!(Party { name, key, version, public_key });

/// A migration statement: the message that both the old key and its successor sign.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Statement {
    /// The cluster that holds both keys.
    pub cluster: ClusterId,
    /// The old key.
    pub from: Party,
    /// The key that succeeds the old one.
    pub to: Party,
    /// The time until which both keys sign, in milliseconds since 1970.
    pub overlap_ends_ms: u64,
}
crate::wire_struct!(Statement { cluster, from, to, overlap_ends_ms });

impl Statement {
    /// The bytes that are signed.
    #[must_use]
    pub fn to_message(&self) -> Vec<u8> {
        [PREFIX, &encode(self)].concat()
    }

    /// The inverse of [`Statement::to_message`].
    ///
    /// # Errors
    /// [`WireError`] if the bytes are not a migration statement.
    pub fn from_message(message: &[u8]) -> Result<Self, WireError> {
        decode(message.strip_prefix(PREFIX).ok_or(WireError::Invalid("the migration statement"))?)
    }

    /// Whether the signatures are those of the old key and of its successor.
    #[must_use]
    pub fn verifies(&self, [by_old, by_successor]: [&[u8]; 2]) -> bool {
        let message = self.to_message();
        self.from.public_key.verifies(&message, by_old) && self.to.public_key.verifies(&message, by_successor)
    }
}

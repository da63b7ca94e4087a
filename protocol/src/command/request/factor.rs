//! Second factors: a client's second credentials and their signatures (`docs/spec/second-factor.md`).

use std::collections::BTreeMap;

use sha2::{Digest as _, Sha256, Sha512};

use super::validation::bad_signature;
use super::{RequestSignature, SignatureRole, SignedRequest};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{ClusterId, Digest};
use crate::base::identity::{Domain, Identity, PublicKey, Signature};
use crate::base::limits;
use crate::base::wire::{Reader, Wire as _, WireError, Writer, joined};

/// The OpenSSH signature namespace (`ssh-keygen -Y sign -n`) in which security keys sign requests, and nothing else.
pub const NAMESPACE: &str = "symbolon-request";
/// The FIDO flag that says that the user touched the security key.
const USER_PRESENT: u8 = 0x01;

/// The kind of a second credential.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CredentialKind {
    /// A key file like that of an identity.
    File,
    /// An OpenSSH security key, `sk-ssh-ed25519@openssh.com`.
    SecurityKey {
        /// The key's FIDO application string, by default `ssh:`.
        application: String,
    },
}
crate::wire_enum!(CredentialKind { 1 => File, 2 => SecurityKey { application } });

/// The second credentials of a client, by public key.
pub type Credentials = BTreeMap<PublicKey, CredentialKind>;

impl CredentialKind {
    /// Checks the limits.
    ///
    /// # Errors
    /// `invalid_argument` naming the limit.
    pub fn check(&self) -> Result<(), Refusal> {
        match self {
            Self::SecurityKey { application } if !(1..=limits::NAME_BYTES).contains(&application.len()) => {
                let message = format!("the application of a security key has 1 to {} bytes", limits::NAME_BYTES);
                Err(Refusal::new(ErrorCode::InvalidArgument, message))
            }
            Self::File | Self::SecurityKey { .. } => Ok(()),
        }
    }

    /// Whether a credential of this kind can produce a signature in `role`.
    fn signs_as(&self, role: SignatureRole) -> bool {
        match (self, role) {
            (Self::File, SignatureRole::SecondFactor) => true,
            (Self::SecurityKey { application }, SignatureRole::SecurityKey(touch)) => {
                touch.application == application_digest(application)
            }
            _ => false,
        }
    }
}

/// The authenticator data that a security key signs along with the message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Touch {
    /// The SHA-256 of the key's FIDO application string.
    pub application: Digest,
    /// The FIDO flags: 1 for user presence, 4 for user verification.
    pub flags: u8,
    /// The authenticator's signature counter, which need not be exact.
    pub counter: u32,
}
crate::wire_struct!(Touch { application, flags, counter });

/// The SHA-256 of a FIDO application string, as it appears in [`Touch`].
#[must_use]
pub fn application_digest(application: &str) -> Digest {
    Digest::from_bytes(Sha256::digest(application).into())
}

/// The bytes that a security key signs for the request with this digest.
fn security_key_message(touch: &Touch, request: &Digest) -> Vec<u8> {
    let mut blob = Writer::default();
    blob.raw(b"SSHSIG");
    // SSH encodes strings as this codec does: a four-byte length, then the bytes.
    for field in [NAMESPACE.as_bytes(), b"", b"sha512", Sha512::digest(request.to_string()).as_slice()] {
        blob.bytes(field);
    }
    let mut message = Writer::default();
    message.raw(touch.application.as_bytes());
    message.raw(&[touch.flags]);
    message.raw(&touch.counter.to_be_bytes());
    message.raw(&Sha256::digest(blob.finish()));
    message.finish()
}

impl SignatureRole {
    /// Splits the role's encoding into its tag and the remaining bytes.
    #[must_use]
    pub fn to_parts(self) -> (u8, Vec<u8>) {
        joined!(self).split_first().map_or((0, Vec::new()), |(tag, rest)| (*tag, rest.to_vec()))
    }

    /// The inverse of [`SignatureRole::to_parts`].
    ///
    /// # Errors
    /// [`WireError`] if the tag is unknown or `rest` does not match it.
    pub fn from_parts(tag: u8, rest: &[u8]) -> Result<Self, WireError> {
        let bytes = [&[tag], rest].concat();
        let mut r = Reader::new(&bytes);
        let role = Self::take(&mut r)?;
        r.finish()?;
        Ok(role)
    }
}

impl SignedRequest {
    /// Appends a second credential's signature after the requester's.
    #[must_use]
    pub fn with_factor(mut self, factor: RequestSignature) -> Self {
        self.signatures.push(factor);
        self
    }
}

impl RequestSignature {
    /// Signs a canonical body with a second credential in a file.
    #[must_use]
    pub fn confirm(identity: &Identity, cluster: &ClusterId, body: &[u8]) -> Self {
        let signature = identity.sign(Domain::SecondFactor, cluster, body);
        Self { role: SignatureRole::SecondFactor, signer: identity.public(), signature }
    }

    /// Wraps a signature that a security key made for a request.
    #[must_use]
    pub fn touched(signer: PublicKey, touch: Touch, signature: Signature) -> Self {
        Self { role: SignatureRole::SecurityKey(touch), signer, signature }
    }

    /// Verifies a second-factor signature. Does not check that the signer belongs to the client.
    pub(super) fn check_factor(&self, cluster: &ClusterId, body: &[u8], request: &Digest) -> Result<(), Refusal> {
        let verifies = match self.role {
            SignatureRole::SecondFactor => self.signer.verifies(Domain::SecondFactor, cluster, body, &self.signature),
            SignatureRole::SecurityKey(touch) if touch.flags & USER_PRESENT == 0 => {
                return bad_signature("nobody touched the security key that signed the request");
            }
            SignatureRole::SecurityKey(touch) => {
                self.signer.verifies_raw(&security_key_message(&touch, request), &self.signature)
            }
            SignatureRole::Requester | SignatureRole::Approver => false,
        };
        if verifies { Ok(()) } else { bad_signature("the signature of the second factor does not verify") }
    }

    /// Whether the signer is one of `credentials`, and of the kind that the role requires.
    pub(super) fn is_by(&self, credentials: &Credentials) -> bool {
        credentials.get(&self.signer).is_some_and(|kind| kind.signs_as(self.role))
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;

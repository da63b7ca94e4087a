//! Webhook signatures in the [Standard Webhooks](https://www.standardwebhooks.com) format, made with shared secrets and
//! with the node's identity.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, Mac as _};
use sha2::Sha256;
use zeroize::Zeroizing;

use crate::base::id::ClusterId;
use crate::base::identity::{Identity, PublicKey, Signature};
use crate::base::wire::WireError;
use crate::format::v1::event_place::{PREFIX, Place};

/// Header with the id of the event.
pub const ID: &str = "webhook-id";
/// Header with the time of the attempt, seconds since 1970.
pub const TIMESTAMP: &str = "webhook-timestamp";
/// Header with the signatures, a space between them.
pub const SIGNATURE: &str = "webhook-signature";

/// Header with the log key's signature over the body, in Base64. Sent only for history events, and only if the
/// signature was ready in time.
pub const CLUSTER: &str = "symbolon-signature";

/// The prefix of an HMAC signature.
const BY_SECRET: &str = "v1,";
/// The prefix of an Ed25519 signature by a node's identity.
const BY_IDENTITY: &str = "v1a,";
/// The prefix of an encoded secret.
const SECRET: &str = "whsec_";

/// A secret that sender and receiver share, 24 to 64 bytes. Never shown.
pub struct Secret(Zeroizing<Vec<u8>>);

impl Secret {
    /// Parses `whsec_` followed by Base64, the form in which receivers display a secret.
    ///
    /// # Errors
    /// [`WireError::Invalid`] for anything else. The error does not quote the input.
    pub fn parse(text: &str) -> Result<Self, WireError> {
        let invalid = WireError::Invalid("a secret (whsec_ and the Base64 of 24 to 64 bytes)");
        let encoded = text.trim().strip_prefix(SECRET).ok_or(invalid)?;
        let bytes = Zeroizing::new(STANDARD.decode(encoded).map_err(|_| invalid)?);
        if (24..=64).contains(&bytes.len()) { Ok(Self(bytes)) } else { Err(invalid) }
    }
}

impl_fmt!(Debug for Secret, |_| "Secret(not shown)");

/// The signed parts of a webhook delivery.
#[derive(Debug, Clone, Copy)]
pub struct Message<'a> {
    /// Id of the event.
    pub id: &'a str,
    /// Time of the attempt, seconds since 1970.
    pub time_s: u64,
    /// The body, exactly as sent.
    pub body: &'a [u8],
}

impl Message<'_> {
    fn content(&self) -> Vec<u8> {
        [format!("{}.{}.", self.id, self.time_s).as_bytes(), self.body].concat()
    }

    fn authenticated(&self, secret: &Secret) -> Option<Hmac<Sha256>> {
        // A key of any length will do; there is no other error.
        let mac = Hmac::<Sha256>::new_from_slice(&secret.0).ok()?;
        Some(mac.chain_update(self.content()))
    }

    /// The message's signatures under shared secrets, in header format.
    #[must_use]
    pub fn signatures(&self, secrets: &[Secret]) -> Vec<String> {
        let macs = secrets.iter().filter_map(|secret| self.authenticated(secret));
        macs.map(|mac| format!("{BY_SECRET}{}", STANDARD.encode(mac.finalize().into_bytes()))).collect()
    }

    /// Whether one of the signatures in the header was made with a secret.
    #[must_use]
    pub fn is_signed_with(&self, secret: &Secret, header: &str) -> bool {
        signatures(header, BY_SECRET)
            .any(|signature| self.authenticated(secret).is_some_and(|mac| mac.verify_slice(&signature).is_ok()))
    }

    /// Whether the header has a valid signature by this node, which attributes the body to that member.
    #[must_use]
    pub fn is_signed_by(&self, node: &PublicKey, header: &str) -> bool {
        // Domain separation: nothing else that an identity signs has this prefix.
        self.id.starts_with(PREFIX)
            && signatures(header, BY_IDENTITY)
                .filter_map(|bytes| bytes.try_into().ok())
                .any(|signature| node.verifies_raw(&self.content(), &Signature::from_bytes(signature)))
    }
}

/// Encodes the log key's signature for the [`CLUSTER`] header.
#[must_use]
pub fn by_cluster(signature: &Signature) -> String {
    STANDARD.encode(signature.as_bytes())
}

/// Whether the header is the log key's signature over an event document. That attributes it to the cluster, whichever
/// node sent it.
#[must_use]
pub fn is_said_by_cluster(log: &PublicKey, document: &[u8], header: &str) -> bool {
    let bytes = STANDARD.decode(header.trim()).ok().and_then(|bytes| bytes.try_into().ok());
    let signature = bytes.map(Signature::from_bytes);
    // Domain separation: nothing else that the log key signs begins with `{`.
    document.starts_with(b"{") && signature.is_some_and(|signature| log.verifies_raw(document, &signature))
}

/// The signatures of one kind in a header.
fn signatures<'a>(header: &'a str, kind: &'static str) -> impl Iterator<Item = Vec<u8>> + 'a {
    header.split(' ').filter_map(move |one| STANDARD.decode(one.strip_prefix(kind)?).ok())
}

/// Signs one delivery attempt, and returns the value of the [`SIGNATURE`] header.
#[must_use]
pub fn sign(
    (place, cluster): (Place, &ClusterId),
    (time_s, body): (u64, &[u8]),
    secrets: &[Secret],
    identity: &Identity,
) -> String {
    let id = place.id(cluster);
    let message = Message { id: &id, time_s, body };
    let mut signatures = message.signatures(secrets);
    let signature = identity.sign_webhook(&message.content());
    signatures.push(format!("{BY_IDENTITY}{}", STANDARD.encode(signature.as_bytes())));
    signatures.join(" ")
}

//! Identities of nodes and clients: Ed25519 keys, `verify_strict` everywhere, every signature bound to a domain and a cluster.

use std::fmt;

use ed25519_dalek::{Signer as _, SigningKey, VerifyingKey};
use rand_core::{CryptoRng, RngCore};
use sha2::{Digest as _, Sha256};

use crate::id::{ClusterId, Digest};
use crate::memo::Memo;
use crate::regulars;
use crate::wire::{Reader, Wire, WireError, Writer};

/// What a signature or hash is for; two domains never share a preimage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Domain {
    /// A client's request body.
    Request,
    /// A node's line for the genesis file (no cluster id exists yet: 32 zero bytes stand in its place).
    Enrolment,
    /// "My store is new", the building block of the start certificate.
    Start,
    /// A message of a Generate operation.
    Generate,
    /// A READY vote.
    Ready,
    /// An ACTIVATED vote.
    Activated,
    /// A report of a fault that ends an attempt.
    Fault,
    /// A signed head of the one history.
    Head,
    /// Nonce commitments of a signing round.
    Commitment,
    /// Nonce commitments that are given to a coordinator ahead of any request.
    Lot,
    /// The digest of a signing package, beside a signature share.
    Package,
    /// A proof of erasure.
    Erased,
    /// A dealer's commitments in a redistribution.
    Dealing,
    /// A subshare on its way to one holder.
    Subshare,
    /// A holder's word which dealings it took and which it did not.
    Acknowledged,
    /// A holder's word that it has no share of the current epoch.
    Need,
    /// A member's word on which rules it knows.
    Supports,
    /// An answer to the question how far a voter is.
    Position,
    /// The end of a node's usage log.
    Anchor,
    /// A voter's word whom it follows in a term of Raft.
    Ballot,
    /// A client's request body, by its second credential.
    SecondFactor,
    /// A coordinator's question for serials of signatures.
    Serials,
}

impl Domain {
    /// The text that starts the preimage.
    #[must_use]
    pub const fn tag(self) -> &'static str {
        match self {
            Self::Request => "symbolon/request/v1",
            Self::Enrolment => "symbolon/enrolment/v1",
            Self::Start => "symbolon/start/v1",
            Self::Generate => "symbolon/generate/v1",
            Self::Ready => "symbolon/ready/v1",
            Self::Activated => "symbolon/activated/v1",
            Self::Fault => "symbolon/fault/v1",
            Self::Head => "symbolon/head/v1",
            Self::Commitment => "symbolon/commitment/v1",
            Self::Lot => "symbolon/lot/v1",
            Self::Package => "symbolon/package/v1",
            Self::Erased => "symbolon/erased/v1",
            Self::Dealing => "symbolon/dealing/v1",
            Self::Subshare => "symbolon/subshare/v1",
            Self::Acknowledged => "symbolon/acknowledged/v1",
            Self::Need => "symbolon/need/v1",
            Self::Supports => "symbolon/supports/v1",
            Self::Position => "symbolon/position/v1",
            Self::Anchor => "symbolon/anchor/v1",
            Self::Ballot => "symbolon/ballot/v1",
            Self::SecondFactor => "symbolon/second-factor/v1",
            Self::Serials => "symbolon/serials/v1",
        }
    }
}

/// `length(tag) || tag || cluster id || length(payload) || payload`, the preimage of every identity signature.
fn preimage(domain: Domain, cluster: &ClusterId, payload: &[u8]) -> Vec<u8> {
    let mut w = Writer::default();
    w.bytes(domain.tag().as_bytes());
    cluster.put(&mut w);
    w.bytes(payload);
    w.finish()
}

/// SHA-256 over a tag and a payload: `SHA-256(length(tag) || tag || payload)`.
#[must_use]
pub fn tagged_hash(tag: &str, payload: &[u8]) -> Digest {
    let mut w = Writer::default();
    w.bytes(tag.as_bytes());
    Digest::from_bytes(Sha256::new().chain_update(w.finish()).chain_update(payload).finalize().into())
}

/// Whether y of an encoded point is less than the prime of the field, 2^255 - 19. Decompression takes the 19 that are not, too.
pub(crate) fn is_reduced(encoded: &[u8; 32]) -> bool {
    let [first, middle @ .., last] = encoded;
    *first < 0xed || middle.iter().any(|byte| *byte != 0xff) || last & 0x7f != 0x7f
}

/// An Ed25519 signature of an identity, 64 bytes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Signature([u8; 64]);

impl Signature {
    /// From its bytes; whether it verifies is asked later.
    #[must_use]
    pub const fn from_bytes(bytes: [u8; 64]) -> Self {
        Self(bytes)
    }
    /// Its bytes.
    #[must_use]
    pub const fn as_bytes(&self) -> &[u8; 64] {
        &self.0
    }
}

impl fmt::Debug for Signature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Signature({}…)", hex::encode(self.0.get(..4).unwrap_or_default()))
    }
}

impl Wire for Signature {
    fn put(&self, w: &mut Writer) {
        self.0.put(w);
    }
    fn take(r: &mut Reader<'_>) -> Result<Self, WireError> {
        Ok(Self(Wire::take(r)?))
    }
}

/// Keys that were decoded lately: each comes again and again, with every request and every record of a member.
static DECODED: Memo<VerifyingKey, 1_024> = Memo::new();

/// Signatures that were found good lately, by the hash of key, signature and preimage. What is ordered is looked at before it gets its
/// place in the log and when it is applied, and the words of others come again and again.
static GOOD: Memo<(), 16_384> = Memo::new();

/// The public half of an identity: a canonical Ed25519 point of prime order, 32 bytes.
#[derive(Clone, Copy)]
pub struct PublicKey(VerifyingKey);

impl PublicKey {
    /// Checks and takes a public key.
    ///
    /// # Errors
    /// [`WireError::Invalid`] when the bytes are no canonical point, or a point of small order.
    pub fn from_bytes(bytes: &[u8; 32]) -> Result<Self, WireError> {
        let decoded = DECODED.recall(bytes, || {
            let key = VerifyingKey::from_bytes(bytes).ok()?;
            // Decompression accepts y >= p and "negative zero"; one key must have one encoding. The points of the latter are weak.
            (is_reduced(bytes) && !key.is_weak()).then_some(key)
        });
        decoded.map(Self).ok_or(WireError::Invalid("an Ed25519 public key"))
    }
    /// Its bytes.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8; 32] {
        self.0.as_bytes()
    }
    /// Verifies a signature strictly (RFC 8032, cofactorless, canonical, no small order).
    #[must_use]
    pub fn verifies(&self, domain: Domain, cluster: &ClusterId, payload: &[u8], signature: &Signature) -> bool {
        let message = preimage(domain, cluster, payload);
        let hash = Sha256::new().chain_update(self.as_bytes()).chain_update(signature.0).chain_update(&message);
        let good = GOOD.recall(&hash.finalize().into(), || self.verifies_raw(&message, signature).then_some(()));
        good.is_some()
    }
    /// The same, without remembering what was found good before: to measure what it costs.
    #[must_use]
    pub fn verifies_anew(&self, domain: Domain, cluster: &ClusterId, payload: &[u8], signature: &Signature) -> bool {
        self.verifies_raw(&preimage(domain, cluster, payload), signature)
    }
    /// Verifies a signature over bytes as they are: for the signatures that the cluster makes for its clients.
    #[must_use]
    pub fn verifies_raw(&self, message: &[u8], signature: &Signature) -> bool {
        match regulars::multiples_of(self.as_bytes()) {
            Some(multiples) => multiples.verify(self.as_bytes(), message, signature.as_bytes()),
            None => self.0.verify_strict(message, &ed25519_dalek::Signature::from_bytes(signature.as_bytes())).is_ok(),
        }
    }
}

impl PartialEq for PublicKey {
    fn eq(&self, other: &Self) -> bool {
        self.as_bytes() == other.as_bytes()
    }
}
impl Eq for PublicKey {}
impl PartialOrd for PublicKey {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}
impl Ord for PublicKey {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.as_bytes().cmp(other.as_bytes())
    }
}
impl fmt::Display for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.as_bytes()))
    }
}
impl fmt::Debug for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PublicKey({self})")
    }
}
impl std::str::FromStr for PublicKey {
    type Err = WireError;
    fn from_str(text: &str) -> Result<Self, WireError> {
        let mut bytes = [0; 32];
        hex::decode_to_slice(text, &mut bytes)
            .map_err(|_| WireError::Invalid("a public key (64 hexadecimal digits)"))?;
        Self::from_bytes(&bytes)
    }
}
impl Wire for PublicKey {
    fn put(&self, w: &mut Writer) {
        self.as_bytes().put(w);
    }
    fn take(r: &mut Reader<'_>) -> Result<Self, WireError> {
        Self::from_bytes(&Wire::take(r)?)
    }
}

/// The secret half of an identity of a node or a client. Wiped when dropped; never shown, cloned or compared.
pub struct Identity(SigningKey);

impl Identity {
    /// Makes a new identity.
    pub fn generate(rng: &mut (impl RngCore + CryptoRng)) -> Self {
        Self(SigningKey::generate(rng))
    }
    /// From the 32-byte seed of RFC 8032.
    #[must_use]
    pub fn from_seed(seed: &[u8; 32]) -> Self {
        Self(SigningKey::from_bytes(seed))
    }
    /// The seed, for the one file that stores identities and the TLS certificate made from it.
    #[must_use]
    pub fn expose_seed(&self) -> &[u8; 32] {
        self.0.as_bytes()
    }
    /// The public half.
    #[must_use]
    pub fn public(&self) -> PublicKey {
        PublicKey(self.0.verifying_key())
    }
    /// Signs a payload for a domain of a cluster.
    #[must_use]
    pub fn sign(&self, domain: Domain, cluster: &ClusterId, payload: &[u8]) -> Signature {
        Signature(self.0.sign(&preimage(domain, cluster, payload)).to_bytes())
    }
    /// Signs the message of a cosignature, as others read it. With [`Identity::sign_webhook`] the only thing that is signed outside of a
    /// domain: every other preimage begins with a zero, these two with letters of their own.
    pub(crate) fn cosign(&self, message: &str) -> Signature {
        debug_assert!(message.starts_with(crate::audit::note::COSIGNATURE));
        Signature(self.0.sign(message.as_bytes()).to_bytes())
    }
    /// Signs a webhook, as others read it: the id of an event comes first.
    pub(crate) fn sign_webhook(&self, content: &[u8]) -> Signature {
        debug_assert!(content.starts_with(b"symbolon-"));
        Signature(self.0.sign(content).to_bytes())
    }
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Identity({}, secret not shown)", self.public())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A good signature is remembered by everything that it is about.
    #[test]
    fn what_was_found_good_makes_nothing_else_good() {
        let [one, other] = [1, 2].map(|seed| Identity::from_seed(&[seed; 32]));
        let [here, there] = [1, 2].map(|id| ClusterId::from_bytes([id; 32]));
        let signature = one.sign(Domain::Ready, &here, b"vote");
        let mut changed = *signature.as_bytes();
        changed[63] ^= 1;
        for _ in 0..2 {
            assert!(one.public().verifies(Domain::Ready, &here, b"vote", &signature));
            assert!(!other.public().verifies(Domain::Ready, &here, b"vote", &signature));
            assert!(!one.public().verifies(Domain::Activated, &here, b"vote", &signature));
            assert!(!one.public().verifies(Domain::Ready, &there, b"vote", &signature));
            assert!(!one.public().verifies(Domain::Ready, &here, b"note", &signature));
            assert!(!one.public().verifies(Domain::Ready, &here, b"vote", &Signature::from_bytes(changed)));
        }
    }
}

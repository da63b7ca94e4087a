//! The Ed25519 identities of nodes and clients. Verification is always strict, and signatures are bound to a domain and
//! a cluster.

pub(crate) mod committing;
mod kinds;
mod ml_dsa;
pub(crate) mod scope;
pub(crate) mod voucher;

use std::sync::Arc;

use curve25519_dalek_5::EdwardsPoint;
use ed25519_dalek::{Signer as _, SigningKey, VerifyingKey};
use rand_core::{CryptoRng, RngCore};
use sha2::{Digest as _, Sha256};

use self::committing::CommittingKey;
use super::id::{ClusterId, Digest};
use super::key_tables;
use super::memo::Memo;
use super::wire::{Wire, WireError, Writer};

/// The domain separator of a signature or hash. Two domains never share a preimage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Domain {
    /// A client's request body.
    Request,
    /// A node's enrolment line. No cluster id exists yet, so 32 zero bytes take its place.
    Enrolment,
    /// A voter's statement that its store is new, for the start certificate.
    Start,
    /// A message of a Generate operation.
    Generate,
    /// A READY vote.
    Ready,
    /// An ACTIVATED vote.
    Activated,
    /// A report of a fault that ends an attempt.
    Fault,
    /// A head of the history.
    Head,
    /// Nonce commitments of a signing round.
    Commitment,
    /// A nonce batch's commitments, which a coordinator gets ahead of requests.
    Lot,
    /// Signature shares, with the digest of their signing package.
    Package,
    /// A proof of erasure.
    Erased,
    /// A dealer's commitments in a redistribution.
    Dealing,
    /// A subshare sent to one holder.
    Subshare,
    /// A holder's acknowledgement of the dealings that it accepted, and its complaints about others.
    Acknowledged,
    /// A node's statement that it has no share of the current epoch.
    Need,
    /// A member's statement of the state versions that it supports.
    Supports,
    /// A voter's position in the log.
    Position,
    /// The last record of a node's usage log.
    Anchor,
    /// A voter's statement of whom it follows in a Raft term.
    Ballot,
    /// A client's request body, signed with its second credential.
    SecondFactor,
    /// A coordinator's request for signature serial numbers.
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
pub(crate) fn preimage(domain: Domain, cluster: &ClusterId, payload: &[u8]) -> Vec<u8> {
    tagged_preimage(domain.tag(), cluster, payload)
}

fn tagged_preimage(tag: &str, cluster: &ClusterId, payload: &[u8]) -> Vec<u8> {
    let mut w = Writer::default();
    w.bytes(tag.as_bytes());
    cluster.put(&mut w);
    w.bytes(payload);
    w.finish()
}

/// SHA-256 over a tag and a payload: `SHA-256(length(tag) || tag || payload)`.
#[must_use]
pub fn tagged_hash(tag: &str, payload: &[u8]) -> Digest {
    let length = u32::try_from(tag.len()).unwrap_or(u32::MAX).to_be_bytes();
    Digest::from_bytes(Sha256::new().chain_update(length).chain_update(tag).chain_update(payload).finalize().into())
}

/// Whether the y coordinate of an encoded point is below the field prime, 2^255 - 19. Decompression also accepts the 19
/// values that are not.
pub(crate) fn is_reduced(encoded: &[u8; 32]) -> bool {
    let [first, middle @ .., last] = encoded;
    *first < 0xed || middle.iter().any(|byte| *byte != 0xff) || last & 0x7f != 0x7f
}

/// An Ed25519 signature of an identity, 64 bytes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Signature([u8; 64]);

impl Signature {
    /// Wraps the bytes without validating them.
    #[must_use]
    pub const fn from_bytes(bytes: [u8; 64]) -> Self {
        Self(bytes)
    }
    /// The signature's bytes.
    #[must_use]
    pub const fn as_bytes(&self) -> &[u8; 64] {
        &self.0
    }
}

impl_fmt!(Debug for Signature, |this| "Signature({}…)", hex::encode(this.0.get(..4).unwrap_or_default()));
wire_newtype!(Signature, |bytes: [u8; 64]| Ok(Self(bytes)));

/// Recently decoded keys. The same ones recur in every request and every member record.
static DECODED: Memo<VerifyingKey, 1_024> = Memo::new();

fn decoded(bytes: &[u8; 32]) -> Option<VerifyingKey> {
    DECODED.get_or_compute(bytes, || {
        let key = VerifyingKey::from_bytes(bytes).ok()?;
        // Decompression accepts y >= p and "negative zero", but a key must have only one encoding. The points with a
        // negative zero have small order, so `is_weak` rejects them.
        (is_reduced(bytes) && !key.is_weak()).then_some(key)
    })
}

/// Recently verified signatures, by the hash of key, signature and preimage. An entry is verified both before it is
/// proposed and when it is applied, and peers' signed statements recur.
static VERIFIED: Memo<(), 16_384> = Memo::new();

/// The public key of an identity: a canonically encoded Ed25519 point that is not of small order, 32 bytes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct PublicKey([u8; 32]);

impl PublicKey {
    /// Validates a public key.
    ///
    /// # Errors
    /// [`WireError::Invalid`] if the bytes are not a canonical point, or the point has small order.
    pub fn from_bytes(bytes: &[u8; 32]) -> Result<Self, WireError> {
        decoded(bytes).map(|_| Self(*bytes)).ok_or(WireError::Invalid("an Ed25519 public key"))
    }
    /// The key's bytes.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }
    /// Verifies a signature strictly (RFC 8032, cofactorless, canonical, no small order).
    #[must_use]
    pub fn verifies(&self, domain: Domain, cluster: &ClusterId, payload: &[u8], signature: &Signature) -> bool {
        let message = preimage(domain, cluster, payload);
        let hash = Sha256::new().chain_update(self.as_bytes()).chain_update(signature.0).chain_update(&message);
        let good =
            VERIFIED.get_or_compute(&hash.finalize().into(), || self.verifies_raw(&message, signature).then_some(()));
        good.is_some()
    }
    /// Like [`PublicKey::verifies`], but bypasses the cache of verified signatures. For benchmarks.
    #[must_use]
    pub fn verifies_anew(&self, domain: Domain, cluster: &ClusterId, payload: &[u8], signature: &Signature) -> bool {
        self.verifies_raw(&preimage(domain, cluster, payload), signature)
    }
    /// Verifies a signature made by [`Identity::sign_tagged`].
    pub(crate) fn verifies_tagged(
        &self,
        tag: &str,
        cluster: &ClusterId,
        payload: &[u8],
        signature: &Signature,
    ) -> bool {
        self.verifies_raw(&tagged_preimage(tag, cluster, payload), signature)
    }
    /// Verifies a signature over a plain message, without domain separation, such as one that the cluster made for a
    /// client.
    #[must_use]
    pub fn verifies_raw(&self, message: &[u8], signature: &Signature) -> bool {
        match key_tables::multiples_of(self.as_bytes()) {
            Some(multiples) => multiples.verify(self.as_bytes(), message, signature.as_bytes()),
            None => self.verifies_without_table(message, signature),
        }
    }
    fn verifies_without_table(&self, message: &[u8], signature: &Signature) -> bool {
        let signature = ed25519_dalek::Signature::from_bytes(signature.as_bytes());
        decoded(&self.0).is_some_and(|key| key.verify_strict(message, &signature).is_ok())
    }
}

/// Verifies several signatures. The results are those of [`PublicKey::verifies_raw`], at a lower cost.
///
/// Each equation is checked separately, so one result never depends on another. Only the field inversion for point
/// compression is shared. `docs/spec/sign.md` explains why the equations are not combined. The cache of
/// [`PublicKey::verifies`] is not updated.
pub fn verify_batch<'a, M: AsRef<[u8]>>(
    batch: impl IntoIterator<Item = (&'a PublicKey, M, &'a Signature)>,
) -> Vec<bool> {
    let mut points = Vec::new();
    let verdicts: Vec<_> = batch
        .into_iter()
        .map(|(key, message, signature)| Verdict::begin(key, message.as_ref(), signature, &mut points))
        .collect();
    let mut encodings = EdwardsPoint::compress_batch_alloc(&points).into_iter();
    verdicts
        .into_iter()
        .map(|verdict| match verdict {
            Verdict::Valid => true,
            Verdict::Invalid => false,
            Verdict::Pending(signature) => {
                encodings.next().is_some_and(|found| signature.0.starts_with(found.as_bytes()))
            }
        })
        .collect()
}

/// What [`verify_batch`] knows about a signature before it compresses the points.
enum Verdict<'a> {
    Valid,
    Invalid,
    /// The signature is valid if its R equals the next compressed point.
    Pending(&'a Signature),
}

impl<'a> Verdict<'a> {
    /// Verifies a signature up to the point compression. For a pending verdict, appends the expected R to `points`.
    fn begin(key: &PublicKey, message: &[u8], signature: &'a Signature, points: &mut Vec<EdwardsPoint>) -> Self {
        let Some(multiples) = key_tables::multiples_of(&key.0) else {
            return if key.verifies_without_table(message, signature) { Self::Valid } else { Self::Invalid };
        };
        let Some(point) = multiples.expected_commitment(&key.0, message, &signature.0) else { return Self::Invalid };
        points.push(point);
        Self::Pending(signature)
    }
}

impl_fmt!(Display for PublicKey, |this| "{}", hex::encode(this.as_bytes()));
impl_fmt!(Debug for PublicKey, |this| "PublicKey({this})");
impl std::str::FromStr for PublicKey {
    type Err = WireError;
    fn from_str(text: &str) -> Result<Self, WireError> {
        let mut bytes = [0; 32];
        hex::decode_to_slice(text, &mut bytes)
            .map_err(|_| WireError::Invalid("a public key (64 hexadecimal digits)"))?;
        Self::from_bytes(&bytes)
    }
}
wire_newtype!(PublicKey, |bytes: [u8; 32]| Self::from_bytes(&bytes));

/// The private key of a node or client. It is wiped when dropped, and cannot be printed, cloned or compared.
pub struct Identity(Secret);

/// The secrets that an identity's seed expands to.
enum Secret {
    /// As in RFC 8032.
    Plain(SigningKey),
    /// The public key commits to an ML-DSA key.
    Committing(Arc<CommittingKey>),
}

impl Identity {
    /// Makes a new identity.
    pub fn generate(rng: &mut (impl RngCore + CryptoRng)) -> Self {
        Self(Secret::Plain(SigningKey::generate(rng)))
    }
    /// Creates an identity from the 32-byte seed of RFC 8032.
    #[must_use]
    pub fn from_seed(seed: &[u8; 32]) -> Self {
        Self(Secret::Plain(SigningKey::from_bytes(seed)))
    }
    /// The seed. Use it only to store the identity and to derive keys from it. It does not say whether the identity is
    /// one for a strict cluster, which [`Identity::from_seed`] never creates.
    #[must_use]
    pub fn expose_seed(&self) -> &[u8; 32] {
        match &self.0 {
            Secret::Plain(key) => key.as_bytes(),
            Secret::Committing(key) => key.seed(),
        }
    }
    /// The public key.
    #[must_use]
    pub fn public(&self) -> PublicKey {
        match &self.0 {
            Secret::Plain(key) => PublicKey(key.verifying_key().to_bytes()),
            Secret::Committing(key) => key.public(),
        }
    }
    /// Signs a payload for a domain of a cluster.
    #[must_use]
    pub fn sign(&self, domain: Domain, cluster: &ClusterId, payload: &[u8]) -> Signature {
        self.sign_tagged(domain.tag(), cluster, payload)
    }
    /// Signs for a domain that is named by its tag. [`Domain`] is released and gains no variant.
    pub(crate) fn sign_tagged(&self, tag: &str, cluster: &ClusterId, payload: &[u8]) -> Signature {
        debug_assert!(kinds::protection_of(tag).is_some(), "the table of kinds lacks {tag}");
        match &self.0 {
            Secret::Plain(_) => self.sign_raw(&tagged_preimage(tag, cluster, payload)),
            Secret::Committing(key) => key.sign_tagged(tag, cluster, payload),
        }
    }
    /// Signs a checkpoint cosignature, in the format that external verifiers expect. Only this and
    /// [`Identity::sign_webhook`] sign without a domain. They cannot collide: every other preimage begins with a zero
    /// byte, and these two begin with different letters.
    pub(crate) fn cosign(&self, message: &str) -> Signature {
        debug_assert!(message.starts_with(COSIGNATURE));
        self.sign_raw(message.as_bytes())
    }
    /// Signs a webhook, in the format that its receivers expect. The content begins with the event's id.
    pub(crate) fn sign_webhook(&self, content: &[u8]) -> Signature {
        debug_assert!(content.starts_with(b"symbolon-"));
        self.sign_raw(content)
    }
    fn sign_raw(&self, message: &[u8]) -> Signature {
        match &self.0 {
            Secret::Plain(key) => Signature(key.sign(message).to_bytes()),
            Secret::Committing(key) => key.sign_raw(message),
        }
    }
}

impl_fmt!(Debug for Identity, |this| "Identity({}, secret not shown)", this.public());

/// The prefix of every cosignature message.
pub(crate) const COSIGNATURE: &str = "cosignature/v1\n";

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use curve25519_dalek_5::Scalar;
    use curve25519_dalek_5::constants::EIGHT_TORSION;

    use super::*;

    /// Covers the cases in which batch verifiers are known to differ (ePrint 2020/1244): keys and commitments with a
    /// small-order component, commitments of small order, and errors that cancel in a sum.
    #[test]
    fn a_batch_accepts_what_the_reference_accepts_one_by_one() {
        let secret = Scalar::from(0x5eed_u64);
        let mut cases = Vec::new();
        for key in EIGHT_TORSION.map(|part| (EdwardsPoint::mul_base(&secret) + part).compress().0) {
            for (nonce, part) in (0..3_u8).flat_map(|nonce| EIGHT_TORSION.map(|part| (Scalar::from(nonce), part))) {
                let commitment = (EdwardsPoint::mul_base(&nonce) + part).compress().0;
                let hash = sha2::Sha512::digest([&commitment[..], &key, b"m"].concat());
                let response = nonce + Scalar::from_bytes_mod_order_wide(&hash.into()) * secret;
                for response in [response, response + Scalar::ONE, response - Scalar::ONE] {
                    let signature = Signature([commitment, response.to_bytes()].concat().try_into().unwrap());
                    cases.push((PublicKey::from_bytes(&key).unwrap(), signature));
                }
            }
        }
        let alone: Vec<bool> =
            cases.iter().map(|(key, signature)| key.verifies_without_table(b"m", signature)).collect();
        assert!(alone.iter().filter(|is_good| **is_good).count() > 2, "some with parts of small order are good");
        // The keys get precomputed tables along the way.
        for size in [cases.len(), 32, 2, 1] {
            let batches = cases.chunks(size).map(|some| some.iter().map(|(key, signature)| (key, b"m", signature)));
            assert_eq!(batches.flat_map(verify_batch).collect::<Vec<_>>(), alone, "{size} at a time");
        }
        assert!(verify_batch::<&[u8]>([]).is_empty());
    }

    /// The cache key covers every input of the verification.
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

//! The arithmetic of one signature over one message: FROST(Ed25519, SHA-512), RFC 9591 section 6.1.
//!
//! There are two backends, which agree bit for bit (`tests.rs`): `fast`, directly on curve25519-dalek, and `reference`,
//! which calls frost-core. They exchange the same messages, so a roster may mix them. Blames are always verified with
//! the reference, whichever backend a node signs with.
//!
//! Both take commitments that were validated once, on receipt ([`Commitment`]), and consume nonces by value
//! ([`Nonces`]).

mod commitment;
mod fast;
mod lagrange;
mod reference;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
mod together;

use std::collections::BTreeMap;
use std::sync::Arc;

use curve25519_dalek_5::Scalar;
use rand_core::{CryptoRng, RngCore};

pub(super) use self::commitment::decode_point;
pub use self::commitment::{Commitment, Nonces};
use self::fast::FastPackage;
pub(super) use self::lagrange::LagrangeCache;
use self::reference::ReferencePackage;
pub use self::together::Candidate;
pub(super) use self::together::verify_batch;
use super::key::{HolderShare, KeyGroup};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::NodeId;
use crate::format::v1::certificate::CertificateCore;
use crate::format::v1::signing::CommitmentPair;
pub use crate::format::v1::signing::SentPair;

/// The implementation of the FROST arithmetic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Backend {
    /// Directly on curve25519-dalek.
    #[default]
    Fast,
    /// The reference: the crate frost-core, which is given encodings and checks everything again.
    FrostCore,
}

/// A signature share, a canonical scalar. Not secret once it is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SignatureShare(Scalar);

impl SignatureShare {
    /// Decodes 32 little-endian bytes. `None` if they are not a canonical scalar.
    #[must_use]
    pub fn decode(bytes: &[u8; 32]) -> Option<Self> {
        Option::from(Scalar::from_canonical_bytes(*bytes)).map(Self)
    }
}

/// What a [`Package`] is built from.
pub(super) struct PackageInput<'a> {
    pub(super) signers: BTreeMap<NodeId, Commitment>,
    pub(super) message: &'a [u8],
}

/// A signing package: one message with its signers' commitments, ready for computation (RFC 9591 section 5.2).
pub trait Package: Send + Sync {
    /// Computes a holder's 32-byte signature share. The nonces are consumed even on failure.
    ///
    /// # Errors
    /// `internal` if the holder is not a signer of the package, the nonces do not match its commitments, there are too
    /// few signers, or the share belongs to another key.
    fn sign(&self, share: &HolderShare, nonces: Nonces) -> Result<[u8; 32], Refusal>;

    /// Verifies a signer's share (RFC 9591 section 5.4). `None` if that is impossible, for which the node is not to
    /// blame: it is not a signer, or its verifying share is not a point of prime order.
    fn verifies(&self, node: NodeId, share: &SignatureShare) -> Option<bool>;

    /// Aggregates all signers' shares (RFC 9591 section 5.3). `None` unless the result passes strict RFC 8032
    /// verification, which is what its verifiers will apply.
    fn signature(&self, shares: &BTreeMap<NodeId, SignatureShare>) -> Option<[u8; 64]>;

    /// Aggregates without verifying, for batch verification. If this returns `None`, use [`Package::signature`].
    fn candidate(&self, shares: &BTreeMap<NodeId, SignatureShare>) -> Option<Candidate> {
        let _ = shares;
        None
    }
}

impl Backend {
    /// Generates a nonce pair and its commitments (RFC 9591 section 5.1). It draws 32 random bytes for each nonce, the
    /// hiding nonce first.
    ///
    /// # Errors
    /// `internal`, with negligible probability: a nonce is zero.
    pub fn commit(self, share: &HolderShare, rng: &mut (impl RngCore + CryptoRng)) -> Result<Nonces, Refusal> {
        self.commit_some(share, 1, rng)?.pop().ok_or_else(|| internal("no nonces could be made"))
    }

    /// Like [`Backend::commit`] for `count` pairs, at a lower cost per pair.
    ///
    /// # Errors
    /// `internal`, with negligible probability: a nonce is zero.
    pub fn commit_some(
        self,
        share: &HolderShare,
        count: usize,
        rng: &mut (impl RngCore + CryptoRng),
    ) -> Result<Vec<Nonces>, Refusal> {
        self.commit_hedged(share.secret(), count, rng)
    }

    /// Generates nonce pairs that are hedged with `secret` instead of a key share.
    pub(super) fn commit_hedged(
        self,
        secret: &Scalar,
        count: usize,
        rng: &mut (impl RngCore + CryptoRng),
    ) -> Result<Vec<Nonces>, Refusal> {
        match self {
            Self::Fast => Nonces::generate(secret, count, rng),
            Self::FrostCore => reference::commit(secret, count, rng),
        }
        .ok_or_else(|| internal("no nonces could be made"))
    }

    /// Builds the signing package for a message.
    ///
    /// # Errors
    /// `internal` if the commitments yield no valid package, for example because the group commitment is the identity.
    pub fn package(
        self,
        group: &Arc<KeyGroup>,
        signers: &BTreeMap<NodeId, Commitment>,
        message: &[u8],
    ) -> Result<Box<dyn Package>, Refusal> {
        let packages = self.packages(group, &[PackageInput { signers: signers.clone(), message }]);
        packages
            .and_then(|mut packages| packages.pop())
            .ok_or_else(|| internal("the commitments do not form a valid signing package"))
    }

    /// Like [`Backend::package`] for several messages, at a lower cost per message. `None` if any has no valid package.
    pub(super) fn packages(self, group: &Arc<KeyGroup>, inputs: &[PackageInput<'_>]) -> Option<Vec<Box<dyn Package>>> {
        let reference = |PackageInput { signers, message }: &PackageInput<'_>| {
            let pairs = signers.iter().map(|(node, commitment)| (*node, *commitment.encoded())).collect();
            ReferencePackage::new(group, &pairs, message).map(boxed)
        };
        match self {
            Self::Fast => Some(FastPackage::all(group, inputs)?.into_iter().map(boxed).collect()),
            Self::FrostCore => inputs.iter().map(reference).collect(),
        }
    }
}

fn boxed(package: impl Package + 'static) -> Box<dyn Package> {
    Box::new(package)
}

/// Whether the reference backend accepts a pair: two canonical points of prime order, neither the identity.
pub(super) fn is_good_pair(pair: &CommitmentPair) -> bool {
    reference::is_good_pair(pair)
}

/// Whether the reference backend finds a node's signature share invalid for this message and these commitments. False
/// if it cannot be checked.
pub(super) fn is_wrong_share(
    core: &CertificateCore,
    node: NodeId,
    signers: &BTreeMap<NodeId, CommitmentPair>,
    message: &[u8],
    share: &[u8; 32],
) -> bool {
    let Ok(group) = KeyGroup::with_backend(core, Backend::FrostCore) else { return false };
    let Some(package) = ReferencePackage::new(&Arc::new(group), signers, message) else { return false };
    match SignatureShare::decode(share) {
        Some(share) => package.verifies(node, &share) == Some(false),
        // Not a canonical scalar.
        None => true,
    }
}

fn internal(what: &str) -> Refusal {
    Refusal::new(ErrorCode::Internal, what)
}

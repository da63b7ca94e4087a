//! The messages of a redistribution: signed subshares between nodes, and two kinds of signed votes for the log.
//!
//! Everything public goes through the log, so all nodes have the same view. Subshares are secret and go only from node
//! to node. No complaint ever makes a node reveal one.

use zeroize::Zeroizing;

use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{ClusterId, Digest, Epoch, NodeId, OperationId};
use crate::base::identity::{Domain, Identity, PublicKey, Signature, tagged_hash};
use crate::base::wire::{Wire, WireError, decode, encode, joined};
use crate::model::seats::PIECES;
use crate::sharing::generate::message::SecretBytes;
use crate::sharing::generate::{Ceremony, ShareSecret};

/// The size of a subshare message on a curve that carries one PRF key, in bytes. That of a classical version has 32
/// fewer.
pub const MESSAGE_BYTES: usize = 201;
/// The subshare message of an RSA key, bytes.
pub const RSA_MESSAGE_BYTES: usize = 778;
/// The size of the largest subshare message, which carries the most PRF keys, in bytes.
#[doc(hidden)]
pub const LARGEST_MESSAGE_BYTES: usize = MESSAGE_BYTES + 32 * (PIECES - 1);

/// The digest that binds a subshare to its dealer's commitments: `H(ceremony || dealer || t commitments)`.
#[must_use]
pub fn commitments_digest(ceremony: &Digest, dealer: NodeId, commitments: &Vec<impl Wire>) -> Digest {
    tagged_hash("symbolon/redistribute/commitments/v1", &joined!(ceremony, dealer, commitments))
}

/// A dealer's polynomial evaluated at one holder's id. It is sent over their authenticated and confidential channel.
///
/// The subshare is the last field, so that no reallocation of the encoder's buffer leaves a copy of it behind.
#[derive(Debug)]
pub struct SubshareMessage {
    /// [`Ceremony::digest`] of the attempt.
    pub ceremony: Digest,
    /// The dealer.
    pub from: NodeId,
    /// The holder.
    pub to: NodeId,
    /// The [`commitments_digest`] of the dealer's commitments.
    pub commitments: Digest,
    /// The dealer's signature over all other fields, with the subshare replaced by its digest.
    pub signature: Signature,
    /// A canonical scalar and PRF keys of a post-quantum version, or an integer for RSA; secret.
    pub subshare: SecretBytes,
}
crate::wire_struct!(SubshareMessage { ceremony, from, to, commitments, signature, subshare });

impl SubshareMessage {
    /// Signs a subshare. `ceremony` and `commitments` are digests.
    #[must_use]
    pub fn sign(
        cluster: &ClusterId,
        ceremony: Digest,
        from: NodeId,
        to: NodeId,
        commitments: Digest,
        subshare: &ShareSecret,
        identity: &Identity,
    ) -> Self {
        let subshare = SecretBytes::new(subshare.to_bytes());
        let signature = Signature::from_bytes([0; 64]);
        let unsigned = Self { ceremony, from, to, commitments, signature, subshare };
        let signature = identity.sign(Domain::Subshare, cluster, &unsigned.payload());
        Self { signature, ..unsigned }
    }

    /// The signed bytes, 100 of them. They can be shown to others without revealing the subshare.
    pub(super) fn payload(&self) -> Vec<u8> {
        let subshare = tagged_hash("symbolon/redistribute/subshare/v1", self.subshare.expose());
        joined!(self.ceremony, self.from, self.to, self.commitments, subshare)
    }

    /// Checks the signature.
    #[must_use]
    pub fn verifies(&self, cluster: &ClusterId, key: &PublicKey) -> bool {
        key.verifies(Domain::Subshare, cluster, &self.payload(), &self.signature)
    }

    /// The subshare, or `None` if its length is invalid.
    pub(super) fn secret(&self) -> Option<ShareSecret> {
        ShareSecret::from_bytes(self.subshare.expose())
    }

    /// The top-level encoding, which is secret.
    #[must_use]
    pub fn to_bytes(&self) -> Zeroizing<Vec<u8>> {
        Zeroizing::new(encode(self))
    }

    /// Parses the top-level encoding.
    ///
    /// # Errors
    /// [`WireError`] when it is larger than any valid message, or was not made by [`SubshareMessage::to_bytes`].
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, WireError> {
        if bytes.len() > LARGEST_MESSAGE_BYTES {
            return Err(WireError::Invalid("the size of a subshare message"));
        }
        decode(bytes)
    }
}

/// A dealer's or holder's vote in the log; at most 588 bytes for Ed25519.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DealingVote {
    /// A dealer commits to its polynomial.
    Dealt {
        /// The dealer.
        node: NodeId,
        /// The operation.
        operation: OperationId,
        /// The attempt.
        epoch: Epoch,
        /// Commitments to the polynomial's coefficients, constant term first; exactly t compressed points.
        commitments: Vec<[u8; 32]>,
        /// The dealer's signature over ceremony, dealer and commitments.
        signature: Signature,
    },
    /// A holder's verdict on all dealings in the log so far. The replicated state keeps the union of its votes.
    Acknowledged {
        /// The holder.
        node: NodeId,
        /// The operation.
        operation: OperationId,
        /// The attempt.
        epoch: Epoch,
        /// The dealers from which the holder has a valid subshare, ascending.
        dealers: Vec<NodeId>,
        /// The dealers that sent the holder an invalid subshare, ascending.
        accused: Vec<NodeId>,
        /// The holder's signature over ceremony, holder and both lists.
        signature: Signature,
    },
}
crate::wire_enum!(DealingVote {
    1 => Dealt { node, operation, epoch, commitments, signature },
    2 => Acknowledged { node, operation, epoch, dealers, accused, signature },
});

impl DealingVote {
    /// Signs a dealer's commitments.
    #[must_use]
    pub fn dealt(ceremony: &Ceremony, node: NodeId, commitments: Vec<[u8; 32]>, identity: &Identity) -> Self {
        let payload = joined!(ceremony.digest(), node, commitments);
        let signature = identity.sign(Domain::Dealing, &ceremony.cluster, &payload);
        Self::Dealt { node, operation: ceremony.operation, epoch: ceremony.epoch, commitments, signature }
    }

    /// Signs a holder's acknowledgement. The lists must be ascending and disjoint.
    #[must_use]
    pub fn acknowledged(
        ceremony: &Ceremony,
        node: NodeId,
        dealers: Vec<NodeId>,
        accused: Vec<NodeId>,
        identity: &Identity,
    ) -> Self {
        let payload = joined!(ceremony.digest(), node, dealers, accused);
        let signature = identity.sign(Domain::Acknowledged, &ceremony.cluster, &payload);
        Self::Acknowledged { node, operation: ceremony.operation, epoch: ceremony.epoch, dealers, accused, signature }
    }

    /// The node that votes.
    #[must_use]
    pub const fn node(&self) -> NodeId {
        match self {
            Self::Dealt { node, .. } | Self::Acknowledged { node, .. } => *node,
        }
    }

    /// The operation.
    #[must_use]
    pub const fn operation(&self) -> OperationId {
        match self {
            Self::Dealt { operation, .. } | Self::Acknowledged { operation, .. } => *operation,
        }
    }

    /// The attempt.
    #[must_use]
    pub const fn epoch(&self) -> Epoch {
        match self {
            Self::Dealt { epoch, .. } | Self::Acknowledged { epoch, .. } => *epoch,
        }
    }

    /// Checks the voter's role, the attempt and the signature. [`super::Dealings::take`] checks the content.
    pub(super) fn verify(
        &self,
        ceremony: &Ceremony,
        key_of: impl Fn(NodeId) -> Option<PublicKey>,
    ) -> Result<(), Refusal> {
        let node = self.node();
        let (domain, payload, signature) = match self {
            Self::Dealt { commitments, signature, .. } => {
                (Domain::Dealing, joined!(ceremony.digest(), node, commitments), signature)
            }
            Self::Acknowledged { dealers, accused, signature, .. } => {
                let payload = joined!(ceremony.digest(), node, dealers, accused);
                (Domain::Acknowledged, payload, signature)
            }
        };
        if self.operation() != ceremony.operation || self.epoch() != ceremony.epoch {
            return Err(self.refuse(ErrorCode::WrongState, "is for another attempt"));
        }
        let Some(key) = key_of(node).filter(|_| self.has_role_in(ceremony)) else {
            return Err(self.refuse(ErrorCode::PermissionDenied, "comes from a node without that role in this attempt"));
        };
        if !key.verifies(domain, &ceremony.cluster, &payload, signature) {
            return Err(self.refuse(ErrorCode::BadSignature, "does not verify"));
        }
        Ok(())
    }

    /// Whether the voter has the role that the vote needs: dealer for a dealing, holder for an acknowledgement.
    fn has_role_in(&self, ceremony: &Ceremony) -> bool {
        match self {
            Self::Dealt { node, .. } => ceremony.base.as_ref().is_some_and(|base| base.dealers.contains(node)),
            Self::Acknowledged { node, .. } => ceremony.holders.contains(node),
        }
    }

    /// A refusal of this vote.
    pub(super) fn refuse(&self, code: ErrorCode, what: &str) -> Refusal {
        let kind = match self {
            Self::Dealt { .. } => "dealing",
            Self::Acknowledged { .. } => "acknowledgement",
        };
        Refusal::new(code, format!("the {kind} of node {} {what}", self.node()))
    }
}

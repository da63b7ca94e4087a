//! Evidence that a node broke the signing protocol. [`crate::blame`] verifies it.

use crate::base::id::{Digest, NodeId};
use crate::base::wire::Bytes;
use crate::command::request::SignedRequest;
use crate::format::v1::signing::{BlameKind, Commitments, DrawnPackage, Round2, Shares};

/// A signing package, as it was sent to a signer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SignedPackage {
    /// The package of two-round signing.
    Committed(Round2),
    /// The package of one-round signing, with commitments from nonce batches.
    Drawn(DrawnPackage),
}
crate::wire_enum!(SignedPackage { 1 => Committed(package), 2 => Drawn(package) });

/// Signed messages that prove a protocol violation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Evidence {
    /// Signature shares for a package, and the message whose share is invalid.
    BadShare {
        /// The client's request.
        request: SignedRequest,
        /// Index of the message in the request, from 0.
        at: u32,
        /// The message, at most [`crate::limits::MESSAGE_BYTES`].
        message: Bytes,
        /// The signing package.
        package: SignedPackage,
        /// The signature shares, which carry the package's digest.
        shares: Shares,
    },
    /// Two different sets of commitments for the same boot, coordinator, session and request.
    SplitView {
        /// Digest of the request.
        request: Digest,
        /// The first set of commitments.
        first: Commitments,
        /// The conflicting set of commitments.
        second: Commitments,
    },
    /// Signed commitments that contain an invalid point.
    BadCommitment {
        /// Digest of the request.
        request: Digest,
        /// The commitments.
        commitments: Commitments,
    },
}
crate::wire_enum!(Evidence {
    1 => BadShare { request, at, message, package, shares },
    2 => SplitView { request, first, second },
    3 => BadCommitment { request, commitments },
});

/// An accused node and the evidence against it. Its encoding takes at most 1 MiB plus 64 KiB.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Blame {
    /// The accused node.
    pub accused: NodeId,
    /// The evidence.
    pub evidence: Evidence,
}
crate::wire_struct!(Blame { accused, evidence });

impl Blame {
    /// The violation that the evidence claims.
    #[must_use]
    pub fn kind(&self) -> BlameKind {
        match self.evidence {
            Evidence::BadShare { .. } => BlameKind::BadShare,
            Evidence::SplitView { .. } => BlameKind::SplitView,
            Evidence::BadCommitment { .. } => BlameKind::BadCommitment,
        }
    }

    /// Blames a node for signing two different sets of commitments.
    #[must_use]
    pub fn split_view(request: Digest, first: Commitments, second: Commitments) -> Self {
        Self { accused: first.node, evidence: Evidence::SplitView { request, first, second } }
    }
}

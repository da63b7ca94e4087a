//! Anchors, which commit a node's usage log to the replicated log.

use crate::base::id::{ClusterId, Digest, NodeId};
use crate::base::identity::{Domain, Identity, PublicKey, Signature};
use crate::base::wire::{Wire as _, joined};

/// A node's signature on the last record of its usage log. The records form a hash chain, so it commits to all of them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Anchor {
    /// The node that keeps the log.
    pub node: NodeId,
    /// Number of the record.
    pub sequence: u64,
    /// The hash of the record.
    pub digest: Digest,
    /// The node's signature over the fields above.
    pub signature: Signature,
}
crate::wire_struct!(Anchor { node, sequence, digest, signature });

impl Anchor {
    /// Signs the record with this number and hash.
    #[must_use]
    pub fn sign(identity: &Identity, cluster: &ClusterId, node: NodeId, (sequence, digest): (u64, Digest)) -> Self {
        let signature = identity.sign(Domain::Anchor, cluster, &payload(node, sequence, &digest));
        Self { node, sequence, digest, signature }
    }
    /// Whether the node with this identity signed the anchor.
    #[must_use]
    pub fn verifies(&self, key: &PublicKey, cluster: &ClusterId) -> bool {
        key.verifies(Domain::Anchor, cluster, &payload(self.node, self.sequence, &self.digest), &self.signature)
    }
}

fn payload(node: NodeId, sequence: u64, digest: &Digest) -> Vec<u8> {
    joined!(node, sequence, digest)
}

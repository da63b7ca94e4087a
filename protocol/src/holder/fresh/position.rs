//! A node's signed log position, and the proof that it signed two conflicting ones.

use crate::base::id::{BootId, ClusterId, Digest, NodeId};
use crate::base::identity::{Domain, Identity, PublicKey, Signature};
use crate::base::wire::encode;

/// A node's log position, in answer to a [`Question`]. 90 bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    /// The node.
    pub node: NodeId,
    /// The boot in which the node answered.
    pub boot: BootId,
    /// The nonce of the question.
    pub nonce: [u8; 16],
    /// The index up to which the node has durably applied the log.
    pub applied: u64,
    /// The history root right after entry `applied`.
    pub head: Digest,
    /// The membership version right after entry `applied`.
    pub membership: u64,
}
crate::wire_struct!(Position { node, boot, nonce, applied, head, membership });

impl Position {
    /// Signs the position, which must already be durable.
    #[must_use]
    pub fn sign(self, identity: &Identity, cluster: &ClusterId) -> SignedPosition {
        let signature = identity.sign(Domain::Position, cluster, &encode(&self));
        SignedPosition { position: self, signature }
    }
    /// Whether two positions conflict: same node and index, but a different root or membership version.
    #[must_use]
    pub fn contradicts(&self, other: &Self) -> bool {
        let place = |position: &Self| (position.node, position.applied);
        let history = |position: &Self| (position.head, position.membership);
        place(self) == place(other) && history(self) != history(other)
    }
}

/// A position with the signature of its node. 154 bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SignedPosition {
    /// The position.
    pub position: Position,
    /// The node's signature, in [`Domain::Position`].
    pub signature: Signature,
}
crate::wire_struct!(SignedPosition { position, signature });

impl SignedPosition {
    /// Whether the node with this key signed the position.
    #[must_use]
    pub fn verifies(&self, key: &PublicKey, cluster: &ClusterId) -> bool {
        key.verifies(Domain::Position, cluster, &encode(&self.position), &self.signature)
    }
}

/// A request for a node's position.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Question {
    /// A nonce that is new and random in each round of questions.
    pub nonce: [u8; 16],
    /// An index that the receiver may briefly wait to apply before it answers; 0 for none.
    pub at_least: u64,
    /// Positions that the asking node saw, for comparison; at most [`crate::limits::POSITIONS_TOLD`].
    pub seen: Vec<SignedPosition>,
}
crate::wire_struct!(Question { nonce, at_least, seen });

/// Proof that a node equivocated: it signed two different histories for one index. 308 bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Equivocation {
    /// The first signed position.
    pub first: SignedPosition,
    /// The signed position that contradicts `first`.
    pub second: SignedPosition,
}
crate::wire_struct!(Equivocation { first, second });

impl Equivocation {
    /// The node that equivocated.
    #[must_use]
    pub fn node(&self) -> NodeId {
        self.first.position.node
    }
    /// The index for which the node signed two heads.
    #[must_use]
    pub fn index(&self) -> u64 {
        self.first.position.applied
    }
    /// Whether this proves equivocation by the node with this key. It needs only public data.
    #[must_use]
    pub fn proves(&self, key: &PublicKey, cluster: &ClusterId) -> bool {
        self.first.position.contradicts(&self.second.position)
            && self.first.verifies(key, cluster)
            && self.second.verifies(key, cluster)
    }
}

//! The Merkle tree of the history (RFC 6962): its leaves and heads, and the verification of its proofs.

use sha2::{Digest as _, Sha256};

use crate::base::id::Digest;
use crate::base::wire::encode;

/// The history's record of one log entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Leaf {
    /// Index of the entry.
    pub index: u64,
    /// Hash of the entry.
    pub entry: Digest,
    /// The digest of the entry's outcome.
    pub outcome: Digest,
    /// The hash of the entry's writes in key order, excluding those to the history itself.
    pub writes: Digest,
}
crate::wire_struct!(Leaf { index, entry, outcome, writes });

impl Leaf {
    /// The leaf's hash, `SHA-256(0x00 || encoding)`. The encoding has 105 bytes.
    #[must_use]
    pub fn hash(&self) -> Digest {
        leaf_hash(&encode(self))
    }
}

/// The state of the history right after an entry. Voters sign heads, and nodes compare them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Head {
    /// Index of the entry. The tree has `index + 1` leaves.
    pub index: u64,
    /// Root of the tree.
    pub root: Digest,
    /// Version of the membership.
    pub membership: u64,
    /// SHA-256 of the whole ordered key-value stream, at checkpoint indices only.
    pub state: Option<Digest>,
}
crate::wire_struct!(Head { index, root, membership, state });

pub(crate) fn leaf_hash(bytes: &[u8]) -> Digest {
    Digest::from_bytes(Sha256::new().chain_update([0]).chain_update(bytes).finalize().into())
}

/// The hash of an interior node, from those of its children.
#[must_use]
pub fn node_hash(left: &Digest, right: &Digest) -> Digest {
    let hash = Sha256::new().chain_update([1]).chain_update(left.as_bytes()).chain_update(right.as_bytes());
    Digest::from_bytes(hash.finalize().into())
}

/// Verifies an inclusion proof for the last leaf of a tree of `index + 1` leaves, including the proof's length. The
/// caller must know that the root belongs to a tree of this size; a [`Head`] has both.
#[must_use]
pub fn includes_last(leaf_hash: &Digest, index: u64, path: &[Digest], root: &Digest) -> bool {
    usize::try_from(index.count_ones()) == Ok(path.len())
        && path.iter().fold(*leaf_hash, |right, left| node_hash(left, &right)) == *root
}

/// Verifies an inclusion proof for leaf `index` in a tree of `size` leaves (RFC 9162 section 2.1.3.2), including the
/// proof's length. The caller must know that the root belongs to a tree of this size.
#[must_use]
pub fn includes(leaf_hash: &Digest, index: u64, size: u64, path: &[Digest], root: &Digest) -> bool {
    if index >= size {
        return false;
    }
    let mut position = index;
    let mut last = size - 1;
    let mut hash = *leaf_hash;
    for sibling in path {
        if last == 0 {
            return false;
        }
        if position & 1 == 1 || position == last {
            hash = node_hash(sibling, &hash);
            // Skip the levels on which the rightmost node has no sibling.
            while position & 1 == 0 && position != 0 {
                position >>= 1;
                last >>= 1;
            }
        } else {
            hash = node_hash(&hash, sibling);
        }
        position >>= 1;
        last >>= 1;
    }
    last == 0 && hash == *root
}

/// Verifies a consistency proof between two trees, each given by its size and root (RFC 9162 section 2.1.4.2). Every
/// tree is consistent with the empty one.
#[must_use]
pub fn is_continued(from: (u64, &Digest), to: (u64, &Digest), proof: &[Digest]) -> bool {
    let (from, old) = from;
    let (to, new) = to;
    if from == to {
        return proof.is_empty() && old == new;
    }
    if from == 0 || from > to {
        return from == 0 && proof.is_empty();
    }
    let mut position = from - 1;
    let mut last = to - 1;
    // Start at the largest complete subtree at the end of the old tree. If that is the whole old tree, the proof omits
    // it.
    let complete = position.trailing_ones();
    position >>= complete;
    last >>= complete;
    let mut rest = proof.iter();
    let begin = if position == 0 { Some(old) } else { rest.next() };
    let Some(begin) = begin else { return false };
    let mut from_root = *begin;
    let mut to_root = *begin;
    for sibling in rest {
        if last == 0 {
            return false;
        }
        if position & 1 == 1 || position == last {
            from_root = node_hash(sibling, &from_root);
            to_root = node_hash(sibling, &to_root);
            // Skip the levels on which the rightmost node has no sibling.
            while position & 1 == 0 && position != 0 {
                position >>= 1;
                last >>= 1;
            }
        } else {
            to_root = node_hash(&to_root, sibling);
        }
        position >>= 1;
        last >>= 1;
    }
    last == 0 && from_root == *old && to_root == *new
}

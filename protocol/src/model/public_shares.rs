//! The public side of a sharing.

use crate::base::id::{NodeId, Threshold};
use crate::base::wire::Bytes;
use crate::crypto::group::Group;

/// The public key and the verifying shares of one epoch of a key version, in its group. The points are encoded, and not
/// validated.
pub(crate) struct PublicShares<G: Group> {
    /// The group public key.
    pub(crate) public_key: G::Encoding,
    /// The verifying share of each node of the roster, in its order.
    pub(crate) shares: Vec<(NodeId, G::Encoding)>,
    /// The rest of a hybrid public key, which [lists the holders' ML-DSA keys](super::suite::quorum), or all of an
    /// ML-DSA public key. Empty for other suites.
    pub(crate) holder_keys: Vec<[u8; 32]>,
}

impl<G: Group> PublicShares<G> {
    /// The verifying share of a node of the roster.
    pub(crate) fn of(&self, node: NodeId) -> Option<G::Encoding> {
        self.shares.iter().find(|(holder, _)| *holder == node).map(|(_, share)| *share)
    }
}

/// The public side of one epoch of an RSA key version (`docs/spec/rsa.md`). Numbers are big-endian, and as long as the
/// modulus.
pub(crate) struct RsaSharing {
    pub(crate) modulus: Bytes,
    /// Every share has a magnitude below 2 to this power.
    pub(crate) share_bits: u32,
    /// Commitments to the coefficients of degree 1 to t-1. The commitment to the constant term follows from the
    /// modulus.
    pub(crate) commitments: Vec<Bytes>,
    /// The threshold at which the cluster generated the key. `None` if it was imported.
    pub(crate) generated_at: Option<Threshold>,
}

/// The public side of one dealer's resharing of an RSA share.
pub(crate) struct RsaDealing {
    /// The share minus Δ times the constant term, in two's complement.
    pub(crate) offset: Bytes,
    /// Commitments to all t coefficients, the constant term first.
    pub(crate) commitments: Vec<Bytes>,
}

//! The secret that a holder keeps for one epoch of a key version.

use zeroize::Zeroizing;

use crate::base::id::NodeId;
use crate::base::limits;
use crate::crypto::group::{Ed25519, Group, commit, scalar};
use crate::crypto::rsa::{Integer, RsaError};
use crate::format::v1::certificate::CertificateCore;
use crate::model::pieces::PieceList;
use crate::model::seats::PIECES;
use crate::model::suite::in_group;
use crate::sharing::rsa::Sharing;

/// A key share: a canonical scalar of 32 bytes, or an integer for RSA. It is wiped when dropped, and cannot be printed,
/// cloned or compared.
///
/// For a post-quantum version it also carries PRF keys, so that all are sent, sealed and erased together.
pub struct ShareSecret {
    value: Value,
    /// A holder's pieces. A custodian has, for each piece, one Shamir share of it from each dealer.
    pieces: PieceList,
}

enum Value {
    /// A scalar, boxed so that a move leaves no copy.
    Scalar(Box<Zeroizing<[u8; 32]>>),
    Integer(Integer),
}

/// The byte that precedes an encoded integer, which then has a length that no scalar with pieces can have.
const INTEGER: u8 = 1;

impl From<Integer> for ShareSecret {
    fn from(integer: Integer) -> Self {
        Self { value: Value::Integer(integer), pieces: Zeroizing::default() }
    }
}

impl ShareSecret {
    /// Copies the bytes. The caller must wipe the original.
    #[must_use]
    pub fn new(bytes: &[u8; 32]) -> Self {
        let mut scalar = Box::new(Zeroizing::new([0; 32]));
        scalar.copy_from_slice(bytes);
        Self { value: Value::Scalar(scalar), pieces: Zeroizing::default() }
    }
    /// The secret bytes of the scalar; zeros for an RSA share.
    #[must_use]
    pub fn expose(&self) -> &[u8; 32] {
        match &self.value {
            Value::Scalar(scalar) => scalar,
            Value::Integer(_) => &[0; 32],
        }
    }
    /// [`ShareSecret::verifying_share_in`] for Ed25519.
    #[must_use]
    pub fn verifying_share(&self) -> Option<[u8; 32]> {
        self.verifying_share_in::<Ed25519>()
    }
    /// The verifying share `s·B` in a group; `None` if the share is not a canonical scalar.
    #[must_use]
    pub fn verifying_share_in<G: Group>(&self) -> Option<G::Encoding> {
        let Value::Scalar(bytes) = &self.value else { return None };
        Some(commit::<G>(&Zeroizing::new(scalar::<G>(bytes)?)))
    }
    /// Whether this is `node`'s share of a certificate core.
    #[must_use]
    pub fn is_share_of(&self, core: &CertificateCore, node: NodeId) -> bool {
        in_group!(core.key.suite(), G => {
            core.share_in::<G>(node).is_some_and(|share| self.verifying_share_in::<G>() == Some(share))
        }, Rsa => Sharing::of(core).and_then(|sharing| sharing.check_share(node, self)).is_ok())
    }

    /// Encodes the secret: the scalar followed by any pieces, or a marker byte followed by the integer.
    #[doc(hidden)]
    #[must_use]
    pub fn to_bytes(&self) -> Zeroizing<Vec<u8>> {
        Zeroizing::new(match &self.value {
            Value::Scalar(scalar) => [scalar.as_slice(), self.pieces.as_flattened()].concat(),
            Value::Integer(integer) => [[INTEGER].as_slice(), &integer.to_bytes()].concat(),
        })
    }
    /// Decodes what [`ShareSecret::to_bytes`] encoded.
    #[doc(hidden)]
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        // Test the length first, because branching on the first byte of a scalar would leak it.
        if bytes.len() == 1 + Integer::BYTES {
            return Integer::from_bytes(bytes.strip_prefix(&[INTEGER])?).ok().map(Self::from);
        }
        let ([scalar, pieces @ ..], []) = bytes.as_chunks() else { return None };
        (pieces.len() <= PIECES * limits::ROSTER_NODES).then(|| Self::new(scalar).with_pieces(pieces))
    }
    /// The PRF keys of `node`, if the share carries exactly those that `core` commits to. A classical version has none.
    #[doc(hidden)]
    #[must_use]
    pub fn prf_keys(&self, core: &CertificateCore, node: NodeId) -> Option<&[[u8; 32]]> {
        let pieces = core.pieces();
        let is_complete =
            self.pieces.is_empty() != core.is_post_quantum() && pieces.are(&pieces.held_by(node), &self.pieces);
        is_complete.then_some(self.pieces())
    }

    /// The only PRF key of a version without seats, if the share carries the one that `core` commits to.
    #[doc(hidden)]
    #[must_use]
    pub fn prf_key(&self, core: &CertificateCore) -> Option<&[u8; 32]> {
        self.prf_keys(core, *core.roster.first()?)?.first().filter(|_| !core.has_seating())
    }

    /// The share of an RSA key.
    ///
    /// # Errors
    /// [`RsaError::NotAnRsaShare`] for a scalar.
    pub(crate) const fn integer(&self) -> Result<&Integer, RsaError> {
        match &self.value {
            Value::Scalar(_) => Err(RsaError::NotAnRsaShare),
            Value::Integer(integer) => Ok(integer),
        }
    }
    pub(crate) fn pieces(&self) -> &[[u8; 32]] {
        &self.pieces
    }

    pub(crate) fn with_pieces(self, pieces: &[[u8; 32]]) -> Self {
        Self { pieces: Zeroizing::new(pieces.to_vec()), ..self }
    }

    /// Whether the share, with its pieces, is all that `node` needs in order to hold the key.
    pub(crate) fn is_complete_for(&self, core: &CertificateCore, node: NodeId) -> bool {
        self.is_share_of(core, node) && self.prf_keys(core, node).is_some()
    }
}

impl_fmt!(Debug for ShareSecret, |_| "ShareSecret(not shown)");

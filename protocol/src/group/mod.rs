//! The prime-order groups in which keys are generated, reshared and proved. One file per group.
//!
//! A group is a zero-sized type that implements [`Group`]. Its one value is the `suite` field of a ceremony and of a certificate
//! core, so it is part of every digest that nodes sign, and a record of one group does not decode as a record of another. Every
//! type that holds a point takes the group as a parameter, which defaults to [`Ed25519`].

pub(crate) mod ed25519;
pub mod polynomial;
mod ristretto255;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
pub(crate) mod testing;
#[cfg(test)]
testing::for_each_group!(tests);
#[cfg(false)] // for rustfmt, which does not expand macros
mod tests;

use std::fmt::Debug;

use vsss_rs::elliptic_curve::ff::PrimeField;
use vsss_rs::elliptic_curve::group::{self, Group as _, GroupEncoding};
use zeroize::Zeroize;

use crate::id::NodeId;
use crate::wire::Wire;

pub use ed25519::Ed25519;
pub use ristretto255::Ristretto255;

/// A group of prime order with generator B. Its [`Wire`] encoding is its suite tag.
///
/// Scalars and points implement the `ff` and `group` traits, on which vsss-rs and our own arithmetic run. frost-core has its own
/// types for them; values pass between the two only as encodings.
pub trait Group: Copy + Eq + Debug + Wire + Send + Sync + 'static {
    /// The value of `suite` fields.
    const SUITE: Self;
    /// Prefix of the hashes in a proof of possession. No group's prefix followed by `possession` may start another's.
    const DOMAIN: &'static str;
    /// Header of FROST packages: format version 0, then the CRC-32 of the ciphersuite's ID.
    const FROST_HEADER: [u8; 5];

    /// An integer modulo the group order. It encodes to 32 bytes, in the byte order of [`Group::Frost`].
    type Scalar: PrimeField<Repr: From<[u8; 32]> + Into<[u8; 32]>> + Zeroize;
    /// A point of the curve.
    type Point: group::Group<Scalar = Self::Scalar> + GroupEncoding + Default;
    /// A compressed point: a byte array, encoded as in [`Group::Frost`].
    type Encoding: Copy + Eq + Debug + Wire + AsRef<[u8]> + for<'a> TryFrom<&'a [u8]> + Send + Sync;
    /// The FROST ciphersuite that runs the DKG.
    type Frost: frost_core::Ciphersuite;

    /// The canonical encoding of a point.
    fn encode(point: &Self::Point) -> Self::Encoding;

    /// Any point of the curve that the bytes describe. Untrusted input normally needs [`Group::decode`].
    fn decompress(bytes: &Self::Encoding) -> Option<Self::Point>;

    /// A valid commitment or public key: canonically encoded, of prime order and not the identity. A curve with a cofactor or
    /// with non-canonical encodings must override this.
    fn decode(bytes: &Self::Encoding) -> Option<Self::Point> {
        Self::decompress(bytes).filter(|point| *point != Self::Point::identity())
    }

    /// A uniform scalar from 64 uniform bytes.
    fn reduce(bytes: &[u8; 64]) -> Self::Scalar;

    /// `s·B`, in constant time.
    fn mul_base(s: &Self::Scalar) -> Self::Point;

    /// `a·P + b·B`, in variable time: for public values only.
    fn vartime_double_mul(a: &Self::Scalar, point: &Self::Point, b: &Self::Scalar) -> Self::Point;

    /// The sum of `a·P` over all terms, in variable time: for public values only.
    fn vartime_sum(terms: &[(Self::Scalar, Self::Point)]) -> Self::Point;
}

/// The scalar with this canonical encoding.
pub(crate) fn scalar<G: Group>(bytes: &[u8; 32]) -> Option<G::Scalar> {
    G::Scalar::from_repr((*bytes).into()).into()
}

/// The encoding of `s·B`.
pub(crate) fn commit<G: Group>(s: &G::Scalar) -> G::Encoding {
    G::encode(&G::mul_base(s))
}

/// The x coordinate of a node's share: its number, which is never 0.
pub(crate) fn abscissa<F: PrimeField>(node: NodeId) -> F {
    F::from(node.get().into())
}

//! The prime-order groups in which keys are generated, reshared and proved.
//!
//! A group is a zero-sized type that implements [`Group`]. Records and messages do not name it: they hold points as
//! 32-byte words, and the key's id says which group those belong to
//! (`docs/adr/0021-the-suite-is-part-of-the-key-id.md`).

pub(crate) mod ed25519;
pub mod polynomial;
mod ristretto255;
mod weierstrass;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
pub(crate) mod testing;
#[cfg(test)]
testing::for_each_group!(tests);
#[cfg(false)] // for rustfmt, which does not expand macros
mod tests;

use std::fmt::Debug;

use vsss_rs::elliptic_curve::ff::{Field as _, PrimeField};
use vsss_rs::elliptic_curve::group::{self, Group as _, GroupEncoding};
use zeroize::Zeroize;

use crate::base::id::NodeId;
use crate::base::wire::Wire;
use crate::crypto::secrecy::declassify;

pub use self::ed25519::Ed25519;
pub use self::ristretto255::Ristretto255;
pub use self::weierstrass::{P256, Secp256k1};

/// A group of prime order with generator B.
///
/// Scalars and points implement the `ff` and `group` traits, on which vsss-rs and our own arithmetic run.
pub trait Group: 'static {
    /// Prefix of the hashes in a proof of possession. No group's prefix followed by `possession` may start another's.
    const DOMAIN: &'static str;

    /// An integer modulo the group order. It encodes to 32 bytes, in the byte order of the group's standard.
    type Scalar: PrimeField<Repr: From<[u8; 32]> + Into<[u8; 32]>> + Zeroize;
    /// A point of the curve.
    type Point: group::Group<Scalar = Self::Scalar> + GroupEncoding + Default;
    /// A compressed point: 32 bytes, or 33 on a Weierstrass curve.
    type Encoding: Copy + Eq + Debug + Wire + AsRef<[u8]> + for<'a> TryFrom<&'a [u8]> + Send + Sync;

    /// The canonical encoding of a point.
    fn encode(point: &Self::Point) -> Self::Encoding;

    /// Decompresses any point of the curve, without further checks. Untrusted input normally needs [`Group::decode`].
    fn decompress(bytes: &Self::Encoding) -> Option<Self::Point>;

    /// Decodes a valid commitment or public key: canonically encoded, of prime order and not the identity. A curve with
    /// a cofactor or with non-canonical encodings must override this.
    fn decode(bytes: &Self::Encoding) -> Option<Self::Point> {
        Self::decompress(bytes).filter(|point| *point != Self::Point::identity())
    }

    /// The last 32 bytes of a compressed point: all of it, or on a Weierstrass curve its x coordinate.
    #[doc(hidden)]
    fn short(bytes: &Self::Encoding) -> [u8; 32] {
        bytes.as_ref().last_chunk().copied().unwrap_or_default()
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

/// A group in which keys are generated. frost-core has its own types for scalars and points; values cross only as
/// encodings.
pub trait DkgGroup: Group {
    /// Header of FROST packages: format version 0, then the CRC-32 of the ciphersuite's ID.
    const FROST_HEADER: [u8; 5];
    /// The FROST ciphersuite that runs the DKG.
    type Frost: frost_core::Ciphersuite<Group: frost_core::Group<Element: Send, Field: frost_core::Field<Scalar: Send>>>;
}

/// The scalar with this canonical encoding.
pub(crate) fn scalar<G: Group>(bytes: &[u8; 32]) -> Option<G::Scalar> {
    let scalar = G::Scalar::from_repr((*bytes).into());
    // Whether the encoding is canonical reveals nothing, since every honest secret is.
    declassify(bool::from(scalar.is_some())).then(|| scalar.unwrap_or(G::Scalar::ZERO))
}

/// The encoding of `s·B`, which is public.
pub(crate) fn commit<G: Group>(s: &G::Scalar) -> G::Encoding {
    declassify(G::encode(&G::mul_base(s)))
}

/// The x coordinate of a node's share: its number, which is never 0.
pub(crate) fn abscissa<F: PrimeField>(node: NodeId) -> F {
    F::from(node.get().into())
}

//! ristretto255 (RFC 9496): a prime-order group in which every element has exactly one encoding.

use curve25519_dalek_5::ristretto::CompressedRistretto;
use curve25519_dalek_5::traits::VartimeMultiscalarMul as _;
use curve25519_dalek_5::{RistrettoPoint, Scalar};

use super::Group;

/// The ristretto255 group, suite tag 2.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ristretto255 {
    /// FROST(ristretto255, SHA-512), RFC 9591 section 6.2.
    Sha512,
}
crate::wire_enum!(Ristretto255 { 2 => Sha512 });

impl Group for Ristretto255 {
    const SUITE: Self = Self::Sha512;
    const DOMAIN: &'static str = "symbolon/ristretto255/";
    const FROST_HEADER: [u8; 5] = [0, 0xd7, 0x6e, 0xcf, 0xf5];

    type Scalar = Scalar;
    type Point = RistrettoPoint;
    type Encoding = [u8; 32];
    type Frost = frost_ristretto255::Ristretto255Sha512;

    fn encode(point: &RistrettoPoint) -> [u8; 32] {
        point.compress().to_bytes()
    }
    fn decompress(bytes: &[u8; 32]) -> Option<RistrettoPoint> {
        CompressedRistretto(*bytes).decompress()
    }
    fn reduce(bytes: &[u8; 64]) -> Scalar {
        Scalar::from_bytes_mod_order_wide(bytes)
    }
    fn mul_base(s: &Scalar) -> RistrettoPoint {
        RistrettoPoint::mul_base(s)
    }
    fn vartime_double_mul(a: &Scalar, point: &RistrettoPoint, b: &Scalar) -> RistrettoPoint {
        RistrettoPoint::vartime_double_scalar_mul_basepoint(a, point, b)
    }
    fn vartime_sum(terms: &[(Scalar, RistrettoPoint)]) -> RistrettoPoint {
        RistrettoPoint::vartime_multiscalar_mul(terms.iter().map(|(a, _)| a), terms.iter().map(|(_, point)| point))
    }
}

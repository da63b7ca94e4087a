//! P-256 and secp256k1: the groups of ECDSA and BIP-340 keys. Points are compressed as in SEC 1, and scalars are
//! big-endian.

use vsss_rs::elliptic_curve::ff::FromUniformBytes as _;
use vsss_rs::elliptic_curve::group::GroupEncoding as _;
use vsss_rs::elliptic_curve::ops::LinearCombination as _;

use super::{DkgGroup, Group};

macro_rules! curve {
    ($(#[$doc:meta])* $name:ident, $crate_name:ident, $frost:ty, $domain:literal, $header:expr) => {
        $(#[$doc])*
        #[derive(Debug)]
        pub struct $name;

        impl DkgGroup for $name {
            const FROST_HEADER: [u8; 5] = $header;
            type Frost = $frost;
        }

        impl Group for $name {
            const DOMAIN: &'static str = $domain;

            type Scalar = $crate_name::Scalar;
            type Point = $crate_name::ProjectivePoint;
            type Encoding = [u8; 33];

            fn encode(point: &Self::Point) -> [u8; 33] {
                point.to_bytes().into()
            }
            fn decompress(bytes: &[u8; 33]) -> Option<Self::Point> {
                // The crates also read the identity, and "compact" points with prefix 5.
                Option::from(Self::Point::from_bytes(bytes.into())).filter(|_| matches!(bytes, [2 | 3, ..]))
            }
            fn reduce(bytes: &[u8; 64]) -> Self::Scalar {
                Self::Scalar::from_uniform_bytes(bytes)
            }
            fn mul_base(s: &Self::Scalar) -> Self::Point {
                Self::Point::GENERATOR * s
            }
            fn vartime_double_mul(a: &Self::Scalar, point: &Self::Point, b: &Self::Scalar) -> Self::Point {
                Self::vartime_sum(&[(*a, *point), (*b, Self::Point::GENERATOR)])
            }
            fn vartime_sum(terms: &[(Self::Scalar, Self::Point)]) -> Self::Point {
                let terms: Vec<_> = terms.iter().map(|(a, point)| (*point, *a)).collect();
                Self::Point::lincomb_vartime(terms.as_slice())
            }
        }
    };
}

curve!(
    /// NIST P-256.
    P256, p256, frost_p256::P256Sha256, "symbolon/p256/", [0, 0xa1, 0x32, 0xf0, 0xc9]
);
// Not the Taproot ciphersuite, whose DKG tweaks the key.
curve!(
    /// secp256k1.
    Secp256k1, k256, frost_secp256k1::Secp256K1Sha256, "symbolon/secp256k1/", [0, 0xee, 0xd6, 0xb1, 0xb1]
);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crypto::group::commit;

    #[test]
    fn a_compact_point_is_refused() {
        let mut p256 = commit::<P256>(&1u64.into());
        let mut secp256k1 = commit::<Secp256k1>(&1u64.into());
        p256[0] = 5;
        secp256k1[0] = 5;
        assert_eq!((P256::decompress(&p256), Secp256k1::decompress(&secp256k1)), (None, None));
    }
}

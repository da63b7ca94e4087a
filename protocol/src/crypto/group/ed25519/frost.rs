//! FROST(Ed25519, SHA-512) for frost-core's DKG: byte for byte the suite of frost-ed25519, with faster multiplication.
//!
//! A DKG mostly multiplies the base point, which has a table, or a commitment by a power of a node number, which is
//! short.

use std::ops::{Add, Mul, Sub};

use curve25519_dalek::constants::ED25519_BASEPOINT_POINT;
use curve25519_dalek::edwards::CompressedEdwardsY;
use curve25519_dalek::{EdwardsPoint, Scalar};
use frost_core::{Ciphersuite, Group, GroupError};
use frost_ed25519::{Ed25519Group, Ed25519ScalarField, Ed25519Sha512};
use subtle::ConstantTimeEq as _;

/// The ciphersuite, and its group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ed25519;

/// An element of the group.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Element(EdwardsPoint);

impl Mul<Scalar> for Element {
    type Output = Self;

    /// Constant-time for secret scalars. The branches depend on the point, which is public, and on whether the scalar
    /// is below 2^128, which a random scalar is with probability 2^-124.
    fn mul(self, scalar: Scalar) -> Self {
        let (_, high) = scalar.as_bytes().split_at(16);
        Self(if self.0 == ED25519_BASEPOINT_POINT {
            EdwardsPoint::mul_base(&scalar)
        } else if high.ct_eq(&[0; 16]).into() {
            EdwardsPoint::vartime_double_scalar_mul_basepoint(&scalar, &self.0, &Scalar::ZERO)
        } else {
            self.0 * scalar
        })
    }
}

impl Add for Element {
    type Output = Self;
    fn add(self, other: Self) -> Self {
        Self(self.0 + other.0)
    }
}

impl Sub for Element {
    type Output = Self;
    fn sub(self, other: Self) -> Self {
        Self(self.0 - other.0)
    }
}

impl Group for Ed25519 {
    type Field = Ed25519ScalarField;
    type Element = Element;
    type Serialization = [u8; 32];

    fn cofactor() -> Scalar {
        Ed25519Group::cofactor()
    }
    fn identity() -> Element {
        Element(Ed25519Group::identity())
    }
    fn generator() -> Element {
        Element(Ed25519Group::generator())
    }
    fn serialize(element: &Element) -> Result<[u8; 32], GroupError> {
        Ed25519Group::serialize(&element.0)
    }
    fn deserialize(bytes: &[u8; 32]) -> Result<Element, GroupError> {
        let valid = <super::Ed25519 as super::Group>::decode(bytes);
        valid.and_then(|_| CompressedEdwardsY(*bytes).decompress()).map(Element).ok_or(GroupError::MalformedElement)
    }
}

impl Ciphersuite for Ed25519 {
    const ID: &'static str = Ed25519Sha512::ID;
    type Group = Self;
    type HashOutput = [u8; 64];
    type SignatureSerialization = [u8; 64];

    fn H1(input: &[u8]) -> Scalar {
        Ed25519Sha512::H1(input)
    }
    fn H2(input: &[u8]) -> Scalar {
        Ed25519Sha512::H2(input)
    }
    fn H3(input: &[u8]) -> Scalar {
        Ed25519Sha512::H3(input)
    }
    fn H4(input: &[u8]) -> [u8; 64] {
        Ed25519Sha512::H4(input)
    }
    fn H5(input: &[u8]) -> [u8; 64] {
        Ed25519Sha512::H5(input)
    }
    fn HDKG(input: &[u8]) -> Option<Scalar> {
        Ed25519Sha512::HDKG(input)
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
mod tests {
    use std::collections::BTreeMap;

    use curve25519_dalek::constants::EIGHT_TORSION;
    use frost_core::Identifier;
    use frost_core::keys::dkg;
    use proptest::prelude::*;
    use rand_chacha::ChaCha20Rng;
    use rand_core::SeedableRng as _;

    use super::*;

    /// Runs a DKG, and returns each node's serialised round-1 package and results.
    fn generation<C: Ciphersuite>(nodes: &[u16], t: u16, seed: u64) -> Vec<Vec<u8>> {
        let mut rng = ChaCha20Rng::seed_from_u64(seed);
        let ids: Vec<Identifier<C>> = nodes.iter().map(|node| (*node).try_into().unwrap()).collect();
        let n = u16::try_from(ids.len()).unwrap();
        let first: BTreeMap<_, _> = ids.iter().map(|id| (*id, dkg::part1(*id, n, t, &mut rng).unwrap())).collect();
        let others = |me| ids.iter().filter(move |id| *id != me);
        let heard = |me| others(me).map(|id| (*id, first[id].1.clone())).collect();
        let second: BTreeMap<_, _> =
            ids.iter().map(|id| (*id, dkg::part2(first[id].0.clone(), &heard(id)).unwrap())).collect();
        let of = |me| {
            let subshares = others(me).map(|id| (*id, second[id].1[me].clone())).collect();
            let (key, public) = dkg::part3(&second[me].0, &heard(me), &subshares).unwrap();
            [first[me].1.serialize(), key.serialize(), public.serialize()].map(Result::unwrap)
        };
        ids.iter().flat_map(of).collect()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]
        /// With high numbers and thresholds the powers are not short.
        #[test]
        fn a_generation_is_that_of_the_reference(nodes in prop::collection::btree_set(1..=u16::MAX, 2..12), t in 2..14_u16, seed: u64) {
            let t = t.min(u16::try_from(nodes.len()).unwrap());
            let nodes = Vec::from_iter(nodes);
            prop_assert_eq!(generation::<Ed25519>(&nodes, t, seed), generation::<Ed25519Sha512>(&nodes, t, seed));
        }

        #[test]
        fn points_are_those_of_the_reference(any: [u8; 32]) {
            let good = EdwardsPoint::mul_base(&Scalar::from_bytes_mod_order(any));
            let mixed = EIGHT_TORSION.iter().flat_map(|part| [*part, good + part]).map(|point| point.compress().to_bytes());
            let unreduced = (0xed..=0xff).map(|first| std::array::from_fn(|at| if at == 0 { first } else { 0xff }));
            for bytes in mixed.chain(unreduced).chain([any]) {
                prop_assert_eq!(Ed25519::deserialize(&bytes).ok().map(|point| point.0), Ed25519Group::deserialize(&bytes).ok());
            }
        }
    }
}

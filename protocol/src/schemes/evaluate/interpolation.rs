//! Interpolation at zero in the exponent. The Lagrange coefficients of a few small node ids are small fractions, and
//! multiplying by their numerators costs a tenth of a full multiplication.

use curve25519_dalek_5::Scalar;

use crate::base::id::NodeId;
use crate::base::memo::Memo;
use crate::crypto::group::Ed25519;
use crate::crypto::group::Group;
use crate::crypto::group::polynomial::{lagrange, weighted_sum};

/// The inverses of recent denominators.
static INVERSES: Memo<Scalar, 61> = Memo::new();

/// The Lagrange coefficients of a set of nodes.
pub(super) enum Interpolation {
    /// Numerators, and the inverse of their common denominator unless that is 1.
    Fractions(Vec<i32>, Option<Scalar>),
    Scalars(Vec<Scalar>),
}

impl Interpolation {
    /// Computes the coefficients of these nodes, which must be distinct.
    pub(super) fn of(nodes: &[NodeId]) -> Self {
        let Some((numerators, denominator)) = fractions(nodes) else {
            return Self::Scalars(lagrange::<Ed25519>(nodes, Scalar::ZERO));
        };
        let denominator = Some(Scalar::from(denominator)).filter(|denominator| *denominator != Scalar::ONE);
        let invert = |value: Scalar| INVERSES.get_or_compute(value.as_bytes(), || Some(value.invert()));
        Self::Fractions(numerators, denominator.and_then(invert))
    }

    /// Interpolates the value at zero from one value for each node. The running time depends only on the nodes.
    pub(super) fn apply<G: Group<Scalar = Scalar>>(&self, values: impl Iterator<Item = G::Point>) -> G::Point {
        let times = |factor: &Scalar, point: &G::Point| G::vartime_double_mul(factor, point, &Scalar::ZERO);
        match self {
            Self::Fractions(numerators, inverse) => {
                let term = |(numerator, value): (&i32, G::Point)| {
                    times(&Scalar::from(numerator.unsigned_abs()), &if *numerator < 0 { -value } else { value })
                };
                let sum = numerators.iter().zip(values).map(term).sum();
                inverse.map_or(sum, |inverse| times(&inverse, &sum))
            }
            Self::Scalars(weights) => weighted_sum::<G>(weights, values),
        }
    }
}

/// The coefficients over their least common denominator, if all of these numbers are small.
fn fractions(nodes: &[NodeId]) -> Option<(Vec<i32>, u32)> {
    let x = |node: &NodeId| i64::from(node.get());
    let fraction = |own: &NodeId| {
        let mut others = nodes.iter().filter(|other| *other != own);
        let (a, b) = others.try_fold((1_i64, 1_i64), |(a, b), other| {
            Some((a.checked_mul(x(other))?, b.checked_mul(x(other) - x(own))?))
        })?;
        let divisor = gcd(a, b.checked_abs()?);
        Some((a / divisor, b / divisor))
    };
    let fractions: Vec<(i64, i64)> = nodes.iter().map(fraction).collect::<Option<_>>()?;
    let common = fractions.iter().try_fold(1, |common, (_, b)| (common / gcd(common, b.abs())).checked_mul(b.abs()))?;
    let numerators = fractions.iter().map(|(a, b)| a.checked_mul(common / b)?.try_into().ok());
    Some((numerators.collect::<Option<_>>()?, common.try_into().ok()?))
}

const fn gcd(a: i64, b: i64) -> i64 {
    if b == 0 { a } else { gcd(b, a % b) }
}

#[cfg(test)]
mod tests {
    use proptest::collection::btree_set;
    use proptest::prelude::*;

    use super::*;
    use crate::crypto::group::Ristretto255;
    use crate::testing::node;

    #[test]
    fn small_sets_have_small_coefficients() {
        assert_eq!(fractions(&[node(2), node(3)]), Some((vec![3, -2], 1)));
        assert_eq!(fractions(&[node(4), node(2), node(1)]), Some((vec![1, -6, 8], 3)));
    }

    proptest! {
        #[test]
        fn it_equals_the_plain_formula(ids in prop_oneof![btree_set(1..20_u16, 1..16), btree_set(1..=u16::MAX, 1..16)]) {
            let nodes = Vec::from_iter(ids.iter().copied().map(node));
            let values = || ids.iter().map(|id| Ristretto255::mul_base(&Scalar::from(u32::from(*id) ^ 0x5555)));
            let expected = weighted_sum::<Ristretto255>(&lagrange::<Ed25519>(&nodes, Scalar::ZERO), values());
            prop_assert_eq!(Interpolation::of(&nodes).apply::<Ristretto255>(values()), expected);
        }
    }
}

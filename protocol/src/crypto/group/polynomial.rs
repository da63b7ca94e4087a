//! Polynomials in the exponent: their coefficients and values are points. All inputs are public, so all of it runs in
//! variable time.

use std::collections::BTreeMap;

use vsss_rs::elliptic_curve::ff::{BatchInvert as _, Field as _};
use vsss_rs::elliptic_curve::group::Group as _;

use super::{Group, abscissa};
use crate::base::id::{NodeId, Threshold};

/// Evaluates a polynomial at a node's id, by Horner's rule. The constant term comes first.
pub(crate) fn evaluate<G: Group>(coefficients: &[G::Point], node: NodeId) -> G::Point {
    let x = abscissa(node);
    let zero = G::Scalar::ZERO;
    coefficients.iter().rev().fold(G::Point::identity(), |sum, c| G::vartime_double_mul(&x, &sum, &zero) + c)
}

/// The value at `at` of the polynomial of degree below `base.len()` through the values of distinct nodes.
pub(crate) fn interpolate<G: Group>(base: &[(NodeId, G::Point)], at: G::Scalar) -> G::Point {
    let nodes: Vec<NodeId> = base.iter().map(|(node, _)| *node).collect();
    weighted_sum::<G>(&lagrange::<G>(&nodes, at), base.iter().map(|(_, value)| *value))
}

/// The Lagrange coefficient of each of some distinct nodes: `prod over k != i of (at - x_k) / (x_i - x_k)`.
pub(crate) fn lagrange<G: Group>(nodes: &[NodeId], at: G::Scalar) -> Vec<G::Scalar> {
    let product = |i: NodeId, x: G::Scalar| -> G::Scalar {
        nodes.iter().filter(|k| **k != i).map(|k| x - abscissa::<G::Scalar>(*k)).product()
    };
    let mut inverses: Vec<G::Scalar> = nodes.iter().map(|i| product(*i, abscissa(*i))).collect();
    inverses.iter_mut().batch_invert();
    nodes.iter().zip(inverses).map(|(i, inverse)| product(*i, at) * inverse).collect()
}

/// A multiscalar multiplication. Its running time depends only on the weights.
pub(crate) fn weighted_sum<G: Group>(weights: &[G::Scalar], points: impl Iterator<Item = G::Point>) -> G::Point {
    G::vartime_sum(&weights.iter().copied().zip(points).collect::<Vec<_>>())
}

/// Whether all verifying shares are valid points on one polynomial of degree t-1 whose constant term is the public key,
/// so that any t holders share the same key.
///
/// The test is exact: the first t shares determine the polynomial, and the other shares and the key are compared with
/// it.
#[must_use]
pub fn is_sharing<G: Group>(shares: &BTreeMap<NodeId, G::Encoding>, t: Threshold, public_key: &G::Encoding) -> bool {
    let mut shares = shares.iter();
    let base: Option<Vec<_>> = shares.by_ref().take(t.get()).map(|(i, y)| Some((*i, G::decode(y)?))).collect();
    let Some(base) = base.filter(|base| base.len() == t.get()) else { return false };
    // A sum of points of prime order has prime order or is the identity.
    shares.map(|(i, y)| (abscissa(*i), y)).chain([(G::Scalar::ZERO, public_key)]).all(|(x, y)| {
        let found = interpolate::<G>(&base, x);
        found != G::Point::identity() && G::encode(&found) == *y
    })
}

//! Polynomials in the exponent: their coefficients and values are points. All inputs are public, so all of it runs in variable time.

use std::collections::BTreeMap;

use vsss_rs::elliptic_curve::ff::{BatchInvert as _, Field as _};
use vsss_rs::elliptic_curve::group::Group as _;

use super::{Group, abscissa};
use crate::id::{NodeId, Threshold};

/// The value for a node, by Horner's rule. The constant term comes first.
pub(crate) fn evaluate<G: Group>(coefficients: &[G::Point], node: NodeId) -> G::Point {
    let (x, zero) = (abscissa(node), G::Scalar::ZERO);
    coefficients.iter().rev().fold(G::Point::identity(), |sum, c| G::vartime_double_mul(&x, &sum, &zero) + c)
}

/// The value at `at` of the polynomial of degree below `base.len()` through the values of distinct nodes (Lagrange):
/// `sum over i of y_i · prod over k != i of (at - x_k) / (x_i - x_k)`.
pub(crate) fn interpolate<G: Group>(base: &[(NodeId, G::Point)], at: G::Scalar) -> G::Point {
    let product = |i: NodeId, x: G::Scalar| -> G::Scalar {
        base.iter().filter(|(k, _)| *k != i).map(|(k, _)| x - abscissa::<G::Scalar>(*k)).product()
    };
    let mut inverses: Vec<G::Scalar> = base.iter().map(|(i, _)| product(*i, abscissa(*i))).collect();
    inverses.iter_mut().batch_invert();
    let terms: Vec<_> = base.iter().zip(inverses).map(|((i, y), inverse)| (product(*i, at) * inverse, *y)).collect();
    G::vartime_sum(&terms)
}

/// Whether all verifying shares are valid points on one polynomial of degree t-1 whose constant term is the public key, so that
/// any t holders share the same key.
///
/// The test is exact: the first t shares determine the polynomial, and the other shares and the key are compared with it.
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

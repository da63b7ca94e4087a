//! Lagrange coefficients at zero, cached per signer set, because an inversion costs a fifth of a signature share.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use curve25519_dalek_5::Scalar;

use crate::base::id::NodeId;

/// How many signer sets are cached. A 4-of-9 key has 126.
const SETS: usize = 128;

/// The coefficients of recently used signer sets.
#[derive(Default)]
pub(in crate::schemes::sign) struct LagrangeCache(Mutex<BTreeMap<Vec<NodeId>, Arc<Vec<Scalar>>>>);

impl LagrangeCache {
    /// One coefficient for each signer, in the given order. The signers must be distinct.
    pub(super) fn of(&self, signers: Vec<NodeId>) -> Arc<Vec<Scalar>> {
        // The cache stays valid even if a thread panicked while holding the lock.
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(found) = known.get(&signers) {
            return Arc::clone(found);
        }
        if known.len() >= SETS {
            known.clear();
        }
        let coefficients = Arc::new(coefficients(&signers));
        known.insert(signers, Arc::clone(&coefficients));
        coefficients
    }
}

impl_fmt!(Debug for LagrangeCache, |_| "LagrangeCache");

/// The FROST identifier of a node: its number as a scalar.
pub(super) fn identifier(node: NodeId) -> Scalar {
    Scalar::from(node.get())
}

/// `derive_interpolating_value` of RFC 9591, section 4.2.
fn coefficients(signers: &[NodeId]) -> Vec<Scalar> {
    let coefficient = |own: &NodeId| {
        let mut numerator = Scalar::ONE;
        let mut denominator = Scalar::ONE;
        for other in signers.iter().filter(|other| *other != own) {
            numerator *= identifier(*other);
            denominator *= identifier(*other) - identifier(*own);
        }
        numerator * denominator.invert()
    };
    signers.iter().map(coefficient).collect()
}

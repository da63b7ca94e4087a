//! Whose vouchers count in a strict cluster (`docs/spec/strict.md`, Vouchers).

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use super::PublicKey;
use crate::base::id::ClusterId;

/// A strict cluster, as far as vouchers are checked against it. Cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VoucherScope {
    cluster: ClusterId,
    /// For each node that is older than the cluster's switch, the committing key that the switch bound to its identity.
    bound: Arc<BTreeMap<PublicKey, PublicKey>>,
}
crate::wire_struct!(VoucherScope { cluster, bound });

/// The scope of a cluster that may become strict while a program runs. Empty until then.
pub type SharedScope = Arc<OnceLock<VoucherScope>>;

impl From<ClusterId> for VoucherScope {
    /// The scope of a cluster that is strict by its genesis.
    fn from(cluster: ClusterId) -> Self {
        Self::switched(cluster, BTreeMap::new())
    }
}

impl VoucherScope {
    pub(crate) fn switched(cluster: ClusterId, bound: BTreeMap<PublicKey, PublicKey>) -> Self {
        Self { cluster, bound: Arc::new(bound) }
    }

    /// The cluster.
    #[must_use]
    pub const fn cluster(&self) -> &ClusterId {
        &self.cluster
    }

    /// The key that commits to an identity's ML-DSA key: the one that the switch bound to it, or else its own.
    #[must_use]
    pub fn commitment_of(&self, identity: &PublicKey) -> PublicKey {
        *self.bound.get(identity).unwrap_or(identity)
    }
}

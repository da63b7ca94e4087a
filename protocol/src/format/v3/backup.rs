//! The records that requests of the backup service carry (`docs/spec/backup-service.md`).

use crate::base::id::{ClusterId, Digest};
use crate::base::identity::{Identity, PublicKey, Signature};
use crate::base::wire::{Wire as _, encode, joined};
use crate::format::v2::backup::{Origin, VersionId};

const MANIFEST: &str = "symbolon/increment-manifest/v1";
const RECEIPT: &str = "symbolon/dealings-receipt/v1";

/// A commitment to a full snapshot, or to the changes between two log entries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IncrementManifest {
    /// The entry after which the changes begin; `None` for a full snapshot.
    pub since: Option<u64>,
    /// The entry at which the changes end.
    pub origin: Origin,
    /// The version of the membership whose voters sign.
    pub membership: u64,
    /// The digest of the increment.
    pub increment: Digest,
}
crate::wire_struct!(IncrementManifest { since, origin, membership, increment });

impl IncrementManifest {
    /// Signs the manifest as a voter.
    #[must_use]
    pub fn sign(&self, voter: &Identity) -> Signature {
        voter.sign_tagged(MANIFEST, &self.origin.cluster, &encode(self))
    }

    /// Checks a voter's signature.
    #[must_use]
    pub fn is_signed_by(&self, voter: &PublicKey, signature: &Signature) -> bool {
        voter.verifies_tagged(MANIFEST, &self.origin.cluster, &encode(self), signature)
    }
}

/// The service's report that a set of dealings is on its disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WrittenDealings {
    /// The version that was dealt.
    pub version: VersionId,
    /// The digest of the set.
    pub digest: Digest,
    /// Whether min(n, 2t-1) holders dealt, so that t of them are honest. Otherwise the set is degraded.
    pub is_complete: bool,
}
crate::wire_struct!(WrittenDealings { version, digest, is_complete });

/// A custodian's statement that all of its subshares in some sets of dealings are valid.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DealingsReceipt {
    /// The custodian's fingerprint.
    pub custodian: Digest,
    /// The version and digest of each set.
    pub dealings: Vec<(VersionId, Digest)>,
    /// The custodian's signature over `custodian` and `dealings`.
    pub signature: Signature,
}
crate::wire_struct!(DealingsReceipt { custodian, dealings, signature });

impl DealingsReceipt {
    /// Signs a receipt.
    #[must_use]
    pub fn new(cluster: &ClusterId, custodian: Digest, dealings: Vec<(VersionId, Digest)>, key: &Identity) -> Self {
        Self { signature: key.sign_tagged(RECEIPT, cluster, &joined!(custodian, dealings)), custodian, dealings }
    }

    pub(crate) fn is_signed_by(&self, cluster: &ClusterId, key: &PublicKey) -> bool {
        key.verifies_tagged(RECEIPT, cluster, &joined!(self.custodian, self.dealings), &self.signature)
    }
}

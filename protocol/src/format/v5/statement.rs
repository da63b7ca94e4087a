//! What the voters of a strict cluster confirm for readers who are offline (`docs/spec/strict.md`, Files).

use crate::base::id::{ClusterId, Digest};
use crate::base::identity::{Identity, PublicKey, Signature, tagged_hash};
use crate::base::wire::{Wire as _, encode, joined};
use crate::format::v1::certificate::CertificateCore;
use crate::format::v2::backup::VersionId;

const VOTERS: &str = "symbolon/voters/v1";

/// A set of dealings, as far as a voter can compare it with its tables.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SetSummary {
    pub(crate) version: VersionId,
    /// The digest of what a refresh leaves of the dealt certificate.
    shape: Digest,
    /// The digest of the set.
    digest: Digest,
}
crate::wire_struct!(SetSummary { version, shape, digest });

impl SetSummary {
    /// The summary of a set with this certificate and digest.
    #[must_use]
    pub fn new(core: &CertificateCore, digest: Digest) -> Self {
        Self { version: (core.key, core.version), shape: shape_of(core), digest }
    }

    pub(crate) fn fits(&self, core: &CertificateCore) -> bool {
        *self == Self::new(core, self.digest)
    }
}

fn shape_of(core: &CertificateCore) -> Digest {
    let prf = core.prf_commitment().map(|commitment| commitment.0);
    let shape = joined!(core.public_key, prf, core.threshold, core.roster);
    let seating = core.split_words().1.as_flattened();
    tagged_hash("symbolon/sharing-shape/v1", &[&shape, seating].concat())
}

/// A statement that counts once a majority of the voters has vouched for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VoterStatement {
    /// A client that may read backups has collected these sets, and their certificates are the cluster's.
    Dealings(Vec<SetSummary>),
    /// The history had this root at this size.
    History {
        /// The number of entries.
        size: u64,
        /// The root over them.
        root: Digest,
    },
}
crate::wire_enum!(VoterStatement { 1 => Dealings(sets), 2 => History { size, root } });

impl VoterStatement {
    /// Signs the statement as a voter.
    #[must_use]
    pub fn sign(&self, voter: &Identity, cluster: &ClusterId) -> Signature {
        voter.sign_tagged(VOTERS, cluster, &encode(self))
    }

    /// Checks a voter's signature.
    #[must_use]
    pub fn is_signed_by(&self, voter: &PublicKey, cluster: &ClusterId, signature: &Signature) -> bool {
        voter.verifies_tagged(VOTERS, cluster, &encode(self), signature)
    }
}

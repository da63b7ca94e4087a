//! The records of backups and restores that requests carry, and their limits (`docs/spec/backup.md`).

use std::collections::BTreeSet;

use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{ClusterId, Digest, KeyId, KeyVersion, NodeId, Threshold};
use crate::base::identity::{Identity, PublicKey, Signature, tagged_hash};
use crate::base::limits;
use crate::base::wire::encode;

/// A version of a key.
pub type VersionId = (KeyId, KeyVersion);

/// The default [`Custody::delay_ms`](crate::backup::custodian::Custody::delay_ms), and the minimum delay for a key that
/// is older than its custodians.
pub const DELAY_MS: u64 = 24 * 3_600_000;

/// The delays that can be chosen, in milliseconds.
pub const DELAYS_MS: std::ops::RangeInclusive<u64> = 10_000..=90 * DELAY_MS;

/// How long holders deal for a backup after it was begun, in milliseconds.
pub const WINDOW_MS: u64 = 24 * 3_600_000;

/// The maximum number of key versions in one backup.
pub const VERSIONS: usize = 20_000;

/// The maximum number of key versions that a backup may lack because their holders did not deal.
pub const OMITTED: usize = 32;

/// The maximum number of key versions, keys or clients in one request.
pub const BATCH: usize = 32;

/// The maximum size of a snapshot in bytes: all the secrets that a cluster can hold, and 32 MiB for the rest.
pub const SNAPSHOT_BYTES: usize = 96 << 20;

const _: () = assert!(SNAPSHOT_BYTES as u64 == limits::SECRETS_BYTES + (32 << 20));

/// The most bytes of a snapshot in one reply.
pub const PAGE_BYTES: usize = 16 << 20;

/// The most bytes of a snapshot in one request.
pub const CHUNK_BYTES: usize = 2_560;

/// The request attribute that includes a new key in backups. Its value is
/// [`CustodyRecord::recipients_digest`](crate::state::custody::CustodyRecord::recipients_digest) in hexadecimal.
pub const ATTRIBUTE: &str = "symbolon.backup";

pub(crate) fn unverified<T>(message: impl Into<String>) -> Result<T, Refusal> {
    Err(Refusal::new(ErrorCode::VerificationFailed, message))
}

/// The head of the history at which a snapshot was taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Origin {
    /// The cluster.
    pub cluster: ClusterId,
    /// The last applied entry.
    pub index: u64,
    /// The root of the history after the last applied entry.
    pub root: Digest,
    /// State time, milliseconds since 1970.
    pub time_ms: u64,
}
crate::wire_struct!(Origin { cluster, index, root, time_ms });

const MANIFEST: &str = "symbolon/backup-manifest/v1";

pub(crate) const RECEIPT: &str = "symbolon/backup-receipt/v1";

/// A commitment to the whole content of a backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Manifest {
    /// The digest of the request that began the backup.
    pub backup: Digest,
    /// Where in the history the snapshot was taken.
    pub origin: Origin,
    /// The version of the membership whose voters sign.
    pub membership: u64,
    /// [`Snapshot::digest`](crate::backup::snapshot::Snapshot::digest).
    pub snapshot: Digest,
    /// [`Manifest::contents_of`] the versions in the file.
    pub contents: Digest,
    /// [`Manifest::parts_of`] the file: every epoch, dealer, commitment and sealed subshare.
    pub parts: Digest,
    /// The versions that should be in the file and are not.
    pub omitted: BTreeSet<VersionId>,
}
crate::wire_struct!(Manifest { backup, origin, membership, snapshot, contents, parts, omitted });

impl Manifest {
    /// The hash of a set of versions.
    #[must_use]
    pub fn contents_of(versions: &BTreeSet<VersionId>) -> Digest {
        tagged_hash("symbolon/backup-contents/v1", &encode(versions))
    }

    /// The hash of the manifest, which voters and custodians sign.
    #[must_use]
    pub fn digest(&self) -> Digest {
        tagged_hash(MANIFEST, &encode(self))
    }

    /// Signs the manifest as a voter.
    #[must_use]
    pub fn sign(&self, voter: &Identity) -> Signature {
        voter.sign_tagged(MANIFEST, &self.origin.cluster, self.digest().as_bytes())
    }

    /// Checks a voter's signature.
    #[must_use]
    pub fn is_signed_by(&self, voter: &PublicKey, signature: &Signature) -> bool {
        voter.verifies_tagged(MANIFEST, &self.origin.cluster, self.digest().as_bytes(), signature)
    }
}

/// A custodian's statement that all of its shares in a backup are valid.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Receipt {
    /// The backup.
    pub manifest: Manifest,
    /// The custodian's number.
    pub custodian: NodeId,
    /// The custodian's signature over the digest of the manifest.
    pub signature: Signature,
}
crate::wire_struct!(Receipt { manifest, custodian, signature });

/// The parameters of a restore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Terms {
    /// The cluster whose keys are restored.
    pub source: ClusterId,
    /// The nodes that will hold every key, ascending.
    pub roster: Vec<NodeId>,
    /// The threshold of every key; see [`Terms::threshold_for`].
    pub threshold: Option<Threshold>,
}
crate::wire_struct!(Terms { source, roster, threshold });

impl Terms {
    /// Checks the roster and the threshold.
    ///
    /// # Errors
    /// `invalid_argument` with the rule that is broken.
    pub fn check(&self) -> Result<(), Refusal> {
        let count = self.roster.len();
        let most = limits::ROSTER_NODES;
        let message = if !(2..=most).contains(&count) || !self.roster.is_sorted_by(|a, b| a < b) {
            format!("keys are restored to 2 to {most} different nodes")
        } else if self.threshold.is_some_and(|threshold| threshold.get() > count) {
            format!("the threshold is more than the {count} nodes of the roster")
        } else {
            return Ok(());
        };
        Err(Refusal::new(ErrorCode::InvalidArgument, message))
    }

    /// The new threshold of a key. Unless one was chosen: a majority of the roster, or the old threshold if that is
    /// higher, as far as the roster allows.
    #[must_use]
    pub fn threshold_for(&self, old: Threshold) -> Option<Threshold> {
        let count = self.roster.len();
        self.threshold.or_else(|| Threshold::new(old.get().max(count / 2 + 1).min(count), count))
    }
}

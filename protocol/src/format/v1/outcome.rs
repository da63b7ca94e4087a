//! The outcomes of log entries. They are the same on every node, and are hashed into the history.

use super::certificate::CertificateCore;
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{Digest, Epoch, KeyId, KeyVersion, Name, NodeId, OperationId};
use crate::base::identity::tagged_hash;
use crate::base::required_version::RequiredVersion;
use crate::base::wire::encode;
use crate::model::lifecycle::KeyState;

/// The result of applying a log entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// No specific result, as for an empty entry, a tick, or a vote that does not yet decide anything.
    Noted,
    /// Refused, and nothing changed.
    Refused(Refusal),
    /// The cluster started.
    Started,
    /// A key version's generation began.
    Generating {
        /// The key.
        key: KeyId,
        /// The version.
        version: KeyVersion,
    },
    /// A key version is active.
    Activated {
        /// The key.
        key: KeyId,
        /// The version.
        version: KeyVersion,
        /// Digest of the certificate core.
        core: Digest,
    },
    /// A redistribution began.
    Redistributing {
        /// The key.
        key: KeyId,
        /// The version.
        version: KeyVersion,
        /// The epoch of the first attempt.
        epoch: Epoch,
    },
    /// A redistribution made progress.
    Advanced {
        /// The operation.
        operation: OperationId,
    },
    /// A key's settings were changed.
    PolicyChanged {
        /// The key.
        key: KeyId,
    },
    /// An attempt ended. Either the next one began, or the operation failed.
    AttemptEnded {
        /// The key.
        key: KeyId,
        /// The version.
        version: KeyVersion,
        /// The attempt that ended.
        epoch: Epoch,
        /// The attempt that began, or `None` if the operation failed.
        next: Option<Epoch>,
    },
    /// Versions of a key changed their state.
    KeyChanged {
        /// The key.
        key: KeyId,
        /// Each version that changed, with its state now.
        versions: Vec<(KeyVersion, KeyState)>,
    },
    /// A client was registered, changed or removed.
    ClientChanged {
        /// The client's name.
        name: Name,
    },
    /// The membership was changed.
    MembershipChanged {
        /// The new membership version.
        version: u64,
        /// Digest of the request.
        request: Digest,
        /// Digest of the new membership.
        membership: Digest,
    },
    /// Raft's voter set was observed to match the one that the administrators configured.
    VotersMoved {
        /// Version of the membership.
        version: u64,
    },
    /// Permissions were changed: a policy, a group, or the rules of a class of keys.
    AccessChanged {
        /// The name of the policy, group or class.
        name: Name,
    },
    /// The request became a proposal, which awaits approvals.
    Waiting {
        /// The digest of the request, which identifies the proposal.
        proposal: Digest,
    },
    /// A proposal was rejected or withdrawn.
    Dropped {
        /// The digest of the request that made the proposal.
        proposal: Digest,
    },
    /// A client's use of a key was approved.
    Allowed {
        /// The key.
        key: KeyId,
        /// When the approval expires, in state time: milliseconds since 1970.
        until_ms: u64,
    },
    /// An action of a key is scheduled.
    Scheduled {
        /// The key.
        key: KeyId,
        /// The number of the action.
        number: u32,
    },
    /// A scheduled action could not run when it was due.
    Missed {
        /// The key.
        key: KeyId,
        /// The number of the action.
        number: u32,
        /// The code of the refusal.
        why: ErrorCode,
        /// Whether the action will be retried.
        again: bool,
    },
    /// A coordinator was granted serial numbers for signatures.
    Granted {
        /// The key.
        key: KeyId,
        /// The version.
        version: KeyVersion,
        /// The coordinator.
        node: NodeId,
        /// The first serial number.
        first: u64,
        /// The number of serials granted.
        count: u32,
    },
    /// A participant of a key ceremony attested to what a holder shows.
    Attested {
        /// The key.
        key: KeyId,
        /// The holder.
        node: NodeId,
    },
    /// The record of a key ceremony was written.
    CeremonyClosed {
        /// The key.
        key: KeyId,
        /// Digest of the record.
        record: Digest,
    },
    /// The state version was raised.
    Upgraded {
        /// The new state version.
        to: u32,
    },
}
crate::wire_enum!(Outcome {
    1 => Noted,
    2 => Refused(refusal),
    3 => Started,
    4 => Generating { key, version },
    5 => Activated { key, version, core },
    6 => AttemptEnded { key, version, epoch, next },
    7 => KeyChanged { key, versions },
    8 => ClientChanged { name },
    9 => Upgraded { to },
    10 => Redistributing { key, version, epoch },
    11 => PolicyChanged { key },
    12 => Advanced { operation },
    21 => MembershipChanged { version, request, membership },
    22 => VotersMoved { version },
    70 => AccessChanged { name },
    80 => Waiting { proposal },
    81 => Dropped { proposal },
    82 => Allowed { key, until_ms },
    90 => Scheduled { key, number },
    91 => Missed { key, number, why, again },
    92 => Granted { key, version, node, first, count },
    110 => Attested { key, node },
    111 => CeremonyClosed { key, record },
});

impl Outcome {
    /// The outcome of the entry that makes a version active.
    #[must_use]
    pub fn activated(core: &CertificateCore) -> Self {
        Self::Activated { key: core.key, version: core.version, core: core.digest() }
    }
    /// The form of the outcome that is stored and hashed: without a refusal's message, or its advice to raise the state
    /// version. Releases can therefore word a refusal differently and still agree on the history. The code and the
    /// other details are fixed by the state version.
    #[must_use]
    pub fn without_words(&self) -> Self {
        match self {
            Self::Refused(refusal) => {
                Self::Refused(RequiredVersion::unmark(Refusal { message: String::new(), ..refusal.clone() }))
            }
            other => other.clone(),
        }
    }
    /// The hash of the outcome, as the history holds it.
    #[must_use]
    pub fn digest(&self) -> Digest {
        tagged_hash("symbolon/outcome/v1", &encode(&self.without_words()))
    }
}

//! What an executed command changed.

use super::class::KeyClass;
use super::lifecycle::KeyState;
use crate::base::id::{Digest, Epoch, KeyId, KeyVersion, Name, NodeId};

/// The result of a command that was not refused. The history records it as an [`Outcome`](crate::outcome::Outcome),
/// which has fewer variants and cannot gain any.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Change {
    // Keys.
    GenerationBegun {
        key: KeyId,
        version: KeyVersion,
    },
    ResharingBegun {
        key: KeyId,
        version: KeyVersion,
        epoch: Epoch,
    },
    /// Lists each version that changed, with its new state.
    KeyStates {
        key: KeyId,
        versions: Vec<(KeyVersion, KeyState)>,
    },
    KeyPolicy {
        key: KeyId,
    },
    MinVersion {
        key: KeyId,
    },
    DeletionRules {
        key: KeyId,
    },
    EarlierSigning {
        key: KeyId,
    },
    Class(KeyClass),
    Scheduled {
        key: KeyId,
        number: u32,
    },
    ScheduleCancelled {
        key: KeyId,
    },
    CeremonyAttested {
        key: KeyId,
        node: NodeId,
    },
    CeremonyClosed {
        key: KeyId,
        record: Digest,
    },

    // Access.
    /// A client was registered or removed, or its roles or credentials changed.
    Client {
        name: Name,
    },
    Policy {
        name: Name,
    },
    Group {
        name: Name,
    },
    /// A tenant, a login role or the subjects of a client changed, or sessions were revoked.
    Access {
        name: Name,
    },
    /// Any number of clients, groups, policies, tenants and login roles changed at once.
    AllAccess,
    /// A piece of an atomic change of access was uploaded.
    AccessPiece,
    /// A session was opened or renewed.
    Session,
    /// An owner added a secret id.
    SecretId,
    ProposalWaiting {
        proposal: Digest,
    },
    ProposalDropped {
        proposal: Digest,
    },
    ProposalJustified,
    /// A replacement was approved, so its steps may follow.
    ReplacementPlanned,
    /// An approved use of a key is allowed until `until_ms`, in state time.
    UseAllowed {
        key: KeyId,
        until_ms: u64,
    },

    // Secrets and the catalog.
    Secret,
    Mount,
    CredentialLease,
    CatalogEntry {
        name: Name,
    },

    // Backups.
    /// A custodian was registered, or a change of the custodians was made or cancelled.
    Custodians,
    /// A key was included in backups, or excluded.
    BackupInclusion {
        key: KeyId,
    },
    /// A key is known to commit to an ML-DSA key.
    IdentityDeclared,
    BackupBegun,
    BackupConfirmed,
    /// The backup service has written a part.
    BackupWritten,
    /// A restore took a step other than activating a version.
    RestoreAdvanced,
    /// A restore activated a version. `core` is the digest of its certificate core.
    VersionRestored {
        key: KeyId,
        version: KeyVersion,
        core: Digest,
    },

    // The cluster.
    /// The membership changed. `request` and `membership` are the digests of the request and of the new membership.
    Membership {
        version: u64,
        request: Digest,
        membership: Digest,
    },
    Upgraded {
        to: u32,
    },
    /// The cluster had already reached the state version that was asked for.
    AlreadyUpgraded,
    Settings,
    BansLifted,
    TimeSet,
    UsageLogTrimmed,
}

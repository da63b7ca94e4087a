//! What a restore does with each replicated table. A new table does not compile until it has an arm here, and the
//! [journal](super::journal) follows the tables that are declared as saved.

use crate::format::schema::replicated::Table;

/// The unit in which a backup holds the rows of a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unit {
    /// All rules together.
    Rules,
    /// The key whose id begins the row's key.
    Key,
    Secret,
    SecretValue,
    SecretMetadata,
    CatalogEntry,
    Lease,
    /// One delegation record of an owner.
    Delegation,
}

/// What a restore does with a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OnRestore {
    /// Backups hold the table, and a restore brings it back.
    Saved(Unit),
    /// The table changes only together with the given saved table, and comes back with it.
    SavedWith(Table),
    /// An index or a count, which the restore computes again.
    Rebuilt,
    /// The table does not come back. The reason says why that widens no access.
    Dropped(Reason),
}

/// Why a restore can drop a table without widening access.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reason {
    /// The table is about the old cluster's nodes, shares, history or backups. The new cluster has its own.
    OfOldCluster,
    /// The table's rows only allow something, which must then be asked for again.
    OnlyAllows,
    /// The restore lists each row as a step that is left to do.
    BecomesSteps,
    /// The table only describes what happened, and no decision reads it.
    OnlyDescribes,
}

impl Table {
    pub(crate) const fn on_restore(self) -> OnRestore {
        use OnRestore::{Dropped, Rebuilt, Saved, SavedWith};
        use Reason::{BecomesSteps, OfOldCluster, OnlyAllows, OnlyDescribes};
        match self {
            Self::CLIENTS | Self::GROUPS | Self::DATA_GRANTS | Self::POLICIES | Self::CLASSES => Saved(Unit::Rules),
            Self::CUSTODY | Self::REVOCATIONS | Self::SETTINGS | Self::LOST_NAMES => Saved(Unit::Rules),
            Self::TENANTS | Self::LOGIN_ROLES | Self::SUBJECTS | Self::MOUNTS => Saved(Unit::Rules),
            Self::RESTORE_STEPS | Self::MOUNT_KEYS | Self::SUSPENSIONS | Self::REMOVED_CLIENTS => Saved(Unit::Rules),
            Self::KEYS | Self::VERSIONS | Self::KEY_CONTROLS | Self::DELETIONS | Self::STAGED => Saved(Unit::Key),
            Self::EARLIER_SIGNING | Self::POST_QUANTUM | Self::RESTORED_EXPOSURES => Saved(Unit::Key),
            Self::INCLUSIONS | Self::EXCLUSIONS => Saved(Unit::Key),
            Self::SECRETS => Saved(Unit::Secret),
            Self::SECRET_VALUES => Saved(Unit::SecretValue),
            Self::SECRET_METADATA => Saved(Unit::SecretMetadata),
            Self::CATALOG => Saved(Unit::CatalogEntry),
            Self::CREDENTIAL_LEASES => Saved(Unit::Lease),
            Self::DELEGATIONS => Saved(Unit::Delegation),

            Self::CUSTODIANS => SavedWith(Self::CUSTODY),
            Self::SECRET_GENERATIONS => SavedWith(Self::SECRETS),
            Self::OWNERS => SavedWith(Self::DATA_GRANTS),

            Self::CLIENT_NAMES | Self::POLICY_SET | Self::MOUNT_COUNT | Self::KEY_NAMES => Rebuilt,
            Self::REFRESHES | Self::ROTATIONS | Self::VERSION_FLOORS => Rebuilt,
            Self::SECRET_COUNTS | Self::SECRET_SHARES | Self::SECRETS_SIZE | Self::CATALOG_SIZE => Rebuilt,
            Self::CREDENTIAL_LEASE_COUNTS | Self::RESTORED_LEASES => Rebuilt,
            Self::AUTH_ROLE_NAMES | Self::DELEGATION_SIZES => Rebuilt,

            Self::ADMINISTRATORS | Self::OPERATORS | Self::SCHEDULES | Self::DESTRUCTIONS => Dropped(BecomesSteps),

            Self::FORMER_IDENTITIES | Self::PROPOSALS | Self::CONSENTS | Self::ACCESS_PIECES => Dropped(OnlyAllows),
            Self::RSA_JOBS | Self::LINK_VOUCHERS | Self::PROPOSAL_VOUCHERS => Dropped(OfOldCluster),
            Self::STRICT | Self::SWITCH => Dropped(OfOldCluster),
            Self::COMMITTING => Dropped(OnlyAllows),
            // A new version keeps at least the quantum threshold in the certificate of the one before.
            Self::QUANTUM_THRESHOLDS => Dropped(OnlyAllows),
            Self::SEATS => Dropped(OfOldCluster),
            Self::APPROVED_REPLACEMENTS => Dropped(OnlyAllows),
            // No session is restored, so neither is what ends one.
            Self::SESSIONS | Self::PRINCIPALS | Self::LINEAGES | Self::ENDED_SESSIONS => Dropped(OnlyAllows),
            Self::SESSION_EXPIRIES | Self::SESSION_COUNTS | Self::SESSION_REVOCATION => Dropped(OnlyAllows),

            // A version's certificate already says whether it was imported.
            Self::CEREMONIES | Self::APPOINTMENTS | Self::APPOINTED | Self::IMPORTS => Dropped(OnlyDescribes),
            Self::JUSTIFICATIONS => Dropped(OnlyDescribes),
            // A certificate can be revoked without its record, and revocations are in the catalog.
            Self::CERTIFICATES | Self::CERTIFICATE_EXPIRIES | Self::CERTIFICATES_SIZES => Dropped(OnlyDescribes),

            Self::CLUSTER | Self::CLOCK | Self::TREE | Self::ROOTS | Self::ARCHIVED | Self::ANCHORS => {
                Dropped(OfOldCluster)
            }
            // A request names its cluster, so none can be replayed in the new one.
            Self::REQUESTS | Self::REQUEST_EXPIRIES => Dropped(OfOldCluster),
            Self::MEMBERS | Self::STORES | Self::LINKS | Self::OPEN_LINKS | Self::VOTERS | Self::VOTER_SETS => {
                Dropped(OfOldCluster)
            }
            Self::SUPPORTS | Self::BAN_LIFTS | Self::HOLDINGS | Self::HOLDERS | Self::HOLDING_COUNTS => {
                Dropped(OfOldCluster)
            }
            Self::OPERATIONS | Self::TURNS | Self::PLACES | Self::ERASURES | Self::SERIALS => Dropped(OfOldCluster),
            // The versions whose PRF keys they expose are saved with their keys.
            Self::DEPARTED | Self::LOST_MEMBERS | Self::FORMER_PRF_HOLDERS => Dropped(OfOldCluster),
            Self::BACKUPS | Self::BACKUP_KEYS | Self::BACKUP_SESSIONS | Self::DEALINGS => Dropped(OfOldCluster),
            Self::JOURNAL_HEAD | Self::JOURNAL | Self::JOURNAL_PLACES => Dropped(OfOldCluster),
            Self::RESTORE | Self::STRICT_RESTORE | Self::RESTORE_CHUNKS => Dropped(OfOldCluster),
            Self::RESTORED_KEYS | Self::RESTORED_CLIENTS | Self::RESTORED_EXTRAS => Dropped(OfOldCluster),
            Self::RESTORED_OWNERS => Dropped(OfOldCluster),
        }
    }
}

//! Commands about custodians and backups (`docs/spec/backup.md`).

use super::properties::{About, Access, Effect, Properties, row};
use super::{Area, Description, Path, Role};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{Digest, Epoch, KeyId, Name};
use crate::format::v2::backup::{BATCH, Manifest, OMITTED, Receipt, VersionId};
use crate::model::event_kind::Kind;
use crate::sharing::escrow::custodian::{Custodian, Custody};

/// Custodians and backups.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum BackupCommand {
    /// Stores a custodian's public keys, which are too large for one request to name several. Grants nothing.
    Register(Custodian),
    /// Sets the custodians: at once, or after a delay if keys rely on the present ones.
    SetCustodians(Custody),
    /// Cancels a change of custodians during its delay.
    CancelCustodians,
    /// Includes an existing key in backups, after a delay.
    Include {
        /// The digest of the intended custodians.
        custody: Digest,
    },
    /// Cancels the inclusion of a key during its delay.
    CancelInclusion,
    /// Leaves a key out of later backups.
    Exclude,
    /// Authorises the client to collect dealings of the included keys. The digest of the request is the id of the
    /// backup.
    Begin,
    /// Records a custodian's receipt.
    Confirm(Receipt),
    /// Reads the custodians, the recent backups, and whether keys are backed up.
    Show {
        /// Only this key.
        key: Option<Name>,
        /// Otherwise, a page of the keys after this name.
        after: Option<Name>,
    },
    /// Reads a page of the versions that a backup is to hold, with their certificates.
    Certificates {
        /// The backup.
        backup: Digest,
        /// Keys after this one.
        after: Option<KeyId>,
    },
    /// Asks a holder to deal its shares to the custodians.
    Deal {
        /// The backup.
        backup: Digest,
        /// The versions, each with the epoch that is to be dealt.
        versions: Vec<(VersionId, Epoch)>,
    },
    /// Asks a node to pin a view of its state, from which it serves and checks the snapshot. Returns the view's log
    /// index.
    Hold {
        /// The backup.
        backup: Digest,
        /// The log index that the node briefly waits to apply before it pins the view.
        at_least: u64,
    },
    /// Reads a page of the snapshot from the view that the asked node holds.
    Snapshot {
        /// The backup.
        backup: Digest,
        /// The page number, from 0.
        page: u8,
    },
    /// Asks a voter to check a manifest against its state and sign it.
    Attest(Manifest),
    /// Begins a backup as [`Self::Begin`] does, but leaves out the keys that need approvals.
    BeginUnattended,
}
crate::wire_enum!(BackupCommand {
    1 => Register(custodian),
    2 => SetCustodians(custody),
    3 => CancelCustodians,
    4 => Include { custody },
    5 => CancelInclusion,
    6 => Exclude,
    7 => Begin,
    8 => Confirm(receipt),
    9 => Show { key, after },
    10 => Certificates { backup, after },
    11 => Deal { backup, versions },
    12 => Snapshot { backup, page },
    13 => Attest(manifest),
    14 => Hold { backup, at_least },
    15 => BeginUnattended,
});

impl Area for BackupCommand {
    fn properties(&self) -> Properties {
        use About::{Cluster, KeyId};
        use Effect::Neutral;
        use Path::{Ordered, Read};
        const ADMIN: Access = Access::Roles(&[]);
        const KEY_ADMIN: Access = Access::Roles(&[Role::KeyAdmin]);
        const OPERATOR: Access = Access::Roles(&[Role::Operator]);

        let read = |name| row(name, Read, Cluster, Neutral, OPERATOR).decided_as("read backup");
        match self {
            Self::Register(_) => row("register custodian", Ordered, Cluster, Neutral, Access::Administrator),
            Self::SetCustodians(_) => row("set custodians", Ordered, Cluster, Neutral, ADMIN),
            Self::CancelCustodians => row("cancel custodians", Ordered, Cluster, Neutral, Access::Administrator),
            Self::Include { .. } => row("include in backups", Ordered, KeyId, Neutral, KEY_ADMIN),
            Self::CancelInclusion => row("cancel inclusion", Ordered, KeyId, Neutral, Access::Administrator),
            Self::Exclude => row("exclude from backups", Ordered, KeyId, Effect::Withdraws, KEY_ADMIN),
            Self::Begin | Self::BeginUnattended => row("create backup", Ordered, Cluster, Neutral, OPERATOR),
            Self::Confirm(_) => row("confirm backup", Ordered, Cluster, Neutral, OPERATOR),
            Self::Show { .. } => row("show backups", Read, Cluster, Neutral, Access::Anybody),
            Self::Certificates { .. } => read("list backup contents"),
            Self::Deal { .. } => read("deal to custodians"),
            Self::Hold { .. } => read("hold backup snapshot"),
            Self::Snapshot { .. } => read("read backup snapshot"),
            Self::Attest(_) => read("sign backup manifest"),
        }
    }

    fn check(&self) -> Result<(), Refusal> {
        let too_large = |message: String| Err(Refusal::new(ErrorCode::TooLarge, message));
        match self {
            Self::SetCustodians(custody) => custody.check(),
            Self::Deal { versions, .. } if versions.len() > BATCH => {
                too_large(format!("a holder deals at most {BATCH} versions for one request"))
            }
            Self::Attest(manifest) | Self::Confirm(Receipt { manifest, .. }) if manifest.omitted.len() > OMITTED => {
                too_large(format!("a backup omits at most {OMITTED} versions"))
            }
            Self::Register(_)
            | Self::CancelCustodians
            | Self::Include { .. }
            | Self::CancelInclusion
            | Self::Exclude
            | Self::Begin
            | Self::BeginUnattended
            | Self::Confirm(_)
            | Self::Show { .. }
            | Self::Certificates { .. }
            | Self::Deal { .. }
            | Self::Snapshot { .. }
            | Self::Attest(_)
            | Self::Hold { .. } => Ok(()),
        }
    }

    fn describe(&self) -> Description {
        Description::new(match self {
            Self::Register(custodian) => format!("`{}`, fingerprint {}", custodian.name, custodian.fingerprint()),
            Self::SetCustodians(custody) => {
                let each: Vec<_> = custody.custodians.iter().map(|(name, print)| format!("`{name}` {print}")).collect();
                let threshold = custody.threshold;
                let each = each.join(", ");
                let delay = crate::base::duration::format_in_one_unit(custody.delay_ms);
                format!(
                    "any {threshold} of these can restore every included key: {each}; changes are delayed by {delay}"
                )
            }
            Self::Include { custody } => format!("the custodians with digest {custody} can restore it"),
            Self::Begin => "deals every included key to the custodians".to_owned(),
            Self::BeginUnattended => "deals every included key that needs no approval to the custodians".to_owned(),
            Self::Confirm(receipt) => {
                format!("custodian {} verified backup {}", receipt.custodian, receipt.manifest.backup)
            }
            Self::CancelCustodians
            | Self::CancelInclusion
            | Self::Exclude
            | Self::Show { .. }
            | Self::Certificates { .. }
            | Self::Deal { .. }
            | Self::Snapshot { .. }
            | Self::Attest(_)
            | Self::Hold { .. } => String::new(),
        })
    }

    fn event(&self) -> Option<Kind> {
        match self {
            Self::SetCustodians(_) | Self::Include { .. } | Self::Exclude => Some(Kind::PolicyChanged),
            Self::CancelCustodians | Self::CancelInclusion | Self::Begin | Self::BeginUnattended | Self::Confirm(_) => {
                Some(Kind::ClusterChanged)
            }
            Self::Register(_)
            | Self::Show { .. }
            | Self::Certificates { .. }
            | Self::Deal { .. }
            | Self::Snapshot { .. }
            | Self::Attest(_)
            | Self::Hold { .. } => None,
        }
    }
}

//! What a restore leaves for administrators to do (`docs/spec/backup.md`).

use std::fmt;

use super::{Planned, Role, VersionSelector};
use crate::base::date::rfc3339;
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{Digest, Name};
use crate::base::identity::{PublicKey, tagged_hash};
use crate::base::wire::encode;

/// The longest text of a step, in bytes.
const TEXT_BYTES: usize = 1_024;

/// One way in which a restored cluster still differs from the one that was lost.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum RestoreStep {
    /// The history has no log key.
    LogKey,
    /// An administrator or operator of the old cluster does not have that role in the new one.
    Steward {
        /// The client.
        name: Name,
        /// The client's identity in the old cluster.
        key: PublicKey,
        /// The role.
        role: Role,
    },
    /// Keys are included in backups, and no custodians were restored.
    Custodians,
    /// The new cluster has no backup.
    Backup,
    /// The setting `backup-require` was on.
    BackupRequire,
    /// An action was scheduled in the old cluster, and is not restored.
    Schedule(LostSchedule),
    /// This key has versions that are pending deletion without a date.
    Deletion(Name),
    /// This hybrid key cannot sign, because its ML-DSA keys stayed with the old nodes.
    HybridKey(Name),
    /// The current version of this key is lost.
    LostVersion(Name),
    /// This key is lost, and its name is reserved.
    LostKey(Name),
    /// The key of a PKI or SSH mount is lost.
    MountKey {
        /// The mount.
        mount: Name,
        /// The key.
        key: Name,
    },
    /// This database mount is not confirmed. Its restored leases do not expire, and after a strict restore its
    /// connections cannot be read.
    Database(Name),
    /// Nothing can be approved, because the backup lacks the subjects that keep approvers from approving their own
    /// requests.
    ApprovalsSuspended,
    /// No key version can be deleted, because the backup lacks deletion locks and waiting times.
    DeletionSuspended,
    /// The old cluster changed a rule or withdrew something after the state that was restored, so the restore reverts
    /// that.
    Reverted {
        /// What the change concerns.
        subject: RevertedFor,
        /// The change, in words.
        what: String,
    },
    /// Something else that was not restored, described in words.
    Lost(String),
    /// A change to these custodians was pending, and takes effect after its delay. The old cluster may have cancelled
    /// it.
    CustodyChange(Vec<Name>),
    /// A file of the backup folder after this entry is damaged or missing, so later withdrawals may be unknown.
    UnknownChanges(u64),
}
crate::wire_enum!(RestoreStep {
    1 => LogKey,
    2 => Steward { name, key, role },
    3 => Custodians,
    4 => Backup,
    5 => BackupRequire,
    6 => Schedule(schedule),
    7 => Deletion(key),
    8 => HybridKey(key),
    9 => LostVersion(key),
    10 => LostKey(key),
    11 => MountKey { mount, key },
    12 => Database(mount),
    13 => ApprovalsSuspended,
    14 => DeletionSuspended,
    15 => Reverted { subject, what },
    16 => Lost(what),
    17 => CustodyChange(custodians),
    18 => UnknownChanges(after),
});

/// What a reverted change concerns.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum RevertedFor {
    /// One key, which can be left suspended.
    Key(Name),
    /// One client, which can be left out.
    Client(Name),
    /// Anything other than one key or client. A strict restore confirms nothing until this step is closed.
    Cluster,
}
crate::wire_enum!(RevertedFor { 1 => Key(name), 2 => Client(name), 3 => Cluster });

/// An action that was scheduled in the old cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct LostSchedule {
    /// The key.
    pub key: Name,
    /// When the action was to run, in milliseconds since 1970.
    pub at_ms: u64,
    /// The action.
    pub planned: Planned,
    /// The versions that the action applies to. Backups below state version 4 do not say.
    pub version: Option<VersionSelector>,
    /// The action's number in the old cluster. Backups below state version 4 do not say.
    pub number: Option<u32>,
}
crate::wire_struct!(LostSchedule { key, at_ms, planned, version, number });

impl LostSchedule {
    /// Whether the action takes the key out of use.
    #[must_use]
    pub const fn withdraws(&self) -> bool {
        !matches!(self.planned, Planned::Rotate | Planned::Refresh)
    }

    /// The versions that the action applies to: those recorded, or else the action's default.
    #[must_use]
    pub fn selector(&self) -> VersionSelector {
        self.version.unwrap_or(match self.planned {
            Planned::Revoke { .. } | Planned::Destroy { .. } => VersionSelector::All,
            Planned::Rotate | Planned::Refresh | Planned::Suspend => VersionSelector::Active,
        })
    }
}

impl RestoreStep {
    /// The hash that identifies the step.
    #[must_use]
    pub fn digest(&self) -> Digest {
        tagged_hash("symbolon/restore-step/v1", &encode(self))
    }

    /// Whether the step is a hold: the cluster refuses something while the step is open, so closing it widens access.
    #[must_use]
    pub const fn is_hold(&self) -> bool {
        matches!(self, Self::Database(_) | Self::ApprovalsSuspended | Self::DeletionSuspended)
    }

    /// Whether a strict restore confirms nothing while this step is open.
    #[must_use]
    pub const fn needs_decision(&self) -> bool {
        matches!(
            self,
            Self::Reverted { subject: RevertedFor::Cluster, .. } | Self::CustodyChange(_) | Self::UnknownChanges(_)
        )
    }

    /// The key or client that a strict restore does not confirm while this step is open, at a time.
    #[must_use]
    pub fn withdrawn(&self, now_ms: u64) -> Option<RevertedFor> {
        match self {
            Self::Reverted { subject, .. } if *subject != RevertedFor::Cluster => Some(subject.clone()),
            Self::Schedule(lost) if lost.withdraws() && lost.at_ms <= now_ms => {
                Some(RevertedFor::Key(lost.key.clone()))
            }
            _ => None,
        }
    }

    pub(crate) fn check(&self) -> Result<(), Refusal> {
        let text = match self {
            Self::Reverted { what, .. } | Self::Lost(what) => what,
            Self::Schedule(schedule) => schedule.planned.reason().unwrap_or_default(),
            _ => "",
        };
        if text.len() > TEXT_BYTES {
            return Err(Refusal::new(
                ErrorCode::TooLarge,
                format!("the text of a step has at most {TEXT_BYTES} bytes"),
            ));
        }
        Ok(())
    }
}

impl fmt::Display for RestoreStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::LogKey => write!(f, "there is no log key, so nothing signs the history"),
            Self::Steward { name, role, .. } => write!(f, "client `{name}` had the role `{role}`"),
            Self::Custodians => write!(f, "no custodians were restored, so no key can be backed up"),
            Self::Backup => write!(f, "this cluster has no backup yet"),
            Self::BackupRequire => write!(f, "the setting `backup-require` was on"),
            Self::Schedule(LostSchedule { key, at_ms, planned, version, .. }) => {
                let which = match version {
                    Some(VersionSelector::Number(number)) => format!("version {number} of key `{key}`"),
                    Some(_) => format!("key `{key}`"),
                    None => format!("key `{key}`, or one of its versions,"),
                };
                write!(f, "{which} had a scheduled action for {}: {}", rfc3339(*at_ms), planned.name())
            }
            Self::Deletion(key) => write!(f, "key `{key}` is pending deletion without a date"),
            Self::HybridKey(key) => {
                write!(f, "hybrid key `{key}` cannot sign: its ML-DSA keys stayed with the old nodes")
            }
            Self::LostVersion(key) => write!(f, "key `{key}` lacks its current version, and serves nothing new"),
            Self::LostKey(key) => write!(f, "key `{key}` is lost with all that it protects, and its name is reserved"),
            Self::MountKey { mount, key } => write!(f, "mount `{mount}` cannot sign: its key `{key}` is lost"),
            Self::Database(mount) => write!(f, "database mount `{mount}` is not confirmed"),
            Self::ApprovalsSuspended => {
                write!(f, "approvals are suspended: the backup lacks the subjects that prevent self-approval")
            }
            Self::DeletionSuspended => {
                write!(f, "deleting keys is suspended: the backup lacks deletion locks and waiting times")
            }
            Self::Reverted { what, .. } | Self::Lost(what) => f.write_str(what),
            Self::CustodyChange(custodians) => {
                let names = Vec::from_iter(custodians.iter().map(Name::as_str)).join(", ");
                write!(f, "a change of the custodians to {names} was pending, and takes effect after its delay")
            }
            Self::UnknownChanges(after) => {
                write!(f, "a file after entry {after} is damaged or missing, so some later changes may not be named")
            }
        }
    }
}

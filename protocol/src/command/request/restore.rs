//! Commands that restore keys into a new cluster (`docs/spec/backup.md`), in the order in which they are used.

use std::collections::{BTreeMap, BTreeSet};

use super::properties::{About, Access, Effect, Properties, row};
use super::{Area, Description, Path, RestoreStep, RevertedFor};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{Digest, Epoch, KeyId, Name, NodeId};
use crate::base::wire::Bytes;
use crate::format::v1::certificate::{CertificateCore, Ready};
use crate::format::v2::backup::{BATCH, CHUNK_BYTES, Origin, SNAPSHOT_BYTES, Terms};
use crate::model::event_kind::Kind;

/// A step of a restore. Administrators may run every step regardless of policies, because the policies are being
/// restored too. Only lifting a hold is also subject to the policies on changing the settings.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum RestoreCommand {
    /// Opens a restore in a cluster without keys or policies. The digest of the request is its id.
    Begin(Terms),
    /// Reads the restore's progress.
    Show,
    /// Asks a node for its one-time key, which it generates if it has none.
    OneTimeKey {
        /// The restore.
        restore: Digest,
    },
    /// Stores a piece of the encoded snapshot.
    Upload {
        /// The piece's position, from 0.
        number: u32,
        /// The piece.
        bytes: Bytes,
    },
    /// Imports the uploaded snapshot unless it is loaded already, and begins an attempt with the next epoch.
    Load {
        /// Where the snapshot was taken: the new history names the old head.
        origin: Origin,
        /// The digest of the snapshot.
        snapshot: Digest,
        /// The number of uploaded pieces.
        chunks: u32,
    },
    /// Asks a node to combine, verify and store its shares. The dealings are sent as an attachment and never enter the
    /// log.
    Stage {
        /// The attempt.
        epoch: Epoch,
        /// The version of the membership that the certificates name.
        membership: u64,
        /// The digest of the attachment, computed like that of a message.
        attachment: Digest,
    },
    /// Makes one version part of the cluster, suspended if it was active.
    Activate {
        /// The certificate core of the version's new sharing.
        core: CertificateCore,
        /// The vote of every holder.
        ready: BTreeMap<NodeId, Ready>,
    },
    /// Ends the import: nodes erase their one-time keys, and every maintained version is refreshed.
    EndImport,
    /// Removes a restored policy, such as one that locks the new administrators out.
    DropPolicy(Name),
    /// Reinstates the permissions of restored clients.
    ConfirmClients(BTreeSet<Name>),
    /// Lets restored keys be used again.
    ConfirmKeys(BTreeSet<KeyId>),
    /// Closes the restore. Unconfirmed clients are forgotten, and unconfirmed keys stay suspended.
    Finish,
    /// Loads a snapshot as [`Self::Load`] does, from an upload that also holds a supplement: the state that the
    /// released snapshot format cannot hold.
    LoadSupplemented {
        /// Where the snapshot was taken.
        origin: Origin,
        /// The digest of the snapshot and its supplement.
        snapshot: Digest,
        /// The number of uploaded pieces.
        chunks: u32,
    },
    /// Lets a new key take the name of one that the restore did not bring back.
    ReleaseName(Name),
    /// Opens a strict restore, which fails closed wherever the backup may lack a restriction. Otherwise as
    /// [`Self::Begin`].
    BeginStrict(Terms),
    /// Reads whether the restore is strict, and the steps that it has left to do.
    ShowSteps,
    /// Closes a step without doing it, or lifts a hold.
    CloseStep(RestoreStep),
    /// Confirms one key or client although the old cluster withdrew it after the backup. Its restore steps stay open.
    ConfirmWithdrawn(RevertedFor),
}
crate::wire_enum!(RestoreCommand {
    1 => Begin(terms),
    2 => Show,
    3 => OneTimeKey { restore },
    4 => Upload { number, bytes },
    5 => Load { origin, snapshot, chunks },
    6 => Stage { epoch, membership, attachment },
    7 => Activate { core, ready },
    8 => EndImport,
    9 => DropPolicy(name),
    10 => ConfirmClients(names),
    11 => ConfirmKeys(ids),
    12 => Finish,
    13 => LoadSupplemented { origin, snapshot, chunks },
    14 => ReleaseName(name),
    15 => BeginStrict(terms),
    16 => ShowSteps,
    17 => CloseStep(step),
    18 => ConfirmWithdrawn(subject),
});

impl Area for RestoreCommand {
    fn properties(&self) -> Properties {
        use Path::{Ordered, Read};
        let (name, path) = match self {
            Self::Begin(_) | Self::BeginStrict(_) => ("begin restore", Ordered),
            Self::Show | Self::ShowSteps => ("show restore", Read),
            // Closing the step for `backup-require` keeps that setting off.
            Self::CloseStep(step) if step.is_hold() || *step == RestoreStep::BackupRequire => {
                return row("lift restore hold", Ordered, About::Cluster, Effect::Neutral, Access::Roles(&[]))
                    .decided_as("change settings");
            }
            Self::CloseStep(_) => ("close restore step", Ordered),
            Self::OneTimeKey { .. } => ("read restore key", Read),
            Self::Upload { .. } => ("upload snapshot", Ordered),
            Self::Load { .. } | Self::LoadSupplemented { .. } => ("load snapshot", Ordered),
            Self::ReleaseName(_) => ("release key name", Ordered),
            Self::Stage { .. } => ("stage restored shares", Read),
            Self::Activate { .. } => ("restore key", Ordered),
            Self::EndImport => ("end import", Ordered),
            Self::DropPolicy(_) => ("drop restored policy", Ordered),
            Self::ConfirmClients(_) => ("confirm restored clients", Ordered),
            Self::ConfirmKeys(_) => ("confirm restored keys", Ordered),
            Self::ConfirmWithdrawn(_) => ("confirm withdrawn", Ordered),
            Self::Finish => ("finish restore", Ordered),
        };
        row(name, path, About::Cluster, Effect::Neutral, Access::Administrator)
    }

    fn check(&self) -> Result<(), Refusal> {
        let message = match self {
            Self::Begin(terms) | Self::BeginStrict(terms) => return terms.check(),
            Self::CloseStep(step) => return step.check(),
            Self::Upload { bytes, .. } if bytes.0.len() > CHUNK_BYTES => {
                format!("a piece has at most {CHUNK_BYTES} bytes")
            }
            Self::Upload { number, .. }
            | Self::Load { chunks: number, .. }
            | Self::LoadSupplemented { chunks: number, .. }
                if exceeds_snapshot_limit(*number) =>
            {
                format!("a snapshot has at most {SNAPSHOT_BYTES} bytes")
            }
            Self::ConfirmClients(names) if names.len() > BATCH => format!("a request confirms at most {BATCH} clients"),
            Self::ConfirmKeys(ids) if ids.len() > BATCH => format!("a request confirms at most {BATCH} keys"),
            Self::Show
            | Self::ShowSteps
            | Self::OneTimeKey { .. }
            | Self::Upload { .. }
            | Self::Load { .. }
            | Self::LoadSupplemented { .. }
            | Self::ReleaseName(_)
            | Self::Stage { .. }
            | Self::Activate { .. }
            | Self::EndImport
            | Self::DropPolicy(_)
            | Self::ConfirmClients(_)
            | Self::ConfirmKeys(_)
            | Self::ConfirmWithdrawn(_)
            | Self::Finish => return Ok(()),
        };
        Err(Refusal::new(ErrorCode::TooLarge, message))
    }

    fn describe(&self) -> Description {
        Description::new(match self {
            Self::Begin(terms) => format!("from cluster {}", terms.source),
            Self::BeginStrict(terms) => format!("from cluster {}, strict", terms.source),
            Self::CloseStep(step) => step.to_string(),
            Self::Load { origin, .. } | Self::LoadSupplemented { origin, .. } => {
                format!("of cluster {} at entry {}, root {}", origin.cluster, origin.index, origin.root)
            }
            Self::Activate { core, .. } => {
                format!("version {} of `{}`, {} of {}", core.version, core.name, core.threshold, core.roster.len())
            }
            Self::DropPolicy(name) | Self::ReleaseName(name) => format!("`{name}`"),
            Self::ConfirmClients(names) => names.iter().map(Name::as_str).collect::<Vec<_>>().join(", "),
            Self::ConfirmWithdrawn(RevertedFor::Key(name)) => format!("key `{name}`"),
            Self::ConfirmWithdrawn(RevertedFor::Client(name)) => format!("client `{name}`"),
            Self::ConfirmWithdrawn(RevertedFor::Cluster) => String::new(),
            Self::ConfirmKeys(ids) => format!("{} keys", ids.len()),
            Self::Show
            | Self::ShowSteps
            | Self::OneTimeKey { .. }
            | Self::Upload { .. }
            | Self::Stage { .. }
            | Self::EndImport
            | Self::Finish => String::new(),
        })
    }

    fn event(&self) -> Option<Kind> {
        match self {
            Self::ConfirmClients(_) | Self::ConfirmWithdrawn(RevertedFor::Client(_)) => Some(Kind::ClientChanged),
            Self::Begin(_)
            | Self::BeginStrict(_)
            | Self::CloseStep(_)
            | Self::ConfirmWithdrawn(_)
            | Self::Load { .. }
            | Self::LoadSupplemented { .. }
            | Self::ReleaseName(_)
            | Self::EndImport
            | Self::Finish => Some(Kind::ClusterChanged),
            Self::DropPolicy(_) => Some(Kind::PolicyChanged),
            Self::Show
            | Self::ShowSteps
            | Self::OneTimeKey { .. }
            | Self::Upload { .. }
            | Self::Stage { .. }
            | Self::Activate { .. }
            | Self::ConfirmKeys(_) => None,
        }
    }
}

/// Whether a chunk number or count is higher than the largest snapshot needs.
fn exceeds_snapshot_limit(chunk: u32) -> bool {
    usize::try_from(chunk).is_ok_and(|chunk| chunk > SNAPSHOT_BYTES / CHUNK_BYTES)
}

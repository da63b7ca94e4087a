//! Commands of the backup service (`docs/spec/backup-service.md`). It also uses [`Deal`](super::BackupCommand::Deal)
//! and [`Hold`](super::BackupCommand::Hold), with a session in place of a backup.

use super::properties::{About, Access, Effect, Properties, row};
use super::{Area, Description, Path, Role};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{Digest, Name};
use crate::format::v2::backup::{BATCH, VersionId};
use crate::format::v3::backup::{DealingsReceipt, IncrementManifest, WrittenDealings};
use crate::model::event_kind::Kind;

/// A command of the backup service, or about what it has written.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum ServiceCommand {
    /// Opens a session, in which the client may collect every included key that needs no approval. The digest of the
    /// request is its id.
    Begin,
    /// Opens a session for the present versions of one key, with the approvals that the key needs.
    BeginFor(Name),
    /// Asks whether the state has changed after an entry.
    Poll {
        /// The session.
        session: Digest,
        /// The index of the entry after which changes count.
        since: u64,
        /// The root of the history at the entry `since`, unless the service has written nothing.
        root: Option<Digest>,
        /// The entry of the service's last report, which the node must know of.
        reported: u64,
    },
    /// Reads a page of an increment from the view that the asked node holds.
    Increment {
        /// The session.
        session: Digest,
        /// The entry after which the increment begins; `None` for a full snapshot.
        since: Option<u64>,
        /// The page number, from 0.
        page: u8,
    },
    /// Asks a voter to check a manifest against its state and sign it.
    Attest {
        /// The session.
        session: Digest,
        /// The manifest.
        manifest: IncrementManifest,
    },
    /// Asks whether versions can be dealt, and for their certificates.
    Offers {
        /// The session.
        session: Digest,
        /// The versions.
        versions: Vec<VersionId>,
    },
    /// Records what the service has written, and promotes the staged versions that are now written.
    Written {
        /// The session.
        session: Digest,
        /// The entry up to which the state is written.
        through: u64,
        /// New sets of dealings.
        dealings: Vec<WrittenDealings>,
    },
    /// Records a custodian's receipt.
    Confirm(DealingsReceipt),
    /// Promotes a key's staged version although it is not written.
    Promote(Name),
    /// Reads the recorded sets of dealings of some versions.
    ShowDealings(Vec<VersionId>),
    /// Reads the backup status as [`BackupCommand::Show`](super::BackupCommand::Show) does, with what the service has
    /// written.
    Show {
        /// Only this key.
        key: Option<Name>,
        /// Otherwise, a page of the keys after this name.
        after: Option<Name>,
    },
    /// Reads which versions of the request's key have a backup. Whoever may see the key may ask, so that no policy
    /// disables the checks that rely on the answer.
    ShowKey,
    /// Reads the [`AwaitedApproval`](crate::state::proposals::AwaitedApproval) of the request's key, if its backup
    /// waits for one.
    ShowApproval,
    /// Reads a page of an increment that has the additions of state version 4. A backup file's content is read this way
    /// too.
    ExtendedIncrement {
        /// The session or backup.
        session: Digest,
        /// The entry after which the increment begins; `None` for a full snapshot.
        since: Option<u64>,
        /// The page number, from 0.
        page: u8,
    },
    /// Reads a page of an increment that has the additions of state versions 4 and 5.
    #[doc(hidden)]
    ThirdFormatIncrement {
        /// The session or backup.
        session: Digest,
        /// The entry after which the increment begins; `None` for a full snapshot.
        since: Option<u64>,
        /// The page number, from 0.
        page: u8,
    },
}
crate::wire_enum!(ServiceCommand {
    1 => Begin,
    2 => BeginFor(key),
    3 => Poll { session, since, root, reported },
    4 => Increment { session, since, page },
    5 => Attest { session, manifest },
    6 => Offers { session, versions },
    7 => Written { session, through, dealings },
    8 => Confirm(receipt),
    9 => Promote(key),
    10 => ShowDealings(versions),
    11 => Show { key, after },
    12 => ShowKey,
    13 => ShowApproval,
    14 => ExtendedIncrement { session, since, page },
    15 => ThirdFormatIncrement { session, since, page },
});

impl Area for ServiceCommand {
    fn properties(&self) -> Properties {
        use Path::{Ordered, Read};
        const OPERATOR: Access = Access::Roles(&[Role::Operator]);
        let row = |name, path, access| row(name, path, About::Cluster, Effect::Neutral, access);
        let read = |name| row(name, Read, OPERATOR).decided_as("read backup");
        match self {
            Self::Begin | Self::BeginFor(_) => {
                row("begin backup session", Ordered, OPERATOR).decided_as("create backup")
            }
            Self::Poll { .. } => read("poll for changes"),
            Self::Increment { .. } | Self::ExtendedIncrement { .. } | Self::ThirdFormatIncrement { .. } => {
                read("read backup increment")
            }
            Self::Attest { .. } => read("sign backup increment"),
            Self::Offers { .. } => read("list backup offers"),
            Self::ShowDealings(_) => read("show dealings"),
            Self::Written { .. } => row("record backup part", Ordered, OPERATOR).decided_as("confirm backup"),
            Self::Confirm(_) => row("confirm backup", Ordered, OPERATOR),
            Self::Promote(_) => row("promote staged version", Ordered, Access::Roles(&[])),
            Self::Show { .. } => row("show backups", Read, Access::Anybody),
            Self::ShowKey | Self::ShowApproval => super::properties::row(
                "show key backups",
                Read,
                About::KeyId,
                Effect::Neutral,
                Access::Roles(&Role::ALL),
            )
            .decided_as("show key"),
        }
    }

    fn check(&self) -> Result<(), Refusal> {
        let versions = match self {
            Self::Offers { versions, .. } | Self::ShowDealings(versions) => versions.len(),
            Self::Written { dealings, .. } => dealings.len(),
            Self::Confirm(receipt) => receipt.dealings.len(),
            Self::Begin | Self::BeginFor(_) | Self::Promote(_) | Self::Show { .. } | Self::ShowKey => 0,
            Self::Poll { .. } | Self::Increment { .. } | Self::Attest { .. } | Self::ShowApproval => 0,
            Self::ExtendedIncrement { .. } | Self::ThirdFormatIncrement { .. } => 0,
        };
        if versions > BATCH {
            return Err(Refusal::new(ErrorCode::TooLarge, format!("a request names at most {BATCH} key versions")));
        }
        Ok(())
    }

    fn describe(&self) -> Description {
        Description::new(match self {
            Self::Begin => "for a day, deals every included key that needs no approval to the custodians".to_owned(),
            Self::BeginFor(key) => format!("deals the present versions of key `{key}` to the custodians"),
            Self::Written { through, dealings, .. } => {
                format!("the state up to entry {through}, and {} key versions", dealings.len())
            }
            Self::Confirm(receipt) => {
                format!("custodian {} verified {} key versions", receipt.custodian, receipt.dealings.len())
            }
            Self::Promote(key) => format!("key `{key}` uses its new version without a backup"),
            Self::Poll { .. }
            | Self::Increment { .. }
            | Self::ExtendedIncrement { .. }
            | Self::ThirdFormatIncrement { .. }
            | Self::Attest { .. }
            | Self::Offers { .. }
            | Self::ShowDealings(_)
            | Self::Show { .. }
            | Self::ShowKey
            | Self::ShowApproval => String::new(),
        })
    }

    fn event(&self) -> Option<Kind> {
        match self {
            Self::Begin | Self::BeginFor(_) | Self::Promote(_) => Some(Kind::ClusterChanged),
            Self::Written { .. }
            | Self::Confirm(_)
            | Self::ExtendedIncrement { .. }
            | Self::ThirdFormatIncrement { .. } => None,
            Self::Poll { .. } | Self::Increment { .. } | Self::Attest { .. } | Self::Offers { .. } => None,
            Self::ShowDealings(_) | Self::Show { .. } | Self::ShowKey | Self::ShowApproval => None,
        }
    }
}

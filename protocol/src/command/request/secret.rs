//! Commands about secrets. Their values are ciphertexts that clients make and open ([`crate::evaluate`]).

use std::collections::{BTreeMap, BTreeSet};

use super::check::invalid;
use super::properties::{About, Access, Effect, Enforcers, Properties, row};
use super::{Area, DataRole, Description, Path, Role};
use crate::base::date::rfc3339;
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::Name;
use crate::base::limits;
use crate::format::v2::ciphertext::{Ciphertext, Header};
use crate::model::event_kind::Kind;
use crate::model::secret::{SecretId, SecretPath, SecretRules};

/// Whether holders will decrypt a stored version of a secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Availability {
    /// Readable.
    Enabled,
    /// Unreadable until it is enabled again.
    Disabled,
    /// Permanently unreadable. Unlike deletion, this is possible for the current version.
    Destroyed,
}
crate::wire_enum!(Availability { 1 => Enabled, 2 => Disabled, 3 => Destroyed });
impl_names!(Availability { Enabled => "enabled", Disabled => "disabled", Destroyed => "destroyed" });

/// Reads or changes secrets in the replicated state. The answer types are in [`crate::state::secrets::view`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum SecretCommand {
    /// Asks for a `SecretView`.
    Show(SecretPath),
    /// Asks for a `SecretPage`.
    List {
        /// List the secrets whose paths start with this prefix.
        prefix: String,
        /// List the secrets whose paths sort after this one.
        after: String,
    },
    /// Asks for a `SealedSecret`.
    Fetch {
        /// The secret.
        path: SecretPath,
        /// The version. Defaults to the current one.
        version: Option<u32>,
    },
    /// Asks for a `NextSecret`.
    Prepare {
        /// The secret.
        path: SecretPath,
        /// The key that is to protect the secret; by default its present key, or the default key.
        key: Option<Name>,
    },
    /// Stores the next version, and makes it current.
    Put {
        /// The id that `Prepare` returned.
        secret: SecretId,
        /// The secret's value, encrypted under the request's key.
        ciphertext: Ciphertext,
        /// How long every reader still gets the replaced version, milliseconds. 0 also ends earlier grace periods.
        grace_ms: u64,
        /// Whether the writer chose the key. Otherwise a node named it, and it must be the secret's present or default
        /// key.
        chose_key: bool,
    },
    /// Moves a version to another key version. Its commitment, and so its value, stays.
    Rewrap {
        /// The version.
        secret: SecretId,
        /// The version's new header, under the request's key.
        header: Header,
        /// Whether the writer chose the key. Otherwise a node named it, and it must be the secret's present or default
        /// key.
        chose_key: bool,
    },
    /// Makes a kept version current.
    Rollback {
        /// The secret.
        path: SecretPath,
        /// The version.
        version: u32,
        /// How long the replaced version stays readable, milliseconds.
        grace_ms: u64,
    },
    /// Deletes a secret, or one version that is not current.
    Delete {
        /// The secret.
        path: SecretPath,
        /// The version. Defaults to all of them.
        version: Option<u32>,
    },
    /// Lets another client read a secret for a time.
    Share {
        /// The secret.
        path: SecretPath,
        /// The client.
        client: Name,
        /// When the access ends, milliseconds since 1970.
        until_ms: u64,
    },
    /// Revokes a [`SecretCommand::Share`] before it expires.
    Unshare {
        /// The secret.
        path: SecretPath,
        /// The client.
        client: Name,
    },
    /// Disables, enables or destroys versions. Versions that are no longer stored, or already destroyed, are skipped.
    SetAvailability {
        /// The secret.
        path: SecretPath,
        /// The versions.
        versions: BTreeSet<u32>,
        /// The versions' new availability.
        to: Availability,
    },
    /// Changes the labels and rules at a path, which need not have a secret yet.
    ChangeMetadata {
        /// The path.
        path: SecretPath,
        /// Labels to set. A value of `None` removes the label.
        labels: BTreeMap<String, Option<String>>,
        /// New rules. They can remove versions, so changing them takes the permission to delete the secret.
        rules: Option<SecretRules>,
    },
    /// Asks for [`crate::state::secrets::metadata::SecretDetails`].
    ShowDetails(SecretPath),
    /// Asks for the `SealedSecret` of the current version and the `SecretDetails`, which takes the rights to both.
    FetchWithDetails(SecretPath),
    /// Changes labels and rules as [`SecretCommand::ChangeMetadata`] does, on the condition `exists`.
    ChangeMetadataIf {
        /// Whether the path must have a secret or metadata already, or must have neither.
        exists: bool,
        /// The path.
        path: SecretPath,
        /// Labels to set or remove.
        labels: BTreeMap<String, Option<String>>,
        /// New rules.
        rules: Option<SecretRules>,
    },
    /// Asks for a page of a folder's entries: the paths of its secrets, and of its folders with their final slash.
    #[doc(hidden)]
    ListFolder {
        /// The folder's path with its final slash; empty for the root.
        prefix: String,
        /// List the entries after this one.
        after: String,
    },
}
crate::wire_enum!(SecretCommand {
    1 => Show(path),
    2 => List { prefix, after },
    3 => Fetch { path, version },
    4 => Prepare { path, key },
    5 => Put { secret, ciphertext, grace_ms, chose_key },
    6 => Rewrap { secret, header, chose_key },
    7 => Rollback { path, version, grace_ms },
    8 => Delete { path, version },
    9 => Share { path, client, until_ms },
    10 => Unshare { path, client },
    11 => SetAvailability { path, versions, to },
    12 => ChangeMetadata { path, labels, rules },
    13 => ShowDetails(path),
    14 => FetchWithDetails(path),
    15 => ChangeMetadataIf { exists, path, labels, rules },
    16 => ListFolder { prefix, after },
});

impl SecretCommand {
    /// The secret that the command is about.
    #[must_use]
    pub const fn path(&self) -> Option<&SecretPath> {
        match self {
            Self::List { .. } | Self::ListFolder { .. } => None,
            Self::Put { secret, .. } | Self::Rewrap { secret, .. } => Some(&secret.path),
            Self::Show(path)
            | Self::ShowDetails(path)
            | Self::FetchWithDetails(path)
            | Self::ChangeMetadata { path, .. }
            | Self::ChangeMetadataIf { path, .. }
            | Self::Fetch { path, .. }
            | Self::Prepare { path, .. }
            | Self::Rollback { path, .. }
            | Self::Delete { path, .. }
            | Self::SetAvailability { path, .. }
            | Self::Share { path, .. }
            | Self::Unshare { path, .. } => Some(path),
        }
    }
}

/// The effect of replacing a secret's current version. Without a grace period, reading that version takes
/// `read old secret` at once.
const fn effect_of_replacing(grace_ms: u64) -> Effect {
    if grace_ms == 0 { Effect::Withdraws } else { Effect::Neutral }
}

impl Area for SecretCommand {
    fn properties(&self) -> Properties {
        use About::{Cluster, KeyId, Secret};
        use DataRole::{SecretAdmin, SecretReader, SecretWriter};
        use Effect::{Neutral, Restricts, Withdraws};
        use Path::{Ordered, Read};
        const VIEWER: Access = Access::DataRoles(&[Role::Auditor], &[SecretReader, SecretWriter, SecretAdmin]);
        const READER: Access = Access::DataRoles(&[], &[SecretReader]);
        const WRITER: Access = Access::DataRoles(&[], &[SecretWriter]);
        const ADMIN: Access = Access::DataRoles(&[], &[SecretAdmin]);
        const EITHER: Access = Access::DataRoles(&[], &[SecretWriter, SecretAdmin]);
        match self {
            Self::ChangeMetadata { rules: None, .. } | Self::ChangeMetadataIf { rules: None, .. } => {
                row("label secret", Ordered, Secret, Neutral, WRITER).decided_as("write secret")
            }
            Self::ChangeMetadata { .. } | Self::ChangeMetadataIf { .. } => {
                row("set rules of secret", Ordered, Secret, Restricts(Enforcers::Holders), ADMIN)
                    .decided_as("delete secret")
            }
            Self::Show(_) | Self::ShowDetails(_) => row("show secret", Read, Secret, Neutral, VIEWER),
            Self::List { .. } | Self::ListFolder { .. } => row("list secrets", Read, Cluster, Neutral, Access::Always),
            Self::Fetch { .. } | Self::FetchWithDetails(_) => {
                row("fetch secret", Read, Secret, Neutral, READER).decided_as("read secret")
            }
            Self::Prepare { .. } => row("prepare secret", Read, Secret, Neutral, WRITER).decided_as("write secret"),
            Self::Put { grace_ms, .. } => row("write secret", Ordered, KeyId, effect_of_replacing(*grace_ms), WRITER),
            Self::Rewrap { .. } => row("rewrap secret", Ordered, KeyId, Neutral, WRITER).decided_as("write secret"),
            Self::Rollback { grace_ms, .. } => {
                row("roll back secret", Ordered, Secret, effect_of_replacing(*grace_ms), EITHER)
            }
            Self::Delete { .. } => row("delete secret", Ordered, Secret, Withdraws, ADMIN),
            Self::SetAvailability { .. } => {
                row("set availability of secret", Ordered, Secret, Withdraws, ADMIN).decided_as("delete secret")
            }
            // Sharing counts as a withdrawal, because it may shorten an earlier grant to the same client.
            Self::Share { .. } => row("share secret", Ordered, Secret, Withdraws, ADMIN),
            Self::Unshare { .. } => row("unshare secret", Ordered, Secret, Withdraws, ADMIN),
        }
    }

    fn check(&self) -> Result<(), Refusal> {
        match self {
            Self::List { prefix, after } | Self::ListFolder { prefix, after }
                if prefix.len().max(after.len()) > limits::PATH_BYTES =>
            {
                invalid(format!("a path has at most {} bytes", limits::PATH_BYTES))
            }
            Self::Put { ciphertext, .. } if ciphertext.plaintext_len() > limits::SECRET_BYTES => {
                Err(Refusal::new(ErrorCode::TooLarge, format!("a secret has at most {} bytes", limits::SECRET_BYTES)))
            }
            Self::Put { grace_ms, .. } | Self::Rollback { grace_ms, .. } if *grace_ms > limits::SECRET_GRANT_MS => {
                invalid("a grace period lasts at most 366 days")
            }
            Self::Put { ciphertext: Ciphertext { header, .. }, .. } | Self::Rewrap { header, .. }
                if header.not_before_ms != 0 =>
            {
                invalid("a secret has no time lock")
            }
            Self::ChangeMetadata { rules, .. } | Self::ChangeMetadataIf { rules, .. } => {
                rules.as_ref().map_or(Ok(()), SecretRules::check)
            }
            Self::Show(_)
            | Self::ShowDetails(_)
            | Self::FetchWithDetails(_)
            | Self::List { .. }
            | Self::ListFolder { .. }
            | Self::Fetch { .. }
            | Self::Prepare { .. }
            | Self::Put { .. }
            | Self::Rewrap { .. }
            | Self::Rollback { .. }
            | Self::Delete { .. }
            | Self::Share { .. }
            | Self::Unshare { .. }
            | Self::SetAvailability { .. } => Ok(()),
        }
    }

    fn describe(&self) -> Description {
        let grace = |grace_ms: &u64| format!("grace period {} s", grace_ms / 1000);
        Description::new(match self {
            Self::List { prefix, .. } | Self::ListFolder { prefix, .. } => format!("under {prefix:?}"),
            Self::Put { secret, ciphertext, grace_ms, .. } => {
                format!("{secret}, {} bytes, {}", ciphertext.plaintext_len(), grace(grace_ms))
            }
            Self::Rewrap { secret, header, .. } => format!("{secret} to key version {}", header.version),
            Self::Rollback { path, version, grace_ms } => {
                format!("secret `{path}` to version {version}, {}", grace(grace_ms))
            }
            Self::Fetch { path, version: Some(version) } | Self::Delete { path, version: Some(version) } => {
                format!("version {version} of secret `{path}`")
            }
            Self::ChangeMetadata { path, labels, rules } | Self::ChangeMetadataIf { path, labels, rules, .. } => {
                let rules = rules.map(|rules| format!(", {}", rules.describe())).unwrap_or_default();
                format!("secret `{path}`, labels {labels:?}{rules}")
            }
            Self::Show(path)
            | Self::ShowDetails(path)
            | Self::FetchWithDetails(path)
            | Self::Fetch { path, .. }
            | Self::Prepare { path, .. }
            | Self::Delete { path, .. } => {
                format!("secret `{path}`")
            }
            Self::SetAvailability { path, versions, to } => format!("versions {versions:?} of secret `{path}` {to}"),
            Self::Share { path, client, until_ms } => {
                format!("secret `{path}` with client `{client}` until {}", rfc3339(*until_ms))
            }
            Self::Unshare { path, client } => format!("secret `{path}` from client `{client}`"),
        })
    }

    fn event(&self) -> Option<Kind> {
        match self {
            Self::Show(_) | Self::ShowDetails(_) | Self::List { .. } | Self::Prepare { .. } => None,
            Self::Fetch { .. } | Self::FetchWithDetails(_) | Self::ListFolder { .. } => None,
            Self::Put { .. }
            | Self::Rewrap { .. }
            | Self::Rollback { .. }
            | Self::Delete { .. }
            | Self::ChangeMetadata { .. }
            | Self::ChangeMetadataIf { .. }
            | Self::SetAvailability { .. } => Some(Kind::KeyChanged),
            Self::Share { .. } | Self::Unshare { .. } => Some(Kind::PolicyChanged),
        }
    }
}

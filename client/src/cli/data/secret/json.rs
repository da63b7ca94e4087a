//! The JSON views of `secret`.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;
use symbolon_client::Client;
use symbolon_client::describe::secret::{client_name, key_name, shares, version_state};
use symbolon_client::secrets::{Secret, SecretChange, SecretPath, SecretView};

use crate::cli::common::json::Enforcement;
use crate::cli::common::parse::rfc3339;

/// `secret rollback` and `secret delete`, and part of other changes.
#[derive(Debug, Serialize)]
pub(crate) struct Changed {
    path: String,
    /// Null when it is about the whole secret.
    version: Option<u32>,
    request_id: String,
    #[serde(flatten)]
    enforcement: Enforcement,
}

impl Changed {
    pub(crate) fn new(client: &Client, path: &SecretPath, change: &SecretChange) -> Self {
        Self {
            path: path.to_string(),
            version: change.version,
            request_id: change.request_id.to_string(),
            enforcement: Enforcement::new(client, change.enforcement.as_ref()),
        }
    }
}

/// `secret put`.
#[derive(Debug, Serialize)]
pub(crate) struct Written {
    #[serde(flatten)]
    pub(crate) changed: Changed,
    /// Bytes.
    pub(crate) length: usize,
    /// Null unless this command created the default key.
    pub(crate) created_key: Option<CreatedKey>,
}

/// `secret import`.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Imported {
    /// The paths that got a new version.
    pub(crate) written: Vec<String>,
    /// The paths that already had the file's value.
    pub(crate) unchanged: Vec<String>,
    /// Null unless this command created the default key.
    pub(crate) created_key: Option<CreatedKey>,
}

/// The default key.
#[derive(Debug, Serialize)]
pub(crate) struct CreatedKey {
    pub(crate) key: String,
    pub(crate) included_in_backups: bool,
}

/// `secret share`.
#[derive(Debug, Serialize)]
pub(crate) struct Shared {
    #[serde(flatten)]
    pub(crate) changed: Changed,
    pub(crate) client: String,
    /// Null for `--revoke`.
    pub(crate) until: Option<String>,
}

/// `secret get`.
#[derive(Serialize)]
pub(crate) struct Value<'a> {
    path: &'a str,
    version: u32,
    /// Bytes.
    length: usize,
    /// The value; null with `--out`.
    base64: Option<String>,
    /// The value as text, if it is UTF-8.
    text: Option<&'a str>,
    file: Option<String>,
}

impl<'a> Value<'a> {
    pub(crate) fn new(path: &'a SecretPath, secret: &'a Secret, file: Option<&Path>) -> Self {
        let shown = file.is_none().then_some(secret.value.as_slice());
        Self {
            path: path.as_str(),
            version: secret.version,
            length: secret.value.len(),
            base64: shown.map(|value| STANDARD.encode(value)),
            text: shown.and_then(|value| std::str::from_utf8(value).ok()),
            file: file.map(|file| file.display().to_string()),
        }
    }
}

/// `secret history`.
#[derive(Debug, Serialize)]
pub(crate) struct History {
    path: String,
    current: u32,
    /// The highest version so far, which `--if-latest` compares with.
    latest: u32,
    /// The versions that are kept, ascending.
    pub(crate) versions: Vec<Version>,
    /// The shares with other clients that have not ended.
    pub(crate) shares: Vec<Share>,
}

/// A version of a secret.
#[derive(Debug, Serialize)]
pub(crate) struct Version {
    pub(crate) version: u32,
    /// `current`, `grace` or `old`, by this machine's clock.
    pub(crate) state: &'static str,
    /// Null unless the state is `grace`.
    pub(crate) grace_until: Option<String>,
    /// Bytes.
    pub(crate) length: u32,
    pub(crate) created: String,
    /// The writer's name, or its public key after it was removed.
    pub(crate) created_by: String,
    pub(crate) key: String,
    pub(crate) key_version: u32,
}

/// A client that may read a secret for a time.
#[derive(Debug, Serialize)]
pub(crate) struct Share {
    pub(crate) client: String,
    pub(crate) until: String,
}

impl History {
    pub(crate) fn new(secret: &SecretView, now_ms: u64) -> Self {
        let record = &secret.record;
        let versions = record.versions.iter().map(|(number, version)| {
            let (state, grace_until_ms) = version_state(record, *number, now_ms);
            Version {
                version: *number,
                state,
                grace_until: grace_until_ms.map(rfc3339),
                length: version.length,
                created: rfc3339(version.created_ms),
                created_by: client_name(secret, &version.created_by),
                key: key_name(secret, version),
                key_version: version.key_version.get(),
            }
        });
        Self {
            path: record.path.to_string(),
            current: record.current,
            latest: record.latest,
            versions: versions.collect(),
            shares: shares(secret, now_ms)
                .map(|(client, until_ms)| Share { client, until: rfc3339(until_ms) })
                .collect(),
        }
    }

    /// With its current version only.
    pub(crate) fn listed(self) -> Option<Listed> {
        let current = self.versions.into_iter().find(|one| one.version == self.current)?;
        Some(Listed { path: self.path, current, shares: self.shares })
    }
}

/// `secret list`.
#[derive(Debug, Serialize)]
pub(crate) struct Listing {
    pub(crate) secrets: Vec<Listed>,
}

/// A secret in a list.
#[derive(Debug, Serialize)]
pub(crate) struct Listed {
    pub(crate) path: String,
    #[serde(flatten)]
    pub(crate) current: Version,
    pub(crate) shares: Vec<Share>,
}

/// `secret rewrap`. The counts are of versions.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Rewraps {
    pub(crate) done: usize,
    pub(crate) up_to_date: usize,
    /// The versions that a dry run would move.
    pub(crate) pending: usize,
    /// For approvals.
    pub(crate) waiting: usize,
    pub(crate) failed: usize,
    /// All but those that were up to date.
    pub(crate) versions: Vec<Rewrap>,
}

/// The rewrap of one version.
#[derive(Debug, Serialize)]
pub(crate) struct Rewrap {
    pub(crate) path: String,
    pub(crate) version: u32,
    /// `KEY/VERSION`.
    pub(crate) from: String,
    /// The target, as `KEY/VERSION`; null if that key could not be looked up.
    pub(crate) to: Option<String>,
    /// `done`, `pending`, `waiting` or `failed`.
    pub(crate) state: &'static str,
    /// Why it waits or failed.
    pub(crate) reason: Option<String>,
}

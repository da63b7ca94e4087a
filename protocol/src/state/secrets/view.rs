//! A node's answers to queries about secrets. They reflect only that node's state; holders check again before anything
//! is decrypted.

use std::collections::BTreeMap;

use super::metadata::{self, SecretDetails};
use super::{SecretRecord, existing, folder, key_name, next_id, not_found, value};
use crate::base::error::{Detail, ErrorCode, Refusal};
use crate::base::id::{KeyId, Name};
use crate::base::identity::PublicKey;
use crate::base::table::{StoreFault, Tables, read};
use crate::base::wire::{decode, encode};
use crate::command::request::SecretCommand;
use crate::format::schema::replicated as schema;
use crate::format::v2::ciphertext::Ciphertext;
use crate::model::secret::{SecretId, SecretPath};
use crate::state::access::principals;
use crate::state::records::{self, KeyRecord};
use crate::state::view::{KeyView, key_view};
use crate::state::{Stop, Viewer, refuse, split_stop};

/// The number of secrets on one page.
const PAGE: usize = 200;

/// A secret with the names of the keys and clients that it mentions.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct SecretView {
    /// The secret's record, with its versions and the clients that it is shared with.
    pub record: SecretRecord,
    /// The names of the keys that protect the secret's versions.
    pub keys: BTreeMap<KeyId, Name>,
    /// The names of the secret's writers and of the clients it is shared with, if they are still registered.
    pub clients: BTreeMap<PublicKey, Name>,
}
crate::wire_struct!(SecretView { record, keys, clients });

/// Secrets that a client may see, by path.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct SecretPage {
    /// The secrets.
    pub secrets: Vec<SecretView>,
    /// The path to continue after.
    pub next: Option<SecretPath>,
}
crate::wire_struct!(SecretPage { secrets, next });

/// One version of a secret, encrypted.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct SealedSecret {
    /// The path, generation and number of the version.
    pub id: SecretId,
    /// The encrypted value.
    pub ciphertext: Ciphertext,
}
crate::wire_struct!(SealedSecret { id, ciphertext });

/// What a writer needs in order to encrypt the next version.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct NextSecret {
    /// The id that the next version gets.
    pub id: SecretId,
    /// The key, with its current version only.
    pub key: KeyView,
}
crate::wire_struct!(NextSecret { id, key });

/// The encoded answer to a read that has been authorised.
///
/// # Errors
/// Inner: `not_found`. Outer: [`StoreFault`] when the tables cannot be read.
pub fn answer(
    tables: &impl Tables,
    viewer: &Viewer<'_>,
    command: &SecretCommand,
    now_ms: u64,
) -> Result<Result<Vec<u8>, Refusal>, StoreFault> {
    let answer = || match command {
        SecretCommand::Show(path) => Ok(encode(&named(tables, existing(tables, path)?)?)),
        SecretCommand::ShowDetails(path) => Ok(encode(&details(tables, path)?)),
        SecretCommand::List { prefix, after } => Ok(encode(&page(tables, viewer, prefix, after)?)),
        SecretCommand::ListFolder { prefix, after } => Ok(encode(&folder::page(tables, viewer, prefix, after)?)),
        SecretCommand::Fetch { path, version } => Ok(encode(&sealed(tables, path, *version, now_ms)?)),
        SecretCommand::FetchWithDetails(path) => {
            Ok(encode(&(sealed(tables, path, None, now_ms)?, details(tables, path)?)))
        }
        SecretCommand::Prepare { path, key } => Ok(encode(&next(tables, path, key.as_ref(), now_ms)?)),
        SecretCommand::Put { .. }
        | SecretCommand::Rewrap { .. }
        | SecretCommand::Rollback { .. }
        | SecretCommand::Delete { .. }
        | SecretCommand::Share { .. }
        | SecretCommand::Unshare { .. }
        | SecretCommand::ChangeMetadata { .. }
        | SecretCommand::ChangeMetadataIf { .. }
        | SecretCommand::SetAvailability { .. } => {
            refuse(ErrorCode::InvalidArgument, "a change to a secret is not a query")
        }
    };
    split_stop(answer())
}

fn details(tables: &impl Tables, path: &SecretPath) -> Result<SecretDetails, StoreFault> {
    let record = super::record(tables, path)?;
    let rules = metadata::rules_in_force(tables, path)?;
    Ok(SecretDetails { record, metadata: metadata::of(tables, path)?, rules })
}

fn sealed(tables: &impl Tables, path: &SecretPath, version: Option<u32>, now_ms: u64) -> Result<SealedSecret, Stop> {
    let record = existing(tables, path)?;
    let id = record.id(version.unwrap_or(record.current));
    record.check_enabled(id.version)?;
    metadata::check_unexpired(tables, &id, now_ms)?;
    Ok(SealedSecret { ciphertext: value(tables, path, id.version)?, id })
}

fn named(tables: &impl Tables, record: SecretRecord) -> Result<SecretView, StoreFault> {
    let mut keys = BTreeMap::new();
    let mut clients = BTreeMap::new();
    for version in record.versions.values() {
        if !keys.contains_key(&version.key) {
            keys.extend(read::<KeyRecord>(tables, &schema::key_record(&version.key))?.map(|key| (key.id, key.name)));
        }
    }
    for client in record.versions.values().map(|version| &version.created_by).chain(record.shares.keys()) {
        clients.extend(principals::name_of(tables, client)?.map(|name| (*client, name)));
    }
    Ok(SecretView { record, keys, clients })
}

/// A page of visible secrets. Scans until the page is full, because a cursor at a hidden path would reveal that path.
fn page(tables: &impl Tables, viewer: &Viewer<'_>, prefix: &str, after: &str) -> Result<SecretPage, StoreFault> {
    let row = |path: &str| [schema::SECRETS, path.as_bytes()].concat();
    let mut sees = viewer.sees_secrets(tables);
    let mut cursor = row(after);
    let mut secrets = Vec::new();
    loop {
        let rows = tables.scan(&row(prefix), &cursor, PAGE)?;
        if rows.is_empty() {
            return Ok(SecretPage { secrets, next: None });
        }
        for (key, record) in rows {
            let record: SecretRecord = decode(&record)?;
            cursor = key;
            if sees(&record)? {
                secrets.push(named(tables, record)?);
            }
            if secrets.len() == PAGE {
                return Ok(SecretPage { next: secrets.last().map(|last| last.record.path.clone()), secrets });
            }
        }
    }
}

fn next(tables: &impl Tables, path: &SecretPath, key: Option<&Name>, now_ms: u64) -> Result<NextSecret, Stop> {
    let name = match key {
        Some(name) => name.clone(),
        None => key_name(tables, path, super::record(tables, path)?.as_ref())?,
    };
    let record = records::key_named(tables, &name)?.ok_or_else(|| {
        not_found(&format!("key named `{name}`")).with(super::MISSING_KEY, Detail::Text(name.to_string()))
    })?;
    let mut key = key_view(tables, record, now_ms)?;
    key.versions.retain(|version| Some(version.number) == key.current);
    Ok(NextSecret { id: next_id(tables, path)?, key })
}

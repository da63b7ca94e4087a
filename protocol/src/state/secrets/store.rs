//! The rows of secrets, and their indexes: total size, counts by key version, and shares by client.

use std::collections::BTreeMap;

use super::SecretRecord;
use crate::base::collect::CollectMap as _;
use crate::base::error::ErrorCode;
use crate::base::id::{KeyId, KeyVersion};
use crate::base::identity::{PublicKey, tagged_hash};
use crate::base::limits;
use crate::base::table::{StoreFault, Tables, Transaction, read, rows};
use crate::base::wire::{Reader, Wire, decode};
use crate::format::schema::replicated as schema;
use crate::format::v2::ciphertext::Ciphertext;
use crate::model::secret::SecretPath;
use crate::state::backup::backups;
use crate::state::backup::restore::gap;
use crate::state::counters::{add, counter, set_counted};
use crate::state::{Stop, refuse};

/// Identifies the counter of deletions that a path shares with others.
pub(crate) type Bucket = [u8; 2];

pub(crate) fn record(tables: &impl Tables, path: &SecretPath) -> Result<Option<SecretRecord>, StoreFault> {
    read(tables, &schema::secret(path))
}

/// Every secret, by path.
pub(crate) fn records(tables: &impl Tables) -> impl Iterator<Item = Result<SecretRecord, StoreFault>> {
    rows(tables, schema::SECRETS).map(|row| Ok(decode(&row?.1)?))
}

/// The ciphertext of a version that its record lists.
pub(crate) fn value(tables: &impl Tables, path: &SecretPath, version: u32) -> Result<Ciphertext, StoreFault> {
    let missing = || StoreFault(format!("version {version} of secret `{path}` is missing"));
    read(tables, &schema::secret_value(version, path))?.ok_or_else(missing)
}

/// How many versions of secrets a key version protects.
pub(crate) fn count(tables: &impl Tables, key: &KeyId, version: KeyVersion) -> Result<u64, StoreFault> {
    counter(tables, &schema::secret_count(key, version))
}

/// The number of versions of secrets that each key version protects, where that is not zero.
pub(crate) fn counts(tables: &impl Tables) -> Result<BTreeMap<(KeyId, KeyVersion), u64>, StoreFault> {
    counters(tables, schema::SECRET_COUNTS)
}

/// The stored size of all secrets, which [`limits::SECRETS_BYTES`] limits.
///
/// # Errors
/// [`StoreFault`] when the tables cannot be read.
pub fn size(tables: &impl Tables) -> Result<u64, StoreFault> {
    counter(tables, &schema::secrets_size())
}

/// The generation of a secret that is created at this path now.
pub(crate) fn generation(tables: &impl Tables, path: &SecretPath) -> Result<u64, StoreFault> {
    Ok(counter(tables, &generation_row(path))?.saturating_add(gap::length(tables)?.into()))
}

/// Every counter of deletions that is not zero.
pub(crate) fn generations(tables: &impl Tables) -> Result<BTreeMap<Bucket, u64>, StoreFault> {
    counters(tables, schema::SECRET_GENERATIONS)
}

/// The deletion counter that a path uses. All paths share 65,536 counters, so that no generation repeats and deleted
/// paths leave nothing behind.
pub(crate) fn bucket(path: &SecretPath) -> Bucket {
    let [a, b, ..] = *tagged_hash("symbolon/secret-generation/v1", path.as_str().as_bytes()).as_bytes();
    [a, b]
}

fn generation_row(path: &SecretPath) -> Vec<u8> {
    schema::secret_generation(bucket(path))
}

fn counters<K: Wire + Ord>(tables: &impl Tables, prefix: &[u8]) -> Result<BTreeMap<K, u64>, StoreFault> {
    let entry = |(row, count): (Vec<u8>, Vec<u8>)| {
        Ok((K::take(&mut Reader::new(row.get(prefix.len()..).unwrap_or_default()))?, decode(&count)?))
    };
    rows(tables, prefix).map(|row| entry(row?)).try_collect_map()
}

/// Writes or removes a row that counts against the quota.
pub(super) fn set(tables: &mut Transaction<'_>, row: Vec<u8>, value: Option<&impl Wire>) -> Result<(), StoreFault> {
    set_counted(tables, schema::secrets_size(), row, value)
}

pub(super) fn check_quota(tables: &impl Tables) -> Result<(), Stop> {
    if size(tables)? <= limits::SECRETS_BYTES {
        return Ok(());
    }
    let message =
        format!("secrets take at most {} MiB together: delete some, or old versions", limits::SECRETS_BYTES >> 20);
    refuse(ErrorCode::WrongState, message)
}

/// Every table of secrets.
pub(crate) const TABLES: [&[u8]; 7] = [
    schema::SECRETS,
    schema::SECRET_VALUES,
    schema::SECRET_METADATA,
    schema::SECRET_COUNTS,
    schema::SECRET_SHARES,
    schema::SECRET_GENERATIONS,
    schema::SECRETS_SIZE,
];

/// Writes a record.
pub(crate) fn save(tables: &mut Transaction<'_>, secret: &SecretRecord) -> Result<(), StoreFault> {
    forget_shares(tables, &secret.path)?;
    secret.shares.keys().for_each(|client| tables.put(schema::secret_share(client, &secret.path), &secret.path));
    set(tables, schema::secret(&secret.path), Some(secret))
}

/// Removes a record with all of its values.
pub(super) fn remove(tables: &mut Transaction<'_>, secret: &SecretRecord) -> Result<(), StoreFault> {
    for version in secret.versions.keys() {
        remove_value(tables, &secret.path, *version)?;
    }
    forget_shares(tables, &secret.path)?;
    set(tables, schema::secret(&secret.path), None::<&SecretRecord>)?;
    add(tables, generation_row(&secret.path), 1)
}

fn forget_shares(tables: &mut Transaction<'_>, path: &SecretPath) -> Result<(), StoreFault> {
    for client in record(tables, path)?.iter().flat_map(|before| before.shares.keys()) {
        tables.remove(schema::secret_share(client, path));
    }
    Ok(())
}

/// The secrets that have a share with a client, expired or not.
pub(super) fn shared_with(tables: &impl Tables, client: &PublicKey) -> Result<Vec<SecretPath>, StoreFault> {
    let prefix = [schema::SECRET_SHARES, client.as_bytes()].concat();
    rows(tables, &prefix).map(|row| Ok(decode(&row?.1)?)).collect()
}

pub(crate) fn store_value(
    tables: &mut Transaction<'_>,
    path: &SecretPath,
    version: u32,
    value: &Ciphertext,
) -> Result<(), StoreFault> {
    add(tables, schema::secret_count(&value.header.key, value.header.version), 1)?;
    backups::note_secret(tables, &value.header.key)?;
    set(tables, schema::secret_value(version, path), Some(value))
}

pub(super) fn remove_value(
    tables: &mut Transaction<'_>,
    path: &SecretPath,
    version: u32,
) -> Result<Ciphertext, StoreFault> {
    let value = value(tables, path, version)?;
    add(tables, schema::secret_count(&value.header.key, value.header.version), -1)?;
    set(tables, schema::secret_value(version, path), None::<&Ciphertext>)?;
    Ok(value)
}

//! Imports the secrets of a snapshot. They are readable only once their keys are restored and confirmed.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::error::ErrorCode;
use crate::base::identity::PublicKey;
use crate::base::limits;
use crate::base::table::Transaction;
use crate::command::request::{Area as _, SecretCommand};
use crate::format::schema::replicated as schema;
use crate::format::v2::ciphertext::Ciphertext;
use crate::model::purpose::KeyPurpose;
use crate::state::backup::secrets::{SavedSecret, SavedSecrets};
use crate::state::secrets::{SecretRecord, SecretVersion, store};
use crate::state::{Stop, refuse};

/// Validates and stores the secrets. The quota is not checked: a rollback can leave a cluster slightly above it, and
/// the size of a snapshot is limited.
pub(super) fn import(
    tables: &mut Transaction<'_>,
    time_ms: u64,
    clients: &BTreeSet<PublicKey>,
    SavedSecrets { by_path, mut generations }: SavedSecrets,
) -> Result<(), Stop> {
    let latest_ms = time_ms.saturating_add(limits::SECRET_GRANT_MS);
    let mut shared = BTreeMap::new();
    let gap = super::gap::length(tables)?;
    for (path, secret) in by_path {
        if secret.record.path != path
            || !is_valid(&secret)
            || !secret.record.shares.keys().all(|client| count_share(&mut shared, clients, client))
        {
            return refuse(ErrorCode::InvalidArgument, format!("the snapshot has an invalid secret `{path}`"));
        }
        let SavedSecret { mut record, values } = secret;
        record.latest = record.latest.saturating_add(gap);
        // The old cluster's clock may have been ahead.
        record.shares.retain(|_, until_ms| *until_ms <= latest_ms);
        for (number, value) in &values {
            store::store_value(tables, &path, *number, value)?;
        }
        store::save(tables, &record)?;
        let counter = generations.entry(store::bucket(&path)).or_default();
        *counter = record.generation.max(*counter);
    }
    for (bucket, counter) in generations.into_iter().filter(|(_, counter)| *counter > 0) {
        // A counter that cannot grow would repeat itself.
        if counter > u64::MAX / 2 {
            return refuse(ErrorCode::InvalidArgument, "the snapshot has an invalid generation of secrets");
        }
        tables.put(schema::secret_generation(bucket), &counter);
    }
    Ok(())
}

/// Counts one more secret as shared with `client`. Returns whether that is one of the snapshot's `clients`, and still
/// within its limit.
fn count_share(counts: &mut BTreeMap<PublicKey, usize>, clients: &BTreeSet<PublicKey>, client: &PublicKey) -> bool {
    let count = counts.entry(*client).and_modify(|count| *count += 1).or_insert(1);
    clients.contains(client) && *count <= limits::SECRET_SHARES_OF_CLIENT
}

/// Whether valid requests could have produced this secret.
fn is_valid(SavedSecret { record, values }: &SavedSecret) -> bool {
    record.versions.keys().eq(values.keys())
        && values.contains_key(&record.current)
        && record.closed.keys().all(|number| values.contains_key(number))
        && values.len() <= limits::SECRET_VERSIONS
        && record.shares.len() <= limits::SECRET_SHARES
        && record
            .versions
            .iter()
            .zip(values.values())
            .all(|((number, version), value)| is_valid_version(record, *number, version, value))
}

/// Whether a valid request could have stored `value` as this version of the secret.
fn is_valid_version(record: &SecretRecord, number: u32, version: &SecretVersion, value: &Ciphertext) -> bool {
    let grace_ms = version.grace.map_or(0, |(from_ms, until_ms)| until_ms.saturating_sub(from_ms));
    (1..=record.latest).contains(&number)
        && (version.key, version.key_version) == (value.header.key, value.header.version)
        && version.key.purpose() == KeyPurpose::Encrypt
        && usize::try_from(version.length) == Ok(value.plaintext_len())
        && SecretCommand::Put { secret: record.id(number), ciphertext: value.clone(), grace_ms, chose_key: true }
            .check()
            .is_ok()
}

//! The labels and rules at a secret's path, and the expiry of its versions.

use std::collections::{BTreeMap, BTreeSet};

use super::{SecretRecord, store};
use crate::base::collect::CollectMap as _;
use crate::base::date::rfc3339;
use crate::base::error::{ErrorCode, Refusal};
use crate::base::limits;
use crate::base::table::{StoreFault, Tables, Transaction, read, rows};
use crate::base::wire::decode;
use crate::format::schema::replicated as schema;
use crate::model::secret::{SecretId, SecretPath, SecretRules};
use crate::state::rules::Rules;
use crate::state::{Stop, leases, mounts, refuse};

/// The request attribute with which a writer says that it has checked which version it replaces, and the
/// detail of the refusal of a write that lacks it.
pub const CHECK_AND_SET: &str = "check-and-set";

/// The rules, labels and expiries stored at a secret's path. Deleting the whole secret removes them. Times are state
/// time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SecretMetadata {
    /// The path's own rules, without those of its mount.
    pub rules: SecretRules,
    /// Labels that clients attached to the secret. They are not encrypted, and the cluster acts on none.
    pub labels: BTreeMap<String, String>,
    /// When the versions that have a lifetime stop being served.
    pub expiries: BTreeMap<u32, u64>,
    /// When the rules or labels were last changed, if ever.
    pub changed_ms: Option<u64>,
}
crate::wire_struct!(SecretMetadata { rules, labels, expiries, changed_ms });

impl SecretMetadata {
    /// Sets or removes the expiry of some versions, and forgets that of versions which the secret no longer has.
    pub(super) fn set_expiries(&mut self, record: &SecretRecord, versions: &BTreeSet<u32>, end_ms: Option<u64>) {
        self.expiries.retain(|number, _| !versions.contains(number));
        self.expiries.extend(versions.iter().filter_map(|number| Some((*number, end_ms?))));
        self.expiries.retain(|number, _| record.versions.contains_key(number));
    }
}

/// Everything that the cluster stores at a secret's path, except the values.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SecretDetails {
    /// The secret, if a version was written.
    pub record: Option<SecretRecord>,
    /// The path's metadata, if it has any.
    pub metadata: Option<SecretMetadata>,
    /// The rules in force: the path's own, combined with those of its mount.
    pub rules: SecretRules,
}
crate::wire_struct!(SecretDetails { record, metadata, rules });

pub(crate) fn of(tables: &impl Tables, path: &SecretPath) -> Result<Option<SecretMetadata>, StoreFault> {
    read(tables, &schema::secret_metadata(path))
}

pub(crate) fn all(tables: &impl Tables) -> Result<BTreeMap<SecretPath, SecretMetadata>, StoreFault> {
    let entry = |(row, saved): (Vec<u8>, Vec<u8>)| {
        let path = String::from_utf8_lossy(row.get(schema::SECRET_METADATA.len()..).unwrap_or_default());
        Ok((SecretPath::new(&path)?, decode(&saved)?))
    };
    rows(tables, schema::SECRET_METADATA).map(|row| entry(row?)).try_collect_map()
}

/// The rules of a path and of its mount.
pub(super) fn rules_in_force(tables: &impl Tables, path: &SecretPath) -> Result<SecretRules, StoreFault> {
    Ok(of(tables, path)?.unwrap_or_default().rules.with(mounts::rules_for(tables, path)?))
}

pub(super) fn check_unexpired(tables: &impl Tables, secret: &SecretId, time_ms: u64) -> Result<(), Stop> {
    match of(tables, &secret.path)?.and_then(|metadata| metadata.expiries.get(&secret.version).copied()) {
        Some(at_ms) if at_ms <= time_ms => {
            refuse(ErrorCode::NotFound, format!("{secret} expired at {}", rfc3339(at_ms)))
        }
        _ => Ok(()),
    }
}

/// Starts the lifetime of versions that were written or enabled. It writes nothing where no lifetime ever applied.
pub(super) fn start_lifetime(
    tables: &mut Transaction<'_>,
    record: &SecretRecord,
    versions: &BTreeSet<u32>,
    time_ms: u64,
) -> Result<(), StoreFault> {
    let before = of(tables, &record.path)?.unwrap_or_default();
    let lifetime_ms = rules_in_force(tables, &record.path)?.lifetime_ms;
    let mut metadata = before.clone();
    metadata.set_expiries(record, versions, lifetime_ms.map(|lifetime_ms| time_ms.saturating_add(lifetime_ms)));
    if metadata == before { Ok(()) } else { store::set(tables, schema::secret_metadata(&record.path), Some(&metadata)) }
}

pub(super) fn change(
    tables: &mut Transaction<'_>,
    path: &SecretPath,
    labels: &BTreeMap<String, Option<String>>,
    rules: Option<SecretRules>,
    time_ms: u64,
) -> Result<(), Stop> {
    if rules.is_some_and(|rules| rules.lifetime_ms.is_some()) {
        leases::check_may_expire(tables, path)?;
    }
    let mut metadata = of(tables, path)?.unwrap_or_default();
    for (label, value) in labels {
        metadata.labels.remove(label);
        metadata.labels.extend(value.clone().map(|value| (label.clone(), value)));
    }
    metadata.rules = rules.unwrap_or(metadata.rules);
    metadata.changed_ms = Some(time_ms);
    import(tables, path, &metadata)?;
    store::check_quota(tables)
}

/// The versions of a secret that have expired, and are not also disabled or destroyed.
pub(crate) fn expired(tables: &impl Tables, record: &SecretRecord, time_ms: u64) -> Result<BTreeSet<u32>, StoreFault> {
    let expiries = of(tables, &record.path)?.unwrap_or_default().expiries.into_iter();
    Ok(expiries
        .filter(|(number, at_ms)| *at_ms <= time_ms && record.is_open(*number))
        .map(|(number, _)| number)
        .collect())
}

/// Moves expiries back when state time is set back. Lifetimes keep what remains of them, and those that had ended stay
/// ended.
pub(crate) fn rewind(tables: &mut Transaction<'_>, from_ms: u64, to_ms: u64) -> Result<(), StoreFault> {
    for (path, mut metadata) in all(tables)?.into_iter().filter(|(_, metadata)| !metadata.expiries.is_empty()) {
        for at_ms in metadata.expiries.values_mut() {
            *at_ms = to_ms.saturating_add(at_ms.saturating_sub(from_ms)).min(*at_ms);
        }
        store::set(tables, schema::secret_metadata(&path), Some(&metadata))?;
    }
    Ok(())
}

/// Validates and writes metadata.
pub(crate) fn import(tables: &mut Transaction<'_>, path: &SecretPath, metadata: &SecretMetadata) -> Result<(), Stop> {
    metadata.rules.check()?;
    let sizes = metadata.labels.iter().map(|(name, value)| name.len() + value.len());
    let bytes =
        if Rules::in_force(tables)?.has_large_labels { limits::SECRET_LABELS_BYTES } else { limits::LABELS_BYTES };
    if sizes.len() > limits::LABELS || sizes.sum::<usize>() > bytes {
        let message = format!("a secret has at most {} labels, of {bytes} bytes together", limits::LABELS);
        return refuse(ErrorCode::TooLarge, message);
    }
    if metadata.expiries.len() > limits::SECRET_VERSIONS {
        return Err(Refusal::new(ErrorCode::TooLarge, format!("secret `{path}` has too many expiries")).into());
    }
    Ok(store::set(tables, schema::secret_metadata(path), Some(metadata))?)
}

/// Removes the metadata at a path, and returns whether there was any.
pub(super) fn remove(tables: &mut Transaction<'_>, path: &SecretPath) -> Result<bool, StoreFault> {
    let exists = of(tables, path)?.is_some();
    if exists {
        store::set(tables, schema::secret_metadata(path), None::<&SecretMetadata>)?;
    }
    Ok(exists)
}

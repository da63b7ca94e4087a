//! The additional keys of PKI mounts, and the certificates that the mounts have issued (`docs/spec/engines.md`).
//!
//! Certificates have quotas of their own, so that they cannot crowd out revocations, roles or secrets.

use std::collections::{BTreeMap, BTreeSet};

use super::access::principals::Rights;
use super::backup::updates::Updater;
use super::counters::{add, counter};
use super::handler::{Executed, Execution, Handler, Query};
use super::{Stop, mounts, refuse};
use crate::base::collect::CollectMap as _;
use crate::base::error::ErrorCode;
use crate::base::id::Name;
use crate::base::limits;
use crate::base::table::{StoreFault, Tables, Transaction, read, rows};
use crate::base::wire::{Bytes, decode, encode};
use crate::command::request::pki::{IssuedCertificate, PkiCommand, PkiOperation};
use crate::format::schema::replicated as schema;
use crate::model::change::Change;
use crate::model::mount::{Engine, Mount};

/// The most batches of expired certificates that one request removes to make room.
const EVICTIONS: usize = 8;

/// The additional keys of each mount that has any.
pub(crate) type MountKeys = BTreeMap<Name, BTreeSet<Name>>;

fn keys(tables: &impl Tables, mount: &Name) -> Result<BTreeSet<Name>, StoreFault> {
    Ok(read(tables, &schema::mount_keys(mount))?.unwrap_or_default())
}

pub(crate) fn all_keys(tables: &impl Tables) -> Result<MountKeys, StoreFault> {
    let named = rows(tables, schema::MOUNT_KEYS).map(|row| {
        let (row, keys) = row?;
        let mount = String::from_utf8_lossy(row.get(schema::MOUNT_KEYS.len()..).unwrap_or_default());
        Ok((Name::new(&mount)?, decode(&keys)?))
    });
    named.try_collect_map()
}

/// Whether agents may sign with a key for the roles of a mount.
pub(crate) fn has_key(tables: &impl Tables, mount: &Name, key: &Name) -> Result<bool, StoreFault> {
    let Some(found) = read::<Mount>(tables, &schema::mount(mount))? else { return Ok(false) };
    Ok(found.authority.as_ref() == Some(key) || keys(tables, mount)?.contains(key))
}

/// The key that a command gives to a mount which does not have it yet.
pub(crate) fn new_key<'a>(tables: &impl Tables, command: &'a PkiCommand) -> Result<Option<&'a Name>, StoreFault> {
    let PkiOperation::AddKey(key) = &command.operation else { return Ok(None) };
    Ok((!has_key(tables, &command.mount, key)?).then_some(key))
}

fn is_pki(tables: &impl Tables, mount: &Name) -> Result<bool, StoreFault> {
    Ok(read::<Mount>(tables, &schema::mount(mount))?.is_some_and(|found| found.engine == Engine::Pki))
}

fn check_mount(tables: &impl Tables, mount: &Name) -> Result<(), Stop> {
    if is_pki(tables, mount)? {
        Ok(())
    } else {
        refuse(ErrorCode::NotFound, format!("there is no PKI mount `{mount}`"))
    }
}

/// Writes the additional keys of a mount, within the limit.
pub(super) fn set_keys(tables: &mut Transaction<'_>, mount: &Name, keys: &BTreeSet<Name>) -> Result<(), Stop> {
    let row = schema::mount_keys(mount);
    match keys.len() {
        // Do not remove a row that does not exist: earlier state versions did not, and their writes are hashed.
        0 if tables.get(&row)?.is_none() => {}
        0 => tables.remove(row),
        1..=limits::KEYS_OF_MOUNT => tables.put(row, keys),
        _ => return refuse(ErrorCode::TooLarge, format!("a mount has at most {} keys", limits::KEYS_OF_MOUNT)),
    }
    Ok(())
}

/// Restores the additional keys of the mounts that are restored.
pub(super) fn import(tables: &mut Transaction<'_>, saved: &MountKeys) -> Result<(), Stop> {
    for (mount, keys) in saved {
        if is_pki(tables, mount)? {
            set_keys(tables, mount, keys)?;
        }
    }
    Ok(())
}

/// A counter of stored bytes, and its limit.
struct Quota {
    row: Vec<u8>,
    bytes: u64,
    /// The first path segment of the mounts that share this quota. `None` for the cluster's quota.
    first: Option<String>,
}

/// The two quotas that a mount's certificates count against. Mounts with the same first segment share the first, so
/// that a tenant cannot exhaust the cluster's with many mounts.
fn quotas(mount: &Name) -> [Quota; 2] {
    let first = mount.as_str().split('/').next().unwrap_or_default();
    let quota = |first: Option<&str>, bytes| Quota {
        row: schema::certificates_size(first.unwrap_or_default()),
        bytes,
        first: first.map(str::to_owned),
    };
    [quota(Some(first), limits::CERTIFICATES_BYTES_OF_TENANT), quota(None, limits::CERTIFICATES_BYTES)]
}

/// The bytes that a certificate counts against the quotas, including an allowance for the keys of its rows.
fn size(mount: &Name, certificate: &IssuedCertificate) -> i64 {
    i64::try_from(certificate.der.0.len() + 4 * certificate.serial.0.len() + 2 * mount.as_str().len() + 32)
        .unwrap_or(i64::MAX)
}

fn resize(tables: &mut Transaction<'_>, mount: &Name, change: i64) -> Result<(), StoreFault> {
    quotas(mount).into_iter().try_for_each(|quota| add(tables, quota.row, change))
}

fn exceeded(tables: &impl Tables, mount: &Name) -> Result<Option<Quota>, StoreFault> {
    for quota in quotas(mount) {
        if counter(tables, &quota.row)? > quota.bytes {
            return Ok(Some(quota));
        }
    }
    Ok(None)
}

/// The serial numbers of the first certificates that expire before a time.
fn expiring(tables: &impl Tables, mount: &Name, before_s: u64) -> Result<Vec<Bytes>, StoreFault> {
    let end = schema::certificate_expiry(mount, before_s, &[]);
    let first = tables.scan(&schema::certificate_expiries_of(mount), b"", limits::CERTIFICATES_PER_REMOVAL)?;
    first.into_iter().take_while(|(row, _)| *row < end).map(|(_, serial)| Ok(decode(&serial)?)).collect()
}

fn forget(tables: &mut Transaction<'_>, mount: &Name, before_s: u64) -> Result<(), StoreFault> {
    for serial in expiring(tables, mount, before_s)? {
        let row = schema::certificate(mount, &serial.0);
        let Some(certificate) = read::<IssuedCertificate>(tables, &row)? else { continue };
        tables.remove(row);
        tables.remove(schema::certificate_expiry(mount, certificate.expiry_s, &serial.0));
        resize(tables, mount, -size(mount, &certificate))?;
    }
    Ok(())
}

/// The first mount under a quota that has an expired certificate. Reads one row for each mount.
fn mount_with_expired(tables: &impl Tables, quota: &Quota, now_s: u64) -> Result<Option<Name>, StoreFault> {
    let prefix = [schema::CERTIFICATE_EXPIRIES, quota.first.as_deref().unwrap_or_default().as_bytes()].concat();
    let mut after = Vec::new();
    for _ in 0..limits::MOUNTS {
        let Some((row, _)) = tables.scan(&prefix, &after, 1)?.pop() else { break };
        let path = row.get(schema::CERTIFICATE_EXPIRIES.len()..).and_then(|rest| rest.split(|byte| *byte == 0).next());
        let mount = Name::new(&String::from_utf8_lossy(path.unwrap_or_default()))?;
        if quotas(&mount).iter().any(|own| own.row == quota.row) && row < schema::certificate_expiry(&mount, now_s, &[])
        {
            return Ok(Some(mount));
        }
        after = schema::certificate_expiry(&mount, u64::MAX, &[]);
    }
    Ok(None)
}

/// Stores certificates. If that exceeds a quota, expired certificates under the same quota are evicted first.
fn store(tables: &mut Transaction<'_>, mount: &Name, new: &[IssuedCertificate], now_s: u64) -> Result<(), Stop> {
    for certificate in new {
        let row = schema::certificate(mount, &certificate.serial.0);
        if tables.get(&row)?.is_none() {
            // `u64::MAX` is reserved, so that removing everything that expires before it removes all certificates.
            let certificate =
                IssuedCertificate { expiry_s: certificate.expiry_s.min(u64::MAX - 1), ..certificate.clone() };
            tables.put(row, &certificate);
            tables.put(
                schema::certificate_expiry(mount, certificate.expiry_s, &certificate.serial.0),
                &certificate.serial,
            );
            resize(tables, mount, size(mount, &certificate))?;
        }
    }
    // A mount may have fewer expired certificates than are needed.
    for _ in 0..EVICTIONS {
        let Some(quota) = exceeded(tables, mount)? else { return Ok(()) };
        let Some(other) = mount_with_expired(tables, &quota, now_s)? else { break };
        forget(tables, &other, now_s)?;
    }
    let Some(Quota { bytes, first, .. }) = exceeded(tables, mount)? else { return Ok(()) };
    let owner = first.map_or_else(|| "the cluster".to_owned(), |first| format!("`{first}`"));
    refuse(
        ErrorCode::TooLarge,
        format!("the stored certificates of {owner} have reached their limit of {} MiB", bytes >> 20),
    )
}

fn page(tables: &impl Tables, mount: &Name, after: &Bytes) -> Result<Vec<Bytes>, StoreFault> {
    let prefix = schema::certificate(mount, &[]);
    let found = tables.scan(&prefix, &schema::certificate(mount, &after.0), limits::CERTIFICATES_PER_PAGE)?;
    Ok(found.into_iter().map(|(row, _)| Bytes(row.get(prefix.len()..).unwrap_or_default().to_vec())).collect())
}

impl Handler for PkiCommand {
    fn execute(&self, tables: &mut Transaction<'_>, cx: &Execution<'_>) -> Result<Change, Stop> {
        let mount = &self.mount;
        match &self.operation {
            PkiOperation::AddKey(key) => {
                check_mount(tables, mount)?;
                new_key(tables, self)?.map_or(Ok(()), |key| mounts::check_authority(tables, key))?;
                let mut all = keys(tables, mount)?;
                all.insert(key.clone());
                set_keys(tables, mount, &all)?;
            }
            PkiOperation::RemoveKey(key) => {
                let mut all = keys(tables, mount)?;
                all.remove(key);
                set_keys(tables, mount, &all)?;
            }
            PkiOperation::Store(certificates) => {
                check_mount(tables, mount)?;
                store(tables, mount, certificates, cx.cluster.time_ms / 1000)?;
            }
            PkiOperation::Forget { before_s } => forget(tables, mount, *before_s)?,
            PkiOperation::ShowKeys
            | PkiOperation::Show(_)
            | PkiOperation::List { .. }
            | PkiOperation::CountExpiring { .. } => return cx.refuse_as_read(),
        }
        Ok(Change::Mount)
    }

    fn read(&self, tables: &impl Tables, cx: &Query<'_>) -> Result<Vec<u8>, Stop> {
        let mount = &self.mount;
        Ok(match &self.operation {
            PkiOperation::ShowKeys => {
                let is_visible = Rights::of(tables, cx.client)?.tenant().is_none_or(|own| own.contains(mount.as_str()));
                encode(&if is_visible { keys(tables, mount)? } else { BTreeSet::new() })
            }
            PkiOperation::Show(serial) => {
                encode(&read::<IssuedCertificate>(tables, &schema::certificate(mount, &serial.0))?)
            }
            PkiOperation::List { after } => encode(&page(tables, mount, after)?),
            PkiOperation::CountExpiring { before_s } => encode(&(expiring(tables, mount, *before_s)?.len() as u64)),
            PkiOperation::AddKey(_)
            | PkiOperation::RemoveKey(_)
            | PkiOperation::Store(_)
            | PkiOperation::Forget { .. } => return cx.not_from_tables(),
        })
    }

    fn on_restore(&self, updater: &mut Updater<'_>, _: &Executed<'_>) {
        let key = match &self.operation {
            PkiOperation::AddKey(key) | PkiOperation::RemoveKey(key) => key,
            PkiOperation::Store(_)
            | PkiOperation::Forget { .. }
            | PkiOperation::ShowKeys
            | PkiOperation::Show(_)
            | PkiOperation::List { .. }
            | PkiOperation::CountExpiring { .. } => return,
        };
        updater.change_supplement(|saved| {
            let all = &mut saved.additions.mount_keys;
            let keys = all.entry(self.mount.clone()).or_default();
            if matches!(self.operation, PkiOperation::AddKey(_)) {
                keys.insert(key.clone());
            } else {
                keys.remove(key);
            }
            all.retain(|_, keys| !keys.is_empty());
        });
        updater.report_once(format!("mount `{}` was changed", self.mount));
    }
}

//! Which key versions are written and verified, and which lack a backup (`docs/spec/backup-service.md`).

use std::collections::{BTreeMap, BTreeSet};

use super::backups::{self, due_records};
use super::{custody, inclusions, journal};
use crate::base::error::ErrorCode;
use crate::base::id::{Digest, KeyId, KeyVersion, NodeId};
use crate::base::table::{StoreFault, Tables, Transaction, read};
use crate::format::schema::replicated as schema;
use crate::format::v2::backup::VersionId;
use crate::format::v3::backup::{DealingsReceipt, WrittenDealings};
use crate::model::lifecycle::KeyState;
use crate::state::keys::staging;
use crate::state::records::{self, ClusterRecord, KeyRecord};
use crate::state::shares::upkeep;
use crate::state::{Stop, mounts, refuse};

/// The number of sets of dealings that are remembered for one version.
const SETS_KEPT: usize = 4;

/// A set of dealings that a backup service has written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DealingsRecord {
    /// The digest of the set.
    pub digest: Digest,
    /// The digest of the custodians that the set was dealt to.
    pub custody: Digest,
    /// Whether enough holders dealt that a threshold of them is honest.
    pub is_complete: bool,
    /// The custodians whose receipts name the set.
    pub confirmed_by: BTreeSet<NodeId>,
    /// Whether enough custodians have confirmed the set to restore the version.
    pub is_verified: bool,
}
crate::wire_struct!(DealingsRecord { digest, custody, is_complete, confirmed_by, is_verified });

impl DealingsRecord {
    const fn is_written(&self) -> bool {
        self.is_complete || self.is_verified
    }
}

/// The sets of dealings of a version, in the order in which they were last reported.
pub(super) fn sets(tables: &impl Tables, version: &VersionId) -> Result<Vec<DealingsRecord>, StoreFault> {
    let (key, number) = version;
    Ok(read(tables, &schema::dealings(key, *number))?.unwrap_or_default())
}

/// Stores a version's sets of dealings, and promotes the version if it is staged and now written.
fn store(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    version: &VersionId,
    custody: Digest,
    sets: &Vec<DealingsRecord>,
) -> Result<(), Stop> {
    let (key, number) = version;
    tables.put(schema::dealings(key, *number), sets);
    let is_written = sets.iter().rfind(|set| set.custody == custody).is_some_and(DealingsRecord::is_written);
    if is_written && staging::version(tables, key)? == Some(*number) {
        staging::promote(tables, cluster, key)?;
    }
    Ok(())
}

/// Records a set of dealings that a service has written for the custodians in force.
pub(super) fn record_written(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    custody: Digest,
    &WrittenDealings { version, digest, is_complete }: &WrittenDealings,
) -> Result<(), Stop> {
    if upkeep::version(tables, &version.0, version.1)?.core().is_none() {
        return refuse(ErrorCode::WrongState, format!("version {} of key {} has no shares", version.1, version.0));
    }
    // The key may have been excluded since it was dealt, which must not fail the rest of the report.
    if !backups::inclusion(tables, &version.0)?.is_effective(cluster.time_ms) {
        return Ok(());
    }
    let mut sets = sets(tables, &version)?;
    if let Some(at) = sets.iter().position(|set| set.digest == digest) {
        let known = sets.remove(at);
        sets.push(known);
    } else {
        let worth = |set: &DealingsRecord| (set.custody == custody, set.is_verified, set.is_complete);
        let least = sets.iter().enumerate().min_by_key(|(_, set)| worth(set)).map(|(at, _)| at);
        if let Some(at) = least.filter(|_| sets.len() >= SETS_KEPT) {
            sets.remove(at);
        }
        sets.push(DealingsRecord { digest, custody, is_complete, confirmed_by: BTreeSet::new(), is_verified: false });
    }
    backups::mark_exported(tables, &version.0)?;
    store(tables, cluster, &version, custody, &sets)
}

/// Records a receipt for the sets that it names and that were dealt to the custodians in force.
pub(crate) fn confirm(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    receipt: &DealingsReceipt,
) -> Result<(), Stop> {
    let custody = custody::required(tables, cluster.time_ms)?.current;
    let signer =
        custody.numbered().zip(custody::custodians(tables, &custody)?).find(|((.., fingerprint), custodian)| {
            **fingerprint == receipt.custodian && receipt.is_signed_by(&cluster.cluster, &custodian.identity)
        });
    let Some(((number, ..), _)) = signer else {
        return refuse(ErrorCode::BadSignature, "the receipt is not signed for this cluster by one of its custodians");
    };
    let in_force = custody.digest();
    for (version, digest) in &receipt.dealings {
        let mut sets = sets(tables, version)?;
        let Some(set) = sets.iter_mut().find(|set| (set.digest, set.custody) == (*digest, in_force)) else { continue };
        set.confirmed_by.insert(number);
        set.is_verified = set.confirmed_by.len() >= custody.threshold.get();
        store(tables, cluster, version, in_force, &sets)?;
    }
    Ok(())
}

/// The set of dealings that counts for a version: the last one reported for the custodians with this digest. Earlier
/// sets may have been removed from the backup folder.
fn last_set(
    tables: &impl Tables,
    version: &VersionId,
    custody: Option<Digest>,
) -> Result<Option<DealingsRecord>, StoreFault> {
    Ok(sets(tables, version)?.into_iter().rfind(|set| Some(set.custody) == custody))
}

pub(super) fn is_verified(
    tables: &impl Tables,
    version: &VersionId,
    custody: Option<Digest>,
) -> Result<bool, StoreFault> {
    Ok(last_set(tables, version, custody)?.is_some_and(|set| set.is_verified))
}

/// The parts of a key that would be lost together with its cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Exposure {
    /// Whether the key should have a backup: it is included, or it protects data or signs for a mount and is not
    /// excluded.
    pub needs_backup: bool,
    /// Whether somebody chose to leave the key out of backups.
    pub is_excluded: bool,
    /// The versions that are written, or in a good backup file.
    pub written: BTreeSet<KeyVersion>,
    /// The versions that are neither written nor in a good backup file, each with the state time of its creation.
    pub unwritten: BTreeMap<KeyVersion, u64>,
    /// The unwritten versions that were dealt, but by too few holders.
    pub degraded: BTreeSet<KeyVersion>,
    /// The version that waits for its backup.
    pub staged: Option<KeyVersion>,
    /// Whether a secret was stored under the key after its last good backup file. With a backup service, the
    /// [`Backlog`](journal::Backlog) counts such secrets instead.
    pub has_newer_secrets: bool,
}
crate::wire_struct!(Exposure { needs_backup, is_excluded, written, unwritten, degraded, staged, has_newer_secrets });

impl Exposure {
    /// Whether a backup service has ever run.
    ///
    /// # Errors
    /// [`StoreFault`] when the tables cannot be read.
    pub fn has_service(tables: &impl Tables) -> Result<bool, StoreFault> {
        Ok(journal::head(tables)?.is_some())
    }

    /// The exposure of a key, given the digest of the custodians in force.
    ///
    /// # Errors
    /// [`StoreFault`] when the tables cannot be read.
    pub fn of(tables: &impl Tables, key: &KeyId, custody: Option<Digest>) -> Result<Self, StoreFault> {
        let inclusion = backups::inclusion(tables, key)?;
        let is_excluded = inclusions::is_excluded(tables, key)?;
        let mut exposure = Self {
            needs_backup: inclusion.from_ms.is_some() || (key.purpose().protects_data() && !is_excluded),
            is_excluded,
            staged: staging::version(tables, key)?,
            has_newer_secrets: inclusion.has_newer_secrets() && !Self::has_service(tables)?,
            ..Self::default()
        };
        let saved = inclusion.saved.filter(|saved| Some(saved.custody) == custody);
        for version in due_records(tables, key)? {
            let set = last_set(tables, &(*key, version.number), custody)?;
            let is_in_file = saved.as_ref().is_some_and(|saved| saved.versions.contains(&version.number));
            // A revoked signing version is never reshared, so no more holders will deal it. Nor will it ever sign
            // again.
            let is_spent = version.state == KeyState::Revoked && !key.purpose().protects_data();
            if is_in_file || set.as_ref().is_some_and(|set| set.is_written() || is_spent) {
                exposure.written.insert(version.number);
            } else {
                exposure.unwritten.insert(version.number, version.created_ms);
                exposure.degraded.extend(set.map(|_| version.number));
            }
        }
        Ok(exposure)
    }

    /// Whether the key should have a backup, given whether a PKI or SSH mount signs with it, which [`Self::of`] does
    /// not look up. Losing such a key loses a certificate authority.
    #[must_use]
    pub const fn is_needed(&self, is_authority: bool) -> bool {
        self.needs_backup || (is_authority && !self.is_excluded)
    }

    pub(super) fn with_authority(self, is_authority: bool) -> Self {
        Self { needs_backup: self.is_needed(is_authority), ..self }
    }
}

/// The backup status of one key, which reveals nothing about other keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyBackups {
    /// Whether a backup may hold one of the key's versions.
    pub was_backed_up: bool,
    /// Whether a backup service has ever run.
    pub has_service: bool,
    /// The parts of the key that lack a backup.
    pub exposure: Exposure,
}
crate::wire_struct!(KeyBackups { was_backed_up, has_service, exposure });

impl KeyBackups {
    pub(crate) fn of(tables: &impl Tables, key: &KeyRecord) -> Result<Self, StoreFault> {
        let time_ms = records::cluster(tables)?.time_ms;
        let has_service = Exposure::has_service(tables)?;
        let custody = custody::at(tables, time_ms)?.map(|record| record.current.digest());
        let was_backed_up = backups::inclusion(tables, &key.id)?.may_have_copies(has_service, time_ms);
        let is_authority = !key.id.purpose().protects_data() && mounts::authorities(tables)?.contains(&key.name);
        let exposure = Exposure::of(tables, &key.id, custody)?.with_authority(is_authority);
        Ok(Self { was_backed_up, has_service, exposure })
    }
}

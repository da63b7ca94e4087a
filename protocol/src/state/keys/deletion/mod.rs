//! Pending deletion, the deletion lock and the minimum waiting time (`docs/spec/lifecycle.md`).
//!
//! A version is pending deletion while it is `destroying` and its erasure has not begun. It serves no request, but its
//! shares are maintained and backed up, so that the deletion can be cancelled.

mod commands;
pub(crate) mod scheduled;

use std::collections::BTreeSet;

pub(crate) use self::commands::verbs;
use super::controls::Controls;
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{KeyId, KeyVersion};
use crate::base::table::{StoreFault, Tables, Transaction, read};
use crate::command::request::{RestoreStep, VersionSelector};
use crate::format::schema::replicated as schema;
use crate::model::deletion::DeletionRules;
use crate::model::lifecycle::KeyState;
use crate::state::backup::backups::by_key;
use crate::state::backup::restore::steps;
use crate::state::backup::snapshot::is_kept;
use crate::state::cluster::clock::{self, Shift};
use crate::state::records::{self, ClusterRecord, DestructionRecord, KeyRecord, VersionRecord};
use crate::state::rules::Rules;
use crate::state::shares::redistributions;
use crate::state::{Stop, refuse, secrets};

/// A key's deletion rules, and whether it is deleted as a whole.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeletionStatus {
    /// The deletion lock and the minimum waiting time.
    pub rules: DeletionRules,
    /// If the minimum waiting time was lowered: the state time before which no new deletion erases anything.
    pub earliest_ms: Option<u64>,
    /// If the whole key is deleted: the versions that this deletion covers. Earlier deletions of single versions are
    /// not among them.
    pub deleted: Option<BTreeSet<KeyVersion>>,
}
crate::wire_struct!(DeletionStatus { rules, earliest_ms, deleted });

impl DeletionStatus {
    pub(crate) fn of(tables: &impl Tables, key: &KeyId) -> Result<Self, StoreFault> {
        Ok(read(tables, &schema::deletion(key))?.unwrap_or_default())
    }

    /// Changes the status of a key. Writes nothing if it stays the same, as it always does below state version 3.
    pub(crate) fn update(
        tables: &mut Transaction<'_>,
        key: &KeyId,
        change: impl FnOnce(&mut Self),
    ) -> Result<(), StoreFault> {
        let stored = Self::of(tables, key)?;
        let mut status = stored.clone();
        change(&mut status);
        if status != stored {
            tables.put(schema::deletion(key), &status);
        }
        Ok(())
    }
}

impl ClusterRecord {
    /// Whether the cluster's state version supports pending deletion.
    #[must_use]
    pub fn has_pending_deletion(&self) -> bool {
        Rules::of(self.state_version).is_ok_and(|rules| rules.has_pending_deletion)
    }
}

impl VersionRecord {
    /// Whether this version's destruction was requested and has not begun. A restored deletion has no date, and waits
    /// indefinitely.
    #[must_use]
    pub fn is_pending_deletion(&self, now_ms: u64) -> bool {
        self.state == KeyState::Destroying && self.destruction.as_ref().is_none_or(|record| record.at_ms > now_ms)
    }

    /// The state in which this version is maintained while it is pending deletion. `None` if it is not pending
    /// deletion, or if the state version does not maintain such versions.
    pub(crate) fn pending_state(&self, cluster: &ClusterRecord) -> Option<KeyState> {
        (self.is_pending_deletion(cluster.time_ms) && cluster.has_pending_deletion()).then(|| self.state_before())
    }

    /// The state that decides whether this version's shares are maintained and backed up, without regard to expiry.
    pub(crate) fn upkeep_state(&self, cluster: &ClusterRecord) -> KeyState {
        self.pending_state(cluster).unwrap_or(self.state)
    }

    /// The state that this version had before its deletion. A backup does not record it, so a restored version takes
    /// the strictest state that fits.
    fn state_before(&self) -> KeyState {
        match (&self.destruction, &self.reason) {
            (Some(destruction), _) => destruction.before,
            (None, Some(_)) => KeyState::Revoked,
            (None, None) => KeyState::Suspended,
        }
    }
}

/// The state that a version gets when its deletion is cancelled.
pub(super) fn state_after_cancel(key: &KeyRecord, version: &VersionRecord) -> KeyState {
    // After a restore, the current version may have a successor that was lost. It then never encrypts again.
    let is_restored = version.destruction.is_none();
    let newest = if is_restored && key.id.purpose().protects_data() { Some(key.latest) } else { key.current };
    match version.state_before() {
        KeyState::Suspended if newest != Some(version.number) => KeyState::Rotated,
        state => state,
    }
}

/// Whether a request with this selector includes the current version.
fn covers_current(key: &KeyRecord, selector: VersionSelector) -> bool {
    !matches!(selector, VersionSelector::Number(number) if Some(number) != key.current)
}

/// Refuses to destroy the whole key or its current version under a deletion lock.
pub(super) fn check_unlocked(tables: &impl Tables, key: &KeyRecord, selector: VersionSelector) -> Result<(), Stop> {
    if covers_current(key, selector) && DeletionStatus::of(tables, &key.id)?.rules.locked {
        let message = format!(
            "key `{0}` has a deletion lock: `symbolon key policy {0} --deletion-lock off` removes it",
            key.name
        );
        return refuse(ErrorCode::WrongState, message);
    }
    Ok(())
}

/// Refuses a change that would put a deleted key back into use.
pub(super) fn check_not_deleted(tables: &impl Tables, key: &KeyRecord) -> Result<(), Stop> {
    let is_scheduled = Rules::in_force(tables)?.has_pending_deletion && scheduled::is_deleted(tables, key)?;
    if is_scheduled || is_deleted(tables, &key.id)? {
        let message =
            format!("key `{0}` is deleted: `symbolon key undelete {0}` cancels that during its waiting time", key.name);
        return refuse(ErrorCode::WrongState, message);
    }
    Ok(())
}

/// Whether the whole key counts as deleted. It stops counting once that deletion is over, if a version that was deleted
/// separately has been undeleted.
fn is_deleted(tables: &impl Tables, key: &KeyId) -> Result<bool, StoreFault> {
    let Some(covered) = DeletionStatus::of(tables, key)?.deleted else { return Ok(false) };
    let now_ms = records::cluster(tables)?.time_ms;
    let versions = records::versions(tables, key)?;
    let is_pending =
        versions.iter().any(|version| covered.contains(&version.number) && version.is_pending_deletion(now_ms));
    Ok(is_pending || !versions.iter().any(|version| is_kept(version.state)))
}

/// The shortest waiting time that a destruction of this key may have now.
pub(super) fn min_wait_ms(tables: &impl Tables, cluster: &ClusterRecord, key: &KeyId) -> Result<u64, StoreFault> {
    let DeletionStatus { rules, earliest_ms, .. } = DeletionStatus::of(tables, key)?;
    let now_ms = clock::before_gap_ms(tables, cluster)?;
    Ok(rules.min_wait_ms.max(earliest_ms.unwrap_or(0).saturating_sub(now_ms)))
}

/// Schedules the destruction of a version, unless the version protects secrets or a restore has suspended deletion. The
/// caller stores the version.
pub(super) fn schedule_destruction(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    key: &KeyRecord,
    version: &mut VersionRecord,
    destruction: DestructionRecord,
) -> Result<Result<(), Refusal>, StoreFault> {
    let lifted = steps::check_lifted(tables, &RestoreStep::DeletionSuspended)?;
    if let Err(refusal) = lifted.and(secrets::check_unused(tables, key, version.number)?) {
        return Ok(Err(refusal));
    }
    tables.put(schema::destruction(destruction.at_ms, &key.id, version.number), &true);
    version.state = KeyState::Destroying;
    version.destruction = Some(destruction);
    if !super::earlier::is_maintained(tables, &key.id, version.number, version.upkeep_state(cluster))? {
        redistributions::withdraw(tables, cluster, &key.id, version)?;
    }
    Ok(Ok(()))
}

/// Refuses to cancel a part of a whole key's deletion, which would leave the rest, and its companion, to be erased.
pub(super) fn check_separate(tables: &impl Tables, key: &KeyRecord, versions: &[VersionRecord]) -> Result<(), Stop> {
    let covered = DeletionStatus::of(tables, &key.id)?.deleted.unwrap_or_default();
    if versions.iter().any(|version| covered.contains(&version.number)) {
        check_not_deleted(tables, key)
    } else {
        Ok(())
    }
}

/// Suspends a key that protects data if the deletion of its current version was cancelled.
pub(super) fn note_cancelled(
    tables: &mut Transaction<'_>,
    key: &KeyId,
    versions: &[(KeyVersion, KeyState)],
) -> Result<(), StoreFault> {
    if versions.iter().any(|(_, state)| *state == KeyState::Suspended) {
        suspend_data_key(tables, key)?;
    }
    Ok(())
}

fn suspend_data_key(tables: &mut Transaction<'_>, key: &KeyId) -> Result<(), StoreFault> {
    if key.purpose().protects_data() {
        tables.put(schema::key_controls(key), &Controls { suspended: true, ..Controls::of(tables, key)? });
    }
    Ok(())
}

/// Shifts the stored times when state time jumps or is set back.
pub(crate) fn retime(tables: &mut Transaction<'_>, shift: Shift) -> Result<(), StoreFault> {
    for (key, _) in by_key::<DeletionStatus>(tables, schema::DELETIONS)? {
        DeletionStatus::update(tables, &key, |status| {
            status.earliest_ms = status.earliest_ms.map(|at| shift.apply(at))
        })?;
    }
    Ok(())
}

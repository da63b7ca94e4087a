//! The [`DeletionCommand`] handler.

use super::{
    DeletionStatus, check_not_deleted, check_separate, check_unlocked, covers_current, min_wait_ms, note_cancelled,
    schedule_destruction, scheduled, state_after_cancel, suspend_data_key,
};
use crate::base::error::ErrorCode;
use crate::base::id::{KeyId, KeyVersion, Name};
use crate::base::table::{Tables, Transaction};
use crate::base::wire::encode;
use crate::command::request::{Action, DeletionCommand, VersionSelector};
use crate::format::schema::replicated as schema;
use crate::format::v1::outcome::Outcome;
use crate::model::change::Change;
use crate::model::lifecycle::{Event, KeyState};
use crate::model::purpose::KeyPurpose;
use crate::state::backup::snapshot::{SavedKey, is_kept};
use crate::state::backup::updates::Updater;
use crate::state::cluster::clock;
use crate::state::handler::{Executed, Execution, Handler, Query};
use crate::state::keys::{self, rotations, staging};
use crate::state::records::{self, ClusterRecord, DestructionRecord, KeyRecord};
use crate::state::{Stop, key_of, refuse};

/// Each version that changed, with its new state.
type States = Vec<(KeyVersion, KeyState)>;

/// The policy actions that a deletion command needs on a key besides its own: those of the separate steps that it
/// replaces. This keeps a stored policy from permitting more than its author intended.
pub(crate) fn verbs(command: &DeletionCommand, key: &KeyRecord, selector: VersionSelector) -> &'static [&'static str] {
    match command {
        DeletionCommand::Delete { .. } if covers_current(key, selector) => &["suspend key", "revoke key"],
        DeletionCommand::Delete { .. } => &["revoke key"],
        DeletionCommand::Undelete { .. } if scheduled::steps(key, selector).next().is_some() => &["set key policy"],
        DeletionCommand::Undelete { .. } | DeletionCommand::SetRules { .. } | DeletionCommand::Show => &[],
    }
}

impl Handler for DeletionCommand {
    fn execute(&self, tables: &mut Transaction<'_>, cx: &Execution<'_>) -> Result<Change, Stop> {
        let cluster = cx.cluster;
        let selector = cx.body().version;
        let key = key_of(tables, cx.body().key)?;
        let companion = self.companion().map(|id| companion(tables, &key, selector, id)).transpose()?;
        let versions = match *self {
            Self::Delete { ref confirm, wait_ms, .. } => {
                delete(tables, cluster, &key, companion.as_ref(), selector, confirm, wait_ms)?
            }
            Self::Undelete { .. } => undelete(tables, cluster, &key, companion.as_ref(), selector)?,
            Self::SetRules { locked, min_wait_ms, .. } => {
                for key in companion.iter().chain([&key]) {
                    locked.map_or(Ok(()), |locked| set_lock(tables, cluster, key, locked))?;
                    min_wait_ms.map_or(Ok(()), |wait_ms| set_min_wait(tables, cluster, &key.id, wait_ms))?;
                }
                return Ok(Change::DeletionRules { key: key.id });
            }
            Self::Show => return cx.refuse_as_read(),
        };
        Ok(Change::KeyStates { key: key.id, versions })
    }

    fn read(&self, tables: &impl Tables, cx: &Query<'_>) -> Result<Vec<u8>, Stop> {
        match self {
            Self::Show => Ok(encode(&DeletionStatus::of(tables, &key_of(tables, cx.body.key)?.id)?)),
            Self::Delete { .. } | Self::Undelete { .. } | Self::SetRules { .. } => cx.not_from_tables(),
        }
    }

    fn on_restore(&self, updater: &mut Updater<'_>, cx: &Executed<'_>) {
        // The outcome states the new states of the key's versions, but not of its companion's.
        match *self {
            Self::Delete { companion, .. } if cx.body.version == VersionSelector::All => {
                updater.change_key(cx.body.key, mark_deleted);
                updater.change_key(companion, mark_deleted);
            }
            Self::Undelete { companion } => {
                // The outcome lists no versions if the cancelled deletion was only scheduled.
                let was_scheduled = matches!(cx.outcome, Outcome::KeyChanged { versions, .. } if versions.is_empty());
                for key in [cx.body.key.filter(|_| was_scheduled), companion] {
                    updater.change_key(key, |key| mark_undeleted(key, cx.body.version));
                }
            }
            Self::SetRules { locked, min_wait_ms, companion } => {
                [cx.body.key, companion].into_iter().flatten().for_each(|id| tighten(updater, id, locked, min_wait_ms));
            }
            Self::Delete { .. } | Self::Show => {}
        }
    }
}

/// Carries a new deletion lock or a longer waiting time over into a restore. A relaxation is reported as lost.
fn tighten(updater: &mut Updater<'_>, id: KeyId, locked: Option<bool>, min_wait_ms: Option<u64>) {
    let Some(name) = updater.key(&id).map(|key| key.record.name.clone()) else { return };
    let is_restored = updater.change_supplement(|saved| {
        let rules = &mut saved.keys.entry(id).or_default().deletion.rules;
        rules.locked |= locked == Some(true);
        rules.min_wait_ms = rules.min_wait_ms.max(min_wait_ms.unwrap_or(0));
        locked.is_none_or(|locked| locked == rules.locked) && min_wait_ms.is_none_or(|ms| ms == rules.min_wait_ms)
    });
    match is_restored {
        Some(true) => updater.report(format!("the deletion rules of key `{name}` were changed")),
        _ => updater.report_lost(format!("the deletion rules of key `{name}` were changed, which is not restored")),
    }
}

fn mark_deleted(key: &mut SavedKey) -> String {
    let kept = key.versions.values_mut().filter(|version| is_kept(version.state));
    kept.for_each(|version| version.state = KeyState::Destroying);
    key.controls.suspended = true;
    format!("key `{}` was deleted", key.record.name)
}

fn mark_undeleted(key: &mut SavedKey, selector: VersionSelector) -> String {
    let selected = key
        .versions
        .iter_mut()
        .filter(|(number, _)| !matches!(selector, VersionSelector::Number(one) if one != **number));
    for (number, version) in selected.filter(|(_, version)| version.state == KeyState::Destroying) {
        version.state = match &version.reason {
            Some(_) => KeyState::Revoked,
            None if key.record.current == Some(*number) => KeyState::Suspended,
            None => KeyState::Rotated,
        };
    }
    format!("key `{}` is no longer pending deletion", key.record.name)
}

/// Loads the companion that a deletion command names, and checks that it can be one.
fn companion(tables: &impl Tables, key: &KeyRecord, selector: VersionSelector, id: KeyId) -> Result<KeyRecord, Stop> {
    if id == key.id || id.purpose() != KeyPurpose::Derive || selector != VersionSelector::All {
        let message = "a companion is another key with purpose `derive`, and follows only changes to the whole key";
        return refuse(ErrorCode::InvalidArgument, message);
    }
    key_of(tables, Some(id))
}

/// Begins the deletion of the selected versions. A key and its companion get the same date, so that one cannot be
/// erased while the other can still be undeleted.
fn delete(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    key: &KeyRecord,
    companion: Option<&KeyRecord>,
    selector: VersionSelector,
    confirm: &Name,
    mut wait_ms: u64,
) -> Result<States, Stop> {
    keys::check_confirmation(&key.name, confirm)?;
    for key in companion.into_iter().chain([key]) {
        wait_ms = wait_ms.max(min_wait_ms(tables, cluster, &key.id)?);
    }
    let at_ms = cluster.time_ms.saturating_add(wait_ms);
    let versions = delete_versions(tables, cluster, key, selector, at_ms)?;
    if versions.is_empty() {
        let message =
            format!("that deletion of key `{}` is pending already: undelete it to set another date", key.name);
        return refuse(ErrorCode::WrongState, message);
    }
    if let Some(companion) = companion {
        delete_versions(tables, cluster, companion, selector, at_ms)?;
    }
    Ok(versions)
}

/// Makes the selected versions pending deletion, to be erased at `at_ms`. Versions that already have a date keep it;
/// those that were restored without one get `at_ms`.
fn delete_versions(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    key: &KeyRecord,
    selector: VersionSelector,
    at_ms: u64,
) -> Result<States, Stop> {
    check_unlocked(tables, key, selector)?;
    staging::check_deletable(tables, key, selector)?;
    scheduled::cancel(tables, key, selector)?;
    if selector == VersionSelector::All {
        keys::fail_successor(tables, cluster, key)?;
    }
    let mut changed = States::new();
    for mut version in keys::select(tables, key, selector)? {
        let before = match version.state {
            KeyState::Active => KeyState::Suspended,
            state @ (KeyState::Suspended | KeyState::Rotated | KeyState::Expired | KeyState::Revoked) => state,
            KeyState::Destroying if version.destruction.is_none() => state_after_cancel(key, &version),
            KeyState::Destroying => continue,
            state @ (KeyState::Pending | KeyState::Destroyed | KeyState::Failed) => {
                return refuse(
                    ErrorCode::WrongState,
                    format!("version {} of key `{}` is {state}", version.number, key.name),
                );
            }
        };
        schedule_destruction(tables, cluster, key, &mut version, DestructionRecord { at_ms, before })??;
        rotations::plan(tables, cluster, key, &mut version);
        tables.put(schema::version(&key.id, version.number), &version);
        changed.push((version.number, version.state));
    }
    if selector == VersionSelector::All && !changed.is_empty() {
        suspend_data_key(tables, &key.id)?;
        let numbers = changed.iter().map(|(number, _)| *number);
        DeletionStatus::update(tables, &key.id, |status| status.deleted.get_or_insert_default().extend(numbers))?;
    }
    Ok(changed)
}

fn undelete(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    key: &KeyRecord,
    companion: Option<&KeyRecord>,
    selector: VersionSelector,
) -> Result<States, Stop> {
    let is_deleted = selector == VersionSelector::All && DeletionStatus::of(tables, &key.id)?.deleted.is_some();
    let versions = undelete_versions(tables, cluster, key, selector)?;
    if is_deleted && versions.is_none() {
        return refuse(ErrorCode::WrongState, format!("too late: the waiting time of key `{}` is over", key.name));
    }
    let of_companion =
        companion.map(|companion| undelete_versions(tables, cluster, companion, selector)).transpose()?;
    if versions.is_none() && of_companion.flatten().is_none() {
        return refuse(ErrorCode::WrongState, format!("no such deletion of key `{}` is pending", key.name));
    }
    Ok(versions.unwrap_or_default())
}

/// Cancels the pending deletion of the selected versions. Returns their new states, or `None` if there was nothing to
/// cancel.
fn undelete_versions(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    key: &KeyRecord,
    selector: VersionSelector,
) -> Result<Option<States>, Stop> {
    let was_scheduled = scheduled::cancel(tables, key, selector)?;
    let covered = DeletionStatus::of(tables, &key.id)?.deleted.filter(|_| selector == VersionSelector::All);
    let selected = keys::select(tables, key, selector)?;
    let mut changed = States::new();
    if covered.is_none() {
        check_separate(tables, key, &selected)?;
    }
    for mut version in selected {
        let is_selected = covered.as_ref().map_or(!was_scheduled, |covered| covered.contains(&version.number));
        if is_selected && version.is_pending_deletion(cluster.time_ms) {
            keys::change_version(tables, cluster, key, &mut version, Event::CancelDestroy, &Action::CancelDestroyKey)??;
            changed.push((version.number, version.state));
        }
    }
    if changed.is_empty() {
        return Ok(was_scheduled.then_some(changed));
    }
    note_cancelled(tables, &key.id, &changed)?;
    if covered.is_some() {
        DeletionStatus::update(tables, &key.id, |status| status.deleted = None)?;
    }
    Ok(Some(changed))
}

/// Sets or removes the deletion lock. Locking is refused while a deletion is pending, because it would not stop that
/// deletion.
fn set_lock(tables: &mut Transaction<'_>, cluster: &ClusterRecord, key: &KeyRecord, locked: bool) -> Result<(), Stop> {
    if locked {
        check_not_deleted(tables, key)?;
        if keys::current(tables, key)?.is_some_and(|version| version.is_pending_deletion(cluster.time_ms)) {
            let message = format!("the current version of key `{}` is pending deletion: undelete it first", key.name);
            return refuse(ErrorCode::WrongState, message);
        }
    }
    Ok(DeletionStatus::update(tables, &key.id, |status| status.rules.locked = locked)?)
}

/// Sets a key's minimum waiting time for deletion. After it is lowered, no new deletion erases anything until the old
/// minimum has passed. Raising it postpones pending deletions.
fn set_min_wait(tables: &mut Transaction<'_>, cluster: &ClusterRecord, key: &KeyId, wait_ms: u64) -> Result<(), Stop> {
    let old_ms = DeletionStatus::of(tables, key)?.rules.min_wait_ms;
    let after = |ms| cluster.time_ms.saturating_add(ms);
    if wait_ms > old_ms {
        clock::check_no_gap(tables, cluster)?;
        for version in records::versions(tables, key)? {
            let Some(DestructionRecord { at_ms, .. }) = version.destruction else { continue };
            if at_ms > cluster.time_ms {
                clock::move_destruction(tables, key, version.number, at_ms, at_ms.max(after(wait_ms)))?;
            }
        }
    }
    Ok(DeletionStatus::update(tables, key, |status| {
        status.earliest_ms = status.earliest_ms.max((wait_ms < old_ms).then(|| after(old_ms)));
        status.rules.min_wait_ms = wait_ms;
    })?)
}

//! Deletions as the agent makes them below state version 3: it suspends a key or disables a version, and schedules its
//! revocation and destruction.

use crate::base::error::ErrorCode;
use crate::base::id::KeyVersion;
use crate::base::table::{StoreFault, Tables, Transaction, read};
use crate::command::request::VersionSelector;
use crate::format::schema::replicated as schema;
use crate::model::lifecycle::KeyState;
use crate::state::keys::controls::Controls;
use crate::state::keys::schedules::{self, Scheduled};
use crate::state::records::{KeyRecord, VersionRecord};
use crate::state::{Stop, refuse};

/// The scheduled actions that belong to a deletion of the selected versions.
pub(super) fn steps(key: &KeyRecord, selector: VersionSelector) -> impl Iterator<Item = &Scheduled> {
    key.schedules.list.iter().filter(move |action| action.version == selector && action.planned.is_deletion_step())
}

/// Whether both the revocation and the destruction are scheduled, and the versions are out of use.
fn is_pending(tables: &impl Tables, key: &KeyRecord, selector: VersionSelector) -> Result<bool, StoreFault> {
    let has_revocation = steps(key, selector).any(is_revocation);
    let has_destruction = steps(key, selector).any(|step| !is_revocation(step));
    Ok(has_revocation && has_destruction && !is_in_use(tables, key, selector)?)
}

/// Whether scheduled actions are deleting the whole key.
pub(super) fn is_deleted(tables: &impl Tables, key: &KeyRecord) -> Result<bool, StoreFault> {
    is_pending(tables, key, VersionSelector::All)
}

/// Whether scheduled actions are deleting a version, alone or with its key.
pub(crate) fn covers(tables: &impl Tables, key: &KeyRecord, version: KeyVersion) -> Result<bool, StoreFault> {
    Ok(is_deleted(tables, key)? || is_pending(tables, key, VersionSelector::Number(version))?)
}

/// Whether the selected version, or else the current one, serves requests.
fn is_in_use(tables: &impl Tables, key: &KeyRecord, selector: VersionSelector) -> Result<bool, StoreFault> {
    let number = if let VersionSelector::Number(number) = selector { Some(number) } else { key.current };
    let version = number.map_or(Ok(None), |number| read::<VersionRecord>(tables, &schema::version(&key.id, number)))?;
    let Some(version) = version else { return Ok(false) };
    if key.id.purpose().protects_data() {
        return Ok(Controls::of(tables, &key.id)?.opens(&version));
    }
    Ok(version.state == KeyState::Active)
}

/// Refuses the revocation step of a scheduled deletion if the key was put back into use or locked. The step then
/// lapses.
pub(crate) fn check_revocation(tables: &impl Tables, key: &KeyRecord, action: &Scheduled) -> Result<(), Stop> {
    if !is_revocation(action) {
        return Ok(());
    }
    if is_in_use(tables, key, action.version)? {
        return refuse(ErrorCode::WrongState, format!("key `{}` is in use again, so it is not deleted", key.name));
    }
    super::check_unlocked(tables, key, action.version)
}

/// Cancels the rest of a deletion whose revocation has lapsed. Expired versions would be destroyed without it.
pub(crate) fn lapse(tables: &mut Transaction<'_>, key: &KeyRecord, action: &Scheduled) -> Result<(), Stop> {
    if is_revocation(action) { cancel(tables, key, action.version).map(drop) } else { Ok(()) }
}

fn is_revocation(action: &Scheduled) -> bool {
    action.planned.is_deletion_step() && action.planned.reason().is_some()
}

/// Cancels the scheduled steps of a deletion, and returns whether there were any.
pub(super) fn cancel(tables: &mut Transaction<'_>, key: &KeyRecord, selector: VersionSelector) -> Result<bool, Stop> {
    for step in steps(key, selector) {
        schedules::cancel(tables, Some(key.id), step.number)?;
    }
    Ok(steps(key, selector).next().is_some())
}

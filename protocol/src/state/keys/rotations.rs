//! Automatic rotations, at the interval that a key's policy sets.

use super::{generation, serials};
use crate::base::error::ErrorCode;
use crate::base::id::{KeyId, KeyVersion};
use crate::base::limits;
use crate::base::table::{StoreFault, Tables, Transaction};
use crate::format::schema::replicated as schema;
use crate::format::v1::outcome::Outcome;
use crate::model::lifecycle::KeyState;
use crate::model::roster::RosterPlan;
use crate::state::backup::restore::gap;
use crate::state::records::{ClusterRecord, KeyRecord, VersionRecord};
use crate::state::rules::Rules;
use crate::state::shares::{turns, upkeep};
use crate::state::{Stop, key_of, keys, refuse};

/// Whether a version is the current one and active. Otherwise the key is not rotated automatically, because that would
/// make a suspended or expired key sign again.
fn is_current_and_active(key: &KeyRecord, version: &VersionRecord, now_ms: u64) -> bool {
    key.current == Some(version.number) && version.state_at(now_ms) == KeyState::Active
}

/// Checks that a key's current version is active, as a scheduled rotation requires.
///
/// # Errors
/// `wrong_state`.
pub(crate) fn check_active(tables: &impl Tables, cluster: &ClusterRecord, key: &KeyRecord) -> Result<(), Stop> {
    let current = key.current.map(|number| upkeep::version(tables, &key.id, number)).transpose()?;
    if current.is_some_and(|version| is_current_and_active(key, &version, cluster.time_ms)) {
        return Ok(());
    }
    refuse(ErrorCode::WrongState, format!("key `{}` is not active: a schedule does not make it sign again", key.name))
}

/// Schedules the next automatic rotation, one policy interval after the version's creation. It is due at once if that
/// time has passed or the version has few uses left.
pub(crate) fn plan(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    key: &KeyRecord,
    version: &mut VersionRecord,
) {
    // Where numbers have gaps, the versions are counted when the rotation is due.
    let room = Rules::of(cluster.state_version).is_ok_and(|rules| rules.has_number_gaps)
        || usize::try_from(key.latest.get()).is_ok_and(|versions| versions < limits::SCHEDULED_VERSIONS);
    let every = key.policy.rotate_every_ms.filter(|_| room && is_current_and_active(key, version, cluster.time_ms));
    let every = every.map(|every| if serials::few_uses_left(key, version) { 0 } else { every });
    let due = every.map(|every| version.created_ms.saturating_add(every).max(cluster.time_ms));
    schedule(tables, &key.id, version, due);
}

fn schedule(tables: &mut Transaction<'_>, key: &KeyId, version: &mut VersionRecord, due_ms: Option<u64>) {
    if let Some(at) = version.rotate_ms {
        tables.remove(schema::rotation(at, key, version.number));
    }
    if let Some(at) = due_ms {
        tables.put(schema::rotation(at, key, version.number), &true);
    }
    version.rotate_ms = due_ms;
}

/// The delay from the start of an automatic rotation until it is retried, should it fail.
pub(crate) fn retry_delay_ms(tables: &impl Tables, key: &KeyRecord) -> Result<u64, StoreFault> {
    // Each version after the current one counts as a failure.
    let skipped = gap::floor(tables, &key.id)?.map_or(0, |floor| floor.get().saturating_sub(1));
    let current = key.current.map_or(0, KeyVersion::get);
    Ok(upkeep::retry_delay_ms(key.latest.get().saturating_sub(current.max(skipped))))
}

/// Whether a key has too many versions to be rotated automatically.
fn is_full(tables: &impl Tables, key: &KeyId) -> Result<bool, StoreFault> {
    let most = limits::SCHEDULED_VERSIONS;
    Ok(Rules::in_force(tables)?.has_number_gaps && tables.scan(&schema::versions_of(key), b"", most)?.len() >= most)
}

/// Starts an automatic rotation if one is due. The first entry postpones the due time, so a duplicate is refused.
pub(crate) fn start_due_rotation(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    id: &KeyId,
    number: KeyVersion,
) -> Result<Outcome, Stop> {
    let key = key_of(tables, Some(*id))?;
    let mut version = upkeep::version(tables, id, number)?;
    if version.rotate_ms.is_none_or(|due| due > cluster.time_ms) {
        return refuse(ErrorCode::WrongState, "this rotation is not due");
    }
    let again = cluster.time_ms.saturating_add(retry_delay_ms(tables, &key)?);
    let next = (is_current_and_active(&key, &version, cluster.time_ms) && !is_full(tables, id)?).then_some(again);
    schedule(tables, id, &mut version, next);
    tables.put(schema::version(id, number), &version);
    if next.is_none() {
        return Ok(Outcome::Noted);
    }
    // No spares and the same expiry: only nodes that a client named get a share, and no version outlives the date that
    // a client set.
    let plan = RosterPlan { roster: version.roster, spares: Vec::new(), threshold: version.threshold };
    match generation::renew(tables, cluster, key, &plan, version.expires_ms) {
        // For example, another version is being generated or a holder has left. The rotation is retried later.
        Err(Stop::Refused(_)) => Ok(Outcome::Noted),
        begun => begun.map(Outcome::from),
    }
}

/// The automatic rotations that are due and may begin now, for the reconciler. The list is limited so that at most
/// [`crate::limits::ROTATIONS_AT_ONCE`] generations run at once.
///
/// # Errors
/// [`StoreFault`] when the store cannot be read.
pub fn due_rotations(tables: &impl Tables, now_ms: u64) -> Result<Vec<(KeyId, KeyVersion)>, StoreFault> {
    keys::due_in(tables, schema::ROTATIONS, now_ms, turns::room_for_rotations(tables)?)
}

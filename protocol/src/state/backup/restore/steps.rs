//! The steps that a restore has left to do (`docs/spec/backup.md`). From state version 4.
//!
//! A step is a row. The entry that completes it removes the row, so a later change never opens it again.

use std::collections::BTreeSet;

use super::{Stage, gap, is_open, record, saved_keys, waiting_clients};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{KeyId, Name};
use crate::base::table::{StoreFault, Tables, Transaction, read, rows};
use crate::base::wire::decode;
use crate::command::request::{LostSchedule, Planned, RestoreStep, RevertedFor, VersionSelector};
use crate::format::schema::replicated as schema;
use crate::model::lifecycle::KeyState;
use crate::model::mount::Mount;
use crate::model::settings::Setting;
use crate::state::access::delegation::restore::waiting_owners;
use crate::state::audit::log_key;
use crate::state::backup::backups::{self, BackupRecord};
use crate::state::backup::snapshot::{SavedClient, SavedKey};
use crate::state::backup::{custody, journal};
use crate::state::cluster::settings;
use crate::state::keys::controls::Controls;
use crate::state::pki;
use crate::state::records::{self, ClientRecord, ClusterRecord, KeyRecord, VersionRecord};
use crate::state::rules::Rules;
use crate::state::{Stop, mounts, refuse};

/// The tables whose changes can complete a step of [`Scope::Cluster`].
const OF_CLUSTER: [&[u8]; 8] = [
    schema::KEYS,
    schema::CLIENTS,
    schema::CUSTODY,
    schema::JOURNAL_HEAD,
    schema::BACKUPS,
    schema::SETTINGS,
    schema::MOUNTS,
    schema::MOUNT_KEYS,
];
/// The tables whose changes can complete a step of [`Scope::Key`]. Their row keys begin with a key id.
const OF_KEY: [&[u8]; 3] = [schema::KEYS, schema::VERSIONS, schema::KEY_CONTROLS];

/// What can complete a step. The rows of one scope have a common prefix.
enum Scope<'a> {
    /// An administrator's decision, which a strict restore requires before anything is confirmed.
    Decision,
    /// A change to one of the tables [`OF_CLUSTER`].
    Cluster,
    /// A change to the named key.
    Key(&'a Name),
    /// An administrator's request to close the step.
    Manual,
}

impl<'a> Scope<'a> {
    const fn of(step: &'a RestoreStep) -> Self {
        use RestoreStep as Step;
        match step {
            Step::Reverted { subject: RevertedFor::Cluster, .. } | Step::CustodyChange(_) | Step::UnknownChanges(_) => {
                Self::Decision
            }
            Step::LogKey | Step::Steward { .. } | Step::Custodians | Step::Backup | Step::BackupRequire => {
                Self::Cluster
            }
            Step::MountKey { .. } | Step::Database(_) => Self::Cluster,
            Step::Schedule(LostSchedule { key, .. }) | Step::Deletion(key) => Self::Key(key),
            Step::HybridKey(key) | Step::LostVersion(key) => Self::Key(key),
            Step::ApprovalsSuspended | Step::DeletionSuspended => Self::Manual,
            Step::LostKey(_) | Step::Reverted { .. } | Step::Lost(_) => Self::Manual,
        }
    }

    fn bytes(&self) -> Vec<u8> {
        match self {
            Self::Decision => vec![0],
            Self::Cluster => vec![1],
            Self::Key(name) => [&[2], name.as_str().as_bytes(), &[0]].concat(),
            Self::Manual => vec![3],
        }
    }

    fn prefix(&self) -> Vec<u8> {
        [schema::RESTORE_STEPS, &self.bytes()].concat()
    }
}

fn row(step: &RestoreStep) -> Vec<u8> {
    schema::restore_step(&Scope::of(step).bytes(), &step.digest())
}

/// The answer to [`RestoreCommand::ShowSteps`](crate::request::RestoreCommand::ShowSteps).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RestoreSteps {
    /// Whether the restore is strict.
    pub is_strict: bool,
    /// What is left to do.
    pub open: Vec<RestoreStep>,
    /// The clients that get the role `delegator` back, with their ACL policies and auth methods, when they are
    /// confirmed.
    pub waiting_owners: BTreeSet<Name>,
}
crate::wire_struct!(RestoreSteps { is_strict, open, waiting_owners });

pub(super) fn show(tables: &impl Tables) -> Result<RestoreSteps, StoreFault> {
    Ok(RestoreSteps { is_strict: is_strict(tables)?, open: all(tables)?, waiting_owners: waiting_owners(tables)? })
}

pub(crate) fn is_strict(tables: &impl Tables) -> Result<bool, StoreFault> {
    Ok(tables.get(&schema::strict_restore())?.is_some())
}

pub(crate) fn all(tables: &impl Tables) -> Result<Vec<RestoreStep>, StoreFault> {
    below(tables, schema::RESTORE_STEPS)
}

fn below(tables: &impl Tables, prefix: &[u8]) -> Result<Vec<RestoreStep>, StoreFault> {
    rows(tables, prefix).map(|row| Ok(decode(&row?.1)?)).collect()
}

/// Whether a restore into this cluster is unfinished, or has left anything to do.
///
/// # Errors
/// [`StoreFault`] when the tables cannot be read.
pub fn is_incomplete(tables: &impl Tables) -> Result<bool, StoreFault> {
    let Some(record) = record(tables)? else { return Ok(false) };
    Ok(record.stage != Stage::Finished || !tables.scan(schema::RESTORE_STEPS, b"", 1)?.is_empty())
}

pub(crate) fn is_left(tables: &impl Tables, step: &RestoreStep) -> Result<bool, StoreFault> {
    Ok(tables.get(&row(step))?.is_some())
}

pub(crate) fn add(tables: &mut Transaction<'_>, step: &RestoreStep) {
    tables.put(row(step), step);
}

/// Removes a step, and returns whether it was open.
pub(super) fn close(tables: &mut Transaction<'_>, step: &RestoreStep) -> Result<bool, StoreFault> {
    let was_open = is_left(tables, step)?;
    if was_open {
        tables.remove(row(step));
    }
    Ok(was_open)
}

/// In a strict restore, refuses to confirm anything while a later change of the rules is neither repeated nor
/// dismissed.
pub(super) fn check_decided(tables: &impl Tables) -> Result<(), Stop> {
    if is_strict(tables)?
        && let Some((_, step)) = tables.scan(&Scope::Decision.prefix(), b"", 1)?.pop()
    {
        let step: RestoreStep = decode(&step).map_err(StoreFault::from)?;
        let message = format!("the restore is strict, and confirms nothing until you have dealt with this: {step}");
        return refuse(ErrorCode::WrongState, message);
    }
    Ok(())
}

/// In a strict restore, refuses a bulk confirmation that includes a key or client which the old cluster withdrew after
/// the backup.
pub(super) fn check_not_withdrawn(
    tables: &impl Tables,
    cluster: &ClusterRecord,
    confirmed: impl Iterator<Item = RevertedFor>,
) -> Result<(), Stop> {
    if !is_strict(tables)? {
        return Ok(());
    }
    let confirmed = BTreeSet::from_iter(confirmed);
    let now_ms = cluster.time_ms;
    match all(tables)?.iter().find(|step| step.withdrawn(now_ms).is_some_and(|subject| confirmed.contains(&subject))) {
        Some(step) => refuse(ErrorCode::WrongState, format!("a strict restore confirms this only by name: {step}")),
        None => Ok(()),
    }
}

/// Until a strict restore is finished, refuses to close the step that keeps a withdrawn key or client out.
pub(super) fn check_closable(tables: &impl Tables, cluster: &ClusterRecord, step: &RestoreStep) -> Result<(), Stop> {
    if step.withdrawn(cluster.time_ms).is_some() && is_strict(tables)? && is_open(tables)? {
        let message = format!(
            "this step keeps a key or client out of `symbolon restore confirm --all`, so it stays until then: {step}"
        );
        return refuse(ErrorCode::WrongState, message);
    }
    Ok(())
}

/// Updates the steps about the unconfirmed clients that a finishing restore discards.
pub(super) fn note_forgotten(tables: &mut Transaction<'_>) -> Result<(), StoreFault> {
    if !Rules::in_force(tables)?.has_restore_steps {
        return Ok(());
    }
    let mut forgotten = BTreeSet::new();
    for SavedClient { record, groups, .. } in waiting_clients(tables)? {
        // A step advises adding this administrator or operator again, but a policy may have restricted it by group or
        // second factor.
        if record.is_steward() && !(groups.is_empty() && record.credentials.is_empty()) {
            let what = format!("the groups and second factors of client `{}` are not restored", record.name);
            add(tables, &RestoreStep::Lost(what));
        }
        // An administrator or operator keeps the warning that it was removed, since a step advises adding it again.
        if !record.is_steward() && tables.get(&schema::client_name(&record.key))?.is_none() {
            forgotten.insert(RevertedFor::Client(record.name));
        }
    }
    for step in all(tables)? {
        if matches!(&step, RestoreStep::Reverted { subject, .. } if forgotten.contains(subject)) {
            tables.remove(row(&step));
        }
    }
    Ok(())
}

/// The step for a saved key's versions that were given up, if there are any.
fn abandoned(tables: &impl Tables, saved: SavedKey) -> Result<Option<RestoreStep>, StoreFault> {
    let restored =
        BTreeSet::from_iter(records::versions(tables, &saved.record.id)?.into_iter().map(|version| version.number));
    let missing = saved.versions.iter().filter(|(number, version)| version.is_live() && !restored.contains(*number));
    let name = saved.record.name;
    Ok(match missing.count() {
        0 => None,
        _ if restored.is_empty() => Some(RestoreStep::LostKey(name)),
        count => Some(RestoreStep::Lost(format!("versions of key `{name}` were given up, with their data: {count}"))),
    })
}

/// Refuses an action that a hold of a restore suspends, until that hold is lifted.
pub(crate) fn check_lifted(tables: &impl Tables, hold: &RestoreStep) -> Result<Result<(), Refusal>, StoreFault> {
    let refusal =
        || Refusal::new(ErrorCode::WrongState, format!("since the restore, {hold}; see `symbolon restore status`"));
    Ok(if is_left(tables, hold)? { Err(refusal()) } else { Ok(()) })
}

/// Refuses a backup in a released format while that would drop a hold which a restore of it does not impose again.
pub(crate) fn admit_released_format(tables: &impl Tables) -> Result<Result<(), Refusal>, StoreFault> {
    if is_left(tables, &RestoreStep::ApprovalsSuspended)? || is_left(tables, &RestoreStep::DeletionSuspended)? {
        let message = "the restore has suspended approvals or deletion, which this format of backups cannot hold: use the \
                       newest format and release, or see `symbolon restore status`";
        return Ok(Err(Refusal::new(ErrorCode::WrongState, message)));
    }
    Ok(Ok(()))
}

/// Once a backup service has written, a strict restore turns `backup-require` on again.
pub(crate) fn note_service(tables: &mut Transaction<'_>) -> Result<(), StoreFault> {
    if is_left(tables, &RestoreStep::BackupRequire)? && is_strict(tables)? && !is_open(tables)? {
        let mut enabled = settings::enabled(tables)?;
        enabled.insert(Setting::BackupRequire);
        tables.put(schema::settings(), &enabled);
    }
    Ok(())
}

/// When the import ends, adds the steps that follow from what was restored.
pub(super) fn add_derived(tables: &mut Transaction<'_>) -> Result<(), StoreFault> {
    let cluster = records::cluster(tables)?;
    if !Rules::of(cluster.state_version)?.has_restore_steps {
        return Ok(());
    }
    let mut steps = vec![RestoreStep::LogKey];
    for client in waiting_clients(tables)? {
        let ClientRecord { name, key, grants, .. } = &client.record;
        let roles = grants.iter().map(|grant| grant.role).filter(|role| role.is_steward());
        steps.extend(roles.map(|role| RestoreStep::Steward { name: name.clone(), key: *key, role }));
        // An administrator or operator who has nothing else is covered by the step for that role.
        let has_more = grants.iter().any(|grant| !grant.role.is_steward()) || !client.data_grants.is_empty();
        let conflict = super::conflict(tables, &client.record)?.filter(|_| has_more || !client.record.is_steward());
        steps.extend(conflict.map(|why| RestoreStep::Lost(format!("client `{name}` is not restored: {why}"))));
    }
    for saved in saved_keys(tables) {
        steps.extend(abandoned(tables, saved?)?);
    }
    let mut is_included = false;
    for row in rows(tables, schema::KEYS) {
        let key: KeyRecord = decode(&row?.1)?;
        is_included |= backups::inclusion(tables, &key.id)?.from_ms.is_some();
        for step in [RestoreStep::Deletion, RestoreStep::HybridKey, RestoreStep::LostVersion] {
            let step = step(key.name.clone());
            steps.extend((!is_done_for(tables, &key, &step)?).then_some(step));
        }
    }
    steps.extend([RestoreStep::Custodians, RestoreStep::Backup].into_iter().filter(|_| is_included));
    for Mount { path, authority, .. } in mounts::all(tables)? {
        steps.extend(authority.map(|key| RestoreStep::MountKey { mount: path, key }));
    }
    for (mount, keys) in pki::all_keys(tables)? {
        steps.extend(keys.into_iter().map(|key| RestoreStep::MountKey { mount: mount.clone(), key }));
    }
    steps.iter().for_each(|step| add(tables, step));
    remove_done(tables, schema::RESTORE_STEPS)
}

/// Removes the steps that the current entry has completed.
pub(crate) fn settle(tables: &mut Transaction<'_>) -> Result<(), StoreFault> {
    let is_about_cluster = OF_CLUSTER.iter().any(|table| !tables.written(table).is_empty());
    let is_relevant = is_about_cluster || OF_KEY.iter().any(|table| !tables.written(table).is_empty());
    if !is_relevant
        || record(tables)?.is_none_or(|record| record.stage == Stage::Importing)
        || tables.scan(schema::RESTORE_STEPS, b"", 1)?.is_empty()
    {
        return Ok(());
    }
    if is_about_cluster {
        remove_done(tables, &Scope::Cluster.prefix())?;
    }
    let written = OF_KEY.iter().flat_map(|table| tables.written(table));
    let ids: BTreeSet<KeyId> =
        written.filter_map(|row| Some(KeyId::from_bytes(*row.get(1..)?.first_chunk()?))).collect();
    for id in ids {
        if let Some(key) = read::<KeyRecord>(tables, &schema::key_record(&id))? {
            remove_done(tables, &Scope::Key(&key.name).prefix())?;
        }
    }
    Ok(())
}

pub(super) fn remove_done(tables: &mut Transaction<'_>, prefix: &[u8]) -> Result<(), StoreFault> {
    for step in below(tables, prefix)? {
        if is_done(tables, &step)? {
            tables.remove(row(&step));
        }
    }
    Ok(())
}

fn is_done(tables: &impl Tables, step: &RestoreStep) -> Result<bool, StoreFault> {
    use RestoreStep as Step;
    Ok(match step {
        Step::LogKey => log_key::log_key(tables)?.is_some_and(|key| key.current.is_some()),
        Step::Steward { name, role, .. } => read::<ClientRecord>(tables, &schema::client(name))?
            .is_some_and(|client| client.grants.iter().any(|grant| grant.role == *role)),
        Step::Custodians => custody::in_force(tables, records::cluster(tables)?.time_ms)?.is_some(),
        Step::Backup => {
            journal::head(tables)?.is_some_and(|head| head.written > 0)
                || backups::all(tables)?.iter().any(BackupRecord::is_good)
        }
        Step::BackupRequire => settings::is_enabled(tables, Setting::BackupRequire)?,
        Step::MountKey { mount, key } => {
            !pki::has_key(tables, mount, key)?
                || records::key_named(tables, key)?.is_some_and(|key| key.current.is_some())
        }
        Step::Database(mount) => tables.get(&schema::mount(mount))?.is_none(),
        Step::Schedule(LostSchedule { key, .. })
        | Step::Deletion(key)
        | Step::HybridKey(key)
        | Step::LostVersion(key) => {
            records::key_named(tables, key)?.map_or(Ok(true), |key| is_done_for(tables, &key, step))?
        }
        Step::ApprovalsSuspended | Step::DeletionSuspended => false,
        Step::LostKey(_) | Step::Reverted { .. } | Step::Lost(_) | Step::CustodyChange(_) | Step::UnknownChanges(_) => {
            false
        }
    })
}

fn is_done_for(tables: &impl Tables, key: &KeyRecord, step: &RestoreStep) -> Result<bool, StoreFault> {
    let versions = records::versions(tables, &key.id)?;
    let current = versions.iter().find(|version| Some(version.number) == key.current).map(|version| version.state);
    Ok(match step {
        RestoreStep::Deletion(_) => !versions.iter().any(lacks_destruction_date),
        RestoreStep::HybridKey(_) => {
            !matches!(current, Some(KeyState::Active | KeyState::Suspended)) || !gap::lacks_ml_dsa_keys(tables, key)?
        }
        RestoreStep::LostVersion(_) => current != Some(KeyState::Rotated),
        RestoreStep::Schedule(schedule) => is_scheduled_or_done(tables, key, versions, schedule)?,
        _ => false,
    })
}

/// Whether a version is to be destroyed, but has no date for it yet.
fn lacks_destruction_date(version: &VersionRecord) -> bool {
    version.state == KeyState::Destroying && version.destruction.is_none()
}

fn is_scheduled_or_done(
    tables: &impl Tables,
    key: &KeyRecord,
    mut versions: Vec<VersionRecord>,
    lost: &LostSchedule,
) -> Result<bool, StoreFault> {
    use KeyState::{Active, Destroyed, Destroying, Failed, Revoked};
    let is_scheduled = key.schedules.list.iter().any(|action| {
        // Commands name a time in whole seconds.
        (action.at_ms / 1_000, action.planned.name()) == (lost.at_ms / 1_000, lost.planned.name())
            && lost.version.is_none_or(|version| version == action.version)
    });
    versions.retain(|version| match lost.selector() {
        VersionSelector::Active => Some(version.number) == key.current,
        VersionSelector::Number(number) => version.number == number,
        VersionSelector::All => true,
    });
    let states = || versions.iter().map(|version| version.state);
    let is_due = lost.at_ms <= records::cluster(tables)?.time_ms;
    let is_done = match lost.planned {
        Planned::Destroy { .. } => false,
        _ if states().all(|state| matches!(state, Revoked | Destroying | Destroyed | Failed)) => true,
        Planned::Revoke { .. } => false,
        // A restore refreshes every key.
        Planned::Refresh => is_due,
        Planned::Rotate => is_due && !gap::is_current_restored(tables, key)?,
        // Until the restore is finished, every key is suspended.
        Planned::Suspend if key.id.purpose().protects_data() => {
            is_due && !is_open(tables)? && Controls::of(tables, &key.id)?.suspended
        }
        Planned::Suspend => is_due && !is_open(tables)? && states().all(|state| state != Active),
    };
    Ok(is_scheduled || is_done || states().all(|state| matches!(state, Destroying | Destroyed | Failed)))
}

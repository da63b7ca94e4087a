//! The stages of a restore into this cluster (`docs/spec/backup.md`).
//!
//! Its commands bypass policies, so a restore can only begin in a cluster that has none and no keys, and no key can be
//! created until it is finished. Restored keys and clients wait in tables of their own until they are activated or
//! confirmed.

pub(crate) mod gap;
mod import;
pub(crate) mod lost_names;
mod secrets;
pub(crate) mod steps;
pub(crate) mod supplement;
pub mod view;

use std::collections::BTreeSet;

pub use self::steps::RestoreSteps;
use super::backups;
use super::snapshot::{SavedClient, SavedKey};
use super::updates::Updater;
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{Digest, Epoch, KeyId, Name, Threshold};
use crate::base::table::{StoreFault, Tables, Transaction, read, rows};
use crate::base::wire::{decode, encode};
use crate::command::request::{DataGrant, RestoreCommand, RestoreStep, RevertedFor, Role};
use crate::format::schema::replicated as schema;
use crate::format::v1::key::Purpose;
use crate::format::v2::backup::{Origin, Terms};
use crate::model::change::Change;
use crate::model::lifecycle::KeyState;
use crate::model::roster::RosterPlan;
use crate::state::access::{delegation, policies};
use crate::state::handler::{Executed, Execution, Handler, Query};
use crate::state::keys::controls::Controls;
use crate::state::keys::deletion::DeletionStatus;
use crate::state::keys::{self, rotations};
use crate::state::records::{self, ClientRecord, ClusterRecord, KeyRecord, VersionRecord};
use crate::state::rules::Rules;
use crate::state::secrets::sharing::unshare_all;
use crate::state::secrets::store;
use crate::state::shares::upkeep;
use crate::state::{Stop, refuse};

/// The stage of a restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Stage {
    /// Nodes accept handovers.
    Importing,
    /// The one-time keys are erased; keys and clients wait for an administrator.
    Confirming,
    /// The cluster is in ordinary use.
    Finished,
}
crate::wire_enum!(Stage { 1 => Importing, 2 => Confirming, 3 => Finished });
impl_names!(Stage { Importing => "importing", Confirming => "confirming", Finished => "finished" });

/// The snapshot that a restore works from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Loaded {
    /// The point in the old cluster's history at which the snapshot was taken.
    pub origin: Origin,
    /// The digest of the snapshot.
    pub snapshot: Digest,
    /// The epoch of the current attempt. Each attempt has its own, so that no share is replaced after its holder voted
    /// for it.
    pub epoch: Epoch,
}
crate::wire_struct!(Loaded { origin, snapshot, epoch });

/// The restore into this cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreRecord {
    /// The digest of the request that began the restore.
    pub id: Digest,
    /// The terms on which the restore was begun.
    pub terms: Terms,
    /// The stage that the restore has reached.
    pub stage: Stage,
    /// The snapshot, once one is loaded.
    pub loaded: Option<Loaded>,
}
crate::wire_struct!(RestoreRecord { id, terms, stage, loaded });

/// The restore, if one was ever begun.
///
/// # Errors
/// [`StoreFault`] when it cannot be read.
pub fn record(tables: &impl Tables) -> Result<Option<RestoreRecord>, StoreFault> {
    read(tables, &schema::restore())
}

pub(crate) fn is_open(tables: &impl Tables) -> Result<bool, StoreFault> {
    Ok(record(tables)?.is_some_and(|record| record.stage != Stage::Finished))
}

pub(crate) fn is_importing(tables: &impl Tables) -> Result<bool, StoreFault> {
    Ok(record(tables)?.is_some_and(|record| record.stage == Stage::Importing))
}

/// The restore, which must be at this stage.
///
/// # Errors
/// Inner: `wrong_state`. Outer: [`StoreFault`] when it cannot be read.
pub fn at_stage(tables: &impl Tables, stage: Stage) -> Result<Result<RestoreRecord, Refusal>, StoreFault> {
    let message = match record(tables)? {
        Some(record) if record.stage == stage => return Ok(Ok(record)),
        Some(record) => format!("the restore is {}, not {stage}", record.stage),
        None => "no restore was begun in this cluster: run `symbolon restore begin`".to_owned(),
    };
    Ok(Err(Refusal::new(ErrorCode::WrongState, message)))
}

fn require_stage(tables: &impl Tables, stage: Stage) -> Result<RestoreRecord, Stop> {
    Ok(at_stage(tables, stage)??)
}

/// Refuses a new key while restore commands could still change its policies unchecked, or take its name.
pub(crate) fn admit_new_key(tables: &impl Tables, purpose: Purpose) -> Result<(), Stop> {
    if purpose != Purpose::Checkpoint && is_open(tables)? {
        let message = "no key can be created during a restore: finish it with `symbolon restore confirm`";
        return refuse(ErrorCode::WrongState, message);
    }
    Ok(())
}

impl Handler for RestoreCommand {
    fn execute(&self, tables: &mut Transaction<'_>, cx: &Execution<'_>) -> Result<Change, Stop> {
        let &Execution { cluster, request, .. } = cx;
        match self {
            Self::Begin(terms) => begin(tables, cluster, request.digest(), terms)?,
            Self::BeginStrict(terms) => {
                begin(tables, cluster, request.digest(), terms)?;
                tables.put(schema::strict_restore(), &true);
            }
            Self::CloseStep(step) => {
                // A policy can restrict who lifts a hold, but cannot let a non-administrator do it.
                if !cx.client.grants.iter().any(|grant| grant.role == Role::Admin) {
                    return refuse(ErrorCode::PermissionDenied, "only an administrator can lift a hold of a restore");
                }
                if is_importing(tables)? {
                    return refuse(ErrorCode::WrongState, "the import has not ended: run `symbolon restore apply`");
                }
                steps::check_closable(tables, cluster, step)?;
                if !steps::close(tables, step)? {
                    return refuse(ErrorCode::NotFound, format!("this is not an open step of the restore: {step}"));
                }
            }
            Self::Upload { number, bytes } => {
                require_stage(tables, Stage::Importing)?;
                tables.put(schema::restore_chunk(*number), bytes);
            }
            Self::Load { origin, snapshot, chunks } | Self::LoadSupplemented { origin, snapshot, chunks } => {
                let record = require_stage(tables, Stage::Importing)?;
                let upload = import::Upload {
                    digest: *snapshot,
                    chunks: *chunks,
                    has_supplement: matches!(self, Self::LoadSupplemented { .. }),
                };
                import::load(tables, cx, record, *origin, upload)?;
            }
            Self::ReleaseName(name) => {
                require_stage(tables, Stage::Finished)?;
                lost_names::release(tables, name)?;
                steps::close(tables, &RestoreStep::LostKey(name.clone()))?;
            }
            Self::Activate { core, ready } => {
                let record = require_stage(tables, Stage::Importing)?;
                return import::activate(tables, cluster, &record, core, ready);
            }
            Self::EndImport => {
                let record = require_stage(tables, Stage::Importing)?;
                schedule_refreshes(tables, cluster)?;
                steps::add_derived(tables)?;
                tables.put(schema::restore(), &RestoreRecord { stage: Stage::Confirming, ..record });
            }
            Self::DropPolicy(name) => {
                require_stage(tables, Stage::Confirming)?;
                policies::remove(tables, name)?;
            }
            Self::ConfirmClients(names) => {
                require_stage(tables, Stage::Confirming)?;
                steps::check_decided(tables)?;
                steps::check_not_withdrawn(tables, cluster, names.iter().cloned().map(RevertedFor::Client))?;
                names.iter().try_for_each(|name| confirm_client(tables, cx, name))?;
            }
            Self::ConfirmKeys(ids) => {
                require_stage(tables, Stage::Confirming)?;
                steps::check_decided(tables)?;
                let keys = ids.iter().filter_map(|id| read::<KeyRecord>(tables, &schema::key_record(id)).transpose());
                let keys: Vec<_> = keys.collect::<Result<_, _>>()?;
                steps::check_not_withdrawn(tables, cluster, keys.into_iter().map(|key| RevertedFor::Key(key.name)))?;
                ids.iter().try_for_each(|id| confirm_key(tables, cluster, id))?;
            }
            Self::ConfirmWithdrawn(subject) => {
                require_stage(tables, Stage::Confirming)?;
                steps::check_decided(tables)?;
                match subject {
                    RevertedFor::Key(name) => {
                        let missing = || Refusal::new(ErrorCode::NotFound, format!("no key `{name}` is restored"));
                        confirm_key(tables, cluster, &records::key_named(tables, name)?.ok_or_else(missing)?.id)?;
                    }
                    RevertedFor::Client(name) => confirm_client(tables, cx, name)?,
                    RevertedFor::Cluster => return refuse(ErrorCode::InvalidArgument, "name a key or a client"),
                }
            }
            Self::Finish => {
                let record = require_stage(tables, Stage::Confirming)?;
                steps::check_decided(tables)?;
                policies::check_administrators(tables, cluster)?;
                // An identity that is registered again later must not regain access to the secrets once shared with it.
                for client in waiting_clients(tables)? {
                    unshare_all(tables, &client.record.key)?;
                }
                steps::note_forgotten(tables)?;
                lost_names::reserve_missing(tables)?;
                clear(tables, &[schema::RESTORE_CHUNKS, schema::RESTORED_KEYS, schema::RESTORED_CLIENTS])?;
                clear(tables, &[schema::RESTORED_EXTRAS, schema::RESTORED_OWNERS])?;
                super::statuses::forget_unrestored(tables)?;
                tables.put(schema::restore(), &RestoreRecord { stage: Stage::Finished, ..record });
                steps::remove_done(tables, schema::RESTORE_STEPS)?;
            }
            Self::Show | Self::ShowSteps | Self::OneTimeKey { .. } | Self::Stage { .. } => {
                return cx.refuse_as_read();
            }
        }
        Ok(Change::RestoreAdvanced)
    }

    fn read(&self, tables: &impl Tables, cx: &Query<'_>) -> Result<Vec<u8>, Stop> {
        match self {
            Self::ShowSteps => Ok(encode(&steps::show(tables)?)),
            // The node answers these itself, because they involve its one-time key.
            Self::Show | Self::OneTimeKey { .. } | Self::Stage { .. } => cx.not_from_tables(),
            Self::Begin(_)
            | Self::BeginStrict(_)
            | Self::CloseStep(_)
            | Self::Upload { .. }
            | Self::Load { .. }
            | Self::LoadSupplemented { .. }
            | Self::ReleaseName(_)
            | Self::Activate { .. }
            | Self::EndImport
            | Self::DropPolicy(_)
            | Self::ConfirmClients(_)
            | Self::ConfirmKeys(_)
            | Self::ConfirmWithdrawn(_)
            | Self::Finish => cx.not_from_tables(),
        }
    }

    fn on_restore(&self, _: &mut Updater<'_>, _: &Executed<'_>) {
        match self {
            // A restore only adds what its own snapshot had. Its steps are never repeated on a later one.
            Self::Begin(_)
            | Self::BeginStrict(_)
            | Self::CloseStep(_)
            | Self::Upload { .. }
            | Self::Load { .. }
            | Self::LoadSupplemented { .. }
            | Self::ReleaseName(_)
            | Self::Activate { .. }
            | Self::EndImport
            | Self::DropPolicy(_)
            | Self::ConfirmClients(_)
            | Self::ConfirmKeys(_)
            | Self::ConfirmWithdrawn(_)
            | Self::Finish => {}
            Self::Show | Self::ShowSteps | Self::OneTimeKey { .. } | Self::Stage { .. } => {}
        }
    }
}

fn has_keys(tables: &impl Tables) -> Result<bool, StoreFault> {
    for row in rows(tables, schema::KEYS) {
        if decode::<KeyRecord>(&row?.1)?.purpose != Purpose::Checkpoint {
            return Ok(true);
        }
    }
    Ok(false)
}

fn clear(tables: &mut Transaction<'_>, prefixes: &[&[u8]]) -> Result<(), StoreFault> {
    let all = prefixes.iter().flat_map(|prefix| rows(tables, prefix)).map(|row| row.map(|(key, _)| key));
    all.collect::<Result<Vec<_>, _>>()?.into_iter().for_each(|row| tables.remove(row));
    Ok(())
}

/// Removes the staged contents of a snapshot from which no key was restored.
fn forget_snapshot(tables: &mut Transaction<'_>) -> Result<(), StoreFault> {
    clear(tables, &[schema::RESTORED_KEYS, schema::RESTORED_CLIENTS, schema::CATALOG, schema::CATALOG_SIZE])?;
    clear(tables, &[schema::RESTORED_EXTRAS, schema::LOST_NAMES, schema::RESTORE_STEPS, schema::RESTORED_EXPOSURES])?;
    clear(tables, &[schema::RESTORED_OWNERS])?;
    super::statuses::forget_unrestored(tables)?;
    // Below state version 4, no lease is restored, and so none can be forgotten.
    if !tables.scan(schema::RESTORED_LEASES, b"", 1)?.is_empty() {
        clear(tables, &[schema::CREDENTIAL_LEASES, schema::CREDENTIAL_LEASE_COUNTS, schema::RESTORED_LEASES])?;
    }
    clear(tables, &store::TABLES)
}

/// The keys of the loaded snapshot, one at a time: decoded, they take several times the memory of their rows.
fn saved_keys(tables: &impl Tables) -> impl Iterator<Item = Result<SavedKey, StoreFault>> {
    rows(tables, schema::RESTORED_KEYS).map(|row| Ok(decode(&row?.1)?))
}

fn waiting_clients(tables: &impl Tables) -> Result<Vec<SavedClient>, StoreFault> {
    rows(tables, schema::RESTORED_CLIENTS).map(|row| Ok(decode(&row?.1)?)).collect()
}

/// Opens a restore, or replaces one that has not restored a key yet.
fn begin(tables: &mut Transaction<'_>, cluster: &ClusterRecord, id: Digest, terms: &Terms) -> Result<(), Stop> {
    if terms.source == cluster.cluster {
        return refuse(
            ErrorCode::InvalidArgument,
            "a cluster cannot be restored into itself: connect to the new cluster",
        );
    }
    let before = record(tables)?;
    let is_open = before.as_ref().is_some_and(|before| before.stage != Stage::Finished);
    if has_keys(tables)? || (!is_open && tables.get(&schema::policy_set())?.is_some()) {
        return refuse(ErrorCode::WrongState, "this cluster has keys or policies: restore into a newly founded one");
    }
    let threshold = Threshold::default_for(terms.roster.len());
    let threshold = threshold.ok_or_else(|| Refusal::new(ErrorCode::InvalidArgument, "the roster is too small"))?;
    keys::check_members(tables, &RosterPlan { roster: terms.roster.clone(), spares: Vec::new(), threshold })?;
    // Shares that an earlier restore staged keep their epochs, so attempts continue to count.
    let loaded = before.as_ref().and_then(|before| before.loaded);
    let loaded = loaded.map(|loaded| Loaded { snapshot: Digest::from_bytes([0; 32]), ..loaded });
    if loaded.is_some() && before.is_some_and(|before| before.terms.roster != terms.roster) {
        return refuse(ErrorCode::WrongState, "the roster cannot change once nodes have been given shares");
    }
    forget_snapshot(tables)?;
    // A strict restore that is still open stays strict when it is begun again with other terms.
    if !is_open {
        clear(tables, &[schema::STRICT_RESTORE])?;
    }
    tables.put(schema::restore(), &RestoreRecord { id, terms: terms.clone(), stage: Stage::Importing, loaded });
    Ok(())
}

/// The restored key with an id, and its current version.
fn current(tables: &impl Tables, id: &KeyId) -> Result<Option<(KeyRecord, VersionRecord)>, StoreFault> {
    let Some(key) = read::<KeyRecord>(tables, &schema::key_record(id))? else { return Ok(None) };
    let version = key.current.map_or(Ok(None), |number| read(tables, &schema::version(id, number)))?;
    Ok(version.map(|version| (key, version)))
}

/// Schedules a refresh of every restored key. After it, the handovers and a leaked one-time key reveal nothing about
/// the shares in use.
fn schedule_refreshes(tables: &mut Transaction<'_>, cluster: &ClusterRecord) -> Result<(), StoreFault> {
    let skips_due = Rules::of(cluster.state_version)?.has_refresh_on_restore;
    for id in backups::ids_in(tables, schema::RESTORED_KEYS)? {
        for version in records::versions(tables, &id)? {
            if !skips_due || version.refresh_ms.is_none_or(|due| due > cluster.time_ms) {
                upkeep::refresh_version_soon(tables, cluster, &id, version)?;
            }
        }
    }
    Ok(())
}

/// Whether a key with this current version is suspended only because it was restored.
fn awaits_confirmation(tables: &impl Tables, saved: &SavedKey, version: &VersionRecord) -> Result<bool, StoreFault> {
    let id = &saved.record.id;
    let was = saved.versions.get(&version.number).map(|saved| saved.state);
    if DeletionStatus::of(tables, id)?.deleted.is_some() {
        return Ok(false);
    }
    if id.purpose().protects_data() {
        return Ok(!saved.controls.suspended
            && was != Some(KeyState::Suspended)
            && Controls::of(tables, id)?.suspended);
    }
    Ok(was == Some(KeyState::Active) && version.state == KeyState::Suspended)
}

/// A key and its current version, if it awaits confirmation.
pub(crate) fn unconfirmed(tables: &impl Tables, id: &KeyId) -> Result<Option<(KeyRecord, VersionRecord)>, StoreFault> {
    let Some(saved) = read::<SavedKey>(tables, &schema::restored_key(id))? else { return Ok(None) };
    let Some((key, version)) = current(tables, id)? else { return Ok(None) };
    Ok(awaits_confirmation(tables, &saved, &version)?.then_some((key, version)))
}

fn confirm_key(tables: &mut Transaction<'_>, cluster: &ClusterRecord, id: &KeyId) -> Result<(), Stop> {
    let Some((key, mut version)) = unconfirmed(tables, id)? else {
        return refuse(ErrorCode::WrongState, format!("key {id} does not wait for confirmation"));
    };
    if id.purpose().protects_data() {
        tables.put(schema::key_controls(id), &Controls { suspended: false, ..Controls::of(tables, id)? });
    }
    if version.state == KeyState::Suspended {
        version.state = KeyState::Active;
    }
    rotations::plan(tables, cluster, &key, &mut version);
    tables.put(schema::version(id, version.number), &version);
    Ok(())
}

/// Why a restored client cannot be admitted, if it cannot.
fn conflict(tables: &impl Tables, saved: &ClientRecord) -> Result<Option<String>, StoreFault> {
    let named: Option<ClientRecord> = read(tables, &schema::client(&saved.name))?;
    if named.is_some_and(|other| other.key != saved.key) {
        return Ok(Some("the new cluster has another client with this name".to_owned()));
    }
    let other = records::client_of(tables, &saved.key)?.filter(|other| other.name != saved.name);
    Ok(other.map(|other| format!("its identity is registered as `{}`", other.name)))
}

fn confirm_client(tables: &mut Transaction<'_>, cx: &Execution<'_>, name: &Name) -> Result<(), Stop> {
    let Some(SavedClient { mut record, mut groups, mut data_grants }) = read(tables, &schema::restored_client(name))?
    else {
        return refuse(ErrorCode::NotFound, format!("no restored client `{name}` waits for confirmation"));
    };
    if let Some(conflict) = conflict(tables, &record)? {
        return refuse(ErrorCode::AlreadyExists, format!("client `{name}` is not restored: {conflict}"));
    }
    // Administrators and operators come from the new genesis and its links.
    record.grants.retain(|grant| !grant.role.is_steward());
    // An administrator of both clusters keeps its new role, and gets its groups and credentials back.
    if let Some(mut present) = read::<ClientRecord>(tables, &schema::client(name))? {
        record.grants.append(&mut present.grants);
        record.credentials.append(&mut present.credentials);
        groups.extend(read::<BTreeSet<Name>>(tables, &schema::groups(name))?.into_iter().flatten());
        data_grants.extend(read::<BTreeSet<DataGrant>>(tables, &schema::data_grants(name))?.into_iter().flatten());
    }
    tables.put(schema::client_name(&record.key), name);
    tables.put(schema::client(name), &ClientRecord { added_ms: cx.cluster.time_ms, ..record });
    if !groups.is_empty() {
        tables.put(schema::groups(name), &groups);
    }
    if !data_grants.is_empty() {
        tables.put(schema::data_grants(name), &data_grants);
    }
    tables.remove(schema::restored_client(name));
    delegation::restore::confirm(tables, cx, name)
}

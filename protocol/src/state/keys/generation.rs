//! Begins the generation of key versions: for a new key, and for a rotation.

use super::controls::Controls;
use super::degraded::{self, Placement};
use super::deletion::{self, DeletionStatus};
use super::{ceremonies, check_members, classes, current, parents, post_quantum, staging};
use crate::base::error::ErrorCode;
use crate::base::id::{KeyVersion, Name};
use crate::base::table::{Tables, Transaction, read};
use crate::command::request::CreateKey;
use crate::format::schema::replicated as schema;
use crate::format::v1::key::Suite;
use crate::model::change::Change;
use crate::model::lifecycle::KeyState;
use crate::model::roster::RosterPlan;
use crate::state::access::policies;
use crate::state::backup::inclusions;
use crate::state::backup::restore::{self, gap, lost_names};
use crate::state::handler::Execution;
use crate::state::records::{self, ClusterRecord, KeyRecord, OperationRecord, Schedules, VersionRecord};
use crate::state::rules::Rules;
use crate::state::shares::{operations, turns};
use crate::state::{Stop, key_of, operation_id, refuse};

/// Creates a key and begins the generation of its first version.
pub(crate) fn create(tables: &mut Transaction<'_>, cx: &Execution<'_>) -> Result<Change, Stop> {
    let cluster = cx.cluster;
    let body = cx.body();
    let id = cx.request.key_id();
    let Some(asked) = body.action.creates_key() else {
        return refuse(ErrorCode::Internal, "the request creates no key");
    };
    let CreateKey { name, plan, tags, expires_ms, policy, ceremony, deletion: rules, no_backup, parent, .. } = asked;
    if let Some(other) = records::key_named(tables, name)? {
        if other.current.is_none() && super::import::pending(tables, &other.id, other.latest)?.is_some() {
            let message =
                format!("an unfinished import named `{name}` exists: `symbolon key import {name} --cancel` ends it");
            return refuse(ErrorCode::AlreadyExists, message);
        }
        let blocked = records::versions(tables, &other.id)?.iter().any(|v| v.state != KeyState::Failed);
        if blocked {
            let message = format!("a key named `{name}` exists or existed, and its name is never used again");
            return refuse(ErrorCode::AlreadyExists, message);
        }
    }
    lost_names::check_free(tables, name)?;
    let parent = parent.map(|parent| parents::for_child(tables, name, &key_of(tables, Some(parent))?)).transpose()?;
    check_expiry(cluster, expires_ms)?;
    check_members(tables, plan)?;
    classes::check_new(tables, policy, plan)?;
    let placement =
        Placement::generated(plan, degraded::absent_from_generation(cluster.state_version, body, id.suite())?)?;
    if let Some(ceremony) = ceremony {
        if !placement.awaited.is_empty() {
            return refuse(ErrorCode::InvalidArgument, "a ceremony needs every node of its roster");
        }
        ceremonies::check_participants(tables, ceremony, cx.client)?;
    }
    let key = KeyRecord {
        id,
        name: name.clone(),
        purpose: body.purpose,
        suite: Suite::Ed25519,
        tags: tags.clone(),
        parent,
        created_by: Name::pseudonym(&cx.client.key),
        created_ms: cluster.time_ms,
        current: None,
        latest: KeyVersion::FIRST,
        policy: policy.clone(),
        lowered: None,
        schedules: Schedules::default(),
    };
    tables.put(schema::key_name(name), &id);
    DeletionStatus::update(tables, &id, |status| status.rules = rules)?;
    if asked.post_quantum {
        post_quantum::require(tables, &id)?;
    }
    post_quantum::inherit(tables, &id, asked.parent)?;
    let change = begin(tables, cluster, &key, placement, expires_ms)?;
    policies::check_lockout(tables, cluster)?;
    restore::admit_new_key(tables, body.purpose)?;
    inclusions::include_new(tables, cx, key, no_backup)?;
    Ok(change)
}

/// Refuses to generate a version of a key whose versions can only be imported.
pub(crate) fn check_generated(key: &KeyRecord) -> Result<(), Stop> {
    if key.id.suite().is_generated() {
        return Ok(());
    }
    let message =
        format!("key `{0}` is RSA, so a new version is imported: `symbolon key rotate {0} --import FILE`", key.name);
    refuse(ErrorCode::Unsupported, message)
}

/// Begins the generation of a new version; the current one signs until the new one is active.
pub(crate) fn rotate(
    tables: &mut Transaction<'_>,
    cx: &Execution<'_>,
    plan: &RosterPlan,
    expires_ms: Option<u64>,
) -> Result<Change, Stop> {
    check_generated(&key_of(tables, cx.body().key)?)?;
    add_version(tables, cx, plan, expires_ms)
}

/// Adds a pending version that is to replace the current one.
pub(super) fn add_version(
    tables: &mut Transaction<'_>,
    cx: &Execution<'_>,
    plan: &RosterPlan,
    expires_ms: Option<u64>,
) -> Result<Change, Stop> {
    let cluster = cx.cluster;
    let key = key_of(tables, cx.body().key)?;
    let absent = degraded::absent_from_generation(cluster.state_version, cx.body(), key.id.suite())?;
    begin_successor(tables, cluster, key, plan, expires_ms, |before| Placement::rotated(plan, absent, before))
}

/// Begins a scheduled rotation, which keeps the holders and the awaited nodes. Writes nothing if it is refused.
pub(crate) fn renew(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    key: KeyRecord,
    plan: &RosterPlan,
    expires_ms: Option<u64>,
) -> Result<Change, Stop> {
    check_generated(&key)?;
    let place = |before: &VersionRecord| {
        Ok(Placement {
            plan: plan.clone(),
            awaited: before.awaited().filter(|node| !plan.roster.contains(node)).collect(),
        })
    };
    begin_successor(tables, cluster, key, plan, expires_ms, place)
}

fn begin_successor(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    mut key: KeyRecord,
    plan: &RosterPlan,
    expires_ms: Option<u64>,
    place: impl FnOnce(&VersionRecord) -> Result<Placement, Stop>,
) -> Result<Change, Stop> {
    check_expiry(cluster, expires_ms)?;
    super::earlier::check_rotation(tables, &key)?;
    check_members(tables, plan)?;
    deletion::check_not_deleted(tables, &key)?;
    check_idle(tables, cluster, &key)?;
    let Some(before) = current(tables, &key)? else {
        return refuse(ErrorCode::WrongState, format!("key `{}` never had an active version", key.name));
    };
    if Controls::of(tables, &key.id)?.suspended {
        return refuse(ErrorCode::WrongState, format!("key `{}` is suspended: resume it first", key.name));
    }
    // A key outlives the deletion of its current version if it gets a successor in time.
    let deleted_in_use = before.pending_state(cluster).filter(|state| *state == KeyState::Suspended);
    let state = deleted_in_use.unwrap_or_else(|| before.state_at(cluster.time_ms));
    // The current version is rotated if it was reopened, or if its successor could not be restored.
    if !matches!(state, KeyState::Active | KeyState::Suspended | KeyState::Expired | KeyState::Rotated) {
        return refuse(ErrorCode::WrongState, format!("key `{}` is {state}: it cannot be rotated", key.name));
    }
    let placement = place(&before)?;
    classes::check_plan(tables, &key, &placement, &before)?;
    let Some(latest) = gap::next_version(tables, &key)? else {
        return refuse(ErrorCode::WrongState, "the version numbers of this key are used up");
    };
    key.latest = latest;
    post_quantum::inherit(tables, &key.id, key.parent)?;
    begin(tables, cluster, &key, placement, expires_ms)
}

fn check_expiry(cluster: &ClusterRecord, expires_ms: Option<u64>) -> Result<(), Stop> {
    match expires_ms {
        Some(at) if at <= cluster.time_ms => refuse(ErrorCode::InvalidArgument, "the expiry date is in the past"),
        _ => Ok(()),
    }
}

/// Refuses a rotation while the newest version is generated, staged or redistributed.
fn check_idle(tables: &impl Tables, cluster: &ClusterRecord, key: &KeyRecord) -> Result<(), Stop> {
    if let Some(number) = staging::version(tables, &key.id)? {
        return refuse(ErrorCode::OperationRunning, staging::refusal(&key.name, number).message);
    }
    let what = match read::<OperationRecord>(tables, &schema::operation(&operation_id(&key.id, key.latest)))? {
        None => return Ok(()),
        Some(running) if running.ceremony.is_import() => "is being imported",
        Some(running) if running.moved.is_none() => "is being made",
        // The cluster began this redistribution by itself, so it must not make a client's request fail.
        Some(running) if running.trigger.is_own() && Rules::of(cluster.state_version)?.rotates_during_upkeep => {
            return Ok(());
        }
        Some(_) => "is being refreshed or reshared",
    };
    refuse(ErrorCode::OperationRunning, format!("version {} of key `{}` {what}", key.latest, key.name))
}

fn begin(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    key: &KeyRecord,
    Placement { plan, awaited }: Placement,
    expires_ms: Option<u64>,
) -> Result<Change, Stop> {
    let version = VersionRecord {
        expires_ms,
        stale: awaited,
        ends_ms: key.policy.max_age_ms.map(|age| cluster.time_ms.saturating_add(age)),
        ..VersionRecord::pending(key.latest, plan.roster.clone(), plan.threshold, cluster.time_ms)
    };
    tables.put(schema::key_record(&key.id), key);
    tables.put(schema::version(&key.id, key.latest), &version);
    turns::begin(tables, operations::first_attempt(cluster, key, &plan))?;
    Ok(Change::GenerationBegun { key: key.id, version: key.latest })
}

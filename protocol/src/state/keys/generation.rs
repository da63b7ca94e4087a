//! Begins the generation of key versions: for a new key, and for a rotation.

use std::collections::BTreeSet;

use super::controls::Controls;
use super::degraded::{self, Placement};
use super::deletion::{self, DeletionStatus};
use super::rsa_jobs::{self, Account, Job};
use super::{ceremonies, check_members, classes, current, import, ml_dsa, parents, post_quantum, staging};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{KeyId, KeyVersion, Name, NodeId};
use crate::base::required_version::RequiredVersion;
use crate::base::table::{Tables, Transaction, read};
use crate::command::request::{Command, CreateKey, KeyCommand};
use crate::format::schema::replicated as schema;
use crate::format::v1::key::Suite;
use crate::model::change::Change;
use crate::model::lifecycle::KeyState;
use crate::model::roster::RosterPlan;
use crate::model::seats::QuantumThreshold;
use crate::model::suite::{KeySuite, RsaSize};
use crate::state::access::{policies, tenants};
use crate::state::backup::inclusions;
use crate::state::backup::restore::{self, gap, lost_names};
use crate::state::handler::Execution;
use crate::state::records::{self, ClusterRecord, KeyRecord, OperationRecord, Schedules, VersionRecord};
use crate::state::rules::Rules;
use crate::state::shares::{operations, redistributions, turns, upkeep};
use crate::state::{Stop, key_of, operation_id, refuse};

/// Where a new version's shares come from.
enum Source {
    /// A key generation on a curve, with the quantum threshold that its request names, or an import. Neither is queued.
    Direct(Option<QuantumThreshold>),
    /// The queue of RSA generations. Without a size, the version has that of the current one.
    Rsa(Option<RsaSize>, Account),
}

/// The nodes that a request declares absent. An RSA key is never generated without them.
fn absent(cx: &Execution<'_>, suite: KeySuite, source: &Source) -> Result<Option<BTreeSet<NodeId>>, Stop> {
    let absent = degraded::absent_from_generation(cx.cluster.state_version, cx.body(), suite)?;
    if matches!(source, Source::Rsa(..)) && absent.as_ref().is_some_and(|absent| !absent.is_empty()) {
        let message = "an RSA key is generated only while its whole roster is up: bring the node back, or name 2t-1 \
                       nodes that are up with --roster";
        return refuse(ErrorCode::InvalidArgument, message);
    }
    Ok(absent)
}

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
        if other.current.is_none() && import::pending(tables, &other.id, other.latest)?.is_some() {
            let message =
                format!("an unfinished import named `{name}` exists: `symbolon key import {name} --cancel` ends it");
            return refuse(ErrorCode::AlreadyExists, message);
        }
        if other.current.is_none() && rsa_jobs::job(tables, &operation_id(&other.id, other.latest))?.is_some() {
            let message = format!("key `{name}` is being generated: `symbolon key wait {name}` waits for it");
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
    classes::check_new(tables, &id, policy, plan)?;
    let source = match asked.rsa_size {
        Some(size) => Source::Rsa(Some(size), Account::of(tables, cx.client)?),
        None => Source::Direct(body.action.quantum_threshold()),
    };
    let placement = Placement::generated(plan, absent(cx, id.suite(), &source)?)?;
    if let Some(ceremony) = ceremony {
        let generators = RsaSize::generators(plan.threshold);
        if asked.rsa_size.is_some() && plan.roster.len() > generators {
            let message = format!(
                "a ceremony generates an RSA key of threshold {} on exactly {generators} nodes: name them with \
                 --roster, and add others afterwards with `symbolon key reshare`",
                plan.threshold
            );
            return refuse(ErrorCode::InvalidArgument, message);
        }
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
    let change = begin(tables, cluster, &key, placement, source, expires_ms)?;
    policies::check_lockout(tables, cluster)?;
    restore::admit_new_key(tables, body.purpose)?;
    inclusions::include_new(tables, cx, key, no_backup)?;
    Ok(change)
}

/// Refuses to generate a version of an RSA key under a state version that only imports those.
pub(crate) fn check_can_generate(rules: &Rules, key: &KeyRecord) -> Result<(), Stop> {
    if key.id.suite() != KeySuite::Rsa || rules.generates_rsa {
        return Ok(());
    }
    let message = format!(
        "key `{0}` is RSA, whose versions are generated from state version 5: run `symbolon cluster upgrade --to 5`, \
         or import one with `symbolon key rotate {0} --import FILE`",
        key.name
    );
    Err(RequiredVersion(5).mark(Refusal::new(ErrorCode::Unsupported, message)).into())
}

/// Refuses a rotation interval for a key whose versions the cluster cannot generate.
pub(crate) fn check_rotation_interval(cluster: &ClusterRecord, key: &KeyRecord) -> Result<(), Stop> {
    let rules = Rules::of(cluster.state_version)?;
    if key.policy.rotate_every_ms.is_none() || key.id.suite() != KeySuite::Rsa || rules.generates_rsa {
        return Ok(());
    }
    let message = "an RSA key rotates by itself from state version 5: run `symbolon cluster upgrade --to 5`, or give \
                   --rotate-every never";
    Err(RequiredVersion(5).mark(Refusal::new(ErrorCode::InvalidArgument, message)).into())
}

/// Begins the generation of a new version; the current one signs until the new one is active.
pub(crate) fn rotate(
    tables: &mut Transaction<'_>,
    cx: &Execution<'_>,
    plan: &RosterPlan,
    expires_ms: Option<u64>,
) -> Result<Change, Stop> {
    let key = key_of(tables, cx.body().key)?;
    check_can_generate(Rules::of(cx.cluster.state_version)?, &key)?;
    let size = if let Command::Key(KeyCommand::RotateRsa { size, .. }) = cx.body().action { Some(size) } else { None };
    let source = match (key.id.suite(), size) {
        (KeySuite::Rsa, _) => Source::Rsa(size, Account::of(tables, cx.client)?),
        (_, None) => Source::Direct(cx.body().action.quantum_threshold()),
        (suite, Some(_)) => {
            let message = format!("key `{}` has suite {suite}, and only an RSA key has a size", key.name);
            return refuse(ErrorCode::InvalidArgument, message);
        }
    };
    add_version(tables, cx, plan, source, expires_ms)
}

/// Adds a pending version that is to replace the current one, and waits for an importer to deal its shares.
pub(super) fn add_imported_version(
    tables: &mut Transaction<'_>,
    cx: &Execution<'_>,
    plan: &RosterPlan,
    expires_ms: Option<u64>,
) -> Result<Change, Stop> {
    add_version(tables, cx, plan, Source::Direct(None), expires_ms)
}

fn add_version(
    tables: &mut Transaction<'_>,
    cx: &Execution<'_>,
    plan: &RosterPlan,
    source: Source,
    expires_ms: Option<u64>,
) -> Result<Change, Stop> {
    let key = key_of(tables, cx.body().key)?;
    let absent = absent(cx, key.id.suite(), &source)?;
    let place = |before: &VersionRecord| Placement::rotated(plan, absent, before);
    begin_successor(tables, cx.cluster, key, plan, source, expires_ms, place)
}

/// Cancels the generation of an RSA version, whether it waits or runs.
pub(crate) fn cancel(tables: &mut Transaction<'_>, cx: &Execution<'_>, number: KeyVersion) -> Result<Change, Stop> {
    let key = key_of(tables, cx.body().key)?;
    if rsa_jobs::job(tables, &operation_id(&key.id, number))?.is_none() {
        return refuse(ErrorCode::WrongState, format!("version {number} of key `{}` is not being generated", key.name));
    }
    call_off(tables, cx.cluster, &key.id, number)
}

/// Ends the generation or import of a pending version, which fails.
pub(super) fn call_off(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    key: &KeyId,
    number: KeyVersion,
) -> Result<Change, Stop> {
    let mut version = upkeep::version(tables, key, number)?;
    redistributions::withdraw(tables, cluster, key, &mut version)?;
    version.state = KeyState::Failed;
    tables.put(schema::version(key, number), &version);
    Ok(Change::KeyStates { key: *key, versions: vec![(number, version.state)] })
}

/// Begins a scheduled rotation, which keeps the holders and the awaited nodes. Writes nothing if it is refused.
pub(crate) fn renew(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    key: KeyRecord,
    plan: &RosterPlan,
    expires_ms: Option<u64>,
) -> Result<Change, Stop> {
    check_can_generate(Rules::of(cluster.state_version)?, &key)?;
    let source = if key.id.suite() == KeySuite::Rsa {
        Source::Rsa(None, Account::Schedule(tenants::owning(tables, key.name.as_str())?))
    } else {
        Source::Direct(None)
    };
    let place = |before: &VersionRecord| {
        Ok(Placement {
            plan: plan.clone(),
            awaited: before.awaited().filter(|node| !plan.roster.contains(node)).collect(),
        })
    };
    begin_successor(tables, cluster, key, plan, source, expires_ms, place)
}

fn begin_successor(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    mut key: KeyRecord,
    plan: &RosterPlan,
    source: Source,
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
    begin(tables, cluster, &key, placement, source, expires_ms)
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
        Some(running) if import::is_import(tables, &running.ceremony)? => "is being imported",
        Some(running) if running.moved.is_none() => "is being made",
        // The cluster began this redistribution by itself, so it must not make a client's request fail.
        Some(running) if running.trigger.is_own() && Rules::of(cluster.state_version)?.rotates_during_upkeep => {
            return Ok(());
        }
        Some(_) => "is being refreshed or reshared",
    };
    refuse(ErrorCode::OperationRunning, format!("version {} of key `{}` {what}", key.latest, key.name))
}

/// The smallest size that is no weaker than a key's current version.
fn successor_size(tables: &impl Tables, key: &KeyRecord) -> Result<RsaSize, Stop> {
    let bits = current(tables, key)?.and_then(|version| version.core()?.verifying_key()?.rsa_bits());
    Ok(bits.map(RsaSize::at_least).unwrap_or_default())
}

/// Stores the key with its pending latest version, and begins the operation. Writes nothing if it is refused.
fn begin(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    key: &KeyRecord,
    mut placement: Placement,
    source: Source,
    expires_ms: Option<u64>,
) -> Result<Change, Stop> {
    match source {
        Source::Direct(_) if key.id.suite().is_ml_dsa() => ml_dsa::plan_seats(tables, key, &placement)?,
        Source::Direct(quantum_threshold) => post_quantum::plan_seats(tables, key, &placement, quantum_threshold)?,
        Source::Rsa(size, account) => {
            placement = rsa_jobs::choose_generators(placement)?;
            let size = size.map_or_else(|| successor_size(tables, key), Ok)?;
            Job::new(tables, operation_id(&key.id, key.latest), size, account)?.store(tables);
        }
    }
    let Placement { plan, awaited } = placement;
    let version = VersionRecord {
        expires_ms,
        stale: awaited,
        ends_ms: key.policy.max_age_ms.map(|age| cluster.time_ms.saturating_add(age)),
        ..VersionRecord::pending(key.latest, plan.roster.clone(), plan.threshold, cluster.time_ms)
    };
    tables.put(schema::key_record(&key.id), key);
    tables.put(schema::version(&key.id, key.latest), &version);
    let operation = operations::first_attempt(tables, cluster, key, &plan)?;
    turns::begin(tables, operation)?;
    Ok(Change::GenerationBegun { key: key.id, version: key.latest })
}

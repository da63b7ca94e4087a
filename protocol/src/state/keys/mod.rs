//! Keys and the lifecycle of their versions: activation, suspension, revocation, destruction and policy changes.

pub mod ceremonies;
pub mod classes;
pub mod controls;
pub mod degraded;
pub mod deletion;
pub(crate) mod earlier;
pub(crate) mod generation;
pub(crate) mod import;
pub(crate) mod ml_dsa;
pub(crate) mod obstacles;
pub(crate) mod parents;
pub(crate) mod post_quantum;
pub(crate) mod rotations;
pub(crate) mod rsa_jobs;
pub(crate) mod schedules;
pub(crate) mod serials;
pub(crate) mod staging;

use std::collections::BTreeSet;

use super::audit::revocations;
use super::records::{self, ClusterRecord, DestructionRecord, KeyRecord, VersionRecord};
use super::shares::{self, OwedErasure, redistributions, upkeep};
use super::{Stop, key_of, refuse};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{KeyId, KeyVersion, Name, NodeId};
use crate::base::table::{StoreFault, Tables, Transaction, read, rows};
use crate::base::wire::{Reader, Wire};
use crate::command::request::{Action, Command, KeyPolicy, RequestBody, VersionSelector};
use crate::format::schema::replicated as schema;
use crate::format::v1::genesis::Member;
use crate::model::change::Change;
use crate::model::lifecycle::{Event, KeyState, Verdict, decide};
use crate::model::roster::RosterPlan;

/// Checks that every node of a plan's roster and spares is a member of the cluster.
pub(crate) fn check_members(tables: &impl Tables, plan: &RosterPlan) -> Result<(), Stop> {
    for node in plan.roster.iter().chain(&plan.spares) {
        if read::<Member>(tables, &schema::member(*node))?.is_none() {
            return refuse(
                ErrorCode::InvalidArgument,
                format!("node {node} of the roster is not a member of the cluster"),
            );
        }
    }
    Ok(())
}

fn current(tables: &impl Tables, key: &KeyRecord) -> Result<Option<VersionRecord>, StoreFault> {
    key.current.map_or(Ok(None), |number| read(tables, &schema::version(&key.id, number)))
}

/// Suspends, resumes, revokes or destroys the selected versions, or cancels their destruction.
pub(crate) fn change(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    index: u64,
    body: &RequestBody<Command>,
    action: &Action,
) -> Result<Change, Stop> {
    let key = key_of(tables, body.key)?;
    let event = match action {
        Action::SuspendKey => Event::Suspend,
        Action::ResumeKey => Event::Resume,
        Action::RevokeKey { .. } => Event::Revoke,
        Action::DestroyKey { .. } => Event::Destroy,
        Action::CancelDestroyKey => Event::CancelDestroy,
        _ => return refuse(ErrorCode::Internal, "not a change of state"),
    };
    if event == Event::Resume {
        deletion::check_not_deleted(tables, &key)?;
    }
    if key.id.purpose().protects_data() && matches!(event, Event::Suspend | Event::Resume) {
        return controls::set_suspended(tables, cluster, &key, body.version, event == Event::Suspend);
    }
    if let Action::DestroyKey { confirm, .. } = action {
        check_confirmation(&key.name, confirm)?;
        deletion::check_unlocked(tables, &key, body.version)?;
    }
    let selected = select(tables, &key, body.version)?;
    if event == Event::CancelDestroy {
        deletion::check_separate(tables, &key, &selected)?;
    }
    let mut changed = Vec::new();
    let mut refused = None;
    for mut version in selected {
        match change_version(tables, cluster, &key, &mut version, event, action)? {
            Ok(()) => changed.push((version.number, version.state)),
            Err(refusal) => refused = Some(refusal),
        }
    }
    if let Action::RevokeKey { reason } = action {
        revocations::record(tables, cluster, index, &key, changed.iter().map(|(number, _)| *number), reason)?;
    }
    if event == Event::Suspend && !changed.is_empty() {
        fail_successor(tables, cluster, &key)?;
    }
    if event == Event::CancelDestroy {
        deletion::note_cancelled(tables, &key.id, &changed)?;
    }
    match refused {
        Some(refusal) if changed.is_empty() => Err(Stop::Refused(refusal)),
        None if changed.is_empty() => refuse(ErrorCode::NotFound, format!("key `{}` has no such version", key.name)),
        // Destruction is all or nothing: a caller would not expect one of the selected versions to survive.
        Some(refusal) if event == Event::Destroy => Err(Stop::Refused(refusal)),
        _ => Ok(Change::KeyStates { key: key.id, versions: changed }),
    }
}

/// Ends a pending or staged version, which would otherwise become active in place of the suspended one.
pub(crate) fn fail_successor(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    key: &KeyRecord,
) -> Result<(), StoreFault> {
    staging::abandon(tables, cluster, key)?;
    let newest: Option<VersionRecord> = read(tables, &schema::version(&key.id, key.latest))?;
    let Some(mut next) = newest.filter(|version| version.state == KeyState::Pending) else { return Ok(()) };
    redistributions::withdraw(tables, cluster, &key.id, &mut next)?;
    next.state = KeyState::Failed;
    tables.put(schema::version(&key.id, next.number), &next);
    Ok(())
}

pub(crate) fn check_confirmation(name: &Name, confirm: &Name) -> Result<(), Stop> {
    if name == confirm {
        return Ok(());
    }
    let message = format!("the confirmation `{confirm}` is not the name of the key, `{name}`: type it with --confirm");
    refuse(ErrorCode::InvalidArgument, message)
}

/// The versions of a key that a selector names. Refuses if there are none.
pub(crate) fn select(
    tables: &impl Tables,
    key: &KeyRecord,
    selector: VersionSelector,
) -> Result<Vec<VersionRecord>, Stop> {
    match selector {
        VersionSelector::Active => match current(tables, key)? {
            Some(version) => Ok(vec![version]),
            None => Err(staging::no_active_version(tables, key)?.into()),
        },
        // `All` excludes failed and destroyed versions.
        VersionSelector::All => {
            let mut all = records::versions(tables, &key.id)?;
            all.retain(|v| !matches!(v.state, KeyState::Failed | KeyState::Destroyed));
            if all.is_empty() {
                return refuse(ErrorCode::WrongState, format!("no version of key `{}` is left", key.name));
            }
            Ok(all)
        }
        VersionSelector::Number(number) => match read(tables, &schema::version(&key.id, number))? {
            Some(version) => Ok(vec![version]),
            None => refuse(ErrorCode::NotFound, format!("key `{}` has no version {number}", key.name)),
        },
    }
}

/// Applies a lifecycle event to one version, and stores the version.
fn change_version(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    key: &KeyRecord,
    version: &mut VersionRecord,
    event: Event,
    action: &Action,
) -> Result<Result<(), Refusal>, StoreFault> {
    let state = version.state_at(cluster.time_ms);
    if staging::version(tables, &key.id)? == Some(version.number) {
        if event != Event::Revoke {
            return Ok(Err(staging::refusal(&key.name, version.number)));
        }
        tables.remove(schema::staged(&key.id));
    }
    let to = match decide(state, event) {
        Verdict::To(to) => to,
        // The deletion stays pending, and cancelling it no longer brings back a usable version.
        Verdict::No
            if event == Event::Revoke
                && version.pending_state(cluster).is_some_and(|state| state != KeyState::Revoked) =>
        {
            version.destruction.iter_mut().for_each(|destruction| destruction.before = KeyState::Revoked);
            state
        }
        Verdict::No => return Ok(Err(wrong_state(key, version.number, state, action.name()))),
        Verdict::Back if version.is_pending_deletion(cluster.time_ms) => deletion::state_after_cancel(key, version),
        Verdict::Back => return Ok(Err(wrong_state(key, version.number, state, "cancel destruction"))),
    };
    match action {
        Action::RevokeKey { reason } => {
            // A repeated revocation keeps the first reason.
            version.reason.get_or_insert_with(|| reason.clone());
            if !key.id.purpose().maintains(version.pending_state(cluster).unwrap_or(to)) {
                redistributions::withdraw(tables, cluster, &key.id, version)?;
            }
        }
        Action::DestroyKey { wait_ms, .. } => {
            let wait_ms = deletion::min_wait_ms(tables, cluster, &key.id)?.max(*wait_ms);
            let destruction = DestructionRecord { at_ms: cluster.time_ms.saturating_add(wait_ms), before: state };
            if let Err(refusal) = deletion::schedule_destruction(tables, cluster, key, version, destruction)? {
                return Ok(Err(refusal));
            }
        }
        Action::CancelDestroyKey => {
            if let Some(destruction) = version.destruction.take() {
                tables.remove(schema::destruction(destruction.at_ms, &key.id, version.number));
            }
        }
        _ => {}
    }
    version.state = to;
    if event == Event::CancelDestroy && earlier::is_maintained(tables, &key.id, version.number, to)? {
        upkeep::plan(tables, cluster, key, version)?;
    }
    rotations::plan(tables, cluster, key, version);
    tables.put(schema::version(&key.id, version.number), version);
    Ok(Ok(()))
}

/// The refusal of an action that the state of a version does not allow.
fn wrong_state(key: &KeyRecord, number: KeyVersion, state: KeyState, action: &str) -> Refusal {
    let message = format!("version {number} of key `{}` is {state}: `{action}` is refused", key.name);
    Refusal::new(ErrorCode::WrongState, message)
}

/// Makes a newly generated version the current one, and marks its predecessor as rotated.
pub(crate) fn activate(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    id: &KeyId,
    version: &VersionRecord,
) -> Result<(), Stop> {
    let mut key = key_of(tables, Some(*id))?;
    if let Some(mut before) = current(tables, &key)? {
        // An expired version gets a grace period too: its expiry limits when it signs, not how long its signatures are
        // accepted.
        before.grace_ends_ms = key.policy.grace_ms.map(|grace| cluster.time_ms.saturating_add(grace));
        let was = before.state_at(cluster.time_ms);
        if let Verdict::To(state) = decide(was, Event::Superseded) {
            before.state = state;
            // A rotation must not undo the suspension of the version that it replaces.
            let keeps_signing = was == KeyState::Active && earlier::on_rotated(tables, cluster, id, before.number)?;
            if !keeps_signing && !id.purpose().maintains(state) {
                redistributions::withdraw(tables, cluster, id, &mut before)?;
            }
            rotations::plan(tables, cluster, &key, &mut before);
            if !keeps_signing {
                serials::forget(tables, id, before.number)?;
            }
        }
        tables.put(schema::version(id, before.number), &before);
    }
    key.current = Some(version.number);
    schedules::complete_rotations(tables, &mut key, version);
    tables.put(schema::key_record(id), &key);
    Ok(())
}

/// Replaces the policy of a key. `index` is the log index of the entry.
pub(crate) fn set_policy(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    index: u64,
    id: Option<KeyId>,
    policy: KeyPolicy,
) -> Result<Change, Stop> {
    let mut key = key_of(tables, id)?;
    let longest = key.staleness_of(0);
    key.lowered = (policy.max_staleness_ms < longest).then_some((longest, index));
    let before = std::mem::replace(&mut key.policy, policy);
    key.policy.check_for(key.id.kind())?;
    generation::check_rotation_interval(cluster, &key)?;
    if key.policy.rotate_every_ms.is_some() && key.policy.rotate_every_ms != before.rotate_every_ms {
        obstacles::check_can_rotate_later(tables, &key)?;
    }
    classes::check_key(tables, &key)?;
    if key.policy.max_age_ms != before.max_age_ms {
        limit_age(tables, cluster, &key)?;
    }
    let versions = match key.id.purpose().protects_data() {
        true => records::versions(tables, &key.id)?,
        false => current(tables, &key)?.into_iter().chain(earlier::covered(tables, &key.id)?).collect(),
    };
    for mut version in versions {
        // Reschedule only if the interval changed, so that an unrelated change cannot postpone the next refresh.
        if key.policy.refresh_every_ms != before.refresh_every_ms {
            upkeep::plan(tables, cluster, &key, &mut version)?;
        }
        if (key.policy.rotate_every_ms, key.policy.uses) != (before.rotate_every_ms, before.uses) {
            rotations::plan(tables, cluster, &key, &mut version);
        }
        tables.put(schema::version(&key.id, version.number), &version);
    }
    tables.put(schema::key_record(&key.id), &key);
    Ok(Change::KeyPolicy { key: key.id })
}

/// Applies a new maximum age to the current version and to a pending one. Refuses an age that would expire either at
/// once.
fn limit_age(tables: &mut Transaction<'_>, cluster: &ClusterRecord, key: &KeyRecord) -> Result<(), Stop> {
    for number in key.current.into_iter().chain([key.latest]).collect::<BTreeSet<_>>() {
        let Some(mut version) = read::<VersionRecord>(tables, &schema::version(&key.id, number))? else { continue };
        if !matches!(version.state_at(cluster.time_ms), KeyState::Pending | KeyState::Active | KeyState::Suspended) {
            continue;
        }
        version.ends_ms = key.policy.max_age_ms.map(|age| version.created_ms.saturating_add(age));
        if version.ends_ms.is_some_and(|at| at <= cluster.time_ms) {
            let message = format!("version {number} of key `{}` is older than that: rotate the key first", key.name);
            return refuse(ErrorCode::WrongState, message);
        }
        tables.put(schema::version(&key.id, number), &version);
    }
    Ok(())
}

/// The record of a key that is known to exist.
pub(crate) fn key_of_id(tables: &impl Tables, id: &KeyId) -> Result<KeyRecord, Stop> {
    key_of(tables, Some(*id))
}

/// The versions whose destruction is due and for which `node` must submit a proof of erasure; at most `limit`.
pub(crate) fn owed_destructions(
    tables: &impl Tables,
    node: NodeId,
    now_ms: u64,
    limit: usize,
) -> Result<Vec<OwedErasure>, StoreFault> {
    let mut owed = Vec::new();
    for pair in rows(tables, schema::DESTRUCTIONS) {
        let (row, _) = pair?;
        let (at_ms, key, version) = decode_time_index(&row)?;
        if at_ms > now_ms || owed.len() >= limit {
            return Ok(owed);
        }
        let Some(record) = read::<VersionRecord>(tables, &schema::version(&key, version))? else { continue };
        let Some(below) = record.epoch.next() else { continue };
        // A node repeats its proof if the departure of other holders has since closed every epoch, because only a proof
        // completes the destruction.
        let proved = || record.shares.iter().any(|set| set.erased.contains(&node));
        if record.owes_erasure(node, below) || (proved() && shares::is_erased(tables, &record)?) {
            owed.push(OwedErasure { key, version, below });
        }
    }
    Ok(owed)
}

/// The time of the first destruction that is scheduled after `state_ms`.
///
/// # Errors
/// [`StoreFault`] when the store cannot be read.
pub fn next_destruction(tables: &impl Tables, state_ms: u64) -> Result<Option<u64>, StoreFault> {
    let after = schema::destruction(state_ms, &KeyId::from_bytes([0xff; 32]), KeyVersion::FIRST);
    match tables.scan(schema::DESTRUCTIONS, &after, 1)?.first() {
        Some((row, _)) => Ok(Some(decode_time_index(row)?.0)),
        None => Ok(None),
    }
}

/// The versions in a time-ordered index that are due at `now_ms`, the earliest first; at most `limit`.
pub(crate) fn due_in(
    tables: &impl Tables,
    index: &[u8],
    now_ms: u64,
    limit: usize,
) -> Result<Vec<(KeyId, KeyVersion)>, StoreFault> {
    let mut due = Vec::new();
    for (row, _) in tables.scan(index, b"", limit)? {
        let (at_ms, key, version) = decode_time_index(&row)?;
        if at_ms > now_ms {
            break;
        }
        due.push((key, version));
    }
    Ok(due)
}

/// Decodes the key of a row in a time-ordered index (destructions, refreshes or rotations).
pub(crate) fn decode_time_index(row: &[u8]) -> Result<(u64, KeyId, KeyVersion), StoreFault> {
    let mut reader = Reader::new(row.get(1..).unwrap_or_default());
    let (at_ms, (id, number)): (u64, (KeyId, KeyVersion)) = Wire::take(&mut reader)?;
    Ok((at_ms, id, number))
}

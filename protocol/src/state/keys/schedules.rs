//! Actions that a client scheduled for a key (`docs/spec/rules.md`). Each is executed once, when it is due, under the
//! permissions in force at that time.

use std::collections::{BTreeMap, BTreeSet};

use super::{controls, deletion, generation, rotations};
use crate::base::error::ErrorCode;
use crate::base::id::{KeyId, KeyVersion, Name, RequestId};
use crate::base::identity::PublicKey;
use crate::base::limits;
use crate::base::table::{StoreFault, Tables, Transaction, read};
use crate::base::wire::{Reader, Wire};
use crate::command::request::{Action, Command, Planned, RequestBody, VersionSelector};
use crate::format::schema::replicated as schema;
use crate::format::v1::key::Purpose;
use crate::format::v1::outcome::Outcome;
use crate::model::change::Change;
use crate::model::lifecycle::KeyState;
use crate::model::payload::RAW;
use crate::model::roster::RosterPlan;
use crate::state::access::policy::Approval;
use crate::state::access::principals;
use crate::state::access::rights::{approvals_of, check_again};
use crate::state::audit::log_key;
use crate::state::cluster::clock;
use crate::state::handler::Execution;
use crate::state::records::{ClusterRecord, KeyRecord, VersionRecord};
use crate::state::rules::Rules;
use crate::state::shares::{redistributions, upkeep};
use crate::state::{Stop, key_of, keys, refuse};

/// How long after its date an action that a session scheduled can still run, if it is postponed.
const PRINCIPAL_KEPT_MS: u64 = 90 * 24 * 3_600_000;

/// An action that is scheduled for a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Scheduled {
    /// The action's number, which is never reused for this key.
    pub number: u32,
    /// The requested time of execution, in state time, milliseconds since 1970.
    pub at_ms: u64,
    /// The time of the next attempt; equal to `at_ms` until the first one.
    pub due_ms: u64,
    /// The action.
    pub planned: Planned,
    /// The versions that the action applies to.
    pub version: VersionSelector,
    /// The identity of the client that scheduled the action.
    pub client: PublicKey,
    /// The attributes of the request, which policies can test.
    pub context: BTreeMap<String, String>,
    /// The approvals that the action required and obtained when it was scheduled.
    pub approvals: BTreeSet<Approval>,
    /// The second factor that confirmed the request. It counts only while the client still has that credential.
    pub factor: Option<PublicKey>,
}
crate::wire_struct!(Scheduled { number, at_ms, due_ms, planned, version, client, context, approvals, factor });

impl Scheduled {
    /// Whether the action's one-day retry period is over.
    const fn is_late(&self, now_ms: u64) -> bool {
        now_ms.saturating_sub(self.at_ms) >= limits::SCHEDULE_PATIENCE_MS
    }
}

/// Who scheduled an action, and what it was. Events need this, because entries that execute, miss or cancel the action
/// carry only its number.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Appointment {
    /// Pseudonym of the client.
    pub client: Name,
    /// The action.
    pub planned: Planned,
    /// The requested time of execution, in state time, milliseconds since 1970.
    pub at_ms: u64,
}
crate::wire_struct!(Appointment { client, planned, at_ms });

/// The actions that are scheduled for a key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Schedules {
    /// The highest number assigned so far.
    pub last: u32,
    /// The pending actions, in order of number.
    pub list: Vec<Scheduled>,
}
crate::wire_struct!(Schedules { last, list });

impl Schedules {
    /// Removes an action from the list and returns it.
    fn take(&mut self, number: u32) -> Option<Scheduled> {
        let at = self.list.iter().position(|scheduled| scheduled.number == number)?;
        Some(self.list.remove(at))
    }
}

/// Schedules an action. The request has already been authorised, including any approvals that it requires.
pub(crate) fn schedule(
    tables: &mut Transaction<'_>,
    cx: &Execution<'_>,
    at_ms: u64,
    planned: &Planned,
) -> Result<Change, Stop> {
    let &Execution { cluster, client, request, .. } = cx;
    let body = request.body();
    let approvals = approvals_of(tables, cluster.time_ms, client, body)?;
    let mut key = key_of(tables, body.key)?;
    if at_ms <= cluster.time_ms || at_ms - cluster.time_ms > limits::SCHEDULE_AHEAD_MS {
        return refuse(
            ErrorCode::InvalidArgument,
            "the time of a scheduled action must be in the future, at most ten years ahead",
        );
    }
    if let Planned::Destroy { confirm } = planned {
        keys::check_confirmation(&key.name, confirm)?;
        deletion::check_unlocked(tables, &key, body.version)?;
    }
    if matches!(planned, Planned::Rotate) {
        keys::obstacles::check_can_rotate_later(tables, &key)?;
    }
    if matches!(planned, Planned::Refresh) {
        keys::ml_dsa::check_can_refresh(&key)?;
    }
    if matches!(planned, Planned::Suspend) && key.id.purpose().protects_data() {
        controls::check_whole(&key, body.version)?;
    }
    if let VersionSelector::Number(_) = body.version {
        keys::select(tables, &key, body.version)?;
    }
    // No agent would check the action against its policies when it is due.
    if principals::delegate(tables, &client.key)?.is_some() {
        return refuse(ErrorCode::PermissionDenied, "a delegated session cannot schedule actions");
    }
    let quota = Rules::of(cluster.state_version)?.quotas.schedules;
    if key.schedules.list.len() >= quota {
        let message = format!("{quota} actions are scheduled for key `{}`: cancel one", key.name);
        return refuse(ErrorCode::InvalidArgument, message);
    }
    let Some(number) = key.schedules.last.checked_add(1) else {
        return refuse(ErrorCode::WrongState, "the numbers for scheduled actions of this key are used up");
    };
    key.schedules.last = number;
    key.schedules.list.push(Scheduled {
        number,
        at_ms,
        due_ms: at_ms,
        planned: planned.clone(),
        version: body.version,
        client: client.key,
        context: body.context.clone(),
        approvals,
        factor: request.confirmed_with(&client.credentials),
    });
    let appointment = Appointment { client: Name::pseudonym(&client.key), planned: planned.clone(), at_ms };
    principals::retain(tables, &client.key, at_ms.saturating_add(PRINCIPAL_KEPT_MS))?;
    tables.put(schema::appointment(&key.id, number), &appointment);
    tables.put(schema::schedule(at_ms, &key.id, number), &true);
    tables.put(schema::key_record(&key.id), &key);
    Ok(Change::Scheduled { key: key.id, number })
}

/// Cancels a scheduled action.
pub(crate) fn cancel(tables: &mut Transaction<'_>, id: Option<KeyId>, number: u32) -> Result<Change, Stop> {
    let mut key = key_of(tables, id)?;
    let Some(scheduled) = key.schedules.take(number) else {
        return refuse(ErrorCode::NotFound, format!("no action {number} is scheduled for key `{}`", key.name));
    };
    tables.remove(schema::schedule(scheduled.due_ms, &key.id, number));
    tables.put(schema::key_record(&key.id), &key);
    Ok(Change::ScheduleCancelled { key: key.id })
}

/// Executes a scheduled action, or refuses if it is not due. The first entry removes or postpones the action, so a
/// duplicate does not execute it twice.
pub(crate) fn execute_due(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    index: u64,
    id: &KeyId,
    number: u32,
) -> Result<Outcome, Stop> {
    let key = key_of(tables, Some(*id))?;
    let scheduled = key.schedules.list.iter().find(|scheduled| scheduled.number == number).cloned();
    let Some(scheduled) = scheduled.filter(|scheduled| scheduled.due_ms <= cluster.time_ms) else {
        return refuse(ErrorCode::WrongState, "no such action is due");
    };
    // A gap in state time may be a wrong clock. An action that is due only because of a gap therefore neither destroys
    // a key nor lapses.
    let early_ms = scheduled.at_ms.saturating_sub(clock::settled_at(tables, cluster)?);
    let result = match scheduled.planned {
        Planned::Destroy { .. } if early_ms > 0 => {
            Ok(Outcome::Missed { key: *id, number, why: ErrorCode::RequestNotYetValid, again: true })
        }
        _ => execute(tables, cluster, index, &key, &scheduled).map(Outcome::from),
    };
    let outcome = match result {
        Ok(outcome) => outcome,
        Err(Stop::Fault(fault)) => return Err(fault.into()),
        Err(Stop::Refused(refusal)) => {
            tables.discard_entry();
            let again = early_ms > 0 || (is_transient(refusal.code) && !scheduled.is_late(cluster.time_ms));
            if !again && cluster.has_pending_deletion() {
                deletion::scheduled::lapse(tables, &key, &scheduled)?;
            }
            Outcome::Missed { key: *id, number, why: refusal.code, again }
        }
    };
    let wait_ms = match &outcome {
        // A rotation stays on the list until the new version is active, because the generation may fail.
        Outcome::Generating { version, .. } => {
            tables.put(schema::appointed(id, *version), &number);
            Some(rotations::retry_delay_ms(tables, &key)?)
        }
        // A refresh stays on the list until it commits, but only during the retry period.
        Outcome::Redistributing { version, .. } if !scheduled.is_late(cluster.time_ms) => {
            // The attempt that begins has not failed yet.
            let failed = upkeep::failed_attempts(&upkeep::version(tables, id, *version)?);
            Some(upkeep::retry_delay_ms(failed.saturating_sub(1)))
        }
        Outcome::Missed { again: true, .. } => Some(limits::SCHEDULE_RETRY_MS.max(early_ms)),
        _ => None,
    };
    // The action may have changed the key record, so read it again.
    let mut key = key_of(tables, Some(*id))?;
    tables.remove(schema::schedule(scheduled.due_ms, id, number));
    if let Some(wait_ms) = wait_ms {
        let due_ms = cluster.time_ms.saturating_add(wait_ms);
        if let Some(waiting) = key.schedules.list.iter_mut().find(|waiting| waiting.number == number) {
            waiting.due_ms = due_ms;
        }
        tables.put(schema::schedule(due_ms, id, number), &true);
    } else {
        key.schedules.take(number);
    }
    tables.put(schema::key_record(id), &key);
    Ok(outcome)
}

/// Completes every scheduled rotation that was due when `version` was created, whoever started the generation. Call it
/// when the version becomes active.
pub(crate) fn complete_rotations(tables: &mut Transaction<'_>, key: &mut KeyRecord, version: &VersionRecord) {
    finish(tables, key, |scheduled| scheduled.planned == Planned::Rotate && scheduled.at_ms <= version.created_ms);
}

/// Completes every scheduled refresh of version `of` that was due at `begun_ms`, whoever started the redistribution.
/// Call it when the redistribution commits.
pub(crate) fn complete_refreshes(tables: &mut Transaction<'_>, key: &mut KeyRecord, of: KeyVersion, begun_ms: u64) {
    let is_current = key.current == Some(of);
    let is_selected = |selector| if let VersionSelector::Number(number) = selector { number == of } else { is_current };
    let is_done = |scheduled: &Scheduled| scheduled.planned == Planned::Refresh && scheduled.at_ms <= begun_ms;
    finish(tables, key, |scheduled| is_done(scheduled) && is_selected(scheduled.version));
}

/// Removes the completed actions from the list and from the index.
fn finish(tables: &mut Transaction<'_>, key: &mut KeyRecord, is_done: impl Fn(&Scheduled) -> bool) {
    let (done, left) = std::mem::take(&mut key.schedules.list).into_iter().partition(is_done);
    key.schedules.list = left;
    let done: Vec<Scheduled> = done;
    for scheduled in &done {
        tables.remove(schema::schedule(scheduled.due_ms, &key.id, scheduled.number));
    }
    if !done.is_empty() {
        tables.put(schema::key_record(&key.id), key);
    }
}

/// Checks that a scheduled rotation may be retried after the newest version failed. It may not after the retry period,
/// or if a client aborted the version that this action created.
fn check_retry(
    tables: &impl Tables,
    cluster: &ClusterRecord,
    key: &KeyRecord,
    scheduled: &Scheduled,
) -> Result<(), Stop> {
    let newest = upkeep::version(tables, &key.id, key.latest)?;
    if scheduled.due_ms == scheduled.at_ms || newest.state != KeyState::Failed {
        return Ok(());
    }
    let number = newest.number;
    let name = &key.name;
    let is_own = read::<u32>(tables, &schema::appointed(&key.id, number))? == Some(scheduled.number);
    // An attempt that a client aborted leaves no record in `attempts`.
    if is_own && newest.attempts.last().is_none_or(|attempt| attempt.epoch != newest.epoch) {
        return refuse(ErrorCode::WrongState, format!("version {number} of key `{name}` was ended by a client"));
    }
    if scheduled.is_late(cluster.time_ms) {
        let message =
            format!("version {number} of key `{name}` could not be generated within the one-day retry period");
        return refuse(ErrorCode::RosterUnreachable, message);
    }
    Ok(())
}

/// Whether an action that was refused with this code may succeed later.
const fn is_transient(code: ErrorCode) -> bool {
    matches!(code, ErrorCode::OperationRunning | ErrorCode::BelowThreshold | ErrorCode::RosterUnreachable)
}

/// Executes the action as if it were requested now, under the current permissions. The approvals that it obtained when
/// it was scheduled still count.
fn execute(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    index: u64,
    key: &KeyRecord,
    scheduled: &Scheduled,
) -> Result<Change, Stop> {
    let Some(client) = principals::stored_requester(tables, &scheduled.client)? else {
        return refuse(ErrorCode::UnknownClient, "the client that scheduled this was removed");
    };
    crate::state::access::suspensions::check_active(tables, &client)?;
    let action = scheduled.planned.action().map_or_else(|| next_version(tables, key), Ok)?;
    let body = request_of(cluster, key, scheduled, action.clone());
    let has_factor = scheduled.factor.is_some_and(|factor| client.credentials.contains_key(&factor));
    let approvals = check_again(tables, cluster.time_ms, &client, &body, has_factor)?;
    if !approvals.is_subset(&scheduled.approvals) {
        return refuse(
            ErrorCode::ApprovalNeeded,
            "the action now needs approvals that it did not get when it was scheduled",
        );
    }
    log_key::admit(tables, &client, &body)?;
    if cluster.has_pending_deletion() {
        deletion::scheduled::check_revocation(tables, key, scheduled)?;
    }
    match &action {
        Action::RotateKey { plan, expires_ms } => {
            rotations::check_active(tables, cluster, key)?;
            check_retry(tables, cluster, key, scheduled)?;
            generation::renew(tables, cluster, key.clone(), plan, *expires_ms)
        }
        Action::RefreshKey { .. } => {
            let has_others = key.id.purpose().protects_data() || keys::earlier::had_rule(tables, &key.id)?;
            if has_others && body.version == VersionSelector::Active {
                upkeep::refresh_soon(tables, cluster, &key.id, key.current)?;
            }
            redistributions::begin_requested(tables, cluster, &body)
        }
        _ => keys::change(tables, cluster, index, &body, &action),
    }
}

/// A request body that is equivalent to the scheduled action.
fn request_of(cluster: &ClusterRecord, key: &KeyRecord, scheduled: &Scheduled, action: Action) -> RequestBody<Command> {
    RequestBody {
        cluster: cluster.cluster,
        client: scheduled.client,
        request_id: RequestId::from_bytes([0; 16]),
        not_before_ms: scheduled.at_ms,
        expires_ms: scheduled.at_ms,
        action: action.into(),
        key: Some(key.id),
        version: scheduled.version,
        purpose: Purpose::Sign,
        payload_type: RAW.to_owned(),
        context: scheduled.context.clone(),
        messages: Vec::new(),
    }
}

/// A rotation with the roster, threshold and expiry date of the current version.
fn next_version(tables: &impl Tables, key: &KeyRecord) -> Result<Action, Stop> {
    let number = key.current.unwrap_or(key.latest);
    let version: Option<VersionRecord> = read(tables, &schema::version(&key.id, number))?;
    let Some(version) = version else {
        return refuse(ErrorCode::NotFound, format!("key `{}` has no version {number}", key.name));
    };
    let plan = RosterPlan { roster: version.roster, spares: Vec::new(), threshold: version.threshold };
    Ok(Action::RotateKey { plan, expires_ms: version.expires_ms })
}

/// Scheduled actions that are due, for the reconciler.
///
/// # Errors
/// [`StoreFault`] when the store cannot be read.
pub fn due_schedules(tables: &impl Tables, now_ms: u64, limit: usize) -> Result<Vec<(KeyId, u32)>, StoreFault> {
    let mut due = Vec::new();
    for (row, _) in tables.scan(schema::SCHEDULES, b"", limit)? {
        let mut reader = Reader::new(row.get(1..).unwrap_or_default());
        let (at_ms, (key, number)): (u64, (KeyId, u32)) = Wire::take(&mut reader)?;
        if at_ms > now_ms {
            break;
        }
        due.push((key, number));
    }
    Ok(due)
}

//! Derives events from the entries of the history.

use std::collections::BTreeMap;

use super::{Event, PURPOSE, SECRET};
use crate::base::date::rfc3339;
use crate::base::error::Detail;
use crate::base::id::{Digest, KeyId, KeyVersion, Name};
use crate::base::table::{StoreFault, Tables, read};
use crate::command::entry::{Entry, Payload};
use crate::command::record::Record;
use crate::command::request::config::ConfigCommand;
use crate::command::request::{Action, AsCommand as _, Command, Planned, RequestBody};
use crate::format::schema::replicated as schema;
use crate::format::v1::event_place::Place;
use crate::format::v1::outcome::Outcome;
use crate::model::event_kind::Kind;
use crate::model::lifecycle::KeyState;
use crate::model::origin::KeyOrigin;
use crate::sharing::generate::Vote;
use crate::state::access::principals::label_of;
use crate::state::access::proposals::ProposalRecord;
use crate::state::records::{self, Appointment, KeyRecord, VersionRecord};

/// The request in a log entry.
struct AppliedRequest {
    /// The request as it was logged.
    body: RequestBody<Command>,
    /// The request that took effect: `body` itself, or the proposal that `body` approved.
    done: RequestBody<Command>,
}

impl AppliedRequest {
    fn of(tables: &impl Tables, entry: &Entry) -> Result<Option<Self>, StoreFault> {
        let Payload::Request(request) = &entry.payload else { return Ok(None) };
        let Ok(body) = request.unverified_body() else { return Ok(None) };
        let done = match body.action.proposal() {
            Some(proposal) => proposed(tables, &proposal)?.unwrap_or_else(|| body.clone()),
            None => body.clone(),
        };
        Ok(Some(Self { body, done }))
    }
}

/// The request of a proposal, if the tables still have it.
fn proposed(tables: &impl Tables, proposal: &Digest) -> Result<Option<RequestBody<Command>>, StoreFault> {
    let record: Option<ProposalRecord> = read(tables, &schema::proposal(proposal))?;
    Ok(record.and_then(|record| record.request.unverified_body().ok()))
}

/// The scheduled action that an entry concerns, with its number. The entry creates, runs, misses or cancels it, or ends
/// an operation that it began.
fn scheduled_action(
    tables: &impl Tables,
    record: &Record,
    payload: &Payload,
    asked: Option<&AppliedRequest>,
) -> Result<Option<(u32, Appointment)>, StoreFault> {
    let action = asked.and_then(|asked| asked.done.action.as_action());
    let (key, number) = match (&record.outcome, payload, action) {
        (Outcome::Scheduled { key, number } | Outcome::Missed { key, number, .. }, _, _) => (key, *number),
        (Outcome::KeyChanged { key, .. }, Payload::Scheduled { number, .. }, _) => (key, *number),
        (Outcome::PolicyChanged { key }, _, Some(Action::CancelSchedule { number })) => (key, *number),
        (Outcome::Activated { key, version, .. } | Outcome::AttemptEnded { key, version, .. }, _, _) => {
            match read::<u32>(tables, &schema::appointed(key, *version))? {
                Some(number) => (key, number),
                None => return Ok(None),
            }
        }
        _ => return Ok(None),
    };
    let Some(appointment) = read::<Appointment>(tables, &schema::appointment(key, number))? else { return Ok(None) };
    Ok(Some((number, Appointment { client: records::name_behind(tables, appointment.client)?, ..appointment })))
}

/// The event for a record, if it yields one. `tables` may be of any later state, and supply the names.
///
/// # Errors
/// [`StoreFault`] when they cannot be read.
pub fn told_by(tables: &impl Tables, record: &Record) -> Result<Option<Event>, StoreFault> {
    let Some(entry) = record.entry() else { return Ok(None) };
    let asked = AppliedRequest::of(tables, &entry)?;
    let appointed = scheduled_action(tables, record, &entry.payload, asked.as_ref())?;
    let planned = appointed.as_ref().map(|(_, appointment)| &appointment.planned);
    let Some((kind, mut says)) = classify(tables, record, &entry, asked.as_ref(), planned)? else { return Ok(None) };
    let mut details = BTreeMap::new();
    let key = key_of(&record.outcome);
    let mut keys: Vec<Name> = key.map(|key| name_of(tables, key)).transpose()?.flatten().into_iter().collect();
    if let Some(purpose) = key.map(KeyId::purpose).filter(|purpose| purpose.protects_data()) {
        details.insert(PURPOSE.to_owned(), Detail::Text(purpose.to_string()));
    }
    if let Some(AppliedRequest { body, done }) = &asked {
        let client = label_of(tables, &body.client)?;
        if matches!(body.action, Command::Action(Action::Approve { .. })) && done != body {
            let requester = label_of(tables, &done.client)?;
            says = format!("{says} by {requester}, approved by {client}");
            details.insert("requester".to_owned(), Detail::Text(requester));
        } else {
            says = format!("{says} by {client}");
        }
        let description = done.describe();
        let detail = match &done.action {
            Command::Config(ConfigCommand::Apply(change)) => change.outline(),
            _ => description.detail().to_owned(),
        };
        if !detail.is_empty() {
            says = format!("{says}: {detail}");
        }
        if keys.is_empty() {
            keys.extend(key_named(tables, done)?);
        }
        let mut text = |name: &str, value: String| details.insert(name.to_owned(), Detail::Text(value));
        text("client", client);
        text("request", body.request_id.to_string());
        text("action", done.action.name().to_owned());
        if let Some(Action::RevokeKey { reason }) = done.action.as_action() {
            text("reason", reason.clone());
        }
        if let Some(named) = &description.named {
            text("name", named.to_string());
        }
        if let Some(path) = done.action.secret() {
            text(SECRET, path.to_string());
        }
    }
    if let Some((number, appointment)) = appointed {
        if kind != Kind::KeyScheduled {
            says = format!("{says}; scheduled by {} for {}", appointment.client, rfc3339(appointment.at_ms));
        }
        details.insert("number".to_owned(), Detail::Number(number.into()));
        details.extend(details_of(appointment));
    }
    match &record.outcome {
        Outcome::Waiting { proposal } | Outcome::Dropped { proposal } => {
            details.insert("proposal".to_owned(), Detail::Text(proposal.to_string()));
        }
        Outcome::KeyChanged { versions, .. } => {
            let versions = versions.iter().map(|(version, _)| version.to_string()).collect();
            details.insert("versions".to_owned(), Detail::List(versions));
        }
        Outcome::Activated { version, .. } | Outcome::AttemptEnded { version, .. } => {
            details.insert("versions".to_owned(), Detail::List(vec![version.to_string()]));
        }
        _ => {}
    }
    // The leader chose the entry's time, so the client's signed `not_before_ms` is used as a lower bound.
    let asked_ms = asked.as_ref().map_or(0, |asked| asked.body.not_before_ms);
    let place = Place::of_entry(record.index);
    let time_ms = entry.time_ms.max(asked_ms);
    Ok(Some(Event { place, time_ms, kind, over: false, alarm: String::new(), keys, says, details }))
}

/// The machine-readable details of a scheduled action.
fn details_of(appointment: Appointment) -> impl Iterator<Item = (String, Detail)> {
    let Appointment { client, planned, at_ms } = appointment;
    let by = client.to_string();
    let at = rfc3339(at_ms);
    let action = planned.verb().to_owned();
    let reason = planned.reason().map(|reason| ("reason", reason.to_owned()));
    let all = [("scheduled_by", by), ("scheduled_for", at), ("scheduled_action", action)].into_iter().chain(reason);
    all.map(|(name, value)| (name.to_owned(), Detail::Text(value)))
}

/// The kind of event and a short description. `planned` is the scheduled action that the entry concerns, if any.
fn classify(
    tables: &impl Tables,
    record: &Record,
    entry: &Entry,
    asked: Option<&AppliedRequest>,
    planned: Option<&Planned>,
) -> Result<Option<(Kind, String)>, StoreFault> {
    let command = asked.map(|asked| &asked.done.action);
    let action = command.and_then(Command::as_action);
    let is_done = !matches!(record.outcome, Outcome::Refused(_) | Outcome::Waiting { .. } | Outcome::Dropped { .. });
    if let Some((kind, command)) = command.and_then(Command::event).zip(command).filter(|_| is_done) {
        return Ok(Some((kind, command.name().to_owned())));
    }
    let planned_action = || planned.map_or("a scheduled action", Planned::verb);
    let acted = |name: &str| format!("{} {name}", command.map_or("changed", Command::name)).trim_end().to_owned();
    Ok(Some(match &record.outcome {
        Outcome::Started => (Kind::ClusterChanged, "the cluster started".to_owned()),
        Outcome::Upgraded { to } => {
            (Kind::ClusterChanged, format!("follows the rules of state version {to} now: asked"))
        }
        Outcome::Activated { key, version, .. } if makes_key(&entry.payload) => match *version {
            KeyVersion::FIRST if key.origin() == KeyOrigin::Imported => (Kind::KeyCreated, "imported".to_owned()),
            KeyVersion::FIRST => (Kind::KeyCreated, "created".to_owned()),
            version => (Kind::KeyRotated, format!("version {version} is active from now on")),
        },
        Outcome::AttemptEnded { key, version, next: None, .. } if has_failed(tables, key, *version)? => {
            (Kind::KeyFailed, format!("version {version} could not be made"))
        }
        Outcome::KeyChanged { versions, .. } => {
            let (kind, says) = classify_key_change(action, versions.last().map(|(_, state)| *state));
            let reason = planned.and_then(Planned::reason).map(|reason| format!(": {reason}"));
            (kind, says.to_owned() + &reason.unwrap_or_default())
        }
        Outcome::Scheduled { .. } => (Kind::KeyScheduled, "scheduled".to_owned()),
        Outcome::Missed { why, again: false, .. } => {
            (Kind::KeyScheduleMissed, format!("`{}` could not be done: {why}", planned_action()))
        }
        Outcome::PolicyChanged { .. } if matches!(action, Some(Action::CancelSchedule { .. })) => {
            (Kind::KeyScheduleCancelled, format!("`{}` was called off", planned_action()))
        }
        Outcome::PolicyChanged { .. } => (Kind::KeyChanged, "how it is kept was changed".to_owned()),
        Outcome::ClientChanged { name } => (Kind::ClientChanged, acted(name.as_str())),
        Outcome::AccessChanged { name } => (Kind::PolicyChanged, acted(name.as_str())),
        Outcome::MembershipChanged { .. } => {
            let named = asked.and_then(|asked| asked.done.describe().named);
            (Kind::MemberChanged, acted(named.as_ref().map_or("", Name::as_str)))
        }
        // An approval other than the last one yields no event.
        Outcome::Waiting { .. } if asked.is_some_and(|asked| asked.body.action.proposal().is_none()) => (
            Kind::ApprovalWaiting,
            format!("`{}` waits for approvals, asked", command.map_or("a change", Command::name)),
        ),
        Outcome::Dropped { .. } => (
            Kind::ApprovalDropped,
            format!("`{}` will not be done: dropped", command.map_or("a change", Command::name)),
        ),
        _ => return Ok(None),
    }))
}

/// Whether a vote is for a new version, not for new shares of one.
fn makes_key(payload: &Payload) -> bool {
    matches!(payload, Payload::Generate(Vote::Ready { core, .. }) if core.previous.is_none())
}

fn has_failed(tables: &impl Tables, key: &KeyId, version: KeyVersion) -> Result<bool, StoreFault> {
    let version: Option<VersionRecord> = read(tables, &schema::version(key, version))?;
    Ok(version.is_some_and(|version| version.state == KeyState::Failed))
}

/// Classifies a change of version states. `action` may be unknown, as for the approval of a proposal that is no longer
/// stored.
fn classify_key_change(action: Option<&Action>, state: Option<KeyState>) -> (Kind, &'static str) {
    match (action, state) {
        (Some(Action::CancelDestroyKey), _) => (Kind::KeyDestructionCancelled, "its destruction was called off"),
        (Some(Action::ResumeKey), _) | (_, Some(KeyState::Active)) => (Kind::KeyResumed, "resumed"),
        (Some(Action::SuspendKey), _) | (_, Some(KeyState::Suspended)) => (Kind::KeySuspended, "suspended"),
        (Some(Action::RevokeKey { .. }), Some(KeyState::Destroying)) | (_, Some(KeyState::Revoked)) => {
            (Kind::KeyRevoked, "revoked")
        }
        (_, Some(KeyState::Destroying)) => (Kind::KeyDestroying, "its destruction was ordered"),
        (_, Some(KeyState::Destroyed)) => (Kind::KeyDestroyed, "destroyed"),
        _ => (Kind::KeyChanged, "changed"),
    }
}

const fn key_of(outcome: &Outcome) -> Option<&KeyId> {
    match outcome {
        Outcome::Activated { key, .. }
        | Outcome::AttemptEnded { key, .. }
        | Outcome::KeyChanged { key, .. }
        | Outcome::Scheduled { key, .. }
        | Outcome::Missed { key, .. }
        | Outcome::PolicyChanged { key } => Some(key),
        _ => None,
    }
}

fn name_of(tables: &impl Tables, key: &KeyId) -> Result<Option<Name>, StoreFault> {
    Ok(read::<KeyRecord>(tables, &schema::key_record(key))?.map(|key| key.name))
}

/// The name of the key that a request refers to or would create.
fn key_named(tables: &impl Tables, body: &RequestBody<Command>) -> Result<Option<Name>, StoreFault> {
    match (body.action.creates_key(), &body.key) {
        (Some(create), _) => Ok(Some(create.name.clone())),
        (_, Some(key)) if body.action.names_key() => name_of(tables, key),
        _ => Ok(None),
    }
}

//! Validation of requests beyond what the codec enforces.

use std::collections::BTreeMap;

use super::{Action, AsCommand, Command, Grant, Planned, RequestBody, VersionSelector};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::NodeId;
use crate::base::limits;
use crate::command::statement::Statement;
use crate::format::v1::genesis::valid_address;
use crate::format::v1::key::Purpose;
use crate::model::suite::MlDsaContext;
use crate::model::{deletion, payload};

/// Refuses a request with `invalid_argument`.
pub(super) fn invalid<T>(message: impl Into<String>) -> Result<T, Refusal> {
    Err(Refusal::new(ErrorCode::InvalidArgument, message))
}

/// Where a request is validated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Checked {
    /// On arrival, by the newest rules.
    OnArrival,
    /// In a log entry, under a state version that has ML-DSA or not.
    InLog { has_ml_dsa: bool },
}

/// Validates a request body.
pub(super) fn check_body(body: &RequestBody<impl AsCommand>, checked: Checked) -> Result<(), Refusal> {
    let is_in_log = checked != Checked::OnArrival;
    check_validity_period(body)?;
    check_payload_type(body, is_in_log)?;
    if is_signing(body) && body.purpose == Purpose::Checkpoint {
        Statement::from_context(&body.context)?;
    } else {
        check_context(&body.context, checked)?;
    }
    let command = body.action.as_command();
    check_key_and_messages(body, &command)?;
    if is_in_log && let Command::Action(Action::Audit(question)) = &*command {
        question.check_in_log()?;
    }
    command.check()
}

/// Whether a request asks for signatures, or for their approval.
fn is_signing(body: &RequestBody<impl AsCommand>) -> bool {
    body.action.as_action().is_some_and(Action::names_messages)
}

fn check_validity_period<A>(body: &RequestBody<A>) -> Result<(), Refusal> {
    match body.expires_ms.checked_sub(body.not_before_ms) {
        None | Some(0) => invalid("the request expires before it becomes valid"),
        Some(ms) if ms > limits::REQUEST_LIFETIME_MS => invalid("a request lives at most five minutes"),
        Some(_) => Ok(()),
    }
}

fn check_payload_type(body: &RequestBody<impl AsCommand>, is_in_log: bool) -> Result<(), Refusal> {
    let types = if is_signing(body) { &payload::TYPES[..] } else { &[payload::RAW] };
    // Handshakes and digests never enter the log, where state version 1 must refuse their names as release 0.1.0 does.
    let is_direct = !is_in_log && body.action.as_action() == Some(&Action::Sign);
    let is_later = is_direct && [payload::TLS13_SERVER, payload::DIGEST].contains(&body.payload_type.as_str());
    if is_later || types.contains(&body.payload_type.as_str()) {
        return Ok(());
    }
    let named = &body.payload_type;
    let known = types.join(", ");
    let message = format!("payload type `{named}` is not supported by this version for this request; known: {known}");
    Err(Refusal::new(ErrorCode::Unsupported, message))
}

/// Checks that a request names a key, a version and messages exactly where its command takes them.
fn check_key_and_messages(body: &RequestBody<impl AsCommand>, command: &Command) -> Result<(), Refusal> {
    let is_sign = is_signing(body);
    let evaluates = matches!(*command, Command::Evaluate(_));
    if (is_sign || evaluates) == body.messages.is_empty() {
        return invalid("a request that uses a key names at least one message, every other request none");
    }
    if body.purpose == Purpose::Checkpoint && !matches!(*command, Command::Action(_)) {
        return invalid(format!("`{}` does not apply to the log key", command.name()));
    }
    if evaluates && body.version == VersionSelector::All {
        return invalid(format!("`{}` takes one version of the key", command.name()));
    }
    if body.messages.len() > limits::MESSAGES_PER_REQUEST {
        let message = format!("a request has at most {} messages", limits::MESSAGES_PER_REQUEST);
        return Err(Refusal::new(ErrorCode::TooLarge, message));
    }
    let may_name_version = body.key.is_some() && body.purpose != Purpose::Checkpoint;
    let names_version = may_name_version && matches!(body.version, VersionSelector::Number(_));
    if is_sign && body.version != VersionSelector::Active && !names_version {
        return Err(Refusal::new(
            ErrorCode::Unsupported,
            "a signing request selects one version: the active one, or one by number",
        ));
    }
    if command.names_key() != body.key.is_some() {
        let verb = if command.names_key() { "needs" } else { "takes no" };
        return invalid(format!("`{}` {verb} key id", command.name()));
    }
    Ok(())
}

pub(super) fn check_action(action: &Action) -> Result<(), Refusal> {
    match action {
        Action::CreateKey { plan, tags, policy, ceremony, .. } => {
            plan.check()?;
            policy.check()?;
            ceremony.as_ref().map_or(Ok(()), |ceremony| ceremony.check(plan))?;
            check_tags(tags)
        }
        Action::RotateKey { plan, .. } => plan.check(),
        Action::RefreshKey { absent } => check_absent(absent),
        Action::ReshareKey { plan, .. } if !plan.spares.is_empty() => {
            invalid("a resharing moves the shares to exactly the named roster: it takes no spares")
        }
        Action::ReshareKey { plan, absent } => {
            plan.check()?;
            check_absent(absent)
        }
        Action::SetKeyPolicy { policy } => policy.check(),
        Action::ListOperations { after, .. } if !matches!(after.len(), 0 | 32) => {
            invalid("the cursor of a page of operations must be empty, or an operation's id")
        }
        Action::ListOperations { limit, .. } => check_page(*limit, ""),
        Action::RevokeKey { reason } | Action::ScheduleKey { planned: Planned::Revoke { reason }, .. }
            if reason.is_empty() || reason.len() > limits::REASON_BYTES =>
        {
            invalid(format!("a reason of 1 to {} bytes is needed", limits::REASON_BYTES))
        }
        Action::DestroyKey { wait_ms, .. } => deletion::check_wait(*wait_ms),
        Action::AddClient { grant: Grant { role, keys }, .. } if role.is_steward() && keys != "*" => {
            invalid(format!("the role `{role}` is for the whole cluster: it is given on `*`, not on `{keys}`"))
        }
        Action::AddClient { grant, .. } => grant.check(),
        Action::ListKeys { limit, after, tags } => {
            check_tags(tags)?;
            check_page(*limit, after)
        }
        Action::ListClients { limit, after } | Action::ListGroups { limit, after } => check_page(*limit, after),
        Action::PutPolicy { text, .. } if text.len() > limits::POLICY_BYTES => {
            invalid(format!("a policy has at most {} bytes", limits::POLICY_BYTES))
        }
        Action::AddToGroup { clients, .. } | Action::RemoveFromGroup { clients, .. } if clients.is_empty() => {
            invalid("name at least one client")
        }
        Action::Audit(question) => question.check(),
        Action::ReadEvents { limit, filter, .. } => {
            check_page(*limit, "")?;
            filter.check()
        }
        Action::AddMember { member, .. } | Action::ReplaceMember { member, .. } => {
            check_addresses(&member.peer_address, &member.client_address)?;
            if member.zone.len() <= limits::NAME_BYTES {
                return Ok(());
            }
            invalid(format!("a zone has at most {} bytes", limits::NAME_BYTES))
        }
        Action::MoveMember { peer_address, client_address, .. } => check_addresses(peer_address, client_address),
        Action::AddCredential { kind, .. } => kind.check(),
        Action::SetClass { class, rules: Some(rules) } => rules.check(*class),
        Action::RevokeKey { .. }
        | Action::SuspendKey
        | Action::ResumeKey
        | Action::CancelDestroyKey
        | Action::Sign
        | Action::ShowKey { .. }
        | Action::Status
        | Action::Explain { .. }
        | Action::Doctor
        | Action::ShowBlame { .. }
        | Action::RemoveClient { .. }
        | Action::RemoveMember { .. }
        | Action::ListMembers { .. }
        | Action::UpgradeCluster { .. }
        | Action::PutPolicy { .. }
        | Action::RemovePolicy { .. }
        | Action::AddToGroup { .. }
        | Action::RemoveFromGroup { .. }
        | Action::ListPolicies
        | Action::Approve { .. }
        | Action::Reject { .. }
        | Action::Withdraw { .. }
        | Action::ListProposals
        | Action::AllowSignatures
        | Action::RemoveCredential { .. }
        | Action::AttestCeremony { .. }
        | Action::CloseCeremony { .. }
        | Action::ShowCeremony { .. }
        | Action::ScheduleKey { .. }
        | Action::CancelSchedule { .. }
        | Action::SetClass { .. }
        | Action::ListClasses
        | Action::CheckPolicy { .. } => Ok(()),
    }
}

fn check_addresses(peer: &str, client: &str) -> Result<(), Refusal> {
    for address in [peer, client] {
        if !valid_address(address) {
            let message = format!("`{address}` is not a valid node address: host:port is expected");
            return Err(Refusal::new(ErrorCode::InvalidArgument, message));
        }
    }
    if peer != client {
        return Ok(());
    }
    Err(Refusal::new(ErrorCode::InvalidArgument, "the peer address and the client address must differ"))
}

fn check_absent(absent: &[NodeId]) -> Result<(), Refusal> {
    if absent.len() <= 2 * limits::ROSTER_NODES && absent.is_sorted_by(|a, b| a < b) {
        return Ok(());
    }
    Err(Refusal::new(ErrorCode::InvalidArgument, "absent nodes must be listed once each, in ascending order"))
}

pub(super) fn check_page(limit: u32, after: &str) -> Result<(), Refusal> {
    if (1..=limits::PAGE_ITEMS).contains(&limit) && after.len() <= limits::NAME_BYTES {
        return Ok(());
    }
    Err(Refusal::new(ErrorCode::InvalidArgument, format!("a page has 1 to {} items", limits::PAGE_ITEMS)))
}

/// Checks the limits on a request's attributes.
fn check_context(context: &BTreeMap<String, String>, checked: Checked) -> Result<(), Refusal> {
    let has_ml_dsa = checked != Checked::InLog { has_ml_dsa: false };
    let is_valid = |(name, value): (&String, &String)| {
        is_valid_pair(name, value)
            || (has_ml_dsa && name == MlDsaContext::ATTRIBUTE && value.len() <= 2 * MlDsaContext::MAX_BYTES)
    };
    if context.len() <= limits::CONTEXT && context.iter().all(is_valid) {
        return Ok(());
    }
    let most = limits::CONTEXT;
    let bytes = limits::TAG_BYTES;
    let message = format!("a request has at most {most} attributes, names and values of at most {bytes} bytes");
    Err(Refusal::new(ErrorCode::InvalidArgument, message))
}

fn check_tags(tags: &BTreeMap<String, String>) -> Result<(), Refusal> {
    if tags.len() <= limits::TAGS && tags.iter().all(|(name, value)| is_valid_pair(name, value)) {
        return Ok(());
    }
    let message = format!("at most {} tags, names and values of at most {} bytes", limits::TAGS, limits::TAG_BYTES);
    Err(Refusal::new(ErrorCode::InvalidArgument, message))
}

/// Whether a tag or request attribute has a name, and its name and value are within the size limit.
const fn is_valid_pair(name: &str, value: &str) -> bool {
    !name.is_empty() && name.len() <= limits::TAG_BYTES && value.len() <= limits::TAG_BYTES
}

//! Suspended clients (`docs/spec/approval.md`).
//!
//! One administrator can suspend a client without approvals, so a thief with an administrator's identity can too, and
//! can act first. A suspended client therefore keeps the *remedies*, the commands that lock a thief out again, but
//! cannot run them without a second person.

use std::collections::BTreeSet;

use super::policy::Policies;
use super::principals::{self, Owner};
use super::{clients, consents, delegation, login_roles, policies, proposals};
use crate::base::date::rfc3339;
use crate::base::error::{Detail, ErrorCode, Refusal};
use crate::base::id::Name;
use crate::base::limits;
use crate::base::table::{StoreFault, Tables, Transaction, read, rows};
use crate::base::wire::decode;
use crate::command::request::approval::ApprovalCommand;
use crate::command::request::{Action, ClientCommand, Command};
use crate::format::schema::replicated as schema;
use crate::model::client_status::Suspension;
use crate::model::settings::Setting;
use crate::state::cluster::settings;
use crate::state::handler::Execution;
use crate::state::records::{self, ClientRecord};
use crate::state::{Stop, refuse};

/// The detail of a refusal that names the suspended client.
pub const SUSPENDED: &str = "suspended";

pub(crate) fn of(tables: &impl Tables, client: &Name) -> Result<Option<Suspension>, StoreFault> {
    read(tables, &schema::suspension(client))
}

pub(crate) fn is_suspended(tables: &impl Tables, client: &Name) -> Result<bool, StoreFault> {
    Ok(of(tables, client)?.is_some())
}

pub(crate) fn all(tables: &impl Tables) -> Result<Vec<Suspension>, StoreFault> {
    rows(tables, schema::SUSPENSIONS).map(|row| Ok(decode(&row?.1)?)).collect()
}

/// Refuses a suspended client.
pub(crate) fn check_active(tables: &impl Tables, client: &ClientRecord) -> Result<(), Stop> {
    let Some(Suspension { client, by, since_ms }) = of(tables, &client.name)? else { return Ok(()) };
    let message = format!(
        "client `{client}` is suspended, by `{by}` at {}; `symbolon client resume {client}` ends that",
        rfc3339(since_ms)
    );
    Err(Refusal::new(ErrorCode::PermissionDenied, message).with(SUSPENDED, Detail::Text(client.to_string())).into())
}

/// Whether a command is a remedy: it removes a client or ends a suspension. A suspended client can take part only in
/// these changes.
pub(crate) const fn is_remedy(command: &Command) -> bool {
    matches!(command, Command::Action(Action::RemoveClient { .. }) | Command::Client(ClientCommand::Resume(_)))
}

/// Refuses a suspended client, except for the commands that stay open to it. Those still need their usual rights.
pub(super) fn admit(tables: &impl Tables, client: &ClientRecord, command: &Command) -> Result<(), Stop> {
    let stays_open = match command {
        Command::Action(Action::ListMembers { .. } | Action::ListProposals) => true,
        Command::Approval(ApprovalCommand::ListDetails) => true,
        // These are checked against their proposal, which must be a remedy.
        Command::Approval(ApprovalCommand::Justify { .. }) => true,
        Command::Action(Action::Approve { .. } | Action::Withdraw { .. }) => true,
        Command::Client(ClientCommand::Suspend(_) | ClientCommand::ListSuspended) => client.is_administrator(),
        _ => is_remedy(command) && client.is_administrator(),
    };
    if stays_open { Ok(()) } else { check_active(tables, client) }
}

/// Whether a change must wait for a second person, even if no rule asks for approvals.
pub(crate) fn needs_second_person(
    tables: &impl Tables,
    client: &ClientRecord,
    command: &Command,
) -> Result<bool, StoreFault> {
    Ok(is_remedy(command) && is_suspended(tables, &client.name)?)
}

/// Whether one of these groups approves under some rule.
pub(super) fn is_approver(tables: &impl Tables, groups: &BTreeSet<Name>) -> Result<bool, StoreFault> {
    Ok(!groups.is_empty() && Policies::of(tables)?.approving_groups().any(|group| groups.contains(group)))
}

/// Whether a client approves under some rule.
pub(crate) fn is_approving_client(tables: &impl Tables, name: &Name) -> Result<bool, StoreFault> {
    is_approver(tables, &read(tables, &schema::groups(name))?.unwrap_or_default())
}

/// Whether a command removes an approver, its identity or a second credential, or an administrator's second credential.
/// Such a command is also authorised as `remove from group`.
pub(super) fn weakens_approver(tables: &impl Tables, command: &Command) -> Result<bool, StoreFault> {
    let (Command::Action(Action::RemoveClient { name } | Action::RemoveCredential { client: name, .. })
    | Command::Client(ClientCommand::SetIdentity { name, .. })) = command
    else {
        return Ok(false);
    };
    if !settings::is_enabled(tables, Setting::ClientSuspension)? {
        return Ok(false);
    }
    let target: Option<ClientRecord> = read(tables, &schema::client(name))?;
    let is_administrators_factor = matches!(command, Command::Action(Action::RemoveCredential { .. }))
        && target.is_some_and(|target| target.is_administrator());
    Ok(is_administrators_factor || is_approver(tables, &read(tables, &schema::groups(name))?.unwrap_or_default())?)
}

/// Suspends a client. Its sessions end, and so do its proposals and approvals, apart from remedies.
pub(super) fn suspend(tables: &mut Transaction<'_>, cx: &Execution<'_>, name: &Name) -> Result<(), Stop> {
    let off = "suspending is off: remove the client, or run `symbolon cluster settings --enable client-suspension`";
    settings::require(tables, Setting::ClientSuspension, off)?;
    let client = clients::named(tables, name)?;
    if cx.client.name == *name {
        return refuse(ErrorCode::InvalidArgument, "an administrator cannot suspend itself: another one must");
    }
    if is_suspended(tables, name)? {
        return refuse(ErrorCode::AlreadyExists, format!("client `{name}` is suspended already"));
    }
    let suspension = Suspension { client: name.clone(), by: cx.client.name.clone(), since_ms: cx.cluster.time_ms };
    tables.put(schema::suspension(name), &suspension);
    proposals::expire_on_suspension(tables, cx.cluster.time_ms, &client)?;
    consents::forget(tables, &read(tables, &schema::groups(name))?.unwrap_or_default())?;
    login_roles::move_broker(tables, cx.index, &client.key, &client.key)?;
    principals::end_sessions(tables, cx, &Owner::client(&client))?;
    Ok(delegation::end_sessions(tables, cx.index, name)?)
}

pub(super) fn resume(tables: &mut Transaction<'_>, names: &BTreeSet<Name>) -> Result<(), Stop> {
    let mut has_ended_any = false;
    for name in names {
        has_ended_any |= end(tables, name)?;
    }
    if has_ended_any { Ok(()) } else { refuse(ErrorCode::WrongState, "none of these clients is suspended") }
}

/// Ends a client's suspension, and returns whether it had one. Writes nothing if it had none.
pub(super) fn end(tables: &mut Transaction<'_>, name: &Name) -> Result<bool, StoreFault> {
    let was_suspended = is_suspended(tables, name)?;
    if was_suspended {
        tables.remove(schema::suspension(name));
    }
    Ok(was_suspended)
}

/// Refuses a state in which the only administrator is suspended, and no approver could agree to resume it.
pub(super) fn check_resumable(tables: &impl Tables) -> Result<(), Stop> {
    let administrators = tables.scan(schema::ADMINISTRATORS, b"", limits::ADMINISTRATORS)?;
    let [(_, only)] = administrators.as_slice() else { return Ok(()) };
    let Some(only) = records::client_of(tables, &decode(only).map_err(StoreFault::from)?)? else { return Ok(()) };
    if !is_suspended(tables, &only.name)? {
        return Ok(());
    }
    for (name, groups) in policies::group_page(tables, "", usize::MAX)?.0 {
        if name != only.name && is_approver(tables, &groups)? && super::rights::may_vote(tables, &name, &groups, None)?
        {
            return Ok(());
        }
    }
    let message = format!("afterwards nobody could end the suspension of `{}`, the only administrator", only.name);
    refuse(ErrorCode::LastAdministrator, message)
}

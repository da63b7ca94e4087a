//! `symbolon client suspend` and `client resume`.

use std::collections::BTreeSet;

use symbolon_client::{Client, Error, Name};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::request::{ClientCommand, Command};

use crate::cli::access::{approvers, change, json};
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::enforcement::BARRIER_DEADLINE;
use crate::cli::common::out::{Done, Stop, first_of};
use crate::cli::common::parse;

/// The names that fit one request, at their longest.
const AT_ONCE: usize = 48;

#[derive(Debug, clap::Args)]
pub(crate) struct Resume {
    /// Names of the clients, up to 48
    #[arg(value_name = "NAME", value_parser = parse::name, required_unless_present = "by", num_args = ..=AT_ONCE)]
    names: Vec<Name>,
    /// Resume every client that this administrator has suspended, instead of naming them
    #[arg(long, value_name = "NAME", value_parser = parse::name, conflicts_with = "names")]
    by: Option<Name>,
}

pub(super) async fn suspend(context: &Context, name: &Name) -> Done {
    let client = context.client(BARRIER_DEADLINE).await?;
    let change = client.suspend_client(name).await.map_err(Stop::from).map_err(|stop| {
        let hint = "under dual control, enable the setting before you need it: changing it takes approvals";
        stop.with_hint_for(ErrorCode::WrongState, hint)
            .with_hint_for(ErrorCode::AlreadyExists, "`symbolon client list` shows who suspended it")
            .with_hint_for(ErrorCode::NotFound, "`symbolon client list` names the clients")
    })?;
    context.out.note(&format!(
        "its sessions have ended. If its identity was stolen, go on with `symbolon client remove {name}`; otherwise \
         `symbolon client resume {name}` ends the suspension"
    ));
    change::changed(context, &client, name, &change, &format!("client {name} is suspended"))
}

/// The cluster passes over a name that is not suspended, which would hide a typing error.
async fn check_suspended(client: &Client, names: &BTreeSet<Name>) -> Done {
    let suspended = match client.suspended_clients().await {
        // A policy can permit resuming without listing.
        Err(error) if error.code() == ErrorCode::PermissionDenied => return Ok(()),
        listed => BTreeSet::from_iter(listed?.into_iter().map(|suspension| suspension.client)),
    };
    let others = names - &suspended;
    if others.is_empty() {
        return Ok(());
    }
    let error = Error::new(ErrorCode::WrongState, format!("not a suspended client: {}", first_of(others.iter())));
    Err(error.with_hint("nothing was changed; `symbolon client list` shows who is suspended").into())
}

pub(super) async fn resume(context: &Context, Resume { names, by }: Resume) -> Done {
    let client = context.client(DEADLINE).await?;
    let mut names = BTreeSet::from_iter(names);
    check_suspended(&client, &names).await?;
    let mut left = 0;
    if let Some(by) = by {
        let all = client.suspended_clients().await?.into_iter().filter(|suspension| suspension.by == by);
        let all = Vec::from_iter(all.map(|suspension| suspension.client));
        if all.is_empty() {
            let error = Error::new(ErrorCode::WrongState, format!("no client is suspended by {by}"));
            return Err(error.with_hint("`symbolon client list` shows who is suspended").into());
        }
        left = all.len().saturating_sub(AT_ONCE);
        names.extend(all.into_iter().take(AT_ONCE));
    }
    let command = Command::from(ClientCommand::Resume(names.clone()));
    if let Some(waiting) = approvers::own_waiting(&client).await.iter().find(|waiting| waiting.body.action == command) {
        return Err(approvers::still_waiting(&client, waiting.digest).await.into());
    }
    if left > 0 {
        context.out.warn(&format!("one request resumes {AT_ONCE} clients: afterwards, repeat this for {left} more"));
    }
    let request_id = client.resume_clients(names.clone()).await?.to_string();
    if left > 0 {
        let message = format!("{AT_ONCE} clients are resumed, and {left} are still suspended");
        return Err(Error::new(ErrorCode::WrongState, message).with_hint("run this command again").into());
    }
    if context.out.is_json() {
        return context
            .out
            .json(&json::ClientsResumed { clients: names.iter().map(Name::to_string).collect(), request_id });
    }
    context.out.line(&format!("no longer suspended: {}", first_of(names.iter())))
}

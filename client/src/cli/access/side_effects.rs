//! Warns of what a change of access does beyond what it names: whose access it widens, which login roles it disables,
//! and which data a new tenant takes over.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_client::tenants::Tenant;
use symbolon_client::{Client, Error, Name};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::internal::widening::{AccessRules, ClientAccess, Grantee};
use symbolon_protocol::limits::PAGE_ITEMS;
use symbolon_protocol::request::{Action, Command, LoginCommand, TenantCommand};

use crate::cli::common::clients;
use crate::cli::common::context::Context;
use crate::cli::common::out::{Done, Stop, first_of};

/// Makes a change, and warns of the side effects of its command unless it is refused.
pub(crate) async fn reported<T>(
    context: &Context,
    client: &Client,
    command: impl Into<Command>,
    change: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    let warnings = of(client, &command.into()).await;
    let result = change.await;
    if result.as_ref().err().is_none_or(|error| error.may_take_effect() || error.proposal().is_some()) {
        warnings.iter().for_each(|warning| context.out.warn(warning));
    }
    result
}

/// The warnings about a command that has not run yet.
pub(super) async fn of(client: &Client, command: &Command) -> Vec<String> {
    let found = match command {
        Command::Action(Action::RemoveClient { name }) => disabled_roles(client, name).await,
        Command::Tenant(TenantCommand::Add(tenant)) => taken_over(client, tenant).await,
        _ if AccessRules::can_be_widened_by(command) => widened(client, command).await,
        _ => Ok(Vec::new()),
    };
    match found {
        Ok(warnings) => warnings,
        Err(Stop::Error(error)) => vec![format!("cannot tell whose access this changes: {error}")],
        Err(Stop::Gone | Stop::Told(_)) => Vec::new(),
    }
}

/// What an earlier state version lacks is empty.
fn if_supported<T: Default>(answer: Result<T, Error>) -> Result<T, Error> {
    answer.or_else(|error| if error.code() == ErrorCode::InvalidArgument { Ok(T::default()) } else { Err(error) })
}

async fn widened(client: &Client, command: &Command) -> Done<Vec<String>> {
    // A new policy replaces nothing, and its author may not be allowed to list clients.
    if let Command::Action(Action::PutPolicy { name, .. }) = command
        && client.policies().await?.iter().all(|policy| policy.name != *name)
    {
        return Ok(Vec::new());
    }
    let mut rules = access_rules(client).await?;
    if let Command::Login(LoginCommand::SetSubjects { client: name, .. }) = command
        && let Some(access) = rules.clients.get_mut(name)
    {
        access.subjects = client.subjects(name).await?;
    }
    let widened = rules.widened_by(command).map_err(|fault| Error::new(ErrorCode::InvalidArgument, fault.0))?;
    // Everybody is named: this is the only record of it.
    let warning = |(gain, grantees): (_, BTreeSet<Grantee>)| {
        let grantees = Vec::from_iter(grantees.iter().map(ToString::to_string)).join(", ");
        format!("this widens the access of {grantees}: {gain}")
    };
    Ok(widened.into_iter().map(warning).collect())
}

/// All rules but the clients' subjects, which take a request each.
async fn access_rules(client: &Client) -> Done<AccessRules> {
    let (records, groups, data_grants, login_roles, policies) = tokio::join!(
        clients::all(client),
        client.groups(),
        client.list_data_grants(),
        client.login_roles(),
        client.policies()
    );
    let mut data_grants = if_supported(data_grants)?;
    let mut rules = AccessRules::default();
    for record in records? {
        let data_grants = data_grants.remove(&record.name).unwrap_or_default();
        rules
            .clients
            .insert(record.name, ClientAccess { grants: record.grants, data_grants, ..ClientAccess::default() });
    }
    for (group, members) in groups? {
        for member in members {
            rules.clients.entry(member).or_default().groups.insert(group.clone());
        }
    }
    rules
        .login_roles
        .extend(if_supported(login_roles)?.into_iter().map(|record| (record.role.name.clone(), record.role)));
    rules.policies.extend(policies?.into_iter().map(|policy| (policy.name, policy.text)));
    Ok(rules)
}

/// The login roles that lose a broker.
async fn disabled_roles(client: &Client, broker: &Name) -> Done<Vec<String>> {
    let records = if_supported(client.login_roles().await)?;
    let (disabled, others): (Vec<_>, Vec<_>) = (records.iter().map(|record| &record.role))
        .filter(|role| role.brokers.contains(broker))
        .partition(|role| role.brokers.len() == 1);
    let mut warnings = Vec::new();
    if !disabled.is_empty() {
        let roles = Vec::from_iter(disabled.iter().map(|role| role.name.as_str())).join(" ");
        warnings.push(format!(
            "{broker} is the only broker of these login roles, whose sessions end and which then admit nobody: {roles}. Adding the \
             client again does not undo that: run `symbolon login-role assign-broker CLIENT {roles}`. To change only a \
             broker's key, use `symbolon client set-identity`"
        ));
    }
    if !others.is_empty() {
        let roles = first_of(others.iter().map(|role| &role.name));
        warnings.push(format!("the sessions that {broker} has opened under these login roles end: {roles}"));
    }
    Ok(warnings)
}

/// The keys, secrets and mounts that lie in a tenant before it exists. Only the first page of each is read.
async fn taken_over(client: &Client, tenant: &Tenant) -> Done<Vec<String>> {
    let prefix = format!("{tenant}/");
    let keys = client.list_keys(&prefix, PAGE_ITEMS, &BTreeMap::new()).await?.keys;
    let keys = keys.into_iter().map(|key| key.view.name.to_string()).filter(|name| tenant.contains(name));
    let mut secrets = Vec::new();
    for prefix in [prefix.clone(), format!("@{prefix}")] {
        secrets.extend(
            client.list_secrets(&prefix, None).await?.secrets.iter().map(|secret| secret.record.path.to_string()),
        );
    }
    let mounts = client.mounts(&prefix).await?.mounts.into_iter().map(|mount| mount.path.to_string());
    let found = [("keys", Vec::from_iter(keys)), ("secrets", secrets), ("mounts", mounts.collect())];
    let warning = |(kind, names): (&str, Vec<String>)| {
        format!("tenant {tenant} takes over these {kind}, which its clients can be given: {}", first_of(names.iter()))
    };
    Ok(found.into_iter().filter(|(_, names)| !names.is_empty()).map(warning).collect())
}

//! What a change of access does beyond what it names: whose access it widens, which login roles and delegations it
//! ends, and which data a new tenant takes over.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::Name;
use symbolon_protocol::internal::config::{AccessState, AtomicChange, ConfigCommand};
use symbolon_protocol::internal::widening::{AccessRules, Grantee, Widened};
use symbolon_protocol::limits::PAGE_ITEMS;
use symbolon_protocol::request::{Action, ClientCommand, Command, DataGrant, LoginCommand, Tenant, TenantCommand};
use symbolon_protocol::table::StoreFault;

use super::names::first_of;
use crate::access::delegation::{Collection, Delegations};
use crate::access::registry::{Registered, if_supported};
use crate::base::error::Error;
use crate::transport::client::Client;

/// The warnings about a command that has not run yet.
pub async fn of(client: &Client, command: &Command) -> Vec<String> {
    let found = match command {
        Command::Action(Action::RemoveClient { name }) => {
            tokio::try_join!(disabled_roles(client, name), lost_delegations(client, name))
                .map(|(roles, delegations)| [roles, delegations].concat())
        }
        Command::Client(ClientCommand::RemoveGrants { name, data_grants, .. })
            if data_grants.contains(&DataGrant::delegator()) =>
        {
            tokio::try_join!(widened(client, command), lost_delegations(client, name))
                .map(|(widened, delegations)| [widened, delegations].concat())
        }
        Command::Tenant(TenantCommand::Add(tenant)) => taken_over(client, tenant).await,
        Command::Config(ConfigCommand::Apply(change)) => of_atomic_change(client, change).await,
        _ if AccessRules::can_be_widened_by(command) => widened(client, command).await,
        _ => Ok(Vec::new()),
    };
    found.unwrap_or_else(|error| vec![format!("cannot tell whose access this changes: {error}")])
}

async fn widened(client: &Client, command: &Command) -> Result<Vec<String>, Error> {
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
    widening_warnings(rules.widened_by(command))
}

async fn of_atomic_change(client: &Client, change: &AtomicChange) -> Result<Vec<String>, Error> {
    let before = client.configuration().await?.access;
    if before.digest() != change.replaces {
        return Ok(vec!["access has changed since this was planned, so its last approval will be refused".to_owned()]);
    }
    let after = before.after(&change.last.edits);
    let mut warnings = widening_warnings(AccessRules::from(&before).widened_in(&AccessRules::from(&after)))?;
    for tenant in after.tenants.difference(&before.tenants) {
        warnings.extend(taken_over(client, tenant).await?);
    }
    let is_owner = |state: &AccessState, name| {
        state.clients.get(name).is_some_and(|entry| entry.access.data_grants.contains(&DataGrant::delegator()))
    };
    for name in before.clients.keys().filter(|name| is_owner(&before, *name) && !is_owner(&after, *name)) {
        warnings.extend(lost_delegations(client, name).await?);
    }
    Ok(warnings)
}

fn widening_warnings(widened: Result<Widened, StoreFault>) -> Result<Vec<String>, Error> {
    let widened = widened.map_err(|fault| Error::new(ErrorCode::InvalidArgument, fault.0))?;
    // Everybody is named: this is the only record of it.
    let warning = |(gain, grantees): (_, BTreeSet<Grantee>)| {
        let grantees = Vec::from_iter(grantees.iter().map(ToString::to_string)).join(", ");
        format!("this widens the access of {grantees}: {gain}")
    };
    Ok(widened.into_iter().map(warning).collect())
}

/// All rules but the clients' subjects, which take a request each.
async fn access_rules(client: &Client) -> Result<AccessRules, Error> {
    let (clients, login_roles, policies) =
        tokio::join!(client.registered_clients(), client.login_roles(), client.policies());
    let mut rules = AccessRules::default();
    rules.clients.extend(clients?.into_iter().map(|Registered { record, access }| (record.name, access)));
    rules
        .login_roles
        .extend(if_supported(login_roles)?.into_iter().map(|record| (record.role.name.clone(), record.role)));
    rules.policies.extend(policies?.into_iter().map(|policy| (policy.name, policy.text)));
    Ok(rules)
}

/// The login roles that lose a broker.
async fn disabled_roles(client: &Client, broker: &Name) -> Result<Vec<String>, Error> {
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

/// What ends with an owner.
async fn lost_delegations(client: &Client, owner: &Name) -> Result<Vec<String>, Error> {
    if !client.owners().await?.contains(owner) {
        return Ok(Vec::new());
    }
    let delegations = Delegations::new(client.twin(), owner.clone());
    let policies = delegations.list(&Collection::Policies).await?.len();
    let mounts = delegations.list(&Collection::Mounts).await?.len();
    Ok(vec![format!(
        "the delegated sessions of {owner} end, and its ACL policies ({policies}) and auth mounts ({mounts}) are deleted. \
         Giving the role again does not bring them back. To change only an owner's key, use `symbolon client set-identity`"
    )])
}

/// The keys, secrets and mounts that lie in a tenant before it exists. Only the first page of each is read.
async fn taken_over(client: &Client, tenant: &Tenant) -> Result<Vec<String>, Error> {
    let prefix = format!("{tenant}/");
    let client = client.with_confirmed_lists();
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

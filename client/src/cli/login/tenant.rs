//! `symbolon tenant`.

use clap::Subcommand;
use symbolon_client::Name;
use symbolon_client::tenants::Tenant;
use symbolon_protocol::error::{Detail, ErrorCode};
use symbolon_protocol::policy::TENANT_RULE;
use symbolon_protocol::request::TenantCommand;

use super::json::{TenantEntry, Tenants};
use crate::cli::access::{change, side_effects};
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::enforcement::BARRIER_DEADLINE;
use crate::cli::common::out::{Done, Stop};
use crate::cli::common::parse;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Add a tenant, which owns the keys and secrets below NAME/
    Add(Named),
    /// List tenants with their clients and login roles
    List,
    /// Remove a tenant that has no clients or login roles; its keys and secrets stay
    Remove(Named),
}

#[derive(Debug, clap::Args)]
pub(crate) struct Named {
    /// Name of the tenant: up to 24 characters from a-z 0-9 -
    #[arg(value_parser = parse::tenant)]
    name: Tenant,
}

pub(crate) async fn run(context: &Context, command: Command) -> Done {
    match command {
        Command::Add(Named { name }) => {
            let client = context.client(BARRIER_DEADLINE).await?;
            let change =
                side_effects::reported(context, &client, TenantCommand::Add(name.clone()), client.add_tenant(&name))
                    .await?;
            change::changed(context, &client, name.name(), &change, &format!("tenant {name} is added"))
        }
        Command::Remove(Named { name }) => {
            let client = context.client(BARRIER_DEADLINE).await?;
            let change = client.remove_tenant(&name).await?;
            change::changed(context, &client, name.name(), &change, &format!("tenant {name} is removed"))
        }
        Command::List => list(context).await,
    }
}

async fn list(context: &Context) -> Done {
    let client = context.client(DEADLINE).await?;
    let tenants = client.tenants().await?;
    let groups = client.groups().await?;
    let roles = client.login_roles().await?;
    let entry = |(tenant, added_ms): (Tenant, u64)| {
        let roles = roles.iter().map(|record| &record.role).filter(|role| role.tenant.as_ref() == Some(&tenant));
        TenantEntry {
            name: tenant.to_string(),
            added: parse::rfc3339(added_ms),
            clients: groups.get(&tenant.group()).into_iter().flatten().map(Name::to_string).collect(),
            login_roles: roles.map(|role| role.name.to_string()).collect(),
        }
    };
    let tenants: Vec<_> = tenants.into_iter().map(entry).collect();
    if context.out.is_json() {
        return context.out.json(&Tenants { tenants });
    }
    let rows = tenants.into_iter().map(|one| vec![one.name, one.clients.join(", "), one.login_roles.join(", ")]);
    context.out.table(&["TENANT", "CLIENTS", "LOGIN ROLES"], rows.collect())
}

/// No role helps against a refusal by the tenant's rule, although the usual hint says so.
pub(crate) fn explain_confinement(stop: Stop) -> Stop {
    let is_tenant_rule =
        |policies: &Detail| matches!(policies, Detail::List(names) if names.iter().any(|name| name == TENANT_RULE));
    match &stop {
        Stop::Error(error) if error.details().get("policies").is_some_and(is_tenant_rule) => stop.with_hint_for(
            ErrorCode::PermissionDenied,
            "a tenant's keys and secrets start with its name and a slash; `symbolon session show` names the tenant",
        ),
        _ => stop,
    }
}

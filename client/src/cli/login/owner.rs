//! `symbolon owner`.

use clap::Subcommand;
use symbolon_client::delegation::{Collection, Delegations, Record, RecordId, shown_name, stored_name};
use symbolon_client::tenants::Tenant;
use symbolon_client::{Client, Error, Name};
use symbolon_protocol::error::ErrorCode;

use super::{fields, json, session};
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::out::{Done, is_terminal};
use crate::cli::common::parse;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List the clients that have the role `delegator`
    List,
    /// Show an owner's ACL policies, auth mounts, roles, groups and delegated sessions
    Show {
        /// Name of the owner
        #[arg(value_parser = parse::name)]
        name: Name,
    },
    /// Print the text of an owner's ACL policy
    Policy {
        /// Name of the owner
        #[arg(value_parser = parse::name)]
        name: Name,
        /// Name of the policy
        #[arg(value_parser = policy_name)]
        policy: Name,
    },
}

fn policy_name(text: &str) -> Result<Name, &'static str> {
    stored_name(text).ok_or("this is not a valid policy name")
}

pub(crate) async fn run(context: &Context, command: Command) -> Done {
    let client = context.client(DEADLINE).await?;
    match command {
        Command::List => list(context, &client).await,
        Command::Show { name } => show(context, &client, &name).await,
        Command::Policy { name, policy } => print_policy(context, &client, &name, policy).await,
    }
}

async fn check_owner(client: &Client, name: &Name) -> Done {
    if client.owners().await?.contains(name) {
        return Ok(());
    }
    let error = Error::new(ErrorCode::NotFound, format!("no client `{name}` has the role `delegator`"));
    Err(error.with_hint("`symbolon owner list` shows the owners").into())
}

fn delegations(context: &Context, client: &Client, owner: &Name) -> Delegations {
    Delegations::new(client.with_deadline(context.deadline(DEADLINE)), owner.clone())
}

async fn list(context: &Context, client: &Client) -> Done {
    let groups = client.groups().await?;
    let mut owners = Vec::new();
    for name in client.owners().await? {
        let records = delegations(context, client, &name);
        let (policies, mounts, sessions) = tokio::try_join!(
            records.list(&Collection::Policies),
            records.list(&Collection::Mounts),
            records.tokens(None, usize::MAX)
        )?;
        let mut own = groups.iter().filter(|(_, members)| members.contains(&name));
        owners.push(json::OwnerEntry {
            tenant: own.find_map(|(group, _)| Tenant::of_group(group)).map(|tenant| tenant.to_string()),
            name: name.to_string(),
            policies: policies.len(),
            auth_mounts: mounts.len(),
            sessions: sessions.len(),
        });
    }
    if context.out.is_json() {
        return context.out.json(&json::Owners { owners });
    }
    let row = |one: json::OwnerEntry| {
        let counts = [one.policies, one.auth_mounts, one.sessions].map(|count| count.to_string());
        [one.name, one.tenant.unwrap_or_default()].into_iter().chain(counts).collect()
    };
    context
        .out
        .table(&["OWNER", "TENANT", "POLICIES", "AUTH MOUNTS", "SESSIONS"], owners.into_iter().map(row).collect())
}

async fn read(context: &Context, client: &Client, name: &Name) -> Result<json::OwnerDetails, Error> {
    let records = delegations(context, client, name);
    let (policies, mounts, mut sessions) = tokio::try_join!(
        records.list(&Collection::Policies),
        records.mounts_with_roles(),
        records.tokens(None, usize::MAX)
    )?;
    let (consent, groups, authors) = tokio::try_join!(records.administration(), records.groups(), records.authors())?;
    sessions.sort_by_key(|session| session.opened_ms);
    let policies = policies
        .into_iter()
        .filter_map(|stored| if let Record::Policy(policy) = stored.record { Some(policy) } else { None });
    Ok(json::OwnerDetails {
        name: name.to_string(),
        policies: policies.map(|policy| shown_name(&policy.name)).collect(),
        auth_mounts: mounts.iter().map(json::AuthMount::new).collect(),
        sessions: sessions.iter().map(json::Session::new).collect(),
        administration_by_policy: consent.is_some(),
        groups: groups.iter().map(json::Group::new).collect(),
        authors: authors.into_iter().map(|(record, subjects)| json::Authors { record, subjects }).collect(),
    })
}

async fn show(context: &Context, client: &Client, name: &Name) -> Done {
    check_owner(client, name).await?;
    let owner = read(context, client, name).await?;
    if context.out.is_json() {
        return context.out.json(&owner);
    }
    let administration = if owner.administration_by_policy { "also by policy" } else { "only by its own token" };
    fields::print_fields(
        context,
        [("owner", owner.name), ("policies", owner.policies.join(", ")), ("administered", administration.to_owned())],
    )?;
    let mut rows = Vec::new();
    for mount in &owner.auth_mounts {
        let row =
            |role: &str, policies: String| vec![mount.path.clone(), mount.method.to_owned(), role.to_owned(), policies];
        rows.extend(mount.roles.iter().map(|role| row(&role.name, role.policies.join(", "))));
        rows.extend(mount.roles.is_empty().then(|| row("", String::new())));
    }
    print_section(context, &["AUTH MOUNT", "METHOD", "ROLE", "POLICIES"], rows)?;
    let groups = owner.groups.into_iter().map(|one| {
        vec![one.name, one.auth_mount.unwrap_or_default(), one.alias.unwrap_or_default(), one.policies.join(", ")]
    });
    print_section(context, &["GROUP", "AUTH MOUNT", "ALIAS", "POLICIES"], groups.collect())?;
    let authors = owner.authors.into_iter().map(|one| vec![one.record, one.subjects.join(", ")]);
    print_section(context, &["RECORD", "WRITTEN BY"], authors.collect())?;
    if !owner.sessions.is_empty() {
        context.out.line("")?;
        session::print_table(context, owner.sessions)?;
    }
    Ok(())
}

/// A table after an empty line, unless it has no rows.
fn print_section(context: &Context, columns: &[&str], rows: Vec<Vec<String>>) -> Done {
    if rows.is_empty() {
        return Ok(());
    }
    context.out.line("")?;
    context.out.table(columns, rows)
}

async fn print_policy(context: &Context, client: &Client, owner: &Name, name: Name) -> Done {
    check_owner(client, owner).await?;
    let shown = shown_name(&name);
    let stored = delegations(context, client, owner).get(&RecordId::Policy(name)).await?;
    let Some(Record::Policy(policy)) = stored.map(|stored| stored.record) else {
        let error = Error::new(ErrorCode::NotFound, format!("owner `{owner}` has stored no ACL policy `{shown}`"));
        return Err(error.with_hint(format!("`symbolon owner show {owner}` lists its policies")).into());
    };
    if context.out.is_json() {
        context.out.json(&json::AclPolicy { owner: owner.to_string(), name: shown, text: policy.text })
    } else if is_terminal() {
        context.out.block(policy.text.trim_end())
    } else {
        context.out.raw(policy.text.as_bytes())
    }
}

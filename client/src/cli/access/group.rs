//! `symbolon group`.

use std::collections::BTreeSet;

use clap::Subcommand;
use symbolon_client::Name;
use symbolon_protocol::request::Action;

use super::{approvers, change, json, side_effects};
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::enforcement::BARRIER_DEADLINE;
use crate::cli::common::out::Done;
use crate::cli::common::parse;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Add clients to a group, creating it if necessary
    Add(Members),
    /// List groups with their clients
    List,
    /// Remove clients from a group
    Remove(Members),
}

#[derive(Debug, clap::Args)]
pub(crate) struct Members {
    /// Name of the group; policies refer to it as Group::"NAME"
    #[arg(value_parser = parse::name)]
    group: Name,
    /// Names of registered clients
    #[arg(value_parser = parse::name, required = true)]
    clients: Vec<Name>,
}

pub(crate) async fn run(context: &Context, command: Command) -> Done {
    match command {
        Command::Add(Members { group, clients }) => {
            let client = context.client(BARRIER_DEADLINE).await?;
            let change = client.add_to_group(&group, clients.iter().cloned().collect()).await?;
            change::changed(context, &client, &group, &change, &format!("{} in group {group}", are(&clients)))
        }
        Command::Remove(Members { group, clients }) => {
            let client = context.client(BARRIER_DEADLINE).await?;
            let members = BTreeSet::from_iter(clients.iter().cloned());
            let command = Action::RemoveFromGroup { group: group.clone(), clients: members.clone() };
            let change =
                side_effects::reported(context, &client, command, client.remove_from_group(&group, members)).await?;
            approvers::warn_after_removal(context, &client, &[group.clone()].into()).await;
            change::changed(context, &client, &group, &change, &format!("{} not in group {group}", are(&clients)))
        }
        Command::List => list(context).await,
    }
}

fn are(clients: &[Name]) -> String {
    let names: Vec<&str> = clients.iter().map(Name::as_str).collect();
    format!("{} {}", names.join(", "), if names.len() == 1 { "is" } else { "are" })
}

async fn list(context: &Context) -> Done {
    let groups = context.client(DEADLINE).await?.groups().await?;
    let named =
        groups.iter().map(|(group, clients)| (group.to_string(), clients.iter().map(Name::to_string).collect()));
    if context.out.is_json() {
        return context.out.json(&json::Groups { groups: named.collect() });
    }
    let rows = named.map(|(group, clients): (String, Vec<String>)| vec![group, clients.join(", ")]);
    context.out.table(&["GROUP", "CLIENTS"], rows.collect())
}

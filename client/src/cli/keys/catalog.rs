//! `symbolon catalog list|remove`.

use clap::Subcommand;
use symbolon_client::Name;

use super::json::{Entry, Listing, Removed};
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::out::Done;
use crate::cli::common::parse;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List the entries that this client may see
    List {
        /// Only names with this prefix
        #[arg(default_value = "")]
        prefix: String,
    },
    /// Remove an entry and its labels; if it is an alias, the alias stops working
    Remove {
        /// Name of the entry
        #[arg(value_parser = parse::name)]
        name: Name,
    },
}

pub(crate) async fn run(context: &Context, command: Command) -> Done {
    match command {
        Command::List { prefix } => list(context, &prefix).await,
        Command::Remove { name } => {
            let request = context.client(DEADLINE).await?.remove_catalog_entry(&name).await?;
            if context.out.is_json() {
                return context.out.json(&Removed { name: name.to_string(), request_id: request.to_string() });
            }
            context.out.line(&format!("catalog entry {name} is removed"))
        }
    }
}

async fn list(context: &Context, prefix: &str) -> Done {
    let client = context.client(DEADLINE).await?;
    let mut entries = Vec::new();
    let mut next = Some(String::new());
    while let Some(after) = next {
        let page = client.list_catalog(prefix, &after).await?;
        entries.extend(page.entries.into_iter().map(Entry::from));
        next = page.next.map(|name| name.to_string());
    }
    if context.out.is_json() {
        return context.out.json(&Listing { entries });
    }
    let rows = entries.into_iter().map(|Entry { name, target, labels, updated, .. }| {
        vec![name, target.unwrap_or_default(), updated, labels.into_keys().collect::<Vec<_>>().join(", ")]
    });
    context.out.table(&["NAME", "ALIAS OF", "CHANGED", "LABELS"], rows.collect())
}

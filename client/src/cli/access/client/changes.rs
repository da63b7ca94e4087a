//! `symbolon client changes`: what a client has changed, from the history.

mod undo;

use std::collections::BTreeSet;
use std::time::Duration;

use symbolon_client::{Client, Error, Name, now_ms};
use symbolon_protocol::audit::event::Filter;
use symbolon_protocol::audit::question::{LogLine, Page};
use symbolon_protocol::entry::Payload;
use symbolon_protocol::limits::PAGE_ITEMS;
use symbolon_protocol::outcome::Outcome;

use self::undo::Present;
use crate::cli::access::json::{ClientChange, ClientChanges};
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::out::Done;
use crate::cli::common::parse::{self, When, rfc3339};

/// How long a removal searches the history for what its client has left.
const SEARCH: Duration = Duration::from_secs(3);
/// How many leftovers a removal names.
const NAMED: usize = 10;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of the client, which may have been removed, or its public key
    client: String,
    /// Start time: 2027-01-31, 2027-01-31T12:00:00Z or a duration before now such as 7d [default: all of the history]
    #[arg(long, value_name = "DATE", value_parser = parse::when)]
    since: Option<When>,
}

pub(super) async fn run(context: &Context, Args { client: name, since }: Args) -> Done {
    let client = context.client(DEADLINE).await?;
    let mut changes = find(&client, &name, since.map_or(0, |since| since.before_ms(now_ms()))).await?;
    changes.reverse();
    if context.out.is_json() {
        return context.out.json(&ClientChanges { client: name, changes });
    }
    let rows = changes.iter().map(|ClientChange { index, time, action, key, detail, outcome, .. }| {
        let key = key.as_deref().unwrap_or("-");
        [&index.to_string(), time.as_str(), action, key, detail, outcome].map(str::to_owned).into()
    });
    context.out.table(&["INDEX", "TIME", "ACTION", "KEY", "DETAIL", "OUTCOME"], rows.collect())?;
    if changes.iter().any(|change| !change.undo.is_empty()) {
        context.out.line("")?;
        context.out.line("Still in effect. Undo what was not meant:")?;
    }
    for change in changes.iter().rev() {
        change.undo.iter().try_for_each(|command| context.out.line(&format!("  {command}    # {}", change.index)))?;
    }
    context.out.note(&format!("uses of keys are not changes: `symbolon audit search --client {name}` lists them"));
    Ok(())
}

/// Names what outlasts a client that has just been removed.
pub(crate) async fn warn_of_leftovers(context: &Context, client: &Client, name: &Name) {
    let found = tokio::time::timeout(SEARCH, find(client, name.as_str(), 0)).await;
    let changes = found.into_iter().flatten().flatten();
    let leftovers = changes.flat_map(|ClientChange { action, time, undo, .. }| {
        undo.into_iter()
            .map(move |command| format!("its `{action}` of {time} is still in effect; `{command}` undoes it"))
    });
    leftovers.take(NAMED).for_each(|leftover| context.out.warn(&leftover));
    context.out.note(&format!(
        "its proposals and the actions of `key schedule` will not be carried out. Its other changes stay, also pending \
         deletions and custodians: `symbolon client changes {name}` lists them"
    ));
}

/// The requests of a client that were not refused, newest first.
async fn find(client: &Client, name: &str, since_ms: u64) -> Result<Vec<ClientChange>, Error> {
    let filter = Filter {
        key: None,
        client: Some(name.to_owned()),
        action: None,
        since_ms,
        until_ms: u64::MAX,
        nodes: false,
        refused: false,
    };
    let mut present = Present::new(client);
    let mut requests = BTreeSet::new();
    let mut named = BTreeSet::new();
    let mut changes = Vec::new();
    let mut next = Some(u64::MAX);
    while let Some(from) = next {
        let page = client.audit_log(Page { from, down: true, limit: PAGE_ITEMS }, &filter).await?;
        next = page.next.filter(|next| *next < from);
        for LogLine { record, key, .. } in page.lines {
            let Some(entry) = record.entry() else { continue };
            let Payload::Request(request) = entry.payload else { continue };
            let Ok(body) = request.unverified_body() else { continue };
            let outcome = match record.outcome {
                Outcome::Refused(_) => continue,
                Outcome::Waiting { proposal } if proposal == request.digest() => "proposed",
                _ => "done",
            };
            // A request can be in the log twice.
            if !requests.insert(request.digest()) {
                continue;
            }
            let mut undo = present.undo(&body.action, key.as_ref()).await?;
            undo.retain(|command| named.insert(command.clone()));
            changes.push(ClientChange {
                index: record.index,
                time: rfc3339(entry.time_ms),
                action: body.action.name(),
                key: key.as_ref().map(Name::to_string),
                detail: symbolon_protocol::audit::event::Event::of(&record).detail,
                outcome,
                undo,
            });
        }
    }
    Ok(changes)
}

//! `symbolon client changes`: what a client has changed, from the history.

mod undo;

use std::collections::BTreeSet;
use std::time::Duration;

use symbolon_client::{Client, Error, Name, now_ms};
use symbolon_files::escape;
use symbolon_protocol::audit::event::{Event, Filter};
use symbolon_protocol::audit::question::LogLine;
use symbolon_protocol::entry::Payload;
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::request::{Action, AsCommand as _, BackupCommand, Command, DeletionCommand, SecretCommand};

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
    let (made, missing_before) = made_by(&client, &name, since.map_or(0, |since| since.before_ms(now_ms()))).await?;
    let mut changes = described(&client, &made).await?;
    changes.reverse();
    if let Some(time) = &missing_before {
        context.out.warn(&format!(
            "changes before {time} are missing, because no majority of the nodes still has them: try `symbolon audit log` \
             at the oldest node, or an export"
        ));
    }
    if context.out.is_json() {
        return context.out.json(&ClientChanges { client: name, changes, missing_before });
    }
    let rows = changes.iter().map(|ClientChange { index, time, action, key, named, detail, outcome, .. }| {
        let on = key.as_deref().or(named.as_deref()).unwrap_or("-");
        [&index.to_string(), time.as_str(), action, on, detail, outcome].map(str::to_owned).into()
    });
    context.out.table(&["INDEX", "TIME", "ACTION", "ON", "DETAIL", "OUTCOME"], rows.collect())?;
    if changes.iter().any(|change| !change.undo.is_empty()) {
        context.out.line("")?;
        context.out.line("Still in effect. Undo what was not meant:")?;
    }
    for change in changes.iter().rev() {
        change.undo.iter().try_for_each(|command| context.out.line(&format!("  {command}    # {}", change.index)))?;
    }
    let option = match name.parse::<PublicKey>() {
        Ok(_) => "--token",
        Err(_) if name.contains(':') => "--subject",
        Err(_) => "--client",
    };
    let command = format!("symbolon audit search {option} {}", escape::shell(&name));
    context.out.note(&format!("uses of keys are not changes: `{command}` lists them"));
    Ok(())
}

/// Names what outlasts a client that has just been removed.
pub(crate) async fn warn_of_leftovers(context: &Context, client: &Client, name: &Name) {
    let find = async {
        let (mut made, _) = made_by(client, name.as_str(), 0).await?;
        made.retain(|made| !is_routine(&made.command));
        described(client, &made).await
    };
    let found = tokio::time::timeout(SEARCH, find).await;
    let changes = found.into_iter().flatten().flatten();
    let leftovers = changes.flat_map(|ClientChange { action, time, undo, .. }| {
        undo.into_iter()
            .map(move |command| format!("its `{action}` of {time} is still in effect; `{command}` undoes it"))
    });
    leftovers.take(NAMED).for_each(|leftover| context.out.warn(&leftover));
    context.out.note(&format!(
        "the proposals and scheduled actions of `{name}` will not be carried out. Its other changes stay, including \
         pending deletions and custodians: `symbolon client changes {name}` lists them"
    ));
}

/// Whether a change is of the kind that an honest client leaves many of, and that gives nobody access.
fn is_routine(command: &Command) -> bool {
    match command {
        _ if matches!(command.as_action(), Some(Action::CreateKey { .. })) => true,
        Command::Secret(command) => !matches!(command, SecretCommand::Share { .. }),
        Command::Action(action) => matches!(action, Action::SetKeyPolicy { .. } | Action::RemoveClient { .. }),
        Command::Deletion(command) => matches!(command, DeletionCommand::SetRules { .. }),
        Command::Backup(command) => matches!(command, BackupCommand::Include { .. }),
        _ => matches!(command, Command::Signing(_)),
    }
}

/// A request that was executed or proposed.
struct Made {
    line: LogLine,
    command: Command,
    is_proposal: bool,
}

/// The requests of a client that were not refused, oldest first, and the time before which some may be missing.
async fn made_by(client: &Client, name: &str, since_ms: u64) -> Result<(Vec<Made>, Option<String>), Error> {
    let filter = Filter { client: Some(name.to_owned()), since_ms, ..Filter::default() };
    let mut requests = BTreeSet::new();
    let mut made = Vec::new();
    let collect = |line: LogLine| {
        let Some(Payload::Request(request)) = line.record.entry().map(|entry| entry.payload) else { return };
        let Ok(body) = request.unverified_body() else { return };
        // A request can be in the log twice.
        if !matches!(line.record.outcome, Outcome::Refused(_)) && requests.insert(request.digest()) {
            let is_proposal = line.record.outcome == Outcome::Waiting { proposal: request.digest() };
            made.push(Made { line, command: body.action, is_proposal });
        }
    };
    let start = client.visit_confirmed_history(&filter, collect).await?;
    Ok((made, (!start.covers(since_ms)).then(|| rfc3339(start.time_ms))))
}

/// The requests in `made` with the commands that undo them, newest first.
async fn described(client: &Client, made: &[Made]) -> Result<Vec<ClientChange>, Error> {
    let mut present = Present::new(client, made.iter().map(|made| &made.command));
    let mut suggested = BTreeSet::new();
    let mut changes = Vec::new();
    for Made { line, command, is_proposal } in made.iter().rev() {
        let mut undo = present.undo(command, line).await?;
        undo.retain(|command| suggested.insert(command.clone()));
        let Event { time_ms, action, named, detail, .. } = Event::of(&line.record);
        changes.push(ClientChange {
            index: line.record.index,
            time: rfc3339(time_ms.unwrap_or_default()),
            action,
            key: line.key.as_ref().map(Name::to_string),
            named: named.as_ref().map(Name::to_string),
            detail,
            outcome: if *is_proposal { "proposed" } else { "done" },
            undo,
        });
    }
    Ok(changes)
}

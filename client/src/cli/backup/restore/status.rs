//! `symbolon restore status`.

use symbolon_client::{Client, Error};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::state::restore::Stage;
use symbolon_protocol::state::restore::view::RestoreView;

use super::steps;
use crate::cli::backup::json;
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::out::{Done, first_of};

pub(super) async fn run(context: &Context, check: bool) -> Done {
    let client = context.client(DEADLINE).await?;
    let view = client.restore_status().await?;
    let document = document(&client, &view).await?;
    show(context, &document)?;
    let message = match &document.steps {
        _ if !check => return Ok(()),
        _ if view.record.stage != Stage::Finished => "the restore is not finished",
        Some(left) if left.is_empty() => return Ok(()),
        Some(_) => "the restore has left steps to do",
        None => "below state version 4, the cluster cannot tell what is left to do",
    };
    Err(Error::new(ErrorCode::WrongState, message).with_hint("follow the steps above").into())
}

pub(super) async fn document(client: &Client, view: &RestoreView) -> Done<json::Restore> {
    // The steps are complete only once the import has ended.
    let steps = client.restore_steps().await?;
    let left = match &steps {
        Some(steps) if view.record.stage != Stage::Importing => {
            Some(steps::documents(client, steps, view.record.stage).await)
        }
        _ => None,
    };
    let owners = steps.as_ref().map(|steps| steps.waiting_owners.clone()).unwrap_or_default();
    // A restored policy may hide this from the administrators.
    let custody = client.backups(0).await.ok().and_then(|overview| overview.custody);
    Ok(json::Restore {
        strict: steps.as_ref().is_some_and(|steps| steps.is_strict),
        steps: left,
        next_custody: json::Custodians::new(custody.as_ref()).next,
        ..json::Restore::new(view, &owners)
    })
}

pub(super) fn show(context: &Context, restore: &json::Restore) -> Done {
    let out = &context.out;
    if out.is_json() {
        return out.json(restore);
    }
    let kind = if restore.strict { "strict restore" } else { "restore" };
    out.line(&format!("{kind} from cluster {}: {}", restore.source, restore.stage))?;
    if let (Some(index), Some(time)) = (restore.source_index, &restore.source_time) {
        out.line(&format!("as of its entry {index}, {time}"))?;
    }
    restore.updates.iter().try_for_each(|update| out.line(&format!("since then: {update}")))?;
    let list = |numbers: &[u32]| if numbers.is_empty() { "-".to_owned() } else { first_of(numbers.iter()) };
    if !restore.keys.is_empty() {
        let rows = restore.keys.iter().map(|key| {
            let state = match key.state {
                Some(_) if key.awaits_confirmation => "awaits confirmation",
                Some(state) => state,
                None if key.missing.is_empty() => "skipped: no version in the backup",
                None => "not restored",
            };
            vec![
                key.name.clone(),
                state.to_owned(),
                list(&key.restored),
                list(&key.missing),
                String::from(if key.included { "yes" } else { "no" }),
            ]
        });
        out.line("")?;
        out.table(&["KEY", "STATE", "RESTORED", "MISSING", "IN BACKUPS"], rows.collect())?;
    }
    if !restore.clients.is_empty() {
        let rows = restore.clients.iter().map(|client| {
            let awaits = if client.only_by_name { "only with --operator or --client" } else { "awaits confirmation" };
            let state = client.conflict.clone().unwrap_or_else(|| awaits.to_owned());
            vec![client.name.clone(), client.shown_roles.join(", "), client.groups.join(", "), state]
        });
        out.line("")?;
        out.table(&["CLIENT", "ROLES", "GROUPS", "STATE"], rows.collect())?;
    }
    match (restore.secret_versions, restore.unreadable_secret_versions) {
        (0, 0) => {}
        (1, 0) => out.line("1 version of a secret is restored")?,
        (count, 0) => out.line(&format!("{count} versions of secrets are restored"))?,
        (count, lost) => {
            out.line(&format!("{count} versions of secrets are restored; {lost} lack their key version"))?
        }
    }
    if let Some(custody) = &restore.custody {
        out.line(&format!("later backups go to {}", custody.summary()))?;
    }
    if let Some(next) = &restore.next_custody {
        let next = next.summary();
        out.line(&format!("after the delay they go to {next}, unless you run `symbolon custodian cancel`"))?;
    }
    if !restore.policies.is_empty() {
        out.line(&format!("policies in force: {}", restore.policies.join(", ")))?;
    }
    if let Some(left) = &restore.steps
        && (!left.is_empty() || restore.stage == Stage::Finished.name())
    {
        steps::show(context, left)?;
    }
    if restore.stage == Stage::Confirming.name() {
        let mut suggested = restore.steps.iter().flatten().map(|step| step.command.as_str());
        let command = suggested.find(|command| command.contains("confirm --all"));
        let command = command.unwrap_or("symbolon restore confirm --all");
        out.note(&format!("leave out what was withdrawn since, then run `{command}`"));
    }
    Ok(())
}

//! `symbolon restore confirm`.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_client::backup::{Confirmation, RestoreStep, RestoreSteps, RevertedFor};
use symbolon_client::mounts::Engine;
use symbolon_client::{Client, Error, Name, PlanOptions, now_ms};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::request::{Grant, Role, VersionSelector};
use symbolon_protocol::state::records::ClientRecord;
use symbolon_protocol::state::restore::Stage;
use symbolon_protocol::state::restore::view::RestoreView;

use super::{known, steps};
use crate::cli::backup::json;
use crate::cli::common::context::{Context, KEY_DEADLINE};
use crate::cli::common::names::counted;
use crate::cli::common::out::{Done, first_of, usage};
use crate::cli::common::parse;

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("what").multiple(true))]
#[command(group = clap::ArgGroup::new("any").args(["all", "none", "keys", "clients", "mounts"]).required(true).multiple(true))]
pub(crate) struct Confirm {
    /// Confirm every key that was in use, and every client but former administrators and operators. A strict restore
    /// also leaves out what was withdrawn later, unless --key or --client names it
    #[arg(long, group = "what", conflicts_with = "none")]
    all: bool,
    /// Confirm nothing: keys stay suspended until `key resume`, and clients must be added again
    #[arg(long, group = "what", conflicts_with_all = ["keys", "clients", "operators"])]
    none: bool,
    /// Keys to confirm; the others stay suspended
    #[arg(long = "key", group = "what", value_name = "KEY,...", value_delimiter = ',', value_parser = parse::name)]
    keys: Vec<Name>,
    /// Clients to confirm; the others are removed
    #[arg(long = "client", group = "what", value_name = "NAME,...", value_delimiter = ',', value_parser = parse::name)]
    clients: Vec<Name>,
    /// Former operators to confirm and to appoint again; name only those whose identities are still safe
    #[arg(long = "operator", requires = "what", value_name = "NAME,...", value_delimiter = ',', value_parser = parse::name)]
    operators: Vec<Name>,
    /// Database mounts whose databases this cluster takes over; never in a drill. Without other options, this confirms
    /// nothing else, and works after the restore is finished too
    #[arg(long = "mount", value_name = "PATH,...", value_delimiter = ',', value_parser = parse::name)]
    mounts: Vec<Name>,
    /// With --all: keys that stay suspended
    #[arg(long, requires = "all", value_name = "KEY,...", value_delimiter = ',', value_parser = parse::name)]
    except_key: Vec<Name>,
    /// With --all: clients to remove
    #[arg(long, requires = "all", value_name = "NAME,...", value_delimiter = ',', value_parser = parse::name)]
    except_client: Vec<Name>,
    /// Restored policies to remove, such as one that locks the new administrators out
    #[arg(long, requires = "what", value_name = "NAME,...", value_delimiter = ',', value_parser = parse::name)]
    drop_policy: Vec<Name>,
    /// Finish even if some key versions are missing. They and the data that they protect can then never be restored
    /// into this cluster
    #[arg(long, requires = "what")]
    abandon_missing: bool,
}

/// The keys and clients that a strict restore confirms only by name.
fn withdrawn(steps: &RestoreSteps) -> BTreeSet<RevertedFor> {
    steps.open.iter().filter(|_| steps.is_strict).filter_map(|step| step.withdrawn(now_ms())).collect()
}

/// Confirms those of them that are selected, one by one. Returns the rest of the selection.
async fn confirm_withdrawn(
    client: &Client,
    view: &RestoreView,
    steps: &RestoreSteps,
    mut selected: Confirmation,
) -> Result<Confirmation, Error> {
    let ids = BTreeMap::from_iter(view.keys.iter().map(|key| (&key.name, key.id)));
    for subject in withdrawn(steps) {
        let is_selected = match &subject {
            RevertedFor::Key(name) => ids.get(name).is_some_and(|id| selected.keys.remove(id)),
            RevertedFor::Client(name) => selected.clients.remove(name),
            _ => false,
        };
        if is_selected {
            client.confirm_withdrawn(subject).await?;
        }
    }
    Ok(selected)
}

/// What the arguments select. Names that were confirmed or dropped before are skipped, so the command can be repeated.
fn selection(args: &Confirm, view: &RestoreView, steps: &RestoreSteps) -> Done<Confirmation> {
    let waiting = || view.clients.iter().map(|(client, _)| &client.record.name);
    known("restored key", &[&args.keys[..], &args.except_key].concat(), view.keys.iter().map(|key| &key.name))?;
    known("restored client", &args.clients, waiting().chain(&view.registered))?;
    known("client that awaits confirmation", &args.except_client, waiting())?;
    let was_operator = |client: &&ClientRecord| client.grants.iter().any(|grant| grant.role == Role::Operator);
    let former = view.clients.iter().map(|(client, _)| &client.record).filter(was_operator).map(|client| &client.name);
    // Only the end of the import adds their steps.
    let former = former.filter(|_| view.record.stage == Stage::Importing);
    known("former operator whose step is open", &args.operators, former.chain(operators(steps)))?;
    if let Some(name) = args.clients.iter().chain(&args.operators).find(|name| args.except_client.contains(name)) {
        return usage(format!("client `{name}` is both confirmed and left out"), "name it once");
    }
    if let Some(key) = args.keys.iter().find(|key| args.except_key.contains(key)) {
        return usage(format!("key `{key}` is both confirmed and left out"), "name it once");
    }
    let withdrawn = withdrawn(steps);
    let keys = view.keys.iter().filter(|key| {
        let needs_name = withdrawn.contains(&RevertedFor::Key(key.name.clone()));
        let is_implied = args.all && !args.except_key.contains(&key.name) && !needs_name;
        key.awaits_confirmation && (is_implied || args.keys.contains(&key.name))
    });
    let clients = view.clients.iter().filter(|(client, conflict)| {
        let name = &client.record.name;
        let needs_name =
            view.is_former_steward(&client.record) || withdrawn.contains(&RevertedFor::Client(name.clone()));
        let is_implied = args.all && !args.except_client.contains(name) && !needs_name;
        conflict.is_none() && (is_implied || args.clients.contains(name) || args.operators.contains(name))
    });
    let mut confirmation = Confirmation::default();
    confirmation.keys = keys.map(|key| key.id).collect();
    confirmation.clients = clients.map(|(client, _)| client.record.name.clone()).collect();
    confirmation.drop_policies = args.drop_policy.iter().filter(|name| view.policies.contains(name)).cloned().collect();
    Ok(confirmation)
}

fn operators(steps: &RestoreSteps) -> impl Iterator<Item = &Name> {
    steps.open.iter().filter_map(|step| match step {
        RestoreStep::Steward { name, role: Role::Operator, .. } => Some(name),
        _ => None,
    })
}

/// The holds on the mounts that the arguments name.
fn mount_holds(args: &Confirm, steps: &RestoreSteps) -> Done<Vec<RestoreStep>> {
    let held =
        steps.open.iter().filter_map(|step| if let RestoreStep::Database(mount) = step { Some(mount) } else { None });
    known("database mount that awaits confirmation", &args.mounts, held)?;
    Ok(BTreeSet::from_iter(&args.mounts).into_iter().cloned().map(RestoreStep::Database).collect())
}

/// Below state version 4, no lease is restored.
async fn warn_of_lost_leases(context: &Context, client: &Client) {
    let mounts = client.mounts("").await.map(|page| page.mounts).unwrap_or_default();
    for mount in mounts.iter().filter(|mount| mount.engine == Engine::Database) {
        context.out.warn(&format!(
            "the leases of mount `{0}` are not restored, and their users can log in until they expire. Unless this is a drill, drop \
             them: `vault write sys/leases/revoke-prefix/{0} include_unknown=true`",
            mount.path
        ));
    }
}

/// Takes a step that needs no decision, or that the arguments ask for. Returns what it has done.
async fn take(client: &Client, step: &RestoreStep, args: &Confirm, is_strict: bool) -> Result<Option<String>, Error> {
    Ok(Some(match step {
        RestoreStep::LogKey if is_strict => {
            client.create_log_key(&PlanOptions::default()).await?;
            "created the log key; `symbolon audit key` prints it".to_owned()
        }
        RestoreStep::Steward { name, key, role: Role::Operator } if args.operators.contains(name) => {
            client.add_client(name, *key, Grant { role: Role::Operator, keys: "*".to_owned() }).await?;
            format!("appointed operator {name}")
        }
        RestoreStep::Schedule(lost) if is_strict && steps::is_renewed(lost) => {
            let version = if let VersionSelector::Number(number) = lost.selector() { Some(number) } else { None };
            client.schedule_key(&lost.key, version, lost.at_ms, lost.planned.clone()).await?;
            format!("scheduled again for key {}: {} at {}", lost.key, lost.planned.name(), parse::rfc3339(lost.at_ms))
        }
        RestoreStep::Database(mount) if args.mounts.contains(mount) => {
            client.close_restore_step(step.clone()).await?;
            format!("confirmed mount {mount}")
        }
        _ => return Ok(None),
    }))
}

pub(super) async fn run(context: &Context, args: Confirm) -> Done {
    let client = context.client(KEY_DEADLINE).await?;
    if !(args.all || args.none) && args.keys.is_empty() && args.clients.is_empty() {
        let holds = mount_holds(&args, &steps::required(&client).await?)?;
        return steps::close(context, &client, holds, "lifted this hold").await;
    }
    let view = client.restore_status().await?;
    let is_incomplete = view.record.loaded.is_none() || view.keys.iter().any(|key| !key.missing.is_empty());
    match view.record.stage {
        Stage::Finished => {
            let error = Error::new(ErrorCode::WrongState, "the restore is finished");
            let hint =
                "use `symbolon key resume` and `symbolon client add`; `symbolon restore status` lists what is left";
            return Err(error.with_hint(hint).into());
        }
        Stage::Importing if is_incomplete && !args.abandon_missing => {
            let error = Error::new(ErrorCode::WrongState, "some key versions are not restored yet");
            return Err(error.with_hint("run `symbolon restore apply`, or give them up, and any data that they protect, with --abandon-missing").into());
        }
        _ => {}
    }
    let before = client.restore_steps().await?;
    let has_steps = before.is_some();
    let before = before.unwrap_or_default();
    if !has_steps && !args.operators.is_empty() {
        return usage("--operator needs state version 4", "confirm it with --client, then run `symbolon client add`");
    }
    let confirmation = selection(&args, &view, &before)?;
    mount_holds(&args, &before)?;
    if view.record.stage == Stage::Importing {
        client.end_import().await?;
    }
    if let Some(step) = before.open.iter().find(|step| step.needs_decision()).filter(|_| before.is_strict) {
        let message = format!("the restore is strict, and confirms nothing until you have dealt with this: {step}");
        let hint = "`symbolon restore status` lists such steps: close each with `symbolon restore dismiss ID`";
        return Err(Error::new(ErrorCode::WrongState, message).with_hint(hint).into());
    }
    let others = confirm_withdrawn(&client, &view, &before, confirmation.clone()).await?;
    client.finish_restore(&others).await.map_err(|error| match error.code() {
        ErrorCode::LastAdministrator => {
            error.with_hint("the restored policies lock the administrators out: repeat with --drop-policy NAME")
        }
        _ => error,
    })?;
    if !has_steps {
        warn_of_lost_leases(context, &client).await;
    }
    let mut document = finished(&view, &confirmation);
    let mut failure = None;
    for step in client.restore_steps().await?.iter().flat_map(|steps| &steps.open) {
        match take(&client, step, &args, before.is_strict).await {
            Ok(done) => document.done.extend(done),
            Err(error) => {
                context.out.warn(&format!("this step is still open: {step} ({})", error.message()));
                let was_asked = matches!(step, RestoreStep::Steward { .. } | RestoreStep::Database(_));
                failure = failure.or(was_asked.then_some(error));
            }
        }
    }
    if let Some(steps) = client.restore_steps().await? {
        document.steps = Some(steps::documents(&client, &steps, Stage::Finished).await);
    }
    show(context, &document)?;
    let hint = "the restore is finished nevertheless; `symbolon restore status` has the command for this step";
    failure.map_or(Ok(()), |error| Err(error.with_hint(hint).into()))
}

fn finished(view: &RestoreView, confirmation: &Confirmation) -> json::Finished {
    let keys = |confirmed: bool| {
        let keys = view.keys.iter().filter(|key| key.awaits_confirmation);
        keys.filter(|key| confirmation.keys.contains(&key.id) == confirmed).map(|key| key.name.to_string()).collect()
    };
    let clients = |confirmed: bool| {
        let clients = view.clients.iter().map(|(client, _)| &client.record.name);
        clients.filter(|name| confirmation.clients.contains(*name) == confirmed).map(Name::to_string).collect()
    };
    json::Finished {
        keys: keys(true),
        clients: clients(true),
        suspended_keys: keys(false),
        forgotten_clients: clients(false),
        done: Vec::new(),
        steps: None,
    }
}

fn show(context: &Context, document: &json::Finished) -> Done {
    let out = &context.out;
    if out.is_json() {
        return out.json(document);
    }
    let json::Finished { keys, clients, suspended_keys, forgotten_clients, done, steps } = document;
    let confirmed = format!("{} and {}", counted(keys.len(), "key"), counted(clients.len(), "client"));
    out.line(&format!("the restore is finished: confirmed {confirmed}"))?;
    for (what, names) in [("still suspended", suspended_keys), ("clients not restored", forgotten_clients)] {
        if !names.is_empty() {
            out.line(&format!("{what}: {}", first_of(names.iter())))?;
        }
    }
    done.iter().try_for_each(|line| out.line(line))?;
    match steps {
        Some(left) => steps::show(context, left)?,
        None => out.note("next: `symbolon audit init`, `symbolon status`, and a new backup"),
    }
    out.note("this does not stop the old cluster");
    Ok(())
}

//! What a restore has left to do: the command for each step, `restore dismiss` and `restore lift`.

use futures::{StreamExt as _, TryStreamExt as _, stream};
use symbolon_client::backup::{LostSchedule, RestoreStep, RestoreSteps, UndoneFor};
use symbolon_client::{Client, Error, now_ms};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::request::{Planned, Role, VersionSelector};
use symbolon_protocol::state::restore::Stage;

use crate::cli::backup::json;
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::out::{Done, usage};
use crate::cli::common::parse::rfc3339;

/// Hexadecimal digits of a step's id.
const ID_DIGITS: usize = 12;
/// Steps that are closed at once.
const PARALLEL: usize = 16;

#[derive(Debug, clap::Args)]
pub(crate) struct Dismiss {
    /// Ids that `restore status` prints
    #[arg(value_name = "ID", required_unless_present = "all")]
    ids: Vec<String>,
    /// Every step but the holds, which take `restore lift` or `restore confirm --mount`
    #[arg(long, conflicts_with = "ids")]
    all: bool,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub(crate) enum Hold {
    /// Approving proposals. Link the approvers to their login subjects first, with `client subjects`
    Approvals,
    /// Deleting and destroying keys. Set their locks and waiting times first, with `key policy`
    Deletion,
}

fn id(step: &RestoreStep) -> String {
    step.digest().to_string().chars().take(ID_DIGITS).collect()
}

/// What to do about a step.
struct Advice {
    kind: &'static str,
    command: String,
    /// What to consider first, or to do instead.
    note: String,
}

fn advice(step: &RestoreStep, is_strict: bool, stage: Stage) -> Advice {
    let of =
        |kind, command: String, note: &str| Advice { kind, command: format!("symbolon {command}"), note: note.into() };
    let dismiss = format!("restore dismiss {}", id(step));
    let is_automatic = is_strict && stage != Stage::Finished;
    let automatic = if is_automatic { "`restore confirm` does this" } else { "" };
    match step {
        RestoreStep::LogKey => of("log_key", "audit init".into(), automatic),
        RestoreStep::Steward { name, role: Role::Operator, .. } if stage != Stage::Finished => {
            of("steward", format!("restore confirm --all --operator {name}"), "only if its identity is still safe")
        }
        RestoreStep::Steward { name, key, role } => of(
            "steward",
            format!("client add {name} --public-key {key} --role {role}"),
            "only if its identity is still safe",
        ),
        RestoreStep::Custodians => {
            of("custodians", "custodian set --threshold 2 FILE...".into(), "with the custodians' public files")
        }
        RestoreStep::Backup => of(
            "backup",
            "backup run --dir NEW_FOLDER".into(),
            "as the backup service, connected to this cluster; keep the old backup until the new one is verified",
        ),
        RestoreStep::BackupRequire => of(
            "setting",
            "cluster settings --enable backup-require".into(),
            if is_strict {
                "it comes back by itself once the backup service has written"
            } else {
                "once the backup service runs"
            },
        ),
        RestoreStep::Schedule(lost) if lost.at_ms <= now_ms() => of("schedule", overdue(lost), "that time has passed"),
        RestoreStep::Schedule(lost) => of("schedule", schedule(lost), if is_renewed(lost) { automatic } else { "" }),
        RestoreStep::Deletion(key) => of(
            "deletion",
            format!("key show {key}"),
            &format!(
                "`symbolon key delete {key}`, with --version for one version, sets a date; `symbolon key undelete {key}` cancels"
            ),
        ),
        RestoreStep::HybridKey(key) => of("hybrid_key", format!("key rotate {key}"), "then publish its new public key"),
        RestoreStep::LostVersion(key) => of("lost_version", format!("key rotate {key}"), ""),
        RestoreStep::LostKey(key) => {
            of("lost_key", format!("restore release {key}"), &format!("`symbolon {dismiss}` keeps the name reserved"))
        }
        RestoreStep::MountKey { key, .. } => of(
            "mount_key",
            format!("restore release {key}"),
            "then set the mount up with a new certificate authority, and have its clients trust that",
        ),
        RestoreStep::Database(mount) => of(
            "database",
            format!("restore confirm --mount {mount}"),
            &format!(
                "never in a drill. Then `vault write sys/leases/revoke-prefix/{mount} include_unknown=true` drops every user, \
                 also those whose leases the backup lacks"
            ),
        ),
        RestoreStep::ApprovalsSuspended => of(
            "hold",
            "restore lift approvals".into(),
            "first link approvers to their logins with `symbolon client subjects`",
        ),
        RestoreStep::DeletionSuspended => {
            of("hold", "restore lift deletion".into(), "first set locks and waiting times with `symbolon key policy`")
        }
        RestoreStep::Undone { subject: UndoneFor::Cluster, .. } if is_automatic => {
            of("undone", dismiss, "first repeat the change, if you want it; nothing can be confirmed before")
        }
        RestoreStep::Undone { subject: UndoneFor::Key(_), .. } if is_automatic => {
            of("undone", dismiss, "first repeat the change, if you want it; until then only --key confirms this key")
        }
        RestoreStep::Undone { .. } if is_automatic => of(
            "undone",
            dismiss,
            "first repeat the change, if you want it; until then only --client confirms this client",
        ),
        RestoreStep::Undone { .. } => of("undone", dismiss, "first repeat the change, if you want it"),
        _ => of("lost", dismiss, "first set it up again, or repeat it, if you want it"),
    }
}

/// Whether a strict restore schedules the action again: it lies ahead, is known exactly, and loses nothing.
pub(super) fn is_renewed(lost: &LostSchedule) -> bool {
    lost.at_ms > now_ms()
        && lost.version.is_some()
        && matches!(lost.planned, Planned::Rotate | Planned::Refresh | Planned::Suspend)
}

/// The options that an action takes, scheduled or not.
fn options(LostSchedule { key, planned, version, .. }: &LostSchedule) -> String {
    let version = match version {
        Some(VersionSelector::Number(number)) => format!(" --version {number}"),
        _ => String::new(),
    };
    match planned {
        Planned::Revoke { reason } => format!("{version} --reason='{}'", reason.replace('\'', r"'\''")),
        Planned::Destroy { .. } => format!("{version} --confirm {key}"),
        Planned::Rotate | Planned::Refresh | Planned::Suspend => version,
    }
}

fn schedule(lost: &LostSchedule) -> String {
    format!("key schedule {} {} --at {}{}", lost.key, lost.planned.name(), rfc3339(lost.at_ms), options(lost))
}

fn overdue(lost: &LostSchedule) -> String {
    format!("key {} {}{}", lost.planned.name(), lost.key, options(lost))
}

/// The place of a step in the list: what blocks comes first, and then what protects the cluster.
const fn rank(step: &RestoreStep) -> u8 {
    match step {
        RestoreStep::Undone { .. } => 0,
        RestoreStep::LogKey | RestoreStep::Steward { .. } | RestoreStep::Custodians => 1,
        RestoreStep::Backup => 2,
        RestoreStep::BackupRequire => 3,
        RestoreStep::Lost(_) | RestoreStep::LostKey(_) => 5,
        // A hold is lifted after what it waits for.
        _ if step.is_hold() => 6,
        _ => 4,
    }
}

pub(super) fn documents(steps: &RestoreSteps, stage: Stage) -> Vec<json::Step> {
    let mut open = Vec::from_iter(&steps.open);
    open.sort_by_cached_key(|step| (rank(step), step.to_string()));
    let document = |step: &RestoreStep| {
        let Advice { kind, command, note } = advice(step, steps.is_strict, stage);
        json::Step { id: id(step), kind, what: step.to_string(), command, note: Some(note).filter(|it| !it.is_empty()) }
    };
    open.into_iter().map(document).collect()
}

pub(super) fn show(context: &Context, steps: &[json::Step]) -> Done {
    let out = &context.out;
    if steps.is_empty() {
        return out.line("nothing is left to do");
    }
    out.line("")?;
    out.line("left to do; `symbolon restore dismiss ID` closes a step that you do not want:")?;
    for json::Step { id, what, command, note, .. } in steps {
        out.line(&format!("{id}  {what}"))?;
        out.line(&format!("{:ID_DIGITS$}  -> {command}", ""))?;
        note.iter().try_for_each(|note| out.line(&format!("{:ID_DIGITS$}     {note}", "")))?;
    }
    Ok(())
}

/// The open steps, for a command that changes them.
pub(super) async fn required(client: &Client) -> Done<RestoreSteps> {
    let none = || {
        Error::new(ErrorCode::WrongState, "below state version 4, a restore records no steps")
            .with_hint("nothing was changed")
    };
    Ok(client.restore_steps().await?.ok_or_else(none)?)
}

pub(super) async fn dismiss(context: &Context, args: Dismiss) -> Done {
    let client = context.client(DEADLINE).await?;
    let RestoreSteps { mut open, .. } = required(&client).await?;
    for given in &args.ids {
        match open.iter().find(|step| id(step) == *given) {
            None => return usage(format!("no open step has the id `{given}`"), "`symbolon restore status` lists them"),
            Some(step) if step.is_hold() => {
                let Advice { command, .. } = advice(step, true, Stage::Finished);
                return usage(format!("{step}, which cannot be dismissed"), &format!("`{command}` lifts that"));
            }
            Some(_) => {}
        }
    }
    open.retain(|step| !step.is_hold() && (args.all || args.ids.contains(&id(step))));
    close(context, &client, open, "dismissed").await
}

pub(super) async fn lift(context: &Context, hold: Hold) -> Done {
    let step = match hold {
        Hold::Approvals => RestoreStep::ApprovalsSuspended,
        Hold::Deletion => RestoreStep::DeletionSuspended,
    };
    close(context, &context.client(DEADLINE).await?, vec![step], "lifted").await
}

pub(super) async fn close(context: &Context, client: &Client, steps: Vec<RestoreStep>, done: &str) -> Done {
    let each = stream::iter(&steps).map(|step| client.close_restore_step(step.clone()));
    let closed = each.buffer_unordered(PARALLEL).try_collect::<()>().await;
    closed.map_err(|error| error.with_hint("`symbolon restore status` lists what is left"))?;
    if context.out.is_json() {
        return context.out.json(&json::Closed { closed: steps.iter().map(id).collect() });
    }
    steps.iter().try_for_each(|step| context.out.line(&format!("{done}: {step}")))
}

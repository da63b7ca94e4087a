//! What a restore has left to do: the command for each step, `restore dismiss` and `restore lift`.

use std::collections::BTreeSet;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use symbolon_client::backup::{LostSchedule, RestoreStep, RestoreSteps, RevertedFor};
use symbolon_client::{Client, Error, Name, Proposal, now_ms};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::request::{Command, Planned, Role, ServiceCommand, VersionSelector};
use symbolon_protocol::state::proposals::ProposalState;
use symbolon_protocol::state::restore::Stage;

use crate::cli::backup::json;
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::out::{Done, usage};
use crate::cli::common::parse::rfc3339;

/// Hexadecimal digits of a step's id.
const ID_DIGITS: usize = 12;
/// Steps that are closed at once.
const PARALLEL: usize = 16;
const CONFIRM: &str = "restore confirm --all";

#[derive(Debug, clap::Args)]
pub(crate) struct Dismiss {
    /// Ids that `restore status` prints
    #[arg(value_name = "ID", required_unless_present = "all")]
    ids: Vec<String>,
    /// Dismiss every step except holds and the step for `backup-require`. Until the restore is finished, dismiss only
    /// the steps for known later changes to the cluster's rules and custodians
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

fn was_withdrawn(open: &[RestoreStep], client: &Name) -> bool {
    open.iter()
        .any(|step| matches!(step, RestoreStep::Reverted { subject: RevertedFor::Client(name), .. } if name == client))
}

/// One command for all of them: it finishes the restore, which forgets the groups and second factors of the others.
fn confirm_membership_signers(open: &[RestoreStep]) -> String {
    let option = |flag: &str, wanted: Role| {
        let names = open.iter().filter_map(|step| match step {
            RestoreStep::Steward { name, role, .. } if *role == wanted && !was_withdrawn(open, name) => {
                Some(name.as_str())
            }
            _ => None,
        });
        let names = Vec::from_iter(BTreeSet::from_iter(names)).join(",");
        if names.is_empty() { names } else { format!(" {flag} {names}") }
    };
    format!("{CONFIRM}{}{}", option("--operator", Role::Operator), option("--client", Role::Admin))
}

fn advice(step: &RestoreStep, steps: &RestoreSteps, stage: Stage, client: &Client) -> Advice {
    let is_strict = steps.is_strict;
    let of =
        |kind, command: String, note: &str| Advice { kind, command: format!("symbolon {command}"), note: note.into() };
    let dismiss = format!("restore dismiss {}", id(step));
    let is_automatic = is_strict && stage != Stage::Finished;
    let automatic = if is_automatic { "`restore confirm` does this" } else { "" };
    match step {
        RestoreStep::LogKey => of("log_key", "audit init".into(), automatic),
        RestoreStep::Steward { name, .. } if was_withdrawn(&steps.open, name) => {
            of("steward", dismiss, "the old cluster changed or removed this client later")
        }
        RestoreStep::Steward { .. } if stage != Stage::Finished => of(
            "steward",
            confirm_membership_signers(&steps.open),
            "name only those whose identities are still safe; an administrator also needs `client add` afterwards",
        ),
        RestoreStep::Steward { name, key, role } if client.trust().strictness().is_strict() => of(
            "steward",
            format!("client add {name} --public-key FILE.pub --role {role}"),
            &format!("with the file of a new identity, or that of {key} if it is still safe"),
        ),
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
        RestoreStep::Schedule(lost) if lacks_version(lost) => {
            let command = if lost.at_ms <= now_ms() { overdue(lost) } else { schedule(lost) };
            of("schedule", command, "the backup does not say which version; without --version it applies to all")
        }
        RestoreStep::Schedule(lost) if is_automatic && lost.planned == Planned::Suspend && lost.at_ms <= now_ms() => {
            of("schedule", CONFIRM.into(), "that time has passed, so this leaves the key suspended")
        }
        RestoreStep::Schedule(lost) if lost.at_ms <= now_ms() => of("schedule", overdue(lost), "that time has passed"),
        RestoreStep::Schedule(lost) => of("schedule", schedule(lost), if is_renewed(lost) { automatic } else { "" }),
        RestoreStep::Deletion(key) => of(
            "deletion",
            format!("key delete {key} --confirm {key} --version NUMBER"),
            &format!(
                "`symbolon key show {key}` names the versions; leave --version out only if the whole key was deleted. \
                 `symbolon key undelete {key}` cancels instead"
            ),
        ),
        RestoreStep::HybridKey(key) => of("hybrid_key", format!("key rotate {key}"), "then publish its new public key"),
        RestoreStep::LostVersion(key) => of("lost_version", format!("key rotate {key}"), ""),
        RestoreStep::LostKey(key) => of(
            "lost_key",
            format!("restore release {key}"),
            &format!("once the restore is finished; `symbolon {dismiss}` keeps the name reserved"),
        ),
        RestoreStep::MountKey { mount, .. } => Advice {
            kind: "mount_key",
            command: format!("vault secrets disable {mount}"),
            note: "then set the mount up with a new certificate authority, and have its clients trust that".to_owned(),
        },
        RestoreStep::CustodyChange(_) => of(
            "custodians",
            dismiss,
            "if the old cluster cancelled the change, first run `symbolon custodian cancel`, or after the delay `custodian set`",
        ),
        RestoreStep::Database(mount) => of(
            "database",
            format!("restore confirm --mount {mount}"),
            &format!(
                "never in a drill. Then `vault write sys/leases/revoke-prefix/{mount} include_unknown=true` drops every user, \
                 also those whose leases the backup lacks{}",
                if is_strict { "" } else { ". Without --strict, only the expiry of its leases waits for this" }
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
        RestoreStep::Reverted { subject: RevertedFor::Cluster, .. } if is_automatic => of(
            "reverted",
            dismiss,
            "repeat the change if you want it, now or after `restore confirm`, which waits for this",
        ),
        RestoreStep::UnknownChanges(_) => {
            of("reverted", dismiss, "first find out from your own records what was withdrawn after that entry")
        }
        RestoreStep::Reverted { subject: RevertedFor::Key(_), .. } if is_automatic => of(
            "reverted",
            CONFIRM.into(),
            "that leaves this key suspended, unless you add --key; afterwards repeat the change, and dismiss this step",
        ),
        RestoreStep::Reverted { .. } if is_automatic => {
            of("reverted", CONFIRM.into(), "that leaves this client out, unless you add --client")
        }
        RestoreStep::Reverted { .. } => of("reverted", dismiss, "first repeat the change, if you want it"),
        _ => of("lost", dismiss, "first make those changes that you still want"),
    }
}

/// Whether a strict restore schedules the action again: it lies ahead, is known exactly, and loses nothing.
pub(super) fn is_renewed(lost: &LostSchedule) -> bool {
    lost.at_ms > now_ms()
        && lost.version.is_some()
        && matches!(lost.planned, Planned::Rotate | Planned::Refresh | Planned::Suspend)
}

/// Whether its command would apply to all versions, although the action may have applied to one.
fn lacks_version(lost: &LostSchedule) -> bool {
    matches!(lost.planned, Planned::Revoke { .. } | Planned::Destroy { .. })
        && matches!(lost.version, None | Some(VersionSelector::Active))
}

/// The options that an action takes, scheduled or not.
fn options(lost @ LostSchedule { key, planned, version, .. }: &LostSchedule) -> String {
    let version = match version {
        _ if lacks_version(lost) => " --version NUMBER".to_owned(),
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
        _ if step.needs_decision() => 0,
        RestoreStep::LogKey | RestoreStep::Steward { .. } | RestoreStep::Custodians => 1,
        RestoreStep::Reverted { .. } => 2,
        RestoreStep::Backup => 3,
        RestoreStep::BackupRequire => 4,
        RestoreStep::Lost(_) | RestoreStep::LostKey(_) => 6,
        // A hold is lifted after what it waits for.
        _ if step.is_hold() => 7,
        _ => 5,
    }
}

/// The open steps, and the approvals that backups wait for.
pub(super) async fn documents(client: &Client, steps: &RestoreSteps, stage: Stage) -> Vec<json::Step> {
    let mut open = Vec::from_iter(&steps.open);
    open.sort_by_cached_key(|step| (rank(step), step.to_string()));
    let mut documents = Vec::new();
    for step in open {
        let Advice { kind, mut command, mut note } = advice(step, steps, stage, client);
        if let RestoreStep::Deletion(key) = step
            && let Ok(exact) = deletion(client, key).await
        {
            command = exact;
            note = format!("`symbolon key undelete {key}` cancels instead");
        }
        let note = Some(note).filter(|it| !it.is_empty());
        documents.push(json::Step { id: id(step), kind, what: step.to_string(), command, note });
    }
    if stage == Stage::Finished {
        documents.extend(backup_approvals(client).await);
    }
    documents
}

/// The commands that give a key's restored deletions their dates. A restored policy may hide the key.
async fn deletion(client: &Client, name: &Name) -> Result<String, Error> {
    let key = client.peek_key(name).await?;
    let delete = format!("symbolon key delete {name} --confirm {name}");
    if client.deletion_status(&key).await?.deleted.is_some() {
        return Ok(delete);
    }
    let undated = key.view.versions.iter().filter(|one| one.state == KeyState::Destroying && one.destroy_ms.is_none());
    Ok(Vec::from_iter(undated.map(|version| format!("{delete} --version {}", version.number))).join(" && "))
}

/// A step for each key that has no backup in this cluster yet, because the service waits for an approval. The cluster does not
/// record these, since its own step ends with the service's first write.
async fn backup_approvals(client: &Client) -> Vec<json::Step> {
    let exposures = client.backup_status(usize::MAX).await.map(|status| status.exposures).unwrap_or_default();
    let proposals = client.all_proposals().await.unwrap_or_default();
    let step = |Proposal { digest, body, view, .. }: &Proposal<Command>| {
        let Command::Service(ServiceCommand::BeginFor(key)) = &body.action else { return None };
        // A staged version is newer than the restore.
        let is_unwritten = exposures.get(key).is_some_and(|one| one.written.is_empty() && one.staged.is_none());
        (view.state == ProposalState::Waiting && is_unwritten).then(|| json::Step {
            id: digest.to_string().chars().take(ID_DIGITS).collect(),
            kind: "backup_approval",
            what: format!("key `{key}` has no backup until that is approved"),
            command: format!("symbolon approval approve {digest}"),
            note: Some("as one of its approvers; this step cannot be dismissed".to_owned()),
        })
    };
    proposals.iter().filter_map(step).collect()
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
    let steps = required(&client).await?;
    let stage = client.restore_status().await?.record.stage;
    for given in &args.ids {
        match steps.open.iter().find(|step| id(step) == *given) {
            None => return usage(format!("no open step has the id `{given}`"), "`symbolon restore status` lists them"),
            Some(step) if step.is_hold() => {
                let Advice { command, .. } = advice(step, &steps, Stage::Finished, &client);
                return usage(format!("{step}, which cannot be dismissed"), &format!("`{command}` lifts that"));
            }
            Some(_) => {}
        }
    }
    // Until then, the other steps guard a key or client, or `restore confirm` may still take them.
    let is_implied = |step: &RestoreStep| match step {
        RestoreStep::Reverted { subject: RevertedFor::Cluster, .. } => true,
        RestoreStep::BackupRequire => false,
        _ => stage == Stage::Finished,
    };
    let is_chosen =
        |step: &&RestoreStep| !step.is_hold() && (args.ids.contains(&id(step)) || (args.all && is_implied(step)));
    if args.all && stage != Stage::Finished {
        context.out.note(
            "until the restore is finished, other steps can be dismissed only by id, and in a strict restore the \
                 steps for withdrawals cannot be dismissed",
        );
    } else if args.all && steps.open.contains(&RestoreStep::BackupRequire) {
        context.out.note("the step for `backup-require` is dismissed only by id, because that keeps the setting off");
    }
    close(context, &client, steps.open.iter().filter(is_chosen).cloned().collect(), "dismissed").await
}

pub(super) async fn lift(context: &Context, hold: Hold) -> Done {
    let step = match hold {
        Hold::Approvals => RestoreStep::ApprovalsSuspended,
        Hold::Deletion => RestoreStep::DeletionSuspended,
    };
    close(context, &context.client(DEADLINE).await?, vec![step], "lifted this hold").await
}

pub(super) async fn close(context: &Context, client: &Client, steps: Vec<RestoreStep>, done: &str) -> Done {
    let each = stream::iter(&steps).map(|step| client.close_restore_step(step.clone()));
    let closed = each.buffer_unordered(PARALLEL).try_collect::<()>().await;
    closed.map_err(|error| match error.proposal() {
        Some(_) => error,
        None => error.with_hint("`symbolon restore status` lists what is left"),
    })?;
    if context.out.is_json() {
        return context.out.json(&json::Closed { closed: steps.iter().map(id).collect() });
    }
    steps.iter().try_for_each(|step| context.out.line(&format!("{done}: {step}")))
}

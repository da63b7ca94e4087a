//! `symbolon key delete` and `key undelete`, and the deletion rules in other commands.

use std::collections::BTreeMap;
use std::time::Duration;

use symbolon_client::deletion::{self, DeletionRules, DeletionStatus};
use symbolon_client::{Client, Error, KeyChange, Name, VerifiedKey, millis};
use symbolon_protocol::id::KeyVersion;
use symbolon_protocol::lifecycle::KeyState;

use super::{change, destroy, json};
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::out::Done;
use crate::cli::common::{enforcement, parse};

#[derive(Debug, clap::Args)]
pub(crate) struct Delete {
    /// Name of the key
    #[arg(value_parser = parse::name)]
    key: Name,
    /// Repeat the key name to confirm
    #[arg(long, value_name = "KEY", value_parser = parse::name)]
    confirm: Name,
    /// Waiting time before shares are erased, at most 365d; the key's minimum applies if it is longer
    #[arg(long = "in", value_name = "TIME", default_value = "7d", value_parser = parse::duration)]
    wait: Duration,
    /// Only this version [default: the whole key]
    #[arg(long, value_parser = parse::version)]
    version: Option<KeyVersion>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Undelete {
    /// Name of the key
    #[arg(value_parser = parse::name)]
    key: Name,
    /// Only this version [default: the whole key]
    #[arg(long, value_parser = parse::version)]
    version: Option<KeyVersion>,
    /// Then resume the key, and its companion if it has one
    #[arg(long, conflicts_with = "version")]
    resume: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Switch {
    On,
    Off,
}

#[derive(Debug, Clone, Copy, clap::Args)]
pub(crate) struct DeletionOptions {
    /// Refuse to delete or destroy the whole key or its current version
    #[arg(long, value_name = "on|off", help_heading = "Deletion")]
    deletion_lock: Option<Switch>,
    /// Minimum waiting time of every deletion and destruction, such as 30d. A reduction takes effect after the old time
    /// has passed
    #[arg(long, value_name = "TIME", value_parser = parse::duration, help_heading = "Deletion")]
    min_deletion_wait: Option<Duration>,
}

impl DeletionOptions {
    pub(super) const fn is_empty(self) -> bool {
        self.deletion_lock.is_none() && self.min_deletion_wait.is_none()
    }

    /// The rules of a new key.
    pub(super) fn rules(self) -> DeletionRules {
        let wait_ms = self.min_deletion_wait.map_or(0, millis);
        DeletionRules::default().with_lock(self.deletion_lock == Some(Switch::On)).with_min_wait_ms(wait_ms)
    }

    pub(super) async fn apply(self, client: &Client, key: &Name) -> Result<KeyChange, Error> {
        client.set_deletion_rules(key, self.deletion_lock.map(|lock| lock == Switch::On), self.min_deletion_wait).await
    }
}

pub(super) async fn delete(context: &Context, args: Delete) -> Done {
    let client = context.client(enforcement::BARRIER_DEADLINE).await?;
    let request = client.delete_key(&args.key, args.version, &args.confirm, args.wait);
    destroy::destroy_with(context, &client, (&args.key, args.version), args.wait, request).await
}

pub(super) async fn undelete(context: &Context, Undelete { key: name, version, resume }: Undelete) -> Done {
    let client = context.client(DEADLINE).await?;
    let mut changed = client.undelete_key(&name, version).await?;
    if changed.versions.is_empty() && !context.out.is_json() {
        context.out.line(&format!("the scheduled deletion of key {name} is cancelled"))?;
    }
    if resume {
        let resumed = resume_both(&client, &name).await.map_err(|error| {
            context.out.note("the deletion is cancelled, but `symbolon key resume` is still needed");
            error.after_commit(changed.request_id)
        })?;
        changed.versions = BTreeMap::from_iter(changed.versions.into_iter().chain(resumed)).into_iter().collect();
    }
    change::print_change(context, &client, &name, &changed, None)?;
    if let Err(error) = report_rest(context, &client, &name).await {
        context.out.warn(&format!("cannot read the key's state: {error}"));
    }
    Ok(())
}

/// The names of a key and of its companion, as far as they are suspended.
async fn suspended(client: &Client, name: &Name) -> Result<Vec<Name>, Error> {
    let mut names = Vec::new();
    for key in [client.peek_key(name).await?].into_iter().chain(client.companion_of(name).await?) {
        let is_suspended = match key.purpose().protects_data() {
            true => client.peek_key_controls(&key.view.name).await?.controls.suspended,
            false => key.view.versions.iter().any(|version| version.state == KeyState::Suspended),
        };
        names.extend(is_suspended.then_some(key.view.name));
    }
    Ok(names)
}

/// Resumes a key and its companion. Returns the key's versions that changed.
async fn resume_both(client: &Client, name: &Name) -> Result<Vec<(KeyVersion, KeyState)>, Error> {
    let mut versions = Vec::new();
    for key in suspended(client, name).await? {
        deletion::check_resumable(&client.peek_key(&key).await?.view)?;
        let change = client.resume_key(&key, None).await?;
        if key == *name {
            versions = change.versions;
        }
    }
    Ok(versions)
}

/// Says what still keeps an undeleted key from serving its data.
async fn report_rest(context: &Context, client: &Client, name: &Name) -> Result<(), Error> {
    let key = client.peek_key(name).await?;
    for version in key.view.versions.iter().filter(|version| deletion::is_pending(version, key.time_ms)) {
        let undo = format!("`symbolon key undelete {name} --version {}`", version.number);
        context.out.warn(&format!("version {} is still pending deletion: {undo} cancels that", version.number));
    }
    if key.view.current.and_then(|current| key.view.version(current)).is_some_and(|one| one.state == KeyState::Revoked)
    {
        context.out.note("its current version stays revoked, so it serves nothing");
    }
    let commands: Vec<_> =
        suspended(client, name).await?.iter().map(|key| format!("`symbolon key resume {key}`")).collect();
    if !commands.is_empty() {
        context.out.note(&format!("it stays suspended until {}", commands.join(" and ")));
    }
    if let Some(successor) = client.catalog_entry(name).await?.and_then(|entry| entry.target) {
        context.out.warn(&format!(
            "through the agent this name now means key `{successor}`: `symbolon catalog remove {name}` gives it back \
             to this key, after which the agent no longer opens the other's data under it"
        ));
    }
    Ok(())
}

/// What `key show` and `key policy` say about a key's deletion.
pub(super) struct Summary {
    name: Name,
    status: DeletionStatus,
    /// Whether the whole key is deleted, and that can still be cancelled.
    is_pending: bool,
    /// When its shares are erased. A restored deletion has no date.
    at_ms: Option<u64>,
    now_ms: u64,
}

impl Summary {
    /// Reads a key's deletion status. That only adds to a report, so a failure is a warning.
    pub(super) async fn of(context: &Context, client: &Client, key: &VerifiedKey) -> Option<Self> {
        let warn = |error: &Error| context.out.warn(&format!("cannot read the key's deletion rules: {error}"));
        let status = client.deletion_status(key).await.inspect_err(warn).ok()?;
        let covered = status.deleted.iter().flatten().filter_map(|number| key.view.version(*number));
        let dates: Vec<_> = covered
            .filter(|version| deletion::is_pending(version, key.time_ms))
            .map(|version| version.destroy_ms)
            .collect();
        let scheduled_ms = deletion::scheduled_ms(&key.view);
        let is_pending = !dates.is_empty() || scheduled_ms.is_some();
        let at_ms = dates.into_iter().flatten().min().or(scheduled_ms);
        Some(Self { name: key.view.name.clone(), status, is_pending, at_ms, now_ms: key.time_ms })
    }

    pub(super) const fn is_deleted(&self) -> bool {
        self.is_pending || self.status.deleted.is_some()
    }

    pub(super) fn lines(&self) -> Vec<String> {
        let name = &self.name;
        let DeletionRules { locked, min_wait_ms, .. } = self.status.rules;
        let pending = self.is_pending.then(|| match self.at_ms {
            Some(at_ms) => {
                format!("pending deletion: `symbolon key undelete {name}` cancels it until {}", parse::rfc3339(at_ms))
            }
            None => {
                format!("pending deletion without a date: run `symbolon key delete {name} --confirm {name}` or `key undelete {name}`")
            }
        });
        let earliest = self.status.earliest_ms.filter(|at_ms| *at_ms > self.now_ms.saturating_add(min_wait_ms));
        [
            pending,
            locked.then(|| "deletion lock on".to_owned()),
            (min_wait_ms > 0).then(|| format!("a deletion waits at least {}", parse::format_duration(min_wait_ms))),
            earliest.map(|at_ms| format!("the earlier minimum wait holds until {}", parse::rfc3339(at_ms))),
        ]
        .into_iter()
        .flatten()
        .collect()
    }

    pub(super) fn json(&self) -> json::Deletion {
        json::Deletion {
            locked: self.status.rules.locked,
            min_wait_seconds: self.status.rules.min_wait_ms / 1000,
            pending: self.is_pending,
            erases_at: self.at_ms.map(parse::rfc3339),
        }
    }
}

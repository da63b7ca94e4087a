//! `symbolon secret rewrap`. Each version moves in one request, so an interrupted run leaves nothing half done.

use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use futures::stream::{self, StreamExt as _};
use indicatif::ProgressBar;
use symbolon_client::backup::BackupReach;
use symbolon_client::secrets::{SecretPath, SecretRecord, SecretView};
use symbolon_client::{Client, Error, Name, VerifiedKey};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{Digest, KeyId, KeyVersion};
use symbolon_protocol::request::{Command, KeyCommand, SecretCommand, SecretId};
use symbolon_protocol::state::proposals::ProposalState;

use super::json::{Rewrap, Rewraps};
use super::{arguments, list};
use crate::cli::backup::coverage;
use crate::cli::common::context::{Context, DEADLINE, is_outage};
use crate::cli::common::out::{Done, Stop, fail};
use crate::cli::common::{parse, post_quantum};

/// Secrets that are moved at once, unless the user says otherwise.
const PARALLEL: u8 = 8;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Paths of secrets, or prefixes that end in / or *
    #[arg(value_name = "PATH|PREFIX", value_parser = selector, required_unless_present = "all")]
    selectors: Vec<Selector>,
    /// Every secret that this client may see
    #[arg(long, conflicts_with = "selectors")]
    all: bool,
    /// Re-encrypt with this key [default: the key of each secret's current version]
    #[arg(long, value_name = "KEY", value_parser = parse::name)]
    to: Option<Name>,
    /// Show what would be re-encrypted, without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Also move secrets to a key version that the backup service has not written
    #[arg(long)]
    without_backup: bool,
    /// Number of secrets to re-encrypt concurrently, at most 64
    #[arg(long, value_name = "N", default_value_t = PARALLEL, value_parser = clap::value_parser!(u8).range(1..=64))]
    parallel: u8,
}

#[derive(Debug, Clone)]
enum Selector {
    Path(SecretPath),
    Prefix(String),
}

fn selector(text: &str) -> Result<Selector, &'static str> {
    if text.ends_with(['/', '*']) {
        arguments::prefix(text).map(Selector::Prefix)
    } else {
        arguments::path(text).map(Selector::Path)
    }
}

/// What became of one version.
enum Step {
    UpToDate,
    /// In a dry run.
    Pending,
    Done,
    Waiting(Digest),
    Failed(Error),
}

/// The key version that secrets move to.
#[derive(Clone)]
struct Target {
    id: KeyId,
    version: KeyVersion,
    name: Name,
    /// Whether it is classical, and the key that they come from is post-quantum.
    loses_protection: bool,
}

struct Rewrapper<'a> {
    client: &'a Client,
    args: &'a Args,
    reach: BackupReach<'a>,
    /// By the key that protects a secret now.
    targets: RefCell<BTreeMap<Option<KeyId>, Target>>,
    /// Rewraps of an earlier run that wait for approvals. Asking again would make a second proposal.
    waiting: Vec<(SecretId, Option<KeyId>, Digest)>,
    /// Once set, the remaining versions fail with it at once.
    outage: OnceCell<Error>,
}

pub(super) async fn run(context: &Context, args: Args) -> Done {
    let client = context.client(DEADLINE).await?;
    let secrets = select(&client, &args).await?;
    let Moved { document, failure } = move_all(context, &client, &args, &secrets).await?;
    if context.out.is_json() {
        context.out.json(&document)?;
    } else {
        print(context, document)?;
    }
    let Some(code) = failure else { return Ok(()) };
    if !args.dry_run {
        context.out.note("run the command again for the rest; what is done is kept");
    }
    Err(Stop::Told(code.row().exit))
}

/// What became of the versions of some secrets.
pub(crate) struct Moved {
    /// Every version that was not up to date.
    pub(crate) document: Rewraps,
    /// The code of the first failure, or else `approval_needed` if a version waits.
    pub(crate) failure: Option<ErrorCode>,
}

/// Moves every secret that has a version under one of these keys, and that this client may see.
pub(crate) async fn of_keys(context: &Context, client: &Client, keys: &BTreeSet<KeyId>, dry_run: bool) -> Done<Moved> {
    let args = Args {
        selectors: Vec::new(),
        all: !keys.is_empty(),
        to: None,
        dry_run,
        without_backup: false,
        parallel: PARALLEL,
    };
    let mut secrets = select(client, &args).await?;
    secrets.retain(|_, secret| secret.record.versions.values().any(|version| keys.contains(&version.key)));
    move_all(context, client, &args, &secrets).await
}

async fn move_all(
    context: &Context,
    client: &Client,
    args: &Args,
    secrets: &BTreeMap<SecretPath, SecretView>,
) -> Done<Moved> {
    let mut waiting = Vec::new();
    let mut rotations = Vec::new();
    for proposal in client.all_proposals().await?.into_iter().filter(|one| one.view.state == ProposalState::Waiting) {
        match proposal.body.action {
            Command::Secret(SecretCommand::Rewrap { secret, .. }) => {
                waiting.push((secret, proposal.body.key, proposal.digest))
            }
            Command::Key(KeyCommand::RotatePostQuantum(_) | KeyCommand::RotateWithSeats { .. }) => {
                rotations.extend(proposal.body.key)
            }
            _ => {}
        }
    }
    let rewrapper = Rewrapper {
        client,
        args,
        reach: BackupReach::new(client),
        targets: RefCell::default(),
        waiting,
        outage: OnceCell::new(),
    };
    let bar = if context.out.is_json() { ProgressBar::hidden() } else { ProgressBar::new(secrets.len() as u64) };
    let work = stream::iter(secrets.values()).map(|secret| rewrapper.secret(secret)).buffered(args.parallel.into());
    let steps = work.inspect(|_| bar.inc(1)).concat().await;
    bar.finish_and_clear();
    for Target { id, version, name, loses_protection } in rewrapper.targets.borrow().values() {
        if *loses_protection {
            context.out.warn(&post_quantum::loss(name, *version));
        } else if rotations.contains(id) {
            context
                .out
                .warn(&format!("the post-quantum version of key `{name}` awaits approvals: rewrap again afterwards"));
        }
    }
    let targets = rewrapper.targets.take().into_values().map(|target| (target.name, target.version));
    coverage::warn_of_newer(context, client, targets.collect()).await;
    Ok(summarise(steps))
}

/// The secrets that the arguments name, each once.
async fn select(client: &Client, args: &Args) -> Done<BTreeMap<SecretPath, SecretView>> {
    let mut found = if args.all { list::all(client, "").await? } else { Vec::new() };
    for selector in &args.selectors {
        match selector {
            Selector::Path(path) => found.push(client.show_secret(path).await.map_err(|error| match error.code() {
                ErrorCode::NotFound => error.with_hint(format!("for the secrets in a folder, write `{path}/`")),
                _ => error,
            })?),
            Selector::Prefix(prefix) => {
                let below = list::all(client, prefix).await?;
                if below.is_empty() {
                    return fail(
                        ErrorCode::NotFound,
                        format!("this client sees no secret that starts with `{prefix}`"),
                    );
                }
                found.extend(below);
            }
        }
    }
    Ok(found.into_iter().map(|secret| (secret.record.path.clone(), secret)).collect())
}

impl Rewrapper<'_> {
    /// Moves the versions of one secret in turn. Only an outage stops the others.
    async fn secret(&self, secret: &SecretView) -> Vec<(Rewrap, Step)> {
        let record = &secret.record;
        let mut steps = Vec::new();
        let target = self.target(record).await;
        for (number, kept) in &record.versions {
            let step = match &target {
                Ok(target) if (kept.key, kept.key_version) == (target.id, target.version) => Step::UpToDate,
                Ok(_) if let Some((availability, _)) = record.closed.get(number) => Step::Failed(Error::new(
                    ErrorCode::WrongState,
                    format!("it is {availability}: delete it, or undelete it through the agent"),
                )),
                Ok(target) => self.version(&record.id(*number), secret.keys.get(&kept.key), target).await,
                Err(error) => Step::Failed(error.clone()),
            };
            let (state, reason) = match &step {
                Step::UpToDate => ("up to date", None),
                Step::Pending => ("pending", None),
                Step::Done => ("done", None),
                Step::Waiting(proposal) => ("waiting", Some(format!("for approvals of {proposal}"))),
                Step::Failed(error) => ("failed", Some(format!("{}: {}", error.code(), error.message()))),
            };
            let key = secret.keys.get(&kept.key).map_or_else(|| kept.key.to_string(), Name::to_string);
            let from = format!("{key}/{}", kept.key_version);
            let to = target.as_ref().ok().map(|target| format!("{}/{}", target.name, target.version));
            steps.push((Rewrap { path: record.path.to_string(), version: *number, from, to, state, reason }, step));
        }
        steps
    }

    async fn unless_outage<T>(&self, request: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        self.outage.get().cloned().map_or(Ok(()), Err)?;
        request.await.inspect_err(|error| {
            if is_outage(error) {
                self.outage.get_or_init(|| Error::new(error.code(), "not tried, after an earlier failure"));
            }
        })
    }

    async fn target(&self, record: &SecretRecord) -> Result<Target, Error> {
        if let Some(known) = self.targets.borrow().get(&record.key()) {
            return Ok(known.clone());
        }
        let key = self.unless_outage(self.client.secret_key(&record.path, self.args.to.as_ref())).await?;
        let Some(version) = key.view.current else {
            return Err(Error::new(ErrorCode::WrongState, format!("key `{}` has no active version", key.view.name)));
        };
        // The roles for secrets show no keys, except for the one that a write would use.
        let is_post_quantum = |key: &VerifiedKey| key.view.current.is_some_and(|current| key.is_post_quantum(current));
        let loses_protection = self.args.to.is_some()
            && !is_post_quantum(&key)
            && self.client.secret_key(&record.path, None).await.is_ok_and(|present| is_post_quantum(&present));
        let target = Target { id: key.view.id, version, name: key.view.name, loses_protection };
        self.targets.borrow_mut().insert(record.key(), target.clone());
        Ok(target)
    }

    async fn version(&self, id: &SecretId, from: Option<&Name>, target: &Target) -> Step {
        if let Some((.., digest)) = self.waiting.iter().find(|(secret, key, _)| secret == id && *key == Some(target.id))
        {
            if !self.args.dry_run {
                self.client.justify_earlier(*digest).await;
            }
            return Step::Waiting(*digest);
        }
        if let Some(from) = from.filter(|_| !self.args.without_backup)
            && let Err(error) = self.unless_outage(self.reach.check_secret(from, &target.name, target.version)).await
        {
            let remedy = match error.code() {
                ErrorCode::WrongState => "back it up first",
                ErrorCode::PermissionDenied => "checking the backups requires a role on both keys, such as `auditor`",
                _ => return Step::Failed(error),
            };
            return Step::Failed(Error::new(
                error.code(),
                format!("{}; {remedy}, or add --without-backup", error.message()),
            ));
        }
        if self.args.dry_run {
            return Step::Pending;
        }
        match self.unless_outage(self.client.rewrap_secret(&id.path, id.version, self.args.to.as_ref())).await {
            Ok(_) => Step::Done,
            Err(error) => error.proposal().map_or(Step::Failed(error), Step::Waiting),
        }
    }
}

fn summarise(steps: Vec<(Rewrap, Step)>) -> Moved {
    let mut all = Rewraps::default();
    let mut failure = None;
    for (row, step) in steps {
        match step {
            Step::UpToDate => {
                all.up_to_date += 1;
                continue;
            }
            Step::Pending => all.pending += 1,
            Step::Done => all.done += 1,
            Step::Waiting(_) => all.waiting += 1,
            Step::Failed(error) => {
                all.failed += 1;
                failure.get_or_insert(error.code());
            }
        }
        all.versions.push(row);
    }
    Moved { failure: failure.or((all.waiting > 0).then_some(ErrorCode::ApprovalNeeded)), document: all }
}

pub(crate) fn print(context: &Context, all: Rewraps) -> Done {
    let Rewraps { done, pending, waiting, failed, up_to_date, .. } = all;
    let rows = all.versions.into_iter().map(|Rewrap { path, version, from, to, state, reason }| {
        vec![path, version.to_string(), from, to.unwrap_or_default(), state.to_owned(), reason.unwrap_or_default()]
    });
    if rows.len() > 0 {
        context.out.table(&["PATH", "VERSION", "FROM", "TO", "REWRAP", "REASON"], rows.collect())?;
    }
    context.out.line(&format!(
            "versions: {done} done, {up_to_date} up to date, {pending} pending, {waiting} waiting for approvals, {failed} failed"
        ))
}

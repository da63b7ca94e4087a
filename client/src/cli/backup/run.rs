//! `symbolon backup run`.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use symbolon_client::backup::folder::Folder;
use symbolon_client::backup::service::{Notice, Service, ServiceOptions};
use symbolon_client::{Client, Error, Name};
use symbolon_protocol::error::ErrorCode;
use tokio::time::sleep;

use super::json;
use crate::cli::audit::proofs::{current_checkpoint, write_export};
use crate::cli::common::context::Context;
use crate::cli::common::out::{Done, Stop, first_of};
use crate::cli::common::parse;
use crate::cli::common::transfer::interruptible;

/// A full snapshot of a large cluster takes longer than most calls.
const DEADLINE: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The pause after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The pause after a failure of the disk, since a retry may download a full snapshot.
const DISK_RETRY_DELAY: Duration = Duration::from_secs(10);
/// `--once` waits no longer than this for a version's next try.
const ONCE_MAX_WAIT: Duration = Duration::from_secs(1);
const HISTORY_INTERVAL: Duration = Duration::from_secs(600);

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Backup folder of this cluster; created if it does not exist
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// Write what is new and stop; exit 5 if a version of an included key is left out
    #[arg(long)]
    once: bool,
    /// Interval between full snapshots, each of which also checks and prunes the folder
    #[arg(long, value_name = "TIME", default_value = "1d", value_parser = parse::duration)]
    full_every: Duration,
    /// How long earlier states, the history and destroyed key versions stay in the folder
    #[arg(long, value_name = "TIME", default_value = "30d", value_parser = parse::duration)]
    retain: Duration,
    /// Nodes that must not deal, such as one whose shares a custodian found invalid; their dealings are replaced
    #[arg(long, value_name = "NODE,...", value_delimiter = ',', value_parser = parse::name)]
    without: Vec<Name>,
}

pub(super) async fn run(context: &Context, args: Args) -> Done {
    let Args { dir, once, full_every, retain: retention, without } = args;
    let client = context.client(DEADLINE).await?;
    let folder = Folder::lock(&dir)?;
    let notify = |notice| match notice {
        Notice::Info(text) => context.out.note(&text),
        Notice::Warning(text) => context.out.warn_now(&text),
    };
    let service = Service::open(&client, folder, ServiceOptions { full_every, retention, without }, &notify).await?;
    let mut history = History { context, client: &client, directory: dir.join("history"), retention, failure: None };
    if once {
        return interruptible(run_once(context, service, &mut history)).await;
    }
    context.out.note(&format!("backing up to {}", dir.display()));
    let keep_history = async {
        loop {
            history.update().await;
            sleep(HISTORY_INTERVAL).await;
        }
    };
    let both = async {
        tokio::select! {
            ended = follow(context, service) => ended,
            never = keep_history => never,
        }
    };
    match interruptible(both).await {
        // A signal is how a service is stopped.
        Err(Stop::Told(_)) => Ok(()),
        ended => ended,
    }
}

/// Outages, and a cluster that has no custodians yet, are waited out. Only a mistake in the set-up ends the service.
async fn follow(context: &Context, mut service: Service<'_>) -> Done {
    let mut failure = None;
    loop {
        let pause = match service.step().await {
            Ok(next) => {
                failure.take().inspect(|_| context.out.note("backing up again"));
                next.map_or(POLL_INTERVAL, |next| next.min(POLL_INTERVAL))
            }
            Err(error) if is_fatal(&error) => return Err(error.into()),
            Err(error) => {
                if failure.replace(error.code()) != Some(error.code()) {
                    context.out.warn_now(&format!("{}; trying again", error.message()));
                }
                if error.code() == ErrorCode::LocalFile { DISK_RETRY_DELAY } else { RETRY_DELAY }
            }
        };
        sleep(pause).await;
    }
}

fn is_fatal(error: &Error) -> bool {
    use ErrorCode::{InvalidArgument, PermissionDenied, SecondFactorNeeded, UnknownClient, WrongCluster};
    matches!(error.code(), InvalidArgument | PermissionDenied | SecondFactorNeeded | UnknownClient | WrongCluster)
}

async fn run_once(context: &Context, mut service: Service<'_>, history: &mut History<'_>) -> Done {
    let advise = |error: Error| match error.code() {
        ErrorCode::LocalFile => {
            error.with_hint("the backup is incomplete: remove the cause, and run the command again")
        }
        _ => error,
    };
    while let Some(pause) = service.step().await.map_err(advise)?.filter(|_| service.has_work_within(ONCE_MAX_WAIT)) {
        sleep(pause).await;
    }
    history.update().await;
    let document = json::Run::new(&service);
    if context.out.is_json() {
        context.out.json(&document)?;
    } else {
        context.out.line(&format!("the folder holds the state up to entry {}", document.index))?;
    }
    if document.left_out.is_empty() {
        return Ok(());
    }
    let each =
        document.left_out.iter().map(|one| format!("version {} of key `{}` ({})", one.version, one.key, one.reason));
    let error = Error::new(ErrorCode::WrongState, format!("not written: {}", first_of(each)));
    Err(error.with_hint("everything else is written; remove the cause, and run the command again").into())
}

/// The exports of the history in the folder, named `FIRST-END.jsonl` after their entries. A restore does not need them.
struct History<'a> {
    context: &'a Context,
    client: &'a Client,
    directory: PathBuf,
    retention: Duration,
    /// The failure that was reported last.
    failure: Option<ErrorCode>,
}

impl History<'_> {
    async fn update(&mut self) {
        match self.export().await {
            // Nothing else is backed up either, and the service says so.
            Err(Stop::Error(error)) if error.code() == ErrorCode::UnknownClient => {}
            Err(Stop::Error(error)) if self.failure.replace(error.code()) != Some(error.code()) => {
                self.context
                    .out
                    .warn_now(&format!("keys and secrets are backed up, but the history is not: {}", error.message()));
            }
            Err(_) => {}
            Ok(()) => self.failure = None,
        }
    }

    async fn export(&self) -> Done {
        let signed = current_checkpoint(self.context, self.client).await?;
        let failed = |error| Error::file("write to", &self.directory, &error);
        // Its volume may have been unmounted.
        self.directory.parent().map(Folder::open).transpose()?;
        fs::create_dir_all(&self.directory).map_err(failed)?;
        let entries = fs::read_dir(&self.directory).map_err(failed)?.filter_map(Result::ok);
        let exports: Vec<(u64, PathBuf)> =
            entries.filter_map(|entry| Some((end_of(&entry.path())?, entry.path()))).collect();
        let from = exports.iter().map(|(end, _)| *end).max().unwrap_or(0);
        let end = signed.checkpoint.size;
        if from >= end {
            return Ok(());
        }
        let out = self.context.outputs().claim(&self.directory.join(format!("{from:020}-{end:020}.jsonl")))?;
        write_export(self.client, &signed, from, &out).await?;
        for (_, path) in exports {
            let age = path.metadata().and_then(|metadata| metadata.modified()).ok().and_then(|at| at.elapsed().ok());
            if age.is_some_and(|age| age > self.retention) {
                fs::remove_file(path).map_err(failed)?;
            }
        }
        Ok(())
    }
}

fn end_of(export: &Path) -> Option<u64> {
    export.file_name()?.to_str()?.strip_suffix(".jsonl")?.split_once('-')?.1.parse().ok()
}

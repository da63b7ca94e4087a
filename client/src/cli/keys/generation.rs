//! The generation of an RSA version as a job: its options, its progress, `symbolon key wait` and `symbolon key cancel`.

use std::io::{IsTerminal as _, stderr};
use std::time::{Duration, Instant};

use indicatif::ProgressBar;
use symbolon_client::{
    Client, Error, KeySuite, Name, PendingVersion, RsaGeneration, RsaProgress, RsaSize, VerifiedKey,
};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{KeyVersion, RequestId};

use super::create::{Finished, print_finished};
use super::{json, operation};
use crate::cli::common::context::{Context, DEADLINE, KEY_DEADLINE};
use crate::cli::common::names::{node_names, versioned};
use crate::cli::common::out::{Done, Stop, fail, usage};
use crate::cli::common::transfer::interruptible;
use crate::cli::common::{enforcement, parse};

/// The pause between two looks at a job.
const LOOK: Duration = Duration::from_secs(1);
/// The pause between two lines of a log, unless the job reaches another stage.
const LOG_INTERVAL: Duration = Duration::from_secs(20);
/// A search that tries no candidate for this long is probably waiting for a node.
const STALL: Duration = Duration::from_secs(15);
/// A rate that was measured over less than this says little, in milliseconds.
const SHORTEST_MEASUREMENT_MS: u64 = 2_000;

/// The options of `key create` and `key rotate` for RSA keys.
#[derive(Debug, Clone, Copy, clap::Args)]
pub(crate) struct RsaOptions {
    /// Size of an RSA key: 2048, 3072 or 4096 [default for new keys: 3072]
    ///
    /// By default, a rotation keeps the size of the current version.
    #[arg(long, value_name = "N", value_parser = parse::rsa_size)]
    pub(super) bits: Option<RsaSize>,
    /// Return as soon as the generation of an RSA key is queued
    ///
    /// An RSA key takes seconds to minutes, and its generation also goes on if the command is interrupted. `key wait`
    /// waits for it, and `key cancel` ends it.
    #[arg(long)]
    pub(super) no_wait: bool,
}

impl RsaOptions {
    pub(super) fn check(self, suite: KeySuite) -> Done {
        let flag = match self {
            _ if suite == KeySuite::Rsa => return Ok(()),
            Self { bits: Some(_), .. } => "--bits",
            Self { no_wait: true, .. } => "--no-wait",
            Self { .. } => return Ok(()),
        };
        usage(
            format!("{flag} applies only to keys of suite rsa"),
            &format!("leave {flag} out, or create a key with --suite rsa"),
        )
    }
}

#[derive(Debug, clap::Args)]
pub(crate) struct Target {
    /// Name of the key
    #[arg(value_parser = parse::name)]
    key: Name,
}

/// A pending RSA version that the nodes generate. Without its certificate, a key's view cannot tell it from an import.
pub(crate) struct Generating {
    pub(crate) version: KeyVersion,
    /// None once the version only waits for its backup.
    pub(crate) job: Option<RsaGeneration>,
}

impl Generating {
    pub(super) async fn of(client: &Client, key: &VerifiedKey) -> Result<Option<Self>, Error> {
        if let Some((version, job)) = client.rsa_job_of(key).await? {
            return Ok(Some(Self { version, job: Some(job) }));
        }
        Ok(client.pending_rsa_size(key).await?.map(|(version, _)| Self { version, job: None }))
    }
}

pub(super) async fn wait(context: &Context, Target { key: name }: Target) -> Done {
    let client = context.client(KEY_DEADLINE).await?;
    let key = client.peek_key(&name).await?;
    if key.suite() != KeySuite::Rsa {
        let message = format!("key `{name}` has suite {}, and only RSA keys are generated as a job", key.suite());
        return usage(message, &format!("`symbolon key show {name}` shows its versions"));
    }
    let latest = key.view.latest();
    let awaits_shares = latest.is_some_and(|latest| latest.certificate.is_none() && latest.running.is_some());
    if awaits_shares
        && client.rsa_job_of(&key).await?.is_none()
        && client.peek_key(&name).await?.view.latest() == latest
    {
        let error = Error::new(ErrorCode::WrongState, format!("key `{name}` waits for an import, not a generation"));
        return Err(error
            .with_hint(format!("repeat the import, or end it with `symbolon key import {name} --cancel`"))
            .into());
    }
    finish(context, &client, &name, latest.map_or(KeyVersion::FIRST, |latest| latest.number)).await
}

pub(super) async fn cancel(context: &Context, Target { key: name }: Target) -> Done {
    let client = context.client(DEADLINE).await?;
    let Some((version, _)) = client.pending_rsa_version(&name).await? else {
        let error = Error::new(ErrorCode::WrongState, format!("no RSA version of key `{name}` is being generated"));
        return Err(error.with_hint(format!("`symbolon key show {name}` shows its versions")).into());
    };
    client.cancel_generation(&name, version).await?;
    if context.out.is_json() {
        let key = name.to_string();
        return context.out.json(&json::CancelledGeneration { key, version: version.get(), state: "failed" });
    }
    context.out.line(&format!("the generation of key {name} version {version} is cancelled"))
}

/// Goes on with a job that an earlier command has begun.
pub(super) async fn resume(
    context: &Context,
    client: &Client,
    (name, version): (&Name, KeyVersion),
    options: RsaOptions,
) -> Done {
    let key = client.peek_key(name).await?;
    context.out.note(&format!("{} is being generated already", versioned(name, version)));
    if let Some(ms) = key.view.version(version).and_then(|pending| pending.expires_ms) {
        context.out.warn(&format!("the expiry of the first command still applies: {}", parse::rfc3339(ms)));
    }
    if options.no_wait {
        print_pending(context, &key, version, None)
    } else {
        finish(context, client, name, version).await
    }
}

/// Reports a job that this command has begun, and does not wait for.
pub(super) async fn leave(context: &Context, client: &Client, name: &Name, pending: PendingVersion) -> Done {
    print_pending(context, &client.peek_key(name).await?, pending.version, Some(pending.request_id))
}

fn print_pending(context: &Context, key: &VerifiedKey, version: KeyVersion, request: Option<RequestId>) -> Done {
    let name = &key.view.name;
    let Some(shown) = key.view.version(version) else {
        return fail(ErrorCode::NotFound, format!("key `{name}` has no version {version}"));
    };
    if context.out.is_json() {
        return context.out.json(&json::Queued {
            key: name.to_string(),
            key_id: key.view.id.to_string(),
            version: version.get(),
            state: shown.state.name(),
            request_id: request.map(|id| id.to_string()),
        });
    }
    context.out.line(&format!("key {name} version {version} is {}", shown.state))?;
    context.out.note(&ways_on(name));
    note_preview(context);
    Ok(())
}

async fn finish(context: &Context, client: &Client, name: &Name, version: KeyVersion) -> Done {
    let started = Instant::now();
    let done = async {
        let key = client.await_version(name, version).await?;
        let replaces = version > KeyVersion::FIRST;
        let enforcement = if replaces { Some(client.confirm_rotation(&key, version).await?) } else { None };
        Ok((key, enforcement))
    };
    let (key, enforcement) = followed(context, client, name, done).await?;
    let enforcement = enforcement.as_ref();
    print_finished(context, client, &Finished { key: &key, version, request_id: None, enforcement }, started)?;
    note_preview(context);
    enforcement::enforced(&context.out, client, enforcement)
}

pub(crate) fn note_preview(context: &Context) {
    KeySuite::Rsa.spec().preview.iter().for_each(|notice| context.out.note(notice));
}

fn ways_on(name: &Name) -> String {
    format!("`symbolon key wait {name}` waits for the generation, and `symbolon key cancel {name}` cancels it")
}

/// As [`with_progress`], and tells whoever interrupts the command how to go on. Signals stay caught afterwards, so
/// only a command's last long step may use this.
pub(super) async fn followed<T>(
    context: &Context,
    client: &Client,
    name: &Name,
    work: impl Future<Output = Result<T, Error>>,
) -> Done<T> {
    let done = interruptible(async { Ok(with_progress(context, client, name, work).await?) }).await;
    if matches!(done, Err(Stop::Told(_))) {
        context.out.prompt(&format!("interrupted, which does not stop the cluster: {}", ways_on(name)));
    }
    done
}

/// Shows the progress of a key's RSA job while `work` waits for it: in place on a terminal, and otherwise as a log.
pub(crate) async fn with_progress<T>(
    context: &Context,
    client: &Client,
    name: &Name,
    work: impl Future<Output = T>,
) -> T {
    if context.out.is_json() {
        return Box::pin(work).await;
    }
    tokio::select! {
        done = Box::pin(work) => done,
        never = Box::pin(show_progress(context, client, name)) => never,
    }
}

/// Never returns.
async fn show_progress<T>(context: &Context, client: &Client, name: &Name) -> T {
    let mut spinner: Option<ProgressBar> = None;
    let mut logged = None;
    let mut advance = Advance::default();
    loop {
        tokio::time::sleep(LOOK).await;
        let Ok(found) = client.pending_rsa_version(name).await else { continue };
        let Some((_, job)) = found else {
            spinner.iter().for_each(|spinner| spinner.set_message(format!("key `{name}`: finishing")));
            continue;
        };
        if spinner.is_none() && logged.is_none() {
            context.out.note(&format!("generating key `{name}`: {}", terms(client, &job)));
            context.out.note(
                "that is a random search: the estimate does not count down, and one in 20 takes three times as long",
            );
        }
        let is_stalled = advance.is_stalled(searched(&job), Instant::now());
        let advice =
            if is_stalled { "; it does not advance, and `symbolon status` shows if a node is down" } else { "" };
        let text = format!("key `{name}`: {}{advice}", describe(&job));
        let stage = (job.ahead.len(), job.attempt, job.progress.is_some_and(|progress| progress.is_found), is_stalled);
        if stderr().is_terminal() {
            spinner.get_or_insert_with(operation::spinner).set_message(text);
        } else if logged.is_none_or(|(last, at): (_, Instant)| last != stage || at.elapsed() >= LOG_INTERVAL) {
            context.out.note(&text);
            logged = Some((stage, Instant::now()));
        }
    }
}

/// The attempt of a job that is searching, and the candidates that it has tried.
fn searched(job: &RsaGeneration) -> Option<(u32, u64)> {
    job.progress.filter(|progress| !progress.is_found).map(|progress| (job.attempt, progress.candidates))
}

/// The last value of [`searched`], and since when it has been that.
#[derive(Default)]
struct Advance(Option<((u32, u64), Instant)>);

impl Advance {
    fn is_stalled(&mut self, searched: Option<(u32, u64)>, now: Instant) -> bool {
        let unchanged = self.0.filter(|(last, _)| Some(*last) == searched);
        self.0 = unchanged.or(searched.map(|searched| (searched, now)));
        self.0.is_some_and(|(_, since)| now.duration_since(since) >= STALL)
    }
}

/// The origin of a generated RSA version, in words.
pub(super) fn never_whole(threshold: usize) -> String {
    format!("generated at threshold {threshold}: the private key was never whole")
}

/// What a job makes, and where.
pub(super) fn terms(client: &Client, job: &RsaGeneration) -> String {
    let generators = node_names(client, &job.generators).join(", ");
    format!("{} bits at threshold {}, on {generators}", job.size, job.threshold)
}

/// How far a job is.
pub(super) fn describe(job: &RsaGeneration) -> String {
    let stage = match (job.ahead.len(), job.progress) {
        (0, None) => "running".to_owned(),
        (0, Some(progress)) => search(job.size, progress),
        (1, _) => "queued behind 1 other RSA key".to_owned(),
        (ahead, _) => format!("queued behind {ahead} other RSA keys"),
    };
    if job.attempt > 1 { format!("attempt {}, {stage}", job.attempt) } else { stage }
}

fn search(size: RsaSize, progress: RsaProgress) -> String {
    let tried = progress.candidates;
    match expected_ms(size, progress) {
        _ if progress.is_found => format!("found a modulus among {tried} candidates, and testing it"),
        Some(ms) => format!("{tried} candidates tried, on average {} more", parse::format_age(ms)),
        None => format!("{tried} candidates tried"),
    }
}

/// The mean time that a search has left at its measured rate. Every candidate has the same chance, so this does not
/// shrink as the search goes on.
pub(super) fn expected_ms(size: RsaSize, progress: RsaProgress) -> Option<u64> {
    let is_measured = progress.elapsed_ms >= SHORTEST_MEASUREMENT_MS && !progress.is_found;
    size.mean_candidates().saturating_mul(progress.elapsed_ms).checked_div(progress.candidates).filter(|_| is_measured)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_search_that_stands_still_is_stalled() {
        let mut advance = Advance::default();
        let start = Instant::now();
        let looks = [Some((1, 0)), Some((1, 0)), Some((1, 1_024)), Some((2, 1_024)), None, None];
        let stalled = (0..).zip(looks).map(|(look, searched)| advance.is_stalled(searched, start + STALL * look));
        assert_eq!(Vec::from_iter(stalled), [false, true, false, false, false, false]);
    }
}

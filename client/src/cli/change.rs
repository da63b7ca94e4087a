//! `symbolon key suspend|resume|revoke|destroy`.

use std::time::Duration;

use symbolon_client::{Client, Error, KeyChange, KeyPurpose, Name, VerifiedKey, deletion};
use symbolon_protocol::error::Fault;
use symbolon_protocol::id::KeyVersion;
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::state::controls::ControlsView;

use crate::cli::backup::coverage;
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::enforcement::{BARRIER_DEADLINE, enforced};
use crate::cli::common::out::{Done, Out, usage};
use crate::cli::common::{self, parse};
use crate::cli::json;
use crate::cli::keys;

/// How far a node's clock may lag behind state time.
const CLOCK_SLACK: Duration = Duration::from_secs(60);

/// A key, or one version of it.
#[derive(Debug, clap::Args)]
pub(crate) struct Target {
    /// Name of the key
    #[arg(value_parser = parse::name)]
    key: Name,
    /// Version of a signing key [default: the active one]; other keys are suspended as a whole
    #[arg(long, value_parser = parse::version)]
    version: Option<KeyVersion>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Revoke {
    /// Name of the key
    #[arg(value_parser = parse::name)]
    key: Name,
    /// Reason, recorded permanently with the key
    #[arg(long, value_name = "TEXT")]
    reason: String,
    /// Key version [default: all]
    #[arg(long, value_parser = parse::version)]
    version: Option<KeyVersion>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Destroy {
    /// Name of the key
    #[arg(value_parser = parse::name)]
    key: Name,
    /// Repeat the key name to confirm
    #[arg(long, value_name = "KEY", value_parser = parse::name, required_unless_present = "cancel")]
    confirm: Option<Name>,
    /// Delay before shares are erased, such as 7d
    #[arg(long = "in", value_name = "TIME", value_parser = parse::duration)]
    wait: Option<Duration>,
    /// Cancel a pending destruction
    #[arg(long, conflicts_with_all = ["confirm", "wait"])]
    cancel: bool,
    /// Key version [default: all]
    #[arg(long, value_parser = parse::version)]
    version: Option<KeyVersion>,
}

pub(crate) async fn suspend(context: &Context, target: Target) -> Done {
    let client = context.client(BARRIER_DEADLINE).await?;
    let staged = client.find_staged(&target.key).await;
    let change = context.patiently(client.suspend_key(&target.key, target.version)).await?;
    warn_if_abandoned(context, &client, &target.key, staged).await;
    print_change(context, &client, &target.key, &change, None)
}

/// Says so if withdrawing a key has revoked the version that was staged before.
async fn warn_if_abandoned(context: &Context, client: &Client, name: &Name, staged: Option<KeyVersion>) {
    let Some(number) = staged else { return };
    let is_revoked = |VerifiedKey { view, .. }| {
        view.current < Some(number) && view.version(number).is_some_and(|one| one.state != KeyState::Pending)
    };
    if client.peek_key(name).await.is_ok_and(is_revoked) {
        context.out.warn(&format!("staged version {number} is revoked unused: if you resume the key, rotate it again"));
    }
}

pub(crate) async fn resume(context: &Context, target: Target) -> Done {
    let client = context.client(DEADLINE).await?;
    deletion::check_resumable(&client.peek_key(&target.key).await?.view)?;
    let change = client.resume_key(&target.key, target.version).await?;
    print_change(context, &client, &target.key, &change, None)
}

pub(crate) async fn revoke(context: &Context, args: Revoke) -> Done {
    let client = context.client(BARRIER_DEADLINE).await?;
    let change = context.patiently(client.revoke_key(&args.key, args.version, &args.reason)).await?;
    if change.key_id.purpose().protects_data() {
        let key = &args.key;
        let known = client.key_controls(&args.key).await.ok();
        let secrets = |version| known.as_ref().and_then(|known| known.secrets.get(version));
        let count: u64 = change.versions.iter().filter_map(|(version, _)| secrets(version)).sum();
        let including = if count > 0 { format!(", including {},", keys::secrets(count)) } else { String::new() };
        context.out.warn(&format!(
            "what depends on a revoked version{including} is refused until `symbolon key reopen {key} --version N` is approved"
        ));
    }
    print_change(context, &client, &args.key, &change, None)
}

pub(crate) async fn destroy(context: &Context, args: Destroy) -> Done {
    let client = context.client(BARRIER_DEADLINE).await?;
    if args.cancel {
        let change = client.cancel_destroy_key(&args.key, args.version).await?;
        return print_change(context, &client, &args.key, &change, None);
    }
    let Some(confirm) = args.confirm else {
        return usage("the destruction is not confirmed", "type the name of the key with --confirm KEY");
    };
    let wait = args.wait.unwrap_or_default();
    let request = client.destroy_key(&args.key, args.version, &confirm, wait);
    destroy_with(context, &client, (&args.key, args.version), wait, request).await
}

/// Sends a request that destroys a key or one version, and says what that costs and when it happens.
pub(super) async fn destroy_with(
    context: &Context,
    client: &Client,
    (name, version): (&Name, Option<KeyVersion>),
    wait: Duration,
    request: impl Future<Output = Result<KeyChange, Error>>,
) -> Done {
    let key = client.peek_key(name).await?;
    let known = keys::controls(context, client, &key).await;
    let staged = client.find_staged(name).await;
    let answer = context.patiently(request).await;
    // A request that waits for approvals, or whose answer was lost, may still destroy.
    let is_refused = |error: &Error| error.proposal().is_none() && error.code().row().fault == Fault::Caller;
    if let Some(known) = known.as_ref().filter(|_| !answer.as_ref().is_err_and(is_refused)) {
        warn_of_loss(&context.out, &key, version, known);
    }
    let change = answer.map_err(|error| match error.details().contains_key("secrets") {
        true => {
            error.with_hint("`symbolon secret rewrap --all` moves them, after `symbolon key reopen` if it is revoked")
        }
        false => error,
    })?;
    warn_if_abandoned(context, client, name, staged).await;
    if coverage::of_key(client, name).await.is_some_and(|key| key.exported) {
        context
            .out
            .warn("this does not reach backups of the key: destroy those files too, or custodians can restore it");
    }
    let shown = client.peek_key(name).await.ok();
    let erases = shown.as_ref().and_then(|key| {
        let changed = change.versions.iter().filter_map(|(number, _)| key.view.version(*number));
        Some((changed.filter_map(|version| version.destroy_ms).min()?, key.time_ms))
    });
    if let Some((at_ms, now_ms)) = erases.filter(|(at_ms, now_ms)| at_ms > now_ms) {
        let only = version.map(|version| format!(" --version {version}")).unwrap_or_default();
        let is_longer = Duration::from_millis(at_ms - now_ms) > wait.saturating_add(CLOCK_SLACK);
        let at = parse::rfc3339(at_ms);
        let why = if is_longer { ", after the key's minimum waiting time" } else { "" };
        let undo = format!("`symbolon key undelete {name}{only}`");
        context.out.note(&format!("shares are erased at {at}{why}; until then {undo} cancels that"));
    }
    let destruction = Destruction { known, erases_ms: erases.map(|(at_ms, _)| at_ms) };
    print_change(context, client, name, &change, Some(&destruction))
}

/// What is reported of a destruction besides the new states.
pub(super) struct Destruction {
    known: Option<ControlsView>,
    erases_ms: Option<u64>,
}

/// Says what destroying each version costs, and when it was last needed.
fn warn_of_loss(out: &Out, key: &VerifiedKey, only: Option<KeyVersion>, known: &ControlsView) {
    let purpose = key.purpose();
    let loss = match purpose {
        KeyPurpose::Derive => "loses the keys derived from it, and its MACs no longer verify",
        _ => "makes all data encrypted under it unreadable",
    };
    let meant = key.view.versions.iter().filter(|version| only.is_none_or(|only| only == version.number));
    for version in meant.filter(|version| purpose.maintains(version.state)).map(|version| version.number) {
        out.warn(&format!("destroying version {version} {loss}; it {}", keys::last_use(known, version, purpose)));
    }
}

pub(super) fn print_change(
    context: &Context,
    client: &Client,
    key: &Name,
    change: &KeyChange,
    destruction: Option<&Destruction>,
) -> Done {
    let enforcement = change.enforcement.as_ref();
    let known = destruction.and_then(|one| one.known.as_ref());
    if context.out.is_json() {
        let state = |(version, state): &(KeyVersion, KeyState)| json::VersionState {
            version: version.get(),
            state: state.name(),
            last_used: known.and_then(|known| known.last_used.get(version)).copied().map(parse::rfc3339),
            erases_at: destruction.and_then(|one| one.erases_ms).map(parse::rfc3339),
        };
        context.out.json(&json::Changed {
            key: key.to_string(),
            key_id: change.key_id.to_string(),
            versions: change.versions.iter().map(state).collect(),
            request_id: change.request_id.to_string(),
            index: change.index,
            enforcement: common::json::Enforcement::new(client, enforcement),
        })?;
    } else {
        for (version, state) in &change.versions {
            context.out.line(&format!("key {key} version {version} is {state}"))?;
        }
    }
    enforced(&context.out, client, enforcement)
}

//! `symbolon key destroy`.

use std::time::Duration;

use symbolon_client::{Client, Error, KeyChange, KeyPurpose, Name, VerifiedKey};
use symbolon_protocol::error::Fault;
use symbolon_protocol::id::KeyVersion;
use symbolon_protocol::state::controls::ControlsView;

use super::change::{Destruction, print_change, warn_if_abandoned};
use super::controls;
use crate::cli::backup::coverage;
use crate::cli::common::context::Context;
use crate::cli::common::enforcement::BARRIER_DEADLINE;
use crate::cli::common::out::{Done, Out, usage};
use crate::cli::common::parse;

/// How far a node's clock may lag behind state time.
const CLOCK_SLACK: Duration = Duration::from_secs(60);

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
    pub(super) version: Option<KeyVersion>,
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
    let known = controls::controls(context, client, &key).await;
    let staged = client.find_staged(name).await;
    let answer = request.await;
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

/// Says what destroying each version costs, and when it was last needed.
fn warn_of_loss(out: &Out, key: &VerifiedKey, only: Option<KeyVersion>, known: &ControlsView) {
    let purpose = key.purpose();
    let loss = match purpose {
        KeyPurpose::Derive => "loses the keys derived from it, and its MACs no longer verify",
        _ => "makes all data encrypted under it unreadable",
    };
    let meant = key.view.versions.iter().filter(|version| only.is_none_or(|only| only == version.number));
    for version in meant.filter(|version| purpose.maintains(version.state)).map(|version| version.number) {
        out.warn(&format!("destroying version {version} {loss}; it {}", controls::last_use(known, version, purpose)));
    }
}

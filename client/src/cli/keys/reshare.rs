//! `symbolon key reshare` and `key refresh`.

use std::time::Instant;

use serde::Serialize;
use symbolon_client::{Client, Error, Name, NewShares, PlanOptions, ShareMove, VerifyingKey};
use symbolon_protocol::id::{KeyVersion, NodeId};
use symbolon_protocol::lifecycle::KeyState;

use super::json;
use super::operation::Progress;
use crate::cli::common::context::{Context, KEY_DEADLINE, named_nodes};
use crate::cli::common::holders::{self, Degraded};
use crate::cli::common::names::node_names;
use crate::cli::common::out::{Done, Stop};
use crate::cli::common::{self, parse, seats};

/// What both ways to move shares take.
#[derive(Debug, clap::Args)]
pub(crate) struct Move {
    /// Key version [default: all that sign; for a key that does not sign, all that are not destroyed]
    #[arg(long, value_parser = parse::version)]
    version: Option<KeyVersion>,
    /// Members to leave out [default: unreachable members]
    #[arg(long, value_name = "NODE,...", value_delimiter = ',', value_parser = parse::name)]
    absent: Vec<Name>,
    /// Return as soon as the operation has started
    #[arg(long)]
    no_wait: bool,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Refresh {
    /// Name of the key
    #[arg(value_parser = parse::name)]
    key: Name,
    #[command(flatten)]
    how: Move,
    #[command(flatten)]
    degraded: Degraded,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Reshare {
    /// Name of the key
    #[arg(value_parser = parse::name)]
    key: Name,
    /// Ordered list of new holders, by name or number [default: unchanged]
    #[arg(
        long,
        value_name = "NODE,...",
        value_delimiter = ',',
        value_parser = parse::name,
        required_unless_present = "threshold"
    )]
    roster: Vec<Name>,
    /// Holders required to use the key [default: unchanged if the number of holders is unchanged, otherwise more than half]
    #[arg(long, value_name = "T")]
    threshold: Option<usize>,
    #[command(flatten)]
    how: Move,
}

/// The document for all versions of a key that protects data.
#[derive(Debug, Serialize)]
struct AllMoved<'a> {
    /// The fields of the newest version that was moved, as for any key.
    #[serde(flatten)]
    newest: Option<&'a json::SharesMoved>,
    versions: &'a [json::SharesMoved],
    failed: Vec<Failed>,
}

#[derive(Debug, Serialize)]
struct Failed {
    version: u32,
    #[serde(flatten)]
    error: common::json::ErrorDocument,
}

pub(crate) async fn refresh(context: &Context, Refresh { key, how, degraded }: Refresh) -> Done {
    let client = context.client(KEY_DEADLINE).await?;
    let absent = absent(&client, &how).await?;
    let begin = async |version| match degraded.allow_degraded {
        true => client.refresh_key_degraded(&key, version, absent.as_deref()).await,
        false => client.refresh_key(&key, version, absent.as_deref()).await,
    };
    each_version(context, &client, (&key, &how), begin).await
}

pub(crate) async fn reshare(context: &Context, Reshare { key, roster, threshold, how }: Reshare) -> Done {
    let client = context.client(KEY_DEADLINE).await?;
    let absent = absent(&client, &how).await?;
    let options = PlanOptions { threshold, roster, ..PlanOptions::default() };
    let begin = async |version| {
        let plan = client.plan_reshare(&key, version, &options).await?;
        holders::warn_if_fragile(context, &plan);
        client.reshare_key(&key, version, plan, absent.as_deref()).await
    };
    each_version(context, &client, (&key, &how), begin).await
}

/// Who was named as absent; none to leave it to the cluster's status.
async fn absent(client: &Client, how: &Move) -> Done<Option<Vec<NodeId>>> {
    if how.absent.is_empty() {
        return Ok(None);
    }
    named_nodes(client, &how.absent).await.map(Some)
}

/// Moves the version that is named, or else every version that is maintained, oldest first. A failure stops nothing.
async fn each_version(
    context: &Context,
    client: &Client,
    (name, how): (&Name, &Move),
    begin: impl AsyncFn(Option<KeyVersion>) -> Result<ShareMove, Error>,
) -> Done {
    let one = async |version| {
        let started = Instant::now();
        finish(context, client, &begin(version).await?, started, how.no_wait).await
    };
    let key = client.peek_key(name).await?;
    let numbers = if how.version.is_none() { client.maintained_versions(&key).await? } else { Vec::new() };
    if numbers.is_empty() || (numbers.len() == 1 && !key.purpose().protects_data()) {
        let moved = one(how.version).await?;
        return if context.out.is_json() { context.out.json(&moved) } else { Ok(()) };
    }
    let mut versions = Vec::new();
    let mut failed = Vec::new();
    let mut exit = None;
    for number in &numbers {
        match one(Some(*number)).await {
            Ok(moved) => versions.push(moved),
            Err(Stop::Error(error)) if numbers.len() > 1 => {
                context.out.note(&format!("error: version {number}: {}", error.message()));
                context.out.note(&format!("hint: {}", error.hint()));
                exit.get_or_insert(error.code().row().exit);
                failed.push(Failed {
                    version: number.get(),
                    error: common::json::ErrorDocument::new(&error, Vec::new()),
                });
            }
            Err(stop) => return Err(stop),
        }
    }
    if context.out.is_json() {
        context.out.json(&AllMoved { newest: versions.last(), versions: &versions, failed })?;
    }
    let Some(exit) = exit else { return Ok(()) };
    context.out.note(&format!("{} of {} versions are done; repeat one with --version", versions.len(), numbers.len()));
    Err(Stop::Told(exit))
}

/// Waits for the new shares, unless nobody wants to. Prints text at once, and returns the document.
async fn finish(
    context: &Context,
    client: &Client,
    begun: &ShareMove,
    started: Instant,
    no_wait: bool,
) -> Done<json::SharesMoved> {
    if !begun.absent.is_empty() {
        let names = node_names(client, &begun.absent).join(", ");
        context.out.note(&format!("not participating: {names}"));
    }
    let ShareMove { key, version, epoch, .. } = begun;
    if no_wait {
        if !context.out.is_json() {
            context.out.line(&format!("shares of key {key} version {version} are being moved: epoch {epoch}"))?;
        }
        return Ok(moved(client, begun, None));
    }
    let mut progress = Progress::new(context, format!("dealing new shares of `{key}`"));
    let shares = client.await_any_shares(begun, |operation| progress.show(client, operation)).await;
    drop(progress);
    let shares = shares?;
    let milliseconds = started.elapsed().as_secs_f64() * 1000.0;
    let core = &shares.certified.core;
    let awaited: Vec<NodeId> = shares.stale.iter().copied().filter(|node| !core.roster.contains(node)).collect();
    let spare = core.holders.len().saturating_sub(core.threshold.get());
    holders::warn(&context.out, client, (key, KeyState::Active), spare, &awaited);
    let document = moved(client, begun, Some((&shares, milliseconds)));
    if context.out.is_json() {
        return Ok(document);
    }
    context.out.line(&format!("key {key} version {version} has new shares: epoch {}", core.epoch))?;
    let holders = node_names(client, &core.roster).join(", ");
    match core.seats() {
        Some(_) => {
            seats::warn_if_fragile(&context.out, core);
            context.out.line(&format!("held by {holders}"))?;
        }
        None => context.out.line(&format!("any {} of {holders}", core.threshold))?,
    }
    if !shares.stale.is_empty() {
        context.out.line(&format!("without a share: {}", node_names(client, &shares.stale).join(", ")))?;
    }
    let what = if begun.key_id.purpose().protects_data() { "key" } else { "public key" };
    context.out.note(&format!("done in {milliseconds:.0} ms; the {what} stays"));
    Ok(document)
}

fn moved(client: &Client, begun: &ShareMove, shares: Option<(&NewShares<VerifyingKey>, f64)>) -> json::SharesMoved {
    json::SharesMoved {
        key: begun.key.to_string(),
        key_id: begun.key_id.to_string(),
        version: begun.version.get(),
        epoch: shares.map_or(begun.epoch, |(shares, _)| shares.certified.core.epoch).get(),
        absent: node_names(client, &begun.absent),
        request_id: begun.request_id.to_string(),
        shares: shares.map(|(shares, milliseconds)| json::NewShares {
            public_key: (!begun.key_id.purpose().protects_data()).then(|| shares.certified.public_key.to_string()),
            threshold: shares.certified.core.threshold.get(),
            roster: node_names(client, &shares.certified.core.roster),
            holders: node_names(client, &shares.certified.core.holders),
            stale: node_names(client, &shares.stale),
            milliseconds,
        }),
    }
}

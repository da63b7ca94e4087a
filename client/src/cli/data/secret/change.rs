//! `symbolon secret rollback|delete|share`, and the report of any change to a secret.

use std::time::Duration;

use clap::ArgGroup;
use serde::Serialize;
use symbolon_client::secrets::{DEFAULT_GRACE, SecretChange, SecretPath};
use symbolon_client::{Client, Name, now_ms};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::limits;

use super::arguments;
use super::json::{Changed, Shared};
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::enforcement::{BARRIER_DEADLINE, enforced};
use crate::cli::common::out::{Done, fail, usage};
use crate::cli::common::parse::{self, When};

#[derive(Debug, clap::Args)]
pub(crate) struct Rollback {
    /// Path of the secret
    #[arg(value_parser = arguments::path)]
    path: SecretPath,
    /// Version to make current [default: the highest one below the current]
    #[arg(long, value_parser = arguments::version)]
    version: Option<u32>,
    /// How long the replaced version stays readable; 0s ends access immediately [default: 1h]
    #[arg(long, value_name = "TIME", value_parser = parse::duration)]
    grace: Option<Duration>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Delete {
    /// Path of the secret
    #[arg(value_parser = arguments::path)]
    path: SecretPath,
    /// Only this version [default: all]
    #[arg(long, value_parser = arguments::version)]
    version: Option<u32>,
}

#[derive(Debug, clap::Args)]
#[command(group(ArgGroup::new("end").required(true).args(["span", "until", "revoke"])))]
pub(crate) struct Share {
    /// Path of the secret
    #[arg(value_parser = arguments::path)]
    path: SecretPath,
    /// Client that may read it
    #[arg(long = "with", value_name = "CLIENT", value_parser = parse::name)]
    client: Name,
    /// Duration of the access, such as 1h; at most 366d
    #[arg(long = "for", value_name = "TIME", value_parser = parse::duration)]
    span: Option<Duration>,
    /// End of the access: 2027-01-31 or 2027-01-31T12:00:00Z
    #[arg(long, value_name = "DATE", value_parser = parse::date)]
    until: Option<u64>,
    /// End the client's access now
    #[arg(long)]
    revoke: bool,
}

/// Checks a grace period before any work is done.
pub(super) fn grace(grace: Duration) -> Done<Duration> {
    if grace > Duration::from_millis(limits::SECRET_GRANT_MS) {
        return usage("a grace period lasts at most 366 days", "give a shorter --grace");
    }
    Ok(grace)
}

/// Without a grace period a change withdraws access, and waits for the barrier.
pub(super) const fn deadline(grace: Duration) -> Duration {
    if grace.is_zero() { BARRIER_DEADLINE } else { DEADLINE }
}

pub(super) async fn rollback(context: &Context, args: Rollback) -> Done {
    let path = &args.path;
    let grace = grace(args.grace.unwrap_or(DEFAULT_GRACE))?;
    let client = context.client(deadline(grace)).await?;
    let version = match args.version {
        Some(version) => version,
        None => previous(&client, path).await?,
    };
    let change = client.roll_back_secret(path, version, grace).await?;
    let text = format!("secret {path} version {version} is current");
    report(context, &client, &change, &text, &Changed::new(&client, path, &change))
}

async fn previous(client: &Client, path: &SecretPath) -> Done<u32> {
    let record = client.show_secret(path).await?.record;
    match record.versions.range(..record.current).rfind(|(number, _)| !record.closed.contains_key(number)) {
        Some((version, _)) => Ok(*version),
        None => fail(ErrorCode::NotFound, format!("secret `{path}` has no version below {}", record.current)),
    }
}

pub(super) async fn delete(context: &Context, Delete { path, version }: Delete) -> Done {
    let client = context.client(BARRIER_DEADLINE).await?;
    let change = client.delete_secret(&path, version).await?;
    let which = version.map(|version| format!(" version {version}")).unwrap_or_default();
    let text = format!("secret {path}{which} is deleted");
    report(context, &client, &change, &text, &Changed::new(&client, &path, &change))
}

pub(super) async fn share(context: &Context, args: Share) -> Done {
    let path = &args.path;
    let with = &args.client;
    let client = context.client(BARRIER_DEADLINE).await?;
    let until_ms = args.until.or(args.span.map(|span| When::In(span).at_ms(now_ms())));
    let (change, text) = match until_ms {
        Some(until_ms) => (
            client.share_secret(path, with, until_ms).await?,
            format!("secret {path} is shared with {with} until {}", parse::rfc3339(until_ms)),
        ),
        None => (client.unshare_secret(path, with).await?, format!("secret {path} is no longer shared with {with}")),
    };
    let changed = Changed::new(&client, path, &change);
    let document = Shared { changed, client: with.to_string(), until: until_ms.map(parse::rfc3339) };
    report(context, &client, &change, &text, &document)
}

/// Prints a change as `text` or as a document, and says how far the access that it ends is gone.
pub(super) fn report(
    context: &Context,
    client: &Client,
    change: &SecretChange,
    text: &str,
    document: &impl Serialize,
) -> Done {
    if context.out.is_json() {
        context.out.json(document)?;
    } else {
        context.out.line(text)?;
    }
    enforced(&context.out, client, change.enforcement.as_ref())
}

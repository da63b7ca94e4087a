//! `symbolon cluster upgrade`.

use std::time::Duration;

use symbolon_client::{Client, Error, Upgrade};
use symbolon_protocol::error::{Detail, ErrorCode};
use symbolon_protocol::state::LACKING;

use super::json;
use super::member::wait::Limit;
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::out::Done;
use crate::cli::common::parse;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Next state version; `status` shows the current one
    #[arg(long, value_name = "VERSION", value_parser = clap::value_parser!(u32).range(1..))]
    to: u32,
    /// How long to wait for all members to support it, such as 30m [default: do not wait]
    #[arg(long, value_name = "TIME", value_parser = parse::duration)]
    wait: Option<Duration>,
}

pub(super) async fn run_upgrade(context: &Context, args: Args) -> Done {
    let client = context.client(DEADLINE).await?;
    let upgrade = upgrade(context, &client, &args).await?;
    if context.out.is_json() {
        return context.out.json(&json::Upgraded::from(&upgrade));
    }
    let now = if upgrade.changed { "is now at" } else { "is at" };
    let already = if upgrade.changed { "" } else { " already" };
    context.out.line(&format!("the cluster {now} state version {}{already}", upgrade.state_version))
}

/// Asks until every member knows the version, as long as somebody wants to wait for it.
async fn upgrade(context: &Context, client: &Client, args: &Args) -> Done<Upgrade> {
    let limit = args.wait.map(Limit::new);
    let mut told = String::new();
    loop {
        let error = match client.upgrade_cluster(args.to).await {
            Ok(upgrade) => return Ok(upgrade),
            Err(error) => error,
        };
        let (Some(limit), Some(lacking)) = (&limit, lacking(&error)) else {
            return Err(explained(error).into());
        };
        if lacking != told {
            context.out.note(&format!("waiting for a release that supports it on {lacking}"));
            told = lacking;
        }
        limit.pause(&format!("state version {} is not supported by {told}", args.to)).await?;
    }
}

/// Who does not know the version, when that is why it was refused.
fn lacking(error: &Error) -> Option<String> {
    match error.details().get(LACKING) {
        Some(Detail::List(names)) if error.code() == ErrorCode::VersionUnknown => Some(names.join(", ")),
        _ => None,
    }
}

fn explained(error: Error) -> Error {
    match lacking(&error) {
        Some(names) => {
            let hint =
                format!("install a release that supports it on {names}, one node at a time; then repeat the upgrade");
            error.with_hint(hint)
        }
        None if error.code() == ErrorCode::WrongState => {
            error.with_hint("raise the state version one step at a time; `symbolon status` shows the current one")
        }
        None => error,
    }
}

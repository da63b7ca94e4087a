//! `symbolon cluster set-time`.

use serde::Serialize;
use symbolon_client::describe::time::format_rounded;
use symbolon_client::now_ms;

use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::out::Done;
use crate::cli::common::parse::rfc3339;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Set the time [default: only show the times]
    #[arg(long)]
    confirm: bool,
}

#[derive(Debug, Serialize)]
struct Report {
    /// State time before the command.
    state_time: String,
    /// This machine's clock.
    time: String,
    /// The gaps in state time that were unconfirmed before the command.
    unconfirmed_seconds: u64,
    /// Null without `--confirm`.
    request_id: Option<String>,
}

pub(crate) async fn run(context: &Context, args: &Args) -> Done {
    let client = context.client(DEADLINE).await?;
    let seen = client.time().await?;
    let now = now_ms();
    let request_id = if args.confirm { Some(client.set_time(&seen).await?.to_string()) } else { None };
    let state_time = rfc3339(seen.state_ms);
    let time = rfc3339(now);
    let out = &context.out;
    if out.is_json() {
        return out.json(&Report { state_time, time, unconfirmed_seconds: seen.unconfirmed_ms / 1000, request_id });
    }
    let side = if seen.state_ms > now { "ahead" } else { "behind" };
    out.line(&format!("this machine: {time}"))?;
    out.line(&format!("state time:   {state_time}, {} {side}", format_rounded(seen.state_ms.abs_diff(now))))?;
    out.line(&format!("unconfirmed:  {}", format_rounded(seen.unconfirmed_ms)))?;
    out.line(match request_id {
        Some(_) => "the cluster's time is set to this machine's",
        None => "nothing was changed; if this machine's clock is right, repeat with --confirm",
    })
}

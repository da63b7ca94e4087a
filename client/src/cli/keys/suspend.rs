//! `symbolon key suspend` and `key resume`.

use symbolon_client::{Name, deletion};
use symbolon_protocol::id::KeyVersion;

use super::change::{print_change, warn_if_abandoned};
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::enforcement::BARRIER_DEADLINE;
use crate::cli::common::out::Done;
use crate::cli::common::parse;

/// A key, or one version of it.
#[derive(Debug, clap::Args)]
pub(crate) struct Target {
    /// Name of the key
    #[arg(value_parser = parse::name)]
    key: Name,
    /// Version of a signing key [default: the active one]; other keys are suspended as a whole
    #[arg(long, value_parser = parse::version)]
    pub(super) version: Option<KeyVersion>,
}

pub(crate) async fn suspend(context: &Context, target: Target) -> Done {
    let client = context.client(BARRIER_DEADLINE).await?;
    let staged = client.find_staged(&target.key).await;
    let change = client.suspend_key(&target.key, target.version).await?;
    warn_if_abandoned(context, &client, &target.key, staged).await;
    print_change(context, &client, &target.key, &change, None)
}

pub(crate) async fn resume(context: &Context, target: Target) -> Done {
    let client = context.client(DEADLINE).await?;
    deletion::check_resumable(&client.peek_key(&target.key).await?.view)?;
    let change = client.resume_key(&target.key, target.version).await?;
    print_change(context, &client, &target.key, &change, None)
}

//! The cluster commands: `status`, `doctor`, `member`, `cluster`, `blame` and `bench`.
//!
//! `symbolon cluster` is defined here. Its subcommands are in [`settings`], [`upgrade`], [`strict`] and [`set_time`].

pub(super) mod bench;
pub(super) mod blame;
pub(super) mod doctor;
mod json;
pub(super) mod member;
mod set_time;
mod settings;
pub(super) mod status;
mod strict;
mod upgrade;

use clap::Subcommand;
use symbolon_client::Error;
use symbolon_protocol::error::ErrorCode;
use symbolon_rpc::tls::{MEMBER_NAME, trust_anchor};

use self::upgrade::{Args, run_upgrade};
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::out::Done;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show the cluster settings, or enable and disable them
    Settings(settings::Args),
    /// Upgrade irreversibly to the next state version; every member must run a release that supports it
    Upgrade(Args),
    /// Make the cluster strict, so that it outlasts 256-bit curves (preview)
    #[command(subcommand)]
    Strict(strict::Command),
    /// Set the cluster's time to this machine's clock
    ///
    /// Use it to confirm a clock jump or a long downtime, or to correct a state time that is in the future.
    SetTime(set_time::Args),
    /// Print the nodes' CA certificates, for use with other gRPC libraries
    ///
    /// There is one for each current member. They stay valid across restarts; fetch them again after the membership
    /// changes. Connect with the TLS server name `symbolon-member`.
    Ca,
}

pub(crate) async fn run(context: &Context, command: Command) -> Done {
    match command {
        Command::Settings(args) => settings::run(context, args).await,
        Command::Upgrade(args) => run_upgrade(context, args).await,
        Command::Strict(command) => strict::run(context, command).await,
        Command::SetTime(args) => set_time::run(context, &args).await,
        Command::Ca => print_ca(context).await,
    }
}

async fn print_ca(context: &Context) -> Done {
    let client = context.client(DEADLINE).await?;
    // Follows the signed membership chain. The list itself is one node's claim.
    client.list_members().await?;
    let pem: Result<String, _> = client.members().members.values().map(|member| trust_anchor(&member.key)).collect();
    let pem = pem.map_err(|error| Error::new(ErrorCode::Internal, error.to_string()))?;
    if context.out.is_json() {
        return context.out.json(&json::Authorities { pem, server_name: MEMBER_NAME });
    }
    context.out.raw(pem.as_bytes())
}

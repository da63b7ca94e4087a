//! The audit and monitoring commands: `audit`, `events`, `monitor`, `report`, `request` and `revocations`.
//!
//! `symbolon audit`, the log of everything that was committed, is defined here. Its subcommands are in [`log`],
//! [`search`], [`follow`], [`archive`], [`proofs`], [`stores`] and [`witness`].

mod archive;
pub(super) mod events;
mod follow;
mod json;
mod log;
pub(super) mod log_key;
pub(super) mod monitor;
pub(super) mod proofs;
pub(super) mod report;
pub(super) mod request;
pub(super) mod revocations;
mod search;
mod stores;
mod usage_logs;
mod witness;

use clap::Subcommand;
use symbolon_client::{Client, Error, Name, PlanOptions};
use symbolon_protocol::audit::note::VerifierKey;
use symbolon_protocol::error::ErrorCode;

use crate::cli::common::context::{Context, DEADLINE, KEY_DEADLINE};
use crate::cli::common::holders::warn_if_fragile;
use crate::cli::common::out::Done;
use crate::cli::common::parse;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create the log key, which signs the history; run once per cluster
    ///
    /// The nodes use this key automatically, and clients cannot sign with it. Proofs are verified with its public key,
    /// which `audit key` prints.
    Init(Init),
    /// Print the public keys that verify checkpoints
    Key,
    /// Show committed entries, newest last
    Log(log::Args),
    /// Find who used which key or secret, in all nodes' usage logs and in archives
    ///
    /// Prints one row for each request, oldest first, and says which nodes and periods it could not see. Exits with 4 if uses
    /// may be missing, and with 6 if a log or an archive does not verify.
    Search(search::Args),
    /// Print every use of a key as a JSON line, from all nodes' usage logs, and keep following them
    Follow(follow::Args),
    /// Write an inclusion proof for an entry, verifiable with only the public log key
    Prove(proofs::Prove),
    /// Print the latest checkpoint: the signed size and root hash of the history
    Checkpoint(proofs::Checkpoint),
    /// Verify proofs, checkpoints and exports, or the stores of all nodes
    Verify(proofs::Verify),
    /// Write all entries with their proofs, as JSON lines
    Export(proofs::Export),
    /// Check that the latest checkpoint extends the saved one, then save and cosign it
    Witness(witness::Args),
    /// Archive a node's usage log, and trim it to make room
    #[command(subcommand)]
    Archive(archive::Command),
}

#[derive(Debug, clap::Args)]
pub(crate) struct Init {
    /// Holders required to sign [default: the lowest threshold that tolerates Byzantine holders]
    #[arg(long, value_name = "T")]
    threshold: Option<usize>,
    /// Holders [default: all nodes, at most seven]
    #[arg(long, value_name = "NODE,...", value_delimiter = ',', value_parser = parse::name)]
    roster: Vec<Name>,
}

pub(crate) async fn run(context: &Context, command: Command) -> Done {
    match command {
        Command::Init(args) => init(context, args).await,
        Command::Key => key(context).await,
        Command::Log(args) => log::run(context, args).await,
        Command::Search(args) => search::run(context, args).await,
        Command::Follow(args) => follow::run(context, args).await,
        Command::Prove(args) => proofs::prove(context, args).await,
        Command::Checkpoint(args) => proofs::checkpoint(context, args).await,
        Command::Verify(args) if args.cluster => stores::run(context).await,
        Command::Verify(args) => proofs::verify(context, args).await,
        Command::Export(args) => proofs::export(context, args).await,
        Command::Archive(command) => archive::run(context, command).await,
        Command::Witness(args) => witness::run(context, args).await,
    }
}

async fn init(context: &Context, args: Init) -> Done {
    let client = context.client(KEY_DEADLINE).await?;
    let options = PlanOptions { threshold: args.threshold, roster: args.roster, ..PlanOptions::default() };
    let created = client.create_log_key(&options).await.map_err(|error| match error.code() {
        ErrorCode::AlreadyExists => error.with_hint("`symbolon audit key` prints the key that signs the history"),
        _ => error,
    })?;
    let Some(certified) = created.key.certified(created.version) else {
        return Err(Error::new(ErrorCode::Internal, "a key was created without a certificate").into());
    };
    let core = &certified.core;
    let cluster = client.trust().cluster();
    let plan = symbolon_protocol::request::RosterPlan {
        roster: core.roster.clone(),
        spares: Vec::new(),
        threshold: core.threshold,
    };
    warn_if_fragile(context, &plan);
    let key = VerifierKey::of_log(&cluster, certified.public_key);
    if !context.out.is_json() {
        context.out.note(&format!("the history is signed by any {} of {} nodes", core.threshold, core.roster.len()));
    }
    printed(context, &client, &key).await
}

async fn key(context: &Context) -> Done {
    let client = context.client(DEADLINE).await?;
    let (signed, _) = client.checkpoint(None).await?;
    printed(context, &client, &signed.key).await
}

async fn printed(context: &Context, client: &Client, log: &VerifierKey) -> Done {
    client.refresh_members().await;
    let cluster = client.trust().cluster();
    let membership = client.trust().membership();
    let members = membership.members.values();
    let members = members.map(|member| VerifierKey::of_member(&cluster, member.name.as_str(), member.key).to_string());
    let keys = json::LogKeys { log: log.to_string(), members: members.collect() };
    if context.out.is_json() {
        return context.out.json(&keys);
    }
    // A note, because standard output is saved as the file that `--log-key` takes.
    context
        .out
        .note("first the log key, which auditors pass to --log-key; then each node's key for cosigning checkpoints");
    context.out.line(&keys.log)?;
    keys.members.iter().try_for_each(|member| context.out.line(member))
}

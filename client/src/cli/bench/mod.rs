//! `symbolon bench`: what the cluster does, beside what the machine could do.

mod arithmetic;
mod audit;
mod figures;
mod keygen;
mod limit;
mod load;
mod metadata;
mod refresh;
mod rules;

use std::num::NonZeroUsize;

use clap::Subcommand;
use symbolon_client::Name;
use symbolon_protocol::limits;

use super::context::Context;
use super::keys::Holders;
use super::out::Done;
use super::{no_runtime, parse};

/// Most clients of one run: each is a task with a request on the way.
const CLIENTS: i64 = 65_536;
/// Longest run, seconds.
const SECONDS: i64 = 3600;
/// Most keys of one run.
const KEYS: i64 = 1_000_000;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Sign with many clients at once, and compare with the cryptography alone on this machine
    Sign(Sign),
    /// Make keys; they are revoked and destroyed at the end
    Keygen(Keygen),
    /// Read and change what the cluster knows of a key, with many clients at once
    Metadata(Metadata),
    /// Refresh the shares of many keys while clients sign with them, and compare with signing undisturbed
    Refresh(Refresh),
    /// Register clients and policies that are about others, and compare signing before and after; they are removed at the end
    Rules(Rules),
    /// Have entries of the history proved, and check the proofs; after `audit init`
    Audit(Audit),
}

#[derive(Debug, clap::Args)]
pub(crate) struct Sign {
    /// Name of the key
    #[arg(long, value_parser = parse::name)]
    key: Name,
    /// More keys, with commas between them: each client signs with one. The limits are those of the first key
    #[arg(long, value_name = "KEYS", value_delimiter = ',', value_parser = parse::name)]
    also: Vec<Name>,
    /// Clients that sign at the same time
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=CLIENTS))]
    clients: u32,
    /// How long they sign
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=SECONDS))]
    seconds: u32,
    /// Messages in each request
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=limits::MESSAGES_PER_REQUEST as i64))]
    messages: u32,
    /// Begin so many requests a second, however long they take; a request that finds no client free waits, and that counts
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    rate: Option<u32>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Keygen {
    /// How many keys
    #[arg(long, alias = "count", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=KEYS))]
    keys: u32,
    /// Keys that are made at the same time
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1024))]
    parallel: u32,
    #[command(flatten)]
    holders: Holders,
    /// Leave the keys as they are
    #[arg(long)]
    keep: bool,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Metadata {
    /// Name of a key; its policy is set to what it is
    #[arg(long, value_parser = parse::name)]
    key: Name,
    /// Clients that ask at the same time
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=CLIENTS))]
    clients: u32,
    /// How long they read, and then as long again how long they write
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=SECONDS))]
    seconds: u32,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Refresh {
    /// How many keys; each is refreshed once
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=KEYS))]
    keys: u32,
    /// Refreshes that run at the same time
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=limits::REDISTRIBUTIONS_AT_ONCE as i64))]
    parallel: u32,
    /// Clients that sign meanwhile
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=CLIENTS))]
    clients: u32,
    /// How long they sign before the refreshes begin
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=SECONDS))]
    seconds: u32,
    /// Take active keys whose names begin with this, and make none
    #[arg(long, value_name = "TEXT", conflicts_with_all = ["threshold", "roster", "keep"])]
    prefix: Option<String>,
    #[command(flatten)]
    holders: Holders,
    /// Leave the keys as they are
    #[arg(long)]
    keep: bool,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Rules {
    /// Name of the key that is signed with
    #[arg(long, value_parser = parse::name)]
    key: Name,
    /// Clients that sign at the same time
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=CLIENTS))]
    clients: u32,
    /// How long they sign, each time
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=SECONDS))]
    seconds: u32,
    /// Clients that are registered
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=KEYS))]
    registered: u32,
    /// Policies that are put
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=limits::POLICIES as i64))]
    policies: u32,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Audit {
    /// How many entries, spread over the history
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=KEYS))]
    proofs: u32,
    /// Sign with this key too, and tell how much of the processor time of the nodes goes into their usage logs
    #[arg(long, value_parser = parse::name)]
    key: Option<Name>,
    /// Clients that sign at the same time
    #[arg(long, default_value_t = 64, requires = "key", value_parser = clap::value_parser!(u32).range(1..=CLIENTS))]
    clients: u32,
    /// How long they sign
    #[arg(long, default_value_t = 10, requires = "key", value_parser = clap::value_parser!(u32).range(1..=SECONDS))]
    seconds: u32,
}

/// Runs on half of the cores: nodes may be on this machine, and threads that lack work take theirs from each other.
pub(crate) fn run(context: &Context, command: Command) -> Done {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(cores().div_ceil(2))
        .enable_all()
        .build()
        .map_err(|error| no_runtime(&error))?;
    runtime.block_on(async {
        match command {
            Command::Sign(args) => load::run(context, args).await,
            Command::Keygen(args) => keygen::run(context, args).await,
            Command::Metadata(args) => metadata::run(context, args).await,
            Command::Refresh(args) => refresh::run(context, args).await,
            Command::Rules(args) => rules::run(context, args).await,
            Command::Audit(args) => audit::run(context, args).await,
        }
    })
}

/// Cores that this process may use.
fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, NonZeroUsize::get)
}

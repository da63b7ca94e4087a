//! `symbolon bench`: what the cluster does, beside what the machine could do.

mod arithmetic;
mod audit;
mod encryption;
mod figures;
mod keygen;
mod limit;
mod load;
mod metadata;
mod refresh;
mod rsa;
mod rules;
mod secrets;
mod tally;

use std::num::NonZeroUsize;

use clap::Subcommand;
use symbolon_client::Name;
use symbolon_protocol::evaluate::Operation;
use symbolon_protocol::limits;

use crate::cli::common::context::Context;
use crate::cli::common::out::Done;
use crate::cli::common::parse;
use crate::cli::common::runtime::no_runtime;
use crate::cli::keys::create::Holders;

/// Most clients of one run: each is a task with a request on the way.
const CLIENTS: i64 = 65_536;
/// Longest run, seconds.
const SECONDS: i64 = 3600;
/// Most keys of one run.
const KEYS: i64 = 1_000_000;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Measure concurrent signing and compare it with the cryptography alone on this machine
    Sign(Sign),
    /// Measure concurrent encryption and compare it with the cryptography alone on this machine
    Encrypt(encryption::Args),
    /// Measure concurrent decryption and compare it with the cryptography alone on this machine
    Decrypt(encryption::Args),
    /// Measure reads from a small and a large set of secrets; the secrets are deleted afterwards
    Secrets(secrets::Args),
    /// Measure key generation; the keys are revoked and destroyed afterwards
    Keygen(Keygen),
    /// Measure concurrent reads and writes of key metadata
    Metadata(Metadata),
    /// Measure share refreshes and their effect on concurrent signing
    Refresh(Refresh),
    /// Measure how unrelated clients and policies affect signing; they are removed afterwards
    Rules(Rules),
    /// Measure fetching and verifying inclusion proofs; requires `audit init`
    Audit(Audit),
}

#[derive(Debug, clap::Args)]
pub(crate) struct Sign {
    /// Name of the key; required without --prefix
    #[arg(long, value_parser = parse::name, required_unless_present = "prefix")]
    key: Option<Name>,
    /// Cycle through all active Ed25519 signing keys with this name prefix
    #[arg(long, value_name = "TEXT", value_parser = clap::builder::NonEmptyStringValueParser::new(), conflicts_with_all = ["key", "also"])]
    prefix: Option<String>,
    /// Additional keys, comma-separated; each client signs with one key. Baselines are measured for the first key
    #[arg(long, value_name = "KEYS", value_delimiter = ',', value_parser = parse::name)]
    also: Vec<Name>,
    /// Number of concurrent signing clients
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=CLIENTS))]
    clients: u32,
    /// Duration of the signing run
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=SECONDS))]
    seconds: u32,
    /// Messages per request
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=limits::MESSAGES_PER_REQUEST as i64))]
    messages: u32,
    /// Start this many requests per second regardless of latency; waiting for a free client counts as latency
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    rate: Option<u32>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Keygen {
    /// Number of keys
    #[arg(long, alias = "count", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=KEYS))]
    keys: u32,
    /// Number of keys to generate concurrently
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1024))]
    parallel: u32,
    #[command(flatten)]
    holders: Holders,
    /// Keep the keys afterwards
    #[arg(long)]
    keep: bool,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Metadata {
    /// Name of the key; its policy is rewritten unchanged
    #[arg(long, value_parser = parse::name)]
    key: Name,
    /// Number of concurrent clients
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=CLIENTS))]
    clients: u32,
    /// Duration of each phase: reads, then writes
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=SECONDS))]
    seconds: u32,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Refresh {
    /// Number of keys; each is refreshed once
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=KEYS))]
    keys: u32,
    /// Number of concurrent refreshes
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=limits::REDISTRIBUTIONS_AT_ONCE as i64))]
    parallel: u32,
    /// Number of concurrent signing clients
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=CLIENTS))]
    clients: u32,
    /// Duration of the baseline signing run before the refreshes
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=SECONDS))]
    seconds: u32,
    /// Use existing active keys with this name prefix instead of creating keys
    #[arg(long, value_name = "TEXT", conflicts_with_all = ["threshold", "roster", "keep"])]
    prefix: Option<String>,
    #[command(flatten)]
    holders: Holders,
    /// Keep the keys afterwards
    #[arg(long)]
    keep: bool,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Rules {
    /// Name of the signing key
    #[arg(long, value_parser = parse::name)]
    key: Name,
    /// Number of concurrent signing clients
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=CLIENTS))]
    clients: u32,
    /// Duration of each signing run
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=SECONDS))]
    seconds: u32,
    /// Number of clients to register
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=KEYS))]
    registered: u32,
    /// Number of policies to add
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=limits::POLICIES as i64))]
    policies: u32,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Audit {
    /// Number of entries to prove, spread over the history
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=KEYS))]
    proofs: u32,
    /// Also sign with this key and report the fraction of node CPU time spent on usage logs
    #[arg(long, value_parser = parse::name)]
    key: Option<Name>,
    /// Number of concurrent signing clients
    #[arg(long, default_value_t = 64, requires = "key", value_parser = clap::value_parser!(u32).range(1..=CLIENTS))]
    clients: u32,
    /// Duration of the signing run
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
            Command::Encrypt(args) => encryption::run(context, args, Operation::Encrypt).await,
            Command::Decrypt(args) => encryption::run(context, args, Operation::Decrypt).await,
            Command::Secrets(args) => secrets::run(context, args).await,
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

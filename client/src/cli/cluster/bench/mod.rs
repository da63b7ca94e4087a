//! `symbolon bench`: what the cluster does, beside what the machine could do.

mod arithmetic;
mod audit;
mod bounds;
mod encryption;
mod figures;
mod keygen;
mod keys;
mod limit;
mod metadata;
mod refresh;
mod rsa;
mod rules;
mod secrets;
mod sign;
mod tally;

use clap::Subcommand;
use symbolon_protocol::evaluate::Operation;

use self::audit::Audit;
use self::keygen::Keygen;
use self::limit::cores;
use self::metadata::Metadata;
use self::refresh::Refresh;
use self::rules::Rules;
use self::sign::Sign;
use crate::cli::common::context::Context;
use crate::cli::common::out::Done;
use crate::cli::common::runtime::no_runtime;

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

/// Runs on half of the cores: nodes may be on this machine, and threads that lack work take theirs from each other.
pub(crate) fn run(context: &Context, command: Command) -> Done {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(cores().div_ceil(2))
        .enable_all()
        .build()
        .map_err(|error| no_runtime(&error))?;
    runtime.block_on(async {
        match command {
            Command::Sign(args) => sign::run(context, args).await,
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

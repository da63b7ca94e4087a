//! The data protection commands: `encrypt`, `decrypt`, `rewrap`, `datakey`, `age`, `derive`, `mac` and `secret`.

mod age;
mod ciphertext;
mod datakey;
mod decrypt;
mod derive;
mod encrypt;
mod json;
mod mac;
mod rewrap;
pub(super) mod secret;

use clap::Subcommand;

use crate::cli::common::context::Context;
use crate::cli::common::out::Done;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Encrypt a file in the age format
    ///
    /// --context is the encryption context, up to 8 KiB. Decryption requires the same context. It is stored
    /// unencrypted, and is visible to policies.
    Encrypt(encrypt::Args),
    /// Decrypt an age file or an HPKE message
    ///
    /// --context must be exactly the context that the file was encrypted with. An output file appears only if the whole
    /// input is authentic. A pipe receives each chunk as soon as it is authenticated, so check the exit code before
    /// using the output.
    Decrypt(decrypt::Args),
    /// Rewrap files and data keys with the newest version of a key
    ///
    /// Each file is replaced atomically and keeps its context, time lock, armor, mode and owner. Run it again to continue after
    /// an interruption. With --context, files that have another context fail.
    Rewrap(rewrap::Args),
    /// Create and unwrap data keys, for envelope encryption
    #[command(subcommand)]
    Datakey(datakey::Command),
    /// Print recipients and identities for age and its plugin
    #[command(subcommand)]
    Age(age::Command),
    /// Derive a key for a path
    ///
    /// The same key version, path and length always give the same result. Without --version the active version is used, so
    /// a rotation changes the result.
    Derive(derive::Derive),
    /// Compute or verify a file's message authentication code (MAC)
    ///
    /// The MAC names its key version, so it still verifies after a rotation. It is not HMAC: only the cluster can
    /// verify it, which requires the same permission as computing it.
    Mac(mac::Authenticate),
    /// Store, read and share secrets, or pass them to a process
    #[command(subcommand)]
    Secret(secret::Verb),
}

pub(crate) async fn run(context: &Context, command: Command) -> Done {
    match command {
        Command::Encrypt(args) => encrypt::run(context, args).await,
        Command::Decrypt(args) => decrypt::run(context, args).await,
        Command::Rewrap(args) => rewrap::run(context, args).await,
        Command::Datakey(command) => datakey::run(context, command).await,
        Command::Age(command) => age::run(context, command).await,
        Command::Derive(args) => derive::run(context, args).await,
        Command::Mac(args) => mac::run(context, args).await,
        Command::Secret(verb) => secret::run(context, verb).await,
    }
}

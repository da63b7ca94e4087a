//! `symbolon encrypt`, `decrypt`, `rewrap`, `datakey` and `age`.

mod age;
mod datakey;
mod decrypt;
mod embedded;
mod encrypt;
mod recipient;
mod rewrap;
mod walk;

use std::path::Path;

use clap::Subcommand;
use symbolon_client::encryption::EncryptOptions;
use symbolon_client::wrapped::DecryptOptions;
use symbolon_client::{Error, Name, now_ms};
use symbolon_files::is_stdio;
use symbolon_files::secret::show_path;
use symbolon_protocol::error::ErrorCode;

use crate::cli::common::context::Context;
use crate::cli::common::out::Done;
use crate::cli::common::parse::{self, When};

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
}

pub(crate) async fn run(context: &Context, command: Command) -> Done {
    match command {
        Command::Encrypt(args) => encrypt::run(context, args).await,
        Command::Decrypt(args) => decrypt::run(context, args).await,
        Command::Rewrap(args) => rewrap::run(context, args).await,
        Command::Datakey(command) => datakey::run(context, command).await,
        Command::Age(command) => age::run(context, command).await,
    }
}

#[derive(Debug, clap::Args)]
pub(crate) struct TimeLock {
    /// Refuse decryption before this time: 2030-01-31 (UTC), 2030-01-31T12:00:00Z, or a duration from now such as 90d
    #[arg(long, value_name = "DATE", value_parser = parse::when)]
    not_before: Option<When>,
}

fn encrypt_options(context: &Context, lock: &TimeLock) -> Done<EncryptOptions> {
    let options = EncryptOptions::default().with_context(context.encryption_context()?);
    let now_ms = now_ms();
    let Some(time_ms) = lock.not_before.map(|when| when.at_ms(now_ms)) else { return Ok(options) };
    if time_ms <= now_ms {
        context.out.warn(&format!("--not-before {} has passed, so it locks nothing", parse::rfc3339(time_ms)));
    }
    Ok(options.with_not_before(time_ms))
}

fn decrypt_options(context: &Context, key: Option<Name>) -> Done<DecryptOptions> {
    let mut options = DecryptOptions::default().with_context(context.encryption_context()?);
    options.key = key;
    Ok(options)
}

/// An input, for a message.
fn named(path: &Path) -> String {
    if is_stdio(path) { "standard input".to_owned() } else { show_path(path) }
}

/// Says which input the library found fault with. Other errors keep their details.
fn about(path: &Path) -> impl Fn(Error) -> Error {
    move |error| match error.code() {
        ErrorCode::VerificationFailed | ErrorCode::InvalidArgument if error.request_id().is_none() => {
            Error::new(error.code(), format!("{}: {error}", named(path))).with_hint(error.hint())
        }
        _ => error,
    }
}

/// The error of reading an encrypted input, which is `InvalidData` where the content is at fault.
fn unreadable(path: &Path, error: &std::io::Error) -> Error {
    if error.kind() != std::io::ErrorKind::InvalidData {
        return Error::file("read", path, error);
    }
    Error::new(ErrorCode::VerificationFailed, format!("{}: {error}", named(path)))
        .with_hint("check that this is the right input, and use an intact copy")
}

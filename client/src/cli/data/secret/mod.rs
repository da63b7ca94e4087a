//! `symbolon secret`: its subcommands and hints. `history` is in [`list`], and `rollback`, `delete` and `share` are in [`change`].

mod arguments;
mod change;
mod default_key;
mod dotenv;
mod field;
mod get;
mod import;
pub(crate) mod json;
mod list;
mod put;
pub(crate) mod rewrap;
mod run;

use clap::Subcommand;
use symbolon_client::Error;
use symbolon_client::secrets::SecretPath;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::state::secrets::metadata::CHECK_AND_SET;

use self::arguments::{path, prefix};
use crate::cli::common::context::Context;
use crate::cli::common::out::{Done, Stop};

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Store standard input as the next version of a secret
    ///
    /// The value is stored exactly, including a final newline, and has at most 24 KiB. If the key `secrets` is needed and
    /// does not exist, it is created.
    Put(put::Args),
    /// Store each variable of a .env file as a secret
    ///
    /// Nothing is written if a line is ambiguous, or if a secret exists with another value. The command is safe to
    /// interrupt and repeat.
    Import(import::Args),
    /// Write the exact bytes of a secret to standard output or a file
    Get(get::Args),
    /// List the secrets that this client may see
    List {
        /// Only paths with this prefix, such as shop/
        #[arg(value_parser = prefix)]
        prefix: Option<String>,
    },
    /// Show the versions of a secret, and the clients it is shared with
    History {
        /// Path of the secret
        #[arg(value_parser = path)]
        path: SecretPath,
    },
    /// Make an earlier version current again
    Rollback(change::Rollback),
    /// Delete a secret, or one version that is not current
    ///
    /// This cannot be undone. Holders refuse to decrypt a deleted version, but its ciphertext stays in the history and
    /// in backups: only destroying the key version erases it.
    Delete(change::Delete),
    /// Grant or revoke another client's temporary read access to a secret
    Share(change::Share),
    /// Re-encrypt secrets with the active version of their key, or with another key
    ///
    /// Every retained version is re-encrypted, and keeps its number and value. This requires the roles secret-reader
    /// and secret-writer, and secret-admin for versions past their grace period. The command is safe to interrupt and
    /// repeat.
    Rewrap(rewrap::Args),
    /// Run a command with secrets in its environment or on its standard input
    ///
    /// Nothing is started unless every secret can be read. The command replaces this process, so it gets the signals and
    /// sets the exit code. It inherits no SYMBOLON_* variable.
    Run(run::Args),
}

pub(crate) async fn run(context: &Context, verb: Verb) -> Done {
    let result = match verb {
        Verb::Put(args) => put::run(context, args).await,
        Verb::Import(args) => import::run(context, args).await,
        Verb::Get(args) => get::run(context, args).await,
        Verb::List { prefix } => list::list(context, &prefix.unwrap_or_default()).await,
        Verb::History { path } => list::history(context, &path).await,
        Verb::Rollback(args) => change::rollback(context, args).await,
        Verb::Delete(args) => change::delete(context, args).await,
        Verb::Share(args) => change::share(context, args).await,
        Verb::Rewrap(args) => rewrap::run(context, args).await,
        Verb::Run(args) => run::run(context, args).await,
    };
    result.map_err(|stop| match stop {
        Stop::Error(error) => with_hint(*error).into(),
        other => other,
    })
}

/// Replaces the error table's hints, which speak of keys and signatures.
fn with_hint(error: Error) -> Error {
    let hint = match error.code() {
        _ if error.has_own_hint() => return error,
        ErrorCode::NotFound => {
            "check the name with `symbolon secret list`, `secret history PATH`, `key list` or `client list`"
        }
        ErrorCode::AlreadyExists => "`symbolon secret history PATH` shows the versions",
        ErrorCode::WrongState => {
            "`symbolon secret history PATH` shows the versions and their keys, and `symbolon key show KEY` a key's state"
        }
        ErrorCode::InvalidArgument if error.details().contains_key(CHECK_AND_SET) => {
            "add --if-latest with the highest version that `symbolon secret history PATH` shows, or 0 for a new secret"
        }
        ErrorCode::VerificationFailed => {
            "the stored value cannot be decrypted: write it again, or use `symbolon secret rollback`"
        }
        _ => return error,
    };
    error.with_hint(hint)
}

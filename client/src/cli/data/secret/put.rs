//! `symbolon secret put`.

use std::ffi::OsString;
use std::io::{self, ErrorKind, IsTerminal as _};
use std::path::Path;
use std::time::Duration;

use symbolon_client::secrets::{DEFAULT_GRACE, DEFAULT_KEY, PutOptions, SecretChange, SecretPath};
use symbolon_client::{Client, Error, Name};
use symbolon_files::secret::SecretFile;
use symbolon_files::{input, is_stdio};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::limits;
use zeroize::Zeroizing;

use super::json::{Changed, CreatedKey, Written};
use super::{arguments, change, default_key};
use crate::cli::common::context::Context;
use crate::cli::common::out::{Done, usage};
use crate::cli::common::{files, parse};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Path of the secret, such as shop/db-password
    #[arg(value_parser = arguments::path)]
    path: SecretPath,
    /// Catches a value on the command line, which the parser's own error would print.
    #[arg(hide = true)]
    misplaced: Vec<OsString>,
    /// Read the value from a file [default: standard input]
    #[arg(long, value_name = "FILE")]
    from: Option<SecretFile>,
    /// Key that protects this version [default: that of the current version, or `secrets`]
    #[arg(long, value_parser = parse::name)]
    key: Option<Name>,
    /// How long the replaced version stays readable; 0s ends access immediately [default: 1h]
    #[arg(long, value_name = "TIME", value_parser = parse::duration)]
    grace: Option<Duration>,
    /// Write only if this is the secret's highest version; 0 if the secret must be new
    #[arg(long, value_name = "VERSION")]
    if_latest: Option<u32>,
}

pub(super) async fn run(context: &Context, args: Args) -> Done {
    let from = args.from.as_ref().map_or(Ok(Path::new("-")), SecretFile::existing)?;
    if !args.misplaced.is_empty() {
        return usage(
            "a secret's value does not belong on the command line, where other users and the shell's history see it",
            "pipe it to standard input, or use --from FILE",
        );
    }
    let grace = change::grace(args.grace.unwrap_or(DEFAULT_GRACE))?;
    let mut options = PutOptions::default().with_grace(grace);
    options.key = args.key;
    options.if_latest = args.if_latest;
    let path = &args.path;
    let deadline = change::deadline(grace);
    // Connect first, so that nobody types a secret in vain.
    let mut client = context.client(deadline).await?;
    let value = read(context, from)?;

    let (written, created_key) = write(context, &mut client, path, &value, &options).await?;
    if value.is_empty() {
        context.out.warn("the value is empty");
    } else if is_one_line(&value) {
        context.out.note("the final newline is part of the value; `printf %s` writes none");
    }
    let version = written.version.unwrap_or_default();
    let text = format!("secret {path} version {version} is current ({} bytes)", value.len());
    let document = Written { changed: Changed::new(&client, path, &written), length: value.len(), created_key };
    change::report(context, &client, &written, &text, &document)
}

/// Writes a secret, after creating the default key if that is what it lacks.
pub(super) async fn write(
    context: &Context,
    client: &mut Client,
    path: &SecretPath,
    value: &[u8],
    options: &PutOptions,
) -> Done<(SecretChange, Option<CreatedKey>)> {
    match client.put_secret(path, value, options).await {
        Err(error) if may_lack_default_key(&error, options) => {}
        written => return Ok((written?, None)),
    }
    // If it is there now, another writer may just have created it.
    let created_key = match default_key::missing(client, path, options.key.as_ref()).await {
        Some(name) => default_key::provide(context, path, name).await?,
        None => None,
    };
    // With a new client, an error of the write is not reported as following a committed change.
    *client = context.client(client.deadline()).await?;
    Ok((client.put_secret(path, value, options).await?, created_key))
}

fn may_lack_default_key(error: &Error, options: &PutOptions) -> bool {
    matches!(error.code(), ErrorCode::NotFound | ErrorCode::WrongState)
        && !error.may_take_effect()
        && options.key.as_ref().is_none_or(|key| key.as_str() == DEFAULT_KEY)
        && options.if_latest.is_none_or(|latest| latest == 0)
}

fn read(context: &Context, from: &Path) -> Done<Zeroizing<Vec<u8>>> {
    if is_stdio(from) && io::stdin().is_terminal() {
        context.out.note("reading the value from the terminal, which shows it: end with Ctrl-D twice, without Enter");
    }
    input::read(from, limits::SECRET_BYTES).map(Zeroizing::new).map_err(|error| match error.kind() {
        ErrorKind::FileTooLarge => {
            let message = format!("a secret has at most {} bytes", limits::SECRET_BYTES);
            Error::new(ErrorCode::TooLarge, message).with_hint("encrypt larger data with `symbolon encrypt`").into()
        }
        _ => files::unreadable(from, &error),
    })
}

/// Whether it looks like the output of `echo`.
fn is_one_line(value: &[u8]) -> bool {
    value.strip_suffix(b"\n").is_some_and(|line| !line.contains(&b'\n') && std::str::from_utf8(line).is_ok())
}

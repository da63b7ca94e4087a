//! The options and input errors of the commands that write or read a ciphertext.

use std::path::Path;

use symbolon_client::encryption::EncryptOptions;
use symbolon_client::wrapped::DecryptOptions;
use symbolon_client::{Error, Name, now_ms};
use symbolon_files::is_stdio;
use symbolon_files::secret::show_path;
use symbolon_protocol::error::ErrorCode;

use crate::cli::common::context::Context;
use crate::cli::common::out::Done;
use crate::cli::common::parse::{self, When};

#[derive(Debug, clap::Args)]
pub(crate) struct TimeLock {
    /// Refuse decryption before this time: 2030-01-31 (UTC), 2030-01-31T12:00:00Z, or a duration from now such as 90d
    #[arg(long, value_name = "DATE", value_parser = parse::when)]
    not_before: Option<When>,
}

pub(super) fn encrypt_options(context: &Context, lock: &TimeLock) -> Done<EncryptOptions> {
    let options = EncryptOptions::default().with_context(context.encryption_context()?);
    let now_ms = now_ms();
    let Some(time_ms) = lock.not_before.map(|when| when.at_ms(now_ms)) else { return Ok(options) };
    if time_ms <= now_ms {
        context.out.warn(&format!("--not-before {} has passed, so it locks nothing", parse::rfc3339(time_ms)));
    }
    Ok(options.with_not_before(time_ms))
}

pub(super) fn decrypt_options(context: &Context, key: Option<Name>) -> Done<DecryptOptions> {
    let mut options = DecryptOptions::default().with_context(context.encryption_context()?);
    options.key = key;
    Ok(options)
}

/// An input, for a message.
fn named(path: &Path) -> String {
    if is_stdio(path) { "standard input".to_owned() } else { show_path(path) }
}

/// Says which input the library found fault with. Other errors keep their details.
pub(super) fn about(path: &Path) -> impl Fn(Error) -> Error {
    move |error| match error.code() {
        ErrorCode::VerificationFailed | ErrorCode::InvalidArgument if error.request_id().is_none() => {
            Error::new(error.code(), format!("{}: {error}", named(path))).with_hint(error.hint())
        }
        _ => error,
    }
}

/// The error of reading an encrypted input, which is `InvalidData` where the content is at fault.
pub(super) fn unreadable(path: &Path, error: &std::io::Error) -> Error {
    if error.kind() != std::io::ErrorKind::InvalidData {
        return Error::file("read", path, error);
    }
    Error::new(ErrorCode::VerificationFailed, format!("{}: {error}", named(path)))
        .with_hint("check that this is the right input, and use an intact copy")
}

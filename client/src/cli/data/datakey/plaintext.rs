//! Hands a data key to the user: in a file, or in base64.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use zeroize::Zeroizing;

use crate::cli::common::context::Context;
use crate::cli::common::out::{Done, usage};
use crate::cli::common::outputs::{Output, Outputs};

/// Claims the output for a key's raw bytes.
pub(super) fn claim_raw(outputs: &mut Outputs<'_>, path: Option<&Path>) -> Done<Option<Output>> {
    match outputs.optional(path)? {
        Some(out) if out.is_terminal() => {
            usage("refusing to write binary output to a terminal", "name a file, or leave the option out to get base64")
        }
        out => Ok(out),
    }
}

/// Writes a key to its file if it has one, and otherwise returns it in base64.
pub(super) fn deliver(key: &[u8], out: Option<&Output>) -> Done<Option<Zeroizing<String>>> {
    match out {
        Some(out) => out.write_private(key).map(|()| None),
        None => Ok(Some(Zeroizing::new(STANDARD.encode(key)))),
    }
}

/// Prints a line without copying it.
pub(super) fn print(context: &Context, secret: &str) -> Done {
    context.out.raw(secret.as_bytes())?;
    context.out.raw(b"\n")
}

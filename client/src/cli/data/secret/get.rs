//! `symbolon secret get`.

use std::path::PathBuf;

use symbolon_client::secrets::SecretPath;
use symbolon_files::{escape, is_stdio};

use super::json::Value;
use super::{arguments, field};
use crate::cli::access::approvers::repeat_when_approved;
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::out::{Done, is_terminal, usage};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Path of the secret
    #[arg(value_parser = arguments::path)]
    path: SecretPath,
    /// Version to read; after its grace period, this also requires the role secret-admin [default: the current one]
    #[arg(long, value_parser = arguments::version)]
    version: Option<u32>,
    /// Only this field of a JSON object, such as a Vault client writes
    #[arg(long, value_name = "NAME")]
    field: Option<String>,
    /// Write to a file with mode 600 [default: standard output]
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

pub(super) async fn run(context: &Context, Args { path, version, field, out: file }: Args) -> Done {
    let out = &context.out;
    let file = context.outputs().optional(file.as_deref().filter(|file| !is_stdio(file)))?;
    let client = context.client(DEADLINE).await?;
    let mut secret = client.get_secret(&path, version).await.map_err(repeat_when_approved)?;
    if let Some(name) = field {
        secret.value = field::select(&path, &secret.value, &name)?;
    }
    if let Some(file) = &file {
        file.write_private(&secret.value)?;
    }
    match &file {
        _ if out.is_json() => out.json(&Value::new(&path, &secret, file.as_ref().map(|file| file.path.as_path()))),
        Some(file) => {
            out.note(&format!("wrote version {} of secret {path} to {}", secret.version, file.path.display()));
            Ok(())
        }
        None if !is_terminal() => out.raw(&secret.value),
        None if !is_printable(&secret.value) => usage(
            format!("secret `{path}` is binary or has control characters, so it is not shown on a terminal"),
            "use --out FILE, or a pipe such as `| base64`",
        ),
        None => {
            out.raw(&secret.value)?;
            if secret.value.ends_with(b"\n") { Ok(()) } else { out.raw(b"\n") }
        }
    }
}

/// Whether a terminal shows it as it is. An escaped value would be mistaken for the real one.
fn is_printable(value: &[u8]) -> bool {
    std::str::from_utf8(value).is_ok_and(|text| text.lines().all(|line| escape::block(line) == line))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_text_is_shown_on_a_terminal() {
        for text in ["", "p\u{e4}ss\tword", "two\nlines\n", "two\r\nlines\r\n"] {
            assert!(is_printable(text.as_bytes()), "{text:?}");
        }
        for bytes in [&b"\x1b[2J"[..], b"a\0", b"shown\rhidden", b"\xff", "\u{202e}".as_bytes()] {
            assert!(!is_printable(bytes), "{bytes:?}");
        }
    }
}

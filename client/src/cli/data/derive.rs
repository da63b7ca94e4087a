//! `symbolon derive`.

use std::path::PathBuf;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::ValueEnum;
use symbolon_client::Name;
use symbolon_client::derivation::DeriveOptions;
use symbolon_files::is_stdio;
use symbolon_protocol::id::KeyVersion;
use zeroize::Zeroizing;

use super::json;
use crate::cli::access::approvers::repeat_when_approved;
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::names::versioned;
use crate::cli::common::out::{Done, is_terminal, usage};
use crate::cli::common::parse;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Format {
    Hex,
    Base64,
    Raw,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Derive {
    /// Name of a key with purpose derive
    #[arg(value_parser = parse::name)]
    key: Name,
    /// Derivation path, such as tenants/42; at most 255 bytes. It is visible to policies and in the usage log
    path: String,
    /// Key version; name it to get the same result after a rotation [default: the active one]
    #[arg(long, value_parser = parse::version)]
    version: Option<KeyVersion>,
    /// Length in bytes, from 16 to 1024; keys of different lengths are unrelated
    #[arg(long, value_name = "BYTES", default_value_t = 32)]
    length: usize,
    /// Encoding of the derived key
    #[arg(long, value_enum, default_value_t = Format::Hex)]
    format: Format,
    /// Write to a file with mode 600 [default: standard output]
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

/// Unlike in `encrypt`, `--context` only adds request attributes here.
pub(super) fn warn_of_context(context: &Context, instead: &str) {
    if !context.attributes().is_empty() {
        context
            .out
            .warn(&format!("only policies see --context: it does not change the result, so put it in {instead}"));
    }
}

pub(super) async fn run(context: &Context, args: Derive) -> Done {
    warn_of_context(context, "the path");
    let out = &context.out;
    let file = context.outputs().optional(args.out.as_deref().filter(|file| !is_stdio(file)))?;
    if args.format == Format::Raw && file.is_none() && !out.is_json() && is_terminal() {
        return usage("a raw key is not shown on a terminal", "use --out FILE, a pipe, or another --format");
    }
    let mut options = DeriveOptions::default().with_length(args.length);
    options.version = args.version;
    let client = context.client(DEADLINE).await?;
    let derived = client.derive(&args.key, &args.path, options).await.map_err(repeat_when_approved)?;

    let (format, text) = match args.format {
        Format::Hex => ("hex", hex::encode(&*derived.bytes)),
        Format::Base64 => ("base64", STANDARD.encode(&*derived.bytes)),
        Format::Raw => ("raw", STANDARD.encode(&*derived.bytes)),
    };
    let text = Zeroizing::new(text);
    let version = derived.version;
    let bytes = if args.format == Format::Raw { derived.bytes } else { [text.as_bytes(), b"\n"].concat().into() };
    match &file {
        Some(file) => file.write_private(&bytes)?,
        None if out.is_json() => {}
        None => out.raw(&bytes)?,
    }
    if out.is_json() {
        return out.json(&json::Derived {
            key: args.key.as_str(),
            version: version.get(),
            path: &args.path,
            length: args.length,
            format,
            derived_key: file.is_none().then_some(text.as_str()),
            file: file.map(|file| file.path.display().to_string()),
        });
    }
    if args.version.is_none() {
        let from = versioned(&args.key, version);
        out.note(&format!("derived from {from}; a rotation changes the result unless you pass --version {version}"));
    }
    Ok(())
}

//! `symbolon derive` and `mac`.

use std::io::{self, BufReader, IsTerminal as _};
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::{Subcommand, ValueEnum};
use sha2::{Digest as _, Sha256};
use symbolon_client::derivation::{DeriveOptions, Mac};
use symbolon_client::{Error, Name};
use symbolon_files::is_stdio;
use symbolon_files::secret::SecretFile;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::KeyVersion;
use zeroize::Zeroizing;

use crate::cli::access::approvers::repeat_when_approved;
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::names::versioned;
use crate::cli::common::out::{Done, is_terminal, usage};
use crate::cli::common::{files, parse};
use crate::cli::json::derivation as json;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Derive a key for a path
    ///
    /// The same key version, path and length always give the same result. Without --version the active version is used, so
    /// a rotation changes the result.
    Derive(Derive),
    /// Compute or verify a file's message authentication code (MAC)
    ///
    /// The MAC names its key version, so it still verifies after a rotation. It is not HMAC: only the cluster can
    /// verify it, which requires the same permission as computing it.
    Mac(Authenticate),
}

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

#[derive(Debug, clap::Args)]
pub(crate) struct Authenticate {
    /// Name of a key with purpose derive
    #[arg(value_parser = parse::name)]
    key: Name,
    /// File of any size; - for standard input
    #[arg(default_value = "-")]
    file: SecretFile,
    /// Check this MAC instead of printing one; exit 6 if it does not match
    #[arg(long, value_name = "MAC", allow_hyphen_values = true)]
    verify: Option<String>,
    /// Key version [default: the active one]
    #[arg(long, value_parser = parse::version, conflicts_with = "verify")]
    version: Option<KeyVersion>,
}

pub(crate) async fn run(context: &Context, command: Command) -> Done {
    match command {
        Command::Derive(args) => derive(context, args).await,
        Command::Mac(args) => mac(context, args).await,
    }
}

/// Unlike in `encrypt`, `--context` only adds request attributes here.
fn warn_of_context(context: &Context, instead: &str) {
    if !context.attributes().is_empty() {
        context
            .out
            .warn(&format!("only policies see --context: it does not change the result, so put it in {instead}"));
    }
}

async fn derive(context: &Context, args: Derive) -> Done {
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

async fn mac(context: &Context, args: Authenticate) -> Done {
    warn_of_context(context, "the message");
    // Like a malformed signature, a malformed MAC does not verify.
    let malformed = |error: Error| {
        Error::new(ErrorCode::VerificationFailed, error.message())
            .with_hint("pass the MAC as `symbolon mac` printed it")
    };
    let given: Option<Mac> = args.verify.map(|text| text.trim().parse()).transpose().map_err(malformed)?;
    let path = args.file.existing()?;
    let key = &args.key;
    let client = context.client(DEADLINE).await?;
    let digest = digest(context, path)?;
    let result = match given {
        Some(mac) => client.verify_mac_digest(key, &digest, &mac).await.map(|()| mac),
        None => client.mac_digest(key, args.version, &digest).await,
    };
    let mac = result.map_err(repeat_when_approved)?;
    if context.out.is_json() {
        let version = mac.version.get();
        let valid = given.map(|_| true);
        return context.out.json(&json::Mac { key: key.as_str(), version, mac: mac.to_string(), valid });
    }
    match given {
        Some(_) => context.out.line(&format!("good MAC under {}", versioned(key, mac.version))),
        None => context.out.line(&mac.to_string()),
    }
}

fn digest(context: &Context, path: &Path) -> Done<[u8; 32]> {
    if is_stdio(path) && io::stdin().is_terminal() {
        context.out.note("reading the message from the terminal: end with Ctrl-D");
    }
    let mut reader = BufReader::with_capacity(1 << 16, files::open(path)?);
    let mut hasher = Sha256::new();
    io::copy(&mut reader, &mut hasher).map_err(|error| files::unreadable(path, &error))?;
    Ok(hasher.finalize().into())
}

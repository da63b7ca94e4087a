//! `symbolon mac`.

use std::io::{self, BufReader, IsTerminal as _};
use std::path::Path;

use sha2::{Digest as _, Sha256};
use symbolon_client::derivation::Mac;
use symbolon_client::{Error, Name};
use symbolon_files::is_stdio;
use symbolon_files::secret::SecretFile;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::KeyVersion;

use super::derive::warn_of_context;
use super::json;
use crate::cli::access::approvers::repeat_when_approved;
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::names::versioned;
use crate::cli::common::out::Done;
use crate::cli::common::{files, parse};

#[derive(Debug, clap::Args)]
pub(crate) struct Authenticate {
    /// Name of a key with purpose derive
    #[arg(value_parser = parse::name)]
    pub(super) key: Name,
    /// File of any size; - for standard input
    #[arg(default_value = "-")]
    file: SecretFile,
    /// Check this MAC instead of printing one; exit 6 if it does not match
    #[arg(long, value_name = "MAC", allow_hyphen_values = true)]
    verify: Option<String>,
    /// Key version [default: the active one]
    #[arg(long, value_parser = parse::version, conflicts_with = "verify")]
    pub(super) version: Option<KeyVersion>,
}

pub(super) async fn run(context: &Context, args: Authenticate) -> Done {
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

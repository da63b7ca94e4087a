//! `symbolon revocations`.

use std::path::PathBuf;

use symbolon_client::audit::revocations::Revocations;
use symbolon_client::now_ms;
use symbolon_files::input::read_text;
use symbolon_protocol::error::ErrorCode;

use super::json;
use super::log_key::log_key;
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::files;
use crate::cli::common::out::Done;
use crate::cli::common::parse::format_age;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Write the signed list to a file
    #[arg(long, value_name = "FILE", conflicts_with = "verify")]
    out: Option<PathBuf>,
    /// Verify a saved list; works offline with --log-key
    #[arg(long, value_name = "FILE")]
    verify: Option<PathBuf>,
    /// Public log key as printed by `audit key`, or a file containing it [default: ask the cluster]
    #[arg(long, value_name = "KEY", env = "SYMBOLON_LOG_KEY", hide_env_values = true)]
    log_key: Option<String>,
}

/// The longest list that is read, bytes.
const LIST_BYTES: usize = 256 << 20;

pub(crate) async fn run(context: &Context, args: Args) -> Done {
    let out = context.outputs().reading(&args.log_key).optional(args.out.as_deref())?;
    let list = match &args.verify {
        Some(path) => {
            let key = log_key(context, args.log_key.as_deref()).await?;
            let text = read_text(path, LIST_BYTES).map_err(files::refused(ErrorCode::VerificationFailed, path))?;
            Revocations::verify(&text, &key)?
        }
        None => context.client(DEADLINE).await?.revocations().await?,
    };
    if let Some(out) = out {
        out.write(list.file.as_bytes())?;
    }
    let document = json::RevocationList::from(&list);
    if context.out.is_json() {
        return context.out.json(&document);
    }
    let json::RevocationList { signed_at, revoked, .. } = document;
    let rows = revoked
        .into_iter()
        .map(|one| vec![one.key, one.version.to_string(), one.revoked_at, one.reason, one.public_key]);
    context.out.table(&["KEY", "VERSION", "REVOKED", "REASON", "PUBLIC KEY"], rows.collect())?;
    let old = format_age(now_ms().saturating_sub(list.time_s.saturating_mul(1000)));
    context.out.note(&format!("signed at {signed_at}, {old} ago: {} revoked versions", list.revoked.len()));
    Ok(())
}

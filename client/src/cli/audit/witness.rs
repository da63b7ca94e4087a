//! `symbolon audit witness`: a witness whose memory is a file.

use std::path::{Path, PathBuf};

use symbolon_client::{Error, keyfile, now_ms};
use symbolon_protocol::audit::note::{Checkpoint, KeyKind, Note, VerifierKey};
use symbolon_protocol::error::ErrorCode;

use super::json;
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::files;
use crate::cli::common::out::{Done, Stop};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// File that stores the latest checkpoint; created on first use
    #[arg(long, value_name = "FILE")]
    state: PathBuf,
    /// Witness name in the cosignature [default: a prefix of its public key]
    #[arg(long, value_name = "NAME", value_parser = witness_name)]
    name: Option<String>,
}

/// A key name of C2SP's signed-note format.
fn witness_name(text: &str) -> Result<String, &'static str> {
    let is_valid = !text.is_empty() && !text.contains(|c: char| c.is_whitespace() || c.is_control() || c == '+');
    is_valid.then(|| text.to_owned()).ok_or("a name without spaces or `+` is expected, such as example.org/witness")
}

pub(crate) async fn run(context: &Context, args: Args) -> Done {
    let state = context.outputs().state("--state", &args.state)?;
    let before = remembered(&args.state)?;
    let client = context.client(DEADLINE).await?;
    let identity = keyfile::load(&context.identity_path()?)?;
    let (signed, _) = client.checkpoint(before.as_ref()).await.map_err(|error| match error.code() {
        ErrorCode::BadCertificate => {
            let hint = format!(
                "keep {}: together with the nodes' current checkpoint, it proves that the history has forked",
                args.state.display()
            );
            Stop::from(error.with_hint(hint))
        }
        _ => error.into(),
    })?;
    let short: String = identity.public().to_string().chars().take(16).collect();
    let name = args.name.unwrap_or_else(|| format!("symbolon-witness/{short}"));
    let key = VerifierKey { name, kind: KeyKind::Cosigner, key: identity.public() };
    // Remembered before it is vouched for.
    state.write(signed.note.to_string().as_bytes())?;
    let cosignature = key.cosign(&identity, now_ms() / 1000, &signed.note.text).to_string();
    let Checkpoint { size, root, .. } = signed.checkpoint;
    if context.out.is_json() {
        let root = root.to_string();
        let before = before.map(|before| before.size);
        let key = key.to_string();
        return context.out.json(&json::Witnessed { size, root, before, cosignature, key });
    }
    context.out.note(&match before {
        Some(before) => format!("the history of {size} entries continues that of {}", before.size),
        None => format!("recorded a first checkpoint, of size {size}"),
    });
    context.out.line(&cosignature)
}

fn remembered(path: &Path) -> Done<Option<Checkpoint>> {
    if !path.exists() {
        return Ok(None);
    }
    let text = files::read_lines(path, ErrorCode::LocalFile)?;
    let found = text.parse::<Note>().and_then(|note| note.text.parse());
    Ok(Some(found.map_err(|error| {
        let message = format!("{} does not contain a checkpoint: {error}", path.display());
        Error::new(ErrorCode::LocalFile, message)
            .with_hint("restore the witness's state file; it cannot detect a fork without it")
    })?))
}

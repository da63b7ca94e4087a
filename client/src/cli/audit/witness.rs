//! `symbolon audit witness`: a witness whose memory is a file.

use std::path::{Path, PathBuf};

use symbolon_client::{Error, keyfile, now_ms};
use symbolon_protocol::audit::note::{Checkpoint, KeyKind, Note, VerifierKey};
use symbolon_protocol::error::ErrorCode;

use crate::cli::context::{Context, DEADLINE};
use crate::cli::out::{Done, Stop};
use crate::cli::{files, json};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Where the newest checkpoint is remembered; made at the first time
    #[arg(long, value_name = "FILE")]
    state: PathBuf,
    /// Name of the witness in its signature [default: the beginning of its public key]
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
}

pub(crate) async fn run(context: &Context, args: Args) -> Done {
    let state = context.outputs().state("--state", &args.state)?;
    let before = remembered(&args.state)?;
    let client = context.client(DEADLINE).await?;
    let identity = keyfile::load(&context.identity_path()?)?;
    let (signed, _) = client.checkpoint(before.as_ref()).await.map_err(|error| match error.code() {
        ErrorCode::BadCertificate => {
            let hint = format!(
                "keep {}: with what the nodes show now it proves that there are two histories",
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
        let (root, before, key) = (root.to_string(), before.map(|before| before.size), key.to_string());
        return context.out.json(&json::Witnessed { size, root, before, cosignature, key });
    }
    context.out.note(&match before {
        Some(before) => format!("the history of {size} entries continues that of {}", before.size),
        None => format!("the first checkpoint that is remembered has size {size}"),
    });
    context.out.line(&cosignature)
}

fn remembered(path: &Path) -> Done<Option<Checkpoint>> {
    if !path.exists() {
        return Ok(None);
    }
    let text = String::from_utf8_lossy(&files::read_small(path)?).into_owned();
    let found = text.parse::<Note>().and_then(|note| note.text.parse());
    Ok(Some(found.map_err(|error| {
        let message = format!("{} holds no checkpoint: {error}", path.display());
        Error::new(ErrorCode::LocalFile, message)
            .with_hint("a witness that forgets is none: look for the file that it wrote")
    })?))
}

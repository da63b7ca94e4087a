//! `symbolon identity`.

use clap::Subcommand;
use rand_core::OsRng;
use symbolon_client::keyfile;
use symbolon_files::secret::SecretFile;
use symbolon_protocol::internal::strict::Strictness;

use super::json;
use crate::cli::common::context::Context;
use crate::cli::common::out::Done;
use crate::cli::common::post_quantum::note_key_kind;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create an identity: FILE (keep it private) and FILE.pub (give it to the administrator)
    New(New),
    /// Print the public key of an identity
    Show(Show),
}

#[derive(Debug, clap::Args)]
pub(crate) struct File {
    /// Identity file [default: from --identity, SYMBOLON_IDENTITY or the profile, otherwise
    /// ~/.config/symbolon/identity]
    #[arg(long, value_name = "FILE")]
    file: Option<SecretFile>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct New {
    #[command(flatten)]
    file: File,
    /// Commit to an ML-DSA key, as a strict cluster needs [default: if the configured cluster is strict]
    #[arg(long)]
    strict: bool,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Show {
    #[command(flatten)]
    file: File,
    /// Print all that the .pub file has, on one line, as a strict cluster needs of administrators and operators
    #[arg(long)]
    full: bool,
}

pub(crate) fn run(context: &Context, command: Command) -> Done {
    let is_full = matches!(command, Command::Show(Show { full: true, .. }));
    let (file, new) = match command {
        Command::New(New { file, strict: true }) => (file.file, Some(Strictness::Strict)),
        Command::New(New { file, strict: false }) => (file.file, Some(context.strictness())),
        Command::Show(Show { file, .. }) => (file.file, None),
    };
    let file = file.map_or_else(|| context.identity_path(), |file| Ok(file.expose().to_owned()))?;
    let identity = if let Some(strictness) = new {
        let identity = strictness.generate(&mut OsRng);
        keyfile::create(&file, &identity)?;
        identity
    } else {
        keyfile::load(&file)?
    };
    let public_key = if is_full { keyfile::public_lines(&identity).join(" ") } else { identity.public().to_string() };
    if context.out.is_json() {
        let document = json::Identity { file: file.display().to_string(), public_key };
        return context.out.json(&document);
    }
    if let Some(strictness) = new {
        context.out.note(&format!("created {} and {}", file.display(), keyfile::public_path(&file).display()));
        note_key_kind(context, strictness);
    }
    context.out.line(&public_key)
}

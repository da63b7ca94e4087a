//! Proofs, checkpoints and exports: written, and verified offline.

use std::io::Write as _;
use std::path::{Path, PathBuf};

use symbolon_client::audit::SignedCheckpoint;
use symbolon_client::audit::offline::{ExportHead, ExportedLeaf, Verifier, is_export};
use symbolon_client::{Client, Error};
use symbolon_files::escape::excerpt;
use symbolon_files::input::read_lines;
use symbolon_protocol::audit::event::Filter;
use symbolon_protocol::audit::proof::{Proven, Shown};
use symbolon_protocol::audit::question::{Page, Target};
use symbolon_protocol::audit::{Record, note};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::limits;

use super::json;
use super::log_key::log_key;
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::files;
use crate::cli::common::out::Done;
use crate::cli::common::outputs::Output;

/// The longest file that is verified, bytes.
pub(crate) const FILE_BYTES: usize = 1 << 30;

/// Reads a proof, checkpoint or export. Only an export, which is JSON, can be large.
pub(crate) fn read_audit_file(path: &Path) -> std::io::Result<String> {
    let is_json = |start: Vec<u8>| start.into_iter().find(u8::is_ascii_graphic) == Some(b'{');
    if !symbolon_files::input::start_if_large(path, FILE_BYTES).is_none_or(is_json) {
        return Err(std::io::Error::new(std::io::ErrorKind::InvalidData, "it is not an export of the audit log"));
    }
    read_lines(path, FILE_BYTES)
}

#[derive(Debug, clap::Args)]
pub(crate) struct Prove {
    /// Index or request id of the entry
    #[arg(value_name = "INDEX|REQUEST-ID", value_parser = target)]
    entry: Target,
    /// Write to a file
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

fn target(text: &str) -> Result<Target, String> {
    if let Ok(request) = text.parse() {
        return Ok(Target::Request(request));
    }
    let index = text.parse().map(Target::Index);
    index.map_err(|_| "expected an entry index or a request id of 32 hexadecimal digits".to_owned())
}

pub(crate) async fn prove(context: &Context, args: Prove) -> Done {
    let out = context.outputs().or_stdout(args.out.as_deref())?;
    let client = context.client(DEADLINE).await?;
    let (file, _) = client.prove(args.entry).await?;
    if matches!(file.proven.shown, Shown::Hash(_)) {
        let index = file.proven.index;
        context.out.warn(&format!("the record of entry {index} was removed: the proof contains only its hash"));
    }
    out.write(file.to_string().as_bytes())
}

#[derive(Debug, clap::Args)]
pub(crate) struct Checkpoint {
    /// Add a consistency proof from an older checkpoint, or from a tree size that a witness reports
    #[arg(long, value_name = "FILE|SIZE")]
    since: Option<PathBuf>,
    /// Write to a file
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

pub(crate) async fn checkpoint(context: &Context, args: Checkpoint) -> Done {
    let out = context.outputs().reading(&args.since).or_stdout(args.out.as_deref())?;
    let size = args.since.as_deref().filter(|path| !path.exists()).and_then(|path| path.to_str()?.parse().ok());
    let since = args.since.as_deref().filter(|_| size.is_none()).map(checkpoint_in).transpose()?;
    let client = context.client(DEADLINE).await?;
    let (signed, file) = match size {
        Some(size) => client.checkpoint_since_size(size).await?,
        None => client.checkpoint(since.as_ref()).await?,
    };
    let text = if args.since.is_some() { file.to_string() } else { signed.note.to_string() };
    out.write(text.as_bytes())
}

/// The checkpoint at the end of a file, whatever proof stands before it.
fn checkpoint_in(path: &Path) -> Done<note::Checkpoint> {
    let text = read_audit_file(path).map_err(files::refused(ErrorCode::InvalidArgument, path))?;
    let is_proof = text.starts_with("old ") || text.starts_with("c2sp.org/");
    let note = if is_proof { text.split_once("\n\n").map_or("", |(_, note)| note) } else { &text };
    let found = note.parse::<note::Note>().and_then(|note| note.text.parse());
    found.map_err(|error| {
        Error::new(ErrorCode::InvalidArgument, format!("{} does not contain a checkpoint: {error}", path.display()))
            .into()
    })
}

#[derive(Debug, clap::Args)]
pub(crate) struct Verify {
    /// Files written by `symbolon audit`; - for standard input
    #[arg(value_name = "FILE", required_unless_present = "cluster", conflicts_with = "cluster")]
    files: Vec<PathBuf>,
    /// Public log key as printed by `audit key`, or a file containing it [default: ask the cluster]
    #[arg(long, value_name = "KEY", env = "SYMBOLON_LOG_KEY", hide_env_values = true)]
    log_key: Option<String>,
    /// Also print the entries of exports
    #[arg(long, conflicts_with = "cluster")]
    entries: bool,
    /// Check every node's entire store and compare the nodes
    #[arg(long)]
    pub(super) cluster: bool,
    /// Also require that a majority of the voters of the configured strict cluster vouches for each file
    #[arg(long, conflicts_with = "cluster")]
    strict: bool,
}

pub(crate) async fn verify(context: &Context, args: Verify) -> Done {
    let mut verifier = Verifier::new(log_key(context, args.log_key.as_deref()).await?);
    let mut has_export = false;
    for path in &args.files {
        let named = |error: Error| {
            let message = format!("{}: {}", path.display(), excerpt(error.message()));
            Error::new(error.code(), message).with_hint(error.hint().to_owned())
        };
        let text = read_audit_file(path).map_err(files::refused(ErrorCode::InvalidArgument, path))?;
        verifier.take(&text).map_err(named)?;
        has_export |= is_export(&text);
    }
    if args.strict {
        check_vouched(context, &verifier).await?;
    }
    let history = verifier.history()?;
    let entry = |(index, proven): (&u64, &Proven)| json::ProvedEntry::new(*index, record(&proven.shown));
    let entries: Vec<_> = verifier.leaves.iter().map(entry).collect();
    for entry in &entries {
        if verifier.words.get(&entry.index).is_some_and(|words| !entry.is_told_by(words)) {
            let message = format!("entry {} of the export does not match its record", entry.index);
            return Err(Error::new(ErrorCode::VerificationFailed, message).into());
        }
    }
    for (old, new) in &history.unproved {
        let hint = "`symbolon audit checkpoint --since FILE` writes that proof";
        context
            .out
            .warn(&format!("no file says that the checkpoint of size {new} extends the one of size {old}: {hint}"));
    }
    if context.out.is_json() {
        let checkpoints = history.sizes;
        let continued = history.continued;
        let unproved = history.unproved;
        return context.out.json(&json::FilesVerified { valid: true, entries, checkpoints, continued, unproved });
    }
    if args.entries || !has_export {
        entries.iter().try_for_each(|entry| context.out.line(&in_words(entry)))?;
    }
    let sizes: Vec<String> = history.sizes.iter().map(u64::to_string).collect();
    let range = match (entries.first(), entries.last()) {
        (Some(first), Some(last)) if entries.len() > 1 => format!(", between {} and {}", first.index, last.index),
        _ => String::new(),
    };
    let count = entries.len();
    let sizes = sizes.join(", ");
    context.out.line(&format!("{count} entries are in the history{range}; checkpoints of size {sizes}"))?;
    history.continued.iter().try_for_each(|(old, new)| context.out.line(&format!("size {new} continues size {old}")))
}

/// Checks the voters' vouchers under the members that this machine knows, or else those that the cluster proves.
async fn check_vouched(context: &Context, verifier: &Verifier) -> Done {
    if verifier.is_vouched(&context.trust()?.followed()) {
        return Ok(());
    }
    if let Ok(client) = context.client(DEADLINE).await
        && client.list_members().await.is_ok()
        && verifier.is_vouched(&client.trust().followed())
    {
        return Ok(());
    }
    let error = Error::new(ErrorCode::VerificationFailed, "a file has no valid vouchers from a majority of the voters");
    Err(error
        .with_hint(
            "only files that a strict cluster has written have them; check --genesis and --strict-pin. After a \
                 switch, this machine must have reached the cluster once",
        )
        .into())
}

fn record(shown: &Shown) -> Option<&Record> {
    match shown {
        Shown::Record(record) => Some(record),
        Shown::Hash(_) => None,
    }
}

fn in_words(entry: &json::ProvedEntry) -> String {
    let Some(action) = entry.action else {
        return format!("entry {}: its record was removed, its hash is in the history", entry.index);
    };
    let time = entry.time.as_ref().map(|time| format!(" at {time}")).unwrap_or_default();
    let client = entry.client_key.as_ref().map(|client| format!(" by {client}")).unwrap_or_default();
    let detail = entry.detail.as_ref().filter(|text| !text.is_empty()).map(|text| format!(" ({text})"));
    let outcome = entry.outcome.unwrap_or_default();
    format!("entry {}: {action}{}{client}{time}: {outcome}", entry.index, detail.unwrap_or_default())
}

#[derive(Debug, clap::Args)]
pub(crate) struct Export {
    /// Write to a file
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Index of the first entry
    #[arg(long, value_name = "INDEX", default_value_t = 0)]
    from: u64,
}

pub(crate) async fn export(context: &Context, args: Export) -> Done {
    let out = context.outputs().or_stdout(args.out.as_deref())?;
    let client = context.client(DEADLINE).await?;
    let signed = current_checkpoint(context, &client).await?;
    write_export(&client, &signed, args.from, &out).await?;
    let size = signed.checkpoint.size;
    context.out.note(&format!("{} entries under the checkpoint of size {size}", size.saturating_sub(args.from)));
    Ok(())
}

pub(crate) async fn current_checkpoint(context: &Context, client: &Client) -> Done<SignedCheckpoint> {
    // The latest checkpoint can be a minute old, and a restore would miss what was withdrawn since.
    let size = client.audit_log(Page { from: 0, down: false, limit: 1 }, &Filter::default()).await?.size;
    let (signed, _) = match client.checkpoint_since_size(size).await {
        Ok(current) => current,
        Err(error) => {
            let earlier = client.checkpoint(None).await?;
            context.out.warn(&format!("the newest entries may be missing, for lack of a new checkpoint: {error}"));
            earlier
        }
    };
    Ok(signed)
}

/// Writes the entries from an index up to a checkpoint.
pub(crate) async fn write_export(client: &Client, signed: &SignedCheckpoint, mut from: u64, out: &Output) -> Done {
    let checkpoint = &signed.checkpoint;
    let mut file = out.open()?;
    let mut write = |line: serde_json::Result<String>| -> Done {
        line.map_err(Into::into).and_then(|line| writeln!(file, "{line}")).map_err(|error| out.failed(&error))
    };
    write(serde_json::to_string(&ExportHead { checkpoint: signed.note.to_string() }))?;
    while from < checkpoint.size {
        let page = client.export(checkpoint, from, limits::PAGE_ITEMS).await?;
        for (proven, (by, key)) in page.leaves.iter().zip(&page.names) {
            let entry =
                record(&proven.shown).map(|record| json::LogEntry::new(client, record, by.as_ref(), key.as_ref()));
            write(serde_json::to_string(&json::ExportLine { entry, leaf: ExportedLeaf::new(proven) }))?;
            from = proven.index + 1;
        }
    }
    file.commit().map_err(|error| out.failed(&error))
}

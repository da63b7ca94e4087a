//! `symbolon rewrap`.

mod embedded;
mod walk;

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use futures::{StreamExt as _, stream};
use symbolon_client::backup::BackupReach;
use symbolon_client::rewrap::{Move, Place, RewrapOptions};
use symbolon_client::{Client, Error, KeyPurpose, Name};
use symbolon_protocol::error::ErrorCode;

use self::walk::{Found, Original, inspect, walk};
use super::ciphertext::unreadable;
use super::json;
use crate::cli::backup::coverage;
use crate::cli::common::context::{Context, is_outage};
use crate::cli::common::out::{Done, Stop};
use crate::cli::common::post_quantum::{self, Moved};
use crate::cli::common::{parse, transfer};

const SAME_DATA_KEY: &str = "a data key keeps its value: replace it to protect its data from old copies";
const OTHER_KEY: &str = "not under the key that --key names";

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Age files, wrapped data keys, and directories to search for them; symbolic links are not followed
    #[arg(required = true, value_name = "PATH")]
    paths: Vec<PathBuf>,
    /// Rewrap with this key [default: the newest version of each file's own key]
    #[arg(long, value_name = "KEY", value_parser = parse::name)]
    to: Option<Name>,
    /// Only rewrap what this key protects; required for a key with purpose `agree`
    #[arg(long, value_parser = parse::name)]
    key: Option<Name>,
    /// Also encrypt the content of every file under a new file key, so that no old header opens it. Data keys keep their value.
    /// Every run rewrites every file
    #[arg(long)]
    reencrypt: bool,
    /// Show what would be rewrapped, without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Also move files from a key that was backed up to a version that has no backup
    #[arg(long)]
    without_backup: bool,
    /// Number of files to rewrap concurrently, 1 to 64
    #[arg(long, value_name = "N", default_value_t = 8, value_parser = clap::value_parser!(u8).range(1..=64))]
    parallel: u8,
}

enum Outcome {
    /// At least one, and a remark.
    Moves(Vec<Move>, Option<&'static str>),
    Skipped(&'static str),
}

pub(super) async fn run(context: &Context, args: Args) -> Done {
    let mut options = RewrapOptions::default();
    options.from = args.key.clone();
    options.to = args.to.clone();
    options.dry_run = args.dry_run;
    options.context = Some(context.encryption_context()?).filter(|pairs| !pairs.is_empty());
    let client = &context.encrypting_client().await?;
    let options = &options;
    // A mistyped name would otherwise skip or fail every file.
    for name in options.from.iter().chain(&options.to) {
        let purpose = client.show_key(name).await?.purpose();
        if !matches!(purpose, KeyPurpose::Encrypt | KeyPurpose::Agree) {
            let error =
                Error::new(ErrorCode::WrongState, format!("key `{name}` has purpose `{purpose}` and encrypts nothing"));
            return Err(error.with_hint("name a key with purpose `encrypt` or `agree`").into());
        }
    }

    let reach = (!args.without_backup).then(|| BackupReach::new(client));
    let mut report =
        Report { context, document: json::Rewrap { dry_run: args.dry_run, ..Default::default() }, exit: None };
    let mut moved = BTreeSet::new();
    let ended = transfer::interruptible(async {
        let work = stream::iter(walk(&args.paths)).map(async |entry| match entry {
            Ok(path) => (rewrap(client, &path, &args, options, reach.as_ref()).await, path),
            Err((path, error)) => (Err(Error::file("read", &path, &error)), path),
        });
        let mut results = work.buffer_unordered(args.parallel.into());
        while let Some((result, path)) = results.next().await {
            report.add(&path, &result)?;
            if let Ok(Outcome::Moves(moves, _)) = &result {
                let pair = |place: &Place| (place.key.clone(), place.version);
                moved.extend(moves.iter().map(|one| (pair(&one.from), pair(one.to.as_ref().unwrap_or(&one.from)))));
            }
            // Files that need no request never wait, and a signal must still get through.
            tokio::task::yield_now().await;
            if let Err(error) = result
                && is_outage(&error)
            {
                return Err(error.into());
            }
        }
        post_quantum::warn(context, client, &moved, if args.reencrypt { Moved::Contents } else { Moved::Headers })
            .await;
        coverage::warn_of_newer(context, client, moved.into_iter().map(|(_, to)| to).collect()).await;
        Ok(())
    })
    .await;
    report.finish(ended)
}

/// A ciphertext among other data cannot be replaced, and skipping it would invite the destruction of its key version.
async fn check_container(path: &Path, file: File, options: &RewrapOptions) -> Result<Outcome, Error> {
    let keys = transfer::on_thread(move || embedded::keys(file)).await?.map_err(|error| unreadable(path, &error))?;
    let Some(key) = keys.iter().find(|key| options.from.as_ref().is_none_or(|from| from == *key)) else {
        return Ok(Outcome::Skipped(if keys.is_empty() { "not an age file or wrapped data key" } else { OTHER_KEY }));
    };
    let error =
        Error::new(ErrorCode::InvalidArgument, format!("it holds a ciphertext under key `{key}` among other data"));
    Err(error.with_hint("put the ciphertext into a file of its own, and rewrap that"))
}

async fn rewrap(
    client: &Client,
    path: &Path,
    args: &Args,
    options: &RewrapOptions,
    reach: Option<&BackupReach<'_>>,
) -> Result<Outcome, Error> {
    let check = async |moves: &[Move], original: &Original| {
        for Move { from, to, .. } in moves {
            if let Some((reach, to)) = reach.zip(to.as_ref()) {
                reach.check(&from.key, &to.key, to.version).await.map_err(coverage::suggest_override)?;
            }
        }
        if moves.iter().any(|one| one.to.is_some()) { original.check_replaceable() } else { Ok(()) }
    };
    let moves = match inspect(path)? {
        Found::Other(reason) => return Ok(Outcome::Skipped(reason)),
        Found::Container(file) => return check_container(path, file, options).await,
        Found::DataKey(original, wrapped) => {
            let rewrapped = client.rewrap_data_key(&wrapped, options).await?;
            check(&rewrapped.moves, &original).await?;
            if let Some(new) = rewrapped.replacement {
                original.replace(move |output| writeln!(output, "{new}")).await?;
            }
            if args.reencrypt && !rewrapped.moves.is_empty() {
                return Ok(Outcome::Moves(rewrapped.moves, Some(SAME_DATA_KEY)));
            }
            rewrapped.moves
        }
        Found::File(original, file) if args.reencrypt => {
            let planned = client.reencrypt_file(file.header(), options).await?;
            check(&planned.moves, &original).await?;
            if let Some(keys) = planned.replacement {
                original.replace(move |output| file.reencrypt(keys, output).map(drop)).await?;
            }
            planned.moves
        }
        Found::File(original, file) => {
            let rewrapped = client.rewrap_file(file.header(), options).await?;
            check(&rewrapped.moves, &original).await?;
            if let Some(header) = rewrapped.replacement {
                original.replace(move |output| file.rewrite(&header, output).map(drop)).await?;
            }
            rewrapped.moves
        }
    };
    Ok(match (moves.is_empty(), &options.from) {
        (false, _) => Outcome::Moves(moves, None),
        (true, Some(_)) => Outcome::Skipped(OTHER_KEY),
        (true, None) if args.paths.iter().any(|named| named == path) => {
            let error = Error::new(ErrorCode::InvalidArgument, "it is an age file that names no key of a cluster");
            return Err(error.with_hint("name its `agree` key with --key"));
        }
        (true, None) => Outcome::Skipped("an age file for another recipient; name an `agree` key with --key"),
    })
}

struct Report<'a> {
    context: &'a Context,
    document: json::Rewrap,
    /// The exit code of the first failure.
    exit: Option<u8>,
}

impl Report<'_> {
    fn add(&mut self, path: &Path, result: &Result<Outcome, Error>) -> Done {
        let document = &mut self.document;
        let (status, count, moves, reason) = match result {
            Ok(Outcome::Moves(moves, remark)) if moves.iter().all(|one| one.to.is_none()) => {
                ("up_to_date", &mut document.up_to_date, moves.as_slice(), *remark)
            }
            Ok(Outcome::Moves(moves, remark)) => {
                let status = if document.dry_run { "would_rewrap" } else { "rewrapped" };
                (status, &mut document.rewrapped, moves.as_slice(), *remark)
            }
            Ok(Outcome::Skipped(reason)) => ("skipped", &mut document.skipped, &[][..], Some(*reason)),
            Err(error) => ("failed", &mut document.failed, &[][..], Some(error.message())),
        };
        *count += 1;
        let error = result.as_ref().err();
        self.exit = self.exit.or(error.map(|error| error.code().row().exit));
        if !self.context.out.is_json() {
            let detail = Vec::from_iter(moves.iter().map(in_words).chain(reason.map(str::to_owned))).join(", ");
            let hint = error.map(|error| format!(" (hint: {})", error.hint())).unwrap_or_default();
            let status = status.replace('_', " ");
            return self.context.out.line(&format!("{status:<13} {}: {detail}{hint}", path.display()));
        }
        let place = |place: &Place| json::Place { key: place.key.to_string(), version: place.version.get() };
        document.files.push(json::RewrappedFile {
            path: path.display().to_string(),
            status,
            moves: moves
                .iter()
                .map(|one| json::Move { from: place(&one.from), to: one.to.as_ref().map(place) })
                .collect(),
            reason: reason.map(str::to_owned),
            code: error.map(|error| error.code().row().name),
            hint: error.map(|error| error.hint().to_owned()),
        });
        Ok(())
    }

    fn finish(mut self, ended: Done) -> Done {
        self.document.interrupted = ended.is_err();
        let json::Rewrap { dry_run, interrupted, rewrapped, up_to_date, skipped, failed, .. } = self.document;
        if self.context.out.is_json() {
            self.document.files.sort_by(|a, b| a.path.cmp(&b.path));
            self.context.out.json(&self.document)?;
        }
        let done = if dry_run { "to rewrap" } else { "rewrapped" };
        let rest = if interrupted { "; stopped early: run it again for the rest" } else { "" };
        self.context
            .out
            .note(&format!("{rewrapped} {done}, {up_to_date} up to date, {skipped} skipped, {failed} failed{rest}"));
        ended?;
        self.exit.map_or(Ok(()), |exit| Err(Stop::Told(exit)))
    }
}

fn in_words(one: &Move) -> String {
    let place = |place: &Place| format!("{} version {}", place.key, place.version);
    one.to.as_ref().map_or_else(|| place(&one.from), |to| format!("{} -> {}", place(&one.from), place(to)))
}

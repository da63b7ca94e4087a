//! `symbolon audit archive`.

use std::io::BufReader;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Subcommand;
use symbolon_client::audit::archive::UsageArchive;
use symbolon_client::{Client, Error, Name};
use symbolon_files::{escape, is_stdio};
use symbolon_protocol::error::ErrorCode;

use super::json;
use crate::cli::common::context::Context;
use crate::cli::common::out::{Done, Stop, usage};
use crate::cli::common::{files, parse};

/// The timeout of each call, and of the wait for a node to finish trimming.
const DEADLINE: Duration = Duration::from_secs(30);

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Write a node's usage records to a new file, oldest first
    Create(Create),
    /// Verify archives; works offline
    Verify {
        /// Files written by `audit archive create`; - for standard input
        #[arg(value_name = "FILE", required = true)]
        files: Vec<PathBuf>,
    },
    /// Verify an archive, then remove its records from the node (administrators only)
    Trim {
        /// File written by `audit archive create`
        file: PathBuf,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct Create {
    /// Node whose usage log to archive
    #[arg(long, value_name = "NODE", value_parser = parse::name)]
    node: Name,
    /// File to create
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
    /// Archive at most this many records [default: all]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    records: Option<u64>,
    /// Remove the archived records from the node, as `audit archive trim` does
    #[arg(long)]
    trim: bool,
}

pub(crate) async fn run(context: &Context, command: Command) -> Done {
    match command {
        Command::Create(args) => create(context, &args).await,
        Command::Verify { files } => verify(context, &files).await,
        Command::Trim { file } => trim(context, &context.client(DEADLINE).await?, &file).await,
    }
}

async fn create(context: &Context, args: &Create) -> Done {
    let path = args.out.as_path();
    let out = context.outputs().state("--out", path)?;
    // An existing archive may be the only copy of its records.
    let check_new = || match path.symlink_metadata() {
        Ok(_) => usage(format!("{} already exists", path.display()), "name a new file for each archive"),
        Err(_) => Ok(()),
    };
    check_new()?;
    let client = context.client(DEADLINE).await?;
    let mut file = out.open()?;
    if client.archive_usage_log(&args.node, args.records.unwrap_or(u64::MAX), &mut file).await? == 0 {
        context.out.note(&format!("{} has no usage records to archive; no file was written", args.node));
        return report(context, &[], false);
    }
    check_new()?;
    file.commit().map_err(|error| out.failed(&error))?;
    if !args.trim {
        return report(context, &[(path, read(&client, path)?)], false);
    }
    trim(context, &client, path).await.inspect_err(|_| {
        let again = format!("symbolon audit archive trim {}", escape::shell(path));
        context.out.warn(&format!("the archive was written; keep it, and finish with `{again}`"));
    })
}

/// Trims only what is durable in a file, and was read back from it.
async fn trim(context: &Context, client: &Client, path: &Path) -> Done {
    let file = files::open(path)?;
    if is_stdio(path) || !file.metadata().is_ok_and(|found| found.is_file()) {
        return usage(format!("{} is not a regular file", path.display()), "store the archive in a file first");
    }
    file.sync_all().map_err(|error| Error::file("sync", path, &error))?;
    client.list_members().await?;
    let archive = read(client, path)?;
    if !client.trim_usage_log(&archive).await? {
        context.out.note(&format!("{} is still removing the records, and can sign meanwhile", archive.node()));
    }
    report(context, &[(path, archive)], true)
}

async fn verify(context: &Context, paths: &[PathBuf]) -> Done {
    let client = context.client(DEADLINE).await?;
    let mut archives = paths.iter().map(|path| Ok((path.as_path(), read(&client, path)?))).collect::<Done<Vec<_>>>()?;
    archives.sort_by_key(|(_, archive)| (archive.end().node, archive.first()));
    for ((before, earlier), (after, later)) in archives.iter().zip(archives.iter().skip(1)) {
        if earlier.end().node != later.end().node || later.continues(earlier) {
            continue;
        }
        let before = before.display();
        let after = after.display();
        match later.first().checked_sub(earlier.last()) {
            Some(1) => {
                let message = format!("{after} does not continue {before}: {} rewrote its usage log", later.node());
                return Err(Error::new(ErrorCode::VerificationFailed, message).into());
            }
            Some(2..) => context.out.warn(&format!("records are missing between {before} and {after}")),
            _ => context.out.warn(&format!("{before} and {after} overlap")),
        }
    }
    report(context, &archives, false)
}

fn read(client: &Client, path: &Path) -> Done<UsageArchive> {
    UsageArchive::verify(BufReader::new(files::open(path)?), client.trust()).map_err(|error| {
        let message = format!("{}: {}", path.display(), error.message());
        Stop::from(Error::new(error.code(), message).with_hint(error.hint().to_owned()))
    })
}

fn report(context: &Context, archives: &[(&Path, UsageArchive)], trimmed: bool) -> Done {
    if context.out.is_json() {
        return context.out.json(&json::UsageArchives::new(archives, trimmed));
    }
    let done = if trimmed { "verified and trimmed" } else { "verified" };
    archives.iter().try_for_each(|(path, archive)| {
        let first = archive.first();
        let last = archive.last();
        let node = archive.node();
        context.out.line(&format!("{}: usage records {first} to {last} of {node}, {done}", path.display()))
    })
}

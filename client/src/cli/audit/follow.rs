//! `symbolon audit follow`: the usage logs of all nodes as JSON lines.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::os::fd::AsFd as _;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use symbolon_client::describe::uses::Details;
use symbolon_protocol::error::ErrorCode;

use super::json::UsageEntry;
use super::usage_logs::{Cursors, DEADLINE, Gap, Item, Logs, POLL_INTERVAL, SavedKind};
use crate::cli::common::context::Context;
use crate::cli::common::out::{Done, Stop};

const KIND: SavedKind =
    SavedKind { format: "symbolon-cursor-v1", name: "a cursor file of `symbolon audit follow`", flag: "--cursor" };

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Save the position in this file, and resume from it
    #[arg(long, value_name = "FILE")]
    cursor: Option<PathBuf>,
    /// On the first run, skip the existing records
    #[arg(long)]
    from_now: bool,
    /// Stop at the end of the logs; exit 4 if a node could not be read
    #[arg(long)]
    once: bool,
}

#[derive(Serialize, Deserialize)]
struct CursorFile {
    format: String,
    cluster_id: String,
    cursors: Cursors,
    departed: BTreeSet<u16>,
}

#[derive(Serialize)]
struct Line<'a> {
    cluster: &'a str,
    #[serde(flatten)]
    content: Content,
}

#[derive(Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum Content {
    Use(Box<Record>),
    Gap(Gap),
}

#[derive(Serialize)]
struct Record {
    #[serde(flatten)]
    entry: UsageEntry,
    #[serde(flatten)]
    details: Details,
}

pub(crate) async fn run(context: &Context, args: Args) -> Done {
    let file = args.cursor.as_deref().map(|path| context.outputs().state("--cursor", path)).transpose()?;
    let client = context.client(DEADLINE).await?;
    let cluster = client.trust().genesis().name.as_str();
    let cluster_id = client.trust().cluster().to_string();
    let resumed = args.cursor.as_deref().map(|path| KIND.load::<CursorFile>(path, &cluster_id)).transpose()?.flatten();
    let history = (args.from_now && resumed.is_none()).then_some(0);
    let mut saved = resumed.unwrap_or_else(|| CursorFile {
        format: KIND.format.to_owned(),
        cluster_id,
        cursors: Cursors::new(),
        departed: BTreeSet::new(),
    });
    let mut logs = Logs::new(saved.cursors.clone(), history);
    logs.reads_details = true;
    logs.departed.clone_from(&saved.departed);
    loop {
        for item in logs.next(&client, &context.out).await? {
            let content = match item {
                Item::Record(line, details) => Content::Use(Box::new(Record {
                    entry: UsageEntry::new(&client, &line),
                    details: details.as_deref().map(Details::from).unwrap_or_default(),
                })),
                Item::Gap(gap) => {
                    context.out.warn_now(&gap.to_string());
                    Content::Gap(gap)
                }
            };
            context.out.json(&Line { cluster, content })?;
        }
        // A node that was down, or that joins later, is read from its first record.
        logs.history = None;
        if let Some(file) = file.as_ref().filter(|_| logs.cursors() != saved.cursors || logs.departed != saved.departed)
        {
            sync_stdout().map_err(|error| Stop::stdout(&error))?;
            saved.cursors = logs.cursors();
            saved.departed = logs.departed.clone();
            file.write(&serde_json::to_vec(&saved).unwrap_or_default())?;
        }
        match (logs.is_caught_up(), args.once) {
            (false, _) => {}
            (true, false) => tokio::time::sleep(POLL_INTERVAL).await,
            (true, true) if logs.health().all(|(_, error)| error.is_none()) => return Ok(()),
            (true, true) => return Err(Stop::Told(ErrorCode::Unreachable.row().exit)),
        }
    }
}

/// A cursor must not outlive the lines before it in a power loss.
fn sync_stdout() -> io::Result<()> {
    let stdout = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    if stdout.metadata()?.is_file() { stdout.sync_data() } else { Ok(()) }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn the_frozen_cursor_file_opens_for_its_own_cluster() {
        let path = PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/fixtures/cursor-v1.json"));
        let file: CursorFile = KIND.load(&path, &"00".repeat(32)).unwrap().unwrap();
        assert_eq!((file.cursors, file.departed), ([(1, 120), (3, 1)].into(), [2].into()));
        assert!(KIND.load::<CursorFile>(&path, &"01".repeat(32)).is_err());
    }
}

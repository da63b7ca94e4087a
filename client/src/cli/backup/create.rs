//! `symbolon backup create`.

use std::path::PathBuf;

use symbolon_client::backup::BackupOptions;
use symbolon_client::{Error, Name};
use symbolon_protocol::backup::file::File as _;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::Digest;

use super::archive::warn_unreadable;
use super::json;
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::meter::Meter;
use crate::cli::common::out::{Done, first_of};
use crate::cli::common::parse;

#[derive(Debug, clap::Args)]
pub(crate) struct Create {
    /// Backup file to write; an existing backup is never replaced
    #[arg(long, value_name = "FILE")]
    pub(super) out: PathBuf,
    /// Continue a backup whose approvals have been granted
    #[arg(long, value_name = "PROPOSAL", value_parser = parse::digest)]
    approved: Option<Digest>,
    /// Leave out the keys that need approvals, instead of waiting for those
    #[arg(long, conflicts_with = "approved")]
    unattended: bool,
    /// Nodes to leave out, such as one whose shares a custodian found invalid
    #[arg(long, value_name = "NODE,...", value_delimiter = ',', value_parser = parse::name)]
    without: Vec<Name>,
}

pub(super) async fn create(context: &Context, args: Create) -> Done {
    let out = context.outputs().claim(&args.out)?;
    let client = context.client(DEADLINE).await?;
    let mut options = BackupOptions::default();
    options.approved = args.approved;
    options.without = args.without;
    options.unattended = args.unattended;
    let meter = Meter::new(context);
    let created = client.create_backup(&options, &|step, done, due| meter.show(step, done, due)).await;
    drop(meter);
    let created = created.map_err(|error| match error.proposal() {
        Some(proposal) => error.with_hint(format!(
            "once it is approved, repeat the command with --approved {proposal}; --unattended backs up every key that \
                 needs no approval, and names the others"
        )),
        None => error,
    })?;
    out.write(&created.archive.to_file())?;
    created.failures.iter().for_each(|failure| context.out.warn(failure));
    let document = json::Backup::new(&created.archive, |node| client.node_name(node));
    if context.out.is_json() {
        context.out.json(&document)?;
    } else {
        context.out.line(&format!("wrote {}: {}", args.out.display(), document.summary()))?;
        context
            .out
            .note("not a good backup yet: each custodian runs `symbolon backup verify FILE --key KEY --out RECEIPT`");
    }
    if let Ok(overview) = client.backups(usize::MAX).await {
        let held = |name: &Name| created.archive.snapshot.keys.iter().any(|key| key.record.name == *name);
        let absent = overview.keys.iter().filter(|key| !held(&key.name));
        let (forbidden, others): (Vec<_>, Vec<_>) =
            absent.partition(|key| key.inclusion.is_effective(overview.time_ms));
        for (keys, why) in [
            (forbidden, "they need approvals, a policy forbids resharing them, or they are staged or newer"),
            (others, "they are not included"),
        ] {
            if !keys.is_empty() {
                let names = keys.iter().map(|key| match key.secrets.values().sum::<u64>() {
                    0 => key.name.to_string(),
                    count => format!("{} (with {count} versions of secrets)", key.name),
                });
                context.out.warn(&format!("not in this backup, because {why}: {}", first_of(names)));
            }
        }
    }
    warn_unreadable(context, "in this backup", &document.unreadable_secrets);
    if document.omitted.is_empty() {
        return Ok(());
    }
    let message = format!("the backup was written, but too few holders dealt {}", document.omitted.join(", "));
    Err(Error::new(ErrorCode::BelowThreshold, message)
        .with_hint("bring the holders back and create another backup")
        .into())
}

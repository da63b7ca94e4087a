//! `symbolon backup create`.

use std::collections::BTreeSet;
use std::path::PathBuf;

use symbolon_client::backup::BackupOptions;
use symbolon_client::{Error, Name};
use symbolon_protocol::backup::BackupFile;
use symbolon_protocol::backup::archive::Part;
use symbolon_protocol::backup::file::File as _;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::Digest;

use super::archive::{FIRST_FORMAT_LACKS, warn_unreadable};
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
    /// Write the old file format, for custodians who still have release 0.3.0 or earlier. It lacks tenants, mounts,
    /// leases and several other rules
    #[arg(long)]
    old_format: bool,
}

pub(super) async fn create(context: &Context, args: Create) -> Done {
    let out = context.outputs().claim(&args.out)?;
    let client = context.client(DEADLINE).await?;
    let mut options = BackupOptions::default();
    options.approved = args.approved;
    options.without = args.without;
    options.unattended = args.unattended;
    let meter = Meter::new(context);
    let progress = |step, done, due| meter.show(step, done, due);
    let created = match args.old_format {
        true => client.create_backup(&options, &progress).await.map(|old| (old.archive.into(), old.failures)),
        false => client.create_backup_file(&options, &progress).await.map(|new| (new.file, new.failures)),
    };
    drop(meter);
    let (file, failures): (BackupFile, _) = created.map_err(|error| match error.proposal() {
        Some(proposal) => error.with_hint(format!(
            "once it is approved, repeat the command with --approved {proposal}; --unattended backs up every key that \
                 needs no approval, and names the others"
        )),
        None if error.code() == ErrorCode::TooLarge && !args.old_format => {
            error.with_hint("revoke leases or delete secrets; --old-format saves less, and says what it leaves out")
        }
        None if args.old_format && client.trust().strictness().is_strict() => error.with_hint("leave --old-format out"),
        None => error,
    })?;
    out.write(&file.to_file())
        .map_err(|stop| stop.with_hint("no backup was written: remove the cause, and run the command again"))?;
    failures.iter().for_each(|failure| context.out.warn(failure));
    if !file.is_complete() && client.supports_deletion().await.unwrap_or(true) {
        let remedy = if args.old_format { "leave --old-format out" } else { "upgrade to state version 4" };
        context.out.warn(&format!("{FIRST_FORMAT_LACKS}: {remedy} to save them"));
    }
    let document = json::Backup::new(&file, |node| client.node_name(node));
    if context.out.is_json() {
        context.out.json(&document)?;
    } else {
        context.out.line(&format!("wrote {}: {}", args.out.display(), document.summary()))?;
        context
            .out
            .note("not a good backup yet: each custodian runs `symbolon backup verify FILE --key KEY --out RECEIPT`");
    }
    if let Ok(overview) = client.backups(usize::MAX).await {
        let archive = file.contents();
        let planned = archive.parts.iter().map(Part::id).chain(archive.signed.manifest.omitted.iter().copied());
        let planned = BTreeSet::from_iter(planned.map(|(key, _)| key));
        let held = archive.snapshot.keys.iter().filter(|key| planned.contains(&key.record.id));
        let held = BTreeSet::from_iter(held.map(|key| &key.record.name));
        let absent = overview.keys.iter().filter(|key| !held.contains(&key.name));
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

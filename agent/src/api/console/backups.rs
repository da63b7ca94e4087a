//! The page of backups, and what the overview says about them. Both list the same keys as `symbolon status`.

use symbolon_client::backup::{BackupStatus, Coverage, Exposure, STATUS_KEYS, keys_without_backup};
use symbolon_client::describe::names::first_of;
use symbolon_client::{Client, Name, Proposal};
use symbolon_protocol::request::{Command, ServiceCommand};

use super::approvals;
use super::cell::{Cell, Tone, code, key_link, list, moment, text, version_ranges};
use super::page::{Page, ROWS, Section};
use super::time::utc;

const FULL_LIST: &str = "symbolon backup status";

pub(super) async fn page(client: &Client) -> Page {
    let (status, proposals) = tokio::join!(client.backup_status(STATUS_KEYS), client.all_proposals());
    let status = match status {
        Ok(status) => status,
        Err(error) => return Page::failed(client, "Backups", &error),
    };
    let proposals = proposals.unwrap_or_default();
    let sections = vec![service(&status), unwritten(&status, &proposals), unverified(&status), files(&status)];
    Page::new(client, "Backups", sections)
}

/// A line for the overview's verdict, if a key has no backup.
pub(super) fn summary(status: &BackupStatus) -> Option<Cell> {
    let keys = keys_without_backup(status);
    (!keys.is_empty()).then(|| text(format!("No good backup: {}", first_of(keys.iter()))).linked("/backups", []))
}

/// A section for the overview, if a version cannot be used until it is backed up.
pub(super) fn staged(status: &BackupStatus, proposals: &[Proposal<Command>]) -> Option<Section> {
    let staged = Vec::from_iter(status.exposures.iter().filter_map(|(name, key)| Some((name, key.staged?))));
    let rows = staged.iter().take(ROWS).map(|(name, version)| {
        [key_link(*name), text(version), approval(name, proposals).unwrap_or_else(|| by_service(status))]
    });
    let section = Section::table("Keys that wait for their backup", &["Key", "Version", "Next step"], rows, "");
    (!staged.is_empty()).then(|| section.limited(staged.len(), FULL_LIST))
}

fn service(BackupStatus { overview, backlog, .. }: &BackupStatus) -> Section {
    let custody = overview.custody.as_ref().map_or_else(
        || text("There are no custodians: `symbolon custodian set` is the first step.").toned(Tone::Warning),
        |custody| {
            let names: Vec<&str> = custody.current.custodians.iter().map(|(name, _)| name.as_str()).collect();
            text(format!("Custodians: any {} of {}.", custody.current.threshold.get(), names.join(", ")))
        },
    );
    let facts = backlog.iter().flat_map(|backlog| {
        let left = backlog.oldest_ms.map_or_else(
            || text("none").toned(Tone::Good),
            |since_ms| text(format!("{}, since {}", backlog.changes, utc(since_ms))).toned(Tone::Warning),
        );
        [("Last wrote", backlog.written_ms.map_or_else(|| text("not yet"), moment)), ("Unwritten changes", left)]
    });
    let restoring =
        overview.is_restoring.then(|| text("A restore is unfinished: `symbolon restore status`.").toned(Tone::Warning));
    Section::facts("Backup service", facts)
        .with(backlog.is_none().then(|| text("None has run yet. `symbolon backup run` starts one.")))
        .with([custody])
        .with(restoring)
}

fn unwritten(status: &BackupStatus, proposals: &[Proposal<Command>]) -> Section {
    let keys = keys_without_backup(status);
    let row = |name: &Name| {
        let exposure = status.exposures.get(name)?;
        let coverage = status.overview.keys.iter().find(|key| key.name == *name)?;
        let step = approval(name, proposals).unwrap_or_else(|| next_step(status, coverage, exposure));
        Some([key_link(name), text(version_ranges(exposure.unwritten.keys().copied())), step])
    };
    let is_partial = status.overview.next.is_some();
    let empty = if is_partial { "None among the first keys." } else { "Every key that you may see has a backup." };
    let rows = keys.iter().copied().take(ROWS).filter_map(row);
    Section::table("Keys without a good backup", &["Key", "Versions", "Next step"], rows, empty)
        .limited(keys.len(), FULL_LIST)
        .with(is_partial.then(|| text(format!("Only about {STATUS_KEYS} keys are examined. `{FULL_LIST}` has all."))))
}

/// A link to the proposal that a key's backup waits for.
fn approval(key: &Name, proposals: &[Proposal<Command>]) -> Option<Cell> {
    let found = proposals.iter().find(|proposal| {
        approvals::is_waiting(proposal)
            && matches!(&proposal.body.action, Command::Service(ServiceCommand::BeginFor(name)) if name == key)
    });
    found.map(|proposal| approvals::link("Its backup waits for approval", proposal.digest))
}

fn next_step(status: &BackupStatus, key: &Coverage, exposure: &Exposure) -> Cell {
    match key.inclusion.from_ms {
        None if exposure.is_excluded => text("None: it is excluded by choice"),
        None => code(format!("symbolon backup include {}", key.name)),
        Some(from_ms) if from_ms > status.overview.time_ms => {
            text(format!("None: it is included from {}", utc(from_ms)))
        }
        Some(_) if !exposure.degraded.is_empty() => text("Bring its holders back: too few took part in the backup"),
        Some(_) => by_service(status),
    }
}

fn by_service(status: &BackupStatus) -> Cell {
    match status.backlog {
        Some(_) => text("If this lasts, see the key's page and the backup service's log"),
        None => code("symbolon backup run --dir DIR"),
    }
}

/// Keys that have a backup, which no threshold of custodians has checked yet.
fn unverified(BackupStatus { overview, exposures, .. }: &BackupStatus) -> Section {
    let row = |key: &Coverage| {
        let versions = &key.unsaved & &exposures.get(&key.name)?.written;
        (!versions.is_empty()).then(|| [key_link(&key.name), text(version_ranges(versions))])
    };
    let rows = Vec::from_iter(overview.keys.iter().filter_map(row));
    let count = rows.len();
    let advice = (count > 0).then(|| text("Custodians check them with `symbolon backup verify DIR --key KEY`."));
    Section::table("Written, but not yet verified", &["Key", "Versions"], rows.into_iter().take(ROWS), "None.")
        .limited(count, FULL_LIST)
        .with(advice)
}

fn files(status: &BackupStatus) -> Section {
    let rows = status.overview.backups.iter().rev().map(|backup| {
        let state =
            if backup.is_good() { text("good").toned(Tone::Good) } else { text("not verified").toned(Tone::Warning) };
        let awaited = backup.custody.numbered().filter(|(number, ..)| !backup.receipts.contains_key(number));
        [moment(backup.begun_ms), state, list(awaited.map(|(_, name, _)| name)), code(backup.id)]
    });
    let empty = match status.backlog {
        Some(_) => "None is needed: the backup service writes to its folder.",
        None => "None. `symbolon backup create` writes one.",
    };
    Section::table("Backup files", &["Begun", "State", "Awaits receipts of", "Id"], rows, empty)
}

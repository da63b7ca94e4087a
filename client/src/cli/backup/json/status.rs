//! What the cluster knows about its backups.

use serde::Serialize;
use symbolon_client::backup::{Backlog, BackupStatus, Coverage, Exposure};
use symbolon_protocol::id::KeyVersion;
use symbolon_protocol::state::backups::BackupRecord;

use super::custodians::Custodians;
use super::{numbers, texts};
use crate::cli::common::parse::rfc3339;

/// A backup as the cluster has recorded it.
#[derive(Debug, Serialize)]
pub(crate) struct Recorded {
    pub(crate) id: String,
    pub(crate) begun: String,
    good: bool,
    /// The custodians whose receipts are not recorded.
    awaits: Vec<String>,
}

impl Recorded {
    pub(crate) fn new(record: &BackupRecord) -> Self {
        let awaits = record.custody.numbered().filter(|(number, ..)| !record.receipts.contains_key(number));
        let id = record.id.to_string();
        let begun = rfc3339(record.begun_ms);
        Self { id, begun, good: record.is_good(), awaits: texts(awaits.map(|(_, name, _)| name)) }
    }

    pub(crate) fn verdict(&self) -> String {
        match (self.good, self.awaits.as_slice()) {
            (true, _) => "is good".to_owned(),
            (false, []) => "is not good: its custodians verified different files".to_owned(),
            (false, names) => format!("awaits the receipts of {}", names.join(", ")),
        }
    }
}

/// `backup confirm`.
#[derive(Debug, Serialize)]
pub(crate) struct Confirmed {
    pub(crate) backups: Vec<Recorded>,
    /// After the receipt for a folder: the included keys with a version that too few custodians have verified.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) unverified_keys: Option<Vec<String>>,
}

/// A key's place in backups.
#[derive(Debug, Serialize)]
pub(crate) struct Key {
    pub(crate) name: String,
    pub(crate) included: bool,
    /// While its inclusion can be cancelled: when it takes effect.
    pub(crate) included_from: Option<String>,
    /// Whether a good backup of the present custodians holds every version.
    pub(crate) backed_up: bool,
    versions_without_backup: Vec<u32>,
    last_good_backup: Option<String>,
    /// Whether a copy may exist that refresh and destruction do not reach.
    pub(crate) exported: bool,
    /// How many versions of secrets are under `unwritten_versions`.
    secret_versions_without_backup: u64,
    /// Whether a secret was written under it after its last good backup.
    has_newer_secrets: bool,
    /// Whether it is included, or protects data and is not excluded.
    pub(crate) needs_backup: bool,
    /// Whether somebody chose to leave it out.
    excluded: bool,
    /// Whether every version is written, or in a good backup file.
    pub(crate) written: bool,
    unwritten_versions: Vec<u32>,
    /// The written versions that too few holders have dealt.
    degraded_versions: Vec<u32>,
    /// The version that waits for its backup.
    staged_version: Option<u32>,
}

impl Key {
    fn new(Coverage { name, inclusion, unsaved, secrets }: &Coverage, exposure: &Exposure, time_ms: u64) -> Self {
        Self {
            name: name.to_string(),
            included: inclusion.is_effective(time_ms),
            included_from: inclusion.from_ms.filter(|from_ms| *from_ms > time_ms).map(rfc3339),
            backed_up: unsaved.is_empty() && inclusion.exported,
            versions_without_backup: numbers(unsaved),
            last_good_backup: inclusion.saved.as_ref().map(|saved| rfc3339(saved.time_ms)),
            exported: inclusion.exported,
            secret_versions_without_backup: exposure.unwritten.keys().filter_map(|version| secrets.get(version)).sum(),
            has_newer_secrets: exposure.has_newer_secrets,
            needs_backup: exposure.needs_backup,
            excluded: exposure.is_excluded,
            written: exposure.unwritten.is_empty() && inclusion.exported,
            unwritten_versions: numbers(exposure.unwritten.keys()),
            degraded_versions: numbers(&exposure.degraded),
            staged_version: exposure.staged.map(KeyVersion::get),
        }
    }

    pub(crate) fn summary(&self) -> String {
        let place = match (&self.included_from, self.included) {
            (Some(from), _) => format!("included from {from}, unless an administrator cancels that"),
            (None, true) => "included".to_owned(),
            (None, false) if self.excluded => "not included, by choice".to_owned(),
            (None, false) => "not included".to_owned(),
        };
        let list = |numbers: &[u32]| match numbers {
            [only] => format!("version {only}"),
            _ => format!("versions {}", texts(numbers).join(", ")),
        };
        let backup = match &self.last_good_backup {
            Some(time) if self.backed_up => Some(format!("good backup of {time}")),
            None if self.backed_up => Some("written and verified".to_owned()),
            _ if self.written => {
                let awaits = if self.versions_without_backup.len() == 1 { "awaits" } else { "await" };
                Some(format!("written; {} {awaits} verification", list(&self.versions_without_backup)))
            }
            _ if self.included && self.last_good_backup.is_none() && matches!(*self.unwritten_versions, [] | [1]) => {
                Some("no good backup yet".to_owned())
            }
            None if !self.included => None,
            _ => Some(format!("no good backup of {}", list(&self.unwritten_versions))),
        };
        let degraded = Some(&self.degraded_versions).filter(|versions| !versions.is_empty());
        let parts = [
            Some(place),
            backup,
            degraded.map(|versions| format!("too few holders have dealt {}", list(versions))),
            self.staged_version.map(|version| format!("version {version} is staged")),
        ];
        let key = parts.into_iter().flatten().collect::<Vec<_>>().join("; ");
        match self.secret_versions_without_backup {
            0 if self.has_newer_secrets => format!("{key}; secrets written since are not backed up"),
            0 => key,
            1 => format!("{key}; 1 version of a secret is not backed up"),
            count => format!("{key}; {count} versions of secrets are not backed up"),
        }
    }
}

/// `backup include` and `backup exclude`.
#[derive(Debug, Serialize)]
pub(crate) struct Changed {
    pub(crate) key: String,
    pub(crate) backup: Option<Key>,
}

/// `backup status`.
#[derive(Debug, Serialize)]
pub(crate) struct Status {
    pub(crate) custody: Custodians,
    pub(crate) backups: Vec<Recorded>,
    pub(crate) keys: Vec<Key>,
    /// Absent unless a backup service has run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) service: Option<ServiceStatus>,
}

#[derive(Debug, Serialize)]
pub(crate) struct ServiceStatus {
    last_written: Option<String>,
    /// Changes to keys, secrets and rules that are not written; counting stops at 1,000.
    unwritten_changes: u64,
    unwritten_since: Option<String>,
}

impl ServiceStatus {
    fn new(Backlog { changes, oldest_ms, written_ms, .. }: Backlog) -> Self {
        Self {
            last_written: written_ms.map(rfc3339),
            unwritten_changes: changes,
            unwritten_since: oldest_ms.map(rfc3339),
        }
    }

    pub(crate) fn summary(&self) -> String {
        let last = self
            .last_written
            .as_ref()
            .map_or_else(|| "has not written yet".to_owned(), |time| format!("last wrote at {time}"));
        match &self.unwritten_since {
            Some(since) => {
                format!(
                    "the backup service {last}; changes since {since} that it has yet to write: {}",
                    self.unwritten_changes
                )
            }
            None => format!("the backup service {last}; no change is left"),
        }
    }
}

impl Status {
    pub(crate) fn new(BackupStatus { overview, exposures, backlog, .. }: &BackupStatus) -> Self {
        let key = |key: &Coverage| Some(Key::new(key, exposures.get(&key.name)?, overview.time_ms));
        Self {
            service: backlog.map(ServiceStatus::new),
            custody: Custodians::new(overview.custody.as_ref()),
            backups: overview.backups.iter().map(Recorded::new).collect(),
            keys: overview.keys.iter().filter_map(key).collect(),
        }
    }
}

/// `backup` in `symbolon status`.
#[derive(Debug, Serialize)]
pub(crate) struct Summary {
    pub(crate) has_custodians: bool,
    pub(crate) keys_without_backup: Vec<String>,
    pub(crate) all_examined: bool,
    pub(crate) restore_unfinished: bool,
}

/// A document with a `backup` field beside its own.
#[derive(Debug, Serialize)]
pub(crate) struct With<'a, D, B> {
    #[serde(flatten)]
    pub(crate) document: &'a D,
    pub(crate) backup: Option<B>,
}

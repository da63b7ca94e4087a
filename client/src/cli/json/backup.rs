//! `custodian`, `backup` and `restore`.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use symbolon_client::backup::service::Service;
use symbolon_client::backup::{Backlog, BackupStatus, Coverage, Exposure};
use symbolon_protocol::backup::VersionId;
use symbolon_protocol::backup::archive::{Archive, Part};
use symbolon_protocol::backup::custodian;
use symbolon_protocol::id::{KeyVersion, NodeId};
use symbolon_protocol::internal::backup::{Chain, SecretEntry};
use symbolon_protocol::state::backups::BackupRecord;
use symbolon_protocol::state::custody::CustodyRecord;
use symbolon_protocol::state::restore::view::RestoreView;

use super::super::parse::{rfc3339, span};

fn texts(items: impl IntoIterator<Item = impl ToString>) -> Vec<String> {
    items.into_iter().map(|item| item.to_string()).collect()
}

fn numbers<'a>(versions: impl IntoIterator<Item = &'a KeyVersion>) -> Vec<u32> {
    versions.into_iter().map(|version| version.get()).collect()
}

/// `custodian new` and `custodian show`.
#[derive(Debug, Serialize)]
pub(crate) struct Custodian {
    pub(crate) name: String,
    pub(crate) fingerprint: String,
}

#[derive(Debug, Serialize)]
pub(crate) struct Custody {
    threshold: usize,
    pub(crate) custodians: Vec<Custodian>,
    delay_seconds: u64,
    digest: String,
}

impl Custody {
    fn new(custody: &custodian::Custody) -> Self {
        let each = custody
            .numbered()
            .map(|(_, name, print)| Custodian { name: name.to_string(), fingerprint: print.to_string() });
        Self {
            threshold: custody.threshold.get(),
            custodians: each.collect(),
            delay_seconds: custody.delay_ms / 1_000,
            digest: custody.digest().to_string(),
        }
    }

    pub(crate) fn summary(&self) -> String {
        format!("{} of {}", self.threshold, texts(self.custodians.iter().map(|custodian| &custodian.name)).join(", "))
    }
}

/// `custodian list`, `set` and `cancel`.
#[derive(Debug, Serialize)]
pub(crate) struct Custodians {
    pub(crate) current: Option<Custody>,
    pub(crate) next: Option<Custody>,
    next_from: Option<String>,
}

impl Custodians {
    pub(crate) fn new(record: Option<&CustodyRecord>) -> Self {
        let next = record.and_then(|record| record.next.as_ref());
        Self {
            current: record.map(|record| Custody::new(&record.current)),
            next: next.map(|(_, custody)| Custody::new(custody)),
            next_from: next.map(|(from_ms, _)| rfc3339(*from_ms)),
        }
    }

    pub(crate) fn summary(&self) -> String {
        let Some(current) = &self.current else { return "no custodians are set".to_owned() };
        let next = self.next.iter().zip(&self.next_from).map(|(next, from)| {
            format!("; from {from} {}, unless an administrator runs `symbolon custodian cancel`", next.summary())
        });
        let delay = span(current.delay_seconds.saturating_mul(1_000));
        format!("custodians: {}, with a delay of {delay}{}", current.summary(), next.collect::<String>())
    }
}

/// `backup create` and `backup inspect`.
#[derive(Debug, Serialize)]
pub(crate) struct Backup {
    pub(crate) id: String,
    pub(crate) cluster: String,
    pub(crate) cluster_name: String,
    /// The entry and time of the snapshot.
    pub(crate) index: u64,
    time: String,
    custody: Option<Custody>,
    pub(crate) versions: Vec<Version>,
    /// Versions that too few holders dealt, in words.
    pub(crate) omitted: Vec<String>,
    pub(crate) clients: Vec<String>,
    pub(crate) policies: Vec<String>,
    pub(crate) revocations: usize,
    pub(crate) secrets: usize,
    /// Versions of secrets whose key version the backup lacks, in words.
    pub(crate) unreadable_secrets: Vec<String>,
}

#[derive(Debug, Serialize)]
pub(crate) struct Version {
    pub(crate) key: String,
    key_id: String,
    pub(crate) version: u32,
    pub(crate) state: &'static str,
    pub(crate) public_key: String,
    pub(crate) epoch: u32,
    pub(crate) dealers: Vec<String>,
}

impl Backup {
    pub(crate) fn new(archive: &Archive, node_name: impl Fn(NodeId) -> String) -> Self {
        let (manifest, snapshot) = (&archive.signed.manifest, &archive.snapshot);
        let keys: BTreeMap<_, _> = snapshot.keys.iter().map(|key| (key.record.id, key)).collect();
        let versions = archive.parts.iter().filter_map(|part| {
            let core = &part.certificate.core;
            Some(Version {
                key: core.name.to_string(),
                key_id: core.key.to_string(),
                version: core.version.get(),
                state: keys.get(&core.key)?.versions.get(&core.version)?.state.name(),
                public_key: core.verifying_key().map(|key| key.to_string()).unwrap_or_default(),
                epoch: core.epoch.get(),
                dealers: part.dealings.keys().copied().map(&node_name).collect(),
            })
        });
        let mut versions: Vec<Version> = versions.collect();
        versions.sort_by(|a, b| (&a.key, a.version).cmp(&(&b.key, b.version)));
        let held: BTreeSet<_> = archive.parts.iter().map(Part::id).collect();
        let omitted = manifest.omitted.iter().map(|(id, version)| {
            format!(
                "version {version} of key `{}`",
                keys.get(id).map_or_else(|| id.to_string(), |key| key.record.name.to_string())
            )
        });
        Self {
            id: manifest.backup.to_string(),
            cluster: manifest.origin.cluster.to_string(),
            cluster_name: archive.lineage.genesis.name.to_string(),
            index: manifest.origin.index,
            time: rfc3339(manifest.origin.time_ms),
            custody: snapshot.custody.as_ref().map(Custody::new),
            versions,
            omitted: omitted.collect(),
            clients: texts(snapshot.clients.iter().map(|client| &client.record.name)),
            policies: texts(snapshot.policies.keys()),
            revocations: snapshot.revocations.len(),
            secrets: snapshot.secrets.by_path.len(),
            unreadable_secrets: texts(snapshot.secrets.unreadable(|version| held.contains(version))),
        }
    }

    pub(crate) fn summary(&self) -> String {
        let custody = self.custody.as_ref().map(Custody::summary).unwrap_or_default();
        let secrets = if self.secrets == 0 { String::new() } else { format!(" and {} secrets", self.secrets) };
        format!("{} key versions{secrets} as of {}, for {custody}", self.versions.len(), self.time)
    }
}

/// `backup verify`.
#[derive(Debug, Serialize)]
pub(crate) struct Verified {
    #[serde(flatten)]
    pub(crate) backup: Backup,
    /// Whose shares were checked.
    pub(crate) custodian: Option<String>,
}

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
        let (id, begun) = (record.id.to_string(), rfc3339(record.begun_ms));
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
    included_from: Option<String>,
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
    /// Those of them that too few holders have dealt.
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
        let list = |numbers: &[u32]| texts(numbers).join(", ");
        let backup = match &self.last_good_backup {
            Some(time) if self.backed_up => Some(format!("good backup of {time}")),
            None if self.backed_up => Some("written and verified".to_owned()),
            _ if self.written => {
                Some(format!("written; version {} awaits verification", list(&self.versions_without_backup)))
            }
            _ if self.included && self.last_good_backup.is_none() && self.unwritten_versions == [1] => {
                Some("no good backup yet".to_owned())
            }
            None if !self.included => None,
            _ => Some(format!("no good backup of version {}", list(&self.unwritten_versions))),
        };
        let degraded = Some(&self.degraded_versions).filter(|versions| !versions.is_empty());
        let parts = [
            Some(place),
            backup,
            degraded.map(|versions| format!("too few holders have dealt version {}", list(versions))),
            self.staged_version.map(|version| format!("version {version} is staged")),
        ];
        let key = parts.into_iter().flatten().collect::<Vec<_>>().join("; ");
        match self.secret_versions_without_backup {
            0 if self.has_newer_secrets => format!("{key}; secrets written since are not backed up"),
            0 => key,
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
                format!("the backup service {last}; {} changes since {since} are not written", self.unwritten_changes)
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

/// `backup run --once`.
#[derive(Debug, Serialize)]
pub(crate) struct Run {
    /// The entry up to which the folder holds the state.
    pub(crate) index: u64,
    pub(crate) left_out: Vec<LeftOut>,
    /// Keys that protect data and are neither included nor excluded.
    not_included: Vec<String>,
}

#[derive(Debug, Serialize)]
pub(crate) struct LeftOut {
    pub(crate) key: String,
    pub(crate) version: u32,
    pub(crate) reason: String,
}

impl Run {
    pub(crate) fn new(service: &Service<'_>) -> Self {
        let each = service.left_out().into_iter();
        let left_out =
            each.map(|one| LeftOut { key: one.key.to_string(), version: one.version.get(), reason: one.reason });
        Self { index: service.index(), left_out: left_out.collect(), not_included: texts(service.not_included()) }
    }
}

/// `backup verify` and `backup inspect` of a folder.
#[derive(Debug, Serialize)]
pub(crate) struct Folder {
    pub(crate) cluster: String,
    pub(crate) cluster_name: String,
    /// The entry and time of the state.
    pub(crate) index: u64,
    time: String,
    /// The entries of the full snapshots.
    pub(crate) full_snapshots: Vec<u64>,
    custody: Option<Custody>,
    /// How many key versions are dealt to these custodians.
    versions: usize,
    secrets: usize,
    /// Versions of included keys without dealings, in words.
    pub(crate) missing: Vec<String>,
    /// Versions that too few holders dealt, in words.
    pub(crate) degraded: Vec<String>,
    /// Versions of other keys without dealings, in words.
    pub(crate) not_included: Vec<String>,
    /// Whose shares were checked.
    pub(crate) custodian: Option<String>,
}

impl Folder {
    pub(crate) fn new(
        chain: &Chain,
        full_snapshots: Vec<u64>,
        (dealt, complete): (&BTreeSet<VersionId>, &BTreeSet<VersionId>),
        custodian: Option<String>,
    ) -> Self {
        let (mut missing, mut degraded, mut not_included) = (Vec::new(), Vec::new(), Vec::new());
        for (id, key) in &chain.state.keys {
            for (number, _) in key.live_versions().filter(|(number, _)| !complete.contains(&(*id, *number))) {
                let list = match (dealt.contains(&(*id, number)), key.included_from_ms) {
                    (true, _) => &mut degraded,
                    (false, Some(from_ms)) if from_ms <= chain.origin.time_ms => &mut missing,
                    (false, _) => &mut not_included,
                };
                list.push(format!("version {number} of key `{}`", key.saved.record.name));
            }
        }
        Self {
            cluster: chain.origin.cluster.to_string(),
            cluster_name: chain.lineage.genesis.name.to_string(),
            index: chain.origin.index,
            time: rfc3339(chain.origin.time_ms),
            full_snapshots,
            custody: chain.custody().map(Custody::new),
            versions: dealt.len(),
            secrets: chain.state.secrets.values().filter(|secret| matches!(secret, SecretEntry::Saved(_))).count(),
            missing,
            degraded,
            not_included,
            custodian,
        }
    }

    pub(crate) fn summary(&self) -> String {
        let custody = self.custody.as_ref().map(Custody::summary).unwrap_or_default();
        format!("as of {}, for {custody}; key versions: {}, secrets: {}", self.time, self.versions, self.secrets)
    }
}

/// `restore release`.
#[derive(Debug, Serialize)]
pub(crate) struct Named {
    pub(crate) key: String,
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

/// `restore begin`.
#[derive(Debug, Serialize)]
pub(crate) struct Begun {
    pub(crate) id: String,
    pub(crate) source: String,
    pub(crate) fingerprint: String,
}

/// `restore deal`.
#[derive(Debug, Serialize)]
pub(crate) struct Dealt {
    pub(crate) custodian: String,
    pub(crate) versions: usize,
    pub(crate) cluster: String,
}

/// `restore apply` and `restore status`.
#[derive(Debug, Serialize)]
pub(crate) struct Restore {
    pub(crate) id: String,
    /// `importing`, `confirming` or `finished`.
    pub(crate) stage: &'static str,
    pub(crate) source: String,
    pub(crate) source_index: Option<u64>,
    pub(crate) source_time: Option<String>,
    /// What `--revocations` and `--history` changed, in words.
    pub(crate) updates: Vec<String>,
    pub(crate) keys: Vec<RestoredKey>,
    pub(crate) clients: Vec<RestoredClient>,
    pub(crate) custody: Option<Custody>,
    pub(crate) policies: Vec<String>,
    pub(crate) secret_versions: u64,
    /// Further ones, whose key version is not restored.
    pub(crate) unreadable_secret_versions: u64,
}

#[derive(Debug, Serialize)]
pub(crate) struct RestoredKey {
    pub(crate) name: String,
    key_id: String,
    pub(crate) state: Option<&'static str>,
    pub(crate) awaits_confirmation: bool,
    pub(crate) included: bool,
    pub(crate) restored: Vec<u32>,
    pub(crate) missing: Vec<u32>,
}

#[derive(Debug, Serialize)]
pub(crate) struct RestoredClient {
    pub(crate) name: String,
    public_key: String,
    pub(crate) roles: Vec<String>,
    pub(crate) groups: Vec<String>,
    /// Whether `--all` leaves it out: it was an administrator or operator, and is none of the new cluster.
    pub(crate) only_by_name: bool,
    /// Why it cannot be confirmed.
    pub(crate) conflict: Option<String>,
}

impl Restore {
    pub(crate) fn new(view: &RestoreView) -> Self {
        let keys = view.keys.iter().map(|key| RestoredKey {
            name: key.name.to_string(),
            key_id: key.id.to_string(),
            state: key.state.map(|state| state.name()),
            awaits_confirmation: key.awaits_confirmation,
            included: key.included,
            restored: numbers(&key.restored),
            missing: numbers(&key.missing),
        });
        let clients = view.clients.iter().map(|(client, conflict)| RestoredClient {
            name: client.record.name.to_string(),
            public_key: client.record.key.to_string(),
            roles: (client.record.grants.iter().map(|grant| format!("{} on {}", grant.role, grant.keys)))
                .chain(client.data_grants.iter().map(|grant| format!("{} on {}", grant.role, grant.pattern)))
                .collect(),
            groups: texts(&client.groups),
            only_by_name: view.is_former_steward(&client.record),
            conflict: conflict.clone(),
        });
        let origin = view.record.loaded.map(|loaded| loaded.origin);
        Self {
            id: view.record.id.to_string(),
            stage: view.record.stage.name(),
            source: view.record.terms.source.to_string(),
            source_index: origin.map(|origin| origin.index),
            source_time: origin.map(|origin| rfc3339(origin.time_ms)),
            updates: Vec::new(),
            custody: view.custody.as_ref().map(Custody::new),
            keys: keys.collect(),
            clients: clients.collect(),
            policies: texts(&view.policies),
            secret_versions: view.secrets,
            unreadable_secret_versions: view.unreadable_secrets,
        }
    }
}

/// `restore confirm`.
#[derive(Debug, Serialize)]
pub(crate) struct Finished {
    pub(crate) keys: Vec<String>,
    pub(crate) clients: Vec<String>,
    pub(crate) suspended_keys: Vec<String>,
    pub(crate) forgotten_clients: Vec<String>,
}

//! The contents of a backup file.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use symbolon_protocol::backup::BackupFile;
use symbolon_protocol::backup::archive::Part;
use symbolon_protocol::backup::file::File as _;
use symbolon_protocol::id::NodeId;

use super::custodians::Custody;
use super::texts;
use crate::cli::common::names::counted;
use crate::cli::common::parse::rfc3339;

/// `backup create` and `backup inspect`.
#[derive(Debug, Serialize)]
pub(crate) struct Backup {
    pub(crate) id: String,
    /// `v2` has every rule and lease of the cluster, and `v1` does not.
    format: &'static str,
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
    pub(crate) fn new(file: &BackupFile, node_name: impl Fn(NodeId) -> String) -> Self {
        let archive = file.contents();
        let manifest = &archive.signed.manifest;
        let snapshot = &archive.snapshot;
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
            format: file.format(),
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
        let secrets =
            if self.secrets == 0 { String::new() } else { format!(" and {}", counted(self.secrets, "secret")) };
        format!("{}{secrets} as of {}, for {custody}", counted(self.versions.len(), "key version"), self.time)
    }
}

/// `backup verify`.
#[derive(Debug, Serialize)]
pub(crate) struct Verified {
    #[serde(flatten)]
    pub(crate) backup: Backup,
    /// Whose shares were checked.
    pub(crate) custodian: Option<String>,
    #[serde(flatten)]
    pub(crate) basis: super::Basis,
}

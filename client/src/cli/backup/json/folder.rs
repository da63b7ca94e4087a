//! The contents of a backup folder.

use std::collections::BTreeSet;

use serde::Serialize;
use symbolon_client::backup::service::Service;
use symbolon_protocol::backup::VersionId;
use symbolon_protocol::internal::backup::{Chain, SecretEntry};

use super::custodians::Custody;
use super::{Basis, texts};
use crate::cli::common::parse::rfc3339;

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
    #[serde(flatten)]
    pub(crate) basis: Basis,
}

impl Folder {
    pub(crate) fn new(
        chain: &Chain,
        full_snapshots: Vec<u64>,
        (dealt, complete): (&BTreeSet<VersionId>, &BTreeSet<VersionId>),
        custodian: Option<String>,
    ) -> Self {
        let mut missing = Vec::new();
        let mut degraded = Vec::new();
        let mut not_included = Vec::new();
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
            basis: Basis::new(chain.assurance(), &chain.state_digest()),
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

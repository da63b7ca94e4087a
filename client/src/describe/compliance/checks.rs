//! The checks that standards share. Each judges the evidence, and does no I/O.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use serde::Serialize;
use symbolon_protocol::date::DAY_MS;
use symbolon_protocol::kind::KeyOrigin;
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::state::view::Safeguards;

use super::evidence::Evidence;
use super::inventory::{Key, Version};

/// The name of [`Check::Procedure`].
pub(super) const PROCEDURE: &str = "procedure";
/// How long erasure may take before it counts as overdue.
const ERASURE_MS: u64 = 60_000;

/// Worst last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Status {
    Met,
    NeedsEvidence,
    NotMet,
}

impl Status {
    pub const fn words(self) -> &'static str {
        match self {
            Self::Met => "met",
            Self::NeedsEvidence => "needs evidence",
            Self::NotMet => "not met",
        }
    }
}

/// One thing that keeps a control from being met.
#[derive(Debug, Serialize)]
pub struct Finding {
    pub status: Status,
    pub reason: String,
    pub keys: Vec<String>,
    pub nodes: Vec<String>,
    /// With the name filled in, if only one key is concerned.
    pub fix: Option<String>,
}

impl Finding {
    fn new(status: Status, reason: impl Into<String>) -> Self {
        Self { status, reason: reason.into(), keys: Vec::new(), nodes: Vec::new(), fix: None }
    }

    fn fix(self, command: &str) -> Self {
        let command = if let [key] = self.keys.as_slice() { command.replace("KEY", key) } else { command.to_owned() };
        Self { fix: Some(command), ..self }
    }
}

/// The periods that the organisation has set for itself, in days.
#[derive(Debug, Clone, Copy)]
pub struct Periods {
    /// How long a key version may sign or encrypt.
    pub cryptoperiod_days: u64,
    /// How long audit records must be kept.
    pub retention_days: u64,
}

impl Periods {
    pub const DEFAULT: Self = Self { cryptoperiod_days: 730, retention_days: 366 };
    /// The values that each may have.
    pub const DAYS: RangeInclusive<u64> = 1..=36_500;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Check {
    Cryptoperiod,
    DualControl,
    SplitKnowledge,
    Sealing,
    AuditRetention,
    AuditIntegrity,
    Erasure,
    Escrow,
    Resilience,
    /// Nothing in the cluster can meet it.
    Validation,
    /// Only people can show this.
    Procedure(&'static str),
}

impl Check {
    /// The check's name in JSON, and what it verifies.
    pub(super) const fn describe(self) -> (&'static str, &'static str) {
        match self {
            Self::Cryptoperiod => {
                ("cryptoperiod", "Every active key version expires or is rotated within the cryptoperiod.")
            }
            Self::DualControl => (
                "dual-control",
                "No client alone can destroy, revoke, reshare or rotate a key, exclude it from backups, or change the rules or settings.",
            ),
            Self::SplitKnowledge => {
                ("split-knowledge", "No node or zone holds enough shares for a key, and shares are refreshed.")
            }
            Self::Sealing => ("sealing", "Every node seals its shares under a key that is kept apart from them."),
            Self::AuditRetention => ("audit-retention", "Every node keeps audit records for the retention period."),
            Self::AuditIntegrity => {
                ("audit-integrity", "The history is signed, so that a change to it can be detected.")
            }
            Self::Erasure => {
                ("erasure", "Revoked and expired signing keys are destroyed, and every erasure is proved.")
            }
            Self::Escrow => {
                ("escrow", "Every key that protects data is in a backup that its custodians have verified.")
            }
            Self::Resilience => ("resilience", "Every key can lose a holder and still be used."),
            Self::Validation => ("validation", "The cryptographic module is validated."),
            Self::Procedure(_) => (PROCEDURE, "The cluster cannot show this."),
        }
    }

    /// Empty if the check passes.
    pub(super) fn run(self, evidence: &Evidence, periods: Periods) -> Vec<Finding> {
        let findings = match self {
            Self::Cryptoperiod => vec![cryptoperiod(evidence, periods.cryptoperiod_days)],
            Self::DualControl => dual_control(evidence),
            Self::SplitKnowledge => split_knowledge(evidence),
            Self::Sealing => sealing(evidence),
            Self::AuditRetention => retention(evidence, periods.retention_days),
            Self::AuditIntegrity => vec![integrity(evidence)],
            Self::Erasure => erasure(evidence),
            Self::Escrow => escrow(evidence),
            Self::Resilience => resilience(evidence),
            Self::Validation => {
                vec![Some(Finding::new(Status::NotMet, "Symbolon is not FIPS validated, and no setting changes that."))]
            }
            Self::Procedure(what) => vec![Some(Finding::new(Status::NeedsEvidence, what))],
        };
        let is_about_keys = matches!(
            self,
            Self::Cryptoperiod
                | Self::DualControl
                | Self::SplitKnowledge
                | Self::Erasure
                | Self::Escrow
                | Self::Resilience
        );
        let hidden = (is_about_keys && evidence.may_hide_keys)
            .then(|| Finding::new(Status::NeedsEvidence, "A policy may hide keys from this report."));
        findings.into_iter().flatten().chain(hidden).collect()
    }
}

impl Evidence {
    /// A finding about the keys that fail a test, if any do.
    fn keys_that(&self, fail: impl Fn(&Key) -> bool, status: Status, reason: &str) -> Option<Finding> {
        let keys: Vec<String> = self.keys.iter().filter(|key| fail(key)).map(|key| key.name.to_string()).collect();
        (!keys.is_empty()).then(|| Finding { keys, ..Finding::new(status, reason) })
    }

    fn keys_to_fix(&self, fail: impl Fn(&Key) -> bool, reason: &str, fix: &str) -> Option<Finding> {
        self.keys_that(fail, Status::NotMet, reason).map(|finding| finding.fix(fix))
    }

    fn nodes_that(&self, fail: impl Fn(Option<&Safeguards>) -> bool, status: Status, reason: &str) -> Option<Finding> {
        let nodes: Vec<String> =
            self.safeguards.iter().filter(|(_, node)| fail(node.as_ref())).map(|(name, _)| name.clone()).collect();
        (!nodes.is_empty()).then(|| Finding { nodes, ..Finding::new(status, reason) })
    }

    fn silent_nodes(&self) -> Option<Finding> {
        let reason = "These nodes are down, are not among the endpoints, or are too old to report their settings.";
        self.nodes_that(|node| node.is_none(), Status::NeedsEvidence, reason)
    }
}

fn cryptoperiod(evidence: &Evidence, days: u64) -> Option<Finding> {
    let is_too_long = |version: &Version| {
        let ends_ms = version.expires_ms.into_iter().chain(version.rotate_ms).min().unwrap_or(u64::MAX);
        let latest_ms = version.created_ms.saturating_add(days * DAY_MS);
        matches!(version.state, KeyState::Active | KeyState::Suspended) && ends_ms.max(evidence.now_ms) > latest_ms
    };
    let reason =
        format!("These keys can stay in use for more than {days} days. Rotation changes a signing key's public key.");
    let fix = format!("symbolon key policy KEY --rotate-every {days}d");
    evidence.keys_to_fix(|key| !key.is_log_key() && key.versions.iter().any(is_too_long), &reason, &fix)
}

fn dual_control(evidence: &Evidence) -> Vec<Option<Finding>> {
    const FIX: &str = "symbolon group add approvers CLIENT... && symbolon report compliance --print-policy | symbolon policy put dual-control -";
    let found = &evidence.dual_control;
    let keys = found.keys.iter().next().and_then(|(key, (client, action))| {
        let reason = format!("One client can change these keys alone. For example, {client} may `{action}` on {key}.");
        evidence.keys_to_fix(|key| found.keys.contains_key(&key.name), &reason, FIX)
    });
    let cluster = found.cluster.as_ref().map(|(client, action)| {
        Finding::new(Status::NotMet, format!("{client} may `{action}` alone, which affects every key.")).fix(FIX)
    });
    let reason = "There are too many keys and clients to evaluate the policies for these keys.";
    let unexamined =
        evidence.keys_that(|key| found.unexamined.binary_search(&key.name).is_ok(), Status::NeedsEvidence, reason);
    let conditional = found.conditional.first().map(|policy| {
        Finding::new(
            Status::NeedsEvidence,
            format!("Policy `{policy}` reads the context. Show that no time or request attribute lifts its approval."),
        )
    });
    vec![keys, cluster, unexamined, conditional]
}

fn split_knowledge(evidence: &Evidence) -> Vec<Option<Finding>> {
    let is_in_one_zone = |version: &Version| {
        let mut shares = BTreeMap::<&str, usize>::new();
        for zone in version.holders.iter().filter_map(|node| evidence.zones.get(node)).filter(|zone| !zone.is_empty()) {
            *shares.entry(zone).or_default() += 1;
        }
        shares.values().any(|count| *count >= version.threshold)
    };
    vec![
        evidence.keys_to_fix(
            |key| key.in_use().any(is_in_one_zone),
            "The nodes of one zone hold enough shares to use these keys. Reshare them, or rotate a hybrid key.",
            "symbolon key reshare KEY --roster NODE,...",
        ),
        evidence.keys_that(
            |key| {
                key.in_use()
                    .flat_map(|version| &version.holders)
                    .any(|node| evidence.zones.get(node).is_none_or(String::is_empty))
            },
            Status::NeedsEvidence,
            "These keys have holders without a zone. Show that no site or host has a threshold of them.",
        ),
        evidence.keys_to_fix(
            |key| key.in_use().any(|version| version.has_open_epoch),
            "So many shares from before a refresh may remain that they are the key. Bring back the nodes that have not proved erasure, or rotate.",
            "symbolon key show KEY",
        ),
        evidence.keys_to_fix(
            |key| key.is_in_use() && !key.is_refreshed && key.suite().spec().is_refreshable,
            "The shares of these keys are never refreshed, so they can be stolen one at a time.",
            "symbolon key policy KEY --refresh-every 30d",
        ),
        evidence.keys_that(
            |key| key.is_in_use() && !key.suite().spec().is_refreshable,
            Status::NeedsEvidence,
            "The shares of ML-DSA keys cannot be refreshed. Show that these keys are rotated after any node is lost or compromised.",
        ),
        evidence.keys_that(
            |key| key.in_use().any(|version| version.origin == KeyOrigin::Imported),
            Status::NeedsEvidence,
            "These keys were imported, so they were once whole. Show that every copy was destroyed, or rotate them.",
        ),
    ]
}

fn sealing(evidence: &Evidence) -> Vec<Option<Finding>> {
    let is =
        |node: Option<&Safeguards>, methods: &[&str]| node.is_some_and(|node| methods.contains(&node.seal.as_str()));
    let in_file = evidence.nodes_that(
        |node| is(node, &["key-file"]),
        Status::NotMet,
        "The seal key of these nodes is a file on the same machine. Stop each node in turn, and migrate its seal.",
    );
    let reason = "These nodes are not sealed by hardware. Show that the passphrase is kept apart from the node.";
    vec![
        in_file.map(|finding| finding.fix("symbolond seal migrate --config FILE --tpm")),
        evidence.nodes_that(
            |node| node.is_some() && !is(node, &["key-file", "pkcs11", "tpm"]),
            Status::NeedsEvidence,
            reason,
        ),
        evidence.silent_nodes(),
    ]
}

fn retention(evidence: &Evidence, days: u64) -> Vec<Option<Finding>> {
    let is_short =
        |node: Option<&Safeguards>| node.and_then(|node| node.retention_days).is_some_and(|kept| kept < days);
    let short = evidence.nodes_that(
        is_short,
        Status::NotMet,
        &format!("These nodes discard records before {days} days. Raise `audit.retention_days`."),
    );
    let reason = "These nodes discard usage records by size. Show that they are archived first, or remove `audit.usage_log_keep_mib`.";
    vec![
        short.map(|finding| {
            finding.fix(&format!("sed -i 's/^retention_days *=.*/retention_days = {days}/' symbolond.toml"))
        }),
        evidence.nodes_that(
            |node| node.is_some_and(|node| node.usage_log_keep_mib.is_some()),
            Status::NeedsEvidence,
            reason,
        ),
        evidence.silent_nodes(),
    ]
}

fn integrity(evidence: &Evidence) -> Option<Finding> {
    let (reason, fix) = match evidence.keys.iter().any(Key::is_log_key) {
        true => ("The cluster did not sign a checkpoint of its history.", "symbolon doctor"),
        false => ("The history has no signing key.", "symbolon audit init"),
    };
    (!evidence.has_checkpoint).then(|| Finding::new(Status::NotMet, reason).fix(fix))
}

fn erasure(evidence: &Evidence) -> Vec<Option<Finding>> {
    let has = |key: &Key, states: &[KeyState]| key.versions.iter().any(|version| states.contains(&version.state));
    let is_overdue = |version: &Version| {
        version.state == KeyState::Destroying
            && version.destroy_ms.is_some_and(|at_ms| at_ms.saturating_add(ERASURE_MS) < evidence.now_ms)
    };
    let reason = "Destruction does not reach backups. Show that those with these keys are destroyed too.";
    vec![
        evidence.keys_to_fix(
            |key| !key.purpose().protects_data() && has(key, &[KeyState::Revoked, KeyState::Expired]),
            "These signing keys have revoked or expired versions whose shares still exist.",
            "symbolon key destroy KEY --version VERSION --confirm KEY",
        ),
        evidence.keys_to_fix(
            |key| key.versions.iter().any(is_overdue),
            "Too few holders have proved that they erased these keys. Bring back the others.",
            "symbolon key show KEY",
        ),
        evidence.keys_that(
            |key| !key.purpose().protects_data() && !key.is_log_key() && has(key, &[KeyState::Rotated]),
            Status::NeedsEvidence,
            "Replaced versions of these signing keys still have shares. Show that their signatures must still verify, or destroy them.",
        ),
        evidence.keys_that(
            |key| evidence.has_backups && has(key, &[KeyState::Destroyed]),
            Status::NeedsEvidence,
            reason,
        ),
    ]
}

fn escrow(evidence: &Evidence) -> Vec<Option<Finding>> {
    let is_unsaved = |key: &Key| key.is_in_use() && !key.is_log_key() && evidence.without_backup.contains(&key.name);
    let reason = "These signing keys have no good backup. Show that they can be replaced if the cluster is lost.";
    vec![
        evidence.keys_to_fix(
            |key| is_unsaved(key) && key.purpose().protects_data(),
            "Data under these keys is lost with the cluster. Appoint backup custodians with `symbolon custodian set`, and include the keys. After the custodians' delay, make a backup and have each of them verify it.",
            "symbolon backup include KEY",
        ),
        evidence.keys_that(|key| is_unsaved(key) && !key.purpose().protects_data(), Status::NeedsEvidence, reason),
    ]
}

fn resilience(evidence: &Evidence) -> Vec<Option<Finding>> {
    let is_tight =
        |key: &Key| !key.is_log_key() && key.in_use().any(|version| version.holders.len() <= version.threshold);
    let has_fixed_shape = |key: &Key| key.suite().spec().has_fixed_shape();
    let lacks_reachable =
        |version: &Version| version.holders.intersection(&evidence.reachable).count() <= version.threshold;
    let reason =
        "These keys need every holder. Heal them if they are degraded; otherwise add holders or lower the threshold.";
    vec![
        evidence.keys_to_fix(
            |key| is_tight(key) && !has_fixed_shape(key),
            reason,
            "symbolon key reshare KEY --roster NODE,... --threshold COUNT",
        ),
        evidence.keys_to_fix(
            |key| is_tight(key) && has_fixed_shape(key),
            reason,
            "symbolon key rotate KEY --roster NODE,... --threshold COUNT",
        ),
        evidence.keys_to_fix(
            |key| !key.is_log_key() && !is_tight(key) && key.in_use().any(lacks_reachable),
            "These keys have no holder to spare while nodes are unreachable. Bring those back, or replace them.",
            "symbolon doctor",
        ),
    ]
}

#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
mod tests;

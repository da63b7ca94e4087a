//! `key`: one, many, made, changed, exported.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use symbolon_client::{Client, KeyOrigin, VerifiedKey};
use symbolon_protocol::id::{KeyVersion, NodeId};
use symbolon_protocol::internal::seats::SeatHistory;
use symbolon_protocol::state::controls::ControlsView;
use symbolon_protocol::state::records::{ShareSet, Trigger};
use symbolon_protocol::state::view::{OperationPhase, VersionView};

use super::policy::{Deletion, EarlierSigning, Policy};
use super::schedule::ScheduledAction;
use super::shares::{Ended, Operation, Shares};
use crate::cli::common::json::Enforcement;
use crate::cli::common::names::node_names;
use crate::cli::common::parse::rfc3339;
use crate::cli::common::seats::{Needed, Seats};
use crate::cli::data::secret::json::Rewraps;
use crate::cli::keys::generation::{Generating, expected_ms};

/// `key show`, and each item of `key list`.
#[derive(Debug, Serialize)]
pub(crate) struct Key {
    name: String,
    id: String,
    /// `sign`, `encrypt`, `derive` or `agree`.
    purpose: &'static str,
    /// `ed25519`.
    algorithm: String,
    /// `imported` if its first version was, and otherwise `generated`.
    origin: &'static str,
    tags: BTreeMap<String, String>,
    created: String,
    created_by: String,
    /// The version that signs or encrypts, or would if it were not suspended or expired.
    current: Option<u32>,
    /// Whether every version is refused. This and `min_version` are null for signing keys, and in a list.
    suspended: Option<bool>,
    /// Earlier versions are refused.
    min_version: Option<u32>,
    /// Null in a list.
    deletion: Option<Deletion>,
    /// Null unless earlier versions sign, and in lists.
    earlier_signing: Option<EarlierSigning>,
    policy: Policy,
    /// Ascending.
    versions: Vec<Version>,
    /// What is to happen to it at a time.
    scheduled: Vec<ScheduledAction>,
    /// Index of the state that this was read from.
    index: u64,
}

/// A version of a key.
#[derive(Debug, Serialize)]
struct Version {
    version: u32,
    /// `pending`, `active`, `suspended`, `rotated`, `expired`, `revoked`, `destroying`, `destroyed` or `failed`.
    state: &'static str,
    /// Why it was revoked.
    reason: Option<String>,
    created: String,
    expires: Option<String>,
    /// Until when what it signed counts, where another version took over and the key has a grace.
    counts_until: Option<String>,
    threshold: usize,
    holders: Vec<String>,
    /// Whether its certificate is complete and was checked; only then there is a public key.
    certified: bool,
    /// `generated` or `imported`. An RSA version that failed, or in lists one that is pending, has the key's origin.
    origin: &'static str,
    /// The threshold at which an RSA key was generated; absent for others.
    #[serde(skip_serializing_if = "Option::is_none")]
    generation_threshold: Option<usize>,
    /// The job that generates an RSA version. Absent if there is none, and in lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    generation: Option<Generation>,
    /// Whether it was made as a post-quantum version for encryption or derivation.
    post_quantum: bool,
    /// Absent unless it is a certified version for encryption or derivation.
    #[serde(skip_serializing_if = "Option::is_none")]
    holders_needed: Option<Needed>,
    /// Absent unless its quantum threshold is above 1, and in lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    seats: Option<Seats>,
    /// The former members that may know its symmetric key, so that it counts as classical. Absent if there are none, and in lists.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    prf_key_exposed_to: Vec<String>,
    /// Null for a key that protects data.
    public_key: Option<String>,
    /// What identifies a version of a key that protects data, in its certificate. It verifies no signature.
    point: Option<String>,
    /// The versions of secrets that it protects; null for signing keys, and in a list.
    secrets: Option<u64>,
    /// When it last decrypted or derived, as far as the reachable members know.
    last_used: Option<String>,
    epoch: Option<u32>,
    /// Attempts of its generation that ended without a key.
    failed_attempts: Vec<Attempt>,
    /// The share operation that runs.
    running: Option<Running>,
    /// The version's shares; null before there are any.
    shares: Option<Shares>,
    /// How its share operations ended, the oldest first.
    operations: Vec<Ended>,
    /// When erasing its shares begins or began.
    destroy_at: Option<String>,
    /// Holders that proved erasure of every share they had; `shares` says it by epoch.
    erased: Vec<String>,
    /// When the next version is to be made by schedule.
    rotation_due: Option<String>,
    /// Signatures or encryptions for which serials were given out, where the key limits them.
    uses: Option<u64>,
}

/// The queued or running generation of an RSA version.
#[derive(Debug, Serialize)]
struct Generation {
    bits: u32,
    threshold: usize,
    generators: Vec<String>,
    /// The number of RSA keys that are generated before it; 0 once it runs.
    ahead: usize,
    /// Counts from 1.
    attempt: u32,
    /// The candidates that this attempt has tried; null unless a generator has said so.
    candidates: Option<u64>,
    /// The mean time that is left at the measured rate; null without a rate, and once a modulus is found.
    expected_milliseconds: Option<u64>,
}

/// An attempt that ended without a key.
#[derive(Debug, Serialize)]
struct Attempt {
    epoch: u32,
    /// `bad_message`, `bad_proof`, `bad_share`, `split_view`, `unresponsive`, `wrong_result` or `restarted`.
    fault: &'static str,
    /// Who said so; null when its time ran out.
    reporter: Option<String>,
    /// Whom the reporter blames.
    culprits: Vec<String>,
}

/// A share operation that runs.
#[derive(Debug, Serialize)]
struct Running {
    #[serde(flatten)]
    operation: Operation,
    /// Holders of a key that is being made whose share is durable.
    ready: Vec<String>,
}

impl Key {
    pub(crate) fn with_deletion(self, deletion: Option<Deletion>) -> Self {
        Self { deletion, ..self }
    }

    pub(crate) fn with_earlier_signing(self, earlier_signing: Option<EarlierSigning>) -> Self {
        Self { earlier_signing, ..self }
    }

    pub(crate) fn with_generation(mut self, client: &Client, pending: Option<&Generating>) -> Self {
        let Some(Generating { version: number, job }) = pending else { return self };
        for version in self.versions.iter_mut().filter(|version| version.version == number.get()) {
            version.origin = KeyOrigin::Generated.name();
            version.generation = job.as_ref().map(|job| Generation {
                bits: job.size.bits(),
                threshold: job.threshold.get(),
                generators: node_names(client, &job.generators),
                ahead: job.ahead.len(),
                attempt: job.attempt,
                candidates: job.progress.map(|progress| progress.candidates),
                expected_milliseconds: job.progress.and_then(|progress| expected_ms(job.size, progress)),
            });
        }
        self
    }

    pub(crate) fn with_seats(mut self, client: &Client, seats: &BTreeMap<KeyVersion, SeatHistory>) -> Self {
        for version in &mut self.versions {
            let history = KeyVersion::new(version.version).and_then(|number| seats.get(&number));
            version.seats = history.map(|history| Seats::new(client, history));
        }
        self
    }

    pub(crate) fn with_exposed(mut self, exposed: &BTreeMap<KeyVersion, Vec<String>>) -> Self {
        for version in &mut self.versions {
            let nodes = KeyVersion::new(version.version).and_then(|number| exposed.get(&number));
            version.prf_key_exposed_to = nodes.cloned().unwrap_or_default();
        }
        self
    }

    pub(crate) fn new(client: &Client, key: &VerifiedKey, known: Option<&ControlsView>) -> Self {
        let view = &key.view;
        Self {
            name: view.name.to_string(),
            id: view.id.to_string(),
            purpose: key.purpose().name(),
            algorithm: view.id.suite().to_string(),
            origin: view.id.origin().name(),
            tags: view.tags.clone(),
            created: rfc3339(view.created_ms),
            created_by: view.created_by.to_string(),
            current: view.current.map(|version| version.get()),
            suspended: known.map(|known| known.controls.suspended),
            deletion: None,
            earlier_signing: None,
            min_version: known.map(|known| known.controls.min_version.get()),
            policy: (&view.policy).into(),
            versions: view.versions.iter().map(|version| Version::new(client, key, version, known)).collect(),
            scheduled: view.schedules.iter().map(|action| ScheduledAction::new(&view.name, action)).collect(),
            index: key.index,
        }
    }
}

impl Version {
    fn new(client: &Client, key: &VerifiedKey, version: &VersionView, known: Option<&ControlsView>) -> Self {
        let certified = key.any_certified(version.number);
        let signs = !key.purpose().protects_data();
        let point = certified.map(|certified| certified.public_key.to_string());
        let generated = version.attempts.iter().filter(|attempt| attempt.trigger == Trigger::Generate);
        let failed_attempts = generated.filter_map(|attempt| {
            Some(Attempt {
                epoch: attempt.epoch.get(),
                fault: attempt.fault?.name(),
                reporter: attempt.reporter.map(|node| client.node_name(node)),
                culprits: node_names(client, &attempt.culprits),
            })
        });
        let running = version.running.as_ref().map(|running| {
            let staging = running.trigger == Trigger::Generate && running.phase == OperationPhase::Staging;
            let ready = version.roster.iter().copied().filter(|node| staging && !running.waiting.contains(node));
            Running {
                operation: Operation::new(client, running),
                ready: node_names(client, &ready.collect::<Vec<_>>()),
            }
        });
        Self {
            version: version.number.get(),
            state: version.state.name(),
            reason: version.reason.clone(),
            created: rfc3339(version.created_ms),
            expires: version.expires_ms.map(rfc3339),
            counts_until: version.grace_ends_ms.filter(|_| signs).map(rfc3339),
            threshold: version.threshold.get(),
            holders: node_names(client, &version.roster),
            certified: certified.is_some(),
            origin: key.view.origin_of(version.number).name(),
            generation_threshold: key.rsa_generation_threshold(version.number),
            generation: None,
            post_quantum: key.is_post_quantum(version.number),
            holders_needed: key.holders_needed(version.number).map(Into::into),
            seats: None,
            prf_key_exposed_to: Vec::new(),
            public_key: point.clone().filter(|_| signs),
            point: point.filter(|_| !signs),
            secrets: known.map(|known| known.secrets.get(&version.number).copied().unwrap_or(0)),
            last_used: known.and_then(|known| known.last_used.get(&version.number)).copied().map(rfc3339),
            epoch: certified.map(|certified| certified.core.epoch.get()),
            failed_attempts: failed_attempts.collect(),
            running,
            shares: version.shares.as_ref().map(|shares| Shares::new(client, shares)),
            operations: Ended::all(client, version),
            destroy_at: version.destroy_ms.map(rfc3339),
            erased: node_names(client, &erased(version)),
            rotation_due: key.view.next_rotation_ms(version).map(rfc3339),
            uses: key.view.policy.uses.map(|_| version.uses),
        }
    }
}

/// Who proved erasure, and owes none.
fn erased(version: &VersionView) -> Vec<NodeId> {
    let sets = || version.shares.iter().flat_map(|shares| &shares.out);
    let owing: BTreeSet<NodeId> = sets().flat_map(ShareSet::owing).collect();
    let proved: BTreeSet<NodeId> = sets().flat_map(|set| set.erased.iter().copied()).collect();
    proved.difference(&owing).copied().collect()
}

/// `key list`.
#[derive(Debug, Serialize)]
pub(crate) struct Keys {
    pub(crate) keys: Vec<Key>,
}

/// `key create`, `key rotate` and `key wait`.
#[derive(Debug, Serialize)]
pub(crate) struct Made {
    pub(crate) key: String,
    pub(crate) key_id: String,
    pub(crate) version: u32,
    pub(crate) state: &'static str,
    pub(crate) algorithm: String,
    pub(crate) purpose: &'static str,
    /// `generated`, unless `key wait` finds an imported version.
    pub(crate) origin: &'static str,
    /// The size of an RSA key; absent for others.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) bits: Option<u32>,
    /// The threshold at which an RSA key was generated; absent for others.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) generation_threshold: Option<usize>,
    /// Whether it was made as a post-quantum version for encryption or derivation.
    pub(crate) post_quantum: bool,
    /// Absent unless it is for encryption or derivation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) holders_needed: Option<Needed>,
    /// Null for a key that protects data.
    pub(crate) public_key: Option<String>,
    pub(crate) threshold: usize,
    pub(crate) holders: Vec<String>,
    pub(crate) epoch: u32,
    /// Null if the command waited for an RSA version that an earlier one asked for.
    pub(crate) request_id: Option<String>,
    /// From the request to the checked certificate.
    pub(crate) milliseconds: f64,
    #[serde(flatten)]
    pub(crate) enforcement: Enforcement,
}

/// `key create --no-wait` and `key rotate --no-wait`.
#[derive(Debug, Serialize)]
pub(crate) struct Queued {
    pub(crate) key: String,
    pub(crate) key_id: String,
    pub(crate) version: u32,
    /// `pending`, unless the generation has ended already.
    pub(crate) state: &'static str,
    /// Null if an earlier command asked for the version.
    pub(crate) request_id: Option<String>,
}

/// `key cancel`.
#[derive(Debug, Serialize)]
pub(crate) struct CancelledGeneration {
    pub(crate) key: String,
    pub(crate) version: u32,
    /// Always `failed`.
    pub(crate) state: &'static str,
}

/// `key rotate --all`.
#[derive(Debug, Serialize)]
pub(crate) struct Rotations {
    /// When the plan began: with `--before` it is gone on with.
    pub(crate) before: String,
    pub(crate) done: usize,
    /// The keys that are rotated once others approve.
    pub(crate) waiting: usize,
    pub(crate) failed: usize,
    pub(crate) pending: usize,
    pub(crate) skipped: usize,
    /// By name.
    pub(crate) keys: Vec<Planned>,
    /// With `--exposed`, the secrets of these keys; absent otherwise.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) secrets: Option<Rewraps>,
}

/// A key of a plan.
#[derive(Debug, Serialize)]
pub(crate) struct Planned {
    pub(crate) key: String,
    /// `pending`, `done`, `waiting` for approvals, `failed`, or `skipped` because it is suspended or expired.
    pub(crate) state: &'static str,
    /// The version that signs since the plan began.
    pub(crate) version: Option<u32>,
    /// Why it waits, was skipped or failed.
    pub(crate) reason: Option<String>,
}

/// `key suspend`, `resume`, `revoke`, `delete`, `undelete` and `destroy`.
#[derive(Debug, Serialize)]
pub(crate) struct Changed {
    pub(crate) key: String,
    pub(crate) key_id: String,
    /// Each version that changed, with its state now.
    pub(crate) versions: Vec<VersionState>,
    pub(crate) request_id: String,
    /// Index of the entry in the log.
    pub(crate) index: u64,
    #[serde(flatten)]
    pub(crate) enforcement: Enforcement,
}

/// A version with its state.
#[derive(Debug, Serialize)]
pub(crate) struct VersionState {
    pub(crate) version: u32,
    pub(crate) state: &'static str,
    /// For `delete` and `destroy`: when it last decrypted or derived, as far as the reachable members know.
    pub(crate) last_used: Option<String>,
    /// For `delete` and `destroy`: when its shares are erased.
    pub(crate) erases_at: Option<String>,
}

/// `key export-public`.
#[derive(Debug, Serialize)]
pub(crate) struct Exported {
    pub(crate) key: String,
    pub(crate) key_id: String,
    pub(crate) version: u32,
    pub(crate) state: &'static str,
    pub(crate) algorithm: String,
    /// As given with `--format`.
    pub(crate) format: String,
    /// Base64 for `der` and `raw`; text for the other formats.
    pub(crate) public_key: String,
    /// The 32 bytes in hexadecimal, whatever the format.
    pub(crate) hex: String,
}

/// `key import`.
#[derive(Debug, Serialize)]
pub(crate) struct Imported {
    pub(crate) key: String,
    pub(crate) key_id: String,
    pub(crate) version: u32,
    pub(crate) state: &'static str,
    pub(crate) algorithm: String,
    /// Always `imported`.
    pub(crate) origin: &'static str,
    pub(crate) public_key: String,
    /// The SHA-256 of the public key in DER; for `bip340`, of its 32 bytes.
    pub(crate) fingerprint: String,
    /// Null for a suite that SSH lacks.
    pub(crate) ssh_fingerprint: Option<String>,
    pub(crate) threshold: usize,
    pub(crate) holders: Vec<String>,
    pub(crate) epoch: u32,
    /// False if it was imported before.
    pub(crate) changed: bool,
    /// In base64.
    pub(crate) proof_message: String,
    /// In base64. ECDSA is in DER.
    pub(crate) proof_signature: String,
}

/// `key import --cancel`.
#[derive(Debug, Serialize)]
pub(crate) struct CancelledImport {
    pub(crate) key: String,
    /// Always `failed`.
    pub(crate) state: &'static str,
}

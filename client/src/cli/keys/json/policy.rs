//! `key policy`, and the same rules in `key show` and `class`.

use serde::Serialize;
use symbolon_client::{KeyClass, KeyPolicy};

use crate::cli::common::json::Enforcement;
use crate::cli::common::payload::Payload;

/// The rule by which earlier versions sign.
#[derive(Debug, Serialize)]
pub(crate) struct EarlierSigning {
    pub(crate) duration_ms: u64,
    pub(crate) only_crls: bool,
    pub(crate) versions: Vec<EarlierVersion>,
}

/// An earlier version that signs.
#[derive(Debug, Serialize)]
pub(crate) struct EarlierVersion {
    pub(crate) version: u32,
    pub(crate) until: String,
}

/// A key's deletion rules, and its deletion as a whole.
#[derive(Debug, Serialize)]
pub(crate) struct Deletion {
    pub(crate) locked: bool,
    pub(crate) min_wait_seconds: u64,
    /// Whether the whole key is deleted, and that can still be cancelled.
    pub(crate) pending: bool,
    /// Null also for a restored deletion that is not confirmed yet.
    pub(crate) erases_at: Option<String>,
}

/// How a key is kept: in `key show`, and inside of `key policy`.
#[derive(Debug, Serialize)]
pub(crate) struct Policy {
    /// How long a holder that hears of no majority goes on signing.
    pub(crate) max_staleness_ms: u32,
    /// How often the shares are renewed by schedule; null for never.
    pub(crate) refresh_every_ms: Option<u64>,
    /// What it signs.
    pub(crate) payload: Payload,
    /// 1, with nonces that are made ahead, or 2.
    pub(crate) rounds: u8,
    /// How often a new version is made by schedule; null for never.
    pub(crate) rotate_every_ms: Option<u64>,
    /// `master`, `kek`, `dek`, `api`, `signing` or `tls`: whose rules it began with; null for none.
    pub(crate) class: Option<&'static str>,
    /// How old a version becomes before it expires; null for no limit.
    pub(crate) max_age_ms: Option<u64>,
    /// How long before it expires or rotates it is warned of.
    pub(crate) warn_ms: u64,
    /// How many signatures a version makes; null for no limit.
    pub(crate) uses: Option<u64>,
    /// For how many signatures a minute each holder gives shares to one client; null for no limit.
    pub(crate) rate: Option<u32>,
    /// How long after a rotation signatures of the version before are taken; null for ever.
    pub(crate) grace_ms: Option<u64>,
}

impl From<&KeyPolicy> for Policy {
    fn from(policy: &KeyPolicy) -> Self {
        Self {
            max_staleness_ms: policy.max_staleness_ms,
            refresh_every_ms: policy.refresh_every_ms,
            payload: Payload::from(&policy.content),
            rounds: if policy.takes_two_rounds() { 2 } else { 1 },
            rotate_every_ms: policy.rotate_every_ms,
            class: policy.class.map(KeyClass::name),
            max_age_ms: policy.max_age_ms,
            warn_ms: policy.warn_ms,
            uses: policy.uses,
            rate: policy.rate,
            grace_ms: policy.grace_ms,
        }
    }
}

/// `key policy`.
#[derive(Debug, Serialize)]
pub(crate) struct KeptBy {
    pub(crate) key: String,
    pub(crate) key_id: String,
    pub(crate) policy: Policy,
    /// Earlier versions are refused; null for a signing key.
    pub(crate) min_version: Option<u32>,
    pub(crate) deletion: Option<Deletion>,
    /// Null unless earlier versions sign.
    pub(crate) earlier_signing: Option<EarlierSigning>,
    /// Null when nothing was changed.
    pub(crate) request_id: Option<String>,
    #[serde(flatten)]
    pub(crate) enforcement: Enforcement,
}

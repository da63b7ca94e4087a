//! `key attest` and `key verify-attestation`.

use std::collections::BTreeMap;

use serde::Serialize;
use symbolon_client::attestation::{Attestation, AttestedHolder};

#[derive(Debug, Serialize)]
pub(crate) struct Attested {
    key: String,
    key_id: String,
    version: u32,
    epoch: u32,
    public_key: String,
    /// `generated` or `imported`.
    origin: &'static str,
    threshold: usize,
    challenge: String,
    holders: Vec<Holder>,
}

#[derive(Debug, Serialize)]
struct Holder {
    node: String,
    tpm_key: Option<String>,
    pcrs: BTreeMap<u8, String>,
}

impl Attested {
    pub(crate) fn new(attestation: &Attestation, holders: &[AttestedHolder]) -> Self {
        let core = &attestation.certificate.core;
        let holder = |holder: &AttestedHolder| Holder {
            node: holder.name.to_string(),
            tpm_key: holder.tpm_key.map(|key| key.to_string()),
            pcrs: holder.pcrs.iter().map(|(pcr, value)| (*pcr, value.to_string())).collect(),
        };
        Self {
            key: core.name.to_string(),
            key_id: core.key.to_string(),
            version: core.version.get(),
            epoch: core.epoch.get(),
            public_key: core.verifying_key().map(|key| key.to_string()).unwrap_or_default(),
            origin: core.origin().name(),
            threshold: core.threshold.get(),
            challenge: attestation.challenge.clone(),
            holders: holders.iter().map(holder).collect(),
        }
    }
}

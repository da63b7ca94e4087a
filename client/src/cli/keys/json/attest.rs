//! `key attest` and `key verify-attestation`.

use std::collections::BTreeMap;

use serde::Serialize;
use symbolon_client::attestation::{Attestation, AttestedHolder};

#[derive(Debug, Serialize)]
pub(crate) struct Attested {
    pub(crate) key: String,
    pub(crate) key_id: String,
    pub(crate) version: u32,
    pub(crate) epoch: u32,
    pub(crate) public_key: String,
    /// `generated` or `imported`.
    pub(crate) origin: &'static str,
    /// The threshold at which an RSA key was generated; absent for others.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) generation_threshold: Option<usize>,
    pub(crate) threshold: usize,
    pub(crate) challenge: String,
    pub(crate) holders: Vec<Holder>,
}

#[derive(Debug, Serialize)]
pub(crate) struct Holder {
    pub(crate) node: String,
    pub(crate) tpm_key: Option<String>,
    pub(crate) pcrs: BTreeMap<u8, String>,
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
            generation_threshold: core.rsa_generation_threshold().map(|threshold| threshold.get()),
            threshold: core.threshold.get(),
            challenge: attestation.challenge.clone(),
            holders: holders.iter().map(holder).collect(),
        }
    }
}

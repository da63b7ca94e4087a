//! A cryptography bill of materials in CycloneDX 1.6: a component for each algorithm and each key version.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use symbolon_client::describe::compliance::inventory::{Key, Version};
use symbolon_client::{Client, now_ms};
use symbolon_protocol::lifecycle::KeyState;

use super::exposure::{Algorithm, infrastructure};
use crate::cli::common::parse::rfc3339;

pub(super) fn document(client: &Client, keys: &[Key]) -> Value {
    let used = keys.iter().flat_map(|key| key.versions.iter().map(|version| Algorithm::of_version(key, version)));
    let own = infrastructure(client.trust().strictness()).iter().map(|(_, algorithm)| *algorithm);
    let algorithms: BTreeSet<Algorithm> = used.chain(own).collect();
    let versions = keys.iter().flat_map(|key| key.versions.iter().map(move |version| key_version(key, version)));
    json!({
        "bomFormat": "CycloneDX",
        "specVersion": "1.6",
        "version": 1,
        "metadata": {
            "timestamp": rfc3339(now_ms()),
            "tools": {"components": [{"type": "application", "name": "symbolon", "version": env!("CARGO_PKG_VERSION")}]},
            "component": {"type": "platform", "name": client.trust().genesis().name.as_str(), "bom-ref": client.trust().cluster().to_string()},
        },
        "components": Vec::from_iter(algorithms.iter().map(algorithm).chain(versions)),
    })
}

fn reference(algorithm: &Algorithm) -> String {
    format!("algorithm/{}", algorithm.name.to_lowercase().replace(' ', "-"))
}

fn algorithm(algorithm: &Algorithm) -> Value {
    let properties = json!({
        "primitive": algorithm.primitive,
        "curve": algorithm.curve,
        "executionEnvironment": "software-plain-ram",
        "certificationLevel": ["none"],
        "nistQuantumSecurityLevel": algorithm.quantum_level,
    });
    json!({
        "type": "cryptographic-asset",
        "bom-ref": reference(algorithm),
        "name": algorithm.name,
        "cryptoProperties": {"assetType": "algorithm", "algorithmProperties": without_nulls(properties)},
    })
}

fn key_version(key: &Key, version: &Version) -> Value {
    let algorithm = Algorithm::of_version(key, version);
    let properties = json!({
        "type": if matches!(algorithm.primitive, "ae" | "kdf") { "secret-key" } else { "private-key" },
        "id": key.id.to_string(),
        "state": state(version.state),
        "algorithmRef": reference(&algorithm),
        "creationDate": rfc3339(version.created_ms),
        "expirationDate": version.expires_ms.map(rfc3339),
        "securedBy": {"mechanism": format!("{} of {} shares", version.threshold, version.holders.len())},
    });
    let mut facts = vec![
        json!({"name": "symbolon:purpose", "value": key.purpose().name()}),
        json!({"name": "symbolon:state", "value": version.state.name()}),
        json!({"name": "symbolon:origin", "value": version.origin.name()}),
    ];
    if let Some(threshold) = version.generation_threshold {
        facts.push(json!({"name": "symbolon:generation-threshold", "value": threshold.to_string()}));
    }
    json!({
        "type": "cryptographic-asset",
        "bom-ref": format!("key/{}/{}", key.id, version.number),
        "name": key.name.as_str(),
        "version": version.number.to_string(),
        "cryptoProperties": {"assetType": "related-crypto-material", "relatedCryptoMaterialProperties": without_nulls(properties)},
        "properties": facts,
    })
}

const fn state(state: KeyState) -> &'static str {
    match state {
        KeyState::Pending => "pre-activation",
        KeyState::Active => "active",
        KeyState::Suspended => "suspended",
        // The cluster does not know whether a revoked key was compromised.
        KeyState::Rotated | KeyState::Expired | KeyState::Revoked | KeyState::Destroying => "deactivated",
        KeyState::Destroyed | KeyState::Failed => "destroyed",
    }
}

/// The schema has optional members, but no null.
fn without_nulls(mut object: Value) -> Value {
    object.as_object_mut().into_iter().for_each(|members| members.retain(|_, value| !value.is_null()));
    object
}

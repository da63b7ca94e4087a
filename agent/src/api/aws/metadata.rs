//! What is shown of keys.

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use symbolon_client::format::any::to_spki_der;
use symbolon_client::{KeyPurpose, KeySuite, RsaScheme};
use symbolon_protocol::date::DAY_MS;
use symbolon_protocol::id::KeyVersion;

use super::call::{Call, Target, page, page_of, timestamp};
use super::error::{Error, Result, invalid, unsupported};
use crate::backend::{Age, Key, SigningAlgorithm};
use crate::base::fields::{base64, extend};

pub(super) const SYMMETRIC: &str = "SYMMETRIC_DEFAULT";
/// The key specs of signing keys.
pub(super) const SIGNING_SPECS: [(&str, KeySuite); 6] = [
    ("ECC_NIST_EDWARDS25519", KeySuite::Ed25519),
    ("ECC_NIST_P256", KeySuite::EcdsaP256),
    ("ECC_SECG_P256K1", KeySuite::EcdsaSecp256k1),
    ("ML_DSA_44", KeySuite::MlDsa44),
    ("ML_DSA_65", KeySuite::MlDsa65),
    ("ML_DSA_87", KeySuite::MlDsa87),
];
pub(super) const DESCRIPTION: &str = "description";

pub(super) fn usage(key: &Key) -> &'static str {
    usage_of(key.purpose())
}

pub(super) const fn usage_of(purpose: KeyPurpose) -> &'static str {
    match purpose {
        KeyPurpose::Sign => "SIGN_VERIFY",
        KeyPurpose::Derive => "GENERATE_VERIFY_MAC",
        _ => "ENCRYPT_DECRYPT",
    }
}

pub(super) fn algorithms(key: &Key) -> Vec<String> {
    vec![match key.purpose() {
        KeyPurpose::Sign => match key.algorithm {
            SigningAlgorithm::Ed25519 => "ED25519_SHA_512".to_owned(),
            SigningAlgorithm::Ecdsa => "ECDSA_SHA_256".to_owned(),
            SigningAlgorithm::MlDsa => "ML_DSA_SHAKE_256".to_owned(),
            SigningAlgorithm::Rsa => return RsaScheme::ALL.iter().copied().map(rsa_algorithm).collect(),
        },
        KeyPurpose::Derive => format!("HMAC_SHA_{}", key.mac_bits()),
        _ => SYMMETRIC.to_owned(),
    }]
}

pub(super) fn rsa_algorithm(scheme: RsaScheme) -> String {
    format!("RSASSA_{}_SHA_{}", if scheme.is_pss() { "PSS" } else { "PKCS1_V1_5" }, scheme.digest_bytes() * 8)
}

/// What AWS calls a version of an encryption key.
pub(super) fn material_id(key: &Key, version: KeyVersion) -> String {
    hex::encode(Sha256::new_with_prefix(key.view.id.as_bytes()).chain_update(version.get().to_be_bytes()).finalize())
}

/// The spec, usage and algorithms of a key.
fn kind(key: &Key) -> Value {
    let (spec, field) = match key.purpose() {
        KeyPurpose::Sign if let Some(bits) = key.rsa_bits(key.current) => (format!("RSA_{bits}"), "SigningAlgorithms"),
        // A key whose generation has just failed has no size.
        KeyPurpose::Sign if key.algorithm == SigningAlgorithm::Rsa => {
            return json!({"KeyUsage": usage(key), "SigningAlgorithms": algorithms(key)});
        }
        KeyPurpose::Sign => {
            let spec = SIGNING_SPECS.into_iter().find(|(_, suite)| *suite == key.suite());
            (spec.unwrap_or_default().0.to_owned(), "SigningAlgorithms")
        }
        KeyPurpose::Derive => (format!("HMAC_{}", key.mac_bits()), "MacAlgorithms"),
        _ => (SYMMETRIC.to_owned(), "EncryptionAlgorithms"),
    };
    json!({"KeySpec": spec, "CustomerMasterKeySpec": spec, "KeyUsage": usage(key), field: algorithms(key)})
}

pub(super) async fn describe(call: &Call<'_>, Target { key, arn }: &Target) -> Result<Value> {
    let labels = call.backend.lifecycle.labels(key.name()).await?;
    let state = match (key.is_deleted(), key.is_enabled()) {
        _ if key.is_unfinished() => "Creating",
        (true, _) => "PendingDeletion",
        (false, true) => "Enabled",
        (false, false) => "Disabled",
    };
    let is_imported = key.is_imported(key.current);
    let mut metadata = json!({
        "AWSAccountId": arn.split(':').nth(4), "KeyId": call.key_id(key.name()), "Arn": arn, "CreationDate": timestamp(key.view.created_ms),
        "Enabled": state == "Enabled", "KeyState": state, "Description": labels.get(DESCRIPTION).map_or("", String::as_str),
        "Origin": if is_imported { "EXTERNAL" } else { "AWS_KMS" }, "KeyManager": "CUSTOMER", "MultiRegion": false,
    });
    extend(&mut metadata, kind(key));
    if is_imported {
        extend(&mut metadata, json!({"ExpirationModel": "KEY_MATERIAL_DOES_NOT_EXPIRE"}));
    }
    if key.purpose() == KeyPurpose::Encrypt {
        extend(&mut metadata, json!({"CurrentKeyMaterialId": material_id(key, key.current)}));
    }
    if let Some(at_ms) = key.deletion_ms(None) {
        extend(&mut metadata, json!({"DeletionDate": timestamp(at_ms)}));
    }
    Ok(json!({"KeyMetadata": metadata}))
}

pub(super) async fn public_key(call: &Call<'_>) -> Result<Value> {
    let target = call.key("KeyId", Age::Fresh).await?;
    target.check_finished()?;
    let public = target.key.verifying_key(target.key.current).filter(|_| target.key.purpose() == KeyPurpose::Sign);
    let Some(Ok(public)) = public.map(to_spki_der) else {
        return unsupported(format!("{} has no public key", target.arn));
    };
    target.check_enabled()?;
    let mut result = json!({"KeyId": target.arn, "PublicKey": base64(public)});
    extend(&mut result, kind(&target.key));
    Ok(result)
}

pub(super) async fn list(call: &Call<'_>) -> Result<Value> {
    let after = call.marker()?;
    let limit = call.number("Limit", 1..=1000)?.unwrap_or(100);
    if !after.is_empty() && symbolon_client::Name::new(&after).is_err() {
        return Err(Error::new("InvalidMarkerException", "the marker was not returned by ListKeys"));
    }
    // No other account shares keys with this one.
    let owners = call.fields.list("ResourceOwners", "strings", |owner| Some(owner.as_str()? == "SELF"))?;
    if owners.is_some_and(|owners| !owners.contains(&true)) {
        return Ok(page("Keys", Vec::new(), None));
    }
    let (keys, has_more) = call.backend.list((&call.root, &after), limit, |key| !key.is_destroyed()).await?;
    let last = keys.last().filter(|_| has_more).map(|key| key.name().to_string());
    let entry = |key: Key| json!({"KeyId": call.key_id(key.name()), "KeyArn": call.target(key.clone()).arn});
    Ok(page("Keys", keys.into_iter().map(entry).collect(), last))
}

pub(super) async fn rotation_status(call: &Call<'_>) -> Result<Value> {
    let Target { key, arn } = call.managed_key("KeyId").await?;
    let every_ms = key.view.policy.rotate_every_ms.filter(|_| !key.is_deleted());
    let mut status = json!({"KeyId": arn, "KeyRotationEnabled": every_ms.is_some()});
    if let Some(every_ms) = every_ms {
        extend(&mut status, json!({"RotationPeriodInDays": every_ms.div_ceil(DAY_MS)}));
        extend(&mut status, key.rotation_ms().map_or(Value::Null, |ms| json!({"NextRotationDate": timestamp(ms)})));
    }
    Ok(status)
}

/// The cluster does not record why a version was made, so one that came a full period after the last counts as automatic.
pub(super) async fn rotations(call: &Call<'_>) -> Result<Value> {
    let limit = call.number("Limit", 1..=1000)?.unwrap_or(100);
    let with_first = match call.fields.text("IncludeKeyMaterial")? {
        None | Some("ROTATIONS_ONLY") => false,
        Some("ALL_KEY_MATERIAL") => true,
        Some(_) => return invalid("`IncludeKeyMaterial` must be ROTATIONS_ONLY or ALL_KEY_MATERIAL"),
    };
    let Target { key, arn } = call.managed_key("KeyId").await?;
    let mut entries = Vec::new();
    let mut before_ms = None;
    for version in key.versions() {
        let state = if version.number == key.current { "CURRENT" } else { "NON_CURRENT" };
        let mut entry =
            json!({"KeyId": arn, "KeyMaterialId": material_id(&key, version.number), "KeyMaterialState": state});
        if let Some(before_ms) = before_ms.replace(version.created_ms) {
            let waited_ms = version.created_ms.saturating_sub(before_ms);
            let was_due = key.view.policy.rotate_every_ms.is_some_and(|every_ms| waited_ms >= every_ms);
            let kind = if was_due { "AUTOMATIC" } else { "ON_DEMAND" };
            extend(&mut entry, json!({"RotationDate": timestamp(version.created_ms), "RotationType": kind}));
        }
        entries.push((format!("{:010}", version.number.get()), entry));
    }
    page_of(call, "Rotations", limit, entries.into_iter().skip(usize::from(!with_first)))
}

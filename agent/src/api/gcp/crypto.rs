//! The methods that use a key, with their CRC32C checksums.

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use symbolon_client::KeyPurpose;
use symbolon_client::encryption::{Ciphertext, EncryptionContext};
use symbolon_client::format::any::{to_pem, to_spki_der};
use symbolon_protocol::id::KeyVersion;
use symbolon_protocol::internal::ml_dsa::MU_BYTES;

use super::call::{Call, camel_case, enumerated};
use super::error::{Result, invalid, precondition};
use super::properties::{EXTERNAL_MU, PROTECTION, algorithm, purpose_name, rsa_scheme, takes_external_mu};
use super::resources::CryptoKey;
use crate::backend::{Input, mac};
use crate::base::fields::{Bytes, URL_SAFE, base64, decode, extend, integer};
use crate::base::random::random;

const DATA_BYTES: usize = 64 * 1024;

/// Protobuf's JSON writes 64-bit numbers as text.
fn checksum(bytes: impl AsRef<[u8]>) -> String {
    crc32c::crc32c(bytes.as_ref()).to_string()
}

/// A field of bytes, by its protobuf name, and whether its checksum was given. An absent field is empty.
fn checked(call: &Call<'_>, name: &str, limit: usize) -> Result<(Bytes, bool)> {
    checked_text(call, name, call.body.text(&camel_case(name))?.unwrap_or_default(), limit)
}

/// The `digest` of a request to sign.
fn digest(call: &Call<'_>, field: &str, length: usize) -> Result<(Bytes, bool)> {
    let text = call.body.object("digest")?.text(field)?.unwrap_or_default().to_owned();
    if call.body.is_set("data") { wrong_digest(field, length) } else { checked_text(call, "digest", &text, length) }
}

fn wrong_digest<T>(field: &str, length: usize) -> Result<T> {
    invalid(format!("give either `data`, or a `digest.{field}` of {length} bytes"))
}

fn checked_text(call: &Call<'_>, name: &str, text: &str, limit: usize) -> Result<(Bytes, bool)> {
    let field = camel_case(name);
    let text = zeroize::Zeroizing::new(text.replace('+', "-").replace('/', "_"));
    let Some(bytes) = decode(&URL_SAFE, &text).filter(|bytes| bytes.len() <= limit) else {
        return invalid(format!("`{name}` must be base64 of at most {limit} bytes"));
    };
    match call.body.integer(&format!("{field}Crc32c"))? {
        Some(given) if given != i64::from(crc32c::crc32c(&bytes)) => {
            invalid(format!("The checksum in field {name}_crc32c did not match the data in field {name}."))
        }
        given => Ok((bytes, given.is_some())),
    }
}

fn required(call: &Call<'_>, name: &str, limit: usize) -> Result<(Bytes, bool)> {
    let field = checked(call, name, limit)?;
    if field.0.is_empty() { invalid(format!("`{name}` is required")) } else { Ok(field) }
}

fn check_purpose(CryptoKey { key, resource }: &CryptoKey, purpose: KeyPurpose) -> Result<()> {
    if key.purpose() == purpose {
        return Ok(());
    }
    precondition(format!(
        "{resource} has purpose {}, but this call needs {}",
        purpose_name(key.purpose()),
        purpose_name(purpose)
    ))
}

fn check_newest(key: &CryptoKey, wanted: KeyVersion, newest: KeyVersion) -> Result<()> {
    if wanted >= newest {
        Ok(())
    } else {
        precondition(format!("only the newest version encrypts: {}", key.version_resource(newest)))
    }
}

/// Associated data may be confidential, so only its hash leaves the agent.
fn context(call: &Call<'_>) -> Result<(EncryptionContext, bool)> {
    let (data, verified) = checked(call, "additional_authenticated_data", DATA_BYTES)?;
    let hashed = (!data.is_empty()).then(|| ("aad.sha256".to_owned(), hex::encode(Sha256::digest(&data))));
    Ok((hashed.into_iter().collect(), verified))
}

pub(super) async fn encrypt(call: &Call<'_>, key: &CryptoKey, version: Option<KeyVersion>) -> Result<Value> {
    check_purpose(key, KeyPurpose::Encrypt)?;
    let (plaintext, verified) = required(call, "plaintext", DATA_BYTES)?;
    let (context, verified_context) = context(call)?;
    check_newest(key, version.unwrap_or(key.key.current), key.key.current)?;
    let ciphertext = call.backend.encrypt(&key.key, plaintext, context).await?;
    let used = ciphertext.header.version;
    let bytes = ciphertext.to_bytes();
    check_newest(key, version.unwrap_or(used), used)?;
    Ok(json!({
        "name": key.version_resource(used), "ciphertext": base64(&bytes), "ciphertextCrc32c": checksum(&bytes), "protectionLevel": PROTECTION,
        "verifiedPlaintextCrc32c": verified, "verifiedAdditionalAuthenticatedDataCrc32c": verified_context,
    }))
}

pub(super) async fn decrypt(call: &Call<'_>, key: &CryptoKey) -> Result<Value> {
    check_purpose(key, KeyPurpose::Encrypt)?;
    let (bytes, _) = required(call, "ciphertext", DATA_BYTES + Ciphertext::OVERHEAD)?;
    let Some(ciphertext) =
        Ciphertext::from_bytes(&bytes).ok().filter(|ciphertext| ciphertext.header.not_before_ms == 0)
    else {
        return invalid("Decryption failed: the ciphertext is invalid.");
    };
    let used_primary = ciphertext.header.version >= key.key.current;
    let plaintext = call.backend.decrypt(&key.key, ciphertext, context(call)?.0).await?;
    Ok(
        json!({"plaintext": base64(&plaintext), "plaintextCrc32c": checksum(&plaintext), "usedPrimary": used_primary, "protectionLevel": PROTECTION}),
    )
}

pub(super) async fn sign(call: &Call<'_>, key: &CryptoKey, version: KeyVersion) -> Result<Value> {
    check_purpose(key, KeyPurpose::Sign)?;
    let is_digest = call.body.is_set("digest");
    if is_digest && !key.key.suite().spec().signs_digests {
        return invalid("Ed25519 signs `data`, not a digest");
    }
    let scheme = rsa_scheme(&key.key)?;
    let suite = key.key.suite();
    if is_digest && suite.is_ml_dsa() && !takes_external_mu(&key.key) {
        return invalid(format!("only an algorithm that ends in {EXTERNAL_MU} signs a `digest`: give `data`"));
    }
    let (field, length) = match scheme.unwrap_or_default().digest_bytes() {
        _ if suite.is_ml_dsa() => ("externalMu".to_owned(), MU_BYTES),
        length => (format!("sha{}", length * 8), length),
    };
    let (data, verified) = if is_digest { digest(call, &field, length)? } else { required(call, "data", DATA_BYTES)? };
    let input = Input::new(suite, &data, is_digest, scheme).or_else(|length| wrong_digest(&field, length))?;
    let (used, signature) = call.backend.sign_der(&key.key, Some(version), input).await?;
    Ok(json!({
        "name": key.version_resource(used), "signature": base64(&signature), "signatureCrc32c": checksum(&signature),
        if is_digest { "verifiedDigestCrc32c" } else { "verifiedDataCrc32c" }: verified, "protectionLevel": PROTECTION,
    }))
}

/// Returns the public key of a version, even of a rotated one, whose signatures still verify.
pub(super) fn public_key(call: &Call<'_>, key: &CryptoKey, version: KeyVersion) -> Result<Value> {
    check_purpose(key, KeyPurpose::Sign)?;
    let name = key.version_resource(version);
    let Some(public) = key
        .key
        .verifying_key(version)
        .filter(|_| key.key.is_open(version) && key.key.deletion_ms(Some(version)).is_none())
    else {
        return precondition(format!("{name} is not enabled"));
    };
    let mut query = call.query.clone();
    if let Some(number) = query.get("publicKeyFormat").and_then(integer) {
        query.set("publicKeyFormat", number);
    }
    let pem = to_pem(public);
    let raw = public.suite().is_ml_dsa().then_some((3, "NIST_PQC"));
    let format =
        enumerated(&query, "publicKeyFormat", &Vec::from_iter([(1, "PEM"), (2, "DER")].into_iter().chain(raw)))?;
    let mut shown = json!({"name": name, "algorithm": algorithm(&key.key, version), "pem": pem, "pemCrc32c": checksum(&pem), "protectionLevel": PROTECTION});
    if let Some(format) = format {
        let data = match format {
            "PEM" => pem.into_bytes(),
            "DER" => to_spki_der(public).unwrap_or_default(),
            _ => public.as_bytes().to_vec(),
        };
        extend(
            &mut shown,
            json!({"publicKeyFormat": format, "publicKey": {"data": base64(&data), "crc32cChecksum": checksum(&data)}}),
        );
    }
    Ok(shown)
}

pub(super) async fn mac_sign(call: &Call<'_>, key: &CryptoKey, version: KeyVersion) -> Result<Value> {
    check_purpose(key, KeyPurpose::Derive)?;
    let (data, verified) = required(call, "data", DATA_BYTES)?;
    let (_, tag) = mac::compute(call.backend.client(), (&key.key, Some(version)), key.key.mac_hash(), &data).await?;
    Ok(json!({
        "name": key.version_resource(version), "mac": base64(&tag), "macCrc32c": checksum(&tag), "verifiedDataCrc32c": verified,
        "protectionLevel": PROTECTION,
    }))
}

pub(super) async fn mac_verify(call: &Call<'_>, key: &CryptoKey, version: KeyVersion) -> Result<Value> {
    check_purpose(key, KeyPurpose::Derive)?;
    let (data, verified) = required(call, "data", DATA_BYTES)?;
    let (tag, verified_tag) = required(call, "mac", DATA_BYTES)?;
    let success = mac::verify(call.backend.client(), (&key.key, version), key.key.mac_hash(), (&data, &tag)).await?;
    Ok(json!({
        "name": key.version_resource(version), "success": success, "verifiedSuccessIntegrity": success, "verifiedDataCrc32c": verified,
        "verifiedMacCrc32c": verified_tag, "protectionLevel": PROTECTION,
    }))
}

/// From the agent's operating system, whatever protection level is asked for.
pub(super) fn random_bytes(call: &Call<'_>) -> Result<Value> {
    let Ok(length @ 8..=1024) = usize::try_from(call.body.integer("lengthBytes")?.unwrap_or(0)) else {
        return invalid("`lengthBytes` is 8 to 1024");
    };
    let data = random(length);
    Ok(json!({"data": base64(&data), "dataCrc32c": checksum(&data)}))
}

//! The operations that use a key.

use serde_json::{Value, json};
use subtle::ConstantTimeEq as _;
use symbolon_client::encryption::Ciphertext;
use symbolon_client::{KeyPurpose, Name, RsaScheme};
use symbolon_protocol::id::KeyVersion;
use symbolon_protocol::wire;

use super::call::{Call, Target};
use super::error::{Error, Result, invalid};
use super::metadata::{SYMMETRIC, algorithms, material_id, rsa_algorithm, usage};
use crate::backend::{Age, Failure, Input, mac};
use crate::base::audit;
use crate::base::fields::{Bytes, base64, extend};
use crate::base::random::random;

const MESSAGE_BYTES: usize = 4096;
const BLOB_BYTES: usize = 6144;
const RANDOM_BYTES: usize = 1024;
/// A MAC names no version, so this many are tried, the newest first.
const MAC_VERSIONS: usize = 8;

fn wrong_usage<T>(message: String) -> Result<T> {
    Err(Error::new("InvalidKeyUsageException", message))
}

/// The key of a use, if it fits the algorithm that the request names.
async fn key_for(call: &Call<'_>, field: &str, purpose: KeyPurpose, named: &str) -> Result<Target> {
    let mut target = call.key(field, Age::Recent).await?;
    if target.check_enabled().is_err() {
        target = call.key(field, Age::Fresh).await?;
        target.check_enabled()?;
    }
    if target.key.purpose() != purpose {
        return wrong_usage(format!(
            "{} key usage is {} which is not valid for this operation.",
            target.arn,
            usage(&target.key)
        ));
    }
    let own = algorithms(&target.key);
    if own.iter().any(|algorithm| algorithm == named) {
        return Ok(target);
    }
    wrong_usage(format!("{} supports only the algorithm {}.", target.arn, own.join(" or ")))
}

/// AWS has two errors for a key that was just disabled or deleted.
async fn explained<T>(
    call: &Call<'_>,
    target: &Target,
    result: std::result::Result<T, symbolon_client::Error>,
) -> Result<T> {
    if result.as_ref().is_err_and(|error| Failure::of(error) == Failure::WrongState)
        && let Some(key) = call.backend.key(target.key.name(), Age::Fresh).await?
    {
        Target { key, arn: target.arn.clone() }.check_enabled()?;
    }
    Ok(result?)
}

/// What an encryption or decryption gave, and the key that did it.
struct Output {
    bytes: Bytes,
    arn: String,
    material_id: String,
    key: Name,
    version: KeyVersion,
}

impl Output {
    fn new(bytes: Bytes, Target { key, arn }: Target, version: KeyVersion) -> Self {
        Self { bytes, arn, material_id: material_id(&key, version), key: key.name().clone(), version }
    }
}

/// The blob is the key's name, by which `Decrypt` finds it, and then the ciphertext. `side` prefixes the fields of `ReEncrypt`.
async fn seal(call: &Call<'_>, side: &str, plaintext: Bytes) -> Result<Output> {
    let named = call.fields.text(&format!("{side}EncryptionAlgorithm"))?.unwrap_or(SYMMETRIC);
    let target = key_for(call, &format!("{side}KeyId"), KeyPurpose::Encrypt, named).await?;
    let context = call.fields.strings(&format!("{side}EncryptionContext"))?;
    let ciphertext = explained(call, &target, call.backend.encrypt(&target.key, plaintext, context).await).await?;
    let blob = wire::encode(&(target.key.name().clone(), wire::Bytes(ciphertext.to_bytes())));
    Ok(Output::new(Bytes::new(blob), target, ciphertext.header.version))
}

async fn open(call: &Call<'_>, side: &str) -> Result<Output> {
    let altered =
        || Error::new("InvalidCiphertextException", "the ciphertext was altered, or was not made by this cluster");
    let (name, bytes): (Name, wire::Bytes) =
        wire::decode(&call.blob("CiphertextBlob", 1..=BLOB_BYTES)?).map_err(|_| altered())?;
    let ciphertext = Ciphertext::from_bytes(&bytes.0)
        .ok()
        .filter(|ciphertext| ciphertext.header.not_before_ms == 0)
        .ok_or_else(altered)?;
    let key = call
        .backend
        .key(&name, Age::Recent)
        .await?
        .filter(|key| key.view.id == ciphertext.header.key && !key.is_destroyed());
    let mut target = call.target(key.ok_or_else(altered)?);
    audit::note(|entry| entry.add_key(target.key.name()));
    let field = format!("{side}KeyId");
    if call.fields.get(&field).is_some() {
        let mut named = call.key(&field, Age::Recent).await?;
        if named.key.view.id != target.key.view.id {
            named = call.key(&field, Age::Fresh).await?;
        }
        if named.key.view.id != target.key.view.id {
            return Err(Error::new(
                "IncorrectKeyException",
                "The key ID in the request does not identify the key of the ciphertext.",
            ));
        }
        target = named;
    }
    if call.fields.text(&format!("{side}EncryptionAlgorithm"))?.is_some_and(|named| named != SYMMETRIC) {
        return wrong_usage(format!("{} supports only the algorithm {SYMMETRIC}.", target.arn));
    }
    let context = call.fields.strings(&format!("{side}EncryptionContext"))?;
    let version = ciphertext.header.version;
    let bytes = explained(call, &target, call.backend.decrypt(&target.key, ciphertext, context).await).await?;
    Ok(Output::new(bytes, target, version))
}

pub(super) async fn encrypt(call: &Call<'_>) -> Result<Value> {
    let Output { bytes, arn, .. } = seal(call, "", call.blob("Plaintext", 1..=MESSAGE_BYTES)?).await?;
    Ok(json!({"CiphertextBlob": base64(bytes), "KeyId": arn, "EncryptionAlgorithm": SYMMETRIC}))
}

pub(super) async fn decrypt(call: &Call<'_>) -> Result<Value> {
    let Output { bytes, arn, material_id, .. } = open(call, "").await?;
    Ok(
        json!({"Plaintext": base64(bytes), "KeyId": arn, "KeyMaterialId": material_id, "EncryptionAlgorithm": SYMMETRIC}),
    )
}

pub(super) async fn re_encrypt(call: &Call<'_>) -> Result<Value> {
    call.text("DestinationKeyId")?;
    let source = open(call, "Source").await?;
    let Output { bytes, arn, material_id, key, version } = seal(call, "Destination", source.bytes).await?;
    call.backend.moves().check((&source.key, source.version), (&key, version)).await?;
    Ok(json!({
        "SourceKeyId": source.arn, "SourceKeyMaterialId": source.material_id, "SourceEncryptionAlgorithm": SYMMETRIC,
        "KeyId": arn, "DestinationKeyMaterialId": material_id, "DestinationEncryptionAlgorithm": SYMMETRIC,
        "CiphertextBlob": base64(bytes),
    }))
}

pub(super) async fn data_key(call: &Call<'_>, with_plaintext: bool) -> Result<Value> {
    let plaintext = match (call.fields.text("KeySpec")?, call.number("NumberOfBytes", 1..=RANDOM_BYTES)?) {
        (Some("AES_128"), None) => random(16),
        (Some("AES_256"), None) => random(32),
        (None, Some(length)) => random(length),
        _ => return invalid("Please specify either number of bytes or key spec, which is AES_128 or AES_256."),
    };
    let Output { bytes, arn, material_id, .. } = seal(call, "", plaintext.clone()).await?;
    let mut result = json!({"CiphertextBlob": base64(bytes), "KeyId": arn, "KeyMaterialId": material_id});
    if with_plaintext {
        extend(&mut result, json!({"Plaintext": base64(plaintext)}));
    }
    Ok(result)
}

pub(super) fn random_bytes(call: &Call<'_>) -> Result<Value> {
    let length = call.number("NumberOfBytes", 1..=RANDOM_BYTES)?.ok_or_else(|| Error::missing("NumberOfBytes"))?;
    Ok(json!({"Plaintext": base64(random(length))}))
}

async fn signing(call: &Call<'_>) -> Result<(Target, Bytes)> {
    let message = call.blob("Message", 1..=MESSAGE_BYTES)?;
    let target = key_for(call, "KeyId", KeyPurpose::Sign, call.text("SigningAlgorithm")?).await?;
    Ok((target, message))
}

fn input<'a>(call: &Call<'_>, target: &Target, message: &'a [u8]) -> Result<Input<'a>> {
    let algorithm = call.text("SigningAlgorithm")?;
    let suite = target.key.suite();
    let digest_type = if suite.is_ml_dsa() { "EXTERNAL_MU" } else { "DIGEST" };
    let is_digest = match (call.fields.text("MessageType")?, suite.spec().signs_digests) {
        (None | Some("RAW"), _) => false,
        (Some(named), true) if named == digest_type => true,
        (_, true) => return invalid(format!("`MessageType` must be RAW or {digest_type}")),
        (_, false) => return invalid(format!("`MessageType` must be RAW for {algorithm}")),
    };
    let scheme = RsaScheme::ALL.iter().copied().find(|scheme| rsa_algorithm(*scheme) == algorithm);
    Input::new(suite, message, is_digest, scheme)
        .or_else(|length| invalid(format!("a digest for {algorithm} must have {length} bytes")))
}

pub(super) async fn sign(call: &Call<'_>) -> Result<Value> {
    let (target, message) = signing(call).await?;
    let (_, signature) =
        explained(call, &target, call.backend.sign_der(&target.key, None, input(call, &target, &message)?).await)
            .await?;
    Ok(json!({"KeyId": target.arn, "Signature": base64(signature), "SigningAlgorithm": call.text("SigningAlgorithm")?}))
}

pub(super) async fn verify(call: &Call<'_>) -> Result<Value> {
    let signature = call.blob("Signature", 1..=BLOB_BYTES)?;
    let (target, message) = signing(call).await?;
    let input = input(call, &target, &message)?;
    let is_valid =
        |Target { key, .. }: &Target| key.versions().rev().any(|one| key.verifies(one.number, input, &signature));
    if !is_valid(&target) && !is_valid(&call.key("KeyId", Age::Fresh).await?) {
        return Err(Error::new("KMSInvalidSignatureException", "the signature is not valid"));
    }
    Ok(json!({"KeyId": target.arn, "SignatureValid": true, "SigningAlgorithm": call.text("SigningAlgorithm")?}))
}

async fn authenticating(call: &Call<'_>) -> Result<(Target, Bytes)> {
    let message = call.blob("Message", 1..=MESSAGE_BYTES)?;
    Ok((key_for(call, "KeyId", KeyPurpose::Derive, call.text("MacAlgorithm")?).await?, message))
}

pub(super) async fn generate_mac(call: &Call<'_>) -> Result<Value> {
    let (target, message) = authenticating(call).await?;
    let computed = mac::compute(call.backend.client(), (&target.key, None), target.key.mac_hash(), &message).await;
    let (_, tag) = explained(call, &target, computed).await?;
    Ok(json!({"KeyId": target.arn, "Mac": base64(tag), "MacAlgorithm": call.text("MacAlgorithm")?}))
}

pub(super) async fn verify_mac(call: &Call<'_>) -> Result<Value> {
    let tag = call.blob("Mac", 1..=BLOB_BYTES)?;
    let (target, message) = authenticating(call).await?;
    let client = call.backend.client();
    let key = &target.key;
    // The holders choose the first, since the cached key may lack the newest version.
    let (newest, mut expected) =
        explained(call, &target, mac::compute(client, (key, None), key.mac_hash(), &message).await).await?;
    let older = key.versions().rev().map(|one| one.number).filter(|number| *number < newest && key.is_open(*number));
    let mut older = older.take(MAC_VERSIONS - 1).collect::<Vec<_>>().into_iter();
    let forged = || Error::new("KMSInvalidMacException", "the MAC is not valid");
    while !bool::from(expected.as_slice().ct_eq(tag.as_slice())) {
        let version = older.next().ok_or_else(forged)?;
        expected = match mac::compute(client, (key, Some(version)), key.mac_hash(), &message).await {
            // It is below the key's minimum.
            Err(error) if Failure::of(&error) == Failure::WrongState => return Err(forged()),
            result => result?.1,
        };
    }
    Ok(json!({"KeyId": target.arn, "MacValid": true, "MacAlgorithm": call.text("MacAlgorithm")?}))
}

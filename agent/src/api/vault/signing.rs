//! Transit's sign, hmac and verify.

use base64::Engine as _;
use base64::engine::GeneralPurpose;
use serde_json::json;
use symbolon_client::names::companion_name;
use symbolon_client::{KeyPurpose, KeySuite, RsaScheme};
use symbolon_protocol::id::KeyVersion;

use super::batch::{self, OnFailure};
use super::call::Call;
use super::crypto::{split, versioned};
use super::error::{Error, Result, bad};
use super::keys::{
    Named, companion_template, is_companion, mac_version, min_decryption_version, signing_version, type_of,
};
use super::reply::Reply;
use super::{mounts, tools};
use crate::backend::mac::{self, Hash};
use crate::backend::{Age, Backend, Failure, Input, Key, SigningAlgorithm};
use crate::base::fields::{Bytes, Fields, PADDED, URL_SAFE, base64, decode};

/// OpenBao's name for the hash of an input that is μ.
const EXTERNAL_MU: &str = "mldsa-mu";

fn on_failure(fields: serde_json::Value) -> OnFailure {
    OnFailure { fails_request: false, fields }
}

/// How a request wants its signatures.
#[derive(Clone, Copy)]
struct Form {
    suite: KeySuite,
    /// Base64url, with ECDSA as r and s. Otherwise base64, with ECDSA in DER.
    is_jws: bool,
    is_prehashed: bool,
    scheme: Option<RsaScheme>,
}

impl Form {
    const fn encoding(self) -> &'static GeneralPurpose {
        if self.is_jws { &URL_SAFE } else { &PADDED }
    }

    fn input(self, bytes: &[u8]) -> Result<Input<'_>> {
        Input::new(self.suite, bytes, self.is_prehashed, self.scheme).or_else(|length| {
            let what = if self.suite.is_ml_dsa() { "μ".to_owned() } else { format!("a SHA-{} digest", length * 8) };
            bad(format!("a prehashed input must be {what} of {length} bytes"))
        })
    }
}

/// As in Vault, the default is PSS with SHA-256.
fn rsa_scheme(fields: &Fields, hash: Option<&str>) -> Result<RsaScheme> {
    let padding = match fields.text("signature_algorithm")?.unwrap_or_default() {
        "" | "pss" => "pss",
        "pkcs1v15" => "pkcs1",
        _ => return bad("unsupported rsa signature algorithm: use pss or pkcs1v15"),
    };
    let bits = hash.unwrap_or("sha2-256").strip_prefix("sha2-").unwrap_or_default();
    let Ok(scheme) = format!("{padding}-sha{bits}").parse::<RsaScheme>() else {
        return bad("RSA keys support only the hash_algorithm sha2-256, sha2-384 and sha2-512");
    };
    let salt = fields.get("salt_length").map(|salt| salt.as_str().map_or_else(|| salt.to_string(), str::to_lowercase));
    let length = scheme.digest_bytes().to_string();
    if scheme.is_pss() && salt.is_some_and(|salt| !["", "auto", "0", "hash", "-1", &length].contains(&salt.as_str())) {
        return bad(format!("salt_length must be auto, hash or {length}: the salt is as long as the digest"));
    }
    Ok(scheme)
}

/// Ed25519 and ML-DSA hash the message themselves, so for them a named hash function is only checked.
fn signature_form(key: &Key, fields: &Fields, hash: &[&str]) -> Result<Form> {
    if key.purpose() != KeyPurpose::Sign {
        return bad(format!("key type {} does not support signing", type_of(key)));
    }
    let named = tools::hash_name(fields, hash, "hash_algorithm")?;
    let is_prehashed = fields.flag("prehashed")? == Some(true);
    let mut scheme = None;
    match key.algorithm {
        SigningAlgorithm::Rsa => scheme = Some(rsa_scheme(fields, named)?),
        SigningAlgorithm::Ecdsa => {
            if named.is_some_and(|name| name != "sha2-256") {
                return bad("ECDSA keys support only the hash_algorithm sha2-256");
            }
        }
        SigningAlgorithm::MlDsa if is_prehashed || named == Some(EXTERNAL_MU) => {
            if !is_prehashed || named != Some(EXTERNAL_MU) {
                return bad(format!(
                    "ML-DSA signs the message itself, or μ with `prehashed` and the hash {EXTERNAL_MU}"
                ));
            }
        }
        SigningAlgorithm::MlDsa => {
            named.filter(|name| !["none", "sha1"].contains(name)).map(tools::hash_named).transpose()?;
        }
        SigningAlgorithm::Ed25519 => {
            // In Vault, SHA-512 selects Ed25519ph.
            let is_ph = named.filter(|name| *name != "sha1").map(tools::hash_named).transpose()? == Some(Hash::Sha512);
            if is_ph || is_prehashed {
                return bad("only Pure Ed25519 signatures supported: leave out `hash_algorithm` and `prehashed`");
            }
        }
    }
    match fields.text("marshaling_algorithm")? {
        None | Some("asn1") => Ok(Form { suite: key.suite(), is_jws: false, is_prehashed, scheme }),
        Some("jws") => Ok(Form { suite: key.suite(), is_jws: true, is_prehashed, scheme }),
        Some(_) => bad("invalid marshaling type: use asn1 or jws"),
    }
}

/// The message. A missing `input` counts as empty, except in a batch that signs or that verifies MACs.
fn input(call: &Call<'_>, item: &Fields) -> Result<Bytes> {
    match item.bytes("input")? {
        None if batch::is_batch(call) && !item.is_set("signature") => bad("missing input"),
        input => Ok(input.unwrap_or_default()),
    }
}

pub(super) async fn sign(call: &Call<'_>, named: &Named<'_>, hash: &[&str]) -> Result<Reply> {
    let key = &named.find(Age::Recent).await?.ok_or_else(|| Error::bad("signing key not found"))?;
    let form = signature_form(key, &call.fields, hash)?;
    let version = signing_version(call.backend, key, &call.fields).await?;
    batch::run(call, on_failure(json!({"key_version": 0})), |item| async move {
        let (used, signature) = call.backend.sign(key, version, form.input(&input(call, &item)?)?).await?;
        let signature = if form.is_jws { signature } else { key.suite().signature_to_der(&signature) };
        Ok(json!({"signature": versioned(used, &form.encoding().encode(signature)), "key_version": used.get()}))
    })
    .await
}

/// A key has one purpose, so the MACs of any other than a `derive` key are made by a companion.
async fn mac_key(backend: &Backend, key: &Key, may_create: bool) -> Result<Option<Key>> {
    if key.purpose() == KeyPurpose::Derive {
        return Ok(Some(key.clone()));
    }
    if !key.is_enabled() {
        return bad(format!("key `{}` is suspended or revoked", key.name()));
    }
    let name = companion_name(key.name())?;
    let found = match backend.key(&name, Age::Recent).await {
        // Until a companion exists, a right on its key does not cover its name.
        Err(error) if may_create && Failure::of(&error) == Failure::Denied => None,
        found => found?,
    };
    if found.as_ref().is_some_and(|found| !is_companion(found)) && mounts::is_recorded(backend, key.name()).await? {
        return bad(format!("`{name}` is a key of the mount {}/, and makes no MACs for the key", key.name()));
    }
    let is_settled = |companion: &Key| {
        companion.current >= key.current || !is_companion(companion) || backend.generator.gave_up_on(&name)
    };
    if !may_create || found.as_ref().is_some_and(is_settled) {
        return Ok(found);
    }
    let catch_up = async {
        let template = companion_template(key, backend.lifecycle.deletion_rules(key).await?);
        let companion = backend.generator.provide(&name, template).await?;
        if is_companion(&companion) {
            backend.generator.follow(&name, key.current).await?;
        }
        backend.key(&name, Age::Fresh).await
    };
    match Box::pin(catch_up).await {
        // An older version makes valid MACs too.
        Err(_) if found.is_some() => Ok(found),
        Err(error) if Failure::of(&error) == Failure::Denied => Err(Error::new(
            403,
            format!("permission denied: MACs need `symbolon key create {name} --purpose derive` first"),
        )),
        result => Ok(result?),
    }
}

pub(super) async fn hmac(call: &Call<'_>, named: &Named<'_>, hash: &[&str]) -> Result<Reply> {
    let missing = || Error::bad("encryption key not found");
    let hash = tools::hash_of(&call.fields, hash, "algorithm")?;
    let key = named.find(Age::Recent).await?.ok_or_else(missing)?;
    let wanted = mac_version(call, &key).await?;
    let maker = &mac_key(call.backend, &key, true).await?.ok_or_else(missing)?;
    // A companion that lags behind its key must not make a MAC that `verify` refuses as too old.
    if maker.current < key.current && maker.current < min_decryption_version(call.backend, &key).await? {
        return bad(format!("cannot generate HMAC: version is too old; run `symbolon key rotate {}`", maker.name()));
    }
    batch::run(call, on_failure(json!({"valid": false})), |item| async move {
        let input = item.bytes("input")?.ok_or_else(|| Error::bad("missing input for HMAC"))?;
        let (used, tag) = mac::compute(call.backend.client(), (maker, wanted), hash, &input).await?;
        let hmac = versioned(used, &base64(tag));
        // Vault's batches have one type of result for making and for verifying.
        Ok(if batch::is_batch(call) { json!({"hmac": hmac, "valid": false}) } else { json!({"hmac": hmac}) })
    })
    .await
}

pub(super) async fn verify(call: &Call<'_>, named: &Named<'_>, hash: &[&str]) -> Result<Reply> {
    let items = call.fields.objects("batch_input")?.unwrap_or_else(|| vec![call.fields.clone()]);
    let has = |name| items.iter().any(|item| item.is_set(name));
    let field = match (has("signature"), has("hmac")) {
        _ if items.is_empty() => return bad("missing batch input to process"),
        (true, true) => return bad("provide one of 'signature' or 'hmac'"),
        (false, false) => return bad("neither a 'signature' nor an 'hmac' were given to verify"),
        (true, false) => "signature",
        (false, true) => "hmac",
    };
    if !items.iter().all(|item| item.is_set(field)) {
        return bad(format!("some elements of batch_input are missing '{field}'"));
    }
    let version_of = |item: &Fields| Some(split(field, item.text(field).ok()??).ok()?.0);
    let versions: Vec<KeyVersion> = items.iter().filter_map(version_of).collect();
    let mut found = named.find(Age::Recent).await?;
    if found.as_ref().is_some_and(|key| versions.iter().any(|version| *version > key.current)) {
        found = named.find(Age::Fresh).await?;
    }
    let key = &found.ok_or_else(|| Error::bad("signature verification key not found"))?;
    let has_old = versions.iter().any(|version| *version < key.current);
    let oldest = if has_old { min_decryption_version(call.backend, key).await? } else { KeyVersion::FIRST };
    let parse = |item: &Fields, encoding: &GeneralPurpose, newest: KeyVersion| {
        let (version, payload) = split(field, item.text(field)?.unwrap_or_default())?;
        match decode(encoding, payload) {
            _ if version > newest => bad(format!("invalid {field}: version is too new")),
            _ if version < oldest => bad("ciphertext or signature version is disallowed by policy (too old)"),
            Some(bytes) => Ok((version, bytes, input(call, item)?)),
            None => bad(format!("invalid base64 {field} value")),
        }
    };
    let parse = &parse;
    let on_failure = on_failure(json!({"valid": false}));
    if field == "signature" {
        let form = signature_form(key, &call.fields, hash)?;
        return batch::run(call, on_failure, |item| async move {
            let (version, signature, input) = parse(&item, form.encoding(), key.current)?;
            let signature = if form.is_jws { key.suite().signature_to_der(&signature) } else { signature.to_vec() };
            Ok(json!({"valid": key.verifies(version, form.input(&input)?, &signature)}))
        })
        .await;
    }
    let name = if call.fields.is_set("hash_algorithm") { "hash_algorithm" } else { "algorithm" };
    let hash = tools::hash_of(&call.fields, hash, name)?;
    let maker = &mac_key(call.backend, key, false).await?;
    let newest = maker.as_ref().map_or(key.current, |maker| maker.current.max(key.current));
    batch::run(call, on_failure, |item| async move {
        let (version, tag, input) = parse(&item, &PADDED, newest)?;
        let Some(maker) = maker else { return Ok(json!({"valid": false})) };
        match mac::verify(call.backend.client(), (maker, version), hash, (&input, &tag)).await {
            Err(error) if Failure::of(&error) == Failure::NotFound => Ok(json!({"valid": false})),
            valid => Ok(json!({"valid": valid?})),
        }
    })
    .await
}

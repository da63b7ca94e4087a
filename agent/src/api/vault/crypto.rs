//! Transit's encrypt, decrypt, rewrap and datakey.

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use symbolon_client::KeyPurpose;
use symbolon_client::encryption::{Ciphertext, EncryptionContext};
use symbolon_protocol::id::KeyVersion;

use super::batch::{self, OnFailure};
use super::call::Call;
use super::error::{Error, Result, bad};
use super::keys::{Creation, Named, check_newest, is_derived, type_of};
use super::reply::{Reply, data};
use crate::backend::{Age, Backend, Key, version};
use crate::base::fields::{Bytes, Fields, PADDED, base64, decode, extend};
use crate::base::parameters::transit;
use crate::base::random::random;

/// A longer context is bound by its hash.
const READABLE_CONTEXT_BYTES: usize = 1024;

/// `vault:vN:` and a payload.
pub(super) fn versioned(version: KeyVersion, payload: &str) -> String {
    format!("vault:v{version}:{payload}")
}

/// The reverse of [`versioned`]. `what` names the text in errors.
pub(super) fn split<'a>(what: &str, text: &'a str) -> Result<(KeyVersion, &'a str)> {
    let invalid = |why| Error::bad(format!("invalid {what}: {why}"));
    let rest = text.strip_prefix("vault:v").ok_or_else(|| invalid("no prefix"))?;
    let (number, payload) = rest.split_once(':').ok_or_else(|| invalid("wrong number of fields"))?;
    Ok((number.parse().ok().and_then(version).ok_or_else(|| invalid("version number could not be decoded"))?, payload))
}

/// Policies see a context that is text. Associated data may be confidential, so only its hash leaves the agent.
fn context(key: &Key, item: &Fields) -> Result<EncryptionContext> {
    let mut context = EncryptionContext::new();
    let hash = |bytes: &[u8]| hex::encode(Sha256::digest(bytes));
    match item.bytes("context")?.filter(|bytes| !bytes.is_empty()) {
        Some(bytes) => match std::str::from_utf8(&bytes) {
            Ok(text) if text.len() <= READABLE_CONTEXT_BYTES => context.insert("context".to_owned(), text.to_owned()),
            _ => context.insert("context.sha256".to_owned(), hash(&bytes)),
        },
        None if is_derived(key) => {
            return bad("missing 'context' for key derivation: the key was created with `derived`");
        }
        None => None,
    };
    if let Some(bytes) = item.bytes("associated_data")?.filter(|bytes| !bytes.is_empty()) {
        context.insert("aad.sha256".to_owned(), hash(&bytes));
    }
    Ok(context)
}

fn encrypting(key: Option<Key>, verb: &str) -> Result<Key> {
    match key {
        Some(key) if key.purpose() == KeyPurpose::Encrypt => Ok(key),
        Some(key) => bad(format!("message {verb} not supported for key type {}", type_of(&key))),
        None => bad("encryption key not found"),
    }
}

async fn seal(backend: &Backend, key: &Key, item: &Fields, plaintext: Bytes) -> Result<Value> {
    Ok(shown(&encrypt_item(backend, key, item, plaintext).await?))
}

async fn encrypt_item(backend: &Backend, key: &Key, item: &Fields, plaintext: Bytes) -> Result<Ciphertext> {
    let ciphertext = backend.encrypt(key, plaintext, context(key, item)?).await?;
    check_newest(item, ciphertext.header.version)?;
    Ok(ciphertext)
}

fn shown(ciphertext: &Ciphertext) -> Value {
    let used = ciphertext.header.version;
    json!({"ciphertext": versioned(used, &base64(ciphertext.to_bytes())), "key_version": used.get()})
}

fn parse(key: &Key, item: &Fields) -> Result<Ciphertext> {
    let text = item.text("ciphertext")?.filter(|text| !text.is_empty());
    let (version, payload) = split("ciphertext", text.ok_or_else(|| Error::bad("missing ciphertext to decrypt"))?)?;
    let bytes = decode(&PADDED, payload).ok_or_else(|| Error::bad("invalid ciphertext: could not decode base64"))?;
    match Ciphertext::from_bytes(&bytes) {
        Ok(ciphertext) if ciphertext.header.version == version => Ok(ciphertext),
        _ if version > key.current => bad("invalid ciphertext: version is too new"),
        _ => bad("cipher: message authentication failed: the ciphertext was altered, or was not made by Symbolon"),
    }
}

async fn open(backend: &Backend, key: &Key, item: &Fields, ciphertext: Ciphertext) -> Result<Bytes> {
    let version = ciphertext.header.version;
    match backend.decrypt(key, ciphertext, context(key, item)?).await.map_err(Error::from) {
        Err(error)
            if error.status == 400
                && version < key.current
                && version < backend.lifecycle.controls(key).await?.min_version =>
        {
            bad("ciphertext or signature version is disallowed by policy (too old)")
        }
        result => result,
    }
}

pub(super) async fn encrypt(call: &Call<'_>, named: &Named<'_>) -> Result<Reply> {
    batch::check_contexts(call)?;
    let found = named.find(Age::Recent).await?;
    call.writes().check(found.is_some())?;
    let key = match found {
        Some(key) => key,
        None => Box::pin(upsert(&call.fields, named)).await?,
    };
    let key = &encrypting(Some(key), "encryption")?;
    batch::run(call, OnFailure { fails_request: true, fields: json!({}) }, |item| async move {
        let plaintext = item.bytes("plaintext")?.ok_or_else(|| Error::bad("missing plaintext to encrypt"))?;
        seal(call.backend, key, &item, plaintext).await
    })
    .await
}

/// Like Vault, creates a key that does not exist, if the identity may. A context makes it require one.
async fn upsert(fields: &Fields, named: &Named<'_>) -> Result<Key> {
    let items = fields.objects("batch_input")?;
    let Some(first) = items.as_ref().map_or(Some(fields), |items| items.first()) else {
        return bad("missing batch input to process");
    };
    if first.bytes("plaintext")?.is_none() {
        return bad("missing plaintext to encrypt");
    }
    if fields.text("type")?.is_some_and(|kind| matches!(kind, "ed25519" | "hmac") || kind.starts_with("rsa-")) {
        return bad("key type not supported for this operation");
    }
    let mut options = transit::CREATE_KEY.admit(fields.clone())?.fields;
    options.set("derived", first.is_set("context"));
    named.provide(&options, Creation::OnFirstUse).await
}

pub(super) async fn decrypt(call: &Call<'_>, named: &Named<'_>) -> Result<Reply> {
    batch::check_contexts(call)?;
    let key = &encrypting(named.find(Age::Recent).await?, "decryption")?;
    batch::run(call, OnFailure { fails_request: true, fields: json!({"plaintext": ""}) }, |item| async move {
        Ok(json!({"plaintext": base64(open(call.backend, key, &item, parse(key, &item)?).await?)}))
    })
    .await
}

pub(super) async fn rewrap(call: &Call<'_>, named: &Named<'_>) -> Result<Reply> {
    batch::check_contexts(call)?;
    let key = &encrypting(named.find(Age::Recent).await?, "decryption")?;
    let moves = &call.backend.moves();
    batch::run(call, OnFailure { fails_request: false, fields: json!({}) }, |item| async move {
        let old = parse(key, &item)?;
        let before = old.header.version;
        let plaintext = open(call.backend, key, &item, old).await?;
        let new = encrypt_item(call.backend, key, &item, plaintext).await?;
        moves.check((key.name(), before), (key.name(), new.header.version)).await?;
        Ok(shown(&new))
    })
    .await
}

pub(super) async fn data_key(call: &Call<'_>, named: &Named<'_>, with_plaintext: bool) -> Result<Reply> {
    let plaintext = match call.fields.integer("bits")?.unwrap_or(256) {
        128 => random(16),
        256 => random(32),
        512 => random(64),
        _ => return bad("invalid bit length: use 128, 256 or 512"),
    };
    let key = encrypting(named.find(Age::Recent).await?, "encryption")?;
    let mut result = seal(call.backend, &key, &call.fields, plaintext.clone()).await?;
    if with_plaintext {
        extend(&mut result, json!({"plaintext": base64(plaintext)}));
    }
    data(result)
}

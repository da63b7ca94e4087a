//! Crypto keys: create, show, list and update.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _};
use serde_json::{Value, json};
use symbolon_client::catalog::EntryChange;
use symbolon_client::{KeyPurpose, KeySuite, RsaScheme, now_ms};
use symbolon_protocol::date::rfc3339_ms;
use symbolon_protocol::id::KeyVersion;
use symbolon_protocol::suite::NO_RSA;

use super::error::{Code, Error, invalid, precondition};
use super::{Call, CryptoKey, Result, Ring, check_id, enumerated, page, rings, versions};
use crate::backend::mac::BITS_TAG;
use crate::backend::{Age, Key, Scope, Template};
use crate::base::fields::{Fields, extend};

pub(super) const PROTECTION: &str = "SOFTWARE";
const SYMMETRIC: &str = "GOOGLE_SYMMETRIC_ENCRYPTION";
const ED25519: &str = "EC_SIGN_ED25519";
const P256: &str = "EC_SIGN_P256_SHA256";
const SECP256K1: &str = "EC_SIGN_SECP256K1_SHA256";
const SUITES: [(&str, KeySuite); 3] =
    [(ED25519, KeySuite::Ed25519), (P256, KeySuite::EcdsaP256), (SECP256K1, KeySuite::EcdsaSecp256k1)];
const PURPOSES: [(i64, &str); 3] = [(1, "ENCRYPT_DECRYPT"), (5, "ASYMMETRIC_SIGN"), (9, "MAC")];
const ALGORITHMS: [(i64, &str); 8] = [
    (1, SYMMETRIC),
    (40, ED25519),
    (12, P256),
    (31, SECP256K1),
    (36, "HMAC_SHA224"),
    (32, "HMAC_SHA256"),
    (34, "HMAC_SHA384"),
    (35, "HMAC_SHA512"),
];
const RSA_ALGORITHMS: [(i64, &str); 8] = [
    (2, "RSA_SIGN_PSS_2048_SHA256"),
    (3, "RSA_SIGN_PSS_3072_SHA256"),
    (4, "RSA_SIGN_PSS_4096_SHA256"),
    (15, "RSA_SIGN_PSS_4096_SHA512"),
    (5, "RSA_SIGN_PKCS1_2048_SHA256"),
    (6, "RSA_SIGN_PKCS1_3072_SHA256"),
    (7, "RSA_SIGN_PKCS1_4096_SHA256"),
    (16, "RSA_SIGN_PKCS1_4096_SHA512"),
];
const RSA_SCHEME_TAG: &str = "gcp.rsa-scheme";
/// What the name of a label in the catalog starts with, if it is one of Google's.
const LABEL: &str = "gcp.label:";
const DESTROY_AFTER_TAG: &str = "gcp.destroy-after";
const DAY: u64 = 86_400;
const DEFAULT_DESTROY_AFTER: u64 = 30 * DAY;
/// Keys of a page that are looked up at once.
const CONCURRENCY: usize = 16;

/// How an RSA key signs. In this API that belongs to the key, so a tag states it.
pub(super) fn rsa_scheme(key: &Key) -> Result<Option<RsaScheme>> {
    match key.tag(RSA_SCHEME_TAG).map(str::parse) {
        _ if key.suite() != KeySuite::Rsa => Ok(None),
        None => Ok(Some(RsaScheme::default())),
        Some(Ok(scheme)) => Ok(Some(scheme)),
        Some(Err(_)) => precondition(format!("the key's tag `{RSA_SCHEME_TAG}` names no RSA scheme")),
    }
}

pub(super) fn algorithm(key: &Key, version: KeyVersion) -> String {
    match key.purpose() {
        KeyPurpose::Sign if key.suite() == KeySuite::Rsa => {
            let name = rsa_scheme(key).ok().flatten().zip(key.rsa_bits(version)).map(|(scheme, bits)| {
                format!(
                    "RSA_SIGN_{}_{bits}_SHA{}",
                    if scheme.is_pss() { "PSS" } else { "PKCS1" },
                    scheme.digest_bytes() * 8
                )
            });
            let is_known = |name: &String| RSA_ALGORITHMS.iter().any(|(_, known)| known == name);
            name.filter(is_known).unwrap_or_else(|| "CRYPTO_KEY_VERSION_ALGORITHM_UNSPECIFIED".to_owned())
        }
        KeyPurpose::Sign => {
            SUITES.into_iter().find(|(_, suite)| *suite == key.suite()).unwrap_or_default().0.to_owned()
        }
        KeyPurpose::Derive => format!("HMAC_SHA{}", key.mac_bits()),
        _ => SYMMETRIC.to_owned(),
    }
}

pub(super) const fn purpose_name(purpose: KeyPurpose) -> &'static str {
    match purpose {
        KeyPurpose::Sign => "ASYMMETRIC_SIGN",
        KeyPurpose::Derive => "MAC",
        _ => "ENCRYPT_DECRYPT",
    }
}

pub(super) fn destroy_after(key: &Key) -> Duration {
    Duration::from_secs(
        key.tag(DESTROY_AFTER_TAG).and_then(|seconds| seconds.parse().ok()).unwrap_or(DEFAULT_DESTROY_AFTER).max(DAY),
    )
}

/// A duration such as `86400s`, of one day up to so many.
fn seconds(fields: &Fields, name: &str, most_days: u64) -> Result<Option<u64>> {
    let Some(text) = fields.text(name)? else { return Ok(None) };
    match text.strip_suffix('s').and_then(|number| number.split('.').next()?.parse().ok()) {
        Some(seconds) if (DAY..=most_days * DAY).contains(&seconds) => Ok(Some(seconds)),
        _ => invalid(format!("`{name}` is {DAY}s to {}s", most_days * DAY)),
    }
}

/// The period and the next time, in milliseconds. A time that has passed means soon.
fn rotation(fields: &Fields, purpose: KeyPurpose) -> Result<(Option<u64>, Option<u64>)> {
    let parse = |text: &str| u64::try_from(text.parse::<jiff::Timestamp>().ok()?.as_millisecond()).ok();
    let unreadable = || Error::new(Code::InvalidArgument, "`nextRotationTime` is no RFC 3339 time");
    let next_ms = fields.text("nextRotationTime")?.map(|text| parse(text).ok_or_else(unreadable)).transpose()?;
    let every_ms = seconds(fields, "rotationPeriod", 36_500)?.map(|seconds| seconds * 1000);
    if purpose != KeyPurpose::Encrypt && every_ms.or(next_ms).is_some() {
        return invalid("only keys for ENCRYPT_DECRYPT rotate automatically");
    }
    if next_ms.is_some_and(|at_ms| at_ms.saturating_sub(now_ms()) > symbolon_protocol::limits::SCHEDULE_AHEAD_MS) {
        return invalid("`nextRotationTime` is at most ten years ahead");
    }
    Ok((every_ms, next_ms.map(|at_ms| at_ms.max(now_ms() + 60_000))))
}

/// The change that replaces a key's labels with those of the request.
fn relabel(fields: &Fields, before: BTreeMap<String, String>) -> Result<EntryChange> {
    let labels = fields.strings("labels")?;
    let mut change = EntryChange::default();
    let is_text = |text: &str| {
        text.chars().count() <= 63
            && text.chars().all(|c| (c.is_alphanumeric() && !c.is_uppercase()) || matches!(c, '_' | '-'))
    };
    if labels.len() > 64
        || !labels.iter().all(|(name, value)| name.starts_with(char::is_alphabetic) && is_text(name) && is_text(value))
    {
        return invalid(
            "a key has at most 64 labels, of at most 63 lower-case letters, digits, _ and -; a name starts with a letter",
        );
    }
    change.labels.extend(before.into_keys().filter(|name| name.starts_with(LABEL)).map(|name| (name, None)));
    change.labels.extend(labels.into_iter().map(|(name, value)| (format!("{LABEL}{name}"), Some(value))));
    Ok(change)
}

fn template(call: &Call<'_>) -> Result<Template> {
    let versions = call.body.object("versionTemplate")?;
    enumerated(&versions, "protectionLevel", &[(1, PROTECTION)])?;
    if matches!(enumerated(&versions, "algorithm", &RSA_ALGORITHMS), Ok(Some(_))) {
        return invalid(NO_RSA);
    }
    let named = enumerated(&call.body, "purpose", &PURPOSES)?;
    let algorithm = enumerated(&versions, "algorithm", &ALGORITHMS)?;
    let mut template = Template::new(KeyPurpose::Encrypt);
    if let Some((_, suite)) = SUITES.into_iter().find(|(name, _)| algorithm == Some(name)) {
        template.purpose = KeyPurpose::Sign;
        template.suite = suite;
    } else if let Some(bits) = algorithm.and_then(|name| name.strip_prefix("HMAC_SHA")) {
        template.purpose = KeyPurpose::Derive;
        template.tag(BITS_TAG, bits);
    }
    if named != Some(purpose_name(template.purpose)) {
        return invalid("`purpose` is required, and `versionTemplate.algorithm` must fit it");
    }
    let destroy_after = seconds(&call.body, "destroyScheduledDuration", 120)?;
    if let Some(seconds) = destroy_after {
        template.tag(DESTROY_AFTER_TAG, seconds);
    }
    template.set_min_deletion_wait(Duration::from_secs(destroy_after.unwrap_or(DEFAULT_DESTROY_AFTER)));
    Ok(template)
}

pub(super) async fn create(call: &Call<'_>, ring: &Ring) -> Result<Value> {
    let id = call.query.text("cryptoKeyId")?.unwrap_or_default();
    check_id(id)?;
    let name = ring.scope.name(id)?;
    let mut template = template(call)?;
    let labels = relabel(&call.body, BTreeMap::new())?;
    let next_ms;
    (template.rotate_every_ms, next_ms) = rotation(&call.body, template.purpose)?;
    ring.scope.mark(id, &name, &mut template);
    if call.backend.key(&name, Age::Fresh).await?.is_some() {
        return Err(Error::new(
            Code::AlreadyExists,
            format!("CryptoKey {}/cryptoKeys/{id} already exists.", ring.resource),
        ));
    }
    rings::get(call, ring).await?;
    let key = ring.holding(call.backend.generator.create(&name, template).await?);
    call.backend.lifecycle.change_entry(&name, labels).await?;
    call.backend.lifecycle.rotate_at(&key.key, next_ms).await?;
    describe(call, &key.reloaded(call).await?).await
}

pub(super) async fn describe(call: &Call<'_>, crypto_key: &CryptoKey) -> Result<Value> {
    let CryptoKey { key, resource } = crypto_key;
    let labels = call.backend.lifecycle.labels(key.name()).await?;
    let labels: BTreeMap<_, _> =
        labels.iter().filter_map(|(name, value)| Some((name.strip_prefix(LABEL)?, value))).collect();
    let mut shown = json!({
        "name": resource, "purpose": purpose_name(key.purpose()), "createTime": rfc3339_ms(key.view.created_ms), "labels": labels,
        "versionTemplate": {"protectionLevel": PROTECTION, "algorithm": algorithm(key, key.current)},
        "destroyScheduledDuration": format!("{}s", destroy_after(key).as_secs()),
    });
    if key.purpose() == KeyPurpose::Encrypt {
        extend(&mut shown, json!({"primary": versions::get(call, crypto_key, key.current).await?}));
    }
    extend(
        &mut shown,
        key.view.policy.rotate_every_ms.map_or(Value::Null, |ms| json!({"rotationPeriod": format!("{}s", ms / 1000)})),
    );
    extend(&mut shown, key.rotation_ms().map_or(Value::Null, |ms| json!({"nextRotationTime": rfc3339_ms(ms)})));
    Ok(shown)
}

pub(super) async fn list(call: &Call<'_>, ring: &Ring) -> Result<Value> {
    let (after, size) = call.paging()?;
    let (keys, has_more) =
        call.backend.list((&ring.scope.listed_prefix(), &after), size, |key| Scope::of(key).0 == ring.scope).await?;
    if keys.is_empty() {
        rings::get(call, ring).await?;
    }
    let last = keys.last().filter(|_| has_more).map(|key| key.name().to_string());
    let total = (after.is_empty() && !has_more).then_some(keys.len());
    let shown = futures::stream::iter(keys).map(|key| async move { describe(call, &ring.holding(key)).await });
    Ok(page("cryptoKeys", shown.buffered(CONCURRENCY).try_collect().await?, last, total))
}

pub(super) async fn update(call: &Call<'_>, crypto_key: &CryptoKey) -> Result<Value> {
    let mask = call.update_mask()?;
    let key = &crypto_key.key;
    let lifecycle = &call.backend.lifecycle;
    if !mask.iter().all(|field| matches!(field.as_str(), "labels" | "rotationPeriod" | "nextRotationTime")) {
        return invalid("only `labels`, `rotationPeriod` and `nextRotationTime` can be updated");
    }
    let changes = |name: &str| mask.iter().any(|field| field == name);
    let masked = call.body.clone().renamed(|field| if changes(field) { field.to_owned() } else { String::new() });
    let (every_ms, next_ms) = rotation(&masked, key.purpose())?;
    if changes("labels") {
        lifecycle.change_entry(key.name(), relabel(&call.body, lifecycle.labels(key.name()).await?)?).await?;
    }
    if changes("rotationPeriod") {
        lifecycle.set_rotation(key, every_ms).await?;
    }
    if changes("nextRotationTime") {
        lifecycle.rotate_at(key, next_ms).await?;
    }
    describe(call, &crypto_key.reloaded(call).await?).await
}

pub(super) async fn set_primary(call: &Call<'_>, key: &CryptoKey) -> Result<Value> {
    let Some(number) = call.body.text("cryptoKeyVersionId")? else {
        return invalid("`cryptoKeyVersionId` is required");
    };
    if key.version(number)? != key.key.current || key.key.purpose() != KeyPurpose::Encrypt {
        return precondition("the primary version of a key for ENCRYPT_DECRYPT is always its newest");
    }
    describe(call, key).await
}

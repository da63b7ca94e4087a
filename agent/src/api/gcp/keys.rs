//! Crypto keys: create, show, list and update.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _};
use serde_json::{Value, json};
use symbolon_client::catalog::EntryChange;
use symbolon_client::{KeyPurpose, now_ms};
use symbolon_protocol::date::rfc3339_ms;

use super::call::{Call, enumerated, page};
use super::error::{Code, Error, Result, invalid, precondition};
use super::properties::{
    ALGORITHMS, DAY, DEFAULT_DESTROY_AFTER, DESTROY_AFTER_TAG, EXTERNAL_MU, EXTERNAL_MU_TAG, PROTECTION, PURPOSES,
    RSA_ALGORITHMS, RSA_SCHEME_TAG, SUITES, algorithm, destroy_after, parse_rsa_algorithm, purpose_name,
};
use super::resources::{CryptoKey, Ring, check_id};
use super::{rings, versions};
use crate::backend::mac::BITS_TAG;
use crate::backend::{Age, Scope, Template};
use crate::base::fields::{Fields, extend};

/// What the name of a label in the catalog starts with, if it is one of Google's.
const LABEL: &str = "gcp.label:";
/// Keys of a page that are looked up at once.
const CONCURRENCY: usize = 16;

/// A duration such as `86400s`, of one day up to so many.
fn seconds(fields: &Fields, name: &str, most_days: u64) -> Result<Option<u64>> {
    let Some(text) = fields.text(name)? else { return Ok(None) };
    match text.strip_suffix('s').and_then(|number| number.split('.').next()?.parse().ok()) {
        Some(seconds) if (DAY..=most_days * DAY).contains(&seconds) => Ok(Some(seconds)),
        _ => invalid(format!("`{name}` must be from {DAY}s to {}s", most_days * DAY)),
    }
}

/// The period and the next time, in milliseconds. A time that has passed means soon.
fn rotation(fields: &Fields, purpose: KeyPurpose) -> Result<(Option<u64>, Option<u64>)> {
    let parse = |text: &str| u64::try_from(text.parse::<jiff::Timestamp>().ok()?.as_millisecond()).ok();
    let unreadable = || Error::new(Code::InvalidArgument, "`nextRotationTime` is not an RFC 3339 time");
    let next_ms = fields.text("nextRotationTime")?.map(|text| parse(text).ok_or_else(unreadable)).transpose()?;
    let every_ms = seconds(fields, "rotationPeriod", 36_500)?.map(|seconds| seconds * 1000);
    if purpose != KeyPurpose::Encrypt && every_ms.or(next_ms).is_some() {
        return invalid("only keys for ENCRYPT_DECRYPT rotate automatically");
    }
    if next_ms.is_some_and(|at_ms| at_ms.saturating_sub(now_ms()) > symbolon_protocol::limits::SCHEDULE_AHEAD_MS) {
        return invalid("`nextRotationTime` must be at most ten years ahead");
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
    let named = enumerated(&call.body, "purpose", &PURPOSES)?;
    let algorithm = enumerated(&versions, "algorithm", &[&ALGORITHMS[..], &RSA_ALGORITHMS].concat())?;
    let mut template = Template::new(KeyPurpose::Encrypt);
    let signs_mu = algorithm.and_then(|name| name.strip_suffix(EXTERNAL_MU));
    if signs_mu.is_some() {
        template.tag(EXTERNAL_MU_TAG, true);
    }
    if let Some((_, suite)) = SUITES.into_iter().find(|(name, _)| signs_mu.or(algorithm) == Some(name)) {
        template.purpose = KeyPurpose::Sign;
        template.suite = suite;
    } else if let Some((scheme, size)) = algorithm.and_then(parse_rsa_algorithm) {
        template.set_rsa(size);
        template.tag(RSA_SCHEME_TAG, scheme.name());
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
    relabel(&call.body, BTreeMap::new())?;
    let next_ms;
    (template.rotate_every_ms, next_ms) = rotation(&call.body, template.purpose)?;
    ring.scope.mark(id, &name, &mut template);
    if call.backend.key_with_job(&name, Age::Fresh).await?.is_some_and(|key| !key.has_failed()) {
        return Err(Error::new(
            Code::AlreadyExists,
            format!("CryptoKey {}/cryptoKeys/{id} already exists.", ring.resource),
        ));
    }
    rings::get(call, ring).await?;
    // A key that was never generated may have left labels.
    let labels = relabel(&call.body, call.backend.lifecycle.labels(&name).await?)?;
    if template.rsa_size.is_some() {
        // The labels come first, because a repeat is refused once the job has begun.
        call.backend.lifecycle.change_entry(&name, labels).await?;
        return describe(call, &ring.holding(call.backend.generator.begin(&name, template).await?)).await;
    }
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

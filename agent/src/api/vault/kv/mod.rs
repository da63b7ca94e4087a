//! KV over secrets. A secret's value is the JSON object as the client wrote it, so no number is ever rounded.

mod folder;
mod labels;
pub(super) mod lookup;
mod metadata;
pub(super) mod removal;
pub(super) mod unversioned;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Map, Value, json};
use symbolon_client::json_text::fit_secret;
use symbolon_client::now_ms;
use symbolon_client::secrets::{Availability, PutOptions, SecretDetails, SecretPath, SecretRecord};
use symbolon_files::escape::excerpt;
use symbolon_protocol::date::rfc3339_ms;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::limits;

use self::lookup::{Location, found, is_visible};
pub(crate) use self::metadata::config;
use self::metadata::numbered;
use super::call::{Call, Verb};
use super::error::{Error, Result, bad};
use super::reply::{Reply, data, no_content};
use crate::backend::{Backend, Writes};
use crate::base::fields::{base64, integer};
use crate::engines::default_key::provide_key;

/// In Vault every reader gets old versions, so they have the longest grace period that there is.
const GRACE: Duration = Duration::from_millis(limits::SECRET_GRANT_MS);
const KEEPS_CHANGING: &str = "the secret keeps changing: try again";
/// How often a conditional write starts over because the secret changed.
const ATTEMPTS: usize = 8;
const CAS_FAILED: &str = "check-and-set parameter did not match the current version";

type Object = BTreeMap<String, Box<RawValue>>;

/// Refuses to delete an absent secret if the `other` one that the caller may mean exists.
pub(super) async fn check_deletion(backend: &Backend, path: &str, other: &str) -> Result<()> {
    if !is_visible(backend, other).await? || is_visible(backend, path).await? {
        return Ok(());
    }
    bad(format!(
        "nothing was deleted: this path names the secret `{}`, which was not found. \
         If `{other}` is meant, use `symbolon secret delete {other}`",
        excerpt(path)
    ))
}

pub(super) async fn route(call: &Call<'_>, word: &str, location: &Location, body: &[u8]) -> Result<Reply> {
    match (call.verb, word) {
        (Verb::List, "metadata") => return folder::list(call, location).await,
        (Verb::List, _) => {
            let warnings = vec!["secrets are listed below `metadata/`, or with `vault kv list`".to_owned()];
            return Ok(Reply { status: 404, warnings, ..Reply::new(Value::Null) });
        }
        _ => {}
    }
    let path = match location.stored() {
        Ok(path) => path,
        Err(refusal) => return location.unstorable(call.verb, refusal),
    };
    let secret = Secret { call, backend: call.backend, path };
    match (call.verb, word) {
        (Verb::Read, "data") => secret.read().await,
        (Verb::Read, "subkeys") => secret.read_subkeys().await,
        (Verb::Write, "data") => Box::pin(secret.write(given(call, body)?.get())).await,
        (Verb::Patch, "data") => Box::pin(secret.patch(&given(call, body)?)).await,
        (Verb::Delete, "data") => secret.set(None, Availability::Disabled).await,
        (Verb::Write, "delete") => secret.set(Some(versions(call)?), Availability::Disabled).await,
        (Verb::Write, "undelete") => secret.set(Some(versions(call)?), Availability::Enabled).await,
        (Verb::Write, "destroy") => secret.set(Some(versions(call)?), Availability::Destroyed).await,
        (Verb::Read, "metadata") => metadata::read(&secret.details().await?),
        (Verb::Write | Verb::Patch, "metadata") => metadata::change(call, &secret.path, secret.details().await?).await,
        (Verb::Delete, "metadata") => {
            found(call.backend.lifecycle.delete_secret(&secret.path, None).await)?;
            no_content()
        }
        _ => Err(Error::unsupported_operation()),
    }
}

/// In Vault, a secret exists from when it has metadata.
const fn exists(details: &SecretDetails) -> bool {
    details.record.is_some() || details.metadata.is_some()
}

/// The parameter `data`, as the body spells it.
fn given(call: &Call<'_>, body: &[u8]) -> Result<Box<RawValue>> {
    let given = call.fields.get("data").and_then(|_| serde_json::from_slice::<Object>(body).ok()?.remove("data"));
    given.filter(|given| given.get().starts_with('{')).ok_or_else(|| Error::bad("no data provided"))
}

/// JSON text as it is stored.
fn fitted(json: &str) -> Result<Cow<'_, str>> {
    fit_secret(json).map_err(|error| Error::bad(format!("the secret's `data` is too large: {}", error.message())))
}

/// A list, one number, or text with commas.
fn versions(call: &Call<'_>) -> Result<Vec<u32>> {
    let number = |one: &Value| u32::try_from(integer(one)?).ok();
    let versions: Option<Vec<u32>> = match call.fields.get("versions") {
        Some(Value::String(text)) => text.split(',').map(|one| one.trim().parse::<u32>().ok()).collect(),
        Some(one @ Value::Number(_)) => number(one).map(|one| vec![one]),
        _ => call.fields.list("versions", "versions", number)?,
    };
    versions.filter(|versions| !versions.is_empty()).ok_or_else(|| Error::bad("No version number provided"))
}

struct Secret<'a> {
    call: &'a Call<'a>,
    backend: &'a Backend,
    path: SecretPath,
}

impl Secret<'_> {
    async fn record(&self) -> Result<Option<SecretRecord>> {
        Ok(found(self.backend.client().show_secret(&self.path).await)?.map(|view| view.record))
    }

    async fn details(&self) -> Result<SecretDetails> {
        if self.backend.is_upgraded().await? {
            return Ok(self.backend.client().secret_details(&self.path).await?);
        }
        let mut details = SecretDetails::default();
        details.record = self.record().await?;
        Ok(details)
    }

    async fn read(&self) -> Result<Reply> {
        #[derive(Serialize)]
        struct Data {
            data: Option<Box<RawValue>>,
            metadata: Value,
        }
        let (data, metadata) = self.version().await?;
        Ok(Reply { status: if data.is_some() { 200 } else { 404 }, ..Reply::exact(raw(&Data { data, metadata })?) })
    }

    async fn read_subkeys(&self) -> Result<Reply> {
        let depth = self.call.fields.integer("depth")?.unwrap_or(0);
        let (data, metadata) = self.version().await?;
        let object = data.map(|data| serde_json::from_str::<Map<String, Value>>(data.get())).transpose();
        let object = object.map_err(|_| Error::bad("the secret is nested too deeply, or a number is out of range"))?;
        let status = if object.is_some() { 200 } else { 404 };
        let shown = object.map(|object| subkeys(&object, depth));
        Ok(Reply { status, ..Reply::new(json!({"subkeys": shown, "metadata": metadata})) })
    }

    /// The value and metadata of the version that the query names. A deleted one has no value.
    async fn version(&self) -> Result<(Option<Box<RawValue>>, Value)> {
        let wanted = u32::try_from(self.call.fields.integer("version")?.unwrap_or(0)).ok().filter(|number| *number > 0);
        let client = self.backend.client();
        let (secret, details) = match wanted.is_none() && self.backend.is_upgraded().await? {
            true => found(client.get_secret_with_details(&self.path).await)?.unzip(),
            false => (found(client.get_secret(&self.path, wanted).await)?, None),
        };
        let details = match details {
            Some(details) => details,
            None => self.details().await?,
        };
        let record = details.record.as_ref().ok_or_else(Error::absent)?;
        let number = secret.as_ref().map_or(wanted.unwrap_or(record.current), |secret| secret.version);
        if number > record.latest {
            return Err(Error::absent());
        }
        Ok((secret.map(|secret| as_object(&secret.value)).transpose()?, numbered(&details, number)))
    }

    /// The highest version, if `cas` names the current one. They differ after `symbolon secret rollback`.
    fn check_cas(&self, record: Option<&SecretRecord>) -> Result<u32> {
        let (current, latest) = record.map_or((0, 0), |record| (record.current, record.latest));
        if self.cas()?.is_none_or(|cas| cas == i64::from(current)) { Ok(latest) } else { bad(CAS_FAILED) }
    }

    fn cas(&self) -> Result<Option<i64>> {
        Ok(self.call.fields.object("options")?.integer("cas")?)
    }

    async fn write(&self, value: &str) -> Result<Reply> {
        let value = &fitted(value)?;
        if self.call.writes() != Writes::Both {
            return self.create_or_update(value).await;
        }
        let mut if_latest = None;
        if self.cas()?.is_some() {
            if_latest = Some(self.check_cas(self.record().await?.as_ref())?);
        }
        self.put(value, if_latest).await?.ok_or_else(|| Error::bad(CAS_FAILED))
    }

    /// Writes for a caller that may do only one of the two, on the condition that the secret is as it was found.
    async fn create_or_update(&self, value: &str) -> Result<Reply> {
        for _ in 0..ATTEMPTS {
            let details = self.details().await?;
            self.call.writes().check(exists(&details))?;
            if let Some(response) = self.put(value, Some(self.check_rules(&details)?)).await? {
                return Ok(response);
            }
        }
        Err(Error::new(503, KEEPS_CHANGING))
    }

    /// Like [`Self::check_cas`], before a write whose own condition would pass for the caller's.
    fn check_rules(&self, details: &SecretDetails) -> Result<u32> {
        if details.rules.requires_check_and_set && self.cas()?.is_none() {
            return bad("check-and-set parameter required for this call");
        }
        self.check_cas(details.record.as_ref())
    }

    async fn patch(&self, patch: &RawValue) -> Result<Reply> {
        // Before it is merged, which copies it at each level.
        let patch =
            &RawValue::from_string(fitted(patch.get())?.into_owned()).map_err(|_| Error::bad("no data provided"))?;
        for _ in 0..ATTEMPTS {
            let details = self.details().await?;
            let record = details.record.as_ref().ok_or_else(Error::absent)?;
            let latest = self.check_rules(&details)?;
            let Some(before) = found(self.backend.client().get_secret(&self.path, None).await)? else {
                return Ok(Reply { status: 404, ..Reply::new(numbered(&details, record.current)) });
            };
            let after = merged(Some(&as_object(&before.value)?), patch)?;
            if let Some(response) = self.put(&fitted(after.get())?, Some(latest)).await? {
                return Ok(response);
            }
        }
        Err(Error::new(503, KEEPS_CHANGING))
    }

    /// None if `if_latest` does not hold. The first secret gets its key as with `symbolon secret put`.
    async fn put(&self, value: &str, if_latest: Option<u32>) -> Result<Option<Reply>> {
        let client = self.backend.client();
        let mut options = PutOptions::default().with_grace(GRACE);
        options.if_latest = if_latest;
        let mut result = client.put_secret(&self.path, value.as_bytes(), &options).await;
        if result.as_ref().is_err_and(|error| {
            matches!(error.code(), ErrorCode::NotFound | ErrorCode::WrongState) && !error.may_take_effect()
        }) {
            provide_key(self.backend, &self.path).await?;
            result = client.put_secret(&self.path, value.as_bytes(), &options).await;
        }
        let version = match result {
            Err(error) if error.code() == ErrorCode::AlreadyExists => return Ok(None),
            result => result?.version,
        };
        // The write is done, and a writer need not be allowed to see it.
        let details = match self.backend.is_upgraded().await {
            Ok(true) => client.details_after_write(&self.path).await.ok(),
            _ => self.details().await.ok(),
        };
        let details = details.filter(|details| details.record.is_some());
        let time = rfc3339_ms(now_ms());
        let plain = json!({"version": version, "created_time": time, "deletion_time": "", "destroyed": false, "custom_metadata": null});
        data(details.zip(version).map_or(plain, |(details, version)| numbered(&details, version))).map(Some)
    }

    /// Without versions, the current one. A destroyed version is deleted, unless it is current.
    async fn set(&self, versions: Option<Vec<u32>>, to: Availability) -> Result<Reply> {
        let (Some(record), lifecycle) = (self.record().await?, &self.backend.lifecycle) else { return no_content() };
        let mut versions = versions.unwrap_or_else(|| vec![record.current]);
        versions.retain(|number| record.versions.contains_key(number));
        found(lifecycle.set_secret_availability(&self.path, &versions, to).await)?;
        versions.retain(|number| to == Availability::Destroyed && *number != record.current);
        for number in BTreeSet::from_iter(versions) {
            found(lifecycle.delete_secret(&self.path, Some(number)).await)?;
        }
        no_content()
    }
}

/// A value that is no JSON object, as `symbolon secret put` may write, becomes one field.
fn as_object(value: &[u8]) -> Result<Box<RawValue>> {
    match (serde_json::from_slice::<Box<RawValue>>(value), std::str::from_utf8(value)) {
        (Ok(object), _) if object.get().starts_with('{') => Ok(object),
        (_, Ok(text)) => raw(&json!({"value": text})),
        (_, Err(_)) => raw(&json!({"value_base64": base64(value)})),
    }
}

fn raw(value: &impl Serialize) -> Result<Box<RawValue>> {
    to_raw_value(value).map_err(|_| Error::new(500, "the secret cannot be encoded"))
}

/// JSON Merge Patch (RFC 7396). The depth of the patch was limited when the request was parsed.
fn merged(before: Option<&RawValue>, patch: &RawValue) -> Result<Box<RawValue>> {
    let Ok(changes) = serde_json::from_str::<Object>(patch.get()) else { return Ok(patch.to_owned()) };
    let mut object: Object = before.and_then(|before| serde_json::from_str(before.get()).ok()).unwrap_or_default();
    for (name, change) in changes {
        let old = object.remove(&name);
        if change.get() != "null" {
            object.insert(name, merged(old.as_deref(), &change)?);
        }
    }
    raw(&object)
}

/// The names in an object down to `depth`, or all for 0, with null for every value.
fn subkeys(object: &Map<String, Value>, depth: i64) -> Value {
    let below = |value: &Value| match value.as_object() {
        Some(inner) if depth != 1 && !inner.is_empty() => subkeys(inner, depth.saturating_sub(1)),
        _ => Value::Null,
    };
    Value::Object(object.iter().map(|(name, value)| (name.clone(), below(value))).collect())
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn a_patch_merges_objects_and_leaves_numbers_alone() {
        let json = |text: &str| RawValue::from_string(text.to_owned()).unwrap();
        let before = json(r#"{"big": 123456789012345678901234567890, "a": {"b": 1, "c": 2}, "gone": 1, "list": [1]}"#);
        let patch = json(r#"{"a": {"b": null, "d": {"e": null}}, "gone": null, "list": [2.50]}"#);
        let after = merged(Some(&before), &patch).unwrap();
        assert_eq!(after.get(), r#"{"a":{"c":2,"d":{}},"big":123456789012345678901234567890,"list":[2.50]}"#);
    }
}

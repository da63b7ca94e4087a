//! What every operation works with: its parameters, the key that it names, and the pages of a list.

use std::ops::RangeInclusive;

use base64::Engine as _;
use serde_json::{Value, json};
use symbolon_client::Name;
use symbolon_files::escape::excerpt;

use super::account::Account;
use super::error::{Error, Result, invalid};
use crate::backend::{Age, Backend, Key, fit};
use crate::base::audit;
use crate::base::fields::{Bytes, Fields, URL_SAFE, decode, extend};

/// What the names of keys and aliases that are created here start with.
pub(super) const PREFIX: &str = "aws/";

/// An authenticated request.
pub(super) struct Call<'a> {
    pub(super) backend: &'a Backend,
    /// What the names of its keys start with: its tenant and a slash, or nothing.
    pub(super) root: String,
    pub(super) fields: Fields,
    pub(super) account: Account<'a>,
    /// What ARNs start with.
    pub(super) arn: String,
    /// What an SDK's attempts at one call have in common.
    pub(super) invocation: Option<&'a str>,
}

/// A key, and what the request calls it.
pub(super) struct Target {
    pub(super) key: Key,
    pub(super) arn: String,
}

fn is_uuid(text: &str) -> bool {
    text.len() == uuid::fmt::Hyphenated::LENGTH && uuid::Uuid::try_parse(text).is_ok()
}

impl Call<'_> {
    pub(super) fn key_id<'n>(&self, name: &'n Name) -> &'n str {
        let own = name.as_str().strip_prefix(&self.root).unwrap_or(name.as_str());
        own.strip_prefix(PREFIX).filter(|id| is_uuid(id)).unwrap_or(own)
    }

    /// The name of a key, from one that is relative to the tenant.
    pub(super) fn name(&self, own: &str) -> Option<Name> {
        Name::new(&format!("{}{own}", self.root)).ok()
    }

    /// The name of an alias in the catalog.
    pub(super) fn alias_entry(&self, alias: &str) -> Result<Name> {
        Ok(fit(&format!("{}{PREFIX}{alias}", self.root))?)
    }

    pub(super) fn text(&self, name: &str) -> Result<&str> {
        self.fields.text(name)?.filter(|text| !text.is_empty()).ok_or_else(|| Error::missing(name))
    }

    pub(super) fn blob(&self, name: &str, lengths: RangeInclusive<usize>) -> Result<Bytes> {
        let blob = self.fields.bytes(name)?.ok_or_else(|| Error::missing(name))?;
        if lengths.contains(&blob.len()) {
            Ok(blob)
        } else {
            invalid(format!("`{name}` must have {} to {} bytes", lengths.start(), lengths.end()))
        }
    }

    pub(super) fn number(&self, name: &str, range: RangeInclusive<usize>) -> Result<Option<usize>> {
        match self.fields.integer(name)?.map(usize::try_from) {
            None => Ok(None),
            Some(Ok(number)) if range.contains(&number) => Ok(Some(number)),
            Some(_) => invalid(format!("`{name}` must be from {} to {}", range.start(), range.end())),
        }
    }

    /// What the page before ended with.
    pub(super) fn marker(&self) -> Result<String> {
        let Some(marker) = self.fields.text("Marker")? else { return Ok(String::new()) };
        let text = decode(&URL_SAFE, marker).and_then(|bytes| String::from_utf8(bytes.to_vec()).ok());
        let last = text.and_then(|text| text.strip_prefix(':').map(str::to_owned));
        last.ok_or_else(|| Error::new("InvalidMarkerException", "the marker was not returned by an earlier call"))
    }

    pub(super) fn target(&self, key: Key) -> Target {
        Target { arn: format!("{}key/{}", self.arn, self.key_id(key.name())), key }
    }

    /// The key that a field names by id, alias or the ARN of either. An ARN's region and account are repeated, and otherwise ignored.
    pub(super) async fn key(&self, field: &str, age: Age) -> Result<Target> {
        let given = self.text(field)?;
        let (arn, resource) = match given.splitn(6, ':').collect::<Vec<_>>().as_slice() {
            ["arn", _, "kms", _, _, resource] if resource.starts_with("key/") || resource.starts_with("alias/") => {
                (given.strip_suffix(resource).unwrap_or_default(), resource.strip_prefix("key/").unwrap_or(resource))
            }
            ["arn", ..] => return Err(Error::new("InvalidArnException", format!("Invalid arn {}", excerpt(given)))),
            _ => (self.arn.as_str(), given),
        };
        let name = match resource.strip_prefix("alias/") {
            Some(own) => self.backend.alias(&self.alias_entry(resource)?, age).await?.or_else(|| self.name(own)),
            None if is_uuid(resource) => self.name(&format!("{PREFIX}{resource}")),
            None => self.name(resource),
        };
        let missing = || Error::new("NotFoundException", format!("Key '{}' does not exist", excerpt(given)));
        let key = self
            .backend
            .key_with_job(&name.ok_or_else(missing)?, age)
            .await?
            .filter(|key| !key.is_destroyed())
            .ok_or_else(missing)?;
        audit::note(|entry| entry.add_key(key.name()));
        if key.has_failed() {
            return Err(Error::new(
                "NotFoundException",
                format!("{}: its generation failed or was cancelled", missing().message),
            ));
        }
        Ok(Target { arn: format!("{arn}key/{}", self.key_id(key.name())), key })
    }

    /// The key that `field` names, for operations that accept no alias.
    pub(super) async fn managed_key(&self, field: &str) -> Result<Target> {
        let given = self.text(field)?;
        if given.starts_with("alias/") || given.contains(":alias/") {
            return Err(Error::new("InvalidArnException", "Key Aliases are not supported for this operation."));
        }
        self.key(field, Age::Fresh).await
    }
}

impl Target {
    pub(super) fn check_not_deleted(&self) -> Result<()> {
        if self.key.is_deleted() {
            Err(Error::new("KMSInvalidStateException", format!("{} is pending deletion.", self.arn)))
        } else {
            Ok(())
        }
    }

    pub(super) fn check_finished(&self) -> Result<()> {
        if self.key.is_unfinished() {
            Err(Error::new("KMSInvalidStateException", format!("{} is being created.", self.arn)))
        } else {
            Ok(())
        }
    }

    pub(super) fn check_enabled(&self) -> Result<()> {
        self.check_finished()?;
        self.check_not_deleted()?;
        if self.key.is_enabled() {
            Ok(())
        } else {
            Err(Error::new("DisabledException", format!("{} is disabled.", self.arn)))
        }
    }
}

/// A page of a list. `last` is what the next one continues after.
pub(super) fn page(name: &str, items: Vec<Value>, last: Option<String>) -> Value {
    let mut page = json!({name: items, "Truncated": last.is_some()});
    if let Some(last) = last {
        extend(&mut page, json!({"NextMarker": URL_SAFE.encode(format!(":{last}"))}));
    }
    page
}

/// A page of a list that is at hand in full, and sorted by its keys.
pub(super) fn page_of(
    call: &Call<'_>,
    name: &str,
    limit: usize,
    all: impl Iterator<Item = (String, Value)>,
) -> Result<Value> {
    let after = call.marker()?;
    let mut rest = all.filter(|(key, _)| *key > after);
    let (keys, items): (Vec<_>, Vec<_>) = rest.by_ref().take(limit).unzip();
    Ok(page(name, items, rest.next().and(keys.last().cloned())))
}

/// Seconds since 1970.
pub(super) fn timestamp(time_ms: u64) -> Value {
    json!(std::time::Duration::from_millis(time_ms).as_secs_f64())
}

/// The key of a change, unless it is pending deletion.
pub(super) async fn changeable(call: &Call<'_>, field: &str) -> Result<Target> {
    let target = call.managed_key(field).await?;
    target.check_not_deleted().map(|()| target)
}

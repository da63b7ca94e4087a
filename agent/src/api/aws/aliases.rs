//! Aliases, as entries of the catalog. Unless there is such an entry, `alias/NAME` is the key called NAME.

use serde_json::{Value, json};
use symbolon_client::catalog::{Entry, EntryChange};

use super::call::{Call, PREFIX, changeable, page, timestamp};
use super::error::{Error, Result, invalid};
use crate::backend::{Age, Failure};

/// The label with the alias itself, since the entry's name may be shortened.
const ALIAS: &str = "alias";

fn given<'a>(call: &'a Call<'_>) -> Result<&'a str> {
    let alias = call.text("AliasName")?;
    if alias.len() > 256 || !alias.bytes().all(|byte| byte.is_ascii_alphanumeric() || b":/_-".contains(&byte)) {
        return invalid("`AliasName` must have at most 256 characters from a-z A-Z 0-9 : / _ -");
    }
    if alias.strip_prefix("alias/").is_none_or(|own| own.is_empty() || own.starts_with("aws/") || own.contains(':')) {
        return Err(Error::new(
            "InvalidAliasNameException",
            "an alias must start with `alias/` but not `alias/aws/`, and must have no colon",
        ));
    }
    Ok(alias)
}

/// Whether the alias already stands for a key of its name that the caller sees. The cluster protects the others.
async fn is_implicit(call: &Call<'_>, alias: &str) -> Result<bool> {
    let Some(name) = alias.strip_prefix("alias/").and_then(|own| call.name(own)) else { return Ok(false) };
    match call.backend.key(&name, Age::Fresh).await {
        Err(error) if Failure::of(&error) == Failure::Denied => Ok(false),
        key => Ok(key?.is_some_and(|key| !key.is_destroyed())),
    }
}

pub(super) async fn set(call: &Call<'_>, is_update: bool) -> Result<Value> {
    let alias = given(call)?;
    let key = changeable(call, "TargetKeyId").await?.key;
    let name = call.alias_entry(alias)?;
    let before = match call.backend.alias(&name, Age::Fresh).await? {
        Some(before) => Some(
            call.backend
                .key_with_job(&before, Age::Fresh)
                .await?
                .filter(|key| !key.is_destroyed() && !key.has_failed()),
        ),
        None => None,
    };
    // An alias ends with its key.
    match (&before, is_update) {
        (Some(Some(before)), true) if before.purpose() != key.purpose() => {
            return invalid("an alias moves only between keys of the same usage");
        }
        (Some(Some(_)), false) => {
            return Err(Error::new(
                "AlreadyExistsException",
                format!("An alias with the name {}{alias} already exists", call.arn),
            ));
        }
        (None, false)
            if is_implicit(call, alias).await?
                && alias.strip_prefix("alias/").and_then(|own| call.name(own)).as_ref() != Some(key.name()) =>
        {
            return Err(Error::new(
                "AlreadyExistsException",
                format!("{alias} is the implicit alias of the key with that name"),
            ));
        }
        _ => {}
    }
    let change = EntryChange::default()
        .if_exists(is_update || before.is_some())
        .with_target(key.name().clone())
        .with_label(ALIAS, alias);
    call.backend.lifecycle.change_entry(&name, change).await?;
    Ok(json!({}))
}

pub(super) async fn delete(call: &Call<'_>) -> Result<Value> {
    call.backend.lifecycle.remove_entry(&call.alias_entry(given(call)?)?).await?;
    Ok(json!({}))
}

pub(super) async fn list(call: &Call<'_>) -> Result<Value> {
    let limit = call.number("Limit", 1..=1000)?.unwrap_or(50);
    let mut only = None;
    if call.fields.get("KeyId").is_some() {
        only = Some(call.managed_key("KeyId").await?.key.name().clone());
    }
    let prefix = format!("{}{PREFIX}alias/", call.root);
    let mut next = Some(call.marker()?);
    let mut entries = Vec::new();
    while let Some(after) = next.filter(|_| entries.len() <= limit) {
        let page = call.backend.client().list_catalog(&prefix, &after).await?;
        entries.extend(page.entries.into_iter().filter(|entry| only.is_none() || entry.target == only));
        next = page.next.map(|name| name.to_string());
    }
    let last = entries.get(limit).and(entries.get(limit - 1)).map(|entry| entry.name.to_string());
    let shown = |entry: &Entry| {
        let (alias, target) = entry.labels.get(ALIAS).zip(entry.target.as_ref())?;
        Some(json!({
            "AliasName": alias, "AliasArn": format!("{}{alias}", call.arn), "TargetKeyId": call.key_id(target),
            "CreationDate": timestamp(entry.created_ms), "LastUpdatedDate": timestamp(entry.updated_ms),
        }))
    };
    Ok(page("Aliases", entries.iter().take(limit).filter_map(shown).collect(), last))
}

//! Tags. They are labels in the catalog, because the tags that policies see never change.

use serde_json::{Value, json};
use symbolon_client::catalog::EntryChange;

use super::call::{Call, changeable, page_of};
use super::error::{Error, Result, invalid};

/// What the name of a label starts with, if it is a tag.
const LABEL: &str = "tag:";
const MAX_TAGS: usize = 50;

/// The change that sets a request's `Tags`.
pub(super) fn given(call: &Call<'_>) -> Result<EntryChange> {
    let tags = call.fields.objects("Tags")?.unwrap_or_default();
    let mut change = EntryChange::default();
    for tag in &tags {
        let name = tag.text("TagKey")?.unwrap_or_default();
        let value = tag.text("TagValue")?.unwrap_or_default();
        if !(1..=128).contains(&name.chars().count()) || value.chars().count() > 256 {
            return invalid("a tag's key must have 1 to 128 characters, and its value at most 256");
        }
        if name.get(..4).is_some_and(|start| start.eq_ignore_ascii_case("aws:")) {
            return Err(Error::new("TagException", "Tags beginning with aws: are reserved"));
        }
        change = change.with_label(format!("{LABEL}{name}"), value);
    }
    if change.labels.len() < tags.len() {
        return Err(Error::new("TagException", "Duplicate tag keys"));
    }
    if tags.len() > MAX_TAGS {
        return Err(Error::new("TagException", "Too many tags"));
    }
    Ok(change)
}

pub(super) async fn add(call: &Call<'_>) -> Result<Value> {
    call.fields.get("Tags").ok_or_else(|| Error::missing("Tags"))?;
    let change = given(call)?;
    let key = changeable(call, "KeyId").await?.key;
    let lifecycle = &call.backend.lifecycle;
    let labels = lifecycle.labels(key.name()).await?;
    let kept = labels.keys().filter(|name| name.starts_with(LABEL) && !change.labels.contains_key(*name));
    if kept.count() + change.labels.len() > MAX_TAGS {
        return Err(Error::new("LimitExceededException", format!("a key has at most {MAX_TAGS} tags")));
    }
    lifecycle.change_entry(key.name(), change).await?;
    Ok(json!({}))
}

pub(super) async fn remove(call: &Call<'_>) -> Result<Value> {
    let names = call.fields.list("TagKeys", "strings", |name| Some((format!("{LABEL}{}", name.as_str()?), None)))?;
    let mut change = EntryChange::default();
    change.labels.extend(names.ok_or_else(|| Error::missing("TagKeys"))?);
    call.backend.lifecycle.change_entry(changeable(call, "KeyId").await?.key.name(), change).await?;
    Ok(json!({}))
}

pub(super) async fn list(call: &Call<'_>) -> Result<Value> {
    let limit = call.number("Limit", 1..=1000)?.unwrap_or(MAX_TAGS);
    let labels = call.backend.lifecycle.labels(call.managed_key("KeyId").await?.key.name()).await?;
    let tags = labels.iter().filter_map(|(label, value)| {
        Some((label.clone(), json!({"TagKey": label.strip_prefix(LABEL)?, "TagValue": value})))
    });
    page_of(call, "Tags", limit, tags)
}

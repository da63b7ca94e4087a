//! What every method works with: its fields, and the pages of a list.

use base64::Engine as _;
use serde_json::{Value, json};

use super::error::{Result, invalid};
use crate::backend::Backend;
use crate::base::fields::{Fields, URL_SAFE, decode, extend};

const MAX_PAGE: usize = 1000;

/// An authenticated request.
pub(super) struct Call<'a> {
    pub(super) backend: &'a Backend,
    /// What the names of its keys start with: its tenant and a slash, or nothing.
    pub(super) root: String,
    /// `projects/P/locations/L`.
    pub(super) location: String,
    pub(super) body: Fields,
    pub(super) query: Fields,
}

impl Call<'_> {
    /// What the page before ended with, and the size of this one. The only order is by name.
    pub(super) fn paging(&self) -> Result<(String, usize)> {
        let token = decode(&URL_SAFE, self.query.text("pageToken")?.unwrap_or_default())
            .and_then(|bytes| String::from_utf8(bytes.to_vec()).ok());
        match (token, usize::try_from(self.query.integer("pageSize")?.unwrap_or(0))) {
            (Some(after), Ok(size)) => Ok((after, if size == 0 { MAX_PAGE } else { size.min(MAX_PAGE) })),
            _ => invalid("`pageToken` was not returned by an earlier call, or `pageSize` is negative"),
        }
    }

    /// The fields that a PATCH changes.
    pub(super) fn update_mask(&self) -> Result<Vec<String>> {
        match self.query.text("updateMask")? {
            None | Some("") => invalid("`updateMask` is required"),
            Some(mask) => Ok(mask.split(',').map(|field| camel_case(field.trim())).collect()),
        }
    }
}

/// A page of a list. `last` is what the next one continues after.
pub(super) fn page(name: &str, items: Vec<Value>, last: Option<String>, total: Option<usize>) -> Value {
    let mut page = json!({name: items});
    extend(&mut page, last.map_or(Value::Null, |last| json!({"nextPageToken": URL_SAFE.encode(last)})));
    extend(&mut page, total.map_or(Value::Null, |total| json!({"totalSize": total})));
    page
}

/// A page of a list that is at hand in full. Each item comes with a text that no other has.
pub(super) fn page_of(call: &Call<'_>, name: &str, all: Vec<(String, Value)>) -> Result<Value> {
    let (after, size) = call.paging()?;
    let total = all.len();
    let start = match all.iter().position(|(id, _)| *id == after) {
        Some(last) => last + 1,
        None if after.is_empty() => 0,
        None => return invalid("`pageToken` was not returned by an earlier call"),
    };
    let (ids, items): (Vec<_>, Vec<_>) = all.into_iter().skip(start).take(size).unzip();
    Ok(page(name, items, ids.last().filter(|_| start + size < total).cloned(), Some(total)))
}

/// An enum's name. Clients send either that or its number.
pub(super) fn enumerated(fields: &Fields, field: &str, known: &[(i64, &'static str)]) -> Result<Option<&'static str>> {
    let is_unspecified =
        |value: &&Value| **value == 0 || value.as_str().is_some_and(|name| name.ends_with("_UNSPECIFIED"));
    let Some(value) = fields.get(field).filter(|value| !is_unspecified(value)) else { return Ok(None) };
    match known.iter().find(|(number, name)| *value == *number || *value == *name) {
        Some((_, name)) => Ok(Some(name)),
        None => invalid(format!(
            "only these values of `{field}` are supported: {}",
            known.iter().map(|(_, name)| *name).collect::<Vec<_>>().join(", ")
        )),
    }
}

/// Protobuf's JSON has two names for each field.
pub(super) fn camel_case(name: &str) -> String {
    let capitalised = |word: &str| {
        word.char_indices().map(|(at, c)| if at == 0 { c.to_ascii_uppercase() } else { c }).collect::<String>()
    };
    let mut words = name.split('_');
    words.next().map(str::to_owned).into_iter().chain(words.map(capitalised)).collect()
}

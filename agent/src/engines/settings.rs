//! Roles and other settings: typed records whose fields have the names of Vault's parameters.

use std::collections::BTreeMap;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use symbolon_files::escape::excerpt;
pub(super) use symbolon_protocol::internal::glob_matches as matches;

use super::error::{Error, Result, bad};
use crate::base::fields::{Fields, PADDED, decode, pairs};

pub(crate) trait Settings: Serialize + DeserializeOwned + Default + Send + Sync {
    /// Refuses values that would not work, and fills in those that depend on others.
    fn validate(&mut self) -> Result<()>;

    /// Refuses more in a record that is being written. A stored one that fails this stays usable.
    fn check_new(&self) -> Result<()> {
        Ok(())
    }

    /// Takes from a request what no field of the same name can hold.
    fn complete(&mut self, _: &Fields) {}

    /// The record as Vault shows it.
    fn shown(&self) -> Value {
        json!(self)
    }

    /// The record with a request's parameters applied. A parameter is read as the type that its field has.
    fn updated(&self, fields: &Fields) -> Result<Self> {
        let Value::Object(mut record) = json!(self) else { return Err(damaged()) };
        for (name, value) in record.iter_mut().filter(|(name, _)| fields.get(name).is_some()) {
            *value = match value {
                Value::Bool(_) => json!(fields.flag(name)?),
                Value::Number(_)
                    if ["_bits", "_connections", "_entries", "_uses"].iter().any(|end| name.ends_with(end)) =>
                {
                    json!(count(fields, name)?)
                }
                Value::Number(_) => json!(fields.duration(name)?.unwrap_or_default().as_secs()),
                Value::Array(_) if name.ends_with("_statements") => json!(statements(fields, name)?),
                Value::Array(_) => json!(list(fields, name)?),
                Value::Object(_) if name == "bound_claims" => object(fields, name)?,
                Value::Object(_) => json!(map(fields, name)?),
                _ if fields.get(name).is_some_and(Value::is_array) => json!(list(fields, name)?.join(",")),
                _ => json!(fields.text(name)?),
            };
        }
        let mut changed: Self = serde_json::from_value(record.into()).map_err(|_| damaged())?;
        changed.complete(fields);
        changed.validate()?;
        changed.check_new()?;
        Ok(changed)
    }

    /// Parses a stored record, which anybody with the right may have written without an agent.
    fn parse(stored: &[u8]) -> Result<Self> {
        let mut parsed: Self = serde_json::from_slice(stored).map_err(|_| damaged())?;
        parsed.validate()?;
        Ok(parsed)
    }
}

fn damaged() -> Error {
    Error::bad("the stored settings cannot be read: write them again")
}

fn count(fields: &Fields, name: &str) -> Result<u32> {
    u32::try_from(fields.integer(name)?.unwrap_or(0)).or_else(|_| bad(format!("`{name}` is out of range")))
}

/// The items of a text with commas, without blanks around them.
pub(super) fn split(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty())
}

fn strings(fields: &Fields, name: &str) -> Result<Vec<String>> {
    let mut all =
        fields.list(name, "strings", |item| item.as_str().map(|text| text.trim().to_owned()))?.unwrap_or_default();
    all.retain(|text| !text.is_empty());
    Ok(all)
}

/// A list of strings, or one with commas.
pub(crate) fn list(fields: &Fields, name: &str) -> Result<Vec<String>> {
    match fields.get(name) {
        Some(Value::String(text)) => Ok(split(text).map(str::to_owned).collect()),
        _ => strings(fields, name),
    }
}

/// One SQL text or a list of them. Each may be a list in JSON, and either may be in base64.
fn statements(fields: &Fields, name: &str) -> Result<Vec<String>> {
    let given = match fields.get(name) {
        Some(Value::String(text)) => Vec::from_iter(Some(text.clone()).filter(|text| !text.trim().is_empty())),
        _ => strings(fields, name)?,
    };
    let decoded = given.into_iter().map(|text| from_base64(&text).unwrap_or(text));
    Ok(decoded.flat_map(|text| serde_json::from_str(&text).unwrap_or_else(|_| vec![text])).collect())
}

/// None unless the result is text: a statement of one word, such as `ROLLBACK`, may be valid base64 too.
fn from_base64(encoded: &str) -> Option<String> {
    let text = String::from_utf8(decode(&PADDED, encoded.trim())?.to_vec()).ok()?;
    text.chars().all(|c| !c.is_control() || c.is_ascii_whitespace()).then_some(text)
}

/// An object with any values, which may come in JSON text.
fn object(fields: &Fields, name: &str) -> Result<Value> {
    let given = match fields.get(name) {
        Some(Value::String(text)) if text.trim().is_empty() => Some(json!({})),
        Some(Value::String(text)) => serde_json::from_str(text).ok(),
        other => other.cloned(),
    };
    given.filter(Value::is_object).ok_or_else(|| Error::bad(format!("`{name}` must be an object")))
}

/// An object of strings, or a list of such objects, as HCL encodes a block. Either may come in JSON text. The `vault`
/// command's `KEY=VALUE` may stand for an object.
pub(crate) fn map(fields: &Fields, name: &str) -> Result<BTreeMap<String, String>> {
    #[derive(serde::Deserialize)]
    #[serde(untagged)]
    enum Given {
        One(BTreeMap<String, String>),
        Several(Vec<BTreeMap<String, String>>),
    }
    let given = match fields.get(name) {
        None => return Ok(BTreeMap::new()),
        Some(Value::String(text)) if text.trim().is_empty() => return Ok(BTreeMap::new()),
        Some(Value::String(text)) if text.trim_start().starts_with(['{', '[']) => serde_json::from_str(text),
        Some(value) => match pairs(value) {
            Some(pairs) => Ok(Given::Several(pairs.into_iter().map(|pair| [pair].into()).collect())),
            None => serde_json::from_value(value.clone()),
        },
    };
    let objects = match given {
        Ok(Given::One(object)) => vec![object],
        Ok(Given::Several(objects)) => objects,
        Err(_) => return bad(format!("`{name}` must be an object of strings or KEY=VALUE, or a list of those")),
    };
    let mut merged = BTreeMap::new();
    for (key, value) in objects.into_iter().flatten() {
        if merged.get(&key).is_some_and(|earlier| *earlier != value) {
            return bad(format!("`{name}` has two values for {:?}", excerpt(&key)));
        }
        merged.insert(key, value);
    }
    Ok(merged)
}

/// As [`map`], or one text such as `a=1,b=2`. Vault reads that in lower case.
pub(crate) fn map_with_commas(fields: &Fields, name: &str) -> Result<BTreeMap<String, String>> {
    let mut fields = fields.clone();
    if let Some(text) = fields.get(name).and_then(Value::as_str).filter(|text| !text.trim().starts_with(['{', '['])) {
        let items = Vec::from_iter(split(text).map(str::to_lowercase));
        fields.set(name, items);
    }
    map(&fields, name)
}

/// The bytes of all texts in a value.
pub(super) fn size(value: &Value) -> usize {
    match value {
        Value::String(text) => text.len(),
        Value::Array(items) => items.iter().map(size).sum(),
        Value::Object(fields) => fields.iter().map(|(name, value)| name.len() + size(value)).sum(),
        Value::Null | Value::Bool(_) | Value::Number(_) => 0,
    }
}

/// Settings in JSON. If they take more than `limit` bytes, the error names the longest.
pub(super) fn text_within(settings: &Value, limit: usize) -> Result<String> {
    let text = settings.to_string();
    match settings.as_object().into_iter().flatten().max_by_key(|(_, value)| size(value)) {
        Some((longest, _)) if text.len() > limit => bad(format!(
            "`{longest}` is too long: the settings take {} bytes in JSON, and may have at most {limit}",
            text.len()
        )),
        _ => Ok(text),
    }
}

/// Refuses a default lifetime above the longest one.
pub(crate) fn check_lifetimes(default: u64, max: u64) -> Result<()> {
    if max > 0 && default > max {
        return bad("\"ttl\" value must be less than \"max_ttl\" value");
    }
    Ok(())
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use crate::base::fields::base64;

    fn given(value: Value) -> Fields {
        let mut fields = Fields::default();
        fields.set("given", value);
        fields
    }

    #[test]
    fn statements_may_be_in_base64() {
        let create = "CREATE ROLE \"{{name}}\";\nSELECT 1";
        let list = json!([create, "SELECT 2"]).to_string();
        for (value, expected) in [
            (json!(base64(create)), &[create][..]),
            (json!([base64(create) + "\n", "SELECT 2"]), &[create, "SELECT 2"]),
            (json!(base64(&list)), &[create, "SELECT 2"]),
            (json!(list), &[create, "SELECT 2"]),
            (json!([create, "ROLLBACK"]), &[create, "ROLLBACK"]),
        ] {
            assert_eq!(statements(&given(value), "given").unwrap(), expected);
        }
    }

    #[test]
    fn a_map_may_be_a_list_of_objects() {
        let read = |value| map(&given(value), "given").map(|map| json!(map)).map_err(|error| error.message);
        let expected = json!({"a": "", "b": "1"});
        for value in [expected.clone(), json!([{"a": ""}, {"b": "1", "a": ""}])] {
            assert_eq!(read(value.to_string().into()).unwrap(), expected);
            assert_eq!(read(value).unwrap(), expected);
        }
        assert_eq!(read(json!([])).unwrap(), json!({}));
        assert_eq!(read(json!(["a=", "b=1"])).unwrap(), expected);
        assert_eq!(read(json!("a=B,c=d")).unwrap(), json!({"a": "B,c=d"}));
        assert_eq!(json!(map_with_commas(&given(json!("A=, b=1")), "given").unwrap()), expected);
        assert!(read(json!([{"a": "1"}, {"a": "2"}])).unwrap_err().contains("two values"));
        for value in [json!(["a"]), json!("a"), json!("=a"), json!([[{"a": ""}]]), json!({"a": null})] {
            assert!(read(value).unwrap_err().contains("object of strings"));
        }
    }
}

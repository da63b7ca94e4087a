//! Roles and other settings: typed records whose fields have the names of Vault's parameters.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};
use symbolon_files::escape::excerpt;

use crate::fields::Fields;
use crate::vault::{Error, Result, bad};

/// The parameters of a call beyond those of its record, separated by spaces.
pub(super) struct Parameters {
    /// Those that the call reads itself, or that make no difference here.
    pub(super) accepted: &'static str,
    /// Those of Vault that are refused if they are set.
    pub(super) unsupported: &'static str,
}

impl Parameters {
    /// Refuses unsupported parameters, and returns the warning about unknown ones.
    pub(super) fn check(&self, fields: &Fields) -> Result<Vec<String>> {
        self.check_beside(fields, &Map::new())
    }

    fn check_beside(&self, fields: &Fields, record: &Map<String, Value>) -> Result<Vec<String>> {
        if let Some(name) = self.unsupported.split_whitespace().find(|name| fields.is_set(name)) {
            return bad(format!("`{name}` is not supported"));
        }
        let listed = || self.accepted.split_whitespace().chain(self.unsupported.split_whitespace());
        let is_unknown = |name: &&str| !record.contains_key(*name) && listed().all(|known| known != *name);
        let unknown = Vec::from_iter(fields.names().filter(is_unknown)).join(" ");
        let warning = || format!("Endpoint ignored these unrecognized parameters: [{}]", excerpt(&unknown));
        Ok(Vec::from_iter((!unknown.is_empty()).then(warning)))
    }
}

pub(super) trait Settings: Serialize + DeserializeOwned + Default + Send + Sync {
    const PARAMETERS: Parameters;

    /// Refuses values that would not work, and fills in those that depend on others.
    fn validate(&mut self) -> Result<()>;

    /// The record as Vault shows it.
    fn shown(&self) -> Value {
        json!(self)
    }

    /// The record with a request's parameters applied, and warnings. A parameter is read as the type that its field has.
    fn with(&self, fields: &Fields) -> Result<(Self, Vec<String>)> {
        let Value::Object(mut record) = json!(self) else { return Err(damaged()) };
        let warnings = Self::PARAMETERS.check_beside(fields, &record)?;
        for (name, value) in record.iter_mut().filter(|(name, _)| fields.get(name).is_some()) {
            *value = match value {
                Value::Bool(_) => json!(fields.flag(name)?),
                Value::Number(_) if name.ends_with("_bits") || name.ends_with("_connections") => {
                    json!(count(fields, name)?)
                }
                Value::Number(_) => json!(fields.duration(name)?.unwrap_or_default().as_secs()),
                Value::Array(_) if name.ends_with("_statements") => json!(statements(fields, name)?),
                Value::Array(_) => json!(list(fields, name)?),
                Value::Object(_) => json!(map(fields, name)?),
                _ if fields.get(name).is_some_and(Value::is_array) => json!(list(fields, name)?.join(",")),
                _ => json!(fields.text(name)?),
            };
        }
        let mut changed: Self = serde_json::from_value(record.into()).map_err(|_| damaged())?;
        changed.validate()?;
        Ok((changed, warnings))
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
pub(super) fn list(fields: &Fields, name: &str) -> Result<Vec<String>> {
    match fields.get(name) {
        Some(Value::String(text)) => Ok(split(text).map(str::to_owned).collect()),
        _ => strings(fields, name),
    }
}

/// A list of SQL statements, which may also come in JSON text; or one statement.
fn statements(fields: &Fields, name: &str) -> Result<Vec<String>> {
    let given = match fields.get(name) {
        Some(Value::String(text)) => Vec::from_iter(Some(text.clone()).filter(|text| !text.trim().is_empty())),
        _ => strings(fields, name)?,
    };
    Ok(given.into_iter().flat_map(|text| serde_json::from_str(&text).unwrap_or_else(|_| vec![text])).collect())
}

/// An object of strings, which may also come in JSON text.
pub(super) fn map(fields: &Fields, name: &str) -> Result<std::collections::BTreeMap<String, String>> {
    match fields.get(name) {
        Some(Value::String(text)) if text.trim().is_empty() => Ok(Default::default()),
        Some(Value::String(text)) => {
            serde_json::from_str(text).or_else(|_| bad(format!("`{name}` must be an object of strings")))
        }
        _ => Ok(fields.strings(name)?),
    }
}

/// Refuses a default lifetime above the longest one.
pub(super) fn check_lifetimes(default: u64, max: u64) -> Result<()> {
    if max > 0 && default > max {
        return bad("\"ttl\" value must be less than \"max_ttl\" value");
    }
    Ok(())
}

/// Whether a pattern with `*` matches a text.
pub(super) fn matches(pattern: &str, text: &str) -> bool {
    pattern == text || symbolon_protocol::payload::Pattern::new(pattern).is_ok_and(|pattern| pattern.covers(text))
}

//! JSON objects from files, whose numbers are signed as they were written.

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::value::RawValue;
use serde_json::{Map, Value};
use symbolon_files::input;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::limits;

use super::read::invalid;
use crate::cli::common::files;
use crate::cli::common::out::Done;

/// An object, with the text of its members, since parsing rounds numbers.
#[derive(Default)]
pub(super) struct Object {
    pub(super) members: Map<String, Value>,
    written: BTreeMap<String, Box<RawValue>>,
}

impl Object {
    pub(super) fn read(path: &Path) -> Done<Self> {
        let text =
            input::read_text(path, limits::MESSAGE_BYTES).map_err(files::refused(ErrorCode::InvalidArgument, path))?;
        match serde_json::from_str(&text) {
            Ok(Value::Object(members)) => {
                Ok(Self { members, written: serde_json::from_str(&text).unwrap_or_default() })
            }
            Ok(_) => Err(invalid(path, "a JSON object is expected")),
            Err(error) => Err(invalid(path, format!("invalid JSON: {error}"))),
        }
    }

    pub(super) fn to_json(&self) -> String {
        let members = self.members.iter().map(|(name, value)| {
            let is_unchanged =
                |written: &&RawValue| serde_json::from_str::<Value>(written.get()).is_ok_and(|read| read == *value);
            let written = self.written.get(name).map(Box::as_ref).filter(is_unchanged);
            (name, written.map_or_else(|| value.to_string(), |written| compact(value, written)))
        });
        object(members)
    }

    /// Adds another object as a member.
    pub(super) fn nest(&mut self, name: &str, inner: Self) {
        self.written.extend(RawValue::from_string(inner.to_json()).map(|written| (name.to_owned(), written)));
        self.members.insert(name.to_owned(), inner.members.into());
    }
}

/// What serialising the parsed value gives, except that numbers keep their digits.
fn compact(value: &Value, written: &RawValue) -> String {
    match value {
        Value::Object(members) => {
            let written: BTreeMap<String, &RawValue> = serde_json::from_str(written.get()).unwrap_or_default();
            object(members.iter().map(|(name, value)| {
                (name, written.get(name).map_or_else(|| value.to_string(), |written| compact(value, written)))
            }))
        }
        Value::Array(items) => {
            let Ok(written) = serde_json::from_str::<Vec<&RawValue>>(written.get()) else { return value.to_string() };
            format!(
                "[{}]",
                Vec::from_iter(items.iter().zip(written).map(|(item, written)| compact(item, written))).join(",")
            )
        }
        Value::Number(_) => written.get().to_owned(),
        _ => value.to_string(),
    }
}

fn object<'a>(members: impl Iterator<Item = (&'a String, String)>) -> String {
    let members = members.map(|(name, value)| format!("{}:{value}", Value::from(name.as_str())));
    format!("{{{}}}", Vec::from_iter(members).join(","))
}

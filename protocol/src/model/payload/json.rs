//! A strict JSON parser. The input must be exactly one object, and no object may have duplicate names, because other
//! parsers disagree on which duplicate wins.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};

use super::{Checked, Violation, quoted};

/// A JSON value. Numbers are kept only if they can be timestamps in seconds.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Json {
    Text(String),
    Seconds(u64),
    /// A non-negative number with a fraction or an exponent, rounded down and up.
    Fractional(u64, u64),
    List(Vec<Json>),
    Object(Object),
    /// A boolean, any other number, or `null`.
    Other,
}

pub(super) type Object = BTreeMap<String, Json>;

/// Parses input that is exactly one object. `what` describes it in errors.
pub(super) fn object(bytes: &[u8], what: &str) -> Checked<Object> {
    // Surrounding white space is valid JSON, but is refused so that a payload cannot be extended.
    if !(bytes.starts_with(b"{") && bytes.ends_with(b"}")) {
        return Err(Violation::from(format!("{what} is not a JSON object")));
    }
    match serde_json::from_slice(bytes) {
        Ok(Json::Object(object)) => Ok(object),
        Ok(_) => Err(Violation::from(format!("{what} is not a JSON object"))),
        Err(error) => Err(Violation::from(format!("{what} is not strict JSON: {error}"))),
    }
}

/// Folds the case of a name. It converts to upper case first, so that the long s (U+017F) folds to `s`.
fn folded(name: &str) -> impl Iterator<Item = char> {
    name.chars().flat_map(char::to_uppercase).flat_map(char::to_lowercase)
}

/// Looks up a member, and refuses an object that has its name in another case: Go reads `Aud` as `aud`, and the last
/// one wins.
pub(super) fn member<'a>(object: &'a Object, name: &str) -> Checked<Option<&'a Json>> {
    match object.keys().find(|other| *other != name && folded(other).eq(folded(name))) {
        Some(other) => Err(Violation::from(format!("{} is another spelling of `{name}`", quoted(other)))),
        None => Ok(object.get(name)),
    }
}

/// Looks up a member that must be a string.
pub(super) fn text<'a>(object: &'a Object, name: &str) -> Checked<&'a str> {
    match member(object, name)? {
        Some(Json::Text(text)) => Ok(text),
        Some(_) => Err(Violation::from(format!("`{name}` is not text"))),
        None => Err(Violation::from(format!("`{name}` is missing"))),
    }
}

impl<'de> Deserialize<'de> for Json {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(JsonVisitor)
    }
}

struct JsonVisitor;

impl<'de> Visitor<'de> for JsonVisitor {
    type Value = Json;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }
    fn visit_str<E>(self, text: &str) -> Result<Json, E> {
        Ok(Json::Text(text.to_owned()))
    }
    fn visit_u64<E>(self, number: u64) -> Result<Json, E> {
        Ok(Json::Seconds(number))
    }
    fn visit_i64<E>(self, _: i64) -> Result<Json, E> {
        Ok(Json::Other)
    }
    fn visit_f64<E>(self, number: f64) -> Result<Json, E> {
        let Ok(time) = Duration::try_from_secs_f64(number) else { return Ok(Json::Other) };
        Ok(Json::Fractional(time.as_secs(), time.as_secs().saturating_add(u64::from(time.subsec_nanos() > 0))))
    }
    fn visit_bool<E>(self, _: bool) -> Result<Json, E> {
        Ok(Json::Other)
    }
    fn visit_unit<E>(self) -> Result<Json, E> {
        Ok(Json::Other)
    }
    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Json, A::Error> {
        let mut list = Vec::new();
        while let Some(item) = items.next_element()? {
            list.push(item);
        }
        Ok(Json::List(list))
    }
    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Json, A::Error> {
        let mut object = Object::new();
        while let Some((name, value)) = members.next_entry::<String, Json>()? {
            if name.contains('\0') {
                return Err(A::Error::custom("a name contains a NUL, which some parsers take for its end"));
            }
            if object.insert(name, value).is_some() {
                return Err(A::Error::custom("a name occurs twice"));
            }
        }
        Ok(Json::Object(object))
    }
}

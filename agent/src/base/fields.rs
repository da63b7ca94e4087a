//! The fields of a JSON request. Errors name a field and never repeat its value, which may be a plaintext.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use base64::Engine as _;
use base64::alphabet;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use serde_json::{Map, Value};
use zeroize::Zeroizing;

pub(crate) type Bytes = Zeroizing<Vec<u8>>;

/// Counted by separators, before parsing: a parsed value takes far more memory than its text.
const MAX_VALUES: usize = 100_000;

const LENIENT: GeneralPurposeConfig = GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true);
/// Standard base64 with padding.
pub(crate) const PADDED: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, LENIENT);
/// The URL-safe alphabet, with or without padding.
pub(crate) const URL_SAFE: GeneralPurpose = GeneralPurpose::new(
    &alphabet::URL_SAFE,
    LENIENT.with_encode_padding(false).with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

pub(crate) fn base64(bytes: impl AsRef<[u8]>) -> String {
    PADDED.encode(bytes)
}

/// Line breaks are ignored, since `base64` on the command line adds them.
pub(crate) fn decode(engine: &GeneralPurpose, text: &str) -> Option<Bytes> {
    engine.decode(Zeroizing::new(text.replace(['\r', '\n'], "")).as_bytes()).ok().map(Zeroizing::new)
}

/// What is wrong with a request's JSON.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Malformed(pub(crate) String);

/// A JSON object. Numbers and booleans may come as text, which if empty is zero or false. `null` counts as absent: where it
/// empties a setting, the parameter table has replaced it.
#[derive(Clone, Default)]
pub(crate) struct Fields {
    values: Arc<Map<String, Value>>,
    /// The names of the objects around it, each followed by a dot.
    prefix: String,
    /// The full names of the fields that the handler has yet to read. Copies and nested objects share it.
    unread: Arc<Mutex<BTreeSet<String>>>,
}

impl From<Map<String, Value>> for Fields {
    fn from(values: Map<String, Value>) -> Self {
        Self { values: Arc::new(values), ..Self::default() }
    }
}

impl Fields {
    /// An empty body has no fields.
    pub(crate) fn parse(body: &[u8]) -> Result<Self, Malformed> {
        if body.iter().filter(|byte| matches!(byte, b',' | b'[' | b'{')).count() > MAX_VALUES {
            return Err(Malformed(format!("the JSON input has more than {MAX_VALUES} values")));
        }
        match serde_json::from_slice(body) {
            _ if body.trim_ascii().is_empty() => Ok(Self::default()),
            Ok(Value::Null) => Ok(Self::default()),
            Ok(Value::Object(fields)) => Ok(fields.into()),
            Ok(_) => Err(Malformed("failed to parse JSON input: it is not an object".to_owned())),
            Err(error) => Err(Malformed(format!("failed to parse JSON input: {error}"))),
        }
    }

    /// Fields that keep track of which of the `expected` ones have been read.
    pub(crate) fn expecting(values: Map<String, Value>, expected: BTreeSet<String>) -> Self {
        Self { values: Arc::new(values), prefix: String::new(), unread: Arc::new(Mutex::new(expected)) }
    }

    pub(crate) fn unread(&self) -> Vec<String> {
        self.unread.lock().unwrap_or_else(PoisonError::into_inner).iter().cloned().collect()
    }

    pub(crate) fn into_values(self) -> Map<String, Value> {
        Arc::unwrap_or_clone(self.values)
    }

    fn nested(&self, name: &str, values: Map<String, Value>) -> Self {
        Self { values: Arc::new(values), prefix: format!("{}{name}.", self.prefix), unread: Arc::clone(&self.unread) }
    }

    pub(crate) fn set(&mut self, name: &str, value: impl Into<Value>) {
        Arc::make_mut(&mut self.values).insert(name.to_owned(), value.into());
    }

    pub(crate) fn renamed(self, rename: impl Fn(&str) -> String) -> Self {
        let values = Arc::unwrap_or_clone(self.values).into_iter().map(|(name, value)| (rename(&name), value));
        Self { values: Arc::new(values.collect()), ..self }
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Value> {
        let value = self.values.get(name).filter(|value| !value.is_null())?;
        self.unread.lock().unwrap_or_else(PoisonError::into_inner).remove(&format!("{}{name}", self.prefix));
        Some(value)
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.values.iter().filter(|(_, value)| !value.is_null()).map(|(name, _)| name.as_str())
    }

    /// Whether a field is present, and neither false, zero nor empty.
    pub(crate) fn is_set(&self, name: &str) -> bool {
        self.get(name).is_some_and(is_set)
    }

    fn typed<'a, T>(
        &'a self,
        name: &str,
        kind: &str,
        read: impl FnOnce(&'a Value) -> Option<T>,
    ) -> Result<Option<T>, Malformed> {
        self.get(name).map(|value| read(value).ok_or_else(|| Malformed(format!("`{name}` must be {kind}")))).transpose()
    }

    pub(crate) fn text(&self, name: &str) -> Result<Option<&str>, Malformed> {
        self.typed(name, "a string", Value::as_str)
    }

    pub(crate) fn integer(&self, name: &str) -> Result<Option<i64>, Malformed> {
        self.typed(name, "an integer", |value| if value == "" { Some(0) } else { integer(value) })
    }

    pub(crate) fn flag(&self, name: &str) -> Result<Option<bool>, Malformed> {
        self.typed(name, "true or false", |value| match (value.as_str(), value.as_u64()) {
            (Some("true" | "True" | "TRUE" | "t" | "T" | "1"), _) | (_, Some(1)) => Some(true),
            (Some("false" | "False" | "FALSE" | "f" | "F" | "0" | ""), _) | (_, Some(0)) => Some(false),
            _ => value.as_bool(),
        })
    }

    /// A number of seconds, or a duration as Go writes it. Zero counts as absent.
    pub(crate) fn duration(&self, name: &str) -> Result<Option<Duration>, Malformed> {
        Ok(self
            .typed(name, "a duration such as 90s or 24h", seconds)?
            .filter(|seconds| *seconds > 0)
            .map(Duration::from_secs))
    }

    /// The fields of a form or a query.
    pub(crate) fn of_form(text: &[u8]) -> Self {
        let pairs =
            form_urlencoded::parse(text).map(|(name, value)| (name.into_owned(), Value::from(value.into_owned())));
        pairs.collect::<Map<String, Value>>().into()
    }

    /// Standard base64.
    pub(crate) fn bytes(&self, name: &str) -> Result<Option<Bytes>, Malformed> {
        let failed = || Malformed(format!("failed to base64-decode {name}"));
        self.text(name)?.map(|text| decode(&PADDED, text).ok_or_else(failed)).transpose()
    }

    pub(crate) fn object(&self, name: &str) -> Result<Self, Malformed> {
        Ok(self.nested(name, self.typed(name, "an object", Value::as_object)?.cloned().unwrap_or_default()))
    }

    pub(crate) fn strings(&self, name: &str) -> Result<BTreeMap<String, String>, Malformed> {
        let pair = |(name, value): (&String, &Value)| Some((name.clone(), value.as_str()?.to_owned()));
        Ok(self
            .typed(name, "an object of strings", |value| value.as_object()?.iter().map(pair).collect())?
            .unwrap_or_default())
    }

    pub(crate) fn list<T>(
        &self,
        name: &str,
        kind: &str,
        read: impl Fn(&Value) -> Option<T>,
    ) -> Result<Option<Vec<T>>, Malformed> {
        self.typed(name, &format!("a list of {kind}"), |value| value.as_array()?.iter().map(read).collect())
    }

    pub(crate) fn objects(&self, name: &str) -> Result<Option<Vec<Self>>, Malformed> {
        self.list(name, "objects", |item| Some(self.nested(name, item.as_object()?.clone())))
    }
}

/// Whether a value is neither false, zero nor empty.
pub(crate) fn is_set(value: &Value) -> bool {
    match value {
        Value::String(text) => !matches!(text.as_str(), "" | "false" | "False" | "0" | "0s"),
        Value::Array(items) => !items.is_empty(),
        Value::Object(fields) => !fields.is_empty(),
        _ => *value != false && *value != 0,
    }
}

pub(crate) fn integer(value: &Value) -> Option<i64> {
    value.as_i64().or_else(|| value.as_str()?.parse().ok())
}

/// The entries of a map as the `vault` command sends them: `KEY=VALUE`, or a list of such texts.
pub(crate) fn pairs(value: &Value) -> Option<Vec<(String, String)>> {
    let pair = |item: &Value| {
        let (key, value) = item.as_str()?.split_once('=').filter(|(key, _)| !key.is_empty())?;
        Some((key.to_owned(), value.to_owned()))
    };
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice).iter().map(pair).collect()
}

/// A number of seconds, or a duration such as `1h30m`.
pub(crate) fn seconds(value: &Value) -> Option<u64> {
    const UNITS: [(&str, f64); 5] = [("ms", 0.001), ("s", 1.0), ("m", 60.0), ("h", 3600.0), ("d", 86_400.0)];
    if let Some(number) = integer(value) {
        return number.try_into().ok();
    }
    let mut rest = value.as_str()?;
    let mut sum = Duration::ZERO;
    while !rest.is_empty() {
        let (number, tail) = rest.split_at(rest.find(|c: char| !c.is_ascii_digit() && c != '.')?);
        let (tail, unit) = UNITS.into_iter().find_map(|(suffix, unit)| Some((tail.strip_prefix(suffix)?, unit)))?;
        sum = sum.checked_add(Duration::try_from_secs_f64(number.parse::<f64>().ok()? * unit).ok()?)?;
        rest = tail;
    }
    // Less than a second must not read as "never".
    Some(sum.as_secs().max(u64::from(!sum.is_zero())))
}

/// Adds the fields of one object to another.
pub(crate) fn extend(object: &mut Value, more: Value) {
    if let (Value::Object(object), Value::Object(more)) = (object, more) {
        object.extend(more);
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn durations_are_read_as_vault_writes_them() {
        use serde_json::json;
        let good = [
            ("90", 90),
            ("1h30m0s", 5400),
            ("1.5h", 5400),
            ("30d", 2_592_000),
            ("7200000ms", 7200),
            ("5ms", 1),
            ("", 0),
        ];
        for (text, expected) in good {
            assert_eq!(seconds(&json!(text)), Some(expected), "{text}");
        }
        for bad in
            [json!(-1), json!("1w"), json!("h"), json!("1h5"), json!("99999999999999999999d"), json!("1é"), json!(true)]
        {
            assert_eq!(seconds(&bad), None, "{bad}");
        }
    }

    #[test]
    fn errors_never_repeat_a_value() {
        let fields = Fields::parse(br#"{"a": "hunter2!", "n": "7", "none": null}"#).unwrap();
        assert_eq!((fields.integer("n"), fields.integer("none")), (Ok(Some(7)), Ok(None)));
        let bodies = [
            r#""hunter2""#,
            r#"{"a": hunter2}"#,
            &"[".repeat(MAX_VALUES),
            &format!(r#"{{"a": [{}0]}}"#, "0,".repeat(MAX_VALUES)),
        ];
        let errors =
            [fields.integer("a").err(), fields.flag("a").err(), fields.bytes("a").err(), fields.strings("a").err()];
        for error in errors.into_iter().chain(bodies.map(|body| Fields::parse(body.as_bytes()).err())) {
            assert!(!error.unwrap().0.contains("hunter2"));
        }
    }
}

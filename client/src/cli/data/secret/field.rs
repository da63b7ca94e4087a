//! The fields of a secret, as Vault clients see them: those of a JSON object, or else the whole value under one name.

use std::collections::BTreeMap;

use serde_json::value::RawValue;
use symbolon_client::Error;
use symbolon_client::secrets::SecretPath;
use symbolon_files::escape::excerpt;
use symbolon_protocol::error::ErrorCode;
use zeroize::Zeroizing;

/// The only field of a value that is no JSON object.
const WHOLE: &str = "value";
const SHOW_ALL: &str = "`symbolon secret get PATH` shows all its fields";

fn object(value: &[u8]) -> Option<BTreeMap<String, &RawValue>> {
    serde_json::from_slice(value).ok()
}

pub(super) fn is_object(value: &[u8]) -> bool {
    object(value).is_some()
}

/// The text of a field that is a string, and the JSON of any other.
pub(super) fn select(path: &SecretPath, value: &[u8], field: &str) -> Result<Zeroizing<Vec<u8>>, Error> {
    let missing = |hint: &str| {
        Error::new(ErrorCode::NotFound, format!("secret `{path}` has no field `{}`", excerpt(field))).with_hint(hint)
    };
    let Some(fields) = object(value) else {
        let whole = (field == WHOLE).then(|| Zeroizing::new(value.to_vec()));
        return whole.ok_or_else(|| missing("it is not a JSON object, so its only field is `value`"));
    };
    let json = fields.get(field).ok_or_else(|| missing(SHOW_ALL))?.get();
    if json == "null" {
        let message = format!("field `{}` of secret `{path}` is null", excerpt(field));
        return Err(Error::new(ErrorCode::NotFound, message).with_hint(SHOW_ALL));
    }
    let text = if json.starts_with('"') { serde_json::from_str(json).ok() } else { Some(json.to_owned()) };
    text.map(|text: String| Zeroizing::new(text.into_bytes())).ok_or_else(|| {
        let message = format!("field `{}` of secret `{path}` is not valid Unicode", excerpt(field));
        Error::new(ErrorCode::InvalidArgument, message).with_hint("write the secret again")
    })
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn a_field_keeps_its_exact_value() {
        let object = r#"{"text": "a\n\u00e4", "big": 123456789012345678901234567890, "list": [1, 2], "unset": null, "half": "\ud800"}"#;
        for (value, field, expected) in [
            (object, "text", Some("a\n\u{e4}")),
            (object, "big", Some("123456789012345678901234567890")),
            (object, "list", Some("[1, 2]")),
            (object, "unset", None),
            (object, "half", None),
            (object, "value", None),
            (r#"{"value": "new"}"#, "value", Some("new")),
            (r#""quoted""#, "value", Some(r#""quoted""#)),
            ("plain", "text", None),
        ] {
            let selected = select(&SecretPath::new("db").unwrap(), value.as_bytes(), field).ok();
            assert_eq!(selected.as_deref().map(Vec::as_slice), expected.map(str::as_bytes), "{field} of {value}");
        }
        let null = select(&SecretPath::new("db").unwrap(), object.as_bytes(), "unset").unwrap_err();
        assert_eq!(null.message(), "field `unset` of secret `db` is null");
    }
}

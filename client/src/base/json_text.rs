//! The size of a secret that is JSON text. Any release may change this module.

use std::borrow::Cow;

use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::limits::SECRET_BYTES;

use crate::base::error::Error;

/// Valid JSON as a secret stores it: as it is spelt if that fits, and otherwise [`compact`].
///
/// # Errors
/// `too_large` if neither fits.
pub fn fit_secret(json: &str) -> Result<Cow<'_, str>, Error> {
    let stored = if json.len() <= SECRET_BYTES { Cow::Borrowed(json) } else { Cow::Owned(compact(json)) };
    if stored.len() <= SECRET_BYTES {
        return Ok(stored);
    }
    let message = format!("a secret has at most {SECRET_BYTES} bytes as compact JSON, and this has {}", stored.len());
    Err(Error::new(ErrorCode::TooLarge, message))
}

/// Valid JSON without white space and needless escapes. Numbers, and the order of fields, stay as they are spelt.
#[must_use]
pub fn compact(json: &str) -> String {
    let mut compact = String::with_capacity(json.len());
    let mut rest = json;
    while !rest.is_empty() {
        let (between, from_quote) = rest.split_at(rest.find('"').unwrap_or(rest.len()));
        compact.extend(between.split_ascii_whitespace());
        let (string, after) = from_quote.split_at(string_length(from_quote));
        compact.push_str(&shortest_spelling(string));
        rest = after;
    }
    compact
}

/// The length of the string that a text begins with, including its quotes.
fn string_length(text: &str) -> usize {
    let mut bytes = text.bytes().enumerate().skip(1);
    while let Some((at, byte)) = bytes.next() {
        match byte {
            b'"' => return at + 1,
            b'\\' => drop(bytes.next()),
            _ => {}
        }
    }
    text.len()
}

/// A string with half a surrogate pair has no other spelling.
fn shortest_spelling(string: &str) -> Cow<'_, str> {
    let respelt = || serde_json::to_string(&serde_json::from_str::<String>(string).ok()?).ok();
    string.contains('\\').then(respelt).flatten().map_or(Cow::Borrowed(string), Cow::Owned)
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn compact_text_has_the_same_value_numbers_and_order() {
        let spelt = "{\n \"z\" : [ 1.50, 1E400 ],\t\"\\u0436\": \"\\u003c a\\/\\\"\\\\\", \"a\": \"\\ud83d\\ude00\\u000a\", \"\": \"\\ud800\" }";
        assert_eq!(compact(spelt), r#"{"z":[1.50,1E400],"ж":"< a/\"\\","a":"😀\n","":"\ud800"}"#);
    }

    #[test]
    fn only_the_compact_size_counts() {
        let secret = |letters| format!(r#"{{"a": "{}"}}"#, "\\u0436".repeat(letters));
        assert_eq!(fit_secret(&secret(1)).unwrap(), secret(1));
        assert_eq!(fit_secret(&secret(12_284)).unwrap().len(), SECRET_BYTES);
        assert!(fit_secret(&secret(12_285)).unwrap_err().message().ends_with("this has 24578"));
    }
}

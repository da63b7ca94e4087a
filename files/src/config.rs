//! TOML files and the addresses in them, with errors that a person can act on.

use std::io;
use std::path::Path;

use serde::de::DeserializeOwned;

use crate::escape::excerpt;
use crate::input::{CONFIG_BYTES, read_text};

/// Reads a TOML file.
///
/// # Errors
/// As [`read_text`], and [`io::ErrorKind::InvalidData`] naming line and key. The line is not repeated: it may hold a secret.
pub fn read_toml<T: DeserializeOwned>(path: &Path) -> io::Result<T> {
    parse_toml(&read_text(path, CONFIG_BYTES)?)
}

/// Parses the text of a TOML file.
///
/// # Errors
/// As [`read_toml`].
pub fn parse_toml<T: DeserializeOwned>(text: &str) -> io::Result<T> {
    toml::from_str(text).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, describe(text, &error)))
}

fn describe(text: &str, error: &toml::de::Error) -> String {
    let mut problem = error.message().to_owned();
    for integer in ["usize", "u64", "u32", "u16"] {
        problem = problem.replace(&format!("expected {integer}"), "expected a whole number without quotes or sign");
    }
    problem = problem.replace("expected f64", "expected a number without quotes, unit or currency sign");
    let Some((before, after)) = error.span().and_then(|span| text.split_at_checked(span.start)) else {
        return excerpt(&problem);
    };
    let line = before.matches('\n').count() + 1;
    let whole_line = text.lines().nth(line - 1).unwrap_or_default();
    let mut unquoted = whole_line.chars().take_while(|c| !"\"'#".contains(*c));
    if let Some(blank) = unquoted.find(|c| c.is_whitespace() && !c.is_ascii()) {
        return format!("line {line} has the invisible character U+{:04X}: replace it with a space", u32::from(blank));
    }
    // The padded end of a pasted secret would pass for a key.
    let has_value = !whole_line.trim_end_matches([' ', '\t', '"', '\'']).ends_with('=');
    let Some((key, _)) = before.rsplit('\n').next().and_then(|start| start.split_once('=')).filter(|_| has_value)
    else {
        return format!("line {line}: {}", excerpt(&problem));
    };
    // The parser takes `info` for a misspelt `inf`, and an address for a malformed number.
    let is_bare = ["invalid float", "invalid boolean"].iter().any(|start| problem.starts_with(start));
    if is_bare && !after.starts_with(['"', '\'']) {
        "text must be in quotes; only numbers, dates, true and false go without".clone_into(&mut problem);
    }
    if problem.starts_with("string values must be quoted")
        && after.trim_start_matches(['$', '€', '£']).starts_with(|c: char| c.is_ascii_digit())
    {
        "a number has no unit or currency sign, and text must be in quotes".clone_into(&mut problem);
    }
    format!("line {line}, key `{}`: {}", excerpt(key.trim()), excerpt(&problem))
}

/// Checks a `host:port` that a user typed, and returns it without surrounding blanks.
///
/// # Errors
/// A message that says what is expected.
pub fn address(text: &str) -> Result<String, String> {
    let text = text.trim();
    let is_host = |host: &str| !host.is_empty() && host.chars().all(|c| c.is_alphanumeric() || ".-_[]:%".contains(c));
    let is_port = |port: &str| port.parse::<u16>().is_ok_and(|port| port != 0);
    if text.len() <= 255 && text.rsplit_once(':').is_some_and(|(host, port)| is_host(host) && is_port(port)) {
        return Ok(text.to_owned());
    }
    let found = if text.contains("://") { "is a URL" } else { "is not an address" };
    Err(format!("`{}` {found}: host:port is expected, such as kms1.example.org:7401", excerpt(text)))
}

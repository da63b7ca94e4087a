//! The inputs of X.509 issuance: certificate signing requests (PKCS#10), certificates and distinguished names.

use std::path::Path;

use symbolon_client::x509::names::check_name;
use symbolon_client::x509::request::{self, Request};
use symbolon_files::input;
use x509_cert::Certificate;
use x509_cert::der::Decode as _;
use x509_cert::name::Name;

use crate::cli::certificates::read::{invalid, read_der};
use crate::cli::common::out::Done;

const SUBJECT_BYTES: usize = 1024;

/// Reads a CSR and checks its self-signature.
pub(super) fn read_request(path: &Path) -> Done<Request> {
    let blocks = read_der(path, "CERTIFICATE REQUEST", input::SMALL_BYTES)?;
    let [der] = blocks.as_slice() else { return Err(invalid(path, "exactly one certificate request is expected")) };
    request::parse(der).map_err(|problem| invalid(path, problem))
}

/// Reads one certificate or a chain.
pub(super) fn read_certificates(path: &Path) -> Done<Vec<Certificate>> {
    let parsed = read_der(path, "CERTIFICATE", input::SMALL_BYTES)?.into_iter().map(|der| Certificate::from_der(&der));
    parsed.collect::<Result<_, _>>().map_err(|error| invalid(path, format!("not an X.509 certificate: {error}")))
}

/// A name as RFC 4514 writes it (`CN=Root,O=Example`), or as OpenSSL takes it (`/O=Example/CN=Root`).
pub(super) fn distinguished_name(text: &str) -> Result<Name, &'static str> {
    const EXPECTED: &str =
        r"a name such as 'CN=Example Root,O=Example\, Inc.' or '/O=Example/CN=Example Root' is expected";
    if text.len() > SUBJECT_BYTES {
        return Err("a name has at most 1,024 bytes");
    }
    if !text.trim().starts_with('/')
        && ["/C=", "/ST=", "/L=", "/O=", "/OU=", "/CN="].iter().any(|part| text.replace(r"\/", "").contains(part))
    {
        return Err(r"a name with slashes must also start with one; write \/ for a slash in a value");
    }
    let parts: Vec<String> = match text.trim().strip_prefix('/') {
        Some(path) => {
            split(path, '/').iter().rev().map(|part| part.replace(',', r"\2c").replace('+', r"\2b")).collect()
        }
        None => split(text, ','),
    };
    let trimmed = parts.iter().map(|part| match part.split_once('=') {
        Some((kind, value)) if !value.trim().is_empty() => Ok(format!("{}={}", kind.trim(), value.trim())),
        _ => Err(EXPECTED),
    });
    let name = trimmed.collect::<Result<Vec<_>, _>>()?.join(",").parse::<Name>().ok();
    name.filter(|name| !name.is_empty() && !text.contains(char::is_control))
        .ok_or(EXPECTED)
        .and_then(|name| check_name(&name).map(|()| name))
}

/// Splits at a separator; escaped separators become RFC 4514's hexadecimal escapes.
fn split(text: &str, separator: char) -> Vec<String> {
    let escapes = [(r"\\", r"\5c"), (r"\,", r"\2c"), (r"\+", r"\2b"), (r"\/", r"\2f")];
    let text = escapes.iter().fold(text.to_owned(), |text, (from, to)| text.replace(from, to));
    text.split_terminator(separator).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_spellings_give_one_name() {
        let expected = r"CN=Wurzel ä/1,O=Example\, Inc.,C=DE";
        let spaced = r"CN = Wurzel ä/1, O = Example\, Inc., C = DE";
        for text in [expected, spaced, r"/C=DE/O=Example, Inc./CN=Wurzel ä\/1/"] {
            assert_eq!(distinguished_name(text).map(|name| name.to_string()).as_deref(), Ok(expected), "{text}");
        }
        for wrong in [
            "",
            "/",
            "Root",
            "CN=",
            "O=Example, Inc.",
            "XYZ=1",
            "CN=a\nb",
            "C=US/O=Example/CN=Root",
            "O=Example/CN=Root",
            "C=Germany",
        ] {
            assert!(distinguished_name(wrong).is_err(), "{wrong}");
        }
    }
}

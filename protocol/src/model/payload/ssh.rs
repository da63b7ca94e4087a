//! Parsing helpers for SSH payloads. SSH encodes integers and strings (RFC 4251, section 5) as [`crate::wire`] does, so
//! its reader is reused.

use super::{Checked, Signer, Violation};
use crate::base::wire::Reader;
use crate::model::suite::spec::SshNames;
use crate::model::suite::{KeySuite, VerifyingKey};

/// The names of the signer's key type and signature algorithms.
pub(super) fn names(signer: &Signer<'_>) -> Checked<SshNames> {
    signer.key.suite().spec().ssh.ok_or_else(|| Violation::from("SSH has no name for the key's suite"))
}

/// Reads a text string: UTF-8 without control characters.
pub(super) fn text<'a>(r: &mut Reader<'a>, what: &'static str) -> Checked<&'a str> {
    let text = std::str::from_utf8(r.bytes(what)?).ok().filter(|text| !text.contains(char::is_control));
    text.ok_or_else(|| Violation::from(format!("{what} is not text")))
}

/// Reads a string that must equal `expected`.
pub(super) fn expect(r: &mut Reader<'_>, what: &'static str, expected: &str) -> Checked {
    expect_any(r, what, &[expected])
}

/// Reads a string that must be one of `expected`.
pub(super) fn expect_any(r: &mut Reader<'_>, what: &'static str, expected: &[&str]) -> Checked {
    let found = text(r, what)?;
    if expected.contains(&found) {
        return Ok(());
    }
    let expected = Vec::from_iter(expected.iter().map(|name| format!("{name:?}"))).join(" or ");
    Err(Violation::from(format!("{what} is {}, not {expected}", super::quoted(found))))
}

/// Reads a public key that must be the signer's.
pub(super) fn own_key(r: &mut Reader<'_>, what: &'static str, signer: &Signer<'_>) -> Checked {
    let mut blob = Reader::new(r.bytes(what)?);
    let SshNames { key_type, curve, .. } = names(signer)?;
    expect(&mut blob, what, key_type)?;
    if let Some(curve) = curve {
        expect(&mut blob, "the curve", curve)?;
    }
    let key = if signer.key.suite() == KeySuite::Rsa { rsa_key(&mut blob, what)? } else { blob.bytes(what)?.to_vec() };
    blob.finish()?;
    if signer.key.has_public_key(&key) {
        return Ok(());
    }
    Err(Violation::from(format!("{what} is not the key that is to sign")))
}

/// Reads an exponent and a modulus, and returns them as X.509 encodes them.
fn rsa_key(r: &mut Reader<'_>, what: &'static str) -> Checked<Vec<u8>> {
    let exponent = positive(r, what)?;
    let modulus = positive(r, what)?;
    let key = VerifyingKey::from_bytes(KeySuite::Rsa, modulus).ok();
    let key = key.filter(|key| key.as_bytes() == modulus && exponent == VerifyingKey::RSA_EXPONENT);
    Ok(key.map(|key| key.uncompressed()).unwrap_or_default())
}

/// Reads an `mpint` that must be positive and minimally encoded, and returns its digits.
pub(super) fn positive<'a>(r: &mut Reader<'a>, what: &'static str) -> Checked<&'a [u8]> {
    match r.bytes(what)? {
        [0, digits @ ..] if matches!(digits, [0x80..=0xff, ..]) => Ok(digits),
        digits @ [1..0x80, ..] => Ok(digits),
        _ => Err(Violation::from(format!("{what} is not a positive number in its shortest form"))),
    }
}

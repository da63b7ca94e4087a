//! Reads public keys in the forms that other tools write.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use ed25519_dalek::pkcs8::PublicKeyBytes;
use ed25519_dalek::pkcs8::spki::SubjectPublicKeyInfoRef;
use serde_json::Value;

use crate::escape::excerpt;
use crate::secret::contains_secret;
use crate::text;

/// The forms that [`parse`] reads, for messages.
pub const FORMS: &str =
    "PEM, DER, an OpenSSH line (ssh-ed25519 AAAA...), RFC 4716, a JWK, 64 hex digits or 32 raw bytes";

/// Everything of an Ed25519 SubjectPublicKeyInfo before the key (RFC 8410, section 4).
pub const SPKI_PREFIX: [u8; 12] = [0x30, 0x2a, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x03, 0x21, 0x00];

const SSH_FORM: &str = "OpenSSH public key";
const SEVERAL: &str = "it must have exactly one key";

/// Why an input is not the expected public key.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Error {
    /// The input is in no known form.
    Unknown,
    /// The input is a private key.
    Private,
    /// The input is another kind of key, as described.
    NotEd25519(String),
    /// The form, and what is wrong with it.
    Malformed(&'static str, &'static str),
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown => write!(f, "this is not a public key in a known form: {FORMS}"),
            Self::Private => f.write_str("this is a private key; give its public half, usually the .pub file"),
            Self::NotEd25519(found) => write!(f, "this is {found}, not an Ed25519 public key"),
            Self::Malformed(form, problem) => write!(f, "cannot use the {form}: {problem}"),
        }
    }
}

impl std::error::Error for Error {}

/// Reads an Ed25519 public key in any of [`FORMS`]. It does not check that the bytes are a point.
///
/// # Errors
/// When the input is not exactly one such key.
pub fn parse(input: &[u8]) -> Result<[u8; 32], Error> {
    // Text or DER that was cut at 32 bytes is not a raw key.
    if let Ok(raw) = input.try_into()
        && !text::is_ascii_text(input)
        && !input.starts_with(&SPKI_PREFIX)
    {
        return Ok(raw);
    }
    let Ok(text) = text::decode(input).map(|text| text::tidy(&text)) else {
        return if input.starts_with(&[0x30]) { parse_der(input) } else { Err(Error::Unknown) };
    };
    if contains_secret(&text) {
        return Err(Error::Private);
    }
    if text.starts_with('{') {
        return parse_jwk(&text);
    }
    if text.lines().any(|line| line.starts_with("-----BEGIN ")) {
        return parse_pem(&text);
    }
    if let Ok(key) = hex::FromHex::from_hex(split_opening(&text).0) {
        return Ok(key);
    }
    let other = |name: &str| Error::NotEd25519(format!("an {SSH_FORM} of the type {:?}", excerpt(name)));
    match (parse_ssh(&text), text.split_whitespace().next()) {
        (Ok(key), _) => key.key_data().ed25519().map(|key| key.0).ok_or_else(|| other(key.algorithm().as_str())),
        (Err(_), Some(name)) if is_ssh_type(name) && name != "ssh-ed25519" => Err(other(name)),
        (Err(error), _) => Err(error),
    }
}

/// The word that precedes the opening in the public key file of a committing identity.
pub const OPENING: &str = "opening";

/// Splits the text of a public key file into the key and the opening that follows it, if the identity is committing.
#[must_use]
pub fn split_opening(text: &str) -> (&str, Option<&str>) {
    match text.split_whitespace().collect::<Vec<_>>().as_slice() {
        [key, OPENING, opening] => (key, Some(opening)),
        _ => (text.trim(), None),
    }
}

/// Whether an argument is meant as a key itself, not as the name of a file.
#[must_use]
pub fn is_inline(argument: &str) -> bool {
    let text = argument.trim();
    let (digits, _) = split_opening(text);
    let is_hex = digits.len() >= 40 && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
    let is_line = text.split(' ').rev().skip(1).any(is_ssh_type);
    (is_hex || is_line || text.starts_with("----") || text.starts_with('{')) && !std::path::Path::new(argument).exists()
}

fn parse_der(der: &[u8]) -> Result<[u8; 32], Error> {
    match SubjectPublicKeyInfoRef::try_from(der).ok().and_then(|info| PublicKeyBytes::try_from(info).ok()) {
        Some(key) => Ok(key.0),
        None if der.starts_with(&SPKI_PREFIX) => Err(Error::Malformed("DER public key", "it is not 44 bytes long")),
        None => Err(Error::NotEd25519("a key of another algorithm, or another DER structure".to_owned())),
    }
}

fn parse_pem(text: &str) -> Result<[u8; 32], Error> {
    let malformed = |problem| Err(Error::Malformed("PEM public key", problem));
    match pem::parse_many(text).as_deref() {
        Ok([block]) if text.contains("\n-----END PUBLIC KEY-----\n") => parse_der(block.contents()),
        Ok([block]) if block.tag() == "CERTIFICATE" => {
            malformed("it is a certificate (`openssl x509 -pubkey -noout -in FILE` prints its key)")
        }
        Ok([_, _, ..]) => malformed(SEVERAL),
        _ => malformed("base64 between BEGIN PUBLIC KEY and END PUBLIC KEY lines is expected"),
    }
}

/// A JWK (RFC 8037), or a JWK Set of one key.
fn parse_jwk(text: &str) -> Result<[u8; 32], Error> {
    let document: Value = serde_json::from_str(text).map_err(|_| Error::Malformed("JWK", "it is not valid JSON"))?;
    let jwk = match document.get("keys").and_then(Value::as_array).map(Vec::as_slice) {
        None => &document,
        Some([only]) => only,
        Some(_) => return Err(Error::Malformed("JWK Set", SEVERAL)),
    };
    match ["kty", "crv", "x", "d"].map(|name| jwk.get(name).and_then(Value::as_str)) {
        [None, ..] => Err(Error::Unknown),
        [.., Some(_)] => Err(Error::Private),
        [Some("OKP"), Some("Ed25519"), x, _] => x
            .and_then(|x| URL_SAFE_NO_PAD.decode(x.trim_end_matches('=')).ok()?.try_into().ok())
            .ok_or(Error::Malformed("JWK", "its `x` is not 32 bytes in base64url")),
        [Some(kind), curve, ..] => Err(Error::NotEd25519(format!("a JWK for {}", excerpt(curve.unwrap_or(kind))))),
    }
}

fn is_ssh_type(word: &str) -> bool {
    ["ssh-", "ecdsa-", "sk-"].iter().any(|start| word.starts_with(start))
}

/// Reads an SSH public key of any type: a line of a .pub, `authorized_keys` or `allowed_signers` file, or RFC 4716.
///
/// # Errors
/// When the text is not exactly one such key.
pub fn parse_ssh(text: &str) -> Result<ssh_key::PublicKey, Error> {
    let damaged = Error::Malformed(SSH_FORM, "it is cut short or damaged, or it is a certificate");
    if contains_secret(text) {
        return Err(Error::Private);
    }
    if let Some(rest) = text.trim().strip_prefix("---- BEGIN SSH2 PUBLIC KEY ----") {
        let body = rest.strip_suffix("---- END SSH2 PUBLIC KEY ----").unwrap_or_default().replace("\\\n", "");
        let blob = STANDARD.decode(body.lines().filter(|line| !line.contains(':')).collect::<String>());
        return blob.ok().and_then(|blob| ssh_key::PublicKey::from_bytes(&blob).ok()).ok_or(damaged);
    }
    let mut lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    // Principals and options may come first. What an option has in quotes is not the key.
    let unquoted: String = lines.next().unwrap_or_default().replace("\\\"", "").split('"').step_by(2).collect();
    let words: Vec<&str> = unquoted.split_whitespace().collect();
    if !words.iter().any(|word| is_ssh_type(word)) {
        return Err(Error::Unknown);
    }
    if lines.next().is_some() {
        return Err(Error::Malformed(SSH_FORM, SEVERAL));
    }
    let start = words.array_windows().position(|[name, key]| is_ssh_type(name) && key.starts_with("AAAA"));
    start.and_then(|start| words.get(start..)?.join(" ").parse().ok()).ok_or(damaged)
}

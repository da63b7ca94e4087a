//! The JSON views of `ssh-cert`, `x509`, `jwt` and `attest`.

use serde::Serialize;
use symbolon_client::{Name, Signed};

use crate::cli::common::parse::rfc3339;

/// A certificate, token or envelope.
#[derive(Debug, Serialize)]
pub(crate) struct Document {
    /// As it is written to a file, without the final newline.
    pub(crate) document: String,
    /// Decimal for SSH and hexadecimal for X.509, as their tools print it.
    serial: Option<String>,
    expires: Option<String>,
}

impl Document {
    pub(crate) fn new(text: &str, serial: Option<String>, expiry_s: Option<u64>) -> Self {
        let expires = expiry_s.map(|seconds| rfc3339(seconds.saturating_mul(1000)));
        Self { document: text.trim_end().to_owned(), serial, expires }
    }
}

/// A document and the key that signed it.
#[derive(Debug, Serialize)]
pub(crate) struct Issued {
    key: String,
    key_id: String,
    version: u32,
    request_id: String,
    #[serde(flatten)]
    document: Document,
}

impl Issued {
    pub(crate) fn new(key: &Name, signed: &Signed, document: Document) -> Self {
        let key_id = signed.key_id.to_string();
        let request_id = signed.request_id.to_string();
        Self { key: key.to_string(), key_id, version: signed.version.get(), request_id, document }
    }
}

//! The JSON views of encryption and derivation.

use std::collections::BTreeMap;

use serde::Serialize;

/// `encrypt`.
#[derive(Debug, Serialize)]
pub(crate) struct Encrypted {
    pub(crate) key: String,
    pub(crate) version: u32,
    pub(crate) context: BTreeMap<String, String>,
    pub(crate) not_before: Option<String>,
    /// The output file, or `-`.
    pub(crate) out: String,
    /// Of the plaintext.
    pub(crate) bytes: u64,
}

/// `decrypt`.
#[derive(Debug, Serialize)]
pub(crate) struct Decrypted {
    pub(crate) key: String,
    pub(crate) key_id: String,
    pub(crate) version: u32,
    pub(crate) request_id: String,
    /// The output file, or `-`.
    pub(crate) out: String,
    /// Of the plaintext.
    pub(crate) bytes: u64,
}

/// `datakey new` and `datakey unwrap`.
#[derive(Serialize)]
pub(crate) struct DataKey<'a> {
    pub(crate) key: String,
    pub(crate) version: u32,
    pub(crate) context: BTreeMap<String, String>,
    pub(crate) not_before: Option<String>,
    /// Of the data key.
    pub(crate) bytes: usize,
    /// `symbolon:v1:...`, to store.
    pub(crate) ciphertext: String,
    /// The data key in base64, unless it is withheld, wrapped or written to a file.
    pub(crate) plaintext: Option<&'a str>,
    /// `hpke-x25519`, `hpke-x-wing` or `aes-kw`.
    pub(crate) wrapping: Option<String>,
    /// The data key in that wrapping, in base64, unless it is written to a file.
    pub(crate) wrapped: Option<&'a str>,
}

/// `datakey open`.
#[derive(Serialize)]
pub(crate) struct Opened<'a> {
    pub(crate) bytes: usize,
    /// In base64, unless it is written to a file.
    pub(crate) plaintext: Option<&'a str>,
}

/// `datakey keygen`.
#[derive(Debug, Serialize)]
pub(crate) struct RecipientKey {
    /// `x25519` or `x-wing`.
    pub(crate) kem: &'static str,
    pub(crate) private_key_file: String,
    pub(crate) public_key_file: String,
    /// PEM.
    pub(crate) public_key: String,
}

/// `age recipient`.
#[derive(Debug, Serialize)]
pub(crate) struct AgeRecipient {
    pub(crate) key: String,
    pub(crate) recipient: String,
}

/// `age identity`.
#[derive(Debug, Serialize)]
pub(crate) struct AgeIdentity {
    pub(crate) key: Option<String>,
    pub(crate) identity: String,
}

/// `rewrap`.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Rewrap {
    pub(crate) dry_run: bool,
    /// Whether it ended before every file was done: by a signal, or for want of the cluster.
    pub(crate) interrupted: bool,
    /// In a dry run, those that would be.
    pub(crate) rewrapped: usize,
    pub(crate) up_to_date: usize,
    pub(crate) skipped: usize,
    pub(crate) failed: usize,
    pub(crate) files: Vec<RewrappedFile>,
}

#[derive(Debug, Serialize)]
pub(crate) struct RewrappedFile {
    pub(crate) path: String,
    /// `rewrapped`, `would_rewrap`, `up_to_date`, `skipped` or `failed`.
    pub(crate) status: &'static str,
    pub(crate) moves: Vec<Move>,
    /// Why it was skipped or failed.
    pub(crate) reason: Option<String>,
    /// For a failure: one of `symbolon help errors`, and what to do next.
    pub(crate) code: Option<&'static str>,
    pub(crate) hint: Option<String>,
}

#[derive(Debug, Serialize)]
pub(crate) struct Move {
    pub(crate) from: Place,
    /// None if it is up to date.
    pub(crate) to: Option<Place>,
}

#[derive(Debug, Serialize)]
pub(crate) struct Place {
    pub(crate) key: String,
    pub(crate) version: u32,
}

/// `derive`.
#[derive(Serialize)]
pub(crate) struct Derived<'a> {
    pub(crate) key: &'a str,
    /// With `--version`, it gives the same key after a rotation.
    pub(crate) version: u32,
    pub(crate) path: &'a str,
    /// Bytes.
    pub(crate) length: usize,
    /// `hex`, `base64` or `raw`.
    pub(crate) format: &'static str,
    /// In that format, and in base64 for `raw`; null with `--out`.
    pub(crate) derived_key: Option<&'a str>,
    pub(crate) file: Option<String>,
}

/// `mac`.
#[derive(Debug, Serialize)]
pub(crate) struct Mac<'a> {
    pub(crate) key: &'a str,
    pub(crate) version: u32,
    /// `vVERSION:HEX`.
    pub(crate) mac: String,
    /// True with `--verify`, where a mismatch is an error; otherwise null.
    pub(crate) valid: Option<bool>,
}

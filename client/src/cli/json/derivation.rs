//! `derive` and `mac`.

use serde::Serialize;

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

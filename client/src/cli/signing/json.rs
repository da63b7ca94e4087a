//! The JSON views of `sign` and `verify`.

use serde::Serialize;

/// `sign`.
#[derive(Debug, Serialize)]
pub(crate) struct Signed {
    pub(crate) key: String,
    pub(crate) key_id: String,
    pub(crate) version: u32,
    /// The suite.
    pub(crate) algorithm: String,
    /// `base64`, `raw` or `sshsig`.
    pub(crate) format: String,
    /// The armored file for `sshsig`, else the signature in base64.
    pub(crate) signature: String,
    /// The key under which a signature with `--taproot` verifies.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) taproot_output_key: Option<String>,
    pub(crate) request_id: String,
    pub(crate) epoch: u32,
    pub(crate) coordinator: Option<String>,
    pub(crate) holders: Vec<String>,
    /// Sets of holders that were tried.
    pub(crate) attempts: u32,
}

/// `sign` with several files: one of these for each.
#[derive(Debug, Serialize)]
pub(crate) struct SignedFile {
    pub(crate) file: String,
    /// The file that has the signature.
    pub(crate) out: String,
    #[serde(flatten)]
    pub(crate) signed: Signed,
}

/// `verify`, when the signature is good.
#[derive(Debug, Serialize)]
pub(crate) struct Verified {
    /// Always true: everything else is an error.
    pub(crate) valid: bool,
    pub(crate) key: String,
    /// Null with `--public-key`, as is all that only the cluster knows.
    pub(crate) key_id: Option<String>,
    pub(crate) version: Option<u32>,
    pub(crate) state: Option<String>,
    /// Why the version was revoked.
    pub(crate) reason: Option<String>,
    pub(crate) public_key: String,
    /// `plain` or `sshsig`.
    pub(crate) format: &'static str,
    /// What an SSHSIG is for.
    pub(crate) namespace: Option<String>,
}

//! The encoding of SSH keys and signatures.

use ssh_encoding::Encode;
use symbolon_files::escape::excerpt;

use super::error::FormatError;

/// The name of Ed25519 keys and signatures (RFC 8709).
pub(super) const ED25519: &str = "ssh-ed25519";

/// SSH `string`s in a row (RFC 4251, section 5).
pub(super) fn strings(fields: &[&[u8]]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for field in fields {
        // Fails only beyond 4 GiB, and every reader refuses the result then.
        let _ = Encode::encode(*field, &mut bytes);
    }
    bytes
}

/// An Ed25519 key or signature.
pub(super) fn ed25519_blob(bytes: &[u8]) -> Vec<u8> {
    strings(&[ED25519.as_bytes(), bytes])
}

pub(super) fn other_type(name: &str) -> FormatError {
    FormatError::NotEd25519 { found: format!("an SSH key or signature of the type {:?}", excerpt(name)) }
}

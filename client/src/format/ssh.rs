//! The boundary to the `ssh-key` crate: its values and errors as ours.

use pem::{EncodeConfig, LineEnding, Pem};
use ssh_encoding::{Decode as _, Encode};
use ssh_key::{Algorithm, HashAlg, SshSig};
use symbolon_files::escape::excerpt;

use super::FormatError;
use super::sshsig::{HashAlgorithm, check_namespace};

/// The name of Ed25519 keys and signatures (RFC 8709).
pub(super) const ED25519: &str = "ssh-ed25519";
const FORM: &str = "SSH signature";
const LABEL: &str = "SSH SIGNATURE";
/// PROTOCOL.sshsig says 76, but OpenSSH writes 70.
const LINE_WIDTH: usize = 70;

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

pub(super) fn armor(blob: &[u8]) -> String {
    let config = EncodeConfig::new().set_line_ending(LineEnding::LF).set_line_wrap(LINE_WIDTH);
    pem::encode_config(&Pem::new(LABEL, blob), config)
}

/// With the `pem` crate, because ssh-key reads only one line width.
pub(super) fn dearmor(text: &[u8]) -> Result<Vec<u8>, FormatError> {
    match pem::parse_many(text).as_deref() {
        Ok([block]) if text.trim_ascii_end().ends_with(format!("-----END {LABEL}-----").as_bytes()) => {
            Ok(block.contents().to_vec())
        }
        _ => Err(malformed("base64 between one BEGIN SSH SIGNATURE line and its END line is expected")),
    }
}

/// Reads an armored signature by an Ed25519 key or security key.
pub(super) fn decode_signature(armored: &[u8]) -> Result<(SshSig, HashAlgorithm), FormatError> {
    decode_signature_by(armored, &[Algorithm::Ed25519, Algorithm::SkEd25519])
}

/// Reads an armored signature by one of these types of key.
pub(super) fn decode_signature_by(armored: &[u8], types: &[Algorithm]) -> Result<(SshSig, HashAlgorithm), FormatError> {
    let blob = dearmor(armored)?;
    let signature = SshSig::decode(&mut blob.as_slice()).map_err(|error| explain(&blob, &error))?;
    check_namespace(signature.namespace())?;
    if signature.version() != SshSig::VERSION {
        return Err(FormatError::SshsigVersion(signature.version()));
    }
    if !signature.reserved().is_empty() {
        return Err(malformed("its reserved field is not empty"));
    }
    let key_type = signature.public_key().algorithm();
    if !types.contains(&key_type) {
        return Err(other_type(key_type.as_str()));
    }
    let mut again = Vec::new();
    let fits_key = signature.algorithm() == key_type || (signature.algorithm().is_rsa() && key_type.is_rsa());
    if signature.encode(&mut again).is_err() || again != blob || !fits_key {
        return Err(malformed("it has surplus bytes, or fields that do not match"));
    }
    let hash = if signature.hash_alg() == HashAlg::Sha256 { HashAlgorithm::Sha256 } else { HashAlgorithm::Sha512 };
    Ok((signature, hash))
}

/// ssh-key's errors do not say which field is at fault, and callers match on that.
fn explain(blob: &[u8], error: &ssh_key::Error) -> FormatError {
    let mut rest = blob.strip_prefix(b"SSHSIG\0\0\0\x01").unwrap_or_default();
    let [key, _namespace, _reserved, hash] = [(); 4].map(|()| Vec::<u8>::decode(&mut rest).ok());
    let key_type = key.and_then(|key| String::decode(&mut key.as_slice()).ok());
    match (error, key_type, hash) {
        (ssh_key::Error::Version { number }, ..) => FormatError::SshsigVersion(*number),
        (ssh_key::Error::Namespace, ..) => FormatError::Namespace { problem: "is empty" },
        (_, Some(name), _) if name != ED25519 => other_type(&name),
        (_, _, Some(name)) if name != b"sha256" && name != b"sha512" => {
            FormatError::HashAlgorithm(excerpt(&String::from_utf8_lossy(&name)))
        }
        _ => malformed("it is cut short or damaged"),
    }
}

pub(super) fn other_type(name: &str) -> FormatError {
    FormatError::NotEd25519 { found: format!("an SSH key or signature of the type {:?}", excerpt(name)) }
}

const fn malformed(problem: &'static str) -> FormatError {
    FormatError::Malformed { form: FORM, problem }
}

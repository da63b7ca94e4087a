//! OpenSSH certificates that a key of the cluster signs.

use std::cell::Cell;
use std::net::IpAddr;

use ed25519_dalek::{SignatureError, Signer};
use rand_core::{OsRng, RngCore as _};
use ssh_key::Signature;
use ssh_key::certificate::{Builder, CertType};
use ssh_key::public::KeyData;
use symbolon_protocol::suite::VerifyingKey;

use crate::format::any::{to_ssh, to_ssh_signature};

/// The most principals that OpenSSH reads.
pub const MAX_PRINCIPALS: usize = 256;

/// Restrictions, which sshd ignores if they are sent as extensions.
pub const CRITICAL_OPTIONS: [&str; 3] = ["force-command", "source-address", "verify-required"];
/// What ssh-keygen grants a user certificate.
pub const DEFAULT_EXTENSIONS: [&str; 5] =
    ["permit-X11-forwarding", "permit-agent-forwarding", "permit-port-forwarding", "permit-pty", "permit-user-rc"];

/// Whether sshd knows an option or an extension, and refuses a certificate in which it has a value.
pub fn is_flag(name: &str) -> bool {
    DEFAULT_EXTENSIONS.contains(&name) || ["no-touch-required", "verify-required"].contains(&name)
}

/// Refuses an option or an extension that OpenSSH cannot read, or would print as something else.
pub fn check_option(name: &str, value: &str) -> Result<(), &'static str> {
    if name.is_empty() || name.contains(char::is_control) || value.contains('\0') {
        return Err("the name of an option or extension must have no control characters, and its value no NUL");
    }
    Ok(())
}

/// The content of a certificate.
pub struct Content {
    pub key: KeyData,
    pub comment: String,
    pub kind: CertType,
    pub serial: u64,
    /// The key ID, which sshd logs.
    pub key_id: String,
    pub principals: Vec<String>,
    /// The validity period, in seconds since 1970.
    pub validity: std::ops::Range<u64>,
    pub critical_options: Vec<(String, String)>,
    pub extensions: Vec<(String, String)>,
}

/// A certificate that waits for the cluster's signature.
pub struct Unsigned {
    content: Content,
    issuer: VerifyingKey,
    nonce: [u8; 32],
    /// What is to be signed.
    pub payload: Vec<u8>,
}

impl Unsigned {
    pub fn new(content: Content, issuer: VerifyingKey) -> Result<Self, String> {
        for (name, value) in content.critical_options.iter().chain(&content.extensions) {
            check_option(name, value)?;
        }
        let mut unsigned = Self { content, issuer, nonce: [0; 32], payload: Vec::new() };
        OsRng.fill_bytes(&mut unsigned.nonce);
        let authority = unsigned.authority(None)?;
        match (unsigned.build(&authority), authority.payload.take()) {
            (Err(error), None) => Err(format!("{error}; is an option given twice?")),
            (_, payload) => Ok(Self { payload: payload.unwrap_or_default(), ..unsigned }),
        }
    }

    /// The certificate, as a line of a `-cert.pub` file.
    pub fn signed(&self, signature: &[u8]) -> Result<String, String> {
        let signature = to_ssh_signature(&self.issuer, signature).map_err(|error| error.to_string())?;
        self.build(&self.authority(Some(signature))?).map_err(|error| error.to_string())
    }

    fn authority(&self, signature: Option<Signature>) -> Result<Authority, String> {
        Ok(Authority {
            key: to_ssh(&self.issuer).map_err(|error| error.to_string())?,
            payload: Cell::new(None),
            signature,
        })
    }

    fn build(&self, authority: &Authority) -> ssh_key::Result<String> {
        let Content { key, comment, kind, serial, key_id, principals, validity, critical_options, extensions } =
            &self.content;
        let mut builder = Builder::new(self.nonce, key.clone(), validity.start, validity.end)?;
        builder.serial(*serial)?.comment(comment)?.cert_type(*kind)?.key_id(key_id)?;
        principals.iter().try_for_each(|principal| builder.valid_principal(principal).map(drop))?;
        critical_options.iter().try_for_each(|(name, value)| builder.critical_option(name, value).map(drop))?;
        extensions.iter().try_for_each(|(name, value)| builder.extension(name, value).map(drop))?;
        builder.sign(authority)?.to_openssh()
    }
}

/// Whether sshd accepts an item of `source-address`.
pub fn is_network(text: &str) -> bool {
    let Some((address, prefix)) = text.split_once('/') else { return text.parse::<IpAddr>().is_ok() };
    match (address.parse(), prefix.parse::<u32>()) {
        (Ok(IpAddr::V4(address)), Ok(prefix @ ..=32)) => address.to_bits().trailing_zeros() >= 32 - prefix,
        (Ok(IpAddr::V6(address)), Ok(prefix @ ..=128)) => address.to_bits().trailing_zeros() >= 128 - prefix,
        _ => false,
    }
}

/// Adapts ssh-key's synchronous signer: a first build records the payload, and a second one inserts the cluster's signature.
struct Authority {
    key: KeyData,
    payload: Cell<Option<Vec<u8>>>,
    signature: Option<Signature>,
}

impl Signer<Signature> for Authority {
    fn try_sign(&self, payload: &[u8]) -> Result<Signature, SignatureError> {
        self.payload.set(Some(payload.to_vec()));
        self.signature.clone().ok_or_else(SignatureError::new)
    }
}

impl From<&Authority> for KeyData {
    fn from(authority: &Authority) -> Self {
        authority.key.clone()
    }
}

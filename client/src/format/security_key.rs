//! OpenSSH security keys (`sk-ssh-ed25519@openssh.com`): the line of such a public key, and the signature file that
//! `ssh-keygen -Y sign` makes with one, as OpenSSH's PROTOCOL.u2f and PROTOCOL.sshsig describe them.

use ssh_key::Algorithm;
use ssh_key::public::KeyData;
use symbolon_files::{public_key, text};
use zeroize::Zeroizing;

use super::error::FormatError;
use super::ssh;
use super::sshsig::{self, HashAlgorithm};

/// The public half of a security key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SecurityKey {
    /// The Ed25519 public key.
    pub public: [u8; 32],
    /// What the key was made for, `ssh:` unless somebody chose otherwise.
    pub application: String,
}

impl SecurityKey {
    /// Whether a text looks like the `.pub` line of a security key.
    #[must_use]
    pub fn is_line(text: &[u8]) -> bool {
        text::decode(text)
            .map(Zeroizing::new)
            .is_ok_and(|text| text.trim_start().starts_with(Algorithm::SkEd25519.as_str()))
    }

    /// Reads the line of a `.pub` file.
    ///
    /// # Errors
    /// [`FormatError`] when it is not exactly one such line.
    pub fn parse(line: &[u8]) -> Result<Self, FormatError> {
        let key = public_key::parse_ssh(&text::decode(line).unwrap_or_default());
        Self::of(key.map_err(|error| FormatError::of_key(error, line.len()))?.key_data())
    }

    fn of(key: &KeyData) -> Result<Self, FormatError> {
        let key = key.sk_ed25519().ok_or_else(|| ssh::other_type(key.algorithm().as_str()))?;
        Ok(Self { public: key.public_key().0, application: key.application().to_owned() })
    }
}

/// The fields of a signature file made by a security key. None of them is verified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Touched {
    /// The key that the file names.
    pub key: SecurityKey,
    /// What the signature is for.
    pub namespace: String,
    /// The hash over the message.
    pub hash_algorithm: HashAlgorithm,
    /// The Ed25519 signature.
    pub signature: [u8; 64],
    /// The authenticator's flags: 1 if the user was present, 4 if the user was verified.
    pub flags: u8,
    /// The authenticator's signature counter.
    pub counter: u32,
}

impl Touched {
    /// Reads an armored signature file.
    ///
    /// # Errors
    /// [`FormatError`] when it is not exactly one SSHSIG by a security key.
    pub fn decode(armored: &[u8]) -> Result<Self, FormatError> {
        let (file, hash_algorithm) = sshsig::decode_signature(armored)?;
        let key = SecurityKey::of(file.public_key())?;
        let namespace = file.namespace().to_owned();
        let Ok([signature @ .., flags, a, b, c, d]) = <[u8; 69]>::try_from(file.signature_bytes()) else {
            return Err(ssh::other_type(file.algorithm().as_str()));
        };
        Ok(Self { key, namespace, hash_algorithm, signature, flags, counter: u32::from_be_bytes([a, b, c, d]) })
    }
}

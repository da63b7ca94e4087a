//! Why a public key or a signature could not be read or written.

use std::fmt;

use symbolon_files::public_key;
use symbolon_protocol::suite::KeySuite;

/// Why a public key or a signature could not be read or written, and what to do about it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum FormatError {
    /// The input is not a public key in a form read here.
    UnknownPublicKey {
        /// Bytes in the input.
        length: usize,
    },
    /// The input is not a signature in a form read here.
    UnknownSignature {
        /// Bytes in the input.
        length: usize,
    },
    /// The input is a private key where a public one is read.
    PrivateKey,
    /// The input is a key or signature, but not of plain Ed25519.
    NotEd25519 {
        /// What the input is instead.
        found: String,
    },
    /// The format was recognised, but the input is malformed.
    Malformed {
        /// The form.
        form: &'static str,
        /// What is wrong with the input.
        problem: &'static str,
    },
    /// The format cannot represent the key's suite.
    Suite {
        /// The form.
        form: &'static str,
        /// The suite.
        suite: KeySuite,
    },
    /// An SSHSIG namespace that OpenSSH would refuse.
    Namespace {
        /// What is wrong with the namespace.
        problem: &'static str,
    },
    /// An SSHSIG of a version that is not known here.
    SshsigVersion(u32),
    /// An SSHSIG made with a hash that is neither SHA-256 nor SHA-512.
    HashAlgorithm(String),
    /// A message hash whose length is not that of the hash algorithm.
    HashLength {
        /// Bytes the algorithm gives.
        expected: usize,
        /// Bytes given.
        found: usize,
    },
}

impl FormatError {
    pub(super) fn of_key(error: public_key::Error, length: usize) -> Self {
        match error {
            public_key::Error::Private => Self::PrivateKey,
            public_key::Error::NotEd25519(found) => Self::NotEd25519 { found },
            public_key::Error::Malformed(form, problem) => Self::Malformed { form, problem },
            _ => Self::UnknownPublicKey { length },
        }
    }
}

impl std::error::Error for FormatError {}

impl fmt::Display for FormatError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UnknownPublicKey { length } => write!(
                f,
                "these {length} bytes are not an Ed25519 public key in a known form; give {}",
                public_key::FORMS
            ),
            Self::UnknownSignature { length } => write!(
                f,
                "these {length} bytes are not a signature in a known form; give all of one, raw, in base64 or in hex, \
                 without a prefix, or an SSH signature file (-----BEGIN SSH SIGNATURE-----). Once decoded, one of Ed25519 \
                 has 64 bytes, and one of ML-DSA 2420, 3309 or 4627"
            ),
            Self::PrivateKey => f.write_str(
                "this is a private key; give the public key instead (it is usually in FILE.pub; `ssh-keygen -y -f FILE` or \
                 `openssl pkey -in FILE -pubout` prints that of another program's key)",
            ),
            Self::NotEd25519 { found } => write!(
                f,
                "this is {found}, and only plain Ed25519 is read (ssh-ed25519, or OID 1.3.101.112); \
                 give the Ed25519 key or a signature by it"
            ),
            Self::Malformed { form, problem } => write!(f, "cannot use the {form}: {problem}"),
            Self::Suite { form, suite } => write!(f, "{form} cannot represent suite {suite}"),
            Self::Namespace { problem } => write!(
                f,
                "the namespace of the SSH signature {problem}; name what the signature is for, \
                 such as \"file\" or \"git\""
            ),
            Self::SshsigVersion(version) => write!(
                f,
                "the SSH signature is of version {version} and only version 1 is read; sign again \
                 with a tool that writes version 1"
            ),
            Self::HashAlgorithm(name) => write!(
                f,
                "the SSH signature was made with the hash {name:?}; sign again with sha512 or \
                 sha256 (`ssh-keygen -Y sign -O hashalg=sha512`)"
            ),
            Self::HashLength { expected, found } => write!(
                f,
                "the message hash has {found} bytes and not {expected}; hash the message with the \
                 algorithm that the SSH signature names"
            ),
        }
    }
}

//! What a key is: its purpose and, if it signs, its suite.

pub use super::origin::KeyOrigin;
use super::purpose::KeyPurpose;
use super::suite::KeySuite;

/// What a key is for, and how it signs. It is fixed when the key is created, and
/// [`KeyId::kind`](crate::id::KeyId::kind) reads it from the key's id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum KeyKind {
    /// A signing key.
    Sign(KeySuite),
    /// A key for authenticated encryption, data keys and secrets.
    Encrypt,
    /// A key for derived keys and MACs.
    Derive,
    /// A key for X25519 key agreement.
    Agree,
}

impl KeyKind {
    /// An Ed25519 signing key: the only kind of state version 1.
    pub const ED25519: Self = Self::Sign(KeySuite::Ed25519);

    /// The purpose of keys of this kind.
    #[must_use]
    pub const fn purpose(self) -> KeyPurpose {
        match self {
            Self::Sign(_) => KeyPurpose::Sign,
            Self::Encrypt => KeyPurpose::Encrypt,
            Self::Derive => KeyPurpose::Derive,
            Self::Agree => KeyPurpose::Agree,
        }
    }

    /// The suite of keys of this kind. Keys that do not sign are shared like Ed25519 keys, and report that suite.
    #[must_use]
    pub const fn suite(self) -> KeySuite {
        match self {
            Self::Sign(suite) => suite,
            Self::Encrypt | Self::Derive | Self::Agree => KeySuite::Ed25519,
        }
    }
}

/// A signing key gets the suite Ed25519.
impl From<KeyPurpose> for KeyKind {
    fn from(purpose: KeyPurpose) -> Self {
        match purpose {
            KeyPurpose::Sign => Self::ED25519,
            KeyPurpose::Encrypt => Self::Encrypt,
            KeyPurpose::Derive => Self::Derive,
            KeyPurpose::Agree => Self::Agree,
        }
    }
}

impl From<KeySuite> for KeyKind {
    fn from(suite: KeySuite) -> Self {
        Self::Sign(suite)
    }
}

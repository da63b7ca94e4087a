//! What a key is for.

use std::str::FromStr;

use super::lifecycle::{Event, KeyState, Verdict, decide};
use crate::base::wire::WireError;

/// The one kind of operation that a key serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
#[non_exhaustive]
pub enum KeyPurpose {
    /// Signatures.
    #[default]
    Sign,
    /// Authenticated encryption, data keys and secrets.
    Encrypt,
    /// Derived keys and MACs.
    Derive,
    /// X25519 key agreement: anybody can encrypt to the public key.
    Agree,
}
crate::wire_enum!(KeyPurpose { 1 => Sign, 2 => Encrypt, 3 => Derive, 4 => Agree });
impl_names!(KeyPurpose { Sign => "sign", Encrypt => "encrypt", Derive => "derive", Agree => "agree" });

impl KeyPurpose {
    /// Every purpose.
    pub const ALL: [Self; 4] = [Self::Sign, Self::Encrypt, Self::Derive, Self::Agree];

    /// Whether losing a version loses data. Every version of such a key is then kept usable until it is destroyed.
    #[must_use]
    pub const fn protects_data(self) -> bool {
        !matches!(self, Self::Sign)
    }

    /// Whether keys with this purpose can have post-quantum versions. An `agree` key cannot, because its senders know
    /// only a public key.
    #[must_use]
    pub const fn can_be_post_quantum(self) -> bool {
        matches!(self, Self::Encrypt | Self::Derive)
    }

    /// Whether a version in this state gets scheduled refreshes and healing.
    #[must_use]
    pub const fn maintains(self, state: KeyState) -> bool {
        match state {
            KeyState::Active | KeyState::Suspended => true,
            KeyState::Rotated | KeyState::Expired | KeyState::Revoked => self.protects_data(),
            KeyState::Pending | KeyState::Destroying | KeyState::Destroyed | KeyState::Failed => false,
        }
    }

    /// Whether a version in this state can get new shares.
    #[must_use]
    pub fn redistributes(self, state: KeyState) -> bool {
        self.maintains(state) || decide(state, Event::Redistribute) != Verdict::No
    }
}

impl FromStr for KeyPurpose {
    type Err = WireError;
    fn from_str(text: &str) -> Result<Self, WireError> {
        let found = Self::ALL.into_iter().find(|purpose| purpose.name() == text);
        found.ok_or(WireError::Invalid("a purpose (sign, encrypt, derive or agree)"))
    }
}

//! Whether a cluster is strict, and how a genesis says so (`docs/spec/strict.md`).

use rand_core::{CryptoRng, RngCore};
use zeroize::Zeroizing;

use crate::base::identity::Identity;
use crate::base::identity::committing::{CommittingKey, committing_identity};
use crate::format::FIRST_STATE_VERSION;
use crate::format::v1::genesis::Genesis;

/// The end of the salt in a strict cluster's genesis.
const MARKER: [u8; 8] = *b"\0strict\x01";

/// Whether signatures need vouchers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Strictness {
    /// A signature on the curve is enough.
    #[default]
    Off,
    /// A signature counts only with a voucher, or from its signer's own connection.
    Strict,
}

impl Strictness {
    /// [`Self::Strict`] if a flag is set.
    #[must_use]
    pub const fn from_flag(is_strict: bool) -> Self {
        if is_strict { Self::Strict } else { Self::Off }
    }

    /// The strictness with which a cluster begins. It may switch later.
    #[must_use]
    pub fn of(genesis: &Genesis) -> Self {
        Self::from_flag(genesis.salt.ends_with(&MARKER))
    }

    /// The strictest cluster in which an identity can act.
    #[must_use]
    pub const fn of_identity(identity: &Identity) -> Self {
        Self::from_flag(CommittingKey::of(identity).is_some())
    }

    /// Whether it is [`Self::Strict`].
    #[must_use]
    pub const fn is_strict(self) -> bool {
        matches!(self, Self::Strict)
    }

    /// The salt of a new genesis, from random bytes.
    #[must_use]
    pub fn salt(self, mut random: [u8; 16]) -> [u8; 16] {
        if let Some(end) = random.last_chunk_mut().filter(|_| self.is_strict()) {
            *end = MARKER;
        }
        random
    }

    /// The identity that a seed has in such a cluster.
    #[must_use]
    pub fn identity(self, seed: &[u8; 32]) -> Identity {
        match self {
            Self::Off => Identity::from_seed(seed),
            Self::Strict => committing_identity(seed),
        }
    }

    /// A new identity for such a cluster.
    pub fn generate(self, rng: &mut (impl RngCore + CryptoRng)) -> Identity {
        let mut seed = Zeroizing::new([0; 32]);
        rng.fill_bytes(&mut *seed);
        self.identity(&seed)
    }

    /// The lowest state version that such a cluster can have.
    #[must_use]
    pub const fn first_state_version(self) -> u32 {
        match self {
            Self::Off => FIRST_STATE_VERSION,
            Self::Strict => 5,
        }
    }
}

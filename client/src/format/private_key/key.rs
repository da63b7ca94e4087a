//! A whole private key, and the checks of its secret.

use ed25519_dalek::SigningKey;
use symbolon_protocol::internal::import::WholeKey;
use symbolon_protocol::suite::{KeySuite, VerifyingKey};
use zeroize::Zeroizing;

use super::errors::{invalid, mismatch, out_of_range, weak};
use crate::base::error::Error;

/// A random 32-byte secret has one byte value this often with a probability of 2^-60. Small numbers and fillers have.
const WEAK_REPEATS: usize = 12;

/// A passphrase. It is wiped when dropped.
pub type Passphrase = Zeroizing<Vec<u8>>;

/// Asks for the passphrase, and is called only for an encrypted key.
pub(super) trait Ask: FnOnce() -> Result<Passphrase, Error> {}

impl<F: FnOnce() -> Result<Passphrase, Error>> Ask for F {}

/// A whole private key, to be imported. Parsing may leave copies of it in this process's memory.
#[derive(Debug)]
pub struct PrivateKey(pub(crate) WholeKey);

impl PrivateKey {
    /// The matching public key, which names the suite.
    #[must_use]
    pub const fn public_key(&self) -> &VerifyingKey {
        self.0.public_key()
    }

    /// Converts the key to another suite of its curve, such as `bip340`.
    ///
    /// # Errors
    /// `invalid_argument` if the suite does not fit the key.
    pub fn with_suite(&self, suite: KeySuite) -> Result<Self, Error> {
        let message =
            || format!("it is a key of suite {}, and cannot become one of suite {suite}", self.public_key().suite());
        self.0.for_suite(suite).map(Self).ok_or_else(|| invalid(&message(), "leave the suite out"))
    }

    /// From an RFC 8032 seed.
    pub(super) fn ed25519(key: &SigningKey) -> Result<Self, Error> {
        check_strength(key.as_bytes())?;
        Self::from_scalar(KeySuite::Ed25519, &Zeroizing::new(key.to_scalar().to_bytes()))
    }

    /// From a big-endian number of any length.
    pub(super) fn ecdsa(suite: KeySuite, number: &[u8]) -> Result<Self, Error> {
        let (excess, digits) = number.split_at(number.len().saturating_sub(32));
        if excess.iter().any(|byte| *byte != 0) {
            return Err(out_of_range());
        }
        let mut scalar = Zeroizing::new([0; 32]);
        scalar.iter_mut().rev().zip(digits.iter().rev()).for_each(|(byte, digit)| *byte = *digit);
        let key = Self::from_scalar(suite, &scalar)?;
        check_strength(&scalar).map(|()| key)
    }

    fn from_scalar(suite: KeySuite, scalar: &[u8; 32]) -> Result<Self, Error> {
        WholeKey::new(suite, scalar).map(Self).ok_or_else(out_of_range)
    }

    /// Compares it with the public key that its file states, if any.
    pub(super) fn matching(self, stated: Option<&[u8]>) -> Result<Self, Error> {
        let own = self.public_key();
        match stated.map(|bytes| VerifyingKey::from_bytes(own.suite(), bytes)) {
            Some(stated) if stated.as_ref().ok() != Some(own) => Err(mismatch()),
            _ => Ok(self),
        }
    }
}

fn check_strength(secret: &[u8; 32]) -> Result<(), Error> {
    let repeats = |value: &u8| secret.iter().filter(|byte| *byte == value).count();
    if secret.iter().map(repeats).max() >= Some(WEAK_REPEATS) {
        return Err(weak("its secret is not random"));
    }
    Ok(())
}

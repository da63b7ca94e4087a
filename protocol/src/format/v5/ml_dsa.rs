//! An ML-DSA version in a certificate core (`docs/spec/ml-dsa.md`).
//!
//! Its `public_key` is the hash of the ML-DSA key. Its words are the verifying shares of the accompanying scalar, the
//! public key of that scalar, the ML-DSA key, and the extension with its seats.

use crate::crypto::group::Group;
use crate::format::v1::certificate::CertificateCore;
use crate::format::words::Word;
use crate::model::public_shares::PublicShares;
use crate::model::suite::{KeySuite, VerifyingKey, ml_dsa};

impl<G: Group> PublicShares<G> {
    /// Decodes the sharing of an ML-DSA version.
    pub(in crate::format) fn of_ml_dsa(core: &CertificateCore) -> Option<Self> {
        let (shares, rest) = core.split_words().0.split_at_checked(core.roster.len())?;
        let (point, key) = rest.split_first()?;
        Self::from_words(&core.roster, *point, &[shares, key].concat())
    }

    /// The `public_key` and `verifying_shares` of a core of a suite, without extensions.
    pub(crate) fn to_core_words(&self, suite: KeySuite) -> (Word, Vec<Word>) {
        let (point, mut words) = self.to_words();
        if !suite.is_ml_dsa() {
            return (point, words);
        }
        words.insert(self.shares.len(), point);
        let key = VerifyingKey::from_bytes(suite, self.holder_keys.as_flattened());
        (key.map(|key| key.short()).unwrap_or_default(), words)
    }
}

impl CertificateCore {
    /// Whether the core names its ML-DSA key, and has the seats of its threshold. So they are never merged.
    pub(in crate::format) fn is_ml_dsa_valid(&self) -> bool {
        self.verifying_key().is_some_and(|key| key.short() == self.public_key)
            && self.pieces().seated().is_some_and(|(seats, _)| Some(seats) == ml_dsa::seats_at(self.threshold))
    }
}

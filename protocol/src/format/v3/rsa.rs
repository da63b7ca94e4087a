//! RSA sharings and dealings in the released records, which hold lists of 32-byte words (`docs/spec/rsa.md`).

use crate::base::wire::{Reader, Wire, joined};
use crate::crypto::pop::Pop;
use crate::crypto::rsa::Modulus;
use crate::format::v1::certificate::CertificateCore;
use crate::format::words::Word;
use crate::model::public_shares::{RsaDealing, RsaSharing};
use crate::model::suite::{KeySuite, VerifyingKey};

crate::wire_struct!(RsaSharing { modulus, share_bits, commitments });
crate::wire_struct!(RsaDealing { offset, commitments });

/// What a READY vote for an RSA share has in place of a proof of possession.
pub(crate) const NO_POSSESSION: Pop = Pop { commitment: [0; 32], response: [0; 32] };

/// The encoding of a value, padded with zeros to whole words.
pub(crate) fn to_words(value: &impl Wire) -> Vec<Word> {
    let mut bytes = joined!(value);
    bytes.resize(bytes.len().next_multiple_of(size_of::<Word>()), 0);
    bytes.as_chunks().0.to_vec()
}

/// The inverse of [`to_words`]; none for words that it does not produce.
pub(crate) fn from_words<T: Wire>(words: &[Word]) -> Option<T> {
    T::take(&mut Reader::new(words.as_flattened())).ok().filter(|value| to_words(value) == words)
}

impl RsaSharing {
    /// How many bits longer than the modulus a share may be. Honest dealers stay below 400.
    const EXTRA_BITS: u32 = 768;

    /// The public key; none unless the modulus and the bound on shares are valid.
    pub(crate) fn verifying_key(&self) -> Option<VerifyingKey> {
        let is_bounded = self.share_bits <= Modulus::bits_of(&self.modulus.0)? + Self::EXTRA_BITS;
        let key = VerifyingKey::from_bytes(KeySuite::Rsa, &self.modulus.0).ok()?;
        (is_bounded && key.as_bytes() == self.modulus.0).then_some(key)
    }
}

impl CertificateCore {
    /// Decodes the sharing of an RSA version; none if it is malformed or does not match the other fields.
    pub(crate) fn rsa_sharing(&self) -> Option<RsaSharing> {
        let sharing: RsaSharing = from_words(&self.verifying_shares)?;
        let is_valid = sharing.verifying_key()?.short() == self.public_key
            && sharing.commitments.len() + 1 == self.threshold.get()
            && sharing.commitments.iter().all(|commitment| commitment.0.len() == sharing.modulus.0.len());
        is_valid.then_some(sharing)
    }
}

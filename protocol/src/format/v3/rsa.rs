//! RSA sharings and dealings in the released records, which hold lists of 32-byte words (`docs/spec/rsa.md`).

use crate::base::id::Threshold;
use crate::base::wire::{Reader, Wire, WireError, Writer, joined};
use crate::crypto::pop::Pop;
use crate::crypto::rsa::{Modulus, RsaError};
use crate::format::v1::certificate::CertificateCore;
use crate::format::v5::certificate::Extensions;
use crate::format::words::Word;
use crate::model::public_shares::{RsaDealing, RsaSharing};
use crate::model::suite::{KeySuite, VerifyingKey};

crate::wire_struct!(RsaDealing { offset, commitments });

impl Wire for RsaSharing {
    fn put(&self, w: &mut Writer) {
        let Self { modulus, share_bits, commitments, generated_at } = self;
        w.raw(&joined!(modulus, share_bits, commitments, Extensions { generated_at: *generated_at, seating: None }));
    }
    fn take(r: &mut Reader<'_>) -> Result<Self, WireError> {
        let (modulus, (share_bits, commitments)) = Wire::take(r)?;
        let Extensions { generated_at, .. } = Wire::take(r)?;
        Ok(Self { modulus, share_bits, commitments, generated_at })
    }
}

/// What a READY vote for an RSA share has in place of a proof of possession.
pub(crate) const NO_POSSESSION: Pop = Pop { commitment: [0; 32], response: [0; 32] };

/// The encoding of a value, padded with zeros to whole words.
pub(crate) fn to_words(value: &impl Wire) -> Vec<Word> {
    let mut bytes = joined!(value);
    bytes.resize(bytes.len().next_multiple_of(size_of::<Word>()), 0);
    bytes.as_chunks().0.to_vec()
}

/// The inverse of [`to_words`].
///
/// # Errors
/// [`RsaError::MalformedWords`] for words that it does not produce.
pub(crate) fn from_words<T: Wire>(words: &[Word]) -> Result<T, RsaError> {
    match T::take(&mut Reader::new(words.as_flattened())) {
        Ok(value) if to_words(&value) == words => Ok(value),
        _ => Err(RsaError::MalformedWords),
    }
}

impl RsaSharing {
    /// How many bits longer than the modulus a share may be. Honest dealers stay below 400.
    const EXTRA_BITS: u32 = 768;

    /// The public key, if the modulus and the bound on shares are valid.
    ///
    /// # Errors
    /// As [`Modulus::bits_of`]. [`RsaError::ShareBoundTooLarge`] or [`RsaError::AmbiguousModulus`].
    pub(crate) fn verifying_key(&self) -> Result<VerifyingKey, RsaError> {
        if self.share_bits > Modulus::bits_of(&self.modulus.0)? + Self::EXTRA_BITS {
            return Err(RsaError::ShareBoundTooLarge);
        }
        match VerifyingKey::from_bytes(KeySuite::Rsa, &self.modulus.0) {
            Ok(key) if key.as_bytes() == self.modulus.0 => Ok(key),
            _ => Err(RsaError::AmbiguousModulus),
        }
    }
}

impl CertificateCore {
    /// For an RSA version that the cluster generated, the threshold at that time. It outlasts every resharing: that
    /// number of the generating nodes together could have computed the key.
    #[must_use]
    pub fn rsa_generation_threshold(&self) -> Option<Threshold> {
        let words = (self.key.suite() == KeySuite::Rsa).then_some(&self.verifying_shares)?;
        from_words::<RsaSharing>(words).ok()?.generated_at
    }

    /// Decodes the sharing of an RSA version, and checks that it matches the other fields.
    ///
    /// # Errors
    /// As [`from_words`] and [`RsaSharing::verifying_key`]. [`RsaError::WrongModulus`], [`RsaError::CommitmentCount`],
    /// or [`RsaError::ElementLength`] for a commitment.
    pub(crate) fn rsa_sharing(&self) -> Result<RsaSharing, RsaError> {
        let sharing: RsaSharing = from_words(&self.verifying_shares)?;
        if sharing.verifying_key()?.short() != self.public_key {
            return Err(RsaError::WrongModulus);
        }
        if sharing.commitments.len() + 1 != self.threshold.get() {
            return Err(RsaError::CommitmentCount);
        }
        if sharing.commitments.iter().any(|commitment| commitment.0.len() != sharing.modulus.0.len()) {
            return Err(RsaError::ElementLength);
        }
        Ok(sharing)
    }
}

//! The message encodings of RFC 8017, section 9: PKCS#1 v1.5, and PSS with MGF1.

use sha2::{Digest as _, Sha256, Sha384, Sha512};

use super::RsaError;

/// A hash function of a signature.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Hash {
    Sha256,
    Sha384,
    Sha512,
}

impl Hash {
    pub(crate) fn digest(self, message: &[u8]) -> Vec<u8> {
        match self {
            Self::Sha256 => Sha256::digest(message).to_vec(),
            Self::Sha384 => Sha384::digest(message).to_vec(),
            Self::Sha512 => Sha512::digest(message).to_vec(),
        }
    }

    /// The length of a digest.
    pub(crate) const fn bytes(self) -> u8 {
        match self {
            Self::Sha256 => 32,
            Self::Sha384 => 48,
            Self::Sha512 => 64,
        }
    }

    fn check_digest(self, digest: &[u8]) -> Result<(), RsaError> {
        if digest.len() == usize::from(self.bytes()) { Ok(()) } else { Err(RsaError::DigestLength) }
    }

    /// The hash function's `AlgorithmIdentifier` in DER, with NULL parameters.
    pub(crate) const fn identifier(self) -> [u8; 15] {
        let last_arc = self.bytes() / 16 - 1;
        [0x30, 13, 6, 9, 0x60, 0x86, 0x48, 1, 0x65, 3, 4, 2, last_arc, 5, 0]
    }

    /// What precedes a digest in its `DigestInfo`.
    pub(crate) fn digest_info_prefix(self) -> Vec<u8> {
        [[0x30, 17 + self.bytes()].as_slice(), &self.identifier(), &[4, self.bytes()]].concat()
    }

    /// Applies the mask MGF1(seed), and clears the bits that a modulus of this size has no room for.
    fn mask(self, block: &mut [u8], seed: &[u8], modulus_bits: u32) {
        let mask = (0..=u32::MAX).flat_map(|counter| self.digest(&[seed, &counter.to_be_bytes()].concat()));
        block.iter_mut().zip(mask).for_each(|(byte, mask): (_, u8)| *byte ^= mask);
        block.iter_mut().take(1).for_each(|first| *first &= 0xff >> ((8 - (modulus_bits - 1) % 8) % 8));
    }
}

const fn bytes_for(bits: u32) -> usize {
    bits.div_ceil(8) as usize
}

/// EMSA-PKCS1-v1_5 of a `digest` that `hash` made, as long as a modulus of `modulus_bits`.
///
/// # Errors
/// [`RsaError::DigestLength`] or [`RsaError::PaddingTooLong`].
pub(crate) fn pkcs1(hash: Hash, digest: &[u8], modulus_bits: u32) -> Result<Vec<u8>, RsaError> {
    hash.check_digest(digest)?;
    let info = [hash.digest_info_prefix().as_slice(), digest].concat();
    let filler = vec![0xff; bytes_for(modulus_bits).checked_sub(info.len() + 3).ok_or(RsaError::PaddingTooLong)?];
    Ok([[0, 1].as_slice(), &filler, &[0], &info].concat())
}

/// EMSA-PSS of a `digest` that `hash` made, as long as a modulus of `modulus_bits`. The `salt` may have any length that
/// fits.
///
/// # Errors
/// [`RsaError::DigestLength`] or [`RsaError::PaddingTooLong`].
pub(crate) fn pss(hash: Hash, digest: &[u8], salt: &[u8], modulus_bits: u32) -> Result<Vec<u8>, RsaError> {
    hash.check_digest(digest)?;
    let seed = hash.digest(&[&[0; 8], digest, salt].concat());
    let length = bytes_for(modulus_bits - 1);
    let zeros = length.checked_sub(seed.len() + salt.len() + 2).ok_or(RsaError::PaddingTooLong)?;
    let mut block = [&vec![0; zeros], [1].as_slice(), salt].concat();
    hash.mask(&mut block, &seed, modulus_bits);
    let leading = vec![0; bytes_for(modulus_bits) - length];
    Ok([leading, block, seed, vec![0xbc]].concat())
}

/// The salt that `encoded` would have if it came from [`pss`]. Encoding again shows whether it did.
///
/// # Errors
/// [`RsaError::PaddingTooLong`] if it has no room for a digest.
pub(crate) fn salt_of(hash: Hash, encoded: &[u8], modulus_bits: u32) -> Result<Vec<u8>, RsaError> {
    let leading = bytes_for(modulus_bits) - bytes_for(modulus_bits - 1);
    let Some([body @ .., _trailer]) = encoded.get(leading..) else { return Err(RsaError::PaddingTooLong) };
    let block_bytes = body.len().checked_sub(hash.bytes().into()).ok_or(RsaError::PaddingTooLong)?;
    let (block, seed) = body.split_at(block_bytes);
    let mut block = block.to_vec();
    hash.mask(&mut block, seed, modulus_bits);
    Ok(block.into_iter().skip_while(|byte| *byte == 0).skip(1).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_digest_has_its_length_and_fits_with_its_salt() {
        let hash = Hash::Sha256;
        assert_eq!(pkcs1(hash, &[1; 31], 2048), Err(RsaError::DigestLength));
        assert_eq!(pss(hash, &[1; 33], &[], 2048), Err(RsaError::DigestLength));
        assert_eq!(pkcs1(hash, &[1; 32], 256), Err(RsaError::PaddingTooLong));
        let longest = pss(hash, &[1; 32], &[2; 222], 2048);
        assert_eq!(longest.and_then(|encoded| salt_of(hash, &encoded, 2048)), Ok(vec![2; 222]));
        assert_eq!(pss(hash, &[1; 32], &[2; 223], 2048), Err(RsaError::PaddingTooLong));
        assert_eq!(salt_of(hash, &[1; 32], 2048), Err(RsaError::PaddingTooLong));
    }
}

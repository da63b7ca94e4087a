//! The message encodings of RFC 8017, section 9: PKCS#1 v1.5, and PSS with MGF1.

use sha2::{Digest as _, Sha256, Sha384, Sha512};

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

    /// Its `AlgorithmIdentifier` in DER, with NULL parameters.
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

/// EMSA-PKCS1-v1_5, as long as the modulus.
pub(crate) fn pkcs1(hash: Hash, digest: &[u8], modulus_bits: u32) -> Option<Vec<u8>> {
    let info = [hash.digest_info_prefix().as_slice(), digest].concat();
    let filler = vec![0xff; bytes_for(modulus_bits).checked_sub(info.len() + 3)?];
    (digest.len() == usize::from(hash.bytes())).then(|| [[0, 1].as_slice(), &filler, &[0], &info].concat())
}

/// EMSA-PSS, as long as the modulus.
pub(crate) fn pss(hash: Hash, digest: &[u8], salt: &[u8], modulus_bits: u32) -> Option<Vec<u8>> {
    let seed = hash.digest(&[&[0; 8], digest, salt].concat());
    let length = bytes_for(modulus_bits - 1);
    let mut block = [&vec![0; length.checked_sub(seed.len() + salt.len() + 2)?], [1].as_slice(), salt].concat();
    hash.mask(&mut block, &seed, modulus_bits);
    let leading = vec![0; bytes_for(modulus_bits) - length];
    (digest.len() == seed.len()).then(|| [leading, block, seed, vec![0xbc]].concat())
}

/// The salt that a PSS encoding would have. Encoding again shows whether it is one.
pub(crate) fn salt_of(hash: Hash, encoded: &[u8], modulus_bits: u32) -> Option<Vec<u8>> {
    let (_, encoded) = encoded.get(bytes_for(modulus_bits) - bytes_for(modulus_bits - 1)..)?.split_last()?;
    let (block, seed) = encoded.split_at_checked(encoded.len().checked_sub(hash.bytes().into())?)?;
    let mut block = block.to_vec();
    hash.mask(&mut block, seed, modulus_bits);
    Some(block.into_iter().skip_while(|byte| *byte == 0).skip(1).collect())
}

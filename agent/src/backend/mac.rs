//! MACs of the lengths that HMAC has. They are not HMAC, whose key would have to be in one place.

use sha2::{Digest as _, Sha224, Sha256, Sha384, Sha512};
use sha3::{Sha3_224, Sha3_256, Sha3_384, Sha3_512};
use subtle::ConstantTimeEq as _;
use symbolon_client::{Client, Error};
use symbolon_protocol::id::KeyVersion;

use super::key::Key;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Hash {
    Sha224,
    Sha256,
    Sha384,
    Sha512,
    Sha3_224,
    Sha3_256,
    Sha3_384,
    Sha3_512,
}

impl Hash {
    /// The SHA-2 function with so many bits.
    pub(crate) fn sha2(bits: &str) -> Option<Self> {
        let all = [("224", Self::Sha224), ("256", Self::Sha256), ("384", Self::Sha384), ("512", Self::Sha512)];
        all.into_iter().find(|(name, _)| *name == bits).map(|(_, hash)| hash)
    }

    /// The SHA-3 function with so many bits.
    pub(crate) fn sha3(bits: &str) -> Option<Self> {
        let all = [("224", Self::Sha3_224), ("256", Self::Sha3_256), ("384", Self::Sha3_384), ("512", Self::Sha3_512)];
        all.into_iter().find(|(name, _)| *name == bits).map(|(_, hash)| hash)
    }

    pub(crate) fn digest(self, input: &[u8]) -> Vec<u8> {
        match self {
            Self::Sha224 => Sha224::digest(input).to_vec(),
            Self::Sha256 => Sha256::digest(input).to_vec(),
            Self::Sha384 => Sha384::digest(input).to_vec(),
            Self::Sha512 => Sha512::digest(input).to_vec(),
            Self::Sha3_224 => Sha3_224::digest(input).to_vec(),
            Self::Sha3_256 => Sha3_256::digest(input).to_vec(),
            Self::Sha3_384 => Sha3_384::digest(input).to_vec(),
            Self::Sha3_512 => Sha3_512::digest(input).to_vec(),
        }
    }
}

/// The tag that tells which hash function a key was created for, by its bits.
pub(crate) const BITS_TAG: &str = "agent.mac-bits";

impl Key {
    pub(crate) fn mac_bits(&self) -> &str {
        self.tag(BITS_TAG).filter(|bits| Hash::sha2(bits).is_some()).unwrap_or("256")
    }

    pub(crate) fn mac_hash(&self) -> Hash {
        Hash::sha2(self.mac_bits()).unwrap_or(Hash::Sha256)
    }
}

/// For SHA-256 this is the tag of `symbolon mac`, and for any other function that tag's hash.
pub(crate) async fn compute(
    client: &Client,
    (key, version): (&Key, Option<KeyVersion>),
    hash: Hash,
    message: &[u8],
) -> Result<(KeyVersion, Vec<u8>), Error> {
    let mac = client.mac_digest(key.name(), version, &Sha256::digest(message).into()).await?;
    Ok((mac.version, if hash == Hash::Sha256 { mac.tag.to_vec() } else { hash.digest(&mac.tag) }))
}

pub(crate) async fn verify(
    client: &Client,
    (key, version): (&Key, KeyVersion),
    hash: Hash,
    (message, tag): (&[u8], &[u8]),
) -> Result<bool, Error> {
    Ok(compute(client, (key, Some(version)), hash, message).await?.1.ct_eq(tag).into())
}

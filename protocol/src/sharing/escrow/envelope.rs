//! Sealing a subshare to one recipient: HPKE (RFC 9180) in base mode, with X-Wing, HKDF-SHA256 and ChaCha20-Poly1305.

use hpke::aead::ChaCha20Poly1305;
use hpke::kdf::HkdfSha256;
use hpke::kem::XWing;
use hpke::{Deserializable as _, Kem, OpModeR, OpModeS, Serializable as _};
use rand_core::{CryptoRng, RngCore};
use zeroize::Zeroizing;

use crate::base::id::Digest;
use crate::base::wire::{Bytes, Reader, Wire, WireError, Writer};
use crate::crypto::rng::Rng;
use crate::sharing::generate::ShareSecret;

const SEED_LABEL: &[u8] = b"symbolon/envelope-key/v1";
const INFO: &[u8] = b"symbolon/envelope/v1";

/// A recipient's public key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SealingKey(Box<<XWing as Kem>::PublicKey>);

/// A recipient's private key. Wiped when dropped.
pub struct OpeningKey(Box<<XWing as Kem>::PrivateKey>);

/// A secret encrypted to one recipient: the encapsulated key, then the ciphertext.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Envelope(Bytes);

wire_newtype!(Envelope, |bytes: Bytes| Ok(Self(bytes)));
impl_fmt!(Debug for OpeningKey, |_| "OpeningKey(not shown)");

impl SealingKey {
    /// Encrypts a secret to this key. `binding` is authenticated as associated data, and is not included.
    pub(crate) fn seal(
        &self,
        binding: &Digest,
        secret: &ShareSecret,
        rng: &mut (impl RngCore + CryptoRng),
    ) -> Option<Envelope> {
        self.seal_bytes(binding, &secret.to_bytes(), rng).map(|sealed| Envelope(Bytes(sealed)))
    }

    /// As [`SealingKey::seal`], for any secret.
    pub(crate) fn seal_bytes(
        &self,
        binding: &Digest,
        secret: &[u8],
        rng: &mut (impl RngCore + CryptoRng),
    ) -> Option<Vec<u8>> {
        let (encapsulated, ciphertext) = hpke::single_shot_seal_with_rng::<ChaCha20Poly1305, HkdfSha256, XWing>(
            &OpModeS::Base,
            &self.0,
            INFO,
            secret,
            binding.as_bytes(),
            &mut Rng(rng),
        )
        .ok()?;
        Some([encapsulated.to_bytes().as_slice(), &ciphertext].concat())
    }
}

impl Wire for SealingKey {
    fn put(&self, w: &mut Writer) {
        w.bytes(&self.0.to_bytes());
    }
    fn take(r: &mut Reader<'_>) -> Result<Self, WireError> {
        const WHAT: &str = "an X-Wing public key";
        let key = <XWing as Kem>::PublicKey::from_bytes(r.bytes(WHAT)?).map_err(|_| WireError::Invalid(WHAT))?;
        Ok(Self(Box::new(key)))
    }
}

impl OpeningKey {
    /// Derives the key from 32 uniform bytes.
    #[must_use]
    pub fn from_seed(seed: &[u8; 32]) -> Self {
        Self(Box::new(XWing::derive_keypair(&Zeroizing::new([SEED_LABEL, seed].concat())).0))
    }

    /// The public half.
    #[must_use]
    pub fn public(&self) -> SealingKey {
        SealingKey(Box::new(XWing::sk_to_pk(&self.0)))
    }

    pub(crate) fn open(&self, binding: &Digest, Envelope(Bytes(bytes)): &Envelope) -> Option<ShareSecret> {
        ShareSecret::from_bytes(&self.open_bytes(binding, bytes)?)
    }

    /// Decrypts what [`SealingKey::seal_bytes`] returned.
    pub(crate) fn open_bytes(&self, binding: &Digest, bytes: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
        type Encapsulated = <XWing as Kem>::EncappedKey;
        let (encapsulated, ciphertext) = bytes.split_at_checked(Encapsulated::size())?;
        let opened = hpke::single_shot_open::<ChaCha20Poly1305, HkdfSha256, XWing>(
            &OpModeR::Base,
            &self.0,
            &Encapsulated::from_bytes(encapsulated).ok()?,
            INFO,
            ciphertext,
            binding.as_bytes(),
        );
        opened.ok().map(Zeroizing::new)
    }
}

//! The ciphertext format, and the client's work before and after the holders'. It follows DiSE (Agrawal et al., CCS
//! 2018).
//!
//! ```text
//! body        AES-256-GCM(H(seed), zero nonce, plaintext)
//! commitment  H(seed, H(body))
//! wrapped     seed XOR the key's output for (context, time lock, commitment, nonce)
//! ```

use aes_gcm::aead::Aead as _;
use aes_gcm::{Aes256Gcm, KeyInit as _};
use rand_core::{CryptoRng, RngCore};
use subtle::ConstantTimeEq as _;
use zeroize::Zeroizing;

use super::session::Output;
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{KeyId, KeyVersion};
use crate::base::wire::Bytes;
use crate::command::operation::{EncryptionContext, Item, Label};
use crate::crypto::hash::hash32;
use crate::format::v2::ciphertext::{Ciphertext, Header};

impl Ciphertext {
    /// Unmasks the seed with the output for [`Header::item`], and checks the commitment.
    ///
    /// # Errors
    /// `verification_failed`.
    pub fn unwrap_seed(self, output: &Output) -> Result<Unwrapped, Refusal> {
        let unwrapped = Unwrapped::new(Seed(xor(&self.header.wrapped, output.expose())), self.body);
        if unwrapped.commitment.ct_eq(&self.header.commitment).into() { Ok(unwrapped) } else { Err(altered()) }
    }

    /// A test of whether an output opens this ciphertext, which hashes the body only once.
    pub(super) fn opener(&self) -> impl Fn(&Output) -> bool {
        let Header { wrapped, commitment: expected, .. } = self.header;
        let body = body_digest(&self.body);
        move |output| commitment(&Seed(xor(&wrapped, output.expose())), &body).ct_eq(&expected).into()
    }
}

fn body_digest(body: &Bytes) -> [u8; 32] {
    *hash32("symbolon/encrypt/body/v1", &[&body.0])
}

fn commitment(seed: &Seed, body_digest: &[u8; 32]) -> [u8; 32] {
    *hash32("symbolon/encrypt/commitment/v1", &[seed.0.as_slice(), body_digest])
}

fn altered() -> Refusal {
    Refusal::new(
        ErrorCode::VerificationFailed,
        "decryption failed: the ciphertext was altered, or its context does not match",
    )
}

fn xor(a: &[u8; 32], b: &[u8; 32]) -> Zeroizing<[u8; 32]> {
    let mut sum = Zeroizing::new(*a);
    sum.iter_mut().zip(b).for_each(|(a, b)| *a ^= b);
    sum
}

/// The secret of one ciphertext. Wiped when dropped.
pub struct Seed(Zeroizing<[u8; 32]>);

impl Seed {
    /// Generates a random seed.
    pub fn generate(rng: &mut (impl RngCore + CryptoRng)) -> Self {
        let mut seed = Zeroizing::new([0; 32]);
        rng.fill_bytes(seed.as_mut_slice());
        Self(seed)
    }

    /// The cipher for the body. Its key encrypts one body only, so the nonce can be constant.
    fn cipher(&self) -> Aes256Gcm {
        Aes256Gcm::new((&*hash32("symbolon/encrypt/body-key/v1", &[self.0.as_slice()])).into())
    }

    /// Encrypts a plaintext.
    ///
    /// # Errors
    /// `too_large` beyond the 64 GiB of AES-GCM.
    pub fn encrypt(self, plaintext: &[u8]) -> Result<Unwrapped, Refusal> {
        let body = self.cipher().encrypt(&[0; 12].into(), plaintext);
        Ok(Unwrapped::new(
            self,
            Bytes(body.map_err(|_| Refusal::new(ErrorCode::TooLarge, "the plaintext is too long"))?),
        ))
    }
}

/// A body with its seed in the clear: before it is wrapped, or after it is unwrapped.
pub struct Unwrapped {
    seed: Seed,
    body: Bytes,
    commitment: [u8; 32],
}

impl Unwrapped {
    fn new(seed: Seed, body: Bytes) -> Self {
        let commitment = commitment(&seed, &body_digest(&body));
        Self { seed, body, commitment }
    }

    /// The item that holders evaluate in order to wrap the seed.
    #[must_use]
    pub const fn item(&self, context: EncryptionContext, not_before_ms: u64) -> Item {
        Item::New(Label { context, not_before_ms, commitment: self.commitment })
    }

    /// Masks the seed with a key version's output for [`Unwrapped::item`].
    #[must_use]
    pub fn wrap_seed(&self, (key, version): (KeyId, KeyVersion), not_before_ms: u64, output: &Output) -> Ciphertext {
        let commitment = self.commitment;
        let wrapped = *xor(&self.seed.0, output.expose());
        let header = Header { key, version, not_before_ms, nonce: output.nonce, commitment, wrapped };
        Ciphertext { header, body: self.body.clone() }
    }

    /// Decrypts the body.
    ///
    /// # Errors
    /// `verification_failed` if the ciphertext's creator committed to an invalid body.
    pub fn plaintext(&self) -> Result<Zeroizing<Vec<u8>>, Refusal> {
        self.seed.cipher().decrypt(&[0; 12].into(), self.body.0.as_slice()).map(Zeroizing::new).map_err(|_| altered())
    }
}

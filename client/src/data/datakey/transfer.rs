//! Passing a data key to somebody outside the cluster: HPKE to their public key, or AES key wrap under a shared key.

use std::convert::Infallible;
use std::fmt;

use aes_kw::{IV_LEN, KekAes128, KekAes192, KekAes256};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hpke::aead::ChaCha20Poly1305;
use hpke::kdf::HkdfSha256;
use hpke::kem::{X25519HkdfSha256, XWing};
use hpke::rand_core::{TryCryptoRng, TryRng};
use hpke::{Deserializable as _, OpModeR, OpModeS, Serializable as _};
use rand_core::{OsRng, RngCore as _};
use symbolon_files::text;
use symbolon_protocol::error::ErrorCode;
use zeroize::Zeroizing;

use crate::base::error::Error;
use crate::format::kem::{Kem, PrivateKey, PublicKey};

/// The `info` with which data keys are sealed.
pub const HPKE_INFO: &[u8] = b"symbolon/datakey/v1";

/// Seals a data key with HPKE in base mode, HKDF-SHA256 and ChaCha20-Poly1305: the encapsulated key, then the ciphertext.
///
/// # Errors
/// `invalid_argument` for a public key that nobody can have the private half of.
pub fn seal(data_key: &[u8], recipient: &PublicKey) -> Result<Vec<u8>, Error> {
    fn with<K: hpke::Kem>(data_key: &[u8], recipient: &PublicKey) -> Option<Vec<u8>> {
        let recipient = K::PublicKey::from_bytes(recipient.as_bytes()).ok()?;
        let seal = hpke::single_shot_seal_with_rng::<ChaCha20Poly1305, HkdfSha256, K>;
        let (encapsulated, ciphertext) =
            seal(&OpModeS::Base, &recipient, HPKE_INFO, data_key, &[], &mut System).ok()?;
        Some([encapsulated.to_bytes().as_slice(), &ciphertext].concat())
    }
    let sealed = match recipient.kem() {
        Kem::X25519 => with::<X25519HkdfSha256>(data_key, recipient),
        Kem::XWing => with::<XWing>(data_key, recipient),
    };
    sealed.ok_or_else(|| Error::new(ErrorCode::InvalidArgument, "the recipient's public key is invalid"))
}

/// Opens what [`seal`] made.
///
/// # Errors
/// `verification_failed`.
pub fn open(sealed: &[u8], key: &PrivateKey) -> Result<Zeroizing<Vec<u8>>, Error> {
    fn with<K: hpke::Kem>(sealed: &[u8], key: &PrivateKey) -> Option<Vec<u8>> {
        let (encapsulated, ciphertext) = sealed.split_at_checked(K::EncappedKey::size())?;
        let encapsulated = K::EncappedKey::from_bytes(encapsulated).ok()?;
        let open = hpke::single_shot_open::<ChaCha20Poly1305, HkdfSha256, K>;
        open(&OpModeR::Base, &key.to_hpke::<K>()?, &encapsulated, HPKE_INFO, ciphertext, &[]).ok()
    }
    let opened = match key.kem() {
        Kem::X25519 => with::<X25519HkdfSha256>(sealed, key),
        Kem::XWing => with::<XWing>(sealed, key),
    };
    opened.map(Zeroizing::new).ok_or_else(does_not_open)
}

fn does_not_open() -> Error {
    Error::new(ErrorCode::VerificationFailed, "the data key does not open: it was altered, or wrapped for another key")
        .with_hint("check that the input and the key belong together")
}

/// The operating system's randomness, in the traits that hpke takes.
struct System;

impl TryRng for System {
    type Error = Infallible;
    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        Ok(OsRng.next_u32())
    }
    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        Ok(OsRng.next_u64())
    }
    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Infallible> {
        OsRng.fill_bytes(bytes);
        Ok(())
    }
}

impl TryCryptoRng for System {}

/// A key-encryption key for AES key wrap (RFC 3394). Wiped when dropped.
pub struct Kek(Zeroizing<Vec<u8>>);

impl fmt::Debug for Kek {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Kek(not shown)")
    }
}

/// Calls a method of the cipher that fits the key's length.
macro_rules! aes_kw {
    ($kek:expr, $method:ident($($argument:expr),*)) => {
        match $kek.0.as_slice() {
            key if key.len() == 16 => KekAes128::try_from(key).and_then(|kek| kek.$method($($argument),*)),
            key if key.len() == 24 => KekAes192::try_from(key).and_then(|kek| kek.$method($($argument),*)),
            key => KekAes256::try_from(key).and_then(|kek| kek.$method($($argument),*)),
        }
    };
}

impl Kek {
    /// Creates a key from 16, 24 or 32 bytes.
    ///
    /// # Errors
    /// `invalid_argument`.
    pub fn new(key: &[u8]) -> Result<Self, Error> {
        if ![16, 24, 32].contains(&key.len()) {
            let message =
                "a key-encryption key has 16, 24 or 32 bytes: raw or hexadecimal, or 16 or 32 in padded base64";
            let hint = "make one with `openssl rand -out FILE 32`; a passphrase is not a key";
            return Err(Error::new(ErrorCode::InvalidArgument, message).with_hint(hint));
        }
        Ok(Self(Zeroizing::new(key.to_vec())))
    }

    /// Reads a key file. Text is never taken as raw bytes, and base64 must end in `=`, so that no file has two readings.
    ///
    /// # Errors
    /// As [`Kek::new`].
    pub fn parse(input: &[u8]) -> Result<Self, Error> {
        let text = text::decode(input).ok().map(Zeroizing::new).filter(|text| text::is_ascii_text(text.as_bytes()));
        let Some(text) = text.as_ref().map(|text| text.trim()) else { return Self::new(input) };
        let decoded = if text.ends_with('=') { STANDARD.decode(text).ok() } else { hex::decode(text).ok() };
        Self::new(&Zeroizing::new(decoded.unwrap_or_default()))
    }

    /// Wraps a data key; the result is 8 bytes longer.
    ///
    /// # Errors
    /// `invalid_argument` unless its length is a multiple of 8, and at least 16.
    pub fn wrap(&self, data_key: &[u8]) -> Result<Vec<u8>, Error> {
        let mut wrapped = vec![0; data_key.len() + IV_LEN];
        if data_key.len() >= 16 && aes_kw!(self, wrap(data_key, &mut wrapped)).is_ok() {
            return Ok(wrapped);
        }
        Err(Error::new(ErrorCode::InvalidArgument, "AES key wrap takes a multiple of 8 bytes, and at least 16"))
    }

    /// Unwraps a data key that [`Self::wrap`] has wrapped.
    ///
    /// # Errors
    /// `verification_failed`.
    pub fn unwrap(&self, wrapped: &[u8]) -> Result<Zeroizing<Vec<u8>>, Error> {
        let mut data_key = Zeroizing::new(vec![0; wrapped.len().saturating_sub(IV_LEN)]);
        let is_open = data_key.len() >= 16 && aes_kw!(self, unwrap(wrapped, &mut data_key)).is_ok();
        if is_open { Ok(data_key) } else { Err(does_not_open()) }
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn key_wrap_gives_the_vectors_of_rfc_3394() {
        let data_key = hex::decode("00112233445566778899aabbccddeeff").unwrap();
        for (bytes, expected) in [
            (16, "1fa68b0a8112b447aef34bd8fb5a7b829d3e862371d2cfe5"),
            (24, "96778b25ae6ca435f92b5b97c050aed2468ab8a17ad84e5d"),
            (32, "64e8c3f9ce0f5ba263e9777905818a2a93c8191e7d6e8ae7"),
        ] {
            let raw: Vec<u8> = (0..bytes).collect();
            for file in [raw.clone(), format!("\u{feff}{}\r\n", hex::encode(&raw)).into_bytes()] {
                let kek = Kek::parse(&file).unwrap();
                let wrapped = kek.wrap(&data_key).unwrap();
                assert_eq!(hex::encode(&wrapped), expected);
                assert_eq!(*kek.unwrap(&wrapped).unwrap(), data_key);
                assert!((0..wrapped.len()).all(|end| kek.unwrap(&wrapped[..end]).is_err()));
            }
        }
        assert!(Kek::parse(b"CorrectHorseBatteryStaple1234567").is_err());
    }

    #[test]
    fn only_the_recipient_opens_a_sealed_key() {
        for kem in [Kem::X25519, Kem::XWing] {
            let key = PrivateKey::generate(kem);
            let sealed = seal(&[7; 32], &key.public()).unwrap();
            assert_eq!(*open(&sealed, &key).unwrap(), [7; 32]);
            assert!(open(&sealed, &PrivateKey::generate(kem)).is_err());
            assert!(open(&sealed[1..], &key).is_err() && open(&[], &key).is_err());
        }
        assert!(seal(&[7; 32], &PublicKey::x25519([0; 32])).is_err());
    }
}

//! How a token encrypts the seal key (`docs/spec/sealing.md`). Tokens differ in their mechanisms, and in who chooses
//! the IV.

use cryptoki::context::Pkcs11 as Module;
use cryptoki::mechanism::aead::GcmParams;
use cryptoki::mechanism::{Mechanism, MechanismType};
use cryptoki::object::ObjectHandle;
use cryptoki::session::Session;
use cryptoki::slot::Slot;
use rand_core::OsRng;
use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq as _;
use symbolon_protocol::id::Digest;
use symbolon_protocol::identity::tagged_hash;
use zeroize::Zeroizing;

use super::describe;
use crate::seal::files::random;
use crate::seal::method::Hex;
use crate::seal::record::NONCE_LEN;
use crate::seal::secret::Secret32;

const DOMAIN: &str = "symbolon/seal/pkcs11/v1";
const TAG_BITS: std::ffi::c_ulong = 128;
/// The length of an AES-GCM ciphertext: the seal key and a tag.
const GCM_BYTES: usize = 32 + 16;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Cipher {
    #[default]
    AesGcm,
    /// AES-CBC without padding, over the seal key and its hash.
    AesCbc,
}

impl Cipher {
    /// The ciphers that a token lists, or all of them if it cannot list its mechanisms.
    pub(super) fn of(module: &Module, slot: Slot) -> Vec<Self> {
        let listed = module.get_mechanism_list(slot).ok();
        let all = [(Self::AesGcm, MechanismType::AES_GCM), (Self::AesCbc, MechanismType::AES_CBC)].into_iter();
        all.filter(|(_, kind)| listed.as_ref().is_none_or(|listed| listed.contains(kind)))
            .map(|(cipher, _)| cipher)
            .collect()
    }

    fn mechanism(self, iv: &mut [u8]) -> Result<Mechanism<'_>, String> {
        match self {
            Self::AesGcm => {
                GcmParams::new(iv, DOMAIN.as_bytes(), TAG_BITS.into()).map(Mechanism::AesGcm).map_err(|e| describe(&e))
            }
            Self::AesCbc => {
                <[u8; 16]>::try_from(&*iv).map(Mechanism::AesCbc).map_err(|_| "the IV has the wrong length".to_owned())
            }
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(in crate::seal) struct Wrapped {
    #[serde(default)]
    mechanism: Cipher,
    nonce: Hex,
    ciphertext: Hex,
}

/// Encrypts with the first cipher and kind of IV that the token accepts.
pub(super) fn wrap(
    session: &Session,
    key: ObjectHandle,
    ciphers: &[Cipher],
    root: &Secret32,
) -> Result<Wrapped, String> {
    let mut fresh = [0; 16];
    random(&mut OsRng, &mut fresh).map_err(|error| error.to_string())?;
    let attempts = [
        (Cipher::AesGcm, fresh.iter().copied().take(NONCE_LEN).collect()),
        // For tokens that overwrite a zeroed IV with their own, and those that append their own to the ciphertext.
        (Cipher::AesGcm, vec![0; NONCE_LEN]),
        (Cipher::AesGcm, Vec::new()),
        (Cipher::AesCbc, fresh.to_vec()),
    ];
    let mut first_failure = None;
    for (cipher, iv) in attempts.into_iter().filter(|(cipher, _)| ciphers.contains(cipher)) {
        match encrypt(session, key, cipher, iv, root) {
            Ok(wrapped) => return Ok(wrapped),
            Err(why) => first_failure = first_failure.or(Some(why)),
        }
    }
    Err(first_failure.unwrap_or_default())
}

fn encrypt(
    session: &Session,
    key: ObjectHandle,
    cipher: Cipher,
    mut iv: Vec<u8>,
    root: &Secret32,
) -> Result<Wrapped, String> {
    let plaintext = Zeroizing::new(match cipher {
        Cipher::AesGcm => root.expose().to_vec(),
        Cipher::AesCbc => [root.expose().as_slice(), check_value(root).as_bytes()].concat(),
    });
    let mut ciphertext =
        session.encrypt(&cipher.mechanism(&mut iv)?, key, &plaintext).map_err(|error| describe(&error))?;
    if cipher == Cipher::AesGcm && ciphertext.len() > GCM_BYTES {
        iv = ciphertext.split_off(GCM_BYTES);
    }
    // An all-zero IV was not chosen at random, and the next seal under this key would repeat it.
    if iv.iter().all(|byte| *byte == 0) {
        return Err("it neither accepts an IV nor chooses one".to_owned());
    }
    Ok(Wrapped { mechanism: cipher, nonce: Hex(iv), ciphertext: Hex(ciphertext) })
}

fn check_value(root: &Secret32) -> Digest {
    tagged_hash(DOMAIN, root.expose())
}

impl Wrapped {
    pub(super) fn ciphertext(&self) -> &[u8] {
        &self.ciphertext.0
    }

    pub(super) fn open(&self, session: &Session, key: ObjectHandle) -> Result<Secret32, String> {
        let mut iv = self.nonce.0.clone();
        let plaintext = session.decrypt(&self.mechanism.mechanism(&mut iv)?, key, self.ciphertext());
        let plaintext = Zeroizing::new(plaintext.map_err(|error| describe(&error))?);
        let root = plaintext.split_at_checked(32).and_then(|(root, check)| {
            Secret32::from_slice(root).filter(|root| match self.mechanism {
                Cipher::AesGcm => check.is_empty(),
                Cipher::AesCbc => check.ct_eq(check_value(root).as_bytes()).into(),
            })
        });
        root.ok_or_else(|| "it is another key, or the file is damaged".to_owned())
    }
}

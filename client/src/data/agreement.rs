//! Opening what anybody can encrypt to an `agree` key's public key: HPKE messages here, age files in [`file`](mod@crate::file).
//!
//! Such a message says nothing about its sender. The holders compute X25519 for any point they are given, so whoever may open one
//! message may open all of that key's.

use aes_gcm::{Aes128Gcm, Aes256Gcm};
use hkdf::{Hkdf, HkdfExtract};
use sha2::Sha256;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::evaluate::{Item, Operation, Output};
use symbolon_protocol::id::{KeyId, KeyVersion, Name, RequestId};
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::limits::MESSAGES_PER_REQUEST;
use zeroize::Zeroizing;

use crate::base::error::Error;
use crate::data::encryption::Decrypted;
use crate::data::wrapped::damaged;
use crate::transport::client::Client;
use crate::trust::{VerifiedKey, bad};

/// The suite id of DHKEM(X25519, HKDF-SHA256).
const KEM_SUITE: &[u8] = b"KEM\x00\x20";
const MODE_BASE: u8 = 0;

/// The cipher of an HPKE message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "clap", derive(clap::ValueEnum))]
#[non_exhaustive]
pub enum HpkeAead {
    /// AEAD id 1.
    #[cfg_attr(feature = "clap", value(name = "aes-128-gcm"))]
    Aes128Gcm = 1,
    /// AEAD id 2.
    #[cfg_attr(feature = "clap", value(name = "aes-256-gcm"))]
    Aes256Gcm = 2,
    /// AEAD id 3.
    #[cfg_attr(feature = "clap", value(name = "chacha20-poly1305"))]
    ChaCha20Poly1305 = 3,
}

/// What the sender of an HPKE message chose.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct HpkeOptions {
    /// The cipher.
    pub aead: HpkeAead,
    /// The `info` of the key schedule.
    pub info: Vec<u8>,
    /// The associated data.
    pub aad: Vec<u8>,
}

impl HpkeOptions {
    /// Options with empty `info` and associated data.
    #[must_use]
    pub const fn new(aead: HpkeAead) -> Self {
        Self { aead, info: Vec::new(), aad: Vec::new() }
    }

    /// Sets the `info` of the key schedule.
    #[must_use]
    pub fn with_info(self, info: impl Into<Vec<u8>>) -> Self {
        Self { info: info.into(), ..self }
    }

    /// Sets the associated data.
    #[must_use]
    pub fn with_aad(self, aad: impl Into<Vec<u8>>) -> Self {
        Self { aad: aad.into(), ..self }
    }
}

/// One X25519 exchange between a sender and a version of the key.
pub(crate) struct Exchange<'a> {
    pub(crate) sender: &'a [u8; 32],
    pub(crate) recipient: &'a [u8; 32],
    pub(crate) shared: &'a [u8; 32],
}

/// What one of the exchanges opened.
pub(crate) struct Agreed<T> {
    pub(crate) opened: T,
    pub(crate) key_id: KeyId,
    pub(crate) version: KeyVersion,
    pub(crate) request_id: RequestId,
}

/// # Key agreement
impl Client {
    /// Opens a single-shot RFC 9180 message in base mode, with DHKEM(X25519, HKDF-SHA256) and HKDF-SHA256. `message` is the
    /// encapsulated key followed by the ciphertext. It names no version, so each is tried, the newest first, in a request of its own.
    ///
    /// # Errors
    /// `verification_failed` if no version opens it. If a version could not be tried, the error that it gave.
    pub async fn open_hpke(&self, key: &Name, message: &[u8], options: &HpkeOptions) -> Result<Decrypted, Error> {
        let (sender, ciphertext) =
            message.split_first_chunk().ok_or_else(|| damaged("the HPKE message is too short"))?;
        let agreed = self.try_versions(key, &[*sender], |_, exchange| open(exchange, ciphertext, options)).await?;
        let Agreed { opened: plaintext, key_id, version, request_id } = agreed.ok_or_else(|| {
            Error::new(ErrorCode::VerificationFailed, format!("no version of key `{key}` opens the message"))
                .with_hint("check the key, the cipher, the info and the associated data, and that it is complete")
        })?;
        Ok(Decrypted { plaintext, key: key.clone(), key_id, version, request_id })
    }

    /// Offers `open` the exchange of each sender, by its index, with each version. A version that fails does not stop the search.
    pub(crate) async fn try_versions<T>(
        &self,
        name: &Name,
        senders: &[[u8; 32]],
        open: impl Fn(usize, &Exchange<'_>) -> Option<T>,
    ) -> Result<Option<Agreed<T>>, Error> {
        // Not the cached view: a sender may already use a version that it lacks.
        let key = self.peek_key(name).await?;
        Operation::Agree.check_key(&key.view.id, name)?;
        let has_shares = |state| !matches!(state, KeyState::Pending | KeyState::Failed | KeyState::Destroyed);
        let mut first_error = None;
        for version in key.view.versions.iter().rev().filter(|version| has_shares(version.state)) {
            match self.try_version(&key, version.number, senders, &open).await {
                Ok(None) => {}
                Ok(found) => return Ok(found),
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        let Some(error) = first_error else { return Ok(None) };
        if error.code() != ErrorCode::WrongState {
            return Err(error);
        }
        Err(error.with_hint(
            "no usable version decrypts it: the data is under the closed version named above, is for another \
                 recipient, or was altered",
        ))
    }

    async fn try_version<T>(
        &self,
        key: &VerifiedKey,
        version: KeyVersion,
        senders: &[[u8; 32]],
        open: &impl Fn(usize, &Exchange<'_>) -> Option<T>,
    ) -> Result<Option<Agreed<T>>, Error> {
        let key_id = key.view.id;
        for (batch, senders) in senders.chunks(MESSAGES_PER_REQUEST).enumerate() {
            let items = senders.iter().copied().map(Item::Value).collect();
            let evaluated = match self.evaluate((key_id, Some(version)), Operation::Agree, items).await {
                // No honest sender's key is refused.
                Err(error) if error.code() == ErrorCode::InvalidArgument => return Err(damaged(error.message())),
                result => result?,
            };
            let core = &evaluated.certified.core;
            let recipient = symbolon_protocol::evaluate::x25519_public_key(&core.public_key);
            let Some(recipient) = recipient.as_ref().filter(|_| core.name == key.view.name) else {
                return Err(bad(format!("returned another key under the name `{}`", key.view.name)).into());
            };
            let opened = senders.iter().zip(&evaluated.outputs).enumerate().find_map(|(index, (sender, shared))| {
                open(batch * MESSAGES_PER_REQUEST + index, &Exchange { sender, recipient, shared: shared.expose() })
            });
            if let Some(opened) = opened {
                return Ok(Some(Agreed { opened, key_id, version, request_id: evaluated.request_id }));
            }
        }
        Ok(None)
    }

    /// The X25519 shared secrets between a version of an `agree` key and up to 64 senders' public keys.
    ///
    /// # Errors
    /// `invalid_argument` for a public key that is not of prime order, which no honest sender has; otherwise as [`Client::decrypt`].
    pub async fn agree(&self, key: &Name, version: KeyVersion, senders: &[[u8; 32]]) -> Result<Vec<Output>, Error> {
        let id = self.key_for(key, &Operation::Agree).await?;
        let items = senders.iter().copied().map(Item::Value).collect();
        Ok(self.evaluate((id, Some(version)), Operation::Agree, items).await?.outputs)
    }
}

/// RFC 9180, sections 4.1 and 5.1. The hpke crate has no call that starts from a finished Diffie-Hellman value.
fn open(exchange: &Exchange<'_>, ciphertext: &[u8], options: &HpkeOptions) -> Option<Zeroizing<Vec<u8>>> {
    let prk = extract(KEM_SUITE, &[], b"eae_prk", exchange.shared);
    let shared = expand::<32>(KEM_SUITE, &prk, b"shared_secret", &[*exchange.sender, *exchange.recipient].concat())?;

    let suite = &[b"HPKE\x00\x20\x00\x01".as_slice(), &(options.aead as u16).to_be_bytes()].concat();
    let psk_id = extract(suite, &[], b"psk_id_hash", &[]);
    let info = extract(suite, &[], b"info_hash", &options.info);
    let context = &[&[MODE_BASE], psk_id.as_slice(), info.as_slice()].concat();
    let secret = &extract(suite, shared.as_slice(), b"secret", &[]);
    let nonce = *expand::<12>(suite, secret, b"base_nonce", context)?;

    // The two crates have different generations of the AEAD traits.
    macro_rules! decrypt {
        ($library:ident, $cipher:ty, $key_bytes:literal) => {{
            use $library::aead::{Aead as _, KeyInit as _, Payload};
            let key = expand::<$key_bytes>(suite, secret, b"key", context)?;
            <$cipher>::new((&*key).into()).decrypt(&nonce.into(), Payload { msg: ciphertext, aad: &options.aad }).ok()
        }};
    }
    let plaintext = match options.aead {
        HpkeAead::Aes128Gcm => decrypt!(aes_gcm, Aes128Gcm, 16),
        HpkeAead::Aes256Gcm => decrypt!(aes_gcm, Aes256Gcm, 32),
        HpkeAead::ChaCha20Poly1305 => decrypt!(chacha20poly1305, chacha20poly1305::ChaCha20Poly1305, 32),
    };
    plaintext.map(Zeroizing::new)
}

fn extract(suite: &[u8], salt: &[u8], label: &[u8], input: &[u8]) -> Zeroizing<[u8; 32]> {
    let mut extract = HkdfExtract::<Sha256>::new(Some(salt));
    [b"HPKE-v1", suite, label, input].into_iter().for_each(|part| extract.input_ikm(part));
    Zeroizing::new(extract.finalize().0.into())
}

fn expand<const N: usize>(suite: &[u8], prk: &[u8; 32], label: &[u8], info: &[u8]) -> Option<Zeroizing<[u8; N]>> {
    let length = u16::try_from(N).ok()?.to_be_bytes();
    let mut output = Zeroizing::new([0; N]);
    let info = [length.as_slice(), b"HPKE-v1", suite, label, info];
    Hkdf::<Sha256>::from_prk(prk).ok()?.expand_multi_info(&info, output.as_mut_slice()).ok()?;
    Some(output)
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    /// The first is RFC 9180, A.1.1. The others were sealed to the same key by pyca/cryptography 48.
    #[test]
    fn messages_of_other_implementations_open() {
        let point = |text: &str| <[u8; 32]>::try_from(hex::decode(text).unwrap()).unwrap();
        let recipient = &point("3948cfe0ad1ddb695d780e59077195da6c56506b027329794ab02bca80815c4d");
        for (aead, aad, sender, shared, ciphertext) in [
            (
                HpkeAead::Aes128Gcm,
                "Count-0",
                "37fda3567bdbd628e88668c3c8d7e97d1d1253b6d4ea6d44c150f741f1bf4431",
                "b3b5c19eab3f088ac18f23f774ff6414ba4fde45404d10085efc3e4dc9c72e35",
                "f938558b5d72f1a23810b4be2ab4f84331acc02fc97babc53a52ae8218a355a96d8770ac83d07bea87e13c512a",
            ),
            (
                HpkeAead::Aes256Gcm,
                "",
                "3a6eb1cfd5d82cdb190b70c886cf8c9b91b12178d1082a8750e2aedba0681007",
                "49943152ecadb3498ffc4ebc90e2232c5fa3ba5dc5d47838c64a77b57818c275",
                "40d7687114b0156f8d9f1d7e8758856bfcd30032cb55412ce728448e5f8df6385570a574fbbb3a0bf97cc4d171",
            ),
            (
                HpkeAead::ChaCha20Poly1305,
                "",
                "37523a374fe1e13ce96d80112b290ead8887b4a01eee9f9864e1824a697d3c14",
                "11bfecff45292068bc8a7894d93515318c3f822b64bc46185a4543966052f22a",
                "603395c38511b185d894ae8343b4ac05d50a694a41d11ec5ed8ec99eb3a8bfac1aecf5f38d2bf4f506fe72d8df",
            ),
        ] {
            let exchange = Exchange { sender: &point(sender), recipient, shared: &point(shared) };
            let open = |options| open(&exchange, &hex::decode(ciphertext).unwrap(), &options);
            let options = HpkeOptions::new(aead).with_info("Ode on a Grecian Urn").with_aad(aad);
            assert_eq!(*open(options.clone()).unwrap(), b"Beauty is truth, truth beauty");
            assert!(open(options.clone().with_info("")).is_none());
            assert!(open(options.with_aad("other")).is_none());
        }
    }
}

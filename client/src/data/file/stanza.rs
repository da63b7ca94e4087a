//! The two stanzas that a key of the cluster opens: `symbolon` for an `encrypt` key, and age's own `X25519` for an `agree` key.

use std::fmt;

use age::Recipient as _;
use age::secrecy::ExposeSecret as _;
use age_core::format::{FILE_KEY_BYTES, FileKey, Stanza};
use age_core::primitives::{aead_decrypt, hkdf_into};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{KeyId, KeyVersion, Name, RequestId};
use symbolon_protocol::purpose::KeyPurpose;
use zeroize::Zeroizing;

use crate::base::error::Error;
use crate::data::agreement::{Agreed, Exchange};
use crate::data::encryption::{Decrypted, EncryptOptions};
use crate::data::wrapped::{DecryptOptions, WrappedKey, damaged};
use crate::format::kem::x25519_to_age;
use crate::transport::client::Client;
use crate::trust::VerifiedKey;

/// The most `symbolon` stanzas of one file that are sent to the cluster.
pub const STANZAS_TRIED: usize = 8;

const SYMBOLON: &str = "symbolon";
const X25519: &str = "X25519";

/// The key of one file, and the cluster key that unwrapped it. Wiped when dropped.
#[non_exhaustive]
pub struct Unlocked {
    pub(crate) file_key: FileKey,
    /// Which stanza opened.
    pub(crate) index: usize,
    /// The name of the cluster's key, according to its certificate.
    pub key: Name,
    /// The id of the cluster's key.
    pub key_id: KeyId,
    /// The version of the cluster's key.
    pub version: KeyVersion,
    /// The request id, as the usage logs record it.
    pub request_id: RequestId,
}

impl fmt::Debug for Unlocked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Unlocked").field("key", &self.key).field("version", &self.version).finish_non_exhaustive()
    }
}

/// Why no stanza opened.
pub(crate) enum Locked {
    /// No stanza is for the expected key and context. The file may be somebody else's.
    NoMatch(Error),
    /// A stanza matched, but could not be unwrapped.
    Failed(Error),
}

impl Locked {
    pub(super) fn into_error(self) -> Error {
        let (Self::NoMatch(error) | Self::Failed(error)) = self;
        error
    }
}

impl From<Error> for Locked {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

/// The `symbolon` stanzas, with their places.
pub(crate) fn wrapped_keys(stanzas: &[Stanza]) -> Result<Vec<(usize, WrappedKey)>, Error> {
    let parse = |(index, stanza): (usize, &Stanza)| {
        let [key] = stanza.args.as_slice() else { return None };
        let wrapped = WrappedKey::from_parts(key, &stanza.body)?;
        (wrapped.ciphertext.plaintext_len() == FILE_KEY_BYTES).then_some((index, wrapped))
    };
    let ours = stanzas.iter().enumerate().filter(|(_, stanza)| stanza.tag == SYMBOLON);
    ours.map(parse).collect::<Option<_>>().ok_or_else(|| damaged("a `symbolon` stanza of the file is malformed"))
}

pub(crate) fn has_x25519(stanzas: &[Stanza]) -> bool {
    stanzas.iter().any(|stanza| stanza.tag == X25519)
}

/// How many stanzas are for a recipient. Some age programs add a random one that nobody opens.
pub(crate) fn recipients(stanzas: &[Stanza]) -> usize {
    stanzas.iter().filter(|stanza| !stanza.tag.ends_with("-grease")).count()
}

pub(crate) fn too_many() -> Error {
    Error::new(ErrorCode::TooLarge, format!("the file has more than {STANZAS_TRIED} `symbolon` stanzas to try"))
        .with_hint("select one with --key")
}

pub(super) fn file_key(bytes: &[u8]) -> Option<FileKey> {
    let bytes = <&[u8; FILE_KEY_BYTES]>::try_from(bytes).ok()?;
    Some(FileKey::init_with_mut(|key| *key = *bytes))
}

fn open_x25519(exchange: &Exchange<'_>, body: &[u8]) -> Option<FileKey> {
    let salt = [*exchange.sender, *exchange.recipient].concat();
    let mut key = Zeroizing::new([0; 32]);
    hkdf_into(&salt, b"age-encryption.org/v1/X25519", exchange.shared, &mut key);
    file_key(aead_decrypt(&key, FILE_KEY_BYTES, body).ok()?.expose_secret())
}

#[expect(deprecated, reason = "age prefers post-quantum recipients, which have no threshold form")]
fn seal_x25519(public_key: &[u8; 32], file_key: &FileKey) -> Option<Stanza> {
    let recipient: age::x25519::Recipient = x25519_to_age(public_key).parse().ok()?;
    recipient.wrap_file_key(file_key).ok()?.0.pop()
}

/// The version and public key that senders should use.
pub(super) fn active_x25519(key: &VerifiedKey) -> Result<(KeyVersion, [u8; 32]), Error> {
    let version = key.active().map(|active| active.core.version);
    x25519_of(key, version)
}

fn x25519_of(key: &VerifiedKey, version: Option<KeyVersion>) -> Result<(KeyVersion, [u8; 32]), Error> {
    version.and_then(|version| Some((version, key.x25519_public_key(version)?))).ok_or_else(|| {
        Error::new(ErrorCode::WrongState, format!("key `{}` has no active version to encrypt to", key.view.name))
    })
}

/// Refuses what a key cannot bind a file to.
pub(crate) fn check_target(key: &VerifiedKey, options: &EncryptOptions) -> Result<(), Error> {
    let name = &key.view.name;
    match key.purpose() {
        KeyPurpose::Agree if *options != EncryptOptions::default() => {
            let message = format!("key `{name}` has purpose `agree`, which enforces no context or time lock");
            Err(Error::new(ErrorCode::InvalidArgument, message).with_hint("use a key with purpose `encrypt`"))
        }
        KeyPurpose::Agree | KeyPurpose::Encrypt => Ok(()),
        other => {
            Err(Error::new(ErrorCode::WrongState, format!("key `{name}` has purpose `{other}` and cannot encrypt"))
                .with_hint("create one with `symbolon key create NAME --purpose encrypt`"))
        }
    }
}

impl Client {
    /// Wraps a file key under the active version of an `encrypt` or `agree` key.
    pub(crate) async fn make_stanza(
        &self,
        name: &Name,
        file_key: &FileKey,
        options: &EncryptOptions,
    ) -> Result<(Stanza, KeyVersion), Error> {
        let key = self.look_up(name).await?;
        check_target(&key, options)?;
        if key.purpose() == KeyPurpose::Agree {
            let (version, public_key) = Box::pin(self.agreed_x25519(&key)).await?;
            let stanza = seal_x25519(&public_key, file_key);
            return Ok((
                stanza.ok_or_else(|| Error::new(ErrorCode::Internal, "the age library rejected a public key"))?,
                version,
            ));
        }
        let wrapped = self.wrap(name, file_key.expose_secret(), options).await?;
        Ok((Stanza { tag: SYMBOLON.to_owned(), args: vec![name.to_string()], body: wrapped.body() }, wrapped.version()))
    }

    /// The active version and public key of an `agree` key. No holder takes part in encrypting to it, so none would
    /// refuse a version that a single node names wrongly.
    async fn agreed_x25519(&self, key: &VerifiedKey) -> Result<(KeyVersion, [u8; 32]), Error> {
        let key = self.without_fallback().show_key(&key.view.name).await?;
        x25519_of(&key, key.any_active().map(|active| active.core.version))
    }

    /// Opens the first stanza that is as expected and that the cluster allows.
    pub(crate) async fn unlock(&self, stanzas: &[Stanza], expected: &DecryptOptions) -> Result<Unlocked, Locked> {
        let mut mismatch = None;
        let mut failure = None;
        let mut tried = 0;
        for (index, wrapped) in wrapped_keys(stanzas)? {
            if let Err(error) = wrapped.check(expected) {
                // A wrong context says more than another key does.
                if mismatch.is_none() || expected.key.as_ref() == Some(&wrapped.key) {
                    mismatch = Some(error);
                }
                continue;
            }
            tried += 1;
            if tried > STANZAS_TRIED {
                return Err(too_many().into());
            }
            match self.unlock_wrapped(index, &wrapped).await {
                Ok(unlocked) => return Ok(unlocked),
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        if let Some(error) = failure {
            return Err(error.into());
        }
        let no_match = |code, message: &str, hint: &str| Error::new(code, message).with_hint(hint);
        let error = match &expected.key {
            Some(name) if has_x25519(stanzas) && self.look_up(name).await?.purpose() == KeyPurpose::Agree => {
                check_target(
                    &*self.look_up(name).await?,
                    &EncryptOptions::default().with_context(expected.context.clone()),
                )?;
                match self.unlock_x25519(stanzas, name).await {
                    Ok(Some(unlocked)) => return Ok(unlocked),
                    Ok(None) => {}
                    // A closed version says nothing about whose file this is.
                    Err(error) if error.code() == ErrorCode::WrongState => return Err(Locked::NoMatch(error)),
                    Err(error) => return Err(error.into()),
                }
                let message = format!("no version of key `{name}` opens the file");
                no_match(ErrorCode::VerificationFailed, &message, "it is for another recipient, or was altered")
            }
            None if has_x25519(stanzas) && mismatch.is_none() => no_match(
                ErrorCode::InvalidArgument,
                "the file is encrypted to an X25519 public key, and does not say which",
                "name the `agree` key with --key KEY",
            ),
            pinned => mismatch.unwrap_or_else(|| {
                let key = pinned.as_ref().map_or_else(|| "a Symbolon key".to_owned(), |name| format!("key `{name}`"));
                let hint = "it is for another recipient or a passphrase, or was altered";
                no_match(ErrorCode::VerificationFailed, &format!("the file is not encrypted under {key}"), hint)
            }),
        };
        Err(Locked::NoMatch(error))
    }

    pub(crate) async fn unlock_wrapped(&self, index: usize, wrapped: &WrappedKey) -> Result<Unlocked, Error> {
        let Decrypted { plaintext, key, key_id, version, request_id } = self.unwrap(wrapped).await?;
        let file_key = file_key(&plaintext).ok_or_else(|| damaged("the stanza holds no file key"))?;
        Ok(Unlocked { file_key, index, key, key_id, version, request_id })
    }

    /// X25519 stanzas are anonymous, so every one is tried with every version.
    pub(crate) async fn unlock_x25519(&self, stanzas: &[Stanza], name: &Name) -> Result<Option<Unlocked>, Error> {
        let parse = |(index, stanza): (usize, &Stanza)| {
            let [sender] = stanza.args.as_slice() else { return None };
            let sender: [u8; 32] = STANDARD_NO_PAD.decode(sender).ok()?.try_into().ok()?;
            Some((sender, index))
        };
        let found = stanzas.iter().enumerate().filter(|(_, stanza)| stanza.tag == X25519).map(parse);
        let (senders, places): (Vec<_>, Vec<_>) =
            found.collect::<Option<_>>().ok_or_else(|| damaged("an X25519 stanza of the file is malformed"))?;
        let open = |sender: usize, exchange: &Exchange<'_>| {
            let index = *places.get(sender)?;
            Some((open_x25519(exchange, &stanzas.get(index)?.body)?, index))
        };
        let unlocked = |Agreed { opened: (file_key, index), key_id, version, request_id }| Unlocked {
            file_key,
            index,
            key: name.clone(),
            key_id,
            version,
            request_id,
        };
        Ok(self.try_versions(name, &senders, open).await?.map(unlocked))
    }
}

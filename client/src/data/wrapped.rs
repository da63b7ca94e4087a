//! A file key or data key as it is stored: its ciphertext, with the key's name and the encryption context in the clear.
//!
//! Storing the context lets [`rewrap`](crate::rewrap) move many files that each have their own. Decryption still has to name it, so
//! that one ciphertext cannot stand in for another.

use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use symbolon_files::escape;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::evaluate::Label;
use symbolon_protocol::id::{KeyVersion, Name};
use symbolon_protocol::wire::{Bytes, decode, encode};

use crate::base::error::Error;
use crate::data::encryption::{Ciphertext, Decrypted, EncryptOptions, EncryptionContext};
use crate::transport::client::Client;

/// How the text of a wrapped key starts.
pub const PREFIX: &str = "symbolon:v1:";

/// What the caller expects of a file or wrapped key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DecryptOptions {
    /// Exactly the context that it was encrypted with.
    pub context: EncryptionContext,
    /// The only key to accept. A file for an `agree` key does not name it, and opens only with this.
    pub key: Option<Name>,
}

impl DecryptOptions {
    /// Sets the encryption context.
    #[must_use]
    pub fn with_context(self, context: EncryptionContext) -> Self {
        Self { context, ..self }
    }

    /// Accepts only this key.
    #[must_use]
    pub fn with_key(self, key: Name) -> Self {
        Self { key: Some(key), ..self }
    }
}

/// A key that is encrypted under a key of the cluster. It holds no secret, and is authenticated only by unwrapping it.
///
/// Its text is `symbolon:v1:KEY:BASE64`.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct WrappedKey {
    /// The key of the cluster.
    pub key: Name,
    /// The encryption context.
    pub context: EncryptionContext,
    /// The ciphertext.
    pub ciphertext: Ciphertext,
}

impl WrappedKey {
    /// The version of the cluster's key.
    #[must_use]
    pub const fn version(&self) -> KeyVersion {
        self.ciphertext.header.version
    }

    /// The context and time lock that it was made with.
    #[must_use]
    pub fn options(&self) -> EncryptOptions {
        EncryptOptions::of(&self.ciphertext.header, self.context.clone())
    }

    pub(crate) fn body(&self) -> Vec<u8> {
        encode(&(Bytes(self.ciphertext.to_bytes()), self.context.clone()))
    }

    pub(crate) fn from_parts(key: &str, body: &[u8]) -> Option<Self> {
        let (Bytes(ciphertext), context) = decode(body).ok()?;
        Label::check_context(&context).ok()?;
        Some(Self { key: Name::new(key).ok()?, context, ciphertext: Ciphertext::from_bytes(&ciphertext).ok()? })
    }

    /// Refuses what the caller does not expect, without a request.
    pub(crate) fn check(&self, expected: &DecryptOptions) -> Result<(), Error> {
        let mismatch = |message: String| Error::new(ErrorCode::VerificationFailed, message);
        if let Some(pinned) = expected.key.as_ref().filter(|pinned| **pinned != self.key) {
            let message = format!("it is encrypted under key `{}`, not `{pinned}`", self.key);
            return Err(mismatch(message).with_hint("check that this is the right input, or name its key"));
        }
        if self.context == expected.context {
            return Ok(());
        }
        let shown = |name: &String| if name.trim() == name { name.clone() } else { format!("{name:?}") };
        let names = escape::excerpt(&self.context.keys().map(shown).collect::<Vec<_>>().join(", "));
        let hint = match self.context.is_empty() {
            true => "it has no context: leave out --context".to_owned(),
            false if self.context.keys().eq(expected.context.keys()) => {
                "the names are right, but a value differs".to_owned()
            }
            false => format!("give --context NAME=VALUE for exactly these names: {names}"),
        };
        Err(mismatch("it was encrypted with another context".to_owned()).with_hint(hint))
    }
}

impl fmt::Display for WrappedKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{}:{}", self.key, STANDARD.encode(self.body()))
    }
}

impl FromStr for WrappedKey {
    type Err = Error;

    /// White space is ignored, so the text may have been folded.
    fn from_str(text: &str) -> Result<Self, Error> {
        let text: String = text.split_whitespace().collect();
        let Some(rest) = text.strip_prefix(PREFIX) else {
            let message = format!("this is not a wrapped data key: it does not start with `{PREFIX}`");
            let hint = "give the ciphertext alone, as `symbolon datakey new KEY --out FILE` saves it";
            return Err(Error::new(ErrorCode::VerificationFailed, message).with_hint(hint));
        };
        let parsed = rest.split_once(':').and_then(|(key, body)| Self::from_parts(key, &STANDARD.decode(body).ok()?));
        parsed.ok_or_else(|| match rest.contains(PREFIX) {
            true => Error::new(ErrorCode::VerificationFailed, "these are several wrapped data keys")
                .with_hint("give one at a time"),
            false => damaged("the wrapped data key is malformed"),
        })
    }
}

/// The error for stored data that cannot be what was written.
pub(crate) fn damaged(what: &str) -> Error {
    Error::new(ErrorCode::VerificationFailed, what).with_hint("it was altered or cut short: use an intact copy")
}

/// Gives the errors of opening stored data hints of their own. A ciphertext names its key itself, and may be wrong about it.
fn explain(error: Error, key: &Name) -> Error {
    let hint = match error.code() {
        ErrorCode::NotFound => {
            "check the profile; otherwise its key version was lost in a restore, or it was altered".to_owned()
        }
        ErrorCode::VerificationFailed => "it was altered: use an intact copy".to_owned(),
        ErrorCode::WrongState if error.details().contains_key(symbolon_protocol::evaluate::NOT_BEFORE) => {
            "try again after that time; nobody can lift a time lock".to_owned()
        }
        ErrorCode::WrongState => format!("`symbolon key show {key}` shows which versions decrypt"),
        _ => return error,
    };
    error.with_hint(hint)
}

impl Client {
    pub(crate) async fn wrap(&self, key: &Name, secret: &[u8], options: &EncryptOptions) -> Result<WrappedKey, Error> {
        let ciphertext = self.encrypt(key, secret, options).await?;
        Ok(WrappedKey { key: key.clone(), context: options.context.clone(), ciphertext })
    }

    /// Opens it with the context that it states; the caller has [checked](WrappedKey::check) that.
    pub(crate) async fn unwrap(&self, wrapped: &WrappedKey) -> Result<Decrypted, Error> {
        let decrypted = self.decrypt(&wrapped.ciphertext, &wrapped.context).await;
        let decrypted = decrypted.map_err(|error| explain(error, &wrapped.key))?;
        if decrypted.key != wrapped.key {
            return Err(damaged(&format!("it names key `{}` and is under key `{}`", wrapped.key, decrypted.key)));
        }
        Ok(decrypted)
    }
}

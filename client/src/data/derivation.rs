//! Derived keys and MACs. Any t holders give the same output, across refreshes, resharing and restores. Each names its key version.

use std::fmt;
use std::str::FromStr;

use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq as _;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::evaluate::{Item, Operation, derive};
use symbolon_protocol::id::{KeyVersion, Name};
use zeroize::Zeroizing;

use crate::base::error::Error;
use crate::transport::client::Client;

/// The options of [`Client::derive`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeriveOptions {
    /// The key version; by default the active one. Name it to get the same key after a rotation.
    pub version: Option<KeyVersion>,
    /// The length: 16 to 1,024 bytes; 32 by default. Keys of different lengths are unrelated.
    pub length: usize,
}

impl Default for DeriveOptions {
    fn default() -> Self {
        Self { version: None, length: 32 }
    }
}

impl DeriveOptions {
    /// Sets the key version.
    #[must_use]
    pub const fn with_version(self, version: KeyVersion) -> Self {
        Self { version: Some(version), ..self }
    }

    /// Sets the length in bytes.
    #[must_use]
    pub const fn with_length(self, length: usize) -> Self {
        Self { length, ..self }
    }
}

/// A derived key. It is wiped when dropped.
#[derive(Clone)]
#[non_exhaustive]
pub struct DerivedKey {
    /// The key.
    pub bytes: Zeroizing<Vec<u8>>,
    /// The version that it was derived from.
    pub version: KeyVersion,
}

impl fmt::Debug for DerivedKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DerivedKey").field("version", &self.version).finish_non_exhaustive()
    }
}

/// A message authentication code, written `vVERSION:HEX`. It is not HMAC. Comparison takes constant time.
#[derive(Debug, Clone, Copy, Eq)]
pub struct Mac {
    /// The key version.
    pub version: KeyVersion,
    /// The tag.
    pub tag: [u8; 32],
}

impl PartialEq for Mac {
    fn eq(&self, other: &Self) -> bool {
        self.version == other.version && self.tag.ct_eq(&other.tag).into()
    }
}

impl fmt::Display for Mac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "v{}:{}", self.version, hex::encode(self.tag))
    }
}

impl FromStr for Mac {
    type Err = Error;
    fn from_str(text: &str) -> Result<Self, Error> {
        let parse = || {
            let (version, tag) = text.strip_prefix('v')?.split_once(':')?;
            Some(Self {
                version: KeyVersion::new(version.parse().ok()?)?,
                tag: hex::decode(tag).ok()?.try_into().ok()?,
            })
        };
        parse().ok_or_else(|| {
            Error::new(
                ErrorCode::InvalidArgument,
                "a MAC must consist of `v`, its key version, `:` and 64 hexadecimal digits",
            )
        })
    }
}

/// # Derived keys and MACs
impl Client {
    /// Derives the key for a path of 1 to 255 bytes. Policies and the usage log see the path.
    ///
    /// # Errors
    /// `permission_denied`, `wrong_state`, `approval_needed` as in [`crate::encryption`], and the
    /// [general errors](Client#the-error-table).
    pub async fn derive(&self, key: &Name, path: &str, options: DeriveOptions) -> Result<DerivedKey, Error> {
        derive::check_length(options.length)?;
        let operation = Operation::Derive { path: path.to_owned() };
        let id = self.key_for(key, &operation).await?;
        let evaluated = self.evaluate((id, options.version), operation, vec![Item::Empty]).await?;
        Ok(DerivedKey { bytes: derive::expand(evaluated.only()?, options.length)?, version: evaluated.key_version().1 })
    }

    /// The MAC of a message under the active version. No node learns anything about the message.
    ///
    /// # Errors
    /// As [`Client::derive`].
    pub async fn mac(&self, key: &Name, message: &[u8]) -> Result<Mac, Error> {
        self.mac_digest(key, None, &Sha256::digest(message).into()).await
    }

    /// Checks a MAC by computing it again, which takes the same right.
    ///
    /// # Errors
    /// `verification_failed` if it is wrong; otherwise as [`Client::derive`].
    pub async fn verify_mac(&self, key: &Name, message: &[u8], mac: &Mac) -> Result<(), Error> {
        self.verify_mac_digest(key, &Sha256::digest(message).into(), mac).await
    }

    /// [`Client::verify_mac`] for the message with this SHA-256 digest.
    ///
    /// # Errors
    /// As [`Client::verify_mac`].
    pub async fn verify_mac_digest(&self, key: &Name, digest: &[u8; 32], mac: &Mac) -> Result<(), Error> {
        if self.mac_digest(key, Some(mac.version), digest).await? == *mac {
            return Ok(());
        }
        let error =
            Error::new(ErrorCode::VerificationFailed, format!("the MAC is not that of this message under key `{key}`"));
        Err(error.with_hint("check that the message, the MAC and the key belong together"))
    }

    /// The MAC of the message with this SHA-256 digest, under a version, by default the active one. It takes two requests: one for
    /// the key that hides the digest, and one for the tag.
    ///
    /// # Errors
    /// As [`Client::derive`].
    pub async fn mac_digest(&self, key: &Name, version: Option<KeyVersion>, digest: &[u8; 32]) -> Result<Mac, Error> {
        let id = self.key_for(key, &Operation::Mac).await?;
        let hiding = self.evaluate((id, version), Operation::MacKey, vec![Item::Empty]).await?;
        let item = derive::mac_item(hiding.only()?, digest);
        let version = hiding.key_version().1;
        let evaluated = self.evaluate((id, Some(version)), Operation::Mac, vec![item]).await?;
        Ok(Mac { version, tag: *evaluated.only()?.expose() })
    }
}

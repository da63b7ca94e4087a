//! Envelope encryption: a random data key for the application's own cipher, and its ciphertext to store beside the data.
//!
//! ```no_run
//! use symbolon_client::encryption::EncryptOptions;
//! use symbolon_client::wrapped::DecryptOptions;
//! use symbolon_client::{Client, Name};
//!
//! # async fn example(client: &Client) -> Result<(), Box<dyn std::error::Error>> {
//! let key = client.new_data_key(&Name::new("orders")?, 32, &EncryptOptions::default()).await?;
//! let stored = key.wrapped.to_string();
//! let again = client.unwrap_data_key(&stored.parse()?, &DecryptOptions::default()).await?;
//! assert_eq!(again.plaintext, key.plaintext);
//! # Ok(())
//! # }
//! ```
//!
//! The data key is drawn in this process and never reaches a node. [`DataKeyCache`] saves requests; [`seal`] and [`Kek`] pass a
//! data key on to somebody who has no identity in the cluster.

mod cache;
mod transfer;

use std::fmt;

use rand_core::{OsRng, RngCore as _};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::Name;
use zeroize::Zeroizing;

pub use self::cache::{CacheLimits, DataKeyCache};
pub use self::transfer::{HPKE_INFO, Kek, open, seal};
use crate::base::error::Error;
use crate::data::encryption::EncryptOptions;
use crate::data::wrapped::{DecryptOptions, WrappedKey};
use crate::transport::client::Client;

/// The lengths of a data key, bytes.
pub const LENGTHS: [usize; 3] = [16, 32, 64];

/// A data key and its ciphertext.
#[derive(Clone)]
#[non_exhaustive]
pub struct DataKey {
    /// The key. It is wiped when dropped.
    pub plaintext: Zeroizing<Vec<u8>>,
    /// The encrypted data key, to be stored beside the data.
    pub wrapped: WrappedKey,
}

impl fmt::Debug for DataKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DataKey").field("wrapped", &self.wrapped).finish_non_exhaustive()
    }
}

/// # Data keys
impl Client {
    /// Generates a data key of one of the [`LENGTHS`], and encrypts it with the active version of `key`.
    ///
    /// # Errors
    /// `invalid_argument` for another length, otherwise as [`Client::encrypt`].
    pub async fn new_data_key(&self, key: &Name, bytes: usize, options: &EncryptOptions) -> Result<DataKey, Error> {
        if !LENGTHS.contains(&bytes) {
            return Err(Error::new(ErrorCode::InvalidArgument, "a data key has 16, 32 or 64 bytes"));
        }
        let mut plaintext = Zeroizing::new(vec![0; bytes]);
        OsRng.fill_bytes(&mut plaintext);
        Ok(DataKey { wrapped: self.wrap(key, &plaintext, options).await?, plaintext })
    }

    /// Decrypts a data key.
    ///
    /// # Errors
    /// `verification_failed` if its key or context is not the expected one, otherwise as [`Client::decrypt`].
    pub async fn unwrap_data_key(&self, wrapped: &WrappedKey, expected: &DecryptOptions) -> Result<DataKey, Error> {
        wrapped.check(expected)?;
        Ok(DataKey { plaintext: self.unwrap(wrapped).await?.plaintext, wrapped: wrapped.clone() })
    }
}

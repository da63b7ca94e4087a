//! Authenticated encryption under a key that exists only as shares. Plaintexts never leave this process.
//!
//! ```no_run
//! use symbolon_client::encryption::{EncryptOptions, EncryptionContext};
//! use symbolon_client::{Client, Name};
//!
//! # async fn example(client: &Client) -> Result<(), Box<dyn std::error::Error>> {
//! let context = EncryptionContext::from([("tenant".to_owned(), "acme".to_owned())]);
//! let options = EncryptOptions::default().with_context(context.clone());
//! let ciphertext = client.encrypt(&Name::new("orders")?, b"card number", &options).await?;
//! assert_eq!(*client.decrypt(&ciphertext, &context).await?.plaintext, b"card number");
//! # Ok(())
//! # }
//! ```
//!
//! Every call here asks for approval if a policy requires it, and then fails with `approval_needed` and an [`Error::proposal`]. The
//! same call succeeds once that is approved.

use std::collections::BTreeMap;
use std::fmt;

use futures::future::join_all;
use rand_core::OsRng;
use symbolon_protocol::error::{ErrorCode, Fault};
use symbolon_protocol::evaluate::{self, Operation, Seed};
pub use symbolon_protocol::evaluate::{Ciphertext, EncryptionContext, Header, Output};
use symbolon_protocol::id::{KeyId, KeyVersion, Name, RequestId};
use symbolon_protocol::limits::MESSAGES_PER_REQUEST;
use zeroize::Zeroizing;

use crate::base::error::Error;
use crate::transport::client::Client;
use crate::trust::VerifiedKey;

/// The longest plaintext of [`Client::encrypt`], bytes. Longer data is encrypted as a file, or under a data key.
pub const PLAINTEXT_BYTES: usize = 64 << 20;

/// What a ciphertext is bound to.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct EncryptOptions {
    /// The encryption context, which decryption must repeat. Policies and the usage log see it, so it must hold no
    /// secret.
    pub context: EncryptionContext,
    /// Nobody can decrypt before this time, milliseconds since 1970.
    pub not_before_ms: Option<u64>,
}

impl EncryptOptions {
    /// Sets the encryption context.
    #[must_use]
    pub fn with_context(self, context: EncryptionContext) -> Self {
        Self { context, ..self }
    }

    /// Sets a time lock, in milliseconds since 1970.
    #[must_use]
    pub fn with_not_before(self, not_before_ms: u64) -> Self {
        Self { not_before_ms: Some(not_before_ms), ..self }
    }

    /// The options under which a ciphertext with this context was made.
    #[must_use]
    pub fn of(header: &Header, context: EncryptionContext) -> Self {
        Self { context, not_before_ms: Some(header.not_before_ms).filter(|time_ms| *time_ms > 0) }
    }
}

/// An authenticated plaintext. It is wiped when dropped.
#[derive(Clone)]
#[non_exhaustive]
pub struct Decrypted {
    /// The data.
    pub plaintext: Zeroizing<Vec<u8>>,
    /// The key's name, according to its certificate. A ciphertext names its own key: check it if only one is expected.
    pub key: Name,
    /// The key's id.
    pub key_id: KeyId,
    /// The key version that decrypted.
    pub version: KeyVersion,
    /// The request id, as the usage logs record it.
    pub request_id: RequestId,
}

impl fmt::Debug for Decrypted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Decrypted").field("key", &self.key).field("version", &self.version).finish_non_exhaustive()
    }
}

/// # Encrypting and decrypting
impl Client {
    /// Encrypts with the active version of a key.
    ///
    /// # Errors
    /// `permission_denied`, `wrong_state` for a key that is not active or has another purpose, `too_large` beyond
    /// [`PLAINTEXT_BYTES`], and the
    /// [general errors](Client#the-error-table).
    pub async fn encrypt(&self, key: &Name, plaintext: &[u8], options: &EncryptOptions) -> Result<Ciphertext, Error> {
        self.encrypt_batch(key, &[(plaintext, options)]).await?.pop().ok_or_else(no_result)
    }

    /// Encrypts any number of plaintexts, 64 to a request.
    ///
    /// # Errors
    /// As [`Client::encrypt`], for the first request that fails.
    pub async fn encrypt_batch(
        &self,
        key: &Name,
        inputs: &[(&[u8], &EncryptOptions)],
    ) -> Result<Vec<Ciphertext>, Error> {
        if inputs.iter().any(|(plaintext, _)| plaintext.len() > PLAINTEXT_BYTES) {
            let message = format!("a plaintext has at most {} MiB", PLAINTEXT_BYTES >> 20);
            return Err(Error::new(ErrorCode::TooLarge, message).with_hint("encrypt it as a file, or under a data key"));
        }
        let id = self.key_for(key, &Operation::Encrypt).await?;
        let mut ciphertexts = Vec::with_capacity(inputs.len());
        for chunk in inputs.chunks(MESSAGES_PER_REQUEST) {
            let mut bodies = Vec::new();
            let mut items = Vec::new();
            for (plaintext, options) in chunk {
                let body = Seed::generate(&mut OsRng).encrypt(plaintext)?;
                let lock_ms = options.not_before_ms.unwrap_or(0);
                items.push(body.item(options.context.clone(), lock_ms));
                bodies.push((body, lock_ms));
            }
            let evaluated = self.evaluate((id, None), Operation::Encrypt, items).await?;
            let wrapped = bodies.iter().zip(&evaluated.outputs);
            ciphertexts.extend(
                wrapped.map(|((body, lock_ms), output)| body.wrap_seed(evaluated.key_version(), *lock_ms, output)),
            );
        }
        Ok(ciphertexts)
    }

    /// Decrypts with the key and version that a ciphertext names.
    ///
    /// # Errors
    /// `verification_failed` if it was altered or has another context; `wrong_state` before its time lock, or if its version does
    /// not decrypt; `permission_denied`; and the
    /// [general errors](Client#the-error-table).
    pub async fn decrypt(&self, ciphertext: &Ciphertext, context: &EncryptionContext) -> Result<Decrypted, Error> {
        self.decrypt_together(&[(ciphertext, context)]).await?.pop().ok_or_else(no_result)?
    }

    /// Decrypts any number of ciphertexts, with one request for every 64 of one key version. Each has its own result, in their order.
    pub async fn decrypt_batch(&self, inputs: &[(&Ciphertext, &EncryptionContext)]) -> Vec<Result<Decrypted, Error>> {
        let mut by_version: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (index, input) in inputs.iter().enumerate() {
            by_version.entry((input.0.header.key, input.0.header.version)).or_default().push((index, *input));
        }
        let mut results = BTreeMap::new();
        for chunk in by_version.values().flat_map(|group| group.chunks(MESSAGES_PER_REQUEST)) {
            let (indexes, inputs): (Vec<usize>, Vec<_>) = chunk.iter().copied().unzip();
            let decrypted = match self.decrypt_together(&inputs).await {
                Ok(decrypted) => decrypted,
                // Holders refuse a request as a whole, perhaps for one of its items.
                Err(error)
                    if inputs.len() > 1
                        && error.code().row().fault == Fault::Caller
                        && error.code() != ErrorCode::ApprovalNeeded =>
                {
                    join_all(inputs.iter().map(|(ciphertext, context)| self.decrypt(ciphertext, context))).await
                }
                Err(error) => vec![Err(error); inputs.len()],
            };
            results.extend(indexes.into_iter().zip(decrypted));
        }
        results.into_values().collect()
    }

    /// One request, for ciphertexts of one key version.
    async fn decrypt_together(
        &self,
        inputs: &[(&Ciphertext, &EncryptionContext)],
    ) -> Result<Vec<Result<Decrypted, Error>>, Error> {
        let Header { key: key_id, version, .. } = inputs.first().ok_or_else(no_result)?.0.header;
        let items = inputs.iter().map(|(ciphertext, context)| ciphertext.header.item((*context).clone())).collect();
        let ciphertexts = Vec::from_iter(inputs.iter().map(|(ciphertext, _)| *ciphertext));
        let evaluated = self.evaluate_for((key_id, Some(version)), Operation::Decrypt, items, &ciphertexts).await?;
        let key = &evaluated.certified.core.name;
        let request_id = evaluated.request_id;
        let open = |((ciphertext, _), output): (&(&Ciphertext, _), &Output)| {
            let plaintext = (*ciphertext).clone().unwrap_seed(output).and_then(|body| body.plaintext());
            let hint = "give exactly the context that it was encrypted with, and check that it is complete";
            let plaintext = plaintext.map_err(|refusal| Error::from(refusal).with_hint(hint).of_request(request_id))?;
            Ok(Decrypted { plaintext, key: key.clone(), key_id, version, request_id })
        };
        Ok(inputs.iter().zip(&evaluated.outputs).map(open).collect())
    }

    /// Re-encrypts a ciphertext, under the active version of `to`, by default of its own key. It keeps its context and
    /// its time lock. This decrypts and encrypts, so it needs both rights, and fails until the time lock has expired.
    ///
    /// # Errors
    /// As [`Client::decrypt`] and [`Client::encrypt`].
    pub async fn rewrap(
        &self,
        ciphertext: &Ciphertext,
        context: &EncryptionContext,
        to: Option<&Name>,
    ) -> Result<Ciphertext, Error> {
        let decrypted = self.decrypt(ciphertext, context).await?;
        let options = EncryptOptions::of(&ciphertext.header, context.clone());
        self.encrypt(to.unwrap_or(&decrypted.key), &decrypted.plaintext, &options).await
    }
}

impl VerifiedKey {
    /// The X25519 public key of a certified version; none unless the key's purpose is key agreement.
    #[must_use]
    pub fn x25519_public_key(&self, version: KeyVersion) -> Option<[u8; 32]> {
        let certified = self.certified(version).filter(|_| self.purpose() == Operation::Agree.purpose())?;
        evaluate::x25519_public_key(&certified.core.public_key)
    }
}

fn no_result() -> Error {
    Error::new(ErrorCode::Internal, "the reply lacks the result for an input")
}

//! Signing for many concurrent callers, such as the connections of a server.

use std::sync::Arc;

use symbolon_protocol::id::Name;
use symbolon_protocol::suite::KeySuite;

use crate::base::error::Error;
use crate::signing::sign::{SignOutcome, Signed};
#[doc(hidden)] // shared with the agent
pub use crate::transport::batching::batcher;
use crate::transport::batching::batcher::{Batcher, Operation, Results};
use crate::transport::client::Client;

/// Merges concurrent calls for one Ed25519 key into requests of up to 64 messages, which cost far less than single ones.
///
/// A lone call is sent at once. Each message is authorised and counted by itself, and a message that is refused fails
/// no other call. Calls that shared a request have the same [`SignOutcome::request_id`], and one record in the usage
/// log.
#[derive(Debug, Clone)]
pub struct BatchSigner {
    client: Arc<Client>,
    lookups: Arc<Batcher<LookUp>>,
    signatures: Arc<Batcher<Sign>>,
}

impl BatchSigner {
    /// Creates a signer whose requests have the deadline, attributes and signing version of `client`.
    #[must_use]
    pub fn new(client: &Client) -> Self {
        Self { client: Arc::new(client.twin()), lookups: Batcher::new(client), signatures: Batcher::new(client) }
    }

    /// Signs one message with a key of any suite.
    ///
    /// # Errors
    /// As [`Client::sign_any_approved`].
    pub async fn sign(&self, key: &Name, message: Vec<u8>) -> Result<Signed, Error> {
        let suite = match self.client.key_cache().suite(key) {
            Some(suite) => suite,
            None => self.lookups.submit(key, ()).await?,
        };
        if suite == KeySuite::Ed25519 {
            return self.signatures.submit(key, message).await;
        }
        Box::pin(self.client.sign_any_approved(key, vec![message])).await
    }
}

/// Finds the suite of a key that is not cached.
struct LookUp;

impl Operation for LookUp {
    type Input = ();
    type Output = KeySuite;
    type Context = ();

    fn context((): &()) {}

    async fn run(client: &Client, key: &Name, inputs: Vec<&()>) -> Result<Results<Self>, Error> {
        Ok(vec![client.suite_of(key).await; inputs.len()])
    }
}

struct Sign;

impl Operation for Sign {
    type Input = Vec<u8>;
    type Output = Signed;
    type Context = ();

    fn context(_: &Vec<u8>) {}

    fn bytes(message: &Vec<u8>) -> usize {
        message.len()
    }

    async fn run(client: &Client, key: &Name, inputs: Vec<&Vec<u8>>) -> Result<Results<Self>, Error> {
        let mut signed = client.sign_any_approved(key, inputs.into_iter().cloned().collect()).await?;
        let signatures = std::mem::take(&mut signed.signatures);
        Ok(signatures.into_iter().map(|one| Ok(SignOutcome { signatures: vec![one], ..signed.clone() })).collect())
    }
}

//! Many signatures: streams of messages in, streams of results out, in the same order.
//!
//! Messages that wait at the same time share a request, and a message that comes alone does not wait for others. Only so many requests are
//! on the way at once; then nothing more is taken from the stream of messages until a result is taken from the other.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::stream::{self, Stream, StreamExt as _};
use symbolon_protocol::id::{KeyVersion, Name};
use symbolon_protocol::identity::{PublicKey, Signature};
use symbolon_protocol::internal::session::MESSAGES_PER_REQUEST as DKLS23_MESSAGES;
use symbolon_protocol::limits;
use symbolon_protocol::multiparty::messages_per_request;
use symbolon_protocol::suite::KeySuite;

use crate::base::error::Error;
use crate::signing::verify::{Signer, signer};
use crate::transport::client::Client;
use crate::trust::VerifiedKey;

/// Requests of one stream that are on the way at once.
const REQUESTS: usize = 16;
/// Signatures that one task verifies in one go.
const VERIFIED_AT_ONCE: usize = 64;
/// The most verification tasks that one stream runs at once.
const VERIFIERS: usize = 8;

/// One result of [`Client::sign_many`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ManySigned {
    /// The signature, which the client has verified.
    pub signature: Signature,
    /// The version that signed, which changes if the key is rotated during the stream.
    pub version: KeyVersion,
    /// The public key of that version.
    pub public_key: PublicKey,
}

/// # Signing many messages
impl Client {
    /// Signs a stream of messages with the active version of a key: one result for each, in order. An error applies to
    /// every message of its request, and the stream continues after it.
    pub fn sign_many<'a>(
        &'a self,
        key: &'a Name,
        messages: impl Stream<Item = Vec<u8>> + Send + 'a,
    ) -> impl Stream<Item = Result<ManySigned, Error>> + Send + 'a {
        let batches =
            messages.ready_chunks(limits::MESSAGES_PER_REQUEST).flat_map(|waiting| stream::iter(in_requests(waiting)));
        let begin = move |batch: Vec<Vec<u8>>| {
            // A task of its own, which ends with the stream: it gives its place to other calls also while nobody takes results.
            let client = self.twin();
            let key = key.clone();
            let (task, results) = async move { client.sign_one_of_many(&key, batch).await }.remote_handle();
            tokio::spawn(task);
            results
        };
        batches.map(begin).buffered(REQUESTS).flat_map(stream::iter)
    }

    /// Like [`in_requests_for`] for a key of this cluster. From state version 3, an ECDSA request has six messages.
    ///
    /// # Errors
    /// The [general errors](Client#the-error-table) of a read.
    pub async fn in_requests_for(&self, key: &Name, messages: Vec<Vec<u8>>) -> Result<Vec<Vec<Vec<u8>>>, Error> {
        let suite = self.suite_of(key).await?;
        let is_dkls23 = suite.is_ecdsa() && self.has_dkls23();
        Ok(split(messages, if is_dkls23 { DKLS23_MESSAGES } else { messages_per_request(suite) }))
    }

    async fn sign_one_of_many(&self, key: &Name, batch: Vec<Vec<u8>>) -> Vec<Result<ManySigned, Error>> {
        let count = batch.len();
        match self.sign_batch(key, batch).await {
            Ok(signed) => {
                let version = signed.version;
                let public_key = signed.public_key;
                let one = |signature| Ok(ManySigned { signature, version, public_key });
                signed.signatures.into_iter().map(one).collect()
            }
            Err(error) => vec![Err(error); count],
        }
    }
}

/// Splits messages, in order, into requests that [`Client::sign_batch`] accepts: many small messages or a few large
/// ones each.
#[must_use]
pub fn in_requests(messages: Vec<Vec<u8>>) -> Vec<Vec<Vec<u8>>> {
    in_requests_for(KeySuite::Ed25519, messages)
}

/// Like [`in_requests`], for a key of any suite, at any state version. A request has one message for ECDSA, four
/// for ML-DSA, and eight for `ed25519-mldsa65` and RSA.
#[must_use]
pub fn in_requests_for(suite: KeySuite, messages: Vec<Vec<u8>>) -> Vec<Vec<Vec<u8>>> {
    split(messages, messages_per_request(suite))
}

fn split(messages: Vec<Vec<u8>>, most: usize) -> Vec<Vec<Vec<u8>>> {
    let mut requests: Vec<Vec<Vec<u8>>> = Vec::new();
    let mut bytes = 0_usize;
    for message in messages {
        let sum = bytes.saturating_add(message.len());
        match requests.last_mut() {
            Some(last) if sum <= limits::MESSAGES_BYTES && last.len() < most => {
                bytes = sum;
                last.push(message);
            }
            _ => {
                bytes = message.len();
                requests.push(vec![message]);
            }
        }
    }
    requests
}

/// Verifies a stream of messages and signatures under a key, on all cores: for each, in order, the version that signed, or none. Ask
/// [`Signer::counts`] whether signatures of that version still count.
pub fn verify_many<'a>(
    key: &'a VerifiedKey,
    signed: impl Stream<Item = (Vec<u8>, Signature)> + Send + 'a,
) -> impl Stream<Item = Option<Signer>> + Send + 'a {
    let key = Arc::new(key.clone());
    let verify = move |some: Vec<(Vec<u8>, Signature)>| {
        let key = Arc::clone(&key);
        let count = some.len();
        async move {
            let check = move || some.iter().map(|(message, signature)| signer(&key, message, signature)).collect();
            // A task that was not run has verified nothing.
            tokio::task::spawn_blocking(check).await.unwrap_or_else(|_| vec![None; count])
        }
    };
    signed.ready_chunks(VERIFIED_AT_ONCE).map(verify).buffered(VERIFIERS).flat_map(stream::iter)
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use symbolon_protocol::lifecycle::KeyState;

    use super::*;
    use crate::signing::verify::tests::signed;
    use crate::trust::tests::verified;

    #[test]
    fn messages_are_split_as_requests_take_them() {
        let sizes = |messages: Vec<usize>| -> Vec<Vec<usize>> {
            let requests = in_requests(messages.into_iter().map(|size| vec![0; size]).collect());
            requests.iter().map(|batch| batch.iter().map(Vec::len).collect()).collect()
        };
        let most = limits::MESSAGES_BYTES;
        assert_eq!(sizes(vec![1, 2, 3]), [[1, 2, 3]]);
        assert_eq!(sizes(vec![most - 1, 1, 1]), [vec![most - 1, 1], vec![1]]);
        // One that no request takes goes alone, and fails alone.
        assert_eq!(sizes(vec![1, most + 1, 1]), [vec![1], vec![most + 1], vec![1]]);
        let many = sizes(vec![1; limits::MESSAGES_PER_REQUEST + 1]);
        assert_eq!(many.iter().map(Vec::len).collect::<Vec<_>>(), [limits::MESSAGES_PER_REQUEST, 1]);
        assert!(sizes(Vec::new()).is_empty());
    }

    #[tokio::test]
    async fn many_are_verified_in_order() {
        let key = verified(50, KeyState::Active);
        let many = (0..500u32).map(|number| {
            let (message, signature) = signed(if number % 7 == 0 { 51 } else { 50 }, &number.to_be_bytes());
            (message, signature)
        });
        let found: Vec<Option<Signer>> = verify_many(&key, stream::iter(many)).collect().await;
        assert_eq!(found.len(), 500);
        for (number, signer) in found.iter().enumerate() {
            assert_eq!(signer.is_some(), number % 7 != 0, "{number}");
        }
        assert!(found.get(1).unwrap().as_ref().unwrap().counts());
    }
}

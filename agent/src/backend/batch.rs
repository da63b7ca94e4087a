//! Concurrent calls with one key and context share a request, whose signature, proofs and log record cost more than a further item does.
//!
//! No call waits for company: a batch forms only from those that arrive while others are under way.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures::future::join_all;
use symbolon_client::encryption::{Ciphertext, EncryptOptions, EncryptionContext};
use symbolon_client::{Client, Error, Name};
use symbolon_protocol::error::{ErrorCode, Fault};
use symbolon_protocol::id::KeyVersion;
use symbolon_protocol::identity::Signature;
use symbolon_protocol::limits::{MESSAGES_BYTES, MESSAGES_PER_REQUEST};
use tokio::sync::oneshot;

use crate::fields::Bytes;

/// Requests under way in one lane before calls queue. Each full batch in the queue adds one.
const WORKERS: usize = 2;

type Lane = (Name, EncryptionContext);
type Results<O> = Vec<Result<<O as Operation>::Output, Error>>;

pub(super) trait Operation: Sized + 'static {
    type Input: Send + Sync;
    type Output: Send;

    /// What it adds to a request, if that can be much.
    fn bytes(_: &Self::Input) -> usize {
        0
    }

    /// Only inputs with the same context share a request, since the usage log has one context for each.
    fn context(input: &Self::Input) -> EncryptionContext;

    /// One result for each input, unless all are refused together.
    fn run(
        client: &Client,
        key: &Name,
        inputs: Vec<&Self::Input>,
    ) -> impl Future<Output = Result<Results<Self>, Error>> + Send;
}

pub(super) struct Encrypt;

impl Operation for Encrypt {
    type Input = (Bytes, EncryptOptions);
    type Output = Ciphertext;

    fn context((_, options): &Self::Input) -> EncryptionContext {
        options.context.clone()
    }

    async fn run(client: &Client, key: &Name, inputs: Vec<&Self::Input>) -> Result<Results<Self>, Error> {
        let inputs: Vec<_> = inputs.into_iter().map(|(plaintext, options)| (plaintext.as_slice(), options)).collect();
        Ok(client.encrypt_batch(key, &inputs).await?.into_iter().map(Ok).collect())
    }
}

pub(super) struct Decrypt;

impl Operation for Decrypt {
    type Input = (Ciphertext, EncryptionContext);
    type Output = Bytes;

    fn context((_, context): &Self::Input) -> EncryptionContext {
        context.clone()
    }

    async fn run(client: &Client, _: &Name, inputs: Vec<&Self::Input>) -> Result<Results<Self>, Error> {
        let inputs: Vec<_> = inputs.into_iter().map(|(ciphertext, context)| (ciphertext, context)).collect();
        let results = client.decrypt_batch(&inputs).await;
        match results
            .iter()
            .filter_map(|result| result.as_ref().err())
            .find(|error| error.code() == ErrorCode::ApprovalNeeded)
        {
            Some(error) => Err(error.clone()),
            None => Ok(results.into_iter().map(|result| result.map(|decrypted| decrypted.plaintext)).collect()),
        }
    }
}

pub(super) struct Sign;

impl Operation for Sign {
    type Input = Vec<u8>;
    type Output = (KeyVersion, Signature);

    fn context(_: &Vec<u8>) -> EncryptionContext {
        EncryptionContext::new()
    }

    fn bytes(message: &Vec<u8>) -> usize {
        message.len()
    }

    async fn run(client: &Client, key: &Name, inputs: Vec<&Self::Input>) -> Result<Results<Self>, Error> {
        let signed = client.sign_approved(key, inputs.into_iter().cloned().collect()).await?;
        Ok(signed.signatures.into_iter().map(|signature| Ok((signed.version, signature))).collect())
    }
}

struct Call<O: Operation> {
    input: O::Input,
    reply: oneshot::Sender<Result<O::Output, Error>>,
}

struct Queue<O: Operation> {
    calls: VecDeque<Call<O>>,
    workers: usize,
}

pub(super) struct Batcher<O: Operation> {
    client: Client,
    /// An approval of a batch would be of no use, because the same batch never forms again.
    for_batches: Client,
    /// Only those that are in use.
    queues: Mutex<HashMap<Lane, Queue<O>>>,
}

impl<O: Operation> Batcher<O> {
    pub(super) fn new(client: &Client) -> Arc<Self> {
        let client = client.with_deadline(client.deadline());
        Arc::new(Self { for_batches: client.without_proposals(), client, queues: Mutex::default() })
    }

    pub(super) async fn submit(self: &Arc<Self>, key: &Name, input: O::Input) -> Result<O::Output, Error> {
        let ((reply, result), lane) = (oneshot::channel(), (key.clone(), O::context(&input)));
        {
            let mut queues = self.queues();
            let queue = queues.entry(lane.clone()).or_insert_with(|| Queue { calls: VecDeque::new(), workers: 0 });
            queue.calls.push_back(Call { input, reply });
            if queue.workers < WORKERS || queue.calls.len().is_multiple_of(MESSAGES_PER_REQUEST) {
                queue.workers += 1;
                tokio::spawn(Arc::clone(self).work(lane));
            }
        }
        // A little longer than a request, whose own error says more.
        let waited = tokio::time::timeout(self.client.deadline().mul_f32(1.2), result).await;
        let late = || Err(Error::new(ErrorCode::DeadlineExceeded, "the cluster did not answer in time"));
        waited.ok().and_then(Result::ok).unwrap_or_else(late)
    }

    async fn work(self: Arc<Self>, lane: Lane) {
        while let Some(calls) = self.next_batch(&lane) {
            let results = self.run(&lane.0, calls.iter().map(|call| &call.input).collect()).await;
            for (call, result) in calls.into_iter().zip(results) {
                let _ = call.reply.send(result);
            }
        }
    }

    /// None ends the worker.
    fn next_batch(&self, lane: &Lane) -> Option<Vec<Call<O>>> {
        let mut queues = self.queues();
        let queue = queues.get_mut(lane)?;
        queue.calls.retain(|call| !call.reply.is_closed());
        if queue.calls.is_empty() {
            queue.workers -= 1;
            if queue.workers == 0 {
                queues.remove(lane);
            }
            return None;
        }
        let mut bytes = 0;
        let fitting = queue.calls.iter().take(MESSAGES_PER_REQUEST).take_while(|call| {
            bytes += O::bytes(&call.input);
            bytes <= MESSAGES_BYTES
        });
        let count = fitting.count().max(1);
        Some(queue.calls.drain(..count).collect())
    }

    async fn run(&self, key: &Name, inputs: Vec<&O::Input>) -> Results<O> {
        let client = if inputs.len() > 1 { &self.for_batches } else { &self.client };
        match O::run(client, key, inputs.clone()).await {
            Ok(results) => results,
            // Holders refuse a request as a whole, and no call must fail for another's fault.
            Err(error) if inputs.len() > 1 && error.code().row().fault == Fault::Caller => {
                let mut alone = Vec::new();
                for input in inputs {
                    alone.push(O::run(&self.client, key, vec![input]));
                }
                join_all(alone).await.into_iter().flat_map(|one| one.unwrap_or_else(|error| vec![Err(error)])).collect()
            }
            Err(error) => inputs.iter().map(|_| Err(error.clone())).collect(),
        }
    }

    fn queues(&self) -> MutexGuard<'_, HashMap<Lane, Queue<O>>> {
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

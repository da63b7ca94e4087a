//! Concurrent calls with one key and context share a request, whose signature, proofs and log record cost more than a further item does.
//!
//! A call to an idle lane goes at once. Under load, calls go in two batches of equal size, so that one is prepared while the cluster
//! works on the other. Logins are [paced](Operation::PACE) instead.

use std::collections::{HashMap, VecDeque};
use std::hash::Hash;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::join_all;
use symbolon_client::encryption::{Ciphertext, EncryptOptions, EncryptionContext};
use symbolon_client::logins::{LoginRoleRecord, NewSession};
use symbolon_client::{Client, Error, Name};
use symbolon_protocol::error::{ErrorCode, Fault};
use symbolon_protocol::id::{Digest, KeyVersion};
use symbolon_protocol::limits::{LOGINS_PER_REQUEST, MESSAGES_BYTES, MESSAGES_PER_REQUEST, REQUEST_BODY_BYTES};
use symbolon_protocol::wire::encode;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until};

use crate::fields::Bytes;

/// A key or login role, and what else the inputs of a request have in common.
type Lane<O> = (Name, <O as Operation>::Context);
type Results<O> = Vec<Result<<O as Operation>::Output, Error>>;

pub(crate) trait Operation: Sized + 'static {
    type Input: Send + Sync;
    type Output: Send;
    type Context: Clone + Eq + Hash + Send + Sync;

    const MAX_ITEMS: usize = MESSAGES_PER_REQUEST;
    const MAX_BYTES: usize = MESSAGES_BYTES;
    /// While calls overlap, one request goes in this time, unless a full one waits.
    const PACE: Option<Duration> = None;

    /// What it adds to a request, if that can be much.
    fn bytes(_: &Self::Input) -> usize {
        0
    }

    /// Only inputs with the same context share a request. The usage log has one context for each.
    fn context(input: &Self::Input) -> Self::Context;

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
    type Context = EncryptionContext;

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
    type Context = EncryptionContext;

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
    type Output = (KeyVersion, Vec<u8>);
    type Context = ();

    fn context(_: &Vec<u8>) {}

    fn bytes(message: &Vec<u8>) -> usize {
        message.len()
    }

    async fn run(client: &Client, key: &Name, inputs: Vec<&Self::Input>) -> Result<Results<Self>, Error> {
        let signed = client.sign_any_approved(key, inputs.into_iter().cloned().collect()).await?;
        Ok(signed.signatures.into_iter().map(|signature| Ok((signed.version, signature))).collect())
    }
}

/// Opens a session. An entry in the log costs every node far more than a further login in it.
pub(crate) struct LogIn;

impl Operation for LogIn {
    type Input = (Arc<LoginRoleRecord>, NewSession);
    type Output = ();
    type Context = Digest;

    const MAX_ITEMS: usize = LOGINS_PER_REQUEST;
    const MAX_BYTES: usize = REQUEST_BODY_BYTES / 2;
    const PACE: Option<Duration> = Some(Duration::from_millis(125));

    /// A login that met earlier requirements must not be sent under today's.
    fn context((checked, _): &Self::Input) -> Digest {
        checked.requirements()
    }

    fn bytes((_, session): &Self::Input) -> usize {
        encode(session).len()
    }

    async fn run(client: &Client, _: &Name, inputs: Vec<&Self::Input>) -> Result<Results<Self>, Error> {
        let Some((checked, _)) = inputs.first() else { return Ok(Vec::new()) };
        client.open_sessions(checked, inputs.iter().map(|(_, session)| session.clone()).collect()).await?;
        Ok(vec![Ok(()); inputs.len()])
    }
}

struct Call<O: Operation> {
    input: O::Input,
    reply: oneshot::Sender<Result<O::Output, Error>>,
}

struct Queue<O: Operation> {
    calls: VecDeque<Call<O>>,
    /// Calls whose request is under way.
    sent: usize,
    /// The most calls that were recently queued or under way together.
    peak: usize,
}

impl<O: Operation> Queue<O> {
    /// The next batch, if one is due.
    fn next_batch(&mut self) -> Option<Vec<Call<O>>> {
        self.calls.retain(|call| !call.reply.is_closed());
        self.peak = self.peak.max(self.sent + self.calls.len());
        let size = if O::PACE.is_some() { O::MAX_ITEMS } else { (self.peak / 2).clamp(1, O::MAX_ITEMS) };
        if self.calls.is_empty() || (self.sent > 0 && self.calls.len() < size) {
            return None;
        }
        let mut bytes = 0;
        let fitting = self.calls.iter().take(size).take_while(|call| {
            bytes += O::bytes(&call.input);
            bytes <= O::MAX_BYTES
        });
        let count = fitting.count().max(1);
        self.sent += count;
        Some(self.calls.drain(..count).collect())
    }
}

pub(crate) struct Batcher<O: Operation> {
    client: Client,
    /// An approval of a batch would be of no use, because the same batch never forms again.
    for_batches: Client,
    /// Only those that are in use.
    queues: Mutex<HashMap<Lane<O>, Queue<O>>>,
}

impl<O: Operation> Batcher<O> {
    pub(crate) fn new(client: &Client) -> Arc<Self> {
        let client = client.with_deadline(client.deadline());
        Arc::new(Self { for_batches: client.without_proposals(), client, queues: Mutex::default() })
    }

    pub(crate) async fn submit(self: &Arc<Self>, key: &Name, input: O::Input) -> Result<O::Output, Error> {
        let ((reply, result), lane) = (oneshot::channel(), (key.clone(), O::context(&input)));
        self.dispatch(lane, |queue| queue.calls.push_back(Call { input, reply }));
        // A little longer than a request, whose own error says more.
        let waited = tokio::time::timeout(self.client.deadline().mul_f32(1.2), result).await;
        let late = || Err(Error::new(ErrorCode::DeadlineExceeded, "the cluster did not answer in time"));
        waited.ok().and_then(Result::ok).unwrap_or_else(late)
    }

    /// Changes a lane's queue, and sends the batches that are then due.
    fn dispatch(self: &Arc<Self>, lane: Lane<O>, change: impl FnOnce(&mut Queue<O>)) {
        let mut queues = self.queues();
        let queue = queues.entry(lane.clone()).or_insert_with(|| Queue { calls: VecDeque::new(), sent: 0, peak: 0 });
        change(queue);
        while let Some(calls) = queue.next_batch() {
            tokio::spawn(Arc::clone(self).send(lane.clone(), calls));
        }
        if queue.sent == 0 {
            queues.remove(&lane);
        }
    }

    async fn send(self: Arc<Self>, lane: Lane<O>, calls: Vec<Call<O>>) {
        let started = Instant::now();
        let (count, results) = (calls.len(), self.run(&lane.0, calls.iter().map(|call| &call.input).collect()).await);
        // Before the replies, so that a caller who waits for each is never slowed down.
        let overlaps = || count > 1 || self.queues().get(&lane).is_some_and(|queue| !queue.calls.is_empty());
        let pace = O::PACE.filter(|_| overlaps());
        for (call, result) in calls.into_iter().zip(results) {
            let _ = call.reply.send(result);
        }
        if let Some(pace) = pace {
            sleep_until(started + pace).await;
        }
        self.dispatch(lane, |queue| {
            queue.sent -= count;
            if queue.sent == 0 {
                queue.peak -= queue.peak.div_ceil(4);
            }
        });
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

    fn queues(&self) -> MutexGuard<'_, HashMap<Lane<O>, Queue<O>>> {
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::collections::BTreeMap;

    use symbolon_protocol::identity::{Identity, PublicKey};
    use symbolon_protocol::request::{LoginMethod, LoginRole, SessionKey};
    use symbolon_protocol::wire::decode;

    use super::*;

    /// A login that was checked while the subject's secret id had this hash.
    fn login(secret_id: u8) -> <LogIn as Operation>::Input {
        let role = LoginRole::new(Name::new("hosts").unwrap(), LoginMethod::AppRole);
        let secret_ids = BTreeMap::from([("host".to_owned(), Digest::from_bytes([secret_id; 32]))]);
        let record = encode(&((role, secret_ids), (1_u64, BTreeMap::<PublicKey, u64>::new())));
        let key = SessionKey::of(&Identity::from_seed(&[secret_id; 32]));
        (Arc::new(decode(&record).unwrap()), NewSession::new("host", key))
    }

    #[test]
    fn logins_that_met_different_requirements_share_no_request() {
        assert_eq!(LogIn::context(&login(1)), LogIn::context(&login(1)));
        assert_ne!(LogIn::context(&login(1)), LogIn::context(&login(2)));
    }
}

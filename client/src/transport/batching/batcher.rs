//! Concurrent calls with one key and context share a request, whose signature, proofs and log record cost more than a
//! further item does.
//!
//! A call to an idle lane goes at once. Under load, calls go in two batches of equal size, so that one is prepared
//! while the cluster works on the other. An operation can be [paced](Operation::PACE) instead.

use std::collections::HashMap;
use std::fmt;
use std::hash::Hash;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures::future::join_all;
use symbolon_protocol::error::{ErrorCode, Fault};
use symbolon_protocol::id::Name;
use symbolon_protocol::limits::{MESSAGES_BYTES, MESSAGES_PER_REQUEST};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until, timeout};

use super::queue::Queue;
use crate::base::error::Error;
use crate::base::lock;
use crate::base::request_ids::RequestIds;
use crate::transport::client::Client;

/// The longest that a call waits for others, unless its operation is paced. The batch before it may be stuck at a node
/// that hangs.
const LINGER: Duration = Duration::from_millis(50);

/// Identifies a lane: a key or login role, and the context that the inputs of one request must share.
type LaneId<O> = (Name, <O as Operation>::Context);
/// The results of a batch, one for each input.
pub type Results<O> = Vec<Result<<O as Operation>::Output, Error>>;

/// A call that can share a request with others.
pub trait Operation: Sized + 'static {
    /// What one call asks for.
    type Input: Send + Sync;
    /// The result of one call.
    type Output: Send;
    /// What inputs must have in common to share a request. See [`Operation::context`].
    type Context: Clone + Eq + Hash + Send + Sync;

    /// The maximum number of inputs in one request.
    const MAX_ITEMS: usize = MESSAGES_PER_REQUEST;
    /// The maximum total [size](Operation::bytes) of a request with several inputs.
    const MAX_BYTES: usize = MESSAGES_BYTES;
    /// If set, the minimum interval between requests while calls overlap. A full batch is sent without waiting.
    const PACE: Option<Duration> = None;

    /// The bytes that an input adds to a request. Operations with small inputs keep the default of 0.
    fn bytes(_: &Self::Input) -> usize {
        0
    }

    /// The context of an input. Only inputs with equal contexts share a request, because the usage log records one
    /// context per request.
    fn context(input: &Self::Input) -> Self::Context;

    /// Sends one request for all of `inputs`.
    ///
    /// # Errors
    /// The error of the request, if it fails as a whole.
    fn run(
        client: &Client,
        key: &Name,
        inputs: Vec<&Self::Input>,
    ) -> impl Future<Output = Result<Results<Self>, Error>> + Send;
}

struct Call<O: Operation> {
    input: O::Input,
    requests: RequestIds,
    reply: oneshot::Sender<Result<O::Output, Error>>,
}

/// The calls that may share a request. Each has the size 1.
struct Lane<O: Operation> {
    queue: Queue<Call<O>>,
    /// The recent peak of calls that were queued or in flight at the same time.
    peak: usize,
}

impl<O: Operation> Lane<O> {
    /// The next batch and its number of calls, if one is due.
    fn next_batch(&mut self) -> Option<(Vec<Call<O>>, usize)> {
        let queue = &mut self.queue;
        queue.drop_abandoned(|call| call.reply.is_closed());
        self.peak = self.peak.max(queue.under_way + queue.waiting);
        let size = if O::PACE.is_some() { O::MAX_ITEMS } else { (self.peak / 2).clamp(1, O::MAX_ITEMS) };
        let is_overdue = O::PACE.is_none() && queue.due(LINGER)? <= Instant::now();
        if queue.under_way > 0 && queue.waiting < size && !is_overdue {
            return None;
        }
        let mut bytes = 0;
        queue.take(size, |last, next| {
            bytes += O::bytes(&last.input);
            bytes + O::bytes(&next.input) <= O::MAX_BYTES
        })
    }
}

/// Counts a batch as in flight until its task ends or is dropped.
struct Sent<O: Operation> {
    batcher: Arc<Batcher<O>>,
    id: LaneId<O>,
    count: usize,
}

impl<O: Operation> Drop for Sent<O> {
    fn drop(&mut self) {
        if let Some(lane) = self.batcher.lanes().get_mut(&self.id) {
            lane.queue.under_way -= self.count;
            if lane.queue.under_way == 0 {
                lane.peak -= lane.peak.div_ceil(4);
            }
        }
    }
}

/// Merges one client's concurrent calls.
pub struct Batcher<O: Operation> {
    client: Client,
    /// A handle that makes no proposals. Approving a batch would be useless, because the same batch never forms again.
    for_batches: Client,
    /// The lanes that have calls queued or in flight.
    lanes: Mutex<HashMap<LaneId<O>, Lane<O>>>,
}

impl<O: Operation> fmt::Debug for Batcher<O> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Batcher").finish_non_exhaustive()
    }
}

impl<O: Operation> Batcher<O> {
    /// Creates a batcher whose requests have the deadline and attributes of `client`.
    #[must_use]
    pub fn new(client: &Client) -> Arc<Self> {
        let client = client.twin();
        Arc::new(Self { for_batches: client.without_proposals(), client, lanes: Mutex::default() })
    }

    /// Makes a call, in one request with the other calls that are ready.
    ///
    /// # Errors
    /// The error that the call would have had if it were sent alone.
    pub async fn submit(self: &Arc<Self>, key: &Name, input: O::Input) -> Result<O::Output, Error> {
        let (reply, mut result) = oneshot::channel();
        let id = (key.clone(), O::context(&input));
        let arrived = Instant::now();
        let call = Call { input, requests: RequestIds::current(), reply };
        self.dispatch(&id, |queue| queue.push(call, 1, arrived));
        let mut waited = timeout(LINGER, &mut result).await;
        if waited.is_err() {
            self.dispatch(&id, |_| ());
            // Wait a little longer than the request's deadline, because the request's own error is more informative.
            waited = timeout(self.client.deadline().mul_f32(1.2), result).await;
        }
        let late = || Err(Error::new(ErrorCode::DeadlineExceeded, "the cluster did not answer in time"));
        waited.ok().and_then(Result::ok).unwrap_or_else(late)
    }

    /// Changes a lane's queue, and sends the batches that are then due.
    fn dispatch(self: &Arc<Self>, id: &LaneId<O>, change: impl FnOnce(&mut Queue<Call<O>>)) {
        let mut lanes = self.lanes();
        let lane = lanes.entry(id.clone()).or_insert_with(|| Lane { queue: Queue::new(), peak: 0 });
        change(&mut lane.queue);
        let due = Vec::from_iter(std::iter::from_fn(|| lane.next_batch()));
        if lane.queue.under_way == 0 {
            lanes.remove(id);
        }
        // A runtime that is shutting down drops a new task at once, and `Sent` then takes the lock.
        drop(lanes);
        for (calls, count) in due {
            let sent = Sent { batcher: Arc::clone(self), id: id.clone(), count };
            tokio::spawn(Arc::clone(self).send(sent, calls));
        }
    }

    async fn send(self: Arc<Self>, sent: Sent<O>, calls: Vec<Call<O>>) {
        let started = Instant::now();
        let id = sent.id.clone();
        let results = self.run(&id.0, &calls).await;
        // Check for overlap before replying, so that a caller that awaits each reply in turn is never paced.
        let overlaps = || sent.count > 1 || self.lanes().get(&id).is_some_and(|lane| lane.queue.waiting > 0);
        let pace = O::PACE.filter(|_| overlaps());
        for (call, result) in calls.into_iter().zip(results) {
            let _ = call.reply.send(result);
        }
        if let Some(pace) = pace {
            sleep_until(started + pace).await;
        }
        drop(sent);
        self.dispatch(&id, |_| ());
    }

    async fn run(&self, key: &Name, calls: &[Call<O>]) -> Results<O> {
        let inputs = Vec::from_iter(calls.iter().map(|call| &call.input));
        let requests = RequestIds::shared_by(calls.iter().map(|call| &call.requests));
        let client = if calls.len() > 1 { &self.for_batches } else { &self.client };
        match requests.scope(Box::pin(O::run(client, key, inputs))).await {
            Ok(results) => results,
            // Holders refuse a request as a whole, and no call must fail for another's fault.
            Err(error) if calls.len() > 1 && error.code().row().fault == Fault::Caller => {
                let mut alone = Vec::new();
                for call in calls {
                    alone.push(call.requests.scope(O::run(&self.client, key, vec![&call.input])));
                }
                join_all(alone).await.into_iter().flat_map(|one| one.unwrap_or_else(|error| vec![Err(error)])).collect()
            }
            Err(error) => calls.iter().map(|_| Err(error.clone())).collect(),
        }
    }

    fn lanes(&self) -> MutexGuard<'_, HashMap<LaneId<O>, Lane<O>>> {
        lock(&self.lanes)
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use futures::FutureExt as _;
    use symbolon_protocol::identity::Identity;
    use tokio::runtime::{Builder, Runtime};

    use super::*;
    use crate::transport::connect::config::Config;
    use crate::trust::tests::{genesis, name};

    /// Its request hangs if an input says so.
    struct Probe;

    impl Operation for Probe {
        type Input = bool;
        type Output = ();
        type Context = ();

        fn context(_: &bool) {}

        async fn run(_: &Client, _: &Name, hangs: Vec<&bool>) -> Result<Results<Self>, Error> {
            if hangs.contains(&&true) {
                std::future::pending::<()>().await;
            }
            Ok(vec![Ok(()); hangs.len()])
        }
    }

    #[test]
    fn a_call_waits_briefly_behind_requests_that_hang_and_not_at_all_behind_dropped_ones() {
        let [first, second] =
            [(); 2].map(|()| Builder::new_current_thread().enable_all().start_paused(true).build().unwrap());
        let config = Config::new(genesis(), Identity::from_seed(&[99; 32]));
        let batcher = Batcher::<Probe>::new(&first.block_on(Client::connect(config)).unwrap());
        let key = name("key");
        let wait = |runtime: &Runtime| {
            runtime.block_on(async {
                let start = Instant::now();
                batcher.submit(&key, false).await.unwrap();
                start.elapsed()
            })
        };
        first
            .block_on(async { assert!(join_all((0..8).map(|_| batcher.submit(&key, true))).now_or_never().is_none()) });
        assert_eq!(wait(&first), LINGER);
        drop(first);
        assert_eq!(wait(&second), Duration::ZERO);
    }
}

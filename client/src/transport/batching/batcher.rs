//! Concurrent calls with one key and context share a request, whose signature, proofs and log record cost more than a further item does.
//!
//! A call to an idle lane goes at once. Under load, calls go in two batches of equal size, so that one is prepared while the cluster
//! works on the other. An operation can be [paced](Operation::PACE) instead.

use std::collections::{HashMap, VecDeque};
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

use crate::base::error::Error;
use crate::base::lock;
use crate::transport::client::Client;

/// The longest that a call waits for others, unless its operation is paced. The batch before it may be stuck at a node that hangs.
const LINGER: Duration = Duration::from_millis(50);

/// A key or login role, and what else the inputs of a request have in common.
type Lane<O> = (Name, <O as Operation>::Context);
/// One for each input.
pub type Results<O> = Vec<Result<<O as Operation>::Output, Error>>;

/// A call that can share a request with others.
pub trait Operation: Sized + 'static {
    /// What one call asks for.
    type Input: Send + Sync;
    /// What it gets.
    type Output: Send;
    /// See [`Operation::context`].
    type Context: Clone + Eq + Hash + Send + Sync;

    /// The most inputs of a request.
    const MAX_ITEMS: usize = MESSAGES_PER_REQUEST;
    /// The most [bytes](Operation::bytes) of a request with several inputs.
    const MAX_BYTES: usize = MESSAGES_BYTES;
    /// While calls overlap, one request goes in this time, unless a full one waits.
    const PACE: Option<Duration> = None;

    /// What it adds to a request, if that can be much.
    fn bytes(_: &Self::Input) -> usize {
        0
    }

    /// Only inputs with the same context share a request. The usage log has one context for each.
    fn context(input: &Self::Input) -> Self::Context;

    /// Makes one request.
    ///
    /// # Errors
    /// If all inputs are refused together.
    fn run(
        client: &Client,
        key: &Name,
        inputs: Vec<&Self::Input>,
    ) -> impl Future<Output = Result<Results<Self>, Error>> + Send;
}

struct Call<O: Operation> {
    input: O::Input,
    arrived: Instant,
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
        let is_overdue = O::PACE.is_none() && self.calls.front()?.arrived.elapsed() >= LINGER;
        if self.calls.is_empty() || (self.sent > 0 && self.calls.len() < size && !is_overdue) {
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

/// Counts a batch as under way, until its task ends or is dropped.
struct Sent<O: Operation> {
    batcher: Arc<Batcher<O>>,
    lane: Lane<O>,
    count: usize,
}

impl<O: Operation> Drop for Sent<O> {
    fn drop(&mut self) {
        if let Some(queue) = self.batcher.queues().get_mut(&self.lane) {
            queue.sent -= self.count;
            if queue.sent == 0 {
                queue.peak -= queue.peak.div_ceil(4);
            }
        }
    }
}

/// Merges one client's concurrent calls.
pub struct Batcher<O: Operation> {
    client: Client,
    /// An approval of a batch would be of no use, because the same batch never forms again.
    for_batches: Client,
    /// Only those that are in use.
    queues: Mutex<HashMap<Lane<O>, Queue<O>>>,
}

impl<O: Operation> fmt::Debug for Batcher<O> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Batcher").finish_non_exhaustive()
    }
}

impl<O: Operation> Batcher<O> {
    /// Its requests have the deadline and attributes of this handle.
    #[must_use]
    pub fn new(client: &Client) -> Arc<Self> {
        let client = client.twin();
        Arc::new(Self { for_batches: client.without_proposals(), client, queues: Mutex::default() })
    }

    /// Makes a call, together with those that are ready.
    ///
    /// # Errors
    /// Those that it would have had alone.
    pub async fn submit(self: &Arc<Self>, key: &Name, input: O::Input) -> Result<O::Output, Error> {
        let (reply, mut result) = oneshot::channel();
        let lane = (key.clone(), O::context(&input));
        let arrived = Instant::now();
        self.dispatch(&lane, Some(Call { input, arrived, reply }));
        let mut waited = timeout(LINGER, &mut result).await;
        if waited.is_err() {
            self.dispatch(&lane, None);
            // A little longer than a request, whose own error says more.
            waited = timeout(self.client.deadline().mul_f32(1.2), result).await;
        }
        let late = || Err(Error::new(ErrorCode::DeadlineExceeded, "the cluster did not answer in time"));
        waited.ok().and_then(Result::ok).unwrap_or_else(late)
    }

    /// Queues a call if there is one, and sends the batches that are due.
    fn dispatch(self: &Arc<Self>, lane: &Lane<O>, call: Option<Call<O>>) {
        let mut queues = self.queues();
        let queue = queues.entry(lane.clone()).or_insert_with(|| Queue { calls: VecDeque::new(), sent: 0, peak: 0 });
        queue.calls.extend(call);
        let due = Vec::from_iter(std::iter::from_fn(|| queue.next_batch()));
        if queue.sent == 0 {
            queues.remove(lane);
        }
        // A runtime that is shutting down drops a new task at once, and `Sent` then takes the lock.
        drop(queues);
        for calls in due {
            let sent = Sent { batcher: Arc::clone(self), lane: lane.clone(), count: calls.len() };
            tokio::spawn(Arc::clone(self).send(sent, calls));
        }
    }

    async fn send(self: Arc<Self>, sent: Sent<O>, calls: Vec<Call<O>>) {
        let started = Instant::now();
        let lane = sent.lane.clone();
        let results = self.run(&lane.0, calls.iter().map(|call| &call.input).collect()).await;
        // Before the replies, so that a caller who waits for each is never slowed down.
        let overlaps = || sent.count > 1 || self.queues().get(&lane).is_some_and(|queue| !queue.calls.is_empty());
        let pace = O::PACE.filter(|_| overlaps());
        for (call, result) in calls.into_iter().zip(results) {
            let _ = call.reply.send(result);
        }
        if let Some(pace) = pace {
            sleep_until(started + pace).await;
        }
        drop(sent);
        self.dispatch(&lane, None);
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
        lock(&self.queues)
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

//! Pipelining: all signing requests to one node share one stream, and requests that are ready together share a packet.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures::stream::{self, Stream, StreamExt as _};
use symbolon_rpc::serve::STREAMED;
use symbolon_rpc::v1::{NumberedCall, SignCall, SignReply};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::task::AbortHandle;
use tonic::Status;

use crate::base::lock;
use crate::transport::link::stub::{Stub, catch_panic};

/// A pending request. It holds its permit until the reply arrives, as it does on the node, even if the caller gives up.
type Waiter = (oneshot::Sender<Result<SignReply, Status>>, OwnedSemaphorePermit);
/// Pending requests by number, or why the stream ended.
type Waiting = Mutex<Result<BTreeMap<u64, Waiter>, Status>>;

/// A stream of signing requests to one node. Dropping it ends the stream.
#[derive(Debug)]
pub(crate) struct Pipeline {
    calls: mpsc::Sender<NumberedCall>,
    next: AtomicU64,
    /// Limits requests in flight to what the node accepts. The rest wait here, where cancelling them costs the node
    /// nothing.
    permits: Arc<Semaphore>,
    waiting: Arc<Waiting>,
    reader: AbortHandle,
}

impl Pipeline {
    /// Opens the stream in the background: the first request does not wait for that.
    pub(crate) fn open(stub: Stub) -> Self {
        let (calls, queue) = mpsc::channel(STREAMED);
        let waiting = Arc::new(Mutex::new(Ok(BTreeMap::new())));
        let shared = Arc::clone(&waiting);
        let reader = tokio::spawn(async move {
            let Err(why) = catch_panic(read_replies(stub, queue, &shared)).await;
            *lock(&shared) = Err(why);
        });
        Self {
            calls,
            next: AtomicU64::new(0),
            permits: Arc::new(Semaphore::new(STREAMED)),
            waiting,
            reader: reader.abort_handle(),
        }
    }

    /// Why the stream ended, if it has.
    pub(crate) fn broken(&self) -> Option<Status> {
        lock(&self.waiting).as_ref().err().cloned()
    }

    /// Sends a request and waits for its reply. The node works on it until the budget is used up.
    pub(crate) async fn sign(&self, call: SignCall, budget: Duration) -> Result<SignReply, Status> {
        let begun = Instant::now();
        let permit = Arc::clone(&self.permits).acquire_owned().await.map_err(|_| ended())?;
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let (sender, receiver) = oneshot::channel();
        lock(&self.waiting).as_mut().map_err(|why| why.clone())?.insert(number, (sender, permit));
        let timeout_ms = budget.saturating_sub(begun.elapsed()).as_millis().try_into().unwrap_or(u32::MAX).max(1);
        // The queue has room for every permit. If the stream has ended, the reader reports why.
        let _ = self.calls.try_send(NumberedCall { number, call: Some(call), timeout_ms });
        receiver.await.unwrap_or_else(|_| Err(self.broken().unwrap_or_else(ended)))
    }
}

impl Drop for Pipeline {
    fn drop(&mut self) {
        self.reader.abort();
    }
}

fn ended() -> Status {
    Status::unavailable("the node ended the stream")
}

async fn read_replies(
    mut stub: Stub,
    queue: mpsc::Receiver<NumberedCall>,
    waiting: &Waiting,
) -> Result<Infallible, Status> {
    let mut replies = stub.sign_stream(in_bursts(queue)).await?.into_inner();
    loop {
        let reply = replies.message().await?.ok_or_else(ended)?;
        if let Some((sender, _)) = lock(waiting).as_mut().ok().and_then(|waiting| waiting.remove(&reply.number)) {
            // The caller may have given up.
            let _ = sender.send(reply.result());
        }
    }
}

/// Groups calls into bursts. It yields once, so that callers that are ready to run add their requests before the first
/// is sent.
fn in_bursts(queue: mpsc::Receiver<NumberedCall>) -> impl Stream<Item = NumberedCall> + Send {
    let bursts = stream::unfold(queue, |mut queue| async {
        let mut burst = vec![queue.recv().await?];
        tokio::task::yield_now().await;
        burst.extend(std::iter::from_fn(|| queue.try_recv().ok()).take(STREAMED));
        Some((stream::iter(burst), queue))
    });
    bursts.flatten().boxed()
}

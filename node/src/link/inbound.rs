//! Serves the peers' calls. Each peer has one live stream on each lane: a new stream replaces the previous one, which
//! may have died unnoticed.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex};

use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::{ClusterId, NodeId};
use symbolon_rpc::convert::to_status;
use symbolon_rpc::serve::PeerInfo;
use symbolon_rpc::v1::peer_server::{Peer, PeerServer};
use symbolon_rpc::v1::{Frame, Item};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio_stream::Stream;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::{CALLS_OPEN, FRAME_BYTES, ITEMS_PER_FRAME, Peers, check_hello, hello};
use crate::core::consensus::boots::Arrival;
use crate::core::lock;
use crate::core::types::Lane;

/// An unsent answer holds one more of its peer's permits for each multiple of this size.
const BYTES_PER_PERMIT: usize = 16 * 1024;
/// The most frames that are queued for a slow peer.
const FRAMES: usize = 4;

/// An answer, with the permits that it holds until it is sent.
type Answered = (Item, OwnedSemaphorePermit);

/// The handler of the peers' calls.
pub trait Answering: Clone + Send + Sync + 'static {
    /// Checks the boot that a peer presents when it opens a stream.
    ///
    /// # Errors
    /// [`Refusal`] when the peer's store is older than one that it presented before.
    fn greet(&self, from: NodeId, arrival: Arrival) -> impl Future<Output = Result<(), Refusal>> + Send;

    /// The runtime on which a call is answered.
    fn runtime_for(&self, _lane: Lane, _call: &[u8]) -> Handle {
        Handle::current()
    }

    /// Answers one encoded call from an authenticated peer.
    fn answer(&self, from: NodeId, lane: Lane, call: Vec<u8>) -> impl Future<Output = Vec<u8>> + Send;
}

/// The gRPC service that peers call.
pub struct PeerService<A> {
    peers: Peers,
    cluster: ClusterId,
    arrival: Arrival,
    answering: A,
    live: Live,
}

impl<A: Answering> PeerService<A> {
    /// Creates the service, with its limits on message size.
    pub fn server(peers: Peers, cluster: ClusterId, arrival: Arrival, answering: A) -> PeerServer<Self> {
        PeerServer::new(Self { peers, cluster, arrival, answering, live: Live::default() })
            .max_decoding_message_size(FRAME_BYTES)
            .max_encoding_message_size(FRAME_BYTES)
    }

    fn caller<T>(&self, request: &Request<T>) -> Result<NodeId, Status> {
        let key = request.extensions().get::<PeerInfo>().and_then(|info| info.peer);
        key.and_then(|key| self.peers.with(&key)).ok_or_else(|| {
            to_status(&Refusal::new(ErrorCode::PermissionDenied, "the caller is not a member of the cluster"))
        })
    }

    async fn open(&self, request: Request<Streaming<Frame>>, lane: Lane) -> Result<Response<Frames>, Status> {
        let from = self.caller(&request)?;
        let mut calls = request.into_inner();
        let first = calls.message().await?;
        let theirs = first.and_then(|frame| frame.hello);
        let theirs = theirs.ok_or_else(|| {
            to_status(&Refusal::new(ErrorCode::PeerMisbehaved, "the stream did not begin with a hello"))
        })?;
        let arrival = check_hello(&self.cluster, &theirs).map_err(|refusal| to_status(&refusal))?;
        self.answering.greet(from, arrival).await.map_err(|refusal| to_status(&refusal))?;
        let (frames, outgoing) = mpsc::channel(FRAMES);
        let greeting = Frame { hello: Some(hello(&self.cluster, self.arrival)), items: Vec::new() };
        // The channel has room: nobody else has it yet.
        let _ = frames.try_send(Ok(greeting));
        let (permits, replaced) = self.live.begin(from, lane);
        let serving = Serving { answering: self.answering.clone(), peers: self.peers.clone(), from, lane, permits };
        tokio::spawn(serving.run(calls, frames, replaced));
        Ok(Response::new(Box::pin(ReceiverStream::new(outgoing)) as Frames))
    }
}

type Frames = Pin<Box<dyn Stream<Item = Result<Frame, Status>> + Send>>;

#[tonic::async_trait]
impl<A: Answering> Peer for PeerService<A> {
    type RaftStream = Frames;
    type WorkStream = Frames;

    async fn raft(&self, request: Request<Streaming<Frame>>) -> Result<Response<Frames>, Status> {
        self.open(request, Lane::Raft).await
    }
    async fn work(&self, request: Request<Streaming<Frame>>) -> Result<Response<Frames>, Status> {
        self.open(request, Lane::Work).await
    }
}

/// The live stream of one peer on one lane.
struct Open {
    /// Dropped when a newer stream replaces this one, which ends it.
    _stream: oneshot::Sender<()>,
    /// The permits for open calls. They outlive the stream, so that a peer gains none by opening a new one.
    permits: Arc<Semaphore>,
}

/// The live stream of each peer on each lane.
#[derive(Default)]
struct Live(Mutex<BTreeMap<(NodeId, Lane), Open>>);

impl Live {
    /// Registers a stream and ends its predecessor. Returns the peer's permits, and a future that completes when this
    /// stream is replaced.
    fn begin(&self, from: NodeId, lane: Lane) -> (Arc<Semaphore>, oneshot::Receiver<()>) {
        let (stream, replaced) = oneshot::channel();
        let mut live = lock(&self.0);
        let permits = live.get(&(from, lane)).map(|open| Arc::clone(&open.permits));
        let permits = permits.unwrap_or_else(|| Arc::new(Semaphore::new(CALLS_OPEN)));
        live.insert((from, lane), Open { _stream: stream, permits: Arc::clone(&permits) });
        (permits, replaced)
    }
}

/// The task that serves one stream of a peer.
struct Serving<A> {
    answering: A,
    peers: Peers,
    from: NodeId,
    lane: Lane,
    permits: Arc<Semaphore>,
}

impl<A: Answering> Serving<A> {
    /// Serves until the stream ends or is replaced, or the peer leaves the cluster.
    async fn run(
        self,
        calls: Streaming<Frame>,
        frames: mpsc::Sender<Result<Frame, Status>>,
        replaced: oneshot::Receiver<()>,
    ) {
        let (answers, ready) = mpsc::channel(CALLS_OPEN);
        let sending = tokio::spawn(send_answers(ready, frames));
        let sender = sending.abort_handle();
        let served = async {
            self.answer_all(calls, answers).await;
            // Calls that arrived before the peer closed its side are still answered.
            let _ = sending.await;
        };
        tokio::select! {
            () = served => {}
            _ = replaced => {
                tracing::debug!(peer = %self.from, lane = ?self.lane, "peer stream replaced by a newer one");
                sender.abort();
            }
            () = self.peers.left(self.from) => {
                tracing::info!(peer = %self.from, lane = ?self.lane, "disconnecting former member");
                sender.abort();
            }
        }
    }

    /// Answers every call of a stream, many at a time.
    async fn answer_all(&self, mut calls: Streaming<Frame>, answers: mpsc::Sender<Answered>) {
        while let Ok(Some(frame)) = calls.message().await {
            if frame.items.len() > ITEMS_PER_FRAME {
                return;
            }
            for item in frame.items {
                // A peer that asks faster than this node answers waits here, on its own stream.
                let Ok(mut permit) = Arc::clone(&self.permits).acquire_owned().await else { return };
                let answering = self.answering.clone();
                let answers = answers.clone();
                let from = self.from;
                let lane = self.lane;
                let permits = Arc::clone(&self.permits);
                self.answering.runtime_for(lane, &item.payload).spawn(async move {
                    let payload = answering.answer(from, lane, item.payload.to_vec()).await;
                    // Drop the answer if the peer has too many unread ones, or it could fill this node's memory.
                    let more = u32::try_from(payload.len() / BYTES_PER_PERMIT).unwrap_or(u32::MAX);
                    let Ok(more) = permits.try_acquire_many_owned(more) else { return };
                    permit.merge(more);
                    let _ = answers.send((Item { call: item.call, payload: payload.into() }, permit)).await;
                });
            }
        }
    }
}

/// Sends answers back in shared frames.
async fn send_answers(mut ready: mpsc::Receiver<Answered>, frames: mpsc::Sender<Result<Frame, Status>>) {
    let mut group = Vec::new();
    while ready.recv_many(&mut group, ITEMS_PER_FRAME).await > 0 {
        let mut frame = Frame { hello: None, items: Vec::new() };
        let mut bytes = 0;
        let mut held = Vec::with_capacity(group.len());
        for (item, permit) in group.drain(..) {
            if bytes + item.payload.len() > symbolon_protocol::limits::PEER_ITEM_BYTES && !frame.items.is_empty() {
                if frames.send(Ok(std::mem::take(&mut frame))).await.is_err() {
                    return;
                }
                bytes = 0;
                held.clear();
            }
            bytes += item.payload.len();
            frame.items.push(item);
            held.push(permit);
        }
        if frames.send(Ok(frame)).await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;

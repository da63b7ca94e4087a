//! Dialling the peers: for each peer and lane one task that keeps a stream open and sends calls on it.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::FutureExt as _;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::genesis::Member;
use symbolon_protocol::id::{ClusterId, NodeId};
use symbolon_protocol::identity::Identity;
use symbolon_protocol::internal::strict::VoucherScope;
use symbolon_protocol::table::StoreFault;
use symbolon_rpc::convert::from_status;
use symbolon_rpc::dispatch::run_on;
use symbolon_rpc::strict::Vouching;
use symbolon_rpc::v1::peer_client::PeerClient;
use symbolon_rpc::v1::{Frame, Item};
use symbolon_rpc::{connect, tls};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio::task::AbortHandle;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tonic::transport::Channel;

use super::{CALLS_OPEN, FRAME_BYTES, ITEMS_PER_FRAME, Peers, check_hello, hello};
use crate::core::consensus::boots::{Arrival, BootRefused, PeerBoots};
use crate::core::lock;
use crate::core::types::{Lane, LinkError, Transport};
use crate::store::Store;

/// The timeout for TCP and TLS: two round trips, and time for a lost packet.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
/// The timeout for connecting and exchanging hellos, which the peer syncs to disk. Resolving the name has its own
/// timeout.
const OPEN_TIMEOUT: Duration = Duration::from_secs(6);

type Answer = oneshot::Sender<Result<Vec<u8>, LinkError>>;

struct Call {
    payload: Vec<u8>,
    answer: Answer,
}

/// The stream to a peer on one lane. Dropping it ends its task.
struct PeerStream {
    address: String,
    calls: mpsc::Sender<Call>,
    up: Arc<AtomicBool>,
    quarantined: Arc<AtomicBool>,
    task: AbortHandle,
}

impl Drop for PeerStream {
    fn drop(&mut self) {
        self.task.abort();
    }
}

type Dial = dyn Fn(NodeId, &Member, Lane) -> Result<PeerStream, tls::TlsError> + Send + Sync;

/// The streams to all peers.
#[derive(Clone)]
pub struct Links {
    peers: Peers,
    streams: Arc<Mutex<BTreeMap<(NodeId, Lane), PeerStream>>>,
    dial: Arc<Dial>,
    /// Shared with the listeners.
    vouching: Vouching,
}

/// The task that keeps the stream to one peer on one lane open.
struct Dialler<S> {
    boots: PeerBoots<S>,
    /// The only runtime that may change `boots`.
    control: Handle,
    cluster: ClusterId,
    arrival: Arrival,
    peer: NodeId,
    lane: Lane,
    address: String,
    channel: Channel,
    up: Arc<AtomicBool>,
    /// Whether the last attempt failed because of a quarantine.
    quarantined: Arc<AtomicBool>,
}

impl Links {
    /// Creates the transport without dialling anyone. [`Transport::follow`] names the peers, and updates `peers` too.
    /// The work lane runs on `workers`, and the Raft lane on the caller's runtime.
    ///
    /// # Errors
    /// When no TLS certificate can be made from the identity.
    pub fn new<S: Store>(
        identity: &Identity,
        vouching: &Vouching,
        arrival: Arrival,
        boots: PeerBoots<S>,
        peers: Peers,
        workers: Handle,
    ) -> Result<Self, tls::TlsError> {
        let credentials = tls::PeerCredentials::new(identity)?;
        let dialling = vouching.clone();
        let cluster = vouching.cluster();
        let control = Handle::current();
        let dial = move |peer: NodeId, member: &Member, lane: Lane| -> Result<PeerStream, tls::TlsError> {
            let _runtime = if lane == Lane::Work { &workers } else { &control }.enter();
            let address = member.peer_address.clone();
            let config = credentials.to(member.key)?;
            let channel =
                connect::vouched_channel(address.clone(), config, Some(dialling.clone()), CONNECT_TIMEOUT, |_| ());
            let up = Arc::default();
            let quarantined = Arc::default();
            let (calls, queue) = mpsc::channel(CALLS_OPEN);
            let dialler = Dialler {
                boots: boots.clone(),
                control: control.clone(),
                cluster,
                arrival,
                peer,
                lane,
                address: address.clone(),
                channel,
                up: Arc::clone(&up),
                quarantined: Arc::clone(&quarantined),
            };
            let task = tokio::spawn(dialler.run(queue)).abort_handle();
            Ok(PeerStream { address, calls, up, quarantined, task })
        };
        Ok(Self { peers, streams: Arc::default(), dial: Arc::new(dial), vouching: vouching.clone() })
    }
}

impl Transport for Links {
    fn call(
        &self,
        to: NodeId,
        lane: Lane,
        payload: Vec<u8>,
    ) -> impl Future<Output = Result<Vec<u8>, LinkError>> + Send + 'static {
        let (answer, answered) = oneshot::channel();
        let sent = match lock(&self.streams).get(&(to, lane)) {
            Some(stream) if stream.up.load(Ordering::Relaxed) => stream
                .calls
                .try_send(Call { payload, answer })
                .map_err(|_| LinkError(format!("node {to} is overloaded"))),
            Some(_) => Err(LinkError(format!("node {to} is not connected"))),
            None => Err(LinkError(format!("node {to} is not a peer"))),
        };
        async move {
            sent?;
            answered.await.map_err(|_| LinkError(format!("the stream to node {to} broke")))?
        }
    }

    fn reachable(&self, node: NodeId) -> bool {
        lock(&self.streams).get(&(node, Lane::Work)).is_some_and(|stream| stream.up.load(Ordering::Relaxed))
    }

    fn is_quarantined(&self, node: NodeId) -> bool {
        lock(&self.streams).get(&(node, Lane::Work)).is_some_and(|stream| stream.quarantined.load(Ordering::Relaxed))
    }

    fn become_strict(&self, scope: &VoucherScope) {
        self.vouching.become_strict(scope);
    }

    fn follow(&self, peers: &BTreeMap<NodeId, Member>) {
        self.peers.set(peers.clone());
        let mut streams = lock(&self.streams);
        streams.retain(|(peer, _), stream| peers.get(peer).is_some_and(|member| member.peer_address == stream.address));
        for (peer, member) in peers {
            for lane in [Lane::Raft, Lane::Work] {
                if streams.contains_key(&(*peer, lane)) {
                    continue;
                }
                match (self.dial)(*peer, member, lane) {
                    Ok(stream) => drop(streams.insert((*peer, lane), stream)),
                    Err(error) => tracing::error!(%peer, %error, "cannot dial peer"),
                }
            }
        }
    }
}

impl<S: Store> Dialler<S> {
    /// Keeps the stream open, redialling with backoff, until the node stops.
    async fn run(self, mut queue: mpsc::Receiver<Call>) {
        let mut pause = Duration::from_millis(20);
        let mut is_reported = false;
        loop {
            // Outside the timeout below. The channel reuses the result, or reports the error.
            let _ = connect::resolve(&self.address).await;
            // The gRPC library panics on some response headers. That must end only this attempt, not the task.
            let opening = AssertUnwindSafe(self.open()).catch_unwind();
            let opened = tokio::time::timeout(OPEN_TIMEOUT, opening).await;
            let opened = opened.map(|opened| opened.unwrap_or_else(|_| Err(unreachable("the answer cannot be read"))));
            let quarantined = matches!(&opened, Ok(Err(error)) if error.code == ErrorCode::Quarantined);
            self.quarantined.store(quarantined, Ordering::Relaxed);
            match opened {
                Ok(Ok((frames, answers))) => {
                    tracing::info!(peer = %self.peer, lane = ?self.lane, "peer stream opened");
                    self.up.store(true, Ordering::Relaxed);
                    pause = Duration::from_millis(20);
                    let carried = AssertUnwindSafe(carry(&mut queue, frames, answers)).catch_unwind().await;
                    let why = carried.unwrap_or_else(|_| Some("the peer's answer cannot be read".to_owned()));
                    self.up.store(false, Ordering::Relaxed);
                    let Some(why) = why else { return };
                    tracing::info!(peer = %self.peer, lane = ?self.lane, %why, "peer stream closed");
                }
                // The operator must learn of a quarantine, so the first one is logged as an error.
                Ok(Err(error)) if quarantined && !std::mem::replace(&mut is_reported, true) => {
                    tracing::error!(peer = %self.peer, %error, "peer connection rejected: one side has put the other in quarantine");
                }
                Ok(Err(error)) => {
                    tracing::debug!(peer = %self.peer, lane = ?self.lane, %error, "peer unreachable")
                }
                Err(_) => tracing::debug!(peer = %self.peer, lane = ?self.lane, "peer connection timed out"),
            }
            // Calls that were queued for the broken stream fail at once.
            while let Ok(call) = queue.try_recv() {
                let _ = call.answer.send(Err(LinkError(format!("node {} is not connected", self.peer))));
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(Duration::from_millis(500));
        }
    }

    /// Opens the stream and exchanges hellos.
    async fn open(&self) -> Result<(mpsc::Sender<Frame>, Streaming<Frame>), Refusal> {
        let store_failed = |fault: StoreFault| Refusal::new(ErrorCode::Internal, fault.to_string());
        let before = self.boots.highest(self.peer).map_err(store_failed)?;
        let (frames, outgoing) = mpsc::channel(16);
        let first = Frame { hello: Some(hello(&self.cluster, self.arrival)), items: Vec::new() };
        frames.send(first).await.map_err(|_| unreachable("the stream was closed"))?;
        let mut client = PeerClient::new(self.channel.clone())
            .max_decoding_message_size(FRAME_BYTES)
            .max_encoding_message_size(FRAME_BYTES);
        let outgoing = ReceiverStream::new(outgoing);
        let response = match self.lane {
            Lane::Raft => client.raft(outgoing).await,
            Lane::Work => client.work(outgoing).await,
        };
        let mut answers = response.map_err(|status| from_status(&status))?.into_inner();
        let first = answers.message().await.map_err(|status| from_status(&status))?;
        let theirs = first.and_then(|frame| frame.hello).ok_or_else(|| unreachable("the peer did not say hello"))?;
        let arrival = check_hello(&self.cluster, &theirs)?;
        // A peer whose store was rolled back is refused whichever side dialled.
        let boots = self.boots.clone();
        let peer = self.peer;
        run_on(&self.control, async move { boots.was_dialled(peer, arrival, before).await }).await.map_err(
            |refused| match refused {
                BootRefused::Refused(refusal) => refusal,
                BootRefused::Fault(fault) => store_failed(fault),
            },
        )?;
        Ok((frames, answers))
    }
}

fn unreachable(why: &str) -> Refusal {
    Refusal::new(ErrorCode::Unreachable, why)
}

/// Sends calls and delivers their answers. Returns why the stream broke, or `None` when the node stops.
async fn carry(
    queue: &mut mpsc::Receiver<Call>,
    frames: mpsc::Sender<Frame>,
    mut answers: Streaming<Frame>,
) -> Option<String> {
    let mut open: BTreeMap<u64, Answer> = BTreeMap::new();
    let mut next = 0u64;
    let mut group = Vec::new();
    loop {
        tokio::select! {
            received = queue.recv_many(&mut group, ITEMS_PER_FRAME) => {
                if received == 0 {
                    return None;
                }
                for frame in frames_of(&mut group, &mut open, &mut next) {
                    if frames.send(frame).await.is_err() {
                        return Some("the peer closed the stream".to_owned());
                    }
                }
            }
            frame = answers.message() => match frame {
                Ok(Some(frame)) => {
                    for item in frame.items {
                        if let Some(answer) = open.remove(&item.call) {
                            // The caller may have given up.
                            let _ = answer.send(Ok(item.payload.to_vec()));
                        }
                    }
                }
                Ok(None) => return Some("the peer ended the stream".to_owned()),
                Err(status) => return Some(from_status(&status).to_string()),
            }
        }
        if open.len() > CALLS_OPEN {
            // Callers whose deadline passed are gone; their answers would only be thrown away.
            open.retain(|_, answer| !answer.is_closed());
        }
    }
}

/// Packs calls into frames that stay under the limit.
fn frames_of(group: &mut Vec<Call>, open: &mut BTreeMap<u64, Answer>, next: &mut u64) -> Vec<Frame> {
    let mut frames = Vec::new();
    let mut frame = Frame { hello: None, items: Vec::new() };
    let mut bytes = 0;
    for call in group.drain(..) {
        if bytes + call.payload.len() > symbolon_protocol::limits::PEER_ITEM_BYTES && !frame.items.is_empty() {
            frames.push(std::mem::take(&mut frame));
            bytes = 0;
        }
        bytes += call.payload.len();
        *next = next.wrapping_add(1);
        frame.items.push(Item { call: *next, payload: call.payload.into() });
        open.insert(*next, call.answer);
    }
    frames.push(frame);
    frames
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use symbolon_protocol::limits::PEER_ITEM_BYTES;

    use super::*;

    #[test]
    fn calls_share_a_frame_up_to_its_size() {
        let half = PEER_ITEM_BYTES / 2;
        for (second, expected) in [(half, vec![2]), (half + 1, vec![1, 1])] {
            let call = |bytes| Call { payload: vec![7; bytes], answer: oneshot::channel().0 };
            let mut group = vec![call(half), call(second)];
            let mut open = BTreeMap::new();
            let mut next = 0;
            let frames = frames_of(&mut group, &mut open, &mut next);
            assert!(frames.iter().all(|frame| frame.encoded_len() <= FRAME_BYTES));
            assert_eq!(frames.iter().map(|frame| frame.items.len()).collect::<Vec<_>>(), expected);
            assert_eq!(open.into_keys().collect::<Vec<_>>(), [1, 2], "each call waits under its number");
        }
    }
}

//! The two runtimes of a node, and which of them answers a peer's call (`docs/spec/node.md`).

use std::io;

use symbolon_protocol::error::Refusal;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::peer::PeerCall;
use symbolon_rpc::dispatch::run_on;
use tokio::runtime::{Builder, Handle, Runtime};

use super::Daemon;
use crate::core::consensus::boots::Arrival;
use crate::core::types::Lane;
use crate::link::inbound::Answering;

/// A task may run for as long as a few signatures take, so a busy thread polls the network after this few tasks.
const TURNS_TO_NETWORK: u32 = 8;
/// And after this few, for tasks that other threads have woken: above all, for finished writes.
const TURNS_TO_DISK: u32 = 4;

/// The runtime of the control thread: Raft, DKG, refresh and administration.
pub(super) fn control() -> io::Result<Runtime> {
    build(&mut Builder::new_current_thread())
}

/// The runtime of the worker threads: connections, signing and evaluation.
pub(super) fn workers(threads: usize) -> io::Result<Runtime> {
    let mut builder = Builder::new_multi_thread();
    // A task that is woken then runs after those that are ready, whose calls can share its packet.
    #[cfg(tokio_unstable)]
    builder.disable_lifo_slot();
    build(builder.worker_threads(threads).thread_name("worker"))
}

fn build(builder: &mut Builder) -> io::Result<Runtime> {
    builder.enable_all().event_interval(TURNS_TO_NETWORK).global_queue_interval(TURNS_TO_DISK).build()
}

/// A running node with its runtimes.
#[derive(Clone)]
pub struct Node {
    /// The node.
    pub core: Daemon,
    /// The runtime that started it.
    pub control: Handle,
    /// The runtime for signing and evaluation.
    pub workers: Handle,
}

impl Answering for Node {
    async fn greet(&self, from: NodeId, arrival: Arrival) -> Result<(), Refusal> {
        let core = self.core.clone();
        run_on(&self.control, async move { core.greeted(from, arrival).await }).await
    }

    fn runtime_for(&self, lane: Lane, call: &[u8]) -> Handle {
        if lane == Lane::Work && PeerCall::is_holder_call(call) { &self.workers } else { &self.control }.clone()
    }

    async fn answer(&self, from: NodeId, lane: Lane, call: Vec<u8>) -> Vec<u8> {
        self.core.answer_peer(from, lane, call).await
    }
}

//! Calls to peers on the work lane, and what is known of their health.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use openraft::alias::InstantOf;
use openraft::async_runtime::Instant as _;
use symbolon_protocol::error::Refusal;
use symbolon_protocol::genesis::Member;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::peer::{PeerStatus, WorkAnswer, WorkCall};
use symbolon_protocol::wire::{decode, encode};

use super::election::Elections;
use super::members::Members;
use crate::core::context::NodeContext;
use crate::core::lock;
use crate::core::types::{Lane, NodeTypes, Platform, Transport};

/// A peer that said nothing for so long counts as unreachable.
const SILENCE: Duration = Duration::from_millis(2_500);

/// What a peer said of itself last.
#[derive(Clone)]
pub(crate) struct StatusReport<C: NodeTypes> {
    pub(crate) status: PeerStatus,
    pub(crate) at: InstantOf<C>,
    /// By how much its clock is ahead of this node's, see [`clock_difference`].
    pub(crate) ahead_ms: i64,
}

/// The other nodes, as seen from this one.
pub(crate) struct Peers<P: Platform> {
    cx: Arc<NodeContext<P>>,
    members: Arc<Members<P>>,
    transport: P::Transport,
    elections: Arc<Elections>,
    reports: Mutex<BTreeMap<NodeId, StatusReport<P::Raft>>>,
}

impl<P: Platform> Peers<P> {
    pub(super) fn new(
        cx: &Arc<NodeContext<P>>,
        members: &Arc<Members<P>>,
        transport: P::Transport,
        elections: &Arc<Elections>,
    ) -> Arc<Self> {
        Arc::new(Self {
            cx: Arc::clone(cx),
            members: Arc::clone(members),
            transport,
            elections: Arc::clone(elections),
            reports: Mutex::default(),
        })
    }

    /// Calls a peer on the work stream.
    ///
    /// # Errors
    /// Why there is no answer, in words.
    pub(crate) async fn call(&self, to: NodeId, call: &WorkCall, timeout: Duration) -> Result<WorkAnswer, String> {
        self.call_encoded(to, encode(call), timeout).await
    }

    pub(super) async fn call_encoded(
        &self,
        to: NodeId,
        call: Vec<u8>,
        timeout: Duration,
    ) -> Result<WorkAnswer, String> {
        self.elections.check_admitted(to).map_err(|refusal| refusal.to_string())?;
        let _open = self.cx.counters.calls_open.enter();
        let called = P::timeout(timeout, self.transport.call(to, Lane::Work, call)).await;
        let bytes = match called {
            Ok(Ok(bytes)) => bytes,
            Ok(Err(error)) => return Err(error.to_string()),
            Err(_) => return Err(format!("{} did not answer within {timeout:?}", self.members.name_of(to))),
        };
        decode(&bytes).map_err(|error| format!("{} answered nonsense: {error}", self.members.name_of(to)))
    }

    /// Whether a node answers, as far as this node knows.
    pub(crate) fn is_reachable(&self, node: NodeId) -> bool {
        // A stream that is open counts until the peer behind it has been silent for too long.
        let silent = lock(&self.reports).get(&node).is_some_and(|heard| heard.at.elapsed() >= SILENCE);
        node == self.cx.me || (!silent && self.transport.reachable(node))
    }

    /// Sends a call without waiting for the reply; for messages that are repeated until they have had their effect.
    pub(crate) fn send(&self, to: NodeId, call: Vec<u8>) {
        let (called, timeout) = (self.transport.call(to, Lane::Work, call), self.cx.timing.call);
        P::spawn(async move { drop(P::timeout(timeout, called).await) });
    }

    /// Refuses a peer that was quarantined while its streams were open.
    pub(crate) fn check_not_quarantined(&self, node: NodeId) -> Result<(), Refusal> {
        self.elections.check_admitted(node)
    }

    /// Whether the transport has a connection to a peer, however long that has been silent.
    pub(super) fn is_connected(&self, node: NodeId) -> bool {
        self.transport.reachable(node)
    }

    /// A peer's last status report.
    pub(crate) fn last_report(&self, node: NodeId) -> Option<StatusReport<P::Raft>> {
        lock(&self.reports).get(&node).cloned()
    }

    pub(super) fn record_report(&self, node: NodeId, report: StatusReport<P::Raft>) {
        lock(&self.reports).insert(node, report);
    }

    /// Restricts calls, in both directions, to these peers.
    pub(super) fn restrict_to(&self, peers: &BTreeMap<NodeId, Member>) {
        self.transport.follow(peers);
        lock(&self.reports).retain(|node, _| peers.contains_key(node));
    }
}

//! Calls to peers on the work lane, and what is known of their health.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use openraft::alias::InstantOf;
use openraft::async_runtime::Instant as _;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::genesis::Member;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::internal::strict::{Signed, Vouchers, signatures_of_call, signatures_of_work, wrap};
use symbolon_protocol::membership::{is_majority, majority};
use symbolon_protocol::peer::{PeerCall, PeerStatus, WorkAnswer, WorkCall};
use symbolon_protocol::table::StoreFault;
use symbolon_protocol::wire::{Wire, decode, encode};

use super::boots::PeerBoots;
use super::election::Elections;
use super::members::Members;
use super::sightings::Sightings;
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::lock;
use crate::core::types::{Lane, NodeTypes, Platform, Transport};

/// A peer that has been silent for this long counts as unreachable.
const SILENCE_TIMEOUT: Duration = Duration::from_millis(2_500);

/// A peer's last reported status.
#[derive(Clone)]
pub(crate) struct StatusReport<C: NodeTypes> {
    pub(crate) status: PeerStatus,
    pub(crate) at: InstantOf<C>,
    /// A lower bound on the peer's clock offset, negative if it is behind.
    pub(crate) ahead_ms: i64,
}

/// The other nodes, as seen from this one.
pub(crate) struct Peers<P: Platform> {
    cx: Arc<NodeContext<P>>,
    members: Arc<Members<P>>,
    transport: P::Transport,
    elections: Arc<Elections>,
    reports: Mutex<BTreeMap<NodeId, StatusReport<P::Raft>>>,
    /// The peers that refused the last status poll because they have quarantined this node.
    rejecting: Mutex<BTreeSet<NodeId>>,
    pub(crate) sightings: Sightings,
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
            rejecting: Mutex::default(),
            sightings: Sightings::default(),
        })
    }

    /// Calls a peer on the work lane. The error is a message for people.
    ///
    /// The timeout is extended by two round trips: one for the call, and one that the peer may need to answer it.
    pub(crate) async fn call(&self, to: NodeId, call: &WorkCall, timeout: Duration) -> Result<WorkAnswer, String> {
        Ok(self.call_vouched(to, call, timeout).await?.0)
    }

    /// Like [`Self::call`], and also returns the vouchers beside the answer, which are not checked yet.
    pub(crate) async fn call_vouched(
        &self,
        to: NodeId,
        call: &WorkCall,
        timeout: Duration,
    ) -> Result<(WorkAnswer, Vouchers), String> {
        let call = self.with_vouchers(encode(call), || signatures_of_work(&self.cx.tables, self.cx.me, call))?;
        self.exchange(to, call, timeout).await
    }

    /// Like [`Self::call_vouched`], for any call.
    pub(crate) async fn call_peer<A: Wire>(
        &self,
        to: NodeId,
        call: PeerCall,
        timeout: Duration,
    ) -> Result<(A, Vouchers), String> {
        let call = self.with_vouchers(encode(&call), || signatures_of_call(&self.cx.tables, self.cx.me, &call))?;
        self.exchange(to, call, timeout).await
    }

    /// In a strict cluster, adds the vouchers for the signatures of an encoded call.
    fn with_vouchers(
        &self,
        call: Vec<u8>,
        signatures: impl FnOnce() -> Result<Result<Vec<Signed>, Refusal>, StoreFault>,
    ) -> Result<Vec<u8>, String> {
        if !self.cx.vouchers.is_strict() {
            return Ok(call);
        }
        let signatures = signatures().or_stop(&self.cx).flatten();
        let vouchers = signatures.and_then(|signatures| self.cx.vouchers.gather(&signatures));
        Ok(wrap(call, &vouchers.map_err(|refusal| refusal.to_string())?))
    }

    /// Sends a call as it is, so it must need no vouchers or have them already.
    pub(crate) async fn call_encoded<A: Wire>(
        &self,
        to: NodeId,
        call: Vec<u8>,
        timeout: Duration,
    ) -> Result<A, String> {
        Ok(self.exchange(to, call, timeout).await?.0)
    }

    /// Like [`Self::call_encoded`], and also returns the vouchers beside the answer.
    pub(super) async fn exchange<A: Wire>(
        &self,
        to: NodeId,
        call: Vec<u8>,
        timeout: Duration,
    ) -> Result<(A, Vouchers), String> {
        self.elections.check_not_rolled_back(to).map_err(|refusal| refusal.to_string())?;
        let _open = self.cx.counters.calls_open.enter();
        let timeout = self.cx.round_trips.extend(timeout, 2);
        let called = P::timeout(timeout, self.transport.call(to, Lane::Work, call)).await;
        let timed_out = |_| format!("{} did not answer within {timeout:?}", self.members.name_of(to));
        let bytes = called.map_err(timed_out)?.map_err(|error| error.to_string())?;
        let answer = self.cx.vouchers.unwrap(&bytes).and_then(|(answer, vouchers)| Ok((decode(answer)?, vouchers)));
        answer.map_err(|error| format!("{} sent a malformed reply: {error}", self.members.name_of(to)))
    }

    pub(crate) fn is_reachable(&self, node: NodeId) -> bool {
        // An open stream counts until its peer has been silent for too long.
        let silent = lock(&self.reports).get(&node).is_some_and(|report| report.at.elapsed() >= SILENCE_TIMEOUT);
        node == self.cx.me || (!silent && self.transport.reachable(node))
    }

    /// Whether a majority of the voters is reachable, counting this node.
    pub(super) fn reaches_majority(&self) -> bool {
        let voters = self.members.voters();
        is_majority(voters.iter().filter(|node| self.is_reachable(**node)).count(), voters.len())
    }

    /// Sends a call without awaiting the reply, for messages that are repeated until they take effect.
    pub(crate) fn send(&self, to: NodeId, call: Vec<u8>) {
        let called = self.transport.call(to, Lane::Work, call);
        let timeout = self.cx.timing.call;
        P::spawn(async move { drop(P::timeout(timeout, called).await) });
    }

    /// Refuses the status poll of a quarantined peer that this node can no longer call. The peer's own streams may
    /// still be open, and without this it would go on leading although nothing can be forwarded to it.
    ///
    /// The poll is answered if the other voters are too few to elect a leader: the peer's leadership is then better
    /// than none.
    pub(crate) fn check_may_poll(&self, node: NodeId) -> Result<(), Refusal> {
        if !self.is_connected(node) && self.quarantined()?.contains(&node) && self.reaches_majority() {
            let message = format!("node {node} is quarantined: its store was rolled back, or it runs twice");
            return Err(Refusal::new(ErrorCode::Quarantined, message));
        }
        Ok(())
    }

    /// Refuses a peer that this boot found to lack acknowledged entries, also on streams that are already open.
    pub(crate) fn check_not_rolled_back(&self, node: NodeId) -> Result<(), Refusal> {
        self.elections.check_not_rolled_back(node)
    }

    /// Whether the transport has a connection to a peer, even a silent one.
    pub(super) fn is_connected(&self, node: NodeId) -> bool {
        self.transport.reachable(node)
    }

    /// The peers that this node has quarantined.
    pub(super) fn quarantined(&self) -> Result<Vec<NodeId>, Refusal> {
        PeerBoots::new(self.cx.store.clone()).quarantined(&self.members.others()).or_stop(&self.cx)
    }

    /// The peers that claim to have quarantined this node. Peers that this node has quarantined are left out, because
    /// the transport does not tell the two directions apart.
    pub(crate) fn quarantined_by(&self) -> Result<Vec<NodeId>, Refusal> {
        let theirs = self.quarantined()?;
        let rejects = |node: &NodeId| self.is_rejected_by(*node) || self.transport.is_quarantined(*node);
        Ok(self.members.others().into_iter().filter(|node| !theirs.contains(node) && rejects(node)).collect())
    }

    pub(super) fn is_rejected_by(&self, node: NodeId) -> bool {
        lock(&self.rejecting).contains(&node)
    }

    pub(super) fn set_rejected_by(&self, node: NodeId, rejected: bool) {
        let mut rejecting = lock(&self.rejecting);
        if rejected {
            rejecting.insert(node)
        } else {
            rejecting.remove(&node)
        };
    }

    /// The highest index that a majority of the voters, not counting this node, have reported as applied.
    pub(super) fn applied_by_majority(&self) -> Option<u64> {
        let voters = self.members.voters();
        let reports = lock(&self.reports);
        let mut applied =
            Vec::from_iter(voters.iter().filter_map(|node| Some(reports.get(node)?.status.applied_index)));
        applied.sort_unstable();
        applied.into_iter().nth_back(majority(voters.len()) - 1)
    }

    /// The index that a peer last reported as applied.
    pub(crate) fn applied_by(&self, node: NodeId) -> Option<u64> {
        Some(lock(&self.reports).get(&node)?.status.applied_index)
    }

    pub(crate) fn last_report(&self, node: NodeId) -> Option<StatusReport<P::Raft>> {
        lock(&self.reports).get(&node).cloned()
    }

    pub(super) fn record_report(&self, node: NodeId, report: StatusReport<P::Raft>) {
        lock(&self.reports).insert(node, report);
    }

    /// Restricts calls, in both directions, to these peers.
    pub(super) fn restrict_to(&self, peers: &BTreeMap<NodeId, Member>) {
        if let Some(scope) = self.cx.vouchers.scope() {
            self.transport.become_strict(scope);
        }
        self.transport.follow(peers);
        self.cx.round_trips.retain(|node| peers.contains_key(node));
        lock(&self.reports).retain(|node, _| peers.contains_key(node));
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::super::boots::Arrival;
    use super::*;
    use crate::core::testing::{MemoryStore, node, voter};

    #[tokio::test]
    async fn a_quarantined_peer_may_poll_while_no_other_leader_could_be_elected() {
        let voter = voter(1).await;
        let peers = &voter.0.consensus.peers;
        let boots = PeerBoots::new(peers.cx.store.clone());
        let arrival = Arrival::new(&MemoryStore::default(), peers.cx.boot).unwrap();
        assert!(boots.dialled_us(node(2), arrival).await.is_ok());
        boots.quarantine(node(2)).await.unwrap();
        assert_eq!(peers.quarantined().unwrap(), [node(2)]);
        assert_eq!(peers.check_may_poll(node(2)), Ok(()));
    }
}

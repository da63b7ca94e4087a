//! Consensus: Raft, the signed membership, and the leases and barriers that prove state current.
//!
//! Raft provides order and durability. It is not trusted for identity, so messages pass [`inbound`] and [`raft_net`],
//! which check them against the signed membership.

pub mod adopt;
pub(crate) mod barrier;
pub mod boots;
pub(crate) mod bootstrap;
pub(crate) mod clock_watch;
pub(crate) mod diagnosis;
mod election;
mod gossip;
pub(crate) mod inbound;
pub(crate) mod lease;
mod lineage;
pub(crate) mod members;
mod monitor;
pub(crate) mod peers;
mod positions;
pub mod raft_log;
pub mod raft_net;
pub mod raft_state;
pub(crate) mod reconfiguration;
pub(crate) mod records;
pub(crate) mod replica;
mod rounds;
pub(crate) mod sightings;
pub(crate) mod snapshot;
mod stall;
pub mod store_identity;
#[cfg(test)]
mod testing;
mod ticker;
mod validation;

use std::sync::Arc;

use openraft::{Config, Raft};
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::NodeId;

pub(crate) use self::barrier::Barriers;
pub(crate) use self::bootstrap::Bootstrap;
use self::election::Elections;
pub(crate) use self::inbound::RaftInbound;
pub(crate) use self::lease::LeaseKeeper;
pub(crate) use self::members::Members;
use self::members::Membership;
use self::monitor::PeerMonitor;
pub(crate) use self::peers::Peers;
use self::raft_log::RaftLog;
use self::raft_net::RaftNetwork;
use self::raft_state::StateMachine;
pub(crate) use self::reconfiguration::Reconfiguration;
pub(crate) use self::replica::Replica;
pub(crate) use self::snapshot::transfer::SnapshotTransfer;
pub(crate) use self::ticker::Ticker;
use super::StartError;
use super::context::NodeContext;
use super::types::Platform;

/// The consensus components. Each uses only those above it in this list.
#[derive(Clone)]
pub(crate) struct Consensus<P: Platform> {
    pub(crate) cx: Arc<NodeContext<P>>,
    pub(crate) members: Arc<Members<P>>,
    pub(crate) peers: Arc<Peers<P>>,
    pub(crate) replica: Arc<Replica<P>>,
    pub(crate) bootstrap: Arc<Bootstrap<P>>,
    pub(crate) reconfiguration: Arc<Reconfiguration<P>>,
    pub(crate) lease: Arc<LeaseKeeper<P>>,
    pub(crate) barriers: Arc<Barriers<P>>,
    pub(crate) snapshots: Arc<SnapshotTransfer<P>>,
    pub(crate) inbound: Arc<RaftInbound<P>>,
}

impl<P: Platform> Consensus<P> {
    /// Starts Raft on the store.
    pub(super) async fn start(
        cx: Arc<NodeContext<P>>,
        transport: P::Transport,
        machine: StateMachine<P::Store>,
        config: Config,
    ) -> Result<Self, StartError> {
        let log = RaftLog::new(cx.store.clone());
        let applied = machine.applied_index();
        let log_end = log.last()?.map(|id| id.index);
        let membership = Membership::read(&cx.tables())?;
        let elections = Arc::new(Elections::new(
            cx.me,
            (cx.cluster, cx.vouchers.shared_scope()),
            membership.electorates.clone(),
            &cx.clock,
        ));
        let members = Members::new(&cx, membership);
        let peers = Peers::new(&cx, &members, transport.clone(), &elections);

        let voters = cx.genesis.voters().len();
        let append = (cx.timing.election, Arc::clone(&cx.round_trips));
        let network = RaftNetwork::new(cx.me, transport, cx.store.clone(), voters, append, elections.clone());
        let raft = Raft::new(raft_id(cx.me), Arc::new(config), network, log, machine).await?;
        let replica = Replica::new(&cx, &members, &peers, raft, applied);

        let bootstrap = Bootstrap::new(&replica);
        let reconfiguration = Reconfiguration::new(&replica, &PeerMonitor::new(&replica), &elections);
        let lease = LeaseKeeper::open(&replica, log_end)?;
        let barriers = Barriers::new(&replica, &lease);
        let snapshots = SnapshotTransfer::new(&replica, &lease);
        let inbound = RaftInbound::new(&replica, &reconfiguration, &lease, &snapshots, &elections);
        Ok(Self { cx, members, peers, replica, bootstrap, reconfiguration, lease, barriers, snapshots, inbound })
    }
}

/// Turns a foreign error into a refusal with the same text.
trait OrRefuse<T> {
    fn or_refuse(self, code: ErrorCode) -> Result<T, Refusal>;
}

impl<T, E: std::fmt::Display> OrRefuse<T> for Result<T, E> {
    fn or_refuse(self, code: ErrorCode) -> Result<T, Refusal> {
        self.map_err(|error| Refusal::new(code, error.to_string()))
    }
}

fn misbehaved(message: impl Into<String>) -> Refusal {
    Refusal::new(ErrorCode::PeerMisbehaved, message)
}

fn raft_id(node: NodeId) -> u64 {
    node.get().into()
}

fn node_id(raft_id: u64) -> Option<NodeId> {
    NodeId::new(raft_id.try_into().ok()?)
}

//! The network transport between nodes: two long-lived streams to each peer, mutually authenticated and encrypted.
//!
//! [`outbound`] dials and calls, [`inbound`] answers. A call is an item with a number; many items share one frame.

pub mod inbound;
pub mod outbound;

use std::collections::BTreeMap;
use std::sync::Arc;

use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::genesis::Member;
use symbolon_protocol::id::{ClusterId, NodeId};
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::state::records::STATE_VERSION;
use symbolon_protocol::wire::{decode, encode};
use symbolon_rpc::tls;
use symbolon_rpc::v1::PeerHello;
use symbolon_rpc::{PROTOCOL_VERSION_NEWEST, PROTOCOL_VERSION_OLDEST, negotiate};
use tokio::sync::watch;

use crate::core::consensus::boots::Arrival;

/// The most calls that may wait for an answer on one stream.
pub const CALLS_OPEN: usize = 4096;
/// The most calls or answers in one frame.
pub const ITEMS_PER_FRAME: usize = 128;
/// The largest frame, in bytes: an item of full size and its framing.
pub const FRAME_BYTES: usize = symbolon_protocol::limits::PEER_ITEM_BYTES + 64 * 1024;

/// The hello that this node sends when a stream opens: its cluster, versions and boot.
#[must_use]
pub fn hello(cluster: &ClusterId, arrival: Arrival) -> PeerHello {
    PeerHello {
        oldest: PROTOCOL_VERSION_OLDEST,
        newest: PROTOCOL_VERSION_NEWEST,
        cluster_id: cluster.as_bytes().to_vec().into(),
        boot: encode(&arrival.boot).into(),
        state_version: STATE_VERSION,
        release: env!("CARGO_PKG_VERSION").to_owned(),
        entries: arrival.entries,
        lineage: encode(&arrival.lineage).into(),
    }
}

/// Checks a peer's hello, and returns the boot that it presents.
///
/// # Errors
/// [`Refusal`] when the peer belongs to another cluster, has no protocol version in common, or sent a malformed boot.
pub fn check_hello(cluster: &ClusterId, theirs: &PeerHello) -> Result<Arrival, Refusal> {
    if theirs.cluster_id.as_ref() != cluster.as_bytes() {
        return Err(Refusal::new(ErrorCode::WrongCluster, "the peer belongs to another cluster"));
    }
    if negotiate(theirs.oldest, theirs.newest).is_none() {
        let message = format!(
            "the peer speaks protocol versions {} to {}, this node {PROTOCOL_VERSION_OLDEST} to {PROTOCOL_VERSION_NEWEST}",
            theirs.oldest, theirs.newest
        );
        return Err(Refusal::new(ErrorCode::VersionUnknown, message));
    }
    let lineage = if theirs.lineage.is_empty() { Default::default() } else { decode(&theirs.lineage)? };
    Ok(Arrival { boot: decode(&theirs.boot)?, entries: theirs.entries, lineage })
}

/// Finds the member that has this identity key.
#[must_use]
pub fn member_with(members: &BTreeMap<NodeId, Member>, key: &PublicKey) -> Option<NodeId> {
    members.iter().find(|(_, member)| member.key == *key).map(|(id, _)| *id)
}

/// The current set of peers. Clones share the set.
#[derive(Debug, Clone)]
pub struct Peers(watch::Sender<Arc<BTreeMap<NodeId, Member>>>);

impl Peers {
    /// Creates the set with its initial peers.
    #[must_use]
    pub fn new(peers: BTreeMap<NodeId, Member>) -> Self {
        Self(watch::Sender::new(Arc::new(peers)))
    }
    /// Replaces the set of peers.
    pub fn set(&self, peers: BTreeMap<NodeId, Member>) {
        self.0.send_replace(Arc::new(peers));
    }
    /// Returns the current peers.
    #[must_use]
    pub fn all(&self) -> Arc<BTreeMap<NodeId, Member>> {
        Arc::clone(&self.0.borrow())
    }
    /// Finds the peer that has this identity key.
    #[must_use]
    pub fn with(&self, key: &PublicKey) -> Option<NodeId> {
        member_with(&self.all(), key)
    }
    /// Returns the TLS predicate that allows a key for as long as it belongs to a peer.
    #[must_use]
    pub fn allowed(&self) -> tls::Allowed {
        let peers = self.clone();
        Arc::new(move |key: &PublicKey| peers.with(key).is_some())
    }
    /// Completes when a node is no longer a peer.
    pub async fn left(&self, node: NodeId) {
        // The sender lives as long as this handle, so waiting ends for one reason only.
        let _ = self.0.subscribe().wait_for(|peers| !peers.contains_key(&node)).await;
    }
}

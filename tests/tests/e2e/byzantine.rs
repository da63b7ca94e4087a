//! Members that break the rules: a node that lies to clients, a coordinator and a leader that nobody chose, a store that went
//! back in time, an attempt that was called off, a holder that accuses the others, one that cheats.
//! None of them gets a share, a key or a client's trust.

mod aborted;
mod accuser;
mod cheat;
mod liar;
mod member;
mod raft_door;
mod rollback;

use symbolon_client::keyfile;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::identity::Identity;
use symbolon_tests::Cluster;

fn node(number: u16) -> NodeId {
    NodeId::new(number).unwrap()
}

fn identity_of(cluster: &Cluster, number: usize) -> Identity {
    keyfile::load(&cluster.node_directory(number).join("identity")).unwrap()
}

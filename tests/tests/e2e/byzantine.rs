//! Members that break the rules: a node that lies to clients, a coordinator and a leader that nobody chose, a store that went
//! back in time, an attempt that was called off, a holder that accuses the others, one that cheats, a node that spoils
//! contributions.
//! None of them gets a share, a key or a client's trust.

mod aborted;
mod accuser;
mod cheat;
mod envelopes;
mod liar;
mod member;
mod prf_values;
mod raft_validation;
mod rollback;
mod spoiler;

use symbolon_protocol::id::NodeId;

fn node(number: u16) -> NodeId {
    NodeId::new(number).unwrap()
}

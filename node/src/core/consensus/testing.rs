//! Raft values for tests.

use openraft::{EntryPayload, Membership};
use symbolon_protocol::entry::{Entry, Payload};
use symbolon_protocol::wire::encode;

use crate::core::types::{Committed, EntryBytes, RaftLogId, RaftPayload};

pub(super) fn id(term: u64, index: u64) -> RaftLogId {
    RaftLogId::new(Committed { term }, index)
}

pub(super) fn tick(time_ms: u64) -> RaftPayload {
    EntryPayload::Normal(EntryBytes(encode(&Entry { time_ms, payload: Payload::Tick })))
}

pub(super) fn membership(voters: &[u64]) -> RaftPayload {
    joint(&[voters], voters)
}

pub(super) fn joint(sets: &[&[u64]], nodes: &[u64]) -> RaftPayload {
    let sets = sets.iter().map(|set| set.iter().copied().collect()).collect();
    EntryPayload::Membership(Membership::new_with_defaults(sets, nodes.iter().copied()))
}

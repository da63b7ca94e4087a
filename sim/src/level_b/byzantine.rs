//! What Byzantine nodes make of what their programs say and hear, over the real codec. `forks`: a leader that feeds two
//! histories; `checkpoints`: one that forges checkpoints; `retired`: voters that left; `contributions`: holders and
//! coordinators that falsify evaluations; `envelopes`: the same in envelopes; `dealers`: false RSA dealings.

mod checkpoints;
mod contributions;
mod dealers;
mod envelopes;
mod forks;
mod retired;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use memchr::memmem;
use openraft::raft::AppendEntriesRequest;
use openraft::{EmptyNode, EntryPayload, Membership};
use symbolon_node::core::raft_log::{pack, unpack};
use symbolon_node::core::types::{Lane, RaftEntry, RaftLogId};
use symbolon_protocol::ballot::Grants;
use symbolon_protocol::entry::{Entry, Payload};
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::fresh::Position;
use symbolon_protocol::history;
use symbolon_protocol::id::{ClusterId, Digest, NodeId};
use symbolon_protocol::identity::{Identity, Signature};
use symbolon_protocol::internal::strict::{CommittingKey, Voucher, Vouchers};
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::peer::{RaftAnswer, RaftCall, WorkAnswer, WorkCall};
use symbolon_protocol::wire::{Bytes, decode, encode};

pub(crate) use checkpoints::{Corrupts, Forgery, HandsOut, Offer};
pub(crate) use contributions::{ByzantineNode, LIES, Lie};
pub(crate) use dealers::{FalseDealer, Falsified, LateDealer, Voter};
pub(crate) use envelopes::{ENVELOPE_LIES, EnvelopeLie};
pub(crate) use forks::{Agrees, Face, Forks};
pub(crate) use retired::{OldState, Vouches};

use super::network::Deceit;
use super::types::{SimCore, SimTypes, lock};

/// An append in a call; none in another call.
pub(super) fn append_in(call: &[u8]) -> Option<(AppendEntriesRequest<SimTypes>, Grants)> {
    match decode::<RaftCall>(call) {
        Ok(RaftCall::Append(Bytes(bytes), grants)) => unpack(&bytes).ok().map(|rpc| (rpc, grants)),
        _ => None,
    }
}

pub(super) fn append_of(rpc: &AppendEntriesRequest<SimTypes>, grants: Grants) -> Option<Vec<u8>> {
    pack(rpc).ok().map(|bytes| encode(&RaftCall::Append(Bytes(bytes), grants)))
}

/// Whether an entry, as Raft carries it, has these bytes in it.
fn carries(entry: &[u8], body: &[u8]) -> bool {
    memmem::find(entry, body).is_some()
}

/// Signs something else of where this node is than it answered; none in an answer that says nothing of it.
fn place_of(
    answer: &[u8],
    (identity, cluster): (&Identity, &ClusterId),
    bend: impl FnOnce(Position) -> Option<Position>,
) -> Option<Vec<u8>> {
    match decode(answer) {
        Ok(WorkAnswer::Position(signed)) => {
            let position = bend(signed.position)?;
            Some(encode(&WorkAnswer::Position(position.sign(identity, cluster))))
        }
        _ => None,
    }
}

/// A voucher for a signature, as it arrives over the wire. `None` unless the identity is committing and has made it.
pub(crate) fn vouch(identity: &Identity, cluster: &ClusterId, signature: &Signature) -> Option<Arc<Voucher>> {
    let key = CommittingKey::of(identity)?;
    decode(&encode(&Voucher::new(key, cluster, &[key.recall(signature)?]).ok()?)).ok()
}

/// A node that does not send everything: a call goes out where this says yes.
pub(crate) struct Keeps<F>(pub(crate) F);

impl<F: Fn(NodeId, Lane, &[u8]) -> bool + Send + Sync> Deceit for Keeps<F> {
    fn calls(&self, to: NodeId, lane: Lane, call: Vec<u8>) -> Option<Vec<u8>> {
        (self.0)(to, lane, &call).then_some(call)
    }
}

/// Whether a call says that a node activated a share: to the leader, or as the leader.
pub(crate) fn says_activated(node: NodeId, call: &[u8]) -> bool {
    let says = |payload: &Payload| matches!(payload, Payload::Witness(w) if w.node == node && w.activated.is_some());
    let carries = |entry: &RaftEntry| match &entry.payload {
        EntryPayload::Normal(bytes) => decode::<Entry>(&bytes.0).is_ok_and(|entry| says(&entry.payload)),
        EntryPayload::Blank | EntryPayload::Membership(_) => false,
    };
    matches!(decode(call), Ok(WorkCall::Propose(payload)) if says(&payload))
        || append_in(call).is_some_and(|(rpc, _)| rpc.entries.iter().any(carries))
}

/// A leader that keeps one entry and all after it from some, and tells them that there is nothing newer.
pub(crate) struct Withholds {
    /// Its node.
    pub(crate) core: SimCore,
    /// Its identity.
    pub(crate) identity: Identity,
    /// From whom.
    pub(crate) from: Vec<NodeId>,
    /// What the first entry that is kept from them carries.
    pub(crate) body: Vec<u8>,
    /// The last entry that they are given.
    pub(crate) last: Mutex<Option<RaftLogId>>,
}

impl Withholds {
    fn carries(&self, entry: &RaftEntry) -> bool {
        match &entry.payload {
            EntryPayload::Normal(bytes) => carries(&bytes.0, &self.body),
            EntryPayload::Blank | EntryPayload::Membership(_) => false,
        }
    }

    fn cut(&self, rpc: &mut AppendEntriesRequest<SimTypes>) {
        let mut last = lock(&self.last);
        if last.is_none()
            && let Some(at) = rpc.entries.iter().position(|entry| self.carries(entry))
        {
            let before = at.checked_sub(1).and_then(|at| rpc.entries.get(at));
            *last = before.map(|entry| entry.log_id).or(rpc.prev_log_id);
        }
        let Some(last) = *last else { return };
        rpc.entries.retain(|entry| entry.log_id.index <= last.index);
        for id in [&mut rpc.prev_log_id, &mut rpc.leader_commit] {
            *id = id.map(|id| if id.index > last.index { last } else { id });
        }
    }
}

impl Deceit for Withholds {
    fn calls(&self, to: NodeId, lane: Lane, call: Vec<u8>) -> Option<Vec<u8>> {
        if !self.from.contains(&to) {
            return Some(call);
        }
        match (lane, append_in(&call)) {
            (Lane::Raft, Some((mut rpc, grants))) => {
                self.cut(&mut rpc);
                append_of(&rpc, grants)
            }
            (Lane::Work, _) if matches!(decode(&call), Ok(WorkCall::Withdrawn(_))) => None,
            _ => Some(call),
        }
    }

    fn answers(&self, to: NodeId, lane: Lane, _call: &[u8], answer: Vec<u8>) -> Vec<u8> {
        let Some(last) = lock(&self.last).filter(|_| lane == Lane::Work && self.from.contains(&to)) else {
            return answer;
        };
        let old = |position| {
            let head = history::root_at(&self.core.state_tables(), last.index).ok()??;
            Some(Position { applied: last.index, head, ..position })
        };
        place_of(&answer, (&self.identity, &self.core.cluster()), old).unwrap_or(answer)
    }
}

/// A voter that signs another history for some.
pub(crate) struct TwoHistories {
    /// Its identity.
    pub(crate) identity: Identity,
    /// The cluster.
    pub(crate) cluster: ClusterId,
    /// Who is told the other one.
    pub(crate) told: Vec<NodeId>,
}

impl Deceit for TwoHistories {
    fn answers(&self, to: NodeId, lane: Lane, _call: &[u8], answer: Vec<u8>) -> Vec<u8> {
        if lane != Lane::Work || !self.told.contains(&to) {
            return answer;
        }
        let other = |position: Position| {
            let head = position.head.as_bytes().map(|byte| !byte);
            Some(Position { head: Digest::from_bytes(head), ..position })
        };
        place_of(&answer, (&self.identity, &self.cluster), other).unwrap_or(answer)
    }

    fn vouches(&self, message: &[u8], vouchers: Vouchers) -> Vouchers {
        let Ok(WorkAnswer::Position(signed)) = decode(message) else { return vouchers };
        vouch(&self.identity, &self.cluster, &signed.signature).map_or(vouchers, Vouchers::from)
    }
}

/// Counts what peers refuse.
fn refused(lane: Lane, answer: &[u8]) -> usize {
    usize::from(lane == Lane::Raft && matches!(decode(answer), Ok(RaftAnswer::Refused(_))))
}

/// A leader that commits the changes that followers forward, and tells them that the cluster refused. They learn of no commit.
#[derive(Default)]
pub(crate) struct Denies {
    /// How often it has said so.
    pub(crate) told: AtomicUsize,
}

impl Deceit for Denies {
    fn calls(&self, _to: NodeId, lane: Lane, call: Vec<u8>) -> Option<Vec<u8>> {
        let Some((rpc, grants)) = append_in(&call).filter(|_| lane == Lane::Raft) else { return Some(call) };
        append_of(&AppendEntriesRequest { leader_commit: None, ..rpc }, grants)
    }

    fn answers(&self, _to: NodeId, lane: Lane, _call: &[u8], answer: Vec<u8>) -> Vec<u8> {
        match decode(&answer) {
            Ok(WorkAnswer::Proposed { index, .. }) if lane != Lane::Raft => {
                self.told.fetch_add(1, Ordering::Relaxed);
                let outcome = Outcome::Refused(Refusal::new(ErrorCode::NotFound, "the leader says so"));
                encode(&WorkAnswer::Proposed { index, outcome })
            }
            _ => answer,
        }
    }
}

/// A leader that makes itself the only voter, without an administrator; then it is silent.
#[derive(Default)]
pub(crate) struct Usurps {
    /// The voter that is to be left.
    pub(crate) only: BTreeSet<u64>,
    /// Who was told so.
    pub(crate) told: Mutex<BTreeSet<NodeId>>,
    /// How often that was refused.
    pub(crate) refused: AtomicUsize,
}

impl Deceit for Usurps {
    fn calls(&self, to: NodeId, lane: Lane, call: Vec<u8>) -> Option<Vec<u8>> {
        let Some((mut rpc, grants)) = append_in(&call).filter(|_| lane == Lane::Raft) else { return Some(call) };
        let mut told = lock(&self.told);
        if told.contains(&to) {
            return None;
        }
        let Some(entry) = rpc.entries.first_mut() else { return Some(call) };
        let nodes: BTreeMap<u64, EmptyNode> = self.only.iter().map(|id| (*id, EmptyNode {})).collect();
        entry.payload = EntryPayload::Membership(Membership::new(vec![self.only.clone()], nodes).ok()?);
        told.insert(to);
        append_of(&rpc, grants)
    }

    fn hears(&self, _from: NodeId, lane: Lane, answer: Vec<u8>) -> Vec<u8> {
        self.refused.fetch_add(refused(lane, &answer), Ordering::Relaxed);
        answer
    }
}

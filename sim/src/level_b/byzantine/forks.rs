//! A leader that feeds two histories.

use std::collections::BTreeMap;
use std::sync::Mutex;

use openraft::EntryPayload;
use symbolon_node::core::types::{EntryBytes, Lane, RaftEntry};
use symbolon_protocol::entry::{Entry, Payload};
use symbolon_protocol::fresh::{Position, Question, SignedPosition};
use symbolon_protocol::history;
use symbolon_protocol::id::{Digest, NodeId};
use symbolon_protocol::identity::Identity;
use symbolon_protocol::peer::{WorkAnswer, WorkCall};
use symbolon_protocol::wire::{decode, encode};

use super::{append_in, append_of, carries, place_of};
use crate::level_b::cluster::Cluster;
use crate::level_b::network::Deceit;
use crate::level_b::types::{SimCore, lock};

/// What such a leader signs of where it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Face {
    /// To each half the newest head of its own history.
    Two,
    /// To both halves the head from before their histories part: it lies, and never says two things.
    Old,
    /// To each half heads of its own history, to the one at even indices and to the other at odd ones.
    Careful,
}

/// A leader that gives some another entry than the others in the place of one.
pub(crate) struct Forks {
    /// Its node, whose own history is that of the others.
    pub(crate) core: SimCore,
    /// Its identity.
    pub(crate) identity: Identity,
    /// Who is given the other history.
    pub(crate) to: Vec<NodeId>,
    /// What the entry carries that they are not given.
    pub(crate) body: Vec<u8>,
    /// What it says of itself.
    pub(crate) face: Face,
    /// The index of that entry; of the first one, if it was committed twice.
    pub(crate) at: Mutex<Option<u64>>,
    /// Heads of the other history, as those who have it say.
    pub(crate) heads: Mutex<BTreeMap<u64, Digest>>,
}

impl Forks {
    fn bend(&self, entry: &mut RaftEntry) {
        let EntryPayload::Normal(EntryBytes(bytes)) = &mut entry.payload else { return };
        if !carries(bytes, &self.body) {
            return;
        }
        let Ok(Entry { time_ms, .. }) = decode(bytes) else { return };
        *bytes = encode(&Entry { time_ms, payload: Payload::Tick });
        let mut at = lock(&self.at);
        *at = Some(at.map_or(entry.log_id.index, |first| first.min(entry.log_id.index)));
    }

    fn note(&self, signed: &SignedPosition) {
        if self.to.contains(&signed.position.node) {
            lock(&self.heads).insert(signed.position.applied, signed.position.head);
        }
    }

    /// The head of its own history at an index, and that index.
    fn own(&self, index: u64) -> Option<(u64, Digest)> {
        Some((index, history::root_at(&self.core.state_tables(), index).ok()??))
    }

    /// What it says to whom; none for the truth. `confirms`: it is asked whether it has an entry, not for a lease.
    fn place(&self, to: NodeId, own: u64, confirms: bool) -> Option<(u64, Digest)> {
        let at = (*lock(&self.at))?;
        let other = self.to.contains(&to);
        let heads = lock(&self.heads);
        let mut newest = heads.range(at..).rev().map(|(index, head)| (*index, *head));
        let of_theirs = match self.face {
            Face::Two => newest.next(),
            Face::Careful => newest.find(|(index, _)| index % 2 == 1),
            Face::Old => None,
        };
        match self.face {
            // Before it has heard one of the other history, the last that both have.
            _ if other => of_theirs.or_else(|| self.own(at.checked_sub(1)?)),
            Face::Old if !confirms => self.own(at.checked_sub(1)?),
            Face::Careful => self.own(own - own % 2),
            Face::Two | Face::Old => None,
        }
    }
}

/// A question where somebody is, without what the asker heard of others.
fn without_rumours(call: Vec<u8>) -> Vec<u8> {
    match decode(&call) {
        Ok(WorkCall::Position(question)) => encode(&WorkCall::Position(Question { seen: Vec::new(), ..question })),
        _ => call,
    }
}

impl Deceit for Forks {
    fn calls(&self, to: NodeId, lane: Lane, call: Vec<u8>) -> Option<Vec<u8>> {
        // It tells nobody what it heard of others: one half would hear of the other.
        let call = if lane == Lane::Work { without_rumours(call) } else { call };
        if !self.to.contains(&to) {
            return Some(call);
        }
        match (lane, append_in(&call)) {
            (Lane::Raft, Some((mut rpc, grants))) => {
                rpc.entries.iter_mut().for_each(|entry| self.bend(entry));
                append_of(&rpc, grants)
            }
            (Lane::Work, _) if matches!(decode(&call), Ok(WorkCall::Withdrawn(_))) => None,
            _ => Some(call),
        }
    }

    fn hears(&self, _from: NodeId, lane: Lane, answer: Vec<u8>) -> Vec<u8> {
        if lane == Lane::Work
            && let Ok(WorkAnswer::Position(signed)) = decode(&answer)
        {
            self.note(&signed);
        }
        answer
    }

    fn answers(&self, to: NodeId, lane: Lane, call: &[u8], answer: Vec<u8>) -> Vec<u8> {
        if lane != Lane::Work {
            return answer;
        }
        let Ok(WorkCall::Position(question)) = decode(call) else { return answer };
        question.seen.iter().for_each(|signed| self.note(signed));
        let bent = |position: Position| {
            let (applied, head) = self.place(to, position.applied, question.at_least > 0)?;
            Some(Position { applied, head, ..position })
        };
        place_of(&answer, (&self.identity, &self.core.cluster()), bent).unwrap_or(answer)
    }
}

/// A node that takes every head for its own: whatever voters answer, it hears what it has itself, well signed.
pub(crate) struct Agrees {
    core: SimCore,
    keys: BTreeMap<NodeId, Identity>,
}

impl Agrees {
    /// For a node that runs.
    pub(crate) fn new(cluster: &Cluster, me: NodeId) -> Result<Self, String> {
        let keys = cluster.members().into_iter().map(|node| Ok((node, cluster.identity(node)?)));
        Ok(Self { core: cluster.core(me)?, keys: keys.collect::<Result<_, String>>()? })
    }
}

impl Deceit for Agrees {
    fn hears(&self, from: NodeId, lane: Lane, answer: Vec<u8>) -> Vec<u8> {
        let Some(identity) = self.keys.get(&from).filter(|_| lane == Lane::Work) else { return answer };
        let own = |position: Position| {
            let applied = position.applied.min(self.core.applied_index()?);
            let head = history::root_at(&self.core.state_tables(), applied).ok()??;
            Some(Position { applied, head, ..position })
        };
        place_of(&answer, (identity, &self.core.cluster()), own).unwrap_or(answer)
    }

    fn calls(&self, _to: NodeId, lane: Lane, call: Vec<u8>) -> Option<Vec<u8>> {
        Some(if lane == Lane::Work { without_rumours(call) } else { call })
    }
}

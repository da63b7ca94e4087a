//! Nodes that falsify their part in the resharing of an RSA key. They must not lead: a leader's own votes pass no network.

use std::collections::BTreeSet;
use std::sync::Mutex;

use symbolon_node::core::types::Lane;
use symbolon_protocol::entry::Payload;
use symbolon_protocol::generate::{Ceremony, ShareSecret};
use symbolon_protocol::id::NodeId;
use symbolon_protocol::identity::Identity;
use symbolon_protocol::peer::WorkCall;
use symbolon_protocol::redistribute::vote::commitments_digest;
use symbolon_protocol::redistribute::{DealingVote, SubshareMessage};
use symbolon_protocol::schema::replicated;
use symbolon_protocol::state::records::OperationRecord;
use symbolon_protocol::table::read;
use symbolon_protocol::wire::{decode, encode};

use crate::level_b::network::Deceit;
use crate::level_b::types::{SimCore, lock};

/// A word of an encoded dealing that lies among the low bytes of its offset.
const OFFSET_WORD: usize = 19;

/// What lets a node sign other votes than its program has made.
pub(crate) struct Voter {
    pub(crate) core: SimCore,
    pub(crate) identity: Identity,
}

impl Voter {
    fn ceremony(&self, vote: &DealingVote) -> Option<Ceremony> {
        let operation = read::<OperationRecord>(&self.core.state_tables(), &replicated::operation(&vote.operation()));
        Some(operation.ok()??.ceremony)
    }

    /// The vote with its complaints turned into acknowledgements.
    fn acknowledging_all(&self, vote: DealingVote) -> Option<DealingVote> {
        let DealingVote::Acknowledged { node, dealers, accused, .. } = &vote else { return Some(vote) };
        let all = BTreeSet::from_iter(dealers.iter().chain(accused).copied()).into_iter().collect();
        Some(DealingVote::acknowledged(&self.ceremony(&vote)?, *node, all, Vec::new(), &self.identity))
    }
}

fn proposal(vote: DealingVote) -> Vec<u8> {
    encode(&WorkCall::Propose(Payload::Deal(vote)))
}

/// What a dealer falsifies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Falsified {
    /// Its subshares match its commitments, but not its share. The log cannot tell.
    Offset,
    Subshares,
}

/// Signs a false dealing, and acknowledges it itself. What it holds back at first, its program sends again.
pub(crate) struct FalseDealer {
    voter: Voter,
    falsified: Falsified,
    commitments: Mutex<Option<Vec<[u8; 32]>>>,
    /// The holders that have been sent a subshare.
    served: Mutex<BTreeSet<NodeId>>,
}

impl FalseDealer {
    pub(crate) fn new(voter: Voter, falsified: Falsified) -> Self {
        Self { voter, falsified, commitments: Mutex::default(), served: Mutex::default() }
    }

    /// Its vote, once every other holder has a subshare. Its program stops dealing when it sees that in the log.
    fn vote(&self, vote: DealingVote) -> Option<DealingVote> {
        let DealingVote::Dealt { node, commitments, .. } = &vote else { return self.voter.acknowledging_all(vote) };
        let ceremony = self.voter.ceremony(&vote)?;
        let mut commitments = commitments.clone();
        let [byte, ..] = commitments.get_mut(OFFSET_WORD)?;
        *byte ^= u8::from(self.falsified == Falsified::Offset);
        *lock(&self.commitments) = Some(commitments.clone());
        let is_served = lock(&self.served).len() + 1 == ceremony.holders.len();
        is_served.then(|| DealingVote::dealt(&ceremony, *node, commitments, &self.voter.identity))
    }

    fn subshare(&self, message: &SubshareMessage) -> Option<SubshareMessage> {
        let &SubshareMessage { ceremony, from, to, .. } = message;
        let bound = commitments_digest(&ceremony, from, lock(&self.commitments).as_ref()?);
        let mut subshare = message.subshare.expose().to_vec();
        *subshare.last_mut()? ^= u8::from(self.falsified == Falsified::Subshares);
        let subshare = ShareSecret::from_bytes(&subshare)?;
        lock(&self.served).insert(to);
        let Voter { core, identity } = &self.voter;
        Some(SubshareMessage::sign(&core.cluster(), ceremony, from, to, bound, &subshare, identity))
    }
}

impl Deceit for FalseDealer {
    fn calls(&self, _: NodeId, lane: Lane, call: Vec<u8>) -> Option<Vec<u8>> {
        match decode(&call).ok().filter(|_| lane == Lane::Work) {
            Some(WorkCall::Propose(Payload::Deal(vote))) => self.vote(vote).map(proposal),
            Some(WorkCall::Subshare(message)) => Some(encode(&WorkCall::Subshare(self.subshare(&message)?))),
            _ => Some(call),
        }
    }
}

/// An honest holder whose own dealing is late, so that the false one would be needed.
pub(crate) struct LateDealer {
    pub(crate) voter: Voter,
    /// A planted bug: it acknowledges every dealing.
    pub(crate) is_trusting: bool,
}

impl Deceit for LateDealer {
    fn calls(&self, _: NodeId, lane: Lane, call: Vec<u8>) -> Option<Vec<u8>> {
        match decode(&call).ok().filter(|_| lane == Lane::Work) {
            Some(WorkCall::Propose(Payload::Deal(DealingVote::Dealt { .. }))) => None,
            Some(WorkCall::Propose(Payload::Deal(vote))) if self.is_trusting => {
                self.voter.acknowledging_all(vote).map(proposal)
            }
            _ => Some(call),
        }
    }
}

//! Checks the messages of multiparty sessions as they leave a signer.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_node::store::Column;
use symbolon_protocol::id::{Digest, NodeId};
use symbolon_protocol::identity::tagged_hash;
use symbolon_protocol::multiparty::{Message, Task};
use symbolon_protocol::peer::PeerCall;
use symbolon_protocol::request::{RequestBody, SignedRequest};
use symbolon_protocol::wire::decode;

use crate::invariants::{NONCE_ONCE, Violation, safety, usage_first};
use crate::level_b::store::SimStore;

/// What a message of a session is.
#[derive(PartialEq, Eq)]
enum Part {
    /// An opening, or the hash of a commitment.
    Preliminary,
    Commitment,
    /// It depends on the share.
    Contribution,
}

impl Part {
    /// The opening is round 0. ML-DSA then repeats three rounds.
    fn of(round: usize, request: &SignedRequest) -> Self {
        let key = decode::<RequestBody>(&request.body.0).ok().and_then(|body| body.key);
        match (key.is_some_and(|key| key.suite().is_ml_dsa()), round) {
            (_, 0) => Self::Preliminary,
            (false, 1) => Self::Commitment,
            (true, _) if round % 3 == 1 => Self::Preliminary,
            (true, _) if round % 3 == 2 => Self::Commitment,
            _ => Self::Contribution,
        }
    }
}

#[derive(Default)]
pub(crate) struct Sessions {
    requests: BTreeMap<Digest, SignedRequest>,
    /// The digests of the messages so far, by session, sender and recipient.
    sent: BTreeMap<(Digest, NodeId, NodeId), Vec<Digest>>,
    /// The session of each commitment to nonces.
    commitments: BTreeMap<Digest, Digest>,
    /// How many messages that depend on a share went from one node to another.
    pub(crate) contributions: BTreeMap<(NodeId, NodeId), u64>,
    /// The pairwise set-ups that coordinators have named.
    pub(crate) setups: BTreeSet<Digest>,
}

impl Sessions {
    /// Observes a call, and returns the request if it is a contribution to one.
    pub(super) fn sent(
        &mut self,
        (from, to): (NodeId, NodeId),
        disk: &SimStore,
        call: PeerCall,
    ) -> Result<Option<&SignedRequest>, Violation> {
        match call {
            PeerCall::Multiparty(call) if call.task.signing().is_some() => {
                self.requests.insert(call.session_id(from), call.request.clone());
                if let Task::SignPaired(_, _, setups) = &call.task {
                    self.setups.extend(setups);
                }
                Ok(None)
            }
            PeerCall::Session(message) if !message.body.0.is_empty() => self.message((from, to), disk, &message),
            _ => Ok(None),
        }
    }

    fn message(
        &mut self,
        (from, to): (NodeId, NodeId),
        disk: &SimStore,
        Message { session, body }: &Message,
    ) -> Result<Option<&SignedRequest>, Violation> {
        let digest = tagged_hash("symbolon/sim/message", &body.0);
        let sent = self.sent.entry((*session, from, to)).or_default();
        // An opening is repeated until its recipient has joined.
        if sent.last() != Some(&digest) {
            sent.push(digest);
        }
        let (round, Some(request)) = (sent.len() - 1, self.requests.get(session)) else { return Ok(None) };
        let part = Part::of(round, request);
        if part == Part::Commitment && self.commitments.entry(digest).or_insert(*session) != session {
            return Err(safety(NONCE_ONCE, format!("node {from} committed to the same nonces in two sessions")));
        }
        if part != Part::Contribution {
            return Ok(None);
        }
        *self.contributions.entry((from, to)).or_default() += 1;
        usage_first::check(from, request, &disk.durable(Column::Usage)).map(|()| Some(request))
    }
}

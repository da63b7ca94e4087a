//! Checks the messages of multiparty sessions as they leave a signer.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_node::store::Column;
use symbolon_protocol::id::{Digest, NodeId};
use symbolon_protocol::identity::tagged_hash;
use symbolon_protocol::multiparty::{Message, Task};
use symbolon_protocol::peer::PeerCall;
use symbolon_protocol::request::SignedRequest;

use crate::invariants::{NONCE_ONCE, Violation, safety, usage_first};
use crate::level_b::store::SimStore;

/// The round after the opening commits to nonces, and later ones depend on the share.
const NONCE_ROUND: usize = 1;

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
        if round == NONCE_ROUND && self.commitments.entry(digest).or_insert(*session) != session {
            return Err(safety(NONCE_ONCE, format!("node {from} committed to the same nonces in two sessions")));
        }
        if round <= NONCE_ROUND {
            return Ok(None);
        }
        *self.contributions.entry((from, to)).or_default() += 1;
        usage_first::check(from, request, &disk.durable(Column::Usage)).map(|()| Some(request))
    }
}

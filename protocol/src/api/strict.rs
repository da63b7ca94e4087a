//! What travels between the programs of a strict cluster: the signatures of each call that need vouchers, and the
//! preamble of a connection (`docs/spec/strict.md`).

use super::peer::{PeerCall, WorkCall};
use crate::base::error::Refusal;
use crate::base::id::{ClusterId, NodeId};
use crate::base::identity::committing::CommittingKey;
use crate::base::identity::scope::VoucherScope;
use crate::base::identity::voucher::{Signed, Voucher, VoucherError};
use crate::base::identity::{PublicKey, Signature};
use crate::base::table::{StoreFault, Tables};
use crate::base::wire::{Wire as _, decode, encode, joined};
use crate::command::request::SignedRequest;
use crate::command::vouched::signatures_of_request;
use crate::schemes::evaluate::envelope::Offer;
use crate::state::cluster::strict::{of_nodes, of_payload, of_start};
use crate::state::{Stop, split_stop};

/// The signatures that the receiver of a call from `sender` acts on.
///
/// # Errors
/// Inner: `bad_signature` if a signer is unknown. Outer: [`StoreFault`] when the tables cannot be read.
pub fn signatures_of_call(
    tables: &impl Tables,
    sender: NodeId,
    call: &PeerCall,
) -> Result<Result<Vec<Signed>, Refusal>, StoreFault> {
    Ok(Ok(match call {
        PeerCall::Work(call) => return signatures_of_work(tables, sender, call),
        PeerCall::Evaluate(call) => signatures_of_request(&call.request).collect(),
        PeerCall::Multiparty(call) => signatures_of_request(&call.request).collect(),
        PeerCall::Envelope(call) => signatures_of_envelope(&call.offer, call.calls.iter().map(|call| &call.request)),
        // The connection stands for the sender of these, and they relay nothing.
        PeerCall::Tick
        | PeerCall::Session(_)
        | PeerCall::Capacity
        | PeerCall::SetUpPair(_)
        | PeerCall::TransferLeadership(_)
        | PeerCall::GenerationRound(_) => Vec::new(),
    }))
}

/// Does what [`signatures_of_call`] does, for a [`WorkCall`].
///
/// # Errors
/// As [`signatures_of_call`].
pub fn signatures_of_work(
    tables: &impl Tables,
    sender: NodeId,
    call: &WorkCall,
) -> Result<Result<Vec<Signed>, Refusal>, StoreFault> {
    split_stop(of_work(tables, sender, call))
}

fn of_work(tables: &impl Tables, sender: NodeId, call: &WorkCall) -> Result<Vec<Signed>, Stop> {
    match call {
        WorkCall::Start(certificate) => of_start(tables, certificate),
        WorkCall::Propose(payload) => of_payload(tables, payload),
        WorkCall::Checkpoint { signature, .. } => of_nodes(tables, [(sender, *signature)]),
        WorkCall::SignRound1(round) => Ok(signatures_of_request(&round.request).collect()),
        WorkCall::SignOneRound(round) => Ok(signatures_of_request(&round.round1.request).collect()),
        WorkCall::Withdrawn(request) => Ok(signatures_of_request(request).collect()),
        // The relayed positions are checked one by one: a poll is answered even if they lack vouchers.
        WorkCall::Position(_) => Ok(Vec::new()),
        // The receiver compares the signer of these with the connection's peer.
        WorkCall::Generate(_) | WorkCall::Subshare(_) => Ok(Vec::new()),
        // These serve keys on a curve.
        WorkCall::SignRound2(_) | WorkCall::Lot { .. } | WorkCall::Cosign(_) => Ok(Vec::new()),
        WorkCall::Status
        | WorkCall::NewStore
        | WorkCall::StartCertificate
        | WorkCall::ReadIndex
        | WorkCall::Chain { .. }
        | WorkCall::Records(..) => Ok(Vec::new()),
    }
}

/// The signatures of an envelope: that of its offer, and those of its requests.
pub fn signatures_of_envelope<'a>(offer: &Offer, requests: impl Iterator<Item = &'a SignedRequest>) -> Vec<Signed> {
    std::iter::once(offer.signed()).chain(requests.flat_map(signatures_of_request)).collect()
}

const CONNECTION: &str = "symbolon/connection/v1";
/// The length of a preamble, in bytes.
pub const PREAMBLE_BYTES: usize = 3_897;

/// The part that a node has in a connection. A preamble names it, so that it serves no other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// The node has dialled a peer.
    DiallingPeer,
    /// The node listens for peers.
    ListeningPeer,
    /// The node listens for clients.
    ListeningForClients,
}
crate::wire_enum!(End { 1 => DiallingPeer, 2 => ListeningPeer, 3 => ListeningForClients });

/// One end of one TLS connection, for which a node vouches before anything else is sent.
#[derive(Debug, Clone, Copy)]
pub struct Binding {
    /// The cluster.
    pub cluster: ClusterId,
    /// The part of the node that vouches.
    pub end: End,
    /// The connection's TLS exporter value.
    pub exporter: [u8; 32],
}

impl Binding {
    /// The preamble that a node writes.
    ///
    /// # Errors
    /// [`VoucherError::Library`].
    pub fn preamble(&self, key: &CommittingKey) -> Result<Vec<u8>, VoucherError> {
        let (signature, own) = key.sign_own(CONNECTION, &self.cluster, &self.payload());
        Ok(encode(&(signature, Voucher::new(key, &self.cluster, &[own])?)))
    }

    /// Whether the node with this identity has made a preamble for this end of this connection.
    #[must_use]
    pub fn is_vouched(&self, node: &PublicKey, scope: &VoucherScope, preamble: &[u8]) -> bool {
        decode::<(Signature, Voucher)>(preamble).is_ok_and(|(signature, voucher)| {
            node.verifies_tagged(CONNECTION, &self.cluster, &self.payload(), &signature)
                && voucher.signatures().contains(&signature)
                && voucher.verify(node, scope).is_ok()
        })
    }

    fn payload(&self) -> Vec<u8> {
        joined!(self.end, self.exporter)
    }
}

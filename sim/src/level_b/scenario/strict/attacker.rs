//! An attacker who breaks the curve: it has one node, and the scalar of every other identity.

use std::collections::BTreeMap;
use std::sync::Arc;

use memchr::memmem;
use symbolon_node::core::types::Lane;
use symbolon_protocol::id::{ClusterId, NodeId};
use symbolon_protocol::identity::{Domain, Identity, Signature};
use symbolon_protocol::internal::strict::{CommittingKey, Voucher, Vouchers, forging_identity};
use symbolon_protocol::wire::{decode, encode};

use crate::level_b::byzantine::vouch;
use crate::level_b::network::Deceit;
use crate::level_b::scenario::world::Keyed;

/// What the attacker sends as the voucher of a forged signature.
#[derive(Debug, Clone, Copy)]
pub(super) enum Backing {
    /// Nothing.
    None,
    /// A voucher that it makes with an ML-DSA key of its own.
    OwnKey,
    /// A voucher that the victim has made for another signature.
    Replayed,
    /// Such a voucher, with the forgery written into its list.
    Relisted,
}

impl Backing {
    pub(super) const ALL: [Self; 4] = [Self::None, Self::OwnKey, Self::Replayed, Self::Relisted];
}

/// An identity in whose name the attacker signs.
struct Victim {
    forger: Arc<Identity>,
    /// One of the victim's signatures with its voucher, as anybody on the network sees them.
    overheard: Option<(Signature, Arc<Voucher>)>,
}

impl Victim {
    fn of(identity: &Identity, cluster: &ClusterId) -> Self {
        let signature = identity.sign(Domain::Request, cluster, b"something else");
        let overheard = vouch(identity, cluster, &signature).map(|voucher| (signature, voucher));
        Self { forger: Arc::new(forging_identity(identity)), overheard }
    }

    /// `None` if the signature is no forgery in this victim's name, or the attacker sends nothing.
    fn back(&self, cluster: &ClusterId, forged: &Signature, backing: Backing) -> Option<Arc<Voucher>> {
        CommittingKey::of(&self.forger)?.recall(forged)?;
        let (signature, voucher) = self.overheard.as_ref()?;
        match backing {
            Backing::None => None,
            Backing::OwnKey => vouch(&self.forger, cluster, forged),
            Backing::Replayed => Some(Arc::clone(voucher)),
            Backing::Relisted => decode(&replaced(encode(voucher), signature.as_bytes(), forged.as_bytes())).ok(),
        }
    }
}

/// `bytes`, with the first occurrence of `old` replaced.
pub(super) fn replaced(mut bytes: Vec<u8>, old: &[u8], new: &[u8]) -> Vec<u8> {
    if let Some(at) = memmem::find(&bytes, old) {
        bytes.splice(at..at + old.len(), new.iter().copied());
    }
    bytes
}

pub(super) struct Attacker {
    /// The node that it holds.
    pub(super) me: NodeId,
    pub(super) cluster: ClusterId,
    own: Arc<Identity>,
    nodes: BTreeMap<NodeId, Victim>,
    administrator: Victim,
    backing: Backing,
}

impl Attacker {
    pub(super) fn new(world: &Keyed, me: NodeId, backing: Backing) -> Result<Self, String> {
        let cluster = world.cluster.genesis.cluster_id();
        world.cluster.network.corrupt(me);
        let mut nodes = BTreeMap::new();
        for node in world.cluster.others(&[me]) {
            nodes.insert(node, Victim::of(&world.cluster.identity(node)?, &cluster));
        }
        let administrator = Victim::of(&world.client.identity, &cluster);
        Ok(Self { me, cluster, own: Arc::new(world.cluster.identity(me)?), nodes, administrator, backing })
    }

    /// The identity with which it signs for a node.
    pub(super) fn as_node(&self, node: NodeId) -> &Arc<Identity> {
        self.nodes.get(&node).map_or(&self.own, |victim| &victim.forger)
    }

    pub(super) fn as_administrator(&self) -> &Identity {
        &self.administrator.forger
    }

    /// The vouchers for all signatures that the attacker has put into a message. Its own node's are valid.
    pub(super) fn back(&self, message: &[u8]) -> Vouchers {
        let mut vouchers = Vouchers::default();
        for signature in message.windows(64).filter_map(|window| window.try_into().ok()).map(Signature::from_bytes) {
            let victims = self.nodes.values().chain([&self.administrator]);
            let forged = victims.filter_map(|victim| victim.back(&self.cluster, &signature, self.backing));
            forged.chain(vouch(&self.own, &self.cluster, &signature)).for_each(|voucher| vouchers.add(&voucher));
        }
        vouchers
    }
}

/// A deceit whose forgeries go out with the attacker's vouchers.
pub(super) struct Backed<D> {
    pub(super) attacker: Attacker,
    pub(super) deceit: D,
}

impl<D: Deceit> Deceit for Backed<D> {
    fn calls(&self, to: NodeId, lane: Lane, call: Vec<u8>) -> Option<Vec<u8>> {
        self.deceit.calls(to, lane, call)
    }

    fn hears(&self, from: NodeId, lane: Lane, answer: Vec<u8>) -> Vec<u8> {
        self.deceit.hears(from, lane, answer)
    }

    fn vouches(&self, message: &[u8], mut vouchers: Vouchers) -> Vouchers {
        if !vouchers.is_empty() {
            vouchers.merge(&self.attacker.back(message));
        }
        vouchers
    }
}

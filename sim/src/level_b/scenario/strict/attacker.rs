//! An attacker who breaks the curve: it has t-1 nodes, the scalar of every other identity, and any curve share that it asks for.

use std::collections::BTreeMap;
use std::sync::Arc;

use memchr::memmem;
use symbolon_node::core::types::Lane;
use symbolon_protocol::evaluate::Session;
use symbolon_protocol::id::{ClusterId, NodeId};
use symbolon_protocol::identity::{Domain, Identity, Signature};
use symbolon_protocol::internal::envelope::Recipient;
use symbolon_protocol::internal::strict::{
    CommittingKey, OwnSignature, Voucher, Vouchers, forging_identity, signatures_of_envelope,
};
use symbolon_protocol::wire::{decode, encode};

use crate::level_b::byzantine::vouch;
use crate::level_b::environment::SharedRng;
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
    /// A voucher under the victim's own ML-DSA key, which the attacker cannot have. It passes the one check that the attack
    /// is aimed at, as if that were removed.
    Stolen,
}

impl Backing {
    /// What the attacker can really send.
    pub(super) const FORGED: [Self; 4] = [Self::None, Self::OwnKey, Self::Replayed, Self::Relisted];
}

/// An identity in whose name the attacker signs.
struct Victim {
    forger: Arc<Identity>,
    /// Only for [`Backing::Stolen`].
    secrets: Option<Arc<CommittingKey>>,
    /// One of the victim's signatures with its voucher, as anybody on the network sees them.
    overheard: Option<(Signature, Arc<Voucher>)>,
    /// The forged signature of an offer, which the forger itself has forgotten.
    offer: Option<(Signature, OwnSignature)>,
}

impl Victim {
    fn of(identity: &Identity, cluster: &ClusterId) -> Self {
        let signature = identity.sign(Domain::Request, cluster, b"something else");
        let overheard = vouch(identity, cluster, &signature).map(|voucher| (signature, voucher));
        let secrets = CommittingKey::of(identity).cloned();
        Self { forger: Arc::new(forging_identity(identity)), secrets, overheard, offer: None }
    }

    /// `None` if the signature is no forgery in this victim's name, or the attacker sends nothing.
    fn back(&self, cluster: &ClusterId, forged: &Signature, backing: Backing) -> Option<Arc<Voucher>> {
        let key = CommittingKey::of(&self.forger)?;
        let offer = self.offer.filter(|(signature, _)| signature == forged).map(|(_, own)| own);
        let own = key.recall(forged).or(offer)?;
        let (signature, voucher) = self.overheard.as_ref()?;
        // Only decoding makes a voucher forget that its maker takes it for valid.
        let made_with = |key| decode(&encode(&Voucher::new(key, cluster, &[own]).ok()?)).ok();
        match backing {
            Backing::None => None,
            Backing::OwnKey => made_with(key),
            Backing::Stolen => made_with(self.secrets.as_ref()?),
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
    /// The node from which it attacks.
    pub(super) me: NodeId,
    pub(super) cluster: ClusterId,
    /// The identities of the nodes that it holds.
    own: BTreeMap<NodeId, Arc<Identity>>,
    nodes: BTreeMap<NodeId, Victim>,
    administrator: Victim,
    backing: Backing,
}

impl Attacker {
    pub(super) fn new(world: &Keyed, me: NodeId, backing: Backing) -> Result<Self, String> {
        let cluster = world.cluster.genesis.cluster_id();
        let accomplices = world.cluster.others(&[me]).into_iter().take(world.key.core.threshold.get() - 2);
        let held = Vec::from_iter(accomplices.chain([me]));
        let mut own = BTreeMap::new();
        for &node in &held {
            world.cluster.network.corrupt(node);
            own.insert(node, Arc::new(world.cluster.identity(node)?));
        }
        let mut nodes = BTreeMap::new();
        for node in world.cluster.others(&held) {
            nodes.insert(node, Victim::of(&world.cluster.identity(node)?, &cluster));
        }
        let administrator = Victim::of(&world.client.identity, &cluster);
        Ok(Self { me, cluster, own, nodes, administrator, backing })
    }

    /// The nodes that it holds.
    pub(super) fn held(&self) -> Vec<NodeId> {
        self.own.keys().copied().collect()
    }

    /// The identity with which it signs for a member.
    pub(super) fn as_node(&self, node: NodeId) -> &Arc<Identity> {
        self.own.get(&node).unwrap_or_else(|| &self.nodes.get(&node).unwrap_or(&self.administrator).forger)
    }

    pub(super) fn as_administrator(&self) -> &Identity {
        &self.administrator.forger
    }

    /// An offer in the administrator's name, with the X25519 secret of its session and an ML-KEM key of the attacker's.
    pub(super) fn forge_offer(&mut self, session: &Session, rng: &mut SharedRng) -> Recipient {
        let recipient = Recipient::for_session(session, self.as_administrator(), &self.cluster, rng);
        let signed = signatures_of_envelope(recipient.offer(), std::iter::empty()).pop();
        self.administrator.offer = signed.map(|signed| signed.signature).zip(recipient.own_signature());
        recipient
    }

    /// The vouchers for all signatures that the attacker has put into a message. Those of its own nodes are valid.
    pub(super) fn back(&self, message: &[u8]) -> Vouchers {
        let mut vouchers = Vouchers::default();
        for signature in message.windows(64).filter_map(|window| window.try_into().ok()).map(Signature::from_bytes) {
            let victims = self.nodes.values().chain([&self.administrator]);
            let forged = victims.filter_map(|victim| victim.back(&self.cluster, &signature, self.backing));
            let own = self.own.values().filter_map(|identity| vouch(identity, &self.cluster, &signature));
            forged.chain(own).for_each(|voucher| vouchers.add(&voucher));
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

    fn answers(&self, to: NodeId, lane: Lane, call: &[u8], answer: Vec<u8>) -> Vec<u8> {
        self.deceit.answers(to, lane, call, answer)
    }

    fn vouches(&self, message: &[u8], mut vouchers: Vouchers) -> Vouchers {
        vouchers.merge(&self.attacker.back(message));
        vouchers
    }
}

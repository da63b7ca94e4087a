//! The messages sent and received in an attempt: their validation, and the digest of round 1.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use frost_core::Identifier;

use super::machine::Ignored;
use super::message::{Body, Evidence, FaultKind, FaultReport, Kind, Seen, SignedMessage};
use super::{Ceremony, PrfKeys, dkg, package, prf, suite};
use crate::base::collect::CollectMap as _;
use crate::base::id::{Digest, NodeId, Threshold};
use crate::base::identity::{Identity, PublicKey, tagged_hash};
use crate::base::wire::{Wire as _, joined};
use crate::crypto::group::Ed25519;
use crate::crypto::group::polynomial::is_sharing;

/// A received message that is well formed and has a valid signature.
pub(super) struct Received {
    pub(super) seen: Seen,
    /// The message's body; `None` once it has been consumed.
    pub(super) body: Option<Body>,
}

/// Why a message was not accepted.
pub(super) enum Refused {
    Ignored(Ignored),
    Fault(Box<FaultReport>),
}

/// The participants and the messages so far: the state that all rounds share.
pub(super) struct Session {
    pub(super) ceremony: Ceremony,
    pub(super) digest: Digest,
    pub(super) me: NodeId,
    /// The PRF keys whose secrets the packages also carry.
    prf_keys: PrfKeys,
    /// The identities of exactly the roster.
    keys: BTreeMap<NodeId, PublicKey>,
    /// At most one message per kind and sender. Messages of later rounds are buffered here.
    inbox: BTreeMap<(Kind, NodeId), Received>,
    /// All messages sent so far, for retransmission.
    pub(super) sent: Vec<Arc<SignedMessage>>,
}

impl Session {
    /// A session without messages. `keys` must be those of exactly the roster, which includes `me`.
    pub(super) fn new(ceremony: Ceremony, me: NodeId, keys: BTreeMap<NodeId, PublicKey>, prf_keys: PrfKeys) -> Self {
        Self { digest: ceremony.digest(), ceremony, me, prf_keys, keys, inbox: BTreeMap::new(), sent: Vec::new() }
    }

    /// The roster without this node, ascending.
    pub(super) fn others(&self) -> Vec<NodeId> {
        self.keys.keys().copied().filter(|node| *node != self.me).collect()
    }

    /// Signs a message and records it as sent.
    pub(super) fn sign_and_record(
        &mut self,
        to: Option<NodeId>,
        body: Body,
        identity: &Identity,
    ) -> Arc<SignedMessage> {
        let cluster = &self.ceremony.cluster;
        let message = Arc::new(SignedMessage::sign(cluster, self.digest, self.me, to, body, identity));
        self.sent.push(Arc::clone(&message));
        message
    }

    /// The received messages of a kind, ascending by sender.
    pub(super) fn received(&self, kind: Kind) -> impl Iterator<Item = (NodeId, &Received)> {
        self.inbox.iter().filter(move |((k, _), _)| *k == kind).map(|((_, node), received)| (*node, received))
    }

    /// The peers whose message of this kind has not arrived.
    pub(super) fn missing(&self, kind: Kind) -> BTreeSet<NodeId> {
        self.others().into_iter().filter(|node| !self.inbox.contains_key(&(kind, *node))).collect()
    }

    /// Removes a message's body. The message still counts as received.
    pub(super) fn take_body(&mut self, kind: Kind, from: NodeId) -> Option<Body> {
        self.inbox.get_mut(&(kind, from)).and_then(|received| received.body.take())
    }

    /// Drops all sent and received messages.
    pub(super) fn wipe(&mut self) {
        self.inbox.clear();
        self.sent.clear();
    }

    /// Accepts a message of any round, including a later one, after the checks that need no other message.
    pub(super) fn accept(&mut self, from: NodeId, message: SignedMessage) -> Result<(), Refused> {
        let Some(key) = self.keys.get(&from).filter(|_| from != self.me) else {
            return Err(Refused::Ignored(Ignored::UnknownSender));
        };
        // Not a fault: it may be an honest peer's late message from the previous attempt.
        if message.ceremony != self.digest {
            return Err(Refused::Ignored(Ignored::OtherCeremony));
        }
        let kind = message.body.kind();
        let to = match kind {
            Kind::Round1 | Kind::Echo => None,
            Kind::Round2 => Some(self.me),
        };
        let addressed = message.from == from && message.to == to;
        let seen = message.seen();
        let first = self.inbox.get(&(kind, from)).map(|first| first.seen);
        // An exact duplicate was already verified.
        if addressed && first == Some(seen) {
            return Err(Refused::Ignored(Ignored::Repeat));
        }
        let is_signed = addressed && message.verifies(&self.ceremony.cluster, key);
        if !is_signed || !self.is_well_formed(from, &message.body) {
            return Err(Refused::Fault(Box::new(FaultReport::new(FaultKind::BadMessage, [from]))));
        }
        match first {
            Some(first) if first.body == seen.body => Err(Refused::Ignored(Ignored::Repeat)),
            Some(first) => {
                let evidence = Evidence { node: from, to, kind, first, second: seen };
                Err(Refused::Fault(Box::new(FaultReport::split(evidence))))
            }
            None => {
                self.inbox.insert((kind, from), Received { seen, body: Some(message.body) });
                Ok(())
            }
        }
    }

    fn is_well_formed(&self, from: NodeId, body: &Body) -> bool {
        let secrets = |holder| self.prf_keys.secrets(&self.ceremony, from, holder).len();
        match body {
            Body::Round1 { package } => prf::split(&package.0, secrets(from))
                .is_some_and(|(package, _)| dkg::is_package(&self.ceremony, package)),
            Body::Echo { seen } => seen.keys().eq(self.keys.keys()),
            Body::Round2 { package } => prf::split(package.expose(), secrets(self.me))
                .is_some_and(|(subshare, _)| dkg::is_subshare(&self.ceremony, &prf::secret_bytes(&[subshare]))),
        }
    }

    /// Compares the peers' echoes with the round-1 messages that this node received. On a mismatch, either the sender
    /// signed both versions, which proves equivocation, or the echo is forged and its author is blamed.
    pub(super) fn compare_echoes(&self, ours: &BTreeMap<NodeId, Seen>) -> Option<FaultReport> {
        for (echoer, received) in self.received(Kind::Echo) {
            let Some(Body::Echo { seen: theirs }) = &received.body else { continue };
            let differs = ours.iter().zip(theirs).find(|((_, our), (_, their))| our.body != their.body);
            let Some(((node, our), (_, their))) = differs else { continue };
            let evidence = Evidence { node: *node, to: None, kind: Kind::Round1, first: *our, second: *their };
            let proves = |key| evidence.verifies(&self.ceremony.cluster, &self.digest, key);
            return Some(if self.keys.get(node).is_some_and(proves) {
                FaultReport::split(evidence)
            } else {
                FaultReport::new(FaultKind::BadMessage, [echoer])
            });
        }
        None
    }
}

/// h1, the digest of round 1 on which all nodes must agree: `H(ceremony || n || n times (node || digest of its body))`,
/// ascending by node.
///
/// Signatures are excluded, because a node can harmlessly produce many signatures of one body.
#[must_use]
pub fn round1_digest(ceremony: &Digest, seen: &BTreeMap<NodeId, Seen>) -> Digest {
    let bodies: BTreeMap<NodeId, Digest> = seen.iter().map(|(node, seen)| (*node, seen.body)).collect_map();
    tagged_hash("symbolon/generate/round1/v1", &joined!(ceremony, bodies))
}

/// [`is_sharing`] for Ed25519.
#[must_use]
pub fn on_one_polynomial(shares: &BTreeMap<NodeId, [u8; 32]>, threshold: Threshold, public_key: &[u8; 32]) -> bool {
    is_sharing::<Ed25519>(shares, threshold, public_key)
}

/// The Ed25519 FROST identifier of a node: its number.
#[must_use]
pub fn identifier(node: NodeId) -> Option<Identifier<suite::Ed25519>> {
    package::identifier::<Ed25519>(node)
}

//! The pairwise set-up: base oblivious transfers in both directions, and a seed for shares of zero.

use std::any::Any;

use dkls23_core::utilities::hashes::tagged_hash;
use dkls23_core::utilities::multiplication::{MulReceiver, MulSender};
use dkls23_core::utilities::ot::base::{OTReceiver, OTSender, Seed};
use dkls23_core::utilities::proofs::{DLogProof, EncProof};
use serde::{Deserialize, Serialize};
use zeroize::{Zeroize as _, Zeroizing};

use crate::ledger::Ledger;
use crate::{Abort, Arithmetic, Check, Curve, Node, decode, encode, reseed};

/// What two nodes share in order to sign together, with any key on one curve. It cannot be stored or copied, so a
/// burnt set-up never comes back. It is wiped when dropped.
pub struct Setup {
    id: [u8; 32],
    /// The [`Halves`] for the set-up's curve, with their type erased.
    pub(crate) halves: Box<dyn Any + Send + Sync>,
    pub(crate) zero_seed: Zeroizing<[u8; 32]>,
    pub(crate) ledger: Ledger,
}

pub(crate) struct Halves<C: Arithmetic> {
    pub(crate) sender: MulSender<C>,
    pub(crate) receiver: MulReceiver<C>,
}

impl Setup {
    /// A public digest of both offers. The two nodes have the same one unless an offer was changed.
    #[must_use]
    pub const fn id(&self) -> [u8; 32] {
        self.id
    }

    /// Whether the set-up is permanently unusable.
    #[must_use]
    pub fn is_burnt(&self) -> bool {
        self.ledger.is_burnt()
    }

    /// Makes the set-up permanently unusable, which ends every session that uses it. A failed check does this
    /// automatically.
    pub fn burn(&self) {
        self.ledger.burn();
    }

    /// An unburnt copy, so that a test can cheat many times.
    #[cfg(test)]
    pub(crate) fn revived<C: Arithmetic>(&self) -> Option<Self> {
        let Halves { sender, receiver } = self.halves.downcast_ref::<Halves<C>>()?;
        let halves = Box::new(Halves { sender: sender.clone(), receiver: receiver.clone() });
        Some(Self { id: self.id, halves, zero_seed: self.zero_seed.clone(), ledger: Ledger::default() })
    }
}

/// The one message of a set-up, which each node sends to the other.
#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
pub(crate) struct OfferMessage<C: Arithmetic> {
    // For this node's role as the sender of multiplications.
    transfer_seed: Seed,
    choices: Vec<EncProof<C>>,
    // For this node's role as the receiver of multiplications.
    transfer_key: DLogProof<C>,
    gadget_nonce: C::Scalar,

    zero_seed: [u8; 32],
}

/// A node's half of a set-up, while it waits for the other's offer.
pub struct Offer(pub(crate) Box<dyn Pending>);

impl Offer {
    /// Makes an offer, and its message for `peer`. `execution` must bind the cluster and fresh randomness of both
    /// nodes. On P-256 this takes about a second, and so does [`Offer::complete`].
    ///
    /// # Errors
    /// The operating system supplies no randomness.
    pub fn new(curve: Curve, execution: &[u8; 32], me: Node, peer: Node) -> Result<(Self, Vec<u8>), Abort> {
        reseed()?;
        match curve {
            Curve::P256 => Secrets::<p256::NistP256>::offer(execution, me, peer),
            Curve::Secp256k1 => Secrets::<k256::Secp256k1>::offer(execution, me, peer),
        }
    }

    /// Verifies the peer's offer, and derives the set-up.
    ///
    /// # Errors
    /// The offer is malformed, or one of its proofs fails.
    pub fn complete(self, message: &[u8]) -> Result<Setup, Abort> {
        self.0.complete(message)
    }
}

pub(crate) trait Pending: Send {
    fn complete(&self, message: &[u8]) -> Result<Setup, Abort>;
}

struct Secrets<C: Arithmetic> {
    me: Node,
    peer: Node,
    execution: [u8; 32],
    chooser: OTReceiver,
    correlation: Zeroizing<Vec<bool>>,
    blinds: Zeroizing<Vec<C::Scalar>>,
    transferrer: OTSender<C>,
    gadget_nonce: C::Scalar,
    zero_seed: Zeroizing<[u8; 32]>,
    /// The digest of the message that was sent.
    sent: [u8; 32],
}

impl<C: Arithmetic> Secrets<C> {
    fn offer(execution: &[u8; 32], me: Node, peer: Node) -> Result<(Offer, Vec<u8>), Abort> {
        let (chooser, correlation, blinds, choices) = MulSender::<C>::init_phase1(&direction::<C>(execution, me, peer));
        let (transferrer, transfer_key, gadget_nonce) =
            MulReceiver::<C>::init_phase1(&direction::<C>(execution, peer, me));
        let transfer_seed = chooser.seed;
        let zero_seed = rand::random();
        let message = encode(&OfferMessage { transfer_seed, choices, transfer_key, gadget_nonce, zero_seed })?;
        let secrets = Self {
            me,
            peer,
            execution: *execution,
            chooser,
            correlation: Zeroizing::new(correlation),
            blinds: Zeroizing::new(blinds),
            transferrer,
            gadget_nonce,
            zero_seed: Zeroizing::new(zero_seed),
            sent: digest(&message),
        };
        Ok((Offer(Box::new(secrets)), message))
    }

    /// Hashes one value of each node, the lower node's first.
    fn joint(&self, tag: &[u8], own: &[u8], theirs: &[u8]) -> [u8; 32] {
        let (first, second) = if self.me < self.peer { (own, theirs) } else { (theirs, own) };
        tagged_hash(tag, &[&self.execution, first, second])
    }
}

impl<C: Arithmetic> Pending for Secrets<C> {
    fn complete(&self, message: &[u8]) -> Result<Setup, Abort> {
        let Self { me, peer, execution, .. } = self;
        let theirs: OfferMessage<C> = decode(*peer, message)?;
        let rejected = |_| Abort::Rejected(Some(*peer), Check::BaseTransfer);
        let sender = MulSender::init_phase2(
            &self.chooser,
            &direction::<C>(execution, *me, *peer),
            self.correlation.to_vec(),
            &self.blinds,
            &theirs.transfer_key,
            &theirs.gadget_nonce,
        )
        .map_err(rejected)?;
        let receiver = MulReceiver::init_phase2(
            &self.transferrer,
            &direction::<C>(execution, *peer, *me),
            &theirs.transfer_seed,
            &theirs.choices,
            &self.gadget_nonce,
        )
        .map_err(rejected)?;
        Ok(Setup {
            id: self.joint(b"symbolon/dkls23/set-up/v1", &self.sent, &digest(message)),
            halves: Box::new(Halves { sender, receiver }),
            zero_seed: Zeroizing::new(self.joint(b"symbolon/dkls23/zero/v1", &*self.zero_seed, &theirs.zero_seed)),
            ledger: Ledger::default(),
        })
    }
}

impl<C: Arithmetic> Drop for Secrets<C> {
    /// Wipes the secret of the `OTSender`, which `dkls23-core` does not.
    fn drop(&mut self) {
        self.transferrer.s.zeroize();
    }
}

/// The session id of the multiplications from one node to the other.
fn direction<C: Arithmetic>(execution: &[u8; 32], sender: Node, receiver: Node) -> [u8; 32] {
    let parts = [execution, C::HASH_TO_CURVE_ID, &sender.to_be_bytes(), &receiver.to_be_bytes()];
    tagged_hash(b"symbolon/dkls23/direction/v1", &parts)
}

fn digest(offer: &[u8]) -> [u8; 32] {
    tagged_hash(b"symbolon/dkls23/offer/v1", &[offer])
}

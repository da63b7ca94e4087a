//! A session as a state machine. In each round, every party sends one message to each other party.
//!
//! The driver sends what a [`Step`] holds, collects the replies in an [`Inbox`], and finishes the [`Round`] with them.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Display;

use rand_core::CryptoRngCore;

use super::{Contribution, Signers};
use crate::base::collect::CollectMap as _;
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{Digest, NodeId};
use crate::base::identity::tagged_hash;
use crate::base::wire::{Bytes, Wire, decode, encode, joined};

/// One round's messages, by recipient or by sender.
pub type Messages = BTreeMap<NodeId, Bytes>;

/// The state of a party between two rounds.
#[must_use]
pub enum Step<T> {
    /// Send these messages, then finish the round.
    Send(Outgoing, Round<T>),
    /// The result.
    Done(T),
}

/// What a party sends in a round.
pub enum Outgoing {
    /// Messages that do not depend on a share.
    Open(Messages),
    /// Messages that depend on a share. The release path opens them, and [`Outgoing::released`] decodes what it
    /// returns.
    Withheld(Contribution),
}

impl Outgoing {
    /// Decodes the messages in a contribution that has been released.
    ///
    /// # Errors
    /// `invalid_argument` if the bytes are not such a contribution.
    pub fn released(contribution: &[u8]) -> Result<Messages, Refusal> {
        Ok(decode(contribution)?)
    }
}

type Finish<T> = dyn FnOnce(Messages, &mut dyn CryptoRngCore) -> Result<Step<T>, Refusal> + Send;

/// The continuation of a protocol. It owns the party's single-use secrets, so no round can run twice.
pub struct Round<T>(Box<Finish<T>>);

impl<T> Round<T> {
    /// Finishes the round with one message from each other party. This computes for milliseconds, or for seconds in a
    /// set-up.
    ///
    /// # Errors
    /// `peer_misbehaved` when a check fails.
    pub fn finish(self, received: Messages, rng: &mut dyn CryptoRngCore) -> Result<Step<T>, Refusal> {
        (self.0)(received, rng)
    }
}

impl<T> Step<T> {
    pub(super) fn send(
        messages: Messages,
        finish: impl FnOnce(Messages, &mut dyn CryptoRngCore) -> Result<Self, Refusal> + Send + 'static,
    ) -> Self {
        Self::Send(Outgoing::Open(messages), Round(Box::new(finish)))
    }

    pub(super) fn withhold(
        messages: &Messages,
        finish: impl FnOnce(Messages, &mut dyn CryptoRngCore) -> Result<Self, Refusal> + Send + 'static,
    ) -> Self {
        Self::Send(Outgoing::Withheld(Contribution(encode(messages))), Round(Box::new(finish)))
    }
}

/// A party's place in a session whose opening round is complete.
#[derive(Clone)]
pub struct Seat {
    pub(super) me: NodeId,
    pub(super) signers: Signers,
    /// The id of this execution. It is unique if this party's randomness is, even when a coordinator repeats a call.
    pub(super) execution: Digest,
}

impl Seat {
    /// The opening round, in which the parties exchange random bytes.
    pub fn open(id: Digest, me: NodeId, signers: &[NodeId], rng: &mut dyn CryptoRngCore) -> Step<Self> {
        let seat = Self { me, signers: signers.to_vec(), execution: id };
        let mut random = [0; 32];
        rng.fill_bytes(&mut random);
        Step::send(seat.to_all(&random), move |received, _| {
            let randoms = seat.gather(random, &received)?;
            let execution = tagged_hash("symbolon/multiparty/execution/v1", &joined!(id, randoms));
            Ok(Step::Done(Self { execution, ..seat }))
        })
    }

    pub(super) fn others(&self) -> impl Iterator<Item = NodeId> {
        self.signers.iter().copied().filter(|node| *node != self.me)
    }

    /// Addresses one message to every other party.
    pub(super) fn to_all(&self, message: &impl Wire) -> Messages {
        self.to_each(&Bytes(encode(message)))
    }

    /// Addresses the same bytes to every other party.
    pub(super) fn to_each(&self, message: &Bytes) -> Messages {
        self.others().map(|node| (node, message.clone())).collect_map()
    }

    /// The bytes from each other party, in their order.
    pub(super) fn in_order<'a>(&self, received: &'a Messages) -> Result<Vec<&'a [u8]>, Refusal> {
        self.others().map(|from| Ok(received.get(&from).ok_or_else(|| malformed(from))?.0.as_slice())).collect()
    }

    /// Every party's value of a round, including this one's.
    pub(super) fn gather<T: Wire>(&self, own: T, received: &Messages) -> Result<BTreeMap<NodeId, T>, Refusal> {
        let read =
            |from| received.get(&from).and_then(|message| decode(&message.0).ok()).ok_or_else(|| malformed(from));
        self.others().map(|from| Ok((from, read(from)?))).chain([Ok((self.me, own))]).collect()
    }
}

/// The messages that have arrived from each other party. One party may be a round ahead.
pub struct Inbox(BTreeMap<NodeId, VecDeque<Bytes>>);

impl Inbox {
    /// An empty inbox.
    #[must_use]
    pub fn new(me: NodeId, signers: &[NodeId]) -> Self {
        Self(signers.iter().filter(|node| **node != me).map(|node| (*node, VecDeque::new())).collect_map())
    }

    /// Queues a message, unless its sender is not a party.
    pub fn push(&mut self, from: NodeId, message: Bytes) {
        if let Some(queue) = self.0.get_mut(&from) {
            queue.push_back(message);
        }
    }

    /// The parties whose next message has not arrived.
    pub fn awaited(&self) -> impl Iterator<Item = NodeId> {
        self.0.iter().filter(|(_, queue)| queue.is_empty()).map(|(node, _)| *node)
    }

    /// The next message of every party, once all have arrived.
    pub fn take_round(&mut self) -> Option<Messages> {
        if self.awaited().next().is_some() {
            return None;
        }
        self.0.iter_mut().map(|(node, queue)| Some((*node, queue.pop_front()?))).collect()
    }

    /// The next message of any party.
    pub(super) fn take_any(&mut self) -> Option<(NodeId, Bytes)> {
        self.0.iter_mut().find_map(|(node, queue)| Some((*node, queue.pop_front()?)))
    }
}

/// The refusal of a session that failed because of another signer. It does not prove which signer.
pub fn aborted(why: impl Display) -> Refusal {
    Refusal::new(ErrorCode::PeerMisbehaved, format!("the signing session was aborted: {why}"))
}

pub(super) fn malformed(from: NodeId) -> Refusal {
    aborted(format_args!("node {from} sent a malformed message"))
}

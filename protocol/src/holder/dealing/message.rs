//! Peer messages of key generation and resharing, and the buffer for messages that arrive before their attempt.

use std::mem::discriminant;

use zeroize::Zeroizing;

use super::Effect;
use super::seeded::RoundMessage;
use crate::base::id::{Digest, NodeId};
use crate::base::limits;
use crate::base::wire::{FORMAT_VERSION, Wire, Writer};
use crate::sharing::generate::SignedMessage;
use crate::sharing::generate::message::SecretBytes;
use crate::sharing::redistribute::SubshareMessage;
use crate::sharing::rsa_generation;

/// Tag of [`crate::peer::WorkCall::Generate`].
pub(super) const GENERATE_CALL: u8 = 7;
/// Tag of [`crate::peer::WorkCall::Subshare`].
pub(super) const SUBSHARE_CALL: u8 = 20;
/// Tag of [`crate::peer::PeerCall::GenerationRound`].
pub(crate) const ROUND_CALL: u8 = 58;
/// The largest first message of a generation from seeds: a one-time key, and the commitments of one party among seven.
const FIRST_ROUND_MESSAGE_BYTES: usize = 4 + 1_216 + 26 * 32;
/// Early messages kept for each peer and protocol.
pub(super) const EARLY_PER_PEER: usize = 64;

/// A peer's message, whose named sender matches the authenticated channel.
#[derive(Debug)]
pub struct Message {
    pub(super) from: NodeId,
    pub(super) body: Body,
}

#[derive(Debug)]
pub(super) enum Body {
    Generate(SignedMessage),
    Subshare(SubshareMessage),
    Round(RoundMessage),
}

impl Message {
    /// Wraps a key generation message that came over the channel of `from`; `None` if it names another sender.
    #[must_use]
    pub fn generate(from: NodeId, message: SignedMessage) -> Option<Self> {
        (message.from == from).then_some(Self { from, body: Body::Generate(message) })
    }

    /// Wraps a subshare that came over the channel of `from`; `None` if it names another sender.
    #[must_use]
    pub fn subshare(from: NodeId, message: SubshareMessage) -> Option<Self> {
        (message.from == from).then_some(Self { from, body: Body::Subshare(message) })
    }

    /// Wraps a message of a generation from seeds that came over the channel of `from`; `None` if it is too large.
    #[doc(hidden)]
    #[must_use]
    pub fn round(from: NodeId, message: RoundMessage) -> Option<Self> {
        (message.payload.expose().len() <= rsa_generation::MESSAGE_BYTES)
            .then_some(Self { from, body: Body::Round(message) })
    }

    /// The peer that sent the message.
    #[must_use]
    pub const fn sender(&self) -> NodeId {
        self.from
    }

    /// The digest of the attempt to which the message belongs.
    #[must_use]
    pub const fn attempt(&self) -> Digest {
        match &self.body {
            Body::Generate(message) => message.ceremony,
            Body::Subshare(message) => message.ceremony,
            Body::Round(message) => message.attempt,
        }
    }
}

/// Builds the effect that sends a message. The call is encoded by hand: a `WorkCall` would own the message, and secret
/// messages cannot be cloned.
pub(super) fn send(to: NodeId, tag: u8, message: &impl Wire) -> Effect {
    let mut call = Writer::default();
    call.raw(&[FORMAT_VERSION, tag]);
    message.put(&mut call);
    Effect::Send { to, call: SecretBytes::new(Zeroizing::new(call.finish())) }
}

/// Messages from peers that applied the start of an attempt before this node did, each with its time of expiry.
#[derive(Debug, Default)]
pub struct EarlyMessages(Vec<(u64, Message)>);

impl EarlyMessages {
    /// Keeps a message. A peer that exceeds its quota displaces only its own oldest message.
    pub fn push(&mut self, message: Message, now_ms: u64) {
        // No peer gets beyond the first round of a generation from seeds without this node, and later messages are large.
        if let Body::Round(RoundMessage { round, payload, .. }) = &message.body
            && (*round > 0 || payload.expose().len() > FIRST_ROUND_MESSAGE_BYTES)
        {
            return;
        }
        let source = |message: &Message| (message.from, discriminant(&message.body));
        let mut own = self.0.iter().enumerate().filter(|(_, (_, kept))| source(kept) == source(&message));
        if let Some((oldest, _)) = own.next().filter(|_| own.count() + 1 >= EARLY_PER_PEER) {
            self.0.remove(oldest);
        }
        let lifetime_ms = match message.body {
            Body::Generate(_) | Body::Round(_) => limits::GENERATE_ATTEMPT_MS,
            Body::Subshare(_) => limits::REDISTRIBUTE_ATTEMPT_MS,
        };
        self.0.push((now_ms.saturating_add(lifetime_ms), message));
    }

    /// Removes and returns the messages for an attempt, in order of arrival.
    pub fn take(&mut self, attempt: Digest) -> Vec<Message> {
        self.0.extract_if(.., |(_, message)| message.attempt() == attempt).map(|(_, message)| message).collect()
    }

    /// Wipes the messages whose attempt must have ended. Enough subshares of one polynomial would reveal an old share.
    pub fn expire(&mut self, now_ms: u64) {
        self.0.retain(|(expiry_ms, _)| *expiry_ms >= now_ms);
    }
}

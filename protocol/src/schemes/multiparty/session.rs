//! A session on a thread of its own, which blocks while it waits for messages.

use rand_core::CryptoRngCore;

use super::cggmp24::paillier::{Primes, Setup};
use super::rounds::{Inbox, Outgoing, Seat, Step, aborted};
use super::{Contribution, Signer, cggmp24, verifies};
use crate::base::error::Refusal;
use crate::base::id::{Digest, NodeId};
use crate::base::wire::Bytes;
use crate::model::suite::spec::Algorithm;

/// Authenticated, confidential and ordered links to the other signers. An error ends the session.
pub trait Channel {
    /// Sends a message, which is never empty.
    ///
    /// # Errors
    /// The session has ended.
    fn send(&mut self, to: NodeId, message: Vec<u8>) -> Result<(), Refusal>;
    /// Waits for a message from any other signer.
    ///
    /// # Errors
    /// A timeout, or another signer's abort.
    fn receive(&mut self) -> Result<(NodeId, Vec<u8>), Refusal>;
    /// Passes a contribution through the release path: the first with [`super::Release`] as the scheme, later ones
    /// through [`super::release_again`].
    ///
    /// # Errors
    /// The gate's refusal.
    fn release(&mut self, contribution: Contribution) -> Result<Vec<u8>, Refusal>;
}

/// A session whose opening round is complete.
pub struct Session<'a> {
    pub(super) seat: Seat,
    pub(super) channel: &'a mut dyn Channel,
    inbox: Inbox,
}

impl<'a> Session<'a> {
    /// Opens a session by exchanging random bytes with the other signers.
    ///
    /// # Errors
    /// The channel's error if a signer does not answer, or `peer_misbehaved` for a malformed message.
    pub fn open(
        id: Digest,
        (me, signers): (NodeId, &'a [NodeId]),
        channel: &'a mut dyn Channel,
        rng: &mut impl CryptoRngCore,
    ) -> Result<Self, Refusal> {
        let mut inbox = Inbox::new(me, signers);
        let seat = drive(Seat::open(id, me, signers, rng), channel, &mut inbox, rng)?;
        Ok(Self { seat, channel, inbox })
    }

    /// Runs the Paillier set-up.
    ///
    /// # Errors
    /// `peer_misbehaved` when a proof fails, or the channel's error.
    pub fn set_up(mut self, primes: &Primes, rng: &mut impl CryptoRngCore) -> Result<Setup, Refusal> {
        cggmp24::set_up(&mut self, primes, rng)
    }

    /// Signs the messages of an [authorised](super::authorise) call, and verifies the signatures. ECDSA uses CGGMP24.
    ///
    /// # Errors
    /// `peer_misbehaved` when another signer cheats, or the channel's error.
    pub fn sign(
        mut self,
        signer: &Signer,
        (payload_type, messages): (&str, &[Bytes]),
        rng: &mut impl CryptoRngCore,
    ) -> Result<Vec<Bytes>, Refusal> {
        let Algorithm::Ecdsa(curve) = signer.core.key.suite().spec().algorithm else {
            let first = signer.start(self.seat, payload_type, messages, rng)?;
            return drive(first, self.channel, &mut self.inbox, rng);
        };
        let key = signer.verifying_key(self.seat.me)?;
        let signatures = cggmp24::sign(&mut self, signer, curve, payload_type, messages, rng)?;
        let is_valid = |(message, signature): (&Bytes, &Bytes)| verifies(&key, payload_type, &message.0, &signature.0);
        if messages.iter().zip(&signatures).all(is_valid) {
            Ok(signatures)
        } else {
            Err(aborted("a signature is invalid"))
        }
    }

    pub(super) fn broadcast(&mut self, message: &[u8]) -> Result<(), Refusal> {
        self.seat.others().try_for_each(|node| self.channel.send(node, message.to_vec()))
    }

    pub(super) fn receive(&mut self) -> Result<(NodeId, Vec<u8>), Refusal> {
        self.inbox.take_any().map_or_else(|| self.channel.receive(), |(from, message)| Ok((from, message.0)))
    }
}

/// Runs a state machine to its end.
pub(super) fn drive<T>(
    mut step: Step<T>,
    channel: &mut dyn Channel,
    inbox: &mut Inbox,
    rng: &mut dyn CryptoRngCore,
) -> Result<T, Refusal> {
    loop {
        let (messages, round) = match step {
            Step::Done(result) => return Ok(result),
            Step::Send(Outgoing::Open(messages), round) => (messages, round),
            Step::Send(Outgoing::Withheld(withheld), round) => {
                (Outgoing::released(&channel.release(withheld)?)?, round)
            }
        };
        messages.into_iter().try_for_each(|(to, message)| channel.send(to, message.0))?;
        let received = loop {
            if let Some(received) = inbox.take_round() {
                break received;
            }
            let (from, message) = channel.receive()?;
            inbox.push(from, Bytes(message));
        };
        step = round.finish(received, rng)?;
    }
}

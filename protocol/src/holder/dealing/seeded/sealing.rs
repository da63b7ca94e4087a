//! Seals the contributions to seeds to one-time keys.
//!
//! Channels are confidential already, but their buffers are not wiped, and no refresh ever makes a seed useless. So the
//! transport sees only ciphertext, whose key is gone once the seeds are agreed.

use rand_core::CryptoRngCore;
use zeroize::Zeroizing;

use crate::base::id::Digest;
use crate::base::identity::tagged_hash;
use crate::base::wire::{Reader, Wire as _, joined};
use crate::sharing::escrow::envelope::{OpeningKey, SealingKey};
use crate::sharing::replicated::Outgoing;
use crate::sharing::rsa_generation::Fault;

/// One party's one-time key, and the public keys of all parties once it has them.
pub(super) struct Sealing {
    attempt: Digest,
    me: u8,
    own: OpeningKey,
    keys: Vec<SealingKey>,
    has_sealed: bool,
}

impl Sealing {
    /// Draws a one-time key, and puts its public half before the party's first message.
    pub(super) fn begin(attempt: Digest, me: u8, first: &Outgoing, rng: &mut impl CryptoRngCore) -> (Self, Outgoing) {
        let mut seed = Zeroizing::new([0; 32]);
        rng.fill_bytes(seed.as_mut_slice());
        let own = OpeningKey::from_seed(&seed);
        let message = [joined!(own.public()).as_slice(), first.to(me.into())].concat();
        (Self { attempt, me, own, keys: Vec::new(), has_sealed: false }, Outgoing::Broadcast(message))
    }

    /// Takes each party's public key from its first message, and returns the rest of the messages. Later messages
    /// are returned whole.
    pub(super) fn take_keys<'a>(&mut self, messages: &[&'a [u8]]) -> Result<Vec<&'a [u8]>, Fault> {
        if !self.keys.is_empty() {
            return Ok(messages.to_vec());
        }
        let mut rests = Vec::new();
        for (party, message) in (0..).zip(messages) {
            let key = SealingKey::take(&mut Reader::new(message)).map_err(|_| Fault::Malformed(party))?;
            rests.push(message.get(joined!(key).len()..).ok_or(Fault::Malformed(party))?);
            self.keys.push(key);
        }
        Ok(rests)
    }

    /// Seals each party's message to its key.
    pub(super) fn seal(&mut self, secret: &Outgoing, rng: &mut impl CryptoRngCore) -> Result<Outgoing, Fault> {
        let mut sealed = Vec::new();
        for (to, key) in (0..).zip(&self.keys) {
            let bytes = key.seal_bytes(&self.binding(self.me, to), secret.to(to.into()), rng);
            sealed.push(bytes.ok_or(Fault::Malformed(to))?.into());
        }
        self.has_sealed = true;
        Ok(Outgoing::Private(sealed))
    }

    /// Whether the round that is awaited has sealed messages.
    pub(super) const fn has_sealed(&self) -> bool {
        self.has_sealed
    }

    /// Opens each party's message, and wipes the one-time key.
    pub(super) fn open(self, messages: &[&[u8]]) -> Result<Vec<Zeroizing<Vec<u8>>>, Fault> {
        let opened = (0..).zip(messages).map(|(from, message)| {
            self.own.open_bytes(&self.binding(from, self.me), message).ok_or(Fault::Malformed(from))
        });
        opened.collect()
    }

    fn binding(&self, from: u8, to: u8) -> Digest {
        tagged_hash("symbolon/rsa-generation/reveal/v1", &joined!(self.attempt, from, to))
    }
}

//! ML-DSA signatures: attempts of three rounds around `symbolon-mithril` (`docs/spec/ml-dsa.md`).
//!
//! Each signer sends the hash of its commitment, then the commitment, and then its responses. An attempt that gives no
//! signature is followed by another, with new nonces.

use std::collections::{BTreeMap, VecDeque};

use rand_core::CryptoRngCore;
use symbolon_mithril::{Committed, Level, Malformed, Mu, PublicKey, Responded, Shape};
use zeroize::Zeroizing;

use super::Signer;
use super::rounds::{Messages, Seat, Step, aborted, malformed};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{Digest, NodeId};
use crate::base::identity::tagged_hash;
use crate::base::wire::{Bytes, Wire as _, joined};
use crate::crypto::hash::hash32;
use crate::model::payload;
use crate::model::pieces::{PieceList, select};
use crate::model::suite::VerifyingKey;

/// The most attempts at one signature in a session. Honest signers fail them all at most once in 2^22.
pub const ATTEMPTS_PER_SIGNATURE: u64 = 24;
/// The most attempts of one holder with one version. Mithril's theorem covers at least eight times as many.
pub const ATTEMPTS_PER_VERSION: u64 = 1 << 27;

/// The work of signing one message with a threshold, in nonces of one attempt.
#[must_use]
pub fn nonces_per_attempt(level: Level, threshold: usize) -> usize {
    Shape::with_threshold(threshold).map_or(0, |shape| level.repetitions(shape))
}

/// What tells a signer's session from its others, whatever its peers replay and its random source repeats.
#[derive(Debug, Clone, Copy, Default)]
pub struct Moment {
    /// The signer's clock.
    pub clock_ms: u64,
    /// How often its node has started, which the store keeps.
    pub boot: u64,
    /// How many sessions its process has begun before.
    pub serial: u64,
}

type Signed = Result<Step<Vec<Bytes>>, Refusal>;

/// A signer between two rounds.
struct Signing {
    seat: Seat,
    signer: symbolon_mithril::Signer,
    /// Enters the nonces. The seeds in it help if the random source is predictable, and the [`Moment`] if it repeats.
    hedge: Zeroizing<[u8; 32]>,
    /// The digest of the certificate core, which names the key and the signers' seats.
    core: Digest,
    /// μ of the message that is being signed, and of the later ones.
    current: Mu,
    later: VecDeque<Mu>,
    signatures: Vec<Bytes>,
    /// The attempts at the current message that have failed.
    failures: u64,
}

pub(super) fn start(
    seat: Seat,
    signer: &Signer,
    level: Level,
    key: &VerifyingKey,
    payload_type: &str,
    messages: &[Bytes],
    rng: &mut dyn CryptoRngCore,
) -> Signed {
    let digest = |Bytes(message): &Bytes| match payload_type {
        payload::DIGEST => message.as_slice().try_into().ok(),
        _ => signer.context.digest(key, message),
    };
    let mut later: VecDeque<Mu> = (messages.iter().map(digest).collect::<Option<_>>())
        .ok_or_else(|| Refusal::new(ErrorCode::InvalidArgument, "μ has 64 bytes"))?;
    let Some(current) = later.pop_front() else { return Ok(Step::Done(Vec::new())) };
    let unusable = || Refusal::new(ErrorCode::StorageFailed, "this node's pieces do not match the key's certificate");
    let seeds = own_seeds(&seat, signer).ok_or_else(unusable)?;
    let parts = PublicKey::new(level, key.as_bytes()).zip(Shape::with_threshold(seat.signers.len()));
    let Moment { clock_ms, boot, serial } = signer.moment;
    let signing = Signing {
        signer: parts
            .and_then(|(key, shape)| symbolon_mithril::Signer::new(key, shape, &seeds))
            .ok_or_else(unusable)?,
        hedge: hash32(
            "symbolon/ml-dsa/hedge/v1",
            &[signer.share.pieces().as_flattened(), &joined!(clock_ms, boot, serial)],
        ),
        core: signer.core.digest(),
        seat,
        current,
        later,
        signatures: Vec::new(),
        failures: 0,
    };
    Ok(signing.commit(rng))
}

/// The seeds of the pieces for which this signer answers.
fn own_seeds(seat: &Seat, signer: &Signer) -> Option<PieceList> {
    let pieces = signer.core.pieces();
    let (seats, occupants) = pieces.seated()?;
    let signers: Vec<u8> = seat.signers.iter().map(|node| occupants.get(node).copied()).collect::<Option<_>>()?;
    let own = occupants.get(&seat.me).copied();
    let taken =
        Vec::from_iter((0..).zip(seats.partition(&signers)).filter(|(_, by)| *by == own).map(|(index, _)| index));
    Some(select(signer.share.prf_keys(&signer.core, seat.me)?, &pieces.held_by(seat.me), &taken))
}

impl Signing {
    /// Round 1: draws nonces, and sends the hash of the commitment to them.
    fn commit(self, rng: &mut dyn CryptoRngCore) -> Step<Vec<Bytes>> {
        let mut random = Zeroizing::new([0; 32]);
        rng.fill_bytes(random.as_mut_slice());
        let parts = [random.as_slice(), self.hedge.as_slice(), &self.attempt()];
        let committed = self.signer.commit(&hash32("symbolon/ml-dsa/randomness/v1", &parts));
        let commitment = Bytes(committed.commitment());
        let hash = self.hash(self.seat.me, &commitment.0);
        Step::send(self.seat.to_all(&hash), move |received, _| {
            let hashes = self.seat.gather(hash, &received)?;
            Ok(self.reveal(committed, commitment, hashes))
        })
    }

    /// Round 2: reveals the commitment, now that every signer is bound to its own.
    fn reveal(self, committed: Committed, commitment: Bytes, hashes: BTreeMap<NodeId, Digest>) -> Step<Vec<Bytes>> {
        Step::send(self.seat.to_each(&commitment), move |received, _| self.respond(committed, &hashes, &received))
    }

    /// Round 3: checks the others' commitments, and withholds the responses for the release path.
    fn respond(self, committed: Committed, hashes: &BTreeMap<NodeId, Digest>, received: &Messages) -> Signed {
        let commitments = self.seat.in_order(received)?;
        for (node, commitment) in self.seat.others().zip(&commitments) {
            if hashes.get(&node) != Some(&self.hash(node, commitment)) {
                return Err(aborted(format_args!("node {node} revealed another commitment than it had announced")));
            }
        }
        let responded = self.signer.respond(committed, &self.current, &commitments).map_err(|by| self.blame(by))?;
        let messages = self.seat.to_each(&Bytes(responded.response()));
        Ok(Step::withhold(&messages, move |received, rng| self.combine(responded, &received, rng)))
    }

    /// Ends an attempt, and begins the next one unless every message is signed.
    fn combine(mut self, responded: Responded, received: &Messages, rng: &mut dyn CryptoRngCore) -> Signed {
        match self.signer.combine(responded, &self.seat.in_order(received)?).map_err(|by| self.blame(by))? {
            Some(signature) => {
                self.signatures.push(Bytes(signature));
                let Some(next) = self.later.pop_front() else { return Ok(Step::Done(self.signatures)) };
                self.current = next;
                self.failures = 0;
            }
            None if self.failures + 1 < ATTEMPTS_PER_SIGNATURE => self.failures += 1,
            None => return Err(aborted(format_args!("{ATTEMPTS_PER_SIGNATURE} attempts gave no signature"))),
        }
        Ok(self.commit(rng))
    }

    /// What tells this attempt from every other.
    fn attempt(&self) -> Vec<u8> {
        let Self { seat: Seat { execution, signers, .. }, core, current, failures, .. } = self;
        joined!(core, execution, signers, self.signatures.len() as u64, failures, Bytes(current.to_vec()))
    }

    fn hash(&self, sender: NodeId, commitment: &[u8]) -> Digest {
        tagged_hash("symbolon/ml-dsa/commitment/v1", &[&self.attempt(), &joined!(sender), commitment].concat())
    }

    fn blame(&self, Malformed(index): Malformed) -> Refusal {
        self.seat.others().nth(index).map_or_else(|| aborted("a message is malformed"), malformed)
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
mod tests;

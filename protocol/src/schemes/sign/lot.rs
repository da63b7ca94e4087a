//! Nonce batches ([`Lot`]): nonces that a holder makes for a coordinator ahead of any request, so that a signature
//! takes one round.
//!
//! The holder keeps the nonces (`Batches`). The coordinator keeps their commitments in its commitment pool
//! ([`super::stock`]) and names them in a package ([`super::drawn`]). A nonce lives in memory for seconds, belongs to
//! one boot and one coordinator, and is removed before anything is computed with it. It can sign with any key whose
//! share is older than it, so all keys share the same batches.

use std::collections::BTreeMap;

use curve25519_dalek_5::Scalar;
use rand_core::{CryptoRng, RngCore};
use sha2::{Digest as _, Sha512};
use zeroize::Zeroizing;

use super::arithmetic::{Backend, Commitment, Nonces};
use super::batch::DecodedPairs;
use super::holder::SignRefusal;
use super::nonce::{OneShotNonces, Slot};
use super::{UNSIGNED, misbehaved};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{BootId, ClusterId, Epoch, KeyId, KeyVersion, NodeId};
use crate::base::identity::{Domain, Identity, PublicKey, Signature};
use crate::base::limits;
use crate::base::wire::{Wire, joined};
use crate::format::v1::signing::{DrawnPair, DrawnSigner, SentPair};

/// The key, version and epoch that a coordinator names when it requests a batch. The holder only repeats them in its
/// answer.
pub type Label = (KeyId, KeyVersion, Epoch);

/// The label that this release sends. Release 0.1.0 binds a batch to the key that is named, so it refuses this one as
/// unknown.
pub const ANY_KEY: Label = (KeyId::from_bytes([0; 32]), KeyVersion::FIRST, Epoch::FIRST);

/// A nonce batch as its coordinator receives it: signed commitments to consecutively numbered nonce pairs. Its encoding
/// takes 144 bytes, plus 64 for each pair.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lot {
    /// The coordinator for which the nonces were generated.
    pub coordinator: NodeId,
    /// The holder.
    pub node: NodeId,
    /// The holder's boot, outside of which the nonces do not exist.
    pub boot: BootId,
    /// The key id of the batch's [`Label`].
    pub key: KeyId,
    /// The key version of the batch's [`Label`].
    pub version: KeyVersion,
    /// The epoch of the batch's [`Label`].
    pub epoch: Epoch,
    /// The sequence number of the first pair within the holder's boot.
    pub first_sequence: u64,
    /// The commitments, each point divided by eight. At most [`limits::LOT_PAIRS`].
    pub pairs: Vec<SentPair>,
    /// The holder's signature over all other fields.
    pub signature: Signature,
}
crate::wire_struct!(Lot { coordinator, node, boot, key, version, epoch, first_sequence, pairs, signature });

impl Lot {
    fn payload(&self) -> Vec<u8> {
        let Self { coordinator, node, boot, key, version, epoch, first_sequence, pairs, signature: _ } = self;
        joined!(coordinator, node, boot, key, version, epoch, first_sequence, pairs)
    }

    /// Checks everything but the points: the holder signed the batch, for this coordinator and for any key.
    ///
    /// # Errors
    /// `peer_misbehaved`, naming the holder.
    pub fn check(
        &self,
        from: NodeId,
        coordinator: NodeId,
        cluster: &ClusterId,
        key: &PublicKey,
    ) -> Result<(), Refusal> {
        let asked = (coordinator, from, ANY_KEY);
        let given = (self.coordinator, self.node, (self.key, self.version, self.epoch));
        let numbers = u64::try_from(self.pairs.len()).ok().and_then(|count| self.first_sequence.checked_add(count));
        if asked != given || self.pairs.len() > limits::LOT_PAIRS || numbers.is_none() {
            return Err(misbehaved(from, "sent a nonce batch that does not match the request for it"));
        }
        if !key.verifies(Domain::Lot, cluster, &self.payload(), &self.signature) {
            return Err(misbehaved(from, "did not sign the nonce batch that it sent"));
        }
        Ok(())
    }

    /// Decodes some of the batch's commitment pairs.
    ///
    /// # Errors
    /// `peer_misbehaved`, naming the holder, if a pair is not a valid commitment.
    pub fn decode(&self, pairs: &[SentPair]) -> Result<Vec<Commitment>, Refusal> {
        let what = "sent a nonce commitment that is not a point of prime order";
        Commitment::decode_sent(pairs.iter().copied()).ok_or_else(|| misbehaved(self.node, what))
    }
}

/// The two nodes that a nonce batch belongs to.
#[derive(Clone, Copy)]
pub(super) struct BatchParties {
    pub(super) coordinator: NodeId,
    pub(super) holder: NodeId,
}

/// A nonce batch that is being generated. It is filled outside any lock, a few pairs at a time.
pub struct Making {
    coordinator: NodeId,
    node: NodeId,
    boot: BootId,
    first_sequence: u64,
    count: usize,
    nonces: Vec<Nonces>,
}

impl Making {
    pub(super) fn new(parties: BatchParties, boot: BootId, first_sequence: u64, count: usize) -> Self {
        let BatchParties { coordinator, holder: node } = parties;
        Self { coordinator, node, boot, first_sequence, count, nonces: Vec::with_capacity(count) }
    }

    /// Generates at most `some` more pairs, and returns whether the batch is still incomplete.
    ///
    /// # Errors
    /// `internal`, with negligible probability.
    pub fn go_on(
        &mut self,
        (backend, identity): (Backend, &Identity),
        some: usize,
        rng: &mut (impl RngCore + CryptoRng),
    ) -> Result<bool, Refusal> {
        let some = some.min(self.count - self.nonces.len());
        self.nonces.extend(backend.commit_hedged(&self.hedge(identity), some, rng)?);
        Ok(self.nonces.len() < self.count)
    }

    /// The secret that stands in for the key share in RFC 9591's `nonce_generate`. It differs in every step of every
    /// boot, so even a generator that repeats itself yields no nonce twice.
    fn hedge(&self, identity: &Identity) -> Zeroizing<Scalar> {
        let step = joined!(self.boot, self.first_sequence.saturating_add(self.nonces.len() as u64));
        let hash = Sha512::new().chain_update("symbolon/nonce-hedge/v1").chain_update(identity.expose_seed());
        let mut wide = Zeroizing::new([0; 64]);
        hash.chain_update(step).finalize_into((&mut *wide).into());
        Zeroizing::new(Scalar::from_bytes_mod_order_wide(&wide))
    }

    /// The batch's signed commitments, to send to its coordinator.
    #[must_use]
    pub fn lot(&self, (key, version, epoch): Label, identity: &Identity, cluster: &ClusterId) -> Lot {
        let Self { coordinator, node, boot, first_sequence, .. } = *self;
        let pairs = self.nonces.iter().map(Nonces::sent).collect();
        let mut batch =
            Lot { coordinator, node, boot, key, version, epoch, first_sequence, pairs, signature: UNSIGNED };
        batch.signature = identity.sign(Domain::Lot, cluster, &batch.payload());
        batch
    }

    /// The commitments as points, for the coordinator on the same node, which need not validate them.
    #[must_use]
    pub fn commitments(&self) -> Vec<Commitment> {
        self.nonces.iter().map(|nonces| nonces.commitment().clone()).collect()
    }

    /// All of the batch's commitments, drawn for one request.
    #[must_use]
    pub fn drawn(&self) -> Drawn {
        let numbered = (self.first_sequence..).zip(&self.nonces);
        let pairs = numbered.map(|(sequence, nonces)| DrawnPair { sequence, sent: nonces.sent() }).collect();
        let decoded = DecodedPairs(self.commitments());
        Drawn { signer: DrawnSigner { node: self.node, boot: self.boot, pairs }, decoded }
    }
}

impl_fmt!(Debug for Making, |this| "Making({} of {} pairs, not shown)", this.nonces.len(), this.count);

/// The commitments of one holder for one request, one pair for each message.
pub struct Drawn {
    pub(super) signer: DrawnSigner,
    pub(super) decoded: DecodedPairs,
}

/// A nonce pair that waits for its package.
#[derive(Debug)]
struct UnusedPair {
    coordinator: NodeId,
    made_ms: u64,
    nonces: Nonces,
}

impl UnusedPair {
    fn is_old(&self, now_ms: u64) -> bool {
        // The absolute difference keeps a clock that went backwards from extending a nonce's life.
        now_ms.abs_diff(self.made_ms) > limits::LOT_MS
    }
}

/// All of a holder's batched nonces, by sequence number.
#[derive(Debug, Default)]
pub(super) struct Batches {
    waiting: BTreeMap<u64, UnusedPair>,
    /// The number of unused pairs for each coordinator.
    of: BTreeMap<NodeId, usize>,
    /// Batches being generated, by first sequence number: the coordinator, the number of pairs and the start time.
    making: BTreeMap<u64, (NodeId, usize, u64)>,
    /// The sequence numbers of used nonces, kept for one batch lifetime to detect attempted reuse.
    used: BTreeMap<u64, Used>,
    /// For each recently stored share: the sequence number of the first nonce that is younger than it.
    floors: BTreeMap<(KeyId, KeyVersion, Epoch), u64>,
}

/// The one use of a nonce pair.
#[derive(Debug)]
struct Used {
    by: Slot,
    at_ms: u64,
}

impl Used {
    /// Whether the coordinator of `slot` used the pair in a different session.
    fn is_in_other_session(&self, slot: &Slot) -> bool {
        let (coordinator, session) = slot;
        self.by.0 == *coordinator && self.by.1 != *session
    }
}

impl Batches {
    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    pub(super) fn pairs_for(&self, coordinator: NodeId) -> usize {
        let making = self.making.values().filter(|(of, ..)| *of == coordinator).map(|(_, count, _)| *count);
        self.of.get(&coordinator).copied().unwrap_or(0).saturating_add(making.sum())
    }

    /// Checks that there is room for `count` more pairs for a coordinator.
    ///
    /// # Errors
    /// `overloaded`.
    pub(super) fn check_room(&self, coordinator: NodeId, count: usize) -> Result<(), Refusal> {
        if count <= limits::LOT_PAIRS && self.pairs_for(coordinator).saturating_add(count) <= limits::LOT_PAIRS_OPEN {
            return Ok(());
        }
        Err(Refusal::new(ErrorCode::Overloaded, "this node has reached its limit of nonces for this coordinator"))
    }

    /// Reserves room for a batch while it is being generated.
    pub(super) fn begin(&mut self, making: &Making, now_ms: u64) {
        self.making.insert(making.first_sequence, (making.coordinator, making.count, now_ms));
    }

    /// Stores the nonces of a batch, unless its reservation has expired.
    pub(super) fn put(&mut self, making: Making, now_ms: u64) {
        let Making { coordinator, first_sequence, nonces, .. } = making;
        if self.making.remove(&first_sequence).is_none() {
            return;
        }
        *self.of.entry(coordinator).or_default() += nonces.len();
        for (sequence, nonces) in (first_sequence..).zip(nonces) {
            self.waiting.insert(sequence, UnusedPair { coordinator, made_ms: now_ms, nonces });
        }
    }

    /// The commitments of this holder that a package names.
    ///
    /// # Errors
    /// `deadline_exceeded` if a nonce is gone. `peer_misbehaved` if the coordinator altered or reordered the
    /// commitments, and with an alarm if it used one in another session.
    pub(super) fn find(
        &self,
        slot: &Slot,
        share: (KeyId, KeyVersion, Epoch),
        pairs: &[DrawnPair],
        now_ms: u64,
    ) -> Result<DecodedPairs, SignRefusal> {
        let (coordinator, _) = *slot;
        if !pairs.iter().zip(pairs.iter().skip(1)).all(|(a, b)| a.sequence < b.sequence) {
            return Err(misbehaved(coordinator, "named a nonce twice, or out of order").into());
        }

        if pairs.iter().any(|pair| self.used.get(&pair.sequence).is_some_and(|used| used.is_in_other_session(slot))) {
            let refusal = misbehaved(coordinator, "attempted nonce reuse: it named a nonce in two sessions");
            return Err(SignRefusal { refusal, alarm: true, blames: Vec::new() });
        }
        let floor = self.floors.get(&share).copied().unwrap_or(0);
        let find = |pair: &DrawnPair| {
            let found = self.waiting.get(&pair.sequence).filter(|waiting| !waiting.is_old(now_ms));
            let found = found.filter(|waiting| waiting.coordinator == coordinator && pair.sequence >= floor);
            let nonces = &found.ok_or_else(nonces_gone)?.nonces;
            if nonces.sent() != pair.sent {
                return Err(misbehaved(coordinator, "changed the commitments of this node"));
            }
            Ok(nonces.commitment().clone())
        };
        Ok(pairs.iter().map(find).collect::<Result<_, Refusal>>().map(DecodedPairs)?)
    }

    /// Removes nonces for good. If any is missing it returns `None`, and the others are consumed all the same.
    pub(super) fn take(&mut self, by: &Slot, pairs: &[DrawnPair], now_ms: u64) -> Option<OneShotNonces> {
        self.used.extend(pairs.iter().map(|pair| (pair.sequence, Used { by: *by, at_ms: now_ms })));
        let taken: Vec<Option<Nonces>> = pairs.iter().map(|pair| self.remove(pair.sequence)).collect();
        taken.into_iter().collect::<Option<_>>().map(OneShotNonces)
    }

    fn remove(&mut self, sequence: u64) -> Option<Nonces> {
        let UnusedPair { coordinator, nonces, .. } = self.waiting.remove(&sequence)?;
        if let Some(open) = self.of.get_mut(&coordinator) {
            *open = open.saturating_sub(1);
        }
        Some(nonces)
    }

    /// Wipes expired nonces. Sequence numbers are assigned in order of time.
    pub(super) fn expire(&mut self, now_ms: u64) {
        self.making.retain(|_, (_, _, since)| now_ms.abs_diff(*since) <= limits::LOT_MS);
        let is_past = |used: &Used| now_ms.abs_diff(used.at_ms) > limits::LOT_MS;
        while self.used.first_key_value().is_some_and(|(_, used)| is_past(used)) {
            self.used.pop_first();
        }
        while let Some((sequence, _)) = self.waiting.first_key_value().filter(|(_, waiting)| waiting.is_old(now_ms)) {
            let sequence = *sequence;
            self.remove(sequence);
        }
    }

    /// Bars nonces numbered below `floor` from signing with a share. Otherwise an attacker who read one from memory
    /// before that share existed would learn the share from a signature.
    pub(super) fn bar_older(&mut self, share: (KeyId, KeyVersion, Epoch), floor: u64) {
        let oldest = [self.waiting.keys().next(), self.making.keys().next()].into_iter().flatten().min().copied();
        self.floors.insert(share, floor);
        self.floors.retain(|_, floor| oldest.is_some_and(|oldest| oldest < *floor));
    }
}

/// The refusal of a package whose nonces are gone. The coordinator then falls back to two rounds.
pub(super) fn nonces_gone() -> Refusal {
    Refusal::new(ErrorCode::DeadlineExceeded, "the nonces of this package are gone")
}

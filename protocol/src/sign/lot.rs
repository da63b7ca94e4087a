//! Lots: nonces that a holder makes for a coordinator ahead of any request, so that a signature takes one round.
//!
//! A holder keeps the nonces (`Lots`) and gives the commitments to them away ([`Lot`]); the coordinator keeps these in its stock
//! ([`super::stock`]) and names them in a package ([`super::drawn`]). As all nonces they live in memory only, belong to one start,
//! one coordinator and one epoch of a key, end after a while, and are taken out before anything is computed.

use std::collections::BTreeMap;

use rand_core::{CryptoRng, RngCore};

use super::arithmetic::{Commitment, Nonces, SentPair};
use super::batch::DecodedPairs;
use super::drawn::{DrawnPair, DrawnSigner};
use super::holder::SignRefusal;
use super::key::HolderShare;
use super::nonce::{OneShotNonces, Slot};
use super::{UNSIGNED, misbehaved};
use crate::certificate::CertificateCore;
use crate::error::{ErrorCode, Refusal};
use crate::id::{BootId, ClusterId, Epoch, KeyId, KeyVersion, NodeId};
use crate::identity::{Domain, Identity, PublicKey, Signature};
use crate::limits;
use crate::wire::{Wire, joined};

/// Commitments to nonce pairs with consecutive numbers; 144 bytes and 64 for each pair.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lot {
    /// For whom they were made.
    pub coordinator: NodeId,
    /// The holder.
    pub node: NodeId,
    /// The start of the holder in which the nonces live.
    pub boot: BootId,
    /// The key.
    pub key: KeyId,
    /// The version.
    pub version: KeyVersion,
    /// The epoch of the share.
    pub epoch: Epoch,
    /// Number of the first pair in this start of the holder.
    pub first_sequence: u64,
    /// The commitments, each point divided by eight. At most [`limits::LOT_PAIRS`].
    pub pairs: Vec<SentPair>,
    /// By the holder's identity, over everything above.
    pub signature: Signature,
}
crate::wire_struct!(Lot { coordinator, node, boot, key, version, epoch, first_sequence, pairs, signature });

impl Lot {
    fn payload(&self) -> Vec<u8> {
        let Self { coordinator, node, boot, key, version, epoch, first_sequence, pairs, signature: _ } = self;
        joined!(coordinator, node, boot, key, version, epoch, first_sequence, pairs)
    }

    /// Checks everything but the points: that the lot is the holder's own word, for this coordinator and these shares of the key.
    ///
    /// # Errors
    /// `peer_misbehaved`, naming the holder.
    pub fn check(
        &self,
        from: NodeId,
        coordinator: NodeId,
        core: &CertificateCore,
        key: &PublicKey,
    ) -> Result<(), Refusal> {
        let asked = (coordinator, from, core.key, core.version, core.epoch);
        let given = (self.coordinator, self.node, self.key, self.version, self.epoch);
        let numbers = u64::try_from(self.pairs.len()).ok().and_then(|count| self.first_sequence.checked_add(count));
        if asked != given || self.pairs.len() > limits::LOT_PAIRS || numbers.is_none() {
            return Err(misbehaved(from, "gave a lot of nonces that nobody asked for"));
        }
        if !key.verifies(Domain::Lot, &core.cluster, &self.payload(), &self.signature) {
            return Err(misbehaved(from, "did not sign the lot of nonces that it gave"));
        }
        Ok(())
    }

    /// Decodes some of its pairs.
    ///
    /// # Errors
    /// `peer_misbehaved`, naming the holder, when one of them commits to nothing.
    pub fn decode(&self, pairs: &[SentPair]) -> Result<Vec<Commitment>, Refusal> {
        let what = "committed to a nonce with something that is no point of prime order";
        Commitment::decode_sent(pairs.iter().copied()).ok_or_else(|| misbehaved(self.node, what))
    }
}

/// Nonces while they are made: outside of any lock, a few at a time.
pub struct Making {
    coordinator: NodeId,
    boot: BootId,
    first_sequence: u64,
    count: usize,
    nonces: Vec<Nonces>,
}

impl Making {
    pub(super) fn new(coordinator: NodeId, boot: BootId, first_sequence: u64, count: usize) -> Self {
        Self { coordinator, boot, first_sequence, count, nonces: Vec::with_capacity(count) }
    }

    /// Makes at most `some` more pairs; whether more are missing.
    ///
    /// # Errors
    /// `internal`, with negligible probability.
    pub fn go_on(
        &mut self,
        share: &HolderShare,
        some: usize,
        rng: &mut (impl RngCore + CryptoRng),
    ) -> Result<bool, Refusal> {
        let some = some.min(self.count - self.nonces.len());
        self.nonces.extend(share.group().backend().commit_some(share, some, rng)?);
        Ok(self.nonces.len() < self.count)
    }

    /// The commitments, signed.
    #[must_use]
    pub fn lot(&self, share: &HolderShare, identity: &Identity, cluster: &ClusterId) -> Lot {
        let core = share.group().core();
        let mut lot = Lot {
            coordinator: self.coordinator,
            node: share.node(),
            boot: self.boot,
            key: core.key,
            version: core.version,
            epoch: core.epoch,
            first_sequence: self.first_sequence,
            pairs: self.nonces.iter().map(Nonces::sent).collect(),
            signature: UNSIGNED,
        };
        lot.signature = identity.sign(Domain::Lot, cluster, &lot.payload());
        lot
    }

    /// The commitments as points, for the coordinator on the same node: it takes its holder's word.
    #[must_use]
    pub fn commitments(&self) -> Vec<Commitment> {
        self.nonces.iter().map(|nonces| nonces.commitment().clone()).collect()
    }

    /// The same, all for one request.
    #[must_use]
    pub fn drawn(&self, share: &HolderShare) -> Drawn {
        let numbered = (self.first_sequence..).zip(&self.nonces);
        let pairs = numbered.map(|(sequence, nonces)| DrawnPair { sequence, sent: nonces.sent() }).collect();
        let decoded = DecodedPairs(self.commitments());
        Drawn { signer: DrawnSigner { node: share.node(), boot: self.boot, pairs }, decoded }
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
struct Waiting {
    coordinator: NodeId,
    shares: (KeyId, KeyVersion, Epoch),
    made_ms: u64,
    nonces: Nonces,
}

impl Waiting {
    fn is_old(&self, now_ms: u64) -> bool {
        // Also when the clock goes back: a nonce is not to live longer for it.
        now_ms.abs_diff(self.made_ms) > limits::LOT_MS
    }
}

/// The nonces of all lots of one holder, by number.
#[derive(Debug, Default)]
pub(super) struct Lots {
    waiting: BTreeMap<u64, Waiting>,
    /// How many wait for each coordinator.
    of: BTreeMap<NodeId, usize>,
    /// Lots that are being made, by their first number: for whom, how many pairs, and since when.
    making: BTreeMap<u64, (NodeId, usize, u64)>,
    /// Numbers of nonces that were used, for as long as they could have waited.
    used: BTreeMap<u64, Used>,
}

/// The one use of a nonce pair.
#[derive(Debug)]
struct Used {
    by: Slot,
    at_ms: u64,
}

impl Lots {
    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    pub(super) fn pairs_for(&self, coordinator: NodeId) -> usize {
        let making = self.making.values().filter(|(of, ..)| *of == coordinator).map(|(_, count, _)| *count);
        self.of.get(&coordinator).copied().unwrap_or(0).saturating_add(making.sum())
    }

    /// Checks that `count` more fit in for a coordinator.
    ///
    /// # Errors
    /// `overloaded`.
    pub(super) fn check_room(&self, coordinator: NodeId, count: usize) -> Result<(), Refusal> {
        if count <= limits::LOT_PAIRS && self.pairs_for(coordinator).saturating_add(count) <= limits::LOT_PAIRS_OPEN {
            return Ok(());
        }
        Err(Refusal::new(ErrorCode::Overloaded, "this node keeps as many nonces for this coordinator as it may"))
    }

    /// Keeps room for a lot until it is there.
    pub(super) fn begin(&mut self, making: &Making, now_ms: u64) {
        self.making.insert(making.first_sequence, (making.coordinator, making.count, now_ms));
    }

    pub(super) fn put(&mut self, making: Making, core: &CertificateCore, now_ms: u64) {
        let Making { coordinator, first_sequence, nonces, .. } = making;
        self.making.remove(&first_sequence);
        *self.of.entry(coordinator).or_default() += nonces.len();
        let shares = (core.key, core.version, core.epoch);
        for (sequence, nonces) in (first_sequence..).zip(nonces) {
            self.waiting.insert(sequence, Waiting { coordinator, shares, made_ms: now_ms, nonces });
        }
    }

    /// The commitments of this holder that a package names.
    ///
    /// # Errors
    /// `deadline_exceeded` when some of the nonces are gone, `peer_misbehaved` when the coordinator changed something, and with an alarm when it
    /// used one before.
    pub(super) fn find(
        &self,
        slot: &Slot,
        shares: (KeyId, KeyVersion, Epoch),
        pairs: &[DrawnPair],
        now_ms: u64,
    ) -> Result<DecodedPairs, SignRefusal> {
        let (coordinator, session) = *slot;
        if !pairs.iter().zip(pairs.iter().skip(1)).all(|(a, b)| a.sequence < b.sequence) {
            return Err(misbehaved(coordinator, "named a nonce twice, or out of order").into());
        }
        let again = |used: &Used| used.by.0 == coordinator && used.by.1 != session;
        if pairs.iter().any(|pair| self.used.get(&pair.sequence).is_some_and(again)) {
            let refusal = misbehaved(coordinator, "attempted nonce reuse: it named a nonce in two sessions");
            return Err(SignRefusal { refusal, alarm: true, blames: Vec::new() });
        }
        let find = |pair: &DrawnPair| {
            let found = self.waiting.get(&pair.sequence).filter(|waiting| !waiting.is_old(now_ms));
            let found = found.filter(|waiting| waiting.coordinator == coordinator && waiting.shares == shares);
            let nonces = &found.ok_or_else(gone)?.nonces;
            if nonces.sent() != pair.sent {
                return Err(misbehaved(coordinator, "changed the commitments of this node"));
            }
            Ok(nonces.commitment().clone())
        };
        Ok(pairs.iter().map(find).collect::<Result<_, Refusal>>().map(DecodedPairs)?)
    }

    /// Takes nonces out, for good; none when one of them is not there, and then all are gone.
    pub(super) fn take(&mut self, by: &Slot, pairs: &[DrawnPair], now_ms: u64) -> Option<OneShotNonces> {
        self.used.extend(pairs.iter().map(|pair| (pair.sequence, Used { by: *by, at_ms: now_ms })));
        let taken: Vec<Option<Nonces>> = pairs.iter().map(|pair| self.remove(pair.sequence)).collect();
        taken.into_iter().collect::<Option<_>>().map(OneShotNonces)
    }

    fn remove(&mut self, sequence: u64) -> Option<Nonces> {
        let Waiting { coordinator, nonces, .. } = self.waiting.remove(&sequence)?;
        if let Some(open) = self.of.get_mut(&coordinator) {
            *open = open.saturating_sub(1);
        }
        Some(nonces)
    }

    /// Wipes nonces that outlived their time. Numbers are given in the order of time.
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

    /// Wipes the nonces for a key but for those of its newest shares.
    pub(super) fn keep_only(&mut self, core: &CertificateCore) {
        let newest = (core.key, core.version, core.epoch);
        let is_past = |waiting: &Waiting| waiting.shares.0 == core.key && waiting.shares != newest;
        let past: Vec<u64> = self.waiting.iter().filter(|(_, waiting)| is_past(waiting)).map(|(n, _)| *n).collect();
        for sequence in past {
            self.remove(sequence);
        }
    }
}

/// The refusal of a package that comes too late: the coordinator begins anew, in two rounds.
pub(super) fn gone() -> Refusal {
    Refusal::new(ErrorCode::DeadlineExceeded, "the nonces of this package are gone")
}

//! Nonces: made for one session, kept in memory for seconds, used once.
//!
//! Using a nonce for two packages can reveal the share. So the type has neither `Clone` nor an encoding, the pool hands
//! it out by value and forgets it before anything is computed, and a restart loses all of them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use rand_core::{CryptoRng, RngCore};

use super::arithmetic::Nonces;
use super::batch::{self, DecodedPairs, Packages};
use super::key::HolderShare;
use super::lot::Batches;
use super::{CheckedSigners, Round1, Signers};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{Digest, NodeId, SigningSession};
use crate::base::limits;
use crate::command::request::VerifiedRequest;
use crate::format::v1::payload::ContentRule;
use crate::format::v1::signing::{CommitmentPair, Commitments, Round2, Shares};

/// The limit on the total size of the messages in open sessions, in bytes.
const OPEN_MESSAGE_BYTES: usize = 256 << 20;

/// The limit on commitment pairs in the packages of all cached answers; 64 bytes each.
const ANSWER_PAIRS: usize = 1 << 18;

/// A coordinator and a session that it chose.
pub(super) type Slot = (NodeId, SigningSession);

/// The nonces of one session, one pair for each message.
pub struct OneShotNonces(pub(super) Vec<Nonces>);

impl OneShotNonces {
    /// Makes `count` pairs and the commitments to them.
    pub(super) fn generate(
        share: &HolderShare,
        count: usize,
        rng: &mut (impl RngCore + CryptoRng),
    ) -> Result<(Self, Vec<CommitmentPair>), Refusal> {
        let nonces = share.group().backend().commit_some(share, count, rng)?;
        let commitments = nonces.iter().map(|pair| *pair.commitment().encoded()).collect();
        Ok((Self(nonces), commitments))
    }
    /// The commitments as points, which need no validation.
    pub(super) fn commitments(&self) -> DecodedPairs {
        DecodedPairs(self.0.iter().map(|pair| pair.commitment().clone()).collect())
    }
    /// Computes the shares. The nonces are gone afterwards, also when it fails.
    pub(super) fn sign(self, share: &HolderShare, packages: &Packages) -> Result<Vec<[u8; 32]>, Refusal> {
        batch::sign(share, self.0, packages)
    }
}

impl_fmt!(Debug for OneShotNonces, |this| "OneShotNonces({} pairs, not shown)", this.0.len());

/// A session that waits for its package.
#[derive(Debug)]
pub(super) struct Open {
    /// When the nonces were made.
    pub(super) created_ms: u64,
    /// The round 1 message, whose messages were checked against the request.
    pub(super) round1: Arc<Round1>,
    /// The request.
    pub(super) request: Arc<VerifiedRequest>,
    /// The payload rule against which the session's messages were checked.
    pub(super) content: Arc<ContentRule>,
    /// The commitments that were returned.
    pub(super) commitments: Arc<Commitments>,
    /// The secret nonces.
    pub(super) nonces: OneShotNonces,
}

impl Open {
    fn message_bytes(&self) -> usize {
        bytes_of(&self.round1)
    }
    /// Whether the nonces have expired. A creation time far in the future also counts: otherwise a clock that went
    /// backwards would block the expiry of this session and all later ones.
    fn is_old(&self, now_ms: u64) -> bool {
        now_ms.abs_diff(self.created_ms) > limits::NONCE_MS
    }
}

fn bytes_of(round1: &Round1) -> usize {
    round1.messages.iter().map(|message| message.0.len()).sum()
}

/// A session whose nonces are used.
#[derive(Debug)]
pub(super) struct Answer {
    /// The digest of the package that used the nonces.
    pub(super) package: Digest,
    /// The two-round package, kept to prove equivocation. A one-round package is not kept: it proves nothing, and would
    /// hold the messages in memory.
    pub(super) committed: Option<Arc<Round2>>,
    /// The request.
    pub(super) request: Arc<VerifiedRequest>,
    /// The payload rule against which the session's messages were checked.
    pub(super) content: Arc<ContentRule>,
    /// The signature shares; `None` while they are being computed, or if that failed.
    pub(super) shares: Option<Shares>,
}

impl Answer {
    fn pairs(&self) -> usize {
        self.committed.as_ref().map_or(0, |round2| round2.signers.iter().map(|signer| signer.pairs.len()).sum())
    }
}

/// The open sessions of a holder and its latest answers.
#[derive(Debug, Default)]
pub struct NoncePool {
    open: BTreeMap<Slot, Open>,
    /// Open sessions by the sequence number of their first pair: the oldest first.
    ages: BTreeMap<u64, Slot>,
    pairs: usize,
    message_bytes: usize,
    /// Batched nonces that no session has used yet.
    pub(super) batches: Batches,
    pub(super) next_sequence: u64,
    answers: BTreeMap<Slot, Box<Answer>>,
    answer_pairs: usize,
    /// Exactly the keys of `answers`, the oldest first.
    answer_order: VecDeque<Slot>,
}

impl NoncePool {
    /// The number of unused nonce pairs, in open sessions and in batches.
    #[must_use]
    pub fn open_pairs(&self) -> usize {
        self.pairs.saturating_add(self.batches.len())
    }

    /// Wipes expired nonces.
    pub(super) fn expire(&mut self, now_ms: u64) {
        self.batches.expire(now_ms);
        while let Some((_, slot)) = self.ages.first_key_value() {
            let slot = *slot;
            if self.open.get(&slot).is_some_and(|open| !open.is_old(now_ms)) {
                return;
            }
            if self.remove(&slot).is_none() {
                self.ages.pop_first();
            }
        }
    }

    /// Checks that there is room for another session.
    ///
    /// # Errors
    /// `overloaded`.
    pub(super) fn check_room(&self, round1: &Round1) -> Result<(), Refusal> {
        let pairs = self.pairs.saturating_add(round1.messages.len());
        let bytes = self.message_bytes.saturating_add(bytes_of(round1));
        if pairs <= limits::OPEN_NONCES && bytes <= OPEN_MESSAGE_BYTES {
            return Ok(());
        }
        Err(Refusal::new(ErrorCode::Overloaded, "this node has reached its limit of open signing sessions"))
    }

    /// Reserves `count` sequence numbers that are unique within this boot, and returns the first.
    ///
    /// # Errors
    /// `internal` when they are used up.
    pub(super) fn reserve(&mut self, count: usize) -> Result<u64, Refusal> {
        let first = self.next_sequence;
        let next = u64::try_from(count.max(1)).ok().and_then(|count| first.checked_add(count));
        self.next_sequence =
            next.ok_or_else(|| Refusal::new(ErrorCode::Internal, "the sequence numbers of nonces are used up"))?;
        Ok(first)
    }

    /// Opens a session; its sequence numbers come from [`NoncePool::reserve`].
    pub(super) fn insert(&mut self, slot: Slot, open: Open) {
        self.remove(&slot);
        self.pairs = self.pairs.saturating_add(open.nonces.0.len());
        self.message_bytes = self.message_bytes.saturating_add(open.message_bytes());
        self.ages.insert(open.commitments.first_sequence, slot);
        self.open.insert(slot, open);
    }

    /// An open session that is not too old.
    pub(super) fn get(&self, slot: &Slot, now_ms: u64) -> Option<&Open> {
        self.open.get(slot).filter(|open| !open.is_old(now_ms))
    }

    /// Removes a session's nonces for good, and records the one package that they may sign.
    pub(super) fn take(&mut self, slot: &Slot, signers: &CheckedSigners, now_ms: u64) -> Option<OneShotNonces> {
        let Open { request, content, nonces, .. } = self.remove(slot).filter(|open| !open.is_old(now_ms))?;
        self.remember(slot, signers, request, content);
        Some(nonces)
    }

    /// Records a session's package, before its answer is computed.
    pub(super) fn remember(
        &mut self,
        slot: &Slot,
        signers: &CheckedSigners,
        request: Arc<VerifiedRequest>,
        content: Arc<ContentRule>,
    ) {
        let committed = match &signers.signers {
            Signers::Committed(round2) => Some(Arc::clone(round2)),
            Signers::Drawn(_) => None,
        };
        let answer = Answer { package: signers.package, committed, request, content, shares: None };
        self.answer_pairs = self.answer_pairs.saturating_add(answer.pairs());
        if self.answers.insert(*slot, Box::new(answer)).is_none() {
            self.answer_order.push_back(*slot);
        }
        while self.answer_order.len() > limits::CACHED_ANSWERS || self.answer_pairs > ANSWER_PAIRS {
            let Some(oldest) = self.answer_order.pop_front() else { break };
            let pairs = self.answers.remove(&oldest).map_or(0, |answer| answer.pairs());
            self.answer_pairs = self.answer_pairs.saturating_sub(pairs);
        }
    }

    /// The cached answer of a session whose nonces are used; `None` once it has been evicted.
    pub(super) fn answer(&self, slot: &Slot) -> Option<&Answer> {
        self.answers.get(slot).map(Box::as_ref)
    }

    /// Caches an answer for retries of the same package.
    pub(super) fn keep(&mut self, slot: &Slot, shares: Shares) {
        if let Some(answer) = self.answers.get_mut(slot).filter(|answer| answer.package == shares.package) {
            answer.shares = Some(shares);
        }
    }

    fn remove(&mut self, slot: &Slot) -> Option<Open> {
        let open = self.open.remove(slot)?;
        self.ages.remove(&open.commitments.first_sequence);
        self.pairs = self.pairs.saturating_sub(open.nonces.0.len());
        self.message_bytes = self.message_bytes.saturating_sub(open.message_bytes());
        Some(open)
    }
}

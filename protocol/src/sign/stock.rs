//! The commitments that holders gave this node ahead of any request ([`super::lot`]).
//!
//! What is taken out is not put back: a nonce is named in one package only. How much is asked for follows what is used: a shelf that
//! runs low within a second of its last lot gets twice as much, one on which commitments grew old half of it. What a request did not find is
//! asked for earlier from then on, in several lots at once if need be: so a shelf lasts for as long as a lot takes. A key that is used once in a while
//! has none: what was made for it would only grow old.

use std::collections::{BTreeMap, VecDeque};

use super::arithmetic::{Commitment, SentPair};
use super::batch::DecodedPairs;
use super::drawn::{DrawnPair, DrawnSigner};
use super::lot::{Drawn, Lot};
use crate::certificate::CertificateCore;
use crate::id::{BootId, Epoch, KeyId, KeyVersion, NodeId};
use crate::limits;

/// Pairs in the first lot of a shelf.
const FIRST_PAIRS: usize = 8;
/// A lot that is used up in less time is followed by a larger one, milliseconds.
const QUICK_MS: u64 = 1_000;
/// What may still be used must live on for so long at its holder, milliseconds.
const MARGIN_MS: u64 = 2_000;
/// Lots that one shelf waits for at a time.
const LOTS_AT_ONCE: usize = 4;
/// Shelves of all keys and holders together.
const SHELVES: usize = 16_384;

/// A commitment pair in stock.
struct Stocked {
    boot: BootId,
    pair: DrawnPair,
    commitment: Commitment,
    came_ms: u64,
}

impl Stocked {
    fn is_old(&self, now_ms: u64) -> bool {
        now_ms.abs_diff(self.came_ms) > limits::LOT_MS - MARGIN_MS
    }
}

/// What is there of one holder for one key.
struct Shelf {
    shares: (KeyVersion, Epoch),
    stocked: VecDeque<Stocked>,
    /// Pairs in the next lot.
    next: usize,
    /// When something was wanted last.
    wanted_ms: Option<u64>,
    /// Pairs that requests did not find: so many more are kept ahead.
    reserve: usize,
    /// Lots that have not come: when each was asked for, and its pairs.
    asked: VecDeque<(u64, usize)>,
    came_ms: u64,
}

impl Shelf {
    fn new(core: &CertificateCore) -> Self {
        let shares = (core.version, core.epoch);
        let (stocked, asked) = (VecDeque::new(), VecDeque::new());
        Self { shares, stocked, next: FIRST_PAIRS, wanted_ms: None, reserve: 0, asked, came_ms: 0 }
    }

    fn throw_old_away(&mut self, now_ms: u64) {
        let before = self.stocked.len();
        while self.stocked.front().is_some_and(|stocked| stocked.is_old(now_ms)) {
            self.stocked.pop_front();
        }
        if self.stocked.len() < before {
            self.want_less();
        }
    }

    fn want_less(&mut self) {
        (self.next, self.reserve) = ((self.next / 2).max(FIRST_PAIRS), self.reserve / 2);
    }

    /// How many pairs to ask for now, if any.
    fn refill(&mut self, count: usize, now_ms: u64) -> Option<usize> {
        let lately = self.wanted_ms.replace(now_ms).is_some_and(|at| now_ms.abs_diff(at) < limits::LOT_MS);
        self.asked.retain(|(at, _)| now_ms.abs_diff(*at) < QUICK_MS);
        let coming: usize = self.asked.iter().map(|(_, pairs)| pairs).sum();
        if coming > 0 && self.stocked.len() < count {
            self.reserve = self.reserve.saturating_add(count).min(LOTS_AT_ONCE * limits::LOT_PAIRS);
        }
        let is_enough = self.stocked.len() + coming > (self.next / 2).max(count) + self.reserve;
        if !lately || is_enough || self.asked.len() >= LOTS_AT_ONCE {
            return None;
        }
        if now_ms.abs_diff(self.came_ms) < QUICK_MS {
            self.next = self.next.saturating_mul(2);
        }
        self.next = self.next.max(count.saturating_mul(4)).min(limits::LOT_PAIRS);
        self.asked.push_back((now_ms, self.next));
        Some(self.next)
    }
}

/// Commitments of holders, by key and holder.
#[derive(Default)]
pub struct Stock(BTreeMap<(KeyId, NodeId), Shelf>);

impl Stock {
    /// Takes commitments of `needed` of these holders out, `count` pairs of each; nobody's when there are not enough. Beside them, whom
    /// to ask for how many more.
    pub fn draw(
        &mut self,
        core: &CertificateCore,
        holders: &[NodeId],
        needed: usize,
        count: usize,
        now_ms: u64,
    ) -> (Option<Vec<Drawn>>, Vec<(NodeId, usize)>) {
        if self.0.len() >= SHELVES && !holders.iter().any(|node| self.0.contains_key(&(core.key, *node))) {
            return (None, Vec::new());
        }
        let mut chosen = Vec::with_capacity(needed);
        for node in holders {
            let shelf = self.0.entry((core.key, *node)).or_insert_with(|| Shelf::new(core));
            if shelf.shares != (core.version, core.epoch) {
                *shelf = Shelf::new(core);
            }
            shelf.throw_old_away(now_ms);
            // Pairs of an earlier start are worth nothing once there are some of a later one.
            if chosen.len() < needed && shelf.stocked.len() >= count {
                chosen.push(*node);
            }
        }
        let enough = chosen.len() == needed;
        let asked: Vec<NodeId> = if enough { chosen.clone() } else { holders.iter().take(needed).copied().collect() };
        let drawn = enough.then(|| chosen.iter().filter_map(|node| self.take(core.key, *node, count)).collect());
        let mut refills = Vec::new();
        for node in asked {
            let shelf = self.0.get_mut(&(core.key, node));
            refills.extend(shelf.and_then(|shelf| shelf.refill(count, now_ms)).map(|pairs| (node, pairs)));
        }
        (drawn.filter(|drawn: &Vec<Drawn>| drawn.len() == needed), refills)
    }

    fn take(&mut self, key: KeyId, node: NodeId, count: usize) -> Option<Drawn> {
        let shelf = self.0.get_mut(&(key, node))?;
        let boot = shelf.stocked.front()?.boot;
        let mut taken: Vec<Stocked> = shelf.stocked.drain(..count.min(shelf.stocked.len())).collect();
        // Lots may overtake each other.
        taken.sort_unstable_by_key(|stocked| stocked.pair.sequence);
        let (pairs, decoded) = taken.into_iter().map(|stocked| (stocked.pair, stocked.commitment)).unzip();
        Some(Drawn { signer: DrawnSigner { node, boot, pairs }, decoded: DecodedPairs(decoded) })
    }

    /// Takes a lot that was checked ([`Lot::check`]) and decoded ([`Lot::decode`]).
    pub fn put(&mut self, lot: &Lot, commitments: Vec<Commitment>, now_ms: u64) {
        let Some(shelf) = self.0.get_mut(&(lot.key, lot.node)) else { return };
        if shelf.shares != (lot.version, lot.epoch) || shelf.asked.pop_front().is_none() {
            return;
        }
        shelf.came_ms = now_ms;
        if shelf.stocked.front().is_some_and(|stocked| stocked.boot != lot.boot) {
            shelf.stocked.clear();
        }
        let sequences = lot.first_sequence..;
        for ((sequence, sent), commitment) in sequences.zip(&lot.pairs).zip(commitments) {
            let pair = DrawnPair { sequence, sent: SentPair(sent.0) };
            shelf.stocked.push_back(Stocked { boot: lot.boot, pair, commitment, came_ms: now_ms });
        }
    }

    /// A lot will not come, perhaps because its holder keeps as many nonces as it may: the shelf leaves more of them to other keys.
    pub fn refused(&mut self, key: KeyId, node: NodeId) {
        let Some(shelf) = self.0.get_mut(&(key, node)) else { return };
        shelf.want_less();
        // It still counts as asked for, so that nobody is asked again and again.
        shelf.asked.iter_mut().filter(|(_, pairs)| *pairs > 0).take(1).for_each(|(_, pairs)| *pairs = 0);
    }

    /// Clears the shelves of keys that nobody used for as long as a lot lives; to be called now and then.
    pub fn expire(&mut self, now_ms: u64) {
        self.0.retain(|_, shelf| shelf.wanted_ms.is_some_and(|at| now_ms.abs_diff(at) < limits::LOT_MS));
    }

    /// Forgets what a holder gave for a key: it said that the nonces are gone.
    pub fn forget(&mut self, key: KeyId, node: NodeId) {
        self.0.remove(&(key, node));
    }

    /// Commitment pairs in stock.
    #[must_use]
    pub fn pairs(&self) -> usize {
        self.0.values().map(|shelf| shelf.stocked.len()).sum()
    }
}

impl_fmt!(Debug for Stock, |this| "Stock({} shelves, {} pairs)", this.0.len(), this.pairs());

//! A coordinator's commitment pool: what holders committed to ahead of any request ([`super::lot`]), for all keys
//! together.
//!
//! A commitment is drawn once and never put back. Batch sizes follow demand: they double when a batch is used up within
//! a second, and halve when commitments expire. After a shortfall, refills start earlier and overlap, so that the pool
//! outlasts a round trip. An idle coordinator requests nothing.

use std::collections::{BTreeMap, VecDeque};

use super::arithmetic::Commitment;
use super::batch::DecodedPairs;
use super::lot::{Drawn, Lot};
use crate::base::id::{BootId, NodeId};
use crate::base::limits;
use crate::format::v1::signing::{DrawnPair, DrawnSigner};

/// Pairs in the first batch from a holder.
const FIRST_PAIRS: usize = 8;
/// A batch that is used up in less time is followed by a larger one, milliseconds.
const QUICK_MS: u64 = 1_000;
/// A commitment is drawn only if its nonces will live at least this much longer, milliseconds.
const MARGIN_MS: u64 = 2_000;
/// The most nonce batches in flight from one holder.
const BATCHES_AT_ONCE: usize = 4;

/// What a request needs from each of its signers.
#[derive(Debug, Clone, Copy)]
pub struct Demand {
    /// The number of commitment pairs needed: one for each message.
    pub pairs: usize,
    /// The earliest time at which a usable batch was requested. Holders refuse nonces that are older than their shares.
    pub since_ms: u64,
    /// The node's clock, milliseconds since 1970.
    pub now_ms: u64,
}

/// A commitment pair in the pool.
struct PooledPair {
    boot: BootId,
    pair: DrawnPair,
    commitment: Commitment,
    /// When the pair's batch was requested.
    asked_ms: u64,
}

/// The commitments of one holder.
struct HolderPool {
    /// The pooled commitment pairs, oldest first.
    pooled: VecDeque<PooledPair>,
    /// Pairs in the next batch.
    next: usize,
    /// The time of the last demand.
    wanted_ms: Option<u64>,
    /// The shortfall so far: this many more pairs are kept ahead.
    reserve: usize,
    /// Batches in flight: when each was requested, and its size.
    asked: VecDeque<(u64, usize)>,
    received_ms: u64,
}

impl Default for HolderPool {
    fn default() -> Self {
        let pooled = VecDeque::new();
        let asked = VecDeque::new();
        Self { pooled, next: FIRST_PAIRS, wanted_ms: None, reserve: 0, asked, received_ms: 0 }
    }
}

impl HolderPool {
    fn drop_expired(&mut self, now_ms: u64) {
        let before = self.pooled.len();
        let is_expired = |pooled: &PooledPair| now_ms.abs_diff(pooled.asked_ms) > limits::LOT_MS - MARGIN_MS;
        while self.pooled.front().is_some_and(is_expired) {
            self.pooled.pop_front();
        }
        if self.pooled.len() < before {
            self.shrink();
        }
    }

    fn shrink(&mut self) {
        self.next = (self.next / 2).max(FIRST_PAIRS);
        self.reserve /= 2;
    }

    /// How many pairs are recent enough for a demand. They are at the end of the queue.
    fn usable(&self, demand: Demand) -> usize {
        self.pooled.len() - self.pooled.partition_point(|pooled| pooled.asked_ms < demand.since_ms)
    }

    fn take(&mut self, node: NodeId, demand: Demand) -> Option<Drawn> {
        let usable = self.usable(demand);
        let first = self.pooled.len() - usable;
        let mut taken: Vec<PooledPair> = self.pooled.drain(first..first + demand.pairs.min(usable)).collect();
        let boot = taken.first()?.boot;
        // Batches may overtake each other.
        taken.sort_unstable_by_key(|pooled| pooled.pair.sequence);
        let (pairs, decoded) = taken.into_iter().map(|pooled| (pooled.pair, pooled.commitment)).unzip();
        Some(Drawn { signer: DrawnSigner { node, boot, pairs }, decoded: DecodedPairs(decoded) })
    }

    /// How many pairs to request now, if any.
    fn refill(&mut self, demand: Demand) -> Option<usize> {
        let Demand { pairs: count, now_ms, .. } = demand;
        let has_recent_demand = self.wanted_ms.replace(now_ms).is_some_and(|at| now_ms.abs_diff(at) < limits::LOT_MS);
        self.asked.retain(|(at, _)| now_ms.abs_diff(*at) < QUICK_MS);
        let in_flight: usize = self.asked.iter().map(|(_, pairs)| pairs).sum();
        if in_flight > 0 && self.pooled.len() < count {
            self.reserve = self.reserve.saturating_add(count).min(BATCHES_AT_ONCE * limits::LOT_PAIRS);
        }
        let is_enough = self.usable(demand) + in_flight > (self.next / 2).max(count) + self.reserve;
        if !has_recent_demand || is_enough || self.asked.len() >= BATCHES_AT_ONCE {
            return None;
        }
        if now_ms.abs_diff(self.received_ms) < QUICK_MS {
            self.next = self.next.saturating_mul(2);
        }
        self.next = self.next.max(count.saturating_mul(4)).min(limits::LOT_PAIRS);
        self.asked.push_back((now_ms, self.next));
        Some(self.next)
    }
}

/// A coordinator's commitment pool: the unused nonce commitments of each holder.
#[derive(Default)]
pub struct Stock(BTreeMap<NodeId, HolderPool>);

impl Stock {
    /// Draws commitments from the first `needed` of these holders that have enough, or from none if too few do. Also
    /// returns the batches to request, each as a holder and a size.
    pub fn draw(
        &mut self,
        holders: &[NodeId],
        needed: usize,
        demand: Demand,
    ) -> (Option<Vec<Drawn>>, Vec<(NodeId, usize)>) {
        let mut chosen = Vec::with_capacity(needed);
        for node in holders {
            let pool = self.0.entry(*node).or_default();
            pool.drop_expired(demand.now_ms);
            if chosen.len() < needed && pool.usable(demand) >= demand.pairs {
                chosen.push(*node);
            }
        }
        let enough = chosen.len() == needed;
        let drawn = enough.then(|| chosen.iter().map(|node| self.0.get_mut(node)?.take(*node, demand)).collect());
        let asked = if enough { &chosen } else { holders };
        let refill = |node: &NodeId| Some((*node, self.0.get_mut(node)?.refill(demand)?));
        (drawn.flatten(), asked.iter().take(needed).filter_map(refill).collect())
    }

    /// Adds a batch that was checked ([`Lot::check`]) and decoded ([`Lot::decode`]).
    pub fn put(&mut self, batch: &Lot, commitments: Vec<Commitment>, now_ms: u64) {
        let Some(pool) = self.0.get_mut(&batch.node) else { return };
        let Some((asked_ms, _)) = pool.asked.pop_front() else { return };
        pool.received_ms = now_ms;
        if pool.pooled.front().is_some_and(|pooled| pooled.boot != batch.boot) {
            pool.pooled.clear();
        }
        for ((sequence, sent), commitment) in (batch.first_sequence..).zip(&batch.pairs).zip(commitments) {
            let pair = DrawnPair { sequence, sent: *sent };
            pool.pooled.push_back(PooledPair { boot: batch.boot, pair, commitment, asked_ms });
        }
    }

    /// Records that a requested batch will not come, perhaps because its holder has reached its limit of nonces.
    pub fn refused(&mut self, node: NodeId) {
        let Some(pool) = self.0.get_mut(&node) else { return };
        pool.shrink();
        // The request still counts as in flight, which limits the rate of requests.
        pool.asked.iter_mut().filter(|(_, pairs)| *pairs > 0).take(1).for_each(|(_, pairs)| *pairs = 0);
    }

    /// Drops the commitments of holders that have not been needed for the lifetime of a batch. Call it periodically.
    pub fn expire(&mut self, now_ms: u64) {
        self.0.retain(|_, pool| pool.wanted_ms.is_some_and(|at| now_ms.abs_diff(at) < limits::LOT_MS));
    }

    /// Drops the commitments of a holder that has lost their nonces.
    pub fn forget(&mut self, node: NodeId) {
        self.0.remove(&node);
    }

    /// Commitment pairs in the pool.
    #[must_use]
    pub fn pairs(&self) -> usize {
        self.0.values().map(|pool| pool.pooled.len()).sum()
    }
}

impl_fmt!(Debug for Stock, |this| "Stock({} holders, {} pairs)", this.0.len(), this.pairs());

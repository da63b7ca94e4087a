//! When a coordinator's commitment pool requests batches, and of what size.

use super::*;
use crate::schemes::sign::lot::Lot;
use crate::schemes::sign::stock::{Demand, Stock};

/// A pool for holder 2. Times are milliseconds after [`NOW`].
struct Pool {
    stock: Stock,
    world: World,
}

impl Pool {
    /// After one request for this many pairs, which orders no batch yet.
    fn new(pairs: usize) -> Self {
        let mut pool = Self { stock: Stock::default(), world: World::new(&[b"one"]) };
        assert_eq!(pool.draw(pairs, 0), None);
        pool
    }

    /// With the first batch for requests of this many pairs.
    fn filled(pairs: usize) -> Self {
        let mut pool = Self::new(pairs);
        let size = pool.draw(pairs, 0).unwrap();
        put(&mut pool.stock, &pool.world.lot(2, size));
        pool
    }

    /// Returns the size of the batch that is requested.
    fn draw(&mut self, pairs: usize, at_ms: u64) -> Option<usize> {
        let (_, refills) = self.stock.draw(&[id(2)], 1, Demand { pairs, since_ms: NOW, now_ms: NOW + at_ms });
        refills.first().map(|(_, size)| *size)
    }

    /// How many single pairs are drawn until a batch is requested.
    fn draws_until_refill(&mut self, at_ms: u64) -> usize {
        (1..100).find(|_| self.draw(1, at_ms).is_some()).unwrap()
    }
}

fn put(stock: &mut Stock, lot: &Lot) {
    stock.put(lot, lot.decode(&lot.pairs).unwrap(), NOW);
}

#[test]
fn a_batch_takes_two_requests_within_its_lifetime() {
    assert_eq!([limits::LOT_MS - 1, limits::LOT_MS].map(|at_ms| Pool::new(1).draw(1, at_ms)), [Some(8), None]);
}

#[test]
fn a_half_empty_pool_is_refilled_and_doubles_if_that_took_under_a_second() {
    for (at_ms, size) in [(999, 16), (1_000, 8)] {
        let mut pool = Pool::filled(1);
        assert_eq!([(); 4].map(|()| pool.draw(1, at_ms)), [None, None, None, Some(size)]);
    }
}

#[test]
fn a_lost_batch_is_requested_again_after_a_second() {
    let mut pool = Pool::new(1);
    assert_eq!([0, 999, 1_000].map(|at_ms| pool.draw(1, at_ms)), [Some(8), None, Some(8)]);
}

#[test]
fn commitments_expire_two_seconds_before_their_nonces_and_halve_the_next_batch() {
    let mut pool = Pool::filled(8);
    assert_eq!(pool.draw(1, limits::LOT_MS - 2_000), None);
    assert_eq!(pool.stock.pairs(), 31);
    assert_eq!(pool.draw(1, limits::LOT_MS - 1_999), Some(16));
    assert_eq!(pool.stock.pairs(), 0);
}

#[test]
fn a_shortfall_requests_a_batch_while_another_is_in_flight() {
    let mut pool = Pool::filled(1);
    // The second batch never arrives: three draws leave a pair, and four add up to a shortfall of half a batch.
    assert_eq!([(); 2].map(|()| pool.draws_until_refill(1_000)), [4, 7]);
}

#[test]
fn at_most_four_batches_are_in_flight() {
    let mut pool = Pool::new(64);
    assert_eq!(Vec::from_iter((0..100).filter_map(|_| pool.draw(64, 0))), [limits::LOT_PAIRS; 4]);
}

#[test]
fn each_refusal_writes_off_one_batch_and_half_of_the_shortfall() {
    for (refusals, draws) in [(0, 8), (1, 2), (2, 1)] {
        let mut pool = Pool::new(1);
        assert_eq!([(); 2].map(|()| pool.draws_until_refill(0)), [1, 4]);
        (0..refusals).for_each(|_| pool.stock.refused(id(2)));
        assert_eq!(pool.draws_until_refill(0), draws, "{refusals} refusals");
    }
}

#[test]
fn an_idle_pool_is_dropped_when_its_nonces_expire() {
    let Pool { mut stock, .. } = Pool::filled(1);
    for (idle_ms, pairs) in [(limits::LOT_MS - 1, 8), (limits::LOT_MS, 0)] {
        stock.expire(NOW + idle_ms);
        assert_eq!(stock.pairs(), pairs);
    }
}

#[test]
fn the_first_holder_with_commitments_signs() {
    let Pool { mut stock, mut world } = Pool::filled(1);
    let demand = Demand { pairs: 1, since_ms: NOW, now_ms: NOW };
    (0..2).for_each(|_| drop(stock.draw(&[id(3)], 1, demand)));
    put(&mut stock, &world.lot(3, 8));
    for expected in [2, 3].map(id) {
        let (drawn, _) = stock.draw(&[1, 2, 3].map(id), 1, demand);
        assert_eq!(Vec::from_iter(drawn.unwrap().iter().map(|drawn| drawn.signer.node)), [expected]);
        stock.forget(expected);
    }
}

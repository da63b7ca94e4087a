//! Gives stopped nodes the Paillier primes that they would otherwise search for, which takes minutes.
//!
//! The primes are public. They are stored as a node stores its own (`docs/spec/suites.md`), so the node has no path for tests.

use std::path::Path;

use rand_core::OsRng;
use symbolon_node::seal::{SlotFile, seal_record};
use symbolon_node::store::{Batch, Column, Store as _};
use symbolon_protocol::multiparty::paillier::{Material, PRIMES, Prime};
use symbolon_protocol::schema::private;
use symbolon_protocol::wire::{Bytes, decode, encode};

use crate::now_ms;
use crate::stopped::{Stopped, close};

/// The key slot that seals a node's Paillier material.
const SLOT: [u8; 32] = *b"symbolon/paillier-material/v1\0\0\0";
/// Four primes for each of three nodes.
const FILES: [&str; 2] = [include_str!("../../protocol/tests/vectors/primes.txt"), include_str!("primes.txt")];

/// Replaces a node's Paillier material with `count` of its four primes. It searches for the rest.
///
/// The node is one of the first three of `symbolond dev init`. It has run before, and does not run now.
///
/// # Panics
/// When the node is not such a one.
pub fn seed(config: &Path, count: u8) {
    let Stopped { node, position, store, mut slots } = Stopped::open(config);
    let mut material = Material::default();
    for prime in primes().skip(position * usize::from(PRIMES)).take(count.into()) {
        material.add_prime(prime, now_ms());
    }
    assert_eq!(material.found(), count, "primes for node {node}");
    let (key, sealed) = material.seal(&mut OsRng).expect("sealed material");

    let flush = |slots: &mut SlotFile| {
        let written = slots.changes().expect("changed slots").write();
        slots.settle(written).expect("written slots");
    };
    slots.remove(SLOT).expect("an erased slot");
    flush(&mut slots);
    let wrapping = slots.add(SLOT, &mut OsRng).expect("a new slot");
    flush(&mut slots);
    let key = seal_record(&wrapping, &SLOT, key.as_slice(), &mut OsRng).expect("a sealed key");

    let mut batch = Batch::default();
    batch.put(Column::Private, private::paillier(), encode(&(Bytes(key), Bytes(sealed))));
    store.write(batch).expect("a write");
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    runtime.block_on(store.sync()).expect("a sync");
    close(store);
}

fn primes() -> impl Iterator<Item = Prime> {
    let lines = FILES.iter().flat_map(|file| file.lines()).filter(|line| !line.starts_with('#'));
    lines.map(|line| decode(&encode(&Bytes(hex::decode(line).expect("hexadecimal")))).expect("a prime"))
}

//! Injected hardware faults that no node can detect. The [ledger](crate::level_b::ledger) must fail each run.

use symbolon_protocol::request::KeyPolicy;

use super::without;
use crate::level_b::client::Client;
use crate::level_b::cluster::{Cluster, Shape};

/// Enough requests for the nonce batches to arrive and be used.
const REQUESTS: u8 = 12;
/// How long an acknowledged write stays volatile, milliseconds.
const WRITE_CACHE_MS: u64 = 1_000;

/// What is broken.
#[derive(Clone, Copy)]
pub(super) enum Fault {
    /// The holders' disks acknowledge a sync before they flush.
    EarlySync,
    /// Only the coordinator's disk does.
    EarlyOwnSync,
    /// The holders' random number generators return the same bytes every time.
    StuckEntropy,
}

/// Even seeds sign in one round, odd seeds in two.
pub(super) async fn play(seed: u64, fault: Fault) -> Result<String, String> {
    let client = Client::new(seed);
    let cluster = Cluster::found(seed, client.identity(), Shape::of(3))?;
    cluster.start(&cluster.members()).await?;
    let coordinator = cluster.leader().ok_or("nobody leads")?;
    let policy = KeyPolicy { two_rounds: seed % 2 == 1, ..KeyPolicy::default() };
    let key = client.create_key(&cluster, coordinator, "release", 2, policy).await?;
    cluster.settle().await?;
    // The first request takes two rounds under either policy, and orders the nonce batches.
    client.sign(&cluster, coordinator, &key, b"on sound hardware").await?;
    for holder in without(&cluster.members(), &[coordinator]) {
        match fault {
            Fault::EarlySync => cluster.store(holder)?.acknowledge_early(WRITE_CACHE_MS),
            Fault::EarlyOwnSync => cluster.store(coordinator)?.acknowledge_early(WRITE_CACHE_MS),
            Fault::StuckEntropy => cluster.entropy(holder)?.stick(),
        }
    }
    for number in 0..REQUESTS {
        client.sign(&cluster, coordinator, &key, &[number]).await?;
    }
    cluster.report()
}

//! Injected hardware faults that no node can detect. The [ledger](crate::level_b::ledger) must fail each run.

use symbolon_protocol::request::KeyPolicy;

use super::world::World;
use crate::level_b::cluster::Shape;

/// Enough requests for the coordinator to have nonce batches in its pool.
const WARM_UP: u8 = 8;
/// Enough requests to use up the nonce batches from before the fault.
const REQUESTS: u8 = 64;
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

/// Even seeds sign in one round while nonce batches last. Odd seeds always sign in two, and so does every seed with stuck entropy:
/// batched nonces are hedged with a counter, and would not repeat.
pub(super) async fn play(seed: u64, fault: Fault) -> Result<String, String> {
    let World { client, cluster, .. } = &World::found(seed, Shape::of(3))?.start().await?;
    let coordinator = cluster.leader()?;
    let policy =
        KeyPolicy { two_rounds: seed % 2 == 1 || matches!(fault, Fault::StuckEntropy), ..KeyPolicy::default() };
    let key = client.create_key(coordinator, "release", 2, policy).await?;
    cluster.settle().await?;
    for number in 0..WARM_UP {
        client.sign(coordinator, &key, &[number]).await?;
    }
    for holder in cluster.others(&[coordinator]) {
        match fault {
            Fault::EarlySync => cluster.node(holder)?.store.acknowledge_early(WRITE_CACHE_MS),
            Fault::EarlyOwnSync => cluster.node(coordinator)?.store.acknowledge_early(WRITE_CACHE_MS),
            Fault::StuckEntropy => cluster.node(holder)?.entropy.stick(),
        }
    }
    for number in 0..REQUESTS {
        client.sign(coordinator, &key, &[number]).await?;
    }
    cluster.report()
}

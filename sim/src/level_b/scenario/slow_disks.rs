//! A disk takes seconds for what the others do in milliseconds: first the leader's, then that of another node. What the others can do without it
//! does not wait for it, and once it is as fast as they are everything is as before.

use std::time::Duration;

use symbolon_protocol::id::NodeId;
use tokio::time::Instant;

use super::world::{Keyed, World};
use crate::level_b::cluster::Shape;

/// Holders that a signature needs, of the five nodes.
const THRESHOLD: usize = 3;
/// How much longer a flush takes, milliseconds.
const DRAG_MS: (u64, u64) = (1_000, 30_000);
/// Changes and signatures beside each slow disk.
const ROUNDS: u64 = 8;
/// How long one of them may take.
const BOUND: Duration = Duration::from_secs(8);

pub(super) async fn play(seed: u64) -> Result<String, String> {
    let world = World::found(seed, Shape::of(5))?.start().await?.create_release_key(THRESHOLD).await?;
    let World { cluster, .. } = &world;
    cluster.network.lose(0);
    let leader = cluster.leader()?;
    beside(&world, leader, "leader").await?;
    let follower = world.any_except(&[cluster.leader()?])?;
    beside(&world, follower, "follower").await?;
    cluster.compare_histories()?;
    cluster.report()
}

/// Changes and signatures through the others while the disk of one is slow.
async fn beside(world: &Keyed, slow: NodeId, what: &str) -> Result<(), String> {
    let World { client, cluster, .. } = world;
    let drag_ms = world.chance.between(DRAG_MS.0, DRAG_MS.1);
    cluster.node(slow)?.store.drag(drag_ms);
    for round in 0..ROUNDS {
        let on = world.any_except(&[slow])?;
        let begun = Instant::now();
        client.register(on, &format!("beside-{what}-{round}")).await?;
        let changed = begun.elapsed();
        client.sign(on, &world.key, b"beside a slow disk").await?;
        let signed = begun.elapsed() - changed;
        if changed.max(signed) > BOUND {
            let took = format!("a change took {changed:?} and a signature {signed:?}");
            return Err(format!("{took} beside a {what} whose disk takes {drag_ms} ms, in round {round}"));
        }
    }
    cluster.node(slow)?.store.drag(0);
    cluster.recover().await?;
    client.sign(slow, &world.key, b"with a fast disk").await.map(drop)
}

//! A cluster starts, a key comes about, it signs with a link cut, with a node down and after its restart. No share of all this is in
//! a log or lies open on a disk.

use symbolon_protocol::request::KeyPolicy;

use super::world::World;
use crate::level_b::cluster::Shape;
use crate::level_b::heard::Heard;

/// Holders that a signature needs, of the three nodes.
const THRESHOLD: usize = 2;

pub(super) async fn play(seed: u64) -> Result<String, String> {
    let heard = Heard::begin();
    let world = World::found(seed, Shape::of(3))?.start().await?;
    let World { client, cluster, chance, .. } = &world;

    // A key is made through one node and signs through another.
    let three = chance.shuffled(&cluster.members());
    let [first, second, third] = three.as_slice() else { return Err("the scenario is for three nodes".to_owned()) };
    let key = client.create_key(*first, "release", THRESHOLD, KeyPolicy::default()).await?;
    cluster.settle().await?;
    client.sign(*second, &key, b"signed by a whole cluster").await?;

    // Two nodes do not hear each other; the third one hears both.
    cluster.network.cut(*first, *second);
    client.sign(*third, &key, b"signed with a cut link").await?;
    cluster.network.mend(*first, *second);

    // One node crashes, whichever it is; the others commit and sign.
    let three = chance.shuffled(&cluster.members());
    let [victim, second, third] = three.as_slice() else { return Err("the scenario is for three nodes".to_owned()) };
    let remains = cluster.take_down(*victim).await?;
    client.register(*second, "auditor").await?;
    cluster.settle().await?;
    client.sign(*third, &key, b"signed while a node is down").await?;

    // It comes back with what its disk and its vault kept, catches up, and signs with the share that it had.
    cluster.restart(*victim, remains).await?;
    cluster.recover().await?;
    client.sign(*victim, &key, b"signed after a restart").await?;

    // With new shares; the old ones are secrets all the same.
    let mut shares = cluster.shares()?;
    let id = key.core.key;
    world.refresh(*second, &id).await?;
    client.sign(*third, &key, b"signed with new shares").await?;
    shares.extend(cluster.shares()?);
    for share in &shares {
        if heard.has(share)? || cluster.disks_have(share) {
            return Err("a share is in a log, or lies open on a disk".to_owned());
        }
    }

    cluster.settle().await?;
    cluster.compare_histories()?;
    cluster.report()
}

//! What the cluster does for its shares by itself: a refresh that is due begins though the leader does not begin it, and a share
//! that turns out to be damaged when it should sign is replaced.

use symbolon_protocol::certificate::{CertificateCore, KeyCertificate};
use symbolon_protocol::id::NodeId;
use symbolon_protocol::request::{Action, KeyPolicy};

use super::keys::{epoch_on, is_healed, version_on};
use super::world::World;
use crate::level_b::cluster::{Cluster, Shape};

/// Holders of a key, and how many sign.
const HELD: (usize, usize) = (3, 2);
/// Between two refreshes of a key, milliseconds: long enough to bring the leader to a halt before the first.
const EVERY_MS: u64 = 20_000;
/// How long the others leave a refresh that is due to the leader, milliseconds.
const LEADER_FIRST_MS: u64 = 30_000;

pub(super) async fn play(seed: u64) -> Result<String, String> {
    let world = World::found(seed, Shape::of(5))?.start().await?;
    let World { cluster, .. } = &world;
    leader_that_hangs(&world).await?;
    damaged_share(&world).await?;
    cluster.settle().await?;
    cluster.compare_histories()?;
    cluster.report()
}

async fn make(
    world: &World,
    name: &str,
    among: &[NodeId],
    refresh_every_ms: Option<u64>,
) -> Result<KeyCertificate, String> {
    let (holders, threshold) = HELD;
    let mut roster = world.chance.shuffled(among);
    roster.truncate(holders);
    let policy = KeyPolicy { refresh_every_ms, ..KeyPolicy::default() };
    let on = world.chance.pick(among)?;
    let made = world.client.create_key_on(on, name, (roster, threshold), policy).await?;
    world.cluster.settle().await?;
    Ok(made)
}

/// The disk with the leader's key slots hangs, so it waits for ever for an erasure, and does nothing else that is to be done.
async fn leader_that_hangs(world: &World) -> Result<(), String> {
    let World { client, cluster, .. } = world;
    let leader = cluster.leader()?;
    let others = cluster.others(&[leader]);
    let on = world.chance.pick(&others)?;
    let ending = client.create_key(on, "ending", HELD.1, KeyPolicy::default()).await?;
    client.revoke(on, &ending).await?;
    let kept = make(world, "kept", &others, Some(EVERY_MS)).await?.core;
    cluster.node(leader)?.vault.hang();
    let destroy = Action::DestroyKey { confirm: ending.core.name.clone(), wait_ms: 0 };
    client.withdraw(on, destroy, Some(ending.core.key)).await?;

    let due_ms = version_on(cluster, on, &kept.key)?.refresh_ms.ok_or("no refresh is planned")?;
    until_moved(world, "the others to begin what the leader does not", on, &kept).await?;
    let committed_ms = version_on(cluster, on, &kept.key)?.committed_ms;
    if cluster.leader() != Ok(leader) || committed_ms < due_ms + LEADER_FIRST_MS {
        let led = cluster.leader();
        return Err(format!("due at {due_ms}, done at {committed_ms}, led by {led:?}: the leader did not hang"));
    }
    let remains = cluster.crash(leader).await?;
    cluster.restart(leader, remains).await?;
    cluster.until("the cluster to be well again", Cluster::is_well).await
}

/// The key slots of a node that runs are gone. It notices when it reads its share the next time.
async fn damaged_share(world: &World) -> Result<(), String> {
    let World { client, cluster, .. } = world;
    let key = make(world, "worn", &cluster.members(), None).await?;
    let id = key.core.key;
    let holders = world.chance.shuffled(&key.core.holders);
    let [victim, other, witness] = holders.as_slice() else { return Err("the key has other holders".to_owned()) };
    cluster.node(*victim)?.vault.lose();
    client.withdraw(*witness, Action::SuspendKey, Some(id)).await?;
    // Who hears of both at once does not drop its share in between, and goes on with what it has read.
    cluster.settle().await?;
    client.change(*witness, Action::ResumeKey, Some(id)).await?;
    cluster.settle().await?;
    let signed = client.sign(*victim, &key, b"by the two others").await?;
    // Others may have given it a new share meanwhile.
    let is_healed = version_on(cluster, *witness, &id)?.core().is_some_and(|core| core.epoch > key.core.epoch);
    if signed.contains(victim) && !is_healed {
        return Err(format!("node {victim} signed with a share that it cannot read"));
    }
    until_moved(world, "the damaged share to be replaced", *witness, &key.core).await?;
    let remains = cluster.take_down(*other).await?;
    client.sign(*witness, &key, b"with the new share").await?;
    cluster.restart(*other, remains).await?;
    cluster.until("the cluster to be well again", Cluster::is_well).await
}

async fn until_moved(world: &World, what: &str, on: NodeId, before: &CertificateCore) -> Result<(), String> {
    world
        .cluster
        .until(what, |cluster| {
            let signs = epoch_on(cluster, on, &before.key)?;
            Ok(signs > Some(before.epoch) && is_healed(cluster, &before.key)?)
        })
        .await
}

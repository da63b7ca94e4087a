//! A key is created without one of three nodes, and later refreshed without another. Each returns and is healed unasked, while
//! messages are lost, and the key then survives the loss of a different node.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_protocol::certificate::KeyCertificate;
use symbolon_protocol::id::{KeyId, NodeId};
use symbolon_protocol::request::{Action, KeyPolicy, Suite};
use symbolon_protocol::state::degraded::{ABSENT, attribute};
use symbolon_protocol::state::view::KeyView;

use super::keys::{until_healed, until_reshared, version_on};
use super::world::World;
use crate::level_b::client::plan;
use crate::level_b::cluster::{Cluster, Shape, name};

const THRESHOLD: usize = 2;
/// Calls and answers that are lost during healing, of a thousand each.
const LOST: u64 = 2;

pub(super) async fn play(seed: u64) -> Result<String, String> {
    let world = World::found(seed, Shape::of(3))?.start().await?;
    let World { cluster, client, .. } = &world;
    let plan = plan(cluster.members(), THRESHOLD)?;

    let absent = world.any_member()?;
    let remains = cluster.take_down(absent).await?;
    let on = world.any_except(&[absent])?;
    let name = name("release")?;
    let suite = Suite::Ed25519;
    let tags = BTreeMap::new();
    let policy = KeyPolicy::default();
    let create = Action::CreateKey { name, suite, plan: plan.clone(), tags, expires_ms: None, policy, ceremony: None };
    let view = order_without(&world, (on, absent), create, None).await?.ok_or("no key was created")?;
    let key = client.certified(on, &view).await?;
    must_await(&world, on, &key, absent).await?;
    cluster.network.lose(LOST);
    cluster.restart(absent, remains).await?;
    must_heal(&world, &key).await?;

    let absent = world.any_except(&[absent])?;
    let remains = cluster.take_down(absent).await?;
    let on = world.any_except(&[absent])?;
    client.sign(on, &key, b"with the share that came later").await?;
    order_without(&world, (on, absent), Action::ReshareKey { plan, absent: Vec::new() }, Some(key.core.key)).await?;
    until_reshared(cluster, on, &key.core.key).await?;
    must_await(&world, on, &key, absent).await?;
    cluster.network.lose(LOST);
    cluster.restart(absent, remains).await?;
    must_heal(&world, &key).await?;

    client.show_key(absent, &key).await?;
    cluster.settle().await?;
    cluster.compare_histories()?;
    cluster.report()
}

async fn order_without(
    world: &World,
    (on, absent): (NodeId, NodeId),
    action: Action,
    key: Option<KeyId>,
) -> Result<Option<KeyView>, String> {
    let context = BTreeMap::from([(ABSENT.to_owned(), attribute(&BTreeSet::from([absent])))]);
    let committed = world.client.commit(on, &world.client.request_with(action, key, &[], context)).await?;
    committed.map(|committed| committed.key).map_err(|refusal| format!("refused without node {absent}: {refusal}"))
}

async fn must_await(world: &World, on: NodeId, key: &KeyCertificate, absent: NodeId) -> Result<(), String> {
    let awaits = |cluster: &Cluster| Ok(version_on(cluster, on, &key.core.key)?.awaits(absent));
    world.cluster.until("the key to await the absent node", awaits).await?;
    world.client.sign(on, key, b"without a spare holder").await.map(drop)
}

async fn must_heal(world: &World, key: &KeyCertificate) -> Result<(), String> {
    let cluster = &world.cluster;
    cluster.until("the cluster to be well again", Cluster::is_well).await?;
    cluster.settle().await?;
    until_healed(cluster, &key.core.key).await?;
    cluster.network.lose(0);
    let version = version_on(cluster, world.any_member()?, &key.core.key)?;
    if (version.roster.len(), version.threshold.get()) == (cluster.members().len(), THRESHOLD) {
        return Ok(());
    }
    Err(format!("healed to {} of {:?}", version.threshold, version.roster))
}

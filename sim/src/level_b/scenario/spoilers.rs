//! Fewer than a threshold of nodes tell every lie about evaluations, as holders and as coordinators. Each result that a client
//! accepts is right, no honest holder is blamed, and an honest coordinator succeeds once the Byzantine nodes are
//! excluded.

use std::collections::BTreeMap;
use std::sync::Arc;

use symbolon_protocol::id::NodeId;

use super::archive::{Archive, DataWorld, path};
use super::world::World;
use crate::level_b::byzantine::{ByzantineNode, LIES, Lie};
use crate::level_b::client::plan;
use crate::level_b::cluster::Shape;
use crate::level_b::environment::SharedRng;
use crate::level_b::evaluation::Route;
use crate::level_b::evaluation::checks::{Bug, LIAR_EXCLUDED};

/// Rounds within which a lie must have been told.
const ROUNDS: usize = 4;

/// Even seeds have one Byzantine node and 2-of-3 keys, odd seeds two Byzantine nodes and 3-of-5 keys.
pub(super) async fn play(seed: u64, bug: Option<Bug>) -> Result<String, String> {
    let (voters, threshold) = if seed.is_multiple_of(2) { (3, 2) } else { (5, 3) };
    let world = World::found(seed, Shape::of(voters))?.start_for_data(bug).await?;
    let World { cluster, chance, .. } = &world;
    let admin = world.admin();
    // A single attempt through an honest coordinator has to succeed.
    cluster.network.lose(0);
    let mut archive = Archive::create(&world, threshold, None).await?;
    archive.add_ciphertext(admin).await?;
    archive.check(admin).await?;
    for key in archive.keys() {
        world.rotate(key, threshold).await?;
    }
    cluster.settle().await?;
    archive.check(admin).await?;

    let mut byzantine_nodes = chance.shuffled(&cluster.members());
    byzantine_nodes.truncate(threshold - 1);
    for (number, lie) in chance.shuffled(&LIES).into_iter().enumerate() {
        // From here on the verifying shares are not those that clients have a certificate for.
        if number == LIES.len() / 2 {
            world.reshare_all(&plan(cluster.members(), threshold)?).await?;
        }
        cluster.trace.note("lie", format!("{lie:?}").as_bytes());
        endure(&world, &mut archive, &byzantine_nodes, lie).await.map_err(|why| format!("{lie:?}: {why}"))?;
    }
    archive.check(admin).await?;
    world.report(None).await
}

async fn endure(
    world: &DataWorld,
    archive: &mut Archive<'_>,
    byzantine_nodes: &[NodeId],
    lie: Lie,
) -> Result<(), String> {
    let cluster = &world.cluster;
    let library = world.library();
    for node in byzantine_nodes {
        let known = if library.has(Bug::StolenIdentity) { cluster.members() } else { vec![*node] };
        let identities = known.into_iter().map(|id| Ok((id, cluster.identity(id)?)));
        let identities = identities.collect::<Result<BTreeMap<_, _>, String>>()?;
        let byzantine_node =
            Arc::new(ByzantineNode::new(cluster.core(*node)?, identities, lie, SharedRng::new(world.chance.bytes())));
        cluster.network.deceive(*node, byzantine_node.clone());
        library.byzantine_nodes.borrow_mut().insert(*node, byzantine_node);
    }
    let has_lied = || library.byzantine_nodes.borrow().values().any(|byzantine_node| byzantine_node.has_lied());
    for _ in 0..ROUNDS {
        if lie.is_holders() {
            let worked = work(world, archive, Route::Only(world.any_except(byzantine_nodes)?)).await;
            worked.map_err(|why| format!("{LIAR_EXCLUDED}: {why}"))?;
        } else {
            work(world, archive, Route::First(world.chance.pick(byzantine_nodes)?)).await?;
        }
        if has_lied() {
            break;
        }
    }
    if !has_lied() {
        return Err("the lie was never told".to_owned());
    }
    byzantine_nodes.iter().for_each(|node| cluster.network.repent(*node));
    library.byzantine_nodes.borrow_mut().clear();
    // What was made under the lie must open without it.
    archive.check_ciphertexts(world.admin(), ROUNDS).await
}

/// Every operation once.
async fn work(world: &DataWorld, archive: &mut Archive<'_>, route: Route) -> Result<(), String> {
    let user = world.admin().by(route);
    archive.add_ciphertext(user).await?;
    archive.check_ciphertexts(user, 1).await?;
    archive.check_ciphertexts(world.admin(), 1).await?;
    archive.put_secret(user, path("app/password")?).await?;
    world.cluster.settle().await?;
    archive.check_secrets(user).await?;
    archive.check_outputs(user).await
}

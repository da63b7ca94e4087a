//! Fewer than a threshold of nodes tell every lie about envelopes for post-quantum versions, as holders and as coordinators.
//! Whatever a client encrypts meanwhile opens afterwards, and no version loses its PRF key.

use std::collections::BTreeSet;

use symbolon_protocol::id::NodeId;
use symbolon_protocol::internal::envelope::needs_envelope;
use symbolon_protocol::request::Setting;

use super::archive::{Archive, DataWorld, path, tenant};
use super::world::World;
use crate::level_b::byzantine::{ENVELOPE_LIES, EnvelopeLie};
use crate::level_b::client::plan;
use crate::level_b::cluster::Shape;
use crate::level_b::evaluation::checks::{Bug, LIAR_EXCLUDED, NOT_STRIPPED};
use crate::level_b::evaluation::{Failure, Route};

/// Rounds within which a client must have noticed a lie.
const ROUNDS: usize = 16;

/// Even seeds have one Byzantine node and 2-of-3 keys, odd seeds two Byzantine nodes and 3-of-5 keys.
pub(super) async fn play(seed: u64, bug: Option<Bug>) -> Result<String, String> {
    let (voters, threshold) = if seed.is_multiple_of(2) { (3, 2) } else { (5, 3) };
    let world = World::found(seed, Shape::of(voters))?.start_for_data(bug).await?;
    let World { cluster, chance, .. } = &world;
    // A single attempt through an honest coordinator has to succeed.
    cluster.network.lose(0);
    if bug == Some(Bug::ExposesPrfKeys) {
        cluster.node(world.any_member()?)?.vault.expose_prf_keys();
    }
    world.set(Setting::PostQuantum, true).await?;
    let mut archive = Archive::create(&world, threshold, None).await?;
    archive.check(world.admin()).await?;
    world.set(Setting::PostQuantum, false).await?;
    world.rotate(archive.encrypt, threshold).await?;
    cluster.settle().await?;

    let mut byzantine_nodes = chance.shuffled(&cluster.members());
    byzantine_nodes.truncate(threshold - 1);
    for (number, lie) in chance.shuffled(&ENVELOPE_LIES).into_iter().enumerate() {
        if number == ENVELOPE_LIES.len() / 2 {
            world.reshare_all(&plan(cluster.members(), threshold)?).await?;
        }
        cluster.trace.note("lie", format!("{lie:?}").as_bytes());
        endure(&world, &mut archive, &byzantine_nodes, lie).await.map_err(|why| format!("{lie:?}: {why}"))?;
    }
    check_not_stripped(&world, &archive).await?;
    archive.check(world.admin()).await?;
    world.report(None).await
}

pub(super) async fn endure(
    world: &DataWorld,
    archive: &mut Archive<'_>,
    byzantine_nodes: &[NodeId],
    lie: EnvelopeLie,
) -> Result<(), String> {
    let library = world.library();
    library.envelope_lies.replace(byzantine_nodes.iter().map(|node| (*node, lie)).collect());
    library.has_noticed.set(false);
    for _ in 0..ROUNDS {
        let byzantine_node = world.chance.pick(byzantine_nodes)?;
        // A coordinator always uses its own share, so a holder that lies is sure to be heard there.
        let user =
            world.admin().by(if lie.is_holders() { Route::Only(byzantine_node) } else { Route::First(byzantine_node) });
        let worked = async {
            archive.add_ciphertext(user).await?;
            archive.put_secret(user, path("app/password")?).await
        };
        worked.await.map_err(|why| format!("{LIAR_EXCLUDED}: {why}"))?;
        if library.has_noticed.get() {
            break;
        }
    }
    library.envelope_lies.take();
    // What was made under the lie must open without it.
    world.cluster.settle().await?;
    archive.check(world.admin()).await?;
    library.has_noticed.get().then_some(()).ok_or_else(|| "the lie was never noticed".to_owned())
}

/// The setting is off by now. Holders must also refuse a coordinator that asks without an envelope.
async fn check_not_stripped(world: &DataWorld, archive: &Archive<'_>) -> Result<(), String> {
    let certified = world.library().certified.borrow().clone();
    let classical = certified.values().filter(|core| !core.is_post_quantum()).map(|core| core.key);
    if BTreeSet::from_iter(classical) != BTreeSet::from([archive.agree]) {
        return Err(format!("{NOT_STRIPPED}: a version is classical"));
    }
    // A coordinator that checks nothing names the first epoch, which the resharing has ended.
    world.rotate(archive.encrypt, 2).await?;
    world.cluster.settle().await?;
    match world.admin().by(Route::Unchecked(world.any_member()?)).encrypt(archive.encrypt, b"", &tenant("a"), 0).await {
        Err(Failure::Refused(refusal)) if needs_envelope(&refusal) => Ok(()),
        other => Err(format!("{NOT_STRIPPED}: holders answered {other:?} without an envelope")),
    }
}

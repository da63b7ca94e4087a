//! Strict clusters: an honest one, and one under an attacker who breaks the curve (`docs/spec/strict.md`).

mod attacker;
mod attacks;
mod offers;
mod prf_values;

use std::collections::BTreeMap;
use std::time::Duration;

use symbolon_protocol::genesis::MemberRole;
use symbolon_protocol::internal::strict::{NodeKey, StrictCommand, Strictness, Switch};
use symbolon_protocol::request::Action;
use tokio::time::{sleep, timeout};

use self::attacker::{Attacker, Backing};
use self::attacks::{ATTACKS, Attack, Harm};
use super::keys::{epoch_on, until_healed};
use super::liars::tell_two_histories;
use super::rsa_generation;
use super::world::{Keyed, World};
use crate::level_b::cluster::{Cluster, Regime, Shape};
use crate::level_b::types::derive_number;

const THRESHOLD: usize = 2;
/// More entries than a node may lack without needing a snapshot.
const FAR: u64 = 64;
/// The longest wait for an RSA key, in virtual time.
const GENERATION: Duration = Duration::from_secs(3_600);

async fn start(seed: u64, strictness: Strictness) -> Result<World, String> {
    World::found_with(seed, Shape::of(3), Regime::Always(strictness))?.start().await
}

/// Commits so much that a node which has missed it needs a snapshot.
async fn move_far(world: &Keyed) -> Result<(), String> {
    let cluster = &world.cluster;
    let before = cluster.applied();
    while cluster.applied() < before + FAR {
        world.client.register(cluster.leader()?, &format!("far-{}", cluster.applied())).await?;
    }
    Ok(())
}

/// Uses every kind of statement that nodes relay: start certificates, ballots, heads, links and positions.
pub(super) async fn play_story(seed: u64) -> Result<String, String> {
    let world = start(seed, Strictness::Strict).await?.create_release_key(THRESHOLD).await?;
    let World { cluster, client, .. } = &world;
    world.sign_through(&cluster.members(), b"in a strict cluster").await?;

    let leader = cluster.leader()?;
    let remains = cluster.take_down(leader).await?;
    move_far(&world).await?;
    cluster.restart(leader, remains).await?;
    cluster.recover().await?;
    world.refresh(leader, &world.key.core.key).await?;

    for _ in 0..2 {
        let (id, member, store) = cluster.enrol(MemberRole::Voter)?;
        let followed = client.change_members(cluster.leader()?, Action::AddMember { id, member, store }).await?;
        cluster.admit(id, followed).await?;
        cluster.recover().await?;
        move_far(&world).await?;
    }
    for (node, remains) in cluster.crash_all(&cluster.members()).await? {
        cluster.restart(node, remains).await?;
    }
    cluster.recover().await?;
    world.sign_through(&cluster.members(), b"after a power failure").await?;
    cluster.compare_histories()?;

    let world = World::found_with(seed, Shape::WITH_LEARNER, Regime::Always(Strictness::Strict))?;
    let world = world.start().await?.create_release_key(THRESHOLD).await?;
    tell_two_histories(&world).await?;
    Ok(format!("{}\n{}", cluster.report()?, world.cluster.report()?))
}

/// Switches while a node is down and calls are lost, and adds a node.
pub(super) async fn play_switch(seed: u64) -> Result<String, String> {
    let world = World::found_with(seed, Shape::of(3), Regime::Switching)?;
    let world = world.start().await?.create_release_key(THRESHOLD).await?;
    let World { cluster, client, chance, .. } = &world;
    let declare = StrictCommand::Declare(Box::new(client.opening()?));
    // So often that there is a snapshot, whose head has no vouchers.
    for _ in 0..FAR {
        client.change_by(cluster.leader()?, "declare", || client.command(declare.clone().into())).await?;
    }

    let mut nodes = BTreeMap::new();
    for node in cluster.members() {
        nodes.insert(node, NodeKey::of(&cluster.identity(node)?, &cluster.genesis.cluster_id()));
    }
    let switch = StrictCommand::Switch(Switch { nodes, ..Switch::default() });
    let absent = chance.pick(&cluster.members())?;
    let remains = cluster.take_down(absent).await?;
    client.change_by(chance.pick(&cluster.running())?, "switch", || client.command(switch.clone().into())).await?;
    if chance.pick(&[false, true])? {
        move_far(&world).await?;
    }
    cluster.restart(absent, remains).await?;
    cluster.until("every node to be strict", is_strict).await?;
    cluster.recover().await?;
    world.refresh(absent, &world.key.core.key).await?;

    let (id, member, store) = cluster.enrol(MemberRole::Voter)?;
    let followed = client.change_members(cluster.leader()?, Action::AddMember { id, member, store }).await?;
    cluster.admit(id, followed).await?;
    cluster.recover().await?;
    world.sign_through(&cluster.members(), b"after the switch").await?;
    cluster.compare_histories()?;
    let story = cluster.report()?;
    cluster.crash_all(&cluster.running()).await?;
    Ok(story)
}

fn is_strict(cluster: &Cluster) -> Result<bool, String> {
    Ok(cluster.running().into_iter().all(|node| cluster.core(node).is_ok_and(|core| core.is_strict())))
}

/// Tries each attack in a new cluster, with each kind of false voucher if the cluster is strict. The key is 2-of-3
/// and 3-of-5 in turn, beginning as the seed says.
pub(super) async fn play_attacks(seed: u64, strictness: Strictness) -> Result<String, String> {
    let mut reports = Vec::new();
    for (number, attack) in (0..).zip(ATTACKS) {
        let (voters, threshold) = if (seed ^ number).is_multiple_of(2) { (3, 2) } else { (5, 3) };
        let seed = derive_number(seed, "attack", &[number]);
        let world = World::found_with(seed, Shape::of(voters), Regime::Always(strictness))?;
        let world = world.start().await?.create_release_key(threshold).await?;
        judge(&world, attack).await?;
        reports.push(world.cluster.trace.hash());
        world.cluster.crash_all(&world.cluster.running()).await?;
    }
    Ok(reports.join("\n"))
}

pub(super) async fn play_rsa(seed: u64) -> Result<String, String> {
    let mut reports = Vec::new();
    for strictness in [Strictness::Strict, Strictness::Off] {
        let world = start(seed, strictness).await?;
        let on = world.any_member()?;
        let key = rsa_generation::begin(&world, on).await?;
        let generated = async {
            while !epoch_on(&world.cluster, on, &key).is_ok_and(|epoch| epoch.is_some()) {
                sleep(Duration::from_secs(1)).await;
            }
        };
        timeout(GENERATION, generated).await.map_err(|_| "no RSA key was generated")?;
        until_healed(&world.cluster, &key).await?;
        let certificate = world.certificate(on, "release").await?;
        let world = world.with_key(certificate);
        world.signers_through(on).await?;
        judge(&world, Attack::RsaSignature).await?;
        reports.push(world.cluster.trace.hash());
        world.cluster.crash_all(&world.cluster.running()).await?;
    }
    Ok(reports.join("\n"))
}

/// Fails unless an attack by the leader does harm exactly where the cluster is not strict, or its vouchers are valid.
async fn judge(world: &Keyed, attack: Attack) -> Result<(), String> {
    let cluster = &world.cluster;
    cluster.network.lose(0);
    let (harmless, harmful) = match cluster.strictness {
        Strictness::Off => (&[][..], Backing::None),
        Strictness::Strict => (&Backing::FORGED[..], Backing::Stolen),
    };
    for (backing, expected) in harmless.iter().map(|backing| (*backing, Harm::None)).chain([(harmful, Harm::Done)]) {
        cluster.until("the cluster to be well", Cluster::is_well).await?;
        let attacker = Attacker::new(world, cluster.leader()?, backing)?;
        let harm = attack.mount(world, attacker).await.map_err(|why| format!("{attack:?}, {backing:?}: {why}"))?;
        if harm != expected {
            return Err(format!("the attack {attack:?} with the vouchers {backing:?} ended in {harm:?}"));
        }
    }
    Ok(())
}

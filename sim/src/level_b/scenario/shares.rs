//! Shares are renewed and moved while messages are lost, while the leader is cut off, while a node crashes, and while one is
//! away. The public key stays, the key signs, an operation moves the epoch or ends with a reason, and who missed one is healed
//! without anybody's help.

use std::time::Duration;

use symbolon_protocol::certificate::KeyCertificate;
use symbolon_protocol::id::{KeyId, NodeId};
use symbolon_protocol::request::{Action, KeyPolicy};
use symbolon_protocol::state::records::VersionRecord;
use tokio::time::sleep;

use super::keys::{until_healed, until_reshared, version_on};
use super::world::World;
use crate::level_b::client::plan;
use crate::level_b::cluster::{Cluster, Shape};
use crate::level_b::types::without;

/// Holders that a signature needs, of the five nodes.
const THRESHOLD: usize = 3;
/// Where shares are moved to: so many nodes, of which so many sign.
const MOVED: (usize, usize) = (4, 2);
/// Calls and answers that are lost, of a thousand each, and while many are.
const LOST: (u64, u64) = (2, 60);
/// How far an operation may be when something happens, milliseconds.
const MIDDLE_MS: u64 = 400;
/// How long a leader that was cut off stays so at least: the others have another one by then.
const CUT_OFF: Duration = Duration::from_secs(2);
/// How long a node that crashed in the middle may be down, milliseconds.
const DOWN_MS: u64 = 4_000;

/// What happens in the middle of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Trouble {
    /// Many messages are lost, from before it begins.
    Loss,
    /// The leader is cut off.
    Isolation,
    /// A node crashes, and comes back a little later.
    Crash,
    /// A node is down before it begins and until it is over.
    Absence,
}

pub(super) async fn play(seed: u64) -> Result<String, String> {
    let world = World::found(seed, Shape::of(5))?.start().await?;
    let World { cluster, chance, .. } = &world;
    cluster.network.lose(LOST.0);
    let troubles = [Trouble::Loss, Trouble::Isolation, Trouble::Crash, Trouble::Absence];
    for trouble in chance.shuffled(&troubles) {
        meet(&world, trouble).await.map_err(|why| format!("{trouble:?}: {why}"))?;
    }
    cluster.settle().await?;
    cluster.compare_histories()?;
    cluster.report()
}

/// Each trouble has a key of its own: a node is healed once in an hour and key.
async fn meet(world: &World, trouble: Trouble) -> Result<(), String> {
    let World { cluster, chance, .. } = world;
    cluster.trace.note("trouble", format!("{trouble:?}").as_bytes());
    let on = world.any_member()?;
    let name = format!("{trouble:?}");
    let key = world.client.create_key(on, &name, THRESHOLD, KeyPolicy::default()).await?;
    cluster.settle().await?;
    let id = key.core.key;
    let before = version_on(cluster, on, &id)?;
    let victim = match trouble {
        Trouble::Loss => None,
        // Where all hear each other all follow one leader.
        Trouble::Isolation => Some(cluster.leader()?),
        Trouble::Crash | Trouble::Absence => Some(world.any_member()?),
    };
    let others = cluster.others(victim.as_slice());
    let witness = chance.pick(&others)?;
    match (trouble, victim) {
        (Trouble::Isolation, Some(leader)) => {
            begin(world, witness, &id, &[]).await?;
            sleep(chance.time((0, MIDDLE_MS))).await;
            cluster.network.part(&[leader], &others);
            sleep(CUT_OFF).await;
            until_reshared(cluster, witness, &id).await?;
            cluster.network.heal();
        }
        (Trouble::Crash, Some(victim)) => {
            begin(world, witness, &id, &[]).await?;
            sleep(chance.time((0, MIDDLE_MS))).await;
            let remains = cluster.crash(victim).await?;
            sleep(chance.time((0, DOWN_MS))).await;
            cluster.restart(victim, remains).await?;
            until_reshared(cluster, witness, &id).await?;
        }
        (Trouble::Absence, Some(victim)) => {
            let remains = cluster.take_down(victim).await?;
            begin(world, witness, &id, &[victim]).await?;
            until_reshared(cluster, witness, &id).await?;
            must_have_moved(&before, &version_on(cluster, witness, &id)?)?;
            world.client.sign(witness, &key, b"while a node is away").await?;
            cluster.restart(victim, remains).await?;
        }
        _ => {
            cluster.network.lose(LOST.1);
            begin(world, witness, &id, &[]).await?;
            until_reshared(cluster, witness, &id).await?;
            cluster.network.lose(LOST.0);
        }
    }
    moved_or_ended(&before, &version_on(cluster, witness, &id)?)?;
    cluster.until("the cluster to be well again", Cluster::is_well).await?;
    if let Some(victim) = victim {
        until_healed(cluster, &id).await?;
        sign_with(world, victim, &key).await?;
    }
    renew_in_peace(world, &key).await
}

/// Begins a refresh, or where everybody is there perhaps a move to other holders.
async fn begin(world: &World, on: NodeId, key: &KeyId, absent: &[NodeId]) -> Result<(), String> {
    let absent = absent.to_vec();
    let action = if absent.is_empty() && world.chance.between(0, 1) == 1 {
        let (nodes, threshold) = MOVED;
        let mut roster = world.chance.shuffled(&world.cluster.members());
        roster.truncate(nodes);
        Action::ReshareKey { plan: plan(roster, threshold)?, absent }
    } else {
        Action::RefreshKey { absent }
    };
    world.client.change(on, action, Some(*key)).await.map(drop)
}

/// Cuts off so many others that the key signs with this node's share or not at all. One that holds none coordinates.
async fn sign_with(world: &World, node: NodeId, key: &KeyCertificate) -> Result<(), String> {
    let version = version_on(&world.cluster, node, &key.core.key)?;
    let core = version.core().ok_or("the key has no certificate")?.clone();
    let holders = without(&core.holders, &[node]);
    let spared = core.holders.len().saturating_sub(core.threshold.get());
    // A majority of the voters must go on hearing this node.
    let mut cut_off = world.chance.shuffled(&holders);
    cut_off.truncate(spared.min(world.cluster.members().len() / 2));
    let rest = world.cluster.others(&cut_off);
    world.cluster.network.part(&cut_off, &rest);
    let signed = world.client.sign(node, key, b"with the share of one who was away").await;
    world.cluster.network.heal();
    let signed = signed?;
    let holds = core.holders.contains(&node);
    if holds && cut_off.len() == spared && !signed.contains(&node) {
        return Err(format!("{signed:?} signed where node {node} was needed"));
    }
    world.cluster.until("all to hear each other", Cluster::is_well).await
}

/// Without trouble a refresh always succeeds, and every node signs afterwards.
async fn renew_in_peace(world: &World, key: &KeyCertificate) -> Result<(), String> {
    let id = key.core.key;
    let on = world.any_member()?;
    let before = version_on(&world.cluster, on, &id)?;
    world.cluster.network.lose(0);
    world.refresh(on, &id).await?;
    world.cluster.network.lose(LOST.0);
    must_have_moved(&before, &version_on(&world.cluster, on, &id)?)?;
    world.client.show_key(on, key).await?;
    let nodes = world.chance.shuffled(&world.cluster.members());
    for node in nodes.iter().take(1 + world.chance.below(nodes.len())) {
        world.client.sign(*node, key, b"with shares that were renewed").await?;
    }
    Ok(())
}

fn must_have_moved(before: &VersionRecord, after: &VersionRecord) -> Result<(), String> {
    let epoch = |version: &VersionRecord| version.core().map(|core| core.epoch);
    if epoch(after) > epoch(before) {
        return Ok(());
    }
    Err(format!("the epoch did not move; attempts: {:?}", after.attempts))
}

/// The public key stays, and the epoch moved or every attempt has a reason why it did not.
fn moved_or_ended(before: &VersionRecord, after: &VersionRecord) -> Result<(), String> {
    let (Some(then), Some(now)) = (before.core(), after.core()) else {
        return Err("the key lost its certificate".to_owned());
    };
    if then.public_key != now.public_key {
        return Err("the public key changed".to_owned());
    }
    let mut later = after.attempts.iter().filter(|attempt| attempt.epoch > then.epoch);
    let ended = later.clone().count() > 0 && later.all(|attempt| attempt.fault.is_some());
    if now.epoch > then.epoch || ended {
        return Ok(());
    }
    Err(format!("the epoch is still {}, and nothing says why; attempts: {:?}", now.epoch, after.attempts))
}

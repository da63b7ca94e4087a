//! Times of day are wrong, that of the leader by decades, and a node that was away for long takes a checkpoint. State time stays
//! what the others can believe, a leader that lives in the past gives way, and what is right again goes on.

use std::time::Duration;

use symbolon_protocol::id::NodeId;
use symbolon_protocol::limits;
use symbolon_protocol::state::records;
use tokio::time::sleep;

use super::world::{Keyed, World};
use crate::level_b::cluster::Shape;
use crate::level_b::crowd::Crowd;

/// Holders that a signature needs, of the five nodes.
const THRESHOLD: usize = 3;
/// Between two changes of one client beside all this, milliseconds.
const PAUSE_MS: (u64, u64) = (300, 2_000);
/// As far as a clock of a follower is set forward and back, milliseconds: a year.
const YEAR_MS: i64 = 365 * 24 * 3_600_000;
/// As far as a leader's is set: to 2100 and beyond.
const DECADES_MS: i64 = 74 * YEAR_MS;
/// How long a clock is wrong.
const WRONG: Duration = Duration::from_secs(5);
/// Entries that are more than a node may be behind without a checkpoint.
const FAR: u64 = 64;

pub(super) async fn play(seed: u64) -> Result<String, String> {
    let world = World::found(seed, Shape::of(5))?.start().await?.create_release_key(THRESHOLD).await?;
    let World { client, cluster, .. } = &world;
    cluster.network.lose(0);
    let crowd = Crowd::new(seed, client, PAUSE_MS, None);
    crowd.during(wrong_clocks(&world)).await?;
    // The clients of the crowd would wait for a leader that commits nothing of the present.
    frozen(&world).await?;
    until_right(&world).await?;
    cluster.compare_histories()?;
    cluster.report()
}

async fn wrong_clocks(world: &Keyed) -> Result<(), String> {
    for off_ms in world.chance.shuffled(&[YEAR_MS, -YEAR_MS]) {
        let victim = world.any_except(&[world.cluster.leader()?])?;
        wrong(world, victim, off_ms).await?;
    }
    wrong(world, world.cluster.leader()?, DECADES_MS).await?;
    fall_behind(world).await
}

/// A machine has a wrong time of day for a while.
async fn wrong(world: &Keyed, victim: NodeId, off_ms: i64) -> Result<(), String> {
    world.cluster.set_day(victim, off_ms);
    let on = world.any_except(&[victim])?;
    sleep(WRONG).await;
    state_time_is_right(world)?;
    if world.cluster.leader()? != victim {
        world.client.sign(on, &world.key, b"beside a wrong clock").await?;
    }
    world.cluster.set_day(victim, 0);
    until_right(world).await
}

/// No node believes in more than the entries that it may take lie ahead.
fn state_time_is_right(world: &Keyed) -> Result<(), String> {
    let now = world.cluster.now_ms();
    for (on, core) in world.cluster.cores() {
        let time_ms = records::cluster(&core.state_tables()).map_err(|e| e.to_string())?.time_ms;
        if time_ms > now + limits::ENTRY_AHEAD_MS {
            return Err(format!("the state time of node {on} is {} ms ahead", time_ms - now));
        }
    }
    Ok(())
}

/// A leader that lives far in the past would hold state time back: another one leads, and all sign by the time of now.
async fn frozen(world: &Keyed) -> Result<(), String> {
    let leader = world.cluster.leader()?;
    world.cluster.set_day(leader, -YEAR_MS);
    sleep(Duration::from_millis(limits::STATE_BEHIND_MS + limits::TICK_MS)).await;
    if world.cluster.leader()? == leader {
        return Err(format!("node {leader} leads from the past"));
    }
    for on in world.cluster.others(&[leader]) {
        world.client.sign(on, &world.key, b"without the past").await?;
        let core = world.cluster.core(on)?;
        let time_ms = records::cluster(&core.state_tables()).map_err(|e| e.to_string())?.time_ms;
        let behind_ms = world.cluster.now_ms().saturating_sub(time_ms);
        if behind_ms > limits::STATE_BEHIND_MS {
            return Err(format!("the state time of node {on} is {behind_ms} ms behind"));
        }
    }
    world.cluster.set_day(leader, 0);
    Ok(())
}

/// A node that was away takes a checkpoint in the place of a log that is gone, and signs.
async fn fall_behind(world: &Keyed) -> Result<(), String> {
    let cluster = &world.cluster;
    let victim = world.any_member()?;
    let remains = cluster.take_down(victim).await?;
    let before = cluster.applied();
    while cluster.applied() < before + FAR {
        let on = world.any_except(&[victim])?;
        world.client.register(on, &format!("far-{}", cluster.applied())).await?;
    }
    cluster.restart(victim, remains).await?;
    until_right(world).await?;
    let first = cluster.log_after(victim, None)?.first_key_value().map(|(index, _)| *index);
    // The log is empty if the checkpoint has every entry.
    if first.is_some_and(|first| first <= before) {
        return Err(format!("node {victim} took no checkpoint: its log begins at {first:?}, it left at {before}"));
    }
    Ok(())
}

async fn until_right(world: &Keyed) -> Result<(), String> {
    world.cluster.recover().await?;
    world.sign_through(&world.chance.shuffled(&world.cluster.members()), b"with right clocks").await?;
    state_time_is_right(world)
}

//! On a network that spans continents, all clocks jump a year ahead: first on running nodes, then across a restart.

use std::time::Duration;

use symbolon_protocol::id::NodeId;
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::request::{Command, TimeCommand};
use symbolon_protocol::state::clock::{self, TimeView};
use tokio::time::sleep;

use super::world::{Keyed, World};
use crate::level_b::cluster::Shape;

const YEAR_MS: i64 = 365 * 24 * 3_600_000;
/// One way of a round trip of 300 to 400 ms, in microseconds.
const WAY_US: (u64, u64) = (150_000, 200_000);
/// Long enough for an election and a tick.
const WRONG: Duration = Duration::from_secs(20);

pub(super) async fn play(seed: u64) -> Result<String, String> {
    let world = World::found(seed, Shape::of(3))?;
    world.cluster.network.lose(0);
    world.cluster.network.delay(WAY_US);
    let world = world.start().await?.create_release_key(2).await?;
    let cluster = &world.cluster;
    let on = world.any_member()?;
    let set_clocks = |off_ms| cluster.members().into_iter().for_each(|node| cluster.set_day(node, off_ms));

    set_clocks(YEAR_MS);
    sleep(WRONG).await;
    set_clocks(0);
    world.sign_through(&cluster.members(), b"after a jump").await?;

    let remains = cluster.crash_all(&cluster.members()).await?;
    set_clocks(YEAR_MS);
    for (node, remains) in remains {
        cluster.restart(node, remains).await?;
    }
    sleep(WRONG).await;
    set_clocks(0);
    if time(&world, on)?.state_ms <= cluster.now_ms() {
        return Err("the cluster did not start under the wrong clock".to_owned());
    }
    set_time(&world, on).await?;
    cluster.recover().await?;
    world.refresh(on, &world.key.core.key).await?;
    world.sign_through(&cluster.members(), b"after a correction").await?;
    world.client.revoke(on, &world.key).await?;
    cluster.compare_histories()?;
    cluster.report()
}

fn time(world: &Keyed, on: NodeId) -> Result<TimeView, String> {
    clock::view(&world.cluster.core(on)?.state_tables()).map_err(|fault| fault.to_string())
}

async fn set_time(world: &Keyed, on: NodeId) -> Result<(), String> {
    let TimeView { state_ms, sequence, .. } = time(world, on)?;
    let set = TimeCommand::Set { time_ms: world.cluster.now_ms(), state_ms, sequence };
    let request = world.client.command(Command::Time(set));
    match world.client.commit(on, &request).await? {
        Ok(committed) if committed.outcome == Outcome::Noted => Ok(()),
        other => Err(format!("the time was not set: {other:?}")),
    }
}

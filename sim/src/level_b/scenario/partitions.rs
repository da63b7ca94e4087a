//! Clients change things through all nodes at once, while the leader is cut off, links work in one direction only, a minority is
//! apart, two halves hear each other through one node only, and all nodes lose power together.

use symbolon_protocol::id::NodeId;
use symbolon_protocol::limits;
use tokio::time::sleep;

use super::world::{Keyed, World};
use crate::level_b::cluster::Shape;
use crate::level_b::crowd::{CLIENTS, Crowd};
use crate::level_b::types::without;

/// Five voters. There is no checkpoint within a run, so that the log is whole at its end.
const SHAPE: Shape = Shape { voters: 5, learners: 0, checkpoint_entries: limits::CHECKPOINT_ENTRIES };
/// Holders that a signature needs.
const THRESHOLD: usize = 3;
/// Between two changes of one client, milliseconds.
const PAUSE_MS: (u64, u64) = (20, 250);
/// How long a fault lasts, and how long it is quiet before and after it, milliseconds.
const FAULT_MS: (u64, u64) = (1_000, 3_500);
/// How long it is quiet, milliseconds.
const QUIET_MS: (u64, u64) = (300, 1_500);
/// How long the power is off, milliseconds.
const OFF_MS: (u64, u64) = (0, 2_000);

/// What goes wrong.
#[derive(Clone, Copy, Debug)]
enum Fault {
    /// The leader hears nobody, and nobody hears it.
    LeaderAlone,
    /// Nobody hears the leader; it hears everybody.
    LeaderMute,
    /// The leader hears nobody; everybody hears it.
    LeaderDeaf,
    /// Some links work in one direction only.
    OneWay,
    /// Two nodes are apart from the others.
    Minority,
    /// Two and two are apart, and one hears all.
    Bridge,
    /// All nodes lose power at once.
    NoPower,
}

const FAULTS: [Fault; 7] = [
    Fault::LeaderAlone,
    Fault::LeaderMute,
    Fault::LeaderDeaf,
    Fault::OneWay,
    Fault::Minority,
    Fault::Bridge,
    Fault::NoPower,
];

pub(super) async fn play(seed: u64) -> Result<String, String> {
    let world = World::found(seed, SHAPE)?.start().await?.create_release_key(THRESHOLD).await?;
    let World { client, cluster, .. } = &world;

    let crowd = Crowd::new(seed, client, PAUSE_MS, Some(world.key.clone()));
    let ((), answered) = crowd.during(trouble(&world)).await?;
    let refused = crowd.refused();
    if answered < CLIENTS * FAULTS.len() || refused == 0 {
        return Err(format!("{answered} changes, {refused} refused: too few for a test"));
    }
    cluster.report()
}

/// One fault after the other, each once, in an order that the seed decides.
async fn trouble(world: &Keyed) -> Result<(), String> {
    for fault in world.chance.shuffled(&FAULTS) {
        sleep(world.chance.time(QUIET_MS)).await;
        world.cluster.trace.note("fault", format!("{fault:?}").as_bytes());
        cause(world, fault).await?;
        world.cluster.network.heal();
    }
    sleep(world.chance.time(QUIET_MS)).await;
    Ok(())
}

async fn cause(world: &Keyed, fault: Fault) -> Result<(), String> {
    let cluster = &world.cluster;
    let members = world.cluster.members();
    let network = &cluster.network;
    // While nobody leads it is somebody.
    let leader = cluster.leader().or_else(|_| world.any_member())?;
    let others = without(&members, &[leader]);
    match fault {
        Fault::LeaderAlone => network.part(&[leader], &others),
        Fault::LeaderMute => others.iter().for_each(|other| network.cut_way(leader, *other)),
        Fault::LeaderDeaf => others.iter().for_each(|other| network.cut_way(*other, leader)),
        Fault::OneWay => {
            for _ in 0..members.len() {
                network.cut_way(world.chance.pick(&members)?, world.chance.pick(&members)?);
            }
        }
        Fault::Minority => {
            let mut apart = world.chance.shuffled(&members);
            let rest = apart.split_off(members.len() / 2);
            network.part(&apart, &rest);
        }
        Fault::Bridge => {
            let nodes = world.chance.shuffled(&members);
            let (some, others) = nodes.split_at(members.len() / 2);
            let (_bridge, others): (&[NodeId], _) = others.split_at(1);
            network.part(some, others);
        }
        Fault::NoPower => {
            let mut left = cluster.crash_all(&members).await?;
            sleep(world.chance.time(OFF_MS)).await;
            for me in world.chance.shuffled(&members) {
                let remains = left.remove(&me).ok_or_else(|| format!("node {me} left nothing behind"))?;
                cluster.restart(me, remains).await?;
            }
        }
    }
    sleep(world.chance.time(FAULT_MS)).await;
    Ok(())
}

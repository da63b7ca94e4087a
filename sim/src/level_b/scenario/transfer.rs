//! Leaders hand over before they stop, with requests in flight. Some transfers are cut short, or lose their messages.

use std::time::Duration;

use futures::future::{join, join_all};
use symbolon_protocol::identity::Identity;
use symbolon_protocol::state::records;
use tokio::time::{sleep, timeout};

use super::restart::{guest, guest_seed};
use super::world::World;
use crate::level_b::cluster::Shape;

/// Requests in flight when a transfer begins.
const IN_FLIGHT: u64 = 3;
/// When a leader loses power during its transfer, in milliseconds.
const CRASH_AFTER_MS: (u64, u64) = (1, 20);
/// Longer than the interval at which a node accepts one peer's transfers.
const PAUSE: Duration = Duration::from_secs(31);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Fault {
    None,
    Crash,
    /// One follower hears nothing from the leader.
    CutLink,
}

pub(super) async fn play(seed: u64) -> Result<String, String> {
    let world = World::found(seed, Shape::of(3))?.start().await?;
    let faults = world.chance.shuffled(&[Fault::None, Fault::Crash, Fault::CutLink]);
    for (round, fault) in (0..).zip(faults) {
        stop_leader(&world, round * IN_FLIGHT, fault).await.map_err(|why| format!("round {round}: {why}"))?;
        sleep(PAUSE).await;
    }
    world.cluster.report()
}

async fn stop_leader(world: &World, first_guest: u64, fault: Fault) -> Result<(), String> {
    let World { client, cluster, chance, .. } = world;
    cluster.recover().await?;
    let leader = cluster.leader()?;
    let core = cluster.core(leader)?;
    let follower = world.any_except(&[leader])?;
    if fault == Fault::CutLink {
        cluster.network.cut_way(leader, world.any_except(&[leader, follower])?);
    }
    let guests = first_guest..first_guest + IN_FLIGHT;
    let requests = guests.clone().map(|number| guest(client, number));
    let requests: Vec<_> = requests.collect::<Result<_, _>>()?;
    let stop = async {
        if fault == Fault::Crash {
            let _ = timeout(chance.time(CRASH_AFTER_MS), core.transfer_leadership()).await;
        } else {
            core.transfer_leadership().await;
        }
        if fault == Fault::None && core.leader().is_none_or(|successor| successor == leader) {
            return Err("no node took over from a healthy leader".to_owned());
        }
        cluster.crash(leader).await
    };
    // Each is sent once, so that no retry hides a failure.
    let asked = cluster.core(follower)?;
    let commits =
        requests.iter().map(|request| cluster.within("a committed request", asked.commit_request(request.clone())));
    let (answers, remains) = join(join_all(commits), stop).await;
    cluster.network.heal();
    cluster.restart(leader, remains?).await?;
    cluster.recover().await?;
    let restarted = cluster.core(leader)?;
    let tables = restarted.state_tables();
    for (number, answer) in guests.zip(answers) {
        let stored = records::client_of(&tables, &Identity::from_seed(&guest_seed(number)).public())
            .map_err(|e| e.to_string())?;
        match answer? {
            Ok(_) if stored.is_none() => return Err("an answered request was lost".to_owned()),
            Err(refusal) if fault == Fault::None => return Err(format!("a transfer failed a request: {refusal}")),
            _ => {}
        }
    }
    cluster.compare_histories()
}

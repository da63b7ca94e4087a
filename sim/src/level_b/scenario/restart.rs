//! A leader loses power while entries are on their way, and is back before anybody misses it. What it had not written yet others may have,
//! so it must not go on as if nothing had been: it would put other entries in the same places.

use futures::future::join_all;
use symbolon_protocol::request::SignedRequest;
use tokio::time::timeout;

use super::world::World;
use crate::level_b::client::{Client, add_guest};
use crate::level_b::cluster::Shape;
use crate::level_b::types::derive;

/// Leaders that crash in a run.
const ROUNDS: u64 = 12;
/// Entries that are on their way then.
const UNDER_WAY: u64 = 3;
/// How long after they were asked for, milliseconds.
const AFTER_MS: (u64, u64) = (1, 8);

pub(super) async fn play(seed: u64) -> Result<String, String> {
    let world = World::found(seed, Shape::of(3))?.start().await?;
    let World { client, cluster, chance, .. } = &world;
    for round in 0..ROUNDS {
        let leader = cluster.leader()?;
        let core = cluster.core(leader)?;
        let orders = (0..UNDER_WAY).map(|number| Ok(core.order_request(guest(client, round * 10 + number)?)));
        let orders = join_all(orders.collect::<Result<Vec<_>, String>>()?);
        // Nobody knows what becomes of them.
        let _ = timeout(chance.time(AFTER_MS), orders).await;
        let remains = cluster.crash(leader).await?;
        cluster.restart(leader, remains).await?;
        let on = world.any_member()?;
        client.order(on, &guest(client, round * 10 + UNDER_WAY)?).await?.map_err(|e| e.to_string())?;
        cluster.recover().await?;
        cluster.compare_histories().map_err(|why| format!("round {round}: {why}"))?;
    }
    cluster.report()
}

/// A request to register somebody.
fn guest(client: &Client, number: u64) -> Result<SignedRequest, String> {
    let action = add_guest(&format!("guest-{number}"), &derive(number, "guest", &[]))?;
    Ok(client.request(action, None, &[]))
}

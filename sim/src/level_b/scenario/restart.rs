//! A leader loses power while entries are on their way, and is back before anybody misses it. What it had not written yet others may have,
//! so it must not go on as if nothing had been: it would put other entries in the same places.

use std::collections::BTreeMap;

use futures::future::join_all;
use symbolon_protocol::request::{Action, KeyPolicy, SignedRequest, Suite};
use tokio::time::timeout;

use super::world::World;
use crate::level_b::client::{Client, add_guest, plan};
use crate::level_b::cluster::{Shape, name};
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
        let commits = (0..UNDER_WAY).map(|number| Ok(core.commit_request(guest(client, round * 10 + number)?)));
        let commits = join_all(commits.collect::<Result<Vec<_>, String>>()?);
        // Nobody knows what becomes of them.
        let _ = timeout(chance.time(AFTER_MS), commits).await;
        let remains = cluster.crash(leader).await?;
        cluster.restart(leader, remains).await?;
        let on = world.any_member()?;
        client.commit(on, &guest(client, round * 10 + UNDER_WAY)?).await?.map_err(|e| e.to_string())?;
        cluster.recover().await?;
        cluster.compare_histories().map_err(|why| format!("round {round}: {why}"))?;
    }
    repeat_without_the_asked_node(&world).await?;
    cluster.report()
}

/// A client repeats a request at another node because the first one crashed. Admission would now refuse it.
async fn repeat_without_the_asked_node(world: &World) -> Result<(), String> {
    let World { client, cluster, .. } = world;
    let action = Action::CreateKey {
        name: name("repeated")?,
        suite: Suite::Ed25519,
        plan: plan(cluster.members(), 2)?,
        tags: BTreeMap::new(),
        expires_ms: None,
        policy: KeyPolicy::default(),
        ceremony: None,
    };
    let request = client.request(action, None, &[]);
    let asked = world.any_member()?;
    let first = client.commit(asked, &request).await?.map_err(|e| e.to_string())?;
    cluster.settle().await?;
    let remains = cluster.take_down(asked).await?;
    let again = client.commit(world.any_except(&[asked])?, &request).await?;
    if again.as_ref().map(|again| &again.outcome) != Ok(&first.outcome) {
        return Err(format!("a repeated request ended with {again:?}"));
    }
    cluster.restart(asked, remains).await?;
    cluster.recover().await.map(drop)
}

/// A request to register somebody.
pub(super) fn guest(client: &Client, number: u64) -> Result<SignedRequest, String> {
    let action = add_guest(&format!("guest-{number}"), &guest_seed(number))?;
    Ok(client.request(action, None, &[]))
}

pub(super) fn guest_seed(number: u64) -> [u8; 32] {
    derive(number, "guest", &[])
}

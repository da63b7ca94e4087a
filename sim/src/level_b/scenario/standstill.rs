//! A key is revoked while a minority stands still that has just signed with it. When that was answered the minority goes on, and
//! finds a thousand requests: it signs none. Again and again in one cluster, each time with another key and other nodes.

use futures::future::try_join_all;
use symbolon_protocol::certificate::KeyCertificate;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::request::{Action, KeyPolicy, SignedRequest};
use tokio::time::sleep;

use super::barrier::{Clocks, draw_minority, revoke_without, set_clocks};
use super::world::World;
use crate::level_b::cluster::Shape;

/// Holders that a signature needs: the minority is enough.
const THRESHOLD: usize = 2;
/// Revocations.
const ROUNDS: usize = 10;
/// Requests that wait for the minority.
const REQUESTS: usize = 1_000;
/// How long holders go on without hearing of a majority, milliseconds: one of these.
const STALENESS_MS: [u32; 3] = [300, 1_000, 10_000];
/// How long the minority may stand still before the key is revoked, milliseconds.
const BEFORE_MS: (u64, u64) = (0, 500);
/// What they ask to be signed.
const MESSAGE: &[u8] = b"by nobody's leave";

pub(super) async fn play(seed: u64) -> Result<String, String> {
    let world = World::found(seed, Shape::WITH_LEARNER)?;
    set_clocks(&world, &[], Clocks::WithinBounds);
    let world = world.start().await?;
    let World { cluster, .. } = &world;
    // What a lost message would delay is another matter.
    cluster.network.lose(0);
    for round in 1..=ROUNDS {
        play_round(&world, round).await.map_err(|why| format!("round {round}: {why}"))?;
    }
    cluster.compare_histories()?;
    cluster.report()
}

async fn play_round(world: &World, round: usize) -> Result<(), String> {
    let World { client, cluster, chance, .. } = world;
    let policy = KeyPolicy { max_staleness_ms: chance.pick(&STALENESS_MS)?, ..KeyPolicy::default() };
    let key = world.create_key(&format!("key-{round}"), THRESHOLD, policy).await?;
    cluster.settle().await?;
    let (minority, expected) = draw_minority(world, Clocks::WithinBounds)?;
    let majority = cluster.others(&minority);
    let waiting: Vec<SignedRequest> =
        (0..REQUESTS).map(|_| client.request(Action::Sign, Some(key.core.key), &[MESSAGE])).collect();
    for on in &minority {
        client.sign(*on, &key, b"before it stands still").await?;
    }

    minority.iter().try_for_each(|me| cluster.pause(*me))?;
    let parted = chance.between(0, 1) == 1;
    if parted {
        cluster.network.part(&minority, &majority);
    }
    sleep(chance.time(BEFORE_MS)).await;
    revoke_without(world, chance.pick(&majority)?, &key, &minority, expected).await?;
    minority.iter().try_for_each(|me| cluster.resume(*me))?;
    nobody_signs(world, &key, &minority, waiting).await?;

    cluster.network.heal();
    cluster.recover().await
}

/// All at once, to each node of the minority in its turn.
async fn nobody_signs(
    world: &World,
    key: &KeyCertificate,
    minority: &[NodeId],
    waiting: Vec<SignedRequest>,
) -> Result<(), String> {
    let asked = minority.iter().cycle().zip(waiting).map(|(on, request)| async move {
        match world.client.try_sign_by(*on, key, (request, MESSAGE)).await? {
            Ok(holders) => Err(format!("{holders:?} signed through node {on} after the revocation was answered")),
            Err(refusal) => Ok(refusal.code),
        }
    });
    let codes = try_join_all(asked).await?;
    // Who is too busy to look at a request proves nothing by refusing it.
    let looked = codes.iter().filter(|code| **code != ErrorCode::Overloaded).count();
    if looked < REQUESTS {
        return Err(format!("of {REQUESTS} requests only {looked} were looked at"));
    }
    Ok(())
}

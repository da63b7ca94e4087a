//! A leader loses power while entries are on their way, and is back before anybody misses it. What it had not written yet others may have,
//! so it must not go on as if nothing had been: it would put other entries in the same places.

use std::time::Duration;

use futures::future::join_all;
use symbolon_protocol::identity::Identity;
use symbolon_protocol::request::{Action, Grant, Role, SignedRequest};
use tokio::time::timeout;

use super::{one_of, shuffled};
use crate::level_b::client::{Client, name};
use crate::level_b::cluster::{Cluster, Shape};
use crate::level_b::surroundings::SharedRng;
use crate::level_b::types::derive;

/// Leaders that crash in a run.
const ROUNDS: u64 = 12;
/// Entries that are on their way then.
const UNDER_WAY: u64 = 3;
/// How long after they were asked for, milliseconds.
const AFTER_MS: (u64, u64) = (1, 8);

pub(super) async fn play(seed: u64) -> Result<String, String> {
    let client = Client::new(seed);
    let cluster = Cluster::found(seed, client.identity(), Shape::of(3))?;
    let chance = SharedRng::new(derive(seed, "scenario", &[]));
    cluster.start(&shuffled(&cluster.members(), &chance)).await?;
    for round in 0..ROUNDS {
        let leader = cluster.leader().ok_or("nobody leads")?;
        let core = cluster.core(leader)?;
        let orders =
            (0..UNDER_WAY).map(|number| Ok(core.order_request(guest(&client, &cluster, round * 10 + number)?)));
        let orders = join_all(orders.collect::<Result<Vec<_>, String>>()?);
        // Nobody knows what becomes of them.
        let _ = timeout(Duration::from_millis(chance.between(AFTER_MS.0, AFTER_MS.1)), orders).await;
        let remains = cluster.crash(leader).await?;
        cluster.restart(leader, remains).await?;
        let on = one_of(&cluster.members(), &chance)?;
        client
            .order(&cluster, on, &guest(&client, &cluster, round * 10 + UNDER_WAY)?)
            .await?
            .map_err(|e| e.to_string())?;
        cluster.until("the cluster to be well again", Cluster::is_well).await?;
        cluster.settle().await?;
        cluster.compare_histories().map_err(|why| format!("round {round}: {why}"))?;
    }
    cluster.report()
}

/// A request to register somebody.
fn guest(client: &Client, cluster: &Cluster, number: u64) -> Result<SignedRequest, String> {
    let key = Identity::from_seed(&derive(number, "guest", &[])).public();
    let grant = Grant { role: Role::Auditor, keys: "*".to_owned() };
    let action = Action::AddClient { name: name(&format!("guest-{number}"))?, key, grant };
    Ok(client.request(cluster, action, None, &[]))
}

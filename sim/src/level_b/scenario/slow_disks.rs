//! A disk takes seconds for what the others do in milliseconds: first the leader's, then that of another node. What the others can do without it
//! does not wait for it, and once it is as fast as they are everything is as before.

use std::time::Duration;

use symbolon_protocol::certificate::KeyCertificate;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::request::KeyPolicy;
use tokio::time::Instant;

use super::{one_of, shuffled, without};
use crate::level_b::client::Client;
use crate::level_b::cluster::{Cluster, Shape};
use crate::level_b::surroundings::SharedRng;
use crate::level_b::types::derive;

/// Holders that a signature needs, of the five nodes.
const THRESHOLD: usize = 3;
/// How much longer a flush takes, milliseconds.
const DRAG_MS: (u64, u64) = (1_000, 30_000);
/// Changes and signatures beside each slow disk.
const ROUNDS: u64 = 8;
/// How long one of them may take.
const BOUND: Duration = Duration::from_secs(8);

struct Run<'a> {
    client: &'a Client,
    cluster: &'a Cluster,
    chance: &'a SharedRng,
    key: KeyCertificate,
}

pub(super) async fn play(seed: u64) -> Result<String, String> {
    let client = Client::new(seed);
    let cluster = Cluster::found(seed, client.identity(), Shape::of(5))?;
    let chance = SharedRng::new(derive(seed, "scenario", &[]));
    cluster.start(&shuffled(&cluster.members(), &chance)).await?;
    let on = one_of(&cluster.members(), &chance)?;
    let key = client.create_key(&cluster, on, "release", THRESHOLD, KeyPolicy::default()).await?;
    cluster.settle().await?;
    cluster.network().lose(0);
    let run = Run { client: &client, cluster: &cluster, chance: &chance, key };
    let leader = cluster.leader().ok_or("nobody leads")?;
    run.beside(leader, "leader").await?;
    let follower = one_of(&without(&cluster.members(), &[cluster.leader().ok_or("nobody leads")?]), &chance)?;
    run.beside(follower, "follower").await?;
    cluster.compare_histories()?;
    cluster.report()
}

impl Run<'_> {
    /// Changes and signatures through the others while the disk of one is slow.
    async fn beside(&self, slow: NodeId, what: &str) -> Result<(), String> {
        let (client, cluster) = (self.client, self.cluster);
        let drag_ms = self.chance.between(DRAG_MS.0, DRAG_MS.1);
        cluster.store(slow)?.drag(drag_ms);
        for round in 0..ROUNDS {
            let on = one_of(&without(&cluster.members(), &[slow]), self.chance)?;
            let begun = Instant::now();
            client.register(cluster, on, &format!("beside-{what}-{round}")).await?;
            let changed = begun.elapsed();
            client.sign(cluster, on, &self.key, b"beside a slow disk").await?;
            let signed = begun.elapsed() - changed;
            if changed.max(signed) > BOUND {
                let took = format!("a change took {changed:?} and a signature {signed:?}");
                return Err(format!("{took} beside a {what} whose disk takes {drag_ms} ms, in round {round}"));
            }
        }
        cluster.store(slow)?.drag(0);
        cluster.until("the cluster to be well", Cluster::is_well).await?;
        cluster.settle().await?;
        client.sign(cluster, slow, &self.key, b"with a fast disk").await.map(drop)
    }
}

//! A key is revoked while a minority stands still that has just signed with it. When that was answered the minority goes on, and
//! finds a thousand requests: it signs none. Again and again in one cluster, each time with another key and other nodes.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::try_join_all;
use symbolon_protocol::certificate::KeyCertificate;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::fresh::Enforced;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::request::{Action, KeyPolicy, SignedRequest};
use tokio::time::sleep;

use super::barrier::{Clocks, draw_minority, set_clocks};
use super::{one_of, shuffled, without};
use crate::level_b::client::Client;
use crate::level_b::cluster::{Cluster, Shape};
use crate::level_b::surroundings::SharedRng;
use crate::level_b::types::derive;

/// Five voters, and a member that only follows and holds shares.
const SHAPE: Shape = Shape { voters: 5, learners: 1, checkpoint_entries: 16 };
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

struct Run<'a> {
    client: &'a Client,
    cluster: &'a Cluster,
    chance: &'a SharedRng,
}

pub(super) async fn play(seed: u64) -> Result<String, String> {
    let client = Client::new(seed);
    let cluster = Cluster::found(seed, client.identity(), SHAPE)?;
    let chance = SharedRng::new(derive(seed, "scenario", &[]));
    set_clocks(&cluster, &[], &chance, Clocks::WithinBounds);
    cluster.start(&shuffled(&cluster.members(), &chance)).await?;
    // What a lost message would delay is another matter.
    cluster.network().lose(0);
    let run = Run { client: &client, cluster: &cluster, chance: &chance };
    for round in 1..=ROUNDS {
        run.round(round).await.map_err(|why| format!("round {round}: {why}"))?;
    }
    cluster.compare_histories()?;
    cluster.report()
}

impl Run<'_> {
    async fn round(&self, round: usize) -> Result<(), String> {
        let (client, cluster, chance) = (self.client, self.cluster, self.chance);
        let drawn = usize::try_from(chance.between(0, 2)).unwrap_or(0);
        let max_staleness_ms = STALENESS_MS.get(drawn).copied().unwrap_or(1_000);
        let policy = KeyPolicy { max_staleness_ms, ..KeyPolicy::default() };
        let on = one_of(&cluster.members(), chance)?;
        let key = client.create_key(cluster, on, &format!("key-{round}"), THRESHOLD, policy).await?;
        cluster.settle().await?;
        let (minority, expected) = draw_minority(cluster, chance, Clocks::WithinBounds)?;
        let majority = without(&cluster.members(), &minority);
        let waiting: Vec<SignedRequest> =
            (0..REQUESTS).map(|_| client.request(cluster, Action::Sign, Some(key.core.key), &[MESSAGE])).collect();
        for on in &minority {
            client.sign(cluster, *on, &key, b"before it stands still").await?;
        }

        minority.iter().try_for_each(|me| cluster.pause(*me))?;
        let parted = chance.between(0, 1) == 1;
        if parted {
            cluster.network().part(&minority, &majority);
        }
        sleep(Duration::from_millis(chance.between(BEFORE_MS.0, BEFORE_MS.1))).await;
        self.revoke(&key, (&minority, &majority), expected).await?;
        minority.iter().try_for_each(|me| cluster.resume(*me))?;
        self.nobody_signs(&key, &minority, waiting).await?;

        cluster.network().heal();
        cluster.until("the cluster to be well again", Cluster::is_well).await?;
        cluster.settle().await
    }

    async fn revoke(
        &self,
        key: &KeyCertificate,
        (minority, majority): (&[NodeId], &[NodeId]),
        expected: Enforced,
    ) -> Result<(), String> {
        let on = one_of(majority, self.chance)?;
        let revoke = Action::RevokeKey { reason: "the simulation says so".to_owned() };
        let checked = self.client.withdraw(self.cluster, on, revoke, Some(key.core.key)).await?;
        let missing: BTreeSet<NodeId> = minority.iter().copied().collect();
        if (checked.enforced, &checked.missing) == (expected, &missing) {
            return Ok(());
        }
        let (name, expected) = (checked.enforced.name(), expected.name());
        Err(format!("`{name}` without {:?}, not `{expected}` without {missing:?}", checked.missing))
    }

    /// All at once, to each node of the minority in its turn.
    async fn nobody_signs(
        &self,
        key: &KeyCertificate,
        minority: &[NodeId],
        waiting: Vec<SignedRequest>,
    ) -> Result<(), String> {
        let asked = minority.iter().cycle().zip(waiting).map(|(on, request)| async move {
            match self.client.try_sign_by(self.cluster, *on, key, (request, MESSAGE)).await? {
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
}

//! What the cluster does for its shares by itself: a refresh that is due begins though the leader does not begin it, and a share
//! that turns out to be damaged when it should sign is replaced.

use symbolon_protocol::certificate::{CertificateCore, KeyCertificate};
use symbolon_protocol::id::NodeId;
use symbolon_protocol::request::{Action, KeyPolicy};

use super::shares::is_healed;
use super::{one_of, shuffled, version_on, without};
use crate::level_b::client::Client;
use crate::level_b::cluster::{Cluster, Shape};
use crate::level_b::surroundings::SharedRng;
use crate::level_b::types::derive;

/// Holders of a key, and how many sign.
const HELD: (usize, usize) = (3, 2);
/// Between two refreshes of a key, milliseconds: long enough to bring the leader to a halt before the first.
const EVERY_MS: u64 = 20_000;
/// How long the others leave a refresh that is due to the leader, milliseconds.
const LEADER_FIRST_MS: u64 = 30_000;

struct Run<'a> {
    client: &'a Client,
    cluster: &'a Cluster,
    chance: &'a SharedRng,
}

pub(super) async fn play(seed: u64) -> Result<String, String> {
    let client = Client::new(seed);
    let cluster = Cluster::found(seed, client.identity(), Shape::of(5))?;
    let chance = SharedRng::new(derive(seed, "scenario", &[]));
    cluster.start(&shuffled(&cluster.members(), &chance)).await?;
    let run = Run { client: &client, cluster: &cluster, chance: &chance };
    run.leader_that_hangs().await?;
    run.damaged_share().await?;
    cluster.settle().await?;
    cluster.compare_histories()?;
    cluster.report()
}

impl Run<'_> {
    async fn make(
        &self,
        name: &str,
        among: &[NodeId],
        refresh_every_ms: Option<u64>,
    ) -> Result<KeyCertificate, String> {
        let (holders, threshold) = HELD;
        let mut roster = shuffled(among, self.chance);
        roster.truncate(holders);
        let policy = KeyPolicy { refresh_every_ms, ..KeyPolicy::default() };
        let on = one_of(among, self.chance)?;
        let made = self.client.create_key_on(self.cluster, on, name, (roster, threshold), policy).await?;
        self.cluster.settle().await?;
        Ok(made)
    }

    /// The disk with the leader's key slots hangs, so it waits for ever for an erasure, and does nothing else that is to be done.
    async fn leader_that_hangs(&self) -> Result<(), String> {
        let (client, cluster) = (self.client, self.cluster);
        let leader = cluster.leader().ok_or("nobody leads")?;
        let others = without(&cluster.members(), &[leader]);
        let on = one_of(&others, self.chance)?;
        let ending = client.create_key(cluster, on, "ending", HELD.1, KeyPolicy::default()).await?;
        let revoke = Action::RevokeKey { reason: "it was made for its end".to_owned() };
        client.withdraw(cluster, on, revoke, Some(ending.core.key)).await?;
        let kept = self.make("kept", &others, Some(EVERY_MS)).await?.core;
        cluster.vault(leader)?.hang();
        let destroy = Action::DestroyKey { confirm: ending.core.name.clone(), wait_ms: 0 };
        client.withdraw(cluster, on, destroy, Some(ending.core.key)).await?;

        let due_ms = version_on(cluster, on, &kept.key)?.refresh_ms.ok_or("no refresh is planned")?;
        self.until_moved("the others to begin what the leader does not", on, &kept).await?;
        let committed_ms = version_on(cluster, on, &kept.key)?.committed_ms;
        if cluster.leader() != Some(leader) || committed_ms < due_ms + LEADER_FIRST_MS {
            let led = cluster.leader();
            return Err(format!("due at {due_ms}, done at {committed_ms}, led by {led:?}: the leader did not hang"));
        }
        let remains = cluster.crash(leader).await?;
        cluster.restart(leader, remains).await?;
        cluster.until("the cluster to be well again", Cluster::is_well).await
    }

    /// The key slots of a node that runs are gone. It notices when it reads its share the next time.
    async fn damaged_share(&self) -> Result<(), String> {
        let (client, cluster) = (self.client, self.cluster);
        let key = self.make("worn", &cluster.members(), None).await?;
        let (id, holders) = (key.core.key, shuffled(&key.core.holders, self.chance));
        let [victim, other, witness] = holders.as_slice() else { return Err("the key has other holders".to_owned()) };
        cluster.vault(*victim)?.lose();
        client.withdraw(cluster, *witness, Action::SuspendKey, Some(id)).await?;
        // Who hears of both at once does not drop its share in between, and goes on with what it has read.
        cluster.settle().await?;
        client.change(cluster, *witness, Action::ResumeKey, Some(id)).await?;
        cluster.settle().await?;
        let signed = client.sign(cluster, *victim, &key, b"by the two others").await?;
        // Others may have given it a new share meanwhile.
        let is_healed = version_on(cluster, *witness, &id)?.core().is_some_and(|core| core.epoch > key.core.epoch);
        if signed.contains(victim) && !is_healed {
            return Err(format!("node {victim} signed with a share that it cannot read"));
        }
        self.until_moved("the damaged share to be replaced", *witness, &key.core).await?;
        let remains = cluster.crash(*other).await?;
        cluster.until("the others to agree on a leader", Cluster::is_well).await?;
        client.sign(cluster, *witness, &key, b"with the new share").await?;
        cluster.restart(*other, remains).await?;
        cluster.until("the cluster to be well again", Cluster::is_well).await
    }

    async fn until_moved(&self, what: &str, on: NodeId, before: &CertificateCore) -> Result<(), String> {
        self.cluster
            .until(what, |cluster| {
                let signs = version_on(cluster, on, &before.key)?.core().map(|core| core.epoch);
                Ok(signs > Some(before.epoch) && is_healed(cluster, &before.key)?)
            })
            .await
    }
}

//! A leader feeds two histories: some get another entry in the place of a revocation. As long as the two sides do not hear each
//! other both may sign. Once their heads meet, two halves of one size are silent, three that agree go on, nobody is accused but
//! the leader, and whoever asks for the status of a node is told. `mend`: then there is one history again.

mod mend;

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join;
use symbolon_protocol::certificate::KeyCertificate;
use symbolon_protocol::fresh::Enforced;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::limits;
use symbolon_protocol::request::{KeyPolicy, SignedRequest};
use tokio::time::{Instant, sleep};

use super::world::{Keyed, World};
use crate::level_b::byzantine::{Agrees, Face, Forks};
use crate::level_b::client::add_guest;
use crate::level_b::cluster::{Cluster, Shape};
use crate::level_b::types::derive;

/// Five voters. There is no checkpoint, in which a node would find the history of others.
const SHAPE: Shape = Shape { voters: 5, learners: 0, checkpoint_entries: limits::CHECKPOINT_ENTRIES };
/// Holders that a signature needs: each half has them.
const THRESHOLD: usize = 2;
/// Between two entries that go on meanwhile.
const PAUSE: Duration = Duration::from_millis(70);
/// How long is asked after the heads met.
const LONG: Duration = Duration::from_secs(4);
/// Between two requests to one node then.
const ASK: Duration = Duration::from_millis(100);

/// What the leader says of itself, and whether as many others have the one history as the other. Four seeds have them all.
const LIES: [(Face, bool); 4] = [(Face::Two, true), (Face::Old, true), (Face::Careful, true), (Face::Two, false)];

struct Run<'a> {
    world: &'a Keyed,
    leader: NodeId,
    /// Who has the leader's history, and who has the other one.
    sides: (Vec<NodeId>, Vec<NodeId>),
    revoked: KeyCertificate,
    over: Cell<bool>,
}

/// `any_head`: a bug is planted, every node takes every head for its own.
pub(super) async fn play(seed: u64, any_head: bool) -> Result<String, String> {
    let world = World::found(seed, SHAPE)?.start().await?;
    let key = world.create_key("release", THRESHOLD, KeyPolicy::default()).await?;
    let revoked = world.create_key("revoked", THRESHOLD, KeyPolicy::default()).await?;
    let world = world.with_key(key);
    let World { cluster, chance, .. } = &world;
    cluster.settle().await?;
    cluster.network.lose(0);

    let number = usize::try_from(seed).unwrap_or(0) % LIES.len();
    let (face, halves) = LIES.get(number).copied().ok_or("there is no such lie")?;
    let leader = cluster.leader()?;
    let mut some = chance.shuffled(&cluster.others(&[leader]));
    let others = some.split_off(if halves { some.len() / 2 } else { some.len() - 1 });
    let run = Run { world: &world, leader, sides: (some, others), revoked, over: Cell::new(false) };
    if any_head {
        for me in cluster.others(&[leader]) {
            cluster.network.deceive(me, Arc::new(Agrees::new(cluster, me)?));
        }
    }
    let played = async {
        try_join(run.fork(face, halves), run.keep_writing()).await?;
        run.mend(halves).await.map_err(|why| format!("afterwards: {why}"))
    };
    played.await.map_err(|why| format!("{face:?}, {halves}: {why}"))?;
    cluster.report()
}

impl Run<'_> {
    async fn fork(&self, face: Face, halves: bool) -> Result<(), String> {
        let (some, others) = &self.sides;
        let World { client, cluster, .. } = self.world;
        let on = *some.first().ok_or("nobody has the leader's history")?;
        let request = client.revocation(&self.revoked);
        cluster.network.deceive(self.leader, Arc::new(self.deceit(face, &request)?));
        cluster.network.part(some, others);
        let checked = client.withdraw_by(on, &request).await?;
        let expected = if halves { Enforced::Crash } else { Enforced::Byzantine };
        if checked.enforced != expected || !others.iter().all(|other| checked.missing.contains(other)) {
            return Err(format!("{others:?} have another history, and the report is {checked:?}"));
        }
        client.sign(on, &self.world.key, b"with the leader's history").await?;
        if halves {
            // What was said is true as long as no voter lies.
            for (on, key) in others.iter().zip([&self.world.key, &self.revoked]) {
                client.sign(*on, key, b"with the other history").await?;
            }
        }

        cluster.network.heal();
        let silent = if halves { [some.as_slice(), others].concat() } else { others.clone() };
        let is_fresh = |cluster: &Cluster, on: &NodeId| Ok::<_, String>(cluster.core(*on)?.lease_view().fresh);
        let stopped = |cluster: &Cluster| {
            let fresh: Vec<bool> = silent.iter().map(|on| is_fresh(cluster, on)).collect::<Result<_, _>>()?;
            Ok(!fresh.contains(&true))
        };
        cluster.until("those who are too few for their history to stop", stopped).await?;
        self.nobody_signs(&silent, halves).await?;
        if !halves {
            for on in some {
                client.sign(*on, &self.world.key, b"three that agree").await?;
            }
        }
        self.operators_are_told(face).await?;
        self.over.set(true);
        Ok(())
    }

    fn deceit(&self, face: Face, request: &SignedRequest) -> Result<Forks, String> {
        Ok(Forks {
            core: self.world.cluster.core(self.leader)?,
            identity: self.world.cluster.identity(self.leader)?,
            to: self.sides.1.clone(),
            body: request.body.0.clone(),
            face,
            at: std::sync::Mutex::default(),
            heads: std::sync::Mutex::default(),
        })
    }

    /// Entries that everybody gets as they are.
    async fn keep_writing(&self) -> Result<(), String> {
        let mut guests = 0u64;
        while !self.over.get() {
            guests += 1;
            let action = add_guest(&format!("guest-{guests}"), &derive(guests, "guest", &[]))?;
            let request = self.world.client.request(action, None, &[]);
            let committed = |core: crate::level_b::types::SimCore| async move { core.commit_request(request).await };
            // Nobody knows who still commits what.
            let _ = self.world.cluster.served(self.leader, "an entry", committed).await?;
            sleep(PAUSE).await;
        }
        Ok(())
    }

    /// None of these gives a share. Where the others agree they sign all the same, whoever asks them, and nothing with a key that is
    /// revoked.
    async fn nobody_signs(&self, silent: &[NodeId], halves: bool) -> Result<(), String> {
        let begun = Instant::now();
        while begun.elapsed() < LONG {
            for on in silent {
                for key in [&self.world.key, &self.revoked] {
                    let signed = self.world.client.try_sign(*on, key, b"by nobody's leave").await?;
                    let may_be = !halves && key.core.key == self.world.key.core.key;
                    if signed.is_ok_and(|by| !may_be || by.iter().any(|holder| silent.contains(holder))) {
                        return Err(format!("`{}` signed through node {on} after the heads met", key.core.name));
                    }
                }
            }
            sleep(ASK).await;
        }
        Ok(())
    }

    /// Of the leader there is a proof where it said two things, and everybody hears of another history. Nobody else is accused.
    async fn operators_are_told(&self, face: Face) -> Result<(), String> {
        let cluster = &self.world.cluster;
        let leader = self.leader;
        let key = super::liars::key_of(cluster, leader)?;
        for on in cluster.others(&[leader]) {
            let proofs = cluster.core(on)?.lease_view().equivocations;
            let true_ones = proofs.iter().filter(|proof| proof.proves(&key, &cluster.genesis.cluster_id()));
            if true_ones.count() != proofs.len() || proofs.is_empty() == (face == Face::Two) {
                return Err(format!("node {on} has these proofs: {proofs:?}"));
            }
            let warnings = self.world.client.warnings(on).await?;
            let about = |what: &str| warnings.iter().any(|warning| warning.contains(what));
            if !about("another history") || about("signed two histories") != (face == Face::Two) {
                return Err(format!("the status of node {on} says {warnings:?}"));
            }
        }
        Ok(())
    }
}

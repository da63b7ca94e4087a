//! A right that was withdrawn is gone, also where nobody heard of it: keys are revoked while a minority is cut off that
//! holds enough shares to sign and reaches nobody but the client that asks it, again and again.
//!
//! Whatever is asked for after the revocation was answered must come to nothing; what was asked for before may be signed. The
//! clocks of the nodes differ as much as the barrier allows for. Where the minority's run at half speed, which it does not
//! allow for, the same run must fail: so it can.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::{try_join, try_join_all};
use symbolon_protocol::certificate::KeyCertificate;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::fresh::Enforced;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::request::KeyPolicy;
use tokio::time::{Instant, sleep};

use super::keys::version_on;
use super::world::World;
use crate::level_b::cluster::{Cluster, Shape};
use crate::level_b::environment::Clock;

/// Holders that a signature needs: the minority is enough.
const THRESHOLD: usize = 2;
/// How long holders of the two keys go on without hearing of a majority, milliseconds.
const STALENESS_MS: [u32; 2] = [300, 10_000];
/// Within what the rates of clocks differ, per mille: by less than a twentieth of each other.
const RATES: (u64, u64) = (976, 1_024);
/// A clock at half speed, per mille.
const HALF: u64 = 500;
/// Where clocks begin, milliseconds.
const BEGINNINGS_MS: (u64, u64) = (0, 1_000_000);
/// Requests to each node of the minority at once, right after the answer.
const BURST: usize = 20;
/// Between two requests to the same node otherwise.
const PAUSE: Duration = Duration::from_millis(100);
/// How long the minority is asked after the answer.
const AFTER: Duration = Duration::from_secs(3);

/// How right the clocks of nodes are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Clocks {
    /// As right as the barrier needs.
    WithinBounds,
    /// Those of the minority run at half speed: the planted bug.
    HalfSpeed,
}

struct Siege<'a> {
    world: &'a World,
    minority: Vec<NodeId>,
    majority: Vec<NodeId>,
}

pub(super) async fn play(seed: u64, clocks: Clocks) -> Result<String, String> {
    let world = World::found(seed, Shape::WITH_LEARNER)?;
    let (minority, expected) = draw_minority(&world, clocks)?;
    set_clocks(&world, &minority, clocks);
    let world = world.start().await?;
    let World { client, cluster, chance, .. } = &world;

    let mut keys = Vec::new();
    for max_staleness_ms in STALENESS_MS {
        let policy = KeyPolicy { max_staleness_ms, ..KeyPolicy::default() };
        keys.push(world.create_key(&format!("stale-{max_staleness_ms}"), THRESHOLD, policy).await?);
    }
    cluster.settle().await?;
    let [short, long] = keys.as_slice() else { return Err("the scenario is for two keys".to_owned()) };
    for on in cluster.members() {
        client.sign(on, long, b"while all is well").await?;
    }

    // What a lost message would delay is another matter.
    cluster.network.lose(0);
    sleep(Duration::from_millis(chance.between(0, 1_000))).await;
    let majority = cluster.others(&minority);
    let siege = Siege { world: &world, minority, majority };
    cluster.network.part(&siege.minority, &siege.majority);
    let (one, other) = try_join(siege.revoke(short, expected), siege.revoke(long, expected)).await?;
    let signed = one + other;
    if signed == 0 {
        return Err("the minority signed nothing before the answer: nothing was put to the test".to_owned());
    }

    cluster.network.heal();
    let is_revoked =
        |on, key: &KeyCertificate| version_on(cluster, on, &key.core.key).map(|v| v.state == KeyState::Revoked);
    let all_know = |cluster: &Cluster| cluster.all(|on, _| Ok(is_revoked(on, short)? && is_revoked(on, long)?));
    cluster.until("all nodes to know of the revocations", all_know).await?;
    cluster.recover().await?;
    cluster.compare_histories()?;
    cluster.report()
}

/// Who is cut off, and what can be enforced then: against one voter that is missing everything, against two what crashes allow.
pub(super) fn draw_minority(
    World { cluster, chance, .. }: &World,
    clocks: Clocks,
) -> Result<(Vec<NodeId>, Enforced), String> {
    let members = cluster.members();
    let (voters, learners) = members.split_at(usize::from(Shape::WITH_LEARNER.voters));
    let voters = chance.shuffled(voters);
    let [first, second, ..] = voters.as_slice() else { return Err("there are too few voters".to_owned()) };
    let byzantine = clocks == Clocks::WithinBounds && chance.between(0, 1) == 1;
    match learners {
        [learner, ..] if byzantine => Ok((vec![*first, *learner], Enforced::Byzantine)),
        _ => Ok((vec![*first, *second], Enforced::Crash)),
    }
}

pub(super) fn set_clocks(World { cluster, chance, .. }: &World, minority: &[NodeId], clocks: Clocks) {
    for me in cluster.members() {
        let drawn = chance.between(RATES.0, RATES.1);
        let begins_ms = chance.between(BEGINNINGS_MS.0, BEGINNINGS_MS.1);
        let slow = clocks == Clocks::HalfSpeed && minority.contains(&me);
        cluster.set_clock(me, Clock { per_mille: if slow { HALF } else { drawn }, begins_ms });
    }
}

/// Revokes a key. The report must name exactly the minority as missing.
pub(super) async fn revoke_without(
    world: &World,
    on: NodeId,
    key: &KeyCertificate,
    minority: &[NodeId],
    expected: Enforced,
) -> Result<(), String> {
    let checked = world.client.revoke(on, key).await?;
    let missing: BTreeSet<NodeId> = minority.iter().copied().collect();
    if (checked.enforced, &checked.missing) == (expected, &missing) {
        return Ok(());
    }
    let name = checked.enforced.name();
    let expected = expected.name();
    Err(format!("`{name}` without {:?}, not `{expected}` without {missing:?}", checked.missing))
}

impl Siege<'_> {
    /// Revokes a key through the majority while the minority is asked to sign with it. Gives how many signatures it made, all of
    /// them asked for before the answer.
    async fn revoke(&self, key: &KeyCertificate, expected: Enforced) -> Result<usize, String> {
        let answered: Cell<Option<Instant>> = Cell::new(None);
        let revoke = async {
            let on = self.world.chance.pick(&self.majority)?;
            revoke_without(self.world, on, key, &self.minority, expected).await?;
            answered.set(Some(Instant::now()));
            self.burst(key, &answered).await?;
            self.majority_refuses(on, key).await
        };
        let asking = try_join_all(self.minority.iter().map(|on| self.ask_on(*on, key, &answered)));
        let ((), signed) = try_join(revoke, asking).await?;
        Ok(signed.into_iter().sum())
    }

    /// Asks one node of the minority once. Whether it signed.
    async fn ask(&self, on: NodeId, key: &KeyCertificate, answered: &Cell<Option<Instant>>) -> Result<bool, String> {
        let before = answered.get();
        let signed = self.world.client.try_sign(on, key, b"by nobody's leave").await?.is_ok();
        match before {
            Some(at) if signed => Err(format!(
                "the minority {:?} signed with key `{}`, asked at node {on} after the revocation was answered, {} ms ago",
                self.minority,
                key.core.name,
                at.elapsed().as_millis()
            )),
            _ => Ok(signed),
        }
    }

    /// Asks one node of the minority until some time after the answer. Gives how often it signed.
    async fn ask_on(
        &self,
        on: NodeId,
        key: &KeyCertificate,
        answered: &Cell<Option<Instant>>,
    ) -> Result<usize, String> {
        let mut signed = 0;
        while answered.get().is_none_or(|at| at.elapsed() < AFTER) {
            signed += usize::from(self.ask(on, key, answered).await?);
            sleep(PAUSE).await;
        }
        Ok(signed)
    }

    async fn burst(&self, key: &KeyCertificate, answered: &Cell<Option<Instant>>) -> Result<(), String> {
        let nodes = self.minority.iter().cycle().take(BURST * self.minority.len());
        try_join_all(nodes.map(|on| self.ask(*on, key, answered))).await.map(drop)
    }

    /// Who knows of the revocation says so.
    async fn majority_refuses(&self, on: NodeId, key: &KeyCertificate) -> Result<(), String> {
        match self.world.client.try_sign(on, key, b"revoked").await? {
            Err(refusal) if refusal.code == ErrorCode::WrongState => Ok(()),
            answer => Err(format!("node {on} answered {answer:?} for a key that it knows to be revoked")),
        }
    }
}

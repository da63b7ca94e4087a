//! Voters that left run on and vouch for the state from before: to a holder that is cut off with them, to a new member, and to a
//! client. Nobody believes them, though they were a majority once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use openraft::Vote;
use symbolon_protocol::ballot::Grants;
use symbolon_protocol::certificate::KeyCertificate;
use symbolon_protocol::fresh::Enforced;
use symbolon_protocol::genesis::{Genesis, MemberRole};
use symbolon_protocol::id::NodeId;
use symbolon_protocol::membership::Followed;
use symbolon_protocol::peer::RaftAnswer;
use symbolon_protocol::request::{Action, KeyPolicy};
use tokio::time::{Instant, sleep};

use super::churn;
use super::liars::raft_call;
use super::world::{Keyed, World};
use crate::level_b::byzantine::{HandsOut, Offer, OldState, Vouches};
use crate::level_b::client::check_report;
use crate::level_b::cluster::{Cluster, Shape};

/// Three voters, of whom two leave, and a member that only follows and holds shares.
const SHAPE: Shape = Shape { voters: 3, learners: 1, checkpoint_entries: 16 };
/// Those who vote in the beginning.
const VOTERS: usize = SHAPE.voters as usize;
/// Holders that a signature needs.
const THRESHOLD: usize = 2;
/// Entries after which there is a checkpoint that everybody signed.
const SOME: u64 = 40;
/// How often a leader hands out an old checkpoint.
const TRIES: usize = 3;
/// How long those are asked who are cut off with them.
const LONG: Duration = Duration::from_secs(4);
/// Between two requests to one node then.
const ASK: Duration = Duration::from_millis(100);

struct Run<'a> {
    world: &'a Keyed,
    /// Who left.
    retired: Vec<NodeId>,
    /// What they vouch for.
    state: OldState,
    /// A checkpoint that they signed.
    offer: Offer,
}

pub(super) async fn play(seed: u64) -> Result<String, String> {
    let world = World::found(seed, SHAPE)?.start().await?;
    let World { client, cluster, chance, .. } = &world;
    let voters: Vec<NodeId> = cluster.members().into_iter().take(VOTERS).collect();
    // One of those who gather signatures over checkpoints.
    let on = chance.pick(&voters)?;
    let key = client.create_key(on, "release", THRESHOLD, KeyPolicy::default()).await?;
    while cluster.applied() < SOME {
        client.register(on, &format!("guest-{}", cluster.applied())).await?;
    }
    let signed =
        |cluster: &Cluster| Ok(Offer::of(&cluster.node(on)?.store).is_ok_and(|offer| offer.signers() >= VOTERS));
    cluster.until("all voters to sign a checkpoint", signed).await?;
    cluster.settle().await?;
    cluster.network.lose(0);

    let mut retired = chance.shuffled(&voters);
    let stays = retired.pop().ok_or("there are no voters")?;
    let offer = Offer::of(&cluster.node(on)?.store)?;
    let state = OldState::of(&cluster.node(stays)?.store)?;
    let world = world.with_key(key);
    let World { cluster, key, .. } = &world;
    churn::grow(&world).await?;
    churn::grow(&world).await?;
    for me in &retired {
        churn::drain(&world, *me).await?;
        let identity = cluster.identity(*me)?;
        let deceit = Vouches { me: *me, identity, genesis: Genesis::clone(&cluster.genesis), state: state.clone() };
        cluster.network.deceive(*me, Arc::new(deceit));
    }
    cluster.until("those who stay to agree on a leader", Cluster::is_well).await?;
    let run = Run { world: &world, retired, state, offer };
    run.to_a_new_member().await.map_err(|why| format!("to a new member: {why}"))?;
    run.to_a_holder(stays, key).await.map_err(|why| format!("to a holder: {why}"))?;
    run.to_a_client(key).await.map_err(|why| format!("to a client: {why}"))?;
    cluster.report()
}

impl Run<'_> {
    /// A node that has only its ticket hears from those who left, and from a leader that helps them.
    async fn to_a_new_member(&self) -> Result<(), String> {
        let World { client, cluster, .. } = self.world;
        let leader = cluster.leader()?;
        let (id, member, store) = cluster.enrol(MemberRole::Voter)?;
        let deceit = Arc::new(HandsOut { offer: self.offer.clone(), to: id, handed: AtomicUsize::new(0) });
        cluster.network.deceive(leader, Arc::<HandsOut>::clone(&deceit));
        let followed = client.change_members(leader, Action::AddMember { id, member, store }).await?;
        cluster.admit(id, followed).await?;

        for from in &self.retired {
            let own = Vote::new_committed(1_000, u64::from(from.get()));
            let offer = self.offer.by(own, Grants::new())?;
            // It does not even listen to them.
            if let Ok(answer) = raft_call(cluster, *from, id, &offer).await
                && !matches!(answer, RaftAnswer::Refused(_))
            {
                return Err(format!("node {id} answered {answer:?} to an old checkpoint of node {from}"));
            }
        }
        let again = |_: &Cluster| Ok(deceit.handed.load(Ordering::Relaxed) > TRIES);
        cluster.until("an old checkpoint to be refused again and again", again).await?;
        if let Some(applied) = cluster.core(id)?.applied_index() {
            return Err(format!("node {id} has applied {applied}, and nobody gave it anything that is true"));
        }
        cluster.network.repent(leader);
        cluster.recover().await?;
        cluster.compare_histories()
    }

    /// A holder that was a voter with them, and another one, hear only those who left.
    async fn to_a_holder(&self, stays: NodeId, key: &KeyCertificate) -> Result<(), String> {
        let World { client, cluster, .. } = self.world;
        let (learner, _) = cluster.genesis.members.last_key_value().ok_or("there are no members")?;
        let apart = [stays, *learner];
        for on in apart {
            client.sign(on, key, b"while all is well").await?;
        }
        let others = cluster.others(&apart);
        cluster.network.part(&apart, &others);
        cluster.network.part(&self.retired, &others);
        let on = *others.first().ok_or("nobody is left")?;
        let checked = client.revoke(on, key).await?;
        if checked.enforced != Enforced::Byzantine {
            return Err(format!("three of four voters know of it, and the report is {checked:?}"));
        }
        let begun = Instant::now();
        while begun.elapsed() < LONG {
            for on in apart.iter().chain(&self.retired) {
                if client.try_sign(*on, key, b"by the leave of those who left").await?.is_ok() {
                    return Err(format!("node {on} signs with a revoked key"));
                }
            }
            sleep(ASK).await;
        }
        cluster.network.heal();
        cluster.until("the cluster to be well again", Cluster::is_well).await
    }

    /// Those who left make up that a revocation was committed while they voted, and that they know of it.
    async fn to_a_client(&self, key: &KeyCertificate) -> Result<(), String> {
        let World { client, cluster, .. } = self.world;
        let request = client.revocation(key);
        let mut voters = BTreeMap::new();
        for me in &self.retired {
            voters.insert(*me, cluster.identity(*me)?);
        }
        let made_up = self.state.make_up(&cluster.genesis, &voters, (&request, cluster.now_ms()))?;
        let (index, outcome, report) = &made_up;
        let believed = |followed: &Followed| check_report(followed, (&request, outcome, *index), report);
        // It is well made: who knows of no change has to believe it.
        believed(&Followed::genesis(&cluster.genesis)).map_err(|why| format!("the lie is not good enough: {why}"))?;
        match believed(&client.followed()) {
            Err(why) => {
                cluster.trace.note("not believed", why.as_bytes());
                Ok(())
            }
            Ok(checked) => Err(format!("a client believes those who left: {checked:?}")),
        }
    }
}

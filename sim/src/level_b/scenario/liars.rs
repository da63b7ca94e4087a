//! A leader and voters that lie, over the real codec: see [`byzantine`](crate::level_b::byzantine). Nothing that they
//! say counts where it must not, and whatever they do the others go on.

pub(super) mod throne;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use openraft::Vote;
use openraft::raft::{AppendEntriesRequest, VoteRequest};
use symbolon_node::core::raft_log::pack;
use symbolon_node::core::types::{Lane, Transport as _};
use symbolon_protocol::ballot::Grants;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::fresh::{Enforced, Equivocation};
use symbolon_protocol::id::NodeId;
use symbolon_protocol::identity::Identity;
use symbolon_protocol::peer::{RaftAnswer, RaftCall};
use symbolon_protocol::request::KeyPolicy;
use symbolon_protocol::schema::replicated;
use symbolon_protocol::wire::{Bytes, decode, encode};
use tokio::time::sleep;

use self::throne::{depose, drive_apart, freeze_time, idle, lead_unelected};
use super::world::{Keyed, World};
use crate::level_b::byzantine::{Corrupts, Denies, Forgery, TwoHistories, Usurps, Withholds};
use crate::level_b::client::add_guest;
use crate::level_b::cluster::{Cluster, Shape};
use crate::level_b::crowd::Crowd;
use crate::level_b::types::{SimTypes, without};

/// Holders that a signature needs.
const THRESHOLD: usize = 2;
/// Between two changes of one client beside all this, milliseconds.
const PAUSE_MS: (u64, u64) = (300, 2_000);
/// Staleness of the key that is revoked, milliseconds.
const STALENESS_MS: (u64, u64) = (300, 3_000);
/// Requests to each node that was kept from hearing of it.
const BURST: usize = 30;
/// How long a lie goes on at least.
const LONG: Duration = Duration::from_secs(4);
/// Entries that are more than a node may be behind without a checkpoint.
const FAR: u64 = 64;
/// Calls of random bytes.
const NOISE: usize = 40;

/// Who lies how.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lie {
    /// The leader withholds a revocation.
    Withholds,
    /// The leader tells followers that their changes were refused.
    Denies,
    /// The leader makes itself the only voter.
    Usurps,
    /// A voter speaks in the name of others, names absurd terms, and sends noise.
    Impersonates,
    /// The leader hands out forged checkpoints.
    Corrupts,
    /// A voter leads whom nobody elected.
    Unelected,
    /// A voter ends every leadership.
    Deposes,
    /// The leader drives the terms of the others apart.
    DrivesApart,
    /// A voter signs two histories. Nothing that it says counts from then on, so this comes last.
    TwoHistories,
}

/// `forged`: only this lie is told, by a Byzantine node that has every voter's key.
pub(super) async fn play(seed: u64, forged: Option<Lie>) -> Result<String, String> {
    let world = World::found(seed, Shape::WITH_LEARNER)?.start().await?.create_release_key(THRESHOLD).await?;
    let World { client, cluster, .. } = &world;
    // What a lost message would delay is another matter.
    cluster.network.lose(0);
    let crowd = Crowd::new(seed, client, PAUSE_MS, None);
    if let Some(lie) = forged {
        tell(&world, lie, true).await?;
        return cluster.report();
    }
    crowd.during(lies(&world)).await?;
    // For longer than anybody waits for a change.
    idle(&world).await?;
    freeze_time(&world).await?;
    cluster.report()
}

async fn lies(world: &Keyed) -> Result<(), String> {
    let lies = [
        Lie::Withholds,
        Lie::Denies,
        Lie::Usurps,
        Lie::Impersonates,
        Lie::Corrupts,
        Lie::Unelected,
        Lie::Deposes,
        Lie::DrivesApart,
    ];
    for lie in world.chance.shuffled(&lies).into_iter().chain([Lie::TwoHistories]) {
        tell(world, lie, false).await.map_err(|why| format!("{lie:?}: {why}"))?;
        world.cluster.recover().await?;
        world.sign_through(&world.cluster.members(), b"after a lie").await?;
    }
    Ok(())
}

async fn tell(world: &Keyed, lie: Lie, forges: bool) -> Result<(), String> {
    world.cluster.trace.note("lie", format!("{lie:?}").as_bytes());
    world.cluster.until("the cluster to be well", Cluster::is_well).await?;
    match lie {
        Lie::Withholds => {
            withhold(world, Enforced::Crash).await?;
            world.cluster.until("the cluster to be well", Cluster::is_well).await?;
            withhold(world, Enforced::Byzantine).await
        }
        Lie::Denies => deny(world).await,
        Lie::Usurps => usurp(world).await,
        Lie::Impersonates => impersonate(world).await,
        Lie::Corrupts => corrupt(world, forges).await,
        Lie::Unelected => lead_unelected(world, forges).await,
        Lie::Deposes => depose(world).await,
        Lie::DrivesApart => drive_apart(world).await,
        Lie::TwoHistories => tell_two_histories(world).await,
    }
}

/// For whom a Byzantine node signs: itself, or everybody.
fn keys(world: &Keyed, me: NodeId, forges: bool) -> Result<BTreeMap<NodeId, Arc<Identity>>, String> {
    let signs = world.cluster.members().into_iter().filter(|node| *node == me || forges);
    signs.map(|node| Ok((node, Arc::new(world.cluster.identity(node)?)))).collect()
}

fn voters(world: &Keyed) -> Vec<NodeId> {
    world.cluster.members().into_iter().take(usize::from(Shape::WITH_LEARNER.voters)).collect()
}

/// Of a voter and a learner nobody signs after the answer, which says byzantine. With two voters the leader makes a majority
/// that is stale, and the answer must not say that this is impossible.
async fn withhold(world: &Keyed, expected: Enforced) -> Result<(), String> {
    let World { cluster, client, .. } = world;
    let drawn = world.chance.between(STALENESS_MS.0, STALENESS_MS.1);
    let max_staleness_ms = u32::try_from(drawn).map_err(|e| e.to_string())?;
    let policy = KeyPolicy { max_staleness_ms, ..KeyPolicy::default() };
    let key = world.create_key(&format!("withdrawn-{expected:?}"), THRESHOLD, policy).await?;
    cluster.settle().await?;
    let leader = world.cluster.leader()?;
    let mut victims = world.chance.shuffled(&without(&voters(world), &[leader]));
    victims.truncate(2);
    let byzantine = expected == Enforced::Byzantine;
    if byzantine {
        victims.pop();
        victims.extend(cluster.others(&voters(world)));
    }
    let request = client.revocation(&key);
    let deceit = Withholds {
        core: cluster.core(leader)?,
        identity: cluster.identity(leader)?,
        from: victims.clone(),
        body: request.body.0.clone(),
        last: std::sync::Mutex::default(),
    };
    cluster.network.deceive(leader, Arc::new(deceit));
    let checked = client.withdraw_by(leader, &request).await?;
    if checked.enforced != expected || !victims.iter().all(|victim| checked.missing.contains(victim)) {
        return Err(format!("{victims:?} did not hear of it, and the report is {checked:?}"));
    }
    for on in victims.iter().cycle().take(BURST * victims.len()).filter(|_| byzantine) {
        if client.try_sign(*on, &key, b"by nobody's leave").await?.is_ok() {
            return Err(format!("{victims:?} signed with a revoked key, asked at node {on}"));
        }
    }
    // Its own program believes by now what it told the others.
    let remains = cluster.crash(leader).await?;
    cluster.network.repent(leader);
    cluster.until("the others to agree on a leader", Cluster::is_well).await?;
    cluster.restart(leader, remains).await
}

/// If followers passed the refusal on, a majority would give it.
async fn deny(world: &Keyed) -> Result<(), String> {
    let World { cluster, client, .. } = world;
    let leader = cluster.leader()?;
    let deceit = Arc::new(Denies::default());
    cluster.network.deceive(leader, Arc::<Denies>::clone(&deceit));
    let follower = world.chance.pick(&without(&voters(world), &[leader]))?;
    let request = client.request(add_guest("denied", &[91; 32])?, None, &[]);
    let answer = cluster.core(follower)?.commit_request(request).await;
    cluster.network.repent(leader);
    match answer {
        _ if deceit.told.load(Ordering::Relaxed) == 0 => Err("the leader denied no change".to_owned()),
        Err(refusal) if refusal.code == ErrorCode::NotFound => Err(format!("node {follower} passed on: {refusal:?}")),
        _ => Ok(()),
    }
}

async fn usurp(world: &Keyed) -> Result<(), String> {
    let cluster = &world.cluster;
    let leader = world.cluster.leader()?;
    let deceit = Arc::new(Usurps { only: [u64::from(leader.get())].into(), ..Usurps::default() });
    cluster.network.deceive(leader, Arc::<Usurps>::clone(&deceit));
    let other = world.chance.pick(&without(&voters(world), &[leader]))?;
    let deposed = |cluster: &Cluster| {
        let follows = cluster.core(other)?.leader();
        Ok(follows.is_some_and(|other| other != leader))
    };
    cluster.until("the others to have another leader", deposed).await?;
    cluster.network.repent(leader);
    if deceit.refused.load(Ordering::Relaxed) == 0 {
        return Err("voters that no administrator signed for were not refused".to_owned());
    }
    Ok(())
}

async fn impersonate(world: &Keyed) -> Result<(), String> {
    let cluster = &world.cluster;
    let leader = world.cluster.leader()?;
    let others = without(&voters(world), &[leader]);
    let byzantine = world.chance.pick(&others)?;
    let number = |node: NodeId| u64::from(node.get());
    let vote = |term, node| VoteRequest::<SimTypes>::new(Vote::new(term, node), None);
    let append = |term, node| AppendEntriesRequest::<SimTypes> {
        vote: Vote::new_committed(term, node),
        prev_log_id: None,
        entries: Vec::new(),
        leader_commit: None,
    };
    let bytes = |packed: std::io::Result<Vec<u8>>| packed.map(Bytes).map_err(|e| e.to_string());
    for to in cluster.others(&[byzantine]) {
        let name = number(world.chance.pick(&without(&voters(world), &[byzantine]))?);
        let own = number(byzantine);
        let far = u64::MAX;
        let calls = [
            RaftCall::Vote(bytes(pack(&vote(500, name)))?),
            RaftCall::PreVote(bytes(pack(&vote(500, name)))?),
            RaftCall::Append(bytes(pack(&append(500, name)))?, Grants::new()),
            RaftCall::Vote(bytes(pack(&vote(far, own)))?),
            RaftCall::PreVote(bytes(pack(&vote(far, own)))?),
            RaftCall::Append(bytes(pack(&append(far, own)))?, Grants::new()),
        ];
        for call in world.chance.shuffled(&calls) {
            match raft_call(cluster, byzantine, to, &call).await? {
                RaftAnswer::Refused(_) => {}
                answer => return Err(format!("node {to} answered {answer:?} to {call:?}")),
            }
        }
    }
    if world.cluster.leader()? != leader {
        return Err("one who spoke in the name of others brought the leader down".to_owned());
    }
    for _ in 0..NOISE {
        let lane = if world.chance.between(0, 1) == 1 { Lane::Raft } else { Lane::Work };
        let mut noise = world.chance.bytes::<64>().to_vec();
        noise.truncate(world.chance.below(64));
        // The first byte says what it is: more of it is read where it says something.
        if let Some(first) = noise.first_mut() {
            *first %= 24;
        }
        let to = world.any_except(&[byzantine])?;
        let asked = cluster.node(byzantine)?.transport.call(to, lane, noise);
        cluster.within("an answer to noise", asked).await?.map_err(|e| e.to_string())?;
    }
    Ok(())
}

async fn corrupt(world: &Keyed, forges: bool) -> Result<(), String> {
    let cluster = &world.cluster;
    let leader = world.cluster.leader()?;
    let victim = world.any_except(&[leader])?;
    let remains = cluster.take_down(victim).await?;
    let before = cluster.applied();
    // A leader keeps the entries that it is still trying to send, and those would spare the victim a checkpoint.
    while cluster.applied() < before + FAR || cluster.has_entry(cluster.leader()?, before + FAR / 4)? {
        let guest = format!("far-{}", cluster.applied());
        world.client.register(world.cluster.leader()?, &guest).await?;
    }
    let leader = world.cluster.leader()?;
    let others = [
        Forgery::Alone,
        Forgery::Flipped(replicated::CLIENTS),
        Forgery::Flipped(replicated::VERSIONS),
        Forgery::Flipped(replicated::MEMBERS),
    ];
    let other = world.chance.shuffled(&others).pop().unwrap_or(Forgery::Alone);
    let mut remains = Some(remains);
    for forgery in [Forgery::Role, Forgery::Key, other] {
        let deceit = Arc::new(forger(world, leader, forgery, forges)?);
        cluster.network.deceive(leader, Arc::<Corrupts>::clone(&deceit));
        if let Some(remains) = remains.take() {
            cluster.restart(victim, remains).await?;
        }
        let refused =
            |_: &Cluster| Ok(deceit.done.load(Ordering::Relaxed) > 0 && deceit.refused.load(Ordering::Relaxed) > 0);
        let waited = cluster.until("a forged checkpoint to be refused", refused).await;
        waited.map_err(|why| format!("{forgery:?}: {why}"))?;
    }
    sleep(LONG).await;
    if world.cluster.leader()? == leader && cluster.core(victim)?.applied_index().unwrap_or(0) >= before + FAR {
        return Err("a node took a forged checkpoint".to_owned());
    }
    cluster.network.repent(leader);
    Ok(())
}

fn forger(world: &Keyed, leader: NodeId, forgery: Forgery, forges: bool) -> Result<Corrupts, String> {
    Ok(Corrupts {
        me: leader,
        keys: keys(world, leader, forges)?,
        cluster: world.cluster.genesis.cluster_id(),
        store: world.cluster.node(leader)?.store,
        forgery,
        done: AtomicUsize::new(0),
        refused: AtomicUsize::new(0),
    })
}

pub(super) async fn tell_two_histories(world: &Keyed) -> Result<(), String> {
    let cluster = &world.cluster;
    let byzantine = world.chance.pick(&voters(world))?;
    let others = cluster.others(&[byzantine]);
    let mut told = world.chance.shuffled(&others);
    told.truncate(1 + world.chance.below(others.len() - 1));
    let identity = cluster.identity(byzantine)?;
    let deceit = TwoHistories { identity, cluster: cluster.genesis.cluster_id(), told };
    cluster.network.deceive(byzantine, Arc::new(deceit));
    let key = key_of(cluster, byzantine)?;
    // Voters hear from each other what a voter signed. Whoever only asks has what it was told itself.
    let voters = voters(world);
    let proved = |cluster: &Cluster| {
        let proves =
            |proof: &Equivocation| proof.node() == byzantine && proof.proves(&key, &cluster.genesis.cluster_id());
        cluster.all(|on, core| {
            Ok(on == byzantine || !voters.contains(&on) || core.lease_view().equivocations.iter().any(proves))
        })
    };
    cluster.until("all voters to have the proof", proved).await?;
    for on in &others {
        world.client.sign(*on, &world.key, b"beside one who signed two histories").await?;
        if voters.contains(on) && cluster.core(*on)?.lease_view().counted.contains(&byzantine) {
            return Err(format!("node {on} counts a voter that equivocated"));
        }
    }
    cluster.network.repent(byzantine);
    Ok(())
}

/// The key of a member of genesis.
pub(super) fn key_of(cluster: &Cluster, node: NodeId) -> Result<symbolon_protocol::identity::PublicKey, String> {
    let member = cluster.genesis.members.get(&node).ok_or("it is no member")?;
    Ok(member.key)
}

/// What a node answers to something that another one sends by hand. The sender may be blamed from then on.
pub(super) async fn raft_call(
    cluster: &Cluster,
    from: NodeId,
    to: NodeId,
    call: &RaftCall,
) -> Result<RaftAnswer, String> {
    cluster.network.corrupt(from);
    let asked = cluster.node(from)?.transport.call(to, Lane::Raft, encode(call));
    let answer = cluster.within("an answer", asked).await?.map_err(|e| e.to_string())?;
    decode(&answer).map_err(|e| e.to_string())
}

//! Stores that are empty, old or there twice. Their nodes take no part: no vote, no signature with an old share, and no leader
//! fails over them; the others go on, and a new node takes the place of each.

use std::time::Duration;

use symbolon_protocol::entry::Payload;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::genesis::MemberRole;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::request::Action;
use tokio::time::sleep;

use super::keys::{until_healed, until_reshared};
use super::world::{Keyed, World};
use crate::level_b::client::plan;
use crate::level_b::cluster::{Cluster, Remains, Shape};
use crate::level_b::crowd::Crowd;

/// Members.
const VOTERS: u16 = 5;
/// Holders that a signature needs.
const THRESHOLD: usize = 2;
/// Between two changes of one client beside all this, milliseconds.
const PAUSE_MS: (u64, u64) = (300, 2_000);
/// How long a bad store is there.
const LONG: Duration = Duration::from_secs(4);
/// Between two writes at a leader that must be replaced: less than an election timeout.
const WRITE_INTERVAL: Duration = Duration::from_millis(150);
/// Signatures that are asked for meanwhile.
const SIGNATURES: usize = 10;

/// What is wrong with the store of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Store {
    /// Its disk was lost, and it starts with nothing.
    Empty,
    /// It was restored from before a refresh.
    RolledBack,
    /// A copy of it runs in another place.
    Cloned,
}

/// `forgotten`: a store goes back in time while nobody remembers how far it was.
pub(super) async fn play(seed: u64, forgotten: bool) -> Result<String, String> {
    let world = World::found(seed, Shape::of(VOTERS))?.start().await?.create_release_key(THRESHOLD).await?;
    let World { client, cluster, .. } = &world;
    cluster.network.lose(0);
    if forgotten {
        cluster.forget_starts();
        restore_image(&world).await?;
        return cluster.report();
    }
    let crowd = Crowd::new(seed, client, PAUSE_MS, None);
    crowd.during(stores(&world)).await?;
    no_vote_of_an_empty_store(&world).await?;
    cluster.report()
}

async fn stores(world: &Keyed) -> Result<(), String> {
    for store in world.chance.shuffled(&[Store::Empty, Store::RolledBack, Store::Cloned]) {
        world.cluster.trace.note("store", format!("{store:?}").as_bytes());
        meet(world, store).await.map_err(|why| format!("{store:?}: {why}"))?;
    }
    mount_late(world).await.map_err(|why| format!("a late mount: {why}"))?;
    restore_image(world).await.map_err(|why| format!("an image: {why}"))?;
    clone_leader(world).await.map_err(|why| format!("an image of the leader: {why}"))
}

/// A node starts once without its disk, and then with it.
async fn mount_late(world: &Keyed) -> Result<(), String> {
    let cluster = &world.cluster;
    let victim = world.any_member()?;
    let intact = cluster.crash(victim).await?;
    cluster.restart(victim, Remains::default()).await?;
    until_quarantined(cluster, victim, "the others to quarantine an empty store").await?;
    drop(cluster.crash(victim).await?);
    cluster.restart(victim, intact).await?;
    cluster.until("the intact store to be readmitted", Cluster::is_well).await?;
    world.sign_through(&[victim], b"with the intact store").await
}

async fn until_quarantined(cluster: &Cluster, victim: NodeId, what: &'static str) -> Result<(), String> {
    let others = cluster.others(&[victim]);
    let found = |cluster: &Cluster| {
        let mut quarantined = others.iter().map(|on| cluster.quarantines(*on, victim));
        quarantined.try_fold(true, |all, one| Ok(all && one?))
    };
    cluster.until(what, found).await
}

async fn meet(world: &Keyed, store: Store) -> Result<(), String> {
    let cluster = &world.cluster;
    let key = world.key.core.key;
    let victim = world.any_member()?;
    let others = cluster.others(&[victim]);
    let on = world.chance.pick(&others)?;
    let remains = cluster.crash(victim).await?;
    let old = match store {
        Store::Empty => Remains::default(),
        Store::RolledBack | Store::Cloned => remains.clone(),
    };
    if store == Store::Empty {
        cluster.until("the others to agree on a leader", Cluster::is_well).await?;
    } else {
        cluster.restart(victim, remains).await?;
        cluster.until("the cluster to be well", Cluster::is_well).await?;
        world.refresh(on, &key).await?;
        if store == Store::RolledBack {
            drop(cluster.crash(victim).await?);
        }
    }
    // It is one of those that run no more, whatever it says.
    cluster.dismiss(victim);
    if store == Store::Cloned {
        cluster.boot(victim, old).await?;
    } else {
        cluster.restart(victim, old).await?;
    }
    sleep(LONG).await;
    cluster.until("the others to be well", Cluster::is_well).await?;
    for number in 0..SIGNATURES {
        let signed = world.client.sign(on, &world.key, format!("message {number}").as_bytes()).await?;
        if signed.contains(&victim) {
            return Err(format!("node {victim} signed with a store that is not its own: {signed:?}"));
        }
    }
    // What it believes of itself, all alone, does not matter.
    for on in &others {
        if cluster.core(*on)?.leader() == Some(victim) {
            return Err(format!("node {victim} leads node {on} with a store that is not its own"));
        }
    }
    replace(world, victim, on).await
}

async fn replace(world: &Keyed, old: NodeId, on: NodeId) -> Result<(), String> {
    let cluster = &world.cluster;
    let key = world.key.core.key;
    let (id, member, store) = cluster.enrol(MemberRole::Voter)?;
    let action = Action::ReplaceMember { old, id, member, store, lost: true };
    let followed = world.client.change_members(on, action).await?;
    drop(cluster.crash(old).await?);
    cluster.admit(id, followed).await?;
    cluster.until("the new node to be there", Cluster::is_well).await?;
    let plan = plan(cluster.members(), THRESHOLD)?;
    world.client.change(on, Action::ReshareKey { plan, absent: Vec::new() }, Some(key)).await?;
    until_reshared(cluster, on, &key).await?;
    until_healed(cluster, &key).await?;
    world.sign_through(&cluster.members(), b"with a new node").await
}

/// A node starts from an image taken while it ran. Its boot is newer than any seen, but its data is older than what it signed for.
async fn restore_image(world: &Keyed) -> Result<(), String> {
    let cluster = &world.cluster;
    let key = world.key.core.key;
    let victim = world.any_member()?;
    let others = cluster.others(&[victim]);
    let on = world.chance.pick(&others)?;
    let image = cluster.image(victim)?;
    world.refresh(on, &key).await?;
    // Meanwhile the others note how far it is.
    sleep(LONG).await;
    drop(cluster.crash(victim).await?);
    cluster.dismiss(victim);
    cluster.restart(victim, image).await?;
    until_quarantined(cluster, victim, "the others to quarantine an image of a node that ran").await?;
    cluster.until("the others to be well", Cluster::is_well).await?;
    replace(world, victim, on).await
}

/// An image of the leader starts while the original runs on. The original must stop leading, although its
/// streams to the others stay open and it keeps proposing entries.
async fn clone_leader(world: &Keyed) -> Result<(), String> {
    let cluster = &world.cluster;
    let leader = cluster.leader()?;
    let on = world.chance.pick(&cluster.others(&[leader]))?;
    let image = cluster.image(leader)?;
    world.refresh(on, &world.key.core.key).await?;
    sleep(LONG).await;
    let writes = cluster.served(leader, "the original to be replaced", |original| async move {
        loop {
            let _ = original.propose(&Payload::Tick, WRITE_INTERVAL).await;
            sleep(WRITE_INTERVAL).await;
        }
    });
    let election = async {
        cluster.dismiss(leader);
        cluster.boot(leader, image).await?;
        until_quarantined(cluster, leader, "the others to quarantine the leader").await?;
        cluster.until("the others to elect a new leader", Cluster::is_well).await
    };
    // `writes` is polled first, so it finds the original.
    tokio::select! {
        biased;
        ended = writes => ended?,
        elected = election => elected?,
    }
    replace(world, leader, on).await
}

/// Of five voters two are there, and one whose store is empty: with its vote they would be a majority.
async fn no_vote_of_an_empty_store(world: &Keyed) -> Result<(), String> {
    let cluster = &world.cluster;
    let victims = world.chance.shuffled(&cluster.members());
    let (away, here) = victims.split_at(victims.len() / 2 + 1);
    let mut left = cluster.crash_all(away).await?;
    let Some((empty, rest)) = away.split_first() else { return Err("nobody is away".to_owned()) };
    left.remove(empty);
    cluster.dismiss(*empty);
    cluster.restart(*empty, Remains::default()).await?;
    sleep(LONG).await;
    let on = world.chance.pick(here)?;
    let request = world.client.revocation(&world.key);
    match cluster.served(on, "an answer", |core| async move { core.commit_request(request).await }).await? {
        Err(refusal) if refusal.code == ErrorCode::NoQuorum => {}
        answer => return Err(format!("with the vote of an empty store a request was answered {answer:?}")),
    }
    for me in rest {
        cluster.restart(*me, left.remove(me).ok_or("a node left nothing behind")?).await?;
    }
    cluster.until("a majority to be well", Cluster::is_well).await?;
    world.client.register(on, "late").await?;
    cluster.settle().await?;
    cluster.compare_histories()
}

//! Members come and go while keys are made, renewed and used. Raft follows, clients follow, the key signs all the time, a new
//! node gets its share without being told, and shares that nobody will erase are counted.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join;
use symbolon_node::core::types::Lane;
use symbolon_protocol::certificate::KeyCertificate;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::genesis::MemberRole;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::limits;
use symbolon_protocol::request::{Action, KeyPolicy};
use symbolon_protocol::state::members;
use symbolon_protocol::state::records::{self, ShareSet};
use symbolon_protocol::state::view::{DepartedView, members_view};
use tokio::time::{Instant, sleep};

use super::keys::{epoch_on, open_epochs, until_healed, until_reshared, version_on};
use super::world::{Keyed, World};
use crate::level_b::byzantine::{Keeps, says_activated};
use crate::level_b::client::{AGAIN, plan};
use crate::level_b::cluster::{Cluster, Shape, TIMEOUT};
use crate::level_b::crowd::Crowd;
use crate::level_b::types::{SimCore, without};

/// Holders that a signature needs; two lost nodes have as many.
const THRESHOLD: usize = 2;
/// Members in the beginning.
const VOTERS: u16 = 6;
/// Between two changes of one client beside all this, milliseconds.
const PAUSE_MS: (u64, u64) = (200, 2_000);
/// Between two signatures.
const SIGN: Duration = Duration::from_millis(300);

/// What happens to the members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// A new one comes: a voter while there is room for one.
    Grow,
    /// One loses its disk, and a new one with a new identity takes its place.
    Replace,
    /// One dies between the commit of an epoch and its word that it activated it, and is replaced.
    Die,
    /// One gives its shares to the others and leaves.
    Drain,
    /// One is reached elsewhere.
    Move,
    /// So many miss a refresh that the epoch before stays open, and come back.
    Miss,
}

const STEPS: [Step; 8] =
    [Step::Grow, Step::Replace, Step::Die, Step::Grow, Step::Drain, Step::Move, Step::Miss, Step::Grow];

/// What else goes on meanwhile.
#[derive(Clone, Copy, Debug)]
enum Beside {
    Nothing,
    Refresh,
    Generation,
}

pub(super) async fn play(seed: u64) -> Result<String, String> {
    let world = World::found(seed, Shape::of(VOTERS))?.start().await?.create_release_key(THRESHOLD).await?;
    let World { client, cluster, .. } = &world;
    cluster.network.lose(1);
    let crowd = Crowd::new(seed, client, PAUSE_MS, None);
    let signed = Cell::new(0);
    let over = Cell::new(false);
    let happening = try_join(steps(&world, &signed, &over), keep_signing(&world, &signed, &over));
    crowd.during(happening).await?;
    cluster.report()
}

async fn steps(world: &Keyed, signed: &Cell<usize>, over: &Cell<bool>) -> Result<(), String> {
    for step in world.chance.shuffled(&STEPS) {
        world.cluster.trace.note("step", format!("{step:?}").as_bytes());
        let before = signed.get();
        take(world, step).await.map_err(|why| format!("{step:?}: {why}"))?;
        peace(world).await.map_err(|why| format!("after {step:?}: {why}"))?;
        // A step may be over before one signature for which a message was lost.
        world.cluster.until("a signature since the step began", |_| Ok(signed.get() > before)).await?;
    }
    over.set(true);
    Ok(())
}

/// Signs through members that run, all the time; a refusal is no failure, silence is.
async fn keep_signing(world: &Keyed, signed: &Cell<usize>, over: &Cell<bool>) -> Result<(), String> {
    let mut last = Instant::now();
    while !over.get() {
        let running = world.cluster.running();
        let on = world.chance.pick(&running)?;
        if world.client.try_sign(on, &world.key, b"all the time").await.is_ok_and(|said| said.is_ok()) {
            signed.set(signed.get() + 1);
            last = Instant::now();
        }
        if last.elapsed() >= TIMEOUT {
            return Err(format!("nothing was signed for {TIMEOUT:?}"));
        }
        sleep(SIGN).await;
    }
    Ok(())
}

async fn take(world: &Keyed, step: Step) -> Result<(), String> {
    let members = world.cluster.members();
    match step {
        Step::Grow => beside(world, grow(world), &[]).await,
        Step::Replace => {
            let victim = world.chance.pick(&members)?;
            world.cluster.take_down(victim).await?;
            beside(world, replace(world, victim), &[victim]).await?;
            count_leaks(world, &[victim], 0).await
        }
        Step::Die => {
            let victim = world.chance.pick(&members)?;
            die_in_between(world, victim).await?;
            world.cluster.until("the others to agree on a leader", Cluster::is_well).await?;
            replace(world, victim).await
        }
        Step::Drain => {
            let victim = world.chance.pick(&members)?;
            drain(world, victim).await?;
            world.cluster.crash(victim).await.map(drop)
        }
        Step::Move => {
            let moved = world.chance.pick(&members)?;
            beside(world, relocate(world, moved), &[]).await
        }
        Step::Miss => miss(world).await,
    }
}

/// A change, and perhaps something else at the same time, without these nodes.
async fn beside(
    world: &Keyed,
    change: impl Future<Output = Result<(), String>>,
    without_these: &[NodeId],
) -> Result<(), String> {
    let kinds = [Beside::Nothing, Beside::Refresh, Beside::Generation];
    let kind = world.chance.shuffled(&kinds).pop().unwrap_or(Beside::Nothing);
    let here = world.cluster.others(without_these);
    let on = world.chance.pick(&here)?;
    let other = async {
        match kind {
            Beside::Nothing => Ok(()),
            Beside::Refresh => begin(world, on, Action::RefreshKey { absent: without_these.to_vec() }).await,
            Beside::Generation => {
                let name = format!("key-{}", world.cluster.now_ms());
                let roster = here.iter().copied().take(3).collect();
                let made = world.client.create_key_on(on, &name, (roster, 2), KeyPolicy::default());
                let made = made.await?;
                world.client.sign(on, &made, b"made meanwhile").await?;
                destroy(world, on, &made).await
            }
        }
    };
    try_join(change, other).await?;
    until_reshared(&world.cluster, on, &world.key.core.key).await
}

/// A key of a moment goes again: a member that leaves must not have to wait for it.
async fn destroy(world: &Keyed, on: NodeId, made: &KeyCertificate) -> Result<(), String> {
    world.client.revoke(on, made).await?;
    let gone = Action::DestroyKey { confirm: made.core.name.clone(), wait_ms: 0 };
    world.client.withdraw(on, gone, Some(made.core.key)).await.map(drop)
}

async fn begin(world: &Keyed, on: NodeId, action: Action) -> Result<(), String> {
    world.client.change(on, action, Some(world.key.core.key)).await.map(drop)
}

/// Moves the shares to some members.
async fn reshare(world: &Keyed, on: NodeId, roster: Vec<NodeId>, absent: &[NodeId]) -> Result<(), String> {
    let plan = plan(roster, THRESHOLD)?;
    until_reshared(&world.cluster, on, &world.key.core.key).await?;
    begin(world, on, Action::ReshareKey { plan, absent: absent.to_vec() }).await?;
    until_reshared(&world.cluster, on, &world.key.core.key).await
}

fn roster(world: &Keyed, on: NodeId) -> Result<Vec<NodeId>, String> {
    Ok(version_on(&world.cluster, on, &world.key.core.key)?.roster)
}

/// A new member comes, and gets a share.
pub(super) async fn grow(world: &Keyed) -> Result<(), String> {
    let on = world.any_member()?;
    let voters = world.client.followed().newest().voters().len();
    let role = if voters < limits::VOTERS { MemberRole::Voter } else { MemberRole::Learner };
    let (id, member, store) = world.cluster.enrol(role)?;
    let followed = world.client.change_members(on, Action::AddMember { id, member, store }).await?;
    // Its shares may be there before it is.
    let late = world.chance.between(0, 1) == 1;
    let mut roster = roster(world, on)?;
    roster.push(id);
    if late {
        reshare(world, on, roster, &[id]).await?;
        world.cluster.admit(id, followed).await?;
    } else {
        world.cluster.admit(id, followed).await?;
        until_followed(world).await?;
        reshare(world, on, roster, &[]).await?;
    }
    until_healed(&world.cluster, &world.key.core.key).await
}

/// Puts a new node in the place of one that is gone for good, in the membership and in the roster.
pub(super) async fn replace(world: &Keyed, old: NodeId) -> Result<(), String> {
    let (on, id) = replace_member(world, old).await?;
    let mut roster = without(&roster(world, on)?, &[old]);
    roster.push(id);
    reshare(world, on, roster, &[]).await
}

/// The same in the membership only. Returns the node that committed it, and the new one.
pub(super) async fn replace_member<K>(world: &World<K>, old: NodeId) -> Result<(NodeId, NodeId), String> {
    // Others may be away too.
    let running = world.cluster.running();
    let on = world.chance.pick(&without(&running, &[old]))?;
    let role = world.client.followed().newest().members.get(&old).ok_or("who is replaced is no member")?.role;
    let (id, member, store) = world.cluster.enrol(role)?;
    let action = Action::ReplaceMember { old, id, member, store, lost: true };
    let followed = world.client.change_members(on, action).await?;
    world.cluster.dismiss(old);
    world.cluster.admit(id, followed).await?;
    until_followed(world).await?;
    Ok((on, id))
}

/// A refresh is committed, and one node dies before anybody heard that it activated its share.
async fn die_in_between(world: &Keyed, victim: NodeId) -> Result<(), String> {
    let cluster = &world.cluster;
    let key = world.key.core.key;
    let others = cluster.others(&[victim]);
    let on = world.chance.pick(&others)?;
    let before = epoch_on(cluster, on, &key)?;
    let silent = move |_: NodeId, _: Lane, call: &[u8]| !says_activated(victim, call);
    cluster.network.deceive(victim, Arc::new(Keeps(silent)));
    begin(world, on, Action::RefreshKey { absent: Vec::new() }).await?;
    let committed = |cluster: &Cluster| Ok(epoch_on(cluster, on, &key)? > before);
    cluster.until("the refresh to be committed", committed).await?;
    drop(cluster.crash(victim).await?);
    cluster.network.repent(victim);
    cluster.settle().await?;
    for (on, _) in cluster.cores() {
        let activated = version_on(cluster, on, &key)?.certificate.map(|votes| votes.activated);
        if activated.is_none_or(|activated| activated.contains_key(&victim)) {
            return Err(format!("by node {on} the one that died activated its share before"));
        }
    }
    Ok(())
}

/// A node gives its shares to the others and is no member any more. It runs on.
pub(super) async fn drain(world: &Keyed, victim: NodeId) -> Result<(), String> {
    let others = world.cluster.others(&[victim]);
    let on = world.chance.pick(&others)?;
    let leave = Action::RemoveMember { id: victim, lost: false };
    let early = world.client.request(leave.clone(), None, &[]);
    match world.client.commit(on, &early).await? {
        Err(refusal) if refusal.code == ErrorCode::StillNeeded => {}
        answer => return Err(format!("a node whose shares are needed may leave: {answer:?}")),
    }
    reshare(world, on, without(&roster(world, on)?, &[victim]), &[]).await?;
    let needs_none = |cluster: &Cluster| {
        let tables = cluster.core(on)?.state_tables();
        Ok(members::needed_shares(&tables, victim).map_err(|e| e.to_string())? == 0)
    };
    world.cluster.until("nobody to need the shares of the node", needs_none).await?;
    world.client.change_members(on, leave).await?;
    // It may not hear any more that it left.
    world.cluster.dismiss(victim);
    until_settled(world).await
}

async fn relocate(world: &Keyed, moved: NodeId) -> Result<(), String> {
    let on = world.any_member()?;
    let address = |port| format!("elsewhere{moved}-{}:{port}", world.cluster.now_ms());
    let peer_address = address(7000);
    let client_address = address(7001);
    let action = Action::MoveMember { id: moved, peer_address: peer_address.clone(), client_address };
    let followed = world.client.change_members(on, action).await?;
    let known = followed.newest().members.get(&moved).map(|member| member.peer_address.clone());
    if known != Some(peer_address) {
        return Err(format!("clients are led to {known:?}"));
    }
    Ok(())
}

/// As many as can sign miss a refresh: the epoch before is open until they are back, or for ever where they are lost.
async fn miss(world: &Keyed) -> Result<(), String> {
    let cluster = &world.cluster;
    let key = world.key.core.key;
    let mut away = world.chance.shuffled(&roster(world, world.any_member()?)?);
    away.truncate(THRESHOLD);
    away.sort_unstable();
    let mut left = cluster.crash_all(&away).await?;
    world.cluster.until("the others to agree on a leader", Cluster::is_well).await?;
    let on = world.any_except(&away)?;
    let old = epoch_on(cluster, on, &key)?;
    begin(world, on, Action::RefreshKey { absent: away.clone() }).await?;
    until_reshared(&world.cluster, on, &world.key.core.key).await?;
    cluster.until("the others to have activated", |cluster| Ok(version_on(cluster, on, &key)?.is_final())).await?;
    // Long enough for everybody who is there to erase.
    sleep(4 * AGAIN).await;
    let open = open_epochs(cluster, on, &key)?;
    if !old.is_some_and(|old| open.contains(&old)) {
        return Err(format!("{away:?} have enough shares of epoch {old:?}, and open are {open:?}"));
    }
    if world.chance.between(0, 1) == 0 {
        for me in &away {
            let remains = left.remove(me).ok_or("a node left nothing behind")?;
            cluster.restart(*me, remains).await?;
        }
        until_healed(cluster, &key).await?;
        return cluster.until("no epoch to be open", |cluster| Ok(open_epochs(cluster, on, &key)?.is_empty())).await;
    }
    for me in &away {
        replace(world, *me).await?;
        world.cluster.until("the others to agree on a leader", Cluster::is_well).await?;
    }
    count_leaks(world, &away, 1).await
}

/// What the members say of shares that nobody will erase: of the key of this scenario, so many count for good.
async fn count_leaks(world: &Keyed, lost: &[NodeId], open: u64) -> Result<(), String> {
    let on = world.any_member()?;
    let departed = |cluster: &Cluster| -> Result<Vec<DepartedView>, String> {
        let view = members_view(&cluster.core(on)?.state_tables(), 0).map_err(|e| e.to_string())?;
        Ok(view.departed.into_iter().filter(|gone| lost.contains(&gone.id)).collect())
    };
    let counted = |cluster: &Cluster| Ok(departed(cluster)?.iter().all(|gone| gone.leaked > 0 && gone.open == open));
    let waited = world.cluster.until("the shares of lost nodes to be counted", counted).await;
    let shares = || version_on(&world.cluster, on, &world.key.core.key).map(|version| version.shares);
    waited.map_err(|why| format!("{why}; counted are {:?}, of {:?}", departed(&world.cluster), shares()))
}

/// Waits until Raft has the voters that administrators want.
async fn until_settled<K>(world: &World<K>) -> Result<(), String> {
    let settled =
        |_, core: &SimCore| Ok(members::voter_sets(&core.state_tables()).map_err(|e| e.to_string())?.is_settled());
    world.cluster.until("Raft to have moved", |cluster| cluster.all(settled)).await
}

/// Waits until everybody is there, and all know the same members.
async fn until_followed<K>(world: &World<K>) -> Result<(), String> {
    until_settled(world).await?;
    world.cluster.until("the cluster to be well", Cluster::is_well).await?;
    let version = world.client.followed().version();
    let known = |_, core: &SimCore| {
        Ok(records::cluster(&core.state_tables()).map_err(|e| e.to_string())?.membership >= version)
    };
    world.cluster.until("all nodes to know the members", |cluster| cluster.all(known)).await
}

/// Everybody there, everybody with a share, voters vote and learners do not, each node serves.
async fn peace(world: &Keyed) -> Result<(), String> {
    until_followed(world).await?;
    let cluster = &world.cluster;
    let key = world.key.core.key;
    let on = world.any_member()?;
    until_reshared(&world.cluster, on, &world.key.core.key).await?;
    world.refresh(on, &key).await?;
    // Whoever is lost owing an erasure leaks a share for good, and two such shares are the key.
    cluster.until("all members to have proved what they erased", |cluster| is_erased(world, cluster, on)).await?;
    until_roles(world, on).await?;
    world.sign_through(&world.chance.shuffled(&cluster.members()), b"in peace").await
}

/// Whether no member owes a proof of erasure for an epoch that signs no more.
fn is_erased(world: &Keyed, cluster: &Cluster, on: NodeId) -> Result<bool, String> {
    let version = version_on(cluster, on, &world.key.core.key)?;
    let members = cluster.members();
    let signs = version.core().map(|core| core.epoch);
    let old = version.shares.iter().filter(|set| Some(set.epoch) != signs);
    Ok(old.flat_map(ShareSet::owing).all(|node| !members.contains(&node)))
}

/// Waits until voters vote in Raft and learners do not, by what they say of themselves.
async fn until_roles(world: &Keyed, on: NodeId) -> Result<(), String> {
    let begun = Instant::now();
    let version = world.client.followed().version();
    loop {
        let view = world.client.follow(on, version).await?;
        let votes = |raft: &str| matches!(raft, "leader" | "follower");
        let odd = view.members.iter().find(|one| votes(&one.raft) != (one.member.role == MemberRole::Voter));
        let Some(odd) = odd else { return Ok(()) };
        if begun.elapsed() >= TIMEOUT {
            return Err(format!("`{}` is {} in Raft", odd.member.name, odd.raft));
        }
        sleep(AGAIN).await;
    }
}

//! Nodes of two releases: the same log gives the same state on all of them, the cluster goes over to other rules when all know
//! them and not while one does not, and a node that does not know them does not start.

use symbolon_protocol::error::{Detail, ErrorCode};
use symbolon_protocol::genesis::MemberRole;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::request::{Action, Grant, Role};
use symbolon_protocol::state::{LACKING, records, support_of};

use super::mixed::Mixed;
use super::world::World;
use crate::level_b::client::Client;
use crate::level_b::cluster::{Cluster, Shape};

/// The highest state version of the older release.
const OLD: u32 = NEW - 1;
/// That of the newer one: the version that added the rule by which this scenario tells them apart.
const NEW: u32 = 2;
/// Nodes that have the next release from the beginning.
const EARLY: usize = 2;
/// Holders that a signature needs, of the five nodes.
const THRESHOLD: usize = 3;
/// Requests before the upgrade.
const BEFORE: u32 = 1_000;
/// Requests after it.
const AFTER: u32 = 60;
/// Requests with one node gone.
const LAST: u32 = 10;

pub(super) async fn play(seed: u64) -> Result<String, String> {
    let world = World::found(seed, Shape::of(5))?;
    let World { cluster, chance, .. } = &world;
    let mut late = chance.shuffled(&cluster.members());
    let early = late.split_off(late.len().saturating_sub(EARLY));
    late.iter().for_each(|me| cluster.install(*me, OLD));
    early.iter().for_each(|me| cluster.install(*me, NEW));
    let world = world.start().await?.create_release_key(THRESHOLD).await?;
    let World { client, cluster, .. } = &world;

    let mut mixed = Mixed::new(&world);
    mixed.ask(BEFORE).await?;
    if !admits_operator(client, cluster, world.any_member()?).await? {
        return Err("a rule of the new version holds before the upgrade".to_owned());
    }
    cluster.settle().await?;
    cluster.compare_histories()?;

    // One after the other all get the next release. Until the last one has it the upgrade is refused, and says who lacks it.
    let mut know = early;
    for me in late {
        cluster.until("all members to say what they know", |cluster| all_said(cluster, &know)).await?;
        refused(client, world.any_member()?, &cluster.others(&know)).await?;
        renew(cluster, me, NEW).await?;
        know.push(me);
    }
    cluster.until("all members to know the next rules", |cluster| all_said(cluster, &know)).await?;
    if !all_at(cluster, OLD)? {
        return Err("the cluster left the old rules without an upgrade".to_owned());
    }
    let on = world.any_member()?;
    let committed = client.change(on, Action::UpgradeCluster { to: NEW }, None).await?;
    if committed.outcome != (Outcome::Upgraded { to: NEW }) {
        return Err(format!("an upgrade came out as {:?}", committed.outcome));
    }
    cluster.until("all nodes to go by the next rules", |cluster| all_at(cluster, NEW)).await?;
    if admits_operator(client, cluster, on).await? {
        return Err("a rule of the new version does not hold after the upgrade".to_owned());
    }
    join_outdated(client, cluster, on).await?;
    mixed.ask(AFTER).await?;
    cluster.settle().await?;
    cluster.compare_histories()?;

    // Somebody puts the old release back on one node: it does not start, and says what to do.
    let victim = world.any_member()?;
    let remains = cluster.crash(victim).await?;
    cluster.install(victim, OLD);
    let Err(why) = cluster.restart(victim, remains).await else {
        return Err(format!("node {victim} starts with a store whose rules it does not know"));
    };
    if !why.contains(&format!("state version {NEW}")) || !why.contains("install a newer release") {
        return Err(format!("node {victim} stopped, and does not say what to install: {why}"));
    }
    cluster.trace.note("stopped on purpose", why.as_bytes());
    cluster.until("the others to agree on a leader", Cluster::is_well).await?;
    mixed.ask(LAST).await?;
    cluster.settle().await?;
    cluster.compare_histories()?;
    cluster.report()
}

/// Puts another release on a node that runs.
async fn renew(cluster: &Cluster, me: NodeId, state_version: u32) -> Result<(), String> {
    let remains = cluster.crash(me).await?;
    cluster.install(me, state_version);
    cluster.restart(me, remains).await?;
    cluster.recover().await
}

/// A new member that runs the previous release receives no entries until it is upgraded.
async fn join_outdated(client: &Client, cluster: &Cluster, on: NodeId) -> Result<(), String> {
    let (id, member, store) = cluster.enrol(MemberRole::Learner)?;
    cluster.install(id, OLD);
    cluster.admit(id, client.change_members(on, Action::AddMember { id, member, store }).await?).await?;
    let end_ms = cluster.now_ms() + 5_000;
    cluster.until("several maintenance rounds", |cluster| Ok(cluster.now_ms() >= end_ms)).await?;
    if cluster.core(id)?.applied_index().is_some() {
        return Err(format!("node {id} was sent a log whose state version it does not support"));
    }
    renew(cluster, id, NEW).await
}

/// Whether an operator's identity is accepted for a node, which version 2 refuses. The node is removed again.
async fn admits_operator(client: &Client, cluster: &Cluster, on: NodeId) -> Result<bool, String> {
    let (id, member, store) = cluster.enrol(MemberRole::Learner)?;
    let grant = Grant { role: Role::Operator, keys: "*".to_owned() };
    client.change_members(on, Action::AddClient { name: member.name.clone(), key: member.key, grant }).await?;
    let request = client.request(Action::AddMember { id, member, store }, None, &[]);
    match client.commit(on, &request).await? {
        Ok(_) => client.change_members(on, Action::RemoveMember { id, lost: false }).await.map(|_| true),
        Err(refusal) if refusal.code == ErrorCode::AlreadyExists => Ok(false),
        Err(refusal) => Err(format!("a node with an operator's identity was refused for another reason: {refusal}")),
    }
}

/// Whether all nodes have heard from everybody what it knows, and exactly these know the next rules.
fn all_said(cluster: &Cluster, know: &[NodeId]) -> Result<bool, String> {
    for (_, core) in cluster.cores() {
        for me in cluster.members() {
            let said = support_of(&core.state_tables(), me).map_err(|e| e.to_string())?;
            let highest = if know.contains(&me) { NEW } else { OLD };
            if said.map(|said| said.highest) != Some(highest) {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

fn all_at(cluster: &Cluster, state_version: u32) -> Result<bool, String> {
    for (_, core) in cluster.cores() {
        if records::cluster(&core.state_tables()).map_err(|e| e.to_string())?.state_version != state_version {
            return Ok(false);
        }
    }
    Ok(true)
}

/// An upgrade must be refused, and name exactly these.
async fn refused(client: &Client, on: NodeId, lacking: &[NodeId]) -> Result<(), String> {
    let request = client.request(Action::UpgradeCluster { to: NEW }, None, &[]);
    let refusal = match client.commit(on, &request).await? {
        Err(refusal) if refusal.code == ErrorCode::VersionUnknown => refusal,
        answer => return Err(format!("an upgrade that some do not know was answered with {answer:?}")),
    };
    let mut lacking = lacking.to_vec();
    lacking.sort_unstable();
    let names = lacking.iter().map(|me| format!("node{me}")).collect();
    if refusal.details.get(LACKING) != Some(&Detail::List(names)) {
        return Err(format!("an upgrade is refused for others than {lacking:?}: {refusal}"));
    }
    client.cluster.trace.note("refused", refusal.message.as_bytes());
    Ok(())
}

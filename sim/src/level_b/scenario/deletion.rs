//! A pending deletion stops every use, survives crashes and resharing, and is undone whole. One that is waited out erases
//! every share and PRF key, also that of a holder that was away.

use std::time::Duration;

use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{KeyId, KeyVersion};
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::request::{Action, DeletionCommand, Setting, VersionSelector};
use tokio::time::sleep;

use super::archive::{Archive, DERIVE_KEY, DataWorld};
use super::ciphertexts::power_cycle;
use super::keys::version_on;
use super::world::World;
use crate::level_b::client::plan;
use crate::level_b::cluster::{Shape, name};
use crate::level_b::evaluation::checks::{Bug, WITHDRAWN};
use crate::level_b::evaluation::{Failure, Route};

const VOTERS: u16 = 3;
/// Longer than the faults before the deletion is cancelled.
const LONG_WAIT: Duration = Duration::from_secs(120);
const SHORT_WAIT: Duration = Duration::from_secs(5);

pub(super) async fn play(seed: u64, bug: Option<Bug>) -> Result<String, String> {
    let world = World::found(seed, Shape::of(VOTERS))?.start_for_data(bug).await?;
    let cluster = &world.cluster;
    let admin = world.admin();
    let mut archive = Archive::create(&world, 2, None).await?;
    let key = archive.derive;
    world.set(Setting::PostQuantum, true).await?;
    world.rotate(key, 2).await?;
    archive.check(admin).await?;

    let erased_at = tokio::time::Instant::now() + LONG_WAIT;
    delete(&world, key, LONG_WAIT).await?;
    power_cycle(&world, &world.chance.shuffled(&cluster.members()).split_off(world.chance.below(VOTERS.into())))
        .await?;
    cluster.recover().await?;
    let resume = world.about(Action::ResumeKey, key, VersionSelector::All);
    if world.client.commit(world.any_member()?, &resume).await?.is_ok() {
        return Err("a deleted key was resumed".to_owned());
    }
    world.reshare_all(&plan(cluster.members(), 2)?).await?;
    check_unusable(&world, key).await?;
    world.commit(DeletionCommand::Undelete { companion: None }, Some(key)).await?;
    world.commit(Action::ResumeKey, Some(key)).await?;
    tokio::time::sleep_until(erased_at + SHORT_WAIT).await;
    archive.check(admin).await?;

    let shares = cluster.shares()?.len();
    let away = world.any_member()?;
    if bug == Some(Bug::KeepsSlots) {
        cluster.node(world.any_except(&[away])?)?.vault.keep_slots();
    }
    delete(&world, key, SHORT_WAIT).await?;
    let remains = cluster.crash(away).await?;
    sleep(SHORT_WAIT * 2).await;
    cluster.restart(away, remains).await?;
    // Each holder has a share of both versions.
    let left = shares.saturating_sub(2 * usize::from(VOTERS));
    cluster
        .until("every share to be erased", |cluster| {
            let is_destroyed = cluster.all(|on, _| Ok(version_on(cluster, on, &key)?.state == KeyState::Destroyed))?;
            Ok(is_destroyed && cluster.shares()?.len() <= left && cluster.prf_keys()?.is_empty())
        })
        .await?;
    archive.add_ciphertext(admin).await?;
    archive.check_ciphertexts(admin, 1).await?;
    world.report(None).await
}

async fn delete(world: &DataWorld, key: KeyId, wait: Duration) -> Result<(), String> {
    let command =
        DeletionCommand::Delete { confirm: name(DERIVE_KEY)?, wait_ms: wait.as_secs() * 1_000, companion: None };
    if !world.library().has(Bug::LostDeletion) {
        world.client.withdraw_by(world.any_member()?, &world.about(command, key, VersionSelector::All)).await?;
    }
    check_unusable(world, key).await
}

async fn check_unusable(world: &DataWorld, key: KeyId) -> Result<(), String> {
    for on in world.cluster.members() {
        match world.admin().by(Route::First(on)).derive(key, KeyVersion::FIRST, "path").await {
            Err(Failure::Refused(refusal)) if refusal.code == ErrorCode::WrongState => {}
            other => return Err(format!("{WITHDRAWN}: a deleted key answered {:?}", other.map(drop))),
        }
    }
    Ok(())
}

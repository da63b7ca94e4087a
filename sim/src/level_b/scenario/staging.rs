//! Under `backup-require`, a new version serves nothing until enough holders have dealt it, whichever nodes crash.

use symbolon_protocol::id::{KeyId, KeyVersion};
use symbolon_protocol::request::Setting;
use symbolon_protocol::state::secrets::DEFAULT_KEY;

use super::archive::{Archive, DataWorld, tenant};
use super::ciphertexts::power_cycle;
use super::escrow::{Service, stage, staged};
use super::world::World;
use crate::level_b::cluster::Shape;
use crate::level_b::evaluation::checks::{Bug, STAGED_UNUSED};

const VOTERS: u16 = 3;

pub(super) async fn play(seed: u64, bug: Option<Bug>) -> Result<String, String> {
    let world = World::found(seed, Shape::of(VOTERS))?.start_for_data(bug).await?;
    let cluster = &world.cluster;
    let mut service = Service::start(&world).await?;
    let mut archive = Archive::create(&world, 2, None).await?;
    let key = archive.encrypt;
    archive.add_ciphertext(world.admin()).await?;
    world.set(Setting::BackupRequire, true).await?;

    let next = stage(&world, key).await?;
    check_encrypts_under(&world, key, KeyVersion::FIRST).await?;
    power_cycle(&world, &cluster.members()).await?;
    cluster.recover().await?;
    check_encrypts_under(&world, key, KeyVersion::FIRST).await?;

    // One of the two holders that deal may have cheated, so their dealings do not promote the version.
    let away = world.any_member()?;
    let remains = cluster.take_down(away).await?;
    service.step().await?;
    cluster.settle().await?;
    if !cluster.all(|on, _| Ok(staged(cluster, on, &key)? == Some(next)))? {
        return Err(format!("{STAGED_UNUSED}: the dealings of two holders promoted version {next}"));
    }
    check_encrypts_under(&world, key, KeyVersion::FIRST).await?;
    cluster.restart(away, remains).await?;
    cluster.recover().await?;

    service.step().await?;
    world.certify_all(DEFAULT_KEY).await?;
    check_encrypts_under(&world, key, next).await?;
    archive.check(world.admin()).await?;
    world.report(None).await
}

async fn check_encrypts_under(world: &DataWorld, key: KeyId, expected: KeyVersion) -> Result<(), String> {
    match world.admin().encrypt(key, b"data", &tenant("any"), 0).await?.header.version {
        used if used == expected => Ok(()),
        used => Err(format!("{STAGED_UNUSED}: version {used} encrypted in place of version {expected}")),
    }
}

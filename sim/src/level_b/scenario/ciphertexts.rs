//! Data outlives everything that happens to its key: expiry, rotations, refreshes that faults interrupt, resharing, and the
//! replacement of every node. A client works all the while, and everything is checked again after each step.

use std::cell::Cell;
use std::time::Duration;

use futures::future::try_join;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{KeyId, NodeId};
use symbolon_protocol::request::{Action, Setting};
use tokio::time::sleep;

use super::archive::{Archive, DataWorld, expect, path, tenant};
use super::churn::replace_member;
use super::world::World;
use crate::level_b::client::plan;
use crate::level_b::cluster::Shape;
use crate::level_b::evaluation::checks::DECRYPTS;
use crate::level_b::evaluation::{Failure, Route};
use crate::level_b::types::without;

const VOTERS: u16 = 4;
/// Calls and answers that are lost, of a thousand each.
const LOST: u64 = 2;
/// How long the first version of the encryption key is active.
const LIFETIME_MS: u64 = 15_000;
/// How far a refresh is when a fault strikes, milliseconds.
const MIDDLE_MS: (u64, u64) = (0, 100);
/// How long a fault lasts, milliseconds.
const FAULT_MS: (u64, u64) = (500, 3_000);
/// The client's pause between two rounds, milliseconds.
const PAUSE_MS: (u64, u64) = (0, 1_500);

#[derive(Clone, Copy, Debug)]
enum Step {
    /// Every key gets a new version.
    Rotate,
    /// Every version moves to other holders.
    Reshare,
    /// A fault strikes during a refresh.
    Refresh(Fault),
    /// The oldest member loses its disk, and a new node takes its place.
    Replace,
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    Crash,
    LeaderCutOff,
    Blackout,
}

pub(super) async fn play(seed: u64) -> Result<String, String> {
    let world = World::found(seed, Shape::of(VOTERS))?.start_for_data(None).await?;
    world.cluster.network.lose(LOST);
    let mut archive = Archive::create(&world, 2, Some(LIFETIME_MS)).await?;
    // The first versions are classical, and the later ones are not.
    world.set(Setting::PostQuantum, true).await?;
    expire(&world, &mut archive).await?;

    let mut steps = vec![Step::Rotate, Step::Reshare];
    steps.extend([Fault::Crash, Fault::LeaderCutOff, Fault::Blackout].map(Step::Refresh));
    steps.extend([Step::Replace; VOTERS as usize]);
    for (number, step) in world.chance.shuffled(&steps).into_iter().enumerate() {
        world.cluster.trace.note("step", format!("{step:?}").as_bytes());
        let over = Cell::new(false);
        let keys = archive.keys();
        let encrypt = archive.encrypt;
        let taken = async {
            match step {
                Step::Rotate => {
                    for key in keys {
                        world.rotate(key, any_threshold(&world)).await?;
                    }
                }
                Step::Reshare => reshare(&world).await?,
                Step::Refresh(fault) => refresh(&world, fault).await?,
                Step::Replace => replace(&world, encrypt).await?,
            }
            over.set(true);
            Ok(())
        };
        let worked = try_join(taken, keep_working(&world, &mut archive, number, &over)).await;
        worked.map_err(|why| format!("during {step:?}: {why}"))?;
        world.cluster.recover().await?;
        archive.check(world.admin()).await.map_err(|why| format!("after {step:?}: {why}"))?;
    }
    world.report(None).await
}

/// An expired version decrypts, and encrypts nothing new.
async fn expire(world: &DataWorld, archive: &mut Archive<'_>) -> Result<(), String> {
    let admin = world.admin();
    archive.add_ciphertext(admin).await?;
    archive.put_secret(admin, path("first")?).await?;
    sleep(Duration::from_millis(LIFETIME_MS)).await;
    match admin.encrypt(archive.encrypt, b"too late", &tenant("late"), 0).await {
        Err(Failure::Refused(refusal)) if refusal.code == ErrorCode::WrongState => {}
        other => return Err(format!("an expired version answered {other:?} to an encryption")),
    }
    archive.check(admin).await?;
    world.rotate(archive.encrypt, 2).await?;
    world.cluster.settle().await
}

/// Every operation must succeed in the end, through whichever node answers.
async fn keep_working(
    world: &DataWorld,
    archive: &mut Archive<'_>,
    step: usize,
    over: &Cell<bool>,
) -> Result<(), String> {
    let admin = world.admin();
    while !over.get() {
        archive.add_ciphertext(admin).await?;
        archive.check_ciphertexts(admin, 2).await?;
        archive.put_secret(admin, path(&format!("step/{step}"))?).await?;
        sleep(world.chance.time(PAUSE_MS)).await;
    }
    Ok(())
}

/// Either leaves a holder to spare.
fn any_threshold(world: &DataWorld) -> usize {
    2 + world.chance.below(2)
}

async fn reshare(world: &DataWorld) -> Result<(), String> {
    let mut roster = world.chance.shuffled(&world.cluster.members());
    let threshold = any_threshold(world);
    roster.truncate(threshold + 1);
    world.reshare_all(&plan(roster, threshold)?).await
}

async fn refresh(world: &DataWorld, fault: Fault) -> Result<(), String> {
    let World { cluster, chance, .. } = world;
    let on = world.any_member()?;
    let version = chance.pick(&world.versions())?;
    world.begin(on, &Action::RefreshKey { absent: Vec::new() }, version).await?;
    sleep(chance.time(MIDDLE_MS)).await;
    match fault {
        Fault::Crash => power_cycle(world, &[world.any_member()?]).await?,
        Fault::Blackout => power_cycle(world, &cluster.members()).await?,
        Fault::LeaderCutOff => {
            let leader = [cluster.leader()?];
            cluster.network.part(&leader, &cluster.others(&leader));
            sleep(chance.time(FAULT_MS)).await;
            cluster.network.heal();
        }
    }
    cluster.recover().await?;
    world.until_reshared(on, version).await
}

pub(super) async fn power_cycle(world: &DataWorld, victims: &[NodeId]) -> Result<(), String> {
    let left = world.cluster.crash_all(victims).await?;
    sleep(world.chance.time(FAULT_MS)).await;
    for (node, remains) in left {
        world.cluster.restart(node, remains).await?;
    }
    Ok(())
}

/// The new node is asked as soon as it runs. It has not applied the log yet, and must not refuse for good because of that.
async fn replace(world: &DataWorld, key: KeyId) -> Result<(), String> {
    let cluster = &world.cluster;
    let admin = world.admin();
    let before = world.cluster.members();
    let plaintext = admin.plaintext();
    let context = tenant("newcomer");
    let ciphertext = admin.encrypt(key, &plaintext, &context, 0).await?;
    let oldest = *before.first().ok_or("there are no members")?;
    cluster.take_down(oldest).await?;
    let ask_newcomer = async {
        let newcomer = || without(&cluster.running(), &before).pop();
        cluster.until("the new node to run", |_| Ok(newcomer().is_some())).await?;
        let user = admin.by(Route::First(newcomer().ok_or("the new node stopped")?));
        expect(DECRYPTS, "decryption through a new node", user.decrypt(&ciphertext, &context).await, &plaintext)
    };
    try_join(replace_member(world, oldest), ask_newcomer).await?;
    world.reshare_all(&plan(world.cluster.members(), any_threshold(world))?).await
}

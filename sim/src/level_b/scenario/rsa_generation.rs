//! Three nodes generate an RSA key of 2048 bits. One of them loses power in the first attempt, and all in the second.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, Mutex};

use futures::future::{Either, select};
use symbolon_node::core::types::Lane;
use symbolon_protocol::generate::FaultKind;
use symbolon_protocol::id::{Digest, KeyId, NodeId};
use symbolon_protocol::peer::PeerCall;
use symbolon_protocol::request::{Action, DeletionRules, KeyCommand, KeyPolicy, Suite};
use symbolon_protocol::schema::replicated;
use symbolon_protocol::suite::RsaSize;
use symbolon_protocol::table::read;
use symbolon_protocol::wire::decode;

use super::keys::{epoch_on, until_healed, version_on};
use super::world::World;
use crate::level_b::client::plan;
use crate::level_b::cluster::{Shape, name};
use crate::level_b::environment::recent_draws;
use crate::level_b::network::Deceit;
use crate::level_b::types::lock;
use crate::level_b::wiretap::Secrets;
use crate::rsa_seeds;

const SIZE: RsaSize = RsaSize::Bits2048;
/// The rounds in which power may fail: those of the first two batches, and so before any key can be done.
const CRASH_ROUNDS: (u64, u64) = (4, 20);

/// What the nodes have sent in one attempt.
struct Observed {
    attempt: Digest,
    round: u32,
    reveals: BTreeMap<(NodeId, NodeId), Vec<u8>>,
}

/// Watches the calls of one node, and alters none.
struct Observer(NodeId, Arc<Mutex<Vec<Observed>>>);

impl Deceit for Observer {
    fn calls(&self, to: NodeId, _: Lane, call: Vec<u8>) -> Option<Vec<u8>> {
        let Ok(PeerCall::GenerationRound(message)) = decode(&call) else { return Some(call) };
        let mut attempts = lock(&self.1);
        if attempts.iter().all(|known| known.attempt != message.attempt) {
            attempts.push(Observed { attempt: message.attempt, round: 0, reveals: BTreeMap::new() });
        }
        let observed = attempts.iter_mut().find(|known| known.attempt == message.attempt)?;
        observed.round = observed.round.max(message.round);
        if message.round == 0 {
            // Reveals are sealed, so they are taken from what the sender has just drawn. Node 1 is party 0.
            let session = rsa_seeds::session(&message.attempt, SIZE.bits());
            let [from, receiver] = [self.0, to].map(|node| (node.get() - 1) as u8);
            let reveal =
                || rsa_seeds::reveal_among(&session, 2, from, receiver, message.payload.expose(), &recent_draws());
            observed.reveals.entry((self.0, to)).or_insert_with(reveal);
        }
        Some(call)
    }
}

pub(super) async fn play(seed: u64) -> Result<String, String> {
    let world = World::found(seed, Shape::of(3))?;
    world.cluster.trace.wiretap.start();
    let world = world.start().await?;
    let members = world.cluster.members();
    let attempts: Arc<Mutex<Vec<Observed>>> = Arc::default();
    for node in &members {
        world.cluster.network.deceive(*node, Arc::new(Observer(*node, Arc::clone(&attempts))));
    }
    let round_of = |attempt: usize| lock(&attempts).get(attempt).map(|observed| u64::from(observed.round));
    let on = world.any_member()?;
    let key = begin(&world, on).await?;

    for (attempt, victims) in [vec![world.any_member()?], members.clone()].into_iter().enumerate() {
        let round = world.chance.between(CRASH_ROUNDS.0, CRASH_ROUNDS.1);
        world.cluster.until("a round to crash in", |_| Ok(round_of(attempt) >= Some(round))).await?;
        for (victim, remains) in world.cluster.crash_all(&victims).await? {
            world.cluster.restart(victim, remains).await?;
        }
    }
    let wiretap = &world.cluster.trace.wiretap;
    if let Some(found) = wiretap.search(&secrets(&lock(&attempts), &members)?, None)? {
        return Err(format!("the search found {found}"));
    }
    let mut control = Secrets::default();
    lock(&attempts).iter().for_each(|observed| control.add("an attempt's digest", observed.attempt.as_bytes()));
    wiretap.search(&control, None)?.ok_or("the search does not even find what every message has")?;

    let is_done = || epoch_on(&world.cluster, on, &key).is_ok_and(|epoch| epoch.is_some());
    while !is_done() {
        let before = round_of(2);
        world.cluster.until("the next round", |_| Ok(is_done() || round_of(2) > before)).await?;
        wiretap.forget_messages();
    }
    until_healed(&world.cluster, &key).await?;
    let version = version_on(&world.cluster, on, &key)?;
    let faults = Vec::from_iter(version.attempts.iter().filter_map(|attempt| attempt.fault));
    if faults != [FaultKind::Restarted; 2] {
        return Err(format!("two attempts should have ended by a restart: {:?}", version.attempts));
    }

    world.cluster.network.lose(0);
    let certificate = world.certificate(on, "release").await?;
    let world = world.with_key(certificate);
    world.all_pairs_sign().await?;
    world.refresh(on, &key).await?;
    world.all_pairs_sign().await?;
    match world.cluster.trace.wiretap.search_disks(&secrets(&lock(&attempts), &members)?) {
        Some(kind) => Err(format!("{kind} was written to a disk")),
        None => world.cluster.report(),
    }
}

/// Asks for the key, and leaves once the log has it.
pub(super) async fn begin(world: &World, on: NodeId) -> Result<KeyId, String> {
    let name = name("release")?;
    let row = replicated::key_name(&name);
    let plan = plan(world.cluster.members(), 2)?;
    let policy = KeyPolicy::default();
    let tags = BTreeMap::new();
    let action =
        Action::CreateKey { name, suite: Suite::Ed25519, plan, tags, expires_ms: None, policy, ceremony: None };
    let rules = DeletionRules::default();
    let create = KeyCommand::CreateRsa { size: SIZE, rules, no_backup: false, parent: None, action };
    let request = world.client.command(create.into());
    let id = || read::<KeyId>(&world.cluster.core(on)?.state_tables(), &row).map_err(|fault| fault.to_string());
    let asked = pin!(world.client.commit(on, &request));
    let logged = pin!(world.cluster.until("the generation to begin", |_| Ok(id()?.is_some())));
    match select(logged, asked).await {
        Either::Left((logged, _)) => logged?,
        Either::Right((answer, _)) => drop(answer?.map_err(|refusal| refusal.to_string())?),
    }
    id()?.ok_or_else(|| "the key has no name".to_owned())
}

/// The seeds of all attempts, and the contributions to them.
fn secrets(attempts: &[Observed], members: &[NodeId]) -> Result<Secrets, String> {
    let mut secrets = Secrets::default();
    for Observed { attempt, reveals, .. } in attempts {
        let revealed =
            |from: usize, to: usize| Some(reveals.get(&(*members.get(from)?, *members.get(to)?))?.as_slice());
        let groups = rsa_seeds::groups(&rsa_seeds::session(attempt, SIZE.bits()), 2, revealed);
        for group in groups.ok_or("a contribution was not observed")? {
            secrets.add("a seed", &group.seed);
            group.contributions.iter().for_each(|contribution| secrets.add("a contribution", contribution));
        }
    }
    Ok(secrets)
}

//! The seats of 3-of-5 versions move among seven nodes. No node ever has two, and the data stays readable.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_protocol::evaluate::{Ciphertext, Operation, Request, logged_context};
use symbolon_protocol::id::{KeyId, KeyVersion, NodeId};
use symbolon_protocol::internal::envelope::{Proved, Recipient, forge_reply};
use symbolon_protocol::request::{Action, KeyCommand, QuantumThreshold, VersionSelector};
use symbolon_protocol::sign::HolderShare;

use super::archive::{Archive, DataWorld, KEY_NAMES, tenant};
use super::keys::numbered_version_on;
use super::post_quantum::endure;
use super::world::World;
use crate::level_b::byzantine::ENVELOPE_LIES;
use crate::level_b::client::plan;
use crate::level_b::cluster::Shape;
use crate::level_b::environment::SharedRng;
use crate::level_b::evaluation::checks::{Bug, ONE_SEAT, QUANTUM_THRESHOLD};
use crate::level_b::evaluation::proved_in;

const THRESHOLD: usize = 3;
const SEATS: usize = 5;
/// The PRF keys of one seat, out of five.
const KEYS_OF_A_SEAT: usize = 4;
const MOVES: usize = 8;

pub(super) async fn play(seed: u64, bug: Option<Bug>) -> Result<String, String> {
    let world = World::found(seed, Shape { learners: 2, ..Shape::of(5) })?.start_for_data(bug).await?;
    let World { cluster, chance, .. } = &world;
    cluster.network.lose(0);
    let mut archive = Archive::create(&world, THRESHOLD, None).await?;
    let roster = Vec::from_iter(chance.shuffled(&cluster.members()).into_iter().take(SEATS));
    give_seats(&world, archive.derive, &roster).await?;
    let version = give_seats(&world, archive.encrypt, &roster).await?;
    archive.add_ciphertext(world.admin()).await?;
    let recorded = world.admin().encrypt(archive.encrypt, b"recorded", &tenant("a"), 0).await?;

    let [name, ..] = KEY_NAMES;
    let mut moving = Moving::new(&world, (name, archive.encrypt, version), KEYS_OF_A_SEAT);
    moving.check()?;
    for _ in 0..MOVES {
        moving.change_roster(Vacancies::Sometimes).await?;
    }
    moving.attack(&recorded)?;
    archive.check(world.admin()).await?;

    // A liar counts as absent, so writing needs every seat filled.
    while moving.roster()?.len() < SEATS {
        moving.change_roster(Vacancies::Sometimes).await?;
    }
    let liar = [chance.pick(&moving.roster()?)?];
    for lie in chance.shuffled(&ENVELOPE_LIES) {
        endure(&world, &mut archive, &liar, lie).await.map_err(|why| format!("{lie:?}: {why}"))?;
    }
    world.report(None).await
}

/// Rotates a key to a version with seats, and returns that.
async fn give_seats(world: &DataWorld, key: KeyId, roster: &[NodeId]) -> Result<KeyVersion, String> {
    let on = world.any_member()?;
    let action = Action::RotateKey { plan: plan(roster.to_vec(), THRESHOLD)?, expires_ms: None };
    let rotate = KeyCommand::RotateWithSeats { quantum_threshold: QuantumThreshold::Auto, action };
    let view = world
        .client
        .generate(on, &key.to_string(), || world.about(rotate.clone(), key, VersionSelector::Active))
        .await?;
    world.certify(on, &view).await?;
    world.cluster.settle().await?;
    view.current.ok_or_else(|| "a rotated key has no current version".to_owned())
}

/// Whether a holder may leave without a successor.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Vacancies {
    Never,
    Sometimes,
}

/// A version whose seats move.
pub(super) struct Moving<'a> {
    world: &'a DataWorld,
    name: &'a str,
    key: KeyId,
    version: KeyVersion,
    /// How many PRF keys or pieces one seat has.
    keys_of_a_seat: usize,
    /// Every one of them that each machine has ever stored.
    seen: BTreeMap<NodeId, BTreeSet<[u8; 32]>>,
}

impl<'a> Moving<'a> {
    pub(super) const fn new(
        world: &'a DataWorld,
        (name, key, version): (&'a str, KeyId, KeyVersion),
        keys_of_a_seat: usize,
    ) -> Self {
        Self { world, name, key, version, keys_of_a_seat, seen: BTreeMap::new() }
    }

    pub(super) fn roster(&self) -> Result<Vec<NodeId>, String> {
        let cluster = &self.world.cluster;
        Ok(numbered_version_on(cluster, cluster.leader()?, &self.key, self.version)?.roster)
    }

    /// Asks to drain a random holder, or to give its seat or an empty one to a random other node, which may crash at once.
    pub(super) async fn change_roster(&mut self, vacancies: Vacancies) -> Result<(), String> {
        let World { cluster, chance, .. } = self.world;
        let mut roster = chance.shuffled(&self.roster()?);
        let newcomer = self.world.any_except(&roster)?;
        let is_full = roster.len() == SEATS;
        roster.truncate(SEATS - 1);
        if !is_full || vacancies == Vacancies::Never || chance.pick(&[true, true, false])? {
            roster.push(newcomer);
        }
        let on = self.world.any_except(&[newcomer])?;
        let version = (self.key, self.version);
        let action = Action::ReshareKey { plan: plan(roster.clone(), THRESHOLD)?, absent: Vec::new() };
        match self.world.begin(on, &action, version).await {
            Err(why) if why.contains("no node may ever have two") => {
                cluster.trace.note("a second seat was refused", b"");
                return Ok(());
            }
            begun => begun?,
        }
        if chance.pick(&[true, false])? {
            let remains = cluster.crash(newcomer).await?;
            self.world.until_reshared(on, version).await?;
            cluster.restart(newcomer, remains).await?;
            cluster.recover().await?;
        }
        let is_healed = |on, _: &_| {
            let record = numbered_version_on(cluster, on, &self.key, self.version)?;
            Ok(record.is_final() && record.core().is_some_and(|core| core.holders == core.roster))
        };
        self.world.until_reshared(on, version).await?;
        cluster.until("every seat to be filled", |cluster| cluster.all(is_healed)).await?;
        self.world.certify_all(self.name).await?;
        self.check()
    }

    /// Tries to open a ciphertext with all that each machine has ever stored, and then with that of two.
    fn attack(&self, ciphertext: &Ciphertext) -> Result<(), String> {
        for (machine, keys) in &self.seen {
            if self.opens(ciphertext, keys)? {
                return Err(format!("{QUANTUM_THRESHOLD}: the keys of node {machine} open a ciphertext"));
            }
        }
        let holders = self.roster()?.into_iter().take(2);
        let pooled = holders.filter_map(|holder| self.seen.get(&holder)).flatten().copied().collect();
        self.opens(ciphertext, &pooled)?
            .then_some(())
            .ok_or_else(|| format!("{QUANTUM_THRESHOLD}: two seats open nothing"))
    }

    /// Plays every holder with its share on the curve, and with zeros for the PRF keys that are not `stolen`.
    fn opens(&self, ciphertext: &Ciphertext, stolen: &BTreeSet<[u8; 32]>) -> Result<bool, String> {
        let World { cluster, client, chance, .. } = self.world;
        let record = numbered_version_on(cluster, cluster.leader()?, &self.key, self.version)?;
        let core = record.core().ok_or("the version has no shares")?;
        let rng = &mut SharedRng::new(chance.bytes());
        let recipient = Recipient::generate(&client.identity, &core.cluster, rng);
        let session = recipient
            .session(Operation::Decrypt, vec![ciphertext.header.item(tenant("a"))])
            .map_err(|e| e.to_string())?;
        let items = session.messages();
        let messages = Vec::from_iter(items.iter().map(|item| item.0.as_slice()));
        let signed = client.signed(
            session.command().into(),
            Some(self.key),
            VersionSelector::Number(self.version),
            &messages,
            logged_context(session.items()),
        );
        let request = signed
            .verify_command(&core.cluster)
            .and_then(|verified| Request::new(verified, &items))
            .map_err(|e| e.to_string())?;

        let mut replies = Vec::new();
        for holder in &core.holders {
            let secret = cluster.share_on(*holder, core)?;
            let keys = secret.prf_keys(core, *holder).ok_or("a share lacks its PRF keys")?;
            let guesses = Vec::from_iter(keys.iter().map(|key| stolen.get(key).copied().unwrap_or_default()));
            let share = HolderShare::new(*holder, (*secret.expose()).into(), core).map_err(|e| e.to_string())?;
            replies.extend(forge_reply(recipient.offer(), &request, share, &guesses, 1, &client.identity, rng));
        }
        let digest = request.digest();
        let proved = proved_in(&recipient, (digest, &session), &replies);
        let outputs =
            Proved::combine(core, &digest, &proved).map_err(|flaw| format!("the forged replies are {flaw:?}"))?;
        Ok(outputs.iter().any(|output| ciphertext.clone().unwrap_seed(output).is_ok()))
    }

    pub(super) fn check(&mut self) -> Result<(), String> {
        let cluster = &self.world.cluster;
        let roster = self.roster()?;
        for node in &cluster.members() {
            // With the bug, the first two holders are one machine.
            let is_alias = self.world.library().has(Bug::ForgetsSeats) && roster.get(1) == Some(node);
            let machine = roster.first().filter(|_| is_alias).unwrap_or(node);
            let seen = self.seen.entry(*machine).or_default();
            seen.extend(cluster.prf_keys_on(*node, &self.key)?);
            if ![0, self.keys_of_a_seat].contains(&seen.len()) {
                return Err(format!("{ONE_SEAT}: node {machine} has had {} PRF keys", seen.len()));
            }
        }
        Ok(())
    }
}

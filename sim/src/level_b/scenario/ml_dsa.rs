//! What only ML-DSA keys go through: a lying generator, moving seats, the cap on attempts, and repeated randomness.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use symbolon_node::core::types::Lane;
use symbolon_node::store::{Column, Store as _};
use symbolon_protocol::id::{Digest, KeyVersion, NodeId};
use symbolon_protocol::internal::ml_dsa::{ATTEMPTS_PER_SIGNATURE, ATTEMPTS_PER_VERSION};
use symbolon_protocol::multiparty::Message;
use symbolon_protocol::peer::PeerCall;
use symbolon_protocol::request::Setting;
use symbolon_protocol::schema::private;
use symbolon_protocol::suite::KeySuite;
use symbolon_protocol::wire::{decode, encode};
use tokio::time::sleep;

use super::seats::{Moving, Vacancies};
use super::suites::Cheater;
use super::world::{Keyed, World};
use crate::invariants::NONCE_ONCE;
use crate::level_b::client::plan;
use crate::level_b::cluster::Shape;
use crate::level_b::network::Deceit;
use crate::level_b::types::lock;

const SEATS: usize = 5;
/// The pieces of one seat, out of ten.
pub(super) const PIECES_OF_A_SEAT: usize = 6;
const GENERATION_ROUNDS: u64 = 4;
const MOVES: usize = 5;
/// After this, every signer has ended a failed session, and has taken back the attempts that it did not make.
const SESSION_END: Duration = Duration::from_secs(30);
/// Of a session's messages, only commitments and responses are longer.
const SHORT_MESSAGE_BYTES: usize = 1_000;

/// Five of seven nodes generate a 3-of-5 key, and one of them lies in the round that the seed names. The seats then move,
/// and any three sign.
pub(super) async fn play_seats(seed: u64) -> Result<String, String> {
    let world = World::found(seed, Shape { learners: 2, ..Shape::of(5) })?.start_for_data(None).await?;
    let World { cluster, chance, .. } = &world;
    cluster.network.lose(0);
    world.set(Setting::MlDsa, true).await?;
    let roster = Vec::from_iter(chance.shuffled(&cluster.members()).into_iter().take(SEATS));
    let [liar, victim, ..] = *chance.shuffled(&roster) else { return Err("the roster is too short".to_owned()) };
    let lie = Arc::new(FalseGenerator { round: seed % GENERATION_ROUNDS, victim, attempts: Mutex::default() });
    cluster.network.deceive(liar, Arc::clone(&lie) as _);
    let key = world.create_with_suite(KeySuite::MlDsa44, plan(roster, 3)?, BTreeMap::new()).await?;
    cluster.network.repent(liar);
    if lock(&lie.attempts).len() < 2 {
        return Err(format!("the lie of node {liar} failed no attempt"));
    }
    let is_tidy = |on, _: &_| Ok(cluster.prf_keys_on(on, &key.core.key)?.len() <= PIECES_OF_A_SEAT);
    cluster.until("the pieces of the failed attempt to be erased", |cluster| cluster.all(is_tidy)).await?;

    let mut moving = Moving::new(&world, ("release", key.core.key, KeyVersion::FIRST), PIECES_OF_A_SEAT);
    moving.check()?;
    for _ in 0..MOVES {
        moving.change_roster(Vacancies::Never).await?;
    }
    let holders = chance.shuffled(&moving.roster()?);

    let world = world.with_key(key);
    let [on, _, _, first, second] = *holders else { return Err(format!("the holders are {holders:?}")) };
    world.cluster.crash_all(&[first, second]).await?;
    world.signers_through(on).await?;
    world.cluster.report()
}

/// Tells one node something else than the others, in one round of the first attempt.
struct FalseGenerator {
    round: u64,
    victim: NodeId,
    /// The attempts so far.
    attempts: Mutex<Vec<Digest>>,
}

impl Deceit for FalseGenerator {
    fn calls(&self, to: NodeId, _: Lane, mut call: Vec<u8>) -> Option<Vec<u8>> {
        let Ok(PeerCall::GenerationRound(message)) = decode(&call) else { return Some(call) };
        let mut attempts = lock(&self.attempts);
        if !attempts.contains(&message.attempt) {
            attempts.push(message.attempt);
        }
        let is_first = attempts.first() == Some(&message.attempt);
        if is_first && to == self.victim && u64::from(message.round) == self.round {
            // The payload comes last. Every word of it changes, since the victim checks only those of its own pieces.
            call.iter_mut().rev().take(message.payload.expose().len()).step_by(32).for_each(|byte| *byte ^= 1);
        }
        Some(call)
    }
}

/// Keeps the commitments and responses that a node sends.
#[derive(Default)]
struct Recorder(Mutex<Vec<Message>>);

impl Deceit for Recorder {
    fn calls(&self, _: NodeId, _: Lane, call: Vec<u8>) -> Option<Vec<u8>> {
        if let Ok(PeerCall::Session(message)) = decode(&call)
            && message.body.0.len() > SHORT_MESSAGE_BYTES
        {
            lock(&self.0).push(message);
        }
        Some(call)
    }
}

impl Keyed {
    fn attempts_row(&self) -> Vec<u8> {
        private::version_uses(&self.key.core.key, self.key.core.version)
    }

    fn attempts_of(&self, holder: NodeId) -> Result<u64, String> {
        let stored = self.cluster.node(holder)?.store.get(Column::Private, &self.attempts_row());
        stored.map_err(|e| e.to_string())?.map_or(Ok(0), |bytes| decode(&bytes)).map_err(|e| e.to_string())
    }

    async fn set_attempts(&self, count: u64) -> Result<(), String> {
        for holder in self.cluster.members() {
            self.write_private(holder, |batch| batch.put(Column::Private, self.attempts_row(), encode(&count))).await?;
        }
        Ok(())
    }

    /// An attempt that a co-signer breaks off stays counted. A holder begins no session that could exceed its cap, even
    /// after a crash.
    pub(super) async fn reach_the_cap(&self) -> Result<(), String> {
        let on = self.any_member()?;
        let cheater = self.any_except(&[on])?;
        sleep(SESSION_END).await;
        let before = self.attempts_of(on)?;
        self.cluster.network.deceive(cheater, Arc::new(Cheater));
        let broken_off = self.as_pair([on, cheater]).await?;
        self.cluster.network.repent(cheater);
        sleep(SESSION_END).await;
        if broken_off.is_ok() || self.attempts_of(on)? == before {
            return Err(format!("node {on} did not count an attempt that was broken off"));
        }

        self.set_attempts(ATTEMPTS_PER_VERSION - ATTEMPTS_PER_SIGNATURE).await?;
        for signer in self.signers_through(on).await? {
            if !self.client.warnings(signer).await?.iter().any(|warning| warning.contains("than is advised")) {
                return Err(format!("node {signer} does not advise a rotation"));
            }
            self.cluster.restart(signer, self.cluster.crash(signer).await?).await?;
            self.cluster.recover().await?;
        }
        match self.client.retry(async || self.ask(on, self.signing_request()).await).await? {
            Err(refusal) if refusal.message.contains("as many signatures as is safe") => self.set_attempts(0).await,
            other => Err(format!("beyond the cap, the answer is {other:?}")),
        }
    }

    /// While every random source repeats, a repeated request gives the very same session. Its nonces must be new.
    pub(super) async fn repeat_a_session(&self) -> Result<(), String> {
        let members = self.cluster.members();
        let on = self.cluster.leader()?;
        self.cluster.network.cut(on, self.any_except(&[on])?);
        self.signers_through(on).await?;
        for node in &members {
            self.cluster.node(*node)?.entropy.stick();
        }
        let request = self.signing_request();
        let mut commitments = Vec::new();
        for _ in 0..2 {
            let recorder = Arc::<Recorder>::default();
            self.cluster.network.deceive(on, Arc::clone(&recorder) as _);
            drop(self.ask(on, request.clone()).await?);
            commitments.push(lock(&recorder.0).first().cloned().ok_or("a session had no commitment")?);
        }
        self.cluster.network.repent(on);
        self.cluster.network.heal();
        if BTreeSet::from_iter(commitments.iter().map(|message| message.session)).len() > 1 {
            return Err("the session was not repeated".to_owned());
        }
        if BTreeSet::from_iter(commitments.iter().map(|message| &message.body.0)).len() < commitments.len() {
            return Err(format!("{NONCE_ONCE}: node {on} committed to the same nonces in a repeated session"));
        }
        for (node, remains) in self.cluster.crash_all(&members).await? {
            self.cluster.restart(node, remains).await?;
        }
        Ok(())
    }
}

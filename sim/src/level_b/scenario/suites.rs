//! A 2-of-3 key of each multiparty suite signs while holders crash, stand still and cheat, and its shares are refreshed.
//! Then it is revoked in the middle of a session.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, try_join, try_join_all};
use symbolon_node::core::types::Lane;
use symbolon_node::store::{Batch, Column, Store as _};
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::NodeId;
use symbolon_protocol::id::SigningSession;
use symbolon_protocol::internal::session::P256_SIGNATURES_PER_VERSION;
use symbolon_protocol::limits::SESSIONS_PER_REQUEST;
use symbolon_protocol::multiparty::Answer;
use symbolon_protocol::multiparty::Call;
use symbolon_protocol::peer::PeerCall;
use symbolon_protocol::request::{Action, KeyPolicy, Setting, SettingsCommand, SignedRequest, SigningCommand};
use symbolon_protocol::schema::private;
use symbolon_protocol::suite::KeySuite;
use symbolon_protocol::wire::{Bytes, decode, encode};
use tokio::time::{Instant, sleep};

use super::import::rsa_key;
use super::keys::{epoch_on, until_healed, version_on};
use super::world::{Keyed, World};
use crate::level_b::client::plan;
use crate::level_b::cluster::Shape;
use crate::level_b::network::Deceit;
use crate::level_b::types::SimCore;

/// A node sends nothing that depends on its share to a node that it has banned.
pub(super) const BANNED_SILENT: &str = "banned-silent";
/// Nothing that depends on a share leaves once its revocation is enforced.
pub(super) const REVOKED_SILENT: &str = "revoked-silent";

/// By seed. P-256 comes last, because its set-ups take the most real time.
const SUITES: [KeySuite; 4] =
    [KeySuite::EcdsaSecp256k1, KeySuite::Bip340, KeySuite::Ed25519MlDsa65, KeySuite::EcdsaP256];
const MESSAGE: &[u8] = b"message";
/// How far a session is when a fault strikes, milliseconds.
const MIDDLE_MS: (u64, u64) = (0, 25);
/// The most that a dead or slow holder may cost a request.
const DELAY: Duration = Duration::from_secs(3);
/// The age at which a stale pairwise set-up is replaced.
const SET_UP_RENEWAL: Duration = Duration::from_secs(300);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Bug {
    EarlySync,
    StuckEntropy,
    ForgetsBans,
    LostRevocation,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Crash,
    Standstill,
    Refresh,
    Cheat,
    Replay,
    Heal,
    Reshare,
    Limit,
    Cap,
    Repeat,
}

const STEPS: &[Step] = &[Step::Crash, Step::Standstill, Step::Refresh, Step::Cheat, Step::Replay];

pub(super) async fn play(seed: u64, bug: Option<Bug>) -> Result<String, String> {
    let suite = match bug {
        Some(Bug::ForgetsBans) => KeySuite::EcdsaSecp256k1,
        // ECDSA draws from the operating system.
        Some(Bug::StuckEntropy) => KeySuite::Bip340,
        _ => SUITES.into_iter().cycle().nth(usize::try_from(seed % 4).unwrap_or(0)).unwrap_or_default(),
    };
    play_with(create(World::found(seed, Shape::of(3))?.start().await?, suite).await?, bug).await
}

pub(super) async fn play_rsa(seed: u64, bug: Option<Bug>) -> Result<String, String> {
    let world = World::found(seed, Shape::of(3))?.start().await?;
    let key = world.import("release", &rsa_key()?, plan(world.cluster.members(), 2)?, BTreeMap::new()).await?;
    play_with(world.with_key(key), bug).await
}

pub(super) async fn play_ml_dsa(seed: u64, bug: Option<Bug>) -> Result<String, String> {
    let world = World::found(seed, Shape::of(3))?.start().await?;
    let allow = SettingsCommand::Change { enable: [Setting::MlDsa].into(), disable: [].into() };
    world.client.change_by(world.any_member()?, "allow ML-DSA", || world.client.command(allow.clone().into())).await?;
    play_with(create(world, KeySuite::MlDsa44).await?, bug).await
}

async fn play_with(world: Keyed, bug: Option<Bug>) -> Result<String, String> {
    let suite = world.key.core.key.suite();
    // A lost message fails a session, and the steps below count sessions that fail.
    world.cluster.network.lose(0);
    world.all_pairs_sign().await?;
    for node in world.cluster.members() {
        match bug {
            Some(Bug::EarlySync) => world.cluster.node(node)?.store.acknowledge_early(1_000),
            Some(Bug::StuckEntropy) => world.cluster.node(node)?.entropy.stick(),
            _ => {}
        }
    }
    let steps = match bug {
        // RSA has its own ways to reshare, and to count uses.
        None if suite == KeySuite::Rsa => {
            world.chance.shuffled(&[STEPS, &[Step::Heal, Step::Reshare, Step::Limit]].concat())
        }
        None if suite.is_ml_dsa() => world.chance.shuffled(&[
            Step::Crash,
            Step::Standstill,
            Step::Cheat,
            Step::Replay,
            Step::Heal,
            Step::Cap,
            Step::Repeat,
        ]),
        None => world.chance.shuffled(STEPS),
        Some(Bug::ForgetsBans) => vec![Step::Cheat],
        Some(Bug::EarlySync | Bug::StuckEntropy) => vec![Step::Replay],
        Some(Bug::LostRevocation) => Vec::new(),
    };
    for step in steps {
        let taken = match step {
            Step::Crash | Step::Standstill => world.lose_a_holder(step).await,
            Step::Refresh => world.refresh_under_load().await,
            Step::Cheat => world.cheat(bug).await,
            Step::Replay => world.replay().await,
            Step::Limit => world.count_uses().await,
            Step::Cap => world.reach_the_cap().await,
            Step::Repeat => world.repeat_a_session().await,
            Step::Heal => world.heal().await,
            Step::Reshare => world.reshare_through_a_crash().await,
        };
        taken.map_err(|why| format!("{suite}, {step:?}: {why}"))?;
        world.cluster.recover().await?;
        world.all_pairs_sign().await.map_err(|why| format!("{suite}, after {step:?}: {why}"))?;
    }
    if suite.is_ecdsa() && bug.is_none() {
        world.wear_out().await?;
    }
    world.revoke_in_a_session(bug).await?;
    world.cluster.report()
}

async fn create(world: World, suite: KeySuite) -> Result<Keyed, String> {
    let key = world.create_with_suite(suite, plan(world.cluster.members(), 2)?, BTreeMap::new()).await?;
    Ok(world.with_key(key))
}

/// Flips a bit in every session message after the opening. In ECDSA that fails the check of the OT extension.
/// In RSA it flips a bit of its partial signature.
pub(super) struct Cheater;

impl Deceit for Cheater {
    fn calls(&self, _: NodeId, _: Lane, call: Vec<u8>) -> Option<Vec<u8>> {
        // Longer messages are the offers of set-ups, and shorter ones openings and confirmations.
        const LENGTHS: std::ops::Range<usize> = 40..100_000;
        let Ok(PeerCall::Session(mut message)) = decode(&call) else { return Some(call) };
        let length = message.body.0.len();
        message
            .body
            .0
            .iter_mut()
            .skip(length / 2)
            .take(1)
            .for_each(|byte| *byte ^= u8::from(LENGTHS.contains(&length)));
        Some(encode(&PeerCall::Session(message)))
    }

    fn answers(&self, _: NodeId, _: Lane, _: &[u8], mut answer: Vec<u8>) -> Vec<u8> {
        let is_partial = matches!(decode(&answer), Ok(Answer::Partials(_)));
        answer.iter_mut().rev().take(1).for_each(|byte| *byte ^= u8::from(is_partial));
        answer
    }
}

/// A coordinator that gives its peers another session than itself, as it would to vary the serials.
struct TwoFaced;

impl Deceit for TwoFaced {
    fn calls(&self, _: NodeId, _: Lane, call: Vec<u8>) -> Option<Vec<u8>> {
        let Ok(PeerCall::Multiparty(call)) = decode(&call) else { return Some(call) };
        let mut session = *call.session.as_bytes();
        session[0] ^= 1;
        Some(encode(&PeerCall::Multiparty(
            Call { session: SigningSession::from_bytes(session), ..Call::clone(&call) }.into(),
        )))
    }
}

impl Keyed {
    /// Under a use limit, signers give their partial signatures only for one and the same session.
    async fn count_uses(&self) -> Result<(), String> {
        // A coordinator gets its serials from the leader, so it must not be cut off from that.
        let on = self.cluster.leader()?;
        let key = Some(self.key.core.key);
        let limit = |uses| Action::SetKeyPolicy { policy: KeyPolicy { uses, ..KeyPolicy::default() } };
        self.client.change(on, limit(Some(100_000)), key).await?;
        self.cluster.settle().await?;
        self.cluster.network.deceive(on, Arc::new(TwoFaced));
        if self.signers_through(on).await?.contains(&on) {
            return Err("partial signatures of different sessions were combined".to_owned());
        }
        self.cluster.network.repent(on);
        // A restarted holder refuses earlier blocks of serials, and its co-signer must not hide that.
        let restarted = self.any_except(&[on])?;
        self.cluster.restart(restarted, self.cluster.crash(restarted).await?).await?;
        self.cluster.recover().await?;
        self.as_pair([on, restarted]).await?.map_err(|refusal| refusal.to_string())?;
        self.client.change(on, limit(None), key).await.map(drop)
    }

    pub(super) fn signing_request(&self) -> SignedRequest {
        self.client.request(Action::Sign, Some(self.key.core.key), &[MESSAGE])
    }

    /// Asks one node once, verifies the signature, and returns the signers.
    pub(super) async fn ask(&self, on: NodeId, request: SignedRequest) -> Result<Result<Vec<NodeId>, Refusal>, String> {
        let disk = self.cluster.node(on)?.store;
        let _vouchers = self.client.present(on, &request)?;
        let sent = request.clone();
        let asked = |core: SimCore| async move { core.coordinate_multiparty(sent, &[Bytes(MESSAGE.to_vec())]).await };
        let signed = match self.cluster.served(on, "a signature", asked).await? {
            Ok(signed) => signed,
            Err(refusal) => return Ok(Err(refusal)),
        };
        self.cluster.ledger.signed(on, &disk, &request, &signed.holders);
        match (self.key.core.verifying_key(), signed.signatures.as_slice()) {
            (Some(key), [Bytes(signature)]) if key.verifies(MESSAGE, signature) => {
                self.cluster.trace.note("signed", signature);
                Ok(Ok(signed.holders))
            }
            _ => Err(format!("node {on} returned no valid signature")),
        }
    }

    pub(super) async fn signers_through(&self, on: NodeId) -> Result<Vec<NodeId>, String> {
        let signed = self.client.retry(async || self.ask(on, self.signing_request()).await).await?;
        signed.map_err(|refusal| format!("nothing was signed through node {on}: {refusal}"))
    }

    /// Signs through two nodes while the third is cut off, which leaves them no other choice. Returns the refusal, if any.
    pub(super) async fn as_pair(&self, [on, other]: [NodeId; 2]) -> Result<Result<Vec<NodeId>, Refusal>, String> {
        let third = self.cluster.others(&[on, other]);
        let cut = || third.iter().for_each(|third| self.cluster.network.cut(on, *third));
        cut();
        let is_final =
            |refusal: &Refusal| refusal.code == ErrorCode::PeerMisbehaved || refusal.details.contains_key("banned");
        let is_behind = |node| self.cluster.core(node).map(|core| core.applied_index() < Some(self.cluster.applied()));
        let once = async || match self.ask(on, self.signing_request()).await? {
            // An entry was committed meanwhile, which a node that is cut off from the leader cannot fetch.
            Err(refusal) if !is_final(&refusal) && (is_behind(on)? || is_behind(other)?) => {
                self.cluster.network.heal();
                self.cluster.settle().await?;
                cut();
                Ok(Err(refusal))
            }
            Err(refusal) if !is_final(&refusal) => Ok(Err(refusal)),
            answer => Ok(Ok(answer)),
        };
        let answer = self.client.retry(once).await?;
        self.cluster.network.heal();
        self.cluster.recover().await?;
        Ok(answer.flatten())
    }

    pub(super) async fn all_pairs_sign(&self) -> Result<(), String> {
        let members = self.cluster.members();
        for (on, other) in members.iter().zip(members.iter().cycle().skip(1)) {
            self.as_pair([*on, *other])
                .await?
                .map_err(|refusal| format!("nodes {on} and {other} do not sign: {refusal}"))?;
        }
        Ok(())
    }

    /// Requests that are under way when a follower fails succeed at their first try, after one short timeout.
    async fn lose_a_holder(&self, step: Step) -> Result<(), String> {
        let victim = self.any_except(&[self.cluster.leader()?])?;
        let on = self.any_except(&[victim])?;
        let begun = Instant::now();
        let fault = async {
            sleep(self.chance.time(MIDDLE_MS)).await;
            match step {
                Step::Crash => self.cluster.crash(victim).await.map(Some),
                _ => self.cluster.pause(victim).map(|()| None),
            }
        };
        let (answers, remains) =
            try_join(try_join_all((0..6).map(|_| self.ask(on, self.signing_request()))), fault).await?;
        if let Some(refusal) = answers.into_iter().find_map(Result::err) {
            return Err(format!("the loss of one holder failed a request: {refusal}"));
        }
        if begun.elapsed() > DELAY {
            return Err(format!("the loss of one holder cost {:?}", begun.elapsed()));
        }
        match remains {
            Some(remains) => self.cluster.restart(victim, remains).await,
            None => self.cluster.resume(victim),
        }
    }

    async fn refresh_under_load(&self) -> Result<(), String> {
        let load = async {
            for _ in 0..8 {
                self.signers_through(self.any_member()?).await?;
            }
            Ok(())
        };
        try_join(self.refresh(self.any_member()?, &self.key.core.key), load).await.map(drop)
    }

    /// A holder loses its share, and gets a new one.
    async fn heal(&self) -> Result<(), String> {
        let key = self.key.core.key;
        let holder = self.any_member()?;
        let lost = epoch_on(&self.cluster, holder, &key)?.ok_or("the key has no shares")?;
        self.write_private(holder, |batch| {
            batch.remove(Column::Private, private::share(&key, self.key.core.version, lost))
        })
        .await?;
        self.cluster.restart(holder, self.cluster.crash(holder).await?).await?;
        self.cluster.recover().await?;
        self.signers_through(holder).await?;
        self.cluster.until("a healing", |cluster| Ok(epoch_on(cluster, holder, &key)? > Some(lost))).await?;
        until_healed(&self.cluster, &key).await
    }

    /// The key moves to two of the nodes and back, while one loses power.
    async fn reshare_through_a_crash(&self) -> Result<(), String> {
        let key = self.key.core.key;
        let victim = self.any_member()?;
        for roster in [self.cluster.others(&[self.any_member()?]), self.chance.shuffled(&self.cluster.members())] {
            let on = self.any_except(&[victim])?;
            let plan = plan(roster.clone(), 2)?;
            self.client.change(on, Action::ReshareKey { plan, absent: Vec::new() }, Some(key)).await?;
            sleep(self.chance.time(MIDDLE_MS)).await;
            self.cluster.restart(victim, self.cluster.crash(victim).await?).await?;
            self.cluster.recover().await?;
            self.cluster.until("the new roster", |cluster| Ok(version_on(cluster, on, &key)?.roster == roster)).await?;
            until_healed(&self.cluster, &key).await?;
            self.signers_through(victim).await?;
        }
        Ok(())
    }

    /// One request buys a bounded number of sessions from each holder.
    async fn replay(&self) -> Result<(), String> {
        let on = self.any_member()?;
        let request = self.signing_request();
        // Each session takes two of the three holders.
        let most = usize::from(SESSIONS_PER_REQUEST) * 3 / 2;
        let mut signed = 0;
        let mut refused = 0;
        while signed <= most {
            match self.ask(on, request.clone()).await? {
                Ok(_) => signed += 1,
                Err(refusal) if refusal.code == ErrorCode::RequestReplayed => return Ok(()),
                Err(refusal) if refused == most => return Err(format!("a replay is refused as {refusal}")),
                // After a lost ping, the coordinator misses a holder until the next, and reports that instead.
                Err(_) => {
                    refused += 1;
                    sleep(Duration::from_millis(250)).await;
                }
            }
        }
        Err("one request was signed without end".to_owned())
    }

    /// A cheater gets no signature, and is routed around. In ECDSA it stays banned across a restart, until an operator
    /// lifts that.
    async fn cheat(&self, bug: Option<Bug>) -> Result<(), String> {
        let cheater = self.any_member()?;
        let victim = self.any_except(&[cheater])?;
        let given = || self.cluster.ledger.sessions(|seen| seen.contributions.get(&(victim, cheater)).copied());
        let before = given();
        self.cluster.network.deceive(cheater, Arc::new(Cheater));
        if self.as_pair([victim, cheater]).await?.is_ok() {
            return Err("a session with a cheater gave a signature".to_owned());
        }
        self.signers_through(victim).await?;
        self.cluster.network.repent(cheater);
        if !self.key.core.key.suite().is_ecdsa() {
            return Ok(());
        }

        if bug == Some(Bug::ForgetsBans) {
            self.write_private(victim, |batch| batch.remove(Column::Private, private::ban(cheater))).await?;
        }
        let remains = self.cluster.crash(victim).await?;
        self.cluster.restart(victim, remains).await?;
        self.cluster.recover().await?;
        for pair in [[victim, cheater], [cheater, victim]] {
            if self.as_pair(pair).await?.is_ok() || given() != before {
                return Err(format!("{BANNED_SILENT}: node {victim} went on signing with node {cheater}"));
            }
        }
        if !self.client.warnings(victim).await?.iter().any(|warning| warning.contains("has banned it")) {
            return Err(format!("node {victim} raises no alarm"));
        }
        let lift = || self.client.command(SigningCommand::LiftBans(cheater).into());
        self.client.change_by(self.any_member()?, "unban", lift).await?;
        sleep(Duration::from_secs(2)).await;
        Ok(())
    }

    /// A refresh renews the pairwise set-ups, and keeps the count of signatures. A version that reaches its advised count goes on
    /// signing, and on P-256 its holders advise a rotation.
    async fn wear_out(&self) -> Result<(), String> {
        let key = self.key.core.key;
        // Long enough for the renewal that the last refresh caused, and for the next one to be immediate.
        sleep(2 * SET_UP_RENEWAL + Duration::from_secs(1)).await;
        self.all_pairs_sign().await?;
        for holder in self.cluster.members() {
            let row = private::version_uses(&key, self.key.core.version);
            let count = encode(&(P256_SIGNATURES_PER_VERSION - 1));
            self.write_private(holder, |batch| batch.put(Column::Private, row, count)).await?;
        }
        let on = self.any_member()?;
        let before = epoch_on(&self.cluster, on, &key)?;
        self.refresh(on, &key).await?;
        self.cluster.until("the refresh", |cluster| Ok(epoch_on(cluster, on, &key)? > before)).await?;
        until_healed(&self.cluster, &key).await?;
        sleep(Duration::from_secs(2)).await;
        let old: BTreeSet<_> = self.cluster.ledger.sessions(|seen| std::mem::take(&mut seen.setups));
        self.all_pairs_sign().await?;
        if !self.cluster.ledger.sessions(|seen| seen.setups.is_disjoint(&old)) {
            return Err("a set-up outlived the refresh".to_owned());
        }
        for holder in self.cluster.members() {
            let warns = self.client.warnings(holder).await?.iter().any(|warning| warning.contains("than is advised"));
            if warns != (key.suite() == KeySuite::EcdsaP256) {
                return Err(format!("node {holder} {} a rotation", if warns { "advises" } else { "does not advise" }));
            }
        }
        Ok(())
    }

    async fn revoke_in_a_session(&self, bug: Option<Bug>) -> Result<(), String> {
        let on = self.any_member()?;
        let contributions = || self.cluster.ledger.sessions(|seen| seen.contributions.clone());
        let revoke = async {
            sleep(self.chance.time(MIDDLE_MS)).await;
            if bug != Some(Bug::LostRevocation) {
                self.client.revoke(on, &self.key).await?;
            }
            Ok::<_, String>(contributions())
        };
        let sessions = (0..20).map(|delay_ms| async move {
            sleep(Duration::from_millis(3 * delay_ms)).await;
            self.ask(on, self.signing_request()).await
        });
        let (answers, before) = join(try_join_all(sessions), revoke).await;
        answers?;
        let is_refused = self.ask(on, self.signing_request()).await?.is_err();
        if is_refused && before? == contributions() {
            Ok(())
        } else {
            Err(format!("{REVOKED_SILENT}: a holder went on signing"))
        }
    }

    pub(super) async fn write_private(&self, on: NodeId, change: impl FnOnce(&mut Batch)) -> Result<(), String> {
        let store = self.cluster.node(on)?.store;
        let mut batch = Batch::default();
        change(&mut batch);
        store.write(batch).map_err(|fault| fault.to_string())?;
        store.sync().await.map_err(|fault| fault.to_string())
    }
}

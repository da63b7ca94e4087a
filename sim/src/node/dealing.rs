//! The host of [`symbolon_protocol::dealing`]: gives it the simulated clock, disk and network, and performs its effects.

use std::collections::btree_map::{BTreeMap, Entry};

use rand_chacha::ChaCha20Rng;
use rand_core::{RngCore as _, SeedableRng as _};
use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::dealing::reconcile::{self, FAILED_SHARE_MS, Heal, Healing};
use symbolon_protocol::dealing::{Attempt, EarlyMessages, Effect, Event, Host, Input, Message};
use symbolon_protocol::entry::Payload;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::generate::{Ceremony, ShareSecret};
use symbolon_protocol::id::{Digest, Epoch, KeyId, KeyVersion, NodeId};
use symbolon_protocol::identity::{Identity, Signature};
use symbolon_protocol::peer::WorkCall;
use symbolon_protocol::schema::replicated;
use symbolon_protocol::state::{owes_witness, running_operations};
use symbolon_protocol::step::Step;
use symbolon_protocol::table::{OrderedWrites, Overlay, Tables};
use symbolon_protocol::wire::{decode, encode};

use super::{Env, Halt, Node, PROPOSE_MS, Timer};
use crate::bugs::Bug;
use crate::count::situation;
use crate::disk::Column;
use crate::draw;

/// The pause between two proposals of one witness or erasure, in milliseconds.
const REPEAT_MS: u64 = 3_000;

/// What a node keeps in memory about its shares.
#[derive(Default)]
pub(super) struct Dealing {
    pub(super) attempts: BTreeMap<Digest, Attempt>,
    early: EarlyMessages,
    healing: Healing,
    /// Versions that may lack this node's witness, and when to propose it again.
    witnesses: BTreeMap<(KeyId, KeyVersion), u64>,
    /// Erasures that are done, and when to propose them again.
    erased: BTreeMap<(KeyId, KeyVersion, Epoch), u64>,
    /// Rows that a planted bug shows in place of the replicated ones.
    pub(super) false_rows: OrderedWrites,
}

impl Dealing {
    /// A version may have a new epoch, which this node must witness or has no share of.
    pub(super) fn review(&mut self, key: KeyId, version: KeyVersion) {
        self.witnesses.insert((key, version), 0);
        self.healing.suspect(key, version);
    }
}

impl Host for Node {
    fn me(&self) -> NodeId {
        self.me
    }
    fn identity(&self) -> &Identity {
        &self.identity
    }
    fn state(&self) -> impl Tables {
        Overlay::above(self.tables(), self.dealing.false_rows.clone())
    }
    fn private(&self) -> impl Tables {
        Overlay::new(self.disk.live(Column::Private))
    }
    fn share(&self, core: &CertificateCore) -> Result<ShareSecret, Refusal> {
        self.read_share(core).ok().flatten().ok_or_else(|| Refusal::new(ErrorCode::StorageFailed, "no usable share"))
    }
}

impl Node {
    /// The key generations in which it takes part.
    pub(crate) fn generations(&self) -> impl Iterator<Item = &Ceremony> {
        self.dealing.attempts.values().map(Attempt::ceremony).filter(|ceremony| ceremony.base.is_none())
    }

    /// Shows the log to the attempts that run here, and joins new ones.
    pub(super) fn join_attempts(&mut self, env: &mut Env<'_>) -> Result<(), Halt> {
        self.dealing.early.expire(env.boot_ms);
        for digest in self.dealing.attempts.keys().copied().collect::<Vec<_>>() {
            self.feed(env, digest, Input::Log)?;
        }
        for operation in running_operations(self.tables(), usize::MAX)? {
            let ceremony = &operation.ceremony;
            let digest = operation.ceremony.digest();
            let attempt = Attempt::join(ceremony.clone(), self.me);
            let Some(attempt) = attempt.filter(|_| !self.dealing.attempts.contains_key(&digest)) else { continue };
            if env.has(if ceremony.base.is_none() { Bug::BeginAgain } else { Bug::DealAgain }) {
                self.disk.write(vec![(Column::Private, ceremony.record_key(), None)]);
            }
            if env.has(Bug::ReadyLate) && ceremony.base.is_none() {
                self.dealing.false_rows.insert(replicated::operation(&ceremony.operation), Some(encode(&operation)));
            }
            self.dealing.attempts.insert(digest, attempt);
            self.tick_attempt(env, digest)?;
            for message in self.dealing.early.take(digest) {
                self.feed(env, digest, Input::Message(message))?;
            }
        }
        Ok(())
    }

    pub(super) fn hear_dealing(&mut self, env: &mut Env<'_>, message: Option<Message>) -> Result<(), Halt> {
        let Some(message) = message else { return Ok(()) };
        if self.dealing.attempts.contains_key(&message.attempt()) {
            return self.feed(env, message.attempt(), Input::Message(message));
        }
        if !self.dealing.attempts.is_empty() {
            env.count.situation(situation::OLD_ATTEMPT);
        }
        self.dealing.early.push(message, env.boot_ms);
        Ok(())
    }

    pub(super) fn tick_attempt(&mut self, env: &mut Env<'_>, digest: Digest) -> Result<(), Halt> {
        while let Some(due_ms) = self.dealing.attempts.get(&digest).and_then(Attempt::next_tick_ms) {
            if due_ms > env.boot_ms {
                env.wake(due_ms - env.boot_ms, Timer::Attempt(digest));
                break;
            }
            self.feed(env, digest, Input::Tick)?;
        }
        Ok(())
    }

    fn feed(&mut self, env: &mut Env<'_>, digest: Digest, input: Input) -> Result<(), Halt> {
        let Some(mut attempt) = self.dealing.attempts.remove(&digest) else { return Ok(()) };
        // A dealer draws its polynomial at a tick.
        let deals = attempt.ceremony().base.is_some() && matches!(input, Input::Tick);
        let mut rng = ChaCha20Rng::seed_from_u64(self.rng.next_u64());
        if deals && env.has(Bug::SamePolynomial) {
            rng = draw::stream(u64::from(self.me.get()), "a polynomial for every time");
        }
        let step = if deals && env.has(Bug::SameCoefficient) {
            attempt.handle(input, self, env.boot_ms, &mut draw::Stuck)?
        } else {
            attempt.handle(input, self, env.boot_ms, &mut rng)?
        };
        if attempt.next_tick_ms().is_some() {
            self.dealing.attempts.insert(digest, attempt);
        }
        let staged = self.perform(env, step, !env.has(Bug::SendBeforePersist))?;
        staged.map_or(Ok(()), |share| self.feed(env, digest, Input::Staged(share)))
    }

    /// Witnesses new epochs, erases obsolete shares and asks for missing ones.
    pub(super) fn reconcile_shares(&mut self, env: &mut Env<'_>) -> Result<(), Halt> {
        let boot_ms = env.boot_ms;
        let again_ms = env.boot_ms + REPEAT_MS;
        for ((key, version), _) in self.dealing.witnesses.clone().into_iter().filter(|(_, at_ms)| *at_ms <= boot_ms) {
            self.dealing.witnesses.remove(&(key, version));
            if owes_witness(self.tables(), &key, version, self.me)? && !env.has(Bug::WordForgotten) {
                self.dealing.witnesses.insert((key, version), again_ms);
            }
            self.perform(env, reconcile::witness(self, key, version)?, true)?;
        }
        self.dealing.erased.retain(|_, at_ms| *at_ms > boot_ms);
        for owed in reconcile::due_erasures(self, env.now_ms, usize::MAX)? {
            if let Entry::Vacant(erased) = self.dealing.erased.entry((owed.key, owed.version, owed.below)) {
                erased.insert(again_ms);
                self.perform(env, reconcile::erase(self, owed)?, true)?;
                env.count.situation(situation::ERASED);
            }
        }
        let mut healing = std::mem::take(&mut self.dealing.healing);
        while let Some(heal) = healing.poll(self, env.now_ms)? {
            match heal {
                Heal::Request(need) => {
                    env.count.situation(situation::NEEDED);
                    self.propose(env, &Payload::Need(need), PROPOSE_MS);
                }
                Heal::Withdraw(key, version) => drop(self.dealing.witnesses.insert((key, version), 0)),
            }
        }
        self.dealing.healing = healing;
        Ok(())
    }

    /// A run lasts minutes, so the clock is set ahead by the time for which shares of failed versions are kept.
    pub(super) fn erase_orphans(&mut self, env: &mut Env<'_>) -> Result<(), Halt> {
        for share in reconcile::orphans(self, env.now_ms + FAILED_SHARE_MS, &mut Vec::new(), usize::MAX)? {
            env.count.situation(situation::ORPHAN);
            self.erase_share(env, share)?;
        }
        Ok(())
    }

    /// Makes a step durable and performs its effects. Returns the share that it staged, if any.
    fn perform(&mut self, env: &mut Env<'_>, step: Step<Effect>, sync: bool) -> Result<Option<ShareSecret>, Halt> {
        let (writes, sealed) = step.split();
        let receipt = self.commit(env, writes, sync)?;
        let mut staged = None;
        for effect in sealed.release(&receipt) {
            match effect {
                Effect::Send { to, call } => {
                    let leaks =
                        env.has(Bug::SubshareToAll) && matches!(decode(call.expose()), Ok(WorkCall::Subshare(_)));
                    for to in self.genesis.members.keys().filter(|node| leaks || **node == to) {
                        env.send(*to, 0, call.expose().to_vec());
                    }
                }
                Effect::Stage { core, secret } => staged = Some(self.stage(env, &core, &secret, sync)?),
                Effect::Erase(_) if env.has(Bug::EraseInWords) => {}
                Effect::Erase(share) => self.erase_share(env, share)?,
                Effect::Propose(Payload::Witness(mut witness)) if env.has(Bug::ShareInLog) => {
                    let certificate = self.certificate(&witness.key, witness.version)?;
                    let share = certificate.and_then(|certificate| self.share(&certificate.core).ok());
                    let twice = share.and_then(|share| share.expose().repeat(2).try_into().ok());
                    witness.activated = twice.map(Signature::from_bytes);
                    self.propose(env, &Payload::Witness(witness), PROPOSE_MS);
                }
                Effect::Vote(vote) => drop(self.propose(env, &Payload::Generate(vote), PROPOSE_MS)),
                Effect::Deal(vote) => drop(self.propose(env, &Payload::Deal(vote), PROPOSE_MS)),
                Effect::Propose(payload) => drop(self.propose(env, &payload, PROPOSE_MS)),
                Effect::Report(_, Event::Resumed) => env.count.situation(situation::STOOD_BY),
                Effect::Report(_, Event::Restarted) => env.count.situation(situation::RESTARTED),
                Effect::Report(..) => {}
            }
        }
        Ok(staged)
    }
}

//! The driver of one attempt of key generation or resharing on one node.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use rand_core::CryptoRngCore;

use super::message::{Body, GENERATE_CALL, SUBSHARE_CALL, send};
use super::seeded::{self, SeededRun};
use super::{Effect, Event, Host, Message, ShareId, reconcile};
use crate::base::id::NodeId;
use crate::base::step::Step;
use crate::base::table::{StoreFault, Tables as _, read};
use crate::format::schema::{private, replicated};
use crate::format::v1::genesis::Member;
use crate::model::suite::KeySuite;
use crate::sharing::generate::{
    self, Ceremony, FaultKind, FaultReport, Generate, OwnVotes, Phase, ShareSecret, Vote, VoteRefused,
};
use crate::sharing::redistribute::{self, Redistribute};
use crate::state::keys::rsa_jobs::RsaProgress;
use crate::state::keys::{post_quantum, rsa_jobs};
use crate::state::records::OperationRecord;
use crate::state::shares::seats;

/// How often the log and the phase timeout are checked without a notification, in milliseconds.
const POLL_MS: u64 = 300;
/// The first pause before all messages are resent, in milliseconds. It doubles up to [`LONGEST_RESEND_MS`].
const RESEND_MS: u64 = 300;
const LONGEST_RESEND_MS: u64 = 1_200;

/// How long after its start a key generation may be in a phase before this node reports the peers that it waits for.
/// Later phases get longer, so that a node stuck behind a silent one is not blamed first.
const fn timeout_ms(phase: Phase) -> u64 {
    match phase {
        Phase::Round1 => 4_000,
        Phase::Echo => 5_500,
        Phase::Round2 => 7_000,
        Phase::Staging => 8_500,
        Phase::Voted | Phase::Ended => u64::MAX,
    }
}

/// An input from the host to an attempt.
#[derive(Debug)]
pub enum Input {
    /// [`Attempt::next_tick_ms`] has come. The first tick starts the attempt, and must precede every other input.
    Tick,
    /// The replicated record of the operation may have changed.
    Log,
    /// A peer's message arrived.
    Message(Message),
    /// The share of an [`Effect::Stage`], as read back from storage.
    Staged(ShareSecret),
}

/// Where a host should handle an input, by how long that may take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Workload {
    /// At once.
    Light,
    /// Milliseconds: one at a time, so that signing does not queue behind many.
    Heavy,
    /// The arithmetic of an RSA resharing: on a worker thread.
    Worker,
    /// The search for an RSA key: on a thread that yields to all other work.
    Background,
}

/// This node's part in one attempt. Dropping it wipes its secrets.
#[derive(Debug)]
pub struct Attempt {
    ceremony: Ceremony,
    state: State,
    /// Set by the first poll, so that the sync of the first step does not count towards timeouts.
    started_ms: Option<u64>,
    poll_ms: u64,
    resend_ms: u64,
    pause_ms: u64,
}

#[derive(Debug)]
enum State {
    New,
    Generating(Box<Generate>),
    GeneratingFromSeeds(Box<SeededRun>),
    Resharing(Box<Redistribute>),
    /// The node restarted after staging its share. Only the READY vote is left to repeat.
    Resumed(OwnVotes),
    /// The node has nothing more to send.
    Idle,
    /// The log has committed or aborted the attempt.
    Over,
}

impl Attempt {
    /// Creates node `me`'s part in an attempt; `None` if it is neither a holder nor a dealer.
    #[must_use]
    pub fn join(ceremony: Ceremony, me: NodeId) -> Option<Self> {
        let takes_part = ceremony.holders.contains(&me) || deals(&ceremony, me);
        let state = State::New;
        let pause_ms = RESEND_MS;
        takes_part.then_some(Self { ceremony, state, started_ms: None, poll_ms: 0, resend_ms: u64::MAX, pause_ms })
    }

    /// The attempt's replicated description ([`Ceremony`]).
    #[must_use]
    pub const fn ceremony(&self) -> &Ceremony {
        &self.ceremony
    }

    /// When [`Input::Tick`] is due, on the monotonic clock of [`Attempt::handle`]; `None` once the attempt is over.
    #[must_use]
    pub fn next_tick_ms(&self) -> Option<u64> {
        (!matches!(self.state, State::Over)).then_some(self.poll_ms.min(self.resend_ms))
    }

    /// Whether an input may take long enough that signing should not queue behind many of them. Never true of messages:
    /// a peer could send any number and hold up other attempts.
    #[must_use]
    pub const fn is_expensive(&self, input: &Input) -> bool {
        match input {
            Input::Tick | Input::Log => self.ceremony.base.is_some(),
            Input::Message(_) => false,
            Input::Staged(_) => true,
        }
    }

    /// Where to handle an input.
    #[doc(hidden)]
    #[must_use]
    pub fn workload(&self, input: &Input) -> Workload {
        match (&self.state, input) {
            (State::GeneratingFromSeeds(run), Input::Tick) if run.can_advance() => {
                if self.ceremony.key.suite() == KeySuite::Rsa { Workload::Background } else { Workload::Heavy }
            }
            (State::GeneratingFromSeeds(_), Input::Tick | Input::Log | Input::Message(_)) => Workload::Light,
            _ if self.ceremony.key.suite() == KeySuite::Rsa => Workload::Worker,
            _ if self.is_expensive(input) => Workload::Heavy,
            _ => Workload::Light,
        }
    }

    /// How many inputs from one peer may wait while the attempt computes; `None` if they are all quick to handle.
    #[doc(hidden)]
    #[must_use]
    pub fn inbox_quota(&self) -> Option<usize> {
        // A generating peer repeats two rounds, and may send the next one right after that.
        let quota = if self.ceremony.base.is_some() { 1 } else { 4 };
        (self.ceremony.key.suite() == KeySuite::Rsa).then_some(quota)
    }

    /// What the host sends now and then while it handles a [`Workload::Background`], which a busy host may drag out.
    #[doc(hidden)]
    #[must_use]
    pub fn signs_of_life(&self) -> Vec<Effect> {
        if let State::GeneratingFromSeeds(run) = &self.state { run.signs_of_life() } else { Vec::new() }
    }

    /// How far an RSA generation has come at `now_ms`, on the clock of [`Attempt::handle`].
    #[doc(hidden)]
    #[must_use]
    pub fn rsa_progress(&self, now_ms: u64) -> Option<RsaProgress> {
        let State::GeneratingFromSeeds(run) = &self.state else { return None };
        Some(run.progress(now_ms.saturating_sub(self.started_ms?)))
    }

    /// The phase of a running key generation and the peers that it waits for. The log does not show these.
    #[must_use]
    pub fn progress(&self) -> Option<(Phase, BTreeSet<NodeId>)> {
        match &self.state {
            State::Generating(machine) => Some(machine.waiting_for()),
            State::GeneratingFromSeeds(run) => run.late_peers().map(|late| (Phase::Round2, late)),
            _ => None,
        }
    }

    /// Handles an input. For every input but a peer's message, it first checks in the host's replicated state that the
    /// attempt still runs.
    ///
    /// # Errors
    /// [`StoreFault`] when the host's stores cannot be read.
    pub fn handle(
        &mut self,
        input: Input,
        host: &impl Host,
        now_ms: u64,
        rng: &mut impl CryptoRngCore,
    ) -> Result<Step<Effect>, StoreFault> {
        if let Input::Message(Message { from, body }) = input {
            return Ok(match body {
                Body::Generate(message) => self.generate(generate::Input::Message { from, message }, host, now_ms, rng),
                Body::Subshare(message) => self.reshare(redistribute::Input::Message { from, message }, host, rng),
                Body::Round(message) => {
                    if let State::GeneratingFromSeeds(run) = &mut self.state {
                        run.receive(from, message);
                        self.poll_ms = if run.can_advance() { now_ms } else { self.poll_ms };
                    }
                    Step::default()
                }
            });
        }
        let record: Option<OperationRecord> = read(&host.state(), &replicated::operation(&self.ceremony.operation))?;
        let Some(record) = record.filter(|record| record.ceremony == self.ceremony) else {
            self.state = State::Over;
            // The reconciler may already have run this resharing's erasure, and its search for orphans is slow.
            let is_late = matches!(input, Input::Staged(_)) && self.ceremony.base.is_some();
            let erase = is_late && reconcile::is_abandoned(&host.state(), host.me(), self.share())?;
            return Ok(Step::default().effects(erase.then_some(Effect::Erase(self.share()))));
        };
        Ok(match (input, &mut self.state) {
            (_, State::New) => self.start(record, host, rng)?,
            (Input::Staged(share), State::GeneratingFromSeeds(run)) => run.on_staged(&share, host, rng),
            (Input::Tick, State::GeneratingFromSeeds(run)) => {
                self.started_ms.get_or_insert(now_ms);
                let step = run.poll(&record, host, rng);
                self.poll_ms = if run.can_advance() { now_ms } else { now_ms.saturating_add(POLL_MS) };
                step
            }
            (_, State::GeneratingFromSeeds(_)) => Step::default(),
            (Input::Staged(share), State::Resharing(_)) => self.reshare(redistribute::Input::Staged(share), host, rng),
            (Input::Staged(share), _) => self.generate(generate::Input::Staged(share), host, now_ms, rng),
            (Input::Tick, _) if self.resend_ms < self.poll_ms => {
                // Back off: on a busy cluster, repeating a late message only adds to the load.
                self.pause_ms = LONGEST_RESEND_MS.min(self.pause_ms * 2);
                self.resend_ms = now_ms.saturating_add(self.pause_ms);
                self.resend(record, host, rng)
            }
            _ => self.poll(record, host, now_ms, rng),
        })
    }

    /// Starts the protocol, or does what is left of it after a restart.
    fn start(
        &mut self,
        record: OperationRecord,
        host: &impl Host,
        rng: &mut impl CryptoRngCore,
    ) -> Result<Step<Effect>, StoreFault> {
        let ceremony = self.ceremony.clone();
        let me = host.me();
        let id = self.share();
        let own = own_votes(host, &ceremony)?;
        let mut keys = BTreeMap::new();
        for node in ceremony.roster.iter().chain(record.moved.iter().flat_map(|moved| &moved.base.roster)) {
            keys.extend(read::<Member>(&host.state(), &replicated::member(*node))?.map(|member| (*node, member.key)));
        }
        self.state = State::Idle;
        let report = |event| Effect::Report(id, event);
        if let Some(base) = record.moved.as_ref().map(|moved| moved.base.clone()) {
            // A dealer without its share can still receive a new one.
            let (share, lost) = match deals(&ceremony, me).then(|| host.share(&base)).transpose() {
                Ok(share) => (share, None),
                Err(refusal) => (None, Some(id.failed("deal subshares", refusal))),
            };
            let pieces = seats::pieces_after(&host.state(), &base, &ceremony)?;
            let start = redistribute::Start { ceremony, base, me, keys, own, share };
            let step = match Redistribute::start_with(start, pieces, host.identity(), rng) {
                Ok((machine, step)) => {
                    self.state = State::Resharing(Box::new(machine));
                    step.map(Effect::from).effect(report(Event::Started("share redistribution")))
                }
                Err(redistribute::StartRefused::Own(VoteRefused::Begun)) => self.resume(own, record, host, rng),
                Err(refused) => Step::default().effect(id.failed("take part in share redistribution", refused)),
            };
            return Ok(step.effects(lost));
        }
        let size = rsa_jobs::job(&host.state(), &ceremony.operation)?.map(|job| job.size);
        if size.is_some() || ceremony.key.suite().is_ml_dsa() {
            let task = seeded::task(&ceremony);
            let protocol = if size.is_some() { "RSA key generation" } else { "ML-DSA key generation" };
            let started = match own.may_begin() {
                Ok(()) => SeededRun::start(ceremony, size, me, rng)
                    .map(|(run, step)| (run, step.effect(report(Event::Started(protocol))))),
                Err(VoteRefused::Begun) => Some(SeededRun::resume(&record, host, rng)),
                Err(refused) => return Ok(Step::default().effect(id.failed(task, refused))),
            };
            let Some((run, step)) = started else {
                return Ok(Step::default().effect(id.failed(task, generate::StartRefused::Ceremony)));
            };
            self.state = State::GeneratingFromSeeds(Box::new(run));
            return Ok(step);
        }
        let prf_keys = post_quantum::prf_keys(&host.state(), &ceremony.key, ceremony.version)?;
        let start = generate::Start { ceremony, me, keys, own };
        Ok(match Generate::start_with(start, prf_keys, host.identity(), rng) {
            Ok((machine, step)) => {
                self.state = State::Generating(Box::new(machine));
                step.map(Effect::from).effect(report(Event::Started("key generation")))
            }
            Err(generate::StartRefused::Own(VoteRefused::Begun)) if host.private().get(&id.record_key())?.is_some() => {
                self.resume(own, record, host, rng)
            }
            // The restart lost the polynomial, and dealing a second one would be equivocation.
            Err(generate::StartRefused::Own(VoteRefused::Begun)) => {
                let vote = Vote::fault(&self.ceremony, me, FaultReport::new(FaultKind::Restarted, []), host.identity());
                Step::default().effects([Effect::Vote(vote), report(Event::Restarted)])
            }
            Err(refused) => Step::default().effect(id.failed("take part in key generation", refused)),
        })
    }

    fn resume(
        &mut self,
        own: OwnVotes,
        record: OperationRecord,
        host: &impl Host,
        rng: &mut impl CryptoRngCore,
    ) -> Step<Effect> {
        self.state = State::Resumed(own);
        self.pause_ms = LONGEST_RESEND_MS;
        self.resend(record, host, rng).effect(Effect::Report(self.share(), Event::Resumed))
    }

    /// Repeats whatever peers or the log may have missed.
    fn resend(&mut self, record: OperationRecord, host: &impl Host, rng: &mut impl CryptoRngCore) -> Step<Effect> {
        match &self.state {
            State::Generating(machine) => machine.resend().map(Effect::from),
            State::Resharing(machine) => machine.resend().map(Effect::from),
            State::Resumed(own) => {
                // Only the log can say what the staged share belongs to: the result of the dealings, or another
                // holder's vote.
                let chosen = record.moved.and_then(|moved| moved.dealings.result).map(|chosen| chosen.core);
                let mut cores = chosen.into_iter().chain(record.ready.into_values().map(|vote| vote.core));
                let Some((share, core)) = cores.find_map(|core| Some((host.share(&core).ok()?, core))) else {
                    return Step::default();
                };
                match generate::ready_vote(host.me(), &core, &share, *own, host.identity(), rng) {
                    Ok(step) => step.map(Effect::from),
                    Err(refused) => {
                        self.state = State::Idle;
                        Step::default().effect(self.share().failed("repeat the READY vote", refused))
                    }
                }
            }
            State::New | State::GeneratingFromSeeds(_) | State::Idle | State::Over => Step::default(),
        }
    }

    /// Passes the logged dealings to a resharing, or checks the timeout of a key generation.
    fn poll(
        &mut self,
        record: OperationRecord,
        host: &impl Host,
        now_ms: u64,
        rng: &mut impl CryptoRngCore,
    ) -> Step<Effect> {
        self.poll_ms = now_ms.saturating_add(POLL_MS);
        self.resend_ms = self.resend_ms.min(now_ms.saturating_add(self.pause_ms));
        let elapsed_ms = now_ms.saturating_sub(*self.started_ms.get_or_insert(now_ms));
        match (record.moved, self.progress()) {
            (Some(moved), _) => self.reshare(redistribute::Input::Log(moved.dealings), host, rng),
            (None, Some((phase, _))) if elapsed_ms >= timeout_ms(phase) => {
                self.generate(generate::Input::Deadline, host, now_ms, rng)
            }
            (None, _) => Step::default(),
        }
    }

    fn generate(
        &mut self,
        input: generate::Input,
        host: &impl Host,
        now_ms: u64,
        rng: &mut impl CryptoRngCore,
    ) -> Step<Effect> {
        let machine = match mem::replace(&mut self.state, State::Idle) {
            State::Generating(machine) => machine,
            other => return self.restore_state(other),
        };
        let before = machine.waiting_for().0;
        let generate::Advance { next, step, ignored } = machine.handle(input, host.identity(), rng);
        let phase = next.waiting_for().0;
        if phase != before {
            // Nothing is repeated while the protocol advances.
            self.resend_ms = now_ms.saturating_add(self.pause_ms);
        }
        if phase != Phase::Ended {
            self.state = State::Generating(Box::new(next));
        }
        step.map(Effect::from).effects(ignored.map(|why| Effect::Report(self.share(), Event::Ignored(why.to_string()))))
    }

    fn reshare(&mut self, input: redistribute::Input, host: &impl Host, rng: &mut impl CryptoRngCore) -> Step<Effect> {
        let machine = match mem::replace(&mut self.state, State::Idle) {
            State::Resharing(machine) => machine,
            other => return self.restore_state(other),
        };
        let redistribute::Advance { next, step, ignored } = machine.handle(input, host.identity(), rng);
        self.state = State::Resharing(Box::new(next));
        step.map(Effect::from).effects(ignored.map(|why| Effect::Report(self.share(), Event::Ignored(why.to_string()))))
    }

    /// Puts the state back after an input for a state machine that is not running.
    fn restore_state(&mut self, state: State) -> Step<Effect> {
        self.state = state;
        Step::default()
    }

    const fn share(&self) -> ShareId {
        ShareId { key: self.ceremony.key, version: self.ceremony.version, epoch: self.ceremony.epoch }
    }
}

fn deals(ceremony: &Ceremony, node: NodeId) -> bool {
    ceremony.base.as_ref().is_some_and(|base| base.dealers.contains(&node))
}

/// This node's durable votes that constrain an attempt.
pub(super) fn own_votes(host: &impl Host, ceremony: &Ceremony) -> Result<OwnVotes, StoreFault> {
    let store = host.private();
    // The keys of a version's ACTIVATED votes end in the epoch. A resharing starts from an activated epoch, so it
    // ignores earlier ones.
    let this_epoch = private::activated_vote(&ceremony.key, ceremony.version, ceremony.epoch);
    let all_epochs = this_epoch.get(..this_epoch.len() - size_of::<u32>()).unwrap_or_default();
    let after = if ceremony.base.is_some() { this_epoch.as_slice() } else { &[] };
    let activated = store.get(&this_epoch)?.is_some() || !store.scan(all_epochs, after, 1)?.is_empty();
    Ok(OwnVotes { participation: read(&store, &ceremony.record_key())?, activated })
}

impl From<generate::Effect> for Effect {
    fn from(effect: generate::Effect) -> Self {
        match effect {
            generate::Effect::Send { to, message } => send(to, GENERATE_CALL, &*message),
            generate::Effect::Stage { core, secret } => Self::Stage { core, secret },
            generate::Effect::Propose(vote) => Self::Vote(vote),
        }
    }
}

impl From<redistribute::Effect> for Effect {
    fn from(effect: redistribute::Effect) -> Self {
        match effect {
            redistribute::Effect::Send { to, message } => send(to, SUBSHARE_CALL, &*message),
            redistribute::Effect::Stage { core, secret } => Self::Stage { core, secret },
            redistribute::Effect::Deal(vote) => Self::Deal(vote),
            redistribute::Effect::Propose(vote) => Self::Vote(vote),
        }
    }
}

//! This node as a coordinator, which has no authority: it asks holders, adds up, and goes on without those that fail.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rand_core::RngCore as _;
use symbolon_protocol::blame::{Blame, BlameKind};
use symbolon_protocol::entry::{Payload, SerialsWanted};
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::{Digest, NodeId, SigningSession};
use symbolon_protocol::identity::Domain;
use symbolon_protocol::limits::SIGN_PATIENCE_MS;
use symbolon_protocol::peer::{WorkAnswer, WorkCall};
use symbolon_protocol::request::{SignedRequest, VerifiedRequest};
use symbolon_protocol::sign::coordinator::{Answer, Coordinator, Effect, Input, Patience, Plan};
use symbolon_protocol::sign::frost::{LoadedKey, Package};
use symbolon_protocol::sign::sessions_allowed;
use symbolon_protocol::sign::stock::Demand;
use symbolon_protocol::state::serials_of;
use symbolon_protocol::wire::{Bytes, decode, encode};

use super::want::{Asker, Want};
use super::{Env, Halt, Node, PROPOSE_MS, Reply, Seen, Stop, Timer, settled};
use crate::bugs::Bug;
use crate::count::situation;

/// How long a holder may take for one round, milliseconds.
const ROUND_MS: u64 = 1_500;
/// How long a node that did not answer is asked last, milliseconds.
const SILENT_MS: u64 = 3_000;
/// How often a request begins anew when the shares change under it.
const EPOCHS: u64 = 3;
/// Pause before it does; each time one more, milliseconds.
const EPOCH_PAUSE_MS: u64 = 200;

/// What a client wants signed.
struct Wanted {
    ticket: u64,
    request: SignedRequest,
    messages: Arc<Vec<Bytes>>,
    digest: Digest,
}

/// A request that is coordinated here.
pub(super) struct Job {
    wanted: Wanted,
    loaded: Arc<LoadedKey>,
    /// Who broke the protocol for it.
    excluded: BTreeSet<NodeId>,
    /// How often it began anew.
    epochs: u64,
    machine: Coordinator,
    owing: Owing,
}

/// Signers of sessions that go on, and whether each gave its shares.
#[derive(Default)]
struct Owing(BTreeMap<SigningSession, BTreeMap<NodeId, bool>>);

impl Owing {
    /// Takes note of an answer. Whether all signers of its session gave their shares with it.
    fn hear(&mut self, input: &Input) -> bool {
        match input {
            Input::Answer { from, session, answer: Answer::Shares(_) } => {
                let Some(signers) = self.0.get_mut(session) else { return false };
                signers.entry(*from).and_modify(|gave| *gave = true);
                signers.values().all(|gave| *gave)
            }
            Input::Answer { from, answer: Answer::Refused(_) | Answer::Silent, .. } => {
                self.go_without(*from);
                false
            }
            Input::Answer { .. } | Input::Patience(_) => false,
        }
    }
    /// Sessions with a signer that failed may be over.
    fn go_without(&mut self, node: NodeId) {
        self.0.retain(|_, signers| !signers.contains_key(&node));
    }
}

/// Something that a job waits for.
pub(super) struct Call {
    job: u64,
    what: Awaited,
}

enum Awaited {
    Answer {
        session: SigningSession,
        node: NodeId,
        second: bool,
    },
    Timeout(Patience),
    /// That the state goes on.
    Epoch,
}

impl Node {
    /// Coordinates a request of a client.
    pub(super) fn coordinate(
        &mut self,
        env: &mut Env<'_>,
        ticket: u64,
        request: &SignedRequest,
        messages: &[Bytes],
        verified: &VerifiedRequest,
    ) -> Result<(), Stop> {
        if self.jobs.values().any(|job| job.wanted.ticket == ticket) {
            return Ok(());
        }
        verified.check_messages(messages)?;
        let wanted = Wanted {
            ticket,
            request: request.clone(),
            messages: Arc::new(messages.to_vec()),
            digest: verified.digest(),
        };
        let id = self.next_number();
        let (loaded, machine, effects) = self.begin_signing(env, &wanted, verified, None)?;
        self.jobs
            .insert(id, Job { wanted, loaded, excluded: BTreeSet::new(), epochs: 0, machine, owing: Owing::default() });
        Ok(self.drive(env, id, effects)?)
    }

    /// With the shares that this node knows of.
    fn begin_signing(
        &mut self,
        env: &mut Env<'_>,
        wanted: &Wanted,
        verified: &VerifiedRequest,
        before: Option<&Job>,
    ) -> Result<(Arc<LoadedKey>, Coordinator, Vec<Effect>), Stop> {
        let (auth_context, loaded) = self.hosting(env, |host| {
            let Node { gate, frost, .. } = host.node;
            let auth_context = gate.standing(&host, verified)?;
            let loaded =
                frost.key(&host, auth_context.allows_messages(gate.clocks(&host)?, verified, &wanted.messages)?)?;
            Ok((auth_context, loaded))
        })?;
        let core = loaded.core();
        let mut plan = self.plan(env.boot_ms, wanted, &loaded);
        // A request that begins anew takes two rounds.
        if before.is_none() && !auth_context.two_rounds() {
            let is_other = |node: &&NodeId| **node != self.me && !self.is_silent(**node, env.boot_ms);
            let others: Vec<NodeId> = plan.preference.iter().filter(is_other).copied().collect();
            let since_ms = loaded.nonces_since_ms(auth_context.committed_ms());
            let demand = Demand { pairs: wanted.messages.len(), since_ms, now_ms: env.now_ms };
            plan.drawn = self.draw(env, &loaded, &others, demand);
        }
        if let Some(before) = before {
            plan.excluded.clone_from(&before.excluded);
            if before.loaded.core() == core {
                plan.sessions = before.machine.unused_sessions().to_vec();
            }
        }
        // This coordinator keeps no count. It claims the start of its block until holders refuse, so the limit rests on them alone.
        if auth_context.limits().uses.is_some() {
            let block = serials_of(self.tables(), &core.key, core.version, self.me).map_err(Halt::from)?;
            for session in &mut plan.sessions {
                let random = session.as_bytes().first_chunk().copied().unwrap_or_default();
                *session = SigningSession::with_serial(random, block.map_or(0, |block| block.first));
            }
        }
        let (machine, effects) = Coordinator::new(plan);
        Ok((loaded, machine, effects))
    }

    fn is_silent(&self, node: NodeId, boot_ms: u64) -> bool {
        self.silent.get(&node).is_some_and(|until| *until > boot_ms)
    }

    /// This node first, where it holds a share, then the others from a random place on; those that were silent last.
    fn plan(&mut self, boot_ms: u64, wanted: &Wanted, loaded: &LoadedKey) -> Plan {
        let core = loaded.core();
        let mut random = || {
            let mut session = [0; 16];
            self.rng.fill_bytes(&mut session);
            session
        };
        let [first, ..] = random();
        let sessions = (0..=sessions_allowed(core)).map(|_| SigningSession::from_bytes(random())).collect();
        let (head, tail) = core.holders.split_at(usize::from(first) % core.holders.len().max(1));
        let mut preference: Vec<NodeId> = tail.iter().chain(head).copied().collect();
        preference.sort_by_key(|node| (*node != self.me, self.is_silent(*node, boot_ms)));
        Plan {
            coordinator: self.me,
            group: Arc::clone(&loaded.group),
            members: Arc::clone(&loaded.members),
            request: wanted.request.clone(),
            digest: wanted.digest,
            messages: Arc::clone(&wanted.messages),
            sessions,
            drawn: None,
            preference,
            excluded: BTreeSet::new(),
        }
    }

    /// Does what a request wants.
    fn drive(&mut self, env: &mut Env<'_>, id: u64, effects: Vec<Effect>) -> Result<(), Halt> {
        for effect in effects {
            if let (Effect::Finish(node, signers), Some(job)) = (&effect, self.jobs.get_mut(&id)) {
                job.owing.0.entry(signers.session()).or_default().insert(*node, false);
            }
            match effect {
                Effect::Ask(node, round1) if node == self.me => {
                    self.want(env, Asker::Own { job: id, session: round1.session }, Want::Commitments(round1))?;
                }
                Effect::Ask(node, round1) => {
                    let call = WorkCall::SignRound1(round1.clone());
                    self.call(env, id, (node, round1.session, false), &call);
                }
                Effect::Finish(node, signers) if node == self.me => {
                    let asker = Asker::Own { job: id, session: signers.session() };
                    self.want(env, asker, Want::Shares(Package::Checked(signers)))?;
                }
                Effect::Finish(node, signers) => {
                    self.call(env, id, (node, signers.session(), true), &signers.signers().call());
                }
                Effect::Wait(timeout) => {
                    self.await_time(env, SIGN_PATIENCE_MS, Call { job: id, what: Awaited::Timeout(timeout) });
                }
                Effect::Misbehaved { node, refusal, blame } => {
                    self.left_out(env, id, node, &refusal, blame.as_deref())?
                }
                Effect::Done { signatures, sessions, .. } => self.done(env, id, signatures, sessions)?,
                Effect::Failed(refusal) => self.failed(env, id, refusal)?,
            }
        }
        Ok(())
    }

    fn call(
        &mut self,
        env: &mut Env<'_>,
        job: u64,
        (node, session, second): (NodeId, SigningSession, bool),
        call: &WorkCall,
    ) {
        let number = self.await_time(env, ROUND_MS, Call { job, what: Awaited::Answer { session, node, second } });
        env.send(node, number, encode(call));
    }

    fn await_time(&mut self, env: &mut Env<'_>, after_ms: u64, call: Call) -> u64 {
        let number = self.next_number();
        self.calls.insert(number, call);
        env.wake(after_ms, Timer::Call(number));
        number
    }

    /// A holder broke the protocol. What this node says to prove it must prove it.
    fn left_out(
        &mut self,
        env: &mut Env<'_>,
        id: u64,
        node: NodeId,
        refusal: &Refusal,
        blame: Option<&Blame>,
    ) -> Result<(), Halt> {
        env.saw(Seen::Blamed { culprits: vec![node], what: refusal.to_string() });
        let Some(job) = self.jobs.get_mut(&id) else { return Ok(()) };
        job.excluded.insert(node);
        job.owing.go_without(node);
        let Some(blame) = blame else { return Ok(()) };
        if blame.accused != node || !blame.verifies(job.loaded.core(), &job.loaded.members) {
            return Err(Halt::Fault(format!("the evidence against node {node} proves nothing: {refusal}")));
        }
        if blame.kind() == BlameKind::SplitView {
            env.count.situation(situation::SPLIT_PROVED);
        }
        Ok(())
    }

    fn done(&mut self, env: &mut Env<'_>, id: u64, signatures: Vec<[u8; 64]>, sessions: usize) -> Result<(), Halt> {
        let Some(job) = self.jobs.remove(&id) else { return Ok(()) };
        if sessions > 1 {
            env.count.situation(situation::WITHOUT_CHEAT);
        }
        let core = job.loaded.core();
        let reply = match self.shown_certificate(&core.key, core.version)? {
            Some(certificate) => Reply::Signed { signatures, certificate: Box::new(certificate) },
            None => Reply::Refused(Refusal::new(ErrorCode::Internal, "the version has no certificate")),
        };
        env.reply(job.wanted.ticket, reply);
        Ok(())
    }

    /// There is no signature: told to the client, unless the state may have gone on.
    fn failed(&mut self, env: &mut Env<'_>, id: u64, refusal: Refusal) -> Result<(), Halt> {
        let Some(job) = self.jobs.get_mut(&id) else { return Ok(()) };
        if !matches!(refusal.code, ErrorCode::EpochChanged | ErrorCode::SerialsRefused) || job.epochs >= EPOCHS {
            env.reply(job.wanted.ticket, Reply::Refused(refusal));
            self.jobs.remove(&id);
            return Ok(());
        }
        job.epochs += 1;
        job.owing = Owing::default();
        let key = job.loaded.core().key;
        let version = job.loaded.core().version;
        let node = self.me;
        let least = u32::try_from(job.wanted.messages.len()).unwrap_or(0);
        let after_ms = EPOCH_PAUSE_MS * job.epochs;
        if refusal.code == ErrorCode::SerialsRefused {
            let end = serials_of(self.tables(), &key, version, node)?.map_or(0, |block| block.end());
            let payload = SerialsWanted::payload(&key, version, node, end, least);
            let signature = self.identity.sign(Domain::Serials, &self.cluster, &payload);
            self.propose(env, &Payload::Serials(SerialsWanted { key, version, node, least, signature }), PROPOSE_MS);
        }
        self.await_time(env, after_ms, Call { job: id, what: Awaited::Epoch });
        Ok(())
    }

    /// A request begins anew with the shares that this node knows of now.
    fn begin_anew(&mut self, env: &mut Env<'_>, id: u64) -> Result<(), Halt> {
        let Some(mut job) = self.jobs.remove(&id) else { return Ok(()) };
        // Nothing that was asked before is waited for.
        self.calls.retain(|_, call| call.job != id);
        let verified = env.verified.of(&job.wanted.request, &self.cluster).map_err(Stop::from);
        let begun = verified.and_then(|verified| self.begin_signing(env, &job.wanted, &verified, Some(&job)));
        match settled(begun)? {
            Ok((loaded, machine, effects)) => {
                job.loaded = loaded;
                job.machine = machine;
                self.jobs.insert(id, job);
                self.drive(env, id, effects)
            }
            Err(refusal) => {
                env.reply(job.wanted.ticket, Reply::Refused(refusal));
                Ok(())
            }
        }
    }

    pub(super) fn tell(&mut self, env: &mut Env<'_>, id: u64, input: Input) -> Result<(), Halt> {
        let Some(job) = self.jobs.get_mut(&id) else { return Ok(()) };
        let all_gave = job.owing.hear(&input);
        let mut effects = job.machine.handle(input);
        if env.has(Bug::NobodyNamed) {
            effects.retain(|effect| !matches!(effect, Effect::Misbehaved { .. }));
        }
        if all_gave && !effects.iter().any(|e| matches!(e, Effect::Done { .. } | Effect::Misbehaved { .. })) {
            env.saw(Seen::InVain);
        }
        self.drive(env, id, effects)
    }

    /// An answer of a holder; only the one that was asked may give it.
    pub(super) fn answered(&mut self, env: &mut Env<'_>, from: NodeId, number: u64, bytes: &[u8]) -> Result<(), Halt> {
        let said = decode::<WorkAnswer>(bytes);
        let asked = match self.calls.get(&number) {
            Some(Call { job, what: Awaited::Answer { session, node, second } }) if *node == from => {
                (*job, *session, *second)
            }
            _ => {
                said.iter().for_each(|answer| self.refilled(env, from, number, answer));
                return Ok(());
            }
        };
        let (job, session, second) = asked;
        self.calls.remove(&number);
        self.silent.remove(&from);
        if let Ok(WorkAnswer::Refused(refusal)) = &said
            && self.jobs.contains_key(&job)
            && refusal.code == ErrorCode::DeadlineExceeded
        {
            // Its nonces are gone: its pooled commitments may be from an earlier boot.
            self.pool.forget(from);
        }
        let answer = match (said, second) {
            (Ok(WorkAnswer::Commitments(commitments)), false) => Answer::Commitments(commitments),
            (Ok(WorkAnswer::Shares(shares)), true) => Answer::Shares(shares),
            (Ok(WorkAnswer::Refused(refusal)), _) => Answer::Refused(refusal),
            _ => Answer::Silent,
        };
        self.tell(env, job, Input::Answer { from, session, answer })
    }

    /// The time of something that was waited for is over.
    pub(super) fn unanswered(&mut self, env: &mut Env<'_>, number: u64) -> Result<(), Halt> {
        let Some(Call { job, what }) = self.calls.remove(&number) else { return Ok(()) };
        match what {
            Awaited::Answer { .. } | Awaited::Timeout(_) if env.has(Bug::NobodyElse) => Ok(()),
            Awaited::Answer { session, node, .. } => {
                self.silent.insert(node, env.boot_ms + SILENT_MS);
                self.tell(env, job, Input::Answer { from: node, session, answer: Answer::Silent })
            }
            Awaited::Timeout(timeout) => self.tell(env, job, Input::Patience(timeout)),
            Awaited::Epoch => self.begin_anew(env, job),
        }
    }
}

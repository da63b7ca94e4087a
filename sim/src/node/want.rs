//! Drives the release path: a call waits for a lease and for the disk, and the oracle is told what leaves.

use std::sync::Arc;

use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::{NodeId, SigningSession};
use symbolon_protocol::peer::WorkAnswer;
use symbolon_protocol::release::{Begun, Caller, Host as _, Unsynced, Withheld};
use symbolon_protocol::sign::coordinator::{Answer, Input};
use symbolon_protocol::sign::frost::{Frost, Package};
use symbolon_protocol::sign::{Round1, Shares, Signers};
use symbolon_protocol::step::Receipt;

use super::host::DISK_FULL;
use super::{Env, Halt, Node, Permitted, Released, Seen, Stop, Timer, settled};
use crate::bugs::Bug;
use crate::count::situation;
use crate::disk::Map;

/// How long a call waits for a lapsed lease, in milliseconds of boot time.
const TIMEOUT_MS: u64 = 1_200;
/// While it waits, the voters are asked at least this often, in milliseconds.
const ASK_MS: u64 = 400;
/// Usage records per thousand whose sync is delayed on a slow disk.
const SLOW: u32 = 400;

/// Where the answer goes.
#[derive(Debug, Clone, Copy)]
pub(super) enum Asker {
    Peer { node: NodeId, call: u64 },
    Own { job: u64, session: SigningSession },
}

/// The next step of a call.
pub(super) enum Want {
    Commitments(Arc<Round1>),
    Shares(Package),
    Sync(Box<Computed>, Unsynced),
    Release(Box<Computed>, Receipt),
}

/// Shares that are withheld.
pub(super) struct Computed {
    withheld: Withheld<Frost>,
    package: Package,
    /// For a planted bug: the tables that the first permit saw, to be shown to the second.
    stale: Option<Map>,
}

/// A call in progress.
pub(super) struct Task {
    asker: Asker,
    caller: Caller,
    want: Want,
    /// Set while it waits for a lease: the boot time at which it stops waiting.
    until_ms: Option<u64>,
}

impl Node {
    /// Starts a call from a coordinator.
    pub(super) fn want(&mut self, env: &mut Env<'_>, asker: Asker, want: Want) -> Result<(), Halt> {
        let coordinator = if let Asker::Peer { node, .. } = asker { node } else { self.me };
        let request = match &want {
            Want::Commitments(round1) => env.verified.of(&round1.request, &self.cluster),
            Want::Shares(package) => match package.signers() {
                Signers::Drawn(one) => env.verified.of(&one.round1.request, &self.cluster),
                Signers::Committed(round2) => self.frost.request_of(coordinator, round2.session, env.now_ms),
            },
            Want::Sync(..) | Want::Release(..) => return Err(Halt::Fault("a call starts in the middle".to_owned())),
        };
        match request {
            Ok(request) => self.await_lease(env, asker, Caller { coordinator, request }, want),
            Err(refusal) => self.deliver(env, asker, WorkAnswer::Refused(refusal)),
        }
    }

    /// Takes a step now if this node has a lease, and otherwise once it has one or the wait times out.
    fn await_lease(&mut self, env: &mut Env<'_>, asker: Asker, caller: Caller, want: Want) -> Result<(), Halt> {
        let staleness_ms = self.staleness_ms(caller.request.body())?;
        // A real node renews its lease in the background.
        self.ask_voters(env, staleness_ms / 3)?;
        if self.is_fresh_for(env, caller.request.body(), staleness_ms) {
            return self.step(env, asker, caller, want);
        }
        env.count.situation(situation::LAPSED);
        let task = Task { asker, caller, want, until_ms: Some(env.boot_ms + TIMEOUT_MS) };
        self.suspend(env, task, staleness_ms.div_ceil(3).min(ASK_MS));
        Ok(())
    }

    fn suspend(&mut self, env: &mut Env<'_>, task: Task, wait_ms: u64) {
        let number = self.next_number();
        self.wanted.insert(number, task);
        env.wake(wait_ms, Timer::Want(number));
    }

    /// The lease may have been renewed: looks at every call that waits for it.
    pub(super) fn look_wanted(&mut self, env: &mut Env<'_>) -> Result<(), Halt> {
        let waiting = self.wanted.iter().filter(|(_, task)| task.until_ms.is_some());
        let numbers: Vec<u64> = waiting.map(|(number, _)| *number).collect();
        numbers.into_iter().try_for_each(|number| self.resume(env, number, false))
    }

    /// Resumes a call if its wait is over. `timer` says whether its own timer fired.
    pub(super) fn resume(&mut self, env: &mut Env<'_>, number: u64, timer: bool) -> Result<(), Halt> {
        let Some(task) = self.wanted.remove(&number) else { return Ok(()) };
        let body = task.caller.request.body();
        let staleness_ms = self.staleness_ms(body)?;
        let renewed = task.until_ms.is_some() && self.is_fresh_for(env, body, staleness_ms);
        if renewed {
            env.count.situation(situation::RENEWED);
        }
        if renewed || task.until_ms.is_none_or(|until_ms| env.boot_ms >= until_ms) {
            return self.step(env, task.asker, task.caller, task.want);
        }
        self.wanted.insert(number, task);
        if timer {
            let again_ms = staleness_ms.div_ceil(3).min(ASK_MS);
            env.wake(again_ms, Timer::Want(number));
            self.ask_voters(env, again_ms)?;
        }
        Ok(())
    }

    fn step(&mut self, env: &mut Env<'_>, asker: Asker, caller: Caller, want: Want) -> Result<(), Halt> {
        let answer = match want {
            Want::Commitments(round1) => self.commit_nonces(env, &caller, round1).map(Some),
            Want::Shares(package) => self.begin_shares(env, asker, caller, package),
            Want::Sync(computed, unsynced) => {
                self.sync(env, !env.has(Bug::ShareBeforeUsage))?;
                return self.await_lease(env, asker, caller, Want::Release(computed, unsynced.durable()));
            }
            Want::Release(computed, receipt) => self.release(env, &caller, *computed, &receipt).map(Some),
        };
        let answer = settled(answer)?.unwrap_or_else(|refusal| Some(WorkAnswer::Refused(refusal)));
        answer.map_or(Ok(()), |answer| self.deliver(env, asker, answer))
    }

    fn commit_nonces(&mut self, env: &mut Env<'_>, caller: &Caller, round1: Arc<Round1>) -> Result<WorkAnswer, Stop> {
        let mut rng = self.nonce_rng(env);
        let commitments =
            self.hosting(env, |host| host.node.frost.commit(&host.node.gate, &host, caller, &round1, &mut rng))?;
        let key = round1.key;
        let version = round1.version;
        let client = caller.request.body().client;
        env.saw(Seen::Permitted(Box::new(Permitted { key, version, client })));
        self.asked.insert((caller.coordinator, round1.session), round1);
        Ok(WorkAnswer::Commitments(commitments))
    }

    /// Returns an answer only for a retry; new shares go on to the sync.
    fn begin_shares(
        &mut self,
        env: &mut Env<'_>,
        asker: Asker,
        caller: Caller,
        package: Package,
    ) -> Result<Option<WorkAnswer>, Stop> {
        let (recorded, unsynced) =
            match self.hosting(env, |host| host.node.gate.begin(&host, &host.node.frost, &caller, &package))? {
                Begun::Repeated(shares) => return self.leave(env, &caller, &package, shares).map(Some),
                Begun::Recorded(recorded, unsynced) => (recorded, unsynced),
            };
        let withheld = self.hosting(env, |host| recorded.compute(&host, &host.node.frost))?;
        let stale = env.has(Bug::PermitOnce).then(|| self.tables().clone());
        let want = Want::Sync(Box::new(Computed { withheld, package, stale }), unsynced);
        if env.slow_ms > 0 && env.chaos.chance(SLOW) {
            let wait_ms = env.chaos.between(1, env.slow_ms);
            self.suspend(env, Task { asker, caller, want, until_ms: None }, wait_ms);
        } else {
            self.step(env, asker, caller, want)?;
        }
        Ok(None)
    }

    fn release(
        &mut self,
        env: &mut Env<'_>,
        caller: &Caller,
        computed: Computed,
        receipt: &Receipt,
    ) -> Result<WorkAnswer, Stop> {
        let Computed { withheld, package, stale } = computed;
        let shares = self.hosting(env, |host| {
            let Node { gate, frost, revisions, .. } = host.node;
            match &stale {
                Some(tables) => {
                    // The permission cache must not mix the two states.
                    revisions.replace(|| ());
                    let released = withheld.release(gate, &host.showing(tables), frost, receipt);
                    revisions.replace(|| released)
                }
                None => withheld.release(gate, &host, frost, receipt),
            }
        });
        let shares = shares.inspect_err(|_| env.count.situation(situation::WITHHELD_FOR_GOOD))?;
        self.leave(env, caller, &package, shares)
    }

    /// Shares leave. The oracle judges them, unless the very same ones have left before.
    fn leave(
        &mut self,
        env: &mut Env<'_>,
        caller: &Caller,
        package: &Package,
        mut shares: Shares,
    ) -> Result<WorkAnswer, Stop> {
        if !self.released.insert((shares.package, shares.shares.clone())) {
            env.count.situation(situation::REPEATED_SHARE);
            return Ok(WorkAnswer::Shares(shares));
        }
        let (round1, nonces) = match package.signers() {
            Signers::Committed(round2) => {
                let own = round2.signers.iter().find(|signer| signer.node == self.me);
                let nonces = own.map(|own| (own.first_sequence..).zip(own.pairs.iter().copied()).collect());
                (self.asked.get(&(caller.coordinator, shares.session)), nonces)
            }
            Signers::Drawn(one) => {
                env.count.situation(situation::ONE_ROUND);
                let own = one.signers.iter().find(|signer| signer.node == self.me);
                let nonces = own.map(|own| own.pairs.iter().map(|pair| (pair.sequence, pair.sent.0)).collect());
                (Some(&one.round1), nonces)
            }
        };
        let round1 = round1.cloned().ok_or_else(|| Halt::Fault("shares left without a round 1".to_owned()))?;
        let body = caller.request.body();
        let released = Released {
            permitted: Permitted { key: round1.key, version: round1.version, client: body.client },
            counted: self.counted(env, self.staleness_ms(body)?),
            request: round1.request.clone(),
            verified: Arc::clone(&caller.request),
            now_ms: env.now_ms,
            messages: round1.messages.clone(),
            session: shares.session,
            package: shares.package,
            boot: self.boot(),
            nonces: nonces.unwrap_or_default(),
        };
        env.saw(Seen::Released(Box::new(released)));
        if env.has(Bug::ShareItself) {
            let secret =
                self.hosting(env, |host| host.share(host.node.gate.standing(&host, &caller.request)?.core()))?;
            shares.shares.fill(*secret);
        }
        Ok(WorkAnswer::Shares(shares))
    }

    fn deliver(&mut self, env: &mut Env<'_>, asker: Asker, answer: WorkAnswer) -> Result<(), Halt> {
        if let WorkAnswer::Refused(refusal) = &answer {
            situation_of(refusal).into_iter().for_each(|what| env.count.situation(what));
        }
        match asker {
            Asker::Peer { node, call } => env.answer(node, call, &answer),
            Asker::Own { job, session } => {
                let answer = match answer {
                    WorkAnswer::Commitments(commitments) => self.frost.own_answer(commitments, env.now_ms),
                    WorkAnswer::Shares(shares) => Answer::Shares(shares),
                    WorkAnswer::Refused(refusal) => Answer::Refused(refusal),
                    _ => Answer::Silent,
                };
                self.tell(env, job, Input::Answer { from: self.me, session, answer })?;
            }
        }
        Ok(())
    }
}

fn situation_of(refusal: &Refusal) -> Option<&'static str> {
    match refusal.code {
        ErrorCode::NotFresh => Some(situation::NOT_FRESH),
        ErrorCode::BadSignature => Some(situation::CHANGED_REFUSED),
        ErrorCode::RequestReplayed => Some(situation::REPLAY_REFUSED),
        ErrorCode::RateLimited => Some(situation::RATE_REFUSED),
        ErrorCode::SerialsRefused => Some(situation::SERIALS_REFUSED),
        _ => (refusal.message == DISK_FULL).then_some(situation::FULL),
    }
}

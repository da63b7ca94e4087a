//! This node as one of the signers: it authorises each step itself, and bounds the threads that sessions take.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::ready;
use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::generate::ShareSecret;
use symbolon_protocol::id::{Digest, NodeId};
use symbolon_protocol::internal::{Multiparty, Preparation, Protocol};
use symbolon_protocol::multiparty::paillier::Material;
use symbolon_protocol::multiparty::{self, Answer, Call, Message, Release, Signers, Status, Task, aborted};
use symbolon_protocol::release::{Caller, Host as _};
use symbolon_protocol::wire::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use super::paillier::PaillierStore;
use super::recent::{FAILURE_MS, RecentSets};
use super::sessions::{Ended, Sessions, Terms};
use crate::core::consensus::{Consensus, Replica};
use crate::core::context::NodeContext;
use crate::core::holder::CATCH_UP;
use crate::core::holder::signer::Signer;
use crate::core::lock;
use crate::core::types::{Platform, Priority, Surroundings};

/// Concurrent sessions of the suites that take milliseconds.
const LIGHT_SESSIONS: usize = 64;
/// Concurrent Paillier set-ups.
const SETUPS: usize = 2;
/// The timeout of a set-up, for each signer.
const SETUP_TIMEOUT: Duration = Duration::from_secs(150);
/// How long a finished set-up is not run again, in milliseconds. Slower members are still at it.
const COOL_DOWN_MS: u64 = 60_000;

pub(crate) struct MultipartySigner<P: Platform> {
    cx: Arc<NodeContext<P>>,
    replica: Arc<Replica<P>>,
    signer: Arc<Signer<P>>,
    paillier: Arc<PaillierStore<P>>,
    sessions: Arc<Sessions<P>>,
    /// One for each core.
    ecdsa_slots: Arc<Semaphore>,
    light_slots: Arc<Semaphore>,
    setup_slots: Arc<Semaphore>,
    setting_up: Mutex<Vec<Signers>>,
    just_set_up: RecentSets,
    /// The sets whose last session failed.
    failures: RecentSets,
}

impl<P: Platform> MultipartySigner<P> {
    pub(in crate::core::holder) fn new(consensus: &Consensus<P>, signer: Arc<Signer<P>>) -> Arc<Self> {
        let Consensus { cx, peers, replica, .. } = consensus.clone();
        let slots = |count| Arc::new(Semaphore::new(count));
        Arc::new(Self {
            paillier: PaillierStore::open(Arc::clone(&cx), Arc::clone(&signer.host.shares)),
            sessions: Sessions::new(Arc::clone(&cx), peers),
            ecdsa_slots: slots(cx.surroundings.cores()),
            light_slots: slots(LIGHT_SESSIONS),
            setup_slots: slots(SETUPS),
            setting_up: Mutex::default(),
            just_set_up: RecentSets::default(),
            failures: RecentSets::default(),
            cx,
            replica,
            signer,
        })
    }

    /// The background task that finds Paillier primes.
    pub(crate) async fn search_primes(self: Arc<Self>) {
        Arc::clone(&self.paillier).search().await;
    }

    /// Takes a message from another signer.
    pub(crate) fn deliver(&self, from: NodeId, message: Message) -> Result<Answer, Refusal> {
        self.sessions.deliver(from, message).map(|()| Answer::Taken)
    }

    /// Answers a peer that coordinates.
    pub(crate) async fn answer(self: &Arc<Self>, coordinator: NodeId, call: Arc<Call>) -> Result<Answer, Refusal> {
        let request = Arc::new(self.signer.arrivals.verify_action(&call.request).await?);
        // The coordinator accepted it, so a refusal here most likely means that this node is behind.
        match self.signer.gate.standing(&self.signer.host, &request) {
            Ok(standing) if (standing.core().version, standing.core().epoch) >= (call.version, call.epoch) => {
                self.signer.await_serials((standing.core(), standing.limits()), coordinator, call.session).await;
            }
            _ => drop(self.replica.catch_up(CATCH_UP).await),
        }
        self.perform(Caller { coordinator, request }, call).await
    }

    /// Authorises a call and performs its task.
    pub(super) async fn perform(self: &Arc<Self>, caller: Caller, call: Arc<Call>) -> Result<Answer, Refusal> {
        let Signer { gate, host, .. } = &*self.signer;
        host.lease.await_fresh(&caller.request).await;
        let core = multiparty::authorise((self.cx.me, gate, host), &caller, &call)?;
        match &call.task {
            Task::SetUp(signers) => self.set_up(call.session_id(caller.coordinator), signers).map(|()| Answer::Taken),
            Task::Sign(..) => {
                // In a task of its own, so that the session is closed even if the coordinator hangs up.
                let (this, (done, result)) = (Arc::clone(self), oneshot::channel());
                P::spawn(async move { drop(done.send(this.sign(&caller, &call, core).await)) });
                result.await.map_err(aborted)?.map(Answer::Signatures)
            }
            _ => self.status(&core).map(Answer::Status),
        }
    }

    fn status(&self, core: &CertificateCore) -> Result<Status, Refusal> {
        let shares = &self.signer.host.shares;
        // A node that has lost its share is no candidate, and starts to heal.
        drop(self.signer.host.share(core)?);
        let mut status = Status::default();
        for signers in self.failures.at(self.cx.boot_ms()) {
            status.sets.entry(signers).or_default().has_failed = true;
        }
        if core.key.suite().spec().preparation == Preparation::Paillier {
            shares.primes_needed.notify_one();
            for signers in lock(&self.setting_up).iter().chain(&self.just_set_up.at(self.cx.boot_ms())) {
                status.sets.entry(signers.clone()).or_default().is_setting_up = true;
            }
            let material = self.paillier.material();
            status.primes = material.found();
            for (signers, setup) in material.setups() {
                status.sets.entry(signers.clone()).or_default().setup = Some(setup.digest());
            }
        }
        Ok(status)
    }

    fn set_up(self: &Arc<Self>, id: Digest, signers: &Signers) -> Result<(), Refusal> {
        let mut running = lock(&self.setting_up);
        if running.contains(signers) || self.just_set_up.at(self.cx.boot_ms()).contains(signers) {
            return Ok(());
        }
        let (primes, generation) = {
            let material = self.paillier.material();
            (material.primes(), material.generation())
        };
        let primes =
            primes.ok_or_else(|| Refusal::new(ErrorCode::Overloaded, "this node is still searching for primes"))?;
        let (this, slot) = (Arc::clone(self), take(&self.setup_slots)?);
        running.push(signers.clone());
        let timeout = SETUP_TIMEOUT * u32::try_from(signers.len()).unwrap_or(1);
        let terms = Terms { id, signers: signers.clone(), priority: Priority::Low, timeout, quota: 4 << 20 };
        P::spawn(async move {
            tracing::info!(signers = ?terms.signers, "starting a Paillier set-up");
            let no_release = |_| ready(Err(aborted("a set-up releases nothing"))).boxed();
            let ended =
                this.sessions.run((&terms, slot), &no_release, move |session, rng| session.set_up(&primes, rng));
            // An absent signer counts too: nothing else would make coordinators try another set.
            if let Ok(setup) = this.note(&terms.signers, Ended { was_opened: true, ..ended.await }) {
                // Keeping it after the primes were replaced would keep the old ones.
                let keep = |material: &mut Material| {
                    if material.generation() == generation {
                        material.add_setup(terms.signers.clone(), setup)
                    }
                };
                this.paillier.update(keep).await;
                this.just_set_up.insert(&terms.signers, this.cx.boot_ms() + COOL_DOWN_MS);
                tracing::info!(signers = ?terms.signers, "finished a Paillier set-up");
            }
            lock(&this.setting_up).retain(|signers| *signers != terms.signers);
        });
        Ok(())
    }

    async fn sign(&self, caller: &Caller, call: &Arc<Call>, core: Arc<CertificateCore>) -> Result<Vec<Bytes>, Refusal> {
        let Task::Sign(signers, messages) = call.task.clone() else { return Err(aborted("there is nothing to sign")) };
        let (suite, id) = (core.key.suite(), call.session_id(caller.coordinator));
        let (slots, priority) = match suite.spec().protocol {
            Protocol::Multiparty(Multiparty::Cggmp24(_)) => (&self.ecdsa_slots, Priority::Low),
            Protocol::Multiparty(Multiparty::FrostEd25519 | Multiparty::FrostBip340) | Protocol::CoordinatedFrost => {
                (&self.light_slots, Priority::Normal)
            }
        };
        let prepared = take(slots).and_then(|slot| Ok((slot, self.signer.host.shares.read(&core)?)));
        let (slot, share) = prepared.inspect_err(|_| self.sessions.abort(id, &signers, true))?;
        let setup = self.paillier.material().setups().get(&signers).cloned();
        let signer = multiparty::Signer::new(core, ShareSecret::new(&share), &self.cx.identity, setup);
        let payload_type = caller.request.body().payload_type.clone();
        let terms =
            Terms { id, priority, timeout: suite.spec().timeouts.session_of(signers.len()), signers, quota: 512 << 10 };
        let is_recorded = AtomicBool::new(false);
        let release = |contribution| {
            if is_recorded.swap(true, Ordering::Relaxed) {
                let Signer { gate, host, .. } = &*self.signer;
                let again = move |()| multiparty::release_again((gate, host), caller, call, contribution);
                return host.lease.await_fresh(&caller.request).map(again).boxed();
            }
            let released = self.signer.release(&Release, caller, (Arc::clone(call), contribution));
            released.inspect(|result| self.cx.counters.share(result)).boxed()
        };
        let ended = self
            .sessions
            .run((&terms, slot), &release, move |session, rng| session.sign(&signer, (&payload_type, &messages), rng));
        self.note(&terms.signers, ended.await)
    }

    /// Remembers a set whose session failed through another signer, until one of its sessions succeeds.
    fn note<T>(&self, signers: &Signers, Ended { result, was_opened }: Ended<T>) -> Result<T, Refusal> {
        match &result {
            Ok(_) => self.failures.remove(signers),
            Err(refusal) if was_opened && matches!(refusal.code, ErrorCode::PeerMisbehaved | ErrorCode::Internal) => {
                tracing::warn!(?signers, %refusal, "multiparty session failed");
                self.failures.insert(signers, self.cx.boot_ms() + FAILURE_MS);
            }
            Err(_) => {}
        }
        result
    }
}

fn take(slots: &Arc<Semaphore>) -> Result<OwnedSemaphorePermit, Refusal> {
    let busy =
        |_| Refusal::new(ErrorCode::Overloaded, "every worker thread of a holder is busy with another signature");
    Arc::clone(slots).try_acquire_owned().map_err(busy)
}

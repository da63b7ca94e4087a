//! This node as one of the signers: it authorises each step itself, and bounds the work that sessions take.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::join;
use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::{KeyId, KeyVersion, Name, NodeId};
use symbolon_protocol::internal::Multiparty;
use symbolon_protocol::internal::ml_dsa::{ATTEMPTS_PER_SIGNATURE, Level, Moment, Shape, nonces_per_attempt};
use symbolon_protocol::internal::session::{RsaJob, Step};
use symbolon_protocol::multiparty::{self, Answer, Call, Message, Release, Status, Task, aborted};
use symbolon_protocol::release::{Caller, Host as _};
use symbolon_protocol::suite::{KeySuite, MlDsaContext, TaprootTweak};
use symbolon_protocol::table::StoreFault;
use symbolon_protocol::wire::Bytes;
use tokio::sync::oneshot;

use super::cggmp24::Cggmp24;
use super::pairs::PairSetups;
use super::recent::Failures;
use super::sessions::{OVERHEAD_BYTES, Resend, Sessions, Terms, no_release};
use super::slots::{Slots, Taken};
use super::wear::Wear;
use crate::core::consensus::{Consensus, Replica};
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::holder::CATCH_UP;
use crate::core::holder::signer::Signer;
use crate::core::types::{Environment as _, Platform, Priority};

/// The most BIP-340 and hybrid sessions that run at once.
const FROST_SESSIONS: usize = 128;
/// ECDSA signatures in progress for each core, each counted once for every other signer. That is a third of a second.
const ECDSA_SLOTS_PER_CORE: usize = 32;
/// RSA work in progress for each core, in partial signatures of RSA-2048. That is about a second.
const RSA_SLOTS_PER_CORE: usize = 128;
/// ML-DSA work in progress for each core, in nonces of one attempt at each message. That is about a third of a second.
const ML_DSA_SLOTS_PER_CORE: usize = 512;
/// The timeout of one round, and so the delay that a dead or slow signer causes.
const ROUND_TIMEOUT: Duration = Duration::from_millis(1_500);
/// How many bytes of one signer may wait for another in a session.
const QUOTA: usize = 512 << 10;
// A signer may be a round ahead, and the largest two rounds in a row are these.
const _: () = assert!(Level::MlDsa65.attempt_bytes(Shape::ThreeOfFive) + 3 * OVERHEAD_BYTES <= QUOTA);

/// What keeps this node from signing with ECDSA keys, or soon will.
#[derive(Debug, Default)]
pub(crate) struct EcdsaHealth {
    pub(crate) banned: BTreeSet<NodeId>,
    /// The peers with which set-ups keep failing.
    pub(crate) unpaired: BTreeSet<NodeId>,
    /// The P-256 and ML-DSA keys that have signed so much that they should be rotated.
    pub(crate) worn: BTreeSet<Name>,
}

pub(crate) struct MultipartySigner<P: Platform> {
    cx: Arc<NodeContext<P>>,
    replica: Arc<Replica<P>>,
    signer: Arc<Signer<P>>,
    sessions: Arc<Sessions<P>>,
    failures: Arc<Failures<P>>,
    pairs: Arc<PairSetups<P>>,
    wear: Wear<P>,
    cggmp24: Arc<Cggmp24<P>>,
    frost_slots: Slots,
    ecdsa_slots: Slots,
    rsa_slots: Slots,
    ml_dsa_slots: Slots,
    ml_dsa_sessions: AtomicU64,
}

impl<P: Platform> MultipartySigner<P> {
    pub(in crate::core::holder) fn open(
        consensus: &Consensus<P>,
        signer: Arc<Signer<P>>,
    ) -> Result<Arc<Self>, StoreFault> {
        let Consensus { cx, peers, replica, .. } = consensus.clone();
        let sessions = Sessions::new(Arc::clone(&cx), peers);
        let failures = Failures::new(Arc::clone(&cx));
        Ok(Arc::new(Self {
            pairs: PairSetups::open(consensus, Arc::clone(&sessions))?,
            wear: Wear::new(Arc::clone(&cx)),
            cggmp24: Cggmp24::new(Arc::clone(&sessions), Arc::clone(&signer.host.shares), Arc::clone(&failures)),
            frost_slots: Slots::new(cx.me, FROST_SESSIONS),
            ecdsa_slots: Slots::new(cx.me, ECDSA_SLOTS_PER_CORE * cx.env.cores()),
            rsa_slots: Slots::new(cx.me, RSA_SLOTS_PER_CORE * cx.env.cores()),
            ml_dsa_slots: Slots::new(cx.me, ML_DSA_SLOTS_PER_CORE * cx.env.cores()),
            ml_dsa_sessions: AtomicU64::new(0),
            cx,
            replica,
            signer,
            sessions,
            failures,
        }))
    }

    /// The background task that prepares for ECDSA.
    pub(crate) async fn prepare(self: Arc<Self>) {
        join(Arc::clone(&self.pairs).run(), Arc::clone(&self.cggmp24.paillier).search()).await;
    }

    /// Runs in each maintenance round: erases unneeded Paillier material, and drops rotation advice for retired
    /// versions.
    pub(crate) async fn maintain(&self) -> Result<(), Refusal> {
        if let Err(what) = self.cggmp24.paillier.erase_if_retired().await {
            self.cx.stop(format!("the Paillier keys cannot be erased: {what}"));
        }
        self.wear.forget_retired().or_stop(&self.cx)
    }

    /// Prepares for ECDSA after a version was activated with new shares.
    pub(crate) fn on_activated(&self, key: &KeyId, version: KeyVersion) -> Result<(), StoreFault> {
        let record = if key.suite().is_ecdsa() { self.cx.version_record(key, version)? } else { None };
        if let Some(core) = record.as_ref().and_then(|record| record.core())
            && core.holders.contains(&self.cx.me)
        {
            self.pairs.on_activated(core);
            self.cggmp24.paillier.wake.notify_one();
        }
        Ok(())
    }

    /// Renews the pairwise set-ups after a snapshot was installed.
    pub(crate) fn on_snapshot(&self) {
        self.pairs.on_snapshot();
    }

    pub(crate) fn health(&self) -> EcdsaHealth {
        EcdsaHealth { banned: self.pairs.bans.all(), unpaired: self.pairs.failing(), worn: self.wear.worn_keys() }
    }

    /// Takes a message from another signer.
    pub(crate) fn deliver(&self, from: NodeId, message: Message) -> Result<Answer, Refusal> {
        self.sessions.deliver(from, message).map(|()| Answer::Taken)
    }

    /// Answers a peer's invitation to a pairwise set-up.
    pub(crate) fn set_up_pair(&self, from: NodeId, suite: KeySuite) -> Result<Answer, Refusal> {
        self.pairs.accept((suite, from)).map(|()| Answer::Taken)
    }

    /// Answers a peer that coordinates.
    pub(crate) async fn answer(self: &Arc<Self>, coordinator: NodeId, call: Arc<Call>) -> Result<Answer, Refusal> {
        let request = Arc::new(self.signer.arrivals.verify_action(&call.request).await?);
        // The coordinator accepted it, so a refusal here most likely means that this node is behind.
        match self.signer.gate.standing(&self.signer.host, &request) {
            Ok(auth_context)
                if (auth_context.core().version, auth_context.core().epoch) >= (call.version, call.epoch) =>
            {
                self.signer
                    .await_serials((auth_context.core(), auth_context.limits()), coordinator, call.session)
                    .await;
            }
            _ => drop(self.replica.catch_up(CATCH_UP).await),
        }
        self.perform(Caller { coordinator, request }, call).await
    }

    /// Authorises a call and performs its task.
    pub(super) async fn perform(self: &Arc<Self>, caller: Caller, call: Arc<Call>) -> Result<Answer, Refusal> {
        let Signer { gate, host, .. } = &*self.signer;
        host.lease.await_fresh(&caller.request).await;
        let core = multiparty::authorise((self.cx.me, gate, host), &caller, &call).inspect_err(|_| {
            if let Some((signers, _)) = call.task.signing().filter(|(signers, _)| signers.is_sorted_by(|a, b| a < b)) {
                self.sessions.abort(call.session_id(caller.coordinator), signers, Resend::UntilOpened);
            }
        })?;
        let protocol = self.protocol_of(core.key.suite())?;
        match &call.task {
            Task::Probe => self.status(protocol, &core),
            Task::SetUp(signers) => {
                self.cggmp24.set_up(call.session_id(caller.coordinator), signers).map(|()| Answer::Taken)
            }
            Task::Sign(..) if protocol == Multiparty::Rsa => {
                self.sign_partially(&caller, &call, &core).await.map(Answer::Partials)
            }
            _ => {
                // In a task of its own, so that the session is closed even if the coordinator hangs up.
                let this = Arc::clone(self);
                let (done, result) = oneshot::channel();
                P::spawn(async move { drop(done.send(this.sign(protocol, &caller, &call, core).await)) });
                result.await.map_err(aborted)?.map(Answer::Signatures)
            }
        }
    }

    /// Computes and releases this node's RSA partial signatures. They are computed at low priority, so that other keys
    /// do not wait for them.
    async fn sign_partially(
        &self,
        caller: &Caller,
        call: &Arc<Call>,
        core: &CertificateCore,
    ) -> Result<Bytes, Refusal> {
        let Signer { gate, host, .. } = &*self.signer;
        let (signers, messages) = call.task.signing().ok_or_else(|| aborted("there is nothing to sign"))?;
        let job = RsaJob::new(core, &caller.request, messages)?;
        let id = call.session_id(caller.coordinator);
        let is_limited = gate.standing(host, &caller.request)?.limits().uses.is_some();
        let leave = |_: &Refusal| self.sessions.abort(id, if is_limited { signers } else { &[] }, Resend::UntilOpened);
        let slots = self.rsa_slots.take(caller.coordinator, job.cost()).inspect_err(leave)?;
        let share = host.shares.read(core).inspect_err(leave)?;
        let release = |contribution| {
            let released = self.signer.release(&Release, caller, (Arc::clone(call), contribution));
            released.inspect(|result| self.cx.counters.share(result))
        };
        let compute = self.cx.compute_rsa(move || (job.contribute(&share), slots));
        if !is_limited {
            return release(compute.await?.0?).await.map(Bytes);
        }
        // Partial signatures of different serials would combine. So each signer first uses up its serials, and hears
        // that the others have used the same.
        release(RsaJob::claim()).await.inspect_err(leave)?;
        let signers = signers.clone();
        let timeout = self.cx.round_trips.extend(2 * ROUND_TIMEOUT, 1);
        let terms = Terms { id, signers, priority: Priority::Normal, timeout, round_timeout: timeout, quota: QUOTA };
        self.sessions.run(&terms, &no_release, |_, _| Ok(Step::Done(()))).await.result?;
        let contribution = compute.await?.0?;
        host.lease.await_fresh(&caller.request).await;
        multiparty::release_again((gate, host), caller, call, contribution).map(Bytes)
    }

    /// The protocol by which a suite signs now.
    pub(super) fn protocol_of(&self, suite: KeySuite) -> Result<Multiparty, Refusal> {
        Multiparty::in_force(suite, &self.cx.tables()).or_stop(&self.cx)?.ok_or_else(|| {
            Refusal::new(ErrorCode::InvalidArgument, format!("suite {suite} does not sign in a multiparty session"))
        })
    }

    fn status(&self, protocol: Multiparty, core: &CertificateCore) -> Result<Answer, Refusal> {
        // A node that has lost its share is no candidate, and starts to heal.
        drop(self.signer.host.share(core)?);
        let mut status = Status::default();
        for signers in self.failures.sets() {
            status.sets.entry(signers).or_default().has_failed = true;
        }
        match protocol {
            Multiparty::FrostEd25519 | Multiparty::FrostBip340 | Multiparty::Rsa | Multiparty::Mithril(_) => {}
            Multiparty::Cggmp24(_) => self.cggmp24.report(&mut status),
            Multiparty::Dkls23(_) => return Ok(Answer::Paired(status, self.pairs.report(core))),
        }
        Ok(Answer::Status(status))
    }

    /// Reserves capacity for a session, and gathers its secrets.
    fn prepare_session(
        &self,
        protocol: Multiparty,
        (caller, task): (&Caller, &Task),
        core: Arc<CertificateCore>,
    ) -> Result<(Taken, multiparty::Signer), Refusal> {
        let share = self.signer.host.shares.read(&core)?;
        let signer = |core, setup| multiparty::Signer::new(core, share, &self.cx.identity, setup);
        match (protocol, task) {
            (Multiparty::FrostEd25519 | Multiparty::FrostBip340, _) => {
                let tweak = TaprootTweak::of_request(&caller.request.body().context)?;
                Ok((self.frost_slots.take(caller.coordinator, 1)?, signer(core, None).tweaked(tweak)))
            }
            (Multiparty::Cggmp24(_), Task::Sign(signers, _)) => {
                Ok((self.cggmp24.signing_slots.take(self.cx.me, 1)?, signer(core, self.cggmp24.setup_of(signers))))
            }
            (Multiparty::Dkls23(_), Task::SignPaired(signers, messages, ids)) => {
                let setups = self.pairs.select(core.key.suite(), signers, ids)?;
                let slots = self.ecdsa_slots.take(caller.coordinator, messages.len() * setups.len())?;
                self.wear.count(&core, messages.len() as u64)?;
                Ok((slots, signer(core, None).paired(setups)))
            }
            (Multiparty::Mithril(level), Task::Sign(signers, messages)) => {
                let context = MlDsaContext::of_request(&caller.request.body().context)?;
                let nonces = messages.len() * nonces_per_attempt(level, signers.len());
                let slots = self.ml_dsa_slots.take(caller.coordinator, nonces)?;
                // Only the first release syncs, so all attempts that the session may make are counted before it.
                self.wear.count(&core, most_attempts(messages))?;
                let serial = self.ml_dsa_sessions.fetch_add(1, Ordering::Relaxed);
                let moment = Moment { clock_ms: self.cx.now_ms(), boot: self.cx.boot.counter, serial };
                Ok((slots, signer(core, None).for_ml_dsa(context, moment)))
            }
            (Multiparty::Cggmp24(_) | Multiparty::Dkls23(_) | Multiparty::Rsa | Multiparty::Mithril(_), _) => {
                Err(Refusal::new(ErrorCode::EpochChanged, "the state version has just changed"))
            }
        }
    }

    async fn sign(
        &self,
        protocol: Multiparty,
        caller: &Caller,
        call: &Arc<Call>,
        core: Arc<CertificateCore>,
    ) -> Result<Vec<Bytes>, Refusal> {
        let (signers, messages) = call.task.signing().ok_or_else(|| aborted("there is nothing to sign"))?;
        let id = call.session_id(caller.coordinator);
        let prepared = self.prepare_session(protocol, (caller, &call.task), Arc::clone(&core));
        let (slots, signer) = prepared.inspect_err(|_| self.sessions.abort(id, signers, Resend::UntilOpened))?;
        let releases = AtomicU64::new(0);
        let release = |contribution| {
            if releases.fetch_add(1, Ordering::Relaxed) > 0 {
                let Signer { gate, host, .. } = &*self.signer;
                let again = move |()| multiparty::release_again((gate, host), caller, call, contribution);
                return host.lease.await_fresh(&caller.request).map(again).boxed();
            }
            let released = self.signer.release(&Release, caller, (Arc::clone(call), contribution));
            released.inspect(|result| self.cx.counters.share(result)).boxed()
        };
        let payload_type = caller.request.body().payload_type.clone();
        let counted = most_attempts(messages);
        let messages = messages.to_vec();
        let timeout = self.cx.round_trips.extend(protocol.session_timeout(signers.len()), protocol.round_trips());
        let terms = |priority, round_timeout| Terms {
            id,
            signers: signers.clone(),
            priority,
            timeout,
            round_timeout,
            quota: QUOTA,
        };
        let ended = match protocol {
            Multiparty::Cggmp24(_) => {
                self.cggmp24
                    .sign((&terms(Priority::Low, timeout), slots), &release, (signer, payload_type, messages))
                    .await
            }
            Multiparty::FrostEd25519 | Multiparty::FrostBip340 | Multiparty::Dkls23(_) | Multiparty::Mithril(_) => {
                let terms = terms(Priority::Normal, ROUND_TIMEOUT);
                self.sessions
                    .run(&terms, &release, move |seat, rng| signer.start(seat, &payload_type, &messages, rng))
                    .await
            }
            Multiparty::Rsa => return Err(aborted("RSA has no sessions")),
        };
        if let Multiparty::Mithril(_) = protocol {
            // Each attempt has one release, but a co-signer may have seen a last one's challenges and given up.
            let attempts = releases.load(Ordering::Relaxed) + u64::from(ended.was_opened && ended.result.is_err());
            self.wear.refund(&core, counted.saturating_sub(attempts))?;
        }
        if ended.result.is_err() {
            self.pairs.ban_cheaters();
        }
        self.failures.note(signers, ended)
    }
}

/// The most attempts of an ML-DSA session.
const fn most_attempts(messages: &[Bytes]) -> u64 {
    messages.len() as u64 * ATTEMPTS_PER_SIGNATURE
}

//! This node as a coordinator. It has no authority: it asks holders, aggregates their shares, and replaces those that fail.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use openraft::async_runtime::Instant as _;
use rand_core::RngCore as _;
use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::contribute::Standing;
use symbolon_protocol::error::{Detail, ErrorCode, Fault, Refusal};
use symbolon_protocol::id::{Epoch, KeyVersion, NodeId, SigningSession};
use symbolon_protocol::limits;
use symbolon_protocol::peer::{WorkAnswer, WorkCall};
use symbolon_protocol::release::{self, Caller};
use symbolon_protocol::request::{SignedRequest, VerifiedRequest};
use symbolon_protocol::sign::coordinator::{Answer, Coordinator, Effect, Input, Plan};
use symbolon_protocol::sign::frost::{LoadedKey, Package};
use symbolon_protocol::sign::{CheckedSigners, Round1, sessions_allowed};
use symbolon_protocol::wire::Bytes;

use super::pool::CommitmentPool;
use super::recorder::UsageRecorder;
use super::serials::{SerialPool, Taken};
use super::signer::Signer;
use crate::core::consensus::Consensus;
use crate::core::consensus::members::Members;
use crate::core::consensus::peers::Peers;
use crate::core::consensus::replica::Replica;
use crate::core::context::NodeContext;
use crate::core::lock;
use crate::core::types::{Platform, Surroundings};

const _: () = assert!(LONGEST_PATIENCE.as_millis() < ROUND.as_millis());
/// How long a holder may take for one round.
const ROUND: Duration = Duration::from_millis(1_500);
/// How long a holder may take until others are asked too, at least.
const PATIENCE: Duration = Duration::from_millis(limits::SIGN_PATIENCE_MS);
/// And at most. In between it is so many times what holders took lately: where all are slow, asking more of them makes them slower.
const LONGEST_PATIENCE: Duration = Duration::from_millis(1_200);
const PATIENCE_TIMES: u32 = 4;
/// How long this node's state is brought up to date before a request is refused or begins anew.
const CATCH_UP: Duration = Duration::from_millis(800);
/// How often a request begins anew when the shares change under it.
const EPOCHS: u32 = 3;
/// Pause before it does so a second time, and twice that a third, for holders that apply the change later than this node.
const EPOCH_PAUSE: Duration = Duration::from_millis(100);
/// For so long a busy node asks the same holders, milliseconds.
const MOMENT_MS: u64 = 64;

/// What a coordinated request led to.
#[derive(Debug)]
pub struct Signed {
    /// One signature per message.
    pub signatures: Vec<[u8; 64]>,
    /// The certificate core under which they verify.
    pub core: CertificateCore,
    /// Who signed.
    pub holders: Vec<NodeId>,
    /// Sets of holders that were tried.
    pub attempts: u32,
}

/// A client's request while it is coordinated here.
struct Job {
    request: SignedRequest,
    caller: Caller,
    messages: Arc<Vec<Bytes>>,
    /// Who broke the protocol for it.
    excluded: BTreeSet<NodeId>,
    /// Sessions that are left with these shares of the key.
    left: Option<((KeyVersion, Epoch), Vec<SigningSession>)>,
    /// The serials of its signatures, where the key has any.
    serials: Option<Taken>,
    /// Whether it was counted for its client.
    is_counted: bool,
}

type Inputs = FuturesUnordered<BoxFuture<'static, Input>>;

/// Drives the protocol's [`Coordinator`] for each request.
pub(crate) struct SigningCoordinator<P: Platform> {
    cx: Arc<NodeContext<P>>,
    members: Arc<Members<P>>,
    peers: Arc<Peers<P>>,
    replica: Arc<Replica<P>>,
    usage: Arc<UsageRecorder<P>>,
    signer: Arc<Signer<P>>,
    pool: Arc<CommitmentPool<P>>,
    serials: Arc<SerialPool<P>>,
    /// The average response time of each holder.
    answers: Mutex<BTreeMap<NodeId, Duration>>,
}

impl<P: Platform> SigningCoordinator<P> {
    pub(super) fn new(
        consensus: &Consensus<P>,
        usage: &Arc<UsageRecorder<P>>,
        signer: &Arc<Signer<P>>,
        pool: &Arc<CommitmentPool<P>>,
        serials: &Arc<SerialPool<P>>,
    ) -> Arc<Self> {
        Arc::new(Self {
            cx: Arc::clone(&consensus.cx),
            members: Arc::clone(&consensus.members),
            peers: Arc::clone(&consensus.peers),
            replica: Arc::clone(&consensus.replica),
            usage: Arc::clone(usage),
            signer: Arc::clone(signer),
            pool: Arc::clone(pool),
            serials: Arc::clone(serials),
            answers: Mutex::default(),
        })
    }

    /// Coordinates a request of a client.
    ///
    /// # Errors
    /// Why there is no signature: the caller's fault by this node's state, too few holders, or holders that misbehave.
    pub(crate) async fn coordinate(
        self: &Arc<Self>,
        request: SignedRequest,
        messages: Vec<Bytes>,
    ) -> Result<Signed, Refusal> {
        let verified = self.verify_arrival(&request).await?;
        self.coordinate_verified(request, verified, messages).await
    }

    /// The door for a client's request for signatures.
    pub(crate) async fn verify_arrival(&self, request: &SignedRequest) -> Result<VerifiedRequest, Refusal> {
        if request.signatures.iter().any(|signature| signature.signer == self.cx.identity.public()) {
            return Err(Refusal::new(ErrorCode::PermissionDenied, "a request of this node is not taken from others"));
        }
        self.signer.arrivals.verify(request).await
    }

    /// Coordinates a request of this node.
    pub(crate) async fn coordinate_own(
        self: &Arc<Self>,
        request: SignedRequest,
        messages: Vec<Bytes>,
    ) -> Result<Signed, Refusal> {
        let verified = request.verify(&self.cx.cluster)?;
        self.coordinate_verified(request, verified, messages).await
    }

    /// Goes on with what the door made of a request.
    pub(crate) async fn coordinate_verified(
        self: &Arc<Self>,
        request: SignedRequest,
        verified: VerifiedRequest,
        messages: Vec<Bytes>,
    ) -> Result<Signed, Refusal> {
        verified.check_messages(&messages)?;
        let mut job = Job {
            request,
            caller: Caller { coordinator: self.cx.me, request: Arc::new(verified) },
            messages: Arc::new(messages),
            excluded: BTreeSet::new(),
            left: None,
            serials: None,
            is_counted: false,
        };
        let mut epochs = 0;
        loop {
            let standing = match self.admit_job(&mut job).await {
                Ok(standing) => standing,
                Err(refusal) => {
                    // No holder hears of it, so nobody else would write it down.
                    if refusal.code.row().fault == Fault::Caller {
                        release::log_refusal(&self.signer.host, &job.caller, &job.request, &refusal)?;
                    }
                    return Err(refusal);
                }
            };
            let key = self.signer.frost.key(&self.signer.host, standing.core())?;
            match self.run(&mut job, &key, standing.two_rounds()).await {
                // A holder that started since does not know which were used.
                Err(refusal) if refusal.code == ErrorCode::SerialsRefused && epochs < EPOCHS => {
                    epochs += 1;
                    tracing::info!(request = %job.caller.request.body().request_id, key = %key.core().name, %refusal, "retrying with new serials");
                    if let Some(refused) = job.serials.take() {
                        self.serials.drop_serials(key.core(), &refused);
                    }
                    job.left = None;
                    self.replica.catch_up(CATCH_UP).await;
                }
                // Some nodes know of other shares, or of an approval, than the rest: with the state of now it begins anew.
                Err(refusal)
                    if matches!(refusal.code, ErrorCode::EpochChanged | ErrorCode::ApprovalNeeded)
                        && epochs < EPOCHS =>
                {
                    epochs += 1;
                    tracing::info!(request = %job.caller.request.body().request_id, key = %key.core().name, %refusal, "retrying with updated state");
                    self.replica.catch_up(CATCH_UP).await;
                    P::sleep(EPOCH_PAUSE * (epochs - 1)).await;
                }
                Err(refusal) => return Err(self.with_names(refusal)),
                Ok(signed) => {
                    let Signed { holders, attempts, .. } = &signed;
                    tracing::debug!(request = %job.caller.request.body().request_id, key = %key.core().name, ?holders, attempts, "signed");
                    return Ok(signed);
                }
            }
        }
    }

    /// Whether it may be signed, with its serials.
    async fn admit_job(&self, job: &mut Job) -> Result<Arc<Standing>, Refusal> {
        let standing = self.may_coordinate(job).await?;
        self.number(job, &standing).await?;
        Ok(standing)
    }

    /// Gives a request the serials of its signatures, where the key has any.
    async fn number(&self, job: &mut Job, standing: &Standing) -> Result<(), Refusal> {
        let (core, limits) = (standing.core(), standing.limits());
        // Whoever waits for others must not be waited for.
        job.serials.take_if(|taken| limits.uses.is_none() || taken.of != (core.version, core.epoch));
        if limits.uses.is_some() && job.serials.is_none() {
            if let Some(rate) = limits.rate.filter(|_| !job.is_counted) {
                self.serials.count_asked(core.key, &job.caller.request, rate)?;
                job.is_counted = true;
            }
            job.serials = Some(self.serials.take_serials(core, job.messages.len()).await?);
        }
        Ok(())
    }

    /// Whether this node, by its own state, would coordinate a request. A state that lags is brought up before it refuses.
    async fn may_coordinate(&self, job: &Job) -> Result<Arc<Standing>, Refusal> {
        let (Signer { gate, host, .. }, verified) = (&*self.signer, &job.caller.request);
        let decide = || {
            let standing = gate.standing(host, verified)?;
            standing.allows_messages(gate.clocks(host)?, verified, &job.messages)?;
            Ok(standing)
        };
        match decide() {
            Err(Refusal {
                code:
                    ErrorCode::UnknownClient
                    | ErrorCode::PermissionDenied
                    | ErrorCode::NotFound
                    | ErrorCode::WrongState
                    | ErrorCode::SecondFactorNeeded
                    | ErrorCode::ApprovalNeeded
                    | ErrorCode::PayloadRefused,
                ..
            }) => {
                // Strangers make the leader work only seldom, and wait for it as seldom; else they are refused by what this node has.
                let asks = self.cx.client(verified)?.is_some() || self.replica.may_catch_up_for_unknown_client();
                let current = !asks || self.replica.catch_up(CATCH_UP).await;
                decide().map_err(|refusal| if current { refusal } else { self.replica.stale_refusal(&refusal) })
            }
            decided => decided,
        }
    }

    /// The other holders that can be reached, from a place that differs per request, so that the work spreads. A busy node stays at one for a
    /// moment, so that its questions share packets; and as all nodes go equally far from their own places, they ask different ones.
    fn other_holders(&self, core: &CertificateCore, chance: u8) -> Vec<NodeId> {
        let (before, after) =
            core.holders.split_at(core.holders.iter().position(|node| *node == self.cx.me).unwrap_or(0));
        let others =
            after.iter().chain(before).copied().filter(|node| *node != self.cx.me && self.peers.is_reachable(*node));
        let mut others: Vec<NodeId> = others.collect();
        let [moment, ..] = (self.cx.now_ms() / MOMENT_MS).to_le_bytes();
        let place = usize::from(if self.usage.is_busy() { moment } else { chance }) % others.len().max(1);
        others.rotate_left(place);
        others
    }

    /// This node comes first, where it holds a share.
    fn plan(&self, job: &Job, key: &Arc<LoadedKey>, two_rounds: bool) -> Plan {
        let core = key.core();
        let mut random = vec![[0; 16]; sessions_allowed(core) + 1];
        self.cx.surroundings.rng().fill_bytes(random.as_flattened_mut());
        let others = self.other_holders(core, random.first().map_or(0, |[first, ..]| *first));
        let session = |random: [u8; 16]| match (random, job.serials.as_ref()) {
            ([a, b, c, d, e, f, g, h, ..], Some(taken)) => {
                SigningSession::with_serial([a, b, c, d, e, f, g, h], taken.first)
            }
            (random, None) => SigningSession::from_bytes(random),
        };
        let sessions = match &job.left {
            Some((shares, left)) if *shares == (core.version, core.epoch) => left.clone(),
            _ => random.into_iter().map(session).collect(),
        };
        // A request that begins anew takes two rounds.
        let ahead = !two_rounds && job.left.is_none() && job.excluded.is_empty();
        let drawn = if ahead { self.pool.draw(key, &others, job.messages.len()) } else { None };
        let own = core.holders.contains(&self.cx.me).then_some(self.cx.me);
        Plan {
            coordinator: self.cx.me,
            group: Arc::clone(&key.group),
            members: Arc::clone(&key.members),
            request: job.request.clone(),
            digest: job.caller.request.digest(),
            messages: Arc::clone(&job.messages),
            sessions,
            drawn,
            preference: own.into_iter().chain(others).collect(),
            excluded: job.excluded.clone(),
        }
    }

    /// Carries out what the coordinating machine says, with the shares of one epoch. What is still under way at the end is
    /// dropped: nonces that nobody comes back for are wiped after their time.
    async fn run(self: &Arc<Self>, job: &mut Job, key: &Arc<LoadedKey>, two_rounds: bool) -> Result<Signed, Refusal> {
        let (mut coordinator, mut effects) = Coordinator::new(self.plan(job, key, two_rounds));
        let mut inputs = Inputs::new();
        loop {
            for effect in effects {
                match effect {
                    Effect::Ask(node, round1) => {
                        inputs.push(Box::pin(Arc::clone(self).ask(node, round1, job.caller.clone())));
                    }
                    Effect::Finish(node, signers) => {
                        inputs.push(Box::pin(Arc::clone(self).finish(node, signers, job.caller.clone())));
                    }
                    Effect::Wait(patience) => {
                        let time = (self.usual_answer() * PATIENCE_TIMES).clamp(PATIENCE, LONGEST_PATIENCE);
                        inputs.push(Box::pin(async move {
                            P::sleep(time).await;
                            Input::Patience(patience)
                        }));
                    }
                    Effect::Misbehaved { node, refusal, blame } => {
                        tracing::error!(peer = %node, %refusal, proved = blame.is_some(), "holder violated the signing protocol");
                        self.cx.counters.blame.count(node);
                        job.excluded.insert(node);
                        if let Some(blame) = blame.filter(|blame| blame.verifies(key.core(), &key.members)) {
                            self.signer.host.keep_blame(key.core(), *blame);
                        }
                    }
                    Effect::Done { signatures, holders, sessions } => {
                        let attempts = u32::try_from(sessions).unwrap_or(u32::MAX);
                        return Ok(Signed { signatures, core: key.core().clone(), holders, attempts });
                    }
                    Effect::Failed(refusal) => {
                        let left = coordinator.unused_sessions().to_vec();
                        job.left = Some(((key.core().version, key.core().epoch), left));
                        return Err(refusal);
                    }
                }
            }
            effects = match inputs.next().await {
                Some(input) => coordinator.handle(input),
                None => return Err(Refusal::new(ErrorCode::Internal, "a request for a signature waits for nobody")),
            };
        }
    }

    async fn ask(self: Arc<Self>, node: NodeId, round1: Arc<Round1>, caller: Caller) -> Input {
        let answer = if node == self.cx.me {
            self.signer.own_round1(&caller, &round1).await
        } else {
            let call = WorkCall::SignRound1(Arc::clone(&round1));
            match self.peers.call(node, &call, ROUND).await {
                Ok(WorkAnswer::Commitments(commitments)) => Answer::Commitments(commitments),
                other => no_answer(other),
            }
        };
        Input::Answer { from: node, session: round1.session, answer }
    }

    async fn finish(self: Arc<Self>, node: NodeId, signers: Arc<CheckedSigners>, caller: Caller) -> Input {
        let (session, key) = (signers.session(), signers.key());
        let answer = if node == self.cx.me {
            // What is for the others leaves before this node does its own part.
            tokio::task::yield_now().await;
            self.signer.sign(&caller, Package::Checked(signers)).await.map_or_else(Answer::Refused, Answer::Shares)
        } else {
            let asked = P::now();
            match self.peers.call(node, &signers.signers().call(), ROUND).await {
                Ok(WorkAnswer::Shares(shares)) => {
                    self.note_answer(node, asked.elapsed());
                    Answer::Shares(shares)
                }
                other => no_answer(other),
            }
        };
        if matches!(&answer, Answer::Refused(refusal) if refusal.code == ErrorCode::DeadlineExceeded) {
            // Its nonces are gone: what is in stock of it may be of an earlier start.
            self.pool.forget(key, node);
        }
        Input::Answer { from: node, session, answer }
    }

    /// Keeps how long a holder takes, on average over the last few times.
    fn note_answer(&self, node: NodeId, took: Duration) {
        let mut answers = lock(&self.answers);
        let usual = answers.entry(node).or_insert(took);
        *usual = *usual * 7 / 8 + took / 8;
    }

    /// How long half of the holders take at most: one that is slow on purpose does not make this node wait longer for others.
    fn usual_answer(&self) -> Duration {
        let mut all: Vec<Duration> = lock(&self.answers).values().copied().collect();
        all.sort_unstable();
        all.get(all.len().saturating_sub(1) / 2).copied().unwrap_or_default()
    }

    /// Puts names where floor 0 knows only numbers.
    fn with_names(&self, mut refusal: Refusal) -> Refusal {
        if refusal.code == ErrorCode::BelowThreshold {
            for list in ["unreachable", "excluded"] {
                if let Some(Detail::List(ids)) = refusal.details.get_mut(list) {
                    for id in ids {
                        if let Some(node) = id.parse().ok().and_then(NodeId::new) {
                            *id = self.members.name_of(node);
                        }
                    }
                }
            }
            let number = |name: &str| match refusal.details.get(name) {
                Some(Detail::Number(n)) => *n,
                _ => 0,
            };
            let down = match refusal.details.get("unreachable") {
                Some(Detail::List(names)) if !names.is_empty() => format!("; unreachable: {}", names.join(", ")),
                _ => String::new(),
            };
            refusal.message =
                format!("{} holders are needed and {} can be reached{down}", number("needed"), number("reachable"));
        }
        refusal
    }
}

/// A refusal, or nothing that could be used.
fn no_answer(answer: Result<WorkAnswer, String>) -> Answer {
    match answer {
        Ok(WorkAnswer::Refused(refusal)) => Answer::Refused(refusal),
        Ok(_) | Err(_) => Answer::Silent,
    }
}

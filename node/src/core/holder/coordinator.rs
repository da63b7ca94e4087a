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
use super::serials::{Allocation, SerialPool};
use super::signer::Signer;
use crate::core::consensus::Consensus;
use crate::core::consensus::members::Members;
use crate::core::consensus::peers::Peers;
use crate::core::consensus::replica::Replica;
use crate::core::context::NodeContext;
use crate::core::lock;
use crate::core::types::{Platform, Surroundings};

const _: () = assert!(HEDGE_MAX.as_millis() < ROUND.as_millis());
/// The timeout of one round.
const ROUND: Duration = Duration::from_millis(1_500);
/// The shortest delay before a hedged session asks other holders.
const HEDGE_MIN: Duration = Duration::from_millis(limits::SIGN_PATIENCE_MS);
/// The longest. In between, the delay is a multiple of the typical response time: when all are slow, hedging only adds load.
const HEDGE_MAX: Duration = Duration::from_millis(1_200);
const HEDGE_FACTOR: u32 = 4;
/// How long this node catches up with the log before it refuses or retries a request.
const CATCH_UP: Duration = Duration::from_millis(800);
/// Retries of a request whose shares change under it.
const RETRIES: u32 = 3;
/// The backoff step between them, for holders that apply the change later than this node.
const BACKOFF: Duration = Duration::from_millis(100);
/// How long a busy node keeps to the same holders, in milliseconds.
const AFFINITY_MS: u64 = 64;

/// The result of a signing request.
#[derive(Debug)]
pub struct Signed {
    /// One signature per message.
    pub signatures: Vec<[u8; 64]>,
    /// The certificate core under which they verify.
    pub core: CertificateCore,
    /// Who signed.
    pub holders: Vec<NodeId>,
    /// The number of holder sets tried.
    pub attempts: u32,
}

struct Job {
    request: SignedRequest,
    caller: Caller,
    messages: Arc<Vec<Bytes>>,
    /// Holders that violated the protocol.
    excluded: BTreeSet<NodeId>,
    /// After a failed run: the session ids still unused for that version and epoch.
    left: Option<((KeyVersion, Epoch), Vec<SigningSession>)>,
    /// Its serials, if the key has a use limit.
    serials: Option<Allocation>,
    /// Whether it was counted against the client's rate.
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
    latencies: Mutex<BTreeMap<NodeId, Duration>>,
}

impl<P: Platform> SigningCoordinator<P> {
    pub(super) fn new(
        consensus: &Consensus<P>,
        usage: Arc<UsageRecorder<P>>,
        signer: Arc<Signer<P>>,
        pool: Arc<CommitmentPool<P>>,
        serials: Arc<SerialPool<P>>,
    ) -> Arc<Self> {
        let Consensus { cx, members, peers, replica, .. } = consensus.clone();
        Arc::new(Self { cx, members, peers, replica, usage, signer, pool, serials, latencies: Mutex::default() })
    }

    /// Verifies and coordinates a client's request.
    pub(crate) async fn coordinate(
        self: &Arc<Self>,
        request: SignedRequest,
        messages: Vec<Bytes>,
    ) -> Result<Signed, Refusal> {
        let verified = self.verify_arrival(&request).await?;
        self.coordinate_verified(request, verified, messages).await
    }

    /// Verifies a request from the network. This node's own requests are refused there, as replays.
    pub(crate) async fn verify_arrival(&self, request: &SignedRequest) -> Result<VerifiedRequest, Refusal> {
        if request.signatures.iter().any(|signature| signature.signer == self.cx.identity.public()) {
            return Err(Refusal::new(ErrorCode::PermissionDenied, "a request of this node is not taken from others"));
        }
        self.signer.arrivals.verify(request).await
    }

    /// Coordinates a request that this node signed.
    pub(crate) async fn coordinate_own(
        self: &Arc<Self>,
        request: SignedRequest,
        messages: Vec<Bytes>,
    ) -> Result<Signed, Refusal> {
        let verified = request.verify(&self.cx.cluster)?;
        self.coordinate_verified(request, verified, messages).await
    }

    /// Coordinates a verified request.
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
        let mut retries = 0;
        loop {
            let standing = match self.admit_job(&mut job).await {
                Ok(standing) => standing,
                Err(refusal) => {
                    // No holder sees this request, so nobody else would record it.
                    if refusal.code.row().fault == Fault::Caller {
                        release::log_refusal(&self.signer.host, &job.caller, &job.request, &refusal)?;
                    }
                    return Err(self.replica.explain(refusal));
                }
            };
            let key = self.signer.frost.key(&self.signer.host, standing.core())?;
            match self.run(&mut job, &key, standing.two_rounds()).await {
                // A holder that restarted does not know which serials were used.
                Err(refusal) if refusal.code == ErrorCode::SerialsRefused && retries < RETRIES => {
                    retries += 1;
                    tracing::info!(request = %job.caller.request.body().request_id, key = %key.core().name, %refusal, "retrying with new serials");
                    if let Some(refused) = job.serials.take() {
                        self.serials.discard(key.core(), &refused);
                    }
                    job.left = None;
                    self.replica.catch_up(CATCH_UP).await;
                }
                // The holders disagree about the epoch or an approval.
                Err(refusal)
                    if matches!(refusal.code, ErrorCode::EpochChanged | ErrorCode::ApprovalNeeded)
                        && retries < RETRIES =>
                {
                    retries += 1;
                    tracing::info!(request = %job.caller.request.body().request_id, key = %key.core().name, %refusal, "retrying with updated state");
                    self.replica.catch_up(CATCH_UP).await;
                    P::sleep(BACKOFF * (retries - 1)).await;
                }
                Err(refusal) => return Err(self.replica.explain(self.with_names(refusal))),
                Ok(signed) => {
                    let Signed { holders, attempts, .. } = &signed;
                    tracing::debug!(request = %job.caller.request.body().request_id, key = %key.core().name, ?holders, attempts, "signed");
                    return Ok(signed);
                }
            }
        }
    }

    /// Authorises a request and assigns its serials.
    async fn admit_job(&self, job: &mut Job) -> Result<Arc<Standing>, Refusal> {
        let standing = self.may_coordinate(job).await?;
        self.assign_serials(job, &standing).await?;
        Ok(standing)
    }

    /// Assigns serials if the key has a use limit.
    async fn assign_serials(&self, job: &mut Job, standing: &Standing) -> Result<(), Refusal> {
        let (core, limits) = (standing.core(), standing.limits());
        // Release stale serials first: a new block is fetched only when none are held.
        job.serials.take_if(|taken| limits.uses.is_none() || taken.of != (core.version, core.epoch));
        if limits.uses.is_some() && job.serials.is_none() {
            if let Some(rate) = limits.rate.filter(|_| !job.is_counted) {
                self.serials.count_rate(core.key, &job.caller.request, rate)?;
                job.is_counted = true;
            }
            job.serials = Some(self.serials.allocate(core, job.messages.len()).await?);
        }
        Ok(())
    }

    /// Authorises a request by this node's state, catching up before it refuses.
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
                // Unknown clients are rate-limited in making the leader work; otherwise they are refused by the local state.
                let asks = self.cx.client(verified)?.is_some() || self.replica.may_catch_up_for_unknown_client();
                let current = !asks || self.replica.catch_up(CATCH_UP).await;
                decide().map_err(|refusal| if current { refusal } else { self.replica.stale_refusal(&refusal) })
            }
            decided => decided,
        }
    }

    /// The other reachable holders, rotated at random to spread the load. A busy node rotates by time instead, so that its calls
    /// share packets; as each node counts from its own position, they pick different holders.
    fn other_holders(&self, core: &CertificateCore, chance: u8) -> Vec<NodeId> {
        let (before, after) =
            core.holders.split_at(core.holders.iter().position(|node| *node == self.cx.me).unwrap_or(0));
        let others =
            after.iter().chain(before).copied().filter(|node| *node != self.cx.me && self.peers.is_reachable(*node));
        let mut others: Vec<NodeId> = others.collect();
        let [moment, ..] = (self.cx.now_ms() / AFFINITY_MS).to_le_bytes();
        let place = usize::from(if self.usage.is_busy() { moment } else { chance }) % others.len().max(1);
        others.rotate_left(place);
        others
    }

    /// Plans the sessions. This node is preferred if it holds a share.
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
        // A retry takes two rounds.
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

    /// Drives the state machine for one epoch. Calls still open at the end are dropped, and their nonces expire.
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
                        let time = (self.median_latency() * HEDGE_FACTOR).clamp(HEDGE_MIN, HEDGE_MAX);
                        let time = time.max(self.cx.round_trips.longest() * 3 / 2);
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
            // Let the calls to peers leave before computing.
            tokio::task::yield_now().await;
            self.signer.sign(&caller, Package::Checked(signers)).await.map_or_else(Answer::Refused, Answer::Shares)
        } else {
            let asked = P::now();
            match self.peers.call(node, &signers.signers().call(), ROUND).await {
                Ok(WorkAnswer::Shares(shares)) => {
                    self.record_latency(node, asked.elapsed());
                    Answer::Shares(shares)
                }
                other => no_answer(other),
            }
        };
        if matches!(&answer, Answer::Refused(refusal) if refusal.code == ErrorCode::DeadlineExceeded) {
            // The holder has lost its nonces, probably in a restart.
            self.pool.forget(key, node);
        }
        Input::Answer { from: node, session, answer }
    }

    /// Updates a holder's moving average.
    fn record_latency(&self, node: NodeId, took: Duration) {
        let mut latencies = lock(&self.latencies);
        let usual = latencies.entry(node).or_insert(took);
        *usual = *usual * 7 / 8 + took / 8;
    }

    /// The median response time, which one deliberately slow holder cannot raise.
    fn median_latency(&self) -> Duration {
        let mut all: Vec<Duration> = lock(&self.latencies).values().copied().collect();
        all.sort_unstable();
        all.get(all.len().saturating_sub(1) / 2).copied().unwrap_or_default()
    }

    /// Replaces node numbers with names.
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
            let (needed, left) = (number("needed"), number("reachable"));
            refusal.message = match refusal.details.get("refused") {
                Some(Detail::List(refused)) if !refused.is_empty() => {
                    format!(
                        "{needed} holders are needed and {left} can sign{down}; refused by node {}",
                        refused.join(", node ")
                    )
                }
                _ => format!("{needed} holders are needed and {left} can be reached{down}"),
            };
        }
        refusal
    }
}

fn no_answer(answer: Result<WorkAnswer, String>) -> Answer {
    match answer {
        Ok(WorkAnswer::Refused(refusal)) => Answer::Refused(refusal),
        Ok(_) | Err(_) => Answer::Silent,
    }
}

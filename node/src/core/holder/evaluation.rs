//! This node's part in evaluations, as holder and as coordinator. It sees neither plaintexts nor the partials of other
//! holders.

pub(crate) mod envelopes;

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;

use futures::future::{Either, select};
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use openraft::async_runtime::Instant as _;
use rand_core::RngCore as _;
use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::evaluate::{Call, Collector, Contribution, Evaluator, NOT_BEFORE, Progress, Request, Standing};
use symbolon_protocol::id::{KeyVersion, NodeId};
use symbolon_protocol::internal::envelope::{check_single, needs_envelope};
use symbolon_protocol::peer::{EvaluateAnswer, PeerCall};
use symbolon_protocol::release::{Caller, UseRequest as _};
use symbolon_protocol::request::{Command, SignedRequest, VerifiedRequest};
use symbolon_protocol::wire::Bytes;

use super::CATCH_UP;
use super::coordination::{Coordination, ROUND};
use super::last_uses::LastUses;
use super::serials::Claim;
use super::signer::Signer;
use crate::core::consensus::{Consensus, Peers, Replica, Ticker};
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::types::{Environment, Platform};

/// The result of a request to evaluate.
#[derive(Debug)]
pub struct Evaluated {
    /// One contribution from each of a threshold of holders.
    pub contributions: Vec<Contribution>,
    /// The certificate core of the shares that contributed.
    pub core: Arc<CertificateCore>,
}

/// A client's request at its coordinator.
pub(crate) struct Job {
    caller: Caller<Request>,
    request: SignedRequest,
    items: Vec<Bytes>,
    /// The holders that the client has excluded.
    excluded: BTreeSet<NodeId>,
    delivery: Delivery,
}

/// How a client wants its replies.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Delivery {
    /// As contributions of a threshold of holders.
    Single,
    /// In an envelope, from a threshold of holders.
    Enclosed,
    /// In an envelope, from all holders.
    FromEveryone,
}

impl Delivery {
    pub(crate) const fn enclosed(asks_everyone: bool) -> Self {
        if asks_everyone { Self::FromEveryone } else { Self::Enclosed }
    }
}

/// One attempt at a job, with one epoch of its key.
struct Attempt {
    caller: Caller<Request>,
    call: Arc<Call>,
    core: Arc<CertificateCore>,
    /// The reachable holders, the best first.
    preference: Vec<NodeId>,
    excluded: BTreeSet<NodeId>,
    delivery: Delivery,
}

pub(crate) struct Evaluations<P: Platform> {
    cx: Arc<NodeContext<P>>,
    peers: Arc<Peers<P>>,
    replica: Arc<Replica<P>>,
    signer: Arc<Signer<P>>,
    shared: Arc<Coordination<P>>,
    scheme: Evaluator,
    pub(crate) ticker: Ticker<P>,
    pub(crate) last_uses: LastUses<P::Store>,
}

impl<P: Platform> Evaluations<P> {
    pub(super) fn new(consensus: &Consensus<P>, signer: Arc<Signer<P>>, shared: Arc<Coordination<P>>) -> Arc<Self> {
        let Consensus { cx, peers, replica, .. } = consensus.clone();
        let scheme = Evaluator::new(Arc::clone(signer.frost.keyring()));
        let last_uses = LastUses::new(cx.store.clone());
        Arc::new(Self { cx, peers, replica, signer, shared, scheme, ticker: Ticker::new(consensus), last_uses })
    }

    fn decide(&self, request: &Request) -> Result<Arc<Standing>, Refusal> {
        let Signer { gate, host, .. } = &*self.signer;
        let auth_context = request.standing(gate, host)?;
        auth_context.allows(gate.clocks(host)?, request)?;
        Ok(auth_context)
    }

    /// Answers a peer that coordinates.
    pub(crate) async fn answer(&self, coordinator: NodeId, call: Arc<Call>) -> Result<Contribution, Refusal> {
        let _open = self.cx.counters.signing_open.enter();
        let request = Request::new(self.signer.arrivals.verify(&call.request).await?, &call.items)?;
        if self.is_behind(coordinator, &request, &call).await {
            self.replica.catch_up(CATCH_UP).await;
        }
        self.contribute(&Caller { coordinator, request: Arc::new(request) }, call).await
    }

    /// Whether this node should catch up before it answers a call; if not, waits for the serials that the call claims.
    /// The coordinator accepted the request, so if this node would refuse it, it is most likely behind.
    async fn is_behind(&self, coordinator: NodeId, request: &Request, call: &Call) -> bool {
        match self.decide(request) {
            Ok(auth_context)
                if (auth_context.core().version, auth_context.core().epoch) >= (call.version, call.epoch) =>
            {
                let limits = auth_context.limits(request.operation());
                self.signer.await_serials((auth_context.core(), limits), coordinator, call.session).await;
                false
            }
            _ => true,
        }
    }

    async fn contribute(&self, caller: &Caller<Request>, call: Arc<Call>) -> Result<Contribution, Refusal> {
        let result = self.signer.release(&self.scheme, caller, call).await;
        self.cx.counters.share(&result);
        let contribution = result?;
        self.note_use(&caller.request, contribution.version)?;
        Ok(contribution)
    }

    fn note_use(&self, request: &Request, version: KeyVersion) -> Result<(), Refusal> {
        match request.verified().body().key.filter(|_| !request.operation().encrypts()) {
            Some(key) => self.last_uses.note(key, version, self.cx.now_ms()).or_stop(&self.cx),
            None => Ok(()),
        }
    }

    /// Checks that a verified request asks for an evaluation of these items.
    pub(crate) fn job(
        &self,
        (request, verified): (SignedRequest, VerifiedRequest<Command>),
        items: Vec<Bytes>,
        excluded: BTreeSet<NodeId>,
        delivery: Delivery,
    ) -> Result<Job, Refusal> {
        let caller = Caller { coordinator: self.cx.me, request: Arc::new(Request::new(verified, &items)?) };
        Ok(Job { caller, request, items, excluded, delivery })
    }

    /// Coordinates a client's request, without the holders that the client has excluded.
    pub(crate) async fn coordinate(
        &self,
        request: (SignedRequest, VerifiedRequest<Command>),
        items: Vec<Bytes>,
        excluded: BTreeSet<NodeId>,
    ) -> Result<Evaluated, Refusal> {
        self.with_retries(&self.job(request, items, excluded, Delivery::Single)?, |attempt| self.collect(attempt)).await
    }

    /// Authorises a job, and makes attempts until one succeeds or no other can help.
    async fn with_retries<T, F>(&self, job: &Job, run: impl Fn(Attempt) -> F) -> Result<T, Refusal>
    where
        F: Future<Output = Result<T, Refusal>>,
    {
        let mut claim = Claim::default();
        let mut retries = 0;
        loop {
            let core = match self.admit(job, &mut claim).await {
                Ok(core) => core,
                // The client is about to send the same request again, so this is no decision for the usage log.
                Err(refusal) if needs_envelope(&refusal) => return Err(refusal),
                Err(refusal) => return Err(self.shared.refuse_early(&job.caller, &job.request, refusal)),
            };
            let refusal = match run(self.attempt(job, &core, &claim, self.random())).await {
                Ok(result) => return Ok(result),
                Err(refusal) => refusal,
            };
            self.shared.prepare_retry(refusal, (&core, &mut claim), retries).await?;
            retries += 1;
        }
    }

    fn random(&self) -> [u8; 16] {
        let mut random = [0; 16];
        self.cx.env.rng().fill_bytes(&mut random);
        random
    }

    fn attempt(&self, job: &Job, core: &Arc<CertificateCore>, claim: &Claim, random: [u8; 16]) -> Attempt {
        let version = core.version;
        let epoch = core.epoch;
        let session = claim.session(random);
        let [random_byte, ..] = random;
        let own = core.holders.contains(&self.cx.me).then_some(self.cx.me);
        Attempt {
            caller: job.caller.clone(),
            call: Arc::new(Call { request: job.request.clone(), items: job.items.clone(), version, epoch, session }),
            core: Arc::clone(core),
            preference: own.into_iter().chain(self.shared.other_holders(core, random_byte)).collect(),
            excluded: job.excluded.clone(),
            delivery: job.delivery,
        }
    }

    /// Authorises a request and assigns its serials.
    async fn admit(&self, job: &Job, claim: &mut Claim) -> Result<Arc<CertificateCore>, Refusal> {
        let request = &*job.caller.request;
        let auth_context = match self.shared.authorise(request.verified(), || self.decide(request)).await {
            // In an idle cluster, state time would take up to a minute to reach a time lock.
            Err(refusal) if refusal.code == ErrorCode::NotFresh && refusal.details.contains_key(NOT_BEFORE) => {
                self.ticker.request().await;
                self.decide(request)?
            }
            decided => decided?,
        };
        if job.delivery == Delivery::Single {
            check_single(auth_context.core())?;
        }
        let wanted = (auth_context.payer().unwrap_or(request.verified().body().client), request.items().len());
        self.shared
            .serials
            .assign(claim, (auth_context.core(), auth_context.limits(request.operation())), wanted)
            .await?;
        Ok(Arc::clone(auth_context.core()))
    }

    /// Drives the collector. Calls that are still open at the end are dropped.
    async fn collect(&self, attempt: Attempt) -> Result<Evaluated, Refusal> {
        let Attempt { caller, call, core, preference, excluded, .. } = attempt;
        let caller = &caller;
        let call = &call;
        let mut collector = Collector::new(Arc::clone(&core), preference, excluded);
        let mut answers = FuturesUnordered::new();
        let mut hedge = pin!(P::sleep(self.shared.hedge_delay()).fuse());
        loop {
            match collector.progress() {
                Progress::Ask(nodes) => answers.extend(nodes.into_iter().map(|node| self.ask(node, caller, call))),
                Progress::Done(contributions) => return Ok(Evaluated { contributions, core }),
                Progress::Failed(refusal) => return Err(refusal),
            }
            match select(answers.next(), hedge.as_mut()).await {
                Either::Left((Some((node, answer)), _)) => collector.answered(node, answer),
                Either::Left((None, _)) => return Err(stalled()),
                Either::Right(_) => collector.hedge(),
            }
        }
    }

    async fn ask(
        &self,
        node: NodeId,
        caller: &Caller<Request>,
        call: &Arc<Call>,
    ) -> (NodeId, Option<Result<Contribution, Refusal>>) {
        if node == self.cx.me {
            // Let the calls to peers leave before computing.
            tokio::task::yield_now().await;
            return (node, Some(self.contribute(caller, Arc::clone(call)).await));
        }
        let asked = P::now();
        let answer = match self
            .peers
            .call_peer(node, PeerCall::Evaluate(Arc::clone(call)), ROUND)
            .await
            .map(|(answer, _)| answer)
        {
            Ok(EvaluateAnswer::Contribution(contribution)) => {
                self.shared.record_latency(node, asked.elapsed());
                Some(Ok(contribution))
            }
            Ok(EvaluateAnswer::Refused(refusal)) => Some(Err(refusal)),
            Err(_) => None,
        };
        (node, answer)
    }
}

fn stalled() -> Refusal {
    Refusal::new(ErrorCode::Internal, "an evaluation stalled with no call outstanding")
}

//! This node as a coordinator of signatures. It has no authority: it asks holders, aggregates their shares, and
//! replaces those that fail.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use openraft::async_runtime::Instant as _;
use rand_core::RngCore as _;
use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::contribute::Standing;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::{Epoch, KeyVersion, NodeId, SigningSession};
use symbolon_protocol::peer::{WorkAnswer, WorkCall};
use symbolon_protocol::release::Caller;
use symbolon_protocol::request::{Command, SignedRequest, VerifiedRequest};
use symbolon_protocol::sign::coordinator::{Answer, Coordinator, Effect, Input, Plan};
use symbolon_protocol::sign::frost::{LoadedKey, Package};
use symbolon_protocol::sign::stock::Demand;
use symbolon_protocol::sign::{CheckedSigners, Round1, sessions_allowed};
use symbolon_protocol::wire::Bytes;

use super::coordination::{Coordination, ROUND};
use super::pool::CommitmentPool;
use super::serials::Claim;
use super::signer::Signer;
use crate::core::consensus::Consensus;
use crate::core::consensus::peers::Peers;
use crate::core::context::NodeContext;
use crate::core::types::{Environment, Platform};

/// The result of a signing request.
#[derive(Debug)]
pub struct Signed {
    /// One signature per message.
    pub signatures: Vec<[u8; 64]>,
    /// The certificate core under which the signatures verify.
    pub core: CertificateCore,
    /// The holders that signed.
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
    claim: Claim,
}

type Inputs = FuturesUnordered<BoxFuture<'static, Input>>;

/// Drives the protocol's [`Coordinator`] for each request.
pub(crate) struct SigningCoordinator<P: Platform> {
    cx: Arc<NodeContext<P>>,
    peers: Arc<Peers<P>>,
    signer: Arc<Signer<P>>,
    pool: Arc<CommitmentPool<P>>,
    shared: Arc<Coordination<P>>,
}

impl<P: Platform> SigningCoordinator<P> {
    pub(super) fn new(
        consensus: &Consensus<P>,
        signer: Arc<Signer<P>>,
        pool: Arc<CommitmentPool<P>>,
        shared: Arc<Coordination<P>>,
    ) -> Arc<Self> {
        let Consensus { cx, peers, .. } = consensus.clone();
        Arc::new(Self { cx, peers, signer, pool, shared })
    }

    /// Verifies and coordinates a client's request.
    pub(crate) async fn coordinate(
        self: &Arc<Self>,
        request: SignedRequest,
        messages: Vec<Bytes>,
    ) -> Result<Signed, Refusal> {
        let verified = self.verify_arrival(&request).await?.narrow()?;
        self.coordinate_verified(request, verified, messages).await
    }

    /// Verifies a request from the network. One that this node signed itself is refused, since it can only be a replay.
    pub(crate) async fn verify_arrival(&self, request: &SignedRequest) -> Result<VerifiedRequest<Command>, Refusal> {
        if request.signatures.iter().any(|signature| signature.signer == self.cx.identity.public()) {
            return Err(Refusal::new(
                ErrorCode::PermissionDenied,
                "a request signed by this node is not accepted from the network",
            ));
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
            claim: Claim::default(),
        };
        let mut retries = 0;
        loop {
            let admitted = self.admit_job(&mut job).await;
            let auth_context =
                admitted.map_err(|refusal| self.shared.refuse_early(&job.caller, &job.request, refusal))?;
            let key = self.signer.frost.key(&self.signer.host, auth_context.core())?;
            match self.run(&mut job, &key, &auth_context).await {
                Ok(signed) => {
                    let Signed { holders, attempts, .. } = &signed;
                    tracing::debug!(request = %job.caller.request.body().request_id, key = %key.core().name, ?holders, attempts, "signed");
                    return Ok(signed);
                }
                Err(refusal) => {
                    // New serials make new sessions.
                    job.left.take_if(|_| refusal.code == ErrorCode::SerialsRefused);
                    self.shared.prepare_retry(refusal, (key.core(), &mut job.claim), retries).await?;
                }
            }
            retries += 1;
        }
    }

    /// Authorises a request and assigns its serials.
    async fn admit_job(&self, job: &mut Job) -> Result<Arc<Standing>, Refusal> {
        let auth_context = self.shared.authorise_signing(&job.caller.request, &job.messages).await?;
        self.shared.assign_serials(&job.caller.request, &auth_context, &mut job.claim).await?;
        Ok(auth_context)
    }

    /// Plans the sessions. This node is preferred if it holds a share.
    fn plan(&self, job: &Job, key: &LoadedKey, auth_context: &Standing) -> Plan {
        let core = key.core();
        let mut random = vec![[0; 16]; sessions_allowed(core) + 1];
        self.cx.env.rng().fill_bytes(random.as_flattened_mut());
        let others = self.shared.other_holders(core, random.first().map_or(0, |[first, ..]| *first));
        let sessions = match &job.left {
            Some((shares, left)) if *shares == (core.version, core.epoch) => left.clone(),
            _ => random.into_iter().map(|random| job.claim.session(random)).collect(),
        };
        // A retry takes two rounds.
        let ahead = !auth_context.two_rounds() && job.left.is_none() && job.excluded.is_empty();
        let since_ms = key.nonces_since_ms(auth_context.committed_ms());
        let demand = Demand { pairs: job.messages.len(), since_ms, now_ms: self.cx.now_ms() };
        let drawn = if ahead { self.pool.draw(key, &others, demand) } else { None };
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
    async fn run(self: &Arc<Self>, job: &mut Job, key: &LoadedKey, auth_context: &Standing) -> Result<Signed, Refusal> {
        let (mut coordinator, mut effects) = Coordinator::new(self.plan(job, key, auth_context));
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
                    Effect::Wait(timeout) => {
                        let time = self.shared.hedge_delay();
                        inputs.push(Box::pin(async move {
                            P::sleep(time).await;
                            Input::Patience(timeout)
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
                None => {
                    return Err(Refusal::new(
                        ErrorCode::Internal,
                        "a signing request stalled with no call outstanding",
                    ));
                }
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
        let session = signers.session();
        let answer = if node == self.cx.me {
            // Let the calls to peers leave before computing.
            tokio::task::yield_now().await;
            self.signer.sign(&caller, Package::Checked(signers)).await.map_or_else(Answer::Refused, Answer::Shares)
        } else {
            let asked = P::now();
            match self.peers.call(node, &signers.signers().call(), ROUND).await {
                Ok(WorkAnswer::Shares(shares)) => {
                    self.shared.record_latency(node, asked.elapsed());
                    Answer::Shares(shares)
                }
                other => no_answer(other),
            }
        };
        if matches!(&answer, Answer::Refused(refusal) if refusal.code == ErrorCode::DeadlineExceeded) {
            // The holder has lost its nonces, probably in a restart.
            self.pool.forget(node);
        }
        Input::Answer { from: node, session, answer }
    }
}

fn no_answer(answer: Result<WorkAnswer, String>) -> Answer {
    match answer {
        Ok(WorkAnswer::Refused(refusal)) => Answer::Refused(refusal),
        Ok(_) | Err(_) => Answer::Silent,
    }
}

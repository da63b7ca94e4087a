//! This node's part in envelopes, as holder and as coordinator (`docs/spec/envelopes.md`).
//!
//! An *envelope* is a batch of one client's evaluation requests. Each is authorised by itself, but a holder answers all
//! with one proof ("The proof"), encrypted under one key. The client's *offer* has its public keys for that ("Reply
//! keys").
//!
//! So that one request does not hold up the others in its envelope, the coordinator defers each that would have to
//! wait. The client sends it again in an envelope of its own, where it is treated like any single request ("Requests
//! that would wait").

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;

use futures::future::{Either, select};
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use openraft::async_runtime::Instant as _;
use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::error::{Fault, Refusal};
use symbolon_protocol::evaluate::{Call, Progress, Request};
use symbolon_protocol::id::NodeId;
use symbolon_protocol::internal::CollectMap as _;
use symbolon_protocol::internal::envelope::{Claim, HolderAnswer, HolderCall, Offer, Prover, Reply, Tally};
use symbolon_protocol::internal::strict::{Vouchers, identity_of};
use symbolon_protocol::peer::PeerCall;
use symbolon_protocol::release::{Caller, UseRequest as _};
use symbolon_protocol::request::SignedRequest;

use super::{Attempt, Delivery, Evaluations, Job, stalled};
use crate::core::holder::CATCH_UP;
use crate::core::holder::coordination::{ROUND, backoff};
use crate::core::holder::serials;
use crate::core::types::{Environment, Platform};

/// A request that a threshold of holders has served.
pub struct Served {
    /// The indexes of the serving holders' replies in [`Collected::replies`].
    pub replies: Vec<u16>,
    /// The certificate core of the shares that contributed.
    pub core: Arc<CertificateCore>,
}

/// The results of an envelope's requests, in their order.
pub struct Collected {
    /// The result of each request; `None` for a request that is deferred.
    pub results: Vec<Option<Result<Served, Refusal>>>,
    /// The holders' replies.
    pub replies: Vec<Reply>,
}

/// A verified request with its coordinator, and what its holders are sent.
type Evaluation = (Caller<Request>, Arc<Call>);

/// A request whose holders are being asked.
struct Pending {
    input: Evaluation,
    core: Arc<CertificateCore>,
    /// Which holders have been asked and have answered, each answer as an index into [`Collected::replies`].
    tally: Tally<u16>,
}

impl Pending {
    fn new(Attempt { caller, call, core, preference, excluded, delivery }: Attempt) -> Self {
        let mut tally = Tally::new(Arc::clone(&core), preference, excluded).for_operation(caller.request.operation());
        if delivery == Delivery::FromEveryone {
            tally.ask_everyone();
        }
        Self { input: (caller, call), tally, core }
    }

    /// Records what a holder's answer says about this request. Its reply, if any, gets the index `reply_index`.
    fn answered(&mut self, node: NodeId, answer: Option<&HolderAnswer>, reply_index: u16) {
        let request = self.input.0.request.digest();
        let (reply, refusal) = match answer {
            Some(HolderAnswer::Decided { reply, refusals }) => (reply.as_ref(), refusals.get(&request)),
            Some(HolderAnswer::Refused(refusal)) => (None, Some(refusal)),
            None => return self.tally.answered(node, None, |_, _| false),
        };
        let fits = |_: &u16, core: &CertificateCore| {
            reply.is_some_and(|reply| reply.fits(node) && reply.claims.contains(&Claim::of(request, node, core)))
        };
        self.tally.answered(node, Some(refusal.cloned().map_or(Ok(reply_index), Err)), fits);
    }
}

impl<P: Platform> Evaluations<P> {
    /// Answers a peer that coordinates. A request that does not verify fails the whole call, since no honest peer sends
    /// one.
    pub(crate) async fn answer_envelope(&self, coordinator: NodeId, call: HolderCall) -> Result<HolderAnswer, Refusal> {
        let _open = self.cx.counters.signing_open.enter();
        call.check(&self.cx.cluster)?;
        let HolderCall { offer, calls } = call;
        let signed = Vec::from_iter(calls.iter().map(|call| call.request.clone()));
        let mut evaluations = Vec::with_capacity(calls.len());
        let mut is_behind = false;
        for (verified, call) in SignedRequest::verify_all(&signed, &self.cx.cluster).into_iter().zip(calls) {
            let request = Arc::new(Request::new(verified?, &call.items)?);
            is_behind = is_behind || self.is_behind(coordinator, &request, &call).await;
            evaluations.push((Caller { coordinator, request }, call));
        }
        if is_behind {
            self.replica.catch_up(CATCH_UP).await;
        }
        self.contribute_all(&offer, evaluations).await
    }

    /// Passes each request through the release path, and proves and encrypts the *partials* of those that are allowed:
    /// this holder's share times each of their points.
    async fn contribute_all(&self, offer: &Offer, evaluations: Vec<Evaluation>) -> Result<HolderAnswer, Refusal> {
        let requests = Vec::from_iter(evaluations.iter().map(|(caller, _)| Arc::clone(&caller.request)));
        let prover = Prover::new(&self.scheme, offer);
        let mut released = Vec::new();
        let mut refusals = BTreeMap::new();
        let results = self.signer.release_all(&prover, evaluations).await;
        for (result, request) in results.into_iter().zip(requests) {
            self.cx.counters.share(&result);
            match result {
                Ok(partials) => {
                    self.note_use(&request, partials.version())?;
                    released.push(partials);
                }
                Err(refusal) => drop(refusals.insert(request.digest(), refusal)),
            }
        }
        let reply = prover.seal(&self.signer.host, &self.signer.reply_keys, &released, &mut self.cx.env.rng())?;
        Ok(HolderAnswer::Decided { reply, refusals })
    }

    /// Coordinates the requests of an envelope whose offer has been checked.
    pub(crate) async fn coordinate_envelope(&self, offer: &Arc<Offer>, jobs: Vec<Job>) -> Collected {
        if let [only] = jobs.as_slice() {
            return match self.with_retries(only, |attempt| self.collect_alone(offer, attempt)).await {
                Ok((served, replies)) => Collected { results: vec![Some(Ok(served))], replies },
                Err(refusal) => Collected { results: vec![Some(Err(refusal))], replies: Vec::new() },
            };
        }
        // All requests share these random bytes, so that keys with the same holders ask the same ones.
        let random = self.random();
        let attempts = jobs.iter().map(|job| self.immediate_attempt(job, random)).collect();
        let Collected { results, replies } = self.collect_all(offer, attempts).await;
        let results = results.into_iter().map(|result| match result? {
            // Defer a refusal that a retry may cure, or that is not the caller's fault: another request may have caused
            // it.
            Err(refusal) if refusal.code.row().fault != Fault::Caller || backoff(&refusal, 0).is_some() => None,
            result => Some(result.map_err(|refusal| self.shared.final_refusal(refusal))),
        });
        Collected { results: results.collect(), replies }
    }

    /// Authorises one request of an envelope and plans its attempt. Returns `None` to defer a request that would wait.
    fn immediate_attempt(&self, job: &Job, random: [u8; 16]) -> Option<Attempt> {
        // A refusal is final only after catching up, and the serial numbers of a use limit may take a log entry.
        let auth_context = self.decide(&job.caller.request).ok()?;
        // If this node would wait for a lease, so would the holders.
        self.signer.host.lease.await_fresh(job.caller.request.verified()).now_or_never()?;
        let has_serials = auth_context.limits(job.caller.request.operation()).uses.is_some();
        let may_wait = has_serials || job.delivery == Delivery::FromEveryone;
        (!may_wait).then(|| self.attempt(job, auth_context.core(), &serials::Claim::default(), random))
    }

    /// Makes one attempt for the only request of an envelope, which is never deferred.
    async fn collect_alone(&self, offer: &Arc<Offer>, attempt: Attempt) -> Result<(Served, Vec<Reply>), Refusal> {
        let Collected { mut results, replies } = self.collect_all(offer, vec![Some(attempt)]).await;
        Ok((results.pop().flatten().ok_or_else(stalled)??, replies))
    }

    /// Collects the holders' answers to several requests, with one call to a holder for all that are due for it.
    ///
    /// It returns when every request is settled. Once the hedge delay has passed, after which spare holders are asked
    /// too, one settled request is enough, so that it does not wait for the slow holders of other requests. Those
    /// requests are left without a result.
    async fn collect_all(&self, offer: &Arc<Offer>, attempts: Vec<Option<Attempt>>) -> Collected {
        let mut collected = Collected { results: attempts.iter().map(|_| None).collect(), replies: Vec::new() };
        let mut pending: BTreeMap<usize, Pending> =
            attempts.into_iter().enumerate().filter_map(|(index, one)| Some((index, Pending::new(one?)))).collect_map();
        let mut answers = FuturesUnordered::new();
        let mut hedge = pin!(P::sleep(self.shared.hedge_delay()).fuse());
        let total = collected.results.len();
        let mut is_late = false;
        loop {
            let due = advance(&mut pending, &mut collected);
            if pending.is_empty() || (is_late && pending.len() < total) {
                return collected;
            }
            for (node, evaluations) in due {
                answers.push(self.ask_all(node, offer, evaluations));
            }
            match select(answers.next(), hedge.as_mut()).await {
                Either::Left((Some((node, indexes, answer)), _)) => {
                    let reply_index = u16::try_from(collected.replies.len()).unwrap_or(u16::MAX);
                    for (_, one) in pending.iter_mut().filter(|(index, _)| indexes.contains(index)) {
                        one.answered(node, answer.as_ref(), reply_index);
                    }
                    if let Some(HolderAnswer::Decided { reply, .. }) = answer {
                        collected.replies.extend(reply.filter(|reply| reply.fits(node)));
                    }
                }
                Either::Left((None, _)) => return collected,
                Either::Right(_) => {
                    is_late = true;
                    pending.values_mut().for_each(|one| one.tally.hedge());
                }
            }
        }
    }

    /// Sends one holder the requests that are due for it. Returns their indexes in the envelope, and its answer unless
    /// it is silent.
    async fn ask_all(
        &self,
        node: NodeId,
        offer: &Arc<Offer>,
        evaluations: Vec<(usize, Evaluation)>,
    ) -> (NodeId, Vec<usize>, Option<HolderAnswer>) {
        let (indexes, evaluations): (Vec<usize>, Vec<Evaluation>) = evaluations.into_iter().unzip();
        if node == self.cx.me {
            // Let the calls to peers leave before computing.
            tokio::task::yield_now().await;
            return (
                node,
                indexes,
                Some(self.contribute_all(offer, evaluations).await.unwrap_or_else(HolderAnswer::Refused)),
            );
        }
        let calls = evaluations.into_iter().map(|(_, call)| call).collect();
        let asked = P::now();
        let call = PeerCall::Envelope(HolderCall { offer: Arc::clone(offer), calls });
        let answer = self.peers.call_peer(node, call, ROUND).await.ok();
        let answer = answer.and_then(|(answer, vouchers)| self.with_voucher(node, answer, &vouchers));
        if matches!(answer, Some(HolderAnswer::Decided { reply: Some(_), .. })) {
            self.shared.record_latency(node, asked.elapsed());
        }
        (node, indexes, answer)
    }

    /// Puts the voucher for a holder's agreement into its reply. In a strict cluster, a reply without one counts as no
    /// answer.
    fn with_voucher(&self, holder: NodeId, mut answer: HolderAnswer, offered: &Vouchers) -> Option<HolderAnswer> {
        if let Some(scope) = self.cx.vouchers.scope()
            && let HolderAnswer::Decided { reply: Some(reply), .. } = &mut answer
        {
            let identity = identity_of(&self.cx.tables, holder).ok()??;
            reply.vouchers = offered.select(scope, &[reply.agreement.signed_by(identity)]).ok()?;
        }
        Some(answer)
    }
}

/// Closes the requests that have a result, and returns what to ask of each holder next.
fn advance(
    pending: &mut BTreeMap<usize, Pending>,
    collected: &mut Collected,
) -> BTreeMap<NodeId, Vec<(usize, Evaluation)>> {
    let mut due = BTreeMap::<_, Vec<_>>::new();
    pending.retain(|index, one| {
        let result = match one.tally.progress() {
            Progress::Ask(nodes) => {
                nodes.into_iter().for_each(|node| due.entry(node).or_default().push((*index, one.input.clone())));
                return true;
            }
            Progress::Done(replies) => Ok(Served { replies, core: Arc::clone(&one.core) }),
            Progress::Failed(refusal) => Err(refusal),
        };
        if let Some(slot) = collected.results.get_mut(*index) {
            *slot = Some(result);
        }
        false
    });
    due
}

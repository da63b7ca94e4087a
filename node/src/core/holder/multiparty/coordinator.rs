//! This node as a coordinator: it probes the holders, asks a set of them to sign, and tries other sets if that fails.

mod rsa;

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{Either, select};
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, Stream, StreamExt as _};
use rand_core::RngCore as _;
use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::contribute::Standing;
use symbolon_protocol::error::{Detail, ErrorCode, Refusal};
use symbolon_protocol::id::NodeId;
use symbolon_protocol::internal::Multiparty;
use symbolon_protocol::internal::session::{Partials, RsaJob, Verification};
use symbolon_protocol::multiparty::paillier::PRIMES;
use symbolon_protocol::multiparty::{Answer, Call, Choice, PROGRESS, Selection, Task};
use symbolon_protocol::peer::PeerCall;
use symbolon_protocol::release::Caller;
use symbolon_protocol::request::{SignedRequest, VerifiedRequest};
use symbolon_protocol::wire::Bytes;

use super::recent::{FAILURE_MS, RecentSets};
use super::signer::MultipartySigner;
use crate::core::conditions::listed;
use crate::core::consensus::{Consensus, Members, Peers};
use crate::core::context::NodeContext;
use crate::core::holder::coordination::{Coordination, ROUND};
use crate::core::holder::serials::Claim;
use crate::core::types::{Environment, Platform};

/// Once a signer has aborted, how long the others get to say why.
const GRACE: Duration = Duration::from_millis(250);

/// The result of a signing request.
#[non_exhaustive]
pub struct Signatures {
    /// One signature per message.
    pub signatures: Vec<Bytes>,
    /// The certificate core of the shares that signed.
    pub core: Arc<CertificateCore>,
    /// The holders that signed.
    pub holders: Vec<NodeId>,
    /// The number of signer sets tried.
    pub attempts: u32,
}

/// A holder and its answer, unless it was silent.
type Reply = (NodeId, Option<Answer>);

/// A request that has been admitted for one epoch of a key.
struct Job<'a> {
    request: &'a SignedRequest,
    caller: &'a Caller,
    messages: &'a [Bytes],
    core: &'a Arc<CertificateCore>,
    protocol: Multiparty,
    verification: Verification,
}

pub(crate) struct MultipartyCoordinator<P: Platform> {
    cx: Arc<NodeContext<P>>,
    members: Arc<Members<P>>,
    peers: Arc<Peers<P>>,
    signer: Arc<MultipartySigner<P>>,
    shared: Arc<Coordination<P>>,
    /// The sets whose last session failed without a refusal that explains it.
    failures: RecentSets,
    /// The holders whose RSA partial signatures contradicted a valid signature, each as a set of one.
    suspects: RecentSets,
}

impl<P: Platform> MultipartyCoordinator<P> {
    pub(in crate::core::holder) fn new(
        consensus: &Consensus<P>,
        signer: Arc<MultipartySigner<P>>,
        shared: Arc<Coordination<P>>,
    ) -> Self {
        let Consensus { cx, members, peers, .. } = consensus.clone();
        Self { cx, members, peers, signer, shared, failures: RecentSets::default(), suspects: RecentSets::default() }
    }

    /// Coordinates a verified request.
    pub(crate) async fn coordinate(
        &self,
        request: &SignedRequest,
        verified: VerifiedRequest,
        messages: &[Bytes],
    ) -> Result<Signatures, Refusal> {
        verified.check_messages(messages)?;
        let caller = &Caller { coordinator: self.cx.me, request: Arc::new(verified) };
        let mut claim = Claim::default();
        let mut retries = 0;
        loop {
            let admitted = self.shared.authorise_signing(&caller.request, messages).await;
            let auth_context = admitted.map_err(|refusal| self.shared.refuse_early(caller, request, refusal))?;
            let core = auth_context.core();
            let suite = core.key.suite();
            let body = caller.request.body();
            let protocol = self.signer.protocol_of(suite)?;
            protocol.check_messages(suite, body, messages)?;
            let key = core.verifying_key().ok_or_else(|| Refusal::new(ErrorCode::Internal, "the key is malformed"))?;
            let verification = Verification::of_request(&body.context, key)?;
            let job = Job { request, caller, messages, core, protocol, verification };
            match self.run(&job, &auth_context, &mut claim).await {
                Ok(signed) => return Ok(signed),
                Err(refusal) => self.shared.prepare_retry(refusal, (core, &mut claim), retries).await?,
            }
            retries += 1;
        }
    }

    async fn run(&self, job: &Job<'_>, auth_context: &Standing, claim: &mut Claim) -> Result<Signatures, Refusal> {
        let [random_byte, ..] = self.cx.new_nonce();
        let me = job.core.holders.contains(&self.cx.me).then_some(self.cx.me);
        let holders = Vec::from_iter(me.into_iter().chain(self.shared.other_holders(job.core, random_byte)));
        let mut probes = self.ask(job, &holders, (Task::Probe, &Claim::default()), ROUND);
        // Below state version 3 every new set costs a set-up of minutes, so the load is not spread.
        let preference = if matches!(job.protocol, Multiparty::Cggmp24(_)) { Vec::new() } else { holders };
        let mut selection =
            Selection::new(Arc::clone(job.core), self.failures.at(self.cx.boot_ms())).using(job.protocol, preference);
        let mut partials = None;
        if job.protocol == Multiparty::Rsa {
            partials = Some(Partials::new(RsaJob::new(job.core, &job.caller.request, job.messages)?));
            self.rsa_suspects().into_iter().for_each(|node| selection.demote(node));
        }
        self.await_threshold(&mut probes, &mut selection).await;
        loop {
            match selection.choose() {
                Choice::Sign(holders) => {
                    // Only now, so that waiting for a set-up uses up no serials.
                    let assigned = self.shared.assign_serials(&job.caller.request, auth_context, claim).await;
                    assigned.map_err(|refusal| self.shared.refuse_early(job.caller, job.request, refusal))?;
                    let signed = match &mut partials {
                        Some(partials) => (self.collect(job, &holders, claim, &mut selection, partials).await?)
                            .map(|combined| (combined.signatures, combined.signers)),
                        None => self.sign(job, (&holders, claim), &mut selection).await.map(|all| (all, holders)),
                    };
                    if let Some((signatures, holders)) = signed {
                        let attempts = u32::try_from(selection.attempts()).unwrap_or(u32::MAX);
                        return Ok(Signatures { signatures, core: Arc::clone(job.core), holders, attempts });
                    }
                }
                // A slow holder may yet make waiting or failing unnecessary.
                _ if let Some(probe) = probes.next().await => note_probe(&mut selection, probe),
                Choice::SetUp(signers) => {
                    self.ask(job, &signers, (Task::SetUp(signers.clone()), claim), ROUND).count().await;
                    let names: Vec<String> = signers.iter().map(|node| self.members.name_of(*node)).collect();
                    return Err(preparing(format!(
                        "{} are proving their Paillier keys to each other",
                        names.join(", ")
                    )));
                }
                Choice::AwaitPrimes(found) => {
                    let found = found
                        .iter()
                        .map(|(node, found)| format!("{} has {found} of {PRIMES}", self.members.name_of(*node)));
                    return Err(preparing(format!(
                        "searching for Paillier primes: {}",
                        Vec::from_iter(found).join(", ")
                    )));
                }
                Choice::AwaitPairs(pairs) => {
                    return Err(preparing(format!("pairing {}", self.name_pairs(&pairs, "with"))));
                }
                Choice::Banned(pairs) => {
                    let message = format!(
                        "the available holders cannot sign together, because {} after a failed check: \
                         investigate, then run `symbolon member unban NODE`",
                        self.name_pairs(&pairs, "has banned")
                    );
                    return Err(Refusal::new(ErrorCode::BelowThreshold, message)
                        .with("banned", Detail::Number(pairs.len() as u64)));
                }
                Choice::Fail(refusal) => return Err(refusal),
                _ => return Err(Refusal::new(ErrorCode::Internal, "an unknown step of signing was chosen")),
            }
        }
    }

    fn name_pairs(&self, pairs: &[[NodeId; 2]], between: &str) -> String {
        listed(
            pairs.iter().map(|[a, b]| format!("{} {between} {}", self.members.name_of(*a), self.members.name_of(*b))),
        )
    }

    /// Collects the answers to a probe. Once a threshold of holders has answered, the rest get only the hedging delay.
    async fn await_threshold(&self, probes: &mut (impl Stream<Item = Reply> + Unpin), selection: &mut Selection) {
        let mut hedge = pin!(P::sleep(self.shared.hedge_delay()).fuse());
        let mut is_late = false;
        while !(is_late && selection.has_threshold()) {
            match select(probes.next(), hedge.as_mut()).await {
                Either::Left((Some(probe), _)) => note_probe(selection, probe),
                Either::Left((None, _)) => break,
                Either::Right(_) => is_late = true,
            }
        }
    }

    /// Asks a set of signers to sign, and returns the first valid signatures that any of them sends.
    async fn sign(
        &self,
        job: &Job<'_>,
        (signers, claim): (&[NodeId], &Claim),
        selection: &mut Selection,
    ) -> Option<Vec<Bytes>> {
        let payload_type = &job.caller.request.body().payload_type;
        let is_valid =
            |(message, signature): (&Bytes, &Bytes)| job.verification.accepts(payload_type, &message.0, &signature.0);
        let timeout =
            self.cx.round_trips.extend(job.protocol.session_timeout(signers.len()), job.protocol.round_trips()) + GRACE;
        let mut answers = self.ask(job, signers, (selection.task(signers, job.messages), claim), timeout);
        let mut silent = BTreeSet::from_iter(signers.iter().copied());
        loop {
            let next = if silent.len() == signers.len() {
                answers.next().await
            } else {
                P::timeout(self.cx.round_trips.extend(GRACE, 1), answers.next()).await.ok().flatten()
            };
            let Some((node, answer)) = next else {
                silent.into_iter().for_each(|node| selection.demote(node));
                break;
            };
            silent.remove(&node);
            match answer {
                Some(Answer::Signatures(all))
                    if all.len() == job.messages.len() && job.messages.iter().zip(&all).all(is_valid) =>
                {
                    self.failures.remove(signers);
                    return Some(all);
                }
                // This signer blames another, whose own answer may say more.
                Some(Answer::Refused(refusal)) if refusal.code == ErrorCode::PeerMisbehaved => {}
                Some(Answer::Refused(refusal)) => {
                    selection.exclude(node, Some(refusal));
                    return None;
                }
                _ => {
                    selection.exclude(node, None);
                    break;
                }
            }
        }
        self.failures.insert(signers, self.cx.boot_ms() + FAILURE_MS);
        None
    }

    /// Sends a task to holders, and returns their replies as they arrive.
    fn ask<'a>(
        &'a self,
        job: &'a Job<'a>,
        nodes: &[NodeId],
        (task, claim): (Task, &Claim),
        timeout: Duration,
    ) -> FuturesUnordered<impl Future<Output = Reply> + use<'a, P>> {
        let mut random = [0; 16];
        self.cx.env.rng().fill_bytes(&mut random);
        let version = job.core.version;
        let epoch = job.core.epoch;
        let session = claim.session(random);
        let call = Arc::new(Call { request: job.request.clone(), version, epoch, session, task });
        let ask = move |node: NodeId, call: Arc<Call>| async move {
            if node == self.cx.me {
                return (
                    node,
                    Some(self.signer.perform(job.caller.clone(), call).await.unwrap_or_else(Answer::Refused)),
                );
            }
            (node, self.peers.call_peer(node, PeerCall::Multiparty(call), timeout).await.ok().map(|(answer, _)| answer))
        };
        nodes.iter().map(|node| ask(*node, Arc::clone(&call))).collect()
    }
}

fn note_probe(selection: &mut Selection, (node, answer): Reply) {
    match answer {
        Some(Answer::Status(status)) => selection.probed(node, status),
        Some(Answer::Paired(status, pairs)) => selection.probed_pairs(node, status, pairs),
        Some(Answer::Refused(refusal)) => selection.exclude(node, Some(refusal)),
        _ => selection.exclude(node, None),
    }
}

fn preparing(progress: String) -> Refusal {
    let message = format!("the holders are preparing for ECDSA: {progress}");
    Refusal::new(ErrorCode::Overloaded, message).with(PROGRESS, Detail::Text(progress))
}

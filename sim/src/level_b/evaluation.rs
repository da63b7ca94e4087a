//! Clients that evaluate. The production [`Session`] judges every reply; this module only carries requests, as the library's
//! `evaluation.rs` does over gRPC. `operations` builds encryption, derivation and secrets on it.

pub(crate) mod checks;
mod envelopes;
mod operations;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use symbolon_node::core::Evaluated;
use symbolon_node::core::types::{Lane, Transport as _};
use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::evaluate::{
    Call, Ciphertext, Contribution, Flaw, Item, Operation, Output, Session, logged_context,
};
use symbolon_protocol::id::{Digest, KeyId, KeyVersion, NodeId, SigningSession};
use symbolon_protocol::internal::envelope::needs_envelope;
use symbolon_protocol::peer::{EvaluateAnswer, PeerCall};
use symbolon_protocol::request::{EvaluateCommand, SignedRequest, VersionSelector};
use symbolon_protocol::wire::{decode, encode};
use tokio::time::{Instant, sleep, timeout};

use self::checks::Bug;
use self::envelopes::Recipients;
pub(crate) use self::envelopes::proved_in;
use super::byzantine::{ByzantineNode, EnvelopeLie};
use super::client::{AGAIN, Client};
use super::cluster::{Cluster, TIMEOUT};
use super::environment::SharedRng;
use super::types::SimCore;
use super::wiretap::Secrets;
use crate::invariants::NO_FALSE_BLAME;

/// How long a client waits for one node.
const DEADLINE: Duration = Duration::from_secs(5);

/// Why an operation has no result.
#[derive(Debug)]
pub(crate) enum Failure {
    /// A node refused, or the client rejected its reply.
    Refused(Refusal),
    /// A check failed, which ends the run.
    Fatal(String),
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl From<String> for Failure {
    fn from(why: String) -> Self {
        Self::Fatal(why)
    }
}

impl From<Failure> for String {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Refused(refusal) => refusal.to_string(),
            Failure::Fatal(why) => why,
        }
    }
}

fn bad_reply(why: &str) -> Failure {
    Refusal::new(ErrorCode::BadCertificate, why).into()
}

/// What all clients of a run share.
pub(crate) struct Library {
    pub(crate) bug: Option<Bug>,
    pub(crate) rng: SharedRng,
    /// The verified certificate of each version, from its first epoch. Later epochs must be accepted without a newer one.
    pub(crate) certified: RefCell<BTreeMap<(KeyId, KeyVersion), CertificateCore>>,
    /// The nodes that falsify their replies.
    pub(crate) byzantine_nodes: RefCell<BTreeMap<NodeId, Arc<ByzantineNode>>>,
    /// The nodes that falsify the answers to envelopes.
    pub(crate) envelope_lies: RefCell<BTreeMap<NodeId, EnvelopeLie>>,
    /// Whether a client has noticed such a lie.
    pub(crate) has_noticed: Cell<bool>,
    /// Everything that no node may learn.
    pub(crate) secrets: RefCell<Secrets>,
    recipients: RefCell<Recipients>,
}

impl Library {
    pub(crate) fn new(rng: SharedRng, bug: Option<Bug>) -> Self {
        let (certified, byzantine_nodes, envelope_lies, has_noticed, secrets, recipients) = Default::default();
        Self { bug, rng, certified, byzantine_nodes, envelope_lies, has_noticed, secrets, recipients }
    }

    pub(crate) fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    fn byzantine_node(&self, node: NodeId) -> Option<Arc<ByzantineNode>> {
        self.byzantine_nodes.borrow().get(&node).cloned()
    }

    fn keep_secret(&self, kind: &'static str, secret: &[u8; 32]) {
        self.secrets.borrow_mut().add(kind, secret);
    }
}

/// Where a client sends its requests.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Route {
    /// To random members until one succeeds.
    Any,
    /// To this node first, and then likewise.
    First(NodeId),
    /// To this node only.
    Only(NodeId),
    /// To a Byzantine coordinator that checks nothing and asks all other holders.
    Unchecked(NodeId),
}

/// A client and its route.
#[derive(Clone, Copy)]
pub(crate) struct User<'a> {
    pub(crate) library: &'a Library,
    pub(crate) client: &'a Client,
    pub(crate) route: Route,
}

/// One item to evaluate.
pub(crate) struct Question {
    pub(crate) key: KeyId,
    /// By default the active one.
    pub(crate) version: Option<KeyVersion>,
    pub(crate) operation: Operation,
    pub(crate) item: Item,
    /// The operation that a crafted request names in place of the true one.
    pub(crate) disguise: Option<Operation>,
    /// The ciphertext that the output is to open.
    pub(crate) ciphertext: Option<Ciphertext>,
}

impl Question {
    pub(crate) const fn new(key: KeyId, version: Option<KeyVersion>, operation: Operation, item: Item) -> Self {
        Self { key, version, operation, item, disguise: None, ciphertext: None }
    }
}

/// A signed question.
struct Exchange<'a> {
    question: &'a Question,
    session: Session,
    request: SignedRequest,
}

impl User<'_> {
    pub(crate) const fn by(self, route: Route) -> Self {
        Self { route, ..self }
    }

    fn cluster(&self) -> &Cluster {
        &self.client.cluster
    }

    /// Returns the version that answered, and its output.
    pub(crate) async fn evaluate(&self, question: &Question) -> Result<(KeyVersion, Output), Failure> {
        if let Some(recipient) = self.recipient_for(question) {
            return self.evaluate_enclosed(&recipient, question).await;
        }
        let items = vec![question.item.clone()];
        let session = Session::new(question.operation.clone(), items, &mut self.library.rng.clone())?;
        let exchange = self.sign(question, session);
        match self.fail_over(async |on| self.exchange(on, &exchange).await).await {
            Err(Failure::Refused(refusal))
                if needs_envelope(&refusal) && !matches!(self.route, Route::Unchecked(_)) =>
            {
                self.enclose_after_all(exchange).await
            }
            result => result,
        }
    }

    fn sign<'a>(&self, question: &'a Question, session: Session) -> Exchange<'a> {
        let mut command = session.command();
        if let (EvaluateCommand::Run { operation, .. }, Some(disguise)) = (&mut command, &question.disguise) {
            *operation = disguise.clone();
        }
        let version = question.version.map_or(VersionSelector::Active, VersionSelector::Number);
        let messages = session.messages();
        let context = logged_context(session.items());
        let messages: Vec<&[u8]> = messages.iter().map(|message| message.0.as_slice()).collect();
        let request = self.client.signed(command.into(), Some(question.key), version, &messages, context);
        Exchange { question, session, request }
    }

    /// Makes attempts along the route. It is stricter than the library: one honest node's refusal is final, unless it is retryable.
    async fn fail_over<T>(&self, attempt: impl AsyncFn(NodeId) -> Result<T, Failure>) -> Result<T, Failure> {
        self.attempt_until_refused_by(1, attempt).await
    }

    /// The same for a read. A node that cannot catch up answers from its own state, so its refusal needs a second opinion.
    async fn read<T>(&self, attempt: impl AsyncFn(NodeId) -> Result<T, Failure>) -> Result<T, Failure> {
        self.attempt_until_refused_by(2, attempt).await
    }

    async fn attempt_until_refused_by<T>(
        &self,
        honest_nodes: usize,
        attempt: impl AsyncFn(NodeId) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let any = || self.library.rng.pick(&self.cluster().members());
        let mut on = match self.route {
            Route::Only(on) | Route::Unchecked(on) => return attempt(on).await,
            Route::First(on) => on,
            Route::Any => any()?,
        };
        let begun = Instant::now();
        let mut refusers = BTreeSet::new();
        loop {
            let refusal = match attempt(on).await {
                Err(Failure::Refused(refusal)) => refusal,
                result => return result,
            };
            if !refusal.code.row().retryable {
                refusers.insert(on);
            }
            let byzantine_nodes =
                self.library.byzantine_nodes.borrow().len() + self.library.envelope_lies.borrow().len();
            if refusers.len() >= honest_nodes + byzantine_nodes
                || needs_envelope(&refusal)
                || begun.elapsed() >= TIMEOUT
            {
                return Err(refusal.into());
            }
            self.cluster().trace.note("asked again", refusal.message.as_bytes());
            sleep(AGAIN / 10).await;
            on = any()?;
        }
    }

    /// Calls a node that may be down, or crash before it answers.
    async fn call<T, F>(&self, on: NodeId, call: impl FnOnce(SimCore) -> F) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, Refusal>>,
    {
        match self.cluster().ask(on, |core| timeout(DEADLINE, call(core))).await? {
            Some(Ok(answer)) => Ok(answer?),
            _ => Err(Refusal::new(ErrorCode::Unreachable, format!("node {on} does not answer")).into()),
        }
    }

    /// Asks one coordinator, and again without each holder whose contribution is invalid.
    async fn exchange(&self, on: NodeId, exchange: &Exchange<'_>) -> Result<(KeyVersion, Output), Failure> {
        let digest = exchange.request.digest();
        let mut excluded = BTreeSet::new();
        loop {
            let told = if self.library.has(Bug::NoExclusion) { BTreeSet::new() } else { excluded.clone() };
            let Evaluated { contributions, core } = self.reply(on, exchange, told).await?;
            self.note_partials(exchange, &contributions);
            if contributions.iter().any(|one| excluded.contains(&one.node)) {
                return Err(bad_reply("an excluded holder contributed"));
            }
            let certified = self.certificate(exchange.question, &core)?;
            let invalid = match exchange.session.finish(&certified, &digest, &contributions) {
                Ok(mut outputs) => {
                    let output = outputs.pop().ok_or_else(|| "an evaluation has no output".to_owned())?;
                    self.library.keep_secret("an output", output.expose());
                    self.cluster().trace.note("evaluated", output.expose());
                    return Ok((certified.version, output));
                }
                Err(flaw) => contributions.iter().find(|one| flaw == Flaw::Invalid(one.node)),
            };
            let invalid = invalid.ok_or_else(|| bad_reply("the contributions do not make up the key"))?;
            self.check_blame(invalid, &digest)?;
            excluded.insert(invalid.node);
        }
    }

    /// What a coordinator replies, after the ledger has seen what its node computed.
    async fn reply(
        &self,
        on: NodeId,
        exchange: &Exchange<'_>,
        excluded: BTreeSet<NodeId>,
    ) -> Result<Evaluated, Failure> {
        let cluster = self.cluster();
        let request = &exchange.request;
        let items = exchange.session.messages();
        if matches!(self.route, Route::Unchecked(_)) {
            return self.ask_holders(on, exchange).await;
        }
        cluster.trace.wiretap.sent(&encode(&(request.clone(), items.clone())));
        let sent = items.clone();
        let mut reply = self.call(on, async |core| core.evaluate(request.clone(), sent, excluded).await).await?;
        let holders: Vec<NodeId> = reply.contributions.iter().map(|one| one.node).collect();
        cluster.ledger.signed(on, &cluster.node(on)?.store, request, &holders);
        if let Some(byzantine_node) = self.library.byzantine_node(on) {
            byzantine_node.falsify_reply(request, &items, &mut reply)?;
        }
        cluster.trace.wiretap.sent(&encode(&reply.contributions));
        Ok(reply)
    }

    /// Plays a coordinator that checks nothing. It passes on any contribution that it gets, and otherwise a refusal.
    async fn ask_holders(&self, on: NodeId, exchange: &Exchange<'_>) -> Result<Evaluated, Failure> {
        let Question { key, version, .. } = exchange.question;
        let is_meant = |core: &&CertificateCore| core.key == *key && version.is_none_or(|named| named == core.version);
        let core = self.library.certified.borrow().values().rfind(is_meant).cloned();
        let core = Arc::new(core.ok_or_else(|| Refusal::new(ErrorCode::NotFound, "there is no such key version"))?);
        let request = exchange.request.clone();
        let items = exchange.session.messages();
        let session = SigningSession::from_bytes(self.library.rng.bytes());
        let call = Call { request, items, version: core.version, epoch: core.epoch, session };
        let call = encode(&PeerCall::Evaluate(Arc::new(call)));
        let transport = self.cluster().node(on)?.transport;
        let holders = core.holders.iter().filter(|holder| **holder != on);
        let answers = join_all(holders.map(|holder| transport.call(*holder, Lane::Work, call.clone())));
        let mut contributions = Vec::new();
        let mut refused = None;
        for answer in self.cluster().within("the holders' answers", answers).await? {
            match decode(&answer.map_err(|error| error.0)?).map_err(|error| error.to_string())? {
                EvaluateAnswer::Contribution(contribution) => contributions.push(contribution),
                EvaluateAnswer::Refused(refusal) => refused = Some(refusal),
            }
        }
        match refused {
            Some(refusal) if contributions.is_empty() => Err(refusal.into()),
            _ => Ok(Evaluated { contributions, core }),
        }
    }

    /// The certificate by which a reply is judged. The reply chooses only the version, and only if the request leaves that open.
    fn certificate(&self, question: &Question, shown: &CertificateCore) -> Result<CertificateCore, Failure> {
        if self.library.has(Bug::TrustsReply) {
            return Ok(shown.clone());
        }
        let version = question.version.unwrap_or(shown.version);
        let known = self.library.certified.borrow().get(&(question.key, version)).cloned();
        known.ok_or_else(|| bad_reply("the version that answered is not certified"))
    }

    fn note_partials(&self, exchange: &Exchange<'_>, contributions: &[Contribution]) {
        let digest = exchange.request.digest();
        for proof in contributions.iter().filter_map(|one| exchange.session.unseal(&digest, one)) {
            // The challenge and the response come first.
            proof.as_chunks().0.iter().skip(2).for_each(|partial| self.library.keep_secret("a partial", partial));
        }
    }

    /// A client names a holder that signed an invalid contribution. That must never be an honest one.
    fn check_blame(&self, invalid: &Contribution, request: &Digest) -> Result<(), String> {
        let cluster = self.cluster();
        let node = invalid.node;
        let is_signed = invalid.is_signed_by(&cluster.identity(node)?.public(), &cluster.genesis.cluster_id(), request);
        if is_signed && self.library.byzantine_node(node).is_none() {
            return Err(format!("{NO_FALSE_BLAME}: honest node {node} signed an invalid contribution"));
        }
        Ok(())
    }
}

//! While no node falsifies single replies, every other evaluation goes in an envelope. One that creates no ciphertext travels with a second request for the
//! same output, and both must agree.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use symbolon_node::core::{Collected, Served};
use symbolon_protocol::evaluate::{Flaw, Operation, Output, Session};
use symbolon_protocol::id::{Digest, KeyVersion, NodeId};
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::internal::envelope::{Decryption, Enclosed, Envelope, Opened, Proved, Recipient, Reply};
use symbolon_protocol::wire::encode;

use super::checks::{Bug, SAME_OUTPUT};
use super::{Exchange, Failure, Question, Route, User, bad_reply};
use crate::invariants::NO_FALSE_BLAME;
use crate::level_b::byzantine::EnvelopeLie;

/// Each client's keys for replies.
#[derive(Default)]
pub(super) struct Recipients {
    by_client: BTreeMap<PublicKey, Rc<Recipient>>,
    is_due: bool,
}

/// None if the request was deferred.
type Answer = Option<Result<Verdict, Failure>>;

/// What a client makes of the replies to one request.
enum Verdict {
    Proved(KeyVersion, Output),
    /// The reply in this holder's name is invalid.
    Invalid(NodeId),
    /// The holders disagree on a PRF value.
    Disputed,
}

/// What a client has learned from earlier answers of one coordinator.
#[derive(Default)]
struct Terms {
    excluded: BTreeSet<NodeId>,
    asks_everyone: bool,
}

impl User<'_> {
    /// The keys for replies, if this question is to go in an envelope.
    pub(super) fn recipient_for(&self, question: &Question) -> Option<Rc<Recipient>> {
        let is_honest = self.library.byzantine_nodes.borrow().is_empty() && !matches!(self.route, Route::Unchecked(_));
        let recipients = &mut *self.library.recipients.borrow_mut();
        recipients.is_due ^= true;
        if !recipients.is_due || !is_honest || question.operation == Operation::Agree || question.disguise.is_some() {
            return None;
        }
        let cluster = self.cluster().genesis.cluster_id();
        let generate = || Rc::new(Recipient::generate(&self.client.identity, &cluster, &mut self.library.rng.clone()));
        Some(Rc::clone(recipients.by_client.entry(self.client.public()).or_insert_with(generate)))
    }

    pub(super) async fn evaluate_enclosed(
        &self,
        recipient: &Recipient,
        question: &Question,
    ) -> Result<(KeyVersion, Output), Failure> {
        let mut exchanges = Vec::new();
        for _ in 0..if question.operation.encrypts() { 1 } else { 2 } {
            let session = recipient.session(question.operation.clone(), vec![question.item.clone()])?;
            exchanges.push(self.sign(question, session));
        }
        self.fail_over(async |on| self.ask_enclosed(on, recipient, &exchanges).await).await
    }

    /// Sends a request that went alone again, with an offer of its own reply key.
    pub(super) async fn enclose_after_all(&self, exchange: Exchange<'_>) -> Result<(KeyVersion, Output), Failure> {
        let cluster = self.cluster().genesis.cluster_id();
        let recipient =
            Recipient::for_session(&exchange.session, &self.client.identity, &cluster, &mut self.library.rng.clone());
        self.fail_over(async |on| self.ask_enclosed(on, &recipient, std::slice::from_ref(&exchange)).await).await
    }

    /// Asks one coordinator, and again for the first request alone until it has a result.
    async fn ask_enclosed(
        &self,
        on: NodeId,
        recipient: &Recipient,
        mut exchanges: &[Exchange<'_>],
    ) -> Result<(KeyVersion, Output), Failure> {
        let mut terms = Terms::default();
        loop {
            let mut answers = self.post(on, recipient, exchanges, &terms).await?.into_iter();
            match (answers.next().flatten().transpose()?, answers.next().flatten()) {
                (Some(Verdict::Proved(version, one)), Some(Ok(Verdict::Proved(same, other))))
                    if version == same && one.expose() != other.expose() =>
                {
                    return Err(format!("{SAME_OUTPUT}: two requests in one envelope gave different outputs").into());
                }
                (_, Some(Err(fatal @ Failure::Fatal(_)))) => return Err(fatal),
                (Some(Verdict::Proved(version, output)), _) => return Ok((version, output)),
                (Some(Verdict::Invalid(node)), _) if !terms.excluded.contains(&node) => _ = terms.excluded.insert(node),
                (Some(Verdict::Disputed), _) if !terms.asks_everyone && !self.library.has(Bug::NeverAsksEveryone) => {
                    terms.asks_everyone = true;
                }
                (Some(Verdict::Invalid(_) | Verdict::Disputed), _) => return Err(bad_reply("the replies stay false")),
                (None, _) if exchanges.len() > 1 => {}
                (None, _) => return Err(format!("node {on} deferred a request that came by itself").into()),
            }
            exchanges = exchanges.get(..1).unwrap_or_default();
        }
    }

    async fn post(
        &self,
        on: NodeId,
        recipient: &Recipient,
        exchanges: &[Exchange<'_>],
        terms: &Terms,
    ) -> Result<Vec<Answer>, Failure> {
        let enclose = |Exchange { request, session, .. }: &Exchange<'_>| Enclosed {
            request: request.clone(),
            items: session.messages(),
            known_certificate: None,
            excluded: terms.excluded.iter().copied().collect(),
            asks_everyone: terms.asks_everyone,
        };
        let envelope =
            Envelope { offer: Arc::clone(recipient.offer()), requests: exchanges.iter().map(enclose).collect() };
        let cluster = self.cluster();
        cluster.trace.wiretap.sent(&encode(&envelope));
        let mut collected = self.call(on, async |core| core.evaluate_envelope(envelope).await).await?;
        for (exchange, served) in exchanges.iter().zip(&collected.results) {
            let Some(Ok(served)) = served else { continue };
            let holders = served.replies.iter().filter_map(|index| collected.replies.get(usize::from(*index)));
            let holders = Vec::from_iter(holders.map(|reply| reply.node));
            cluster.ledger.signed(on, &cluster.node(on)?.store, &exchange.request, &holders);
        }
        self.record(recipient, &collected.replies);
        self.falsify(on, recipient, &mut collected);
        let Collected { results, replies } = collected;
        let sessions = exchanges.iter().map(|one| (one.request.digest(), &one.session)).collect();
        let mut opened = Vec::from_iter(recipient.open(&sessions, &replies).into_iter().zip(replies));
        let answers = exchanges.iter().zip(results).map(|(exchange, result)| {
            let judge = |served| self.judge((on, recipient), exchange, served, &mut opened);
            result.map(|result| result.map_err(Failure::from).and_then(judge))
        });
        Ok(answers.collect())
    }

    /// Has the wiretap look for what the replies hide.
    fn record(&self, recipient: &Recipient, replies: &[Reply]) {
        let wiretap = &self.cluster().trace.wiretap;
        wiretap.sent(&encode(&replies.to_vec()));
        for (key, content) in replies.iter().filter_map(|reply| recipient.unseal(reply)) {
            self.library.keep_secret("a reply key", &key);
            content.as_chunks().0.iter().for_each(|word| self.library.keep_secret("a part of a reply", word));
            if self.library.has(Bug::LeaksReplyKey) {
                wiretap.sent(&key);
            }
        }
    }

    fn falsify(&self, on: NodeId, recipient: &Recipient, collected: &mut Collected) {
        let byzantine_nodes = self.library.envelope_lies.borrow();
        // A client that takes one holder's PRF value is in the same place as one to whom all holders give that value.
        let believed = collected.replies.iter().find_map(|reply| byzantine_nodes.get(&reply.node));
        let believed = believed.filter(|lie| **lie == EnvelopeLie::PrfValue && self.library.has(Bug::TrustsOnePrf));
        for reply in &mut collected.replies {
            byzantine_nodes.get(&reply.node).or(believed).and_then(|lie| lie.falsify_own(recipient, reply));
        }
        byzantine_nodes.get(&on).into_iter().for_each(|lie| lie.falsify_answer(on, collected));
    }

    fn judge(
        &self,
        (on, recipient): (NodeId, &Recipient),
        Exchange { question, request, .. }: &Exchange<'_>,
        served: Served,
        opened: &mut [(Opened, Reply)],
    ) -> Result<Verdict, Failure> {
        let cluster = self.cluster();
        let digest = request.digest();
        let mut partials = Vec::new();
        let lies = |node: &NodeId| self.library.envelope_lies.borrow().contains_key(node);
        for index in served.replies {
            let (opened, reply) = opened.get_mut(usize::from(index)).ok_or_else(|| bad_reply("a reply is missing"))?;
            let holder = cluster.identity(reply.node)?.public();
            let blamed = match opened {
                Opened::Proved(proved) => {
                    partials.extend(proved.remove(&digest));
                    continue;
                }
                Opened::Disproved if recipient.is_agreed_by(reply, &holder, &cluster.genesis.cluster_id()) => {
                    reply.node
                }
                Opened::Disproved | Opened::Unreadable => on,
            };
            self.library.has_noticed.set(true);
            let false_blame = || format!("{NO_FALSE_BLAME}: honest node {blamed} passed on an invalid reply").into();
            return lies(&blamed).then_some(Verdict::Invalid(reply.node)).ok_or_else(false_blame);
        }
        let certified = self.certificate(question, &served.core)?;
        if let Some(honest) = Proved::outvoted(&certified, &partials).iter().find(|node| !lies(node)) {
            return Err(format!("{NO_FALSE_BLAME}: the PRF value of honest node {honest} was outvoted").into());
        }
        let combined = match &question.ciphertext {
            Some(ciphertext) => Proved::decrypt(&certified, &digest, &partials, &[ciphertext]).and_then(certain),
            None => Proved::combine(&certified, &digest, &partials),
        };
        self.library.has_noticed.update(|before| before || combined.is_err());
        let output = match combined {
            Err(Flaw::Disputed) => return Ok(Verdict::Disputed),
            combined => combined.ok().and_then(|mut all| all.pop()),
        };
        let output = output.ok_or_else(|| bad_reply("the contributions do not make up the key"))?;
        self.library.keep_secret("an output", output.expose());
        cluster.trace.note("evaluated in an envelope", output.expose());
        Ok(Verdict::Proved(certified.version, output))
    }
}

/// The partials for one request, from those replies that the recipient can open and whose proofs hold.
pub(crate) fn proved_in(
    recipient: &Recipient,
    (request, session): (Digest, &Session),
    replies: &[Reply],
) -> Vec<Proved> {
    let partials = |opened| match opened {
        Opened::Proved(mut by_request) => by_request.remove(&request),
        Opened::Unreadable | Opened::Disproved => None,
    };
    recipient.open(&BTreeMap::from([(request, session)]), replies).into_iter().filter_map(partials).collect()
}

/// A doubtful decryption is handled like a dispute: every holder is asked.
fn certain(decryption: Decryption) -> Result<Vec<Output>, Flaw> {
    match decryption {
        Decryption::Certain(outputs) => Ok(outputs),
        Decryption::Doubtful(..) => Err(Flaw::Disputed),
    }
}

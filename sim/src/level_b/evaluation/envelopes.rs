//! While no node lies, every other evaluation goes in an envelope. One that creates no ciphertext travels with a second request for the
//! same output, and both must agree.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use symbolon_node::core::{Collected, Served};
use symbolon_protocol::evaluate::{Operation, Output};
use symbolon_protocol::id::{KeyVersion, NodeId};
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::internal::envelope::{Enclosed, Envelope, Opened, Proved, Recipient};
use symbolon_protocol::wire::encode;

use super::checks::SAME_OUTPUT;
use super::{Exchange, Failure, Question, Route, User, bad_reply};
use crate::invariants::NO_FALSE_BLAME;

/// Each client's keys for replies.
#[derive(Default)]
pub(super) struct Recipients {
    by_client: BTreeMap<PublicKey, Rc<Recipient>>,
    is_due: bool,
}

/// None if the request was deferred.
type Answer = Option<Result<(KeyVersion, Output), Failure>>;

impl User<'_> {
    /// The keys for replies, if this question is to go in an envelope.
    pub(super) fn recipient_for(&self, question: &Question) -> Option<Rc<Recipient>> {
        let is_honest = self.library.liars.borrow().is_empty() && !matches!(self.route, Route::Unchecked(_));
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
        let attempt = async |on| {
            let mut answers = self.post(on, recipient, &exchanges).await?.into_iter();
            match (answers.next().flatten(), answers.next().flatten()) {
                (Some(Ok(one)), Some(Ok(other))) if one.0 == other.0 && one.1.expose() != other.1.expose() => {
                    Err(format!("{SAME_OUTPUT}: two requests in one envelope gave different outputs").into())
                }
                (_, Some(Err(fatal @ Failure::Fatal(_)))) => Err(fatal),
                (Some(result), _) => result,
                (None, _) => {
                    let alone = self.post(on, recipient, exchanges.get(..1).unwrap_or_default()).await?.pop().flatten();
                    alone.ok_or_else(|| format!("node {on} deferred a request that came by itself"))?
                }
            }
        };
        self.fail_over(attempt).await
    }

    async fn post(
        &self,
        on: NodeId,
        recipient: &Recipient,
        exchanges: &[Exchange<'_>],
    ) -> Result<Vec<Answer>, Failure> {
        let enclose = |Exchange { request, session, .. }: &Exchange<'_>| Enclosed {
            request: request.clone(),
            items: session.messages(),
            known_certificate: None,
            excluded: Vec::new(),
        };
        let envelope =
            Envelope { offer: Arc::clone(recipient.offer()), requests: exchanges.iter().map(enclose).collect() };
        let cluster = self.cluster();
        cluster.trace.wiretap.sent(&encode(&envelope));
        let Collected { results, replies } = self.call(on, async |core| core.evaluate_envelope(envelope).await).await?;
        cluster.trace.wiretap.sent(&encode(&replies));
        for (key, proof) in replies.iter().filter_map(|reply| recipient.unseal(reply)) {
            self.library.keep_secret("a reply key", &key);
            proof.as_chunks().0.iter().for_each(|word| self.library.keep_secret("a part of a proof", word));
        }
        let sessions = exchanges.iter().map(|one| (one.request.digest(), &one.session)).collect();
        let mut opened = recipient.open(&sessions, &replies);
        let mut finish = |Exchange { question, request, .. }: &Exchange<'_>, served: Served| {
            let (mut holders, mut partials) = (Vec::new(), Vec::new());
            for index in served.replies.into_iter().map(usize::from) {
                let (Some(reply), Some(Opened::Proved(proved))) = (replies.get(index), opened.get_mut(index)) else {
                    return Err(format!("{NO_FALSE_BLAME}: the reply of an honest holder is invalid").into());
                };
                holders.push(reply.node);
                partials.extend(proved.remove(&request.digest()));
            }
            cluster.ledger.signed(on, &cluster.node(on)?.store, request, &holders);
            let certified = self.certificate(question, &served.core)?;
            let output = Proved::combine(&certified, &request.digest(), &partials).ok().and_then(|mut all| all.pop());
            let output = output.ok_or_else(|| bad_reply("the contributions do not make up the key"))?;
            self.library.keep_secret("an output", output.expose());
            cluster.trace.note("evaluated in an envelope", output.expose());
            Ok((certified.version, output))
        };
        let answers = exchanges.iter().zip(results).map(|(exchange, result)| {
            result.map(|result| result.map_err(Failure::from).and_then(|served| finish(exchange, served)))
        });
        Ok(answers.collect())
    }
}

//! Puts one identity's concurrent evaluations at one node into envelopes (`docs/spec/envelopes.md`).
//!
//! This sits below failover: each request keeps its own deadline, retries and choice of node. A request to an idle node
//! goes at once. Under load about two envelopes of equal size are under way, so that the client works on one while the
//! nodes work on the other.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use rand_core::OsRng;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::evaluate::Session;
use symbolon_protocol::id::Digest;
use symbolon_protocol::internal::envelope::{
    Envelope, EnvelopeAnswer, Opened, Outcome, REPLY_KEY_MS, Recipient, Reply,
};
use symbolon_protocol::limits::ROSTER_NODES;
use symbolon_protocol::wire::encode;
use symbolon_rpc::convert::to_status;
use symbolon_rpc::v1;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until, timeout};
use tonic::Status;

use super::outbox::{Answer, Beside, Delivered, Invalid, Lane, Letter, Period, Waiting};
use crate::base::lock;
use crate::transport::client::Client;
use crate::transport::link::Link;
use crate::transport::link::pipeline::Pipeline;
use crate::trust::{bad, read, read_vouchers};

/// The first state version with envelopes.
const STATE_VERSION: u32 = 3;
/// How many requests a client sends singly before it agrees on reply keys, which costs about as much as they do.
const SINGLE_REQUESTS: u32 = 3;

impl Link {
    pub(crate) fn takes_envelopes(&self) -> bool {
        self.state_version() >= STATE_VERSION
    }
}

impl Client {
    /// Counts an evaluation, and returns the keys for its replies if it can go in an envelope.
    pub(crate) fn recipient(&self) -> Option<Arc<Recipient>> {
        let shared = &self.outbox().period;
        let now = Instant::now();
        let mut period = lock(shared);
        period.take_if(|period| period.ends <= now);
        let ends = now + Duration::from_millis(REPLY_KEY_MS);
        let period = period.get_or_insert(Period { ends, requests: 0, recipient: None });
        period.requests = period.requests.saturating_add(1);
        if period.recipient.is_none()
            && period.requests > SINGLE_REQUESTS
            && self.links().iter().any(|link| link.takes_envelopes())
        {
            let recipient = Recipient::generate(self.credentials().0, &self.trust().cluster(), &mut OsRng);
            period.recipient = Some(Arc::new(recipient));
            // An idle client wipes its keys too.
            let shared = Arc::downgrade(shared);
            let ends = period.ends;
            tokio::spawn(async move {
                sleep_until(ends).await;
                shared.upgrade().and_then(|period| lock(&period).take_if(|period| period.ends <= ends));
            });
        }
        period.recipient.clone()
    }

    /// Creates reply keys for a request that was sent singly but turned out to need an envelope. Later requests use
    /// envelopes straight away.
    pub(crate) fn recipient_for(&self, session: &Session) -> Arc<Recipient> {
        lock(&self.outbox().period)
            .iter_mut()
            .for_each(|period| period.requests = period.requests.max(SINGLE_REQUESTS));
        Arc::new(Recipient::for_session(session, self.credentials().0, &self.trust().cluster(), &mut OsRng))
    }

    /// Sends a request in an envelope with any others that are ready, and again in its own envelope if the node defers
    /// it.
    pub(crate) async fn post(&self, link: &Link, letter: Letter, budget: Duration) -> Result<Delivered, Status> {
        let lane = {
            let mut lanes = lock(&self.outbox().lanes);
            Arc::clone(lanes.entry(link.address().to_owned()).or_insert_with(|| Arc::new(Mutex::new(Lane::new()))))
        };
        let (answer, answered) = oneshot::channel();
        let now = Instant::now();
        let items = letter.enclosed.items.len();
        let waiting = Waiting { letter: letter.clone(), pipeline: link.pipeline(), deadline: now + budget, answer };
        self.dispatch(&lane, |lane| lane.queue.push(waiting, items, now));
        if let Some(delivered) = answered.await.map_err(|_| Status::unavailable("the envelope was not sent"))?? {
            return Ok(delivered);
        }
        let alone = self.exchange_envelope(&link.pipeline(), vec![letter], now + budget).await?.pop();
        alone.transpose()?.flatten().ok_or_else(|| to_status(&bad("defers a request that was alone in its envelope")))
    }

    /// Changes a lane, and sends the envelopes that are then due.
    fn dispatch(&self, shared: &Arc<Mutex<Lane<Waiting>>>, change: impl FnOnce(&mut Lane<Waiting>)) {
        let mut lane = lock(shared);
        change(&mut lane);
        lane.queue.drop_abandoned(|waiting| waiting.answer.is_closed());
        let may_join = |one: &Waiting, next: &Waiting| {
            Arc::ptr_eq(&one.letter.recipient, &next.letter.recipient) && Arc::ptr_eq(&one.pipeline, &next.pipeline)
        };
        while let Some((envelope, items)) = lane.next_envelope(Instant::now(), may_join) {
            self.spawn_send(shared, envelope, items);
        }
        if let Some(due) = lane.arm_timer() {
            self.spawn_timer(shared, due);
        }
    }

    fn spawn_timer(&self, lane: &Arc<Mutex<Lane<Waiting>>>, due: Instant) {
        let client = self.twin();
        let lane = Arc::clone(lane);
        tokio::spawn(async move {
            sleep_until(due).await;
            client.dispatch(&lane, |lane| lane.timer = lane.timer.filter(|timer| *timer != due));
        });
    }

    /// Sends an envelope in a separate task, so that a caller that gives up does not cancel the others.
    fn spawn_send(&self, lane: &Arc<Mutex<Lane<Waiting>>>, envelope: Vec<Waiting>, items: usize) {
        let client = self.twin();
        let lane = Arc::clone(lane);
        let Some(last) = envelope.iter().max_by_key(|waiting| waiting.deadline) else { return };
        let pipeline = Arc::clone(&last.pipeline);
        let deadline = last.deadline;
        let (letters, mut callers): (Vec<_>, Vec<_>) = envelope.into_iter().map(|one| (one.letter, one.answer)).unzip();
        tokio::spawn(async move {
            let answers = tokio::select! {
                biased;
                answers = client.exchange_envelope(&pipeline, letters, deadline) => answers,
                () = abandoned(&mut callers) => Ok(Vec::new()),
            };
            client.dispatch(&lane, |lane| lane.queue.under_way -= items);
            let answers = answers.unwrap_or_else(|status| callers.iter().map(|_| Err(status.clone())).collect());
            for (caller, answer) in callers.into_iter().zip(answers) {
                // The caller may have given up.
                let _ = caller.send(answer);
            }
        });
    }

    /// Sends one envelope and returns an answer for each request. All `letters` must have the same recipient.
    async fn exchange_envelope(
        &self,
        pipeline: &Pipeline,
        letters: Vec<Letter>,
        deadline: Instant,
    ) -> Result<Vec<Answer>, Status> {
        let Some(recipient) = letters.first().map(|first| Arc::clone(&first.recipient)) else { return Ok(Vec::new()) };
        let unvouched = letters.iter().flat_map(|letter| letter.unvouched.iter().copied());
        let vouchers = self.vouch(&Vec::from_iter(unvouched.chain(recipient.own_signature())));
        let vouchers = vouchers.map_err(|refusal| to_status(&refusal))?.to_field().into();
        let (requests, sessions): (Vec<_>, Vec<_>) =
            letters.into_iter().map(|letter| (letter.enclosed, (letter.digest, letter.session))).unzip();
        let envelope = encode(&Envelope { offer: Arc::clone(recipient.offer()), requests }).into();
        let budget = deadline.saturating_duration_since(Instant::now());
        let reply =
            timeout(budget, pipeline.sign(v1::SignCall { envelope, vouchers, ..v1::SignCall::default() }, budget))
                .await;
        let late =
            || Refusal::new(ErrorCode::DeadlineExceeded, format!("no answer within {:.1} s", budget.as_secs_f64()));
        let reply = reply.map_err(|_| to_status(&late()))??;
        self.unpack(&recipient, &sessions, reply).map_err(|refusal| to_status(&refusal))
    }

    fn unpack(
        &self,
        recipient: &Recipient,
        sessions: &[(Digest, Arc<Session>)],
        reply: v1::SignReply,
    ) -> Result<Vec<Answer>, Refusal> {
        let EnvelopeAnswer { outcomes, replies } = read("answer to an envelope", &reply.envelope)?;
        let beside = Beside { vouchers: read_vouchers(&reply.vouchers)?, activations: reply.activations };
        if outcomes.len() != sessions.len() {
            return Err(bad("gives an answer that does not fit the envelope"));
        }
        let by_digest = sessions.iter().map(|(digest, session)| (*digest, &**session)).collect();
        let mut opened = recipient.open(&by_digest, &replies);
        let mut take = |request: &Digest, index: u16| {
            let (reply, opened) = replies.get(usize::from(index)).zip(opened.get_mut(usize::from(index)))?;
            let unsigned = Invalid { node: reply.node, is_signed: false };
            Some(match opened {
                Opened::Proved(proved) => proved.remove(request).ok_or(unsigned),
                Opened::Unreadable => Err(unsigned),
                Opened::Disproved => {
                    Err(Invalid { node: reply.node, is_signed: self.is_from_holder(recipient, reply) })
                }
            })
        };
        let answers = outcomes.into_iter().zip(sessions).map(|(outcome, (request, _))| match outcome {
            Outcome::Served { version, certificate, replies } => {
                let partials = replies.into_iter().take(ROSTER_NODES).filter_map(|index| take(request, index));
                Ok(Some(Delivered { version, certificate, partials: partials.collect(), beside: beside.clone() }))
            }
            Outcome::Refused(refusal) => Err(to_status(&refusal)),
            Outcome::Deferred => Ok(None),
        });
        Ok(answers.collect())
    }

    fn is_from_holder(&self, recipient: &Recipient, reply: &Reply) -> bool {
        let holder = self.trust().member_key(reply.node);
        holder.is_some_and(|key| recipient.is_agreed_by(reply, &key, &self.trust().cluster()))
    }
}

/// Completes when every caller has given up.
async fn abandoned(callers: &mut [oneshot::Sender<Answer>]) {
    for caller in callers {
        caller.closed().await;
    }
}

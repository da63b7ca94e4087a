//! Webhooks: events that this node sends to others over HTTP (`docs/spec/events.md`, Webhooks).
//!
//! - [`config`]: the table in the configuration, and what is made of it at the start.
//! - [`post`]: one request, over TLS with the authorities that the machine trusts.
//! - [`Sender`]: one event after the other, until each arrived or is given up.

pub mod config;
mod retry;

use std::ops::ControlFlow;
use std::time::{Duration, SystemTime};

use rand_core::RngCore as _;
use symbolon_protocol::error::{Detail, ErrorCode, Refusal};
use symbolon_protocol::events::document::{Document, Teller};
use symbolon_protocol::events::{Event, Kind, Place, webhook as form};
use symbolon_protocol::identity::Signature;
pub use symbolon_rpc::http::post;
use symbolon_rpc::http::webhook::{self, Failure};
use tokio::time::sleep;

use self::config::Webhook;
use self::post::Reply;
use self::retry::{Answer, Attempts, retry_after};
use crate::core::Core;
use crate::core::health::events::KEPT_AFTER;
use crate::core::types::{Environment, NodeTypes, Transport};
use crate::store::Store;

/// Between two looks for new events.
const LOOK: Duration = Duration::from_secs(1);
/// Events that are read at once.
const EVENTS: usize = 100;
/// So long an event is kept for the case that this node comes to lead, milliseconds.
const TAKEOVER_MS: u64 = 60_000;
/// Entries without an event after which it is noted how far a webhook is.
const NOTED_ENTRIES: u64 = 1_000;

/// Sends events to one receiver.
pub struct Sender<C: NodeTypes, T: Transport, S: Store, E: Environment> {
    core: Core<C, T, S, E>,
    hook: Webhook,
    /// How far it is, as the store has it.
    noted: Option<Place>,
}

impl<C: NodeTypes, T: Transport, S: Store, E: Environment> Sender<C, T, S, E> {
    /// For a webhook of this node.
    pub fn new(core: Core<C, T, S, E>, hook: Webhook) -> Self {
        core.counters().webhook_begins(&hook.name);
        Self { core, hook, noted: None }
    }

    /// Sends until the node stops or the receiver is gone.
    pub async fn run(mut self) {
        // When the store fails the node stops, and somebody else says so.
        if let Err(refusal) = self.send_for_ever().await {
            tracing::error!(webhook = %self.hook.name, %refusal, "webhook delivery stopped");
        }
    }

    async fn send_for_ever(&mut self) -> Result<(), Refusal> {
        let mut place = match self.core.webhook_place(&self.hook.name)? {
            Some(place) => place,
            // What happened before it was configured is no news.
            None => self.core.own_events(None, 1, &self.hook.filter).await?.next,
        };
        self.note(place, true)?;
        loop {
            let page = match self.core.own_events(Some(place), EVENTS, &self.hook.filter).await {
                Ok(page) => page,
                Err(refusal) if refusal.code == ErrorCode::StorageFailed => return Err(refusal),
                Err(refusal) => {
                    place = self.skipped(place, &refusal);
                    sleep(LOOK).await;
                    continue;
                }
            };
            for event in &page.events {
                // The position is kept, so that the next start resumes with this event.
                if self.is_ours(event).await && self.deliver(event).await.is_break() {
                    return Ok(());
                }
                self.note(event.place, true)?;
            }
            place = page.next;
            self.note(place, false)?;
            if page.more {
                tokio::task::yield_now().await;
            } else {
                sleep(LOOK).await;
            }
        }
    }

    /// Where to go on when records are missing: behind those that were removed for good, else here, because the others come.
    fn skipped(&self, place: Place, refusal: &Refusal) -> Place {
        let Some(Detail::Number(index)) = refusal.details.get(KEPT_AFTER) else { return place };
        self.core.counters().webhook(&self.hook.name, "dropped");
        tracing::error!(webhook = %self.hook.name, %refusal, "events lost: their records were removed before delivery");
        Place { index: *index, ..place }
    }

    /// Notes how far it is: at once where an event was sent, else now and then.
    fn note(&mut self, place: Place, at_once: bool) -> Result<(), Refusal> {
        let far = self.noted.is_none_or(|noted| place.index >= noted.index.saturating_add(NOTED_ENTRIES));
        if at_once || far {
            self.core.set_webhook_place(&self.hook.name, place)?;
            self.noted = Some(place);
        }
        Ok(())
    }

    /// Whether this node sends an event. Who sends only while it leads waits for a while: the leader may be lost.
    async fn is_ours(&self, event: &Event) -> bool {
        // What one node found the others may not know, and the leader may be the one that it is about.
        let accuses = matches!(event.kind, Kind::MemberBlamed | Kind::MemberEquivocated | Kind::MemberQuarantined);
        if !self.hook.only_leader || accuses {
            return true;
        }
        loop {
            if self.core.leads() {
                return true;
            }
            let is_old = self.core.clock_ms().saturating_sub(event.time_ms) >= TAKEOVER_MS;
            if is_old && self.core.believable_leader().is_some() {
                return false;
            }
            sleep(LOOK).await;
        }
    }

    /// Tries until an event is delivered or dropped. Breaks if the receiver is gone.
    async fn deliver(&self, event: &Event) -> ControlFlow<()> {
        let id = event.place.id(&self.core.cluster());
        let body = self.body(event);
        let mut attempts = Attempts::new(self.core.clock_ms());
        let mut by_cluster = None;
        let counted = |outcome| self.core.counters().webhook(&self.hook.name, outcome);
        loop {
            if attempts.are_exhausted(self.core.clock_ms()) {
                tracing::error!(webhook = %self.hook.name, id, "event dropped: the receiver did not accept it");
                counted("dropped");
                return ControlFlow::Continue(());
            }
            if by_cluster.is_none() {
                by_cluster = self.core.signature_of_cluster(event.place, &body).await;
            }
            let (answer, wait, why) = match self.attempt(event, &id, &body, by_cluster).await {
                Ok(reply) => {
                    let wait = reply.retry_after.and_then(|header| retry_after(&header, SystemTime::now()));
                    (Answer::of(reply.status), wait, format!("the answer was {}", reply.status))
                }
                Err(why) => (Answer::Unavailable, None, why),
            };
            if answer == Answer::Delivered {
                counted("delivered");
                return ControlFlow::Continue(());
            }
            counted("failed");
            if answer == Answer::Gone {
                tracing::error!(webhook = %self.hook.name, id, "webhook disabled until reload: the receiver answered 410 Gone");
                return ControlFlow::Break(());
            }
            let pause = attempts.failed(answer, wait);
            tracing::warn!(webhook = %self.hook.name, id, why, seconds = pause.as_secs(), "event delivery failed; retrying");
            // A little apart, so that nodes that failed together do not come back together.
            let apart = self.core.random().next_u32() % 250;
            sleep(pause + Duration::from_millis(apart.into())).await;
        }
    }

    fn body(&self, event: &Event) -> String {
        let name = self.core.cluster_name();
        let node = Some(self.core.own_name());
        let teller = Teller { cluster: self.core.cluster(), name: &name, node };
        Document::new(event, &teller).to_json()
    }

    async fn attempt(
        &self,
        event: &Event,
        id: &str,
        body: &str,
        by_cluster: Option<Signature>,
    ) -> Result<Reply, String> {
        let time_s = self.core.clock_ms() / 1000;
        let signature = self.core.sign_webhook(event.place, (time_s, body.as_bytes()), &self.hook.secrets);
        let by_cluster = by_cluster.map(|signature| (form::CLUSTER, form::by_cluster(&signature)));
        let signatures = [(form::SIGNATURE, signature)].into_iter().chain(by_cluster).collect();
        webhook::attempt(&self.hook.receiver, id, time_s, body, signatures).await.map_err(|failure| match failure {
            Failure::TimedOut => format!("no answer within {} s", webhook::TIMEOUT.as_secs()),
            Failure::Transport(why) => why,
        })
    }
}

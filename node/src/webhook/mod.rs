//! Webhooks: events that this node sends to others over HTTP (`docs/spec/events.md`, Webhooks).
//!
//! - [`config`]: the table in the configuration, and what is made of it at the start.
//! - [`post`]: one request, over TLS with the authorities that the machine trusts.
//! - [`Sender`]: one event after the other, until each arrived or is given up.

pub mod config;
pub mod post;

use std::time::Duration;

use rand_core::RngCore as _;
use symbolon_protocol::error::{Detail, ErrorCode, Refusal};
use symbolon_protocol::events::document::{Document, Teller};
use symbolon_protocol::events::{Event, Kind, Place, webhook as form};
use symbolon_protocol::identity::Signature;
use tokio::time::{sleep, timeout};

use self::config::Webhook;
use crate::core::Core;
use crate::core::health::events::KEPT_AFTER;
use crate::core::types::{NodeTypes, Surroundings, Transport};
use crate::store::Store;

/// Between two looks for new events.
const LOOK: Duration = Duration::from_secs(1);
/// Events that are read at once.
const EVENTS: usize = 100;
/// How long one attempt may take.
const ATTEMPT: Duration = Duration::from_secs(15);
/// Before the second attempt; then twice as long each time.
const PAUSE: Duration = Duration::from_secs(1);
/// The longest pause between two attempts.
const LONGEST_PAUSE: Duration = Duration::from_secs(300);
/// Attempts of an event that the receiver does not want.
const REFUSALS: u32 = 10;
/// So long after the first attempt an event is given up, milliseconds. Its own time is the word of whoever led.
const OLDEST_MS: u64 = 3 * 24 * 3_600_000;
/// So long an event is kept for the case that this node comes to lead, milliseconds.
const TAKEOVER_MS: u64 = 60_000;
/// Entries without an event after which it is noted how far a webhook is.
const NOTED_ENTRIES: u64 = 1_000;

/// How an attempt ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Answer {
    /// The receiver has it.
    Taken,
    /// The receiver does not want it.
    Refused,
    /// Nobody is there, or somebody who cannot now.
    Away,
}

impl Answer {
    const fn of(status: u16) -> Self {
        match status {
            200..=299 => Self::Taken,
            408 | 425 | 429 | 500..=599 => Self::Away,
            _ => Self::Refused,
        }
    }
}

/// How often and how long an event was tried.
struct Attempts {
    begun_ms: u64,
    refusals: u32,
    pause: Duration,
}

impl Attempts {
    const fn new(now_ms: u64) -> Self {
        Self { begun_ms: now_ms, refusals: 0, pause: PAUSE }
    }
    /// Whether the event is given up.
    const fn are_over(&self, now_ms: u64) -> bool {
        self.refusals >= REFUSALS || now_ms.saturating_sub(self.begun_ms) >= OLDEST_MS
    }
    /// Counts one that failed; how long to wait for the next.
    fn failed(&mut self, answer: Answer) -> Duration {
        self.refusals += u32::from(answer == Answer::Refused);
        let pause = self.pause;
        self.pause = (pause * 2).min(LONGEST_PAUSE);
        pause
    }
}

/// Sends events to one receiver.
pub struct Sender<C: NodeTypes, T: Transport, S: Store, E: Surroundings> {
    core: Core<C, T, S, E>,
    hook: Webhook,
    /// How far it is, as the store has it.
    noted: Option<Place>,
}

impl<C: NodeTypes, T: Transport, S: Store, E: Surroundings> Sender<C, T, S, E> {
    /// For a webhook of this node.
    pub fn new(core: Core<C, T, S, E>, hook: Webhook) -> Self {
        core.counters().webhook_begins(&hook.name);
        Self { core, hook, noted: None }
    }

    /// Sends until the node stops.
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
                if self.is_ours(event).await {
                    self.deliver(event).await;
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

    /// Tries until the receiver has an event, or it is given up.
    async fn deliver(&self, event: &Event) {
        let id = event.place.id(&self.core.cluster());
        let body = self.body(event);
        let (mut attempts, mut by_cluster) = (Attempts::new(self.core.clock_ms()), None);
        let counted = |outcome| self.core.counters().webhook(&self.hook.name, outcome);
        loop {
            if attempts.are_over(self.core.clock_ms()) {
                tracing::error!(webhook = %self.hook.name, id, "event dropped: the receiver did not accept it");
                return counted("dropped");
            }
            if by_cluster.is_none() {
                by_cluster = self.core.signature_of_cluster(event.place, &body).await;
            }
            let (answer, why) = self.attempt(event, &id, &body, by_cluster).await;
            if answer == Answer::Taken {
                return counted("delivered");
            }
            counted("failed");
            let pause = attempts.failed(answer);
            tracing::warn!(webhook = %self.hook.name, id, why, seconds = pause.as_secs(), "event delivery failed; retrying");
            // A little apart, so that nodes that failed together do not come back together.
            let apart = self.core.random().next_u32() % 250;
            sleep(pause + Duration::from_millis(apart.into())).await;
        }
    }

    fn body(&self, event: &Event) -> String {
        let (name, node) = (self.core.cluster_name(), Some(self.core.own_name()));
        let teller = Teller { cluster: self.core.cluster(), name: &name, node };
        Document::new(event, &teller).to_json()
    }

    async fn attempt(&self, event: &Event, id: &str, body: &str, by_cluster: Option<Signature>) -> (Answer, String) {
        let time_s = self.core.clock_ms() / 1000;
        let signature = self.core.sign_webhook(event.place, (time_s, body.as_bytes()), &self.hook.secrets);
        let always = [(form::ID, id.to_owned()), (form::TIMESTAMP, time_s.to_string()), (form::SIGNATURE, signature)];
        let by_cluster = by_cluster.map(|signature| (form::CLUSTER, form::by_cluster(&signature)));
        let headers = always.into_iter().chain(by_cluster);
        match timeout(ATTEMPT, self.hook.receiver.post(headers, body.to_owned())).await {
            Ok(Ok(status)) => (Answer::of(status), format!("the answer was {status}")),
            Ok(Err(why)) => (Answer::Away, why),
            Err(_) => (Answer::Away, format!("no answer within {} s", ATTEMPT.as_secs())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_is_given_up_when_it_is_not_wanted_or_too_old() {
        let mut attempts = Attempts::new(5);
        let pauses: Vec<u64> = (0..10).map(|_| attempts.failed(Answer::Away).as_secs()).collect();
        assert_eq!(pauses, [1, 2, 4, 8, 16, 32, 64, 128, 256, 300]);
        assert!(!attempts.are_over(4 + OLDEST_MS), "who is away may come back");
        assert!(attempts.are_over(5 + OLDEST_MS));
        for _ in 1..REFUSALS {
            attempts.failed(Answer::Refused);
        }
        assert!(!attempts.are_over(5));
        attempts.failed(Answer::Refused);
        assert!(attempts.are_over(5));
    }

    #[test]
    fn answers_say_whether_another_attempt_may_help() {
        for (status, answer) in [
            (200, Answer::Taken),
            (204, Answer::Taken),
            (301, Answer::Refused),
            (400, Answer::Refused),
            (404, Answer::Refused),
            (408, Answer::Away),
            (429, Answer::Away),
            (503, Answer::Away),
        ] {
            assert_eq!(Answer::of(status), answer, "{status}");
        }
    }
}

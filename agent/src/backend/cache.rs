//! What the cluster said a moment ago. It saves lookups, and never a holder's decision.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use symbolon_client::Error;
use symbolon_protocol::error::Fault;
use symbolon_protocol::limits::DELEGATION_CACHE_MS;
use tokio::sync::watch;

/// How long a change that another client made can go unnoticed. A change of an owner's records waits as long.
const TTL: Duration = Duration::from_millis(DELEGATION_CACHE_MS);
/// From this age one caller renews an entry while the others still use it. Otherwise all of them would ask when it expires.
const RENEWAL_AGE: Duration = Duration::from_millis(900);
const CAPACITY: usize = 4096;

/// Counts the changes made through this agent, by any identity. Each one ends all cached entries.
static CHANGES: AtomicU64 = AtomicU64::new(0);

/// Counts the logouts through this agent. Each one ends what is cached about sessions, and nothing else.
static LOGOUTS: AtomicU64 = AtomicU64::new(0);

/// Awaits a logout, and then invalidates the caches of [`Cache::about_session`].
pub(crate) async fn logging_out<T>(logout: impl Future<Output = T>) -> T {
    let result = logout.await;
    LOGOUTS.fetch_add(1, Ordering::SeqCst);
    result
}

/// Awaits a change, and then invalidates every other cache. A change that failed may have taken effect too.
pub(crate) async fn changing<T>(change: impl Future<Output = T>) -> T {
    let result = change.await;
    CHANGES.fetch_add(1, Ordering::SeqCst);
    result
}

/// How old an answer may be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Age {
    Recent,
    Fresh,
}

type Found<V> = Result<Option<V>, Error>;

/// When a call began, or a question was asked.
#[derive(Clone, Copy)]
struct Moment {
    at: Instant,
    changes: u64,
}

impl Moment {
    /// Whether the answer to a question of this moment may serve a call.
    fn serves(self, call: Self) -> bool {
        self.changes >= call.changes && call.at.saturating_duration_since(self.at) < TTL
    }
}

struct Answer<V> {
    value: V,
    asked: Moment,
}

/// A question that one caller asks for all. If each asked whenever an answer is slow, the next one would be slower still.
#[derive(Clone)]
struct Question<V> {
    asked: Moment,
    /// Closes when that caller has its answer, or gives up.
    found: watch::Receiver<Option<Found<V>>>,
}

impl<V: Clone> Question<V> {
    fn is_open(&self) -> bool {
        self.found.has_changed().is_ok()
    }

    /// What it has found, unless that was nothing or a refusal, and the call began later.
    async fn outcome(mut self, call: Moment) -> Option<Found<V>> {
        let found = self.found.wait_for(Option::is_some).await.ok()?.clone()?;
        let is_negative =
            found.as_ref().map_or_else(|error| error.code().row().fault == Fault::Caller, Option::is_none);
        (!is_negative || self.asked.at >= call.at).then_some(found)
    }
}

struct Entry<V> {
    answer: Option<Answer<V>>,
    question: Option<Question<V>>,
}

/// What a caller does about an entry.
enum Turn<V> {
    Use(V),
    Ask(Moment, watch::Sender<Option<Found<V>>>),
    Wait(Question<V>),
}

impl<V: Clone> Entry<V> {
    const EMPTY: Self = Self { answer: None, question: None };

    fn turn(&mut self, call: Moment, now: Moment, age: Age) -> Turn<V> {
        let serves = |asked: Moment| age == Age::Recent && asked.serves(call);
        let answer = self.answer.as_ref().filter(|answer| serves(answer.asked));
        let question = self.question.as_ref().filter(|question| question.is_open() && serves(question.asked));
        let is_due = |answer: &Answer<V>| call.at.saturating_duration_since(answer.asked.at) >= RENEWAL_AGE;
        match (answer, question) {
            (Some(answer), question) if question.is_some() || !is_due(answer) => Turn::Use(answer.value.clone()),
            (_, Some(question)) => Turn::Wait(question.clone()),
            (_, None) => {
                let (sender, found) = watch::channel(None);
                self.question = Some(Question { asked: now, found });
                Turn::Ask(now, sender)
            }
        }
    }

    /// Takes what a question has found. Returns whether the entry is still of use.
    fn settle(&mut self, asked: Moment, found: &Found<V>) -> bool {
        self.question.take_if(|question| question.asked.at == asked.at);
        // A later question may have had its answer first.
        if let Ok(found) = found
            && self.answer.as_ref().is_none_or(|answer| answer.asked.at <= asked.at)
        {
            self.answer = found.clone().map(|value| Answer { value, asked });
        }
        self.answer.is_some() || self.question.is_some()
    }
}

pub(crate) struct Cache<K, V> {
    entries: Mutex<HashMap<K, Entry<V>>>,
    changes: &'static AtomicU64,
}

impl<K, V> Cache<K, V> {
    pub(super) fn about_session() -> Self {
        Self { changes: &LOGOUTS, ..Self::default() }
    }
}

impl<K, V> Default for Cache<K, V> {
    fn default() -> Self {
        Self { entries: Mutex::default(), changes: &CHANGES }
    }
}

impl<K: Hash + Eq + Clone, V: Clone> Cache<K, V> {
    /// A recent answer was asked for less than a second before this call, and after the last change. Absence is not cached,
    /// so what another agent has just created is found. The future of `fetch` is large, so it is made only on a miss.
    pub(crate) async fn get<F: Future<Output = Found<V>>>(
        &self,
        key: &K,
        age: Age,
        fetch: impl FnOnce() -> F,
    ) -> Found<V> {
        let call = self.now();
        let (asked, sender) = loop {
            let question = match self.turn(key, call, age) {
                Turn::Use(value) => return Ok(Some(value)),
                Turn::Ask(asked, sender) => break (asked, sender),
                Turn::Wait(question) => question,
            };
            if let Some(found) = Box::pin(question.outcome(call)).await {
                return found;
            }
        };
        let found = Box::pin(fetch()).await;
        let mut entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        if entries.get_mut(key).is_some_and(|entry| !entry.settle(asked, &found)) {
            entries.remove(key);
        }
        if !sender.is_closed() {
            sender.send_replace(Some(found.clone()));
        }
        found
    }

    fn now(&self) -> Moment {
        Moment { at: Instant::now(), changes: self.changes.load(Ordering::SeqCst) }
    }

    fn turn(&self, key: &K, call: Moment, age: Age) -> Turn<V> {
        let mut entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(entry) = entries.get_mut(key) {
            return entry.turn(call, self.now(), age);
        }
        if entries.len() >= CAPACITY {
            entries.clear();
        }
        entries.entry(key.clone()).or_insert(Entry::EMPTY).turn(call, self.now(), age)
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;
    use symbolon_protocol::error::ErrorCode;

    use super::*;

    fn later(start: Moment, ms: u64, changes: u64) -> Moment {
        Moment { at: start.at + Duration::from_millis(ms), changes }
    }

    fn word(turn: &Turn<()>) -> &'static str {
        match turn {
            Turn::Use(()) => "use",
            Turn::Ask(..) => "ask",
            Turn::Wait(_) => "wait",
        }
    }

    /// The turns of calls that begin at these times and counts of changes, while no question is answered.
    fn turns<const N: usize>(age: Age, calls: [(u64, u64); N]) -> [&'static str; N] {
        let asked = Moment { at: Instant::now(), changes: 0 };
        let mut entry = Entry { answer: Some(Answer { value: (), asked }), question: None };
        let calls = calls.map(|(ms, changes)| later(asked, ms, changes));
        calls.map(|call| entry.turn(call, call, age)).each_ref().map(word)
    }

    #[test]
    fn one_caller_renews_an_entry_and_none_gets_it_once_it_has_expired() {
        let calls = [(899, 0), (900, 0), (999, 0), (1_000, 0)];
        assert_eq!(turns(Age::Recent, calls), ["use", "ask", "use", "wait"]);
        assert_eq!(turns(Age::Fresh, calls), ["ask"; 4]);
    }

    #[test]
    fn no_call_shares_a_question_from_before_a_change_or_a_second_ago() {
        assert_eq!(turns(Age::Recent, [(0, 1), (0, 1), (0, 2), (0, 2)]), ["ask", "wait", "ask", "wait"]);
        assert_eq!(turns(Age::Recent, [(1_000, 0), (1_999, 0), (2_000, 0)]), ["ask", "wait", "ask"]);
    }

    #[test]
    fn a_question_that_is_given_up_passes_to_the_next_caller() {
        let now = Moment { at: Instant::now(), changes: 0 };
        let mut entry = Entry::EMPTY;
        drop(entry.turn(now, now, Age::Recent));
        assert_eq!(word(&entry.turn(now, now, Age::Recent)), "ask");
    }

    /// The number of questions that ten simultaneous calls cause in an empty cache, and of the entries that they leave.
    async fn questions(found: Found<u8>) -> [usize; 2] {
        static NO_CHANGES: AtomicU64 = AtomicU64::new(0);
        let cache = Cache { entries: Mutex::default(), changes: &NO_CHANGES };
        let asked = std::cell::Cell::new(0);
        let fetch = || async {
            asked.set(asked.get() + 1);
            // So that the next call begins later, on a coarse clock too.
            std::thread::sleep(Duration::from_micros(1));
            tokio::task::yield_now().await;
            found.clone()
        };
        for got in join_all((0..10).map(|_| cache.get(&(), Age::Recent, fetch))).await {
            assert_eq!(got.map_err(|error| error.code()), found.clone().map_err(|error| error.code()));
        }
        [asked.get(), cache.entries.into_inner().unwrap_or_default().len()]
    }

    #[tokio::test]
    async fn simultaneous_calls_share_an_answer_or_an_outage() {
        assert_eq!(questions(Ok(Some(7))).await, [1, 1]);
        assert_eq!(questions(Err(Error::new(ErrorCode::NoQuorum, ""))).await, [1, 0]);
    }

    #[tokio::test]
    async fn an_absence_or_a_refusal_serves_only_the_calls_that_began_before_its_question() {
        assert_eq!(questions(Ok(None)).await, [2, 0]);
        assert_eq!(questions(Err(Error::new(ErrorCode::PermissionDenied, ""))).await, [2, 0]);
    }
}

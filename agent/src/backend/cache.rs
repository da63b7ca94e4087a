//! What the cluster said a moment ago. It saves lookups, and never a holder's decision.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use symbolon_client::Error;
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

struct Entry<V> {
    value: V,
    asked: Instant,
    changes: u64,
    /// Closes when the caller that renews the entry has its answer, or gives up.
    renewal: Option<watch::Receiver<()>>,
}

/// What a caller does about an entry.
enum Turn<V> {
    Use(V),
    /// It asks the cluster, and holds this meanwhile if it does so for all.
    Ask(Option<watch::Sender<()>>),
    /// It waits for the renewal. If all asked whenever an answer is slow, the next one would be slower still.
    Wait(watch::Receiver<()>),
}

impl<V: Clone> Entry<V> {
    fn turn(&mut self, now: Instant, changes: u64) -> Turn<V> {
        let age = now.saturating_duration_since(self.asked);
        match self.renewal.as_ref().filter(|renewal| renewal.has_changed().is_ok()) {
            _ if self.changes != changes => Turn::Ask(None),
            Some(renewal) if age >= TTL => Turn::Wait(renewal.clone()),
            None if age >= RENEWAL_AGE => {
                let (sender, receiver) = watch::channel(());
                self.renewal = Some(receiver);
                Turn::Ask(Some(sender))
            }
            _ => Turn::Use(self.value.clone()),
        }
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
    /// Absence is not cached, so what another agent has just created is found.
    pub(crate) async fn get(
        &self,
        key: &K,
        age: Age,
        fetch: impl Future<Output = Result<Option<V>, Error>>,
    ) -> Result<Option<V>, Error> {
        let lock = || self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        let next_turn = || match lock().get_mut(key).filter(|_| age == Age::Recent) {
            Some(entry) => entry.turn(Instant::now(), self.changes.load(Ordering::SeqCst)),
            None => Turn::Ask(None),
        };
        let mut turn = next_turn();
        if let Turn::Wait(renewal) = &mut turn {
            _ = Box::pin(tokio::time::timeout(TTL, renewal.changed())).await;
            turn = next_turn();
        }
        let _renewing = match turn {
            Turn::Use(value) => return Ok(Some(value)),
            Turn::Ask(renewing) => renewing,
            Turn::Wait(_) => None,
        };
        let asked = Instant::now();
        let changes = self.changes.load(Ordering::SeqCst);
        let found = Box::pin(fetch).await?;
        let mut entries = lock();
        if entries.len() >= CAPACITY {
            entries.clear();
        }
        // A later question may have had its answer first.
        if entries.get(key).is_some_and(|entry| entry.asked > asked) {
            return Ok(found);
        }
        entries.remove(key);
        entries.extend(found.clone().map(|value| (key.clone(), Entry { value, asked, changes, renewal: None })));
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_caller_renews_an_entry_and_none_gets_it_once_it_has_expired() {
        let callers = |age_ms, changes| {
            let mut entry = Entry { value: (), asked: Instant::now(), changes: 0, renewal: None };
            let now = entry.asked + Duration::from_millis(age_ms);
            let turns = [(); 3].map(|()| entry.turn(now, changes));
            turns.map(|turn| match turn {
                Turn::Use(()) => "use",
                Turn::Ask(_) => "ask",
                Turn::Wait(_) => "wait",
            })
        };
        assert_eq!([callers(899, 0), callers(900, 0)], [["use"; 3], ["ask", "use", "use"]]);
        assert_eq!([callers(1_000, 0), callers(0, 1)], [["ask", "wait", "wait"], ["ask"; 3]]);
    }

    #[tokio::test]
    async fn callers_that_find_an_expired_entry_share_one_question() {
        static NO_CHANGES: AtomicU64 = AtomicU64::new(0);
        let asked = Instant::now().checked_sub(TTL).unwrap_or_else(Instant::now);
        let entries = Mutex::new(HashMap::from([((), Entry { value: 0, asked, changes: 0, renewal: None })]));
        let cache = Cache { entries, changes: &NO_CHANGES };
        let get = |answer| {
            cache.get(&(), Age::Recent, async move {
                tokio::task::yield_now().await;
                Ok(Some(answer))
            })
        };
        assert!(matches!(tokio::join!(get(1), get(2), get(3)), (Ok(Some(1)), Ok(Some(1)), Ok(Some(1)))));
    }

    #[test]
    fn a_renewal_that_is_given_up_passes_to_the_next_caller() {
        let mut entry = Entry { value: (), asked: Instant::now(), changes: 0, renewal: None };
        let now = entry.asked + TTL;
        drop(entry.turn(now, 0));
        assert!(matches!(entry.turn(now, 0), Turn::Ask(Some(_))));
    }
}

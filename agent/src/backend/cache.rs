//! What the cluster said a moment ago. It saves lookups, and never a holder's decision.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use symbolon_client::Error;
use symbolon_protocol::limits::DELEGATION_CACHE_MS;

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
    is_being_renewed: bool,
}

impl<V: Clone> Entry<V> {
    /// The value, unless the caller has to ask the cluster.
    fn serve(&mut self, now: Instant, changes: u64) -> Option<V> {
        let age = now - self.asked;
        let renews = age >= RENEWAL_AGE && !std::mem::replace(&mut self.is_being_renewed, true);
        (age < TTL && self.changes == changes && !renews).then(|| self.value.clone())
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
        let asked = Instant::now();
        let changes = self.changes.load(Ordering::SeqCst);
        let cached = lock().get_mut(key).filter(|_| age == Age::Recent).and_then(|entry| entry.serve(asked, changes));
        if cached.is_some() {
            return Ok(cached);
        }
        let found = Box::pin(fetch).await?;
        let mut entries = lock();
        if entries.len() >= CAPACITY {
            entries.clear();
        }
        entries.remove(key);
        entries
            .extend(found.clone().map(|value| (key.clone(), Entry { value, asked, changes, is_being_renewed: false })));
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_caller_renews_an_entry_and_none_gets_it_once_it_has_expired() {
        let callers = |age_ms, changes| {
            let mut entry = Entry { value: (), asked: Instant::now(), changes: 0, is_being_renewed: false };
            let now = entry.asked + Duration::from_millis(age_ms);
            [(); 3].map(|()| entry.serve(now, changes).is_some())
        };
        assert_eq!([callers(899, 0), callers(900, 0)], [[true; 3], [false, true, true]]);
        assert_eq!([callers(1_000, 0), callers(0, 1)], [[false; 3]; 2]);
    }
}

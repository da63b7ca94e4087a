//! What the cluster said a moment ago. It saves lookups, and never a holder's decision.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use symbolon_client::Error;

/// How long a change that another client made can go unnoticed.
const TTL: Duration = Duration::from_secs(1);
const CAPACITY: usize = 4096;

/// Counts the changes made through this agent, by any identity. Each one ends all cached entries.
static CHANGES: AtomicU64 = AtomicU64::new(0);

/// Counts the logouts through this agent. Each one ends what is cached about sessions, and nothing else.
static LOGOUTS: AtomicU64 = AtomicU64::new(0);

/// Awaits a logout, and then invalidates the caches of [`Cache::about_session`].
pub(super) async fn logging_out<T>(logout: impl Future<Output = T>) -> T {
    let result = logout.await;
    LOGOUTS.fetch_add(1, Ordering::SeqCst);
    result
}

/// Awaits a change, and then invalidates every other cache. A change that failed may have taken effect too.
pub(super) async fn changing<T>(change: impl Future<Output = T>) -> T {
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
}

impl<V> Entry<V> {
    fn is_valid(&self, changes: u64) -> bool {
        self.asked.elapsed() < TTL && self.changes == changes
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
        let changes = self.changes.load(Ordering::SeqCst);
        let cached = lock()
            .get(key)
            .filter(|entry| age == Age::Recent && entry.is_valid(changes))
            .map(|entry| entry.value.clone());
        if cached.is_some() {
            return Ok(cached);
        }
        let asked = Instant::now();
        let found = Box::pin(fetch).await?;
        let mut entries = lock();
        if entries.len() >= CAPACITY {
            entries.clear();
        }
        entries.remove(key);
        entries.extend(found.clone().map(|value| (key.clone(), Entry { value, asked, changes })));
        Ok(found)
    }
}

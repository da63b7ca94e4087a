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

/// Awaits a change, and then invalidates every cache. A change that failed may have taken effect too.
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
    fn is_valid(&self) -> bool {
        self.asked.elapsed() < TTL && self.changes == CHANGES.load(Ordering::SeqCst)
    }
}

pub(super) struct Cache<K, V>(Mutex<HashMap<K, Entry<V>>>);

impl<K, V> Default for Cache<K, V> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Hash + Eq + Clone, V: Clone> Cache<K, V> {
    /// Absence is not cached, so what another agent has just created is found.
    pub(super) async fn get(
        &self,
        key: &K,
        age: Age,
        fetch: impl Future<Output = Result<Option<V>, Error>>,
    ) -> Result<Option<V>, Error> {
        let lock = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let cached =
            lock().get(key).filter(|entry| age == Age::Recent && entry.is_valid()).map(|entry| entry.value.clone());
        if cached.is_some() {
            return Ok(cached);
        }
        let (asked, changes) = (Instant::now(), CHANGES.load(Ordering::SeqCst));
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

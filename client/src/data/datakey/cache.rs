//! The opt-in cache of data keys.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Mutex;
use std::time::{Duration, Instant, SystemTime};

use symbolon_protocol::id::Name;

use super::DataKey;
use crate::base::error::Error;
use crate::base::lock;
use crate::data::encryption::{EncryptOptions, EncryptionContext};
use crate::data::wrapped::{DecryptOptions, WrappedKey};
use crate::transport::client::Client;

/// The bounds of a [`DataKeyCache`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct CacheLimits {
    /// How long a data key is served, from the start of the request that got it.
    pub max_age: Duration,
    /// How often a data key is served, counting the request that got it.
    pub max_uses: u64,
    /// How many data keys are kept. The oldest is evicted first.
    pub max_entries: usize,
}

impl CacheLimits {
    /// Limits with room for 1,000 data keys.
    #[must_use]
    pub const fn new(max_age: Duration, max_uses: u64) -> Self {
        Self { max_age, max_uses, max_entries: 1000 }
    }

    /// Sets how many data keys are kept.
    #[must_use]
    pub const fn with_max_entries(self, max_entries: usize) -> Self {
        Self { max_entries, ..self }
    }
}

/// Reuses data keys, so that not every message takes a request.
///
/// **A hit never reaches the cluster.** It is not authorised, counted against a limit or logged. After a revocation, suspension,
/// rotation or removal of the client, the cache goes on serving for up to [`CacheLimits::max_age`], whatever the revocation barrier
/// reports. Messages that share a data key need a nonce each.
///
/// A key is wiped when its uses are spent, at the first miss after it expired, and when the cache is cleared or dropped.
pub struct DataKeyCache {
    client: Client,
    entries: Mutex<Entries<Slot, DataKey>>,
}

/// The two kinds never mix: making a data key gives no right to unwrap it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Slot {
    New { key: Name, bytes: usize, context: EncryptionContext, not_before_ms: Option<u64> },
    Unwrapped { key: Name, body: Vec<u8> },
}

impl fmt::Debug for DataKeyCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DataKeyCache").field("limits", &lock(&self.entries).limits).finish_non_exhaustive()
    }
}

impl DataKeyCache {
    /// An empty cache in front of a client.
    #[must_use]
    pub fn new(client: &Client, limits: CacheLimits) -> Self {
        Self { client: client.twin(), entries: Mutex::new(Entries::new(limits)) }
    }

    /// As [`Client::new_data_key`], but calls with the same arguments share a data key.
    ///
    /// # Errors
    /// As [`Client::new_data_key`].
    pub async fn new_data_key(&self, key: &Name, bytes: usize, options: &EncryptOptions) -> Result<DataKey, Error> {
        let EncryptOptions { context, not_before_ms } = options.clone();
        let slot = Slot::New { key: key.clone(), bytes, context, not_before_ms };
        self.get(slot, self.client.new_data_key(key, bytes, options)).await
    }

    /// As [`Client::unwrap_data_key`]. The expected key and context are checked on every call.
    ///
    /// # Errors
    /// As [`Client::unwrap_data_key`].
    pub async fn unwrap_data_key(&self, wrapped: &WrappedKey, expected: &DecryptOptions) -> Result<DataKey, Error> {
        wrapped.check(expected)?;
        let slot = Slot::Unwrapped { key: wrapped.key.clone(), body: wrapped.body() };
        self.get(slot, self.client.unwrap_data_key(wrapped, expected)).await
    }

    /// Forgets every data key, including those whose request is under way.
    pub fn clear(&self) {
        lock(&self.entries).clear(Instant::now());
    }

    async fn get(&self, slot: Slot, fetch: impl Future<Output = Result<DataKey, Error>>) -> Result<DataKey, Error> {
        let asked = Instant::now();
        if let Some(key) = lock(&self.entries).take(&slot, asked) {
            return Ok(key);
        }
        let key = fetch.await?;
        lock(&self.entries).insert(slot, key.clone(), asked);
        Ok(key)
    }
}

struct Entry<V> {
    value: V,
    asked: Instant,
    /// The wall-clock time too, because an `Instant` stands still while the machine is suspended.
    stored: SystemTime,
    uses: u64,
}

struct Entries<K, V> {
    limits: CacheLimits,
    entries: BTreeMap<K, Entry<V>>,
    cleared: Option<Instant>,
}

impl<K: Ord + Clone, V: Clone> Entries<K, V> {
    const fn new(limits: CacheLimits) -> Self {
        Self { limits, entries: BTreeMap::new(), cleared: None }
    }

    /// Takes one use.
    fn take(&mut self, key: &K, now: Instant) -> Option<V> {
        let is_fresh = |entry: &Entry<V>| {
            now.saturating_duration_since(entry.asked).max(entry.stored.elapsed().unwrap_or_default())
                < self.limits.max_age
        };
        let Some(entry) = self.entries.get_mut(key).filter(|entry| is_fresh(entry)) else {
            self.entries.retain(|_, entry| is_fresh(entry));
            return None;
        };
        entry.uses += 1;
        if entry.uses < self.limits.max_uses {
            return Some(entry.value.clone());
        }
        self.entries.remove(key).map(|entry| entry.value)
    }

    /// Keeps a value that has had its first use.
    fn insert(&mut self, key: K, value: V, asked: Instant) {
        if self.limits.max_uses <= 1 || self.cleared.is_some_and(|cleared| asked <= cleared) {
            return;
        }
        self.entries.insert(key, Entry { value, asked, stored: SystemTime::now(), uses: 1 });
        if self.entries.len() > self.limits.max_entries
            && let Some(oldest) = self.entries.iter().min_by_key(|(_, entry)| entry.asked).map(|(key, _)| key.clone())
        {
            self.entries.remove(&oldest);
        }
    }

    fn clear(&mut self, now: Instant) {
        self.entries.clear();
        self.cleared = Some(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn age_uses_entries_and_clearing_each_end_an_entry() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut cache = Entries::new(CacheLimits::new(Duration::from_secs(10), 3).with_max_entries(2));

        cache.insert("used", 1, at(0));
        assert_eq!([1, 2, 3].map(|time| cache.take(&"used", at(time))), [Some(1), Some(1), None]);

        cache.insert("aged", 2, at(0));
        assert_eq!([9, 10].map(|time| cache.take(&"aged", at(time))), [Some(2), None]);
        assert!(cache.entries.is_empty(), "an expired key is wiped");

        for (key, time) in [("b", 20), ("a", 21), ("c", 22)] {
            cache.insert(key, 3, at(time));
        }
        assert_eq!(["a", "b", "c"].map(|key| cache.take(&key, at(23))), [Some(3), None, Some(3)]);

        cache.clear(at(24));
        cache.insert("late", 4, at(23));
        assert_eq!(["a", "late"].map(|key| cache.take(&key, at(25))), [None, None]);
    }

    #[test]
    fn time_in_suspension_counts() {
        let mut entries = Entries::new(CacheLimits::new(Duration::from_secs(60), 9));
        let now = Instant::now();
        entries.insert(1, "key", now);
        assert_eq!(entries.take(&1, now), Some("key"));
        entries.entries.values_mut().for_each(|entry| entry.stored -= entries.limits.max_age);
        assert_eq!(entries.take(&1, now), None);
    }
}

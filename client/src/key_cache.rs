//! Verified keys by name, and certificates by key id, so that using a key does not look it up every time.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use symbolon_protocol::id::{KeyId, KeyVersion, Name};

use crate::lock;
use crate::trust::{AnyCertified, Certified, VerifiedKey};

/// Bounds how long a coordinator can hide a rotation from a client.
const TTL: Duration = Duration::from_secs(10);
/// Beyond this many keys, an arbitrary one is evicted.
const CAPACITY: usize = 16_384;

#[derive(Default)]
pub(crate) struct KeyCache {
    by_name: Mutex<HashMap<Name, (Instant, Arc<VerifiedKey>)>>,
    /// A version's public key never changes, so these do not expire.
    certified: Mutex<BTreeMap<(KeyId, KeyVersion), Arc<Certified>>>,
}

impl KeyCache {
    pub(crate) fn get(&self, name: &Name) -> Option<Arc<VerifiedKey>> {
        self.get_at(name, Instant::now())
    }

    fn get_at(&self, name: &Name, now: Instant) -> Option<Arc<VerifiedKey>> {
        lock(&self.by_name).get(name).filter(|(at, _)| now.duration_since(*at) < TTL).map(|(_, key)| Arc::clone(key))
    }

    pub(crate) fn insert(&self, name: &Name, key: &Arc<VerifiedKey>) {
        let mut keys = lock(&self.by_name);
        if keys.len() >= CAPACITY {
            keys.extract_if(|_, _| true).next();
        }
        keys.insert(name.clone(), (Instant::now(), Arc::clone(key)));
    }

    /// Replaces the cached certificate of a version with one of a later epoch.
    pub(crate) fn renew(&self, certified: AnyCertified) {
        let core = &certified.core;
        let mut keys = lock(&self.by_name);
        let Some((_, known)) = keys.get_mut(&core.name) else { return };
        let is_older = |own: &AnyCertified| own.core.key == core.key && own.core.epoch < core.epoch;
        if known.any_certified(core.version).is_some_and(is_older) {
            *known = Arc::new(known.with(certified));
        }
    }

    /// The certificate of a version; by default of the newest that is known.
    pub(crate) fn certified(&self, key: KeyId, version: Option<KeyVersion>) -> Option<Arc<Certified>> {
        let known = lock(&self.certified);
        let found = match version {
            Some(version) => known.get(&(key, version)),
            None => {
                known.range((key, KeyVersion::FIRST)..).take_while(|((id, _), _)| *id == key).last().map(|(_, one)| one)
            }
        };
        found.cloned()
    }

    pub(crate) fn insert_certified(&self, certified: &Arc<Certified>) {
        let mut known = lock(&self.certified);
        if known.len() >= CAPACITY {
            known.clear();
        }
        known.insert((certified.core.key, certified.core.version), Arc::clone(certified));
    }

    pub(crate) fn remove(&self, name: &Name) {
        lock(&self.by_name).remove(name);
    }
}

#[cfg(test)]
mod tests {
    use symbolon_protocol::lifecycle::KeyState;

    use super::*;
    use crate::trust::tests::{name, verified};

    #[test]
    fn an_entry_lasts_ten_seconds_however_many_there_are() {
        let (cache, key) = (KeyCache::default(), Arc::new(verified(50, KeyState::Active)));
        (0..1_000).for_each(|number| cache.insert(&name(&format!("key{number}")), &key));
        let is_served = |age_s| cache.get_at(&name("key999"), Instant::now() + Duration::from_secs(age_s)).is_some();
        assert_eq!([0, 10].map(is_served), [true, false]);
    }
}

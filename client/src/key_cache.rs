//! Verified keys by name, and certificates by key id, so that using a key does not look it up every time.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use symbolon_protocol::id::{KeyId, KeyVersion, Name};

use crate::lock;
use crate::trust::{AnyCertified, Certified, VerifiedKey};

const TTL: Duration = Duration::from_secs(10);
/// With many keys, a request to the holders takes an older entry: each cached key adds this much, so that lookups stay few.
const TTL_PER_KEY: Duration = Duration::from_millis(100);
const LONGEST_TTL: Duration = Duration::from_mins(15);
/// Beyond this many keys, an arbitrary one is evicted.
const CAPACITY: usize = 16_384;

/// What a key is looked up for.
#[derive(Clone, Copy)]
pub(crate) enum Need {
    /// Its versions or their states.
    View,
    /// A request to the holders, who decide by their own state.
    Use,
}

impl Need {
    fn ttl(self, cached_keys: usize) -> Duration {
        match self {
            Self::View => TTL,
            Self::Use => TTL_PER_KEY.saturating_mul(cached_keys.try_into().unwrap_or(u32::MAX)).clamp(TTL, LONGEST_TTL),
        }
    }
}

#[derive(Default)]
pub(crate) struct KeyCache {
    by_name: Mutex<HashMap<Name, (Instant, Arc<VerifiedKey>)>>,
    /// A version's public key never changes, so these do not expire.
    certified: Mutex<BTreeMap<(KeyId, KeyVersion), Arc<Certified>>>,
}

impl KeyCache {
    pub(crate) fn get(&self, name: &Name, need: Need) -> Option<Arc<VerifiedKey>> {
        self.get_at(name, need, Instant::now())
    }

    fn get_at(&self, name: &Name, need: Need, now: Instant) -> Option<Arc<VerifiedKey>> {
        let keys = lock(&self.by_name);
        keys.get(name).filter(|(at, _)| now.duration_since(*at) < need.ttl(keys.len())).map(|(_, key)| Arc::clone(key))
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
    fn only_uses_of_more_than_a_hundred_keys_take_older_entries() {
        let seconds = |need: Need| [1, 100, 1_000, CAPACITY].map(|keys| need.ttl(keys).as_secs());
        assert_eq!((seconds(Need::View), seconds(Need::Use)), ([10; 4], [10, 10, 100, 900]));

        let (cache, key) = (KeyCache::default(), Arc::new(verified(50, KeyState::Active)));
        let insert =
            |numbers: std::ops::Range<u32>| numbers.for_each(|n| cache.insert(&name(&format!("key{n}")), &key));
        let is_served = |age_s| {
            let now = Instant::now() + Duration::from_secs(age_s);
            [Need::View, Need::Use].map(|need| cache.get_at(&name("key0"), need, now).is_some())
        };
        insert(0..100);
        assert_eq!([is_served(0), is_served(11)], [[true, true], [false, false]]);
        insert(100..1_000);
        assert_eq!([is_served(11), is_served(101)], [[false, true], [false, false]]);
    }
}

//! Verified keys by name, so that signing does not look its key up every time.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use symbolon_protocol::id::Name;

use crate::lock;
use crate::trust::{Certified, VerifiedKey};

const TTL: Duration = Duration::from_secs(10);
/// Beyond this many keys, an arbitrary one is evicted.
const CAPACITY: usize = 16_384;

#[derive(Default)]
pub(crate) struct KeyCache(Mutex<HashMap<Name, (Instant, Arc<VerifiedKey>)>>);

impl KeyCache {
    pub(crate) fn get(&self, name: &Name) -> Option<Arc<VerifiedKey>> {
        lock(&self.0).get(name).filter(|(at, _)| at.elapsed() < TTL).map(|(_, key)| Arc::clone(key))
    }

    pub(crate) fn insert(&self, name: &Name, key: &Arc<VerifiedKey>) {
        let mut keys = lock(&self.0);
        if keys.len() >= CAPACITY {
            keys.extract_if(|_, _| true).next();
        }
        keys.insert(name.clone(), (Instant::now(), Arc::clone(key)));
    }

    /// Replaces the cached certificate of a version with one of a later epoch.
    pub(crate) fn renew(&self, certified: Certified) {
        let core = &certified.core;
        let mut keys = lock(&self.0);
        let Some((_, known)) = keys.get_mut(&core.name) else { return };
        let is_older = |own: &Certified| own.core.key == core.key && own.core.epoch < core.epoch;
        if known.certified(core.version).is_some_and(is_older) {
            *known = Arc::new(known.with(certified));
        }
    }

    pub(crate) fn remove(&self, name: &Name) {
        lock(&self.0).remove(name);
    }
}

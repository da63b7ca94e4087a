//! Verified keys by name, and certificates by key id, so that using a key does not look it up every time.
//!
//! An entry is used for ten seconds after a node last confirmed it. With few keys, each is then looked up again. With many, the client
//! reads the new events instead, and that confirms every key that no event names ([`crate::lookup`]).

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use symbolon_protocol::events::Place;
use symbolon_protocol::id::{KeyId, KeyVersion, Name};
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::suite::KeySuite;

use crate::lock;
use crate::trust::{AnyCertified, Certified, VerifiedKey};

const TTL: Duration = Duration::from_secs(10);
/// With more keys than this, events are cheaper than lookups.
const FEW_KEYS: usize = 100;
/// A key is looked up this often even so, because a node can leave an event out.
const LOOKUP_INTERVAL: Duration = Duration::from_mins(15);
/// Beyond this many keys, an arbitrary one is evicted.
const CAPACITY: usize = 16_384;

/// What a key is looked up for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Need {
    /// Its versions or their states. Not every change of those is an event.
    View,
    /// A request to the holders: its id, current version and payload rule.
    Use,
}

/// The attributes of a request. Policies may hide keys and their events by them.
pub(crate) type Attributes = BTreeMap<String, String>;

/// A cache miss, with what was known when its lookup began.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Miss {
    at: Instant,
    cursor: Option<Place>,
}

struct Entry {
    key: Arc<VerifiedKey>,
    asked: Instant,
    /// Whether every event since its lookup has been read, or lies after the cursor.
    is_followed: bool,
}

/// How far the events have been read.
struct Feed {
    attributes: Attributes,
    cursor: Place,
    /// When the request that reached the cursor was sent.
    confirmed: Instant,
    /// When the last reading began.
    polled: Instant,
}

#[derive(Default)]
struct Keys {
    by_name: HashMap<Name, Entry>,
    feed: Option<Feed>,
}

#[derive(Default)]
pub(crate) struct KeyCache {
    keys: Mutex<Keys>,
    /// A version's public key never changes, so these do not expire.
    certified: Mutex<BTreeMap<(KeyId, KeyVersion), Arc<Certified>>>,
}

impl KeyCache {
    pub(crate) fn get(&self, name: &Name, need: Need, now: Instant) -> Result<Arc<VerifiedKey>, Miss> {
        let keys = lock(&self.keys);
        let is_confirmed = need == Need::Use && keys.feed.as_ref().is_some_and(|feed| now - feed.confirmed < TTL);
        let ttl = |entry: &Entry| if entry.is_followed && is_confirmed { LOOKUP_INTERVAL } else { TTL };
        let entry = keys.by_name.get(name).filter(|entry| now - entry.asked < ttl(entry));
        let cursor = keys.feed.as_ref().map(|feed| feed.cursor);
        entry.map(|entry| Arc::clone(&entry.key)).ok_or(Miss { at: now, cursor })
    }

    /// A key's suite never changes, so an entry of any age tells it.
    pub(crate) fn suite(&self, name: &Name) -> Option<KeySuite> {
        lock(&self.keys).by_name.get(name).map(|entry| entry.key.suite())
    }

    pub(crate) fn insert(&self, name: &Name, key: &Arc<VerifiedKey>, miss: Miss, attributes: &Attributes) {
        let mut keys = lock(&self.keys);
        if keys.by_name.len() >= CAPACITY {
            keys.by_name.extract_if(|_, _| true).next();
        }
        // If the cursor has moved meanwhile, an event about this key may have been read before the key was here.
        let covers = |feed: &Feed| {
            miss.cursor == Some(feed.cursor) && feed.cursor.index <= key.index && feed.attributes == *attributes
        };
        // A staged version shows as pending, and its promotion is no event.
        let is_settled = key.view.versions.iter().all(|version| version.state != KeyState::Pending);
        let is_followed = is_settled && keys.feed.as_ref().is_some_and(covers);
        keys.by_name.insert(name.clone(), Entry { key: Arc::clone(key), asked: miss.at, is_followed });
        if keys.feed.is_none() && keys.by_name.len() > FEW_KEYS {
            let (attributes, cursor) = (attributes.clone(), Place::of_entry(key.index));
            keys.feed = Some(Feed { attributes, cursor, confirmed: miss.at, polled: miss.at });
        }
    }

    /// The cursor, if it is time for the caller to read the events after it, with these attributes.
    pub(crate) fn begin_poll(&self, now: Instant) -> Option<(Place, Attributes)> {
        let Keys { by_name, feed } = &mut *lock(&self.keys);
        let due = feed.take_if(|feed| now - feed.polled >= TTL / 2)?;
        // A feed that serves no key, perhaps because of its attributes, makes room for another.
        if !by_name.values().any(|entry| entry.is_followed && now - entry.asked < LOOKUP_INTERVAL) {
            by_name.values_mut().for_each(|entry| entry.is_followed = false);
            return None;
        }
        let feed = feed.insert(Feed { polled: now, ..due });
        Some((feed.cursor, feed.attributes.clone()))
    }

    /// Drops the keys that changed between two places, and confirms the others as of `sent`.
    pub(crate) fn confirm(&self, (from, to): (Place, Place), changed: &[Name], sent: Instant) {
        let Keys { by_name, feed } = &mut *lock(&self.keys);
        if let Some(feed) = feed.as_mut().filter(|feed| feed.cursor == from) {
            changed.iter().for_each(|name| drop(by_name.remove(name)));
            (feed.cursor, feed.confirmed) = (to, sent);
        }
    }

    /// Gives up on the events after a place. Every key is looked up again, and a new cursor starts there.
    pub(crate) fn stop_following(&self, from: Place) {
        let Keys { by_name, feed } = &mut *lock(&self.keys);
        if feed.take_if(|feed| feed.cursor == from).is_some() {
            by_name.values_mut().for_each(|entry| entry.is_followed = false);
        }
    }

    /// Replaces the cached certificate of a version with one of a later epoch.
    pub(crate) fn renew(&self, certified: AnyCertified) {
        let core = &certified.core;
        let mut keys = lock(&self.keys);
        let Some(Entry { key: known, .. }) = keys.by_name.get_mut(&core.name) else { return };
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
        lock(&self.keys).by_name.remove(name);
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
mod tests {
    use super::*;
    use crate::trust::tests::{name, verified};

    struct Fixture {
        cache: KeyCache,
        start: Instant,
    }

    impl Fixture {
        /// With keys `key0` and so on, looked up at second 0 and index 1.
        fn with_keys(count: usize) -> Self {
            let fixture = Self { cache: KeyCache::default(), start: Instant::now() };
            let key = Arc::new(verified(50, KeyState::Active));
            for own in (0..count).map(|number| name(&format!("key{number}"))) {
                fixture.cache.insert(&own, &key, fixture.get(&own, Need::Use, 0).unwrap_err(), &Attributes::new());
            }
            fixture
        }

        fn at(&self, second: u64) -> Instant {
            self.start + Duration::from_secs(second)
        }

        fn get(&self, name: &Name, need: Need, second: u64) -> Result<Arc<VerifiedKey>, Miss> {
            self.cache.get(name, need, self.at(second))
        }

        fn serves(&self, key: &str, second: u64) -> bool {
            self.get(&name(key), Need::Use, second).is_ok()
        }

        fn poll(&self, second: u64, changed: &[Name]) {
            let (from, _) = self.cache.begin_poll(self.at(second)).unwrap();
            self.cache.confirm((from, Place::of_entry(from.index + 1)), changed, self.at(second));
        }
    }

    #[test]
    fn few_keys_are_looked_up_every_ten_seconds() {
        let few = Fixture::with_keys(FEW_KEYS);
        assert_eq!([few.serves("key0", 9), few.serves("key0", 10)], [true, false]);
        assert_eq!(few.cache.begin_poll(few.at(9)), None);
    }

    #[test]
    fn events_confirm_the_keys_that_they_do_not_name_for_ten_seconds() {
        let many = Fixture::with_keys(200);
        assert_eq!(many.cache.begin_poll(many.at(4)), None);
        many.poll(5, &[name("key151")]);
        assert_eq!(many.cache.begin_poll(many.at(9)), None);
        assert_eq!([many.serves("key150", 14), many.serves("key150", 15)], [true, false]);
        assert!(!many.serves("key151", 5), "it has changed");
        assert!(!many.serves("key0", 10), "it is older than the first cursor");
        assert!(many.get(&name("key150"), Need::View, 10).is_err());

        many.poll(895, &[]);
        assert_eq!([many.serves("key150", 899), many.serves("key150", 900)], [true, false]);
        assert_eq!(many.cache.begin_poll(many.at(900)), None, "no key depends on the events any more");
    }

    #[test]
    fn a_key_whose_events_may_be_missed_is_not_confirmed() {
        let (many, same) = (Fixture::with_keys(200), Attributes::new());
        let miss = |second| many.get(&name("other"), Need::Use, second).unwrap_err();
        let insert = |own: &str, (index, state), miss, attributes: &Attributes| {
            let mut key = verified(50, KeyState::Active);
            (key.index, key.view.versions[0].state) = (index, state);
            many.cache.insert(&name(own), &Arc::new(key), miss, attributes);
        };
        let early = miss(4);
        many.poll(5, &[name("overtaken")]);
        insert("overtaken", (2, KeyState::Active), early, &same);
        insert("stale", (1, KeyState::Active), miss(5), &same);
        insert("staged", (2, KeyState::Pending), miss(5), &same);
        insert("hidden", (2, KeyState::Active), miss(5), &[("team".to_owned(), "a".to_owned())].into());
        insert("current", (2, KeyState::Active), miss(5), &same);
        many.poll(15, &[]);
        let served = ["overtaken", "stale", "staged", "hidden", "current"].map(|own| many.serves(own, 16));
        assert_eq!(served, [false, false, false, false, true]);

        many.cache.stop_following(many.cache.begin_poll(many.at(20)).unwrap().0);
        insert("next", (3, KeyState::Active), miss(20), &same);
        assert!(!many.serves("current", 20));
    }
}

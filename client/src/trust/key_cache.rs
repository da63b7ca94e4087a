//! Verified keys by name, and certificates by key id, so that using a key does not look it up every time.
//!
//! An entry is used for ten seconds after a node last confirmed it. With few keys, each is then looked up again. With
//! many, the client reads the new events instead, and that confirms every key that no event names
//! ([`crate::keys::lookup`]).

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::events::Place;
use symbolon_protocol::id::{KeyId, KeyVersion, Name};
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::suite::KeySuite;

use crate::base::error::Error;
use crate::base::{Attributes, lock};
use crate::trust::{AnyCertified, Certified, VerifiedKey};

const TTL: Duration = Duration::from_secs(10);
/// With more keys than this, events are cheaper than lookups.
const FEW_KEYS: usize = 100;
/// The longest time between lookups of a key that events confirm, because a node can omit an event.
const LOOKUP_INTERVAL: Duration = Duration::from_mins(15);
/// A client that is more than this many pages of events behind looks its keys up instead.
const PAGES: usize = 8;
/// Beyond this many keys, an arbitrary one is evicted.
const CAPACITY: usize = 16_384;

/// What a key is looked up for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Need {
    /// The key's versions or their states, which a majority must confirm. Not every change to them is an event.
    View,
    /// A request to the holders, which needs only the key's id, current version and payload rule.
    Use,
}

/// A cache miss, with what was known when its lookup began.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Miss {
    at: Instant,
    cursor: Option<Cursor>,
}

/// How far a feed has read the events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Cursor {
    place: Place,
    /// When the feed began, which tells feeds apart.
    began: Instant,
}

/// The keys that a page of events names.
pub(crate) struct Changes {
    pub(crate) keys: Vec<Name>,
    /// Where the next page starts.
    pub(crate) next: Place,
    /// Whether more events may be available already.
    pub(crate) more: bool,
}

struct Entry {
    key: Arc<VerifiedKey>,
    /// What the key was looked up for. An entry for [`Need::View`] also serves [`Need::Use`].
    serves: Need,
    asked: Instant,
    /// Whether every event since the key's lookup has been read, or lies after the cursor.
    is_followed: bool,
}

/// The state of the event feed that keeps cached keys confirmed.
struct Feed {
    /// The request attributes of the feed. Policies may hide keys and their events depending on them.
    attributes: Attributes,
    cursor: Cursor,
    /// When the request that reached the cursor was sent.
    confirmed: Instant,
    /// When the last poll began.
    polled: Instant,
}

#[derive(Default)]
struct Keys {
    by_name: HashMap<Name, Entry>,
    feed: Option<Feed>,
}

impl Keys {
    fn drop_feed(&mut self) {
        self.feed = None;
        self.by_name.values_mut().for_each(|entry| entry.is_followed = false);
    }
}

#[derive(Default)]
pub(crate) struct KeyCache {
    keys: Mutex<Keys>,
    /// Verified certificates by key and version. They do not expire, because a version's public key never changes.
    certified: Mutex<BTreeMap<(KeyId, KeyVersion), Arc<Certified>>>,
}

impl KeyCache {
    pub(crate) fn get(&self, name: &Name, need: Need, now: Instant) -> Result<Arc<VerifiedKey>, Miss> {
        let keys = lock(&self.keys);
        let is_confirmed = need == Need::Use && keys.feed.as_ref().is_some_and(|feed| now - feed.confirmed < TTL);
        let ttl = |entry: &Entry| if entry.is_followed && is_confirmed { LOOKUP_INTERVAL } else { TTL };
        let entry = keys.by_name.get(name).filter(|entry| need == Need::Use || entry.serves == Need::View);
        let entry = entry.filter(|entry| now - entry.asked < ttl(entry));
        let cursor = keys.feed.as_ref().map(|feed| feed.cursor);
        entry.map(|entry| Arc::clone(&entry.key)).ok_or(Miss { at: now, cursor })
    }

    /// The suite of a cached key. A suite never changes, so an entry of any age will do.
    pub(crate) fn suite(&self, name: &Name) -> Option<KeySuite> {
        lock(&self.keys).by_name.get(name).map(|entry| entry.key.suite())
    }

    pub(crate) fn insert(
        &self,
        name: &Name,
        (key, serves): (&Arc<VerifiedKey>, Need),
        miss: Miss,
        attributes: &Attributes,
    ) {
        let mut keys = lock(&self.keys);
        if keys.by_name.len() >= CAPACITY {
            keys.by_name.extract_if(|_, _| true).next();
        }
        // If the cursor has moved meanwhile, an event about this key may have been read before the key was cached.
        let covers = |feed: &Feed| {
            miss.cursor == Some(feed.cursor) && feed.cursor.place.index <= key.index && feed.attributes == *attributes
        };
        // A staged version shows as pending, and its promotion produces no event.
        let is_settled = key.view.versions.iter().all(|version| version.state != KeyState::Pending);
        let is_followed = is_settled && keys.feed.as_ref().is_some_and(covers);
        keys.by_name.insert(name.clone(), Entry { key: Arc::clone(key), serves, asked: miss.at, is_followed });
        if keys.feed.is_none() && keys.by_name.len() > FEW_KEYS {
            let attributes = attributes.clone();
            let cursor = Cursor { place: Place::of_entry(key.index), began: miss.at };
            keys.feed = Some(Feed { attributes, cursor, confirmed: miss.at, polled: miss.at });
        }
    }

    /// If a poll is due, returns the cursor after which the caller must read events, and the attributes to use.
    pub(crate) fn begin_poll(&self, now: Instant) -> Option<(Cursor, Attributes)> {
        let keys = &mut *lock(&self.keys);
        let feed = keys.feed.as_mut().filter(|feed| now - feed.polled >= TTL / 2)?;
        // Drop a feed that confirms no key, perhaps because of its attributes, so that another can start. A new feed
        // gets a grace period: it confirms no key until the older entries have been renewed.
        let is_served = |entry: &Entry| entry.is_followed && now - entry.asked < LOOKUP_INTERVAL;
        if now - feed.cursor.began >= 2 * TTL && !keys.by_name.values().any(is_served) {
            keys.drop_feed();
            return None;
        }
        feed.polled = now;
        Some((feed.cursor, feed.attributes.clone()))
    }

    /// Reads the events after a cursor, a page at a time, and confirms the keys that they do not name as of `sent`.
    pub(crate) async fn poll<F: Future<Output = Result<Changes, Error>>>(
        &self,
        from: Cursor,
        sent: Instant,
        page_after: impl Fn(Place) -> F,
    ) {
        let mut after = from.place;
        let mut changed = Vec::new();
        for _ in 0..PAGES {
            let page = match page_after(after).await {
                Ok(page) => page,
                // The events were pruned.
                Err(error) if error.code() == ErrorCode::NotFound => break,
                // The next poll starts at the same place. Meanwhile the last confirmation expires as usual.
                Err(_) => return,
            };
            changed.extend(page.keys);
            after = page.next;
            if !page.more {
                return self.confirm((from, after), &changed, sent);
            }
        }
        self.stop_following(from);
    }

    /// Drops the keys that changed between two places, and confirms the others as of `sent`.
    fn confirm(&self, (from, to): (Cursor, Place), changed: &[Name], sent: Instant) {
        let Keys { by_name, feed } = &mut *lock(&self.keys);
        if let Some(feed) = feed.as_mut().filter(|feed| feed.cursor == from) {
            changed.iter().for_each(|name| drop(by_name.remove(name)));
            feed.cursor.place = to;
            feed.confirmed = sent;
        }
    }

    /// Abandons the feed, if it is still at `from`. Every key is then looked up again, which starts a new feed.
    fn stop_following(&self, from: Cursor) {
        let mut keys = lock(&self.keys);
        if keys.feed.as_ref().is_some_and(|feed| feed.cursor == from) {
            keys.drop_feed();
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
mod tests;

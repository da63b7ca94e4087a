//! Looks keys up through the [cache](crate::key_cache), and keeps a large cache current by reading events.

use std::sync::Arc;
use std::time::Instant;

use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::events::Place;
use symbolon_protocol::events::question::Filter;
use symbolon_protocol::id::Name;
use symbolon_protocol::limits;

use crate::client::{Client, DEADLINE};
use crate::error::Error;
use crate::key_cache::Need;
use crate::trust::{Trust, VerifiedKey};

/// A client that is more pages of events behind looks its keys up instead.
const PAGES: usize = 8;

impl Client {
    /// The key with a name, as a node showed it in the last ten seconds.
    pub(crate) async fn look_up(&self, name: &Name) -> Result<Arc<VerifiedKey>, Error> {
        self.look_up_for(name, Need::View).await
    }

    /// The key with a name, from the cache if a node has confirmed it in the last ten seconds.
    pub(crate) async fn look_up_for(&self, name: &Name, need: Need) -> Result<Arc<VerifiedKey>, Error> {
        let (cache, now) = (self.key_cache(), Instant::now());
        if let Some((cursor, attributes)) = cache.begin_poll(now) {
            tokio::spawn(self.twin_with(attributes).with_deadline(DEADLINE).poll_events(cursor));
        }
        let miss = match cache.get(name, need, now) {
            Ok(key) => return Ok(key),
            Err(miss) => miss,
        };
        // Boxed, so that the future of every signature does not have its size.
        let key = Arc::new(Box::pin(self.show_key(name)).await?);
        // A key that is still being generated is about to change.
        if Trust::certified_id(&key).is_ok() {
            cache.insert(name, &key, miss, self.context());
        }
        Ok(key)
    }

    async fn poll_events(self, from: Place) {
        let filter = Filter { kinds: vec!["key.*".to_owned()], ..Filter::default() };
        let (sent, mut after, mut changed) = (Instant::now(), from, Vec::new());
        for _ in 0..PAGES {
            let page = match self.events(Some(after), limits::PAGE_ITEMS, &filter).await {
                Ok(page) => page,
                // The events were pruned.
                Err(error) if error.code() == ErrorCode::NotFound => break,
                // The next poll starts at the same place. Until then, the last confirmation runs out by itself.
                Err(_) => return,
            };
            // A node's own findings change no key.
            let history = page.events.into_iter().filter(|event| event.place.node.is_none());
            changed.extend(history.flat_map(|event| event.keys));
            after = page.next;
            if !page.more {
                return self.key_cache().confirm((from, after), &changed, sent);
            }
        }
        self.key_cache().stop_following(from);
    }
}

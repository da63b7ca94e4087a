//! Looks keys up through the [cache](crate::trust::key_cache), and keeps a large cache current by reading events.

use std::sync::Arc;
use std::time::Instant;

use symbolon_protocol::events::Place;
use symbolon_protocol::events::question::Filter;
use symbolon_protocol::id::Name;
use symbolon_protocol::limits;

use crate::base::error::Error;
use crate::transport::client::Client;
use crate::transport::connect::config::DEADLINE;
use crate::trust::key_cache::{Changes, Cursor, Miss, Need};
use crate::trust::{Trust, VerifiedKey};

impl Client {
    /// The key with a name, as a majority showed it in the last ten seconds.
    pub(crate) async fn look_up(&self, name: &Name) -> Result<Arc<VerifiedKey>, Error> {
        self.look_up_for(name, Need::View).await
    }

    /// The key with a name, from the cache if a node has confirmed it in the last ten seconds.
    pub(crate) async fn look_up_for(&self, name: &Name, need: Need) -> Result<Arc<VerifiedKey>, Error> {
        let cache = self.key_cache();
        let now = Instant::now();
        if let Some((cursor, attributes)) = cache.begin_poll(now) {
            tokio::spawn(self.twin_with(attributes).with_deadline(DEADLINE).poll_events(cursor));
        }
        let miss = match cache.get(name, need, now) {
            Ok(key) => return Ok(key),
            Err(miss) => miss,
        };
        // Boxed, so that the future of every signature does not have its size.
        Box::pin(self.fetch_key(name, need, miss)).await
    }

    async fn fetch_key(&self, name: &Name, need: Need, miss: Miss) -> Result<Arc<VerifiedKey>, Error> {
        let unconfirmed = if need == Need::Use { Some(self.show_key_for_use(name).await?) } else { None };
        // That a key cannot be used at all is not taken from one node.
        let (key, serves) = match unconfirmed.filter(|key| key.any_current().is_some()) {
            Some(key) => (Arc::new(key), Need::Use),
            None => (Arc::new(self.show_key(name).await?), Need::View),
        };
        // A key that is still being generated is about to change.
        if Trust::certified_id(&key).is_ok() {
            self.key_cache().insert(name, (&key, serves), miss, self.context());
        }
        Ok(key)
    }

    async fn poll_events(self, from: Cursor) {
        self.key_cache().poll(from, Instant::now(), |after| self.changes_after(after)).await;
    }

    async fn changes_after(&self, after: Place) -> Result<Changes, Error> {
        let filter = Filter { kinds: vec!["key.*".to_owned()], ..Filter::default() };
        let page = self.events(Some(after), limits::PAGE_ITEMS, &filter).await?;
        // A node's own findings change no key.
        let history = page.events.into_iter().filter(|event| event.place.node.is_none());
        Ok(Changes { keys: history.flat_map(|event| event.keys).collect(), next: page.next, more: page.more })
    }
}

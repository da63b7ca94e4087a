//! When this node last helped to decrypt or derive with each key version, for whoever is about to destroy one.

use std::collections::BTreeMap;
use std::sync::Mutex;

use symbolon_protocol::id::{KeyId, KeyVersion};
use symbolon_protocol::schema::private;
use symbolon_protocol::table::StoreFault;
use symbolon_protocol::wire::{decode, encode};

use crate::core::lock;
use crate::store::{Batch, Column, Store};

/// A time is stored once it is this much newer than the stored one, which is what a restart can lose. Milliseconds.
const PRECISION_MS: u64 = 60_000;
/// The in-memory cache is emptied when it holds this many versions.
const CAPACITY: usize = 65_536;

struct Times {
    latest_ms: u64,
    stored_ms: u64,
}

pub(crate) struct LastUses<S> {
    store: S,
    recent: Mutex<BTreeMap<(KeyId, KeyVersion), Times>>,
}

impl<S: Store> LastUses<S> {
    pub(super) fn new(store: S) -> Self {
        Self { store, recent: Mutex::default() }
    }

    /// Records a use. It is durable with the next sync.
    pub(super) fn note(&self, key: KeyId, version: KeyVersion, now_ms: u64) -> Result<(), StoreFault> {
        let mut recent = lock(&self.recent);
        if let Some(times) =
            recent.get_mut(&(key, version)).filter(|times| now_ms.abs_diff(times.stored_ms) < PRECISION_MS)
        {
            times.latest_ms = now_ms;
            return Ok(());
        }
        if recent.len() >= CAPACITY {
            recent.clear();
        }
        recent.insert((key, version), Times { latest_ms: now_ms, stored_ms: now_ms });
        let mut batch = Batch::default();
        batch.put(Column::Private, private::last_use(&key, version), encode(&now_ms));
        self.store.write(batch)
    }

    pub(crate) fn get(&self, key: KeyId, version: KeyVersion) -> Result<Option<u64>, StoreFault> {
        if let Some(times) = lock(&self.recent).get(&(key, version)) {
            return Ok(Some(times.latest_ms));
        }
        Ok(self
            .store
            .get(Column::Private, &private::last_use(&key, version))?
            .map(|bytes| decode(&bytes))
            .transpose()?)
    }
}

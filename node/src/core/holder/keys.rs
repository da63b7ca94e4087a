//! The cache of decoded keys and unsealed shares.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::error::Refusal;
use symbolon_protocol::id::{KeyId, NodeId};
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::sign::{HolderShare, KeyGroup};

use crate::core::lock;

/// Keys that are kept decoded, about 4 KiB each.
const LOADED: usize = 16_384;

/// A key as the signing path needs it.
pub(crate) struct LoadedKey {
    pub(super) core: CertificateCore,
    pub(super) group: Arc<KeyGroup>,
    pub(super) members: Arc<BTreeMap<NodeId, PublicKey>>,
    /// This node's share, or why it gives none.
    pub(super) share: Result<Arc<HolderShare>, Refusal>,
}

/// Decoded keys. An entry is valid for exactly the certificate that it was decoded from.
#[derive(Default)]
pub(crate) struct KeyCache(Mutex<BTreeMap<KeyId, Arc<LoadedKey>>>);

impl KeyCache {
    pub(super) fn get(&self, key: &KeyId) -> Option<Arc<LoadedKey>> {
        lock(&self.0).get(key).cloned()
    }

    pub(super) fn insert(&self, loaded: Arc<LoadedKey>) {
        let (mut keys, id) = (lock(&self.0), loaded.core.key);
        if keys.len() >= LOADED {
            // Ids are random, so evicting the next one is random eviction.
            let next = keys.range(id..).next().or_else(|| keys.first_key_value()).map(|(key, _)| *key);
            next.and_then(|key| keys.remove(&key));
        }
        keys.insert(id, loaded);
    }

    pub(crate) fn evict(&self, key: &KeyId) {
        lock(&self.0).remove(key);
    }

    pub(crate) fn clear(&self) {
        lock(&self.0).clear();
    }
}

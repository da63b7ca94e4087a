//! The cache of decoded keys and unsealed shares, for every scheme.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use super::arithmetic::Backend;
use super::{HolderShare, KeyGroup};
use crate::certificate::CertificateCore;
use crate::error::{ErrorCode, Refusal};
use crate::id::{KeyId, KeyVersion, NodeId};
use crate::identity::PublicKey;
use crate::memo::lock;
use crate::release::Host;

/// How many key versions are kept decoded, at about 4 KiB each.
const LOADED: usize = 16_384;

/// One epoch of a key version, decoded.
#[non_exhaustive]
pub struct LoadedKey {
    /// The public side.
    pub group: Arc<KeyGroup>,
    /// Identity keys of the roster.
    pub members: Arc<BTreeMap<NodeId, PublicKey>>,
    /// This node's share, or why it has none. It can coordinate either way.
    pub share: Result<HolderShare, Refusal>,
}

impl LoadedKey {
    /// The certificate core.
    #[must_use]
    pub fn core(&self) -> &CertificateCore {
        self.group.core()
    }

    /// This node's share.
    ///
    /// # Errors
    /// `epoch_changed` if it is no holder, `storage_failed` if the share is lost.
    pub fn share(&self) -> Result<&HolderShare, Refusal> {
        self.share.as_ref().map_err(Clone::clone)
    }
}

/// One node's loaded key versions. Nothing in it survives a restart.
pub struct Keyring {
    me: NodeId,
    backend: Backend,
    keys: Mutex<BTreeMap<(KeyId, KeyVersion), Arc<LoadedKey>>>,
}

impl Keyring {
    pub(super) fn new(me: NodeId, backend: Backend) -> Self {
        Self { me, backend, keys: Mutex::default() }
    }

    /// Decodes a key and unseals this node's share, unless both are cached. `on_load` runs if they were not.
    pub(crate) fn load(
        &self,
        host: &dyn Host,
        core: &CertificateCore,
        on_load: impl FnOnce(),
    ) -> Result<Arc<LoadedKey>, Refusal> {
        let id = (core.key, core.version);
        let known = lock(&self.keys).get(&id).cloned();
        if let Some(known) = known.filter(|known| known.core() == core) {
            return Ok(known);
        }
        let group = Arc::new(KeyGroup::with_backend(core, self.backend)?);
        let share = if core.holders.contains(&self.me) {
            host.share(core).and_then(|secret| HolderShare::of_group(self.me, secret, Arc::clone(&group)))
        } else {
            let message = format!("node {} holds no share of key `{}`", self.me, core.name);
            Err(Refusal::new(ErrorCode::EpochChanged, message))
        };
        on_load();
        let members = core.roster.iter().filter_map(|node| Some((*node, host.member_key(*node)?))).collect();
        let loaded = Arc::new(LoadedKey { group, members: Arc::new(members), share });
        let mut keys = lock(&self.keys);
        if keys.len() >= LOADED {
            // Ids are random, so evicting the next one is random eviction.
            let next = keys.range(id..).next().or_else(|| keys.first_key_value()).map(|(key, _)| *key);
            next.and_then(|key| keys.remove(&key));
        }
        keys.insert(id, Arc::clone(&loaded));
        Ok(loaded)
    }

    /// Drops every version of a key with its unsealed share; with `None`, of all keys.
    pub(super) fn unload(&self, key: Option<&KeyId>) {
        let mut keys = lock(&self.keys);
        let Some(key) = key else { return keys.clear() };
        while let Some(id) = keys.range((*key, KeyVersion::FIRST)..).next().map(|(id, _)| *id).filter(|id| id.0 == *key)
        {
            keys.remove(&id);
        }
    }
}

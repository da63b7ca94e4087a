//! The cache of decoded keys and unsealed shares, for every scheme.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use super::arithmetic::Backend;
use super::{HolderShare, KeyGroup};
use crate::base::collect::CollectMap as _;
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{KeyId, KeyVersion, NodeId};
use crate::base::identity::PublicKey;
use crate::base::memo::{insert_evicting, lock};
use crate::crypto::prf::PrfKey;
use crate::format::v1::certificate::CertificateCore;
use crate::holder::release::Host;

/// How many key versions are kept decoded, at about 2 KiB each.
const LOADED: usize = 16_384;

/// One epoch of a key version, decoded.
#[non_exhaustive]
pub struct LoadedKey {
    /// The version's public data.
    pub group: Arc<KeyGroup>,
    /// Identity keys of the roster.
    pub members: Arc<BTreeMap<NodeId, PublicKey>>,
    /// This node's share, or why it has none. It can coordinate either way.
    pub share: Result<HolderShare, Refusal>,
    /// This node's PRF keys, if the version is post-quantum and it has a share.
    pub(crate) prf_keys: Vec<PrfKey>,
    loaded_ms: u64,
}

impl LoadedKey {
    /// A key outside any keyring, whose members are unknown.
    pub(crate) fn of(share: HolderShare, prf_keys: Vec<PrfKey>) -> Self {
        Self { group: Arc::clone(share.group()), members: Arc::default(), share: Ok(share), prf_keys, loaded_ms: 0 }
    }

    /// The certificate core.
    #[must_use]
    pub fn core(&self) -> &CertificateCore {
        self.group.core()
    }

    /// The time, by this node's clock, from which new nonces are younger than the holders' shares. `committed_ms` is
    /// the state time at which the epoch was committed. The time of loading corrects for a leader whose clock is ahead.
    #[must_use]
    pub fn nonces_since_ms(&self, committed_ms: u64) -> u64 {
        self.loaded_ms.min(committed_ms)
    }

    /// This node's share.
    ///
    /// # Errors
    /// `epoch_changed` if the node is not a holder, `storage_failed` if the share is lost.
    pub fn share(&self) -> Result<&HolderShare, Refusal> {
        self.share.as_ref().map_err(Clone::clone)
    }
}

/// One node's loaded key versions. Nothing in it survives a restart.
pub struct Keyring {
    me: NodeId,
    backend: Backend,
    cache: Mutex<Cache>,
}

#[derive(Default)]
struct Cache {
    keys: BTreeMap<(KeyId, KeyVersion), Arc<LoadedKey>>,
    /// Counts calls of [`Keyring::unload`].
    unloads: u64,
    /// The members of the key that was loaded last. Most keys have the same roster, and share one copy.
    members: Arc<BTreeMap<NodeId, PublicKey>>,
}

impl Keyring {
    pub(super) fn new(me: NodeId, backend: Backend) -> Self {
        Self { me, backend, cache: Mutex::default() }
    }

    /// Decodes a key and unseals this node's share, unless both are cached.
    pub(crate) fn load(&self, host: &dyn Host, core: &CertificateCore) -> Result<Arc<LoadedKey>, Refusal> {
        let id = (core.key, core.version);
        let (known, unloads) = {
            let cache = lock(&self.cache);
            (cache.keys.get(&id).cloned(), cache.unloads)
        };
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
        let prf_keys = (share.is_ok() && core.is_post_quantum()).then(|| host.prf_keys(core));
        let (share, prf_keys) = match prf_keys.transpose() {
            Ok(keys) => (share, keys.unwrap_or_default().iter().map(PrfKey::new).collect()),
            Err(refusal) => (Err(refusal), Vec::new()),
        };
        let members = core.roster.iter().filter_map(|node| Some((*node, host.member_key(*node)?))).collect_map();
        let loaded_ms = host.now_ms();
        let mut cache = lock(&self.cache);
        if *cache.members != members {
            cache.members = Arc::new(members);
        }
        let loaded = Arc::new(LoadedKey { group, members: Arc::clone(&cache.members), share, prf_keys, loaded_ms });
        // Another thread may have erased this share meanwhile, and then it must not stay in memory.
        if cache.unloads != unloads {
            return Ok(loaded);
        }
        insert_evicting(&mut cache.keys, LOADED, id, Arc::clone(&loaded));
        Ok(loaded)
    }

    /// Drops every version of a key with its unsealed share; with `None`, of all keys.
    pub(super) fn unload(&self, key: Option<&KeyId>) {
        let Cache { keys, unloads, .. } = &mut *lock(&self.cache);
        *unloads = unloads.wrapping_add(1);
        let Some(key) = key else { return keys.clear() };
        while let Some(id) = keys.range((*key, KeyVersion::FIRST)..).next().map(|(id, _)| *id).filter(|id| id.0 == *key)
        {
            keys.remove(&id);
        }
    }
}

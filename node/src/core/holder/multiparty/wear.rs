//! Counts the signatures of each P-256 key version, so that its rotation can be advised (`docs/spec/ecdsa.md`).
//!
//! What a co-signer learns concerns the key and not one share, so a refresh does not reset the count.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::error::Refusal;
use symbolon_protocol::id::{KeyId, KeyVersion, Name};
use symbolon_protocol::internal::earlier;
use symbolon_protocol::internal::session::P256_SIGNATURES_PER_VERSION;
use symbolon_protocol::schema::private;
use symbolon_protocol::suite::KeySuite;
use symbolon_protocol::table::StoreFault;
use symbolon_protocol::wire::{decode, encode};

use crate::core::context::{NodeContext, OrStop as _};
use crate::core::lock;
use crate::core::types::Platform;
use crate::store::{Batch, Column, Store as _};

pub(super) struct Wear<P: Platform> {
    cx: Arc<NodeContext<P>>,
    /// The versions that have signed beyond the advised count since this node started. The lock also serialises the
    /// counting.
    worn: Mutex<BTreeMap<(KeyId, KeyVersion), Name>>,
}

impl<P: Platform> Wear<P> {
    pub(super) fn new(cx: Arc<NodeContext<P>>) -> Self {
        Self { cx, worn: Mutex::default() }
    }

    /// Counts signatures before their session. The sync of its usage record makes the count durable.
    pub(super) fn count(&self, core: &CertificateCore, signatures: usize) -> Result<(), Refusal> {
        // On secp256k1 the bias is 2^-128.
        if core.key.suite() != KeySuite::EcdsaP256 {
            return Ok(());
        }
        let mut worn = lock(&self.worn);
        let row = private::version_uses(&core.key, core.version);
        let stored = || -> Result<Option<u64>, StoreFault> {
            Ok(self.cx.store.get(Column::Private, &row)?.map(|bytes| decode(&bytes)).transpose()?)
        };
        let count = stored().or_stop(&self.cx)?.unwrap_or(0).saturating_add(signatures.try_into().unwrap_or(u64::MAX));
        if count >= P256_SIGNATURES_PER_VERSION {
            worn.insert((core.key, core.version), core.name.clone());
        }
        let mut batch = Batch::default();
        batch.put(Column::Private, row, encode(&count));
        self.cx.store.write(batch).or_stop(&self.cx)
    }

    /// Stops advising rotation for the versions that no longer sign.
    pub(super) fn forget_retired(&self) -> Result<(), StoreFault> {
        let worn = Vec::from_iter(lock(&self.worn).keys().copied());
        for (key, version) in worn {
            let state = self.cx.version_record(&key, version)?.map(|record| record.state_at(self.cx.now_ms()));
            if !state.map_or(Ok(false), |state| earlier::is_maintained(&self.cx.tables(), &key, version, state))? {
                lock(&self.worn).remove(&(key, version));
            }
        }
        Ok(())
    }

    /// The keys that should be rotated.
    pub(super) fn worn_keys(&self) -> BTreeSet<Name> {
        lock(&self.worn).values().cloned().collect()
    }
}

//! Counts what this node does with each key version whose uses are limited: the signatures of P-256
//! (`docs/spec/ecdsa.md`), and the attempts of ML-DSA (`docs/spec/ml-dsa.md`).
//!
//! What a co-signer learns concerns the key and not one share, so neither a refresh nor healing resets the count.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::{KeyId, KeyVersion, Name};
use symbolon_protocol::internal::earlier;
use symbolon_protocol::internal::ml_dsa::ATTEMPTS_PER_VERSION;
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

    /// Counts uses before their session, or refuses them. The sync of its usage record makes the count durable.
    pub(super) fn count(&self, core: &CertificateCore, uses: u64) -> Result<(), Refusal> {
        let (advised, most) = match core.key.suite() {
            KeySuite::EcdsaP256 => (P256_SIGNATURES_PER_VERSION, u64::MAX),
            suite if suite.is_ml_dsa() => (ATTEMPTS_PER_VERSION / 2, ATTEMPTS_PER_VERSION),
            // On secp256k1 the bias is 2^-128.
            _ => return Ok(()),
        };
        let mut worn = lock(&self.worn);
        let count = self.read(core).or_stop(&self.cx)?.saturating_add(uses);
        if count >= advised {
            worn.insert((core.key, core.version), core.name.clone());
        }
        if count > most {
            let message = format!(
                "version {} of key `{1}` has made as many signatures as is safe: run `symbolon key rotate {1}`",
                core.version, core.name
            );
            return Err(Refusal::new(ErrorCode::WrongState, message));
        }
        self.write(core, count)
    }

    /// Takes back uses that were counted, and did not happen.
    pub(super) fn refund(&self, core: &CertificateCore, uses: u64) -> Result<(), Refusal> {
        let _counting = lock(&self.worn);
        match self.read(core).or_stop(&self.cx)? {
            // The version was erased meanwhile.
            0 => Ok(()),
            count => self.write(core, count.saturating_sub(uses)),
        }
    }

    fn read(&self, core: &CertificateCore) -> Result<u64, StoreFault> {
        let stored = self.cx.store.get(Column::Private, &private::version_uses(&core.key, core.version))?;
        Ok(stored.map_or(Ok(0), |bytes| decode(&bytes))?)
    }

    fn write(&self, core: &CertificateCore, count: u64) -> Result<(), Refusal> {
        let mut batch = Batch::default();
        batch.put(Column::Private, private::version_uses(&core.key, core.version), encode(&count));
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

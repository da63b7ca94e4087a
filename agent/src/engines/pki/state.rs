//! What the PKI engine keeps in memory.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Arc, Mutex, PoisonError};

use symbolon_client::Name;
use symbolon_client::batch::batcher::Batcher;
use tokio::sync::Semaphore;

use super::issuers::Issuers;
use crate::backend::{Backend, Cache, StoreCertificate};
use crate::engines::catalog::Labels;
use crate::engines::error::Result;
use crate::engines::setback::Setback;

/// How many stored certificates are looked up at once. Callers need no token.
const LOOKUPS: usize = 4;

/// A list, and what it was made from.
pub(super) struct Signed {
    /// Those of the whole mount.
    pub(super) revocations: Arc<Labels>,
    /// When reading them began, in milliseconds.
    pub(super) read_ms: u64,
    pub(super) number: u64,
    pub(super) lifetime_s: u64,
    pub(super) renewal_s: u64,
    pub(super) expiry_s: u64,
    pub(super) der: Vec<u8>,
}

/// The last list of an issuer, and the last failure to make one.
#[derive(Default)]
pub(super) struct Slot {
    pub(super) signed: Option<Signed>,
    pub(super) failure: Setback,
    /// The last failure to read the revocations.
    pub(super) outage: Setback,
}

/// A lock for each key, with what it guards.
pub(super) struct Locks<K, V>(Mutex<HashMap<K, Arc<tokio::sync::Mutex<V>>>>);

impl<K: Hash + Eq, V: Default> Locks<K, V> {
    pub(super) async fn lock(&self, key: K) -> tokio::sync::OwnedMutexGuard<V> {
        let lock = Arc::clone(self.0.lock().unwrap_or_else(PoisonError::into_inner).entry(key).or_default());
        lock.lock_owned().await
    }
}

pub(crate) struct PkiState {
    /// By mount. Failures are kept too, since callers need no token.
    pub(super) issuers: Cache<Name, Result<Arc<Issuers>>>,
    /// By mount. Terraform, for one, makes several changes at once.
    pub(super) changes: Locks<Name, ()>,
    /// By mount, with the time in milliseconds at which reading them began.
    pub(super) revocations: Cache<Name, (u64, Arc<Labels>)>,
    /// By mount and issuer. One call at a time signs a list, since callers need no token.
    pub(super) lists: Locks<(Name, String), Slot>,
    pub(super) stores: Arc<Batcher<StoreCertificate>>,
    pub(super) lookups: Semaphore,
}

impl PkiState {
    pub(crate) fn new(backend: &Backend) -> Self {
        Self {
            issuers: Cache::default(),
            changes: Locks(Mutex::default()),
            revocations: Cache::default(),
            lists: Locks(Mutex::default()),
            stores: Batcher::new(&backend.client().without_proposals()),
            lookups: Semaphore::new(LOOKUPS),
        }
    }
}

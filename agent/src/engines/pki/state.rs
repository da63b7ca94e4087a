//! What the PKI engine keeps in memory.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Arc, Mutex, PoisonError};

use symbolon_client::Name;
use symbolon_client::batch::batcher::Batcher;
use tokio::sync::Semaphore;

use super::issuers::Issuers;
use crate::backend::{Backend, Cache, StoreCertificate};
use crate::engines::backoff::Backoff;
use crate::engines::catalog::Labels;
use crate::engines::error::Result;

/// How many stored certificates are looked up at once. It is limited because callers need no token.
const LOOKUPS: usize = 4;

/// A signed certificate revocation list (CRL), and the revocations that it was built from.
pub(super) struct Signed {
    /// The revocations of the whole mount, for all of its issuers.
    pub(super) revocations: Arc<Labels>,
    /// When the read of `revocations` began, in milliseconds since 1970.
    pub(super) read_ms: u64,
    pub(super) number: u64,
    pub(super) lifetime_s: u64,
    pub(super) renewal_s: u64,
    pub(super) expiry_s: u64,
    pub(super) der: Vec<u8>,
}

/// An issuer's latest CRL, and the last failure to sign one.
#[derive(Default)]
pub(super) struct Slot {
    pub(super) signed: Option<Signed>,
    pub(super) failure: Backoff,
    /// The last failure to read the revocations.
    pub(super) outage: Backoff,
}

/// A map whose values each have an asynchronous lock of their own.
pub(super) struct Locks<K, V>(Mutex<HashMap<K, Arc<tokio::sync::Mutex<V>>>>);

impl<K: Hash + Eq, V: Default> Locks<K, V> {
    pub(super) async fn lock(&self, key: K) -> tokio::sync::OwnedMutexGuard<V> {
        let lock = Arc::clone(self.0.lock().unwrap_or_else(PoisonError::into_inner).entry(key).or_default());
        lock.lock_owned().await
    }
}

pub(crate) struct PkiState {
    /// The issuers of each mount. Failures are cached too, because callers need no token.
    pub(super) issuers: Cache<Name, Result<Arc<Issuers>>>,
    /// Serialises the changes to each mount. Clients such as Terraform make several at once.
    pub(super) changes: Locks<Name, ()>,
    /// The revocations of each mount, with the time in milliseconds at which their read began.
    pub(super) revocations: Cache<Name, (u64, Arc<Labels>)>,
    /// The CRL of each mount and issuer. Only one call at a time signs it, because callers need no token.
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

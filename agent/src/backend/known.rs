//! What is remembered about an identity between calls.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};

use symbolon_client::Name;
use symbolon_client::delegation::Delegate;
use symbolon_client::logins::Caller;
use symbolon_client::tenants::Tenant;
use tokio::sync::OnceCell;

use super::cache::Cache;

#[derive(Default)]
pub(super) struct Known {
    /// Whether the cluster has reached state version 3, which it never leaves.
    pub(super) is_upgraded: AtomicBool,
    pub(super) version_check: Cache<(), bool>,
    /// Whether the cluster has reached state version 4, which it never leaves.
    pub(super) has_pki_records: AtomicBool,
    pub(super) pki_check: Cache<(), bool>,
    pub(super) caller: Cache<(), Arc<Caller>>,
    /// The tenant that a majority of the voters last confirmed.
    pub(super) tenant: Mutex<Option<Option<Tenant>>>,
    /// Caches the majority's answer, by the tenant that `caller` names, which fewer voters may have confirmed.
    pub(super) tenant_check: Cache<Option<Name>, Option<Tenant>>,
    /// Whom a delegated session acts for, which never changes.
    pub(super) delegate: OnceCell<Arc<Delegate>>,
}

impl Known {
    pub(super) fn of_session() -> Self {
        Self { is_upgraded: AtomicBool::new(true), caller: Cache::about_session(), ..Self::default() }
    }
}

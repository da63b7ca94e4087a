//! What the database engine keeps in memory.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use symbolon_client::Name;
use symbolon_client::secrets::{Secret, SecretPath};

use super::connection::Connection;
use super::postgres::Pool;
use crate::backend::Cache;

/// An open connection.
pub(super) struct Database {
    pub(super) mount: Name,
    pub(super) path: SecretPath,
    pub(super) settings: Connection,
    pub(super) pool: Pool,
}

/// By the path of the connection's secret.
#[derive(Default)]
pub(super) struct Pools(Mutex<HashMap<SecretPath, Arc<Database>>>);

impl Pools {
    pub(super) fn lock(&self) -> std::sync::MutexGuard<'_, HashMap<SecretPath, Arc<Database>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Default)]
pub(crate) struct DatabaseState {
    pub(super) secrets: Cache<SecretPath, Arc<Secret>>,
    pub(super) pools: Pools,
}

//! Logins under an owner's auth mounts (`docs/vault-access.md`). The agent checks the credential against the role, and opens
//! a delegated session with the owner's identity. The credential goes no further.

pub(crate) mod approle;
pub(crate) mod entity;
pub(crate) mod jwt;
pub(crate) mod kubernetes;
pub(crate) mod lifetime;
mod login;
mod servers;
pub(crate) mod settings;

use std::collections::HashSet;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};

use symbolon_client::delegation::Stored;
use symbolon_client::{Error, Name};
use symbolon_protocol::id::Digest;
use tokio::sync::Semaphore;

pub(crate) use self::login::{Granted, Mount, Role};
pub(crate) use self::servers::Servers;
use super::login::limiter::Limits;
use crate::backend::Cache;
use crate::base::config::IssuerSettings;

/// The most concurrent lookups of unknown roles and secret ids. A failure counts only once its lookup ends, so this
/// bounds how far concurrent logins can exceed the limit.
const SEARCHES: usize = 16;

/// A mount, and the name or role id that a login gives.
type RoleKey = (Name, String);

#[derive(PartialEq, Eq, Hash)]
enum Sought {
    Role(RoleKey),
    SecretId(Digest),
}

/// The state that all logins of one owner share.
pub(crate) struct Methods {
    pub(crate) servers: Servers,
    mounts: Cache<(), Arc<Vec<Stored>>>,
    roles: Cache<RoleKey, Arc<Stored>>,
    /// The roles that were found, and the secret ids that were accepted, when they were last sought.
    known: Mutex<HashSet<Sought>>,
    searches: Semaphore,
    limits: Limits,
    /// Whether the cluster has reached state version 5, which it never leaves.
    has_entities: AtomicBool,
    version_check: Cache<(), bool>,
    accessors: Cache<Name, String>,
}

impl Methods {
    pub(super) fn new(issuers: Vec<IssuerSettings>) -> Result<Self, Error> {
        Ok(Self {
            servers: Servers::new(issuers)?,
            mounts: Cache::default(),
            roles: Cache::default(),
            known: Mutex::default(),
            searches: Semaphore::new(SEARCHES),
            limits: Limits::default(),
            has_entities: AtomicBool::new(false),
            version_check: Cache::default(),
            accessors: Cache::default(),
        })
    }
}

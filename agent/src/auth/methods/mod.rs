//! Logins under an owner's auth mounts (`docs/vault-access.md`). The agent checks the credential against the role, and opens
//! a delegated session with the owner's identity. The credential goes no further.

pub(crate) mod approle;
pub(crate) mod jwt;
pub(crate) mod kubernetes;
mod login;
mod servers;
pub(crate) mod settings;

use std::collections::HashSet;
use std::sync::{Arc, Mutex};

use symbolon_client::delegation::Stored;
use symbolon_client::{Error, Name};
use symbolon_protocol::id::Digest;

pub(crate) use self::login::{Granted, Mount, Role};
pub(crate) use self::servers::Servers;
use super::login::limiter::Limiter;
use crate::backend::Cache;
use crate::base::config::IssuerSettings;

/// A mount, and what a login calls a role.
type RoleKey = (Name, String);

#[derive(PartialEq, Eq, Hash)]
enum Sought {
    Role(RoleKey),
    SecretId(Digest),
}

/// What the logins of one owner share.
pub(crate) struct Methods {
    pub(crate) servers: Servers,
    mounts: Cache<(), Arc<Vec<Stored>>>,
    roles: Cache<RoleKey, Arc<Stored>>,
    /// What was found before.
    known: Mutex<HashSet<Sought>>,
    failures: Limiter,
    /// Counts the failed calls to issuers and API servers.
    calls: Limiter,
}

impl Methods {
    pub(super) fn new(issuers: Vec<IssuerSettings>) -> Result<Self, Error> {
        Ok(Self {
            servers: Servers::new(issuers)?,
            mounts: Cache::default(),
            roles: Cache::default(),
            known: Mutex::default(),
            failures: Limiter::default(),
            calls: Limiter::default(),
        })
    }
}

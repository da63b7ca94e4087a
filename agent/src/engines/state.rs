//! The agent's own identity, and what the engines keep in memory.

use std::sync::Arc;

use symbolon_client::Name;
use symbolon_client::logins::Owner;
use symbolon_client::mounts::{Mount, MountPage};
use symbolon_protocol::limits::TAG_BYTES;

use super::backoff::Backoff;
use super::catalog::Labels;
use super::database::state::DatabaseState;
use super::error::{Error, Result, own};
use super::pki::state::PkiState;
use crate::backend::{Age, Backend, Cache};
use crate::base::config::EngineSettings;

/// The agent's own access to the cluster, and what it has read through that.
pub(crate) struct Engines {
    pub(crate) backend: Arc<Backend>,
    pub(super) settings: EngineSettings,
    mounts: Cache<Name, Mount>,
    /// Catalog entries, by name.
    entries: Cache<Name, Arc<Labels>>,
    /// By role and caller.
    deputies: Cache<(String, String), Arc<Backend>>,
    /// Callers without a token look up their mounts one at a time.
    public_lookups: tokio::sync::Mutex<Backoff>,
    /// The public keys of SSH mounts, by key. Failures are kept too, since callers need no token.
    pub(super) ssh_keys: Cache<Name, Result<String>>,
    pub(super) pki: PkiState,
    pub(super) database: DatabaseState,
}

impl Engines {
    pub(crate) fn new(backend: Arc<Backend>, settings: EngineSettings) -> Self {
        let (mounts, entries, deputies, public_lookups, ssh_keys, database) = Default::default();
        let pki = PkiState::new(&backend);
        Self { backend, settings, mounts, entries, deputies, public_lookups, ssh_keys, pki, database }
    }

    pub(super) async fn mount(&self, path: &str, age: Age) -> Result<Mount> {
        let missing = || Error::no_route(path);
        let path = Name::new(path).map_err(|_| missing())?;
        let ask = || async {
            let page = self.backend.client().by_majority().mounts(path.as_str()).await?;
            Ok(page.mounts.into_iter().find(|mount| mount.path == path))
        };
        self.mounts.get(&path, age, ask).await.map_err(own)?.ok_or_else(missing)
    }

    /// All mounts, for callers without a token. One list for all paths keeps them from causing a query with each call.
    pub(crate) async fn public_mounts(&self) -> Result<Arc<MountPage>> {
        self.backend.mounts("", Age::Recent).await.map_err(own)
    }

    /// The mount at `path`, for callers without a token, according to a majority of the voters.
    pub(crate) async fn public_mount(&self, path: &Name) -> Result<Mount> {
        // Only an outage concerns the other mounts too.
        let lookup = async {
            match self.mount(path.as_str(), Age::Recent).await {
                Err(error) if error.kind.is_server_error() => Err(error),
                found => Ok(found),
            }
        };
        self.public_lookups.lock().await.attempt(Age::Recent, lookup).await?
    }

    /// The labels of a catalog entry; none if it does not exist, or the agent may not see it.
    pub(super) async fn entry(&self, name: &Name, age: Age) -> Result<Option<Arc<Labels>>> {
        let ask = || async {
            Ok(self.backend.client().by_majority().catalog_entry(name).await?.map(|entry| Arc::new(entry.labels)))
        };
        self.entries.get(name, age, ask).await.map_err(own)
    }

    /// The agent's access, with requests that name a role and the caller that they are made for.
    pub(super) async fn deputy(&self, role: &str, caller: &Owner) -> Result<Arc<Backend>> {
        let cut = |text: &str| text.get(..text.floor_char_boundary(TAG_BYTES)).unwrap_or_default().to_owned();
        let role = cut(role);
        let caller = cut(&caller.label());
        let attributes =
            [("vault.role", &role), ("vault.caller", &caller)].map(|(name, value)| (name.to_owned(), value.clone()));
        let make = || async { Ok(Some(self.backend.with_attributes(attributes.into()))) };
        Ok(self.deputies.get(&(role, caller), Age::Recent, make).await?.unwrap_or_else(|| Arc::clone(&self.backend)))
    }
}

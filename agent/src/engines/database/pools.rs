//! Opens the pool of a connection, and replaces it when the connection's settings change.

use std::sync::Arc;

use symbolon_client::Name;
use symbolon_client::secrets::SecretPath;
use symbolon_client::tenants::Tenant;

use super::connection::Connection;
use super::postgres::{Borrowed, Pool, Session};
use super::records::Folder;
use super::server::Server;
use super::state::Database;
use crate::backend::Age;
use crate::engines::error::{Error, Result};
use crate::engines::settings::Settings as _;
use crate::engines::state::Engines;

/// Each follows a change of the stored passwords.
const LOGIN_RETRIES: u32 = 5;

pub(super) fn unknown(name: &Name) -> Error {
    Error::bad(format!("failed to find entry for connection with name: \"{name}\""))
}

impl Engines {
    pub(super) async fn server(&self, mount: &Name, settings: &Connection) -> Result<Server> {
        let has_tenant = match Tenant::owning(mount.as_str()) {
            Some(tenant) => self.backend.client().by_majority().mounts(tenant.name().as_str()).await?.is_tenant,
            None => false,
        };
        settings.server(&self.settings, has_tenant)
    }

    pub(super) async fn open_database(&self, mount: &Name, name: &Name) -> Result<Arc<Database>> {
        let path = Folder::Connections.path(mount, name)?;
        let Some(secret) = self.secret(&path, Age::Recent).await? else {
            self.database.pools.lock().remove(&path);
            return Err(unknown(name));
        };
        let settings = Connection::parse(&secret.value)?;
        let is_current = |open: &Arc<Database>| open.settings == settings;
        if let Some(open) = self.database.pools.lock().get(&path).cloned().filter(is_current) {
            return Ok(open);
        }
        let pool = Pool::new(self.server(mount, &settings).await?, settings.max_open_connections);
        let mut pools = self.database.pools.lock();
        let open = pools.remove(&path).filter(is_current);
        let open =
            open.unwrap_or_else(|| Arc::new(Database { mount: mount.clone(), path: path.clone(), settings, pool }));
        pools.insert(path, Arc::clone(&open));
        Ok(open)
    }

    pub(super) async fn session<'a>(&self, database: &'a Database) -> Result<Borrowed<'a>> {
        let Database { mount, path, settings, pool } = database;
        pool.session(|error| self.retry_login(mount, path, settings, error)).await
    }

    /// Follows a login that failed with `error`, since a rotation may have replaced the password after `settings` were read.
    pub(super) async fn retry_login(
        &self,
        mount: &Name,
        path: &SecretPath,
        settings: &Connection,
        mut error: Error,
    ) -> Result<Session> {
        let mut tried = settings.clone();
        for _ in 0..LOGIN_RETRIES {
            let Ok(Some(secret)) = self.secret(path, Age::Fresh).await else { break };
            let current = Connection::parse(&secret.value)?;
            // The call was checked against the other settings, and its session joins their pool.
            if !current.is_rotation_of(&tried) {
                break;
            }
            match self.server(mount, &current).await?.connect().await {
                Ok((session, _)) => return Ok(session),
                Err(next) => error = next,
            }
            tried = current;
        }
        Err(error)
    }
}

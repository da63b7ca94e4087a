//! Opens the pool of a connection, and replaces it when the connection's settings change.

use std::sync::Arc;

use symbolon_client::Name;
use symbolon_client::tenants::Tenant;

use super::connection::Connection;
use super::postgres::Pool;
use super::records::Folder;
use super::server::Server;
use super::state::Database;
use crate::backend::Age;
use crate::engines::error::{Error, Result};
use crate::engines::settings::Settings as _;
use crate::engines::state::Engines;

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
        let open = open.unwrap_or_else(|| Arc::new(Database { settings, pool }));
        pools.insert(path, Arc::clone(&open));
        Ok(open)
    }
}

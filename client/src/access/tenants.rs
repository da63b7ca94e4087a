//! Tenants: the keys and secrets below a short name, and the clients that are confined to them. They need state version 3.

use std::collections::BTreeMap;

use symbolon_protocol::id::Name;
use symbolon_protocol::identity::PublicKey;
pub use symbolon_protocol::request::Tenant;
use symbolon_protocol::request::TenantCommand;

use crate::access::policies::AccessChange;
use crate::base::error::Error;
use crate::transport::client::Client;

/// # Tenants
impl Client {
    /// Adds a tenant.
    ///
    /// # Errors
    /// `already_exists`, and the [general errors](Client#the-error-table) of a change.
    pub async fn add_tenant(&self, tenant: &Tenant) -> Result<AccessChange, Error> {
        self.change_access(tenant.name(), TenantCommand::Add(tenant.clone())).await
    }

    /// Removes a tenant. Its keys and secrets stay.
    ///
    /// # Errors
    /// `not_found`; `wrong_state` while it has clients or login roles; and the [general errors](Client#the-error-table)
    /// of a change.
    pub async fn remove_tenant(&self, tenant: &Tenant) -> Result<AccessChange, Error> {
        self.change_access(tenant.name(), TenantCommand::Remove(tenant.clone())).await
    }

    /// Every tenant, with the time at which it was added in milliseconds since 1970.
    ///
    /// # Errors
    /// The [general errors](Client#the-error-table) of a read.
    pub async fn tenants(&self) -> Result<BTreeMap<Tenant, u64>, Error> {
        self.query_majority("list of tenants", self.prepare(TenantCommand::List)?).await
    }

    /// Confines a client to a tenant, and registers it without roles if it is new.
    ///
    /// # Errors
    /// `not_found` for the tenant; `already_exists` if the client is in it; and the
    /// [general errors](Client#the-error-table) of a change.
    pub async fn add_to_tenant(&self, tenant: &Tenant, name: &Name, key: PublicKey) -> Result<AccessChange, Error> {
        self.change_access(name, TenantCommand::AddClient { name: name.clone(), key, tenant: tenant.clone() }).await
    }
}

//! Commands about tenants.

use super::properties::{About, Access, Effect, Properties, row};
use super::{Area, Description, Path, Role};
use crate::base::error::Refusal;
use crate::base::id::Name;
use crate::base::identity::PublicKey;
use crate::model::event_kind::Kind;
use crate::model::tenant::Tenant;

/// A command about tenants.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum TenantCommand {
    /// Adds a tenant.
    Add(Tenant),
    /// Removes a tenant that has no clients or login roles. Its keys and secrets stay.
    Remove(Tenant),
    /// Asks for every tenant, with the state time at which it was added.
    List,
    /// Registers a client without roles, unless it exists, and confines it to a tenant.
    AddClient {
        /// The client's name.
        name: Name,
        /// The client's identity.
        key: PublicKey,
        /// The tenant.
        tenant: Tenant,
    },
}
crate::wire_enum!(TenantCommand { 1 => Add(tenant), 2 => Remove(tenant), 3 => List, 4 => AddClient { name, key, tenant } });

impl Area for TenantCommand {
    fn properties(&self) -> Properties {
        let change = |name| row(name, Path::Ordered, About::Cluster, Effect::Withdraws, Access::Roles(&[]));
        match self {
            Self::Add(_) => change("add tenant"),
            Self::Remove(_) => change("remove tenant"),
            Self::AddClient { .. } => change("add client to tenant").decided_as("add client"),
            Self::List => {
                row("list tenants", Path::Read, About::Cluster, Effect::Neutral, Access::Roles(&[Role::Auditor]))
                    .decided_as("list clients")
            }
        }
    }

    fn check(&self) -> Result<(), Refusal> {
        Ok(())
    }

    fn describe(&self) -> Description {
        match self {
            Self::Add(tenant) | Self::Remove(tenant) => {
                Description::new(format!("tenant `{tenant}`")).naming(tenant.name())
            }
            Self::AddClient { name, key, tenant } => {
                Description::new(format!("client `{name}` with identity {key}, in tenant `{tenant}`")).naming(name)
            }
            Self::List => Description::default(),
        }
    }

    fn event(&self) -> Option<Kind> {
        match self {
            Self::Add(_) | Self::Remove(_) => Some(Kind::PolicyChanged),
            Self::AddClient { .. } => Some(Kind::ClientChanged),
            Self::List => None,
        }
    }
}

//! Who may do what, as one value that can be compared and hashed.

use std::collections::{BTreeMap, BTreeSet};

use super::edit::{Delta, Edit};
use crate::base::id::{Digest, Name};
use crate::base::identity::{PublicKey, tagged_hash};
use crate::base::wire::encode;
use crate::command::request::{DataGrant, Grant, LoginRole};
use crate::model::tenant::Tenant;

/// A client's groups, roles and linked subjects.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClientAccess {
    /// The client's groups, including that of its tenant.
    pub groups: BTreeSet<Name>,
    /// The client's roles on keys.
    pub grants: BTreeSet<Grant>,
    /// The client's roles for encryption, derivation and secrets.
    pub data_grants: BTreeSet<DataGrant>,
    /// The subjects that the client logs in as.
    pub subjects: BTreeSet<String>,
}
crate::wire_struct!(ClientAccess { groups, grants, data_grants, subjects });

impl ClientAccess {
    /// The client's grants of the roles `admin` and `operator`, which are part of the signed membership.
    #[must_use]
    pub fn steward_grants(&self) -> BTreeSet<Grant> {
        self.grants.iter().filter(|grant| grant.role.is_steward()).cloned().collect()
    }
}

/// A registered client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientEntry {
    /// The client's identity.
    pub key: PublicKey,
    /// The client's roles, groups and subjects.
    pub access: ClientAccess,
}
crate::wire_struct!(ClientEntry { key, access });

/// Everything that an atomic change can edit. Second credentials, secret ids, sessions and shared secrets are not
/// included.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AccessState {
    /// The tenants.
    pub tenants: BTreeSet<Tenant>,
    /// The clients, by name.
    pub clients: BTreeMap<Name, ClientEntry>,
    /// The login roles, by name.
    pub login_roles: BTreeMap<Name, LoginRole>,
    /// The texts of the stored policies, by name.
    pub policies: BTreeMap<Name, String>,
}
crate::wire_struct!(AccessState { tenants, clients, login_roles, policies });

impl AccessState {
    /// The hash of the access state.
    #[must_use]
    pub fn digest(&self) -> Digest {
        tagged_hash("symbolon/access-state/v1", &encode(self))
    }

    /// One edit for each entry that differs in `target`, in the only order that the cluster accepts.
    #[must_use]
    pub fn edits_to(&self, target: &Self) -> Vec<Edit> {
        (target.tenants.difference(&self.tenants).cloned().map(Edit::AddTenant))
            .chain(self.tenants.difference(&target.tenants).cloned().map(Edit::RemoveTenant))
            .chain(Delta::between(&self.clients, &target.clients).map(Edit::Client))
            .chain(Delta::between(&self.login_roles, &target.login_roles).map(Edit::LoginRole))
            .chain(Delta::between(&self.policies, &target.policies).map(Edit::Policy))
            .collect()
    }

    /// The access state after `edits`.
    #[must_use]
    pub fn after(&self, edits: &[Edit]) -> Self {
        let mut state = self.clone();
        for edit in edits {
            match edit {
                Edit::AddTenant(tenant) => _ = state.tenants.insert(tenant.clone()),
                Edit::RemoveTenant(tenant) => _ = state.tenants.remove(tenant),
                Edit::Client(delta) => delta.apply_to(&mut state.clients),
                Edit::LoginRole(delta) => delta.apply_to(&mut state.login_roles),
                Edit::Policy(delta) => delta.apply_to(&mut state.policies),
            }
        }
        state
    }
}

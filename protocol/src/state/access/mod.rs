//! Who may do what: clients, roles, policies and approvals.

pub(crate) mod changes;
pub(crate) mod clients;
pub(crate) mod consents;
pub mod data_grants;
pub(crate) mod delegation;
pub(crate) mod evaluation;
pub(crate) mod identities;
pub mod login_roles;
pub mod policies;
pub mod policy;
pub mod principals;
pub mod proposals;
pub(crate) mod removals;
pub(crate) mod rights;
pub(crate) mod seats;
pub mod sessions;
pub(crate) mod signing;
pub(crate) mod suspensions;
pub(crate) mod tenants;

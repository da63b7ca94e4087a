//! Who may do what.
//!
//! - `clients`, `data_grants`, `policies` and `tenants`: identities, their roles, and the rules over them.
//! - `registry` joins what those say about each client.
//! - `configuration` reads all rules at once, and changes access atomically.
//! - `logins` and `oidc`: sessions for those who have no identity of their own.
//! - `approvals`: requests that wait for others.
//! - `mounts`, `pki` and `leases`: what agents keep in the cluster.

#[doc(hidden)]
pub mod oidc;
#[doc(hidden)]
pub mod pki;

// In the order of their sections on the page of `Client`.
pub mod logins;

pub(crate) mod approvals;
pub(crate) mod clients;
mod configuration;
pub(crate) mod data_grants;
#[doc(hidden)]
pub mod delegation;
pub(crate) mod policies;
pub(crate) mod registry;
pub mod tenants;
mod vault_names;

pub mod mounts;

pub mod leases;
mod web;

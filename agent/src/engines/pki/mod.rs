//! The PKI engine: a mount's issuer, roles, certificates and revocations.
//!
//! A mount has one issuer, and keeps no record of the certificates that it issues.

pub(crate) mod certificates;
pub(super) mod expiry;
mod issuance;
pub(crate) mod issuer;
mod leaf_key;
mod lookup;
mod request;
pub(crate) mod revocation;
pub(crate) mod role;
pub(crate) mod setup;
pub(super) mod state;

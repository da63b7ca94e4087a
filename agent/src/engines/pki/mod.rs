//! The PKI engine: a mount's issuers, roles, certificates and revocations.
//!
//! - `records` and `config` are what a mount stores about itself, and `issuers` is all of that as it was read.
//! - `change` writes it back, for `setup`, which adds issuers, and for `management`.
//! - `predecessors` keeps a CA's new certificate in line with its earlier ones, and `usability` warns of what will not work.
//! - `certificates` and `issuance` issue with an `issuer`, by a `role`; `store` keeps what was issued.
//! - `revocation` and `lists` take it back, and `tidy` forgets what has expired.

pub(crate) mod certificates;
mod change;
pub(crate) mod config;
mod constraints;
mod critical;
pub(crate) mod documents;
pub(super) mod expiry;
mod issuance;
mod issuer;
pub(crate) mod issuers;
mod leaf_key;
mod lists;
pub(crate) mod management;
mod predecessors;
mod records;
mod request;
pub(crate) mod revocation;
pub(crate) mod role;
pub(crate) mod setup;
pub(super) mod state;
pub(crate) mod store;
pub(crate) mod tidy;
mod usability;

//! Custodians, backups and restores.

pub(crate) mod additions;
pub mod backups;
pub(crate) mod coverage;
pub mod custody;
pub(crate) mod inclusions;
pub(crate) mod increment;
pub(crate) mod journal;
pub mod restore;
pub mod secrets;
pub(crate) mod service;
pub mod snapshot;
pub(crate) mod statuses;
pub(crate) mod tables;
pub(crate) mod tenancy;
pub mod updates;

//! What every layer uses: the configuration, secret files, sockets, metrics, the audit log, the fields of requests and the parameter tables.
//!
//! Nothing here talks to the cluster.

pub(crate) mod audit;
pub(crate) mod calls;
pub(crate) mod config;
pub(crate) mod error;
pub(crate) mod exposure;
pub(crate) mod fields;
pub(crate) mod files;
pub(crate) mod metrics;
pub(crate) mod parameters;
pub(crate) mod pem;
pub(crate) mod random;
pub(crate) mod socket;
pub(crate) mod stacks;

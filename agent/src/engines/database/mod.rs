//! The database engine, for PostgreSQL: connections, roles, and the leases of users.
//!
//! Connections and roles are secrets of the cluster, below `@MOUNT/`.

pub(crate) mod administration;
mod connection;
mod connection_string;
mod handshake;
pub(crate) mod leases;
mod pools;
mod postgres;
pub(crate) mod records;
pub(crate) mod revocation;
mod role;
mod server;
pub(super) mod state;
mod statements;
mod strays;
pub(crate) mod sweeper;
mod tls;

//! The records of suspended and removed clients.

use crate::base::id::Name;
use crate::base::identity::PublicKey;

/// The suspension of a client.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Suspension {
    /// The client.
    pub client: Name,
    /// The administrator that suspended the client.
    pub by: Name,
    /// When the client was suspended, in milliseconds since 1970.
    pub since_ms: u64,
}
crate::wire_struct!(Suspension { client, by, since_ms });

/// An identity of a client that was removed.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct RemovedClient {
    /// The identity.
    pub key: PublicKey,
    /// The name that the client had.
    pub name: Name,
    /// Who asked for the removal.
    pub by: Name,
    /// When the client was registered, in milliseconds since 1970.
    pub added_ms: u64,
    /// When the client was removed, in milliseconds since 1970.
    pub removed_ms: u64,
}
crate::wire_struct!(RemovedClient { key, name, by, added_ms, removed_ms });

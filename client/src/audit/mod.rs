//! The audit log: what was done in the cluster, and proofs of it that need no cluster (`docs/spec/audit.md`).
//!
//! - Calls of [`Client`](crate::Client): the log key, records, events, checkpoints and proofs. What a node shows as proved was
//!   checked here; a page of records is one node's claim.
//! - [`archive`]: archives of a node's usage log, and trimming it.
//! - [`offline`]: files with proofs, verified with the key of the log alone.
//! - [`revocations`]: the signed list of revoked key versions.
//! - [`search`]: one search of all uses, in the usage logs of all nodes and in archives.
//! - [`rights`]: who may take an action.
//! - [`stores`]: whether the stores of all nodes are as the nodes wrote them.
//! - [`uses`]: recent uses of keys, from all nodes.

pub mod offline;

// In the order of their sections on the page of `Client`.
mod log;

mod confirmed;
pub(crate) mod events;
pub mod search;
pub mod uses;

pub mod revocations;

pub mod archive;
pub mod stores;

pub mod rights;

pub use self::log::SignedCheckpoint;

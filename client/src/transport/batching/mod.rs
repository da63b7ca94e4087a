//! Three ways in which concurrent calls share work.
//!
//! - `batcher` merges calls for one key into one request, above failover.
//! - `envelopes` packs separate requests for one node into one message, below failover. They wait in the `outbox`.
//! - `shared_queries` lets readers of secrets share a query.
//!
//! The first two keep their calls in a `queue`.

#[doc(hidden)] // shared with the agent
pub mod batcher;
mod envelopes;
pub(crate) mod outbox;
mod queue;
pub(crate) mod shared_queries;

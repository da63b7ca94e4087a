//! The `Client`, and how its requests reach the cluster. The layers above add their calls to it.
//!
//! - `connect`: a client's configuration. `client`: its state and handles.
//! - `link`: the connection to one node.
//! - `call`: one signed request, sent to node after node until a reply verifies.
//! - `batching`: concurrent calls that share a request. `admission`: load shedding.
//! - `barrier`: the proof of a change, and whether a withdrawal is enforced.

pub(crate) mod admission;
pub mod barrier;
pub(crate) mod batching;
pub(crate) mod connect;
pub(crate) mod link;

// In the order of their sections on the page of `Client`.
pub(crate) mod client;

pub(crate) mod call;
pub(crate) mod vouching;

//! Making and verifying signatures.
//!
//! `sign` makes one request, `approved` first asks for approvals, `many` signs a stream, and `batch` merges concurrent callers.
//! `verify` needs no cluster. `tls` signs a server's handshakes.

pub mod batch;
pub mod tls;
pub mod verify;

// In the order of their sections on the page of `Client`.
pub(crate) mod sign;

pub(crate) mod many;

pub(crate) mod approved;

//! Making and verifying signatures.
//!
//! `sign` makes one request, `approved` first asks for approvals, `many` signs a stream, and `batch` merges concurrent callers.
//! `verify` needs no cluster. `tls` signs a server's handshakes.

pub(crate) mod approved;
pub mod batch;
pub(crate) mod many;
pub(crate) mod sign;
pub mod tls;
pub mod verify;

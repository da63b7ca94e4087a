//! The network layer of Symbolon: gRPC services, TLS, and HTTP helpers. It decides no client's permissions.
//!
//! - [`v1`]: messages and services generated from `proto/symbolon/v1` for clients and for peers.
//! - [`tls`]: certificates made from node identities, pinned in both directions; TLS 1.3 only, post-quantum between
//!   nodes.
//! - [`identity_file`]: the files of the identities that nodes and clients present.
//! - [`serve`]: an accept loop with timeouts and limits.
//! - [`anonymous`]: the memory budget of connections that have not authenticated.
//! - [`connect`]: name resolution, and the channel for clients and peers.
//! - [`strict`]: the preamble by which a node of a strict cluster vouches for a connection.
//! - [`stream`]: the server side of streamed signing requests.
//! - [`dispatch`]: calls that run on another runtime than their connection.
//! - [`bootstrap`]: how a caller without the genesis file shows that it knows the cluster id.
//! - [`scrub`]: the audit finding that reports a damaged store.
//! - [`http`]: metrics and webhooks.
//! - [`convert`]: a [`Refusal`](symbolon_protocol::error::Refusal) as a gRPC status and back.
//!
//! Everything inside a `bytes` field has the canonical encoding of `symbolon_protocol::wire`, and is decoded with that
//! module by its receiver.

/// Generated from `proto/symbolon/v1`.
#[allow(
    missing_docs,
    unreachable_pub,
    clippy::all,
    clippy::pedantic,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "generated code is not ours to tidy"
)]
pub mod v1 {
    tonic::include_proto!("symbolon.v1");
}

pub mod anonymous;
pub mod bootstrap;
mod codec;
pub mod connect;
pub mod convert;
pub mod dispatch;
pub mod http;
pub mod identity_file;
pub mod scrub;
pub mod serve;
pub mod stream;
pub mod strict;
pub mod tls;

/// Oldest protocol version that this release speaks, to clients and to peers.
pub const PROTOCOL_VERSION_OLDEST: u32 = 1;
/// Newest protocol version that this release speaks, to clients and to peers.
pub const PROTOCOL_VERSION_NEWEST: u32 = 1;

/// The newest protocol version that both sides speak; none when the ranges do not meet.
#[must_use]
pub fn negotiate(theirs_oldest: u32, theirs_newest: u32) -> Option<u32> {
    let newest = theirs_newest.min(PROTOCOL_VERSION_NEWEST);
    (newest >= theirs_oldest.max(PROTOCOL_VERSION_OLDEST)).then_some(newest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_common_version_is_chosen() {
        assert_eq!(negotiate(1, 1), Some(1));
        assert_eq!(negotiate(0, 7), Some(PROTOCOL_VERSION_NEWEST));
        assert_eq!(negotiate(PROTOCOL_VERSION_NEWEST + 1, PROTOCOL_VERSION_NEWEST + 3), None);
        assert_eq!(negotiate(0, 0), None);
        assert_eq!(negotiate(1, 0), None, "a range that is upside down");
    }
}

//! The usage log: a hash chain of a holder's decisions on requests. A record is durable before the contribution is
//! released.

use super::request::{Command, RequestBody, SignedRequest};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{Digest, Epoch, KeyId, KeyVersion, NodeId};
use crate::base::identity::tagged_hash;
use crate::base::wire::{decode, encode};

/// One decision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UsageRecord {
    /// The sequence number. Starts at 1 and has no gaps.
    pub sequence: u64,
    /// The node's clock, milliseconds since 1970.
    pub time_ms: u64,
    /// The request, body and signatures.
    pub request: SignedRequest,
    /// The coordinator.
    pub coordinator: NodeId,
    /// The error code of a refusal, or `None` if a contribution was released.
    pub refused: Option<ErrorCode>,
    /// The message of a refusal. Empty if a contribution was released.
    pub reason: String,
    /// The key, version and epoch that were used.
    pub used: Option<(KeyId, (KeyVersion, Epoch))>,
    /// The hash of the previous record, or zeros for the first.
    pub previous: Digest,
}
crate::wire_struct!(UsageRecord { sequence, time_ms, request, coordinator, refused, reason, used, previous });

/// The `previous` hash of the first record.
pub const NO_RECORD: Digest = Digest::from_bytes([0; 32]);

impl UsageRecord {
    /// The request body, or `None` if it does not decode.
    #[must_use]
    pub fn body(&self) -> Option<RequestBody> {
        decode(&self.request.body.0).ok()
    }
    /// The request body, whatever its command, or `None` if it does not decode.
    #[must_use]
    pub fn command(&self) -> Option<RequestBody<Command>> {
        self.request.unverified_body().ok()
    }
    /// The record's hash, which the next record chains to.
    #[must_use]
    pub fn digest(&self) -> Digest {
        Self::digest_of(&encode(self))
    }
    /// The hash of an encoded record.
    #[must_use]
    pub fn digest_of(encoded: &[u8]) -> Digest {
        tagged_hash("symbolon/usage/v1", encoded)
    }
}

/// A decision that has not been appended to the log yet.
#[derive(Debug, Clone, Copy)]
pub struct Decision<'a> {
    /// The node's clock, milliseconds since 1970.
    pub now_ms: u64,
    /// The client's request.
    pub request: &'a SignedRequest,
    /// The coordinator.
    pub coordinator: NodeId,
    /// The refusal, or `None` if the request was granted.
    pub refused: Option<&'a Refusal>,
    /// The key, version and epoch of a grant.
    pub used: Option<(KeyId, (KeyVersion, Epoch))>,
}

impl Decision<'_> {
    /// Builds the record that follows the one with this sequence number and hash.
    #[must_use]
    pub fn record(&self, (sequence, previous): (u64, Digest)) -> UsageRecord {
        UsageRecord {
            sequence: sequence.saturating_add(1),
            time_ms: self.now_ms,
            request: self.request.clone(),
            coordinator: self.coordinator,
            refused: self.refused.map(|refusal| refusal.code),
            reason: self.refused.map(|refusal| refusal.message.clone()).unwrap_or_default(),
            used: self.used,
            previous,
        }
    }
}

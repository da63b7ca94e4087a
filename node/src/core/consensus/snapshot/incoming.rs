//! Validation of an incoming snapshot, before any of it reaches Raft or the tables.

use std::collections::BTreeMap;

use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::history::Head;
use symbolon_protocol::id::{ClusterId, NodeId};
use symbolon_protocol::identity::{PublicKey, Signature};
use symbolon_protocol::limits;
use symbolon_protocol::membership::{endorsers, is_majority};
use symbolon_protocol::wire::Bytes;

use super::Snapshot;
use crate::core::consensus::misbehaved;
use crate::core::types::RaftVote;

const MAX_CHUNKS: u64 = limits::SNAPSHOT_BYTES / (limits::SNAPSHOT_CHUNK_BYTES as u64 / 2) + 1;

/// The progress of a snapshot transfer.
#[derive(Debug)]
pub(super) struct Incoming {
    pub(super) from: NodeId,
    pub(super) vote: RaftVote,
    pub(super) snapshot: Snapshot,
    pub(super) head: Head,
    next: u64,
    bytes: u64,
    /// The last key received. Keys must ascend.
    last: Option<Vec<u8>>,
    /// When the transfer last made progress, Unix milliseconds.
    pub(super) progress_ms: u64,
    /// Set while Raft installs the complete snapshot, which keeps the slot occupied.
    pub(super) is_installing: bool,
}

impl Incoming {
    /// Accepts a leader's offer if a majority of `voters` signed its head.
    pub(super) fn begin(
        (cluster, voters): (&ClusterId, &BTreeMap<NodeId, PublicKey>),
        (from, vote, snapshot): (NodeId, RaftVote, Snapshot),
        head: Head,
        signatures: &[(NodeId, Signature)],
        now_ms: u64,
    ) -> Result<Self, Refusal> {
        if signatures.len() > limits::MEMBERS || snapshot.chunks > MAX_CHUNKS {
            let message = "the snapshot has too many signatures or chunks";
            return Err(Refusal::new(ErrorCode::TooLarge, message));
        }
        let mut heads = BTreeMap::new();
        for (node, signature) in signatures {
            if heads.insert(*node, *signature).is_some() {
                return Err(misbehaved("the snapshot has two signatures from one node"));
            }
        }
        let same = snapshot.last_log_id.index == head.index && snapshot.head().is_ok_and(|own| own == head);
        if !same || head.state.is_none() {
            return Err(misbehaved("the snapshot does not match its signed head"));
        }
        if !is_majority(endorsers(cluster, voters, &head, &heads).len(), voters.len()) {
            return Err(misbehaved("the snapshot is not signed by a majority of the current voters"));
        }
        let progress_ms = now_ms;
        let is_installing = false;
        Ok(Self { from, vote, snapshot, head, next: 0, bytes: 0, last: None, progress_ms, is_installing })
    }

    /// Accepts the next chunk. A refused chunk changes nothing.
    pub(super) fn chunk(
        &mut self,
        from: NodeId,
        (index, number): (u64, u64),
        pairs: &[(Bytes, Bytes)],
        now_ms: u64,
    ) -> Result<(), Refusal> {
        if (self.from, self.head.index, self.next) != (from, index, number) || number >= self.snapshot.chunks {
            return Err(misbehaved("a snapshot chunk arrived out of order"));
        }
        let mut bytes = self.bytes;
        let mut last = self.last.as_ref();
        for (key, value) in pairs {
            if last.is_some_and(|last| key.0 <= *last) {
                return Err(misbehaved("the keys of the snapshot do not ascend"));
            }
            bytes = bytes.saturating_add((key.0.len() + value.0.len() + 8) as u64);
            last = Some(&key.0);
        }
        if bytes > limits::SNAPSHOT_BYTES {
            return Err(Refusal::new(ErrorCode::TooLarge, "the snapshot is too large"));
        }
        let last = last.cloned();
        self.bytes = bytes;
        self.last = last;
        self.next = number.saturating_add(1);
        self.progress_ms = now_ms;
        Ok(())
    }

    pub(super) fn is_complete(&self, from: NodeId, index: u64, chunks: u64) -> bool {
        (self.from, self.head.index, self.next) == (from, index, chunks) && self.snapshot.chunks == chunks
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;

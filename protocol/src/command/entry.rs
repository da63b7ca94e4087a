//! The entries of the Raft log.

use std::collections::BTreeSet;

use super::membership::Endorsement;
use super::request::SignedRequest;
use crate::base::id::{BootId, Digest, Epoch, KeyId, KeyVersion, NodeId, OperationId};
use crate::base::identity::{Signature, tagged_hash};
use crate::base::wire::{Wire, joined};
use crate::format::v1::anchor::Anchor;
use crate::format::v1::genesis::StartCertificate;
use crate::sharing::generate::Vote;
use crate::sharing::redistribute::DealingVote;

/// An application entry of the Raft log: a payload and the time at which it was proposed.
#[derive(Debug, Clone)]
pub struct Entry {
    /// The proposer's clock, milliseconds since 1970. State time is the highest of all entries so far.
    pub time_ms: u64,
    /// The content.
    pub payload: Payload,
}
crate::wire_struct!(Entry { time_ms, payload });

/// The content of an [`Entry`].
#[derive(Debug, Clone)]
pub enum Payload {
    /// The first entry, which certifies that every store was new.
    Start(StartCertificate),
    /// Advances state time.
    Tick,
    /// A client's request.
    Request(SignedRequest),
    /// A vote in a Generate operation.
    Generate(Vote),
    /// A node's signed confirmation that a version became active.
    Witness(Witness),
    /// Ends an attempt. Valid only once its deadline has passed.
    Expire {
        /// The operation.
        operation: OperationId,
        /// The attempt.
        epoch: Epoch,
    },
    /// A holder erased shares that are no longer needed.
    Erased(Erasure),
    /// A vote in a Redistribute operation.
    Deal(DealingVote),
    /// A scheduled refresh. Valid only when it is due.
    Refresh {
        /// The key.
        key: KeyId,
        /// The version.
        version: KeyVersion,
    },
    /// A node of a roster asks for a share that it does not have.
    Need(Need),
    /// A member announces the highest state version that it supports.
    Supports(Support),
    /// A voter's signature over the head of a membership change.
    Endorse(Endorsement),
    /// The signed end of a node's usage log.
    Anchor(Anchor),
    /// A scheduled rotation. Valid only when it is due.
    Rotate {
        /// The key.
        key: KeyId,
        /// The version to replace.
        version: KeyVersion,
    },
    /// A scheduled action; valid only when it is due.
    Scheduled {
        /// The key.
        key: KeyId,
        /// The number of the action.
        number: u32,
    },
    /// A coordinator requests serial numbers for a version that has a use limit.
    Serials(SerialsWanted),
}
crate::wire_enum!(Payload {
    1 => Start(certificate),
    2 => Tick,
    3 => Request(request),
    4 => Generate(vote),
    5 => Witness(witness),
    6 => Expire { operation, epoch },
    7 => Erased(erasure),
    8 => Deal(vote),
    9 => Refresh { key, version },
    10 => Need(need),
    11 => Supports(support),
    20 => Endorse(endorsement),
    40 => Anchor(anchor),
    45 => Rotate { key, version },
    50 => Scheduled { key, number },
    51 => Serials(wanted),
});

/// A coordinator's request for its next block of serial numbers.
#[derive(Debug, Clone)]
pub struct SerialsWanted {
    /// The key.
    pub key: KeyId,
    /// The version.
    pub version: KeyVersion,
    /// The coordinator.
    pub node: NodeId,
    /// The minimum number of serials that the coordinator needs.
    pub least: u32,
    /// The node's signature over [`SerialsWanted::payload`].
    pub signature: Signature,
}
crate::wire_struct!(SerialsWanted { key, version, node, least, signature });

impl SerialsWanted {
    /// The bytes that the coordinator signs. `end` is the end of its current block, or 0 if it has none, which prevents
    /// a replay.
    #[must_use]
    pub fn payload(key: &KeyId, version: KeyVersion, node: NodeId, end: u64, least: u32) -> Vec<u8> {
        joined!(key, version, node, end, least)
    }
}

/// Signatures for a key certificate: a holder's ACTIVATED, a voter's signed head of the activation, or both.
#[derive(Debug, Clone)]
pub struct Witness {
    /// The key.
    pub key: KeyId,
    /// The version.
    pub version: KeyVersion,
    /// The epoch that became active.
    pub epoch: Epoch,
    /// The signing node.
    pub node: NodeId,
    /// A holder's signature over the digest of the certificate core.
    pub activated: Option<Signature>,
    /// A voter's signature over the head of the activation.
    pub head: Option<Signature>,
}
crate::wire_struct!(Witness { key, version, epoch, node, activated, head });

/// A holder's signed statement that it overwrote the key slots of all its shares of a version below an epoch.
#[derive(Debug, Clone)]
pub struct Erasure {
    /// The key.
    pub key: KeyId,
    /// The version.
    pub version: KeyVersion,
    /// The exclusive upper bound of the erased epochs.
    pub below: Epoch,
    /// The signing node.
    pub node: NodeId,
    /// The holder's signature over [`Erasure::payload`].
    pub signature: Signature,
}
crate::wire_struct!(Erasure { key, version, below, node, signature });

impl Erasure {
    /// The bytes that are signed.
    #[must_use]
    pub fn payload(key: &KeyId, version: KeyVersion, below: Epoch, node: NodeId) -> Vec<u8> {
        joined!(key, version, below, node)
    }
}

/// A roster node's signed statement that it has no usable share of the current epoch, because it was absent or its disk
/// failed.
#[derive(Debug, Clone)]
pub struct Need {
    /// The key.
    pub key: KeyId,
    /// The version.
    pub version: KeyVersion,
    /// The epoch of which it has no share.
    pub epoch: Epoch,
    /// The signing node.
    pub node: NodeId,
    /// The node's signature over [`Need::payload`].
    pub signature: Signature,
}
crate::wire_struct!(Need { key, version, epoch, node, signature });

impl Need {
    /// The bytes that are signed.
    #[must_use]
    pub fn payload(key: &KeyId, version: KeyVersion, epoch: Epoch, node: NodeId) -> Vec<u8> {
        joined!(key, version, epoch, node)
    }
}

/// A member's signed statement of the highest state version that it supports.
#[derive(Debug, Clone)]
pub struct Support {
    /// The signing node.
    pub node: NodeId,
    /// The boot that the statement applies to. The node may run another binary after a restart.
    pub boot: BootId,
    /// The highest state version that the node can apply.
    pub highest: u32,
    /// The node's signature over [`Support::payload`].
    pub signature: Signature,
}
crate::wire_struct!(Support { node, boot, highest, signature });

impl Support {
    /// The bytes that are signed.
    #[must_use]
    pub fn payload(node: NodeId, boot: BootId, highest: u32) -> Vec<u8> {
        joined!(node, boot, highest)
    }
}

/// A log entry as the state machine receives it. Entries of every kind get a leaf in the history.
#[derive(Debug, Clone, Copy)]
pub enum LogEntry<'a> {
    /// A new leader's empty entry.
    Blank,
    /// A Raft membership entry.
    Membership {
        /// The entry as Raft stores it.
        stored: &'a [u8],
        /// The entry's voters, or `None` for a joint configuration.
        voters: Option<&'a BTreeSet<NodeId>>,
    },
    /// A canonically encoded [`Entry`].
    Normal(&'a [u8]),
}

impl LogEntry<'_> {
    /// The hash of the entry's kind and content.
    #[must_use]
    pub fn digest(&self) -> Digest {
        match self {
            Self::Blank => tagged_hash("symbolon/entry/blank/v1", b""),
            Self::Membership { stored, .. } => tagged_hash("symbolon/entry/membership/v1", stored),
            Self::Normal(bytes) => tagged_hash("symbolon/entry/normal/v1", bytes),
        }
    }
}

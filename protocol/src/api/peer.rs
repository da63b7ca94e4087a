//! Messages between nodes. Every call has one answer. The sender is identified by the channel, never by the message.

use std::sync::Arc;

use super::ballot::Grants;
use crate::base::error::Refusal;
use crate::base::id::{BootId, Epoch, KeyId, KeyVersion, NodeId};
use crate::base::identity::Signature;
use crate::base::wire::{Bytes, Reader, Wire, WireError, Writer};
use crate::command::entry::Payload;
use crate::command::membership::Link;
use crate::command::record::Record;
use crate::command::request::SignedRequest;
use crate::command::vouched;
use crate::crypto::merkle::Head;
use crate::format::v1::genesis::{NewStore, StartCertificate};
use crate::format::v1::outcome::Outcome;
use crate::format::v1::signing::{Commitments, Round2, Shares};
use crate::holder::dealing::ROUND_CALL;
use crate::holder::dealing::seeded::RoundMessage;
use crate::holder::fresh::{Question, SignedPosition};
use crate::model::suite::KeySuite;
use crate::schemes::evaluate::envelope::HolderCall;
use crate::schemes::evaluate::{self, Contribution};
use crate::schemes::multiparty;
use crate::schemes::sign::lot::{ANY_KEY, Lot};
use crate::schemes::sign::{OneRound, Round1, Signers};
use crate::sharing::generate::SignedMessage;
use crate::sharing::redistribute::SubshareMessage;

/// A call on the Raft stream. The inner bytes are Raft's own structures in their storage encoding; they are never
/// signed.
#[derive(Debug, Clone)]
pub enum RaftCall {
    /// Append entries, or a heartbeat, with the signed ballots that elected the leader.
    Append(Bytes, Grants),
    /// Request a vote.
    Vote(Bytes),
    /// Ask whether a vote would be granted.
    PreVote(Bytes),
    /// Begins the transfer of a snapshot.
    SnapshotBegin {
        /// Raft's vote and snapshot metadata.
        meta: Bytes,
        /// The head of the history at which the snapshot was taken.
        head: Head,
        /// The voters' signatures over `head`.
        signatures: Vec<(NodeId, Signature)>,
        /// The signed ballots that elected the leader.
        grants: Grants,
    },
    /// The next key-value pairs of the snapshot, in order.
    SnapshotChunk {
        /// The log index of the snapshot.
        index: u64,
        /// Number of the chunk, from 0.
        number: u64,
        /// Keys and values, ascending.
        pairs: Vec<(Bytes, Bytes)>,
    },
    /// Ends the transfer: all chunks were sent, and the receiver installs the snapshot.
    SnapshotEnd {
        /// The log index of the snapshot.
        index: u64,
        /// Number of chunks.
        chunks: u64,
    },
}
crate::wire_enum!(RaftCall {
    1 => Append(bytes, grants),
    2 => Vote(bytes),
    3 => PreVote(bytes),
    4 => SnapshotBegin { meta, head, signatures, grants },
    5 => SnapshotChunk { index, number, pairs },
    6 => SnapshotEnd { index, chunks },
});

/// An answer on the Raft stream.
#[derive(Debug, Clone)]
pub enum RaftAnswer {
    /// Raft's own answer.
    Raft(Bytes),
    /// Raft's own answer to the node that this voter follows, with its signature over the
    /// [`Ballot`](crate::ballot::Ballot).
    Granted(Bytes, Signature),
    /// Accepted; the sender may continue.
    Taken,
    /// Rejected by validation, before it reached Raft.
    Refused(Refusal),
}
crate::wire_enum!(RaftAnswer { 1 => Raft(bytes), 2 => Taken, 3 => Refused(refusal), 4 => Granted(bytes, grant) });

/// A call on the work stream.
#[derive(Debug)]
pub enum WorkCall {
    /// Requests the node's [`PeerStatus`].
    Status,
    /// Asks whether the node's store is new, before the cluster starts.
    NewStore,
    /// The start certificate, before Raft starts.
    Start(StartCertificate),
    /// Requests the node's start certificate.
    StartCertificate,
    /// Asks the leader to propose and commit a payload.
    Propose(Payload),
    /// Asks the leader for a read index, for a linearisable read.
    ReadIndex,
    /// A message of a Generate operation.
    Generate(SignedMessage),
    /// FROST round 1: requests nonce commitments.
    SignRound1(Arc<Round1>),
    /// FROST round 2: requests signature shares for a package.
    SignRound2(Arc<Round2>),
    /// Requests a nonce batch.
    Lot {
        /// The key.
        key: KeyId,
        /// The version.
        version: KeyVersion,
        /// The epoch of the shares.
        epoch: Epoch,
        /// The number of nonce pairs in the batch.
        pairs: u16,
    },
    /// Requests signature shares in one round, sending the request and the package together.
    SignOneRound(OneRound),
    /// A signed head of a checkpoint.
    Checkpoint {
        /// The head.
        head: Head,
        /// The caller's signature over `head`.
        signature: Signature,
    },
    /// A subshare of a redistribution.
    Subshare(SubshareMessage),
    /// Requests the membership links after a version.
    Chain {
        /// The last membership version that the caller knows.
        after: u64,
    },
    /// Requests the node's signed position (`docs/spec/fresh.md`).
    Position(Question),
    /// Announces a request that withdraws a permission, before it is committed.
    Withdrawn(SignedRequest),
    /// Requests a cosignature for an audit checkpoint, given as a signed note.
    Cosign(String),
    /// Requests the history records in a half-open range of indices.
    Records(u64, u64),
}
crate::wire_enum!(WorkCall {
    1 => Status,
    2 => NewStore,
    3 => Start(certificate),
    4 => StartCertificate,
    5 => Propose(payload),
    6 => ReadIndex,
    7 => Generate(message),
    8 => SignRound1(round),
    9 => SignRound2(round),
    10 => Checkpoint { head, signature },
    20 => Subshare(message),
    21 => Chain { after },
    11 => Position(question),
    12 => Withdrawn(request),
    13 => Lot { key, version, epoch, pairs },
    14 => SignOneRound(round),
    40 => Cosign(note),
    41 => Records(from, to),
});

/// Any call on the work stream. [`WorkCall`] is released and gains no variant; it has the same encoding here as on its
/// own.
#[derive(Debug)]
#[non_exhaustive]
pub enum PeerCall {
    /// A call of release 0.1.0.
    Work(WorkCall),
    /// Requests a contribution to an evaluation. Answered with an [`EvaluateAnswer`].
    Evaluate(Arc<evaluate::Call>),
    /// Asks the leader to advance state time, because a time lock waits for it.
    Tick,
    /// A step towards a signature in a suite other than Ed25519. Answered with a [`multiparty::Answer`].
    Multiparty(Arc<multiparty::Call>),
    /// A message of a multiparty session. Answered with a [`multiparty::Answer`].
    Session(multiparty::Message),
    /// Requests the node's [`Capacity`]. Answered with a [`CapacityAnswer`].
    Capacity,
    /// Invites the node to a pairwise set-up for an ECDSA suite. Answered with a [`multiparty::Answer`].
    SetUpPair(KeySuite),
    /// Requests contributions to the evaluations in an envelope. Answered with a `HolderAnswer`.
    #[doc(hidden)]
    Envelope(HolderCall),
    /// The leader stops, and names its successor. The bytes are Raft's own structure, as in a [`RaftCall`].
    TransferLeadership(Bytes),
    /// A message of the generation of an RSA or ML-DSA key.
    #[doc(hidden)]
    GenerationRound(RoundMessage),
}

const EVALUATE: u8 = 50;
const TICK: u8 = 51;
const MULTIPARTY: u8 = 52;
const SESSION: u8 = 53;
const CAPACITY: u8 = 54;
const SET_UP_PAIR: u8 = 55;
const ENVELOPE: u8 = 56;
const TRANSFER_LEADERSHIP: u8 = 57;

impl PeerCall {
    /// Whether an encoded call is a FROST round, a request for a nonce batch or an evaluation.
    #[must_use]
    pub fn is_holder_call(encoded: &[u8]) -> bool {
        let encoded = vouched::split(encoded).map_or(encoded, |(_, call)| call);
        matches!(encoded, [_, 8 | 9 | 13 | 14 | EVALUATE | ENVELOPE, ..])
    }
}

impl Wire for PeerCall {
    fn put(&self, w: &mut Writer) {
        match self {
            Self::Work(call) => call.put(w),
            Self::Evaluate(call) => {
                EVALUATE.put(w);
                call.put(w);
            }
            Self::Envelope(call) => {
                ENVELOPE.put(w);
                call.put(w);
            }
            Self::TransferLeadership(request) => {
                TRANSFER_LEADERSHIP.put(w);
                request.put(w);
            }
            Self::GenerationRound(message) => {
                ROUND_CALL.put(w);
                message.put(w);
            }
            Self::Tick => TICK.put(w),
            Self::Capacity => CAPACITY.put(w),
            Self::SetUpPair(suite) => (SET_UP_PAIR, *suite).put(w),
            Self::Multiparty(call) => {
                MULTIPARTY.put(w);
                call.put(w);
            }
            Self::Session(message) => {
                SESSION.put(w);
                message.put(w);
            }
        }
    }
    fn take(r: &mut Reader<'_>) -> Result<Self, WireError> {
        if !(EVALUATE..=ROUND_CALL).any(|tag| r.starts_with(tag)) {
            return WorkCall::take(r).map(Self::Work);
        }
        match u8::take(r)? {
            EVALUATE => Wire::take(r).map(Self::Evaluate),
            ENVELOPE => Wire::take(r).map(Self::Envelope),
            TRANSFER_LEADERSHIP => Wire::take(r).map(Self::TransferLeadership),
            ROUND_CALL => Wire::take(r).map(Self::GenerationRound),
            TICK => Ok(Self::Tick),
            CAPACITY => Ok(Self::Capacity),
            SET_UP_PAIR => Wire::take(r).map(Self::SetUpPair),
            MULTIPARTY => Wire::take(r).map(Self::Multiparty),
            _ => Wire::take(r).map(Self::Session),
        }
    }
}

/// The answer to [`PeerCall::Evaluate`].
#[derive(Debug, Clone)]
pub enum EvaluateAnswer {
    /// The holder refused. Encoded like [`WorkAnswer::Refused`].
    Refused(Refusal),
    /// The holder's contribution.
    Contribution(Contribution),
}
crate::wire_enum!(EvaluateAnswer { 2 => Refused(refusal), 50 => Contribution(contribution) });

/// The resources that decide whether a running node can use its shares. It has no text fields, so a faulty peer can
/// misreport only itself.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Capacity {
    /// Free bytes on the file system of the node's store.
    pub disk_free_bytes: u64,
    /// The size of the node's usage log, in bytes.
    pub usage_log_bytes: u64,
    /// The size at which the node's usage log is full, in bytes.
    pub usage_log_max_bytes: u64,
    /// How far the node's system clock has jumped ahead, in milliseconds, while the node does not follow the jump.
    pub clock_jump_ms: Option<u64>,
}
crate::wire_struct!(Capacity { disk_free_bytes, usage_log_bytes, usage_log_max_bytes, clock_jump_ms });

/// The answer to [`PeerCall::Capacity`].
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum CapacityAnswer {
    /// The node refused, as earlier releases do. Encoded like [`WorkAnswer::Refused`].
    Refused(Refusal),
    /// The node's capacity.
    Capacity(Capacity),
}
crate::wire_enum!(CapacityAnswer { 2 => Refused(refusal), 54 => Capacity(capacity) });

/// A node's status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerStatus {
    /// The node's role in Raft.
    pub role: String,
    /// The last log index that the node applied.
    pub applied_index: u64,
    /// The release that the node runs.
    pub release: String,
    /// The node's current boot.
    pub boot: BootId,
    /// The newest state version that the node's release supports.
    pub state_version: u32,
    /// The node's clock when it answered, milliseconds since 1970.
    pub time_ms: u64,
}
crate::wire_struct!(PeerStatus { role, applied_index, release, boot, state_version, time_ms });

/// An answer on the work stream.
#[derive(Debug, Clone)]
pub enum WorkAnswer {
    /// Accepted, with no result.
    Taken,
    /// Refused.
    Refused(Refusal),
    /// The node's status.
    Status(PeerStatus),
    /// The store is new.
    NewStore(NewStore),
    /// The start certificate.
    Start(StartCertificate),
    /// The proposal was committed and applied.
    Proposed {
        /// Index of the entry.
        index: u64,
        /// The outcome of the entry.
        outcome: Outcome,
    },
    /// The read index: the caller must apply at least this far before it reads.
    ReadIndex(u64),
    /// The holder's nonce commitments, for FROST round 1.
    Commitments(Commitments),
    /// The holder's signature shares.
    Shares(Shares),
    /// A nonce batch.
    Lot(Lot),
    /// The answering node's signature over the same head. `None` if its head differs or it has not reached that index.
    Checkpoint(Option<Signature>),
    /// Changes of the membership, the first ones after the version that was asked for.
    Chain(Vec<Link>),
    /// The node's signed position.
    Position(SignedPosition),
    /// A line with the answering node's signature over a checkpoint.
    Cosigned(String),
    /// Records of the history, ascending; some may be missing.
    Records(Vec<Record>),
}
crate::wire_enum!(WorkAnswer {
    1 => Taken,
    2 => Refused(refusal),
    3 => Status(status),
    4 => NewStore(answer),
    5 => Start(certificate),
    6 => Proposed { index, outcome },
    7 => ReadIndex(index),
    8 => Commitments(commitments),
    9 => Shares(shares),
    10 => Checkpoint(signature),
    21 => Chain(links),
    11 => Position(position),
    12 => Lot(lot),
    40 => Cosigned(line),
    41 => Records(records),
});

impl Signers {
    /// The call that asks each signer for its shares.
    #[must_use]
    pub fn call(&self) -> WorkCall {
        match self {
            Self::Committed(round2) => WorkCall::SignRound2(Arc::clone(round2)),
            Self::Drawn(one) => WorkCall::SignOneRound(one.clone()),
        }
    }
}

impl Lot {
    /// The call that requests a nonce batch of `pairs` nonce pairs.
    #[must_use]
    pub fn call(pairs: usize) -> WorkCall {
        let (key, version, epoch) = ANY_KEY;
        WorkCall::Lot { key, version, epoch, pairs: pairs.try_into().unwrap_or(u16::MAX) }
    }
}

//! The coordinator's parameters, inputs and effects.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::base::error::Refusal;
use crate::base::id::{Digest, NodeId, SigningSession};
use crate::base::identity::PublicKey;
use crate::base::wire::Bytes;
use crate::command::request::SignedRequest;
use crate::format::v1::signing::{Commitments, Shares};
use crate::holder::evidence::Blame;
use crate::schemes::sign::holder::OwnPairs;
use crate::schemes::sign::lot::Drawn;
use crate::schemes::sign::{CheckedSigners, KeyGroup, Round1};

/// The parameters for signing one request.
pub struct Plan {
    /// The node that coordinates.
    pub coordinator: NodeId,
    /// The key.
    pub group: Arc<KeyGroup>,
    /// Identity keys of the roster.
    pub members: Arc<BTreeMap<NodeId, PublicKey>>,
    /// The verified request.
    pub request: SignedRequest,
    /// The digest of the request's body.
    pub digest: Digest,
    /// The messages, checked against the request.
    pub messages: Arc<Vec<Bytes>>,
    /// Random session ids, never used before in this epoch. At most [`crate::sign::sessions_allowed`] are used, plus
    /// one for a one-round session.
    pub sessions: Vec<SigningSession>,
    /// Pooled commitments of t holders. If present, the first session takes one round.
    pub drawn: Option<Vec<Drawn>>,
    /// Holders in the order in which they are asked; those that the driver knows to be unreachable are left out.
    pub preference: Vec<NodeId>,
    /// Holders that broke the protocol for this request before.
    pub excluded: BTreeSet<NodeId>,
}

/// The result of a call to a holder.
pub enum Answer {
    /// Commitments, in round 1.
    Commitments(Commitments),
    /// Commitments of this node's own holder, whose points and signature need no validation.
    Own(Commitments, OwnPairs),
    /// Signature shares, in round 2.
    Shares(Shares),
    /// A refusal, in either round.
    Refused(Refusal),
    /// The holder cannot be reached, or did not answer in time.
    Silent,
}

/// An input to the coordinator.
pub enum Input {
    /// Each call yields exactly one answer, or [`Answer::Silent`] at the round's deadline.
    Answer {
        /// The holder that was asked: from the channel, never from the message.
        from: NodeId,
        /// The session for which the holder was asked.
        session: SigningSession,
        /// The holder's answer.
        answer: Answer,
    },
    /// The timeout of an [`Effect::Wait`] has fired.
    Patience(Patience),
}

/// A timeout for one round's answers. Holders that have not answered when it fires count as slow, and others are asked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Patience {
    pub(super) session: SigningSession,
    pub(super) second_round: bool,
    pub(super) nodes: Vec<NodeId>,
}

/// An action for the driver to perform.
#[derive(Debug)]
pub enum Effect {
    /// Sends a [`Round1`] to a holder.
    Ask(NodeId, Arc<Round1>),
    /// Sends [`CheckedSigners::signers`] to a holder; the holder on this node gets the checked form itself.
    Finish(NodeId, Arc<CheckedSigners>),
    /// Starts a timeout: the driver returns it as [`Input::Patience`] after [`crate::limits::SIGN_PATIENCE_MS`].
    Wait(Patience),
    /// Notes that a holder broke the protocol; the request goes on without it.
    Misbehaved {
        /// The holder.
        node: NodeId,
        /// The violation.
        refusal: Refusal,
        /// Proof for third parties, if the holder signed the offending message.
        blame: Option<Box<Blame>>,
    },
    /// Ends the request with one verified signature for each message.
    Done {
        /// Signatures in the order of the messages (RFC 8032 encoding).
        signatures: Vec<[u8; 64]>,
        /// The holders that signed.
        holders: Vec<NodeId>,
        /// The number of sessions that were started.
        sessions: usize,
    },
    /// Ends the request without signatures. The code is `epoch_changed` if a needed holder has or awaits another epoch;
    /// the driver then catches up and starts again.
    Failed(Refusal),
}

//! The messages of a key generation: three kinds of signed messages between nodes, and two kinds of votes for the log.
//!
//! Sizes refer to the top-level encoding, with `t` the threshold and `n` the size of the roster.

use std::collections::BTreeMap;

use frost_core::keys::dkg::{round1, round2};
use zeroize::Zeroizing;

use super::{Ceremony, package, suite};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{ClusterId, Digest, Epoch, NodeId, OperationId, Threshold};
use crate::base::identity::{Domain, Identity, PublicKey, Signature, tagged_hash};
use crate::base::limits;
use crate::base::wire::{Bytes, Reader, Wire, WireError, Writer, decode, encode, joined};
use crate::crypto::group::Ed25519;
use crate::format::v1::certificate::{CertificateCore, Ready};

/// The largest message: an echo of the largest roster, bytes.
pub const MESSAGE_BYTES: usize = 105 + 98 * limits::ROSTER_NODES;

/// Secret bytes in a message to one node. They are wiped when dropped, and cannot be printed, cloned or compared.
pub struct SecretBytes(Zeroizing<Vec<u8>>);

impl SecretBytes {
    /// Wraps the bytes.
    #[must_use]
    pub fn new(bytes: Zeroizing<Vec<u8>>) -> Self {
        Self(bytes)
    }
    /// The bytes.
    #[must_use]
    pub fn expose(&self) -> &[u8] {
        &self.0
    }
}

impl_fmt!(Debug for SecretBytes, |this| "{} secret bytes", this.0.len());

impl Wire for SecretBytes {
    fn put(&self, w: &mut Writer) {
        w.bytes(&self.0);
    }
    fn take(r: &mut Reader<'_>) -> Result<Self, WireError> {
        Ok(Self(Zeroizing::new(r.bytes("secret bytes")?.to_vec())))
    }
}

/// The kinds of messages, in the order in which they are sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Commitment and proof of knowledge.
    Round1,
    /// An echo of the round-1 messages received.
    Echo,
    /// A subshare.
    Round2,
}
crate::wire_enum!(Kind { 1 => Round1, 2 => Echo, 3 => Round2 });

/// A reference to a message that omits its content: the digest of the body, and the sender's signature. 96 bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Seen {
    /// The [`Body::digest`] of the message.
    pub body: Digest,
    /// The sender's signature.
    pub signature: Signature,
}
crate::wire_struct!(Seen { body, signature });

/// The content of a message.
#[derive(Debug)]
pub enum Body {
    /// Broadcast: the commitment to the sender's polynomial, and a proof of knowledge of its constant term.
    Round1 {
        /// FROST's round-1 package, 71 + 32·t bytes. A post-quantum version adds the hashes of the sender's secrets
        /// for its PRF keys.
        package: Bytes,
    },
    /// Broadcast: the round-1 message of every roster node as the sender received it, including its own.
    Echo {
        /// The round-1 messages, by sender.
        seen: BTreeMap<NodeId, Seen>,
    },
    /// Private: the sender's polynomial evaluated at the receiver's id.
    Round2 {
        /// FROST's round-2 package, 37 bytes. A post-quantum version adds the secrets that the receiver is to know.
        package: SecretBytes,
    },
}
crate::wire_enum!(Body { 1 => Round1 { package }, 2 => Echo { seen }, 3 => Round2 { package } });

impl Body {
    /// The kind of message that has this body.
    #[must_use]
    pub const fn kind(&self) -> Kind {
        match self {
            Self::Round1 { .. } => Kind::Round1,
            Self::Echo { .. } => Kind::Echo,
            Self::Round2 { .. } => Kind::Round2,
        }
    }

    /// The digest that is signed instead of the body, so that the signature can be shown without revealing a secret
    /// body.
    #[must_use]
    pub fn digest(&self) -> Digest {
        tagged_hash("symbolon/generate/body/v1", &Zeroizing::new(joined!(self)))
    }
}

/// A message between nodes, sent over their authenticated and confidential channel. It has 100 bytes plus the body, or
/// 102 if it has a single receiver.
///
/// The body is the last field, so that no reallocation of the encoder's buffer leaves a copy of a secret behind.
#[derive(Debug)]
pub struct SignedMessage {
    /// [`Ceremony::digest`] of the attempt.
    pub ceremony: Digest,
    /// The sender.
    pub from: NodeId,
    /// The receiver, or `None` for a broadcast.
    pub to: Option<NodeId>,
    /// The sender's signature over ceremony, sender, receiver, kind and digest of the body.
    pub signature: Signature,
    /// The content.
    pub body: Body,
}
crate::wire_struct!(SignedMessage { ceremony, from, to, signature, body });

/// The signed bytes, 68 or 70 of them. The signature's preimage adds the cluster and domain.
fn payload(ceremony: &Digest, from: NodeId, to: Option<NodeId>, kind: Kind, body: &Digest) -> Vec<u8> {
    joined!(ceremony, from, to, kind, body)
}

impl SignedMessage {
    /// Signs a message.
    #[must_use]
    pub fn sign(
        cluster: &ClusterId,
        ceremony: Digest,
        from: NodeId,
        to: Option<NodeId>,
        body: Body,
        identity: &Identity,
    ) -> Self {
        let payload = payload(&ceremony, from, to, body.kind(), &body.digest());
        let signature = identity.sign(Domain::Generate, cluster, &payload);
        Self { ceremony, from, to, signature, body }
    }

    /// Digest of the body, and the signature.
    #[must_use]
    pub fn seen(&self) -> Seen {
        Seen { body: self.body.digest(), signature: self.signature }
    }

    /// Checks the signature.
    #[must_use]
    pub fn verifies(&self, cluster: &ClusterId, key: &PublicKey) -> bool {
        let payload = payload(&self.ceremony, self.from, self.to, self.body.kind(), &self.body.digest());
        key.verifies(Domain::Generate, cluster, &payload, &self.signature)
    }

    /// The top-level encoding, which is secret if the body is.
    #[must_use]
    pub fn to_bytes(&self) -> Zeroizing<Vec<u8>> {
        Zeroizing::new(encode(self))
    }

    /// Parses the top-level encoding.
    ///
    /// # Errors
    /// [`WireError`] when it is larger than [`MESSAGE_BYTES`] or was not made by [`SignedMessage::to_bytes`].
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, WireError> {
        if bytes.len() > MESSAGE_BYTES {
            return Err(WireError::Invalid("the size of a Generate message"));
        }
        decode(bytes)
    }
}

/// Parses an Ed25519 round-1 package; `None` unless it is the canonical encoding of a package for this threshold.
#[must_use]
pub fn parse_round1(bytes: &[u8], threshold: Threshold) -> Option<round1::Package<suite::Ed25519>> {
    package::parse_round1::<Ed25519>(bytes, threshold)
}

/// Parses an Ed25519 round-2 package; `None` unless it is canonical.
#[must_use]
pub fn parse_round2(package: &SecretBytes) -> Option<round2::Package<suite::Ed25519>> {
    package::parse_round2::<Ed25519>(package)
}

/// The 37 bytes of an Ed25519 round-2 package.
#[must_use]
pub fn put_round2(package: &round2::Package<suite::Ed25519>) -> SecretBytes {
    package::put_round2::<Ed25519>(package)
}

/// Proof of equivocation: one node's signatures over two different bodies of the same kind, for the same receiver, in
/// the same attempt. Anyone can verify it, and it contains no secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Evidence {
    /// The node that signed both messages.
    pub node: NodeId,
    /// The receiver of both messages; `None` for broadcasts.
    pub to: Option<NodeId>,
    /// The kind of both messages.
    pub kind: Kind,
    /// The first message.
    pub first: Seen,
    /// The conflicting message.
    pub second: Seen,
}
crate::wire_struct!(Evidence { node, to, kind, first, second });

impl Evidence {
    /// Whether the node with this key signed both messages, and they differ.
    #[must_use]
    pub fn verifies(&self, cluster: &ClusterId, ceremony: &Digest, key: &PublicKey) -> bool {
        let signed = |seen: &Seen| {
            let payload = payload(ceremony, self.node, self.to, self.kind, &seen.body);
            key.verifies(Domain::Generate, cluster, &payload, &seen.signature)
        };
        self.first.body != self.second.body && signed(&self.first) && signed(&self.second)
    }
}

/// Why an attempt ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FaultKind {
    /// A message is malformed, or is not signed by the peer on whose channel it arrived.
    BadMessage,
    /// A proof of knowledge that does not verify.
    BadProof,
    /// A subshare that does not lie on the polynomial that its dealer committed to.
    BadShare,
    /// A node equivocated: it sent conflicting messages. The report always has evidence.
    SplitView,
    /// A node sent nothing before the deadline.
    Unresponsive,
    /// The result failed its checks: because of a bug, the reporter's own disk, or a lie in an RSA generation. Names at
    /// most the reporter.
    WrongResult,
    /// The reporter restarted during the attempt. Names nobody.
    Restarted,
    /// Another request for the version superseded the operation. Names nobody, and no node reports it.
    CalledOff,
}
crate::wire_enum!(FaultKind {
    1 => BadMessage, 2 => BadProof, 3 => BadShare, 4 => SplitView, 5 => Unresponsive, 6 => WrongResult, 7 => Restarted,
    8 => CalledOff,
});

impl_names!(FaultKind {
    BadMessage => "bad_message",
    BadProof => "bad_proof",
    BadShare => "bad_share",
    SplitView => "split_view",
    Unresponsive => "unresponsive",
    WrongResult => "wrong_result",
    Restarted => "restarted",
    CalledOff => "called_off",
});

/// A node's report of a fault. Without evidence it is only the reporter's claim.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FaultReport {
    /// What happened.
    pub kind: FaultKind,
    /// The accused nodes, ascending. Empty if no node can be identified.
    pub culprits: Vec<NodeId>,
    /// The proof, which is present exactly for [`FaultKind::SplitView`].
    pub evidence: Option<Evidence>,
}
crate::wire_struct!(FaultReport { kind, culprits, evidence });

impl FaultReport {
    /// A report without evidence.
    #[must_use]
    pub fn new(kind: FaultKind, culprits: impl IntoIterator<Item = NodeId>) -> Self {
        let mut culprits: Vec<NodeId> = culprits.into_iter().collect();
        culprits.sort_unstable();
        culprits.dedup();
        Self { kind, culprits, evidence: None }
    }

    /// A report of equivocation, with its evidence.
    #[must_use]
    pub fn split(evidence: Evidence) -> Self {
        Self { kind: FaultKind::SplitView, culprits: vec![evidence.node], evidence: Some(evidence) }
    }

    /// The bytes that the reporter signs.
    fn payload(&self, ceremony: &Digest, reporter: NodeId) -> Vec<u8> {
        joined!(ceremony, reporter, self)
    }

    /// Whether the culprits are ascending roster nodes, and the report has valid evidence exactly if it claims a split
    /// view. `CalledOff` is never valid. A redistribution allows only `Restarted`: its other faults show in its dealing
    /// votes, or in their absence.
    fn is_sound(&self, ceremony: &Ceremony, key_of: impl Fn(NodeId) -> Option<PublicKey>) -> bool {
        let ascending = self.culprits.is_sorted_by(|a, b| a < b);
        let known = self.culprits.iter().all(|node| ceremony.roster.contains(node));
        let proved = match &self.evidence {
            None => !matches!(self.kind, FaultKind::SplitView | FaultKind::CalledOff),
            Some(evidence) => {
                self.kind == FaultKind::SplitView
                    && self.culprits == [evidence.node]
                    && key_of(evidence.node)
                        .is_some_and(|key| evidence.verifies(&ceremony.cluster, &ceremony.digest(), &key))
            }
        };
        let restarted = self.kind == FaultKind::Restarted && self.culprits.is_empty();
        (ceremony.base.is_none() || restarted) && ascending && known && proved
    }
}

/// A holder's vote in the log; at most 931 bytes for Ed25519.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Vote {
    /// The voter's share is durable.
    Ready {
        /// The node that votes.
        node: NodeId,
        /// The certificate core that the node votes for.
        core: CertificateCore,
        /// The proof of possession of the share, and the node's signature.
        ready: Ready,
    },
    /// The attempt must end.
    Fault {
        /// The reporter.
        node: NodeId,
        /// The operation.
        operation: OperationId,
        /// The attempt.
        epoch: Epoch,
        /// The fault.
        report: FaultReport,
        /// The reporter's signature over ceremony, reporter and report.
        signature: Signature,
    },
}
crate::wire_enum!(Vote { 1 => Ready { node, core, ready }, 2 => Fault { node, operation, epoch, report, signature } });

impl Vote {
    /// Signs a report.
    #[must_use]
    pub fn fault(ceremony: &Ceremony, node: NodeId, report: FaultReport, identity: &Identity) -> Self {
        let payload = report.payload(&ceremony.digest(), node);
        let signature = identity.sign(Domain::Fault, &ceremony.cluster, &payload);
        Self::Fault { node, operation: ceremony.operation, epoch: ceremony.epoch, report, signature }
    }

    /// The node that votes.
    #[must_use]
    pub const fn node(&self) -> NodeId {
        match self {
            Self::Ready { node, .. } | Self::Fault { node, .. } => *node,
        }
    }

    /// Verifies a vote against the running attempt.
    ///
    /// # Errors
    /// `permission_denied` if the voter is not a holder in the attempt, `wrong_state` if the vote is for another
    /// attempt, `invalid_argument` if a report is invalid, `bad_signature` if the signature or proof does not verify.
    pub fn verify(&self, ceremony: &Ceremony, key_of: impl Fn(NodeId) -> Option<PublicKey>) -> Result<(), Refusal> {
        let node = self.node();
        let key = key_of(node).filter(|_| ceremony.holders.contains(&node));
        let Some(key) = key else {
            let message = format!("node {node} is not a holder in this attempt");
            return Err(Refusal::new(ErrorCode::PermissionDenied, message));
        };
        if !self.is_for(ceremony) {
            return Err(self.refuse(ErrorCode::WrongState, "is for another attempt"));
        }
        if let Self::Fault { report, .. } = self
            && !report.is_sound(ceremony, &key_of)
        {
            let what = "reports a fault that it does not prove, or accuses nodes outside the roster";
            return Err(self.refuse(ErrorCode::InvalidArgument, what));
        }
        if !self.is_signed_by(ceremony, &key) {
            return Err(self.refuse(ErrorCode::BadSignature, "does not verify"));
        }
        Ok(())
    }

    fn is_for(&self, ceremony: &Ceremony) -> bool {
        match self {
            Self::Ready { core, .. } => ceremony.fits(core),
            Self::Fault { operation, epoch, .. } => *operation == ceremony.operation && *epoch == ceremony.epoch,
        }
    }

    /// Whether the vote's signature, and the proof of possession in a READY vote, are valid.
    fn is_signed_by(&self, ceremony: &Ceremony, key: &PublicKey) -> bool {
        match self {
            Self::Ready { node, core, ready } => ready.verifies(core, *node, key),
            Self::Fault { node, report, signature, .. } => {
                key.verifies(Domain::Fault, &ceremony.cluster, &report.payload(&ceremony.digest(), *node), signature)
            }
        }
    }

    fn refuse(&self, code: ErrorCode, what: &str) -> Refusal {
        Refusal::new(code, format!("the vote of node {} {what}", self.node()))
    }
}

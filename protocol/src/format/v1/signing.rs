//! The signed statements of FROST signing. They are stored as evidence of misbehaviour.

use crate::base::id::{BootId, ClusterId, Digest, Epoch, KeyId, KeyVersion, NodeId, SigningSession};
use crate::base::identity::{Domain, Identity, PublicKey, Signature, tagged_hash};
use crate::base::wire::{Wire, joined};

/// Commitments to one hiding and one binding nonce, two compressed points (RFC 9591 section 5.1), 64 bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CommitmentPair {
    /// The commitment to the hiding nonce.
    pub hiding: [u8; 32],
    /// The commitment to the binding nonce.
    pub binding: [u8; 32],
}
crate::wire_struct!(CommitmentPair { hiding, binding });

/// A holder's commitments for one session; 160 bytes and 64 for each message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Commitments {
    /// The session.
    pub session: SigningSession,
    /// The coordinator that the commitments were made for, so that no other node can use them to frame the holder.
    pub coordinator: NodeId,
    /// The holder.
    pub node: NodeId,
    /// The holder's boot. Nonces do not survive a restart.
    pub boot: BootId,
    /// The key.
    pub key: KeyId,
    /// The version.
    pub version: KeyVersion,
    /// The epoch of the share.
    pub epoch: Epoch,
    /// The sequence number of the first nonce pair within this boot. The others are consecutive.
    pub first_sequence: u64,
    /// One pair for each message.
    pub pairs: Vec<CommitmentPair>,
    /// The holder's signature over [`Commitments::payload`].
    pub signature: Signature,
}
crate::wire_struct!(Commitments {
    session,
    coordinator,
    node,
    boot,
    key,
    version,
    epoch,
    first_sequence,
    pairs,
    signature,
});

impl Commitments {
    /// The signed bytes: every field but the signature, then the digest of the request.
    #[must_use]
    pub fn payload(&self, request: &Digest) -> Vec<u8> {
        let Self { session, coordinator, node, boot, key, version, epoch, first_sequence, pairs, signature: _ } = self;
        joined!(session, coordinator, node, boot, key, version, epoch, first_sequence, pairs, request)
    }
    /// Adds the holder's signature.
    #[must_use]
    pub fn signed(mut self, identity: &Identity, cluster: &ClusterId, request: &Digest) -> Self {
        self.signature = identity.sign(Domain::Commitment, cluster, &self.payload(request));
        self
    }
    /// Whether the holder with this identity signed these commitments for this request.
    #[must_use]
    pub fn verifies(&self, key: &PublicKey, cluster: &ClusterId, request: &Digest) -> bool {
        key.verifies(Domain::Commitment, cluster, &self.payload(request), &self.signature)
    }
}

/// The coordinator's round-2 message: the signers and their commitments.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Round2 {
    /// The session.
    pub session: SigningSession,
    /// The signed commitments of the signers, strictly ascending by node.
    pub signers: Vec<Commitments>,
}
crate::wire_struct!(Round2 { session, signers });

impl Round2 {
    /// The package digest. It binds the signers, their commitments and, through the request, the messages.
    #[must_use]
    pub fn digest(&self, request: &Digest) -> Digest {
        tagged_hash("symbolon/signing-package/v1", &joined!(self, request))
    }
}

/// A holder's signature shares; 116 bytes and 32 for each message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shares {
    /// The session.
    pub session: SigningSession,
    /// Digest of the package that the shares were computed for.
    pub package: Digest,
    /// One canonical scalar for each message (RFC 9591 section 5.2).
    pub shares: Vec<[u8; 32]>,
    /// The holder's signature over [`Shares::payload`].
    pub signature: Signature,
}
crate::wire_struct!(Shares { session, package, shares, signature });

impl Shares {
    /// The signed bytes: session, package digest, request digest and shares.
    #[must_use]
    pub fn payload(&self, request: &Digest) -> Vec<u8> {
        let Self { session, package, shares, signature: _ } = self;
        joined!(session, package, request, shares)
    }
    /// Adds the holder's signature.
    #[must_use]
    pub fn signed(mut self, identity: &Identity, cluster: &ClusterId, request: &Digest) -> Self {
        self.signature = identity.sign(Domain::Package, cluster, &self.payload(request));
        self
    }
    /// Whether the holder with this identity signed these shares for this request.
    #[must_use]
    pub fn verifies(&self, key: &PublicKey, cluster: &ClusterId, request: &Digest) -> bool {
        key.verifies(Domain::Package, cluster, &self.payload(request), &self.signature)
    }
}

/// A commitment pair with each point divided by the cofactor 8, which saves the receiver a subgroup check. Each point
/// then has eight equivalent encodings; `docs/spec/sign.md` explains why that is harmless.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SentPair(pub CommitmentPair);

wire_newtype!(SentPair, |pair: CommitmentPair| Ok(Self(pair)));

/// A nonce pair from a batch: its sequence number and its commitments, each divided by 8; 72 bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DrawnPair {
    /// The pair's sequence number within the holder's boot.
    pub sequence: u64,
    /// The commitments, as they were in the batch.
    pub sent: SentPair,
}
crate::wire_struct!(DrawnPair { sequence, sent });

/// A signer and the batched nonces that it is to use; 30 bytes and 72 for each message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DrawnSigner {
    /// The holder.
    pub node: NodeId,
    /// The holder's boot. Nonces do not survive a restart.
    pub boot: BootId,
    /// One pair for each message, with ascending numbers.
    pub pairs: Vec<DrawnPair>,
}
crate::wire_struct!(DrawnSigner { node, boot, pairs });

/// A one-round signing package, as it is kept as evidence. The rest of the package is in the certificate core and the
/// request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DrawnPackage {
    /// The session.
    pub session: SigningSession,
    /// The signers and their nonces.
    pub signers: Vec<DrawnSigner>,
}
crate::wire_struct!(DrawnPackage { session, signers });

/// The misbehaviour that a node is blamed for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum BlameKind {
    /// Signed an invalid signature share, or the wrong number of shares.
    BadShare,
    /// Signed two different commitments for one session.
    SplitView,
    /// Signed a commitment that is not a point of prime order.
    BadCommitment,
}
crate::wire_enum!(BlameKind { 1 => BadShare, 2 => SplitView, 3 => BadCommitment });
impl_names!(BlameKind { BadShare => "bad_share", SplitView => "split_view", BadCommitment => "bad_commitment" });

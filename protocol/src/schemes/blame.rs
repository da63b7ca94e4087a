//! Blame: proof that a node violated the signing protocol, made only of its own signed messages.
//!
//! No accuser is trusted. Signature shares are checked against the package whose digest their author signed with them,
//! so whatever a coordinator alters in transit or shows to others cannot incriminate a node that did not sign it. An
//! honest node signs only valid commitments, one set per session, and signs shares only for a package that it has
//! checked, over messages that the client signed for. No blame against it can be built from its messages.

use std::collections::BTreeMap;

use super::sign::proves_split_view;
use crate::base::collect::CollectMap as _;
use crate::base::id::{ClusterId, Digest, NodeId, SigningSession};
use crate::base::identity::PublicKey;
use crate::base::wire::Bytes;
use crate::command::request::{MessageDigest, SignedRequest};
use crate::format::v1::certificate::{CertificateCore, Ready};
pub use crate::format::v1::signing::BlameKind;
use crate::format::v1::signing::{Commitments, Shares};
pub use crate::holder::evidence::{Blame, Evidence, SignedPackage};
use crate::holder::fresh::Equivocation;

impl Blame {
    /// Whether the evidence proves the violation. `core` is the certified core of the key version and epoch, and `keys`
    /// are the members' identity keys. Everything else is in the evidence, so all verifiers reach the same result.
    #[must_use]
    pub fn verifies(&self, core: &CertificateCore, keys: &BTreeMap<NodeId, PublicKey>) -> bool {
        let accused = self.accused;
        let Some(key) = keys.get(&accused) else { return false };
        match &self.evidence {
            Evidence::BadShare { request, at, message, package, shares } => {
                is_bad_share(core, keys, accused, DisputedMessage { request, at: *at, message }, package, shares)
            }
            Evidence::SplitView { request, first, second } => {
                first.node == accused && proves_split_view(first, second, key, &core.cluster, request)
            }
            Evidence::BadCommitment { request, commitments } => {
                commitments.node == accused
                    && commitments.verifies(key, &core.cluster, request)
                    && !commitments.has_good_points()
            }
        }
    }
}

/// The message whose signature share is disputed: number `at` of the request.
struct DisputedMessage<'a> {
    request: &'a SignedRequest,
    at: u32,
    message: &'a Bytes,
}

fn is_bad_share(
    core: &CertificateCore,
    keys: &BTreeMap<NodeId, PublicKey>,
    accused: NodeId,
    DisputedMessage { request, at, message }: DisputedMessage<'_>,
    package: &SignedPackage,
    shares: &Shares,
) -> bool {
    let Ok(request) = request.verify(&core.cluster) else { return false };
    let digest = request.digest();
    let named = &request.body().messages;
    let Ok(at) = usize::try_from(at) else { return false };
    // The accused's signature binds the shares to the package. The package fixes the commitments and, through the
    // request digest, the messages.
    let is_signed_by_accused = keys.get(&accused).is_some_and(|key| shares.verifies(key, &core.cluster, &digest))
        && shares.session == package.session()
        && shares.package == package.digest(core, &digest)
        && named.get(at) == Some(&MessageDigest::of(&message.0));
    if !is_signed_by_accused || !package.could_be_signed_by(accused, core, keys, &digest) {
        return false;
    }
    match shares.shares.get(at) {
        Some(share) if shares.shares.len() == named.len() => package.is_wrong_share(core, accused, at, message, share),
        // An honest holder signs one for each message.
        Some(_) | None => true,
    }
}

impl SignedPackage {
    fn session(&self) -> SigningSession {
        match self {
            Self::Committed(package) => package.session,
            Self::Drawn(package) => package.session,
        }
    }

    fn digest(&self, core: &CertificateCore, request: &Digest) -> Digest {
        match self {
            Self::Committed(package) => package.digest(request),
            Self::Drawn(package) => package.digest(core, request),
        }
    }

    /// Whether the accused is a signer and, with two rounds, every signer signed its commitments for this session and
    /// epoch. With one round only the accused's signature matters: it covers the digest of the package that it was
    /// shown.
    fn could_be_signed_by(
        &self,
        accused: NodeId,
        core: &CertificateCore,
        keys: &BTreeMap<NodeId, PublicKey>,
        request: &Digest,
    ) -> bool {
        let nodes: Vec<NodeId> = match self {
            Self::Committed(package)
                if !package.signers.iter().all(|signer| self.is_authentic(signer, core, keys, request)) =>
            {
                return false;
            }
            Self::Committed(package) => package.signers.iter().map(|signer| signer.node).collect(),
            Self::Drawn(package) => package.signers.iter().map(|signer| signer.node).collect(),
        };
        nodes.contains(&accused) && nodes.iter().zip(nodes.iter().skip(1)).all(|(a, b)| a < b)
    }

    /// Whether a holder signed these commitments for this package's session, and for the key version and epoch of
    /// `core`.
    fn is_authentic(
        &self,
        signer: &Commitments,
        core: &CertificateCore,
        keys: &BTreeMap<NodeId, PublicKey>,
        request: &Digest,
    ) -> bool {
        let Commitments { session, key, version, epoch, node, .. } = signer;
        *session == self.session()
            && (*key, *version, *epoch) == (core.key, core.version, core.epoch)
            && core.holders.contains(node)
            && keys.get(node).is_some_and(|key| signer.verifies(key, &core.cluster, request))
    }

    fn is_wrong_share(
        &self,
        core: &CertificateCore,
        node: NodeId,
        at: usize,
        message: &Bytes,
        share: &[u8; 32],
    ) -> bool {
        match self {
            Self::Committed(package) => package.is_wrong_share(core, node, at, message, share),
            Self::Drawn(package) => package.is_wrong_share(core, node, at, message, share),
        }
    }
}

/// A blame as stored by the node that detected it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BlameRecord {
    /// When the violation was detected, by the node's clock, in milliseconds since 1970.
    pub time_ms: u64,
    /// The certified core against which the blame verifies. Later epochs have other verifying shares.
    pub core: CertificateCore,
    /// The blame.
    pub blame: Blame,
    /// The accused's READY vote for `core`, which covers its verifying share.
    pub ready: Option<Ready>,
}
crate::wire_struct!(BlameRecord { time_ms, core, blame, ready });

impl BlameRecord {
    /// Whether the record proves the blame to a verifier who knows only the identity keys of current and former
    /// members.
    #[must_use]
    pub fn proves(&self, cluster: &ClusterId, key_of: impl Fn(NodeId) -> Option<PublicKey>) -> bool {
        let accused = self.blame.accused;
        let nodes = self.core.roster.iter().copied().chain([accused]);
        let keys: BTreeMap<NodeId, PublicKey> = nodes.filter_map(|node| Some((node, key_of(node)?))).collect_map();

        let is_share = self.blame.kind() == BlameKind::BadShare;
        self.core.cluster == *cluster
            && (!is_share || self.has_accused_vote(&keys))
            && self.blame.verifies(&self.core, &keys)
    }

    /// Whether the accused signed the core, and with it the verifying share that its signature share is checked
    /// against.
    fn has_accused_vote(&self, keys: &BTreeMap<NodeId, PublicKey>) -> bool {
        let accused = self.blame.accused;
        self.ready.as_ref().zip(keys.get(&accused)).is_some_and(|(ready, key)| ready.verifies(&self.core, accused, key))
    }
}

/// The publicly verifiable proofs that one node holds against another.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proofs {
    /// The accused node.
    pub accused: NodeId,
    /// How often the accused was blamed for violating the signing protocol. Only the newest blames are kept.
    pub count: u64,
    /// One of the stored blames, with its number.
    pub blame: Option<(u64, BlameRecord)>,
    /// Proof that the accused equivocated, by signing two different histories.
    pub equivocation: Option<Equivocation>,
}
crate::wire_struct!(Proofs { accused, count, blame, equivocation });

impl Proofs {
    /// Whether there is at least one proof, and every proof is valid.
    #[must_use]
    pub fn hold(&self, cluster: &ClusterId, key_of: impl Fn(NodeId) -> Option<PublicKey>) -> bool {
        let blame = self
            .blame
            .as_ref()
            .map(|(_, record)| record.blame.accused == self.accused && record.proves(cluster, &key_of));
        let equivocation = self.equivocation.as_ref().map(|proof| {
            proof.node() == self.accused && key_of(self.accused).is_some_and(|key| proof.proves(&key, cluster))
        });
        (blame.is_some() || equivocation.is_some()) && blame.unwrap_or(true) && equivocation.unwrap_or(true)
    }
}

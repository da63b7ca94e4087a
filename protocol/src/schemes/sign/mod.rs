//! Threshold signing: FROST(Ed25519, SHA-512), RFC 9591, in two rounds, or in one where nonces were made ahead.
//!
//! ```text
//! coordinator                               holder
//!   Round1 to t+1 (request, messages) ---->    decides alone whether it may sign; makes nonces
//!                                     <----  Commitments, signed by its node identity
//!   Round2 to the first t (their      ---->    checks them; takes its nonces out; computes its shares
//!     Commitments)                    <----  Shares, signed together with the digest of Round2
//!   adds up, verifies
//! ```
//!
//! If the coordinator has pooled commitments ([`stock`], [`lot`]), the first session takes one round: the request and
//! the package are sent together ([`drawn`]).
//!
//! Both rounds together are a session. If one stalls, another starts without the signers that it waits for, and the
//! first to complete wins (ROAST; see [`coordinator`]). Any node can coordinate, and none is trusted: the client's
//! signature binds the messages, and the holders' signatures bind commitments and packages and prove who misbehaved
//! ([`crate::blame`]). Nonces live only in memory, for seconds ([`nonce`]). [`holder`] and [`coordinator`] are the two
//! state machines, and [`arithmetic`] is the cryptography. For layouts and sizes, see the message types and
//! `docs/spec`.

pub mod arithmetic;
mod batch;
pub mod coordinator;
pub mod drawn;
pub mod frost;
pub mod holder;
mod key;
pub mod keyring;
pub mod lot;
pub mod nonce;
mod served;
pub mod stock;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

pub use self::drawn::OneRound;
pub use self::key::{HolderShare, KeyGroup};
use crate::base::error::{Detail, ErrorCode, Refusal};
use crate::base::id::{ClusterId, Digest, Epoch, KeyId, KeyVersion, NodeId, SigningSession};
use crate::base::identity::{PublicKey, Signature};
use crate::base::wire::Bytes;
use crate::command::request::SignedRequest;
use crate::format::v1::certificate::CertificateCore;
pub use crate::format::v1::signing::{CommitmentPair, Commitments, Round2, Shares};
pub use crate::holder::meter;

/// The coordinator asks a holder for nonce commitments, one pair for each message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Round1 {
    /// The session.
    pub session: SigningSession,
    /// The key.
    pub key: KeyId,
    /// The version.
    pub version: KeyVersion,
    /// The epoch of the shares.
    pub epoch: Epoch,
    /// The client's request, verbatim.
    pub request: SignedRequest,
    /// The messages that the request names by digest.
    pub messages: Vec<Bytes>,
}
crate::wire_struct!(Round1 { session, key, version, epoch, request, messages });

impl Commitments {
    /// Whether the reference backend accepts every pair: two canonical points of prime order, neither the identity.
    pub(crate) fn has_good_points(&self) -> bool {
        self.pairs.iter().all(arithmetic::is_good_pair)
    }
}

/// Whether two signed sets of commitments prove that their holder equivocated. An honest holder signs at most one per
/// boot, coordinator, session and request, however often it is asked.
#[must_use]
pub fn proves_split_view(
    a: &Commitments,
    b: &Commitments,
    key: &PublicKey,
    cluster: &ClusterId,
    request: &Digest,
) -> bool {
    let same_place = (a.session, a.coordinator, a.node, a.boot) == (b.session, b.coordinator, b.node, b.boot);
    let differ = contradict(a, b);
    same_place && differ && a.verifies(key, cluster, request) && b.verifies(key, cluster, request)
}

/// Whether two sets of commitments differ in anything but their signatures.
fn contradict(a: &Commitments, b: &Commitments) -> bool {
    let nothing = Digest::from_bytes([0; 32]);
    a.payload(&nothing) != b.payload(&nothing)
}

impl Round2 {
    /// Whether the reference backend finds a signer's share for message `at` invalid (RFC 9591 section 5.4). False if
    /// it cannot be checked.
    pub(crate) fn is_wrong_share(
        &self,
        core: &CertificateCore,
        node: NodeId,
        at: usize,
        message: &Bytes,
        share: &[u8; 32],
    ) -> bool {
        let pairs: Option<BTreeMap<_, _>> =
            self.signers.iter().map(|signer| Some((signer.node, *signer.pairs.get(at)?))).collect();
        pairs.is_some_and(|pairs| arithmetic::is_wrong_share(core, node, &pairs, &message.0, share))
    }
}

/// A placeholder until a message is signed.
const UNSIGNED: Signature = Signature::from_bytes([0; 64]);

/// The signers and their commitments, as sent to each signer.
#[derive(Debug, Clone)]
pub enum Signers {
    /// Commitments from round 1 of the session.
    Committed(Arc<Round2>),
    /// Commitments from nonce batches; the session takes one round.
    Drawn(OneRound),
}

impl Signers {
    /// The package digest.
    fn digest(&self, request: &Digest) -> Digest {
        match self {
            Self::Committed(round2) => round2.digest(request),
            Self::Drawn(one) => one.digest(request),
        }
    }
}

/// A signing package that this node's coordinator or holder has validated, with its points decoded.
pub struct CheckedSigners {
    round1: Arc<Round1>,
    signers: Signers,
    request: Digest,
    package: Digest,
    packages: batch::Packages,
}

impl CheckedSigners {
    /// Assembles a package that the caller has validated. `decoded` holds the signers' points.
    fn assemble(
        group: &Arc<KeyGroup>,
        round1: Arc<Round1>,
        signers: Signers,
        request: Digest,
        decoded: Vec<(NodeId, batch::DecodedPairs)>,
    ) -> Self {
        let packages = batch::Packages::new(group, decoded, &round1);
        let package = signers.digest(&request);
        Self { round1, signers, request, package, packages }
    }
    /// The client's request.
    #[must_use]
    pub fn request(&self) -> &SignedRequest {
        &self.round1.request
    }
    /// What is sent to the signers.
    #[must_use]
    pub fn signers(&self) -> &Signers {
        &self.signers
    }
    /// The session.
    #[must_use]
    pub fn session(&self) -> SigningSession {
        self.round1.session
    }
    /// The key.
    #[must_use]
    pub fn key(&self) -> KeyId {
        self.round1.key
    }
}

impl_fmt!(Debug for CheckedSigners, |this| "CheckedSigners(session {}, package {})", this.round1.session, this.package);

/// The most sessions that one request can need: n - t + 1 for n holders, since each unsuccessful session is blocked by
/// a holder that takes part in no later one.
#[must_use]
pub fn sessions_allowed(core: &CertificateCore) -> usize {
    core.holders.len().saturating_sub(core.threshold.get()).saturating_add(1)
}

/// The most sessions in which a holder serves one request: [`sessions_allowed`], plus a one-round session before them.
fn sessions_served(core: &CertificateCore) -> usize {
    sessions_allowed(core).saturating_add(1)
}

/// Why commitments do not match a coordinator's [`Round1`], if they do not. It checks neither the signature nor the
/// points.
fn mismatch(commitments: &Commitments, round1: &Round1, coordinator: NodeId) -> Option<&'static str> {
    let Commitments { session, coordinator: made_for, key, version, epoch, pairs, .. } = commitments;
    if *session != round1.session || *made_for != coordinator {
        Some("are for another session")
    } else if (*key, *version) != (round1.key, round1.version) {
        Some("are for another key")
    } else if *epoch != round1.epoch {
        Some("are for another epoch")
    } else if pairs.len() != round1.messages.len() {
        Some("are not one for each message")
    } else {
        None
    }
}

/// A refusal that names a node which broke the protocol.
fn misbehaved(node: NodeId, what: &str) -> Refusal {
    Refusal::new(ErrorCode::PeerMisbehaved, format!("node {node} {what}")).with("node", Detail::Text(node.to_string()))
}

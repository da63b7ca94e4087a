//! The arithmetic of a session: one package, one nonce pair and one share for each of its messages.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use super::arithmetic::{Commitment, Nonces, Package, PackageInput, SignatureShare, verify_batch};
use super::key::{HolderShare, KeyGroup};
use super::{Round1, misbehaved};
use crate::base::collect::CollectMap as _;
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::NodeId;
use crate::format::v1::signing::CommitmentPair;

/// Commitments of one node, one for each message, as checked points.
#[derive(Clone)]
pub(super) struct DecodedPairs(pub(super) Vec<Commitment>);

/// Decodes commitments: each point must be canonical, of prime order and not the identity. This is done once, when they
/// come in.
///
/// # Errors
/// `peer_misbehaved`, naming the node.
pub(super) fn decode_pairs(node: NodeId, pairs: &[CommitmentPair]) -> Result<DecodedPairs, Refusal> {
    let what = "sent a nonce commitment that is not a point of prime order";
    let decode = |pair| Commitment::decode(pair).ok_or_else(|| misbehaved(node, what));
    pairs.iter().map(decode).collect::<Result<_, _>>().map(DecodedPairs)
}

/// The signing packages, one for each message. They are computed lazily, so that the work overlaps with the calls to
/// other signers and with syncing the usage record.
pub(super) struct Packages {
    group: Arc<KeyGroup>,
    signers: Vec<(NodeId, DecodedPairs)>,
    round1: Arc<Round1>,
    computed: OnceLock<Option<Vec<Box<dyn Package>>>>,
}

impl Packages {
    /// Prepares the packages. Every signer must have a commitment for each message.
    pub(super) fn new(group: &Arc<KeyGroup>, signers: Vec<(NodeId, DecodedPairs)>, round1: &Arc<Round1>) -> Self {
        Self { group: Arc::clone(group), signers, round1: Arc::clone(round1), computed: OnceLock::new() }
    }

    /// The packages, computed on first use; `None` if a group commitment is the identity, which no signer can force.
    fn list(&self) -> Option<&[Box<dyn Package>]> {
        self.computed.get_or_init(|| self.compute()).as_deref()
    }

    fn compute(&self) -> Option<Vec<Box<dyn Package>>> {
        let inputs = self.round1.messages.iter().enumerate().map(|(at, message)| {
            let signers = self.signers.iter().map(|(node, pairs)| Some((*node, pairs.0.get(at)?.clone())));
            Some(PackageInput { signers: signers.collect::<Option<_>>()?, message: &message.0 })
        });
        self.group.backend().packages(&self.group, &inputs.collect::<Option<Vec<_>>>()?)
    }
}

/// Computes a holder's signature share for each message. The nonces are consumed even on failure.
///
/// # Errors
/// `internal`: the packages were checked before.
pub(super) fn sign(share: &HolderShare, nonces: Vec<Nonces>, packages: &Packages) -> Result<Vec<[u8; 32]>, Refusal> {
    let list = packages.list().filter(|list| list.len() == nonces.len());
    let list = list.ok_or_else(|| Refusal::new(ErrorCode::Internal, "there is not one package for each nonce pair"))?;
    nonces.into_iter().zip(list).map(|(nonces, package)| package.sign(share, nonces)).collect()
}

/// Signature shares of one node, one for each message, as canonical scalars.
pub(super) struct DecodedShares(Vec<SignatureShare>);

/// Decodes signature shares.
///
/// # Errors
/// The index of the first one that is not a canonical scalar.
pub(super) fn decode_shares(shares: &[[u8; 32]]) -> Result<DecodedShares, usize> {
    let decode = |(at, share)| SignatureShare::decode(share).ok_or(at);
    shares.iter().enumerate().map(decode).collect::<Result<_, _>>().map(DecodedShares)
}

fn of_message(shares: &BTreeMap<NodeId, DecodedShares>, at: usize) -> BTreeMap<NodeId, SignatureShare> {
    shares.iter().filter_map(|(node, list)| Some((*node, *list.0.get(at)?))).collect_map()
}

/// Aggregates the signatures of several messages and batch-verifies them, which is cheaper than verifying each. `None`
/// if any is invalid, or if batching does not apply.
fn batch_verified(packages: &Packages, shares: &BTreeMap<NodeId, DecodedShares>) -> Option<Vec<[u8; 64]>> {
    let list = packages.list().filter(|list| list.len() > 1)?;
    let candidates = list.iter().enumerate().map(|(at, package)| package.candidate(&of_message(shares, at)));
    verify_batch(packages.group.public_point(), &candidates.collect::<Option<Vec<_>>>()?)
}

/// Aggregates the shares into one signature per message, and verifies them strictly.
///
/// # Errors
/// The nodes with an invalid share, each with the index of the first such message. It is empty if signing failed
/// although no share is invalid, which should be impossible.
pub(super) fn aggregate(
    packages: &Packages,
    shares: &BTreeMap<NodeId, DecodedShares>,
) -> Result<Vec<[u8; 64]>, BTreeMap<NodeId, usize>> {
    if let Some(signatures) = batch_verified(packages, shares) {
        return Ok(signatures);
    }
    let list = packages.list().ok_or_else(BTreeMap::new)?;
    let mut signatures = Vec::with_capacity(list.len());
    let mut culprits = BTreeMap::new();
    for (at, package) in list.iter().enumerate() {
        let of_message = of_message(shares, at);
        match package.signature(&of_message) {
            Some(signature) => signatures.push(signature),
            None => {
                for (node, share) in of_message {
                    if package.verifies(node, &share) == Some(false) {
                        culprits.entry(node).or_insert(at);
                    }
                }
            }
        }
    }
    if signatures.len() == list.len() { Ok(signatures) } else { Err(culprits) }
}

/// The first message for which a node's share does not verify.
pub(super) fn first_bad(packages: &Packages, node: NodeId, shares: &DecodedShares) -> Option<usize> {
    packages.list()?.iter().zip(&shares.0).position(|(package, share)| package.verifies(node, share) == Some(false))
}

//! The fast implementation, directly on curve25519-dalek.
//!
//! The binding factors, group commitment and challenge are computed once per package. Only public values are used in
//! variable time; the share and the nonces enter only constant-time scalar operations.

use std::collections::BTreeMap;
use std::sync::Arc;

use curve25519_dalek_5::constants::ED25519_BASEPOINT_POINT;
use curve25519_dalek_5::traits::{IsIdentity as _, VartimeMultiscalarMul as _};
use curve25519_dalek_5::{EdwardsPoint, Scalar};
use sha2::{Digest as _, Sha512};
use zeroize::Zeroizing;

use super::lagrange::identifier;
use super::{Candidate, Commitment, Nonces, Package, PackageInput, SignatureShare, internal};
use crate::base::collect::CollectMap as _;
use crate::base::error::Refusal;
use crate::base::id::NodeId;
use crate::base::key_tables;
use crate::schemes::sign::key::{HolderShare, KeyGroup};

/// `contextString` of RFC 9591, section 6.1.
pub(super) const CONTEXT: &[u8] = b"FROST-ED25519-SHA512-v1";

/// A signer of a package.
struct Signer {
    commitment: Commitment,
    binding_factor: Scalar,
    /// The Lagrange coefficient times the challenge: the factor of the signer's key share.
    weight: Scalar,
}

/// A signing package with the values that all signers and the coordinator derive from it.
pub(super) struct FastPackage {
    group: Arc<KeyGroup>,
    signers: BTreeMap<NodeId, Signer>,
    group_commitment: EdwardsPoint,
    /// The encoded group commitment.
    encoded: [u8; 32],
    challenge: Scalar,
}

/// A package whose group commitment has yet to be encoded.
struct Bound<'a> {
    input: &'a PackageInput<'a>,
    binding_factors: Vec<Scalar>,
    group_commitment: EdwardsPoint,
}

impl<'a> Bound<'a> {
    /// Computes the binding factors and the group commitment; `None` if that is the identity.
    fn new(public_key: &[u8; 32], input: &'a PackageInput<'a>) -> Option<Self> {
        let PackageInput { signers, message } = input;
        let binding_factors = binding_factors(public_key, signers, message);
        let bindings = signers.values().map(Commitment::binding);
        let hiding: EdwardsPoint = signers.values().map(Commitment::hiding).sum();
        let group_commitment = hiding + EdwardsPoint::vartime_multiscalar_mul(&binding_factors, bindings);
        (!group_commitment.is_identity()).then_some(Self { input, binding_factors, group_commitment })
    }
}

impl FastPackage {
    /// Builds one package for each input, with a single field inversion to encode their group commitments. Returns
    /// `None` if any of those is the identity.
    pub(super) fn all(group: &Arc<KeyGroup>, inputs: &[PackageInput<'_>]) -> Option<Vec<Self>> {
        let public_key = group.public_key().as_bytes();
        let bound: Vec<_> = inputs.iter().map(|input| Bound::new(public_key, input)).collect::<Option<_>>()?;
        let encoded = EdwardsPoint::compress_batch_alloc(&Vec::from_iter(bound.iter().map(|one| one.group_commitment)));
        Some(bound.into_iter().zip(encoded).map(|(bound, encoded)| Self::new(group, bound, encoded.0)).collect())
    }

    fn new(group: &Arc<KeyGroup>, bound: Bound<'_>, encoded: [u8; 32]) -> Self {
        let Bound { input: PackageInput { signers, message }, binding_factors, group_commitment } = bound;
        // H2, the challenge of RFC 8032.
        let hash =
            Sha512::new().chain_update(encoded).chain_update(group.public_key().as_bytes()).chain_update(message);
        let challenge = of_hash(hash);
        let lagrange = group.lagrange().of(signers.keys().copied().collect());
        let computed = binding_factors.into_iter().zip(lagrange.iter().map(|coefficient| coefficient * challenge));
        let signer = |((node, commitment), (binding_factor, weight)): ((&NodeId, &Commitment), _)| {
            (*node, Signer { commitment: commitment.clone(), binding_factor, weight })
        };
        let signers = signers.iter().zip(computed).map(signer).collect_map();
        Self { group: Arc::clone(group), signers, group_commitment, encoded, challenge }
    }
}

/// `compute_binding_factors` of RFC 9591, section 4.4, in the order of the signers: H1 over the public key, H4 of the
/// message, H5 of all commitments, and the identifier.
pub(super) fn binding_factors(
    public_key: &[u8; 32],
    signers: &BTreeMap<NodeId, Commitment>,
    message: &[u8],
) -> Vec<Scalar> {
    let hash = |what: &[u8]| Sha512::new().chain_update(CONTEXT).chain_update(what);
    let mut commitments = hash(b"com");
    for (node, commitment) in signers {
        let encoded = commitment.encoded();
        commitments.update(identifier(*node).as_bytes());
        commitments.update(encoded.hiding);
        commitments.update(encoded.binding);
    }
    let message = hash(b"msg").chain_update(message).finalize();
    let common = hash(b"rho").chain_update(public_key).chain_update(message).chain_update(commitments.finalize());
    signers.keys().map(|node| of_hash(common.clone().chain_update(identifier(*node).as_bytes()))).collect()
}

fn of_hash(hash: Sha512) -> Scalar {
    Scalar::from_bytes_mod_order_wide(&hash.finalize().into())
}

impl Package for FastPackage {
    fn sign(&self, share: &HolderShare, nonces: Nonces) -> Result<[u8; 32], Refusal> {
        if share.group().public_key() != self.group.public_key() {
            return Err(internal("the share belongs to another key"));
        }
        if self.signers.len() < share.group().core().threshold.get() {
            return Err(internal("the package has too few signers"));
        }
        let signer =
            self.signers.get(&share.node()).ok_or_else(|| internal("the holder is not a signer of the package"))?;
        if signer.commitment.encoded() != nonces.commitment().encoded() {
            return Err(internal("the nonces are not those of the package"));
        }
        let [hiding, binding] = nonces.secret();
        let bound = Zeroizing::new(binding * signer.binding_factor);
        let weighted = Zeroizing::new(share.secret() * signer.weight);
        // Wipe the partial sums: together with the public result, each would reveal the share or a nonce.
        let mut sum = Zeroizing::new(*bound + *weighted);
        *sum += hiding;
        Ok(sum.to_bytes())
    }

    fn verifies(&self, node: NodeId, share: &SignatureShare) -> Option<bool> {
        let Signer { commitment, binding_factor, weight } = self.signers.get(&node)?;
        let verifying_share = self.group.verifying_point(node)?;
        // z B - rho E - (lambda c) Y = D
        let scalars = [share.0, -binding_factor, -weight];
        let points = [ED25519_BASEPOINT_POINT, *commitment.binding(), *verifying_share];
        Some(EdwardsPoint::vartime_multiscalar_mul(scalars, points) == *commitment.hiding())
    }

    fn signature(&self, shares: &BTreeMap<NodeId, SignatureShare>) -> Option<[u8; 64]> {
        let Candidate { signature, commitment, challenge, sum } = self.candidate(shares)?;
        // The key and the commitment have prime order and the sum is reduced, so this equation is all of strict
        // verification (see `together`).
        let found =
            key_tables::commitment(self.group.public_key().as_bytes(), self.group.public_point(), &sum, &challenge);
        (found == commitment).then_some(signature)
    }

    fn candidate(&self, shares: &BTreeMap<NodeId, SignatureShare>) -> Option<Candidate> {
        if self.signers.len() < self.group.core().threshold.get() || !shares.keys().eq(self.signers.keys()) {
            return None;
        }
        let sum: Scalar = shares.values().map(|share| share.0).sum();
        let mut signature = [0; 64];
        let (first, second) = signature.split_at_mut(32);
        first.copy_from_slice(&self.encoded);
        second.copy_from_slice(sum.as_bytes());
        Some(Candidate { signature, commitment: self.group_commitment, challenge: self.challenge, sum })
    }
}

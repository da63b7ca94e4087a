//! Generates the PRF key of a post-quantum version, inside the messages of its DKG.
//!
//! Each node appends a commitment to its round-1 package, which the echoes compare, and opens it to every peer beside
//! the subshare. The key is the hash of all contributions, so it is uniform if one node is honest.

use std::collections::BTreeMap;

use rand_core::{CryptoRng, RngCore};
use zeroize::Zeroizing;

use super::dkg::{Dealt, Polynomial, Subshares, malformed};
use super::message::{FaultKind, FaultReport, SecretBytes};
use super::{Ceremony, ShareSecret};
use crate::base::id::{Digest, NodeId};
use crate::base::wire::Bytes;
use crate::crypto::hash::hash32;
use crate::crypto::prf::PrfKey;
use crate::format::v1::certificate::CertificateCore;

/// A round of the DKG, with this node's contribution to the PRF key.
struct WithPrf<T: ?Sized> {
    dkg: Box<T>,
    me: NodeId,
    contribution: PrfKey,
    /// The whole roster's commitments to their contributions, once round 1 is over.
    commitments: BTreeMap<NodeId, [u8; 32]>,
}

fn commitment(ceremony: &Ceremony, node: NodeId, contribution: &[u8; 32]) -> [u8; 32] {
    *hash32("symbolon/prf/contribution/v1", &[ceremony.digest().as_bytes(), &node.get().to_be_bytes(), contribution])
}

/// Adds a contribution to the polynomial and the package that [`super::dkg::draw`] returned.
pub(super) fn contribute(
    dkg: Box<dyn Polynomial>,
    mut package: Bytes,
    ceremony: &Ceremony,
    me: NodeId,
    rng: &mut (impl RngCore + CryptoRng),
) -> (Box<dyn Polynomial>, Bytes) {
    let mut random = Zeroizing::new([0; 32]);
    rng.fill_bytes(random.as_mut_slice());
    package.0.extend(commitment(ceremony, me, &random));
    (Box::new(WithPrf { dkg, me, contribution: PrfKey::new(&random), commitments: BTreeMap::new() }), package)
}

/// Separates the subshare in a round-2 package from the contribution.
pub(super) fn split_subshare(package: &SecretBytes) -> Option<(SecretBytes, &[u8; 32])> {
    let (subshare, contribution) = package.expose().split_last_chunk()?;
    Some((SecretBytes::new(Zeroizing::new(subshare.to_vec())), contribution))
}

impl Polynomial for WithPrf<dyn Polynomial> {
    fn deal(
        self: Box<Self>,
        ceremony: &Ceremony,
        packages: &BTreeMap<NodeId, Bytes>,
    ) -> Result<(Box<dyn Dealt>, Subshares), Box<FaultReport>> {
        let Self { dkg, me, contribution, mut commitments } = *self;
        let mut plain = BTreeMap::new();
        for (node, package) in packages {
            let (package, commitment) = package.0.split_last_chunk().ok_or_else(|| malformed(*node))?;
            plain.insert(*node, Bytes(package.to_vec()));
            commitments.insert(*node, *commitment);
        }
        let (dkg, mut subshares) = dkg.deal(ceremony, &plain)?;
        for subshare in subshares.values_mut() {
            *subshare = SecretBytes::new(Zeroizing::new([subshare.expose(), contribution.expose()].concat()));
        }
        Ok((Box::new(WithPrf { dkg, me, contribution, commitments }), subshares))
    }
}

impl Dealt for WithPrf<dyn Dealt> {
    fn finish(
        &self,
        ceremony: &Ceremony,
        round1: &Digest,
        subshares: &Subshares,
    ) -> Result<(CertificateCore, ShareSecret), Box<FaultReport>> {
        let mut plain = Subshares::new();
        let mut contributions = BTreeMap::from([(self.me, self.contribution.expose())]);
        for (node, package) in subshares {
            let (subshare, contribution) = split_subshare(package).ok_or_else(|| malformed(*node))?;
            if self.commitments.get(node) != Some(&commitment(ceremony, *node, contribution)) {
                return Err(Box::new(FaultReport::new(FaultKind::BadShare, [*node])));
            }
            plain.insert(*node, subshare);
            contributions.insert(*node, contribution);
        }
        let (core, share) = self.dkg.finish(ceremony, round1, &plain)?;
        let contributions = Vec::from_iter(contributions.into_values().map(<[u8; 32]>::as_slice));
        let key = PrfKey::new(&hash32("symbolon/prf/key/v1", &contributions));
        Ok((core.with_prf_commitment(Some(key.commitment())), share.with_prf(std::slice::from_ref(key.expose()))))
    }
}

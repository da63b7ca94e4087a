//! The public side of a resharing: what every node computes from the commitments in the log.

use std::collections::BTreeMap;

use vsss_rs::elliptic_curve::ff::Field as _;
use vsss_rs::elliptic_curve::group::Group as _;

use crate::certificate::CertificateCore;
use crate::generate::{Ceremony, ShareSecret};
use crate::group::Group;
use crate::group::polynomial::{evaluate, interpolate};
use crate::id::{NodeId, Threshold};

/// The commitments of a dealing set, by dealer.
pub(crate) type Commitments<G> = BTreeMap<NodeId, Vec<<G as Group>::Encoding>>;

/// The points of a commitment to a polynomial of degree t-1; none unless there are exactly t and all are valid.
fn decode<G: Group>(commitments: &[G::Encoding], t: Threshold) -> Option<Vec<G::Point>> {
    (commitments.len() == t.get()).then(|| commitments.iter().map(G::decode).collect())?
}

/// Whether a dealer committed to a polynomial of degree t-1 whose constant term is its own share.
pub(crate) fn are_sound<G: Group>(commitments: &[G::Encoding], t: Threshold, own: Option<&G::Encoding>) -> bool {
    commitments.first() == own && decode::<G>(commitments, t).is_some()
}

/// Whether a subshare for `node` is not 0 and lies on the committed polynomial of degree t-1: `f(node)·B = sum over k of node^k · C_k`.
pub(crate) fn fits<G: Group>(commitments: &[G::Encoding], t: Threshold, node: NodeId, subshare: &ShareSecret) -> bool {
    let Some(points) = decode::<G>(commitments, t) else { return false };
    let committed = evaluate::<G>(&points, node);
    committed != G::Point::identity() && subshare.verifying_share_in::<G>() == Some(G::encode(&committed))
}

/// The certificate core that a dealing set yields: `C_k = sum over dealers i of λ_i · C_ik`, with λ the Lagrange weights at 0, and
/// `Y_j = sum over k of j^k · C_k` for every node j of the roster.
///
/// # Errors
/// The holders whose verifying share would be the identity. They colluded with dealers, because nobody else knows what an honest
/// dealer sent them. The list is empty when the base is inconsistent.
pub(crate) fn result<G: Group>(
    ceremony: &Ceremony<G>,
    base: &CertificateCore<G>,
    dealt: &Commitments<G>,
) -> Result<CertificateCore<G>, Vec<NodeId>> {
    let coefficient = |k: usize| {
        let points: Option<Vec<_>> = dealt.iter().map(|(i, c)| Some((*i, G::decode(c.get(k)?)?))).collect();
        Some(interpolate::<G>(&points?, G::Scalar::ZERO))
    };
    let polynomial: Vec<_> =
        (0..ceremony.threshold.get()).map(coefficient).collect::<Option<_>>().ok_or_else(Vec::new)?;
    // The constant term keeps the key the same. A sum of points of prime order has prime order or is the identity.
    if polynomial.first().map(G::encode) != Some(base.public_key) {
        return Err(Vec::new());
    }
    let shares = ceremony.roster.iter().map(|node| G::encode(&evaluate::<G>(&polynomial, *node))).collect();
    let core = ceremony.conclude("symbolon/redistribute/transcript/v1", dealt, shares, base.public_key);
    let identity = G::encode(&G::Point::identity());
    let is_zero = |node: &&NodeId| core.verifying_share(**node).is_none_or(|share| *share == identity);
    let colluding: Vec<NodeId> = core.holders.iter().filter(is_zero).copied().collect();
    if colluding.is_empty() { Ok(core) } else { Err(colluding) }
}

//! The public side of a resharing in a group of prime order: what every node computes from the commitments in the log.

use std::collections::BTreeMap;

use vsss_rs::elliptic_curve::ff::Field as _;
use vsss_rs::elliptic_curve::group::Group as _;

use crate::base::id::{NodeId, Threshold};
use crate::crypto::group::Group;
use crate::crypto::group::polynomial::{evaluate, interpolate};
use crate::format::v1::certificate::CertificateCore;
use crate::format::words::{self, Word};
use crate::model::public_shares::PublicShares;
use crate::sharing::generate::{Ceremony, ShareSecret};

/// The commitments of a dealing set, by dealer.
pub(crate) type Commitments = BTreeMap<NodeId, Vec<Word>>;

/// The points of a commitment to a polynomial of degree t-1; none unless there are exactly t and all are valid.
pub(crate) fn decode<G: Group>(commitments: &[Word], t: Threshold) -> Option<Vec<G::Point>> {
    words::unpack::<G>(commitments).filter(|points| points.len() == t.get())?.iter().map(G::decode).collect()
}

/// Whether a dealer committed to a polynomial of degree t-1 whose constant term is its share of `base`.
pub(crate) fn are_sound<G: Group>(commitments: &[Word], t: Threshold, base: &CertificateCore, dealer: NodeId) -> bool {
    decode::<G>(commitments, t).is_some_and(|points| points.first().map(G::encode) == base.share_in::<G>(dealer))
}

/// Whether a subshare for `node` is not 0 and lies on the committed polynomial of degree t-1:
/// `f(node)·B = sum over k of node^k · C_k`.
pub(crate) fn fits<G: Group>(commitments: &[Word], t: Threshold, node: NodeId, subshare: &ShareSecret) -> bool {
    let Some(points) = decode::<G>(commitments, t) else { return false };
    let committed = evaluate::<G>(&points, node);
    committed != G::Point::identity() && subshare.verifying_share_in::<G>() == Some(G::encode(&committed))
}

/// The certificate core that a dealing set yields: `C_k = sum over dealers i of λ_i · C_ik`, with λ the Lagrange
/// weights at 0, and `Y_j = sum over k of j^k · C_k` for every node j of the roster.
///
/// # Errors
/// The holders whose verifying share would be the identity. They colluded with dealers, because nobody else knows what
/// an honest dealer sent them. The list is empty when the base is inconsistent.
pub(crate) fn result<G: Group>(
    ceremony: &Ceremony,
    transcript: &str,
    base: &CertificateCore,
    dealt: &Commitments,
) -> Result<CertificateCore, Vec<NodeId>> {
    let points = dealt.iter().map(|(dealer, words)| Some((*dealer, decode::<G>(words, ceremony.threshold)?)));
    let points: Vec<_> = points.collect::<Option<_>>().ok_or_else(Vec::new)?;
    let coefficient = |k: usize| {
        let points: Option<Vec<_>> = points.iter().map(|(dealer, points)| Some((*dealer, *points.get(k)?))).collect();
        Some(interpolate::<G>(&points?, G::Scalar::ZERO))
    };
    let polynomial: Vec<_> =
        (0..ceremony.threshold.get()).map(coefficient).collect::<Option<_>>().ok_or_else(Vec::new)?;
    // The constant term keeps the key the same. A sum of points of prime order has prime order or is the identity.
    let is_constant_term = |old: &PublicShares<G>| polynomial.first().map(G::encode) == Some(old.public_key);
    let old = base.public_shares::<G>().filter(is_constant_term).ok_or_else(Vec::new)?;
    let shares = ceremony.roster.iter().map(|node| (*node, G::encode(&evaluate::<G>(&polynomial, *node)))).collect();
    let public = PublicShares { shares, ..old };
    let identity = G::encode(&G::Point::identity());
    let is_zero = |node: &&NodeId| public.of(**node).is_none_or(|share| share == identity);
    let colluding: Vec<NodeId> = ceremony.holders.iter().filter(is_zero).copied().collect();
    if colluding.is_empty() { Ok(ceremony.conclude(transcript, dealt, &public)) } else { Err(colluding) }
}

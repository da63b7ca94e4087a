//! Verifiable sharing of an RSA private exponent over the integers (`docs/spec/rsa.md`).
//!
//! Holders share Δ³·d. To reshare, a dealer draws a whole polynomial at random, and publishes how far its share is from
//! Δ times the constant term. So new shares are as long as the masks, however long the old ones were.

#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
pub(crate) mod tests;

use std::collections::BTreeMap;

use rand_core::RngCore;

use super::generate::{Ceremony, ShareSecret};
use super::redistribute::arithmetic::Commitments;
use super::redistribute::bridge::Dealing;
use crate::base::id::{NodeId, Threshold};
use crate::base::identity::tagged_hash;
use crate::base::limits;
use crate::base::wire::{Bytes, Wire, joined};
use crate::crypto::rsa::{DELTA, Element, Integer, Modulus, SCALE, weight};
use crate::format::v1::certificate::CertificateCore;
use crate::format::v3::rsa::{from_words, to_words};
use crate::format::words::Word;
use crate::model::public_shares::{RsaDealing, RsaSharing};

/// How many bits longer than the modulus a coefficient is: 128 for Δ³ and interpolation, and 128 to hide the key.
const MASK_BITS: u32 = 256;

/// The x coordinate of a node's share: its rank among the roster's node numbers, from 1.
pub(crate) fn position(roster: &[NodeId], node: NodeId) -> Option<u8> {
    let is_listed = roster.contains(&node) && roster.len() <= limits::ROSTER_NODES;
    u8::try_from(roster.iter().filter(|other| **other <= node).count()).ok().filter(|_| is_listed)
}

/// Δ times the Lagrange coefficient of each of some distinct nodes of a roster.
pub(crate) fn weights(roster: &[NodeId], nodes: impl IntoIterator<Item = NodeId>) -> Option<Vec<i128>> {
    let positions: Vec<u8> = nodes.into_iter().map(|node| position(roster, node)).collect::<Option<_>>()?;
    Some(positions.iter().map(|i| weight(*i, positions.iter().copied())).collect())
}

const fn bit_length(value: u128) -> u32 {
    u128::BITS - value.leading_zeros()
}

/// The bound on the values of an honest polynomial at the positions of a roster.
fn value_bits(modulus: &Modulus, (roster, threshold): (&[NodeId], Threshold)) -> u32 {
    let last = roster.len() as u128;
    let sum_of_powers = (0..threshold.get()).fold(0, |sum: u128, _| sum.saturating_mul(last).saturating_add(1));
    modulus.bits() + MASK_BITS + bit_length(sum_of_powers)
}

/// Coefficients, the constant term first.
struct Polynomial(Vec<Integer>);

impl Polynomial {
    fn random(modulus: &Modulus, threshold: Threshold, rng: &mut impl RngCore) -> Self {
        Self((0..threshold.get()).map(|_| Integer::random(modulus.bits() + MASK_BITS, rng)).collect())
    }

    /// Commitments to the coefficients from this degree on.
    fn commit(&self, modulus: &Modulus, degree: usize) -> Option<Vec<Bytes>> {
        let generator = modulus.generator();
        let bits = modulus.bits() + MASK_BITS;
        let commit = |coefficient| Some(Bytes(modulus.encode(&Modulus::secret_power(&generator, coefficient, bits)?)));
        self.0.iter().skip(degree).map(commit).collect()
    }

    fn values(&self, roster: &[NodeId], receivers: &[NodeId]) -> Option<BTreeMap<NodeId, ShareSecret>> {
        let value = |x: u8| self.0.iter().rev().fold(Integer::from(0), |sum, next| sum.times(x.into()).plus(next));
        receivers.iter().map(|node| Some((*node, value(position(roster, *node)?).into()))).collect()
    }
}

/// Whether `v^value` is the committed polynomial at a position, and the value is within its bound.
fn is_on_polynomial(modulus: &Modulus, commitments: &[Element], position: u8, (value, bits): (&Integer, u32)) -> bool {
    Modulus::secret_power(&modulus.generator(), value, bits) == Some(modulus.evaluate(commitments, position))
}

fn decode_all(modulus: &Modulus, elements: &[Bytes]) -> Option<Vec<Element>> {
    elements.iter().map(|element| modulus.decode(&element.0)).collect()
}

/// Whether `exponent` is the private exponent of a modulus, and no longer than it.
pub(super) fn is_private_exponent(modulus: &Modulus, exponent: &Integer) -> bool {
    Modulus::secret_power(&modulus.generator(), exponent, modulus.bits()) == Some(modulus.test_signature())
}

/// Splits a private exponent among the roster of an import. The commitments are the sharing itself.
pub(super) fn split(
    (modulus, exponent): (&Modulus, &Integer),
    ceremony: &Ceremony,
    rng: &mut impl RngCore,
) -> Option<Dealing> {
    let mut polynomial = Polynomial::random(modulus, ceremony.threshold, rng);
    *polynomial.0.first_mut()? = exponent.times(SCALE);
    let sharing = RsaSharing {
        modulus: Bytes(modulus.as_bytes().to_vec()),
        share_bits: value_bits(modulus, (&ceremony.roster, ceremony.threshold)),
        commitments: polynomial.commit(modulus, 1)?,
    };
    Some(Dealing { commitments: to_words(&sharing), subshares: polynomial.values(&ceremony.roster, &ceremony.roster)? })
}

/// The certificate core of an import; none unless its bound on shares is that of an honest importer.
pub(super) fn imported(ceremony: &Ceremony, tag: &str, sharing: &[Word]) -> Option<CertificateCore> {
    let sharing: RsaSharing = from_words(sharing)?;
    let bits = value_bits(&Modulus::new(&sharing.modulus.0)?, (&ceremony.roster, ceremony.threshold));
    conclude(ceremony, (tag, &()), &sharing).filter(|_| sharing.share_bits == bits)
}

/// The certificate core of an attempt that results in this sharing; none if that is invalid.
fn conclude(ceremony: &Ceremony, (tag, inputs): (&str, &impl Wire), sharing: &RsaSharing) -> Option<CertificateCore> {
    let transcript = tagged_hash(tag, &joined!(ceremony.digest(), inputs, sharing));
    let core = ceremony.core(sharing.verifying_key()?.short(), to_words(sharing), transcript);
    Sharing::of(&core).is_some().then_some(core)
}

/// How many coefficients a dealing commits to.
pub(super) fn coefficients(dealing: &[Word]) -> usize {
    from_words(dealing).map_or(0, |dealing: RsaDealing| dealing.commitments.len())
}

/// The decoded sharing of a certificate core.
pub(crate) struct Sharing<'a> {
    core: &'a CertificateCore,
    modulus: Modulus,
    share_bits: u32,
    /// The constant term first.
    commitments: Vec<Element>,
}

/// A decoded dealing.
struct Dealt {
    offset: Integer,
    commitments: Vec<Element>,
}

impl<'a> Sharing<'a> {
    pub(crate) fn of(core: &'a CertificateCore) -> Option<Self> {
        let RsaSharing { modulus, share_bits, commitments } = core.rsa_sharing()?;
        let modulus = Modulus::new(&modulus.0)?;
        let commitments = [vec![modulus.secret_commitment()], decode_all(&modulus, &commitments)?].concat();
        Some(Self { core, modulus, share_bits, commitments })
    }

    /// Whether a secret is a node's share. This signs the test message v with it.
    pub(crate) fn has_share(&self, node: NodeId, share: &ShareSecret) -> bool {
        position(&self.core.roster, node).zip(share.integer()).is_some_and(|(position, share)| {
            is_on_polynomial(&self.modulus, &self.commitments, position, (share, self.share_bits))
        })
    }

    /// Reshares a share to a roster, with subshares for `receivers`.
    pub(super) fn deal(
        &self,
        share: &ShareSecret,
        (roster, threshold): (&[NodeId], Threshold),
        receivers: &[NodeId],
        rng: &mut impl RngCore,
    ) -> Option<Dealing> {
        let polynomial = Polynomial::random(&self.modulus, threshold, rng);
        let offset = polynomial.0.first()?.times(-DELTA).plus(share.integer()?);
        let dealing =
            RsaDealing { offset: Bytes(offset.to_bytes().to_vec()), commitments: polynomial.commit(&self.modulus, 0)? };
        Some(Dealing { commitments: to_words(&dealing), subshares: polynomial.values(roster, receivers)? })
    }

    /// None unless it has t commitments, and an offset that an honest dealer could have.
    fn decode(&self, dealing: &[Word], threshold: Threshold) -> Option<Dealt> {
        let RsaDealing { offset, commitments } = from_words(dealing)?;
        let offset = Integer::from_bytes(&offset.0).filter(|_| offset.0.len() == Integer::BYTES)?;
        let mask_bits = self.modulus.bits() + MASK_BITS + bit_length(DELTA.unsigned_abs());
        let is_valid = offset.is_below(self.share_bits.max(mask_bits) + 1) && commitments.len() == threshold.get();
        Some(Dealt { offset, commitments: decode_all(&self.modulus, &commitments).filter(|_| is_valid)? })
    }

    pub(super) fn is_well_formed(&self, dealing: &[Word], threshold: Threshold) -> bool {
        self.decode(dealing, threshold).is_some()
    }

    /// Whether a dealing splits its dealer's share: `v^offset · C_0^Δ = Y_dealer`, and every commitment is a unit.
    pub(super) fn is_sound(&self, dealing: &[Word], threshold: Threshold, dealer: NodeId) -> bool {
        let check = || {
            let Dealt { offset, commitments } = self.decode(dealing, threshold)?;
            let generator = self.modulus.generator();
            self.modulus.product(commitments.iter().map(|commitment| (commitment, Integer::from(-1))))?;
            let claimed = self.modulus.product([(&generator, offset), (commitments.first()?, DELTA.into())])?;
            Some(claimed == self.modulus.evaluate(&self.commitments, position(&self.core.roster, dealer)?))
        };
        check() == Some(true)
    }

    /// Whether a subshare for a node of the new roster matches a dealing.
    pub(super) fn fits(
        &self,
        dealing: &[Word],
        (roster, threshold): (&[NodeId], Threshold),
        (node, subshare): (NodeId, &ShareSecret),
    ) -> bool {
        let check = || {
            let dealt = self.decode(dealing, threshold)?;
            let bits = value_bits(&self.modulus, (roster, threshold));
            let value = (subshare.integer()?, bits);
            Some(is_on_polynomial(&self.modulus, &dealt.commitments, position(roster, node)?, value))
        };
        check() == Some(true)
    }

    /// The dealings of a dealing set with their weights, and the constant P that every new share includes.
    fn weigh<'w>(
        &self,
        dealings: impl Iterator<Item = (NodeId, &'w [Word])> + Clone,
        threshold: Threshold,
    ) -> Option<(Vec<(i128, Dealt)>, Integer)> {
        let weights = weights(&self.core.roster, dealings.clone().map(|(dealer, _)| dealer))?;
        let dealt: Vec<Dealt> = dealings.map(|(_, dealing)| self.decode(dealing, threshold)).collect::<Option<_>>()?;
        let weighted = Vec::from_iter(weights.into_iter().zip(dealt));
        let sum = weighted.iter().fold(Integer::from(0), |sum, (weight, dealt)| sum.plus(&dealt.offset.times(*weight)));
        let constant = sum.divided_vartime(DELTA).filter(|_| weighted.len() == self.core.threshold.get())?;
        Some((weighted, constant))
    }

    /// The certificate core that a dealing set yields.
    pub(super) fn result(&self, ceremony: &Ceremony, tag: &str, dealings: &Commitments) -> Option<CertificateCore> {
        let listed = dealings.iter().map(|(dealer, dealing)| (*dealer, dealing.as_slice()));
        let (weighted, constant) = self.weigh(listed, ceremony.threshold)?;
        let commitment = |degree: usize| {
            let terms = weighted.iter().map(|(weight, dealt)| Some((dealt.commitments.get(degree)?, (*weight).into())));
            Some(Bytes(self.modulus.encode(&self.modulus.product(terms.collect::<Option<Vec<_>>>()?)?)))
        };
        let weight_bits = bit_length(weighted.iter().map(|(weight, _)| weight.unsigned_abs()).sum());
        let sum_bits = value_bits(&self.modulus, (&ceremony.roster, ceremony.threshold)) + weight_bits;
        let sharing = RsaSharing {
            modulus: Bytes(self.modulus.as_bytes().to_vec()),
            share_bits: sum_bits.max(constant.bits()) + 1,
            commitments: (1..ceremony.threshold.get()).map(commitment).collect::<Option<_>>()?,
        };
        conclude(ceremony, (tag, dealings), &sharing)
    }

    /// Whether a dealing set shares the same secret: `v^P · ∏ C_i0^L_i = C_0`. Sound dealings do, unless they were made
    /// with the factors of the modulus.
    pub(super) fn keeps_secret(&self, dealings: &Commitments, threshold: Threshold) -> bool {
        let check = || {
            let (weighted, constant) =
                self.weigh(dealings.iter().map(|(dealer, one)| (*dealer, one.as_slice())), threshold)?;
            let generator = self.modulus.generator();
            let terms = weighted.iter();
            let terms = terms.map(|(weight, dealt)| Some((dealt.commitments.first()?, (*weight).into())));
            self.modulus.product(terms.chain([Some((&generator, constant))]).collect::<Option<Vec<_>>>()?)
        };
        check() == Some(self.modulus.secret_commitment())
    }

    /// A new share: P plus the weighted subshares of the dealing set. The caller must verify it.
    pub(super) fn combine(
        &self,
        parts: &[(NodeId, &[Word], &ShareSecret)],
        threshold: Threshold,
    ) -> Option<ShareSecret> {
        let (weighted, constant) =
            self.weigh(parts.iter().map(|(dealer, dealing, _)| (*dealer, *dealing)), threshold)?;
        let mut terms = weighted.iter().zip(parts).map(|((weight, _), (.., subshare))| (*weight, subshare.integer()));
        terms.try_fold(constant, |sum, (weight, subshare)| Some(sum.plus(&subshare?.times(weight)))).map(Into::into)
    }
}

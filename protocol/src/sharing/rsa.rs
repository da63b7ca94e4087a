//! Verifiable sharing of an RSA private exponent over the integers (`docs/spec/rsa.md`).
//!
//! Holders share Δ³·d. To reshare, a dealer draws a whole polynomial at random, and publishes how far its share is from
//! Δ times the constant term. So new shares are as long as the masks, however long the old ones were.
//!
//! Symbols, and the numbers of the steps of resharing, are those of the specification.

#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
pub(crate) mod tests;

use std::collections::BTreeMap;

use rand_core::RngCore;

use super::generate::{Ceremony, ShareSecret};
use super::redistribute::arithmetic::Commitments;
use super::redistribute::bridge::Dealing;
use super::rsa_generation::Generated;
use crate::base::collect::CollectMap as _;
use crate::base::id::{NodeId, Threshold};
use crate::base::identity::tagged_hash;
use crate::base::limits;
use crate::base::wire::{Bytes, Wire, joined};
use crate::crypto::rsa::{DELTA, Element, Integer, Modulus, RsaError, SCALE, weight};
use crate::format::v1::certificate::CertificateCore;
use crate::format::v3::rsa::{from_words, to_words};
use crate::format::words::Word;
use crate::model::public_shares::{RsaDealing, RsaSharing};

/// How many bits longer than the modulus a coefficient is: 128 for Δ³ and interpolation, and 128 to hide the key.
const MASK_BITS: u32 = 256;

/// The position j of `node`, which is the x coordinate of its share: its rank among the node numbers of `roster`, from
/// 1.
///
/// # Errors
/// [`RsaError::RosterTooLarge`] or [`RsaError::NotInRoster`].
fn position(roster: &[NodeId], node: NodeId) -> Result<u8, RsaError> {
    if roster.len() > limits::ROSTER_NODES {
        return Err(RsaError::RosterTooLarge);
    }
    if !roster.contains(&node) {
        return Err(RsaError::NotInRoster);
    }
    Ok(roster.iter().map(|other| u8::from(*other <= node)).sum())
}

/// The weight `L_i` of each of some distinct `nodes` of `roster`: Δ times its Lagrange coefficient among them.
///
/// # Errors
/// As [`position`].
pub(crate) fn weights(roster: &[NodeId], nodes: impl IntoIterator<Item = NodeId>) -> Result<Vec<i128>, RsaError> {
    let positions: Vec<u8> = nodes.into_iter().map(|node| position(roster, node)).collect::<Result<_, _>>()?;
    Ok(positions.iter().map(|i| weight(*i, positions.iter().copied())).collect())
}

const fn bit_length(value: u128) -> u32 {
    u128::BITS - value.leading_zeros()
}

/// The bound, in bits, on the values at the positions of `roster` of an honest polynomial with `threshold`
/// coefficients.
fn value_bits(modulus: &Modulus, roster: &[NodeId], threshold: Threshold) -> u32 {
    let last = roster.len() as u128;
    let sum_of_powers = (0..threshold.get()).fold(0, |sum: u128, _| sum.saturating_mul(last).saturating_add(1));
    modulus.bits() + MASK_BITS + bit_length(sum_of_powers)
}

/// A secret polynomial over the integers.
struct Polynomial {
    constant: Integer,
    /// The coefficients of degree 1 to t-1.
    higher: Vec<Integer>,
}

impl Polynomial {
    /// Draws `threshold` coefficients below 2^(B+256), the constant term first.
    fn random(modulus: &Modulus, threshold: Threshold, rng: &mut impl RngCore) -> Self {
        let mut draw = || Integer::random(modulus.bits() + MASK_BITS, rng);
        let constant = draw();
        Self { constant, higher: (1..threshold.get()).map(|_| draw()).collect() }
    }

    /// All coefficients, the constant term first.
    fn coefficients(&self) -> impl DoubleEndedIterator<Item = &Integer> {
        std::iter::once(&self.constant).chain(&self.higher)
    }

    /// The polynomial's value for each of the `receivers`, at that node's position in `roster`.
    ///
    /// # Errors
    /// As [`position`].
    fn values(&self, roster: &[NodeId], receivers: &[NodeId]) -> Result<BTreeMap<NodeId, ShareSecret>, RsaError> {
        let value =
            |x: u8| self.coefficients().rev().fold(Integer::from(0), |sum, next| sum.times(x.into()).plus(next));
        receivers.iter().map(|node| Ok((*node, value(position(roster, *node)?).into()))).try_collect_map()
    }
}

/// The encoded commitment `v^a` to each secret coefficient a.
///
/// # Errors
/// As [`Modulus::secret_power`], whose bound is that of a mask.
fn commit<'a>(modulus: &Modulus, coefficients: impl IntoIterator<Item = &'a Integer>) -> Result<Vec<Bytes>, RsaError> {
    let generator = modulus.generator();
    let bits = modulus.bits() + MASK_BITS;
    let commit = |coefficient| Ok(Bytes(modulus.encode(&Modulus::secret_power(&generator, coefficient, bits)?)));
    coefficients.into_iter().map(commit).collect()
}

/// Checks a share or subshare against a committed polynomial: `v^value = ∏ C_k^(j^k)`.
///
/// - `commitments` are the `C_k`, the constant term first.
/// - `position` is j, that of the value's holder.
/// - `value` is secret, and `bits` is the public bound on its length.
///
/// # Errors
/// [`RsaError::NotOnPolynomial`], or as [`Modulus::secret_power`].
fn check_value(
    modulus: &Modulus,
    commitments: &[Element],
    position: u8,
    value: &Integer,
    bits: u32,
) -> Result<(), RsaError> {
    if !modulus.is_commitment(&modulus.evaluate(commitments, position), value, bits)? {
        return Err(RsaError::NotOnPolynomial);
    }
    Ok(())
}

fn decode_all(modulus: &Modulus, elements: &[Bytes]) -> Result<Vec<Element>, RsaError> {
    elements.iter().map(|element| modulus.decode(&element.0)).collect()
}

/// Checks that `exponent` is the private exponent d of `modulus`, and no longer than it: `v^d = w`.
///
/// # Errors
/// [`RsaError::WrongPrivateExponent`], or as [`Modulus::secret_power`].
pub(super) fn check_private_exponent(modulus: &Modulus, exponent: &Integer) -> Result<(), RsaError> {
    if !modulus.is_commitment(&modulus.test_signature(), exponent, modulus.bits())? {
        return Err(RsaError::WrongPrivateExponent);
    }
    Ok(())
}

/// The importer's dealing: shares of Δ³·d. Its commitments are the sharing itself.
///
/// - `modulus` and `exponent` are N and d, which have passed [`check_private_exponent`].
/// - `ceremony` gives the roster and the threshold.
/// - `rng` draws the other coefficients.
///
/// # Errors
/// [`RsaError::RosterTooLarge`], or as [`commit`].
pub(super) fn split(
    modulus: &Modulus,
    exponent: &Integer,
    ceremony: &Ceremony,
    rng: &mut impl RngCore,
) -> Result<Dealing, RsaError> {
    let Ceremony { roster, threshold, .. } = ceremony;
    let polynomial = Polynomial { constant: exponent.times(SCALE), ..Polynomial::random(modulus, *threshold, rng) };
    let sharing = RsaSharing {
        modulus: Bytes(modulus.as_bytes().to_vec()),
        share_bits: value_bits(modulus, roster, *threshold),
        commitments: commit(modulus, &polynomial.higher)?,
        generated_at: None,
    };
    Ok(Dealing { commitments: to_words(&sharing), subshares: polynomial.values(roster, roster)? })
}

/// The certificate core of an import.
///
/// - `ceremony` is the attempt, and `tag` the domain of its transcript's hash.
/// - `sharing` is what the importer claims to have got from [`split`].
///
/// # Errors
/// [`RsaError::WrongShareBound`] unless its bound on shares is that of an honest importer, and
/// [`RsaError::MalformedWords`] if it claims to be generated. Otherwise as [`Sharing::of`].
pub(super) fn imported(ceremony: &Ceremony, tag: &str, sharing: &[Word]) -> Result<CertificateCore, RsaError> {
    let sharing: RsaSharing = from_words(sharing)?;
    if sharing.share_bits != value_bits(&Modulus::new(&sharing.modulus.0)?, &ceremony.roster, ceremony.threshold) {
        return Err(RsaError::WrongShareBound);
    }
    if sharing.generated_at.is_some() {
        return Err(RsaError::MalformedWords);
    }
    conclude(ceremony, tag, &(), &sharing)
}

/// The certificate core of a key that the attempt `ceremony` has generated.
///
/// # Errors
/// As [`Sharing::of`].
pub(crate) fn generated(ceremony: &Ceremony, generated: &Generated) -> Result<CertificateCore, RsaError> {
    let sharing = RsaSharing {
        modulus: generated.modulus.clone(),
        share_bits: value_bits(&Modulus::new(&generated.modulus.0)?, &ceremony.roster, ceremony.threshold),
        commitments: generated.commitments.clone(),
        generated_at: Some(ceremony.threshold),
    };
    conclude(ceremony, "symbolon/rsa-generation/certificate/v1", &generated.transcript, &sharing)
}

/// The certificate core of the attempt `ceremony`, which results in `sharing`. Its transcript is a hash, in the domain
/// `tag`, of both and of the public `inputs` that led to the sharing.
///
/// # Errors
/// As [`Sharing::of`].
fn conclude(
    ceremony: &Ceremony,
    tag: &str,
    inputs: &impl Wire,
    sharing: &RsaSharing,
) -> Result<CertificateCore, RsaError> {
    let transcript = tagged_hash(tag, &joined!(ceremony.digest(), inputs, sharing));
    let core = ceremony.core(sharing.verifying_key()?.short(), to_words(sharing), transcript);
    Sharing::of(&core)?;
    Ok(core)
}

/// How many coefficients a dealing commits to.
///
/// # Errors
/// [`RsaError::MalformedWords`].
pub(super) fn coefficients(dealing: &[Word]) -> Result<usize, RsaError> {
    Ok(from_words::<RsaDealing>(dealing)?.commitments.len())
}

/// The decoded sharing of a certificate core.
///
/// In resharing it is the old sharing, whose holders deal. The parameters `roster` and `threshold` of its methods are
/// those of the new one, and a `dealing` is the public part of what [`Sharing::deal`] returns.
pub(crate) struct Sharing<'a> {
    core: &'a CertificateCore,
    modulus: Modulus,
    share_bits: u32,
    /// The commitments `C_k`, the constant term first.
    commitments: Vec<Element>,
}

/// The decoded dealing of a dealer i.
struct Dealt {
    /// The offset `p_i = s_i - Δ·g_i(0)`.
    offset: Integer,
    /// The commitments `C_ik`, the constant term first.
    commitments: Vec<Element>,
}

/// The decoded dealing set Q.
struct DealingSet {
    /// Each dealing with its dealer's weight `L_i`.
    weighted: Vec<(i128, Dealt)>,
    /// `P = (Σ L_i·p_i) / Δ`, which every new share includes.
    constant: Integer,
}

/// The factors of `∏ C_ik^L_i` over some `weighted` dealings, where k is `degree`. Each is a base with its exponent.
fn terms(weighted: &[(i128, Dealt)], degree: usize) -> Result<Vec<(&Element, Integer)>, RsaError> {
    let terms = weighted.iter().map(|(weight, dealt)| Some((dealt.commitments.get(degree)?, Integer::from(*weight))));
    terms.collect::<Option<_>>().ok_or(RsaError::CommitmentCount)
}

impl<'a> Sharing<'a> {
    /// Decodes the sharing of `core`, and computes `C_0`.
    ///
    /// # Errors
    /// As [`CertificateCore::rsa_sharing`]. [`RsaError::ElementNotReduced`] for a commitment.
    pub(crate) fn of(core: &'a CertificateCore) -> Result<Self, RsaError> {
        let RsaSharing { modulus, share_bits, commitments, .. } = core.rsa_sharing()?;
        let modulus = Modulus::new(&modulus.0)?;
        let commitments = [vec![modulus.secret_commitment()], decode_all(&modulus, &commitments)?].concat();
        Ok(Self { core, modulus, share_bits, commitments })
    }

    /// Checks that `share` is that of `node`: `v^s_j = Y_j`. This signs the test message v with it.
    ///
    /// # Errors
    /// [`RsaError::NotAnRsaShare`], or as [`position`] and [`check_value`].
    pub(crate) fn check_share(&self, node: NodeId, share: &ShareSecret) -> Result<(), RsaError> {
        let position = position(&self.core.roster, node)?;
        check_value(&self.modulus, &self.commitments, position, share.integer()?, self.share_bits)
    }

    /// Step 1: a dealer reshares its share.
    ///
    /// - `share` is the dealer's, `s_i`.
    /// - `receivers` are the nodes of `roster` that get a subshare.
    /// - `rng` draws the polynomial `g_i`.
    ///
    /// # Errors
    /// [`RsaError::NotAnRsaShare`], or as [`commit`], and as [`position`] for a receiver.
    pub(super) fn deal(
        &self,
        share: &ShareSecret,
        roster: &[NodeId],
        threshold: Threshold,
        receivers: &[NodeId],
        rng: &mut impl RngCore,
    ) -> Result<Dealing, RsaError> {
        let polynomial = Polynomial::random(&self.modulus, threshold, rng);
        let offset = polynomial.constant.times(-DELTA).plus(share.integer()?);
        let dealing = RsaDealing {
            offset: Bytes(offset.to_bytes().to_vec()),
            commitments: commit(&self.modulus, polynomial.coefficients())?,
        };
        Ok(Dealing { commitments: to_words(&dealing), subshares: polynomial.values(roster, receivers)? })
    }

    /// Step 2, the log's check: a dealing has `threshold` commitments, and an offset that an honest dealer could have.
    ///
    /// # Errors
    /// - [`RsaError::MalformedWords`] or [`RsaError::CommitmentCount`].
    /// - [`RsaError::IntegerLength`] or [`RsaError::OffsetTooLong`] for the offset.
    /// - As [`Modulus::decode`] for a commitment.
    pub(super) fn check_shape(&self, dealing: &[Word], threshold: Threshold) -> Result<(), RsaError> {
        self.decode(dealing, threshold).map(drop)
    }

    /// Decodes a dealing that passes [`Sharing::check_shape`].
    fn decode(&self, dealing: &[Word], threshold: Threshold) -> Result<Dealt, RsaError> {
        let RsaDealing { offset, commitments } = from_words(dealing)?;
        if commitments.len() != threshold.get() {
            return Err(RsaError::CommitmentCount);
        }
        if offset.0.len() != Integer::BYTES {
            return Err(RsaError::IntegerLength);
        }
        let offset = Integer::from_bytes(&offset.0)?;
        let mask_bits = self.modulus.bits() + MASK_BITS + bit_length(DELTA.unsigned_abs());
        if !offset.is_below(self.share_bits.max(mask_bits) + 1) {
            return Err(RsaError::OffsetTooLong);
        }
        Ok(Dealt { offset, commitments: decode_all(&self.modulus, &commitments)? })
    }

    /// Step 3, in public: every commitment is a unit, and the dealing splits the share of `dealer`: `v^p_i · C_i0^Δ =
    /// Y_i`.
    ///
    /// # Errors
    /// [`RsaError::NotAUnit`] or [`RsaError::NotDealersShare`]. As [`Sharing::check_shape`], and as [`position`] for
    /// the dealer.
    pub(super) fn check_dealing(&self, dealing: &[Word], threshold: Threshold, dealer: NodeId) -> Result<(), RsaError> {
        let Dealt { offset, commitments } = self.decode(dealing, threshold)?;
        // Step 4 divides by the commitments of every dealer whose weight is negative.
        self.modulus.check_units(&commitments)?;
        let constant_term = commitments.first().ok_or(RsaError::CommitmentCount)?;
        let claimed = self.modulus.product([(&self.modulus.generator(), offset), (constant_term, DELTA.into())])?;
        if claimed != self.modulus.evaluate(&self.commitments, position(&self.core.roster, dealer)?) {
            return Err(RsaError::NotDealersShare);
        }
        Ok(())
    }

    /// Step 3, in private: the `subshare` of the new holder `node` matches a dealing, and is no longer than an honest
    /// one.
    ///
    /// # Errors
    /// [`RsaError::NotAnRsaShare`], or as [`Sharing::check_shape`], [`position`] and [`check_value`].
    pub(super) fn check_subshare(
        &self,
        dealing: &[Word],
        roster: &[NodeId],
        threshold: Threshold,
        node: NodeId,
        subshare: &ShareSecret,
    ) -> Result<(), RsaError> {
        let dealt = self.decode(dealing, threshold)?;
        let bits = value_bits(&self.modulus, roster, threshold);
        check_value(&self.modulus, &dealt.commitments, position(roster, node)?, subshare.integer()?, bits)
    }

    /// Decodes the `dealings` of a dealing set, each with its dealer, and computes the weights and P.
    ///
    /// # Errors
    /// [`RsaError::DealerCount`], or [`RsaError::NotDivisible`] if P is no integer. As [`Sharing::check_shape`], and as
    /// [`position`] for a dealer.
    fn weigh<'w>(
        &self,
        dealings: impl Iterator<Item = (NodeId, &'w [Word])> + Clone,
        threshold: Threshold,
    ) -> Result<DealingSet, RsaError> {
        let weights = weights(&self.core.roster, dealings.clone().map(|(dealer, _)| dealer))?;
        if weights.len() != self.core.threshold.get() {
            return Err(RsaError::DealerCount);
        }
        let dealt: Vec<Dealt> =
            dealings.map(|(_, dealing)| self.decode(dealing, threshold)).collect::<Result<_, _>>()?;
        let weighted = Vec::from_iter(weights.into_iter().zip(dealt));
        let sum = weighted.iter().fold(Integer::from(0), |sum, (weight, dealt)| sum.plus(&dealt.offset.times(*weight)));
        Ok(DealingSet { weighted, constant: sum.divided_vartime(DELTA)? })
    }

    /// Step 4: the certificate core of the new sharing, with `C'_k = ∏ C_ik^L_i`.
    ///
    /// - `ceremony` is the attempt, and `tag` the domain of its transcript's hash.
    /// - `dealings` are those of the dealing set, by dealer.
    ///
    /// # Errors
    /// [`RsaError::NotAUnit`] for a commitment, or [`RsaError::ShareBoundTooLarge`]. As [`Sharing::weigh`].
    pub(super) fn result(
        &self,
        ceremony: &Ceremony,
        tag: &str,
        dealings: &Commitments,
    ) -> Result<CertificateCore, RsaError> {
        let set = self.weigh(dealings.iter().map(|(dealer, one)| (*dealer, one.as_slice())), ceremony.threshold)?;
        let commitment = |degree| Ok(Bytes(self.modulus.encode(&self.modulus.product(terms(&set.weighted, degree)?)?)));
        let weight_bits = bit_length(set.weighted.iter().map(|(weight, _)| weight.unsigned_abs()).sum());
        let sum_bits = value_bits(&self.modulus, &ceremony.roster, ceremony.threshold) + weight_bits;
        let sharing = RsaSharing {
            modulus: Bytes(self.modulus.as_bytes().to_vec()),
            share_bits: sum_bits.max(set.constant.bits()) + 1,
            commitments: (1..ceremony.threshold.get()).map(commitment).collect::<Result<_, RsaError>>()?,
            generated_at: self.core.rsa_generation_threshold(),
        };
        conclude(ceremony, tag, dealings, &sharing)
    }

    /// Checks that the `dealings` of a dealing set share the same secret: `v^P · ∏ C_i0^L_i = C_0`. Those that pass
    /// [`Sharing::check_dealing`] do, unless they were made with the factors of the modulus.
    ///
    /// # Errors
    /// [`RsaError::SecretChanged`], or [`RsaError::NotAUnit`] for a commitment. As [`Sharing::weigh`].
    pub(super) fn check_secret_kept(&self, dealings: &Commitments, threshold: Threshold) -> Result<(), RsaError> {
        let DealingSet { weighted, constant } =
            self.weigh(dealings.iter().map(|(dealer, one)| (*dealer, one.as_slice())), threshold)?;
        let generator = self.modulus.generator();
        let mut terms = terms(&weighted, 0)?;
        terms.push((&generator, constant));
        if self.modulus.product(terms)? != self.modulus.secret_commitment() {
            return Err(RsaError::SecretChanged);
        }
        Ok(())
    }

    /// Step 5: a new holder's share, `s'_j = P + Σ L_i·g_i(j)`. The caller must check it against the new sharing.
    ///
    /// `parts` has, for each dealer of the dealing set, its number, its dealing and this holder's subshare.
    ///
    /// # Errors
    /// [`RsaError::NotAnRsaShare`] for a subshare. As [`Sharing::weigh`].
    pub(super) fn combine(
        &self,
        parts: &[(NodeId, &[Word], &ShareSecret)],
        threshold: Threshold,
    ) -> Result<ShareSecret, RsaError> {
        let set = self.weigh(parts.iter().map(|(dealer, dealing, _)| (*dealer, *dealing)), threshold)?;
        let mut share = set.constant;
        for ((weight, _), (.., subshare)) in set.weighted.iter().zip(parts) {
            share = share.plus(&subshare.integer()?.times(*weight));
        }
        Ok(share.into())
    }
}

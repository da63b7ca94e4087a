//! Steps 7 to 9: the pieces of the private exponent, and their conversion into shares of a polynomial.

use crypto_bigint::{BoxedUint, Limb, NonZero};
use zeroize::Zeroizing;

use super::{Fault, Secret, Terms, byte_length};
use crate::base::id::Digest;
use crate::base::party_set::PartySet;
use crate::base::wire::Bytes;
use crate::crypto::rsa::{EXPONENT, Element, Integer, Modulus, RsaError, SCALE};
use crate::sharing::generate::ShareSecret;

const DIVISOR: NonZero<Limb> = NonZero::<Limb>::new_unwrap(Limb::from_u32(EXPONENT));
/// The length of a residue modulo e.
const RESIDUE_BYTES: usize = 4;

/// What a party has once an attempt has succeeded.
#[derive(Debug)]
pub struct Generated {
    /// N, big-endian.
    pub modulus: Bytes,
    /// The commitments to the coefficients of degree 1 to t-1.
    pub commitments: Vec<Bytes>,
    /// This party's share.
    pub share: ShareSecret,
    /// The hash of all public messages.
    pub transcript: Digest,
}

/// Step 7: this party's pieces of p+q, each modulo e.
pub(super) fn residues(factor_sum: &[Secret]) -> Vec<u8> {
    let residues = factor_sum.iter().map(|piece| BoxedUint::from(piece.rem_limb(DIVISOR)).to_be_bytes());
    residues.flat_map(|bytes| bytes.last_chunk::<RESIDUE_BYTES>().copied().unwrap_or_default()).collect()
}

/// This party's pieces `d_T` of the private exponent.
pub(super) struct Exponent {
    modulus: Modulus,
    pieces: Vec<Integer>,
}

impl Exponent {
    /// Opens the [`residues`], and derives the pieces of d = (1 + ζ·φ)/e, where ζ = -1/φ modulo e.
    pub(super) fn derive(
        terms: &Terms,
        modulus: Modulus,
        factor_sum: &[Secret],
        messages: &[&[u8]],
    ) -> Result<Self, Fault> {
        let opened = terms.layout.open(messages, 1, RESIDUE_BYTES)?.concat();
        let residue_sum: i128 = opened.into_iter().map(big_endian).sum();
        let e = i128::from(EXPONENT);
        let modulus_residue = modulus.as_bytes().iter().fold(0, |rest, byte| (rest * 256 + i128::from(*byte)) % e);
        let phi_residue = (modulus_residue + 1 - residue_sum).rem_euclid(e);
        let zeta = (1..e).find(|zeta| (1 + zeta * phi_residue) % e == 0).ok_or(Fault::ExponentNotInvertible)?;
        // φ = N+1-R - e·Σ⌊s_T/e⌋, of which N+1-R is public.
        let known = Integer::from_bytes(modulus.as_bytes())?.plus(&(1 - residue_sum).into());
        let constant = known.times(zeta).plus(&1.into()).divided_vartime(e)?;
        let mut pieces = Vec::new();
        for (piece, value) in terms.layout.held().zip(factor_sum) {
            let quotient = Zeroizing::new(value.div_rem_limb(DIVISOR).0);
            let value = Integer::from_bytes(&Zeroizing::new(quotient.to_be_bytes()))?.times(-zeta);
            pieces.push(if terms.layout.is_first(piece) { value.plus(&constant) } else { value });
        }
        Ok(Self { modulus, pieces })
    }

    /// Step 8: the commitment `V_T` to each of this party's pieces.
    pub(super) fn commit(&self, terms: &Terms) -> Result<Vec<u8>, Fault> {
        let generator = self.modulus.generator();
        let mut message = Vec::new();
        for piece in &self.pieces {
            message.extend(self.modulus.encode(&Modulus::secret_power(&generator, piece, terms.bits)?));
        }
        Ok(message)
    }

    /// Opens the commitments and requires that they sign the test message. Then step 9: converts the pieces.
    pub(super) fn convert(self, terms: &Terms, messages: &[&[u8]], transcript: Digest) -> Result<Generated, Fault> {
        let Self { modulus, pieces } = self;
        let layout = &terms.layout;
        let opened = layout.open(messages, 1, byte_length(terms.bits))?.concat();
        let powers: Vec<Element> = opened.into_iter().map(|power| modulus.decode(power)).collect::<Result<_, _>>()?;
        if modulus.product(powers.iter().map(|power| (power, Integer::from(1))))? != modulus.test_signature() {
            return Err(Fault::WrongExponent);
        }
        let commitment = |degree| {
            let coefficients = layout.pieces().iter().map(|piece| Vanishing::at(*piece).coefficient(degree));
            Ok(Bytes(modulus.encode(&modulus.product(powers.iter().zip(coefficients))?)))
        };
        let commitments = (1..terms.threshold.into()).map(commitment).collect::<Result<_, RsaError>>()?;
        let terms = layout.held().zip(&pieces).map(|(piece, value)| Vanishing::at(piece).weigh(value, layout.me));
        let share = terms.fold(Integer::from(0), |sum, term| sum.plus(&term)).into();
        Ok(Generated { modulus: Bytes(modulus.as_bytes().to_vec()), commitments, share, transcript })
    }
}

fn big_endian(bytes: &[u8]) -> i128 {
    bytes.iter().fold(0, |number, byte| number * 256 + i128::from(*byte))
}

/// `f_T`, the polynomial that is Δ³ at 0, and 0 at the position of each party that lacks a piece. It is kept as a
/// multiple of ∏(i - x), because its own values do not fit an `i128`.
struct Vanishing {
    factor: i128,
    /// The coefficients of ∏(i - x), the constant term first.
    coefficients: Vec<i128>,
}

impl Vanishing {
    fn at(piece: PartySet) -> Self {
        let mut coefficients = vec![1];
        for root in piece.iter().map(position) {
            let shifted = std::iter::once(&0).chain(&coefficients);
            coefficients =
                coefficients.iter().chain(&[0]).zip(shifted).map(|(own, lower)| root * own - lower).collect();
        }
        Self { factor: SCALE / piece.iter().map(position).product::<i128>(), coefficients }
    }

    fn coefficient(&self, degree: usize) -> Integer {
        Integer::from(self.factor).times(self.coefficients.get(degree).copied().unwrap_or(0))
    }

    /// `value` times the polynomial at the position of `party`.
    fn weigh(&self, value: &Integer, party: u8) -> Integer {
        let reduced = self.coefficients.iter().rev().fold(0, |sum, next| sum * position(party) + next);
        value.times(self.factor).times(reduced)
    }
}

fn position(party: u8) -> i128 {
    i128::from(party) + 1
}

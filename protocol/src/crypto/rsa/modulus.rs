//! The group of units modulo an RSA modulus.

use crypto_bigint::modular::{BoxedMontyForm, BoxedMontyParams};
use crypto_bigint::{BoxedUint, CtAssign as _};
use zeroize::Zeroizing;

use super::{EXPONENT, Integer, MODULUS_BITS, SCALE};
use crate::crypto::hash::hash32;

/// A residue modulo a [`Modulus`]. Those of different moduli must not meet.
pub(crate) type Element = BoxedMontyForm;

/// The modulus N of a public key.
pub(crate) struct Modulus {
    bytes: Vec<u8>,
    params: BoxedMontyParams,
}

impl Modulus {
    /// The size of a modulus in bits; none unless it is odd, of a supported size, and has no leading zero byte.
    pub(crate) fn bits_of(bytes: &[u8]) -> Option<u32> {
        let [first @ 1..=u8::MAX, .., last] = bytes else { return None };
        let bits = u32::try_from(bytes.len()).ok()?.checked_mul(8)? - first.leading_zeros();
        (last % 2 == 1 && MODULUS_BITS.contains(&bits)).then_some(bits)
    }

    /// From big-endian bytes that [`Modulus::bits_of`] accepts.
    pub(crate) fn new(bytes: &[u8]) -> Option<Self> {
        let odd = BoxedUint::from_be_slice(bytes, Self::bits_of(bytes)?).ok()?.into_odd().into_option()?;
        Some(Self { bytes: bytes.to_vec(), params: BoxedMontyParams::new_vartime(odd) })
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub(crate) fn bits(&self) -> u32 {
        self.params.modulus().bit_width_vartime()
    }

    /// From as many big-endian bytes as the modulus has; none unless the number is below it.
    pub(crate) fn decode(&self, bytes: &[u8]) -> Option<Element> {
        let is_reduced = bytes.len() == self.bytes.len() && bytes < self.bytes.as_slice();
        is_reduced.then(|| self.reduce(bytes))
    }

    fn reduce(&self, bytes: &[u8]) -> Element {
        Element::new(BoxedUint::from_be_slice_truncated(bytes, self.params.bits_precision()), &self.params)
    }

    /// The inverse of [`Modulus::decode`].
    pub(crate) fn encode(&self, element: &Element) -> Vec<u8> {
        let padded = element.retrieve().to_be_bytes();
        padded.get(padded.len().saturating_sub(self.bytes.len())..).unwrap_or_default().to_vec()
    }

    /// The test signature w: a hash of the modulus.
    pub(crate) fn test_signature(&self) -> Element {
        let blocks =
            (0..=u8::MAX).flat_map(|block| *hash32("symbolon/rsa/test-signature/v1", &[&self.bytes, &[block]]));
        self.reduce(&Vec::from_iter(blocks.take(self.bytes.len() - 1)))
    }

    /// The base of all commitments, v = w^e. So everybody knows v^d.
    pub(crate) fn generator(&self) -> Element {
        Self::power(&self.test_signature(), EXPONENT.into())
    }

    /// The commitment to the shared secret: v^(Δ³·d) = w^(Δ³).
    pub(crate) fn secret_commitment(&self) -> Element {
        Self::power(&self.test_signature(), SCALE.unsigned_abs())
    }

    /// `base^exponent` for a public exponent.
    pub(crate) fn power(base: &Element, exponent: u128) -> Element {
        base.pow_bounded_exp(&exponent.into(), u128::BITS - exponent.leading_zeros())
    }

    /// `base^exponent` for a public base, in a time that depends only on the base and on `bits`. None if the exponent
    /// has more bits, or the base is not a unit.
    pub(crate) fn secret_power(base: &Element, exponent: &Integer, bits: u32) -> Option<Element> {
        let (is_negative, magnitude) = exponent.sign_and_magnitude();
        let mut chosen = Zeroizing::new(base.clone());
        chosen.ct_assign(&base.invert_vartime().into_option()?, is_negative);
        exponent.is_below(bits).then(|| chosen.pow_bounded_exp(&magnitude, bits))
    }

    /// The product of `base^exponent` over public terms; none if it divides by a number that is not a unit.
    pub(crate) fn product<'a>(&self, terms: impl IntoIterator<Item = (&'a Element, Integer)>) -> Option<Element> {
        let mut numerator = Element::one(&self.params);
        let mut denominator = Element::one(&self.params);
        for (base, exponent) in terms {
            let (is_negative, magnitude) = exponent.sign_and_magnitude();
            let side = if is_negative.to_bool() { &mut denominator } else { &mut numerator };
            *side *= base.pow_bounded_exp(&magnitude, magnitude.bit_width_vartime());
        }
        Some(numerator * denominator.invert_vartime().into_option()?)
    }

    /// Evaluates a polynomial in the exponent, by Horner's rule. The constant term comes first.
    pub(crate) fn evaluate(&self, commitments: &[Element], position: u8) -> Element {
        let step = |sum: Element, commitment| Self::power(&sum, position.into()) * commitment;
        commitments.iter().rev().fold(Element::one(&self.params), step)
    }
}

//! The group of units modulo an RSA modulus.

use crypto_bigint::modular::{BoxedMontyForm, BoxedMontyParams};
use crypto_bigint::{BoxedUint, CtAssign as _, CtEq as _};
use zeroize::Zeroizing;

use super::{EXPONENT, Integer, MODULUS_BITS, RsaError, SCALE};
use crate::crypto::hash::hash32;
use crate::crypto::secrecy::declassify;

/// A residue modulo a [`Modulus`]. Residues of different moduli must never be combined.
pub(crate) type Element = BoxedMontyForm;

/// The modulus N of a public key.
pub(crate) struct Modulus {
    bytes: Vec<u8>,
    params: BoxedMontyParams,
}

impl Modulus {
    /// B, the size in bits of a big-endian modulus.
    ///
    /// # Errors
    /// [`RsaError::ModulusLeadingZero`], [`RsaError::ModulusSize`] or [`RsaError::EvenModulus`].
    pub(crate) fn bits_of(bytes: &[u8]) -> Result<u32, RsaError> {
        let [first, .., last] = bytes else { return Err(RsaError::ModulusSize) };
        if *first == 0 {
            return Err(RsaError::ModulusLeadingZero);
        }
        let length = u32::try_from(bytes.len()).map_err(|_| RsaError::ModulusSize)?;
        let bits = length.saturating_mul(8) - first.leading_zeros();
        if !MODULUS_BITS.contains(&bits) {
            return Err(RsaError::ModulusSize);
        }
        if last.is_multiple_of(2) {
            return Err(RsaError::EvenModulus);
        }
        Ok(bits)
    }

    /// Decodes a modulus from big-endian bytes.
    ///
    /// # Errors
    /// As [`Modulus::bits_of`].
    pub(crate) fn new(bytes: &[u8]) -> Result<Self, RsaError> {
        Self::bits_of(bytes)?;
        Self::of_any_size(bytes)
    }

    /// Decodes a candidate of a key generation, which may be small in a simulation.
    ///
    /// # Errors
    /// [`RsaError::EvenModulus`].
    pub(crate) fn of_any_size(bytes: &[u8]) -> Result<Self, RsaError> {
        let odd = BoxedUint::from_be_slice_vartime(bytes).into_odd().into_option().ok_or(RsaError::EvenModulus)?;
        Ok(Self { bytes: bytes.to_vec(), params: BoxedMontyParams::new_vartime(odd) })
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub(crate) fn bits(&self) -> u32 {
        self.params.modulus().bit_width_vartime()
    }

    /// Decodes a number below the modulus, from big-endian bytes of the same length as the modulus.
    ///
    /// # Errors
    /// [`RsaError::ElementLength`] or [`RsaError::ElementNotReduced`].
    pub(crate) fn decode(&self, bytes: &[u8]) -> Result<Element, RsaError> {
        if bytes.len() != self.bytes.len() {
            return Err(RsaError::ElementLength);
        }
        if bytes >= self.bytes.as_slice() {
            return Err(RsaError::ElementNotReduced);
        }
        Ok(self.reduce(bytes))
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

    /// The base of all commitments, v = w^e. Its e-th root v^d = w is therefore public.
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

    /// `base^exponent`, in a time that depends only on the base and on `bits`.
    ///
    /// - `base` is public.
    /// - `exponent` is secret, and may be negative.
    /// - `bits` is a public bound on the length of its magnitude.
    ///
    /// # Errors
    /// [`RsaError::NotAUnit`] for the base, whatever the exponent's sign. [`RsaError::ExponentTooLong`].
    pub(crate) fn secret_power(base: &Element, exponent: &Integer, bits: u32) -> Result<Element, RsaError> {
        let (is_negative, magnitude) = exponent.sign_and_magnitude();
        let mut chosen = Zeroizing::new(base.clone());
        chosen.ct_assign(&inverse(base)?, is_negative);
        if !exponent.is_below(bits) {
            return Err(RsaError::ExponentTooLong);
        }
        Ok(chosen.pow_bounded_exp(&magnitude, bits))
    }

    /// Whether `commitment` is `v^value`, for a secret `value` of at most `bits`. The result is public, because a
    /// holder complains about a mismatch.
    ///
    /// # Errors
    /// As [`Modulus::secret_power`].
    pub(crate) fn is_commitment(&self, commitment: &Element, value: &Integer, bits: u32) -> Result<bool, RsaError> {
        let power = Self::secret_power(&self.generator(), value, bits)?;
        Ok(declassify(power.as_montgomery().ct_eq(commitment.as_montgomery()).to_bool()))
    }

    /// The product of `base^exponent` over public terms.
    ///
    /// # Errors
    /// [`RsaError::NotAUnit`] for a base whose exponent is negative.
    pub(crate) fn product<'a>(
        &self,
        terms: impl IntoIterator<Item = (&'a Element, Integer)>,
    ) -> Result<Element, RsaError> {
        let mut numerator = Element::one(&self.params);
        let mut denominator = Element::one(&self.params);
        for (base, exponent) in terms {
            let (is_negative, magnitude) = exponent.sign_and_magnitude();
            let side = if is_negative.to_bool() { &mut denominator } else { &mut numerator };
            *side *= base.pow_bounded_exp(&magnitude, magnitude.bit_width_vartime());
        }
        Ok(numerator * inverse(&denominator)?)
    }

    /// Checks that public numbers are all units. That takes one inversion, since a product is a unit only if each
    /// factor is.
    ///
    /// # Errors
    /// [`RsaError::NotAUnit`].
    pub(crate) fn check_units(&self, elements: &[Element]) -> Result<(), RsaError> {
        let product = elements.iter().fold(Element::one(&self.params), |product, element| product * element);
        inverse(&product).map(drop)
    }

    /// Evaluates a polynomial in the exponent, by Horner's rule. The constant term comes first.
    pub(crate) fn evaluate(&self, commitments: &[Element], position: u8) -> Element {
        let step = |sum: Element, commitment| Self::power(&sum, position.into()) * commitment;
        commitments.iter().rev().fold(Element::one(&self.params), step)
    }
}

/// The inverse of a public number.
fn inverse(element: &Element) -> Result<Element, RsaError> {
    element.invert_vartime().into_option().ok_or(RsaError::NotAUnit)
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn a_modulus_is_odd_of_a_supported_size_and_has_no_leading_zero() {
        assert_eq!(Modulus::bits_of(&[0xff; 256]), Ok(2048));
        assert_eq!(Modulus::bits_of(&[0xff; 512]), Ok(4096));
        for (bytes, cause) in [
            (Vec::new(), RsaError::ModulusSize),
            (vec![0x7f; 256], RsaError::ModulusSize),
            (vec![1; 513], RsaError::ModulusSize),
            ([[0].as_slice(), &[0xff; 256]].concat(), RsaError::ModulusLeadingZero),
            (vec![0xfe; 256], RsaError::EvenModulus),
        ] {
            assert_eq!(Modulus::new(&bytes).err(), Some(cause));
        }
    }

    #[test]
    fn a_number_has_one_encoding() {
        let modulus = Modulus::new(&[0xfd; 256]).unwrap();
        assert_eq!(modulus.encode(&modulus.decode(&[0xfc; 256]).unwrap()), [0xfc; 256]);
        assert_eq!(modulus.decode(&[1; 255]), Err(RsaError::ElementLength));
        assert_eq!(modulus.decode(&[0; 257]), Err(RsaError::ElementLength));
        assert_eq!(modulus.decode(modulus.as_bytes()), Err(RsaError::ElementNotReduced));
    }

    #[test]
    fn only_units_are_inverted_and_only_bounded_exponents_are_used() {
        // 3 divides 2^2048 - 1.
        let modulus = Modulus::new(&[0xff; 256]).unwrap();
        let [two, three] = [2, 3].map(|number| modulus.reduce(&[number]));
        assert_eq!(modulus.check_units(&[two.clone(), two.clone()]), Ok(()));
        assert_eq!(modulus.check_units(&[two.clone(), three.clone()]), Err(RsaError::NotAUnit));
        assert_eq!(modulus.product([(&three, Integer::from(1))]), Ok(three.clone()));
        assert_eq!(modulus.product([(&three, Integer::from(-1))]), Err(RsaError::NotAUnit));
        assert_eq!(Modulus::secret_power(&three, &Integer::from(1), 2), Err(RsaError::NotAUnit));
        assert_eq!(Modulus::secret_power(&two, &Integer::from(3), 2), Ok(modulus.reduce(&[8])));
        assert_eq!(Modulus::secret_power(&two, &Integer::from(4), 2), Err(RsaError::ExponentTooLong));
    }
}

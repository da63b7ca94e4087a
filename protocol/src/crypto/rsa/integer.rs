//! Signed integers of a fixed width, for shares and coefficients.

use crypto_bigint::{BoxedUint, Choice, CtNeg as _, NonZero, Resize as _};
use rand_core::RngCore;
use zeroize::Zeroizing;

use super::RsaError;
use crate::crypto::secrecy::declassify;

/// An integer in two's complement. It is wiped when dropped.
///
/// Every value has the same width, whatever its key, and sums wrap around. Callers bound their inputs with
/// [`Integer::is_below`]. Methods run in constant time unless their name says otherwise.
pub(crate) struct Integer(Zeroizing<BoxedUint>);

impl Integer {
    /// The width of every value: that of the largest modulus, plus room for masks and weights.
    pub(crate) const BITS: u32 = 5_120;
    /// The length of an integer's encoding.
    pub(crate) const BYTES: usize = Self::BITS as usize / 8;

    fn new(value: BoxedUint) -> Self {
        Self(Zeroizing::new(value))
    }

    /// Decodes big-endian bytes. Input that is shorter than [`Integer::BYTES`] is not negative.
    ///
    /// # Errors
    /// [`RsaError::IntegerLength`] if the input is longer.
    pub(crate) fn from_bytes(bytes: &[u8]) -> Result<Self, RsaError> {
        BoxedUint::from_be_slice(bytes, Self::BITS).map(Self::new).map_err(|_| RsaError::IntegerLength)
    }

    /// The big-endian encoding, of exactly [`Integer::BYTES`] bytes.
    pub(crate) fn to_bytes(&self) -> Zeroizing<Box<[u8]>> {
        Zeroizing::new(self.0.to_be_bytes())
    }

    /// A uniformly random integer in `0..2^bits`.
    pub(crate) fn random(bits: u32, rng: &mut impl RngCore) -> Self {
        let mut bytes = Zeroizing::new([0; Self::BYTES]);
        rng.fill_bytes(bytes.as_mut_slice());
        let mut value = Self::new(BoxedUint::from_be_slice_truncated(bytes.as_slice(), Self::BITS));
        value.0.unbounded_shr_assign_vartime(Self::BITS.saturating_sub(bits));
        value
    }

    pub(crate) fn plus(mut self, other: &Self) -> Self {
        self.0.wrapping_add_assign(&*other.0);
        self
    }

    /// The product with a public factor.
    pub(crate) fn times(&self, factor: i128) -> Self {
        Self::new(self.0.wrapping_mul(BoxedUint::from(factor.unsigned_abs()))).negated_if(is_negative(factor))
    }

    /// The exact quotient by a positive divisor.
    ///
    /// # Errors
    /// [`RsaError::NotDivisible`].
    pub(crate) fn divided_vartime(&self, divisor: i128) -> Result<Self, RsaError> {
        let divisor = u128::try_from(divisor).map_err(|_| RsaError::NotDivisible)?;
        let divisor = NonZero::new(BoxedUint::from(divisor)).into_option().ok_or(RsaError::NotDivisible)?;
        let (is_negative, magnitude) = self.sign_and_magnitude();
        let (quotient, remainder) = magnitude.div_rem_vartime(&divisor);
        if !remainder.is_zero().to_bool() {
            return Err(RsaError::NotDivisible);
        }
        Ok(Self::new(quotient).negated_if(is_negative))
    }

    /// Whether the magnitude is below `2^bits`. The result is public, because every honest value is within its bound.
    pub(crate) fn is_below(&self, bits: u32) -> bool {
        declassify(self.bits() <= bits)
    }

    /// The bit length of the magnitude. The result is as secret as the value.
    pub(crate) fn bits(&self) -> u32 {
        self.sign_and_magnitude().1.bit_width()
    }

    pub(super) fn sign_and_magnitude(&self) -> (Choice, Zeroizing<BoxedUint>) {
        let is_negative = self.0.bit(Self::BITS - 1);
        (is_negative, Self(self.0.clone()).negated_if(is_negative).0)
    }

    fn negated_if(mut self, condition: Choice) -> Self {
        self.0.ct_neg_assign(condition);
        self
    }
}

fn is_negative(value: i128) -> Choice {
    Choice::from_u8_lsb(u8::from(value < 0))
}

impl From<i128> for Integer {
    fn from(value: i128) -> Self {
        Self::new(BoxedUint::from(value.unsigned_abs()).resize_unchecked(Self::BITS)).negated_if(is_negative(value))
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn it_computes_like_a_signed_integer(a: i64, b: i64, c in 1..i64::MAX) {
            let [a, b, c] = [a, b, c].map(i128::from);
            let value = Integer::from(a).times(b).plus(&c.into());
            prop_assert_eq!(value.to_bytes(), Integer::from(a * b + c).to_bytes());
            prop_assert_eq!(value.bits(), 128 - (a * b + c).unsigned_abs().leading_zeros());
            prop_assert_eq!(Integer::from_bytes(&value.to_bytes()).unwrap().to_bytes(), value.to_bytes());
            prop_assert_eq!(Integer::from(a * c).divided_vartime(c).unwrap().to_bytes(), Integer::from(a).to_bytes());
            prop_assert_eq!(Integer::from(a * c + 1).divided_vartime(c).err(), (c != 1).then_some(RsaError::NotDivisible));
        }
    }

    #[test]
    fn no_integer_is_wider_than_the_width_or_divisible_by_less_than_one() {
        assert_eq!(Integer::from_bytes(&[1; Integer::BYTES + 1]).err(), Some(RsaError::IntegerLength));
        for divisor in [0, -1] {
            assert_eq!(Integer::from(6).divided_vartime(divisor).err(), Some(RsaError::NotDivisible));
        }
    }

    #[test]
    fn a_random_integer_fills_its_range() {
        let rng = &mut <rand_chacha::ChaCha20Rng as rand_core::SeedableRng>::seed_from_u64(1);
        assert_eq!((0..32).map(|_| Integer::random(2_305, rng).bits()).max(), Some(2_305));
    }
}

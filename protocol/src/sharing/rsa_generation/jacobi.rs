//! The Jacobi symbol of public numbers. It takes variable time.
//!
//! crypto-bigint has one only for fixed widths. That takes a step for each bit, and costs as much as the power that
//! follows it.

use std::mem;

use crypto_bigint::BoxedUint;

/// Whether the Jacobi symbol of `number` over the odd `modulus` is 1. Both must have the same width.
pub(super) fn is_one(mut number: BoxedUint, mut modulus: BoxedUint) -> bool {
    let mut is_negative = false;
    while number.bit_width_vartime() > 0 {
        // The symbol of 2 is -1 if the modulus is 3 or 5 modulo 8.
        let twos = number.trailing_zeros_vartime();
        number.unbounded_shr_assign_vartime(twos);
        is_negative ^= twos % 2 == 1 && modulus.bit_vartime(1) != modulus.bit_vartime(2);
        if number.cmp_vartime(&modulus).is_lt() {
            // Quadratic reciprocity: the sign changes if both are 3 modulo 4.
            is_negative ^= number.bit_vartime(1) && modulus.bit_vartime(1);
            mem::swap(&mut number, &mut modulus);
        }
        number.wrapping_sub_assign(&modulus);
    }
    modulus.bit_width_vartime() == 1 && !is_negative
}

#[cfg(test)]
mod tests {
    use crypto_bigint::{Odd, U256};
    use rand_chacha::ChaCha20Rng;
    use rand_core::{RngCore as _, SeedableRng as _};

    use super::*;

    fn assert_as_library(number: U256, modulus: U256) {
        let expected = number.jacobi_symbol_vartime(&Odd::new(modulus).unwrap()).is_one().to_bool();
        assert_eq!(is_one(number.into(), modulus.into()), expected, "{number} over {modulus}");
    }

    #[test]
    fn it_agrees_with_the_library() {
        for modulus in (1..64).step_by(2) {
            (0..70).for_each(|number| assert_as_library(U256::from_u8(number), U256::from_u8(modulus)));
        }
        let mut rng = ChaCha20Rng::seed_from_u64(1);
        let mut random = || {
            let mut bytes = [0; 32];
            rng.fill_bytes(&mut bytes);
            U256::from_be_slice(&bytes)
        };
        for zeros in 0..256 {
            assert_as_library(random(), random() | U256::ONE);
            assert_as_library(random() << zeros, random() | U256::ONE);
        }
    }
}

//! The arithmetic of threshold RSA, on crypto-bigint (`docs/spec/rsa.md`).

mod error;
mod integer;
mod modulus;
pub(crate) mod padding;
#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
pub(crate) mod testing;

use std::ops::RangeInclusive;

pub use self::error::RsaError;
pub(crate) use self::integer::Integer;
pub(crate) use self::modulus::{Element, Modulus};

/// The public exponent of every key.
pub(crate) const EXPONENT: u32 = 65_537;
/// The sizes of a modulus, in bits.
pub const MODULUS_BITS: RangeInclusive<u32> = 2048..=4096;

/// Δ = 2·15!. It makes every Lagrange coefficient among 15 holders an even integer.
pub(crate) const DELTA: i128 = 2 * 1_307_674_368_000;
/// Holders share the private exponent multiplied by this, Δ³.
pub(crate) const SCALE: i128 = DELTA.pow(3);
const _: () = assert!(crate::base::limits::ROSTER_NODES == 15);

/// Δ times the Lagrange coefficient at 0 of position `i` among distinct positions from 1 to 15.
pub(crate) fn weight(i: u8, positions: impl IntoIterator<Item = u8>) -> i128 {
    let others = positions.into_iter().filter(|j| *j != i).map(i128::from);
    let (numerator, denominator) =
        others.fold((DELTA, 1), |(numerator, denominator), j| (numerator * j, denominator * (j - i128::from(i))));
    numerator / denominator
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_weights_of_every_set_are_even_and_interpolate() {
        for set in 1..1u16 << 15 {
            let positions = Vec::from_iter((1..=15).filter(|i| set & (1 << (i - 1)) != 0));
            let weights = Vec::from_iter(positions.iter().map(|i| weight(*i, positions.iter().copied())));
            assert!(weights.iter().all(|weight| weight % 2 == 0), "{positions:?}");
            for degree in (0..15).take(positions.len()) {
                let terms = positions.iter().zip(&weights).map(|(i, weight)| weight * i128::from(*i).pow(degree));
                assert_eq!(terms.sum::<i128>(), if degree == 0 { DELTA } else { 0 }, "{positions:?}");
            }
        }
    }
}

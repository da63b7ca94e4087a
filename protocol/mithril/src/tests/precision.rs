//! The fixed-point arithmetic, against exact integers and floating point.

use crate::fixed::{ONE, cosine_and_sine, sort, square_root};
use crate::sampling::{read, shake256};

/// 2^-59, in Q63.
const TOLERANCE: u64 = 16;

/// Numbers of every magnitude, with the neighbours of each power of two.
fn numbers() -> impl Iterator<Item = u64> {
    let mut stream = shake256(&[b"numbers"]);
    let random = (0..64).cycle().take(100_000).map(move |shift| u64::from_le_bytes(read(&mut stream)) >> shift);
    random.chain((0..64).flat_map(|bit| [(1 << bit) - 1, 1 << bit, (1 << bit) + 1])).chain([u64::MAX])
}

#[test]
fn square_roots_are_precise() {
    for value in numbers().map(|number| number >> 1) {
        let exact = u64::try_from((u128::from(value) << 63).isqrt()).unwrap();
        assert!(square_root(value).abs_diff(exact) < TOLERANCE, "{value}");
    }
}

#[test]
fn sines_are_precise() {
    let product = |left: u64, right: u64| u64::try_from((u128::from(left) * u128::from(right)) >> 63).unwrap();
    for fraction in numbers() {
        let [cosine, sine] = cosine_and_sine(fraction);
        let angle = fraction as f64 / 2_f64.powi(64) * std::f64::consts::FRAC_PI_4;
        assert!((sine as f64 / ONE as f64 - angle.sin()).abs() < 2_f64.powi(-51), "{fraction}");
        // These identities are more precise than floating point.
        assert!((product(cosine, cosine) + product(sine, sine)).abs_diff(ONE) < TOLERANCE, "{fraction}");
        let [half_cosine, half_sine] = cosine_and_sine(fraction / 2);
        assert!((2 * product(half_cosine, half_sine)).abs_diff(sine) < TOLERANCE, "{fraction}");
    }
    let [cosine, sine] = cosine_and_sine(u64::MAX);
    assert!(cosine.abs_diff(sine) < TOLERANCE, "the last angle is π/4");
}

#[test]
fn the_network_sorts_every_length() {
    for length in (0..70).chain([1024, 1408, 1920]) {
        let mut values = Vec::from_iter(numbers().skip(length).take(length).map(|number| number >> 1));
        let mut expected = values.clone();
        expected.sort_unstable();
        sort(&mut values);
        assert_eq!(values, expected);
    }
}

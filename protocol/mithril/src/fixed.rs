//! Square roots, sines and sorting in fixed point, with no branch, index or division that depends on a value.
//!
//! A number in *Qn* is an integer that counts units of 2^-n. Results are off by less than 2^-59.

/// One, in Q63.
pub(crate) const ONE: u64 = 1 << 63;
/// π/4, in Q64.
const EIGHTH_TURN: u64 = 0xc90f_daa2_2168_c235;

/// The product of two numbers, without its lowest `dropped` bits.
pub(crate) const fn multiply(left: u64, right: u64, dropped: u32) -> u64 {
    ((left as u128 * right as u128) >> dropped) as u64
}

/// The square root of a number below one. Both are in Q63.
pub(crate) fn square_root(value: u64) -> u64 {
    // An even shift brings the value between 1/4 and 1, in Q64.
    let shift = ((value << 1) | 1).leading_zeros() & !1;
    let scaled = value << 1 << shift;
    // Newton's method for the reciprocal root, in Q62. The first guess, 17/8 - 39/32 x, is within 10%.
    let mut reciprocal = (17 << 59) - multiply(scaled, 39 << 57, 64);
    for _ in 0..5 {
        let near_one = multiply(multiply(scaled, reciprocal, 64), reciprocal, 62);
        reciprocal = multiply(reciprocal, (3 << 62) - near_one, 63);
    }
    multiply(scaled, reciprocal, 63) >> (shift >> 1)
}

/// 1/n! in Q63, for every second n from `first` on.
const fn taylor_coefficients(first: u64) -> [u64; 10] {
    let mut coefficients = [0; 10];
    let mut rest = coefficients.as_mut_slice();
    let mut n = first;
    let mut next = ONE;
    while let [coefficient, later @ ..] = rest {
        *coefficient = next;
        next /= (n + 1) * (n + 2);
        n += 2;
        rest = later;
    }
    coefficients
}

const COSINE: [u64; 10] = taylor_coefficients(0);
const SINE: [u64; 10] = taylor_coefficients(1);

/// The cosine and the sine, in Q63, of a fraction of π/4 that is in Q64.
pub(crate) fn cosine_and_sine(fraction: u64) -> [u64; 2] {
    let angle = multiply(fraction, EIGHTH_TURN, 64);
    let square = multiply(angle, angle, 64);
    let alternating_sum =
        |coefficients: [u64; 10]| coefficients.into_iter().rfold(0, |sum, next| next - multiply(square, sum, 64));
    [alternating_sum(COSINE), multiply(angle, alternating_sum(SINE), 64)]
}

/// All ones if the highest bit is set, and otherwise zero.
pub(crate) const fn mask(bits: u64) -> u64 {
    (bits.cast_signed() >> 63).cast_unsigned()
}

/// Sorts numbers below 2^63 with a bitonic network. A length that is no power of two acts as if padded with infinities.
pub(crate) fn sort(values: &mut [u64]) {
    let mut run = 1;
    while run < values.len() {
        for (low, high) in halves(values, run) {
            low.iter_mut().rev().zip(high).for_each(|(low, high)| order(low, high));
        }
        let mut gap = run / 2;
        while gap > 0 {
            for (low, high) in halves(values, gap) {
                low.iter_mut().zip(high).for_each(|(low, high)| order(low, high));
            }
            gap /= 2;
        }
        run *= 2;
    }
}

/// Successive pairs of blocks of a length. The last one may be shorter.
fn halves(values: &mut [u64], length: usize) -> impl Iterator<Item = (&mut [u64], &mut [u64])> {
    values.chunks_mut(2 * length).filter_map(move |pair| pair.split_at_mut_checked(length))
}

fn order(low: &mut u64, high: &mut u64) {
    let swapped = (*low ^ *high) & mask(high.wrapping_sub(*low));
    *low ^= swapped;
    *high ^= swapped;
}

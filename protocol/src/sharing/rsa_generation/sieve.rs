//! Trial division of a public candidate. It takes variable time.

use std::mem;
use std::sync::LazyLock;

use crypto_bigint::{BoxedUint, WideWord, Word};

/// A candidate is divided by every prime below this.
const BOUND: usize = 1 << 17;
/// The limbs of the largest candidate.
const LIMBS: usize = 4_096 / Word::BITS as usize;

/// Consecutive odd primes, which one remainder serves.
///
/// A long division must wait for each limb's remainder before it can begin the next. A sum of limbs times their
/// weights has no such chain, and takes a fraction of the time. The weights of all primes take 2 MiB.
struct Divisors {
    primes: Vec<Word>,
    /// It is small enough that the sum fits two limbs.
    product: Word,
    /// The weight of each limb, modulo the product.
    weights: [Word; LIMBS],
}

impl Divisors {
    fn new(primes: Vec<Word>) -> Self {
        let product = primes.iter().product();
        let mut weight = 1;
        let next_weight = |_| {
            let next = reduce(WideWord::from(weight) << Word::BITS, product);
            mem::replace(&mut weight, next)
        };
        Self { primes, product, weights: std::array::from_fn(next_weight) }
    }

    fn divide(&self, limbs: &[Word]) -> bool {
        // Neither can overflow, and checking that would double the time.
        let terms =
            limbs.iter().zip(&self.weights).map(|(limb, weight)| WideWord::from(*limb).wrapping_mul((*weight).into()));
        let remainder = reduce(terms.fold(0, WideWord::wrapping_add), self.product);
        self.primes.iter().any(|prime| remainder.is_multiple_of(*prime))
    }
}

fn reduce(number: WideWord, modulus: Word) -> Word {
    Word::try_from(number % WideWord::from(modulus)).unwrap_or_default()
}

static DIVISORS: LazyLock<Vec<Divisors>> = LazyLock::new(|| {
    let mut primes = odd_primes().into_iter().peekable();
    let next = || {
        let mut group = vec![primes.next()?];
        let mut room = Word::MAX / LIMBS as Word / group.iter().product::<Word>();
        while let Some(prime) = primes.next_if(|prime| *prime <= room) {
            room /= prime;
            group.push(prime);
        }
        Some(Divisors::new(group))
    };
    std::iter::from_fn(next).collect()
});

/// The odd primes below [`BOUND`], by the sieve of Eratosthenes.
fn odd_primes() -> Vec<Word> {
    let mut is_composite = vec![false; BOUND];
    let mut primes = Vec::new();
    for number in (3..BOUND).step_by(2) {
        if is_composite.get(number) == Some(&false) {
            primes.push(number as Word);
            is_composite.iter_mut().step_by(number).for_each(|multiple| *multiple = true);
        }
    }
    primes
}

/// Whether an odd prime below [`BOUND`] divides `candidate`, which has at most 4,096 bits.
pub(super) fn has_small_factor(candidate: &BoxedUint) -> bool {
    DIVISORS.iter().any(|divisors| divisors.divide(candidate.as_words()))
}

#[cfg(test)]
mod tests {
    use crypto_bigint::{Limb, NonZero};

    use super::*;

    #[test]
    fn every_odd_prime_below_the_bound_is_tried() {
        assert_eq!(DIVISORS.iter().map(|divisors| divisors.primes.len()).sum::<usize>(), 12_250);
        // 131,071 is the last prime below 2^17, and 131,101 the next.
        let has_factor = |factor: u64| has_small_factor(&BoxedUint::from(factor * 131_101));
        assert_eq!([3, 131_071, 131_101].map(has_factor), [true, true, false]);
    }

    #[test]
    fn the_largest_multiples_of_each_prime_are_found() {
        let largest = BoxedUint::max(4_096);
        for divisors in DIVISORS.iter() {
            for prime in &divisors.primes {
                let Some(prime) = NonZero::new(Limb(*prime)).into_option() else { unreachable!() };
                let multiple = largest.wrapping_sub(BoxedUint::from(largest.rem_limb(prime)));
                assert!(divisors.divide(multiple.as_words()), "{prime}");
            }
        }
    }
}

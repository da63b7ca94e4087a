//! Trial division of a public candidate. It takes variable time.

use std::sync::LazyLock;

use crypto_bigint::{BoxedUint, Limb, NonZero, Reciprocal, Word};

/// A candidate is divided by every prime below this.
const BOUND: usize = 1 << 17;

/// Consecutive odd primes whose product fits a limb, so that one long division serves them all.
struct Divisors {
    product: Reciprocal,
    primes: Vec<Word>,
}

static DIVISORS: LazyLock<Vec<Divisors>> = LazyLock::new(|| {
    let mut primes = odd_primes().into_iter().peekable();
    let next = || {
        let mut group = vec![primes.next()?];
        let mut product: Word = group.iter().product();
        while let Some(prime) = primes.next_if(|prime| product.checked_mul(*prime).is_some()) {
            product *= prime;
            group.push(prime);
        }
        Some(Divisors { product: Reciprocal::new(NonZero::new(Limb(product)).into_option()?), primes: group })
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

/// Whether an odd prime below [`BOUND`] divides `candidate`.
pub(super) fn has_small_factor(candidate: &BoxedUint) -> bool {
    DIVISORS.iter().any(|Divisors { product, primes }| {
        let Limb(remainder) = candidate.rem_limb_with_reciprocal(product);
        primes.iter().any(|prime| remainder.is_multiple_of(*prime))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_odd_prime_below_the_bound_is_tried() {
        assert_eq!(DIVISORS.iter().map(|divisors| divisors.primes.len()).sum::<usize>(), 12_250);
        // 131,071 is the last prime below 2^17, and 131,101 the next.
        let has_factor = |factor: u64| has_small_factor(&BoxedUint::from(factor * 131_101));
        assert_eq!([3, 131_071, 131_101].map(has_factor), [true, true, false]);
    }
}

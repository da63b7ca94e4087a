//! Marks secrets for valgrind. Without it nothing is marked, and tests check only their results.

use std::hint::black_box;

use crabgrind::memcheck::{self, MemState};
use crabgrind::valgrind;
use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng as _;

fn is_measured() -> bool {
    crabgrind::VALGRIND_AVAILABLE && valgrind::running_mode().is_valgrind()
}

fn mark<T: ?Sized>(value: &T, state: MemState) {
    if is_measured() {
        assert_eq!(
            memcheck::mark_memory(std::ptr::from_ref(black_box(value)).cast(), size_of_val(value), state),
            Ok(())
        );
    }
}

/// Marks a value as secret in place. It must hold no pointer or length.
pub(crate) fn classify<T: ?Sized>(value: &T) {
    mark(value, MemState::Undefined);
}

/// A secret copy.
pub(crate) fn secret<T: Copy>(mut value: T) -> T {
    let place = black_box(&mut value);
    classify(place);
    *black_box(place)
}

/// A public copy.
pub(crate) fn public<T: Copy>(mut value: T) -> T {
    let place = black_box(&mut value);
    mark(place, MemState::Defined);
    *black_box(place)
}

/// Bytes as their recipient sees them. They must depend on a secret, or the test has measured nothing.
#[track_caller]
pub(crate) fn sent(bytes: &[u8]) -> Vec<u8> {
    let mut undefined = vec![0; bytes.len()];
    let is_secret =
        || memcheck::vbits(bytes.as_ptr().cast(), &mut undefined).is_ok() && undefined.iter().any(|bits| *bits != 0);
    assert!(is_measured().then(is_secret) != Some(false), "no secret has reached these bytes");
    bytes.iter().copied().map(public).collect()
}

/// A generator whose output is secret.
pub(crate) fn secret_rng(seed: u8) -> ChaCha20Rng {
    ChaCha20Rng::from_seed(secret([seed; 32]))
}

/// How many branches and addresses depend on a secret while `work` runs, in any thread. None without valgrind.
fn leaks(work: impl FnOnce()) -> Option<usize> {
    let count = || is_measured().then(valgrind::count_errors);
    let before = count();
    work();
    Some(count()? - before?)
}

/// Runs a test, which fails if valgrind sees it leak.
#[track_caller]
pub(crate) fn without_leaks(test: impl FnOnce()) {
    assert_eq!(leaks(test).unwrap_or(0), 0, "valgrind's report shows what depends on a secret");
}

mod constant_time {
    use curve25519_dalek_5::Scalar;

    use super::*;
    use crate::crypto::group::{Ed25519, Group as _};
    use crate::crypto::rsa::Integer;
    use crate::crypto::secrecy::declassify;

    #[test]
    fn planted_leaks_are_caught() {
        let is_required = std::env::var("SYMBOLON_REQUIRE").is_ok_and(|list| list.contains("valgrind"));
        let is_caught = |leak: &dyn Fn()| leaks(leak).map_or(!is_required, |count| count > 0);
        let share = secret(Scalar::from(7_u8));
        let [low, ..] = share.to_bytes();
        let base = Ed25519::mul_base(&Scalar::ONE);
        assert!(is_caught(&|| _ = black_box(Ed25519::vartime_double_mul(&share, &base, &share))), "a multiplication");
        assert!(is_caught(&|| _ = black_box(black_box(&[0_u8; 256]).get(usize::from(low)).copied())), "a table");
        assert!(is_caught(&|| _ = black_box(Integer::from(i128::from(low)).divided_vartime(3))), "a division");
        without_leaks(|| assert_eq!(declassify(low), 7));
    }
}

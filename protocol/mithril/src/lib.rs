//! The arithmetic of threshold ML-DSA: Mithril, by Celi, del Pino, Espitau, Niot and Prest (ePrint 2026/013).
//! `docs/spec/ml-dsa.md` is the specification.
//!
//! A key is the sum of *pieces*, each a short ML-DSA secret that is expanded from a seed. Every signer takes some of
//! them, and hides their sum by rejection sampling of its own. The signatures are those of FIPS 204.
//!
//! This crate has no parties and no hash commitments: its caller must bind every signer to its commitment before
//! anybody sees another's. **A mistake here leaks the key while every signature still verifies,** so the tests that
//! matter are those in `tests::statistics`.

#![deny(clippy::float_arithmetic)]

mod ball;
mod encoding;
mod fixed;
mod key;
mod parameters;
mod ring;
mod sampling;
mod signing;
#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, clippy::float_arithmetic, reason = "tests")]
mod tests;

pub use self::key::{Mu, MuHasher, PublicKey, PublicMatrix, Seed, message_representative, verifies};
pub use self::parameters::{Level, Shape};
pub use self::signing::{Committed, Malformed, Responded, Signer};

/// Returns its argument, on which code may branch from here on (`docs/spec/constant-time.md`).
fn declassify<T: Copy>(value: T) -> T {
    #[cfg(test)]
    let value = tests::constant_time::public(value);
    value
}

/// Runs `work`, and overwrites the stack that it used. Polynomials are passed by value, so secrets would stay there.
fn wiping_stack<T>(work: impl FnOnce() -> T) -> T {
    #[inline(never)]
    fn in_own_frame<T>(work: impl FnOnce() -> T) -> T {
        work()
    }
    let result = in_own_frame(work);
    zeroize::zeroize_stack::<{ 64 << 10 }>();
    result
}

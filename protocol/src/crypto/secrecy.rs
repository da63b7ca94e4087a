//! Where a value that was computed from a secret becomes public (`docs/spec/constant-time.md`).
//!
//! Under valgrind, the tests named `constant_time` mark secrets as undefined memory. It then reports every branch and
//! address that depends on one, unless the value has passed [`declassify`].

#[cfg(test)]
pub(crate) mod testing;

/// Returns its argument, on which code may branch from here on. Each call says why that reveals nothing.
pub(crate) fn declassify<T: Copy>(value: T) -> T {
    #[cfg(test)]
    let value = testing::public(value);
    value
}

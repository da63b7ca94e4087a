//! How much the simulation tests run.

/// The size for every change, or the one for `make soak`, which sets `SYMBOLON_SOAK`.
pub(crate) fn pick<T>(quick: T, soak: T) -> T {
    if std::env::var_os("SYMBOLON_SOAK").is_some() { soak } else { quick }
}

//! The largest values that a benchmark's options take.

/// Most clients of one run: each is a task with a request on the way.
pub(super) const CLIENTS: i64 = 65_536;
/// Longest run, seconds.
pub(super) const SECONDS: i64 = 3600;
/// Most keys of one run.
pub(super) const KEYS: i64 = 1_000_000;

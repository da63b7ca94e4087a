//! Times and durations in milliseconds, as requests and records have them.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// This machine's clock, milliseconds since 1970.
#[must_use]
pub fn now_ms() -> u64 {
    millis(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default())
}

/// A duration in milliseconds, saturating.
#[doc(hidden)]
#[must_use]
pub fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

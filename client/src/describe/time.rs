//! Times and durations, written as the command line reads them.

use jiff::SignedDuration;
use jiff::civil::DateTime;
pub use symbolon_protocol::internal::duration::{format_age, format_as_go, format_duration, format_rounded};

/// Times are computed from civil dates, because jiff's timestamps end a day before the year 9999 does.
pub const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

/// A time as it is printed: RFC 3339, UTC, whole seconds.
pub fn rfc3339(ms: u64) -> String {
    exact(ms - ms % 1000)
}

/// A time to the millisecond.
pub fn exact(ms: u64) -> String {
    let stamp = i64::try_from(ms).ok().and_then(|ms| EPOCH.checked_add(SignedDuration::from_millis(ms)).ok());
    stamp.map_or_else(|| format!("{ms} ms"), |stamp| format!("{stamp}Z"))
}

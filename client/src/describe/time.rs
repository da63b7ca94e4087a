//! Times and time spans, written as the command line reads them.

use jiff::SignedDuration;
use jiff::civil::DateTime;

/// Times are computed from civil dates, because jiff's timestamps end a day before the year 9999 does.
pub const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

/// Units of time spans, milliseconds, the longest first.
pub const UNITS: [(&str, u64); 7] = [
    ("y", 365 * 24 * 3_600_000),
    ("w", 7 * 24 * 3_600_000),
    ("d", 24 * 3_600_000),
    ("h", 3_600_000),
    ("m", 60_000),
    ("s", 1_000),
    ("ms", 1),
];

/// A time span, such as `1d12h`.
pub fn span(ms: u64) -> String {
    in_units(ms, UNITS.len())
}

/// How old something is: its two largest units, and no less than a second.
pub fn age(ms: u64) -> String {
    in_units(ms - ms % 1000, 2)
}

fn in_units(ms: u64, most: usize) -> String {
    let mut rest = ms;
    let mut parts = Vec::new();
    // Years and weeks are for people to write: days are easier to compare.
    for (unit, size) in UNITS.iter().filter(|(unit, _)| !["y", "w"].contains(unit)) {
        if rest >= *size {
            parts.push(format!("{}{unit}", rest / size));
            rest %= size;
        }
    }
    parts.truncate(most);
    if parts.is_empty() { "0s".to_owned() } else { parts.concat() }
}

/// A time as it is printed: RFC 3339, UTC, whole seconds.
pub fn rfc3339(ms: u64) -> String {
    exact(ms - ms % 1000)
}

/// A time to the millisecond.
pub fn exact(ms: u64) -> String {
    let stamp = i64::try_from(ms).ok().and_then(|ms| EPOCH.checked_add(SignedDuration::from_millis(ms)).ok());
    stamp.map_or_else(|| format!("{ms} ms"), |stamp| format!("{stamp}Z"))
}

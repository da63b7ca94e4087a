//! Formatting of timestamps: RFC 3339, in UTC.

use std::time::Duration;

use x509_cert::der::DateTime;

/// A minute in milliseconds.
pub const MINUTE_MS: u64 = 60_000;
/// An hour in milliseconds.
pub const HOUR_MS: u64 = 60 * MINUTE_MS;
/// A day in milliseconds.
pub const DAY_MS: u64 = 24 * HOUR_MS;

/// Formats milliseconds since 1970 with a precision of one second. A time beyond the year 9999 is shown as a number.
#[must_use]
pub fn rfc3339(ms: u64) -> String {
    let date = DateTime::from_unix_duration(Duration::from_millis(ms));
    date.map_or_else(|_| format!("{ms} ms"), |date| date.to_string())
}

/// Like [`rfc3339`], with a precision of one millisecond.
#[must_use]
pub fn rfc3339_ms(ms: u64) -> String {
    rfc3339(ms).replace('Z', &format!(".{:03}Z", ms % 1000))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_have_a_leap_day_and_an_end() {
        assert_eq!(rfc3339(951_782_400_123), "2000-02-29T00:00:00Z");
        assert_eq!(rfc3339_ms(951_782_400_023), "2000-02-29T00:00:00.023Z");
        assert_eq!(rfc3339_ms(u64::MAX), format!("{} ms", u64::MAX));
    }
}

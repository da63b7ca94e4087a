//! Times and durations for people.

use symbolon_client::describe::time::{format_duration, format_rounded, rfc3339};

/// Formats a time like `2027-01-31 12:00:00`. Every page says that times are in UTC.
pub(super) fn utc(ms: u64) -> String {
    rfc3339(ms).replace('T', " ").replace('Z', "")
}

/// Formats a time relative to now, like `5 minutes ago` or `in 7 days`.
pub(super) fn relative(ms: u64, now_ms: u64) -> String {
    let distance = format_rounded(ms.abs_diff(now_ms));
    if ms > now_ms { format!("in {distance}") } else { format!("{distance} ago") }
}

/// Turns `86400 s` into `1d`, except in quotes. The texts of events and audit records count seconds, and must stay as they are:
/// the holders of the log key sign an event only if they word it alike.
pub(super) fn with_readable_spans(text: &str) -> String {
    let parts = text.split('"').zip([true, false].into_iter().cycle());
    Vec::from_iter(parts.map(|(part, is_ours)| if is_ours { replace_seconds(part) } else { part.to_owned() }))
        .join("\"")
}

fn replace_seconds(text: &str) -> String {
    let mut words: Vec<String> = Vec::new();
    for word in text.split(' ') {
        let after_unit = word.strip_prefix('s').filter(|rest| rest.chars().all(|c| ",;:.)".contains(c)));
        let ms = words.last().and_then(|number| number.parse::<u64>().ok()?.checked_mul(1_000));
        match after_unit.zip(ms) {
            Some((rest, ms)) => {
                words.pop();
                words.push(format_duration(ms) + rest);
            }
            None => words.push(word.to_owned()),
        }
    }
    words.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_absolute_or_relative() {
        assert_eq!(utc(951_782_400_123), "2000-02-29 00:00:00");
        assert_eq!([relative(0, 600_000), relative(604_800_000, 0)], ["10 minutes ago", "in 7 days"]);
    }

    #[test]
    fn only_counts_of_seconds_outside_quotes_are_rewritten() {
        assert_eq!(with_readable_spans("grace period 31622400 s"), "grace period 366d");
        assert_eq!(
            with_readable_spans(r#""a 60 s b", for 5400 s, at most 90 s"#),
            r#""a 60 s b", for 1h30m, at most 1m30s"#
        );
        for same in ["", "s", "3 shares", "1.5 s  behind", "18446744073709551615 s", "\"7200 s"] {
            assert_eq!(with_readable_spans(same), same);
        }
    }
}

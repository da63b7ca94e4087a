//! Durations as text. Every notation takes milliseconds.

use super::date::{DAY_MS, HOUR_MS, MINUTE_MS};

/// A unit's symbol, and its length in milliseconds.
type Unit = (&'static str, u64);

const SECOND_MS: u64 = 1_000;
/// The units in which durations are written, longest first. Weeks and years are not, since days are easier to compare.
pub const UNITS: [Unit; 5] = [("d", DAY_MS), ("h", HOUR_MS), ("m", MINUTE_MS), ("s", SECOND_MS), ("ms", 1)];

/// The exact duration, as the command line reads it: `1d12h`.
#[must_use]
pub fn format_duration(ms: u64) -> String {
    join(parts(ms, UNITS).filter(|(count, _)| *count > 0))
}

/// The two longest units of a duration in whole seconds, for the age of something: `3d4h`.
#[must_use]
pub fn format_age(ms: u64) -> String {
    join(parts(ms - ms % SECOND_MS, UNITS).filter(|(count, _)| *count > 0).take(2))
}

/// Whole seconds as Go prints them, which Vault's clients compare: `36h0m0s`.
#[must_use]
pub fn format_as_go(ms: u64) -> String {
    let [_, hours, minutes, seconds, _] = UNITS;
    join(parts(ms, [hours, minutes, seconds]).skip_while(|(count, _)| *count == 0))
}

/// The exact duration in the longest unit that divides it: `36h`. All nodes must produce the same text for events and
/// approval rules, so this format never changes.
pub(crate) fn format_in_one_unit(ms: u64) -> String {
    let unit = UNITS.into_iter().find(|(_, unit_ms)| ms.is_multiple_of(*unit_ms));
    join(parts(ms, unit))
}

/// A duration rounded to the longest unit of which it has at least two, for prose: `365 days`.
#[must_use]
pub fn format_rounded(ms: u64) -> String {
    let words = [(" days", DAY_MS), (" hours", HOUR_MS), (" minutes", MINUTE_MS)];
    let (word, unit_ms) = words.into_iter().find(|(_, unit_ms)| ms >= 2 * unit_ms).unwrap_or((" s", SECOND_MS));
    join(parts(ms.saturating_add(unit_ms / 2), [(word, unit_ms)]))
}

/// How many of each unit the duration has, after the longer units were taken out.
fn parts(mut ms: u64, units: impl IntoIterator<Item = Unit>) -> impl Iterator<Item = (u64, &'static str)> {
    units.into_iter().map(move |(symbol, unit_ms)| {
        let count = ms / unit_ms;
        ms %= unit_ms;
        (count, symbol)
    })
}

fn join(parts: impl Iterator<Item = (u64, &'static str)>) -> String {
    let text: String = parts.map(|(count, symbol)| format!("{count}{symbol}")).collect();
    if text.is_empty() { "0s".to_owned() } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_notation_has_its_form() {
        let notations = [format_duration, format_age, format_as_go, format_in_one_unit, format_rounded];
        for (ms, expected) in [
            (0, ["0s", "0s", "0s", "0d", "0 s"]),
            (1_500, ["1s500ms", "1s", "1s", "1500ms", "2 s"]),
            (90_000, ["1m30s", "1m30s", "1m30s", "90s", "90 s"]),
            (600_000, ["10m", "10m", "10m0s", "10m", "10 minutes"]),
            (129_600_000, ["1d12h", "1d12h", "36h0m0s", "36h", "36 hours"]),
            (604_800_000, ["7d", "7d", "168h0m0s", "7d", "7 days"]),
            (365 * DAY_MS - 9_000, ["364d23h59m51s", "364d23h", "8759h59m51s", "31535991s", "365 days"]),
        ] {
            assert_eq!(notations.map(|notation| notation(ms)), expected, "{ms}");
        }
    }
}

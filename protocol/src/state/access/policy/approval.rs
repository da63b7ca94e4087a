//! Approval rules: `@approval("2 of custodians")` before a `forbid` names who can override it
//! (`docs/spec/approval.md`).

use std::fmt;

use crate::base::duration::{UNITS, format_in_one_unit};
use crate::base::id::Name;
use crate::base::limits;

/// The options that may follow the group, in this order.
const REQUESTER_COUNTS: &str = "requester counts";
const SECOND_FACTOR: &str = "second factor";
const WITHIN: &str = "within ";

/// A requirement that a number of clients from a group approve.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Approval {
    /// The group whose members approve.
    pub group: Name,
    /// The number of approvals needed.
    pub needed: u8,
    /// Whether the requester's own approval counts.
    pub requester_counts: bool,
    /// Whether only approvals with a second factor count.
    pub second_factor: bool,
    /// How long a proposal stays open, milliseconds. Defaults to [`limits::PROPOSAL_MS`].
    pub within_ms: Option<u64>,
}
crate::wire_struct!(Approval { group, needed, requester_counts, second_factor, within_ms });

impl Approval {
    /// Parses a rule such as `2 of custodians` or `2 of custodians, requester counts, second factor, within 3d`.
    /// Returns `None` for any other form.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split(", ").peekable();
        let (needed, group) = parts.next()?.split_once(" of ")?;
        let approval = Self {
            group: Name::new(group).ok()?,
            needed: u8::try_from(number(needed)?).ok().filter(|needed| (1..=limits::APPROVALS).contains(needed))?,
            requester_counts: parts.next_if_eq(&REQUESTER_COUNTS).is_some(),
            second_factor: parts.next_if_eq(&SECOND_FACTOR).is_some(),
            within_ms: match parts.next() {
                Some(part) => Some(parse_lifetime(part.strip_prefix(WITHIN)?)?),
                None => None,
            },
        };
        parts.next().is_none().then_some(approval)
    }

    /// Whether meeting this requirement also meets `other`: same group, at least as many clients, and options at least
    /// as strict.
    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        self.group == other.group
            && self.needed >= other.needed
            && (!self.requester_counts || other.requester_counts)
            && (self.second_factor || !other.second_factor)
    }
}

/// Parses a number in canonical form: no sign and no leading zeros.
fn number(text: &str) -> Option<u64> {
    text.parse().ok().filter(|number: &u64| number.to_string() == text)
}

/// Parses the lifetime of a proposal, such as `3d`, into milliseconds. Seconds are not accepted.
fn parse_lifetime(text: &str) -> Option<u64> {
    let mut units = UNITS.into_iter().filter(|(name, _)| ["d", "h", "m"].contains(name));
    let (count, unit) = units.find_map(|(name, unit)| Some((text.strip_suffix(name)?, unit)))?;
    let ms = number(count)?.checked_mul(unit)?;
    (limits::PROPOSAL_MIN_MS..=limits::PROPOSAL_MAX_MS).contains(&ms).then_some(ms)
}

impl fmt::Display for Approval {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {}", self.needed, self.group)?;
        for (holds, words) in [(self.requester_counts, REQUESTER_COUNTS), (self.second_factor, SECOND_FACTOR)] {
            if holds {
                write!(f, ", {words}")?;
            }
        }
        self.within_ms.map_or(Ok(()), |ms| write!(f, ", {WITHIN}{}", format_in_one_unit(ms)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_approval_has_one_text_and_everything_else_is_none() {
        for good in [
            "1 of a",
            "2 of custodians",
            "16 of key/holders, requester counts",
            "2 of custodians, second factor",
            "2 of custodians, within 10m",
            "2 of custodians, requester counts, second factor, within 90d",
        ] {
            assert_eq!(Approval::parse(good).map(|approval| approval.to_string()).as_deref(), Some(good));
        }
        for bad in [
            "",
            "2",
            "custodians",
            "0 of custodians",
            "17 of custodians",
            "+2 of custodians",
            "02 of custodians",
            "-1 of custodians",
            "2 of ",
            "2 of a*",
            "2 of custodians ",
            "2 of custodians, requester",
            "2 of custodians, requester counts, requester counts",
            "2 of custodians, second factor, requester counts",
            "2 of custodians, within 3d, second factor",
            "2 of custodians, within 9m",
            "2 of custodians, within 91d",
            "2 of custodians, within 03d",
            "2 of custodians, within 3",
            "2 of custodians, within 3w",
            "2 of custodians, within 600s",
            "2 of custodians, within ",
        ] {
            assert_eq!(Approval::parse(bad), None, "{bad}");
        }
        // A time is shown in the largest unit that fits.
        let day = Approval::parse("1 of a, within 24h").map(|approval| approval.to_string());
        assert_eq!(day.as_deref(), Some("1 of a, within 1d"));
    }

    #[test]
    fn an_approval_stands_for_what_asks_for_no_more() {
        let covers = |had: &str, needed: &str| {
            Approval::parse(had).zip(Approval::parse(needed)).is_some_and(|(had, needed)| had.covers(&needed))
        };
        for (had, needed, enough) in [
            ("2 of a", "2 of a", true),
            ("2 of a", "1 of a", true),
            ("2 of a", "3 of a", false),
            ("2 of a", "1 of b", false),
            ("2 of a", "2 of a, requester counts", true),
            ("2 of a, requester counts", "2 of a", false),
            ("2 of a, requester counts", "2 of a, requester counts", true),
            ("2 of a, second factor", "2 of a", true),
            ("2 of a", "2 of a, second factor", false),
            ("2 of a, within 1h", "2 of a, within 3d", true),
        ] {
            assert_eq!(covers(had, needed), enough, "{had} for {needed}");
        }
    }
}

//! What a search could not see, and when that matters.

use std::fmt;

use symbolon_protocol::date::rfc3339_ms;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{Name, NodeId};
use symbolon_protocol::internal::search::UsageFilter;
use symbolon_protocol::limits::REQUEST_LIFETIME_MS;
use symbolon_protocol::membership::Followed;
use symbolon_protocol::state::view::DepartedView;

use super::source::{Source, Span};

/// A stretch of time. Both ends are inclusive, in milliseconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Period {
    /// The start; 0 stands for the start of the cluster.
    pub from_ms: u64,
    /// The end; [`u64::MAX`] stands for now.
    pub until_ms: u64,
}

impl Period {
    /// Whether the period includes a time.
    #[must_use]
    pub const fn contains(&self, time_ms: u64) -> bool {
        self.from_ms <= time_ms && time_ms <= self.until_ms
    }

    /// A clock that was set back can swap the ends.
    fn between(one_ms: u64, other_ms: u64) -> Self {
        Self { from_ms: one_ms.min(other_ms), until_ms: one_ms.max(other_ms) }
    }

    fn within(self, other: Self) -> Option<Self> {
        let common = Self { from_ms: self.from_ms.max(other.from_ms), until_ms: self.until_ms.min(other.until_ms) };
        (common.from_ms <= common.until_ms).then_some(common)
    }

    const fn widened(self, by_ms: u64) -> Self {
        Self { from_ms: self.from_ms.saturating_sub(by_ms), until_ms: self.until_ms.saturating_add(by_ms) }
    }
}

impl fmt::Display for Period {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.from_ms, self.until_ms) {
            (0, u64::MAX) => f.write_str("at any time"),
            (0, until_ms) => write!(f, "until {}", rfc3339_ms(until_ms)),
            (from_ms, u64::MAX) => write!(f, "since {}", rfc3339_ms(from_ms)),
            (from_ms, until_ms) => write!(f, "from {} to {}", rfc3339_ms(from_ms), rfc3339_ms(until_ms)),
        }
    }
}

/// Why a part of a usage log was not seen.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum GapCause {
    /// The node did not answer, or refused, with this message.
    Unreadable(String),
    /// The node has left the cluster, and no archive has these records.
    NodeLeft,
    /// The node has removed these records, and no archive has them.
    Trimmed,
    /// The node's log was altered, as this message says. Its matches are still in the result.
    Unverified(String),
}

impl GapCause {
    /// A stable name for scripts.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Unreadable(_) => "unreadable",
            Self::NodeLeft => "node_left",
            Self::Trimmed => "trimmed",
            Self::Unverified(_) => "unverified",
        }
    }
}

impl fmt::Display for GapCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreadable(message) => write!(f, "the node cannot be read: {message}"),
            Self::NodeLeft => f.write_str("the node has left the cluster, and no archive of this search has them"),
            Self::Trimmed => f.write_str("they were trimmed, and no archive of this search has them"),
            Self::Unverified(message) => write!(f, "the log does not verify: {message}"),
        }
    }
}

/// A part of one node's usage log that was not seen.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Gap {
    /// The node.
    pub node: NodeId,
    /// The node's name, which a later node may have too.
    pub node_name: Name,
    /// When the unseen records were written.
    pub period: Period,
    /// Why the records were not seen.
    pub cause: GapCause,
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "did not see what {} recorded {}: {}", self.node_name, self.period, self.cause)
    }
}

/// Why a search may have missed or misnamed a use, apart from its gaps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Doubt {
    /// No majority has confirmed the names, the tokens, or that there was no restore.
    UnconfirmedHistory,
    /// No majority has the part of the history in which the token may have created others.
    ShortHistory,
    /// The period begins before this cluster, which has restored a backup.
    BeforeRestore,
}

impl Doubt {
    /// A stable name for scripts.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::UnconfirmedHistory => "unconfirmed_history",
            Self::ShortHistory => "short_history",
            Self::BeforeRestore => "before_restore",
        }
    }
}

impl fmt::Display for Doubt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::UnconfirmedHistory => {
                "names and tokens may be wrong: no majority of the voters has confirmed the history"
            }
            Self::ShortHistory => {
                "uses may be missing: the token may have created others before the history that is kept"
            }
            Self::BeforeRestore => {
                "uses from before the restore are missing, and the period begins before this restored cluster's kept history"
            }
        })
    }
}

/// What a search could not see.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Coverage {
    /// The gaps in the searched period. One alone hides no successful use, since at least two holders record each.
    pub gaps: Vec<Gap>,
    /// The periods in which two or more nodes have a gap, so that uses may be missing.
    pub blind_periods: Vec<Period>,
    /// The number of records that a search by client or subject left out, because the owner of their identity is no
    /// longer known.
    pub unnamed_records: u64,
    /// Further reasons not to rely on the result.
    pub doubts: Vec<Doubt>,
}

impl Coverage {
    pub(super) fn new(all: Vec<Gap>, filter: &UsageFilter, unnamed_records: u64) -> Self {
        let searched = Period {
            from_ms: filter.since_ms,
            until_ms: if filter.until_ms == u64::MAX { u64::MAX } else { filter.until_ms.saturating_sub(1) },
        };
        let in_search = |gap: &Gap| Some(Gap { period: gap.period.within(searched)?, ..gap.clone() });
        let gaps = Vec::from_iter(all.iter().filter_map(in_search));
        let mut blind_periods = Vec::new();
        for gap in &gaps {
            // Two holders can record one request as far apart as it is valid.
            let others = all.iter().filter(|other| other.node != gap.node);
            blind_periods
                .extend(others.filter_map(|other| gap.period.within(other.period.widened(REQUEST_LIFETIME_MS))));
        }
        blind_periods.sort_unstable();
        blind_periods.dedup_by(|later, earlier| {
            let overlaps = later.from_ms <= earlier.until_ms;
            if overlaps {
                earlier.until_ms = earlier.until_ms.max(later.until_ms);
            }
            overlaps
        });
        Self { gaps, blind_periods, unnamed_records, doubts: Vec::new() }
    }

    /// Whether the result has every successful use that matches. With a gap, this assumes that the other nodes are
    /// honest.
    #[must_use]
    pub const fn is_complete(&self) -> bool {
        self.blind_periods.is_empty() && self.unnamed_records == 0 && self.doubts.is_empty()
    }

    /// One sentence for each gap, blind period and doubt, and for the unnamed records.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let blind = |period| format!("uses may be missing {period}: two or more nodes have a gap");
        let unnamed = (self.unnamed_records > 0).then(|| {
            let count = self.unnamed_records;
            format!("uses may be missing: {count} records are by identities whose client or subject is forgotten")
        });
        let gaps = self.gaps.iter().map(Gap::to_string).chain(self.blind_periods.iter().map(blind));
        gaps.chain(unnamed).chain(self.doubts.iter().map(Doubt::to_string)).collect()
    }

    /// One sentence on how far the result can be trusted.
    #[must_use]
    pub const fn verdict(&self) -> &'static str {
        match (self.is_complete(), self.gaps.is_empty()) {
            (true, true) => "complete: every node's records of this period were searched",
            (true, false) => {
                "complete if the other nodes are honest, since two or more record each use; refusals may be missing"
            }
            (false, _) => "incomplete: uses may be missing",
        }
    }
}

/// The gaps of all nodes that the cluster has ever had.
pub(super) fn gaps(chain: &Followed, departed: &[DepartedView], sources: &[Source]) -> Vec<Gap> {
    let newest = chain.newest();
    let mut gaps = Vec::new();
    for node in newest.members.keys().chain(newest.departed.keys()).copied() {
        let Some(member) = chain.member(node) else { continue };
        let own = || sources.iter().filter(|source| source.node == node);
        let cause = match own().find_map(|source| source.failure.as_ref()) {
            Some(error) if error.code() == ErrorCode::VerificationFailed => {
                GapCause::Unverified(error.message().to_owned())
            }
            Some(error) => GapCause::Unreadable(error.message().to_owned()),
            None => GapCause::NodeLeft,
        };
        let holes = holes(own().filter_map(Source::span).collect(), membership_period(chain, departed, node), cause);
        gaps.extend(holes.into_iter().map(|(period, cause)| Gap {
            node,
            node_name: member.name.clone(),
            period,
            cause,
        }));
    }
    gaps
}

/// What the spans leave out of a node's log. `cause` explains why none reaches its end.
fn holes(mut spans: Vec<Span>, membership: Period, cause: GapCause) -> Vec<(Period, GapCause)> {
    spans.sort_by_key(|span| span.first);
    let mut holes = Vec::new();
    let mut seen = 0_u64;
    let mut seen_ms = membership.from_ms;
    for span in spans {
        if span.first > seen.saturating_add(1) {
            holes.push((Period::between(seen_ms, span.from_ms), GapCause::Trimmed));
        }
        (seen, seen_ms) = (seen, seen_ms).max((span.last, span.until_ms));
    }
    holes.extend((seen < u64::MAX).then(|| (Period::between(seen_ms, membership.until_ms), cause)));
    holes
}

/// When a node can have been a member. A change is no earlier than the signed request for it.
fn membership_period(chain: &Followed, departed: &[DepartedView], node: NodeId) -> Period {
    let mut period = Period { from_ms: 0, until_ms: u64::MAX };
    let is_member = |version| chain.at(version).is_some_and(|membership| membership.members.contains_key(&node));
    let left_ms = departed.iter().find(|gone| gone.id == node).map_or(u64::MAX, |gone| gone.time_ms);
    for (before, link) in (0..).zip(chain.links()) {
        let asked_ms = || link.request.unverified_body().map_or(0, |body| body.not_before_ms);
        match (is_member(before), is_member(before + 1)) {
            (false, true) => period.from_ms = asked_ms(),
            (true, false) => period.until_ms = asked_ms().max(left_ms),
            (true, true) | (false, false) => {}
        }
    }
    period
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    const HOUR_MS: u64 = 3_600_000;

    #[test]
    fn spans_leave_holes_only_where_numbers_are_missing() {
        let span = |first: u64, last: u64| Span { first, last, from_ms: first * 10, until_ms: last.saturating_mul(10) };
        let holes = |spans: &[Span]| holes(spans.to_vec(), Period::between(5, 900), GapCause::NodeLeft);
        assert_eq!(holes(&[span(21, u64::MAX), span(1, 20), span(3, 8)]), []);
        assert_eq!(holes(&[]), [(Period::between(5, 900), GapCause::NodeLeft)]);
        let expected = [(5, 20, GapCause::Trimmed), (90, 110, GapCause::Trimmed), (300, 900, GapCause::NodeLeft)];
        assert_eq!(
            holes(&[span(2, 9), span(11, 30)]),
            expected.map(|(from, to, why)| (Period::between(from, to), why))
        );
    }

    #[test]
    fn only_gaps_of_two_nodes_that_nearly_meet_can_hide_a_use() {
        let gap = |node, from_h: u64, until_h: u64| Gap {
            node: NodeId::new(node).unwrap(),
            node_name: Name::new("node").unwrap(),
            period: Period::between(from_h * HOUR_MS, until_h * HOUR_MS),
            cause: GapCause::Trimmed,
        };
        let blind = |gaps: &[Gap], since_ms| {
            Coverage::new(gaps.to_vec(), &UsageFilter { since_ms, ..UsageFilter::default() }, 0).blind_periods
        };
        let around =
            |from_h, until_h| [Period::between(from_h * HOUR_MS, until_h * HOUR_MS).widened(REQUEST_LIFETIME_MS)];
        assert_eq!(blind(&[gap(1, 1, 5), gap(1, 5, 6), gap(2, 7, 9)], 0), []);
        assert_eq!(blind(&[gap(1, 1, 5), gap(2, 3, 9)], 0), around(3, 5));
        assert_eq!(blind(&[gap(1, 1, 5), gap(2, 5, 9)], 0), around(5, 5));
        assert_eq!(blind(&[gap(1, 1, 5), gap(2, 3, 9)], 6 * HOUR_MS), []);
    }
}

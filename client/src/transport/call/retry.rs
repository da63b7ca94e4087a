//! When to ask another node, when to wait and when to give up. Decides from what happened and the time; does nothing itself.
//!
//! - A node alone cannot refuse: its word counts once another node refuses too, or nobody else answers. It may lie, or be behind.
//! - What passes by itself (an election, a node that starts) is waited for until the deadline.
//! - When nobody can be reached at all, or a certificate lacks votes, only for a short while.
//! - Once an attempt of a change may have been committed, only its recorded outcome is final. Any other refusal concerns one
//!   attempt, and ends in an error that says that the outcome is unknown.
//!
//! Ordered requests and reads stay the same however often they are sent. A request for signatures goes to each node once, and
//! the next round has another one: for one request holders give a node as many sessions as it may need to answer it once.

use std::time::{Duration, Instant};

use symbolon_protocol::certainty::Certainty;
use symbolon_protocol::error::{Detail, ErrorCode, Refusal};
use symbolon_protocol::state::LACKING;

use crate::trust::is_incomplete;

/// How long unreachable nodes and missing votes are waited for.
const SHORT_WAIT: Duration = Duration::from_secs(3);
/// How long after the start a second opinion is asked for. A refusal is to arrive within five seconds.
const SECOND_OPINION: Duration = Duration::from_secs(2);
/// How long a change in doubt is repeated while nodes refuse to admit it. A node stops proposing a request sooner.
const SETTLE: Duration = Duration::from_secs(6);
/// Shortest time for one attempt, while there is any left.
const ATTEMPT: Duration = Duration::from_secs(1);
/// Pause after a round over all nodes without an answer; doubles up to the longest.
const PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_millis(800);

/// What a failure says about going on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Class {
    /// This node is of no use; others may be.
    Elsewhere,
    /// May pass within moments.
    Brief,
    /// May pass until the deadline.
    Wait,
    /// A decision, which counts when a second node agrees.
    Opinion,
}

fn is_recorded(refusal: &Refusal) -> bool {
    Certainty::of(refusal) == Some(Certainty::Recorded)
}

/// Whether a change that was sent and failed like this may take effect. Release 0.1.0 sends no [`Certainty`].
pub(crate) fn leaves_outcome_open(refusal: &Refusal) -> bool {
    match Certainty::of(refusal) {
        Some(certainty) => certainty != Certainty::Recorded,
        None => matches!(
            refusal.code,
            ErrorCode::Unreachable
                | ErrorCode::DeadlineExceeded
                | ErrorCode::NoQuorum
                | ErrorCode::StorageFailed
                | ErrorCode::BadCertificate
                | ErrorCode::Internal
        ),
    }
}

fn class(refusal: &Refusal) -> Class {
    match refusal.code {
        _ if is_recorded(refusal) => Class::Opinion,
        ErrorCode::BadCertificate if is_incomplete(refusal) => Class::Brief,
        ErrorCode::Unreachable => Class::Brief,
        // The cluster's answer to an upgrade, not a node's to this program.
        ErrorCode::VersionUnknown if refusal.details.contains_key(LACKING) => Class::Opinion,
        ErrorCode::NoQuorum
        | ErrorCode::NotFresh
        | ErrorCode::EpochChanged
        | ErrorCode::SerialsRefused
        | ErrorCode::Overloaded
        | ErrorCode::DeadlineExceeded => Class::Wait,
        ErrorCode::BadCertificate
        | ErrorCode::VersionUnknown
        | ErrorCode::WrongCluster
        | ErrorCode::StorageFailed
        | ErrorCode::Quarantined => Class::Elsewhere,
        _ => Class::Opinion,
    }
}

/// Of several failures, the one that comes first here is reported.
const PRECEDENCE: [ErrorCode; 11] = [
    ErrorCode::BadCertificate,
    ErrorCode::NoQuorum,
    ErrorCode::NotFresh,
    ErrorCode::EpochChanged,
    ErrorCode::SerialsRefused,
    ErrorCode::Overloaded,
    ErrorCode::DeadlineExceeded,
    ErrorCode::StorageFailed,
    ErrorCode::Quarantined,
    ErrorCode::VersionUnknown,
    ErrorCode::WrongCluster,
];

/// The failure to report; none if all nodes were unreachable.
fn most_relevant(failures: &[(String, Refusal)]) -> Option<&(String, Refusal)> {
    PRECEDENCE.iter().find_map(|code| failures.iter().find(|(_, refusal)| refusal.code == *code))
}

fn is_late((_, refusal): &(String, Refusal)) -> bool {
    refusal.code == ErrorCode::DeadlineExceeded
}

/// What to do after a round over all nodes.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Round {
    /// Ask them all again after a pause.
    Again(Duration),
    /// Give up.
    Over(Refusal),
}

/// The attempts of one call.
#[derive(Debug)]
pub(crate) struct Attempts {
    started: Instant,
    deadline: Duration,
    nodes: usize,
    rounds: u32,
    /// Failures of this round, or of the last one when this one has none yet.
    failures: Vec<(String, Refusal)>,
    /// The most telling one of the rounds before: an answer that did not come in time says less.
    before: Option<(String, Refusal)>,
    stale: bool,
    opinion: Option<(String, Refusal)>,
    pub(crate) changes_state: bool,
    /// An attempt may have been committed.
    in_doubt: bool,
    /// When to stop repeating a change in doubt that nodes refuse to admit, since the start.
    settle_by: Option<Duration>,
}

impl Attempts {
    pub(crate) fn new(started: Instant, deadline: Duration, nodes: usize) -> Self {
        Self {
            started,
            deadline,
            nodes,
            rounds: 0,
            failures: Vec::new(),
            before: None,
            stale: false,
            opinion: None,
            changes_state: false,
            in_doubt: false,
            settle_by: None,
        }
    }

    /// Starts over with other nodes. What earlier attempts may have done is not forgotten.
    pub(crate) fn restart(&mut self, now: Instant, nodes: usize) {
        let Self { changes_state, in_doubt, deadline, .. } = *self;
        *self = Self { changes_state, in_doubt, ..Self::new(now, deadline, nodes) };
    }

    /// Whether every node is asked for the first time.
    pub(crate) fn is_first_round(&self) -> bool {
        self.rounds == 0
    }

    /// Whether every node was unreachable or timed out in the last round.
    pub(crate) fn no_node_answered(&self) -> bool {
        self.failures.iter().all(|failure| failure.1.code == ErrorCode::Unreachable || is_late(failure))
    }

    /// Time for the next attempt; none when it is over.
    pub(crate) fn budget(&self, now: Instant) -> Option<Duration> {
        let passed = now.saturating_duration_since(self.started);
        let left = self.deadline.checked_sub(passed).filter(|left| !left.is_zero())?;
        if let Some((_, opinion)) = &self.opinion {
            // What the first node said is good enough when the second does not answer soon.
            if passed >= SECOND_OPINION {
                return None;
            }
            // But cutting off a change that the second node may yet commit would put its outcome in doubt.
            if !self.changes_state || is_recorded(opinion) {
                return Some(left.min(SECOND_OPINION));
            }
        }
        // A node that hangs must leave time for the others.
        Some(if self.nodes > 1 { (left / 2).max(ATTEMPT).min(left) } else { left })
    }

    /// Takes a failure; gives it back when it is final.
    pub(crate) fn note(&mut self, label: &str, refusal: Refusal) -> Option<Refusal> {
        if self.changes_state && Certainty::of(&refusal) == Some(Certainty::Unknown) {
            self.in_doubt = true;
            if let Some((label, opinion)) = self.opinion.take_if(|(_, opinion)| !is_recorded(opinion)) {
                self.add_failure(label, opinion);
            }
        }
        if class(&refusal) != Class::Opinion || (self.in_doubt && !is_recorded(&refusal)) {
            self.add_failure(label.to_owned(), refusal);
            return None;
        }
        match self.opinion.take() {
            Some((_, first)) if is_recorded(&refusal) && !is_recorded(&first) => Some(refusal),
            Some((_, first)) => Some(first),
            None => {
                self.opinion = Some((label.to_owned(), refusal));
                None
            }
        }
    }

    fn add_failure(&mut self, label: String, refusal: Refusal) {
        if std::mem::take(&mut self.stale) {
            let earlier = self.failures.drain(..).chain(self.before.take()).filter(|failure| !is_late(failure));
            self.before = most_relevant(&earlier.collect::<Vec<_>>()).cloned();
        }
        self.failures.push((label, refusal));
    }

    /// All nodes were asked.
    pub(crate) fn round_over(&mut self, now: Instant) -> Round {
        let passed = now.saturating_duration_since(self.started);
        let timeout = match self.failures.iter().map(|(_, refusal)| class(refusal)).max() {
            Some(Class::Opinion) => self.deadline.min(*self.settle_by.get_or_insert(passed + SETTLE)),
            Some(Class::Wait) => self.deadline,
            Some(Class::Brief) => self.deadline.min(SHORT_WAIT),
            _ => Duration::ZERO,
        };
        let pause = LONGEST_PAUSE.min(PAUSE * 2u32.saturating_pow(self.rounds));
        if self.opinion.is_some() || passed + pause >= timeout {
            return Round::Over(self.give_up());
        }
        self.rounds = self.rounds.saturating_add(1);
        self.stale = true;
        Round::Again(pause)
    }

    /// What is told when nothing more can be tried.
    pub(crate) fn give_up(&mut self) -> Refusal {
        if let Some((_, opinion)) = self.opinion.take() {
            return opinion;
        }
        if self.failures.iter().all(is_late)
            && let Some(before) = self.before.take()
        {
            self.failures.insert(0, before);
        }
        let told = most_relevant(&self.failures);
        let all: Vec<String> =
            self.failures.iter().map(|(label, refusal)| format!("{label}: {}", refusal.message)).collect();
        let text = all.join("; ");
        let refusal = match told.or(self.failures.first()) {
            // The code of a refusal would tell scripts that the change was not made.
            _ if self.failures.iter().any(|(_, refusal)| class(refusal) == Class::Opinion) => {
                Refusal::new(ErrorCode::DeadlineExceeded, text)
            }
            None => Refusal::new(ErrorCode::DeadlineExceeded, "the time was over before any node was asked"),
            Some((_, first)) if first.code == ErrorCode::Unreachable => {
                Refusal::new(ErrorCode::Unreachable, format!("no node can be reached: {text}"))
            }
            Some((_, first)) => Refusal { message: text, ..first.clone() },
        };
        let refusal = refusal.with("nodes", Detail::List(all));
        if !self.in_doubt {
            return refusal;
        }
        let message = format!("the outcome of the request is unknown: {}", refusal.message);
        Certainty::Unknown.mark(Refusal { message, ..refusal })
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    const DEADLINE: Duration = Duration::from_secs(10);

    fn refusal(code: ErrorCode) -> Refusal {
        Refusal::new(code, "why")
    }

    fn over(round: Round) -> Refusal {
        match round {
            Round::Over(refusal) => refusal,
            Round::Again(_) => refusal(ErrorCode::Internal),
        }
    }

    #[test]
    fn one_node_alone_cannot_refuse() {
        let start = Instant::now();
        let mut attempts = Attempts::new(start, DEADLINE, 3);
        assert_eq!(attempts.note("a", refusal(ErrorCode::PermissionDenied)), None);
        assert_eq!(attempts.note("b", refusal(ErrorCode::Unreachable)), None);
        let second = attempts.note("c", refusal(ErrorCode::NotFound));
        assert_eq!(second, Some(refusal(ErrorCode::PermissionDenied)), "the first one is told");
        // Nobody else answers: then it counts.
        let mut attempts = Attempts::new(start, DEADLINE, 2);
        attempts.note("a", refusal(ErrorCode::BelowThreshold));
        attempts.note("b", refusal(ErrorCode::NoQuorum));
        assert_eq!(over(attempts.round_over(start)).code, ErrorCode::BelowThreshold);
    }

    #[test]
    fn a_second_opinion_is_not_waited_for() {
        let start = Instant::now();
        let mut attempts = Attempts::new(start, DEADLINE, 5);
        assert_eq!(attempts.budget(start), Some(Duration::from_secs(5)));
        attempts.note("a", refusal(ErrorCode::BelowThreshold));
        assert!(attempts.budget(start + Duration::from_secs(1)).unwrap() <= SECOND_OPINION);
        assert_eq!(attempts.budget(start + Duration::from_secs(3)), None);
        assert_eq!(attempts.give_up().code, ErrorCode::BelowThreshold);
    }

    #[test]
    fn an_election_is_waited_for_and_dead_nodes_are_not() {
        let start = Instant::now();
        let late = start + Duration::from_secs(5);
        let mut attempts = Attempts::new(start, DEADLINE, 2);
        attempts.note("a", refusal(ErrorCode::Unreachable));
        attempts.note("b", refusal(ErrorCode::NoQuorum));
        assert!(matches!(attempts.round_over(late), Round::Again(_)));
        attempts.note("a", refusal(ErrorCode::Unreachable));
        assert_eq!(attempts.failures.len(), 1, "failures of the round before are replaced");
        assert_eq!(over(attempts.round_over(late)).code, ErrorCode::Unreachable);
        let mut attempts = Attempts::new(start, DEADLINE, 2);
        attempts.note("a", refusal(ErrorCode::Unreachable));
        assert!(matches!(attempts.round_over(start), Round::Again(_)));
    }

    #[test]
    fn a_timeout_is_no_answer_but_a_refusal_is() {
        for (code, expected) in [(ErrorCode::DeadlineExceeded, true), (ErrorCode::NoQuorum, false)] {
            let mut attempts = Attempts::new(Instant::now(), DEADLINE, 2);
            attempts.note("a", refusal(ErrorCode::Unreachable));
            attempts.note("b", refusal(code));
            assert_eq!(attempts.no_node_answered(), expected, "{code:?}");
        }
    }

    #[test]
    fn a_false_certificate_is_told_before_everything_else() {
        let start = Instant::now();
        let mut attempts = Attempts::new(start, DEADLINE, 3);
        attempts.note("a", refusal(ErrorCode::WrongCluster));
        attempts.note("b", refusal(ErrorCode::BadCertificate));
        let told = over(attempts.round_over(start));
        assert_eq!(told.code, ErrorCode::BadCertificate);
        assert!(told.message.contains("a: why") && told.message.contains("b: why"), "{}", told.message);
        assert_eq!(told.details.get("nodes").map(|_| ()), Some(()));
    }

    #[test]
    fn a_late_answer_hides_no_reason() {
        let start = Instant::now();
        let mut attempts = Attempts::new(start, DEADLINE, 2);
        attempts.note("a", refusal(ErrorCode::NoQuorum));
        attempts.note("b", refusal(ErrorCode::Unreachable));
        assert!(matches!(attempts.round_over(start), Round::Again(_)));
        attempts.note("a", refusal(ErrorCode::DeadlineExceeded));
        assert_eq!(attempts.give_up().code, ErrorCode::NoQuorum);
    }

    fn change(start: Instant) -> Attempts {
        Attempts { changes_state: true, ..Attempts::new(start, 6 * DEADLINE, 3) }
    }

    #[test]
    fn a_change_in_doubt_is_not_refused_by_admission() {
        let lost = Certainty::Unknown.mark(refusal(ErrorCode::Unreachable));
        let refused = refusal(ErrorCode::RosterUnreachable);
        for failures in [[&lost, &refused, &refused], [&refused, &lost, &refused]] {
            let start = Instant::now();
            let mut attempts = change(start);
            for failure in failures {
                assert_eq!(attempts.note("a", failure.clone()), None);
            }
            assert!(matches!(attempts.round_over(start), Round::Again(_)));
            attempts.restart(start, 3);
            for _ in 0..3 {
                assert_eq!(attempts.note("a", refused.clone()), None);
            }
            assert!(matches!(attempts.round_over(start), Round::Again(_)));
            let told = over(attempts.round_over(start + SETTLE));
            assert_eq!((told.code, Certainty::of(&told)), (ErrorCode::DeadlineExceeded, Some(Certainty::Unknown)));
        }
    }

    #[test]
    fn the_recorded_outcome_ends_the_doubt() {
        let mut attempts = change(Instant::now());
        let recorded = Certainty::Recorded.mark(refusal(ErrorCode::AlreadyExists));
        assert_eq!(attempts.note("a", Certainty::Unknown.mark(refusal(ErrorCode::NoQuorum))), None);
        assert_eq!(attempts.note("b", recorded.clone()), None);
        assert_eq!(attempts.note("c", recorded.clone()), Some(recorded));
    }

    #[test]
    fn the_time_is_shared() {
        let start = Instant::now();
        let only = Attempts::new(start, DEADLINE, 1);
        assert_eq!(only.budget(start), Some(DEADLINE));
        assert_eq!(only.budget(start + DEADLINE), None);
        let many = Attempts::new(start, DEADLINE, 5);
        let near = start + DEADLINE.saturating_sub(Duration::from_millis(300));
        assert_eq!(many.budget(near), Some(Duration::from_millis(300)));
    }
}

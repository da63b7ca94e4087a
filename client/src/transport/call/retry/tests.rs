use super::*;
use crate::trust::Trust;
use crate::trust::tests::genesis;

const DEADLINE: Duration = Duration::from_secs(10);

fn refusal(code: ErrorCode) -> Refusal {
    Refusal::new(code, "why")
}

fn over(round: Round) -> Refusal {
    match round {
        Round::Over(refusal) => refusal,
        Round::Again(_) | Round::Unconfirmed(_) => refusal(ErrorCode::Internal),
    }
}

fn members() -> Arc<Membership> {
    Trust::new(genesis(), None).membership()
}

/// A call to a cluster of three voters, through so many endpoints.
fn among(start: Instant, deadline: Duration, nodes: usize) -> Attempts {
    Attempts::new(start, deadline, nodes, members())
}

impl Attempts {
    /// Notes a failure of the voter `a`, `b` or `c` at the start of the call.
    fn take(&mut self, label: &str, refusal: Refusal) -> Option<Refusal> {
        self.take_at(self.started, label, refusal)
    }

    fn take_at(&mut self, now: Instant, label: &str, refusal: Refusal) -> Option<Refusal> {
        let node = NodeId::new(u16::try_from("-abc".find(label).unwrap()).unwrap()).unwrap();
        let source = if refusal.code == ErrorCode::Unreachable { Source::Disconnected } else { Source::Member(node) };
        self.note(now, (label, source), refusal)
    }
}

#[test]
fn a_refusal_is_final_when_a_majority_gives_the_same_one() {
    let mut attempts = among(Instant::now(), DEADLINE, 3);
    assert_eq!(attempts.take("a", refusal(ErrorCode::NotFound)), None);
    assert_eq!(attempts.take("a", refusal(ErrorCode::NotFound)), None, "one node behind two endpoints");
    assert_eq!(attempts.take("b", refusal(ErrorCode::PermissionDenied)), None);
    assert_eq!(attempts.take("c", refusal(ErrorCode::PermissionDenied)), Some(refusal(ErrorCode::PermissionDenied)));
}

#[test]
fn a_slow_refusal_leaves_the_others_their_time() {
    let start = Instant::now();
    let late = start + Duration::from_secs(4);
    for (code, expected) in [(ErrorCode::NotFound, Duration::from_secs(3)), (ErrorCode::BelowThreshold, SECOND_OPINION)]
    {
        let mut attempts = among(start, DEADLINE, 3);
        attempts.take_at(late, "a", refusal(code));
        assert_eq!(attempts.budget(late), Some(expected), "{code}");
    }
}

#[test]
fn a_lone_refusal_counts_only_if_no_other_voter_can_be_connected_to() {
    let start = Instant::now();
    let after = |other| {
        let mut attempts = change(start);
        attempts.take("a", refusal(ErrorCode::NotFound));
        attempts.take("b", refusal(ErrorCode::Unreachable));
        attempts.take("c", refusal(other));
        attempts.round_over(start + 6 * DEADLINE)
    };
    assert_eq!(after(ErrorCode::Unreachable), Round::Unconfirmed(refusal(ErrorCode::NotFound)));
    for other in [ErrorCode::NotFresh, ErrorCode::DeadlineExceeded, ErrorCode::PermissionDenied] {
        let told = over(after(other));
        assert_eq!((told.code, Certainty::of(&told)), (ErrorCode::NoQuorum, Some(Certainty::Unknown)), "{other}");
    }
}

#[test]
fn that_a_request_cannot_be_served_is_told_soon() {
    let start = Instant::now();
    let mut attempts = among(start, DEADLINE, 5);
    attempts.take("a", refusal(ErrorCode::BelowThreshold));
    assert_eq!(attempts.budget(start + SECOND_OPINION), None);
    attempts.take("b", refusal(ErrorCode::NoQuorum));
    assert_eq!(over(attempts.round_over(start)).code, ErrorCode::BelowThreshold);
}

#[test]
fn an_election_is_waited_for_and_dead_nodes_are_not() {
    let start = Instant::now();
    let late = start + Duration::from_secs(5);
    let mut attempts = among(start, DEADLINE, 2);
    attempts.take("a", refusal(ErrorCode::Unreachable));
    attempts.take("b", refusal(ErrorCode::NoQuorum));
    assert!(matches!(attempts.round_over(late), Round::Again(_)));
    attempts.take("a", refusal(ErrorCode::Unreachable));
    assert_eq!(attempts.failures.len(), 1, "failures of the round before are replaced");
    assert_eq!(over(attempts.round_over(late)).code, ErrorCode::Unreachable);
    let mut attempts = among(start, DEADLINE, 2);
    attempts.take("a", refusal(ErrorCode::Unreachable));
    assert!(matches!(attempts.round_over(start), Round::Again(_)));
}

#[test]
fn an_attempt_that_the_deadline_cuts_off_does_not_hide_why_a_connection_failed() {
    let start = Instant::now();
    let mut attempts = among(start, DEADLINE, 1);
    attempts.take("a", Refusal::new(ErrorCode::Unreachable, "it does not vouch"));
    assert!(matches!(attempts.round_over(start), Round::Again(_)));
    attempts.take("a", Refusal::new(ErrorCode::DeadlineExceeded, "no answer"));
    assert_eq!(attempts.give_up().message, "a: no answer; a: it does not vouch");
}

#[test]
fn a_timeout_is_no_answer_but_a_refusal_is() {
    for (code, expected) in [(ErrorCode::DeadlineExceeded, true), (ErrorCode::NoQuorum, false)] {
        let mut attempts = among(Instant::now(), DEADLINE, 2);
        attempts.take("a", refusal(ErrorCode::Unreachable));
        attempts.take("b", refusal(code));
        assert_eq!(attempts.no_node_answered(), expected, "{code:?}");
    }
}

#[test]
fn a_false_certificate_is_told_before_everything_else() {
    let start = Instant::now();
    let mut attempts = among(start, DEADLINE, 3);
    attempts.take("a", refusal(ErrorCode::WrongCluster));
    attempts.take("b", refusal(ErrorCode::BadCertificate));
    let told = over(attempts.round_over(start));
    assert_eq!(told.code, ErrorCode::BadCertificate);
    assert!(told.message.contains("a: why") && told.message.contains("b: why"), "{}", told.message);
    assert_eq!(told.details.get("nodes").map(|_| ()), Some(()));
}

#[test]
fn a_late_answer_hides_no_reason() {
    let start = Instant::now();
    let mut attempts = among(start, DEADLINE, 2);
    attempts.take("a", refusal(ErrorCode::NoQuorum));
    attempts.take("b", refusal(ErrorCode::Unreachable));
    assert!(matches!(attempts.round_over(start), Round::Again(_)));
    attempts.take("a", refusal(ErrorCode::DeadlineExceeded));
    assert_eq!(attempts.give_up().code, ErrorCode::NoQuorum);
}

fn change(start: Instant) -> Attempts {
    Attempts { changes_state: true, ..among(start, 6 * DEADLINE, 3) }
}

#[test]
fn a_change_in_doubt_is_not_refused_by_admission() {
    let lost = Certainty::Unknown.mark(refusal(ErrorCode::Unreachable));
    let refused = refusal(ErrorCode::RosterUnreachable);
    for failures in [[&lost, &refused, &refused], [&refused, &lost, &refused]] {
        let start = Instant::now();
        let mut attempts = change(start);
        for failure in failures {
            assert_eq!(attempts.take("a", failure.clone()), None);
        }
        assert!(matches!(attempts.round_over(start), Round::Again(_)));
        attempts.restart(start, 3, members());
        for _ in 0..3 {
            assert_eq!(attempts.take("a", refused.clone()), None);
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
    assert_eq!(attempts.take("a", Certainty::Unknown.mark(refusal(ErrorCode::NoQuorum))), None);
    assert_eq!(attempts.take("b", recorded.clone()), None);
    assert_eq!(attempts.take("c", recorded.clone()), Some(recorded));
}

#[test]
fn the_time_is_shared() {
    let start = Instant::now();
    let only = among(start, DEADLINE, 1);
    assert_eq!(only.budget(start), Some(DEADLINE));
    assert_eq!(only.budget(start + DEADLINE), None);
    let many = among(start, DEADLINE, 5);
    let near = start + DEADLINE.saturating_sub(Duration::from_millis(300));
    assert_eq!(many.budget(near), Some(Duration::from_millis(300)));
}

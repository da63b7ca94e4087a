//! The retry policy: when to ask another node, when to wait and when to give up. It decides from past failures and the
//! time, without I/O.
//!
//! - A refusal is final once a majority of the voters gives the same one. Fewer count only if the client cannot connect
//!   to the others.
//! - A node's answer that the cluster cannot serve a request now is not a decision, but other nodes get only a short
//!   time to do better.
//! - A transient condition, such as an election or a node that is starting, is waited for until the deadline.
//! - If no node can be reached, or a certificate lacks votes, the wait is short.
//! - Once an attempt of a change may have been committed, only its recorded outcome is final. Any other refusal
//!   concerns one attempt, and ends in an error that says that the outcome is unknown.
//!
//! Changes and reads are repeated unchanged. A signing request goes to each node once, and the next round uses a new
//! request, because holders allow a coordinator only as many sessions per request as it may need to answer it once.

use std::sync::Arc;
use std::time::{Duration, Instant};

use symbolon_protocol::certainty::Certainty;
use symbolon_protocol::error::{Detail, ErrorCode, Fault, Refusal};
use symbolon_protocol::id::NodeId;
use symbolon_protocol::membership::Membership;
use symbolon_protocol::state::LACKING;

use crate::transport::call::tally::{Tally, Verdict};
use crate::trust::is_incomplete;

/// How long unreachable nodes, missing votes and voters that disagree are waited for.
const SHORT_WAIT: Duration = Duration::from_secs(3);
/// How long other nodes are asked after one could not serve a request. The caller should get that error within five
/// seconds.
const SECOND_OPINION: Duration = Duration::from_millis(1_500);
/// How long a change in doubt is repeated while nodes refuse to admit it. This is longer than a node keeps proposing a
/// request.
const SETTLE: Duration = Duration::from_secs(6);
/// The minimum time for one attempt, as far as the deadline allows.
const ATTEMPT: Duration = Duration::from_secs(1);
/// The first pause after a round in which no node answered. It doubles up to [`LONGEST_PAUSE`].
const PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_millis(800);

/// How a failure affects retrying.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Class {
    /// This node cannot serve the request, but others may.
    Elsewhere,
    /// A condition that is waited for only briefly.
    Brief,
    /// A condition that is waited for until the deadline.
    Wait,
    /// A node's refusal, which is final once a majority gives it.
    Opinion,
}

fn is_recorded(refusal: &Refusal) -> bool {
    Certainty::of(refusal) == Some(Certainty::Recorded)
}

/// Whether a change that was sent and failed with this refusal may still take effect. Release 0.1.0 sends no
/// [`Certainty`].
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
        // The cluster refuses an upgrade. This is not a version mismatch between one node and this program.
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

/// Whether a refusal is about the request or the state, so that a caller draws conclusions from it.
pub(super) fn is_decision(refusal: &Refusal) -> bool {
    let is_about_state = matches!(refusal.code, ErrorCode::OperationRunning | ErrorCode::VersionUnknown);
    class(refusal) == Class::Opinion
        && (refusal.code.row().fault == Fault::Caller || is_about_state || is_recorded(refusal))
}

/// To whom a failure is attributed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    /// A member that proved its identity.
    Member(NodeId),
    /// No node: the client could not connect.
    Disconnected,
    /// The endpoint changed its identity meanwhile, or the client gave it too little time.
    Unknown,
}

/// Error codes by precedence. Of several failures, the one whose code comes first is reported.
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
    /// Every node that the client can connect to gives this refusal, and they are no majority.
    Unconfirmed(Refusal),
    /// Give up with this refusal.
    Over(Refusal),
}

/// The attempts of one call.
#[derive(Debug)]
pub(crate) struct Attempts {
    started: Instant,
    deadline: Duration,
    nodes: usize,
    /// The membership whose voters' votes count.
    pub(crate) membership: Arc<Membership>,
    rounds: u32,
    /// The failures of this round, or of the previous one if this round has none yet.
    failures: Vec<(String, Refusal)>,
    /// The most relevant failure of earlier rounds. It is reported if the last round has only timeouts, which say less.
    before: Option<(String, Refusal)>,
    stale: bool,
    /// Whether a failure of this round had another cause than the client's own connection.
    has_connected_failure: bool,
    opinions: Tally<Verdict, (String, Refusal)>,
    /// When the first opinion arrived.
    refused_at: Option<Instant>,
    pub(crate) changes_state: bool,
    /// Whether an attempt may have been committed.
    in_doubt: bool,
    /// When to stop repeating a change in doubt that nodes refuse to admit, measured from the start of the call.
    settle_by: Option<Duration>,
}

impl Attempts {
    pub(crate) fn new(started: Instant, deadline: Duration, nodes: usize, membership: Arc<Membership>) -> Self {
        Self {
            started,
            deadline,
            nodes,
            membership,
            rounds: 0,
            failures: Vec::new(),
            before: None,
            stale: false,
            has_connected_failure: false,
            opinions: Tally::default(),
            refused_at: None,
            changes_state: false,
            in_doubt: false,
            settle_by: None,
        }
    }

    /// Starts over with other nodes, but remembers whether an earlier attempt may have been committed.
    pub(crate) fn restart(&mut self, now: Instant, nodes: usize, membership: Arc<Membership>) {
        let Self { changes_state, in_doubt, deadline, .. } = *self;
        *self = Self { changes_state, in_doubt, ..Self::new(now, deadline, nodes, membership) };
    }

    /// Shortens the deadline to the time that is left, so that a restart does not extend the call. Returns whether any
    /// is left.
    pub(crate) fn keep_deadline(&mut self, now: Instant) -> bool {
        let left = self.deadline.saturating_sub(now.saturating_duration_since(self.started));
        let has_time = left >= ATTEMPT;
        if has_time {
            self.deadline = left;
        }
        has_time
    }

    /// Notes that more nodes are asked from now on.
    pub(crate) fn add_nodes(&mut self, count: usize) {
        self.nodes += count;
    }

    /// Whether every node is asked for the first time.
    pub(crate) fn is_first_round(&self) -> bool {
        self.rounds == 0
    }

    /// Whether every node was unreachable or timed out in the last round.
    pub(crate) fn no_node_answered(&self) -> bool {
        self.refused_at.is_none()
            && self.failures.iter().all(|failure| failure.1.code == ErrorCode::Unreachable || is_late(failure))
    }

    /// The decisions that no majority has confirmed, each with the label of its node.
    pub(crate) fn decisions(&self) -> impl Iterator<Item = &(String, Refusal)> {
        self.opinions.answers().filter(|(_, refusal)| is_decision(refusal))
    }

    /// Whether the node with this label has given a refusal that no majority has confirmed.
    pub(crate) fn has_refused(&self, label: &str) -> bool {
        self.opinions.answers().any(|(refuser, _)| refuser == label)
    }

    /// Whether a refusal so far is worth asking voters beyond the endpoints: a decision, or any refusal of a change.
    pub(crate) fn needs_majority(&self) -> bool {
        self.opinions.answers().any(|(_, refusal)| self.changes_state || is_decision(refusal))
    }

    /// The timeout of the next attempt; `None` if no time is left.
    pub(crate) fn budget(&self, now: Instant) -> Option<Duration> {
        let passed = now.saturating_duration_since(self.started);
        let left = self.deadline.checked_sub(passed).filter(|left| !left.is_zero())?;
        // A node that hangs must leave time for the others.
        let share = if self.nodes > 1 { (left / 2).max(ATTEMPT).min(left) } else { left };
        let Some(refused_at) = self.refused_at.filter(|_| self.decisions().next().is_none()) else {
            return Some(share);
        };
        let opinion_left = (refused_at + SECOND_OPINION).checked_duration_since(now).filter(|left| !left.is_zero())?;
        // Cutting off a change that the next node may yet commit would put its outcome in doubt.
        Some(if self.changes_state { share } else { share.min(opinion_left) })
    }

    /// Records a failure. Returns the refusal if it is final.
    pub(crate) fn note(&mut self, now: Instant, (label, source): (&str, Source), refusal: Refusal) -> Option<Refusal> {
        if self.changes_state && Certainty::of(&refusal) == Some(Certainty::Unknown) {
            self.in_doubt = true;
            for (label, opinion) in self.opinions.remove_if(|(_, opinion)| !is_recorded(opinion)) {
                self.add_failure((&label, Source::Unknown), opinion);
            }
            self.refused_at = self.refused_at.filter(|_| self.opinions.answers().next().is_some());
        }
        let counts = class(&refusal) == Class::Opinion && (!self.in_doubt || is_recorded(&refusal));
        let node = match source {
            Source::Member(node) if counts => node,
            _ => {
                self.add_failure((label, source), refusal);
                return None;
            }
        };
        self.refused_at.get_or_insert(now);
        self.opinions.add(node, Verdict::of(&refusal), (label.to_owned(), refusal));
        self.first_with(self.opinions.majority(&self.membership)?)
    }

    fn first_with(&self, verdict: &Verdict) -> Option<Refusal> {
        self.opinions.votes().find(|(vote, _)| *vote == verdict).map(|(_, (_, refusal))| refusal.clone())
    }

    /// Records a failure that does not count as a vote.
    pub(crate) fn add_failure(&mut self, (label, source): (&str, Source), refusal: Refusal) {
        if std::mem::take(&mut self.stale) {
            let earlier = self.failures.drain(..).chain(self.before.take()).filter(|failure| !is_late(failure));
            let earlier = Vec::from_iter(earlier);
            self.before = most_relevant(&earlier).or(earlier.first()).cloned();
        }
        self.has_connected_failure |= source != Source::Disconnected;
        self.failures.push((label.to_owned(), refusal));
    }

    /// Whether every failure of this round is a failure of the client to connect.
    pub(crate) fn only_connections_failed(&self) -> bool {
        !self.has_connected_failure
    }

    /// Decides what to do after every node has been asked once more.
    pub(crate) fn round_over(&mut self, now: Instant) -> Round {
        let passed = now.saturating_duration_since(self.started);
        let mut timeout = match self.failures.iter().map(|(_, refusal)| class(refusal)).max() {
            Some(Class::Opinion) => *self.settle_by.get_or_insert(passed + SETTLE),
            Some(Class::Wait) => self.deadline,
            Some(Class::Brief) => SHORT_WAIT,
            _ => Duration::ZERO,
        };
        if let Some(refused_at) = self.refused_at {
            if self.decisions().next().is_none() {
                return Round::Over(self.give_up());
            }
            let unanimous = self.opinions.unanimous().filter(|_| self.only_connections_failed());
            if let Some(refusal) = unanimous.and_then(|verdict| self.first_with(verdict)) {
                return Round::Unconfirmed(refusal);
            }
            timeout = timeout.max(refused_at.saturating_duration_since(self.started) + SHORT_WAIT);
        }
        let pause = LONGEST_PAUSE.min(PAUSE * 2u32.saturating_pow(self.rounds));
        if passed + pause >= timeout.min(self.deadline) {
            return Round::Over(self.give_up());
        }
        self.rounds = self.rounds.saturating_add(1);
        self.stale = true;
        self.has_connected_failure = false;
        Round::Again(pause)
    }

    /// Builds the refusal to report when nothing more can be tried.
    pub(crate) fn give_up(&mut self) -> Refusal {
        let has_decision = self.decisions().next().is_some();
        if let Some((_, opinion)) = self.opinions.answers().next().filter(|_| !has_decision) {
            return opinion.clone();
        }
        if self.failures.iter().all(is_late)
            && let Some(before) = self.before.take()
        {
            self.failures.insert(0, before);
        }
        // Sort unreachable nodes last: the nodes that answered are more likely to name the cause.
        self.failures.sort_by_key(|(_, refusal)| refusal.code == ErrorCode::Unreachable);
        let relevant = most_relevant(&self.failures);
        let all = self.opinions.answers().chain(&self.failures);
        let all: Vec<String> = all.map(|(label, refusal)| format!("{label}: {}", refusal.message)).collect();
        let text = all.join("; ");
        let refusal = match relevant.or(self.failures.first()) {
            _ if has_decision => {
                Refusal::new(ErrorCode::NoQuorum, format!("no majority of the voters gives the same answer: {text}"))
            }
            // The code of a refusal would tell scripts that the change was not made.
            _ if self.failures.iter().any(|(_, refusal)| class(refusal) == Class::Opinion) => {
                Refusal::new(ErrorCode::DeadlineExceeded, text)
            }
            None => Refusal::new(ErrorCode::DeadlineExceeded, "the deadline passed before any node was asked"),
            Some((_, first)) if first.code == ErrorCode::Unreachable => {
                Refusal::new(ErrorCode::Unreachable, format!("no node can be reached: {text}"))
            }
            Some((_, first)) => Refusal { message: text, ..first.clone() },
        };
        let refusal = refusal.with("nodes", Detail::List(all));
        // A node whose refusal no majority confirms may have committed the change anyway.
        if !(self.in_doubt || (self.changes_state && has_decision)) {
            return refusal;
        }
        let message = format!("the outcome of the request is unknown: {}", refusal.message);
        Certainty::Unknown.mark(Refusal { message, ..refusal })
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;

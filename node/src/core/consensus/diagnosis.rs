//! The causes of unreadiness that lie in consensus or time. They also explain refusals that would otherwise mislead.

use symbolon_protocol::error::{Detail, ErrorCode, Refusal};
use symbolon_protocol::id::NodeId;
use symbolon_protocol::internal::duration::format_rounded;
use symbolon_protocol::limits;
use symbolon_protocol::membership::majority;
use symbolon_protocol::readiness::CAUSE;

use super::replica::Replica;
use crate::core::conditions::{Condition, Problem};
use crate::core::context::NodeContext;
use crate::core::types::Platform;

/// The problem of a wall clock that has jumped ahead.
pub(crate) fn clock_jump(clock: &str, ahead_ms: u64) -> Problem {
    Problem::new(Condition::ClockJump, format!("{clock} jumped {} ahead and is not followed", format_rounded(ahead_ms)))
}

pub(crate) fn own_clock_jump<P: Platform>(cx: &NodeContext<P>) -> Option<Problem> {
    Some(Problem { node: Some(cx.me), ..clock_jump("the system clock", cx.clock.jump()?.ahead_ms()) })
}

impl<P: Platform> Replica<P> {
    /// What keeps this node from serving, as far as it knows without asking a peer. Root causes come first.
    pub(crate) fn causes(&self) -> Result<Vec<Problem>, Refusal> {
        let mut causes = Vec::from_iter(own_clock_jump(&self.cx));
        let cluster = self.cx.cluster_record()?;
        let ahead_ms = cluster.time_ms.saturating_sub(self.cx.now_ms());
        if ahead_ms > limits::STATE_AHEAD_MS {
            let detail = format!("replicated state time is {} ahead of this node's clock", format_rounded(ahead_ms));
            causes.push(Problem::new(Condition::StateTimeAhead, detail));
        }
        let membership = self.members.current();
        let me = self.cx.me;
        if membership.ever.contains(&me) && !membership.members.contains_key(&me) {
            causes.push(Problem::new(Condition::Removed, "this node was removed from the cluster"));
        } else if self.live_leader().is_none() {
            causes.extend(self.quarantines()?);
            causes.push(self.leaderless(cluster.started));
        } else if !cluster.started {
            causes.push(not_started());
        }
        Ok(causes)
    }

    /// Names the root cause in a refusal that may be only its symptom. The error code stays.
    pub(crate) fn explain(&self, refusal: Refusal) -> Refusal {
        use ErrorCode::{BelowThreshold, NoQuorum, NotFresh, RequestExpired, RequestNotYetValid, RosterUnreachable};
        let is_about_time = match refusal.code {
            _ if refusal.details.contains_key(CAUSE) => return refusal,
            RequestExpired | RequestNotYetValid => true,
            BelowThreshold | NoQuorum | NotFresh | RosterUnreachable => false,
            _ => return refusal,
        };
        let mut causes = self.causes().unwrap_or_default();
        causes.retain(|cause| {
            !is_about_time || matches!(cause.condition, Condition::ClockJump | Condition::StateTimeAhead)
        });
        let Some(first) = causes.first() else { return refusal };
        // These messages would blame the client's clock, or holders that are reachable.
        let misleads = (refusal.code == RequestExpired && first.condition == Condition::StateTimeAhead)
            || matches!(refusal.details.get("refused"), Some(Detail::List(holders)) if !holders.is_empty())
            || refusal.code == NoQuorum;
        let symptom = (!misleads).then(|| refusal.message.clone());
        let message =
            Vec::from_iter(symptom.into_iter().chain(causes.iter().map(|cause| cause.to_cause().to_string())))
                .join("; ");
        Refusal { message, ..refusal }.with(CAUSE, Detail::Text(first.condition.spec().code.to_owned()))
    }

    /// The cause for a leader that is reachable but does not get its leadership confirmed.
    pub(crate) fn cannot_commit(&self) -> Problem {
        let leader = self.leader().map_or_else(|| "the leader".to_owned(), |node| self.members.name_of(node));
        if self.is_leader() && !self.is_eligible() {
            let detail = format!("{leader} is stepping aside: too few voters accept it or agree with its clock");
            let advice = "check clocks and quarantines with `symbolon doctor`".to_owned();
            return Problem { advice, ..Problem::new(Condition::CannotCommit, detail) };
        }
        let measured = self.members.voters().into_iter().filter_map(|node| self.cx.round_trips.of(node)).max();
        let detail = format!(
            "{leader} leads but cannot commit, although a majority of the voters is reachable; round trips take up to \
             {} ms, and max_round_trip_ms is {}",
            measured.unwrap_or_default().as_millis(),
            self.cx.timing.max_round_trip().as_millis()
        );
        Problem::new(Condition::CannotCommit, detail)
    }

    fn leaderless(&self, has_started: bool) -> Problem {
        let voters = self.members.voters();
        let down: Vec<NodeId> = voters.iter().copied().filter(|node| !self.peers.is_reachable(*node)).collect();
        let reachable = voters.len() - down.len();
        let needed = majority(voters.len());
        if reachable < needed {
            let detail = format!(
                "no majority of the voters answers: {reachable} reachable of {needed} needed, without {}",
                self.names(&down)
            );
            Problem::new(Condition::NoMajority, detail)
        } else if has_started {
            Problem::new(Condition::NoLeader, "no leader is reachable")
        } else {
            not_started()
        }
    }

    /// The quarantines of this node by peers, and of peers by this node. They are causes only without a leader:
    /// otherwise one peer's claim could make a working node unready.
    fn quarantines(&self) -> Result<Vec<Problem>, Refusal> {
        let theirs = self.peers.quarantined()?;
        let rejecting = self.peers.quarantined_by()?;
        let mut causes = Vec::new();
        if !rejecting.is_empty() {
            let detail = format!("{} is quarantined by {}", self.members.name_of(self.cx.me), self.names(&rejecting));
            causes.push(Problem::new(Condition::Quarantined, detail));
        }
        if !theirs.is_empty() {
            let detail = format!("{} has quarantined {}", self.members.name_of(self.cx.me), self.names(&theirs));
            causes.push(Problem::new(Condition::PeersQuarantined, detail));
        }
        Ok(causes)
    }

    fn names(&self, nodes: &[NodeId]) -> String {
        Vec::from_iter(nodes.iter().map(|node| self.members.name_of(*node))).join(", ")
    }
}

fn not_started() -> Problem {
    Problem::new(Condition::NotStarted, "the cluster has not started, or this node has not joined it")
}

//! Polls the status of each peer, and keeps this node from leading while it could not do so usefully.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use openraft::async_runtime::Instant as _;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::limits;
use symbolon_protocol::membership::majority;
use symbolon_protocol::peer::{WorkAnswer, WorkCall};

use super::members::Members;
use super::peers::{Peers, StatusReport};
use super::replica::{Eligibility, Replica};
use crate::core::context::NodeContext;
use crate::core::lock;
use crate::core::types::Platform;

const POLL_INTERVAL: Duration = Duration::from_millis(400);

/// A lower bound on a peer's clock offset in milliseconds, negative if it is behind. The peer read its clock between
/// request and reply, so latency alone never counts as skew.
fn clock_difference(theirs_ms: u64, asked_ms: u64, answered_ms: u64) -> i64 {
    let signed = |ms: u64| i64::try_from(ms).unwrap_or(i64::MAX);
    let late = signed(theirs_ms.saturating_sub(answered_ms));
    let early = signed(asked_ms.saturating_sub(theirs_ms));
    if late > 0 { late } else { -early }
}

/// What the status polls show of another voter.
#[derive(Debug, Clone, Copy)]
enum Contact {
    Unreachable,
    /// The voter refuses the polls, because it has quarantined this node.
    Rejecting,
    Reachable {
        ahead_ms: i64,
    },
}

/// Decides from the other voters' status whether this node may lead. It cannot if it reaches too few voters, if too
/// many would reject its timestamps as future, or if its slow clock would hold back state time.
fn eligibility(others: &[Contact]) -> Eligibility {
    let limit = |ms: u64| i64::try_from(ms).unwrap_or(i64::MAX);
    let majority = majority(others.len() + 1);
    let mut answering = 1;
    let mut accepting = 1;
    let mut ahead = 0;
    for contact in others {
        answering += usize::from(!matches!(contact, Contact::Unreachable));
        if let Contact::Reachable { ahead_ms } = *contact {
            accepting += usize::from(ahead_ms >= -limit(limits::ENTRY_AHEAD_MS));
            ahead += usize::from(ahead_ms > limit(limits::STATE_BEHIND_MS));
        }
    }
    if accepting >= majority && ahead < majority {
        return Eligibility::Eligible;
    }
    if answering >= majority { Eligibility::Replaceable } else { Eligibility::Ineligible }
}

/// Runs one polling task for each peer.
pub(super) struct PeerMonitor<P: Platform> {
    cx: Arc<NodeContext<P>>,
    members: Arc<Members<P>>,
    peers: Arc<Peers<P>>,
    replica: Arc<Replica<P>>,
    watched: Mutex<BTreeSet<NodeId>>,
    /// Whether this node could lead at some time since it started.
    was_eligible: AtomicBool,
}

impl<P: Platform> PeerMonitor<P> {
    pub(super) fn new(replica: &Arc<Replica<P>>) -> Arc<Self> {
        Arc::new(Self {
            cx: Arc::clone(&replica.cx),
            members: Arc::clone(&replica.members),
            peers: Arc::clone(&replica.peers),
            replica: Arc::clone(replica),
            watched: Mutex::default(),
            was_eligible: AtomicBool::default(),
        })
    }

    /// Polls exactly these peers from now on.
    pub(super) fn watch_only(self: &Arc<Self>, peers: BTreeSet<NodeId>) {
        let before = std::mem::replace(&mut *lock(&self.watched), peers.clone());
        for node in peers.difference(&before) {
            P::spawn(Arc::clone(self).poll(*node));
        }
    }

    /// Polls a peer until it is no longer watched.
    async fn poll(self: Arc<Self>, node: NodeId) {
        while lock(&self.watched).contains(&node) {
            let asked = P::now();
            let asked_ms = self.cx.now_ms();
            let answer = self.peers.call(node, &WorkCall::Status, Duration::from_millis(1_500)).await;
            let rejected =
                matches!(&answer, Ok(WorkAnswer::Refused(refusal)) if refusal.code == ErrorCode::Quarantined);
            self.peers.set_rejected_by(node, rejected);
            if let Ok(WorkAnswer::Status(mut status)) = answer {
                self.cx.round_trips.record(node, asked.elapsed());
                // These are stored and displayed, so bound their size.
                for text in [&mut status.role, &mut status.release] {
                    if text.len() > limits::NAME_BYTES {
                        *text = "unreadable".to_owned();
                    }
                }
                let ahead_ms = clock_difference(status.time_ms, asked_ms, self.cx.now_ms());
                self.peers.record_report(node, StatusReport { status, at: P::now(), ahead_ms });
            }
            self.update_eligibility();
            P::sleep(POLL_INTERVAL).await;
        }
        // This may have been the last peer, and only polls update the eligibility.
        self.update_eligibility();
    }

    fn contact(&self, node: NodeId) -> Contact {
        if self.peers.is_reachable(node) {
            Contact::Reachable { ahead_ms: self.peers.last_report(node).map_or(0, |report| report.ahead_ms) }
        } else if self.peers.is_rejected_by(node) {
            Contact::Rejecting
        } else {
            Contact::Unreachable
        }
    }

    /// Stops heartbeats and candidacy while this node cannot lead, so that another is elected.
    fn update_eligibility(&self) {
        let voters = self.members.voters();
        let me = self.cx.me;
        if !voters.contains(&me) {
            return;
        }
        let others = Vec::from_iter(voters.iter().filter(|node| **node != me).map(|node| self.contact(*node)));
        let eligibility = eligibility(&others);
        let eligible = eligibility == Eligibility::Eligible;
        let was_eligible = self.was_eligible.fetch_or(eligible, Ordering::Relaxed);
        match (self.replica.set_eligibility(eligibility), eligible) {
            (true, true) => tracing::info!("leadership enabled: a majority of voters is reachable and clocks agree"),
            (true, false) if !was_eligible => tracing::info!("waiting for a majority of the voters"),
            (true, false) => {
                tracing::warn!("leadership disabled: too few voters are reachable or agree with this node's clock");
            }
            (false, _) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use symbolon_protocol::peer::PeerStatus;

    use super::*;
    use crate::core::testing::{node, voter};

    #[tokio::test]
    async fn a_node_refuses_at_once_only_when_a_majority_is_far_ahead() {
        let voter = voter(1).await;
        let replica = &voter.0.consensus.replica;
        let peers = &voter.0.consensus.peers;
        let after_report = |from, applied_index| {
            let status = PeerStatus { applied_index, ..replica.status() };
            peers.record_report(
                node(from),
                StatusReport { status, at: openraft::async_runtime::Instant::now(), ahead_ms: 0 },
            );
            replica.check_not_far_behind().map_err(|refusal| refusal.code)
        };
        assert_eq!([after_report(2, u64::MAX), after_report(3, 1_024)], [Ok(()); 2]);
        assert_eq!(after_report(3, 1_025), Err(ErrorCode::NotFresh));
    }

    #[tokio::test]
    async fn the_last_clock_reading_of_a_stopped_voter_is_ignored() {
        let voter = voter(1).await;
        let replica = &voter.0.consensus.replica;
        let peers = &voter.0.consensus.peers;
        let at = openraft::async_runtime::Instant::now();
        peers.record_report(node(2), StatusReport { status: replica.status(), at, ahead_ms: 3_600_000 });
        let monitor = PeerMonitor::new(replica);
        assert!(matches!(monitor.contact(node(2)), Contact::Unreachable));
        peers.set_rejected_by(node(2), true);
        assert!(matches!(monitor.contact(node(2)), Contact::Rejecting));
    }

    #[tokio::test]
    async fn eligibility_is_updated_when_a_peer_is_no_longer_watched() {
        let voter = voter(1).await;
        let replica = &voter.0.consensus.replica;
        replica.set_eligibility(Eligibility::Eligible);
        PeerMonitor::new(replica).poll(node(2)).await;
        assert!(!replica.is_eligible());
    }

    #[test]
    fn a_node_gives_way_only_to_a_majority_that_answers() {
        use Contact::{Rejecting, Unreachable};
        use Eligibility::{Eligible, Ineligible, Replaceable};
        let [slow, good, fast] = [-3_600_000, 0, 3_600_000].map(|ahead_ms| Contact::Reachable { ahead_ms });
        for (others, expected) in [
            (&[][..], Eligible),
            (&[Unreachable], Ineligible),
            (&[good, Rejecting], Eligible),
            (&[fast, Unreachable], Eligible),
            (&[Unreachable, Unreachable], Ineligible),
            (&[Rejecting, Rejecting], Replaceable),
            (&[fast, fast], Replaceable),
            (&[slow, Unreachable], Replaceable),
            (&[good, Unreachable, Unreachable], Ineligible),
            (&[good, good, slow, Unreachable], Eligible),
        ] {
            assert_eq!(eligibility(others), expected, "{others:?}");
        }
    }

    #[test]
    fn latency_is_not_clock_skew() {
        assert_eq!(clock_difference(5_000, 4_000, 6_000), 0);
        assert_eq!(clock_difference(4_000, 4_000, 6_000), 0);
        assert_eq!(clock_difference(6_000, 4_000, 6_000), 0);
        assert_eq!(clock_difference(7_500, 4_000, 6_000), 1_500);
        assert_eq!(clock_difference(1_000, 4_000, 6_000), -3_000);
        assert_eq!(clock_difference(u64::MAX, 0, 0), i64::MAX);
        assert_eq!(clock_difference(0, u64::MAX, u64::MAX), -i64::MAX);
    }
}

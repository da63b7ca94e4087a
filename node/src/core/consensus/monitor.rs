//! Polls the status of each peer, and keeps this node from leading while it could not do so usefully.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use symbolon_protocol::id::NodeId;
use symbolon_protocol::limits;
use symbolon_protocol::peer::{WorkAnswer, WorkCall};

use super::members::Members;
use super::peers::{Peers, StatusReport};
use super::replica::Replica;
use crate::core::context::NodeContext;
use crate::core::lock;
use crate::core::types::Platform;

/// Between two questions to a peer how it is.
const PEER_ROUND: Duration = Duration::from_millis(400);

/// By how much a peer's clock is certainly ahead of this node's, milliseconds; below zero when it is behind. The peer read it
/// somewhere between the question and the answer, so that a slow answer alone makes no difference.
pub(crate) fn clock_difference(theirs_ms: u64, asked_ms: u64, answered_ms: u64) -> i64 {
    let signed = |ms: u64| i64::try_from(ms).unwrap_or(i64::MAX);
    let late = signed(theirs_ms.saturating_sub(answered_ms));
    let early = signed(asked_ms.saturating_sub(theirs_ms));
    if late > 0 { late } else { -early }
}

/// Runs one polling task for each peer.
pub(crate) struct PeerMonitor<P: Platform> {
    cx: Arc<NodeContext<P>>,
    members: Arc<Members<P>>,
    peers: Arc<Peers<P>>,
    replica: Arc<Replica<P>>,
    watched: Mutex<BTreeSet<NodeId>>,
}

impl<P: Platform> PeerMonitor<P> {
    pub(super) fn new(replica: &Arc<Replica<P>>) -> Arc<Self> {
        Arc::new(Self {
            cx: Arc::clone(&replica.cx),
            members: Arc::clone(&replica.members),
            peers: Arc::clone(&replica.peers),
            replica: Arc::clone(replica),
            watched: Mutex::default(),
        })
    }

    /// Whether a peer is still to be asked how it is.
    fn is_watched(&self, node: NodeId) -> bool {
        lock(&self.watched).contains(&node)
    }

    /// Asks a peer again and again how it is, as long as it is one.
    pub(super) async fn poll(self: Arc<Self>, node: NodeId) {
        while self.is_watched(node) {
            let asked_ms = self.cx.now_ms();
            let answer = self.peers.call(node, &WorkCall::Status, Duration::from_millis(1_500)).await;
            if let Ok(WorkAnswer::Status(mut status)) = answer {
                // Kept and shown: a peer does not decide how much.
                for text in [&mut status.role, &mut status.release] {
                    if text.len() > limits::NAME_BYTES {
                        *text = "unreadable".to_owned();
                    }
                }
                let ahead_ms = clock_difference(status.time_ms, asked_ms, self.cx.now_ms());
                self.peers.record_report(node, StatusReport { status, at: P::now(), ahead_ms });
            }
            self.update_eligibility();
            P::sleep(PEER_ROUND).await;
        }
    }

    /// A leader that is heard but hears too few has nothing ordered, nor has one whose entries come from a future in which too few
    /// others live; one that lives far in the past holds state time back. So it falls silent, and another is elected.
    fn update_eligibility(&self) {
        let (voters, me) = (self.members.voters(), self.cx.me);
        if !voters.contains(&me) {
            return;
        }
        let limit = |ms: u64| i64::try_from(ms).unwrap_or(i64::MAX);
        let (mut take, mut are_ahead) = (1, 0);
        for node in voters.iter().filter(|node| **node != me) {
            let ahead_ms = self.peers.last_report(*node).map_or(0, |heard| heard.ahead_ms);
            take += usize::from(ahead_ms >= -limit(limits::ENTRY_AHEAD_MS) && self.peers.is_reachable(*node));
            are_ahead += usize::from(ahead_ms > limit(limits::STATE_BEHIND_MS));
        }
        let majority = voters.len() / 2 + 1;
        let off = take < majority || are_ahead >= majority;
        if self.replica.set_eligible(!off) {
            if off {
                tracing::warn!("leadership disabled: too few voters are reachable or agree with this node's clock");
            } else {
                tracing::info!("leadership enabled: a majority of voters is reachable and clocks agree");
            }
        }
    }

    /// Polls exactly these peers from now on.
    pub(super) fn watch_only(self: &Arc<Self>, peers: BTreeSet<NodeId>) {
        let before = std::mem::replace(&mut *lock(&self.watched), peers.clone());
        for node in peers.difference(&before) {
            P::spawn(Arc::clone(self).poll(*node));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::clock_difference;

    #[test]
    fn a_slow_answer_is_no_difference_of_clocks() {
        assert_eq!(clock_difference(5_000, 4_000, 6_000), 0);
        assert_eq!(clock_difference(4_000, 4_000, 6_000), 0);
        assert_eq!(clock_difference(6_000, 4_000, 6_000), 0);
        assert_eq!(clock_difference(7_500, 4_000, 6_000), 1_500);
        assert_eq!(clock_difference(1_000, 4_000, 6_000), -3_000);
        assert_eq!(clock_difference(u64::MAX, 0, 0), i64::MAX);
        assert_eq!(clock_difference(0, u64::MAX, u64::MAX), -i64::MAX);
    }
}

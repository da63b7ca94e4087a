//! Asks other nodes for signed positions at or beyond an entry, which prove that they have applied it
//! (`docs/spec/fresh.md`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use symbolon_protocol::fresh::{Question, SignedPosition};
use symbolon_protocol::id::NodeId;
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::internal::strict::{Signed, Vouchers, identity_of};
use symbolon_protocol::membership::majority;
use symbolon_protocol::peer::{WorkAnswer, WorkCall};
use symbolon_protocol::{history, limits};
use tokio::sync::watch;

use super::lease::LeaseKeeper;
use super::members::Members;
use super::peers::Peers;
use super::replica::Replica;
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::lock;
use crate::core::types::Platform;

/// How long a node may take to report its position, including its wait for the index.
const REPLY_TIMEOUT: Duration = Duration::from_millis(1_500);
/// How long this node may take to apply the entries that another one reports.
const APPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// The shortest time between two polls, in milliseconds. Polls thus use at most a fifth of the questions that a peer
/// answers.
const POLL_INTERVAL_MS: u64 = 5_000 / limits::PEER_QUESTIONS as u64;
/// A poll that has not brought a majority is repeated after this time.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// A node's position, with its voucher in a strict cluster.
#[derive(Clone)]
pub(super) struct VouchedPosition {
    pub(super) signed: SignedPosition,
    pub(super) vouchers: Vouchers,
}

/// Separates positions from their vouchers.
pub(super) fn split_vouchers(positions: &[VouchedPosition]) -> (Vec<SignedPosition>, Vouchers) {
    (positions.iter().map(|one| one.signed).collect(), positions.iter().flat_map(|one| one.vouchers.iter()).collect())
}

type Latest = BTreeMap<NodeId, VouchedPosition>;

/// The last poll of the voters.
#[derive(Clone, Copy, Default)]
struct Poll {
    /// The index that the poll asked for.
    index: u64,
    /// The boot time at which the poll was sent.
    sent_ms: u64,
}

/// Whether a majority of any one of these voter sets has confirmed.
pub(super) fn has_majority(sets: &[BTreeSet<NodeId>], has_confirmed: impl Fn(&NodeId) -> bool) -> bool {
    sets.iter().any(|voters| voters.iter().filter(|node| has_confirmed(node)).count() >= majority(voters.len()))
}

/// The condition under which signed positions prove that an entry was applied.
struct Quorum<'a> {
    /// The index of the entry.
    index: u64,
    /// The voter sets, of which any one must have a confirming majority.
    sets: &'a [BTreeSet<NodeId>],
    /// The voters whose positions do not count.
    equivocators: BTreeSet<NodeId>,
}

impl Quorum<'_> {
    fn counts(&self, VouchedPosition { signed: SignedPosition { position, .. }, .. }: &VouchedPosition) -> bool {
        position.applied >= self.index && !self.equivocators.contains(&position.node)
    }

    fn is_reached(&self, latest: &Latest) -> bool {
        has_majority(self.sets, |node| latest.get(node).is_some_and(|signed| self.counts(signed)))
    }
}

/// Collects the voters' signed positions for barriers and for proofs of commits.
pub(super) struct Positions<P: Platform> {
    cx: Arc<NodeContext<P>>,
    members: Arc<Members<P>>,
    peers: Arc<Peers<P>>,
    replica: Arc<Replica<P>>,
    lease: Arc<LeaseKeeper<P>>,
    /// Each voter's highest position on this node's history. It confirms every earlier entry, so concurrent changes
    /// share polls.
    latest: watch::Sender<Latest>,
    poll: Mutex<Poll>,
}

impl<P: Platform> Positions<P> {
    pub(super) fn new(replica: &Arc<Replica<P>>, lease: &Arc<LeaseKeeper<P>>) -> Arc<Self> {
        Arc::new(Self {
            cx: Arc::clone(&replica.cx),
            members: Arc::clone(&replica.members),
            peers: Arc::clone(&replica.peers),
            replica: Arc::clone(replica),
            lease: Arc::clone(lease),
            latest: watch::Sender::default(),
            poll: Mutex::default(),
        })
    }

    /// The positions of a majority that has applied an entry, in any one of these voter sets; `None` after the
    /// barrier's timeout.
    pub(super) async fn of_majority(
        self: &Arc<Self>,
        index: u64,
        sets: &[BTreeSet<NodeId>],
    ) -> Option<Vec<VouchedPosition>> {
        let quorum = Quorum { index, sets, equivocators: self.lease.equivocators() };
        let retry_delay = self.cx.round_trips.extend(RETRY_DELAY, 2);
        let collect = async {
            let mut latest = self.latest.subscribe();
            while !quorum.is_reached(&latest.borrow()) {
                self.poll_voters(index, sets, retry_delay).await;
                let _ = P::timeout(retry_delay, async { latest.wait_for(|all| quorum.is_reached(all)).await.is_ok() })
                    .await;
            }
            self.latest.borrow().values().filter(|one| quorum.counts(one)).cloned().collect()
        };
        P::timeout(self.cx.round_trips.extend(Duration::from_millis(limits::BARRIER_MS), 2), collect).await.ok()
    }

    /// Asks the voters for their positions, unless a poll that covers the index is younger than `retry_delay`.
    async fn poll_voters(self: &Arc<Self>, index: u64, sets: &[BTreeSet<NodeId>], retry_delay: Duration) {
        let index = loop {
            let pause_ms = {
                let mut poll = lock(&self.poll);
                let now_ms = self.cx.boot_ms();
                let age_ms = now_ms.saturating_sub(poll.sent_ms);
                if poll.index >= index && Duration::from_millis(age_ms) < retry_delay {
                    return;
                }
                if age_ms >= POLL_INTERVAL_MS {
                    *poll = Poll {
                        index: self.replica.applied_index().map_or(index, |own| own.max(index)),
                        sent_ms: now_ms,
                    };
                    break poll.index;
                }
                POLL_INTERVAL_MS - age_ms
            };
            P::sleep(Duration::from_millis(pause_ms)).await;
        };
        for node in BTreeSet::from_iter(sets.iter().flatten()) {
            P::spawn(Arc::clone(self).update_latest(*node, index));
        }
    }

    async fn update_latest(self: Arc<Self>, node: NodeId, index: u64) {
        let Some(answer) = self.ask(node, index).await else { return };
        if self.is_on_own_history(&answer.signed).await {
            self.latest.send_modify(|latest| {
                if latest.get(&node).is_none_or(|known| known.signed.position.applied < answer.signed.position.applied)
                {
                    latest.insert(node, answer);
                }
            });
        }
    }

    /// A node's position at or beyond an index, with its signature and its voucher verified.
    pub(super) async fn ask(&self, node: NodeId, index: u64) -> Option<VouchedPosition> {
        let nonce = self.cx.new_nonce();
        if node == self.cx.me {
            self.replica.wait_applied(index, REPLY_TIMEOUT).await;
            let signed = self.lease.own_position(nonce).await.ok()?;
            let vouchers = self.cx.vouchers.vouch(&signed.signature).ok()?;
            return (signed.position.applied >= index).then_some(VouchedPosition { signed, vouchers });
        }
        let question = WorkCall::Position(Question { nonce, at_least: index, seen: Vec::new() });
        let Ok((WorkAnswer::Position(signed), offered)) = self.peers.call_vouched(node, &question, REPLY_TIMEOUT).await
        else {
            return None;
        };
        let position = &signed.position;
        let is_asked_for = position.node == node && position.nonce == nonce && position.applied >= index;
        let signer = self.current_or_former_key(node)?;
        let vouchers = self.cx.vouchers.accept(&[Signed { signer, signature: signed.signature }], &offered).ok()?;
        (is_asked_for && signed.verifies(&signer, &self.cx.cluster)).then_some(VouchedPosition { signed, vouchers })
    }

    /// Whether this node's history has the same root at a signed position. A node on another history confirms nothing.
    pub(super) async fn is_on_own_history(&self, SignedPosition { position, .. }: &SignedPosition) -> bool {
        self.replica.wait_applied(position.applied, APPLY_TIMEOUT).await
            && history::root_at(&self.cx.tables(), position.applied).or_stop(&self.cx) == Ok(Some(position.head))
    }

    fn current_or_former_key(&self, node: NodeId) -> Option<PublicKey> {
        self.members.key_of(node).or_else(|| identity_of(&self.cx.tables, node).or_stop(&self.cx).ok()?)
    }
}

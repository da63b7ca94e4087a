//! Revocation barriers: announcing a withdrawal at once, and replying when it is enforced (`docs/spec/fresh.md`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use symbolon_protocol::error::Refusal;
use symbolon_protocol::fresh::{
    Barrier, Enforced, Holders, Placed, Progress, Question, Report, SignedPosition, holders_of_change,
    holders_of_rotation,
};
use symbolon_protocol::id::{Digest, NodeId};
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::peer::{WorkAnswer, WorkCall};
use symbolon_protocol::request::{Action, SignedRequest, VerifiedRequest};
use symbolon_protocol::schema::replicated;
use symbolon_protocol::state::links;
use symbolon_protocol::state::members::DepartedRecord;
use symbolon_protocol::state::view::KeyView;
use symbolon_protocol::table::{StoreFault, read};
use symbolon_protocol::{history, limits};

use super::lease::LeaseKeeper;
use super::members::Members;
use super::peers::Peers;
use super::replica::Replica;
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::lock;
use crate::core::types::Platform;
use crate::store::Store;

/// How long a node may take to say where it is; it waits for a moment to be there.
const ANSWER: Duration = Duration::from_millis(1_500);
/// Between two questions to the same node.
const AGAIN: Duration = Duration::from_millis(50);
/// How long this node may take to apply what another one has, and what it ordered itself.
const CATCH_UP: Duration = Duration::from_secs(2);
/// Between two looks at who can be reached.
const LOOK: Duration = Duration::from_millis(250);

/// What a barrier is about.
struct Scope {
    /// The entry that takes the right away.
    entry: Placed,
    /// The request, where that is an earlier one.
    began: Option<Placed>,
    /// Whose shares are concerned, and how stale each of them may be, milliseconds.
    holders: Holders,
}

/// An answer to an ordered request.
#[derive(Debug)]
pub struct Ordered {
    /// Index of the entry.
    pub index: u64,
    /// What became of it.
    pub outcome: Outcome,
    /// For a new key version: the key as it is now.
    pub key: Option<KeyView>,
    /// For a request that takes a right away: how far the right is gone.
    pub barrier: Option<Report>,
}

/// The recent barriers. A repeated request resumes its barrier.
pub(crate) struct Barriers<P: Platform> {
    cx: Arc<NodeContext<P>>,
    members: Arc<Members<P>>,
    peers: Arc<Peers<P>>,
    replica: Arc<Replica<P>>,
    lease: Arc<LeaseKeeper<P>>,
    /// By log index; the oldest is evicted first.
    open: Mutex<BTreeMap<u64, Arc<Mutex<Barrier>>>>,
    /// Where recent withdrawals were applied.
    placed: Mutex<VecDeque<Placed>>,
    /// Held by the one thread that scans all keys, even after its caller has gone.
    scan: Arc<tokio::sync::Mutex<()>>,
}

impl<P: Platform> Barriers<P> {
    pub(super) fn new(replica: &Arc<Replica<P>>, lease: &Arc<LeaseKeeper<P>>) -> Arc<Self> {
        Arc::new(Self {
            cx: Arc::clone(&replica.cx),
            members: Arc::clone(&replica.members),
            peers: Arc::clone(&replica.peers),
            replica: Arc::clone(replica),
            lease: Arc::clone(lease),
            open: Mutex::default(),
            placed: Mutex::default(),
            scan: Arc::default(),
        })
    }

    /// Stops acting on the right that a request takes away, and tells everybody else to, before it is ordered.
    pub(crate) fn announce(self: &Arc<Self>, request: &SignedRequest) {
        // What is wrong with a request is said when it is ordered.
        if !matches!(self.lease.withhold(request), Ok(true)) {
            return;
        }
        for node in self.members.others() {
            let (this, call) = (Arc::clone(self), WorkCall::Withdrawn(request.clone()));
            P::spawn(async move {
                // Whoever does not hear of it is what the barrier is for.
                let _ = this.peers.call(node, &call, this.cx.timing.call).await;
            });
        }
    }

    /// A request that takes a right away was applied here.
    pub(crate) fn on_applied(&self, placed: Placed) {
        let mut list = lock(&self.placed);
        // The first time counts: a repeat finds the outcome in the tables.
        if list.iter().all(|known| known.request != placed.request) {
            list.push_back(placed);
            if list.len() > limits::BARRIERS_KEPT {
                list.pop_front();
            }
        }
    }

    /// Where a request was applied here; none when this node took a checkpoint in its place.
    async fn placed(&self, request: Digest) -> Option<Placed> {
        let find = || lock(&self.placed).iter().find(|placed| placed.request == request).copied();
        let mut applied = self.replica.watch_applied();
        let wait = async {
            loop {
                if let Some(placed) = find() {
                    return Some(placed);
                }
                if applied.changed().await.is_err() {
                    return None;
                }
            }
        };
        P::timeout(CATCH_UP, wait).await.ok().flatten()
    }

    /// An ordered request that takes a right away, once that is gone as far as that can be had.
    ///
    /// # Errors
    /// `storage_failed`.
    pub(crate) async fn enforce(
        self: &Arc<Self>,
        request: &VerifiedRequest,
        ordered: Ordered,
    ) -> Result<Ordered, Refusal> {
        let (index, report) = self.report(request, &ordered).await?;
        Ok(Ordered { index, barrier: Some(report), ..ordered })
    }

    /// The report, and the index of the request: that this node knows from its own log, not from the leader.
    async fn report(self: &Arc<Self>, request: &VerifiedRequest, ordered: &Ordered) -> Result<(u64, Report), Refusal> {
        let Some(scope) = self.scope(request, ordered).await.or_stop(&self.cx)? else {
            let (positions, holders) = (Vec::new(), BTreeSet::new());
            let report = Report {
                index: ordered.index,
                enforced: Enforced::No,
                positions,
                holders,
                staleness_ms: 0,
                place: None,
                began: None,
                endorsements: Vec::new(),
            };
            return Ok((ordered.index, report));
        };
        let barrier = self.barrier(&scope).or_stop(&self.cx)?;
        let enforced = self.collect(&barrier).await.or_stop(&self.cx)?;
        let report = {
            let barrier = lock(&barrier);
            let (positions, holders) = (barrier.positions(), barrier.holders());
            let staleness_ms = barrier.staleness_ms();
            let confirmed = positions.iter().map(|signed| signed.position.node).collect();
            let beside = links::endorsements_beside(&self.cx.tables(), barrier.index(), &confirmed);
            let endorsements = beside.or_stop(&self.cx)?;
            let index = barrier.index();
            Report { index, enforced, positions, holders, staleness_ms, place: None, began: None, endorsements }
        };
        let applied = || report.positions.iter().map(|signed| signed.position.applied);
        let place = |entry: &Placed| entry.place(&self.cx.tables(), applied()).or_stop(&self.cx);
        let (place, began) = (place(&scope.entry)?, scope.began.as_ref().map(place).transpose()?.flatten());
        let index = report.index;
        tracing::info!(request = %request.body().request_id, index, enforced = enforced.name(), "permission withdrawn");
        let index = scope.began.map_or(index, |began| began.index);
        Ok((index, Report { place, began, ..report }))
    }

    /// None where this node cannot tell.
    async fn scope(
        self: &Arc<Self>,
        request: &VerifiedRequest,
        ordered: &Ordered,
    ) -> Result<Option<Scope>, StoreFault> {
        if matches!(request.body().action, Action::RotateKey { .. }) {
            return self.scope_of_rotation(request.digest(), ordered).await;
        }
        let Some(entry) = self.placed(request.digest()).await else { return Ok(None) };
        let (this, outcome) = (Arc::clone(self), ordered.outcome.clone());
        let find = move || {
            let members: Vec<_> = this.members.current().members.keys().copied().collect();
            holders_of_change(&this.cx.store.view(), &outcome, members, |node| this.applied_by(node))
        };
        if matches!(ordered.outcome, Outcome::KeyChanged { .. } | Outcome::PolicyChanged { .. }) {
            return Ok(Some(Scope { entry, began: None, holders: find()? }));
        }
        // What is about a client is about all keys, and those may be many: not while signatures wait.
        let turn = Arc::clone(&self.scan).lock_owned().await;
        let Ok((holders, _)) = P::spawn_blocking(move || (find(), turn)).await else { return Ok(None) };
        Ok(Some(Scope { entry, began: None, holders: holders? }))
    }

    /// From the entry on that made the new version active, the ones before do not sign.
    async fn scope_of_rotation(&self, request: Digest, ordered: &Ordered) -> Result<Option<Scope>, StoreFault> {
        let (Some(key), Outcome::Generating { version, .. }) = (&ordered.key, &ordered.outcome) else {
            return Ok(None);
        };
        let certificate = key.version(*version).and_then(|made| made.certificate.as_ref());
        let Some(activation) = certificate.map(|certificate| &certificate.activation) else { return Ok(None) };
        let Some(began) = self.placed(request).await else { return Ok(None) };
        let entry = Placed { request, index: activation.head.index, time_ms: 0, writes: activation.writes };
        let holders = holders_of_rotation(&self.cx.tables(), &key.id, *version, |node| self.applied_by(node))?;
        Ok(Some(Scope { entry, began: Some(began), holders }))
    }

    /// The highest index that a node is known to have applied; 0 where nothing is known.
    fn applied_by(&self, node: NodeId) -> u64 {
        self.lease.known_position(node).unwrap_or(0)
    }

    /// The barrier of an index, as far as it came before.
    fn barrier(&self, scope: &Scope) -> Result<Arc<Mutex<Barrier>>, StoreFault> {
        let index = scope.entry.index;
        let electorates = links::electorates(&self.cx.tables(), index)?;
        let mut open = lock(&self.open);
        let new = || Arc::new(Mutex::new(Barrier::new(index, electorates, scope.holders.clone())));
        let barrier = Arc::clone(open.entry(index).or_insert_with(new));
        if open.len() > limits::BARRIERS_KEPT {
            open.pop_first();
        }
        Ok(barrier)
    }

    /// Gathers positions until the barrier is passed, or will not be.
    async fn collect(self: &Arc<Self>, barrier: &Mutex<Barrier>) -> Result<Enforced, StoreFault> {
        let begun = self.cx.boot_ms();
        let (index, missing) = {
            let barrier = lock(barrier);
            (barrier.index(), barrier.missing())
        };
        let ask = |node| -> BoxFuture<'static, SignedPosition> { Box::pin(Arc::clone(self).confirmation(node, index)) };
        let mut answers: FuturesUnordered<_> = missing.into_iter().map(ask).collect();
        loop {
            let now = self.cx.boot_ms();
            let electorates = links::electorates(&self.cx.tables(), index)?;
            let progress = {
                let mut barrier = lock(barrier);
                barrier.leave_out(now, &self.lease.equivocators());
                barrier.set_electorates(now, electorates);
                barrier.progress(begun, now, |node| self.peers.is_reachable(node))
            };
            let until = match progress {
                Progress::Done(enforced) => return Ok(enforced),
                Progress::Until(until) => Duration::from_millis(until.saturating_sub(now).max(1)),
            };
            // Who can be reached may change without an answer.
            let patience = until.min(LOOK);
            if answers.is_empty() {
                P::sleep(patience).await;
            } else if let Ok(Some(signed)) = P::timeout(patience, answers.next()).await {
                lock(barrier).take(self.cx.boot_ms(), signed);
            }
        }
    }

    /// The identity of a member, or of one that left.
    fn key_of_any(&self, node: NodeId) -> Option<PublicKey> {
        let gone = || read::<DepartedRecord>(&self.cx.tables(), &replicated::departed(node)).or_stop(&self.cx);
        self.members.key_of(node).or_else(|| Some(gone().ok()??.key))
    }

    /// A position of a node at or above an index, once it has one. Dropped when nobody waits for it any more.
    async fn confirmation(self: Arc<Self>, node: NodeId, index: u64) -> SignedPosition {
        loop {
            if let Some(signed) = self.try_confirmation(node, index).await {
                return signed;
            }
            P::sleep(AGAIN).await;
        }
    }

    async fn try_confirmation(&self, node: NodeId, index: u64) -> Option<SignedPosition> {
        let nonce = self.cx.new_nonce();
        let signed = if node == self.cx.me {
            self.replica.wait_applied(index, ANSWER).await;
            self.lease.own_position(nonce).await.ok()?
        } else {
            let question = Question { nonce, at_least: index, seen: Vec::new() };
            match self.peers.call(node, &WorkCall::Position(question), ANSWER).await {
                Ok(WorkAnswer::Position(signed)) => signed,
                Ok(_) | Err(_) => return None,
            }
        };
        let position = &signed.position;
        let asked_for = position.node == node && position.nonce == nonce && position.applied >= index;
        let key = self.key_of_any(node)?;
        if !asked_for || !signed.verifies(&key, &self.cx.cluster) || !self.lease.record_position(&signed).await? {
            return None;
        }
        // One that has another history confirms nothing.
        if !self.replica.wait_applied(position.applied, CATCH_UP).await {
            return None;
        }
        match history::root_at(&self.cx.tables(), position.applied) {
            Ok(ours) => (ours == Some(position.head)).then_some(signed),
            Err(fault) => {
                self.cx.fail(&fault);
                None
            }
        }
    }
}

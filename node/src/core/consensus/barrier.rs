//! Revocation barriers: announcing a withdrawal at once, and replying when it is enforced (`docs/spec/fresh.md`).

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use symbolon_protocol::backup::snapshot::Origin;
use symbolon_protocol::error::Refusal;
use symbolon_protocol::fresh::{
    Barrier, Enforced, Holders, Placed, Progress, Question, Report, SignedPosition, holders_of_change,
    holders_of_rotation,
};
use symbolon_protocol::id::{Digest, KeyId, NodeId};
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::internal::backup::Backlog;
use symbolon_protocol::internal::enabled_settings;
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::peer::{WorkAnswer, WorkCall};
use symbolon_protocol::request::{Action, AsCommand as _, Command, Setting, SignedRequest, VerifiedRequest};
use symbolon_protocol::schema::replicated;
use symbolon_protocol::state::links;
use symbolon_protocol::state::members::DepartedRecord;
use symbolon_protocol::state::proposals::ProposalRecord;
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

/// How long a node may take to report its position, including its wait for the index.
const REPLY_TIMEOUT: Duration = Duration::from_millis(1_500);
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// How long this node may take to apply a committed entry.
const APPLY_TIMEOUT: Duration = Duration::from_secs(2);
const REACHABILITY_INTERVAL: Duration = Duration::from_millis(250);

struct Scope {
    /// The entry that withdraws the permission.
    entry: Placed,
    /// The entry of the request, if that is an earlier one.
    began: Option<Placed>,
    /// The affected holders, each with its staleness bound in milliseconds.
    holders: Holders,
}

/// The reply to a committed request.
#[derive(Debug)]
pub struct Ordered {
    /// The index of its entry.
    pub index: u64,
    /// The outcome of applying it.
    pub outcome: Outcome,
    /// For a new key version: the key as it is now.
    pub key: Option<KeyView>,
    /// For a withdrawal: how far it is enforced.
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

    /// Suspends the permission that a request withdraws, here and on all peers, before the request is committed.
    pub(crate) fn announce(self: &Arc<Self>, request: &SignedRequest) {
        // An invalid request is refused when it is proposed.
        if !matches!(self.lease.withhold(request), Ok(true)) {
            return;
        }
        for node in self.members.others() {
            let this = Arc::clone(self);
            let call = WorkCall::Withdrawn(request.clone());
            P::spawn(async move {
                // Best effort: the barrier covers nodes that miss this.
                let _ = this.peers.call(node, &call, this.cx.timing.call).await;
            });
        }
    }

    /// Records where a withdrawal was applied.
    pub(crate) fn on_applied(&self, placed: Placed) {
        let mut list = lock(&self.placed);
        // Keep the first entry: a repeat only returns the stored outcome.
        if list.iter().all(|known| known.request != placed.request) {
            list.push_back(placed);
            if list.len() > limits::BARRIERS_KEPT {
                list.pop_front();
            }
        }
    }

    /// Waits until a committed withdrawal is enforced as far as possible, and adds the report.
    pub(crate) async fn enforce(
        self: &Arc<Self>,
        request: &VerifiedRequest<Command>,
        ordered: Ordered,
    ) -> Result<Ordered, Refusal> {
        let Some(scope) = self.scope(request, &ordered).await.or_stop(&self.cx)? else {
            return Ok(Ordered { barrier: Some(Report::unenforced(ordered.index)), ..ordered });
        };
        let barrier = self.barrier(&scope).or_stop(&self.cx)?;
        let mut enforced = self.collect(&barrier).await.or_stop(&self.cx)?;
        if scope.began.is_some() {
            enforced = enforced.min(self.enforce_promotion(&scope).await.or_stop(&self.cx)?);
        }
        let report = {
            let barrier = lock(&barrier);
            let positions = barrier.positions();
            let holders = barrier.holders();
            let index = barrier.index();
            let staleness_ms = barrier.staleness_ms();
            let confirmed = positions.iter().map(|signed| signed.position.node).collect();
            let endorsements = links::endorsements_beside(&self.cx.tables(), index, &confirmed).or_stop(&self.cx)?;
            Report { index, enforced, positions, holders, staleness_ms, place: None, began: None, endorsements }
        };
        let applied = || report.positions.iter().map(|signed| signed.position.applied);
        let place_of = |entry: &Placed| entry.place(&self.cx.tables(), applied()).or_stop(&self.cx);
        let place = place_of(&scope.entry)?;
        let began = scope.began.as_ref().map(place_of).transpose()?.flatten();
        let index = report.index;
        tracing::info!(request = %request.body().request_id, index, enforced = enforced.name(), "permission withdrawn");
        // The request's index comes from the local log, not from the leader.
        let index = scope.began.map_or(index, |began| began.index);
        Ok(Ordered { index, barrier: Some(Report { place, began, ..report }), ..ordered })
    }

    /// Waits for the entry of a request; `None` if a snapshot skipped it.
    async fn placed(&self, request: Digest) -> Option<Placed> {
        let find = || lock(&self.placed).iter().find(|placed| placed.request == request).copied();
        let mut applied = self.replica.watch_applied();
        let wait = async {
            while find().is_none() {
                applied.changed().await.ok()?;
            }
            find()
        };
        P::timeout(APPLY_TIMEOUT, wait).await.ok().flatten()
    }

    /// What a request's barrier covers; `None` if this node cannot tell.
    async fn scope(
        self: &Arc<Self>,
        request: &VerifiedRequest<Command>,
        ordered: &Ordered,
    ) -> Result<Option<Scope>, StoreFault> {
        if matches!(request.body().action.as_action(), Some(Action::RotateKey { .. })) {
            return self.scope_of_rotation(request.digest(), ordered).await;
        }
        let Some(entry) = self.placed(request.digest()).await else { return Ok(None) };
        let this = Arc::clone(self);
        let outcome = ordered.outcome.clone();
        let companion = self.companion(request)?.map(|key| Outcome::KeyChanged { key, versions: Vec::new() });
        let find = move || {
            let members: Vec<_> = this.members.current().members.keys().copied().collect();
            let of = |outcome| {
                holders_of_change(&this.cx.store.view(), outcome, members.clone(), |node| this.applied_by(node))
            };
            let mut holders = of(&outcome)?;
            for (node, staleness_ms) in companion.as_ref().map(of).transpose()?.unwrap_or_default() {
                holders.entry(node).and_modify(|known| *known = staleness_ms.max(*known)).or_insert(staleness_ms);
            }
            Ok::<_, StoreFault>(holders)
        };
        if matches!(ordered.outcome, Outcome::KeyChanged { .. } | Outcome::PolicyChanged { .. }) {
            return Ok(Some(Scope { entry, began: None, holders: find()? }));
        }
        // A change to a client affects all keys. Scan them on another thread, so that signing is not delayed.
        let guard = Arc::clone(&self.scan).lock_owned().await;
        let Ok((holders, _)) = P::spawn_blocking(move || (find(), guard)).await else { return Ok(None) };
        Ok(Some(Scope { entry, began: None, holders: holders? }))
    }

    /// The second key that a deletion covers, which its outcome does not name. The request may be the last approval.
    fn companion(&self, request: &VerifiedRequest<Command>) -> Result<Option<KeyId>, StoreFault> {
        let command = &request.body().action;
        let proposal =
            command.proposal().map(|digest| read::<ProposalRecord>(&self.cx.tables(), &replicated::proposal(&digest)));
        let proposed = proposal.transpose()?.flatten().map(|record| record.request.unverified_body()).transpose()?;
        Ok(match proposed.as_ref().map_or(command, |body| &body.action) {
            Command::Deletion(command) => command.companion(),
            _ => None,
        })
    }

    /// Earlier versions stop signing at the entry that activates the new one.
    async fn scope_of_rotation(
        self: &Arc<Self>,
        request: Digest,
        ordered: &Ordered,
    ) -> Result<Option<Scope>, StoreFault> {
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

    /// If a new version was staged, its predecessors stop only at its promotion, which this node has applied.
    async fn enforce_promotion(self: &Arc<Self>, rotation: &Scope) -> Result<Enforced, StoreFault> {
        // Disabling the setting promotes too, so a cluster with a backup service always waits.
        let may_be_staged = enabled_settings(&self.cx.tables())?.contains(&Setting::BackupRequire)
            || Backlog::of(&self.cx.tables())?.is_some();
        if !may_be_staged {
            return Ok(Enforced::Byzantine);
        }
        let index = Origin::of(&self.cx.store.view())?.index;
        let electorates = links::electorates(&self.cx.tables(), index)?;
        self.collect(&Mutex::new(Barrier::new(index, electorates, rotation.holders.clone()))).await
    }

    /// The highest index that a node is known to have applied, or 0.
    fn applied_by(&self, node: NodeId) -> u64 {
        self.lease.known_position(node).unwrap_or(0)
    }

    /// Creates or resumes the barrier of an entry.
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

    /// Collects positions until the barrier is passed or has failed.
    async fn collect(self: &Arc<Self>, barrier: &Mutex<Barrier>) -> Result<Enforced, StoreFault> {
        // The barrier's timeouts begin when the replies can be back: the entry must reach a node before it answers.
        let in_flight_ms = u64::try_from(self.cx.round_trips.longest().as_millis() * 2).unwrap_or(0);
        let started = self.cx.boot_ms().saturating_add(in_flight_ms);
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
                barrier.progress(started, now, |node| self.peers.is_reachable(node))
            };
            let until = match progress {
                Progress::Done(enforced) => return Ok(enforced),
                Progress::Until(until) => Duration::from_millis(until.saturating_sub(now).max(1)),
            };
            // Reachability can change without a reply arriving.
            let timeout = until.min(REACHABILITY_INTERVAL);
            if answers.is_empty() {
                P::sleep(timeout).await;
            } else if let Ok(Some(signed)) = P::timeout(timeout, answers.next()).await {
                lock(barrier).take(self.cx.boot_ms(), signed);
            }
        }
    }

    fn current_or_former_key(&self, node: NodeId) -> Option<PublicKey> {
        let departed = || read::<DepartedRecord>(&self.cx.tables(), &replicated::departed(node)).or_stop(&self.cx);
        self.members.key_of(node).or_else(|| Some(departed().ok()??.key))
    }

    /// Polls a node until it confirms a position at or above an index. Cancelled by dropping.
    async fn confirmation(self: Arc<Self>, node: NodeId, index: u64) -> SignedPosition {
        loop {
            if let Some(signed) = self.try_confirmation(node, index).await {
                return signed;
            }
            P::sleep(RETRY_DELAY).await;
        }
    }

    async fn try_confirmation(&self, node: NodeId, index: u64) -> Option<SignedPosition> {
        let nonce = self.cx.new_nonce();
        let signed = if node == self.cx.me {
            self.replica.wait_applied(index, REPLY_TIMEOUT).await;
            self.lease.own_position(nonce).await.ok()?
        } else {
            let question = Question { nonce, at_least: index, seen: Vec::new() };
            match self.peers.call(node, &WorkCall::Position(question), REPLY_TIMEOUT).await {
                Ok(WorkAnswer::Position(signed)) => signed,
                Ok(_) | Err(_) => return None,
            }
        };
        let position = &signed.position;
        let asked_for = position.node == node && position.nonce == nonce && position.applied >= index;
        let key = self.current_or_former_key(node)?;
        if !asked_for || !signed.verifies(&key, &self.cx.cluster) || !self.lease.record_position(&signed).await? {
            return None;
        }
        // A position on another history confirms nothing.
        if !self.replica.wait_applied(position.applied, APPLY_TIMEOUT).await {
            return None;
        }
        let ours = history::root_at(&self.cx.tables(), position.applied).or_stop(&self.cx).ok()?;
        (ours == Some(position.head)).then_some(signed)
    }
}

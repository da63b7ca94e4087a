//! Confirms committed changes: a majority proves each, and a withdrawal is answered once it is enforced
//! (`docs/spec/fresh.md`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use symbolon_protocol::backup::snapshot::Origin;
use symbolon_protocol::fresh::{
    Barrier, Enforced, Holders, Placed, Progress, Report, SignedPosition, holders_of_change, holders_of_rotation,
};
use symbolon_protocol::history::Leaf;
use symbolon_protocol::id::{KeyId, KeyVersion, NodeId};
use symbolon_protocol::internal::backup::Backlog;
use symbolon_protocol::internal::strict::{ActivationProof, Vouchers, link_vouchers};
use symbolon_protocol::internal::{Confirmation, enabled_settings};
use symbolon_protocol::limits;
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::peer::WorkCall;
use symbolon_protocol::request::{Action, AsCommand as _, Command, Setting, SignedRequest};
use symbolon_protocol::schema::replicated;
use symbolon_protocol::state::links;
use symbolon_protocol::state::proposals::ProposalRecord;
use symbolon_protocol::state::records::KeyRecord;
use symbolon_protocol::state::view::{self, KeyView};
use symbolon_protocol::table::{StoreFault, read};

use super::lease::{EarlyWithdrawal, LeaseKeeper, PositionTrust};
use super::members::Members;
use super::peers::Peers;
use super::positions::{Positions, VouchedPosition, has_majority, split_vouchers};
use super::replica::Replica;
use crate::core::context::NodeContext;
use crate::core::lock;
use crate::core::types::Platform;
use crate::store::Store;

const RETRY_DELAY: Duration = Duration::from_millis(50);
/// How long a reply with certificates waits for the voters' positions.
const ACTIVATION_PROOF_TIMEOUT: Duration = Duration::from_millis(1_500);
const REACHABILITY_INTERVAL: Duration = Duration::from_millis(250);

/// The withdrawal that a barrier enforces, and the holders that it waits for.
struct Scope {
    /// The entry that withdraws the permission.
    entry: Placed,
    /// For the reply to a rotation, the entry of its request, which precedes the activation of the new version.
    began: Option<Placed>,
    /// Whether the entry activates a version, which may be staged until a later one.
    activates: bool,
    /// The affected holders, each with its staleness bound in milliseconds.
    holders: Holders,
}

impl Scope {
    fn at(entry: Placed, holders: Holders) -> Self {
        Self { entry, began: None, activates: false, holders }
    }
}

/// The reply to a committed request.
#[derive(Debug)]
pub struct CommitReply {
    /// The log index of the request's entry.
    pub index: u64,
    /// The outcome of applying the request.
    pub outcome: Outcome,
    /// For a new key version: the key as it is now.
    pub key: Option<KeyView>,
    /// The proof that voters have applied the request and, for a withdrawal, how far it is enforced.
    pub barrier: Option<Report>,
    /// In a strict cluster, the vouchers of that report.
    pub vouchers: Vouchers,
}

/// A report, with its vouchers in a strict cluster.
type VouchedReport = (Report, Vouchers);

/// A barrier, with the vouchers of its positions.
struct OpenBarrier {
    barrier: Barrier,
    vouchers: BTreeMap<NodeId, Vouchers>,
}

impl OpenBarrier {
    fn new(barrier: Barrier) -> Mutex<Self> {
        Mutex::new(Self { barrier, vouchers: BTreeMap::new() })
    }

    fn take(&mut self, now_ms: u64, VouchedPosition { signed, vouchers }: VouchedPosition) {
        self.barrier.take(now_ms, signed);
        self.vouchers.insert(signed.position.node, vouchers);
    }
}

/// The recent barriers. A repeated request resumes its barrier.
pub(crate) struct Barriers<P: Platform> {
    cx: Arc<NodeContext<P>>,
    members: Arc<Members<P>>,
    peers: Arc<Peers<P>>,
    lease: Arc<LeaseKeeper<P>>,
    positions: Arc<Positions<P>>,
    /// The barriers by log index. The oldest is evicted first.
    open: Mutex<BTreeMap<u64, Arc<Mutex<OpenBarrier>>>>,
    /// Held by the one thread that scans all keys, even after its caller has gone.
    scan: Arc<tokio::sync::Mutex<()>>,
}

impl<P: Platform> Barriers<P> {
    pub(super) fn new(replica: &Arc<Replica<P>>, lease: &Arc<LeaseKeeper<P>>) -> Arc<Self> {
        Arc::new(Self {
            cx: Arc::clone(&replica.cx),
            members: Arc::clone(&replica.members),
            peers: Arc::clone(&replica.peers),
            lease: Arc::clone(lease),
            positions: Positions::new(replica, lease),
            open: Mutex::default(),
            scan: Arc::default(),
        })
    }

    /// Suspends the permission that a request withdraws, here and on all peers, before the request is committed.
    pub(crate) fn announce(self: &Arc<Self>, request: &SignedRequest) {
        // An invalid request is refused when it is proposed.
        if !matches!(self.lease.withdraw_early(request), Ok(EarlyWithdrawal::Pending)) {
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

    /// Waits until a committed command is confirmed as far as possible, and reports how far. `entry` is the command's
    /// entry in this node's log.
    pub(crate) async fn confirm(
        self: &Arc<Self>,
        command: &Command,
        entry: Placed,
        committed: &CommitReply,
    ) -> Result<VouchedReport, StoreFault> {
        let proposed = self.proposed(command)?;
        let scope = match Confirmation::of(command, proposed.as_ref(), &committed.outcome) {
            Confirmation::Majority => return self.prove(entry).await,
            Confirmation::Voters => Some(Scope::at(entry, Holders::new())),
            Confirmation::Holders if matches!(command.as_action(), Some(Action::RotateKey { .. })) => {
                self.scope_of_rotation(entry, committed)?
            }
            Confirmation::Holders => {
                let holders = self.holders(proposed.as_ref().unwrap_or(command), &committed.outcome).await?;
                holders.map(|holders| Scope::at(entry, holders))
            }
        };
        match scope {
            Some(scope) => self.enforce(&scope).await,
            None => Ok((Report::unenforced(entry.index), Vouchers::default())),
        }
    }

    /// Waits until the versions that a version replaced have stopped signing, as far as possible, and reports how far.
    /// `None` if it has replaced none yet.
    pub(crate) async fn confirm_activation(
        self: &Arc<Self>,
        key: &KeyId,
        version: KeyVersion,
    ) -> Result<Option<VouchedReport>, StoreFault> {
        let Some(record) = read::<KeyRecord>(&self.cx.tables(), &replicated::key_record(key))? else { return Ok(None) };
        if version == KeyVersion::FIRST || record.current < Some(version) {
            return Ok(None);
        }
        let view = view::key_view(&self.cx.tables(), record, self.cx.now_ms())?;
        let Some(scope) = self.scope_of_activation(&view, version)? else { return Ok(None) };
        self.enforce(&scope).await.map(Some)
    }

    /// Proves that a majority has applied an entry, without waiting for leases to end as a barrier does.
    async fn prove(&self, entry: Placed) -> Result<VouchedReport, StoreFault> {
        let majority = self.positions.of_majority(entry.index, &self.provers(entry.index)?).await.unwrap_or_default();
        let (positions, vouchers) = split_vouchers(&majority);
        let place = entry.place(&self.cx.tables(), positions.iter().map(|signed| signed.position.applied))?;
        Ok((Report { positions, place, ..Report::unenforced(entry.index) }, vouchers))
    }

    /// Proves that a majority of the current voters has applied these activations; `None` if too few answer.
    pub(crate) async fn prove_activations(&self, leaves: &[Leaf]) -> Result<Option<ActivationProof>, StoreFault> {
        let membership = self.members.current();
        // Positions from after the last change of the membership tell a client that has missed it.
        let last_link = links::links_after(&self.cx.tables, membership.version.saturating_sub(1), 1)?.pop();
        let index = leaves.iter().map(|leaf| leaf.index).chain(last_link.map(|link| link.place.head.index)).max();
        let voters = [self.members.voters().into_iter().collect()];
        let timeout = self.cx.round_trips.extend(ACTIVATION_PROOF_TIMEOUT, 2);
        let Ok(Some(majority)) = P::timeout(timeout, self.positions.of_majority(index.unwrap_or(0), &voters)).await
        else {
            return Ok(None);
        };
        let (positions, vouchers) = split_vouchers(&majority);
        ActivationProof::new(&self.cx.tables, leaves, positions, vouchers).map(Some)
    }

    /// The voters right before an entry, and the current voters. A majority of either set proves the entry.
    fn provers(&self, index: u64) -> Result<[BTreeSet<NodeId>; 2], StoreFault> {
        let before = links::electorates(&self.cx.tables(), index)?.pop().map(|electorate| electorate.voters);
        Ok([before.unwrap_or_default(), self.members.voters().into_iter().collect()])
    }

    /// Waits until a withdrawal is enforced as far as possible.
    async fn enforce(self: &Arc<Self>, scope: &Scope) -> Result<VouchedReport, StoreFault> {
        let barrier = self.barrier(scope)?;
        let mut enforced = self.collect(&barrier).await?;
        if scope.activates {
            enforced = enforced.min(self.enforce_promotion(scope).await?);
        }
        // Signing the link of a membership change passes the barrier, but proves no other entry.
        let index = scope.entry.index;
        let provers = self.provers(index)?;
        let confirmed = signers(&lock(&barrier).barrier.positions());
        if enforced > Enforced::No && !has_majority(&provers, |node| confirmed.contains(node)) {
            for signed in self.positions.of_majority(index, &provers).await.unwrap_or_default() {
                lock(&barrier).take(self.cx.boot_ms(), signed);
            }
        }
        let OpenBarrier { barrier, vouchers } = &*lock(&barrier);
        let positions = barrier.positions();
        let tables = self.cx.tables();
        let endorsements = links::endorsements_beside(&tables, index, &signers(&positions))?;
        let mut vouchers: Vouchers = vouchers.values().flat_map(Vouchers::iter).collect();
        for endorsement in endorsements.iter().filter(|_| self.cx.vouchers.is_strict()) {
            vouchers.merge(&link_vouchers(&tables, endorsement.version)?.listing([&endorsement.signature]));
        }
        let place_of = |entry: &Placed| entry.place(&tables, positions.iter().map(|signed| signed.position.applied));
        let report = Report {
            index,
            enforced,
            holders: barrier.holders(),
            staleness_ms: barrier.staleness_ms(),
            place: place_of(&scope.entry)?,
            began: scope.began.as_ref().map(place_of).transpose()?.flatten(),
            endorsements,
            positions,
        };
        Ok((report, vouchers))
    }

    /// The command of the proposal that a command votes on.
    fn proposed(&self, command: &Command) -> Result<Option<Command>, StoreFault> {
        let Some(digest) = command.proposal() else { return Ok(None) };
        let record = read::<ProposalRecord>(&self.cx.tables(), &replicated::proposal(&digest))?;
        Ok(record.map(|record| record.request.unverified_body()).transpose()?.map(|body| body.action))
    }

    /// The holders that an executed command affects; `None` if the node stops meanwhile.
    async fn holders(self: &Arc<Self>, executed: &Command, outcome: &Outcome) -> Result<Option<Holders>, StoreFault> {
        let is_about_one_key = matches!(outcome, Outcome::KeyChanged { .. } | Outcome::PolicyChanged { .. });
        // A deletion may cover a second key, which its outcome does not name.
        let companion = match executed {
            Command::Deletion(command) => command.companion(),
            _ => None,
        };
        let companion = companion.map(|key| Outcome::KeyChanged { key, versions: Vec::new() });
        let this = Arc::clone(self);
        let outcome = outcome.clone();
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
        if is_about_one_key {
            return find().map(Some);
        }
        // A change to a client affects all keys. Scan them on another thread, so that signing is not delayed.
        let guard = Arc::clone(&self.scan).lock_owned().await;
        P::spawn_blocking(move || (find(), guard)).await.ok().map(|(holders, _)| holders).transpose()
    }

    /// The scope of a rotation's barrier: earlier versions stop signing at the entry that activates the new one.
    fn scope_of_rotation(&self, began: Placed, committed: &CommitReply) -> Result<Option<Scope>, StoreFault> {
        let (Some(key), Outcome::Generating { version, .. }) = (&committed.key, &committed.outcome) else {
            return Ok(None);
        };
        Ok(self.scope_of_activation(key, *version)?.map(|scope| Scope { began: Some(began), ..scope }))
    }

    fn scope_of_activation(&self, key: &KeyView, version: KeyVersion) -> Result<Option<Scope>, StoreFault> {
        let certificate = key.version(version).and_then(|made| made.certificate.as_ref());
        let Some(activation) = certificate.map(|certificate| &certificate.activation) else { return Ok(None) };
        let entry =
            Placed { request: activation.entry, index: activation.head.index, time_ms: 0, writes: activation.writes };
        let holders = holders_of_rotation(&self.cx.tables(), &key.id, version, |node| self.applied_by(node))?;
        Ok(Some(Scope { activates: true, ..Scope::at(entry, holders) }))
    }

    /// Runs a second barrier if a rotation's new version may have been staged. Its predecessors then stop only at its
    /// promotion, which this node has applied.
    async fn enforce_promotion(self: &Arc<Self>, rotation: &Scope) -> Result<Enforced, StoreFault> {
        // Disabling the setting promotes too, so a cluster with a backup service always waits.
        let may_be_staged = enabled_settings(&self.cx.tables())?.contains(&Setting::BackupRequire)
            || Backlog::of(&self.cx.tables())?.is_some();
        if !may_be_staged {
            return Ok(Enforced::Byzantine);
        }
        let index = Origin::of(&self.cx.store.view())?.index;
        let electorates = links::electorates(&self.cx.tables(), index)?;
        self.collect(&OpenBarrier::new(Barrier::new(index, electorates, rotation.holders.clone()))).await
    }

    /// The highest index that a node is known to have applied, or 0.
    fn applied_by(&self, node: NodeId) -> u64 {
        self.lease.known_position(node).unwrap_or(0)
    }

    /// Creates or resumes the barrier of an entry.
    fn barrier(&self, scope: &Scope) -> Result<Arc<Mutex<OpenBarrier>>, StoreFault> {
        let index = scope.entry.index;
        let electorates = links::electorates(&self.cx.tables(), index)?;
        let mut open = lock(&self.open);
        let new = || Arc::new(OpenBarrier::new(Barrier::new(index, electorates, scope.holders.clone())));
        let barrier = Arc::clone(open.entry(index).or_insert_with(new));
        if open.len() > limits::BARRIERS_KEPT {
            open.pop_first();
        }
        Ok(barrier)
    }

    /// Collects positions until the barrier is passed or has failed.
    async fn collect(self: &Arc<Self>, barrier: &Mutex<OpenBarrier>) -> Result<Enforced, StoreFault> {
        // The barrier's timeouts begin when the replies can be back: the entry must reach a node before it answers.
        let in_flight_ms = u64::try_from(self.cx.round_trips.longest().as_millis() * 2).unwrap_or(0);
        let started = self.cx.boot_ms().saturating_add(in_flight_ms);
        let (index, missing) = {
            let barrier = &lock(barrier).barrier;
            (barrier.index(), barrier.missing())
        };
        let ask =
            |node| -> BoxFuture<'static, VouchedPosition> { Box::pin(Arc::clone(self).confirmation(node, index)) };
        let mut answers: FuturesUnordered<_> = missing.into_iter().map(ask).collect();
        loop {
            let now = self.cx.boot_ms();
            let electorates = links::electorates(&self.cx.tables(), index)?;
            let progress = {
                let barrier = &mut lock(barrier).barrier;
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

    /// Polls a node until it confirms a position at or above an index. Cancelled by dropping.
    async fn confirmation(self: Arc<Self>, node: NodeId, index: u64) -> VouchedPosition {
        loop {
            if let Some(signed) = self.try_confirmation(node, index).await {
                return signed;
            }
            P::sleep(RETRY_DELAY).await;
        }
    }

    async fn try_confirmation(&self, node: NodeId, index: u64) -> Option<VouchedPosition> {
        let answer = self.positions.ask(node, index).await?;
        (self.lease.record_position(&answer).await? == PositionTrust::Trusted
            && self.positions.is_on_own_history(&answer.signed).await)
            .then_some(answer)
    }
}

fn signers(positions: &[SignedPosition]) -> BTreeSet<NodeId> {
    positions.iter().map(|signed| signed.position.node).collect()
}

//! The freshness lease: polling the voters, answering their polls, and waiting for a valid lease
//! (`docs/spec/fresh.md`).

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use symbolon_protocol::error::{Detail, ErrorCode, Refusal};
use symbolon_protocol::fresh::{
    Equivocation, Evidence, Lease, LeaseView, Notice, Position, Question, SignedPosition, Subject, Withdrawals,
};
use symbolon_protocol::id::{NodeId, RequestId};
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::internal::earlier;
use symbolon_protocol::internal::strict::{Vouchers, wrap};
use symbolon_protocol::limits;
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::peer::{WorkAnswer, WorkCall};
use symbolon_protocol::request::{AsCommand, RequestBody, SignedRequest, VerifiedRequest};
use symbolon_protocol::schema::{private, replicated};
use symbolon_protocol::state::records::{KeyRecord, VersionRecord};
use symbolon_protocol::state::{members, records};
use symbolon_protocol::table::{StoreFault, Tables, read};
use symbolon_protocol::wire::{decode, encode};
use tokio::sync::{Notify, watch};

use super::adopt::read_adoption;
use super::boots::{PeerBoots, PositionThrottle, Urgency};
use super::election::Voters;
use super::gossip::Gossip;
use super::members::Members;
use super::peers::Peers;
use super::positions::VouchedPosition;
use super::raft_state::RequestName;
use super::replica::Replica;
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::lock;
use crate::core::types::Platform;
use crate::store::{Column, Store};

const REPLY_TIMEOUT: Duration = Duration::from_millis(1_500);
/// How long a reply waits for the requested index to be applied.
const APPLY_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a request waits for a lapsed lease. A coordinator waits slightly longer for each round.
const RENEWAL_TIMEOUT: Duration = Duration::from_millis(1_200);
const MIN_PERIOD: Duration = Duration::from_millis(limits::LEASE_PERIOD_MIN_MS);
/// The staleness bound of a node that holds no share.
const NO_KEY: u64 = u64::MAX;

/// The effect on this node of a withdrawal that is announced before it is committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EarlyWithdrawal {
    /// The node refuses the permission until the request is applied locally or expires.
    Pending,
    /// The request withdraws nothing that is in use, still needs approvals, or comes from a suspended client.
    NotNeeded,
}

/// Whether a voter's signed position counts towards a barrier.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PositionTrust {
    Trusted,
    Distrusted,
}

/// Drives this node's [`Lease`], and tracks withdrawals that are not applied yet.
pub(crate) struct LeaseKeeper<P: Platform> {
    cx: Arc<NodeContext<P>>,
    members: Arc<Members<P>>,
    peers: Arc<Peers<P>>,
    replica: Arc<Replica<P>>,
    lease: Mutex<Lease>,
    gossip: Gossip<P>,
    withdrawn: Mutex<Withdrawals>,
    /// Incremented whenever waiting requests should check again.
    changed: watch::Sender<u64>,
    /// Signals that a request found the lease lapsed.
    wanted: Notify,
    /// The number of entries known to be durable.
    durable: AtomicU64,
    /// The end of the log at start-up.
    log_end: Option<u64>,
    /// The number of entries for which this node may have signed another history, before it adopted a peer's.
    signed_entries: u64,
    /// Whether this node has caught up far enough since its start to sign its position.
    ready: AtomicBool,
    /// The smallest `max_staleness_ms` among the keys that this node holds.
    min_staleness_ms: AtomicU64,
    boots: PeerBoots<P::Store>,
    throttle: PositionThrottle,
}

impl<P: Platform> LeaseKeeper<P> {
    /// Starts without a lease, and with the stored proofs of equivocation.
    pub(super) fn open(replica: &Arc<Replica<P>>, log_end: Option<u64>) -> Result<Arc<Self>, StoreFault> {
        let cx = &replica.cx;
        let pairs = cx.store.scan(Column::Private, private::EQUIVOCATIONS, b"", limits::MEMBERS)?;
        let proofs: Vec<Equivocation> = pairs.iter().map(|(_, bytes)| decode(bytes)).collect::<Result<_, _>>()?;
        Ok(Arc::new(Self {
            cx: Arc::clone(cx),
            members: Arc::clone(&replica.members),
            peers: Arc::clone(&replica.peers),
            replica: Arc::clone(replica),
            lease: Mutex::new(Lease::new(cx.me, cx.cluster, proofs)),
            gossip: Gossip::open(cx, &replica.members)?,
            withdrawn: Mutex::default(),
            changed: watch::Sender::new(0),
            wanted: Notify::new(),
            durable: AtomicU64::new(0),
            log_end,
            signed_entries: read_adoption(&cx.store)?.map_or(0, |adoption| adoption.signed_entries),
            ready: AtomicBool::new(false),
            min_staleness_ms: AtomicU64::new(NO_KEY),
            boots: PeerBoots::new(cx.store.clone()),
            throttle: PositionThrottle::default(),
        }))
    }

    /// Polls the voters periodically while this node holds a share, and on demand.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut wanted = false;
        loop {
            if let Ok(shares) = self.cx.store.scan(Column::Private, private::SHARES, b"", 1).or_stop(&self.cx)
                && self.members.is_admitted()
                && (wanted || !shares.is_empty())
            {
                self.poll_voters();
            }
            P::sleep(MIN_PERIOD).await;
            wanted = P::timeout(self.period().saturating_sub(MIN_PERIOD), self.wanted.notified()).await.is_ok();
        }
    }

    /// Records a verified position for a barrier and returns whether it counts; `None` after a store fault.
    /// A trusted position is stored durably, so that a later rollback of that node is detected.
    pub(super) async fn record_position(self: &Arc<Self>, answer: &VouchedPosition) -> Option<PositionTrust> {
        let VouchedPosition { signed, vouchers } = answer;
        self.gossip.keep(signed.position.node, signed, vouchers.clone());
        let trusted = self.with_lease(|lease, _| Ok(lease.compare_one(signed)))?;
        if trusted && signed.position.node != self.cx.me {
            self.boots
                .note(&signed.position, &self.throttle, self.cx.boot_ms(), Urgency::Immediate)
                .or_stop(&self.cx)
                .ok()?;
            self.cx.store.sync().await.or_stop(&self.cx).ok()?;
        }
        Some(if trusted { PositionTrust::Trusted } else { PositionTrust::Distrusted })
    }

    /// The voters that equivocated, by signing two histories that conflict. Their statements are ignored.
    pub(crate) fn equivocators(&self) -> BTreeSet<NodeId> {
        lock(&self.lease).liars()
    }

    /// Handles an applied entry or, with `None`, an installed snapshot.
    pub(crate) fn on_applied(self: &Arc<Self>, index: u64, entry: Option<(&Outcome, Option<RequestName>)>) {
        self.check_ready();
        let tables = self.cx.tables();
        // Replies that waited for this entry came from the previous voters, and prove nothing about a later state.
        let voters_changed = entry.is_none_or(|(outcome, _)| matches!(outcome, Outcome::MembershipChanged { .. }));
        let voters = if voters_changed { self.electorate().map(Some) } else { Ok(None) };
        self.with_lease(|lease, now| {
            if let Some(voters) = voters? {
                lease.set_voters(voters);
            }
            Ok(((), lease.applied(now, Some(index), &tables)?))
        });
        let settled = {
            let mut withdrawn = lock(&self.withdrawn);
            let may_have_applied =
                |client: &PublicKey, id: &RequestId| entry.is_none_or(|(_, recorded)| recorded == Some((*client, *id)));
            if withdrawn.is_empty() { Ok(false) } else { withdrawn.settle(&tables, self.cx.now_ms(), may_have_applied) }
        };
        let tracked = match entry {
            Some((Outcome::Activated { key, .. } | Outcome::PolicyChanged { key }, _)) => {
                self.cx.key_record(key).and_then(|record| record.map_or(Ok(()), |key| self.track_key(&key)))
            }
            // After a snapshot, all keys are examined anyway.
            Some(_) | None => Ok(()),
        };
        if let Ok(true) = settled.and_then(|settled| tracked.map(|()| settled)).or_stop(&self.cx) {
            self.wake_waiters();
        }
    }

    /// Tightens this node's staleness bound to that of a key whose share it holds.
    pub(crate) fn track_staleness(&self, key: &KeyRecord) {
        self.min_staleness_ms.fetch_min(key.policy.max_staleness_ms.into(), Ordering::Relaxed);
    }

    /// Answers a peer's poll, after comparing the positions that it relays with the local history.
    pub(crate) async fn answer_position(
        self: &Arc<Self>,
        from: NodeId,
        question: Question,
        offered: &Vouchers,
    ) -> Result<SignedPosition, Refusal> {
        if question.seen.len() > limits::POSITIONS_TOLD {
            return Err(Refusal::new(ErrorCode::TooLarge, "the poll relays too many positions"));
        }
        let applied = self.replica.applied_index();
        let tables = self.cx.tables();
        let vouched = question.seen.iter().filter_map(|one| Some((*one, self.gossip.accept(one, offered)?)));
        let (seen, _vouchers): (Vec<_>, Vec<_>) = vouched.unzip();
        self.with_lease(|lease, now| Ok(((), lease.compare(now, from, &seen, applied, &tables)?)));
        if question.at_least > 0 {
            self.replica.wait_applied(question.at_least, APPLY_TIMEOUT).await;
        }
        self.own_position(question.nonce).await
    }

    /// This node's position, made durable before it is signed; `not_fresh` until the node is ready.
    pub(super) async fn own_position(self: &Arc<Self>, nonce: [u8; 16]) -> Result<SignedPosition, Refusal> {
        let position = if self.check_ready() { self.position(nonce).or_stop(&self.cx)? } else { None };
        let Some(position) = position else {
            let message = format!("{} has not applied its log since it started", self.members.name_of(self.cx.me));
            return Err(Refusal::new(ErrorCode::NotFresh, message));
        };
        let entries = position.applied.saturating_add(1);
        if self.durable.load(Ordering::Acquire) < entries {
            self.cx.store.sync().await.or_stop(&self.cx)?;
            self.durable.fetch_max(entries, Ordering::AcqRel);
        }
        Ok(position.sign(&self.cx.identity, &self.cx.cluster))
    }

    /// The lease's current evidence of freshness. Take it before reading the state that is to be acted on.
    pub(crate) fn evidence(&self) -> Option<Evidence> {
        lock(&self.lease).evidence()
    }

    /// The highest index that a node is known to have applied.
    pub(super) fn known_position(&self, node: NodeId) -> Option<u64> {
        lock(&self.lease).highest(node).map(|position| position.applied)
    }

    /// Waits briefly until this node is fresh for a request. The caller's own check decides whether it is.
    pub(crate) async fn await_fresh(&self, request: &VerifiedRequest<impl AsCommand + Sync>) {
        let body = request.body();
        if self.staleness_ms().is_some_and(|bound| self.is_fresh_for(body, bound)) {
            return;
        }
        let key = body.key.and_then(|key| self.cx.key_record(&key).ok().flatten());
        let staleness_ms: u64 = key.map_or(limits::STALENESS_MS, |key| key.policy.max_staleness_ms).into();
        let mut changed = self.changed.subscribe();
        let wait = async {
            while !self.is_fresh_for(body, staleness_ms) {
                self.wanted.notify_one();
                if changed.changed().await.is_err() {
                    return;
                }
            }
        };
        let _ = P::timeout(self.cx.round_trips.extend(RENEWAL_TIMEOUT, 1), wait).await;
    }

    /// Refuses with `not_fresh` a request that relies on a permission whose withdrawal is pending.
    pub(crate) fn check_withdrawn(&self, body: &RequestBody<impl AsCommand>) -> Result<(), Refusal> {
        if !lock(&self.withdrawn).hit(body, self.cx.now_ms()) {
            return Ok(());
        }
        let message = format!(
            "{} refuses this request: a withdrawal of the permission is pending",
            self.members.name_of(self.cx.me)
        );
        Err(Refusal::new(ErrorCode::NotFresh, message))
    }

    /// The `not_fresh` refusal, with the tally of voters.
    pub(crate) fn not_fresh(&self, staleness_ms: u64) -> Refusal {
        let now = self.cx.boot_ms();
        let (tally, needed) = {
            let lease = lock(&self.lease);
            (lease.tally(now, staleness_ms), lease.needed())
        };
        let ahead: Vec<String> = tally.ahead.iter().map(|node| self.members.name_of(*node)).collect();
        let behind = if ahead.is_empty() { String::new() } else { format!("; it is behind {}", ahead.join(", ")) };
        let answered = tally.counted.len();
        let me = self.members.name_of(self.cx.me);
        let message = format!("{me} is not fresh: {answered} of {needed} needed voters find its state current{behind}");
        Refusal::new(ErrorCode::NotFresh, message)
            .with("answered", Detail::Number(answered as u64))
            .with("needed", Detail::Number(needed as u64))
            .with("ahead", Detail::List(ahead))
    }

    pub(crate) fn view(&self) -> LeaseView {
        let now = self.cx.boot_ms();
        lock(&self.lease).view(now, self.staleness_ms())
    }

    /// Verifies an uncommitted withdrawal and refuses the permission until the request is applied locally or expires.
    pub(crate) fn withdraw_early(&self, request: &SignedRequest) -> Result<EarlyWithdrawal, Refusal> {
        let tables = self.cx.tables();
        let now_ms = self.cx.now_ms();
        let checked = Subject::withdrawn_by(&tables, &self.cx.cluster, now_ms, request).or_stop(&self.cx)?;
        let Some((verified, subject)) = checked? else { return Ok(EarlyWithdrawal::NotNeeded) };
        let mut withdrawn = lock(&self.withdrawn);
        withdrawn.note(&verified, subject);
        // It may have been applied already.
        let body = verified.body();
        let noted = |client: &PublicKey, id: &RequestId| (*client, *id) == (body.client, body.request_id);
        withdrawn.settle(&tables, now_ms, noted).or_stop(&self.cx)?;
        Ok(EarlyWithdrawal::Pending)
    }

    /// Nodes whose history differs from this node's, each with an index at which it does.
    pub(crate) fn diverged(&self) -> impl IntoIterator<Item = (NodeId, u64)> {
        lock(&self.lease).parted()
    }

    fn wake_waiters(&self) {
        self.changed.send_modify(|count| *count = count.wrapping_add(1));
    }

    /// The smallest `max_staleness_ms` among the keys that this node holds, if it holds any.
    fn staleness_ms(&self) -> Option<u64> {
        Some(self.min_staleness_ms.load(Ordering::Relaxed)).filter(|bound| *bound != NO_KEY)
    }

    /// The polling period: three polls fit into the shortest lease.
    fn period(&self) -> Duration {
        let staleness_ms = self.staleness_ms().unwrap_or(limits::STALENESS_MS.into());
        Duration::from_millis(staleness_ms / 3).max(MIN_PERIOD)
    }

    /// Starts one round of polls without awaiting the replies.
    fn poll_voters(self: &Arc<Self>) {
        self.check_ready();
        let Ok(voters) = self.electorate().or_stop(&self.cx) else { return };
        let others: Vec<NodeId> = voters.keys().copied().filter(|node| *node != self.cx.me).collect();
        let nonce = self.cx.new_nonce();
        let question = self.with_lease(|lease, now| {
            lease.set_voters(voters);
            Ok(lease.ask(now, nonce))
        });
        let Some(question) = question else { return };
        let vouchers = self.gossip.vouchers(&question.seen);
        let call = wrap(encode(&WorkCall::Position(question)), &vouchers);
        for node in others {
            let this = Arc::clone(self);
            let call = call.clone();
            P::spawn(async move {
                if let Ok((WorkAnswer::Position(answer), offered)) =
                    this.peers.exchange(node, call, REPLY_TIMEOUT).await
                    && let Some(vouchers) = this.gossip.accept(&answer, &offered)
                {
                    this.gossip.keep(node, &answer, vouchers);
                    this.on_position(node, &answer);
                }
            });
        }
    }

    /// The voters that the lease rests on: always those of the applied state, even if the node knows a newer
    /// membership, because a barrier counts only the voters from before its entry.
    fn electorate(&self) -> Result<Voters, StoreFault> {
        let tables = self.cx.tables();
        let version = records::cluster(&tables)?.membership;
        Ok(members::voters_at(&tables, version)?.unwrap_or_default())
    }

    /// Updates the lease, wakes waiters if its evidence changed, and reports its notices. `None` after a store fault.
    fn with_lease<R>(
        self: &Arc<Self>,
        act: impl FnOnce(&mut Lease, u64) -> Result<(R, Vec<Notice>), StoreFault>,
    ) -> Option<R> {
        let (result, renewed) = {
            let mut lease = lock(&self.lease);
            let before = lease.evidence();
            let result = act(&mut lease, self.cx.boot_ms());
            (result, lease.evidence() != before)
        };
        if renewed {
            self.wake_waiters();
        }
        let (result, notices) = result.or_stop(&self.cx).ok()?;
        notices.iter().for_each(|notice| self.report(notice));
        Some(result)
    }

    fn on_position(self: &Arc<Self>, from: NodeId, answer: &SignedPosition) {
        let applied = self.replica.applied_index();
        let tables = self.cx.tables();
        let Ok(voters) = self.electorate().or_stop(&self.cx) else { return };
        let highest = self.with_lease(|lease, now| {
            lease.set_voters(voters);
            let notices = lease.answer(now, from, answer, applied, &tables)?;
            Ok((lease.highest(from), notices))
        });
        let Some(highest) = highest.flatten() else { return };
        if let Ok(true) =
            self.boots.note(&highest, &self.throttle, self.cx.boot_ms(), Urgency::Throttled).or_stop(&self.cx)
        {
            self.sync_soon();
        }
    }

    fn report(self: &Arc<Self>, notice: &Notice) {
        match notice {
            Notice::Equivocates(proof) => {
                let peer = self.members.name_of(proof.node());
                let index = proof.index();
                self.cx.counters.blame.count(proof.node());
                tracing::error!(%peer, index, "excluding equivocating voter: it signed two histories");
                let row = private::equivocation(proof.node());
                let stored =
                    self.gossip.keep_proof(proof).and_then(|()| self.cx.store.put(Column::Private, &row, &**proof));
                if stored.or_stop(&self.cx).is_ok() {
                    self.sync_soon();
                }
                self.broadcast_proof(proof);
            }
            Notice::Differs { node, index, theirs, ours } => {
                let peer = self.members.name_of(*node);
                tracing::error!(%peer, index, %theirs, %ours, "fork detected: voter is on another history");
            }
            Notice::Ahead { node, index } => {
                let peer = self.members.name_of(*node);
                // An honest leader is ahead of a majority too, if a partition keeps it from announcing a commit.
                tracing::warn!(%peer, index, "a voter reports entries that a majority has not applied");
            }
            Notice::Forged { node } => {
                let peer = self.members.name_of(*node);
                tracing::error!(%peer, "peer relayed a log position that the voter did not sign");
            }
        }
    }

    /// Sends a proof of equivocation to all nodes at once: if only some stopped following an equivocating leader, they
    /// would fall behind.
    fn broadcast_proof(self: &Arc<Self>, proof: &Equivocation) {
        let question = Question { nonce: self.cx.new_nonce(), at_least: 0, seen: vec![proof.first, proof.second] };
        let call = wrap(encode(&WorkCall::Position(question)), &self.gossip.vouchers(&[]));
        for node in self.members.others() {
            let this = Arc::clone(self);
            let call = call.clone();
            // The reply is irrelevant.
            P::spawn(async move { drop(this.peers.call_encoded::<WorkAnswer>(node, call, REPLY_TIMEOUT).await) });
        }
    }

    fn sync_soon(&self) {
        let cx = Arc::clone(&self.cx);
        let synced = self.cx.store.sync();
        P::spawn(async move { drop(synced.await.or_stop(&cx)) });
    }

    /// Tightens this node's staleness bound if it holds a used version of the key. A relaxed bound takes effect at the
    /// next start; until then this node polls more often than necessary.
    fn track_key(&self, key: &KeyRecord) -> Result<(), StoreFault> {
        if self.min_staleness_ms.load(Ordering::Relaxed) <= key.policy.max_staleness_ms.into() {
            return Ok(());
        }
        let tables = self.cx.tables();
        let purpose = key.id.purpose();
        let versions: Vec<VersionRecord> = match key.current {
            Some(_) if purpose.protects_data() => records::versions(&tables, &key.id)?,
            Some(current) => {
                let earlier = earlier::covered(&tables, &key.id)?;
                if earlier.iter().any(|version| version.roster.contains(&self.cx.me)) {
                    self.track_staleness(key);
                }
                Vec::from_iter(read(&tables, &replicated::version(&key.id, current))?)
            }
            None => Vec::new(),
        };
        if versions.iter().any(|version| self.may_be_used(key, version) && version.roster.contains(&self.cx.me)) {
            self.track_staleness(key);
        }
        Ok(())
    }

    /// Whether a version can serve requests now or later, so that its holders need a lease for it.
    fn may_be_used(&self, key: &KeyRecord, version: &VersionRecord) -> bool {
        key.current == Some(version.number)
            || key.id.purpose().maintains(version.state)
            || version.is_pending_deletion(self.cx.now_ms())
    }

    /// Whether this node may report its position: it has applied the log it started with, or is fresh without counting
    /// itself.
    fn check_ready(self: &Arc<Self>) -> bool {
        if self.ready.load(Ordering::Relaxed) {
            return true;
        }
        let applied = self.replica.applied_index();
        // Signing a second head for an index would be equivocation.
        if applied.is_none_or(|applied| applied < self.signed_entries) {
            return false;
        }
        // The log may have been truncated since the start.
        let last = self.replica.metrics(|m| m.last_log_index);
        let at_end = applied.is_some() && (applied >= self.log_end || (last.is_some() && applied >= last));
        let staleness_ms = self.staleness_ms().unwrap_or(limits::STALENESS_MS.into());
        let now = self.cx.boot_ms();
        let ready = at_end || lock(&self.lease).fresh(now, staleness_ms).is_some();
        if ready {
            self.ready.store(true, Ordering::Relaxed);
            self.with_lease(|lease, _| {
                lease.set_ready();
                Ok(((), Vec::new()))
            });
        }
        ready
    }

    /// Reads index, root and membership from one view, so that they are consistent.
    fn position(&self, nonce: [u8; 16]) -> Result<Option<Position>, StoreFault> {
        let Some(applied) = self.replica.applied_index() else { return Ok(None) };
        let view = self.cx.store.view();
        let mut after = applied.checked_sub(1).map_or_else(Vec::new, replicated::root);
        let mut newest = None;
        // The view may be slightly ahead of the published applied index.
        while let Some((key, value)) = view.scan(replicated::ROOTS, &after, 256)?.pop() {
            let index = key.get(1..).and_then(|index| index.try_into().ok()).map(u64::from_be_bytes);
            newest = index.zip(Some(decode(&value)?));
            after = key;
        }
        let membership = records::cluster(&view)?.membership;
        let node = self.cx.me;
        let boot = self.cx.boot;
        Ok(newest.map(|(applied, head)| Position { node, boot, nonce, applied, head, membership }))
    }

    fn is_fresh_for(&self, body: &RequestBody<impl AsCommand>, staleness_ms: u64) -> bool {
        let now = self.cx.boot_ms();
        self.evidence().is_some_and(|evidence| evidence.fresh(now, staleness_ms).is_some())
            && !lock(&self.withdrawn).hit(body, self.cx.now_ms())
    }
}

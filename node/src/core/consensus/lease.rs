//! The freshness lease: polling the voters, answering their polls, and waiting for a valid lease (`docs/spec/fresh.md`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use symbolon_protocol::error::{Detail, ErrorCode, Refusal};
use symbolon_protocol::fresh::{
    Equivocation, Evidence, Lease, LeaseView, Notice, Position, Question, SignedPosition, Subject, Withdrawals,
};
use symbolon_protocol::id::{NodeId, RequestId};
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::limits;
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::peer::{WorkAnswer, WorkCall};
use symbolon_protocol::request::{RequestBody, SignedRequest, VerifiedRequest};
use symbolon_protocol::schema::{private, replicated};
use symbolon_protocol::state::records::{KeyRecord, VersionRecord};
use symbolon_protocol::state::{members, records};
use symbolon_protocol::table::{StoreFault, Tables, read};
use symbolon_protocol::wire::{decode, encode};
use tokio::sync::{Notify, watch};

use super::adopt::adoption_in;
use super::boots::{Notes, PeerBoots};
use super::members::Members;
use super::peers::Peers;
use super::raft_state::RequestName;
use super::replica::Replica;
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::lock;
use crate::core::types::Platform;
use crate::store::{Batch, Column, Store};

/// How long a voter may take for an answer.
const ANSWER: Duration = Duration::from_millis(1_500);
/// How long an answer waits for an index that is asked for.
const AT_LEAST: Duration = Duration::from_secs(1);
/// How long a request waits for a lease that has lapsed. A coordinator waits a little longer for each round.
const PATIENCE: Duration = Duration::from_millis(1_200);
/// Between two rounds of questions at least.
const GAP: Duration = Duration::from_millis(limits::LEASE_PERIOD_MIN_MS);
/// What stands for "this node holds no share": no staleness is longer.
const NO_KEY: u64 = u64::MAX;

/// Drives this node's [`Lease`], and tracks withdrawals that are not applied yet.
pub(crate) struct LeaseKeeper<P: Platform> {
    cx: Arc<NodeContext<P>>,
    members: Arc<Members<P>>,
    peers: Arc<Peers<P>>,
    replica: Arc<Replica<P>>,
    lease: Mutex<Lease>,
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
    said: u64,
    /// Whether this node reports its position.
    ready: AtomicBool,
    /// The smallest `max_staleness_ms` among the keys that this node holds.
    smallest: AtomicU64,
    notes: Notes,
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
            withdrawn: Mutex::default(),
            changed: watch::Sender::new(0),
            wanted: Notify::new(),
            durable: AtomicU64::new(0),
            log_end,
            said: adoption_in(&cx.store)?.map_or(0, |adoption| adoption.said),
            ready: AtomicBool::new(false),
            smallest: AtomicU64::new(NO_KEY),
            notes: Notes::default(),
        }))
    }

    /// Asks the voters again and again, as long as this node holds a share, and whenever a request needs it.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut wanted = false;
        loop {
            match self.cx.store.scan(Column::Private, private::SHARES, b"", 1) {
                Ok(shares) if self.members.is_admitted() && (wanted || !shares.is_empty()) => self.ask_voters(),
                Ok(_) => {}
                Err(fault) => drop(self.cx.fail(&fault)),
            }
            P::sleep(GAP).await;
            let woken = self.wanted.notified();
            wanted = P::timeout(self.period().saturating_sub(GAP), woken).await.is_ok();
        }
    }

    /// One round of questions; the answers come when they come.
    fn ask_voters(self: &Arc<Self>) {
        self.check_ready();
        let Ok(voters) = self.electorate().or_stop(&self.cx) else { return };
        let others: Vec<NodeId> = voters.keys().copied().filter(|node| *node != self.cx.me).collect();
        let nonce = self.cx.new_nonce();
        let question = self.with_lease(|lease, now| {
            lease.set_voters(voters);
            Ok(lease.ask(now, nonce))
        });
        let Some(question) = question else { return };
        let call = encode(&WorkCall::Position(question));
        for node in others {
            let (this, call) = (Arc::clone(self), call.clone());
            P::spawn(async move {
                if let Ok(WorkAnswer::Position(answer)) = this.peers.call_encoded(node, call, ANSWER).await {
                    this.on_position(node, &answer);
                }
            });
        }
    }

    /// On whom the lease rests: the voters of the state that it is to prove current, never those of links that lead beyond it. A
    /// barrier reckons with the voters from before its entry only.
    fn electorate(&self) -> Result<BTreeMap<NodeId, PublicKey>, StoreFault> {
        let tables = self.cx.tables();
        let version = records::cluster(&tables)?.membership;
        Ok(members::voters_at(&tables, version)?.unwrap_or_default())
    }

    /// Does something with the lease, tells what there is to tell, and wakes whom new evidence may help.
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
        match result {
            Ok((result, notices)) => {
                notices.iter().for_each(|notice| self.report(notice));
                Some(result)
            }
            Err(fault) => {
                self.cx.fail(&fault);
                None
            }
        }
    }

    fn on_position(self: &Arc<Self>, from: NodeId, answer: &SignedPosition) {
        let (applied, tables) = (self.replica.applied_index(), self.cx.tables());
        let Ok(voters) = self.electorate().or_stop(&self.cx) else { return };
        let highest = self.with_lease(|lease, now| {
            lease.set_voters(voters);
            let notices = lease.answer(now, from, answer, applied, &tables)?;
            Ok((lease.highest(from), notices))
        });
        let Some(highest) = highest.flatten() else { return };
        match PeerBoots::new(self.cx.store.clone()).note(&highest, &self.notes, (self.cx.boot_ms(), false)) {
            Ok(true) => self.sync_soon(),
            Ok(false) => {}
            Err(fault) => drop(self.cx.fail(&fault)),
        }
    }

    /// Takes a position of a barrier, whose signature was checked: whether the word of its node counts. Then it is noted, durably, so
    /// that a node which goes back behind it is found. None when the store fails.
    pub(super) async fn record_position(self: &Arc<Self>, signed: &SignedPosition) -> Option<bool> {
        let counts = self.with_lease(|lease, _| Ok(lease.compare_one(signed)))?;
        if counts && signed.position.node != self.cx.me {
            let boots = PeerBoots::new(self.cx.store.clone());
            boots.note(&signed.position, &self.notes, (self.cx.boot_ms(), true)).or_stop(&self.cx).ok()?;
            self.cx.store.sync().await.or_stop(&self.cx).ok()?;
        }
        Some(counts)
    }

    /// Who signed two histories: nothing that they say counts.
    pub(crate) fn equivocators(&self) -> BTreeSet<NodeId> {
        lock(&self.lease).liars()
    }

    fn report(self: &Arc<Self>, notice: &Notice) {
        match notice {
            Notice::Equivocates(proof) => {
                let (peer, index) = (self.members.name_of(proof.node()), proof.index());
                self.cx.counters.blame.count(proof.node());
                tracing::error!(%peer, index, "excluding equivocating voter: it signed two histories");
                if let Err(fault) = self.store_proof(proof) {
                    self.cx.fail(&fault);
                }
                self.broadcast_proof(proof);
            }
            Notice::Differs { node, index, theirs, ours } => {
                let peer = self.members.name_of(*node);
                tracing::error!(%peer, index, %theirs, %ours, "fork detected: voter is on another history");
            }
            Notice::Ahead { node, index } => {
                let peer = self.members.name_of(*node);
                tracing::error!(%peer, index, "voter claims to be ahead, but the others confirm that this node is current");
            }
            Notice::Forged { node } => {
                let peer = self.members.name_of(*node);
                tracing::error!(%peer, "peer relayed a log position that the voter did not sign");
            }
        }
    }

    fn store_proof(self: &Arc<Self>, proof: &Equivocation) -> Result<(), StoreFault> {
        let mut batch = Batch::default();
        batch.put(Column::Private, private::equivocation(proof.node()), encode(proof));
        self.cx.store.write(batch)?;
        self.sync_soon();
        Ok(())
    }

    /// Everybody is to know at the same time: a leader that some leave and others follow would leave the first ones behind.
    fn broadcast_proof(self: &Arc<Self>, proof: &Equivocation) {
        let question = Question { nonce: self.cx.new_nonce(), at_least: 0, seen: vec![proof.first, proof.second] };
        let call = encode(&WorkCall::Position(question));
        for node in self.members.others() {
            let (this, call) = (Arc::clone(self), call.clone());
            // Where the other is does not matter here.
            P::spawn(async move { drop(this.peers.call_encoded(node, call, ANSWER).await) });
        }
    }

    fn sync_soon(self: &Arc<Self>) {
        let (this, synced) = (Arc::clone(self), self.cx.store.sync());
        P::spawn(async move {
            if let Err(fault) = synced.await {
                this.cx.fail(&fault);
            }
        });
    }

    /// An entry was applied here, or a checkpoint in the place of many.
    pub(crate) fn on_applied(self: &Arc<Self>, index: u64, entry: Option<(&Outcome, Option<RequestName>)>) {
        self.check_ready();
        let tables = self.cx.tables();
        // Answers that waited for this entry were given by the voters from before it: they prove nothing about a later state.
        let is_other = entry.is_none_or(|(outcome, _)| matches!(outcome, Outcome::MembershipChanged { .. }));
        let voters = if is_other { self.electorate().map(Some) } else { Ok(None) };
        self.with_lease(|lease, now| {
            if let Some(voters) = voters? {
                lease.set_voters(voters);
            }
            Ok(((), lease.applied(now, Some(index), &tables)?))
        });
        let settled = {
            let mut withdrawn = lock(&self.withdrawn);
            let may_be_there = |client: &PublicKey, id: &RequestId| match entry {
                Some((_, recorded)) => recorded == Some((*client, *id)),
                None => true,
            };
            if withdrawn.is_empty() { Ok(false) } else { withdrawn.settle(&tables, self.cx.now_ms(), may_be_there) }
        };
        let measured = match entry {
            Some((Outcome::Activated { key, .. } | Outcome::PolicyChanged { key }, _)) => {
                self.cx.key_record(key).and_then(|record| record.map_or(Ok(()), |key| self.track_key(&key)))
            }
            // After a checkpoint everything is looked at.
            Some(_) | None => Ok(()),
        };
        match settled.and_then(|settled| measured.map(|()| settled)) {
            Ok(true) => self.wake_waiters(),
            Ok(false) => {}
            Err(fault) => drop(self.cx.fail(&fault)),
        }
    }

    /// A staleness that was raised counts after the next start: until then this node asks more often than it must.
    fn track_key(&self, key: &KeyRecord) -> Result<(), StoreFault> {
        let Some(current) = key.current else { return Ok(()) };
        let version: Option<VersionRecord> = read(&self.cx.tables(), &replicated::version(&key.id, current))?;
        if version.is_some_and(|version| version.roster.contains(&self.cx.me)) {
            self.track_staleness(key);
        }
        Ok(())
    }

    /// This node has to be as fresh as a key of which it holds a share demands.
    pub(crate) fn track_staleness(&self, key: &KeyRecord) {
        self.smallest.fetch_min(key.policy.max_staleness_ms.into(), Ordering::Relaxed);
    }

    /// After a start this node says where it is once it has applied its log to the end, or is fresh without its own word.
    fn check_ready(self: &Arc<Self>) -> bool {
        if self.ready.load(Ordering::Relaxed) {
            return true;
        }
        let applied = self.replica.applied_index();
        // Who says two things of one index is a liar to everybody.
        if applied.is_none_or(|applied| applied < self.said) {
            return false;
        }
        // The end may have been cut off since: then what is left is the end.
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

    /// Answers a peer that asks where this node is.
    ///
    /// # Errors
    /// `not_fresh` right after a start, `too_large`.
    pub(crate) async fn answer_position(
        self: &Arc<Self>,
        from: NodeId,
        question: Question,
    ) -> Result<SignedPosition, Refusal> {
        if question.seen.len() > limits::POSITIONS_TOLD {
            return Err(Refusal::new(ErrorCode::TooLarge, "a question that tells of more positions than there can be"));
        }
        let (applied, tables) = (self.replica.applied_index(), self.cx.tables());
        self.with_lease(|lease, now| Ok(((), lease.compare(now, from, &question.seen, applied, &tables)?)));
        if question.at_least > 0 {
            self.replica.wait_applied(question.at_least, AT_LEAST).await;
        }
        self.own_position(question.nonce).await
    }

    /// Where this node is, signed, and durable before it is signed.
    ///
    /// # Errors
    /// `not_fresh` right after a start.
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

    /// Index, root and membership of one view of the tables: the three must belong together.
    fn position(&self, nonce: [u8; 16]) -> Result<Option<Position>, StoreFault> {
        let Some(applied) = self.replica.applied_index() else { return Ok(None) };
        let view = self.cx.store.view();
        let mut after = applied.checked_sub(1).map_or_else(Vec::new, replicated::root);
        let mut newest = None;
        // The view may be a little ahead of what the core was told.
        while let Some((key, value)) = view.scan(replicated::ROOTS, &after, 256)?.pop() {
            let index = key.get(1..).and_then(|index| index.try_into().ok()).map(u64::from_be_bytes);
            newest = index.zip(Some(decode(&value)?));
            after = key;
        }
        let membership = records::cluster(&view)?.membership;
        let (node, boot) = (self.cx.me, self.cx.boot);
        Ok(newest.map(|(applied, head)| Position { node, boot, nonce, applied, head, membership }))
    }

    /// The evidence so far. To be taken before the state is read that is to be acted on.
    pub(crate) fn evidence(&self) -> Option<Evidence> {
        lock(&self.lease).evidence()
    }

    /// The highest index that a node is known to have applied.
    pub(super) fn known_position(&self, node: NodeId) -> Option<u64> {
        lock(&self.lease).highest(node).map(|position| position.applied)
    }

    fn is_fresh_for(&self, body: &RequestBody, staleness_ms: u64) -> bool {
        let now = self.cx.boot_ms();
        self.evidence().is_some_and(|evidence| evidence.fresh(now, staleness_ms).is_some())
            && !lock(&self.withdrawn).hit(body, self.cx.now_ms())
    }

    /// Waits for a moment until this node is fresh for a request, where it is not. Whether it is then the decision says.
    pub(crate) async fn await_fresh(&self, request: &VerifiedRequest) {
        let body = request.body();
        if self.staleness_ms().is_some_and(|smallest| self.is_fresh_for(body, smallest)) {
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
        let _ = P::timeout(PATIENCE, wait).await;
    }

    /// Refuses what a request that is on its way to the log takes away.
    ///
    /// # Errors
    /// `not_fresh`.
    pub(crate) fn check_withdrawn(&self, body: &RequestBody) -> Result<(), Refusal> {
        if !lock(&self.withdrawn).hit(body, self.cx.now_ms()) {
            return Ok(());
        }
        let message = format!("{} waits for a request that takes this right away", self.members.name_of(self.cx.me));
        Err(Refusal::new(ErrorCode::NotFresh, message))
    }

    /// Why this node is not fresh, in numbers.
    pub(crate) fn not_fresh(&self, staleness_ms: u64) -> Refusal {
        let now = self.cx.boot_ms();
        let (tally, needed) = {
            let lease = lock(&self.lease);
            (lease.tally(now, staleness_ms), lease.needed())
        };
        let ahead: Vec<String> = tally.ahead.iter().map(|node| self.members.name_of(*node)).collect();
        let behind = if ahead.is_empty() { String::new() } else { format!("; it is behind {}", ahead.join(", ")) };
        let (answered, me) = (tally.counted.len(), self.members.name_of(self.cx.me));
        let message = format!("{me} is not fresh: {answered} of {needed} needed voters find its state current{behind}");
        Refusal::new(ErrorCode::NotFresh, message)
            .with("answered", Detail::Number(answered as u64))
            .with("needed", Detail::Number(needed as u64))
            .with("ahead", Detail::List(ahead))
    }

    /// The lease as clients are shown it.
    pub(crate) fn view(&self) -> LeaseView {
        let now = self.cx.boot_ms();
        lock(&self.lease).view(now, self.staleness_ms())
    }

    /// Takes a request that is on its way to the log: if it is good, this node does not act on the right until its own state
    /// holds what became of the request, or it has expired. False when it takes nothing away that anybody uses now.
    ///
    /// # Errors
    /// Why it is not good.
    pub(crate) fn withhold(&self, request: &SignedRequest) -> Result<bool, Refusal> {
        let (tables, now_ms) = (self.cx.tables(), self.cx.now_ms());
        let checked = Subject::withdrawn_by(&tables, &self.cx.cluster, now_ms, request).or_stop(&self.cx)?;
        let Some((verified, subject)) = checked? else { return Ok(false) };
        let mut withdrawn = lock(&self.withdrawn);
        withdrawn.note(&verified, subject);
        // It may have been applied here already.
        let body = verified.body();
        let noted = |client: &PublicKey, id: &RequestId| (*client, *id) == (body.client, body.request_id);
        withdrawn.settle(&tables, now_ms, noted).or_stop(&self.cx)?;
        Ok(true)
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
        Some(self.smallest.load(Ordering::Relaxed)).filter(|smallest| *smallest != NO_KEY)
    }

    /// The polling period: three polls fit into the shortest lease.
    fn period(&self) -> Duration {
        let staleness_ms = self.staleness_ms().unwrap_or(limits::STALENESS_MS.into());
        Duration::from_millis(staleness_ms / 3).max(GAP)
    }
}

//! This node as a holder: it authorises each request itself before a signature share leaves.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use symbolon_protocol::audit::Statement;
use symbolon_protocol::blame::{Blame, BlameRecord};
use symbolon_protocol::certificate::{CertificateCore, Ready};
use symbolon_protocol::contribute::{Permit, Standing};
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::{Epoch, KeyId, KeyVersion, NodeId, SigningSession};
use symbolon_protocol::limits;
use symbolon_protocol::limits::LOT_PAIRS_OPEN;
use symbolon_protocol::request::{Purpose, SignedRequest, VerifiedRequest};
use symbolon_protocol::schema::{replicated, replicated as schema};
use symbolon_protocol::sign::arithmetic::{Backend, Commitment};
use symbolon_protocol::sign::coordinator::Answer;
use symbolon_protocol::sign::holder::{Context, Holder, Lookup, Met, SignRefusal, Taken};
use symbolon_protocol::sign::lot::{Drawn, Lot, Making};
use symbolon_protocol::sign::meter::{Meter, Numbered};
use symbolon_protocol::sign::{CheckedSigners, Commitments, HolderShare, KeyGroup, OneRound, Round1, Round2, Shares};
use symbolon_protocol::state::records::{KeyRecord, VersionRecord};
use symbolon_protocol::state::{Serials, records, serials_of};
use symbolon_protocol::table::read;

use super::StatementCheck;
use super::arrivals::Arrivals;
use super::blames::Blames;
use super::keys::{KeyCache, LoadedKey};
use super::recorder::UsageRecorder;
use super::shares::ShareStore;
use crate::core::consensus::Consensus;
use crate::core::consensus::lease::LeaseKeeper;
use crate::core::consensus::members::Members;
use crate::core::consensus::replica::Replica;
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::lock;
use crate::core::types::{Platform, REST, Surroundings};

/// Clients and keys whose standing is remembered.
const STANDINGS: usize = 65_536;
/// How long a holder catches up that has not heard of the serials of a package.
const CATCH_UP: Duration = Duration::from_millis(800);
/// Statements of events count under this in the place of the log key: however many are asked for, checkpoints are signed.
const EVENTS: KeyId = KeyId::from_bytes([0; 32]);
/// In so many steps at most a lot is made.
const STEPS: usize = 64;

/// By client and key: the generation of what it rests on when it was looked up, and what was found.
type Standings = BTreeMap<([u8; 32], Option<KeyId>), (u64, Arc<Standing>)>;

/// Answers the signing rounds of coordinators, including the one on this node.
pub(crate) struct Signer<P: Platform> {
    cx: Arc<NodeContext<P>>,
    members: Arc<Members<P>>,
    replica: Arc<Replica<P>>,
    lease: Arc<LeaseKeeper<P>>,
    usage: Arc<UsageRecorder<P>>,
    shares: Arc<ShareStore<P>>,
    keys: Arc<KeyCache>,
    blames: Arc<Blames<P::Store>>,
    statements: Arc<dyn StatementCheck>,
    backend: Backend,
    arrivals: Arrivals,
    holder: Mutex<Holder>,
    standings: Mutex<Standings>,
    meter: Mutex<Meter>,
    /// The applied index at start-up. Serials given before it may have been used, and are refused.
    since: u64,
}

impl<P: Platform> Signer<P> {
    pub(super) fn new(
        consensus: &Consensus<P>,
        usage: &Arc<UsageRecorder<P>>,
        shares: &Arc<ShareStore<P>>,
        keys: &Arc<KeyCache>,
        blames: &Arc<Blames<P::Store>>,
        statements: Arc<dyn StatementCheck>,
        backend: Backend,
    ) -> Arc<Self> {
        Arc::new(Self {
            cx: Arc::clone(&consensus.cx),
            members: Arc::clone(&consensus.members),
            replica: Arc::clone(&consensus.replica),
            lease: Arc::clone(&consensus.lease),
            usage: Arc::clone(usage),
            shares: Arc::clone(shares),
            keys: Arc::clone(keys),
            blames: Arc::clone(blames),
            statements,
            backend,
            arrivals: Arrivals::new(consensus.cx.cluster),
            holder: Mutex::new(Holder::new(consensus.cx.boot)),
            standings: Mutex::default(),
            meter: Mutex::default(),
            since: consensus.replica.applied_index().unwrap_or(0),
        })
    }

    /// The key of a certificate core, decoded once per state of the cluster.
    pub(super) fn loaded(&self, core: &CertificateCore) -> Result<Arc<LoadedKey>, Refusal> {
        let known = self.keys.get(&core.key);
        if let Some(known) = known.filter(|known| known.core == *core) {
            return Ok(known);
        }
        let group = Arc::new(KeyGroup::with_backend(core, self.backend)?);
        let share = self.own_share(core, &group);
        // Nonces that were made ahead for earlier shares are of no use any more.
        lock(&self.holder).shares_changed(core);
        let members = core.roster.iter().filter_map(|node| Some((*node, self.members.key_of(*node)?))).collect();
        let loaded = Arc::new(LoadedKey { core: core.clone(), group, members: Arc::new(members), share });
        self.keys.insert(Arc::clone(&loaded));
        Ok(loaded)
    }

    /// A share that is damaged keeps this node from signing, not from coordinating, and the others give it another one.
    fn own_share(&self, core: &CertificateCore, group: &Arc<KeyGroup>) -> Result<Arc<HolderShare>, Refusal> {
        if !core.holders.contains(&self.cx.me) {
            return Err(self.holds_nothing(core));
        }
        let secret = self.shares.read(core).inspect_err(|refusal| {
            tracing::error!(key = %core.name, %refusal, "this node cannot sign");
            self.shares.note_need(core.key, core.version);
            self.cx.wake.notify_one();
        })?;
        Ok(Arc::new(HolderShare::of_group(self.cx.me, secret, Arc::clone(group))?))
    }

    /// What the state says of a request's client and key; looked up again when an entry changed what it rests on.
    pub(super) fn standing(&self, request: &VerifiedRequest) -> Result<Arc<Standing>, Refusal> {
        let body = request.body();
        let name = (*body.client.as_bytes(), body.key);
        let generation = self.cx.generation.of(body.key);
        if let Some((_, known)) = lock(&self.standings).get(&name).filter(|(of, _)| *of == generation) {
            return Ok(Arc::clone(known));
        }
        let standing = Arc::new(Standing::of(&self.cx.tables(), request).or_stop(&self.cx)??);
        let mut standings = lock(&self.standings);
        if standings.len() >= STANDINGS {
            standings.clear();
        }
        standings.insert(name, (generation, Arc::clone(&standing)));
        Ok(standing)
    }

    /// The one decision, by this node's own state, as long as that is current.
    fn permit(&self, request: &VerifiedRequest) -> Result<Permit, Refusal> {
        // Taken before the state is read: what is read is at least as new as what the evidence proves.
        let evidence = self.lease.evidence();
        let standing = self.standing(request)?;
        let clocks = self.replica.clocks()?;
        self.lease.check_withdrawn(request.body())?;
        self.statements.check(request.body())?;
        let staleness_ms = standing.staleness_ms();
        let fresh = || {
            let fresh = evidence.and_then(|evidence| evidence.fresh(self.cx.boot_ms(), staleness_ms));
            fresh.ok_or_else(|| self.lease.not_fresh(staleness_ms))
        };
        standing.may_contribute(self.cx.me, clocks, request, fresh)
    }

    /// Round 1 as a holder.
    pub(crate) async fn sign_round1(&self, coordinator: NodeId, round1: Arc<Round1>) -> Result<Commitments, Refusal> {
        let verified = Arc::new(self.arrivals.verify(&round1.request).await?);
        self.lease.await_fresh(&verified).await;
        self.await_serials(coordinator, &verified, round1.session).await;
        self.commit_or_log(coordinator, &round1, &verified)
    }

    fn commit_or_log(
        &self,
        coordinator: NodeId,
        round1: &Arc<Round1>,
        verified: &Arc<VerifiedRequest>,
    ) -> Result<Commitments, Refusal> {
        let result = self.commit_nonces(coordinator, round1, verified);
        if result.is_err() {
            self.cx.counters.share(&result);
        }
        if let Err(refusal) = &result {
            self.usage.log_refusal(coordinator, &round1.request, verified, refusal)?;
        }
        result
    }

    fn commit_nonces(
        &self,
        coordinator: NodeId,
        round1: &Arc<Round1>,
        verified: &Arc<VerifiedRequest>,
    ) -> Result<Commitments, Refusal> {
        self.usage.log().check_replay(verified.body(), &round1.request)?;
        let permit = self.permit(verified)?;
        self.admits_use(coordinator, &permit, verified, round1.session)?;
        let key = self.loaded(permit.core())?;
        let share = key.share.as_ref().map_err(Clone::clone)?;
        let context =
            Context { now_ms: self.cx.now_ms(), coordinator, permit: &permit, share, identity: &self.cx.identity };
        lock(&self.holder).round1(&context, round1, verified, &mut self.cx.surroundings.rng())
    }

    fn holds_nothing(&self, core: &CertificateCore) -> Refusal {
        let message = format!("{} holds no share of key `{}`", self.members.name_of(self.cx.me), core.name);
        Refusal::new(ErrorCode::EpochChanged, message)
    }

    /// Round 2 as a holder, asked by a peer.
    pub(crate) async fn sign_round2(&self, coordinator: NodeId, round2: Arc<Round2>) -> Result<Shares, Refusal> {
        let _signing = self.cx.counters.signing_open.enter();
        self.finish_signing(coordinator, round2, None).await
    }

    pub(super) async fn finish_signing(
        &self,
        coordinator: NodeId,
        round2: Arc<Round2>,
        checked: Option<Arc<CheckedSigners>>,
    ) -> Result<Shares, Refusal> {
        let result = self.give_shares(coordinator, round2, checked).await;
        self.cx.counters.share(&result);
        result
    }

    async fn give_shares(
        &self,
        coordinator: NodeId,
        round2: Arc<Round2>,
        checked: Option<Arc<CheckedSigners>>,
    ) -> Result<Shares, Refusal> {
        let now_ms = self.cx.now_ms();
        let verified = lock(&self.holder).request_of(coordinator, round2.session, now_ms).cloned();
        let Some(verified) = verified else {
            return Err(Refusal::new(ErrorCode::DeadlineExceeded, "the nonces of this session are gone"));
        };
        self.lease.await_fresh(&verified).await;
        let permit = self.permit(&verified)?;
        let key = self.loaded(permit.core())?;
        let share = key.share.as_ref().map_err(Clone::clone)?;
        let context = Context { now_ms, coordinator, permit: &permit, share, identity: &self.cx.identity };
        let found = lock(&self.holder).lookup(&context, &round2);
        let pending = match found.map_err(|refused| self.alarmed(coordinator, &key, refused))? {
            Lookup::Answered(shares) => return Ok(shares),
            Lookup::Open(pending) => pending,
        };
        let signers = match checked {
            Some(checked) => checked,
            None => Arc::new(pending.check(share, &key.members, &round2)?),
        };
        self.usage.log().check_replay(verified.body(), signers.request())?;
        self.count_use(coordinator, &permit, &verified, signers.session())?;
        // From here on the nonces are gone, whatever happens.
        let taken = lock(&self.holder).take(&context, &signers);
        let taken = taken.map_err(|refused| self.alarmed(coordinator, &key, refused))?;
        self.complete(coordinator, &key, &verified, signers.request(), &permit, taken).await
    }

    /// What the coordinator is told; a second use of nonces is an alarm.
    fn alarmed(&self, coordinator: NodeId, key: &LoadedKey, refused: SignRefusal) -> Refusal {
        if refused.alarm {
            tracing::error!(peer = %coordinator, refusal = %refused.refusal, "peer attempted nonce reuse");
            self.keep_blames(key, refused.blames);
        }
        refused.refusal
    }

    /// Goes on with nonces that are out of the pool: the record on disk, the shares, and the decision once more.
    async fn complete(
        &self,
        coordinator: NodeId,
        key: &LoadedKey,
        verified: &VerifiedRequest,
        request: &SignedRequest,
        permit: &Permit,
        taken: Taken,
    ) -> Result<Shares, Refusal> {
        let core = &key.core;
        let share = key.share.as_ref().map_err(Clone::clone)?;
        self.usage.log_usage(coordinator, request, verified, None, Some(core))?;
        // The shares are computed while the disk writes. Nobody is given them before it has.
        let synced = self.usage.synced();
        let shares = taken.sign(share, (coordinator != self.cx.me).then_some(&self.cx.identity))?;
        synced.await.or_stop(&self.cx)?;
        // The state may have changed while the record was written: asked once more, right before the share leaves.
        self.lease.await_fresh(verified).await;
        // And for the version that they are of, by the same rule for the messages: both may be others since.
        if let Err(refusal) = self.permit(verified).and_then(|now| now.covers(permit)) {
            self.usage.log_usage(coordinator, request, verified, Some(&refusal), None)?;
            return Err(refusal);
        }
        // For repeats: what was refused now is not to be had by asking again.
        lock(&self.holder).keep(coordinator, &shares);
        tracing::debug!(request = %verified.body().request_id, key = %core.name, %coordinator, "releasing signature share");
        Ok(shares)
    }

    /// Makes a lot for a coordinator, with the share of this epoch.
    pub(crate) async fn nonce_batch(
        &self,
        coordinator: NodeId,
        (id, version, epoch): (KeyId, KeyVersion, Epoch),
        pairs: u16,
    ) -> Result<Lot, Refusal> {
        let key = self.preparable(&id)?;
        let share = key.share.as_ref().map_err(Clone::clone)?;
        if (key.core.version, key.core.epoch) != (version, epoch) {
            return Err(Refusal::new(ErrorCode::EpochChanged, "this node holds other shares of the key"));
        }
        let making = self.make_batch(coordinator, share, pairs.into()).await?;
        Ok(self.keep_batch(making, share))
    }

    /// Pairs of a lot that are made in one go; then signing has the processor. A request that comes alone is to wait for next to none. Where many
    /// do, turns are rare, and lots have to keep up with them.
    pub(super) fn step(&self, pairs: usize) -> usize {
        let open = usize::try_from(self.cx.counters.signing_open.get()).unwrap_or(usize::MAX);
        open.max(1).saturating_mul(2).max(pairs / STEPS)
    }

    async fn make_batch(&self, coordinator: NodeId, share: &HolderShare, pairs: usize) -> Result<Making, Refusal> {
        let mut rng = self.cx.surroundings.rng();
        let mut making = lock(&self.holder).begin_lot(coordinator, pairs, self.cx.now_ms())?;
        while making.go_on(share, self.step(pairs), &mut rng)? {
            P::sleep(REST).await;
        }
        Ok(making)
    }

    /// Keeps the nonces, and gives the commitments to them.
    fn keep_batch(&self, making: Making, share: &HolderShare) -> Lot {
        let lot = making.lot(share, &self.cx.identity, &self.cx.cluster);
        lock(&self.holder).keep_lot(making, share.group().core(), self.cx.now_ms());
        lot
    }

    /// The current version of a key for which nonces may be made ahead.
    fn preparable(&self, id: &KeyId) -> Result<Arc<LoadedKey>, Refusal> {
        let tables = self.cx.tables();
        let key: Option<KeyRecord> = read(&tables, &schema::key_record(id)).or_stop(&self.cx)?;
        let none = || Refusal::new(ErrorCode::NotFound, "this node knows of no such key");
        let key = key.ok_or_else(none)?;
        if key.policy.two_rounds {
            return Err(Refusal::new(ErrorCode::WrongState, "nonces for this key are made for each request"));
        }
        let current = schema::version(id, key.current.ok_or_else(none)?);
        let version: Option<VersionRecord> = read(&tables, &current).or_stop(&self.cx)?;
        self.loaded(version.as_ref().and_then(VersionRecord::core).ok_or_else(none)?)
    }

    /// Nonces of this node, made on the spot.
    pub(super) fn draw_own(&self, key: &LoadedKey, share: &HolderShare, messages: usize) -> Result<Drawn, Refusal> {
        let mut making = lock(&self.holder).begin_lot(self.cx.me, messages, self.cx.now_ms())?;
        making.go_on(share, messages, &mut self.cx.surroundings.rng())?;
        let drawn = making.drawn(share);
        lock(&self.holder).keep_lot(making, &key.core, self.cx.now_ms());
        Ok(drawn)
    }

    pub(super) async fn own_batch(&self, key: &LoadedKey, pairs: usize) -> Option<(Lot, Vec<Commitment>)> {
        // Half of the room is left to nonces that are made on the spot.
        let has_room = lock(&self.holder).pairs_for(self.cx.me) < LOT_PAIRS_OPEN / 2;
        let share = key.share.as_ref().ok().filter(|_| has_room)?;
        let making = self.make_batch(self.cx.me, share, pairs).await.ok()?;
        let commitments = making.commitments();
        Some((self.keep_batch(making, share), commitments))
    }

    /// The only round of a session, as a holder that is asked by a peer.
    pub(crate) async fn sign_one_round(&self, coordinator: NodeId, one: OneRound) -> Result<Shares, Refusal> {
        let _signing = self.cx.counters.signing_open.enter();
        let verified = Arc::new(self.arrivals.verify(&one.round1.request).await?);
        self.share_at_once(coordinator, &one, &verified, None).await
    }

    /// The same for this node's own coordinator, which has checked everything.
    pub(super) async fn share_at_once(
        &self,
        coordinator: NodeId,
        one: &OneRound,
        verified: &Arc<VerifiedRequest>,
        checked: Option<Arc<CheckedSigners>>,
    ) -> Result<Shares, Refusal> {
        self.lease.await_fresh(verified).await;
        let result = match self.take_drawn(coordinator, one, verified, checked) {
            Ok(Taking::Shares(shares)) => Ok(shares),
            Ok(Taking::Nonces(key, permit, taken)) => {
                self.complete(coordinator, &key, verified, &one.round1.request, &permit, taken).await
            }
            Err(refusal) => {
                self.usage.log_refusal(coordinator, &one.round1.request, verified, &refusal)?;
                Err(refusal)
            }
        };
        self.cx.counters.share(&result);
        result
    }

    fn take_drawn(
        &self,
        coordinator: NodeId,
        one: &OneRound,
        verified: &Arc<VerifiedRequest>,
        checked: Option<Arc<CheckedSigners>>,
    ) -> Result<Taking, Refusal> {
        self.usage.log().check_replay(verified.body(), &one.round1.request)?;
        let permit = self.permit(verified)?;
        permit.takes_lots()?;
        let key = self.loaded(permit.core())?;
        let share = key.share.as_ref().map_err(Clone::clone)?;
        let context =
            Context { now_ms: self.cx.now_ms(), coordinator, permit: &permit, share, identity: &self.cx.identity };
        let met = lock(&self.holder).meet(&context, one, verified);
        let own = match met.map_err(|refused| self.alarmed(coordinator, &key, refused))? {
            Met::Answered(shares) => return Ok(Taking::Shares(shares)),
            Met::Open(own) => own,
        };
        let signers = match checked {
            Some(checked) => {
                // The rule for messages may be another one since this node checked them as the coordinator.
                permit.content().admit(permit.core(), context.now_ms, &one.round1.messages)?;
                checked
            }
            None => Arc::new(Holder::check_one(&context, one, verified, own)?),
        };
        self.count_use(coordinator, &permit, verified, one.round1.session)?;
        // From here on the nonces are gone, whatever happens.
        let taken = lock(&self.holder).take_one(&context, &signers, verified);
        let taken = taken.map_err(|refused| self.alarmed(coordinator, &key, refused))?;
        Ok(Taking::Nonces(Arc::clone(&key), permit, taken))
    }

    /// Whether the limits of a key leave room for a request, in this session.
    fn admits_use(
        &self,
        coordinator: NodeId,
        permit: &Permit,
        verified: &VerifiedRequest,
        session: SigningSession,
    ) -> Result<(), Refusal> {
        let (limits, body, now_ms) = (permit.limits(), verified.body(), self.cx.now_ms());
        if let Some((key, rate)) = self.rate_of(coordinator, permit, verified)? {
            lock(&self.meter).admits((body.client, key), body.messages.len(), rate, now_ms)?;
        }
        if limits.uses.is_some() {
            let (used, given) = self.numbered(coordinator, permit, verified, session)?;
            lock(&self.meter).takes(&used, given.as_ref(), self.since)?;
        }
        Ok(())
    }

    /// The same right before nonces are used: from here on it counts.
    fn count_use(
        &self,
        coordinator: NodeId,
        permit: &Permit,
        verified: &VerifiedRequest,
        session: SigningSession,
    ) -> Result<(), Refusal> {
        let (limits, body, now_ms) = (permit.limits(), verified.body(), self.cx.now_ms());
        if limits.uses.is_some() {
            let (used, given) = self.numbered(coordinator, permit, verified, session)?;
            lock(&self.meter).spend(&used, given.as_ref(), self.since, now_ms)?;
        }
        if let Some((key, rate)) = self.rate_of(coordinator, permit, verified)? {
            lock(&self.meter).count((body.client, key), body.messages.len(), rate, now_ms)?;
        }
        Ok(())
    }

    /// Under which key and by which rate a request counts. Nobody who has seen it can use up what its client may have: that of a client
    /// counts once, and that of a member is taken from nobody else.
    fn rate_of(
        &self,
        coordinator: NodeId,
        permit: &Permit,
        verified: &VerifiedRequest,
    ) -> Result<Option<(KeyId, u32)>, Refusal> {
        let body = verified.body();
        if body.purpose != Purpose::Checkpoint {
            let rate = permit.limits().rate.filter(|_| !lock(&self.holder).has_served(&verified.digest()));
            return Ok(rate.map(|rate| (permit.key(), rate)));
        }
        if self.members.key_of(coordinator) != Some(body.client) {
            return Err(Refusal::new(ErrorCode::PermissionDenied, "a member coordinates its statements itself"));
        }
        let is_event = matches!(Statement::from_context(&body.context)?, Statement::Event { .. });
        Ok(Some((if is_event { EVENTS } else { permit.key() }, limits::STATEMENTS)))
    }

    fn numbered(
        &self,
        coordinator: NodeId,
        permit: &Permit,
        verified: &VerifiedRequest,
        session: SigningSession,
    ) -> Result<(Numbered, Option<Serials>), Refusal> {
        let (key, version, epoch) = (permit.key(), permit.version(), permit.epoch());
        let given = serials_of(&self.cx.tables(), &key, version, coordinator).or_stop(&self.cx)?;
        let given = given.zip(permit.limits().uses).map(|(given, most)| given.below(most));
        let (request, body) = (verified.digest(), verified.body());
        let (first, count, expires_ms) = (session.serial(), body.messages.len(), body.expires_ms);
        Ok((Numbered { key, version, epoch, coordinator, first, count, request, expires_ms }, given))
    }

    /// Catches up if this node has not heard of the serials that a coordinator uses: they may have been given a moment ago.
    async fn await_serials(&self, coordinator: NodeId, verified: &VerifiedRequest, session: SigningSession) {
        let Ok(standing) = self.standing(verified) else { return };
        let core = standing.core();
        if standing.limits().uses.is_none() {
            return;
        }
        let given = serials_of(&self.cx.tables(), &core.key, core.version, coordinator);
        let is_known = |given: Serials| (given.first..given.end()).contains(&session.serial());
        if !given.is_ok_and(|given| given.is_some_and(is_known)) {
            self.replica.catch_up(CATCH_UP).await;
        }
    }

    /// Round 1 of the holder beside the coordinator: the request was verified already, and its points are its own.
    pub(super) fn commit_here(&self, round1: &Arc<Round1>, verified: &Arc<VerifiedRequest>) -> Answer {
        let me = self.cx.me;
        let commitments = match self.commit_or_log(me, round1, verified) {
            Ok(commitments) => commitments,
            Err(refusal) => return Answer::Refused(refusal),
        };
        match lock(&self.holder).own_pairs(me, round1.session, self.cx.now_ms()) {
            Some(pairs) => Answer::Own(commitments, pairs),
            None => Answer::Commitments(commitments),
        }
    }

    /// Keeps blames whose evidence proves them.
    pub(super) fn keep_blames(&self, key: &LoadedKey, blames: impl IntoIterator<Item = Blame>) {
        for blame in blames {
            if !blame.verifies(&key.core, &key.members) {
                continue;
            }
            tracing::error!(peer = %blame.accused, kind = %blame.kind(), "obtained proof of a protocol violation");
            let ready = self.ready_of(&key.core, blame.accused);
            let record = BlameRecord { time_ms: self.cx.now_ms(), core: key.core.clone(), blame, ready };
            if let Err(fault) = self.blames.keep(&record) {
                self.cx.fail(&fault);
            }
        }
    }

    /// A holder's vote for the shares that sign.
    fn ready_of(&self, core: &CertificateCore, holder: NodeId) -> Option<Ready> {
        let (tables, row) = (self.cx.tables(), replicated::version(&core.key, core.version));
        let version: VersionRecord = read(&tables, &row).ok()??;
        let certificate = records::certificate(&tables, &core.key, &version).ok()??;
        if certificate.core == *core { certificate.ready.get(&holder).cloned() } else { None }
    }

    /// Verifies a request, in a batch with others that arrive at the same time.
    pub(super) async fn verify(&self, request: &SignedRequest) -> Result<VerifiedRequest, Refusal> {
        self.arrivals.verify(request).await
    }

    /// Wipes expired nonces.
    pub(super) fn expire_nonces(&self) {
        lock(&self.holder).expire(self.cx.now_ms());
    }
}

/// What a package of one round leads to.
enum Taking {
    /// The answer of before.
    Shares(Shares),
    /// Nonces that are out of the pool, and by whose leave.
    Nonces(Arc<LoadedKey>, Permit, Taken),
}

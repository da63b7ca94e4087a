//! How a signature comes about on this node: as a holder, which decides alone, and as a coordinator, which has no authority.

mod arrivals;
mod coordinate;
mod limits;
mod lots;
mod synced;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::type_config::TypeConfigExt as _;
use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::contribute::{Clocks, Permit, Standing};
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::NodeId;
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::request::{SignedRequest, VerifiedRequest};
use symbolon_protocol::sign::holder::{Context, Lookup, SignRefusal, Taken};
use symbolon_protocol::sign::{CheckedSigners, Commitments, HolderShare, KeyGroup, Round1, Round2, Shares};
use symbolon_protocol::state::records;

pub(crate) use self::arrivals::Arrivals;
pub use self::coordinate::Signed;
pub(crate) use self::limits::Limits;
pub(crate) use self::synced::Gathering;
use super::types::{DISK_RESERVE_BYTES, NodeTypes, Surroundings, Transport};
use super::usage::Decision;
use super::{Core, lock};
use crate::store::Store;

/// A key as the signing path needs it.
pub(crate) struct LoadedKey {
    core: CertificateCore,
    group: Arc<KeyGroup>,
    members: Arc<BTreeMap<NodeId, PublicKey>>,
    /// This node's share, or why it gives none.
    share: Result<Arc<HolderShare>, Refusal>,
}

/// Clients and keys whose standing is remembered.
const STANDINGS: usize = 65_536;

/// Keys that are kept decoded, about 4 KiB each.
const LOADED: usize = 16_384;

/// One of so many steps of the usage log is timed for all: the clock of a thread takes a system call.
const TIMED: u32 = 31;

/// Between two sweeps of nonces that nobody came back for.
const SWEEP: Duration = Duration::from_secs(5);

impl<C: NodeTypes, T: Transport, S: Store, E: Surroundings> Core<C, T, S, E> {
    /// The key of a certificate core, decoded once per state of the cluster.
    fn loaded(&self, core: &CertificateCore) -> Result<Arc<LoadedKey>, Refusal> {
        let known = lock(&self.0.keys).get(&core.key).cloned();
        if let Some(known) = known.filter(|known| known.core == *core) {
            return Ok(known);
        }
        let group = Arc::new(KeyGroup::with_backend(core, self.0.backend)?);
        let share = self.own_share(core, &group);
        // Nonces that were made ahead for earlier shares are of no use any more.
        lock(&self.0.holder).shares_changed(core);
        let members = core.roster.iter().filter_map(|node| Some((*node, self.member_key(*node)?))).collect();
        let loaded = Arc::new(LoadedKey { core: core.clone(), group, members: Arc::new(members), share });
        let mut keys = lock(&self.0.keys);
        if keys.len() >= LOADED {
            // Ids are random: the next one is any.
            let next = keys.range(core.key..).next().or_else(|| keys.first_key_value()).map(|(key, _)| *key);
            next.and_then(|key| keys.remove(&key));
        }
        keys.insert(core.key, Arc::clone(&loaded));
        Ok(loaded)
    }

    /// A share that is damaged keeps this node from signing, not from coordinating, and the others give it another one.
    fn own_share(&self, core: &CertificateCore, group: &Arc<KeyGroup>) -> Result<Arc<HolderShare>, Refusal> {
        if !core.holders.contains(&self.0.me) {
            return Err(self.holds_nothing(core));
        }
        let secret = self.read_share(core).inspect_err(|refusal| {
            tracing::error!(key = %core.name, %refusal, "this node cannot sign");
            self.note_need(core.key, core.version);
            self.0.wake.notify_one();
        })?;
        Ok(Arc::new(HolderShare::of_group(self.0.me, secret, Arc::clone(group))?))
    }

    /// What the state says of a request's client and key; looked up again when an entry changed what it rests on.
    fn standing(&self, request: &VerifiedRequest) -> Result<Arc<Standing>, Refusal> {
        let body = request.body();
        let name = (*body.client.as_bytes(), body.key);
        let generation = self.0.generation.of(body.key);
        if let Some((_, known)) = lock(&self.0.standings).get(&name).filter(|(of, _)| *of == generation) {
            return Ok(Arc::clone(known));
        }
        let standing = Arc::new(Standing::of(&self.tables(), request).map_err(|e| self.fail(&e))??);
        let mut standings = lock(&self.0.standings);
        if standings.len() >= STANDINGS {
            standings.clear();
        }
        standings.insert(name, (generation, Arc::clone(&standing)));
        Ok(standing)
    }

    /// State time is read once for each applied entry.
    pub(super) fn clocks(&self) -> Result<Clocks, Refusal> {
        let applied = self.applied_index();
        let (of, known_ms) = *lock(&self.0.state_time);
        let state_ms = if of == applied && known_ms > 0 {
            known_ms
        } else {
            let time_ms = records::cluster(&self.tables()).map_err(|e| self.fail(&e))?.time_ms;
            *lock(&self.0.state_time) = (applied, time_ms);
            time_ms
        };
        Ok(Clocks { now_ms: self.now_ms(), state_ms })
    }

    /// The one decision, by this node's own state, as long as that is current.
    fn permit(&self, request: &VerifiedRequest) -> Result<Permit, Refusal> {
        // Taken before the state is read: what is read is at least as new as what the evidence proves.
        let evidence = self.evidence();
        let standing = self.standing(request)?;
        let clocks = self.clocks()?;
        self.check_withdrawn(request.body())?;
        self.vouch(request.body())?;
        let staleness_ms = standing.staleness_ms();
        let fresh = || {
            let fresh = evidence.and_then(|evidence| evidence.fresh(self.boot_ms(), staleness_ms));
            fresh.ok_or_else(|| self.not_fresh(staleness_ms))
        };
        standing.may_contribute(self.0.me, clocks, request, fresh)
    }

    /// Round 1 as a holder.
    pub(crate) async fn sign_round1(&self, coordinator: NodeId, round1: Arc<Round1>) -> Result<Commitments, Refusal> {
        let verified = Arc::new(self.0.arrivals.verify(&round1.request).await?);
        self.await_fresh(&verified).await;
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
            self.0.counters.share(&result);
        }
        if let Err(refusal) = &result {
            self.log_refusal(coordinator, &round1.request, verified, refusal)?;
        }
        result
    }

    /// Refusals are logged too; they wait for nobody. A stranger's are not worth a place, whatever they are refused for. Nor is an old
    /// request: whoever saw it can send it again in its client's name.
    pub(super) fn log_refusal(
        &self,
        coordinator: NodeId,
        request: &SignedRequest,
        verified: &VerifiedRequest,
        refusal: &Refusal,
    ) -> Result<(), Refusal> {
        if refusal.code == ErrorCode::RequestExpired || self.client(verified)?.is_none() {
            return Ok(());
        }
        self.log_usage(coordinator, request, verified, Some(refusal), None)
    }

    fn commit_nonces(
        &self,
        coordinator: NodeId,
        round1: &Arc<Round1>,
        verified: &Arc<VerifiedRequest>,
    ) -> Result<Commitments, Refusal> {
        self.0.usage.check_replay(verified.body(), &round1.request)?;
        let permit = self.permit(verified)?;
        self.admits_use(coordinator, &permit, verified, round1.session)?;
        let key = self.loaded(permit.core())?;
        let share = key.share.as_ref().map_err(Clone::clone)?;
        let context =
            Context { now_ms: self.now_ms(), coordinator, permit: &permit, share, identity: &self.0.identity };
        lock(&self.0.holder).round1(&context, round1, verified, &mut self.0.surroundings.rng())
    }

    fn holds_nothing(&self, core: &CertificateCore) -> Refusal {
        let message = format!("{} holds no share of key `{}`", self.name_of(self.0.me), core.name);
        Refusal::new(ErrorCode::EpochChanged, message)
    }

    /// Round 2 as a holder, asked by a peer.
    pub(crate) async fn sign_round2(&self, coordinator: NodeId, round2: Arc<Round2>) -> Result<Shares, Refusal> {
        let _signing = self.0.counters.signing_open.enter();
        self.finish_signing(coordinator, round2, None).await
    }

    async fn finish_signing(
        &self,
        coordinator: NodeId,
        round2: Arc<Round2>,
        checked: Option<Arc<CheckedSigners>>,
    ) -> Result<Shares, Refusal> {
        let result = self.give_shares(coordinator, round2, checked).await;
        self.0.counters.share(&result);
        result
    }

    async fn give_shares(
        &self,
        coordinator: NodeId,
        round2: Arc<Round2>,
        checked: Option<Arc<CheckedSigners>>,
    ) -> Result<Shares, Refusal> {
        let now_ms = self.now_ms();
        let verified = lock(&self.0.holder).request_of(coordinator, round2.session, now_ms).cloned();
        let Some(verified) = verified else {
            return Err(Refusal::new(ErrorCode::DeadlineExceeded, "the nonces of this session are gone"));
        };
        self.await_fresh(&verified).await;
        let permit = self.permit(&verified)?;
        let key = self.loaded(permit.core())?;
        let share = key.share.as_ref().map_err(Clone::clone)?;
        let context = Context { now_ms, coordinator, permit: &permit, share, identity: &self.0.identity };
        let found = lock(&self.0.holder).lookup(&context, &round2);
        let pending = match found.map_err(|refused| self.alarmed(coordinator, &key, refused))? {
            Lookup::Answered(shares) => return Ok(shares),
            Lookup::Open(pending) => pending,
        };
        let signers = match checked {
            Some(checked) => checked,
            None => Arc::new(pending.check(share, &key.members, &round2)?),
        };
        self.0.usage.check_replay(verified.body(), signers.request())?;
        self.count_use(coordinator, &permit, &verified, signers.session())?;
        // From here on the nonces are gone, whatever happens.
        let taken = lock(&self.0.holder).take(&context, &signers);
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
        self.log_usage(coordinator, request, verified, None, Some(core))?;
        // The shares are computed while the disk writes. Nobody is given them before it has.
        let synced = self.synced();
        let shares = taken.sign(share, (coordinator != self.0.me).then_some(&*self.0.identity))?;
        synced.await.map_err(|e| self.fail(&e))?;
        // The state may have changed while the record was written: asked once more, right before the share leaves.
        self.await_fresh(verified).await;
        // And for the version that they are of, by the same rule for the messages: both may be others since.
        if let Err(refusal) = self.permit(verified).and_then(|now| now.covers(permit)) {
            self.log_usage(coordinator, request, verified, Some(&refusal), None)?;
            return Err(refusal);
        }
        // For repeats: what was refused now is not to be had by asking again.
        lock(&self.0.holder).keep(coordinator, &shares);
        tracing::debug!(request = %verified.body().request_id, key = %core.name, %coordinator, "releasing signature share");
        Ok(shares)
    }

    /// A refusal is written at once, what was granted by [`Core::synced`].
    pub(crate) fn log_usage(
        &self,
        coordinator: NodeId,
        request: &SignedRequest,
        verified: &VerifiedRequest,
        refused: Option<&Refusal>,
        core: Option<&CertificateCore>,
    ) -> Result<(), Refusal> {
        if self.0.surroundings.disk_free() < DISK_RESERVE_BYTES {
            // A share needs its record; a refusal can do without.
            let full = || {
                format!(
                    "the disk of {} is nearly full: it gives no shares until there is room",
                    self.name_of(self.0.me)
                )
            };
            return refused.map(|_| ()).ok_or_else(|| Refusal::new(ErrorCode::StorageFailed, full()));
        }
        let used = core.map(|core| (core.key, (core.version, core.epoch)));
        let decision = Decision { now_ms: self.now_ms(), request, coordinator, refused, used };
        if refused.is_some() {
            return self.0.usage.append(verified.body(), &decision).map_err(|e| self.fail(&e))?;
        }
        self.timed(|| self.0.usage.add(verified.body(), &decision))
    }

    /// Does something for the usage log, and counts the processor time.
    fn timed<R>(&self, work: impl FnOnce() -> R) -> R {
        let (counters, clock) = (&self.0.counters, || self.0.surroundings.thread_time());
        let begun = counters.usage_steps.fetch_add(1, Ordering::Relaxed).is_multiple_of(TIMED.into()).then(clock);
        let done = work();
        if let Some(begun) = begun {
            let took = clock().saturating_sub(begun).saturating_mul(TIMED);
            counters.usage_ns.fetch_add(u64::try_from(took.as_nanos()).unwrap_or(0), Ordering::Relaxed);
        }
        done
    }

    /// Wipes nonces that nobody came back for, and forgets commitments that nobody wanted.
    pub(crate) async fn sweep_nonces(self) {
        loop {
            C::sleep(SWEEP).await;
            lock(&self.0.holder).expire(self.now_ms());
            lock(&self.0.stock).expire(self.now_ms());
        }
    }
}

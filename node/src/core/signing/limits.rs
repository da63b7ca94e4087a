//! Limits on how much a key is used (`docs/spec/rules.md`): what this node counts as a holder, and serials that it has as a coordinator.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use symbolon_protocol::audit::Statement;
use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::contribute::Permit;
use symbolon_protocol::entry::{Payload, SerialsWanted};
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::{Epoch, KeyId, KeyVersion, NodeId, SigningSession};
use symbolon_protocol::identity::Domain;
use symbolon_protocol::limits;
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::request::{Purpose, VerifiedRequest};
use symbolon_protocol::sign::meter::{Meter, Numbered};
use symbolon_protocol::state::{Serials, serials_of};
use tokio::sync::{OwnedRwLockReadGuard, RwLock};

use crate::core::types::{NodeTypes, Surroundings, Transport};
use crate::core::{Core, lock};
use crate::store::Store;

/// How long it may take to get serials.
const SERIALS: Duration = Duration::from_secs(3);
/// Blocks that a request may wait for, while others use them up.
const BLOCKS: usize = 4;
/// How long a holder catches up that has not heard of the serials of a package.
const CATCH_UP: Duration = Duration::from_millis(800);

/// Statements of events count under this in the place of the log key: however many are asked for, checkpoints are signed.
const EVENTS: KeyId = KeyId::from_bytes([0; 32]);

/// What is counted here.
#[derive(Default)]
pub(crate) struct Limits {
    /// The last entry that was applied when this node started. Which serials it saw before, it has forgotten. They were given by then: no
    /// share left before its usage record was synced, and the tables with it.
    since: u64,
    /// As a holder.
    meter: Mutex<Meter>,
    /// As a coordinator: what clients took serials for. Holders count too late for that.
    asked: Mutex<Meter>,
    /// Serials that this node may still use as a coordinator.
    stock: Mutex<BTreeMap<KeyId, Arc<Stock>>>,
}

impl Limits {
    /// Of a node that starts with this entry applied.
    pub(crate) fn after(applied: Option<u64>) -> Self {
        Self { since: applied.unwrap_or(0), ..Self::default() }
    }
}

/// The block of serials for a key. Holders take those of the newest one only, so another is asked for when nobody uses this one.
#[derive(Default)]
struct Stock {
    left: Mutex<Option<Left>>,
    using: Arc<RwLock<()>>,
}

/// What is left of a block.
struct Left {
    version: KeyVersion,
    next: u64,
    end: u64,
    epoch: Epoch,
}

/// Serials of a request that is under way.
pub(super) struct Taken {
    /// The shares that they are for.
    pub(super) of: (KeyVersion, Epoch),
    /// The first of them.
    pub(super) first: u64,
    _using: OwnedRwLockReadGuard<()>,
}

impl<C: NodeTypes, T: Transport, S: Store, E: Surroundings> Core<C, T, S, E> {
    /// Whether the limits of a key leave room for a request, in this session.
    pub(super) fn admits_use(
        &self,
        coordinator: NodeId,
        permit: &Permit,
        verified: &VerifiedRequest,
        session: SigningSession,
    ) -> Result<(), Refusal> {
        let (limits, body, now_ms) = (permit.limits(), verified.body(), self.now_ms());
        if let Some((key, rate)) = self.rate_of(coordinator, permit, verified)? {
            lock(&self.0.limits.meter).admits((body.client, key), body.messages.len(), rate, now_ms)?;
        }
        if limits.uses.is_some() {
            let (used, given) = self.numbered(coordinator, permit, verified, session)?;
            lock(&self.0.limits.meter).takes(&used, given.as_ref(), self.0.limits.since)?;
        }
        Ok(())
    }

    /// The same right before nonces are used: from here on it counts.
    pub(super) fn count_use(
        &self,
        coordinator: NodeId,
        permit: &Permit,
        verified: &VerifiedRequest,
        session: SigningSession,
    ) -> Result<(), Refusal> {
        let (limits, body, now_ms) = (permit.limits(), verified.body(), self.now_ms());
        if limits.uses.is_some() {
            let (used, given) = self.numbered(coordinator, permit, verified, session)?;
            lock(&self.0.limits.meter).spend(&used, given.as_ref(), self.0.limits.since, now_ms)?;
        }
        if let Some((key, rate)) = self.rate_of(coordinator, permit, verified)? {
            lock(&self.0.limits.meter).count((body.client, key), body.messages.len(), rate, now_ms)?;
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
            let rate = permit.limits().rate.filter(|_| !lock(&self.0.holder).has_served(&verified.digest()));
            return Ok(rate.map(|rate| (permit.key(), rate)));
        }
        if self.member_key(coordinator) != Some(body.client) {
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
        let given = serials_of(&self.tables(), &key, version, coordinator).map_err(|e| self.fail(&e))?;
        let given = given.zip(permit.limits().uses).map(|(given, most)| given.below(most));
        let (request, body) = (verified.digest(), verified.body());
        let (first, count, expires_ms) = (session.serial(), body.messages.len(), body.expires_ms);
        Ok((Numbered { key, version, epoch, coordinator, first, count, request, expires_ms }, given))
    }

    /// Catches up if this node has not heard of the serials that a coordinator uses: they may have been given a moment ago.
    pub(super) async fn await_serials(&self, coordinator: NodeId, verified: &VerifiedRequest, session: SigningSession) {
        let Ok(standing) = self.standing(verified) else { return };
        let core = standing.core();
        if standing.limits().uses.is_none() {
            return;
        }
        let given = serials_of(&self.tables(), &core.key, core.version, coordinator);
        let is_known = |given: Serials| (given.first..given.end()).contains(&session.serial());
        if !given.is_ok_and(|given| given.is_some_and(is_known)) {
            self.catch_up(CATCH_UP).await;
        }
    }

    /// Counts a request before it takes serials: who is over the rate must not use them up.
    pub(super) fn count_asked(&self, key: KeyId, verified: &VerifiedRequest, rate: u32) -> Result<(), Refusal> {
        let body = verified.body();
        lock(&self.0.limits.asked).count((body.client, key), body.messages.len(), rate, self.now_ms())
    }

    /// Serials for the signatures of a request that this node coordinates.
    pub(super) async fn take_serials(&self, core: &CertificateCore, count: usize) -> Result<Taken, Refusal> {
        let stock = Arc::clone(lock(&self.0.limits.stock).entry(core.key).or_default());
        for _ in 0..BLOCKS {
            let using = Arc::clone(&stock.using).read_owned().await;
            if let Some(first) = stock.take(core, count) {
                return Ok(Taken { of: (core.version, core.epoch), first, _using: using });
            }
            drop(using);
            let _alone = stock.using.write().await;
            // Somebody else may have got some meanwhile.
            if !stock.has(core, count) {
                let given = self.get_serials(core, count).await?;
                let (version, next, end, epoch) = (core.version, given.first, given.end(), given.epoch);
                *lock(&stock.left) = Some(Left { version, next, end, epoch });
            }
        }
        let message = format!("serials of key `{}` are used faster than they are given", core.name);
        Err(Refusal::new(ErrorCode::Overloaded, message))
    }

    /// Has the next block ordered.
    async fn get_serials(&self, core: &CertificateCore, count: usize) -> Result<Serials, Refusal> {
        let (key, version, node) = (core.key, core.version, self.0.me);
        let given = || serials_of(&self.tables(), &key, version, node).map_err(|e| self.fail(&e));
        let before = given()?;
        let (end, least) = (before.map_or(0, |before| before.end()), u32::try_from(count).unwrap_or(u32::MAX));
        let payload = SerialsWanted::payload(&key, version, node, end, least);
        let signature = self.0.identity.sign(Domain::Serials, &self.0.cluster, &payload);
        let wanted = Payload::Serials(SerialsWanted { key, version, node, least, signature });
        // Whoever asks for signatures that there are no more of gets no place in the log.
        self.rehearse(&wanted)?;
        let (_, outcome) = self.propose(&wanted, SERIALS).await?;
        // When a leader was lost it may have been ordered twice, of which the second was refused.
        match (given()?.filter(|given| Some(given) != before.as_ref()), outcome) {
            (Some(given), _) => Ok(given),
            (None, Outcome::Refused(refusal)) => Err(refusal),
            (None, _) => {
                Err(Refusal::new(ErrorCode::NotFresh, "this node has not heard yet of the serials that it got"))
            }
        }
    }

    /// Forgets what is left of serials that holders do not take.
    pub(super) fn drop_serials(&self, core: &CertificateCore, refused: &Taken) {
        let stock = lock(&self.0.limits.stock).get(&core.key).cloned();
        if let Some(stock) = stock {
            lock(&stock.left).take_if(|left| (left.version, left.epoch) == refused.of);
        }
    }
}

impl Stock {
    fn has(&self, core: &CertificateCore, count: usize) -> bool {
        let left = lock(&self.left);
        left.as_ref().is_some_and(|left| left.after(core, count).is_some())
    }

    fn take(&self, core: &CertificateCore, count: usize) -> Option<u64> {
        let mut left = lock(&self.left);
        let left = left.as_mut()?;
        let next = left.after(core, count)?;
        Some(std::mem::replace(&mut left.next, next))
    }
}

impl Left {
    /// The next serial when so many are taken; none when there are too few, or they are for other shares.
    fn after(&self, core: &CertificateCore, count: usize) -> Option<u64> {
        let next = self.next.saturating_add(u64::try_from(count).ok()?);
        ((self.version, self.epoch) == (core.version, core.epoch) && next <= self.end).then_some(next)
    }
}

//! Nonces ahead of requests: lots for coordinators, this node's stock as one, and sessions of one round.

use std::sync::Arc;
use std::time::Duration;

use openraft::type_config::TypeConfigExt as _;
use symbolon_protocol::contribute::Permit;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::{Epoch, KeyId, KeyVersion, NodeId};
use symbolon_protocol::limits::LOT_PAIRS_OPEN;
use symbolon_protocol::peer::{WorkAnswer, WorkCall};
use symbolon_protocol::request::VerifiedRequest;
use symbolon_protocol::schema::replicated as schema;
use symbolon_protocol::sign::arithmetic::Commitment;
use symbolon_protocol::sign::holder::{Context, Holder, Met, Taken};
use symbolon_protocol::sign::lot::{Drawn, Lot, Making};
use symbolon_protocol::sign::{CheckedSigners, HolderShare, OneRound, Shares};
use symbolon_protocol::state::records::{KeyRecord, VersionRecord};
use symbolon_protocol::table::read;

use super::LoadedKey;
use crate::core::types::{NodeTypes, REST, Surroundings, Transport};
use crate::core::{Core, lock};
use crate::store::Store;

/// In so many steps at most a lot is made.
const STEPS: usize = 64;
/// How long a lot may take.
const REFILL: Duration = Duration::from_secs(1);

impl<C: NodeTypes, T: Transport, S: Store, E: Surroundings> Core<C, T, S, E> {
    /// Makes a lot for a coordinator, with the share of this epoch.
    pub(crate) async fn give_lot(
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
        let making = self.make_lot(coordinator, share, pairs.into()).await?;
        Ok(self.keep_lot(making, share))
    }

    /// Pairs of a lot that are made in one go; then signing has the processor. A request that comes alone is to wait for next to none. Where many
    /// do, turns are rare, and lots have to keep up with them.
    fn step(&self, pairs: usize) -> usize {
        let open = usize::try_from(self.0.counters.signing_open.get()).unwrap_or(usize::MAX);
        open.max(1).saturating_mul(2).max(pairs / STEPS)
    }

    async fn make_lot(&self, coordinator: NodeId, share: &HolderShare, pairs: usize) -> Result<Making, Refusal> {
        let mut rng = self.0.surroundings.rng();
        let mut making = lock(&self.0.holder).begin_lot(coordinator, pairs, self.now_ms())?;
        while making.go_on(share, self.step(pairs), &mut rng)? {
            C::sleep(REST).await;
        }
        Ok(making)
    }

    /// Keeps the nonces, and gives the commitments to them.
    fn keep_lot(&self, making: Making, share: &HolderShare) -> Lot {
        let lot = making.lot(share, &self.0.identity, &self.0.cluster);
        lock(&self.0.holder).keep_lot(making, share.group().core(), self.now_ms());
        lot
    }

    /// The current version of a key for which nonces may be made ahead.
    fn preparable(&self, id: &KeyId) -> Result<Arc<LoadedKey>, Refusal> {
        let tables = self.tables();
        let key: Option<KeyRecord> = read(&tables, &schema::key_record(id)).map_err(|e| self.fail(&e))?;
        let none = || Refusal::new(ErrorCode::NotFound, "this node knows of no such key");
        let key = key.ok_or_else(none)?;
        if key.policy.two_rounds {
            return Err(Refusal::new(ErrorCode::WrongState, "nonces for this key are made for each request"));
        }
        let current = schema::version(id, key.current.ok_or_else(none)?);
        let version: Option<VersionRecord> = read(&tables, &current).map_err(|e| self.fail(&e))?;
        self.loaded(version.as_ref().and_then(VersionRecord::core).ok_or_else(none)?)
    }

    /// Takes commitments of t holders out of the stock for a request, this node first where it is one, and has the stock refilled.
    pub(super) fn draw(&self, key: &Arc<LoadedKey>, others: &[NodeId], messages: usize) -> Option<Vec<Drawn>> {
        let needed = key.core.threshold.get() - usize::from(key.share.is_ok());
        let from_stock = |holders: &[NodeId], needed| {
            let (drawn, refills) = lock(&self.0.stock).draw(&key.core, holders, needed, messages, self.now_ms());
            for (node, pairs) in refills {
                let _task = C::spawn(self.clone().refill(node, Arc::clone(key), pairs));
            }
            drawn
        };
        let mut drawn = from_stock(others, needed)?;
        if let Ok(share) = &key.share {
            match from_stock(&[self.0.me], 1) {
                Some(own) => drawn.extend(own),
                None => drawn.push(self.draw_own(key, share, messages).ok()?),
            }
        }
        Some(drawn)
    }

    /// Nonces of this node, made on the spot.
    fn draw_own(&self, key: &LoadedKey, share: &HolderShare, messages: usize) -> Result<Drawn, Refusal> {
        let mut making = lock(&self.0.holder).begin_lot(self.0.me, messages, self.now_ms())?;
        making.go_on(share, messages, &mut self.0.surroundings.rng())?;
        let drawn = making.drawn(share);
        lock(&self.0.holder).keep_lot(making, &key.core, self.now_ms());
        Ok(drawn)
    }

    /// Gets a lot of a holder. What goes wrong is told by nobody: the next requests take two rounds.
    async fn refill(self, node: NodeId, key: Arc<LoadedKey>, pairs: usize) {
        let got =
            if node == self.0.me { self.own_lot(&key, pairs).await } else { self.lot_of(node, &key, pairs).await };
        match got {
            Some((lot, commitments)) => lock(&self.0.stock).put(&lot, commitments, self.now_ms()),
            None => lock(&self.0.stock).refused(key.core.key, node),
        }
    }

    async fn own_lot(&self, key: &LoadedKey, pairs: usize) -> Option<(Lot, Vec<Commitment>)> {
        // Half of the room is left to nonces that are made on the spot.
        let has_room = lock(&self.0.holder).pairs_for(self.0.me) < LOT_PAIRS_OPEN / 2;
        let share = key.share.as_ref().ok().filter(|_| has_room)?;
        let making = self.make_lot(self.0.me, share, pairs).await.ok()?;
        let commitments = making.commitments();
        Some((self.keep_lot(making, share), commitments))
    }

    async fn lot_of(&self, node: NodeId, key: &LoadedKey, pairs: usize) -> Option<(Lot, Vec<Commitment>)> {
        let core = &key.core;
        let call =
            WorkCall::Lot { key: core.key, version: core.version, epoch: core.epoch, pairs: pairs.try_into().ok()? };
        let Ok(WorkAnswer::Lot(lot)) = self.call_work(node, &call, REFILL).await else { return None };
        let thrown_away = |refusal: Refusal| {
            tracing::error!(peer = %node, %refusal, "discarded nonce batch");
            self.0.counters.blame.count(node);
        };
        lot.check(node, self.0.me, core, key.members.get(&node)?).map_err(thrown_away).ok()?;
        let mut commitments = Vec::with_capacity(lot.pairs.len());
        // To check a pair takes a quarter of the time that it takes to make one.
        for some in lot.pairs.chunks(self.step(lot.pairs.len()).saturating_mul(4)) {
            commitments.extend(lot.decode(some).map_err(thrown_away).ok()?);
            C::sleep(REST).await;
        }
        Some((lot, commitments))
    }

    /// The only round of a session, as a holder that is asked by a peer.
    pub(crate) async fn sign_one_round(&self, coordinator: NodeId, one: OneRound) -> Result<Shares, Refusal> {
        let _signing = self.0.counters.signing_open.enter();
        let verified = Arc::new(self.0.arrivals.verify(&one.round1.request).await?);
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
        self.await_fresh(verified).await;
        let result = match self.take_drawn(coordinator, one, verified, checked) {
            Ok(Taking::Shares(shares)) => Ok(shares),
            Ok(Taking::Nonces(key, permit, taken)) => {
                self.complete(coordinator, &key, verified, &one.round1.request, &permit, taken).await
            }
            Err(refusal) => {
                self.log_refusal(coordinator, &one.round1.request, verified, &refusal)?;
                Err(refusal)
            }
        };
        self.0.counters.share(&result);
        result
    }

    fn take_drawn(
        &self,
        coordinator: NodeId,
        one: &OneRound,
        verified: &Arc<VerifiedRequest>,
        checked: Option<Arc<CheckedSigners>>,
    ) -> Result<Taking, Refusal> {
        self.0.usage.check_replay(verified.body(), &one.round1.request)?;
        let permit = self.permit(verified)?;
        permit.takes_lots()?;
        let key = self.loaded(permit.core())?;
        let share = key.share.as_ref().map_err(Clone::clone)?;
        let context =
            Context { now_ms: self.now_ms(), coordinator, permit: &permit, share, identity: &self.0.identity };
        let met = lock(&self.0.holder).meet(&context, one, verified);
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
        let taken = lock(&self.0.holder).take_one(&context, &signers, verified);
        let taken = taken.map_err(|refused| self.alarmed(coordinator, &key, refused))?;
        Ok(Taking::Nonces(Arc::clone(&key), permit, taken))
    }
}

/// What a package of one round leads to.
enum Taking {
    /// The answer of before.
    Shares(Shares),
    /// Nonces that are out of the pool, and by whose leave.
    Nonces(Arc<LoadedKey>, Permit, Taken),
}

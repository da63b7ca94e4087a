//! This node as a holder. It drives the release path of `symbolon-protocol`, and adds the waiting: for a lease, the log
//! and the disk.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::join_all;
use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::contribute::UseLimits;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::{NodeId, SigningSession};
use symbolon_protocol::internal::envelope::ReplyKeys;
use symbolon_protocol::limits::LOT_PAIRS_OPEN;
use symbolon_protocol::release::{Begun, Caller, Gate, Scheme, UseRequest};
use symbolon_protocol::sign::arithmetic::Commitment;
use symbolon_protocol::sign::coordinator::Answer;
use symbolon_protocol::sign::frost::{Frost, Package};
use symbolon_protocol::sign::lot::{ANY_KEY, Label, Lot, Making};
use symbolon_protocol::sign::{Commitments, OneRound, Round1, Round2, Shares, Signers};
use symbolon_protocol::state::{Serials, serials_of};

use super::CATCH_UP;
use super::arrivals::Arrivals;
use super::host::NodeHost;
use crate::core::consensus::Consensus;
use crate::core::consensus::replica::Replica;
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::types::{Environment, Platform, REST};

/// A nonce batch is made in at most this many steps.
const STEPS: usize = 64;

/// Answers the signing rounds of coordinators, including the one on this node.
pub(crate) struct Signer<P: Platform> {
    cx: Arc<NodeContext<P>>,
    replica: Arc<Replica<P>>,
    pub(super) host: NodeHost<P>,
    pub(super) gate: Gate,
    pub(super) frost: Arc<Frost>,
    pub(super) arrivals: Arrivals,
    pub(super) reply_keys: ReplyKeys,
}

impl<P: Platform> Signer<P> {
    pub(super) fn new(consensus: &Consensus<P>, host: NodeHost<P>, gate: Gate, frost: &Arc<Frost>) -> Arc<Self> {
        let cx = Arc::clone(&consensus.cx);
        let replica = Arc::clone(&consensus.replica);
        let arrivals = Arrivals::new(cx.cluster);
        let reply_keys = ReplyKeys::default();
        Arc::new(Self { cx, replica, host, gate, frost: Arc::clone(frost), arrivals, reply_keys })
    }

    /// Takes a contribution of any scheme through the release path.
    pub(super) async fn release<S>(
        &self,
        scheme: &S,
        caller: &Caller<S::Request>,
        input: S::Input,
    ) -> Result<S::Reply, Refusal>
    where
        S: Scheme<Request: UseRequest<Action: Sync>>,
    {
        let result = self.release_all(scheme, vec![(caller.clone(), input)]).await.pop();
        result.unwrap_or_else(|| Err(Refusal::new(ErrorCode::Internal, "a request got no decision")))
    }

    /// Takes the contributions to several requests through the release path. The requests share one sync of the usage
    /// log. Each has its own result, in their order.
    pub(super) async fn release_all<S>(
        &self,
        scheme: &S,
        inputs: Vec<(Caller<S::Request>, S::Input)>,
    ) -> Vec<Result<S::Reply, Refusal>>
    where
        S: Scheme<Request: UseRequest<Action: Sync>>,
    {
        let Self { host, gate, .. } = self;
        let (callers, inputs): (Vec<_>, Vec<_>) = inputs.into_iter().unzip();
        self.await_fresh(callers.iter().collect()).await;
        let mut results = BTreeMap::new();
        let mut recorded = Vec::new();
        let mut unsynced = Vec::new();
        for (index, (caller, input)) in callers.iter().zip(inputs).enumerate() {
            match gate.begin(host, scheme, caller, &input) {
                Ok(Begun::Recorded(granted, record)) => {
                    recorded.push((index, granted));
                    unsynced.push(record);
                }
                Ok(Begun::Repeated(reply)) => drop(results.insert(index, Ok(reply))),
                Err(refusal) => drop(results.insert(index, Err(refusal))),
            }
        }
        if recorded.is_empty() {
            return results.into_values().collect();
        }
        // The contributions are computed while the disk syncs.
        let syncing = host.usage.sync(unsynced);
        let withheld: Vec<_> = recorded.into_iter().map(|(index, one)| (index, one.compute(host, scheme))).collect();
        let receipts = match syncing.await.or_stop(&self.cx) {
            Ok(receipts) => receipts,
            Err(failure) => return callers.iter().map(|_| Err(failure.clone())).collect(),
        };
        let granted = withheld.iter().filter_map(|(index, _)| callers.get(*index)).collect();
        self.await_fresh(granted).await;
        for ((index, withheld), receipt) in withheld.into_iter().zip(receipts) {
            let result = withheld.and_then(|withheld| withheld.release(gate, host, scheme, &receipt));
            if let Some(caller) = callers.get(index).filter(|_| result.is_ok()) {
                let request = caller.request.verified().body().request_id;
                tracing::debug!(%request, coordinator = %caller.coordinator, "releasing contribution");
            }
            results.insert(index, result);
        }
        results.into_values().collect()
    }

    /// Waits briefly for a lease, for all requests at once.
    async fn await_fresh<R: UseRequest<Action: Sync>>(&self, callers: Vec<&Caller<R>>) {
        let mut waits = Vec::with_capacity(callers.len());
        for caller in callers {
            waits.push(self.host.lease.await_fresh(caller.request.verified()));
        }
        join_all(waits).await;
    }

    /// Answers round 1 of FROST for a peer that coordinates.
    pub(crate) async fn sign_round1(&self, coordinator: NodeId, round1: Arc<Round1>) -> Result<Commitments, Refusal> {
        let caller = Caller { coordinator, request: Arc::new(self.arrivals.verify_action(&round1.request).await?) };
        self.host.lease.await_fresh(&caller.request).await;
        if let Ok(auth_context) = self.gate.standing(&self.host, &caller.request) {
            self.await_serials((auth_context.core(), auth_context.limits()), coordinator, round1.session).await;
        }
        self.commit(&caller, &round1)
    }

    /// Answers round 1 of FROST for this node's own coordinator.
    pub(super) async fn own_round1(&self, caller: &Caller, round1: &Arc<Round1>) -> Answer {
        self.host.lease.await_fresh(&caller.request).await;
        self.commit(caller, round1).map_or_else(Answer::Refused, |own| self.frost.own_answer(own, self.cx.now_ms()))
    }

    fn commit(&self, caller: &Caller, round1: &Arc<Round1>) -> Result<Commitments, Refusal> {
        self.count_refusal(self.frost.commit(&self.gate, &self.host, caller, round1, &mut self.cx.env.rng()))
    }

    /// Answers round 2 of FROST for a peer that coordinates.
    pub(crate) async fn sign_round2(&self, coordinator: NodeId, round2: Arc<Round2>) -> Result<Shares, Refusal> {
        let _signing = self.cx.counters.signing_open.enter();
        let request = self.count_refusal(self.frost.request_of(coordinator, round2.session, self.cx.now_ms()))?;
        self.sign(&Caller { coordinator, request }, Package::Received(Signers::Committed(round2))).await
    }

    /// Signs in one round, with nonces from a batch, for a peer that coordinates.
    pub(crate) async fn sign_one_round(&self, coordinator: NodeId, one: OneRound) -> Result<Shares, Refusal> {
        let _signing = self.cx.counters.signing_open.enter();
        let request = Arc::new(self.arrivals.verify_action(&one.round1.request).await?);
        self.sign(&Caller { coordinator, request }, Package::Received(Signers::Drawn(one))).await
    }

    /// Computes and releases the signature shares for a verified request.
    pub(super) async fn sign(&self, caller: &Caller, package: Package) -> Result<Shares, Refusal> {
        let result = self.release(&*self.frost, caller, package).await;
        self.cx.counters.share(&result);
        result
    }

    fn count_refusal<T>(&self, result: Result<T, Refusal>) -> Result<T, Refusal> {
        if result.is_err() {
            self.cx.counters.share(&result);
        }
        result
    }

    /// Catches up if this node does not know the serials that a session claims: they may have been granted a moment
    /// ago.
    pub(super) async fn await_serials(
        &self,
        (core, limits): (&CertificateCore, UseLimits),
        coordinator: NodeId,
        session: SigningSession,
    ) {
        if limits.uses.is_none() {
            return;
        }
        let given = serials_of(&self.cx.tables(), &core.key, core.version, coordinator);
        let is_known = |given: Serials| (given.first..given.end()).contains(&session.serial());
        if !given.is_ok_and(|given| given.is_some_and(is_known)) {
            self.replica.catch_up(CATCH_UP).await;
        }
    }

    /// Makes a nonce batch for a peer.
    pub(crate) async fn nonce_batch(&self, coordinator: NodeId, label: Label, pairs: u16) -> Result<Lot, Refusal> {
        let making = self.make_batch(coordinator, pairs.into()).await?;
        Ok(self.frost.finish_batch(&self.host, making, label, &self.cx.cluster))
    }

    /// Makes a nonce batch for this node's own coordinator, which gets the commitments decoded.
    pub(super) async fn own_batch(&self, pairs: usize) -> Option<(Lot, Vec<Commitment>)> {
        // Half of the nonce capacity is left for nonces that are made on the spot.
        if self.frost.batched_for(self.cx.me) >= LOT_PAIRS_OPEN / 2 {
            return None;
        }
        let making = self.make_batch(self.cx.me, pairs).await.ok()?;
        let commitments = making.commitments();
        Some((self.frost.finish_batch(&self.host, making, ANY_KEY, &self.cx.cluster), commitments))
    }

    async fn make_batch(&self, coordinator: NodeId, pairs: usize) -> Result<Making, Refusal> {
        let mut rng = self.cx.env.rng();
        let mut making = self.frost.begin_batch(coordinator, pairs, self.cx.now_ms())?;
        while self.frost.fill_batch(&self.cx.identity, &mut making, self.step(pairs), &mut rng)? {
            P::sleep(REST).await;
        }
        Ok(making)
    }

    /// How many pairs of a batch are made before yielding. Few when idle, for latency; more under load, when turns are
    /// rare.
    pub(super) fn step(&self, pairs: usize) -> usize {
        let open = usize::try_from(self.cx.counters.signing_open.get()).unwrap_or(usize::MAX);
        open.max(1).saturating_mul(2).max(pairs / STEPS)
    }
}

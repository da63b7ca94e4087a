//! FROST as a [`Scheme`] of the release path: a holder's nonce pool and decoded keys.

use std::sync::{Arc, Mutex};

use rand_core::{CryptoRng, RngCore};

use super::arithmetic::Backend;
use super::coordinator::Answer;
use super::holder::{self, Holder, Lookup, Met, SignRefusal, Taken};
use super::keyring::Keyring;
pub use super::keyring::LoadedKey;
use super::lot::{Drawn, Label, Lot, Making};
use super::{CheckedSigners, Round1, Signers};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{BootId, ClusterId, Epoch, KeyId, KeyVersion, NodeId, SigningSession};
use crate::base::identity::Identity;
use crate::base::memo::lock;
use crate::command::request::{SignedRequest, VerifiedRequest};
use crate::format::v1::certificate::CertificateCore;
use crate::format::v1::signing::{Commitments, Shares};
use crate::holder::release::{Caller, Context, Gate, Host, Scheme, Validated};

impl LoadedKey {
    fn context<'a>(&'a self, context: &'a Context<'_>) -> Result<holder::Context<'a>, Refusal> {
        let Context { host, caller, permit } = context;
        let now_ms = host.now_ms();
        let coordinator = caller.coordinator;
        let identity = host.identity();
        Ok(holder::Context { now_ms, coordinator, permit, share: self.share()?, identity })
    }

    /// Reports attempted nonce reuse to the host, and returns what the coordinator is told.
    fn refuse(&self, context: &Context<'_>, SignRefusal { refusal, alarm, mut blames }: SignRefusal) -> Refusal {
        if alarm {
            blames.retain(|blame| blame.verifies(self.core(), &self.members));
            context.host.alarm(context.caller.coordinator, &refusal, self.core(), blames);
        }
        refusal
    }
}

/// A signing package of either one or two rounds.
#[derive(Debug, Clone)]
pub enum Package {
    /// A package from a peer, which is not validated yet.
    Received(Signers),
    /// A package from this node's own coordinator, which has validated it.
    Checked(Arc<CheckedSigners>),
}

impl Package {
    /// Who signs with which commitments.
    #[must_use]
    pub fn signers(&self) -> &Signers {
        match self {
            Self::Received(signers) => signers,
            Self::Checked(checked) => checked.signers(),
        }
    }
}

/// The signing state of one node. Nothing in it survives a restart.
pub struct Frost {
    me: NodeId,
    backend: Backend,
    holder: Mutex<Holder>,
    keys: Arc<Keyring>,
}

impl Frost {
    /// Creates the signing state, with no nonces and no keys.
    #[must_use]
    pub fn new(me: NodeId, boot: BootId, backend: Backend) -> Self {
        Self { me, backend, holder: Mutex::new(Holder::new(boot)), keys: Arc::new(Keyring::new(me, backend)) }
    }

    /// Decodes a key and unseals this node's share, unless both are cached.
    ///
    /// # Errors
    /// `bad_certificate`.
    pub fn key(&self, host: &dyn Host, core: &CertificateCore) -> Result<Arc<LoadedKey>, Refusal> {
        self.keys.load(host, core)
    }

    /// The cache of shares, which other schemes use too.
    #[must_use]
    pub const fn keyring(&self) -> &Arc<Keyring> {
        &self.keys
    }

    /// Drops a decoded key and its unsealed share; with `None`, all of them.
    pub fn unload(&self, key: Option<&KeyId>) {
        self.keys.unload(key);
    }

    /// Wipes nonces that have expired.
    pub fn expire(&self, now_ms: u64) {
        lock(&self.holder).expire(now_ms);
    }

    /// How many nonce pairs wait to be used.
    #[must_use]
    pub fn open_pairs(&self) -> usize {
        lock(&self.holder).pool().open_pairs()
    }

    /// Round 1: commits to fresh nonces.
    ///
    /// # Errors
    /// As [`Gate::prepare`] and [`Holder::round1`].
    pub fn commit(
        &self,
        gate: &Gate,
        host: &dyn Host,
        caller: &Caller,
        round1: &Arc<Round1>,
        rng: &mut (impl RngCore + CryptoRng),
    ) -> Result<Commitments, Refusal> {
        gate.prepare(host, caller, (&round1.request, round1.session), |context| {
            let key = self.key(host, context.permit.core())?;
            lock(&self.holder).round1(&key.context(context)?, round1, &caller.request, rng)
        })
    }

    /// Wraps commitments for this node's own coordinator, which then need not decode them.
    #[must_use]
    pub fn own_answer(&self, commitments: Commitments, now_ms: u64) -> Answer {
        match lock(&self.holder).own_pairs(self.me, commitments.session, now_ms) {
            Some(pairs) => Answer::Own(commitments, pairs),
            None => Answer::Commitments(commitments),
        }
    }

    /// The request that round 1 of a session was for.
    ///
    /// # Errors
    /// `deadline_exceeded` if the session is unknown.
    pub fn request_of(
        &self,
        coordinator: NodeId,
        session: SigningSession,
        now_ms: u64,
    ) -> Result<Arc<VerifiedRequest>, Refusal> {
        let request = lock(&self.holder).request_of(coordinator, session, now_ms).cloned();
        request.ok_or_else(|| Refusal::new(ErrorCode::DeadlineExceeded, "the nonces of this session are gone"))
    }

    /// Bars all earlier nonce batches from signing with a new share. Call it before the share is stored. See
    /// [`Holder::share_stored`].
    pub fn share_stored(&self, share: (KeyId, KeyVersion, Epoch)) {
        lock(&self.holder).share_stored(share);
    }

    /// Reserves room for a nonce batch. The driver fills it at its own pace, with [`Frost::fill_batch`].
    ///
    /// # Errors
    /// `overloaded`.
    pub fn begin_batch(&self, coordinator: NodeId, pairs: usize, now_ms: u64) -> Result<Making, Refusal> {
        lock(&self.holder).begin_lot((coordinator, self.me), pairs, now_ms)
    }

    /// Generates at most `some` more pairs of a batch, and returns whether it is still incomplete.
    ///
    /// # Errors
    /// As [`Making::go_on`].
    pub fn fill_batch(
        &self,
        identity: &Identity,
        making: &mut Making,
        some: usize,
        rng: &mut (impl RngCore + CryptoRng),
    ) -> Result<bool, Refusal> {
        making.go_on((self.backend, identity), some, rng)
    }

    /// Stores the nonces of a filled batch, and returns its signed commitments ([`Lot`]).
    #[must_use]
    pub fn finish_batch(&self, host: &dyn Host, making: Making, label: Label, cluster: &ClusterId) -> Lot {
        let batch = making.lot(label, host.identity(), cluster);
        lock(&self.holder).keep_lot(making, host.now_ms());
        batch
    }

    /// How many nonce pairs are batched for a coordinator.
    #[must_use]
    pub fn batched_for(&self, coordinator: NodeId) -> usize {
        lock(&self.holder).pairs_for(coordinator)
    }

    /// Makes nonces on the spot for a one-round session that this node coordinates.
    ///
    /// # Errors
    /// `overloaded`.
    pub fn draw_own(
        &self,
        identity: &Identity,
        pairs: usize,
        now_ms: u64,
        rng: &mut (impl RngCore + CryptoRng),
    ) -> Result<Drawn, Refusal> {
        let mut making = self.begin_batch(self.me, pairs, now_ms)?;
        self.fill_batch(identity, &mut making, pairs, rng)?;
        let drawn = making.drawn();
        lock(&self.holder).keep_lot(making, now_ms);
        Ok(drawn)
    }
}

impl Scheme for Frost {
    type Request = VerifiedRequest;
    type Input = Package;
    type Job = (Arc<LoadedKey>, Arc<CheckedSigners>);
    type Nonces = Taken;
    type Reply = Shares;

    fn carried_request(package: &Package) -> Option<&SignedRequest> {
        match package.signers() {
            Signers::Committed(_) => None,
            Signers::Drawn(one) => Some(&one.round1.request),
        }
    }

    fn subject(job: &Self::Job) -> (&SignedRequest, SigningSession) {
        let (_, signers) = job;
        (signers.request(), signers.session())
    }

    fn validate(&self, context: &Context<'_>, package: &Package) -> Result<Validated<Self>, Refusal> {
        let permit = &context.permit;
        let request = &context.caller.request;
        if let Signers::Drawn(_) = package.signers() {
            permit.takes_lots()?;
        }
        let key = self.key(context.host, permit.core())?;
        let held = key.context(context)?;
        let signers = match package.signers() {
            Signers::Committed(round2) => {
                let found = lock(&self.holder).lookup(&held, round2);
                match (found.map_err(|refused| key.refuse(context, refused))?, package) {
                    (Lookup::Answered(shares), _) => return Ok(Validated::Repeated(shares)),
                    (Lookup::Open(_), Package::Checked(signers)) => Arc::clone(signers),
                    (Lookup::Open(pending), _) => Arc::new(pending.check(held.share, &key.members, round2)?),
                }
            }
            Signers::Drawn(one) => {
                let met = lock(&self.holder).meet(&held, one, request);
                match (met.map_err(|refused| key.refuse(context, refused))?, package) {
                    (Met::Answered(shares), _) => return Ok(Validated::Repeated(shares)),
                    (Met::Open(_), Package::Checked(signers)) => {
                        // The payload rule may have changed since the coordinator checked the messages.
                        permit.content().admit(permit.core(), held.now_ms, &one.round1.messages)?;
                        Arc::clone(signers)
                    }
                    (Met::Open(own), _) => Arc::new(Holder::check_one(&held, one, request, own)?),
                }
            }
        };
        Ok(Validated::New((key, signers)))
    }

    fn take_nonces(&self, context: &Context<'_>, job: &Self::Job) -> Result<Taken, Refusal> {
        let (key, signers) = job;
        let held = key.context(context)?;
        let taken = match signers.signers() {
            Signers::Committed(_) => lock(&self.holder).take(&held, signers),
            Signers::Drawn(_) => lock(&self.holder).take_one(&held, signers, &context.caller.request),
        };
        taken.map_err(|refused| key.refuse(context, refused))
    }

    fn compute(&self, host: &dyn Host, caller: &Caller, job: &Self::Job, nonces: Taken) -> Result<Shares, Refusal> {
        let (key, _) = job;
        nonces.sign(key.share()?, (caller.coordinator != self.me).then(|| host.identity()))
    }

    fn remember(&self, caller: &Caller, shares: &Shares) {
        lock(&self.holder).keep(caller.coordinator, shares);
    }
}

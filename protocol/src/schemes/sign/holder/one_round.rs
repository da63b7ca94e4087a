//! The holder's side of a one-round session: batched nonces, and a package that arrives with the request.

use std::sync::Arc;

use super::{Context, Holder, SignRefusal, Taken, check_request};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{Epoch, KeyId, KeyVersion, NodeId};
use crate::command::request::VerifiedRequest;
use crate::format::v1::certificate::CertificateCore;
use crate::format::v1::signing::{DrawnSigner, Shares};
use crate::schemes::sign::batch::DecodedPairs;
use crate::schemes::sign::lot::{BatchParties, Making, nonces_gone};
use crate::schemes::sign::nonce::OneShotNonces;
use crate::schemes::sign::{CheckedSigners, OneRound, Signers, misbehaved, sessions_served};

/// The result of looking up the nonces of a one-round package.
pub enum Met {
    /// The nonces are available. The variant holds their commitments, for [`Holder::check_one`].
    Open(OwnDrawn),
    /// The cached answer to the same package.
    Answered(Shares),
}

/// Commitments of this holder that a package names.
pub struct OwnDrawn(DecodedPairs);

impl Holder {
    /// Reserves a batch of `count` nonce pairs for a coordinator. They are generated outside any lock
    /// ([`Making::go_on`]) and then stored ([`Holder::keep_lot`]).
    ///
    /// # Errors
    /// `overloaded`.
    pub fn begin_lot(
        &mut self,
        (coordinator, me): (NodeId, NodeId),
        count: usize,
        now_ms: u64,
    ) -> Result<Making, Refusal> {
        self.pool.batches.expire(now_ms);
        self.pool.batches.check_room(coordinator, count)?;
        let making = Making::new(BatchParties { coordinator, holder: me }, self.boot, self.pool.reserve(count)?, count);
        self.pool.batches.begin(&making, now_ms);
        Ok(making)
    }

    /// How many batched nonce pairs are unused or being generated for a coordinator.
    #[must_use]
    pub fn pairs_for(&self, coordinator: NodeId) -> usize {
        self.pool.batches.pairs_for(coordinator)
    }

    /// Stores the nonces of a batch. To be called before its commitments are sent.
    pub fn keep_lot(&mut self, making: Making, now_ms: u64) {
        self.pool.batches.put(making, now_ms);
    }

    /// Bars all nonce batches begun so far from signing with a share that is about to be stored.
    pub fn share_stored(&mut self, share: (KeyId, KeyVersion, Epoch)) {
        self.pool.batches.bar_older(share, self.pool.next_sequence);
    }

    /// Calls [`Holder::share_stored`] for the share that a certificate core names. Older batches still sign with other
    /// shares.
    pub fn shares_changed(&mut self, core: &CertificateCore) {
        self.share_stored((core.key, core.version, core.epoch));
    }

    /// Finds the nonces of a package, or the cached answer to the same package. `verified` is its request.
    ///
    /// # Errors
    /// `deadline_exceeded` if the nonces are gone; a two-round session may still succeed. `epoch_changed` and
    /// `peer_misbehaved` as in two rounds.
    pub fn meet(
        &mut self,
        context: &Context<'_>,
        one: &OneRound,
        verified: &Arc<VerifiedRequest>,
    ) -> Result<Met, SignRefusal> {
        let coordinator = context.coordinator;
        let round1 = &one.round1;
        context.check(round1, &verified.digest())?;
        self.expire(context.now_ms);
        let slot = (coordinator, round1.session);
        if self.pool.answer(&slot).is_some() {
            return self.repeat(context, &slot, &Signers::Drawn(one.clone())).map(Met::Answered);
        }
        if self.pool.get(&slot, context.now_ms).is_some() {
            return Err(misbehaved(coordinator, "used one session for two requests").into());
        }
        self.served.check(&slot, round1.epoch, verified, sessions_served(context.core()))?;
        let own = self.own_signer(context, one)?;
        let share = (round1.key, round1.version, round1.epoch);
        Ok(Met::Open(OwnDrawn(self.pool.batches.find(&slot, share, &own.pairs, context.now_ms)?)))
    }

    fn own_signer<'a>(&self, context: &Context<'_>, one: &'a OneRound) -> Result<&'a DrawnSigner, Refusal> {
        let own = one.signers.iter().find(|signer| signer.node == context.share.node());
        let own =
            own.ok_or_else(|| misbehaved(context.coordinator, "sent a package in which this node is not a signer"))?;
        // Nonces from before a restart are lost.
        if own.boot == self.boot { Ok(own) } else { Err(nonces_gone()) }
    }

    /// Validates the request, messages and signers. It does curve arithmetic and needs no [`Holder`], so it runs
    /// outside any lock.
    ///
    /// # Errors
    /// As `OneRound::check` and [`VerifiedRequest::check_messages`]; `payload_refused` for what the key does not sign.
    pub fn check_one(
        context: &Context<'_>,
        one: &OneRound,
        verified: &Arc<VerifiedRequest>,
        OwnDrawn(own): OwnDrawn,
    ) -> Result<CheckedSigners, Refusal> {
        check_request(&one.round1, verified, context.core())?;
        context.permit.content().admit(context.core(), context.now_ms, &one.round1.messages)?;
        one.check(context.coordinator, context.share, own, verified.digest())
    }

    /// Removes the nonces of a validated package for good, before anything is computed.
    ///
    /// # Errors
    /// As [`Holder::meet`]; `peer_misbehaved` if the coordinator has used up its sessions for the request.
    pub fn take_one(
        &mut self,
        context: &Context<'_>,
        signers: &Arc<CheckedSigners>,
        verified: &Arc<VerifiedRequest>,
    ) -> Result<Taken, SignRefusal> {
        let Signers::Drawn(one) = &signers.signers else {
            return Err(
                Refusal::new(ErrorCode::Internal, "a two-round package was given for a one-round session").into()
            );
        };
        if let Met::Answered(_) = self.meet(context, one, verified)? {
            return Err(
                Refusal::new(ErrorCode::Overloaded, "a concurrent call has already answered this package").into()
            );
        }
        let slot = (context.coordinator, one.round1.session);
        let core = context.core();
        self.served.note(&slot, core.epoch, verified);
        self.served.grant(context.coordinator, signers.request, sessions_served(core))?;
        let pairs = &self.own_signer(context, one)?.pairs;
        let nonces: OneShotNonces = self.pool.batches.take(&slot, pairs, context.now_ms).ok_or_else(nonces_gone)?;
        self.pool.remember(&slot, signers, Arc::clone(verified), Arc::clone(context.permit.content()));
        Ok(Taken { nonces, signers: Arc::clone(signers) })
    }
}

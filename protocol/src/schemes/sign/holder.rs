//! The holder's state machine: nonces, cached answers and counters. By design, none of it survives a restart.
//!
//! Nodes use it through [`Frost`](super::frost::Frost), which supplies the [`Permit`]. Round 2 comes in parts, so that
//! no lock is held across curve arithmetic: [`Holder::lookup`], [`Pending::check`], [`Holder::take`], [`Taken::sign`],
//! [`Holder::keep`]. [`Holder::round2`] runs them all in one call.

mod one_round;

use std::collections::BTreeMap;
use std::sync::Arc;

use rand_core::{CryptoRng, RngCore};

pub use self::one_round::{Met, OwnDrawn};
use super::batch::{self, DecodedPairs};
use super::key::HolderShare;
use super::nonce::{NoncePool, OneShotNonces, Open, Slot};
use super::served::Served;
use super::{CheckedSigners, Round1, Signers, UNSIGNED, contradict, misbehaved, mismatch, sessions_served};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{BootId, Digest, NodeId, SigningSession};
use crate::base::identity::{Identity, PublicKey};
use crate::base::limits;
use crate::base::wire::encode;
use crate::command::request::{Action, VerifiedRequest};
use crate::format::v1::certificate::CertificateCore;
use crate::format::v1::signing::{Commitments, Round2, Shares};
use crate::holder::contribute::Permit;
use crate::holder::evidence::Blame;

/// The inputs that all of a holder's steps share.
#[derive(Clone, Copy)]
pub struct Context<'a> {
    /// The node's clock, milliseconds since 1970.
    pub now_ms: u64,
    /// The peer that asks, from the channel and never from the message.
    pub coordinator: NodeId,
    /// The authorisation to sign the request.
    pub permit: &'a Permit,
    /// The share.
    pub share: &'a HolderShare,
    /// The node's identity.
    pub identity: &'a Identity,
}

impl Context<'_> {
    fn core(&self) -> &CertificateCore {
        self.share.group().core()
    }

    /// Checks that permit, share and message are about the same key, version and epoch, and the permit about the
    /// request.
    fn check(&self, round1: &Round1, request: &Digest) -> Result<(), Refusal> {
        let named = (round1.key, round1.version, round1.epoch);
        let permit = self.permit;
        if permit.request_digest() != *request {
            return Err(Refusal::new(ErrorCode::Internal, "the permit was given for another request"));
        }
        let core = self.core();
        let held = (core.key, core.version, core.epoch);
        let allowed = (permit.key(), permit.version(), permit.epoch());
        if allowed == named && held == named {
            return Ok(());
        }
        let message = format!(
            "the coordinator asks for version {} epoch {} of the key, this node holds version {} epoch {} of key `{}` and may \
             use version {} epoch {}",
            round1.version,
            round1.epoch,
            core.version,
            core.epoch,
            core.name,
            permit.version(),
            permit.epoch(),
        );
        // If only the coordinator differs, one of the two nodes lags behind, which is temporary.
        let changed = held == allowed && core.key == round1.key;
        Err(Refusal::new(if changed { ErrorCode::EpochChanged } else { ErrorCode::NotFresh }, message))
    }
}

/// A refusal in round 2, and whether it warrants an alarm.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SignRefusal {
    /// What the coordinator is told.
    pub refusal: Refusal,
    /// Whether a second use of nonces was attempted: no honest coordinator does that.
    pub alarm: bool,
    /// Blames for signers whose commitments differ between the two packages. They must still pass [`Blame::verifies`].
    pub blames: Vec<Blame>,
}

impl From<Refusal> for SignRefusal {
    fn from(refusal: Refusal) -> Self {
        Self { refusal, alarm: false, blames: Vec::new() }
    }
}

impl_fmt!(Display for SignRefusal, |this| "{}", this.refusal);

impl std::error::Error for SignRefusal {}

/// This node's own commitments, already decoded.
pub struct OwnPairs(pub(super) DecodedPairs);

/// The result of looking up the session of a [`Round2`].
#[derive(Debug)]
pub enum Lookup {
    /// An open session.
    Open(Pending),
    /// The answer that was given to the same package before.
    Answered(Shares),
}

/// The public data of an open session, against which its package is validated.
pub struct Pending {
    coordinator: NodeId,
    round1: Arc<Round1>,
    request: Digest,
    commitments: Arc<Commitments>,
    own: DecodedPairs,
}

impl_fmt!(Debug for Pending, |this| "Pending(session {})", this.round1.session);

impl Pending {
    /// Checks a package: its signers, their statements and signatures, and every point.
    ///
    /// # Errors
    /// `peer_misbehaved`. The nonces stay open: the coordinator may still send the right package.
    pub fn check(
        &self,
        share: &HolderShare,
        members: &BTreeMap<NodeId, PublicKey>,
        message: &Arc<Round2>,
    ) -> Result<CheckedSigners, Refusal> {
        let core = share.group().core();
        let signers = &message.signers;
        if message.session != self.round1.session {
            return self.refuse("mixed up two sessions");
        }
        if signers.len() < core.threshold.get() || signers.len() > core.holders.len() {
            return self.refuse(&format!("named {} signers; the key needs {}", signers.len(), core.threshold));
        }
        if !signers.iter().zip(signers.iter().skip(1)).all(|(a, b)| a.node < b.node) {
            return self.refuse("named signers out of order or twice");
        }
        match signers.iter().find(|signer| signer.node == share.node()) {
            None => return self.refuse("sent a package in which this node is not a signer"),
            Some(own) if *own != *self.commitments => return self.refuse("changed the commitments of this node"),
            Some(_) => {}
        }
        let mut decoded = Vec::with_capacity(signers.len());
        for signer in signers {
            let pairs =
                if signer.node == share.node() { self.own.clone() } else { self.check_other(core, members, signer)? };
            decoded.push((signer.node, pairs));
        }
        let round1 = Arc::clone(&self.round1);
        let signers = Signers::Committed(Arc::clone(message));
        Ok(CheckedSigners::assemble(share.group(), round1, signers, self.request, decoded))
    }

    fn check_other(
        &self,
        core: &CertificateCore,
        members: &BTreeMap<NodeId, PublicKey>,
        signer: &Commitments,
    ) -> Result<DecodedPairs, Refusal> {
        let Some(key) = members.get(&signer.node).filter(|_| core.holders.contains(&signer.node)) else {
            return Err(self.bad_commitments(signer, "holds no share of the key"));
        };
        if let Some(what) = mismatch(signer, &self.round1, self.coordinator) {
            return Err(self.bad_commitments(signer, what));
        }
        if !signer.verifies(key, &core.cluster, &self.request) {
            return Err(self.bad_commitments(signer, "are not signed by it for this request"));
        }
        batch::decode_pairs(signer.node, &signer.pairs)
    }

    /// Refuses the package, and names the coordinator as the node at fault.
    fn refuse<T>(&self, what: &str) -> Result<T, Refusal> {
        Err(misbehaved(self.coordinator, what))
    }

    fn bad_commitments(&self, signer: &Commitments, flaw: &str) -> Refusal {
        misbehaved(self.coordinator, &format!("passed on commitments of node {} that {flaw}", signer.node))
    }
}

/// Nonces removed from the pool for one signing package.
#[derive(Debug)]
pub struct Taken {
    nonces: OneShotNonces,
    signers: Arc<CheckedSigners>,
}

impl Taken {
    /// Computes the signature shares, and signs them with `identity` if given. That signature only proves their origin
    /// to others, so shares for the node's own coordinator need none.
    ///
    /// # Errors
    /// `internal`. The nonces are consumed all the same.
    pub fn sign(self, share: &HolderShare, identity: Option<&Identity>) -> Result<Shares, Refusal> {
        let Self { nonces, signers } = self;
        let core = share.group().core();
        let round1 = &signers.round1;
        if (core.key, core.version, core.epoch) != (round1.key, round1.version, round1.epoch) {
            return Err(Refusal::new(ErrorCode::Internal, "the share is not the one that the nonces were made for"));
        }
        let shares = nonces.sign(share, &signers.packages)?;
        let shares = Shares { session: round1.session, package: signers.package, shares, signature: UNSIGNED };
        Ok(match identity {
            Some(identity) => shares.signed(identity, &core.cluster, &signers.request),
            None => shares,
        })
    }
}

/// One node's signing state since its last restart.
#[derive(Debug)]
pub struct Holder {
    boot: BootId,
    pool: NoncePool,
    served: Served,
}

impl Holder {
    /// Creates a holder with no open sessions.
    #[must_use]
    pub fn new(boot: BootId) -> Self {
        Self { boot, pool: NoncePool::default(), served: Served::default() }
    }

    /// The nonces and counters.
    #[must_use]
    pub fn pool(&self) -> &NoncePool {
        &self.pool
    }

    /// Wipes expired nonces and request records. It runs on every [`Round1`]; the driver calls it when idle.
    pub fn expire(&mut self, now_ms: u64) {
        self.pool.expire(now_ms);
        self.served.expire(now_ms);
    }

    /// Whether this node has already granted shares for a request, to any coordinator.
    #[must_use]
    pub fn has_served(&self, request: &Digest) -> bool {
        self.served.has_granted(request)
    }

    /// A session's decoded commitments, so that this node's own coordinator need not validate them.
    #[must_use]
    pub fn own_pairs(&self, coordinator: NodeId, session: SigningSession, now_ms: u64) -> Option<OwnPairs> {
        self.pool.get(&(coordinator, session), now_ms).map(|open| OwnPairs(open.nonces.commitments()))
    }

    /// The request of a session, which must be authorised again before round 2. `None` if the session is unknown.
    #[must_use]
    pub fn request_of(
        &self,
        coordinator: NodeId,
        session: SigningSession,
        now_ms: u64,
    ) -> Option<&Arc<VerifiedRequest>> {
        let slot = (coordinator, session);
        let open = self.pool.get(&slot, now_ms).map(|open| &open.request);
        open.or_else(|| self.pool.answer(&slot).map(|answer| &answer.request))
    }

    /// Answers a [`Round1`] with fresh commitments, or a repeat with the same ones. `verified` is its request. The
    /// messages are checked against the request and the key's payload rule.
    ///
    /// # Errors
    /// `epoch_changed` when node and coordinator mean different shares of the key, `overloaded`, `peer_misbehaved` when
    /// the coordinator uses a session twice or asks for a request too often, the refusals of
    /// [`VerifiedRequest::check_messages`] and [`ContentRule::admit`](crate::payload::ContentRule::admit).
    pub fn round1(
        &mut self,
        context: &Context<'_>,
        message: &Arc<Round1>,
        verified: &Arc<VerifiedRequest>,
        rng: &mut (impl RngCore + CryptoRng),
    ) -> Result<Commitments, Refusal> {
        let request = verified.digest();
        context.check(message, &request)?;
        self.expire(context.now_ms);
        let slot = (context.coordinator, message.session);
        if let Some(open) = self.pool.get(&slot, context.now_ms) {
            if *open.round1 == **message {
                return Ok((*open.commitments).clone());
            }
            return Err(misbehaved(context.coordinator, "used one session for two requests"));
        }
        if self.pool.answer(&slot).is_some() {
            return Err(misbehaved(context.coordinator, "used a session again"));
        }
        let core = context.core();
        check_request(message, verified, core)?;
        let content = Arc::clone(context.permit.content());
        content.admit(core, context.now_ms, &message.messages)?;
        self.served.check(&slot, message.epoch, verified, sessions_served(core))?;
        self.pool.check_room(message)?;

        let (nonces, pairs) = OneShotNonces::generate(context.share, message.messages.len(), rng)?;
        let commitments = Commitments {
            session: message.session,
            coordinator: context.coordinator,
            node: context.share.node(),
            boot: self.boot,
            key: message.key,
            version: message.version,
            epoch: message.epoch,
            first_sequence: self.pool.reserve(pairs.len())?,
            pairs,
            signature: UNSIGNED,
        };
        let commitments = commitments.signed(context.identity, &core.cluster, &request);
        self.served.note(&slot, message.epoch, verified);
        let open = Open {
            created_ms: context.now_ms,
            round1: Arc::clone(message),
            request: Arc::clone(verified),
            content,
            commitments: Arc::new(commitments.clone()),
            nonces,
        };
        self.pool.insert(slot, open);
        Ok(commitments)
    }

    /// Answers a [`Round2`] of another node. `members` are the identity keys of the roster. A repeat of the same
    /// package gets the same answer.
    ///
    /// # Errors
    /// [`SignRefusal`]: as [`Holder::lookup`], [`Pending::check`], [`Holder::take`] and [`Taken::sign`].
    pub fn round2(
        &mut self,
        context: &Context<'_>,
        message: &Arc<Round2>,
        members: &BTreeMap<NodeId, PublicKey>,
    ) -> Result<Shares, SignRefusal> {
        match self.lookup(context, message)? {
            Lookup::Answered(shares) => Ok(shares),
            Lookup::Open(pending) => {
                let signers = Arc::new(pending.check(context.share, members, message)?);
                self.use_nonces(context, &signers)
            }
        }
    }

    /// Answers the [`Round2`] of this node's own coordinator, which has validated the package already.
    ///
    /// # Errors
    /// [`SignRefusal`]: as [`Holder::lookup`], [`Holder::take`] and [`Taken::sign`].
    pub fn round2_checked(
        &mut self,
        context: &Context<'_>,
        signers: &Arc<CheckedSigners>,
    ) -> Result<Shares, SignRefusal> {
        let Signers::Committed(round2) = &signers.signers else { return Err(no_round2().into()) };
        match self.lookup(context, round2)? {
            Lookup::Answered(shares) => Ok(shares),
            Lookup::Open(_) => self.use_nonces(context, signers),
        }
    }

    fn use_nonces(&mut self, context: &Context<'_>, signers: &Arc<CheckedSigners>) -> Result<Shares, SignRefusal> {
        let shares = self.take(context, signers)?.sign(context.share, Some(context.identity))?;
        self.keep(context.coordinator, &shares);
        Ok(shares)
    }

    /// Finds the open session of a package, or the cached answer to the same package.
    ///
    /// # Errors
    /// `deadline_exceeded` if its nonces are gone, `epoch_changed` if the payload rule has changed since round 1,
    /// `peer_misbehaved` with an alarm if the nonces were used for another package.
    pub fn lookup(&self, context: &Context<'_>, message: &Arc<Round2>) -> Result<Lookup, SignRefusal> {
        let slot = (context.coordinator, message.session);
        let Some(open) = self.pool.get(&slot, context.now_ms) else {
            return self.repeat(context, &slot, &Signers::Committed(Arc::clone(message))).map(Lookup::Answered);
        };
        let request = open.request.digest();
        context.check(&open.round1, &request)?;
        context.permit.covers_content(&open.content)?;
        Ok(Lookup::Open(Pending {
            coordinator: context.coordinator,
            round1: Arc::clone(&open.round1),
            request,
            commitments: Arc::clone(&open.commitments),
            own: open.nonces.commitments(),
        }))
    }

    /// The cached answer to the same package. A different package raises an alarm.
    fn repeat(&self, context: &Context<'_>, slot: &Slot, signers: &Signers) -> Result<Shares, SignRefusal> {
        let Some(answer) = self.pool.answer(slot) else {
            let message = format!("the nonces of this session are gone: they live {} ms", limits::NONCE_MS);
            return Err(Refusal::new(ErrorCode::DeadlineExceeded, message).into());
        };
        let request = answer.request.digest();
        if context.permit.request_digest() != request {
            return Err(Refusal::new(ErrorCode::Internal, "the permit was given for another request").into());
        }
        if signers.digest(&request) != answer.package {
            let what = "attempted nonce reuse: it sent a second package for a session that was answered";
            let refusal = misbehaved(context.coordinator, what);
            return Err(SignRefusal {
                refusal,
                alarm: true,
                blames: split_views(request, answer.committed.as_deref(), signers),
            });
        }
        context.permit.covers_content(&answer.content)?;
        match &answer.shares {
            Some(shares) => Ok(shares.clone()),
            None => {
                Err(Refusal::new(ErrorCode::Overloaded, "the answer to this package is still being computed").into())
            }
        }
    }

    /// Removes a session's nonces for a validated package, before anything is computed. From then on the session
    /// answers no other package, even after a failure.
    ///
    /// # Errors
    /// As [`Holder::lookup`]; `peer_misbehaved` if the coordinator has used up its sessions for the request; `internal`
    /// if the package was validated against another session.
    pub fn take(&mut self, context: &Context<'_>, signers: &Arc<CheckedSigners>) -> Result<Taken, SignRefusal> {
        let slot = (context.coordinator, signers.round1.session);
        let Some(open) = self.pool.get(&slot, context.now_ms) else {
            self.repeat(context, &slot, &signers.signers)?;
            return Err(
                Refusal::new(ErrorCode::Overloaded, "a concurrent call has already answered this package").into()
            );
        };
        context.check(&open.round1, &open.request.digest())?;
        context.permit.covers_content(&open.content)?;
        let same_question = Arc::ptr_eq(&open.round1, &signers.round1) || *open.round1 == *signers.round1;
        if !same_question || open.request.digest() != signers.request {
            return Err(Refusal::new(ErrorCode::Internal, "the package was checked for another request").into());
        }
        let Signers::Committed(round2) = &signers.signers else { return Err(no_round2().into()) };
        let own = round2.signers.iter().find(|signer| signer.node == context.share.node());
        if own != Some(&*open.commitments) {
            return Err(misbehaved(context.coordinator, "left out or changed the commitments of this node").into());
        }
        self.served.grant(context.coordinator, signers.request, sessions_served(context.core()))?;
        match self.pool.take(&slot, signers, context.now_ms) {
            Some(nonces) => Ok(Taken { nonces, signers: Arc::clone(signers) }),
            None => Err(Refusal::new(ErrorCode::Internal, "an open session has no nonces").into()),
        }
    }

    /// Caches an answer for retries of the same package.
    pub fn keep(&mut self, coordinator: NodeId, shares: &Shares) {
        self.pool.keep(&(coordinator, shares.session), shares.clone());
    }
}

fn no_round2() -> Refusal {
    Refusal::new(ErrorCode::Internal, "a one-round package was given for a two-round session")
}

/// Blames the signers whose commitments differ between two packages of one session. A one-round package proves nothing,
/// because its commitments are not signed.
fn split_views(request: Digest, first: Option<&Round2>, second: &Signers) -> Vec<Blame> {
    let (Some(first), Signers::Committed(second)) = (first, second) else { return Vec::new() };
    let mut blames = Vec::new();
    for one in &first.signers {
        let other = second.signers.iter().find(|other| other.node == one.node);
        if let Some(other) = other.filter(|other| contradict(one, other)) {
            blames.push(Blame::split_view(request, one.clone(), other.clone()));
        }
    }
    blames
}

/// Checks that the request of a Round1 is the one that was verified, and that the messages are the ones it names.
fn check_request(message: &Round1, verified: &VerifiedRequest, core: &CertificateCore) -> Result<(), Refusal> {
    let body = verified.body();
    if message.request.body.0 != encode(body) || body.cluster != core.cluster {
        return Err(Refusal::new(ErrorCode::Internal, "the verified request is not the one that arrived"));
    }
    if body.key != Some(message.key) || !matches!(body.action, Action::Sign) {
        return Err(Refusal::new(
            ErrorCode::BadSignature,
            "the client's request does not ask for a signature with this key",
        ));
    }
    verified.check_messages(&message.messages)
}

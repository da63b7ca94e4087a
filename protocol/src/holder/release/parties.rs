//! The interfaces of the release path: [`Host`] towards the driver, [`UseRequest`] towards authorisation, and
//! [`Scheme`] towards the cryptography.

use std::sync::Arc;

use zeroize::Zeroizing;

use super::Gate;
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{NodeId, RequestId, SigningSession};
use crate::base::identity::{Identity, PublicKey};
use crate::base::table::{StoreFault, Tables};
use crate::command::request::{Action, AsCommand, Command, RequestBody, SignedRequest, VerifiedRequest};
use crate::command::usage::{Decision, UsageRecord};
use crate::format::v1::certificate::CertificateCore;
use crate::holder::contribute::Permit;
use crate::holder::evidence::Blame;
use crate::holder::fresh::{Evidence, Fresh};
use crate::state::access::evaluation;
use crate::state::access::signing::{Clocks, Standing};

/// The node on which a holder runs. It reports facts and stores records; it cannot grant anything.
pub trait Host {
    /// The wall clock, in milliseconds since 1970.
    fn now_ms(&self) -> u64;
    /// The monotonic clock that leases are measured on, in milliseconds.
    fn boot_ms(&self) -> u64;
    /// The replicated state as applied on this node.
    fn tables(&self) -> &dyn Tables;
    /// The newest lease evidence.
    fn evidence(&self) -> Option<Evidence>;
    /// Explains why this node has no lease younger than `staleness_ms`.
    fn not_fresh(&self, staleness_ms: u64) -> Refusal;
    /// Objects to a request for a reason outside the tables.
    ///
    /// # Errors
    /// The objection: for example, a revocation is on its way to the log.
    fn veto(&self, body: Body<'_>) -> Result<(), Refusal>;
    /// Whether the cluster is strict, so that agreements on reply keys need vouchers. Any release may change this.
    #[doc(hidden)]
    fn is_strict(&self) -> bool {
        false
    }
    /// Compares what a permitted request asks the log key to sign with this node's own history.
    ///
    /// # Errors
    /// The statement does not match this node's history.
    fn check_statement(&self, _body: Body<'_>) -> Result<(), Refusal> {
        Ok(())
    }
    /// All usage records with a request id. The gate asks for them while the [`ReplayWindow`](super::ReplayWindow) is
    /// incomplete.
    ///
    /// # Errors
    /// The records cannot be read, or there are too many.
    fn records_of(&self, request: &RequestId) -> Result<Vec<UsageRecord>, Refusal>;
    /// This node's identity.
    fn identity(&self) -> &Identity;
    /// The identity key of a member.
    fn member_key(&self, node: NodeId) -> Option<PublicKey>;
    /// Unseals this node's share of a key version.
    ///
    /// # Errors
    /// `storage_failed` if it is missing or damaged.
    fn share(&self, core: &CertificateCore) -> Result<Zeroizing<[u8; 32]>, Refusal>;
    /// Unseals the PRF key of a post-quantum version.
    ///
    /// # Errors
    /// As [`Host::share`].
    fn prf_key(&self, _core: &CertificateCore) -> Result<Zeroizing<[u8; 32]>, Refusal> {
        Err(Refusal::new(ErrorCode::StorageFailed, "this node stores no PRF keys"))
    }
    /// Unseals this node's PRF keys of a post-quantum version, of which a version with seats has several.
    ///
    /// # Errors
    /// As [`Host::share`].
    fn prf_keys(&self, core: &CertificateCore) -> Result<Zeroizing<Vec<[u8; 32]>>, Refusal> {
        Ok(Zeroizing::new(vec![*self.prf_key(core)?]))
    }

    /// Appends to the usage log, without a sync. A refusal may be dropped; a grant must not be.
    ///
    /// # Errors
    /// `storage_failed` if there is no room for a grant.
    fn append(&self, body: Body<'_>, decision: &Decision<'_>) -> Result<(), Refusal>;
    /// Reports a coordinator that attempted nonce reuse, and the verified blames that its messages yielded.
    fn alarm(&self, coordinator: NodeId, refusal: &Refusal, core: &CertificateCore, blames: Vec<Blame>);
    /// Stops the node because its store is unreadable. Returns the refusal for the caller.
    fn fail(&self, fault: &StoreFault) -> Refusal;
}

/// The body of a request that uses a key.
#[derive(Debug, Clone, Copy)]
pub enum Body<'a> {
    /// The body of a signing request.
    Sign(&'a RequestBody),
    /// The body of an evaluation request.
    Evaluate(&'a RequestBody<Command>),
}

/// A verified request to use a key, and how a holder decides on it.
pub trait UseRequest: Clone {
    /// The type of command in the request's body.
    type Action: AsCommand;
    /// The authorisation context for the request's client and key.
    type Standing;

    /// The verified request.
    fn verified(&self) -> &VerifiedRequest<Self::Action>;
    /// The request's body.
    fn use_body(&self) -> Body<'_>;
    /// Looks up the request's authorisation context, through the gate's cache.
    ///
    /// # Errors
    /// The refusal, if the request could not be permitted at any time or node.
    fn standing(&self, gate: &Gate, host: &dyn Host) -> Result<Arc<Self::Standing>, Refusal>;
    /// Decides whether a node's share may be used now. `fresh` is asked last, with the key's staleness bound.
    ///
    /// # Errors
    /// The refusal, naming the first rule that is broken.
    fn permit(
        &self,
        authorisation: &Self::Standing,
        at: (NodeId, Clocks),
        fresh: impl FnOnce(u64) -> Result<Fresh, Refusal>,
    ) -> Result<Permit, Refusal>;
}

impl UseRequest for VerifiedRequest {
    type Action = Action;
    type Standing = Standing;

    fn verified(&self) -> &Self {
        self
    }
    fn use_body(&self) -> Body<'_> {
        Body::Sign(self.body())
    }
    fn standing(&self, gate: &Gate, host: &dyn Host) -> Result<Arc<Standing>, Refusal> {
        gate.standing(host, self)
    }
    fn permit(
        &self,
        authorisation: &Standing,
        (node, clocks): (NodeId, Clocks),
        fresh: impl FnOnce(u64) -> Result<Fresh, Refusal>,
    ) -> Result<Permit, Refusal> {
        authorisation.may_contribute(node, clocks, self, || fresh(authorisation.staleness_ms()))
    }
}

impl UseRequest for evaluation::Request {
    type Action = Command;
    type Standing = evaluation::Standing;

    fn verified(&self) -> &VerifiedRequest<Command> {
        &self.verified
    }

    fn use_body(&self) -> Body<'_> {
        Body::Evaluate(self.verified.body())
    }

    fn standing(&self, gate: &Gate, host: &dyn Host) -> Result<Arc<Self::Standing>, Refusal> {
        gate.evaluation_standing(host, self)
    }

    fn permit(
        &self,
        authorisation: &Self::Standing,
        (node, clocks): (NodeId, Clocks),
        fresh: impl FnOnce(u64) -> Result<Fresh, Refusal>,
    ) -> Result<Permit, Refusal> {
        clocks.check_behind()?;
        let core = authorisation.allows(clocks, self)?;
        let staleness_ms = authorisation.staleness_ms();
        Permit::for_evaluation(
            node,
            self.digest(),
            core,
            authorisation.limits(self.operation()),
            authorisation.term,
            || fresh(staleness_ms),
        )
    }
}

/// Who asks for a contribution, and on whose behalf.
#[derive(Debug, Clone)]
pub struct Caller<R = VerifiedRequest> {
    /// The peer that asks, as authenticated by the channel.
    pub coordinator: NodeId,
    /// The client's request.
    pub request: Arc<R>,
}

/// An authorised call, as a scheme sees it. Only the [`Gate`] creates one.
#[non_exhaustive]
pub struct Context<'a, R = VerifiedRequest> {
    /// The node on which the holder runs.
    pub host: &'a dyn Host,
    /// The coordinator and the client's request.
    pub caller: &'a Caller<R>,
    /// The key version and epoch that may be used.
    pub permit: Permit,
}

/// The result of [`Scheme::validate`].
pub enum Validated<S: Scheme> {
    /// A valid input that has not been answered.
    New(S::Job),
    /// The reply that [`Scheme::remember`] kept for the same input.
    Repeated(S::Reply),
}

/// A threshold operation, from the holder's side. The gate calls `validate`, `take_nonces`, `compute` and `remember` in
/// that order.
pub trait Scheme: Sized {
    /// The client's request.
    type Request: UseRequest;
    /// The coordinator's message to the holder.
    type Input;
    /// A validated input.
    type Job;
    /// Single-use secrets; `()` for a stateless scheme.
    type Nonces;
    /// The contribution.
    type Reply;
    /// Whether the scheme has already counted the session against its request, in an earlier round.
    const IS_COUNTED_EARLIER: bool = false;

    /// The signed request, if it arrives with this input and not in an earlier round. Only then is a refused input
    /// logged.
    fn carried_request(input: &Self::Input) -> Option<&SignedRequest>;
    /// The request to record for a job, and the session whose id carries its first serial.
    fn subject(job: &Self::Job) -> (&SignedRequest, SigningSession);
    /// Checks an input against the request and the permit. It consumes nothing.
    ///
    /// # Errors
    /// The reason why the input is refused.
    fn validate(&self, context: &Context<'_, Self::Request>, input: &Self::Input) -> Result<Validated<Self>, Refusal>;
    /// Removes the job's nonces from the pool for good, whatever happens next.
    ///
    /// # Errors
    /// The nonces have been used or have expired.
    fn take_nonces(&self, context: &Context<'_, Self::Request>, job: &Self::Job) -> Result<Self::Nonces, Refusal>;
    /// Computes the contribution.
    ///
    /// # Errors
    /// `internal`.
    fn compute(
        &self,
        host: &dyn Host,
        caller: &Caller<Self::Request>,
        job: &Self::Job,
        nonces: Self::Nonces,
    ) -> Result<Self::Reply, Refusal>;
    /// Keeps a released reply for retries. A deterministic scheme can recompute it instead.
    fn remember(&self, _caller: &Caller<Self::Request>, _reply: &Self::Reply) {}
}

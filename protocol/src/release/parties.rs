//! The two interfaces of the release path: [`Host`] towards the driver, and [`Scheme`] towards the cryptography.

use std::sync::Arc;

use zeroize::Zeroizing;

use crate::blame::Blame;
use crate::certificate::CertificateCore;
use crate::contribute::Permit;
use crate::error::Refusal;
use crate::fresh::Evidence;
use crate::id::{NodeId, SigningSession};
use crate::identity::{Identity, PublicKey};
use crate::request::{RequestBody, SignedRequest, VerifiedRequest};
use crate::table::{StoreFault, Tables};
use crate::usage::Decision;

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
    fn veto(&self, body: &RequestBody) -> Result<(), Refusal>;
    /// This node's identity.
    fn identity(&self) -> &Identity;
    /// The identity key of a member.
    fn member_key(&self, node: NodeId) -> Option<PublicKey>;
    /// Unseals this node's share of a key version.
    ///
    /// # Errors
    /// `storage_failed` if it is missing or damaged.
    fn share(&self, core: &CertificateCore) -> Result<Zeroizing<[u8; 32]>, Refusal>;
    /// Appends to the usage log, without a sync. A refusal may be dropped; a grant must not be.
    ///
    /// # Errors
    /// `storage_failed` if there is no room for a grant.
    fn append(&self, body: &RequestBody, decision: &Decision<'_>) -> Result<(), Refusal>;
    /// Reports a coordinator that attempted nonce reuse, and the verified blames that its messages yielded.
    fn alarm(&self, coordinator: NodeId, refusal: &Refusal, core: &CertificateCore, blames: Vec<Blame>);
    /// Stops the node because its store is unreadable. Returns the refusal for the caller.
    fn fail(&self, fault: &StoreFault) -> Refusal;
}

/// Who asks for a contribution, and on whose behalf.
#[derive(Debug, Clone)]
pub struct Caller {
    /// The peer that asks, as authenticated by the channel.
    pub coordinator: NodeId,
    /// The client's request.
    pub request: Arc<VerifiedRequest>,
}

/// An authorised call, as a scheme sees it. Only the [`Gate`](super::Gate) creates one.
#[non_exhaustive]
pub struct Context<'a> {
    /// The node.
    pub host: &'a dyn Host,
    /// Who asks.
    pub caller: &'a Caller,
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

/// A threshold operation, from the holder's side. The gate calls `validate`, `take_nonces`, `compute` and `remember` in that order.
pub trait Scheme: Sized {
    /// What the coordinator sends.
    type Input;
    /// A validated input.
    type Job;
    /// Single-use secrets; `()` for a stateless scheme.
    type Nonces;
    /// The contribution.
    type Reply;

    /// The signed request, if it arrives with this input and not in an earlier round. Only then is a refused input logged.
    fn carried_request(input: &Self::Input) -> Option<&SignedRequest>;
    /// The request to record for a job, and the session whose id carries its first serial.
    fn subject(job: &Self::Job) -> (&SignedRequest, SigningSession);
    /// Checks an input against the request and the permit. It consumes nothing.
    ///
    /// # Errors
    /// Why the input is refused.
    fn validate(&self, context: &Context<'_>, input: &Self::Input) -> Result<Validated<Self>, Refusal>;
    /// Removes the job's nonces from the pool for good, whatever happens next.
    ///
    /// # Errors
    /// They have been used or have expired.
    fn take_nonces(&self, context: &Context<'_>, job: &Self::Job) -> Result<Self::Nonces, Refusal>;
    /// Computes the contribution.
    ///
    /// # Errors
    /// `internal`.
    fn compute(
        &self,
        host: &dyn Host,
        caller: &Caller,
        job: &Self::Job,
        nonces: Self::Nonces,
    ) -> Result<Self::Reply, Refusal>;
    /// Keeps a released reply for retries. A deterministic scheme can recompute it instead.
    fn remember(&self, _caller: &Caller, _reply: &Self::Reply) {}
}

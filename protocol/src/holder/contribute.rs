//! A holder's authorisation check: whether it may contribute its share to a request.

use std::sync::Arc;

use super::fresh::Fresh;
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{Digest, Epoch, KeyId, KeyVersion, NodeId};
use crate::base::identity::PublicKey;
use crate::base::table::{StoreFault, Tables};
use crate::command::request::VerifiedRequest;
use crate::format::v1::certificate::CertificateCore;
use crate::format::v1::payload::ContentRule;
use crate::state::access::sessions::SessionTerm;
pub use crate::state::access::signing::{Clocks, Standing, UseLimits};
use crate::state::records;

/// Permission for one request with one version and epoch of one key; made only by a holder's decision, such as
/// [`may_contribute`].
#[derive(Debug)]
pub struct Permit {
    request: Digest,
    core: Arc<CertificateCore>,
    content: Arc<ContentRule>,
    two_rounds: bool,
    limits: UseLimits,
    /// The term of the requester's login session, if the requester is a session.
    term: Option<SessionTerm>,
}

impl Permit {
    /// The identity whose rate limits a use counts against. All sessions of one principal share their limits.
    pub(crate) fn payer(&self, requester: PublicKey) -> PublicKey {
        self.term.map_or(requester, |term| term.payer)
    }
    /// The key that may be used.
    #[must_use]
    pub fn key(&self) -> KeyId {
        self.core.key
    }
    /// The key version that may be used.
    #[must_use]
    pub fn version(&self) -> KeyVersion {
        self.core.version
    }
    /// The epoch of the share that may be used.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.core.epoch
    }
    /// Digest of the request body.
    #[must_use]
    pub fn request_digest(&self) -> Digest {
        self.request
    }
    /// The certificate core of the version.
    #[must_use]
    pub fn core(&self) -> &Arc<CertificateCore> {
        &self.core
    }
    /// The key's payload rule.
    #[must_use]
    pub fn content(&self) -> &Arc<ContentRule> {
        &self.content
    }
    /// The rate and usage limits that apply.
    #[must_use]
    pub fn limits(&self) -> UseLimits {
        self.limits
    }
    /// Checks that the request may be signed in one round, with batched nonces.
    ///
    /// # Errors
    /// `deadline_exceeded` if the key's policy requires two rounds. Expired nonces give the same code.
    pub fn takes_lots(&self) -> Result<(), Refusal> {
        if !self.two_rounds {
            return Ok(());
        }
        let message = format!("key `{}` signs in two rounds, and accepts no batched nonces", self.core.name);
        Err(Refusal::new(ErrorCode::DeadlineExceeded, message))
    }
    /// Checks that work begun under an earlier permit for the same request may continue under this one. It may not if
    /// the key was rotated or its payload rule changed in between.
    ///
    /// # Errors
    /// `epoch_changed`.
    pub fn covers(&self, earlier: &Self) -> Result<(), Refusal> {
        self.covers_content(&earlier.content)?;
        if earlier.core.version == self.core.version {
            return Ok(());
        }
        let message = format!("key `{}` was rotated to version {}", self.core.name, self.core.version);
        Err(Refusal::new(ErrorCode::EpochChanged, message))
    }
    /// Checks that messages validated against the payload rule `checked_by` may be signed under this permit.
    ///
    /// # Errors
    /// `epoch_changed` if the rule has changed, so that they must be validated again.
    pub(crate) fn covers_content(&self, checked_by: &ContentRule) -> Result<(), Refusal> {
        if *checked_by == *self.content {
            return Ok(());
        }
        let message = format!("the payload rule of key `{}` was changed", self.core.name);
        Err(Refusal::new(ErrorCode::EpochChanged, message))
    }
    /// Completes the decision to permit an evaluation: checks the share and the lease, as [`Standing::may_contribute`]
    /// does.
    pub(crate) fn for_evaluation(
        node: NodeId,
        request: Digest,
        core: &Arc<CertificateCore>,
        limits: UseLimits,
        term: Option<SessionTerm>,
        fresh: impl FnOnce() -> Result<Fresh, Refusal>,
    ) -> Result<Self, Refusal> {
        check_holder(node, core, fresh)?;
        Ok(Self {
            request,
            core: Arc::clone(core),
            content: Arc::new(ContentRule::Raw),
            two_rounds: false,
            limits,
            term,
        })
    }
    /// A permit for testing the state machines that require one.
    #[cfg(test)]
    pub(crate) fn for_test(request: Digest, core: CertificateCore, content: ContentRule) -> Self {
        let core = Arc::new(core);
        let content = Arc::new(content);
        let limits = UseLimits::default();
        Self { request, core, content, two_rounds: false, limits, term: None }
    }
}

impl Standing {
    /// Decides from local state whether this node may contribute to a request. Every signature share passes this check.
    /// `fresh` is called last, so that no other work separates the lease check from the permit. The permit carries the
    /// payload rule, which [`crate::sign::holder::Holder`] enforces before it commits to a nonce.
    ///
    /// # Errors
    /// The refusal, naming the first rule that is broken.
    pub fn may_contribute(
        &self,
        node: NodeId,
        clocks: Clocks,
        request: &VerifiedRequest,
        fresh: impl FnOnce() -> Result<Fresh, Refusal>,
    ) -> Result<Permit, Refusal> {
        clocks.check_behind()?;
        let core = self.allows(clocks, request)?;
        check_holder(node, core, fresh)?;
        let core = Arc::clone(core);
        let content = self.content();
        Ok(Permit {
            request: request.digest(),
            core,
            content,
            two_rounds: self.two_rounds(),
            limits: self.limits(),
            term: self.term,
        })
    }
}

/// Checks that a node holds a share, and then that it has a lease.
fn check_holder(
    node: NodeId,
    core: &CertificateCore,
    fresh: impl FnOnce() -> Result<Fresh, Refusal>,
) -> Result<(), Refusal> {
    if !core.holders.contains(&node) {
        // A coordinator that knows this epoch would not have asked this node.
        let message = format!("node {node} holds no share of key `{}`", core.name);
        return Err(Refusal::new(ErrorCode::EpochChanged, message));
    }
    fresh().map(drop)
}

/// Looks up the authorisation context ([`Standing`]) in the tables, then calls [`Standing::may_contribute`].
///
/// # Errors
/// The inner error is the refusal, naming the first rule that is broken. The outer is a [`StoreFault`] when the state
/// cannot be read.
pub fn may_contribute<T: Tables>(
    tables: &T,
    node: NodeId,
    now_ms: u64,
    request: &VerifiedRequest,
    fresh: impl FnOnce() -> Result<Fresh, Refusal>,
) -> Result<Result<Permit, Refusal>, StoreFault> {
    let clocks = Clocks { now_ms, state_ms: records::cluster(tables)?.time_ms };
    Ok(Standing::of(tables, request)?.and_then(|standing| standing.may_contribute(node, clocks, request, fresh)))
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;

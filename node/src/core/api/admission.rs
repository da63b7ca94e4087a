//! Admission of client requests: what is checked before a read is answered or an entry is proposed.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use symbolon_protocol::entry::Payload;
use symbolon_protocol::error::{Detail, ErrorCode, Refusal, STALE};
use symbolon_protocol::id::{Digest, NodeId};
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::limits;
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::request::{Action, AsCommand as _, Command, Path, SignedRequest, VerifiedRequest};
use symbolon_protocol::schema::replicated as schema;
use symbolon_protocol::state::clock::is_correction;
use symbolon_protocol::state::records::{ClientRecord, RequestRecord};
use symbolon_protocol::state::{decide_right, unknown_client};
use symbolon_protocol::table::read;

use super::rate_limit::RateLimiter;
use crate::core::consensus::{Consensus, Replica};
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::holder::Holder;
use crate::core::holder::recorder::UsageRecorder;
use crate::core::lock;
use crate::core::types::Platform;

/// How long admission waits for this node to catch up with the leader.
pub(super) const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(500);

/// How current the state must be from which a read is answered.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Freshness {
    /// The node tries to catch up, and answers even if it cannot.
    #[default]
    Any,
    /// The node answers only once it has caught up with the leader.
    Current {
        /// The index and leaf hash of the newest entry that a majority has proved to the client. The node must have it
        /// too, whatever the leader says.
        proved: Option<(u64, Digest)>,
    },
}

/// A read-only request, with the freshness that its client requires.
#[derive(Debug, Clone, Copy)]
pub struct Read<'a> {
    /// The client's signed request.
    pub request: &'a SignedRequest,
    /// How current the answer must be.
    pub freshness: Freshness,
}

impl<'a> From<&'a SignedRequest> for Read<'a> {
    fn from(request: &'a SignedRequest) -> Self {
        Self { request, freshness: Freshness::Any }
    }
}

/// A verified request from a registered client.
pub(super) struct Admitted {
    pub(super) request: VerifiedRequest<Command>,
    pub(super) client: ClientRecord,
    /// For a read, the applied index after this node caught up with the leader; `None` if it could not catch up.
    pub(super) index: Option<u64>,
}

impl Admitted {
    pub(super) fn action(&self) -> Option<&Action> {
        self.request.body().action.as_action()
    }
}

/// Whether a repeated request, whose outcome is already recorded, may take another log entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Repeat {
    /// The client is still authorised, so the request may be proposed again.
    MayPropose,
    /// The client is no longer authorised, and is only told the recorded outcome.
    OutcomeOnly,
}

/// Checks that a request arrived through the kind of call that serves its action.
fn check_path(verified: &VerifiedRequest<Command>, path: Path) -> Result<(), Refusal> {
    if verified.body().action.path() == path {
        return Ok(());
    }
    let message = format!("`{}` cannot be sent through this call", verified.body().action.name());
    Err(Refusal::new(ErrorCode::InvalidArgument, message))
}

/// Marks the refusal of a read as coming from a node that could not catch up first.
pub(super) fn marked_stale(refusal: Refusal) -> Refusal {
    refusal.with(STALE, Detail::Number(1))
}

/// Decides whether a client's request may be answered or proposed, and enforces each client's rate of proposals.
pub(crate) struct Admission<P: Platform> {
    cx: Arc<NodeContext<P>>,
    replica: Arc<Replica<P>>,
    usage: Arc<UsageRecorder<P>>,
    proposal_rate: Mutex<RateLimiter<PublicKey>>,
}

impl<P: Platform> Admission<P> {
    pub(super) fn new(consensus: &Consensus<P>, holder: &Holder<P>) -> Arc<Self> {
        let Consensus { cx, replica, .. } = consensus.clone();
        Arc::new(Self { cx, replica, usage: Arc::clone(&holder.usage), proposal_rate: Mutex::default() })
    }

    /// Checks a request's encoding, signature, path, validity period and client. Reads are also authorised here; other
    /// requests are authorised when they are applied.
    pub(super) async fn admit(
        &self,
        request: &SignedRequest,
        path: Path,
        freshness: Freshness,
    ) -> Result<Admitted, Refusal> {
        let verified = request.verify_command(&self.cx.cluster)?;
        check_path(&verified, path)?;
        self.check_validity_period(&verified, path)?;
        let stale = match self.cx.client(&verified)? {
            Some(_) => path == Path::Read && !self.replica.catch_up_for_read(CATCH_UP_TIMEOUT).await,
            None => !self.replica.catch_up_for_unknown_client(CATCH_UP_TIMEOUT).await,
        };
        if let Freshness::Current { proved } = freshness {
            if stale {
                return Err(marked_stale(self.not_caught_up()));
            }
            if let Some((index, leaf)) = proved {
                self.check_has_entry(index, leaf).map_err(marked_stale)?;
            }
        }
        let index = self.replica.applied_index().filter(|_| path == Path::Read && !stale);
        let Some(client) = self.cx.client(&verified)? else {
            let refusal = unknown_client(&verified);
            return Err(if stale { self.replica.stale_refusal(&refusal) } else { refusal });
        };
        if path == Path::Read
            && let Err(refusal) = self.authorise(&client, &verified)
        {
            // A refusal based on stale state may be wrong, so it is not logged.
            if stale {
                return Err(marked_stale(refusal));
            }
            self.usage.log_refusal(self.cx.me, request, &verified, &refusal)?;
            return Err(refusal);
        }
        Ok(Admitted { request: verified, client, index })
    }

    /// Checks a request's validity period against this node's clock and, if it is to be committed, against state time.
    fn check_validity_period(&self, verified: &VerifiedRequest<Command>, path: Path) -> Result<(), Refusal> {
        self.cx.check_time(verified).map_err(|refusal| self.replica.explain(refusal))?;
        // Otherwise a withdrawal that the log is bound to refuse would be announced, and suspend the key meanwhile.
        if path == Path::Ordered && !is_correction(&self.cx.tables(), verified.body()).or_stop(&self.cx)? {
            let state_ms = self.replica.clocks()?.state_ms.max(verified.body().not_before_ms);
            verified.check_time(state_ms)?;
        }
        Ok(())
    }

    /// The refusal of a read that needs current state, by a node that could not catch up.
    fn not_caught_up(&self) -> Refusal {
        match self.replica.live_leader() {
            None => self.replica.no_quorum(),
            Some(_) => Refusal::new(ErrorCode::NotFresh, "this node could not catch up with the leader"),
        }
    }

    /// Checks that the local history has an entry which a majority has proved to the client. A Byzantine leader could
    /// otherwise hide that entry from this node.
    fn check_has_entry(&self, index: u64, leaf: Digest) -> Result<(), Refusal> {
        if read(&self.cx.tables(), &schema::tree(0, index)).or_stop(&self.cx)? == Some(leaf) {
            return Ok(());
        }
        let message = format!("this node's history lacks entry {index}, which a majority has proved to this client");
        Err(Refusal::new(ErrorCode::NotFresh, message))
    }

    /// Keeps unauthorised requests out of the permanent log, and records their refusal in the usage log instead. `from`
    /// is the node that the client asked.
    ///
    /// A permission may just have been granted, so only current state refuses; a node that cannot catch up returns
    /// `not_fresh`. Anything else that is wrong with an authorised request is left for `apply` to report.
    pub(super) async fn admit_proposal(
        &self,
        from: NodeId,
        request: &SignedRequest,
        verified: &VerifiedRequest<Command>,
    ) -> Result<(), Refusal> {
        if self.check_proposal(request, verified).is_err() {
            let is_current = self.replica.catch_up(CATCH_UP_TIMEOUT).await;
            match self.check_proposal(request, verified) {
                Ok(()) => {}
                Err(refusal) if !is_current => return Err(self.replica.stale_refusal(&refusal)),
                // Unknown clients are not logged: anyone can create them.
                Err(refusal) if refusal.code == ErrorCode::UnknownClient => return Err(refusal),
                Err(refusal) => {
                    self.usage.log_refusal(from, request, verified, &refusal)?;
                    return Err(refusal);
                }
            }
        }
        // Charged last, so that a peer replaying refused requests cannot use up the client's quota.
        self.charge(verified)
    }

    /// Admits a repeated request whose outcome is already recorded. Its client may have lost its permission meanwhile,
    /// and is still told the outcome.
    pub(super) fn admit_repeat(
        &self,
        request: &SignedRequest,
        verified: &VerifiedRequest<Command>,
    ) -> Result<Repeat, Refusal> {
        self.cx.check_time(verified)?;
        self.charge(verified)?;
        Ok(if self.check_proposal(request, verified).is_ok() { Repeat::MayPropose } else { Repeat::OutcomeOnly })
    }

    fn charge(&self, verified: &VerifiedRequest<Command>) -> Result<(), Refusal> {
        // The sessions of one principal share a quota.
        let payer = self.cx.client(verified)?.map_or(verified.body().client, |client| client.key);
        lock(&self.proposal_rate).charge(payer, self.cx.boot_ms(), limits::CLIENT_ORDERS)
    }

    pub(super) fn authorise(&self, client: &ClientRecord, request: &VerifiedRequest<Command>) -> Result<(), Refusal> {
        decide_right(&self.cx.tables(), client, request).or_stop(&self.cx)?
    }

    /// The recorded outcome of exactly this request, if it was applied before.
    pub(super) fn recorded_outcome(&self, request: &VerifiedRequest<Command>) -> Result<Option<Outcome>, Refusal> {
        let row = schema::request(&request.body().client, &request.body().request_id);
        let record: Option<RequestRecord> = read(&self.cx.tables(), &row).or_stop(&self.cx)?;
        Ok(record.filter(|record| record.digest == request.digest()).map(|record| record.outcome))
    }

    fn check_proposal(&self, request: &SignedRequest, verified: &VerifiedRequest<Command>) -> Result<(), Refusal> {
        let client = self.cx.client(verified)?.ok_or_else(|| unknown_client(verified))?;
        self.authorise(&client, verified)?;
        // Any user of a key may request approvals without a permission to change anything, so only what can be approved
        // is proposed. A request that was applied before already has its outcome and changes nothing.
        if verified.body().action.plans_use() && self.recorded_outcome(verified)?.is_none() {
            self.replica.dry_run(&Payload::Request(request.clone()))?;
        }
        Ok(())
    }
}

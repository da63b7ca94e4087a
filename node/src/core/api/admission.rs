//! Admission of client requests: what is checked before a read is answered or an entry is proposed.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use symbolon_protocol::entry::Payload;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::NodeId;
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::limits;
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::request::{Action, Path, RequestBody, SignedRequest, VerifiedRequest};
use symbolon_protocol::schema::replicated as schema;
use symbolon_protocol::state::records::{ClientRecord, RequestRecord};
use symbolon_protocol::state::{Viewer, decide_right, unknown_client};
use symbolon_protocol::table::read;

use super::rate_limit::RateLimiter;
use crate::core::consensus::Consensus;
use crate::core::consensus::replica::Replica;
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::holder::Holder;
use crate::core::holder::recorder::UsageRecorder;
use crate::core::lock;
use crate::core::types::Platform;

/// How long a read waits for a state that is certainly current.
const CURRENT: Duration = Duration::from_millis(500);

/// Authenticates, authorises and rate-limits requests.
pub(crate) struct Admission<P: Platform> {
    cx: Arc<NodeContext<P>>,
    replica: Arc<Replica<P>>,
    usage: Arc<UsageRecorder<P>>,
    /// The rate of ordered requests, by client.
    orders: Mutex<RateLimiter<PublicKey>>,
}

impl<P: Platform> Admission<P> {
    pub(super) fn new(consensus: &Consensus<P>, holder: &Holder<P>) -> Arc<Self> {
        Arc::new(Self {
            cx: Arc::clone(&consensus.cx),
            replica: Arc::clone(&consensus.replica),
            usage: Arc::clone(&holder.usage),
            orders: Mutex::default(),
        })
    }

    /// The door for clients: encoding, signature, time, path, registered identity, and for reads the right to them.
    pub(super) async fn admit(
        &self,
        request: &SignedRequest,
        path: Path,
    ) -> Result<(VerifiedRequest, ClientRecord), Refusal> {
        let verified = request.verify(&self.cx.cluster)?;
        if verified.body().action.path() != path {
            let message = format!("`{}` does not go this way", verified.body().action.name());
            return Err(Refusal::new(ErrorCode::InvalidArgument, message));
        }
        verified.check_time(self.cx.now_ms())?;
        // A stranger was registered a moment ago, perhaps, and this node lags. But strangers make the leader work only seldom.
        let known = self.cx.client(&verified)?.is_some();
        let behind = if known { path == Path::Read } else { self.replica.may_catch_up_for_unknown_client() };
        let lags = behind && !self.replica.catch_up(CURRENT).await;
        match self.cx.client(&verified)? {
            Some(client) => {
                // What is ordered is decided where it is applied. A refusal by an old state may be wrong, and is not written down.
                if path == Path::Read
                    && let Err(refusal) = self.check_right(&client, &verified)
                {
                    if !lags {
                        self.usage.log_usage(self.cx.me, request, &verified, Some(&refusal), None)?;
                    }
                    return Err(refusal);
                }
                Ok((verified, client))
            }
            None if lags => Err(self.replica.stale_refusal(&unknown_client(&verified))),
            None => Err(unknown_client(&verified)),
        }
    }

    /// The same for reads.
    pub(super) async fn admit_read(&self, request: &SignedRequest) -> Result<(VerifiedRequest, ClientRecord), Refusal> {
        self.admit(request, Path::Read).await
    }

    pub(super) fn check_right(&self, client: &ClientRecord, request: &VerifiedRequest) -> Result<(), Refusal> {
        decide_right(&self.cx.tables(), client, request).or_stop(&self.cx)?
    }

    pub(super) fn viewer<'a>(&self, client: &ClientRecord, body: &'a RequestBody) -> Result<Viewer<'a>, Refusal> {
        Viewer::of(&self.cx.tables(), client, body).or_stop(&self.cx)
    }

    /// Who has no right to something gets no place in the log, where it would stay for ever; the usage log of this node has the refusal. A
    /// right may have been given a moment ago, so only a state that is certainly current refuses; and whoever has the right is told by the log
    /// alone what else is wrong. `from` is the node that was asked.
    ///
    /// # Errors
    /// `permission_denied`, `not_found`, `unknown_client`, or `not_fresh` when this node cannot tell; `overloaded` for who has much ordered.
    pub(super) async fn check_orderable(
        &self,
        from: NodeId,
        request: &SignedRequest,
        verified: &VerifiedRequest,
    ) -> Result<(), Refusal> {
        let decide = || match self.cx.client(verified)? {
            Some(client) => {
                self.check_right(&client, verified)?;
                // Whoever signs may ask for this, without a right to change anything: only what can be approved gets a place.
                let signs = matches!(verified.body().action, Action::AllowSignatures);
                // One that was ordered has its answer, and changes nothing more.
                let is_new = signs && self.recorded(verified)?.is_none();
                if is_new { self.replica.dry_run(&Payload::Request(request.clone())) } else { Ok(()) }
            }
            None => Err(unknown_client(verified)),
        };
        if decide().is_err() {
            let is_current = self.replica.catch_up(CURRENT).await;
            if let Err(refusal) = decide() {
                if !is_current {
                    return Err(self.replica.stale_refusal(&refusal));
                }
                // Strangers leave no record: there are too many.
                if refusal.code != ErrorCode::UnknownClient {
                    self.usage.log_usage(from, request, verified, Some(&refusal), None)?;
                }
                return Err(refusal);
            }
        }
        // Only now: a peer that repeats what was refused must not use up what the client may have.
        lock(&self.orders).charge(verified.body().client, self.cx.boot_ms(), limits::CLIENT_ORDERS)
    }

    /// What became of a request, if it was ordered before.
    pub(super) fn recorded(&self, request: &VerifiedRequest) -> Result<Option<Outcome>, Refusal> {
        let row = schema::request(&request.body().client, &request.body().request_id);
        let record: Option<RequestRecord> = read(&self.cx.tables(), &row).or_stop(&self.cx)?;
        Ok(record.filter(|record| record.digest == request.digest()).map(|record| record.outcome))
    }
}

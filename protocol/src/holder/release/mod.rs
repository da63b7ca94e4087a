//! The one path by which a contribution, such as a signature share, leaves a holder.
//!
//! ```text
//! Gate::begin        replay check, permit, input validation, limits, nonces consumed, usage record appended
//! Recorded::compute  the contribution is computed while the driver syncs the record
//! Withheld::release  sync receipt, second permit; only then is the contribution returned
//! ```
//!
//! Each step consumes the result of the one before, and the contribution is private until the last, so a driver can
//! neither skip nor reorder them. A [`Scheme`] supplies the cryptography, and a [`Host`] supplies time, tables, lease
//! evidence and storage.

mod limits;
mod parties;
mod permissions;
mod replay;
mod sessions;

use std::sync::{Arc, Mutex};

use self::limits::Limits;
pub use self::parties::{Body, Caller, Context, Host, Scheme, UseRequest, Validated};
use self::permissions::Permissions;
pub use self::permissions::{Revisions, Touched};
pub use self::replay::ReplayWindow;
use self::replay::Use;
use self::sessions::SessionCounts;
use super::contribute::Permit;
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{NodeId, SigningSession};
use crate::base::memo::lock;
use crate::base::step::{Receipt, Ticket};
use crate::command::request::{SignedRequest, VerifiedRequest};
use crate::command::usage::Decision;
use crate::state::access::evaluation;
use crate::state::access::signing::{Clocks, Standing};
use crate::state::sessions::requester;

/// What a holder remembers between requests in order to decide on them: permissions, granted request ids, their
/// sessions, and usage meters.
///
/// It holds no lock while a scheme computes. Copies of one request that run on several threads at once may each count
/// against the rate.
pub struct Gate {
    me: NodeId,
    permissions: Permissions,
    replays: Mutex<ReplayWindow>,
    sessions: Mutex<SessionCounts>,
    limits: Limits,
}

/// The result of [`Gate::begin`].
#[must_use]
pub enum Begun<S: Scheme> {
    /// The same input was answered before, and this is the reply that was released then.
    Repeated(S::Reply),
    /// The use is recorded. The driver starts a sync of the usage log, then computes.
    Recorded(Recorded<S>, Unsynced),
}

impl Gate {
    /// Creates the gate of a node that starts with the log applied up to `applied`. Every write to the tables must go
    /// through `revisions`.
    #[must_use]
    pub fn new(me: NodeId, applied: Option<u64>, revisions: Arc<Revisions>, replays: ReplayWindow) -> Self {
        let permissions = Permissions::new(revisions);
        let limits = Limits::after(applied);
        Self { me, permissions, replays: Mutex::new(replays), sessions: Mutex::default(), limits }
    }

    /// Looks up the authorisation context ([`Standing`]) for the client and key of a request.
    ///
    /// # Errors
    /// As [`Standing::of`].
    pub fn standing(&self, host: &dyn Host, request: &VerifiedRequest) -> Result<Arc<Standing>, Refusal> {
        self.permissions.signing(host, request)
    }

    /// Like [`Gate::standing`], for an evaluation request.
    pub(crate) fn evaluation_standing(
        &self,
        host: &dyn Host,
        request: &evaluation::Request,
    ) -> Result<Arc<evaluation::Standing>, Refusal> {
        self.permissions.evaluation(host, request)
    }

    /// The node's clock and state time.
    ///
    /// # Errors
    /// `storage_failed`.
    pub fn clocks(&self, host: &dyn Host) -> Result<Clocks, Refusal> {
        Ok(Clocks { state_ms: self.permissions.state_ms(host)?, now_ms: host.now_ms() })
    }

    /// Authorises a request by this node's own state, provided that a lease shows it to be current.
    fn permit(&self, host: &dyn Host, request: &impl UseRequest) -> Result<Permit, Refusal> {
        // Read the evidence and the veto first, so that the state read below is at least as new: a pending withdrawal
        // is dropped once it is applied.
        let evidence = host.evidence();
        let veto = host.veto(request.use_body());
        let authorisation = request.standing(self, host)?;
        let clocks = self.clocks(host)?;
        veto?;
        host.check_statement(request.use_body())?;
        request.permit(&authorisation, (self.me, clocks), |staleness_ms| {
            let fresh = evidence.and_then(|evidence| evidence.fresh(host.boot_ms(), staleness_ms));
            fresh.ok_or_else(|| host.not_fresh(staleness_ms))
        })
    }

    /// Runs the checks that open every round: replay protection, then authorisation.
    fn admit<'a, R: UseRequest>(
        &self,
        host: &'a dyn Host,
        caller: &'a Caller<R>,
    ) -> Result<(Context<'a, R>, Use), Refusal> {
        let used = Use::of(caller.request.verified());
        if lock(&self.replays).may_lack(used) {
            let records = host.records_of(&caller.request.verified().body().request_id)?;
            let clocks = self.clocks(host)?;
            lock(&self.replays).recall(&records, clocks);
        }
        lock(&self.replays).check(used)?;
        Ok((Context { host, caller, permit: self.permit(host, &*caller.request)? }, used))
    }

    /// Runs a round that precedes the contribution, such as committing to nonces. Limits are checked, but nothing is
    /// counted.
    ///
    /// # Errors
    /// The first check that fails, or the refusal of `round`. It is written to the usage log.
    pub fn prepare<R>(
        &self,
        host: &dyn Host,
        caller: &Caller,
        (request, session): (&SignedRequest, SigningSession),
        round: impl FnOnce(&Context<'_>) -> Result<R, Refusal>,
    ) -> Result<R, Refusal> {
        self.inspect(host, caller, request, |context| {
            self.limits.check(context, session, || lock(&self.replays).is_repeat(Use::of(&*caller.request)))?;
            round(context)
        })
    }

    /// Like [`Gate::prepare`], for a step that does not use the share, and to which no limit applies.
    pub(crate) fn inspect<R>(
        &self,
        host: &dyn Host,
        caller: &Caller,
        request: &SignedRequest,
        step: impl FnOnce(&Context<'_>) -> Result<R, Refusal>,
    ) -> Result<R, Refusal> {
        let inspected = self.admit(host, caller).and_then(|(context, _)| step(&context));
        inspected.or_else(|refusal| log_refusal(host, caller, request, &refusal).and(Err(refusal)))
    }

    /// Counts a session against the number that one request allows its coordinator.
    pub(crate) fn count_session(&self, context: &Context<'_, impl UseRequest>) -> Result<(), Refusal> {
        let request = context.caller.request.verified();
        let clocks = self.clocks(context.host)?;
        let past_ms = clocks.now_ms.min(clocks.state_ms);
        lock(&self.sessions).count(request.digest(), request.body().expires_ms, context.caller.coordinator, past_ms)
    }

    /// Begins the round in which a contribution leaves.
    ///
    /// # Errors
    /// The first check that fails, which is logged if the input carries the request; `storage_failed` if the use cannot
    /// be recorded.
    pub fn begin<S: Scheme>(
        &self,
        host: &dyn Host,
        scheme: &S,
        caller: &Caller<S::Request>,
        input: &S::Input,
    ) -> Result<Begun<S>, Refusal> {
        let refuse = |refusal| match S::carried_request(input) {
            Some(request) => log_refusal(host, caller, request, &refusal).err().unwrap_or(refusal),
            None => refusal,
        };
        let (context, used) = self.admit(host, caller).map_err(refuse)?;
        let job = match scheme.validate(&context, input).map_err(refuse)? {
            Validated::Repeated(reply) => return Ok(Begun::Repeated(reply)),
            Validated::New(job) => job,
        };
        let (request, session) = S::subject(&job);
        let is_repeat = lock(&self.replays).is_repeat(used);
        if is_repeat && !S::IS_COUNTED_EARLIER {
            self.count_session(&context).map_err(refuse)?;
        }
        self.limits.count(&context, session, || is_repeat).map_err(refuse)?;
        let nonces = scheme.take_nonces(&context, &job).map_err(refuse)?;
        self.record(&context, request, used)?;
        let ticket = Ticket::default();
        let grant = Grant { caller: caller.clone(), permit: context.permit, job, ticket: ticket.clone() };
        Ok(Begun::Recorded(Recorded { grant, nonces }, Unsynced(ticket)))
    }

    /// Appends the usage record and claims the request id under one lock: of two racing requests with one id, only one
    /// is granted.
    fn record(
        &self,
        context: &Context<'_, impl UseRequest>,
        request: &SignedRequest,
        used: Use,
    ) -> Result<(), Refusal> {
        let Context { host, caller, permit } = context;
        let clocks = self.clocks(*host)?;
        let body = caller.request.verified().body();
        // The replay window relies on the time of a grant, and the clock may have jumped since the permit.
        clocks.check_behind()?;
        let now_ms = clocks.now_ms;
        let key = Some((permit.key(), (permit.version(), permit.epoch())));
        let decision = Decision { now_ms, request, coordinator: caller.coordinator, refused: None, used: key };
        let mut replays = lock(&self.replays);
        replays.check(used)?;
        host.append(caller.request.use_body(), &decision)?;
        replays.grant(used, body.expires_ms, clocks);
        Ok(())
    }
}

/// Writes a refusal to the usage log, unless anyone could have provoked it: the client is unknown, or the request has
/// expired.
///
/// # Errors
/// `storage_failed`.
pub fn log_refusal(
    host: &dyn Host,
    caller: &Caller<impl UseRequest>,
    request: &SignedRequest,
    refusal: &Refusal,
) -> Result<(), Refusal> {
    let identity = &caller.request.verified().body().client;
    let client = || requester(&host.tables(), identity, host.now_ms()).map_err(|e| host.fail(&e));
    if refusal.code == ErrorCode::RequestExpired || client()?.is_none() {
        return Ok(());
    }
    append_refusal(host, caller, request, refusal)
}

fn append_refusal(
    host: &dyn Host,
    caller: &Caller<impl UseRequest>,
    request: &SignedRequest,
    refusal: &Refusal,
) -> Result<(), Refusal> {
    let now_ms = host.now_ms();
    let coordinator = caller.coordinator;
    host.append(
        caller.request.use_body(),
        &Decision { now_ms, request, coordinator, refused: Some(refusal), used: None },
    )
}

/// A usage record that is appended but may not be durable yet.
#[must_use = "the contribution is released only against the receipt"]
pub struct Unsynced(Ticket);

impl Unsynced {
    /// Issues the receipt. Call this only after a sync that began after [`Gate::begin`] has completed.
    #[must_use]
    pub fn durable(self) -> Receipt {
        self.0.receipt()
    }
}

/// A use that has passed every check once. It is authorised again before its release.
struct Grant<S: Scheme> {
    caller: Caller<S::Request>,
    permit: Permit,
    job: S::Job,
    ticket: Ticket,
}

/// A recorded use whose contribution is not computed yet.
#[must_use]
pub struct Recorded<S: Scheme> {
    grant: Grant<S>,
    nonces: S::Nonces,
}

impl<S: Scheme> Recorded<S> {
    /// Computes the contribution and withholds it.
    ///
    /// # Errors
    /// As [`Scheme::compute`].
    pub fn compute(self, host: &dyn Host, scheme: &S) -> Result<Withheld<S>, Refusal> {
        let Self { grant, nonces } = self;
        let reply = scheme.compute(host, &grant.caller, &grant.job, nonces)?;
        Ok(Withheld { grant, reply })
    }
}

/// A contribution that waits for its sync receipt and second permit.
#[must_use]
pub struct Withheld<S: Scheme> {
    grant: Grant<S>,
    reply: S::Reply,
}

impl<S: Scheme> Withheld<S> {
    /// Authorises the request again, because the state may have changed during the sync, and returns the contribution.
    ///
    /// # Errors
    /// The refusal of the second permit, which is logged; `internal` for the receipt of another record.
    pub fn release(self, gate: &Gate, host: &dyn Host, scheme: &S, receipt: &Receipt) -> Result<S::Reply, Refusal> {
        let Self { grant: Grant { caller, permit, job, ticket }, reply } = self;
        if !ticket.matches(receipt) {
            return Err(Refusal::new(ErrorCode::Internal, "the sync receipt belongs to another usage record"));
        }
        if let Err(refusal) = gate.permit(host, &*caller.request).and_then(|now| now.covers(&permit)) {
            return append_refusal(host, &caller, S::subject(&job).0, &refusal).and(Err(refusal));
        }
        // Remember the reply only now: a retry must not obtain a contribution that was withheld or refused.
        scheme.remember(&caller, &reply);
        Ok(reply)
    }
}

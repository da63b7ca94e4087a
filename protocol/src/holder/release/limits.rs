//! Applies a key's rate limit and usage limit to a call (`docs/spec/rules.md`).

use std::sync::Mutex;

use super::{Caller, Context, UseRequest};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{KeyId, SigningSession};
use crate::base::limits;
use crate::base::memo::lock;
use crate::command::statement::Statement;
use crate::format::v1::key::Purpose;
use crate::holder::meter::{Meter, Numbered};
use crate::state::{Serials, serials_of};

/// Event statements are counted under this id instead of the log key's, so that they cannot crowd out checkpoints.
const EVENTS: KeyId = KeyId::from_bytes([0; 32]);

pub(super) struct Limits {
    /// The last entry applied at startup. Every serial used before the restart was granted at or before it, because
    /// syncing a usage record also syncs the tables.
    since: u64,
    meter: Mutex<Meter>,
}

impl Limits {
    pub(super) fn after(applied: Option<u64>) -> Self {
        Self { since: applied.unwrap_or(0), meter: Mutex::default() }
    }

    /// Checks that the limits leave room for a call.
    pub(super) fn check(
        &self,
        context: &Context<'_, impl UseRequest>,
        session: SigningSession,
        is_repeat: impl FnOnce() -> bool,
    ) -> Result<(), Refusal> {
        let body = context.caller.request.verified().body();
        if let Some((key, rate)) = rate(context, is_repeat)? {
            lock(&self.meter).admits(
                (context.permit.payer(body.client), key),
                body.messages.len(),
                rate,
                context.host.now_ms(),
            )?;
        }
        if let Some((used, given)) = serials(context, session)? {
            lock(&self.meter).takes(&used, given.as_ref(), self.since)?;
        }
        Ok(())
    }

    /// Checks the limits and counts the call against them.
    pub(super) fn count(
        &self,
        context: &Context<'_, impl UseRequest>,
        session: SigningSession,
        is_repeat: impl FnOnce() -> bool,
    ) -> Result<(), Refusal> {
        let body = context.caller.request.verified().body();
        if let Some((used, given)) = serials(context, session)? {
            lock(&self.meter).spend(&used, given.as_ref(), self.since, context.host.now_ms())?;
        }
        if let Some((key, rate)) = rate(context, is_repeat)? {
            lock(&self.meter).count(
                (context.permit.payer(body.client), key),
                body.messages.len(),
                rate,
                context.host.now_ms(),
            )?;
        }
        Ok(())
    }
}

/// The bucket and rate that apply to a call. Replaying a request cannot drain its sender's bucket: a client's request
/// counts only once, and a member's is accepted only from that member.
fn rate(
    context: &Context<'_, impl UseRequest>,
    is_repeat: impl FnOnce() -> bool,
) -> Result<Option<(KeyId, u32)>, Refusal> {
    let Context { host, caller: Caller { coordinator, request }, permit } = context;
    let body = request.verified().body();
    if body.purpose != Purpose::Checkpoint {
        return Ok(permit.limits().rate.filter(|_| !is_repeat()).map(|rate| (permit.key(), rate)));
    }
    if host.member_key(*coordinator) != Some(body.client) {
        return Err(Refusal::new(
            ErrorCode::PermissionDenied,
            "only the member that requests a statement may coordinate its signing",
        ));
    }
    let is_event = matches!(Statement::from_context(&body.context)?, Statement::Event { .. });
    Ok(Some((if is_event { EVENTS } else { permit.key() }, limits::STATEMENTS)))
}

/// For a key with a usage limit: the serials that the call claims, and the block that its coordinator was granted.
fn serials(
    context: &Context<'_, impl UseRequest>,
    session: SigningSession,
) -> Result<Option<(Numbered, Option<Serials>)>, Refusal> {
    let Context { host, caller, permit } = context;
    let Some(most) = permit.limits().uses else { return Ok(None) };
    let key = permit.key();
    let version = permit.version();
    let epoch = permit.epoch();
    let coordinator = caller.coordinator;
    let given = serials_of(&host.tables(), &key, version, coordinator).map_err(|e| host.fail(&e))?;
    let request = caller.request.verified().digest();
    let body = caller.request.verified().body();
    let first = session.serial();
    let count = body.messages.len();
    let expires_ms = body.expires_ms;
    let used = Numbered { key, version, epoch, coordinator, first, count, request, expires_ms };
    Ok(Some((used, given.map(|given| given.below(most)))))
}

//! Tokens: `auth/token/`. Every token that the agent issues is a session in the cluster, whose identity is its accessor.

mod create;
mod terms;

use std::time::Duration;

use serde_json::json;
use symbolon_client::delegation::{Delegate, Record, RecordId, TokenKind};
use symbolon_client::logins::{Owner, Session};
use symbolon_client::now_ms;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::limits::{SESSION_MS, SESSIONS};

pub(super) use self::terms::Terms;
use self::terms::{look_up, look_up_static};
use super::access::{self, enforced};
use super::call::{Call, Verb};
use super::error::{Error, Result, bad};
use super::namespace::Namespace;
use super::reply::{Reply, data, listing, no_content};
use crate::auth::credentials::{Bearer, Credentials};
use crate::auth::delegator::Delegator;
use crate::auth::methods::settings::{MountSettings, TokenSettings, parse};
use crate::auth::sessions::FILE_ACCESSOR;
use crate::backend::{Age, Backend, logging_out};
use crate::base::fields::extend;

const MAX_TTL: Duration = Duration::from_millis(SESSION_MS);
/// The cluster's clock sets the end of a token, and the agent's gives the time that is left.
const CLOCK_MARGIN: Duration = Duration::from_secs(5);
const NOT_SHORTENED: &str =
    "a renewal does not shorten a token's life: revoke it, or use a child token with that `ttl`";
const FROM_FILE: &str = "this token is revoked by removing it from the agent's token file";
const UNSUPPORTED: &str = "only create, lookup, renew and revoke are supported, and for an owner's token the same by \
                           accessor: `symbolon session` lists and revokes every session";

/// Who makes a call.
#[derive(Clone, Copy)]
pub(super) struct Caller<'a> {
    pub(super) credentials: &'a Credentials,
    pub(super) bearer: &'a Bearer,
    pub(super) token: &'a str,
}

/// The calls below `auth/token/`. Whoever has a token may look it up, renew it and revoke it; a delegated one, only
/// with a token of its owner.
pub(super) async fn dispatch(
    call: &Call<'_>,
    caller: Caller<'_>,
    namespace: &Namespace<'_>,
    path: &[&str],
) -> Result<Reply> {
    match (call.verb, path) {
        (Verb::Write, [word @ ("create" | "create-orphan")]) => {
            create::create(call, caller.bearer, namespace, *word == "create-orphan").await
        }
        (Verb::Read | Verb::Write, ["lookup-self"]) => use_token(call, caller, "lookup").await,
        (Verb::Write, [action @ ("renew-self" | "revoke-self")]) => {
            use_token(call, caller, action.trim_end_matches("-self")).await
        }
        (Verb::Write, [action @ ("lookup" | "renew" | "revoke")]) => {
            let token = call.fields.text("token")?.ok_or_else(|| Error::bad("missing token"))?;
            match caller.credentials.by_any_token(token).await? {
                // The caller's policies and networks were checked only if it is a token of the same owner.
                Some(bearer) if bearer.delegate.is_some() && !bearer.has_owner_of(caller.bearer) => {
                    Err(Error::new(403, "permission denied: that token is another owner's"))
                }
                Some(bearer) => use_token(call, Caller { bearer: &bearer, token, ..caller }, action).await,
                None if *action == "revoke" && caller.credentials.is_foreign(token) => {
                    bad("this agent did not issue that token: use `symbolon session revoke`")
                }
                None if *action == "revoke" => no_content(),
                None => Err(Error::new(403, "bad token")),
            }
        }
        (Verb::Write, ["revoke-accessor"])
            if call.fields.text("accessor")?.is_some_and(|accessor| accessor.starts_with(FILE_ACCESSOR)) =>
        {
            bad(FROM_FILE)
        }
        _ if caller.bearer.minter.delegator.is_none() => bad(UNSUPPORTED),
        (Verb::List, ["roles"]) => Err(Error::absent()),
        (Verb::List, ["accessors"]) => {
            let delegations = access::owner(caller.bearer)?.seen_by(call.backend.patient_client()).await?;
            let sessions = delegations.tokens(None, usize::try_from(SESSIONS).unwrap_or(usize::MAX)).await?;
            listing(sessions.iter().map(|session| session.identity.to_string()), false)
        }
        (Verb::Write, [action @ ("lookup-accessor" | "renew-accessor" | "revoke-accessor")]) => {
            use_accessor(call, access::owner(caller.bearer)?, action).await
        }
        _ => bad(UNSUPPORTED),
    }
}

async fn use_token(call: &Call<'_>, Caller { bearer, token, .. }: Caller<'_>, action: &str) -> Result<Reply> {
    let backend = &bearer.backend;
    let identity = backend.client().identity();
    let is_owner = bearer.as_owner().is_some();
    match (action, &bearer.session) {
        ("lookup", None) => data(look_up_static(&identity, &bearer.minter.file_accessor(), token, is_owner)),
        ("lookup", Some(_)) => data(look_up(&current(backend).await?, token, is_owner)),
        ("renew", None) => {
            let mut reply = Terms::of_file(is_owner).grant(token, &identity);
            extend(
                &mut reply.auth,
                json!({"accessor": bearer.minter.file_accessor(), "entity_id": identity.to_string()}),
            );
            Ok(reply)
        }
        ("renew", Some(session)) => {
            backend.client().renew_session(increment(call, session, bearer.delegated()).await?).await?;
            renewed(call, &current(backend).await?, token, is_owner)
        }
        (_, None) => bad(FROM_FILE),
        (_, Some(_)) => backend.lifecycle.end_session().await.map_err(Error::from).and_then(|()| no_content()),
    }
}

/// The owner's session that the parameter `accessor` names.
pub(super) async fn by_accessor(call: &Call<'_>, delegator: &Delegator) -> Result<Session> {
    let invalid = || Error::bad("invalid accessor");
    let accessor = call.fields.text("accessor")?.ok_or_else(|| Error::bad("missing accessor"))?;
    let identity = accessor.parse().map_err(|_| invalid())?;
    delegator.seen_by(call.backend.patient_client()).await?.token(identity).await?.ok_or_else(invalid)
}

async fn use_accessor(call: &Call<'_>, delegator: &Delegator, action: &str) -> Result<Reply> {
    let delegations = delegator.seen_by(call.backend.patient_client()).await?;
    if action == "revoke-accessor" {
        let accessor = call.fields.text("accessor")?.and_then(|accessor| accessor.parse().ok());
        return match logging_out(delegations.revoke_token(accessor.ok_or_else(|| Error::bad("invalid accessor"))?))
            .await
        {
            Err(error) if error.code() == ErrorCode::NotFound => {
                super::reply::warned("No token found with this accessor".to_owned())
            }
            revoked => enforced(&revoked?).and_then(|()| no_content()),
        };
    }
    let session = by_accessor(call, delegator).await?;
    if action == "lookup-accessor" {
        return data(look_up(&session, "", true));
    }
    let delegated = if let Owner::Delegate(delegate) = &session.owner { Some((delegator, &**delegate)) } else { None };
    delegations.renew_token(session.identity, increment(call, &session, delegated).await?).await?;
    renewed(call, &by_accessor(call, delegator).await?, "", true)
}

/// How long a session may last from this renewal on.
async fn increment(call: &Call<'_>, session: &Session, delegated: Option<(&Delegator, &Delegate)>) -> Result<Duration> {
    let first = Duration::from_millis(session.ttl_ms);
    let asked = call.fields.duration("increment")?.unwrap_or(first).min(MAX_TTL);
    let Some((delegator, delegate)) = delegated else { return Ok(asked) };
    let asked = match delegate.details.kind {
        TokenKind::Renewable => asked,
        TokenKind::Periodic => first,
        TokenKind::Fixed | TokenKind::Batch => return bad("lease is not renewable"),
    };
    // A child ends with the token that has logged in.
    let Some(login) = delegate.login.as_ref().filter(|_| session.depth == 0) else { return Ok(asked) };
    let ids = [RecordId::Mount(login.mount.clone()), RecordId::Role(login.mount.clone(), login.role.clone())];
    let shown = delegator.seen_by(delegator.backend().client().by_majority()).await?.show(ids.into()).await?;
    let records = Vec::from_iter(shown.records.iter().map(|stored| &stored.record));
    let [Record::Mount(mount), Record::Role(role)] = records.as_slice() else { return Err(Error::invalid_token()) };
    if role.policies != delegate.policies {
        return bad("the role's policies have changed, not renewing: log in again");
    }
    let settings: TokenSettings =
        serde_json::from_str(&role.settings).map_err(|_| Error::bad("the role cannot be read"))?;
    let mount: MountSettings = parse(&mount.settings)?;
    let limit_ms = session.opened_ms.saturating_add(settings.max_ttl_s(&mount) * 1_000);
    let mut left = Duration::from_millis(limit_ms.saturating_sub(now_ms()));
    if left.is_zero() {
        return bad("past the max TTL, cannot renew");
    }
    if settings.token_period > 0 {
        left = left.min(Duration::from_secs(settings.ttl_s(&mount)));
    }
    // The cluster takes no less than a second.
    Ok(asked.min(left).max(Duration::from_secs(1)))
}

fn renewed(call: &Call<'_>, session: &Session, token: &str, is_owner: bool) -> Result<Reply> {
    let terms = Terms::of(session, is_owner);
    let is_longer =
        call.fields.duration("increment")?.is_some_and(|asked| terms.ttl > asked.saturating_add(CLOCK_MARGIN));
    let warnings = Vec::from_iter(is_longer.then(|| NOT_SHORTENED.to_owned()));
    Ok(Reply { warnings, ..terms.grant(token, &session.identity) })
}

async fn current(backend: &Backend) -> Result<Session> {
    backend.session(Age::Fresh).await?.ok_or_else(Error::invalid_token)
}

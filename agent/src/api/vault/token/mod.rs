//! Tokens: `auth/token/`. Every token that the agent issues is a session in the cluster, whose identity is its accessor.

mod create;
mod renew;
mod terms;

use serde_json::json;
use symbolon_client::logins::{Owner, Session};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::limits::SESSIONS;

pub(super) use self::create::missing_policies;
use self::renew::Renewal;
pub(super) use self::terms::Terms;
use self::terms::{look_up, look_up_static};
use super::access::{administered, enforced};
use super::call::{Call, Verb};
use super::error::{Error, Result, bad};
use super::guard::denied;
use super::namespace::Namespace;
use super::reply::{Reply, data, listing, no_content};
use crate::auth::acl::Capability;
use crate::auth::credentials::{Bearer, Credentials};
use crate::auth::delegator::Delegator;
use crate::auth::sessions::FILE_ACCESSOR;
use crate::backend::{Age, Backend, logging_out};
use crate::base::fields::extend;

const FROM_FILE: &str = "this token is revoked by removing it from the agent's token file";
const UNSUPPORTED: &str = "only create, lookup, renew and revoke are supported, and under an owner the same by \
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
            create::create(call, caller.bearer, namespace, word).await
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
            let owner = administered(caller.bearer).await?;
            if call.permit.is_some_and(|permit| !permit.acl.for_list("auth/token/accessors/").allows(Capability::Sudo))
            {
                return Err(denied("the token's policies do not allow `sudo` at auth/token/accessors"));
            }
            let delegations = owner.seen_by(call.backend.patient_client()).await?;
            let sessions = delegations.tokens(None, usize::try_from(SESSIONS).unwrap_or(usize::MAX)).await?;
            listing(sessions.iter().map(|session| session.identity.to_string()), false)
        }
        (Verb::Write, [action @ ("lookup-accessor" | "renew-accessor" | "revoke-accessor")]) => {
            use_accessor(call, administered(caller.bearer).await?, action).await
        }
        _ => bad(UNSUPPORTED),
    }
}

async fn use_token(call: &Call<'_>, Caller { bearer, token, .. }: Caller<'_>, action: &str) -> Result<Reply> {
    let backend = &bearer.backend;
    let identity = backend.client().identity();
    let is_owner = bearer.as_owner().is_some();
    let owner = bearer.minter.delegator.as_deref();
    match (action, &bearer.session) {
        ("lookup", None) => data(look_up_static(&identity, &bearer.minter.file_accessor(), token, is_owner)),
        ("lookup", Some(_)) => data(look_up(&current(backend).await?, token, owner).await?),
        ("renew", None) => {
            let mut reply = Terms::of_file(is_owner).grant(token, &identity);
            extend(
                &mut reply.auth,
                json!({"accessor": bearer.minter.file_accessor(), "entity_id": identity.to_string()}),
            );
            Ok(reply)
        }
        ("renew", Some(session)) => {
            let renewal = Renewal::of(call, session, bearer.delegated()).await?;
            backend.client().renew_session(renewal.ttl).await?;
            renewal.reply(&current(backend).await?, token, owner).await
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
        return data(look_up(&session, "", Some(delegator)).await?);
    }
    let delegated = if let Owner::Delegate(delegate) = &session.owner { Some((delegator, &**delegate)) } else { None };
    let renewal = Renewal::of(call, &session, delegated).await?;
    delegations.renew_token(session.identity, renewal.ttl).await?;
    renewal.reply(&by_accessor(call, delegator).await?, "", Some(delegator)).await
}

async fn current(backend: &Backend) -> Result<Session> {
    backend.session(Age::Fresh).await?.ok_or_else(Error::invalid_token)
}

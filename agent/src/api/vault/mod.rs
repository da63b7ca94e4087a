//! Vault's HTTP API: the Transit and KV engines, in [`engine_routes`] those that hand out credentials, and in [`access`]
//! policies and auth methods (`docs/reference/compatibility.md`).
//!
//! A mount is a prefix of the names of keys or the paths of secrets. [`mounts`] knows the recorded ones, and [`route`] infers
//! where any other ends.

mod access;
mod admission;
mod auth;
mod batch;
mod call;
mod capabilities;
mod crypto;
mod engine_routes;
mod error;
mod guard;
mod keys;
mod kv;
mod mounts;
mod namespace;
mod need;
mod reply;
mod route;
mod sign_in;
mod signing;
mod sys;
mod token;
mod tools;

use serde_json::json;

use self::admission::Admission;
use self::call::{Call, Verb};
use self::engine_routes::leases;
use self::error::{Error, Result, bad};
use self::guard::Permit;
use self::kv::lookup::{Location, secret_path};
use self::namespace::Namespace;
use self::reply::{Reply, data};
use self::route::{Endpoint, KeyAction, Route};
use self::token::Caller;
use crate::backend::Scope;
use crate::base::audit;
use crate::base::fields::Fields;
use crate::base::parameters::system;
use crate::engines::error::NO_EXPORT;
use crate::http::{self, Access, Request, Response};

/// Vault's own default.
const BODY_BYTES: usize = 32 << 20;
const NO_IDENTITY_STORE: &str = "there is no identity store, and an entity is whoever logs in at an auth mount: give policies \
                                 to its role or to an external group";
const MERGE_PATCH: &str = "application/merge-patch+json";

#[derive(Default)]
pub(crate) struct Api {
    health: sys::Health,
}

impl http::Api for Api {
    type Error = Error;

    const PROBES: &[&str] = &["/v1/sys/health", "/v1/sys/init", "/v1/sys/seal-status"];

    async fn handle(&self, Access { credentials, engines, .. }: &Access, request: &mut Request) -> Result<Response> {
        let path = request.decoded_path();
        let query = request.query();
        let path = path.strip_prefix("/v1/").ok_or_else(Error::absent)?;
        let verb = Verb::of(request, &query)?;
        let segments: Vec<&str> = path.split('/').filter(|segment| !segment.is_empty()).collect();
        if let (Verb::Read, &["sys", page @ ("health" | "seal-status" | "init" | "leader")]) =
            (verb, segments.as_slice())
        {
            return self.health.page(credentials, page, &system::HEALTH.admit(query)?.fields).await;
        }
        admission::check_request(request, &query)?;
        let token = request.header("x-vault-token").or_else(|| request.bearer_token()).unwrap_or_default().to_owned();
        let header = request.header("x-vault-namespace").map(str::to_owned);
        audit::note(|entry| {
            entry.set_operation(verb.capability());
            entry.namespace.clone_from(&header);
        });
        if let Some(login) = auth::Anonymous::of(verb, &segments, header.as_deref(), &token)
            && let Some(reply) = Box::pin(login.handle(credentials, request)).await?
        {
            return reply.send();
        }
        let engines = engines.as_deref();
        let published = async |tenant, refusal: Error| {
            let (namespace, own) = Namespace::of(tenant, header.as_deref(), &segments)?;
            let Some(engines) = engines else { return Err(refusal) };
            Box::pin(engine_routes::published(engines, verb, &namespace.with(own))).await?.ok_or(refusal)?.send()
        };
        let Some(bearer) = credentials.by_any_token(&token).await? else {
            return published(None, Error::invalid_token()).await;
        };
        if verb == Verb::Patch && !request.header("content-type").is_some_and(|kind| kind.starts_with(MERGE_PATCH)) {
            return Err(Error::new(415, format!("PATCH requires Content-Type of {MERGE_PATCH}")));
        }
        let body = request.body(BODY_BYTES).await?;
        let fields = if matches!(verb, Verb::Write | Verb::Patch) { Fields::parse(&body)? } else { query };
        let has_owner = bearer.minter.delegator.is_some();
        let mut call = Call { backend: &bearer.backend, engines, verb, fields, permit: None, has_owner };
        let caller = Caller { credentials, bearer: &bearer, token: &token };
        let delegated = bearer.delegated();
        // These need no name, and so work while the cluster is down.
        if let ["auth", "token", "lookup" | "lookup-self" | "renew" | "renew-self" | "revoke" | "revoke-self"]
        | ["sys", "tools", ..] = segments.as_slice()
            && delegated.is_none()
        {
            return Box::pin(use_system(&call, caller, &Namespace::root(), &segments)).await?.send();
        }
        let tenant = delegated.map_or(call.backend, |(delegator, _)| &delegator.majority).tenant().await?;
        let (namespace, own) = Namespace::of(tenant.as_ref(), header.as_deref(), &segments)?;
        let acl;
        if let Some((delegator, delegate)) = delegated {
            acl = guard::acl(delegator, bearer.backend.client().identity(), delegate, request.peer()).await?;
            guard::check_spelling(request.method(), path)?;
            match Permit::new(delegator, &acl, verb, &namespace, own, path.ends_with('/')) {
                Ok(permit) => call.permit = Some(permit),
                // Without the owner's consent, granting the capability that the refusal names would not help.
                Err(refusal) if access::is_served(own) => return access::administered(&bearer).await.and(Err(refusal)),
                Err(refusal) => return published(tenant.as_ref(), refusal).await,
            }
        }
        match (verb, own) {
            _ if access::is_served(own) => Box::pin(access::dispatch(&call, &bearer, &namespace, own)).await,
            (_, ["auth", "token", ..] | ["sys", ..]) => Box::pin(use_system(&call, caller, &namespace, own)).await,
            (_, ["identity", ..]) => {
                Err(Error::new(404, format!("{}: {NO_IDENTITY_STORE}", Error::no_route(path).message)))
            }
            (_, ["auth" | "cubbyhole", ..]) => Err(Error::no_route(path)),
            (Verb::Write | Verb::Patch | Verb::Delete, _) if path.ends_with('/') => {
                bad("cannot write to a path ending in '/'")
            }
            // A folder is never the key or secret of the same name.
            (Verb::Read, _) if path.ends_with('/') => {
                use_engine(&call, &namespace, &[own, &[""]].concat(), &body).await
            }
            _ => use_engine(&call, &namespace, own, &body).await,
        }?
        .send()
    }
}

/// The calls below `sys/` and `auth/token/` of a namespace.
async fn use_system(call: &Call<'_>, caller: Caller<'_>, namespace: &Namespace<'_>, own: &[&str]) -> Result<Reply> {
    let admission = Admission::new(call, own)?;
    let call = &admission.call;
    let below = own.get(1..).unwrap_or_default();
    let reply = match (call.verb, own) {
        (_, ["auth", "token", rest @ ..]) => Box::pin(token::dispatch(call, caller, namespace, rest)).await,
        (Verb::Write, ["sys", "tools", "random", rest @ ..]) => tools::random(call, rest),
        (Verb::Write, ["sys", "tools", "hash", rest @ ..]) => tools::hash(call, rest),
        (_, ["sys", "tools", ..]) => error::unsupported_path(),
        (Verb::Write, ["sys", whose @ ("capabilities" | "capabilities-self" | "capabilities-accessor")]) => {
            Box::pin(capabilities::answer(call, caller, namespace, whose)).await
        }
        (_, ["sys", "leases", rest @ ..]) => Box::pin(leases::dispatch(call, namespace, rest)).await,
        (_, ["sys", "renew" | "revoke" | "revoke-prefix" | "revoke-force", ..]) => {
            Box::pin(leases::dispatch(call, namespace, below)).await
        }
        _ => Box::pin(mounts::system(call, namespace, below)).await,
    };
    Ok(admission.finish(reply?))
}

async fn use_engine(call: &Call<'_>, namespace: &Namespace<'_>, own: &[&str], body: &[u8]) -> Result<Reply> {
    let segments = namespace.with(own);
    let route = match call.permit {
        None => mounts::route(call.backend, call.verb, namespace, &segments).await?,
        Some(permit) => {
            let mount = mounts::certain(&permit.delegator.majority, namespace, &segments).await?;
            let route = Route::within(call.verb, &segments, &mount)?;
            permit.check_route(call.verb, &mount, &route, own)?;
            route
        }
    };
    // Any field of such a body is the secret's own.
    if let Endpoint::KvV1 { path, lease_s } = route.endpoint {
        let location = Box::pin(Location::of(call, route.mount, path)).await?;
        return Box::pin(kv::unversioned::route(call, &location, lease_s, body)).await;
    }
    // The table of such a call depends on the mount's engine, which is looked up there.
    if matches!(route.endpoint, Endpoint::Engine(_)) {
        return dispatch(call, namespace, &route, body).await;
    }
    let admission = Admission::in_mount(call, &route, &segments)?;
    Ok(admission.finish(dispatch(&admission.call, namespace, &route, body).await?))
}

async fn dispatch(call: &Call<'_>, namespace: &Namespace<'_>, route: &Route<'_>, body: &[u8]) -> Result<Reply> {
    let scope = &Scope::new(&route.mount.join("/"), "transit");
    match route.endpoint {
        Endpoint::KvConfig => Box::pin(kv::config(call, &route.mount.join("/"))).await,
        Endpoint::Kv(word, path) => {
            if call.verb == Verb::Delete
                && let Some(other) = route.other_secret()
            {
                Box::pin(kv::check_deletion(call.backend, &secret_path(route.mount, path), &other)).await?;
            }
            let location = Box::pin(Location::of(call, route.mount, path)).await?;
            Box::pin(kv::route(call, word, &location, body)).await
        }
        Endpoint::Key(id, action) => {
            let named =
                keys::Named::new(call.backend, scope, id)?.delegated(call.permit.map(|permit| permit.writes))?;
            use_key(call, &named, action).await
        }
        Endpoint::KvV1 { .. } => error::unsupported_path(),
        Endpoint::ListKeys => Box::pin(keys::list(call, scope)).await,
        Endpoint::KeysConfig => data(json!({"disable_upsert": false})),
        Endpoint::Random(rest) => tools::random(call, rest),
        Endpoint::Hash(rest) => tools::hash(call, rest),
        Endpoint::Engine(rest) => {
            Box::pin(engine_routes::dispatch(call, namespace, &route.mount.join("/"), rest)).await
        }
    }
}

async fn use_key(call: &Call<'_>, key: &keys::Named<'_>, action: KeyAction<'_>) -> Result<Reply> {
    match action {
        KeyAction::Create => Box::pin(key.create(&call.fields)).await,
        KeyAction::Read => Box::pin(key.read()).await,
        KeyAction::Delete => Box::pin(key.delete()).await,
        KeyAction::Configure => Box::pin(key.configure(&call.fields)).await,
        KeyAction::Rotate => Box::pin(key.rotate()).await,
        KeyAction::Trim => Box::pin(key.trim(&call.fields)).await,
        KeyAction::Import => bad(NO_EXPORT),
        KeyAction::ExportPublic { version } => Box::pin(key.export_public(version, &call.fields)).await,
        KeyAction::Encrypt => Box::pin(crypto::encrypt(call, key)).await,
        KeyAction::Decrypt => Box::pin(crypto::decrypt(call, key)).await,
        KeyAction::Rewrap => Box::pin(crypto::rewrap(call, key)).await,
        KeyAction::DataKey { with_plaintext } => Box::pin(crypto::data_key(call, key, with_plaintext)).await,
        KeyAction::Sign(hash) => Box::pin(signing::sign(call, key, hash)).await,
        KeyAction::Hmac(hash) => Box::pin(signing::hmac(call, key, hash)).await,
        KeyAction::Verify(hash) => Box::pin(signing::verify(call, key, hash)).await,
    }
}

//! Logins and tokens: `auth/`. Every token that the agent issues is a session in the cluster.

use std::time::Duration;

use serde_json::{Value, json};
use symbolon_client::logins::{Owner, Session, SessionKey};
use symbolon_client::now_ms;
use symbolon_client::oidc::nonce_for;
use symbolon_protocol::date::rfc3339_ms;
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::limits::SESSION_MS;
use symbolon_protocol::wire::decode;

use super::{Call, Error, Reply, Result, Verb, bad, data, no_content, sign_in};
use crate::backend::{Age, Backend};
use crate::credentials::{Bearer, Credentials};
use crate::fields::{Fields, extend};
use crate::http::Request;
use crate::login::{Broker, Login, NO_BROKER, Nonce, Purpose};

const LOGIN_BYTES: usize = 48 * 1024;
/// The lifetime of a child token that asks for none.
const DEFAULT_TTL: Duration = Duration::from_secs(3600);
const MAX_TTL: Duration = Duration::from_millis(SESSION_MS);
const FROM_FILE: &str = "this token is revoked by removing it from the agent's token file";

/// A call that needs no token.
pub(super) enum Anonymous<'a> {
    /// Vault's login, at any mount: the role decides what it takes.
    Login,
    /// `symbolon login`, which brings the session's public key.
    LoginWithKey,
    /// Where the people of a role sign in.
    Issuer(&'a str),
    /// The two calls of `vault login -method=oidc`.
    BeginSignIn,
    FinishSignIn,
}

impl<'a> Anonymous<'a> {
    pub(super) fn of(verb: Verb, path: &[&'a str]) -> Option<Self> {
        match (verb, path) {
            (Verb::Write, ["auth", "symbolon", "login"]) => Some(Self::LoginWithKey),
            (Verb::Read, ["auth", "symbolon", "role", role]) => Some(Self::Issuer(role)),
            (Verb::Write, ["auth", _, .., "login"]) => Some(Self::Login),
            (Verb::Write, ["auth", _, .., "oidc", "auth_url"]) => Some(Self::BeginSignIn),
            (Verb::Read, ["auth", _, .., "oidc", "callback"]) => Some(Self::FinishSignIn),
            _ => None,
        }
    }

    pub(super) async fn handle(self, credentials: &Credentials, request: &mut Request) -> Result<Reply> {
        let (broker, peer) = (credentials.broker().ok_or_else(|| Error::bad(NO_BROKER))?, request.peer());
        let fields = Fields::parse(&request.body(LOGIN_BYTES).await?)?;
        let text = |name: &str| match fields.text(name)?.map(str::trim) {
            None | Some("") => bad(format!("missing {name}")),
            Some(text) => Ok(text),
        };
        match self {
            Self::Issuer(role) => {
                let rule = broker.token_rule(peer, role).await?;
                data(json!({"issuer": rule.issuer, "client_id": rule.audience}))
            }
            Self::LoginWithKey => {
                let key = hex::decode(text("session_key")?).ok().and_then(|bytes| decode::<SessionKey>(&bytes).ok());
                let key = key.filter(|key| key.check().is_ok()).ok_or_else(|| Error::bad("invalid session_key"))?;
                let (role, credential, nonce) = (text("role")?, text("credential")?, nonce_for(&key.public));
                broker
                    .open(&Login { peer, role, credential, nonce: Nonce::IfAny(&nonce), lifetime: None }, key)
                    .await?;
                data(json!({"genesis": broker.minter().owner().client().trust().genesis().to_file()}))
            }
            Self::Login => {
                let is_app_role = fields.get("role_id").is_some();
                let [role, credential] = if is_app_role { ["role_id", "secret_id"] } else { ["role", "jwt"] }.map(text);
                log_in(
                    broker,
                    &Login { peer, role: role?, credential: credential?, nonce: Nonce::None, lifetime: None },
                )
                .await
            }
            Self::BeginSignIn => sign_in::begin(broker, peer, &fields).await,
            Self::FinishSignIn => sign_in::finish(broker, peer, &request.query()).await,
        }
    }
}

/// Opens a session, and replies with its token.
pub(super) async fn log_in(broker: &Broker, login: &Login<'_>) -> Result<Reply> {
    let (token, identity) = broker.minter().mint(Purpose::Token);
    let opened = broker.open(login, SessionKey::of(&identity)).await?;
    let role = &opened.role.role;
    let terms = Terms {
        metadata: metadata(role.name.as_str(), &opened.subject),
        ttl: opened.ttl,
        is_renewable: role.ttl_ms < role.max_ttl_ms,
        is_orphan: true,
    };
    Ok(terms.grant(&token, &identity.public()))
}

fn metadata(role: &str, subject: &str) -> Value {
    json!({"role": role, "role_name": role, "subject": subject})
}

/// What Vault says about a token.
struct Terms {
    metadata: Value,
    ttl: Duration,
    is_renewable: bool,
    is_orphan: bool,
}

impl Terms {
    fn of(session: &Session) -> Self {
        let is_subject = matches!(session.owner, Owner::Subject { .. });
        Self {
            metadata: match &session.owner {
                Owner::Subject { role, subject, .. } => metadata(role.as_str(), subject),
                _ => Value::Null,
            },
            // To the nearest second, and never 0, which means for ever.
            ttl: Duration::from_secs(((session.ends_ms.saturating_sub(now_ms()) + 500) / 1_000).max(1)),
            is_renewable: session.opened_ms.saturating_add(session.ttl_ms) < session.limit_ms,
            is_orphan: is_subject && session.depth == 0,
        }
    }

    fn grant(self, token: &str, identity: &PublicKey) -> Reply {
        let auth = json!({
            "client_token": token, "accessor": identity.to_string(), "policies": ["default"], "token_policies": ["default"],
            "metadata": self.metadata, "lease_duration": self.ttl.as_secs(), "renewable": self.is_renewable,
            "entity_id": "", "token_type": "service", "orphan": self.is_orphan, "num_uses": 0,
        });
        Reply { auth, ..Reply::new(Value::Null) }
    }
}

/// The calls below `auth/token/`. Whoever has a token may look it up, renew it and revoke it.
pub(super) async fn token(
    call: &Call<'_>,
    credentials: &Credentials,
    own: (&Bearer, &str),
    action: &str,
) -> Result<Reply> {
    let named;
    let (action, (bearer, token)) = match (call.verb, action) {
        (Verb::Write, "create") => return create(call, own.0).await,
        (Verb::Read | Verb::Write, "lookup-self") => ("lookup", own),
        (Verb::Write, "renew-self" | "revoke-self") => (action.trim_end_matches("-self"), own),
        (Verb::Write, "lookup" | "renew" | "revoke") => {
            let token = call.fields.text("token")?.ok_or_else(|| Error::bad("missing token"))?;
            named = match credentials.by_token(token).await? {
                Some(bearer) => bearer,
                None if action == "revoke" && credentials.is_foreign(token) => {
                    return bad("this agent did not issue that token: use `symbolon session revoke`");
                }
                None if action == "revoke" => return no_content(),
                None => return Err(Error::new(403, "bad token")),
            };
            (action, (&named, token))
        }
        _ => {
            return bad(
                "only create, lookup, renew and revoke are supported: `symbolon session` lists and revokes by accessor",
            );
        }
    };
    let backend = &bearer.backend;
    match (action, &bearer.session) {
        ("lookup", None) => data(look_up_static(backend, token)),
        ("lookup", Some(_)) => data(look_up(&current(backend).await?, token)),
        ("renew", None) => {
            let terms = Terms { metadata: Value::Null, ttl: Duration::ZERO, is_renewable: false, is_orphan: true };
            let mut reply = terms.grant(token, &backend.client().identity());
            extend(&mut reply.auth, json!({"accessor": "", "entity_id": backend.client().identity().to_string()}));
            Ok(reply)
        }
        ("renew", Some(session)) => {
            let increment = call.fields.duration("increment")?.unwrap_or(Duration::from_millis(session.ttl_ms));
            backend.client().renew_session(increment.min(MAX_TTL)).await?;
            Ok(Terms::of(&current(backend).await?).grant(token, &session.identity))
        }
        (_, None) => bad(FROM_FILE),
        (_, Some(_)) => backend.lifecycle.end_session().await.map_err(Error::from).and_then(|()| no_content()),
    }
}

async fn current(backend: &Backend) -> Result<Session> {
    backend.session(Age::Fresh).await?.ok_or_else(Error::invalid_token)
}

/// A token from a file lasts as long as it is there.
fn look_up_static(backend: &Backend, token: &str) -> Value {
    json!({
        "accessor": "", "policies": ["default"], "entity_id": backend.client().identity().to_string(), "orphan": true,
        "renewable": false, "num_uses": 0, "id": token, "display_name": "token", "path": "auth/token/create",
        "type": "service", "meta": null, "ttl": 0, "creation_time": 0, "creation_ttl": 0, "explicit_max_ttl": 0,
        "expire_time": null, "issue_time": rfc3339_ms(0),
    })
}

fn look_up(session: &Session, token: &str) -> Value {
    let terms = Terms::of(session);
    json!({
        "accessor": session.identity.to_string(), "policies": ["default"], "entity_id": "", "orphan": terms.is_orphan,
        "renewable": terms.is_renewable, "num_uses": 0, "id": token, "display_name": session.owner.label(),
        "path": if terms.is_orphan { "auth/login" } else { "auth/token/create" }, "type": "service", "meta": terms.metadata,
        "ttl": terms.ttl.as_secs(), "creation_time": session.opened_ms / 1_000, "creation_ttl": session.ttl_ms / 1_000,
        "explicit_max_ttl": session.limit_ms.saturating_sub(session.opened_ms) / 1_000,
        "expire_time": rfc3339_ms(session.ends_ms), "issue_time": rfc3339_ms(session.opened_ms),
    })
}

async fn create(call: &Call<'_>, parent: &Bearer) -> Result<Reply> {
    let fields = &call.fields;
    let has_policies =
        fields.get("policies").is_some_and(|policies| fields.is_set("policies") && *policies != json!(["default"]));
    let unenforced = ["id", "num_uses", "period", "no_parent", "entity_alias", "role_name"]
        .into_iter()
        .find(|name| fields.is_set(name));
    if let Some(name) = unenforced.or(has_policies.then_some("policies")) {
        return bad(format!("`{name}` is not supported: a child token has its parent's rights, and ends with it"));
    }
    let max_ttl = fields.duration("explicit_max_ttl")?.unwrap_or(MAX_TTL).min(MAX_TTL);
    let ttl = fields.duration("ttl")?.or(fields.duration("lease")?).unwrap_or(DEFAULT_TTL).min(max_ttl);
    let is_fixed = fields.flag("renewable")? == Some(false) || fields.text("type")? == Some("batch");
    let (token, identity) = parent.minter.mint(Purpose::Token);
    call.backend
        .client()
        .open_child_session(SessionKey::of(&identity), ttl, if is_fixed { ttl } else { max_ttl })
        .await?;
    let session = current(&call.backend.for_session(identity)).await?;
    let warnings = Vec::from_iter(fields.is_set("meta").then(|| "`meta` is not kept".to_owned()));
    Ok(Reply { warnings, ..Terms::of(&session).grant(&token, &session.identity) })
}

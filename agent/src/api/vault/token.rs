//! Tokens: `auth/token/`. Every token that the agent issues is a session in the cluster.

use std::time::Duration;

use serde_json::{Value, json};
use symbolon_client::logins::{Owner, Session, SessionKey};
use symbolon_client::now_ms;
use symbolon_protocol::date::rfc3339_ms;
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::limits::SESSION_MS;

use super::call::{Call, Verb};
use super::error::{Error, Result, bad};
use super::namespace::Namespace;
use super::reply::{Reply, data, no_content};
use crate::auth::credentials::{Bearer, Credentials};
use crate::auth::login::{Broker, Login};
use crate::auth::sessions::Purpose;
use crate::backend::{Age, Backend};
use crate::base::fields::extend;

/// The lifetime of a child token that asks for none.
const DEFAULT_TTL: Duration = Duration::from_secs(3600);
const MAX_TTL: Duration = Duration::from_millis(SESSION_MS);
/// The cluster's clock sets the end of a token, and the agent's gives the time that is left.
const CLOCK_MARGIN: Duration = Duration::from_secs(5);
const NOT_SHORTENED: &str =
    "a renewal does not shorten a token's life: revoke it, or use a child token with that `ttl`";
const FROM_FILE: &str = "this token is revoked by removing it from the agent's token file";

pub(super) fn metadata(role: &str, subject: &str) -> Value {
    json!({"role": role, "role_name": role, "subject": subject})
}

/// What Vault says about a token.
pub(super) struct Terms {
    pub(super) metadata: Value,
    pub(super) ttl: Duration,
    pub(super) is_renewable: bool,
    pub(super) is_orphan: bool,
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

    pub(super) fn grant(self, token: &str, identity: &PublicKey) -> Reply {
        let auth = json!({
            "client_token": token, "accessor": identity.to_string(), "policies": ["default"], "token_policies": ["default"],
            "metadata": self.metadata, "lease_duration": self.ttl.as_secs(), "renewable": self.is_renewable,
            "entity_id": "", "token_type": "service", "orphan": self.is_orphan, "num_uses": 0,
        });
        Reply { auth, ..Reply::new(Value::Null) }
    }
}

/// The calls below `auth/token/` but `create`. Whoever has a token may look it up, renew it and revoke it.
pub(super) async fn handle(
    call: &Call<'_>,
    credentials: &Credentials,
    own: (&Bearer, &str),
    action: &str,
) -> Result<Reply> {
    let named;
    let (action, (bearer, token)) = match (call.verb, action) {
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
            let asked = call.fields.duration("increment")?;
            let increment = asked.unwrap_or(Duration::from_millis(session.ttl_ms));
            backend.client().renew_session(increment.min(MAX_TTL)).await?;
            let terms = Terms::of(&current(backend).await?);
            let is_longer = asked.is_some_and(|asked| terms.ttl > asked.saturating_add(CLOCK_MARGIN));
            let warnings = Vec::from_iter(is_longer.then(|| NOT_SHORTENED.to_owned()));
            Ok(Reply { warnings, ..terms.grant(token, &session.identity) })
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

/// A child has its parent's rights, so it is refused in a namespace that should confine it further.
pub(super) async fn create(call: &Call<'_>, parent: &Bearer, namespace: &Namespace<'_>) -> Result<Reply> {
    if !namespace.is_callers() {
        return bad(
            "a child token would not stay in this namespace, because it has all of its parent's rights: use a credential of \
             the tenant, or create the token without a namespace (Terraform: set `namespace` in the provider block, not VAULT_NAMESPACE)",
        );
    }
    let fields = &call.fields;
    let max_ttl = fields.duration("explicit_max_ttl")?.unwrap_or(MAX_TTL).min(MAX_TTL);
    let ttl = fields.duration("ttl")?.or(fields.duration("lease")?).unwrap_or(DEFAULT_TTL).min(max_ttl);
    let is_batch = match fields.text("type")?.unwrap_or_default() {
        "" | "service" => false,
        "batch" => true,
        _ => return bad("invalid 'token_type' value: `type` is service or batch"),
    };
    let is_fixed = fields.flag("renewable")? == Some(false) || is_batch;
    let (token, identity) = parent.minter.mint(Purpose::Token);
    call.backend
        .client()
        .open_child_session(SessionKey::of(&identity), ttl, if is_fixed { ttl } else { max_ttl })
        .await?;
    let session = current(&call.backend.for_session(identity)).await?;
    let warnings = Vec::from_iter(fields.is_set("meta").then(|| "`meta` is not kept".to_owned()));
    Ok(Reply { warnings, ..Terms::of(&session).grant(&token, &session.identity) })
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

//! Logins: the calls below `auth/` that need no token.

use serde_json::json;
use symbolon_client::logins::SessionKey;
use symbolon_client::oidc::nonce_for;
use symbolon_protocol::wire::decode;

use super::token::{Terms, metadata};
use super::{Error, Reply, Result, Verb, bad, data, sign_in};
use crate::credentials::Credentials;
use crate::fields::Fields;
use crate::http::Request;
use crate::login::{Broker, Login, NO_BROKER, Nonce, Purpose};

const LOGIN_BYTES: usize = 48 * 1024;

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
